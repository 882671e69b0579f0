//! Writes a plan that is too large for one revision. The deletes come last, so an import that fails earlier deletes nothing.

use concord_core::limits::BATCH_ITEMS_MAX;
use concord_core::plural::counted;
use concord_kv::txn::{Step, StepResult, Transaction, key};
use concord_kv::{Concord, Error, ErrorKind, Revision};
use futures::{StreamExt as _, TryStreamExt as _};

use super::{Writes, steps};
use crate::args::ImportArgs;
use crate::commands::data::compare::{Entry, Sorter};
use crate::commands::data::transfer::plan::{BEYOND_LIMITS, Counts};
use crate::commands::data::transfer::{BATCH_BYTES, Done};
use crate::error::CliError;
use crate::output::note;
use crate::output::progress::Progress;

/// The batches of one import.
struct Batches<'a> {
    db: &'a Concord,
    /// It is halved if a gateway or a node limits the size of requests.
    keys_max: usize,
    changed_keys: usize,
    sent_bytes: usize,
    progress: Progress,
}

pub(super) async fn write(
    db: &Concord,
    writes: Writes,
    counts: &Counts,
    args: &ImportArgs,
) -> Result<Done, CliError> {
    note(&format!(
        "the import changes {BEYOND_LIMITS}, so it takes several revisions"
    ));
    let mut batches = Batches {
        db,
        keys_max: BATCH_ITEMS_MAX,
        changed_keys: 0,
        sent_bytes: 0,
        progress: Progress::new("importing", Some(counts.bytes as u64)),
    };
    let put = |entry: &Entry| match args.if_absent {
        true => if_unchanged(entry, steps::put(entry)),
        false => steps::put(entry),
    };
    batches.send_all(writes.puts, put).await?;
    let stored = batches.changed_keys;
    let delete = |entry: &Entry| if_unchanged(entry, steps::delete(entry));
    batches.send_all(writes.deletes, delete).await?;
    batches.progress.end();
    Ok(Done {
        written: stored + counts.equal,
        existing: counts.skipped + counts.created + counts.changed - stored,
        unchanged: counts.equal,
        deleted: batches.changed_keys - stored,
        revision: None,
    })
}

/// Lets a step run only if nobody has written its key since the plan.
fn if_unchanged(entry: &Entry, step: Step) -> Step {
    let is_unchanged = key(&entry.key).mod_revision().is(Revision::new(entry.revision));
    Transaction::new().when(is_unchanged).then(step).into()
}

impl Batches<'_> {
    async fn send_all(&mut self, entries: Sorter, step: impl Fn(&Entry) -> Step) -> Result<(), CliError> {
        let mut entries = entries.sorted().fuse();
        let mut waiting: Vec<Entry> = Vec::new();
        loop {
            let mut bytes: usize = waiting.iter().map(bytes_of).sum();
            while waiting.len() < self.keys_max
                && bytes < BATCH_BYTES
                && let Some(entry) = entries.try_next().await?
            {
                bytes += bytes_of(&entry);
                waiting.push(entry);
            }
            let count = waiting.len().min(self.keys_max);
            if count == 0 {
                return Ok(());
            }
            let batch = waiting.iter().take(count);
            let txn = batch.fold(Transaction::new(), |txn, entry| txn.then(step(entry)));
            match self.db.transact_with_counts(txn, Vec::new()).await {
                Ok(outcome) => {
                    let is_skipped =
                        |result: &StepResult| matches!(result, StepResult::Transacted(one) if !one.succeeded);
                    self.changed_keys += outcome
                        .results
                        .iter()
                        .filter(|result| !is_skipped(result))
                        .count();
                    self.sent_bytes += waiting
                        .drain(..count)
                        .map(|entry| bytes_of(&entry))
                        .sum::<usize>();
                    self.progress.show(self.sent_bytes as u64);
                }
                Err(error) if count > 1 && is_too_large(&error) => self.keys_max = count / 2,
                Err(error) => {
                    let keys = counted(self.changed_keys, "key");
                    let written = format!("earlier batches have changed {keys}; run the whole import again");
                    return Err(steps::failed(error, waiting.iter(), &written));
                }
            }
        }
    }
}

fn bytes_of(entry: &Entry) -> usize {
    entry.key.len() + entry.value.bytes().len()
}

/// Returns whether a request was rejected for its own size, not for that of one record.
fn is_too_large(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::ValueTooLarge | ErrorKind::BatchTooLarge)
        && steps::position(error).is_none()
}
