//! Writes a plan that is too large for one revision. The deletes come last, so an import that fails earlier deletes nothing.

use concord_core::limits::BATCH_ITEMS_MAX;
use concord_core::plural::counted;
use concord_kv::txn::{Step, Transaction};
use concord_kv::{Concord, Error, ErrorKind};
use futures::{StreamExt as _, TryStreamExt as _};

use super::Writes;
use super::steps::{self, Tally, if_unchanged};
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
    tally: Tally,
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
        tally: Tally::default(),
        sent_bytes: 0,
        progress: Progress::new("importing", Some(counts.bytes as u64)),
    };
    let put = |entry: &Entry| match args.if_absent {
        true => if_unchanged(entry, steps::put(entry)),
        false => steps::put(entry),
    };
    batches.send_all(writes.puts, put).await?;
    let stored = batches.tally;
    let delete = |entry: &Entry| if_unchanged(entry, steps::delete(entry));
    batches.send_all(writes.deletes, delete).await?;
    batches.progress.end();
    Ok(Done {
        written: stored.changed + counts.equal,
        existing: counts.skipped + stored.skipped,
        unchanged: counts.equal,
        deleted: batches.tally.changed - stored.changed,
        kept: counts.spared + batches.tally.skipped - stored.skipped,
        revision: None,
    })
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
                    self.tally.add(&outcome.results);
                    self.sent_bytes += waiting
                        .drain(..count)
                        .map(|entry| bytes_of(&entry))
                        .sum::<usize>();
                    self.progress.show(self.sent_bytes as u64);
                }
                Err(error) if count > 1 && is_too_large(&error) => self.keys_max = count / 2,
                Err(error) => {
                    let keys = counted(self.tally.changed, "key");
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
pub(in crate::commands::data::transfer) fn is_too_large(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::ValueTooLarge | ErrorKind::BatchTooLarge)
        && steps::position(error).is_none()
}
