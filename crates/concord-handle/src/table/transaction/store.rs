//! Refuses the tables and queues of another store. A transaction would otherwise write their rows into its own.
//!
//! Two handles belong to one store if they reach the same cluster. A remote handle learns that with its first answer.

use concord_core::key::Key;

use super::Tx;
use crate::concord::Concord;
use crate::error::Error;
use crate::table::TakesId;

impl Tx {
    /// Returns the key of a row.
    pub(super) fn key_in<I>(&self, table: &impl TakesId<I>, id: I) -> Result<Key, Error> {
        self.check_store(table.handle())?;
        Ok(Key::new(table.key_of(id))?)
    }

    /// Checks the handle of a table or a queue. If its cluster is not known yet, the commit does that.
    pub(crate) fn check_store(&self, other: &Concord) -> Result<(), Error> {
        if self.concord.is_clone_of(other) || self.compare_clusters(other)? {
            return Ok(());
        }
        let mut unchecked = self.unchecked.lock();
        if !unchecked.iter().any(|known| known.is_clone_of(other)) {
            unchecked.push(other.clone());
        }
        Ok(())
    }

    /// Asks for the clusters that were not known. A server of release 0.3 names none, and passes.
    pub(super) async fn check_other_handles(&self) -> Result<(), Error> {
        let unchecked = std::mem::take(&mut *self.unchecked.lock());
        for other in &unchecked {
            for handle in [&self.concord, other] {
                if handle.known_cluster_id().is_none() {
                    // Any answer names the cluster, also a refusal. Only the handle of the transaction must work.
                    drop(Box::pin(handle.wait_until_ready(self.timeout)).await);
                }
            }
            self.compare_clusters(other)?;
        }
        Ok(())
    }

    /// Returns whether both clusters are known. Fails if they differ.
    fn compare_clusters(&self, other: &Concord) -> Result<bool, Error> {
        let Some((own, other)) = self.concord.known_cluster_id().zip(other.known_cluster_id()) else {
            return Ok(false);
        };
        if own != other {
            return Err(Error::invalid_request(
                "this table or queue belongs to another store than the transaction: take both from one handle",
            ));
        }
        Ok(true)
    }
}
