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

    /// Asks for the clusters that were not known.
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

#[cfg(all(test, feature = "embedded"))]
mod tests {
    use std::time::Duration;

    use crate::{Concord, Config, Error, ErrorKind};

    #[tokio::test]
    async fn a_transaction_refuses_the_tables_and_queues_of_another_store() {
        let open = || Concord::open(Config::temporary().request_timeout(Duration::from_secs(60)));
        let own = open().await.unwrap();
        let other = open().await.unwrap();
        let table = other.table::<i64>("n:");
        let queue = other.queue::<u8>("q");
        let guard = own.lock("l").acquire().await.unwrap();
        let before = own.revision();
        let refusals = own.transaction(async |tx| {
            Ok::<_, Error>([
                tx.get(&table, "x").await.err(),
                tx.expiry(&table, "x").await.err(),
                tx.put(&table, "x", &1).err(),
                tx.insert(&table, "x", &1).err(),
                tx.replace(&table, "x", &1).err(),
                tx.delete(&table, "x").err(),
                tx.add(&table, "x", 1).err(),
                tx.persist(&table, "x").err(),
                tx.count(&table).await.err(),
                tx.list(&table).await.err(),
                tx.list(&table).count().await.err(),
                tx.lookup(&table, "index").await.err(),
                tx.enqueue(&queue, &1).await.err(),
                tx.cancel(&queue, "id").await.err(),
                tx.cancel_if_exists(&queue, "id").await.err(),
            ])
        });
        let under_lock = guard.transaction(async |tx| tx.put(&table, "x", &1)).await.err();
        for (number, refusal) in refusals
            .await
            .unwrap()
            .into_iter()
            .chain([under_lock])
            .enumerate()
        {
            let refusal = refusal.unwrap_or_else(|| panic!("call {number}"));
            assert_eq!(refusal.kind(), ErrorKind::InvalidRequest);
            assert!(refusal.message().contains("another store"), "{number}: {refusal}");
        }
        assert_eq!(own.revision(), before);
        own.shutdown().await.unwrap();
        other.shutdown().await.unwrap();
    }
}
