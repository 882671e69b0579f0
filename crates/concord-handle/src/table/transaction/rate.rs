//! Lets the reads of a closure wait for the rate of their tenant.
//!
//! Each read counts, because a node cannot know which reads belong together. Without the wait, a closure with more reads
//! than one second allows could never commit.

use super::Tx;
use crate::error::{Error, ErrorKind};

impl Tx {
    /// Repeats a read while the rate refuses it, until the timeout of the transaction.
    pub(crate) async fn within_rate<T, F>(&self, read: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let Some(deadline) = self.rate_deadline else {
            return read().await;
        };
        let answer = self.concord.read_within_rate_until(deadline, read).await;
        answer.map_err(explained)
    }
}

/// The refusal advises a short pause, after which the same closure could fail again.
fn explained(error: Error) -> Error {
    if error.kind() != ErrorKind::RateLimited {
        return error;
    }
    let message = format!(
        "the reads of the transaction do not fit into its timeout, and nothing was written: {}",
        error.message()
    );
    error.with_message(message)
}

#[cfg(test)]
#[cfg(feature = "embedded")]
mod tests {
    use std::time::Duration;

    use crate::{Concord, Config, Error, ErrorKind, Table, Tx};

    const RATE: u64 = 100;

    /// Returns a node, and a handle of a tenant with this rate.
    async fn open(rate: u64) -> (Concord, Concord) {
        let config = Config::temporary().request_timeout(Duration::from_secs(60));
        let db = Concord::open(config).await.unwrap();
        db.tenants().create("acme").max_ops_per_sec(rate).await.unwrap();
        let token = db.create_token().role("tenant_acme").await.unwrap();
        let acme = db.as_principal(token.secret.expose());
        (db, acme)
    }

    async fn read(tx: &Tx, rows: &Table<u64>, count: u64) -> Result<(), Error> {
        for id in 0..count {
            tx.get(rows, id).await?;
        }
        Ok(())
    }

    #[tokio::test]
    async fn a_closure_with_more_reads_than_the_rate_waits_and_commits() {
        let (db, acme) = open(RATE).await;
        let rows = acme.table::<u64>("acme:row:");
        let queue = acme.queue::<u8>("acme#jobs");
        queue.enqueue(&1).id("old").await.unwrap();
        let guard = acme.lock("acme#lock").acquire().await.unwrap();
        let written = acme.transaction(async |tx| {
            read(tx, &rows, RATE + 20).await?;
            assert_eq!(tx.count(&rows).await?, 0);
            assert!(tx.list(&rows).await?.is_empty());
            tx.cancel(&queue, "old").await?;
            tx.put(&rows, "done", &1)
        });
        written.await.unwrap();
        // Without writes, the check of the guard is one more read.
        guard
            .transaction(async |tx| read(tx, &rows, 10).await)
            .await
            .unwrap();
        assert!(db.get("acme:row:done").await.unwrap().data.is_some());
        db.shutdown().await.unwrap();
    }

    #[tokio::test]
    async fn reads_that_do_not_fit_into_the_timeout_fail_and_write_nothing() {
        let (db, acme) = open(1).await;
        let rows = acme.table::<u64>("acme:row:");
        let written = acme.transaction_within(Duration::from_millis(900), async |tx| {
            tx.put(&rows, "done", &1)?;
            read(tx, &rows, 1_000).await
        });
        let refusal = written.await.unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::RateLimited);
        assert!(refusal.message().contains("into its timeout"), "{refusal}");
        assert!(db.get("acme:row:done").await.unwrap().data.is_none());
        db.shutdown().await.unwrap();
    }

    #[tokio::test]
    async fn an_operation_with_an_inner_transaction_does_not_wait() {
        let (db, acme) = open(1).await;
        let queue = acme.queue::<u8>("acme#jobs");
        let mut kinds = Vec::new();
        for _ in 0..20 {
            kinds.push(queue.cancel("absent").await.unwrap_err().kind());
        }
        assert!(kinds.contains(&ErrorKind::RateLimited), "{kinds:?}");
        db.shutdown().await.unwrap();
    }
}
