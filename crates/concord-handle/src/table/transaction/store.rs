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

    /// Checks the handle of a table or a queue. If only a server can decide that, the commit asks it.
    pub(crate) fn check_store(&self, other: &Concord) -> Result<(), Error> {
        if self.concord.is_clone_of(other) {
            return Ok(());
        }
        // An idle remote handle may remember a cluster that another one has replaced.
        let may_be_outdated = self.concord.is_remote() || other.is_remote();
        match self.is_same_cluster(other) {
            Some(true) => return Ok(()),
            Some(false) if !may_be_outdated => return Err(other_store()),
            Some(false) | None => {}
        }
        let mut unchecked = self.unchecked.lock();
        if !unchecked.iter().any(|known| known.is_clone_of(other)) {
            unchecked.push(other.clone());
        }
        Ok(())
    }

    /// Returns whether the transaction has used a handle that another cluster has answered last.
    pub(super) fn seems_to_mix_stores(&self) -> bool {
        let unchecked = self.unchecked.lock();
        unchecked
            .iter()
            .any(|other| self.is_same_cluster(other) == Some(false))
    }

    /// Asks for the clusters that were not known, or that seemed to differ.
    pub(super) async fn check_other_handles(&self) -> Result<(), Error> {
        let unchecked = std::mem::take(&mut *self.unchecked.lock());
        for other in &unchecked {
            for handle in [other, &self.concord] {
                let may_learn =
                    handle.known_cluster_id().is_none() || self.is_same_cluster(other) == Some(false);
                if may_learn {
                    // Any answer names the cluster, also a refusal. Only the handle of the transaction must work.
                    drop(Box::pin(handle.wait_until_ready(self.timeout)).await);
                }
            }
            if self.is_same_cluster(other) == Some(false) {
                return Err(other_store());
            }
        }
        Ok(())
    }

    /// Compares the clusters that have last answered both handles. `None` unless both are known.
    fn is_same_cluster(&self, other: &Concord) -> Option<bool> {
        Some(self.concord.known_cluster_id()? == other.known_cluster_id()?)
    }
}

fn other_store() -> Error {
    Error::invalid_request(
        "this table or queue belongs to another store than the transaction: take both from one handle",
    )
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
