//! `concord import --prune`: deletes the keys under a prefix that the file does not have.
//!
//! It runs after the last record is written, so a failed import deletes nothing. A key stays if it has a lease, which
//! an export leaves out, or if someone has written it since the import began.

use bytes::Bytes;
use concord_core::limits::{KEY_BYTES_MAX, TXN_OPERATIONS_MAX};
use concord_core::plural::counted;
use concord_kv::txn::{StepResult, Transaction, key};
use concord_kv::{Concord, Revision, Value};

use super::stopped;
use crate::commands::data::compare::{self, Entry, Pair, Pairs, Sorter};
use crate::commands::data::lines::Selection;
use crate::commands::data::rights;
use crate::commands::options::once;
use crate::error::CliError;
use crate::session::Session;

/// The keys that an import has seen.
pub(super) struct Prune {
    prefix: String,
    /// The revision before the first write.
    began: Revision,
    kept: Sorter,
}

/// Returns whether a key that the file lacks is deleted. Only clients of etcd can change a longer key.
pub(super) fn is_surplus(entry: &Entry) -> bool {
    entry.lease.is_none() && entry.key.len() <= KEY_BYTES_MAX
}

/// Rejects an input without records, which is what an export leaves that is refused or killed at its start.
pub(super) fn check_has_records(records: &Sorter) -> Result<(), CliError> {
    let message = "the input has no record to write, so --prune would delete all keys under the prefix: use \
                   `concord delete --prefix` for that";
    let empty = || CliError::request("invalid_request", message);
    records.bounds().map(|_| ()).ok_or_else(empty)
}

impl Prune {
    pub(super) async fn begin(db: &Concord, prefix: &str) -> Result<Self, CliError> {
        let prefix = rights::prunable(db, prefix).await?;
        let began = db.scan().prefix(&prefix).keys_only().limit(1).await?.revision;
        let kept = Sorter::default();
        Ok(Self { prefix, began, kept })
    }

    pub(super) fn keep(&mut self, key: Vec<u8>) -> Result<(), CliError> {
        let (key, value) = (key.into(), Value::text(""));
        self.kept.add(Entry {
            key,
            value,
            expires: false,
            lease: None,
        })
    }

    /// Deletes the other keys, and returns their number. `done` says what the import has written.
    pub(super) async fn finish(self, session: &mut Session, done: &str) -> Result<u64, CliError> {
        check_has_records(&self.kept)?;
        let (mut surplus, mut deleted) = (0, 0);
        let outcome = self.delete(&session.db, &mut surplus, &mut deleted).await;
        outcome.map_err(|error| {
            stopped(
                error,
                format!(
                    "{done}, deleted {}; run the whole import again",
                    counted(deleted, "key")
                ),
            )
        })?;
        if surplus > deleted {
            let keys = counted(surplus - deleted, "key");
            let hint = format!(
                "kept {keys}: a key stays if it has a lease, was written during the import, or is too long"
            );
            session.out.hint(&hint)?;
        }
        Ok(deleted)
    }

    async fn delete(self, db: &Concord, surplus: &mut u64, deleted: &mut u64) -> Result<(), CliError> {
        let scan = db.scan().prefix(&self.prefix).keys_only();
        let mut pairs = Pairs::new(compare::of_scan(scan, Selection::default()), self.kept.sorted());
        let mut batch = Vec::new();
        while let Some(pair) = pairs.take().await? {
            let Pair::Old(entry) = pair else { continue };
            *surplus += 1;
            batch.extend(is_surplus(&entry).then_some(entry.key));
            if batch.len() == TXN_OPERATIONS_MAX {
                *deleted += delete_unchanged(db, &std::mem::take(&mut batch), self.began).await?;
            }
        }
        if !batch.is_empty() {
            *deleted += delete_unchanged(db, &batch, self.began).await?;
        }
        Ok(())
    }
}

/// Deletes the keys that were not written after a revision. Returns the number of keys that are gone.
async fn delete_unchanged(db: &Concord, keys: &[Bytes], since: Revision) -> Result<u64, CliError> {
    let steps = keys.iter().map(|name| {
        let is_newer = key(name).mod_revision().is_greater_than(since);
        Transaction::new().when(is_newer).otherwise(key(name).delete())
    });
    let done = once(steps.fold(db.txn(), |txn, step| txn.then(step))).await?;
    let is_deleted = |result: &&StepResult| matches!(result, StepResult::Transacted(one) if !one.succeeded);
    Ok(done.results.iter().filter(is_deleted).count() as u64)
}
