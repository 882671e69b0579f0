//! Writes settings or files as one revision, without `--prune` and without a plan.
//!
//! Unlike `apply`, it reads only the keys of the input, and works with a token that may not read them. The transaction
//! compares the keys that it leaves alone, so two imports never mix their values.

use concord_core::limits::{BATCH_ITEMS_MAX, FLAT_TXN_PARTS_MAX};
use concord_http::json::PutRecord;
use concord_kv::txn::{StepResult, Transacted, Transaction, key};
use concord_kv::{Concord, Revision};

use super::apply::{ATTEMPTS_MAX, conflicts, is_too_large, position, written_after};
use super::plan::{BEYOND_LIMITS, CHANGED_BYTES_MAX, CHANGED_KEYS_MAX};
use super::unchanged::{self, Stored};
use super::{BATCH_BYTES, Done, checks, stopped};
use crate::args::ImportArgs;
use crate::commands::data::lines::{Lines, Records, Selection};
use crate::error::CliError;
use crate::output::note;

/// The transaction of one attempt.
#[derive(Default)]
struct Attempt {
    txn: Transaction,
    /// Where each written record is in the input.
    written: Vec<String>,
    /// How many of these are known to differ from the store.
    changed: usize,
    size_bytes: usize,
    /// The number of keys that have their value already.
    unchanged: usize,
    /// As many of them as a transaction can compare, with their revisions.
    equal: Vec<(Vec<u8>, Revision)>,
    /// The number of keys that `--if-absent` skips.
    existing: usize,
    /// The revision of the first read.
    read_at: Option<Revision>,
}

/// Writes all records. Returns `None` if they need several revisions, and nothing was written.
pub(super) async fn write(
    db: &Concord,
    records: &mut Records,
    selection: &Selection,
    args: &ImportArgs,
) -> Result<Option<Done>, CliError> {
    let mut began = None;
    for _ in 0..ATTEMPTS_MAX {
        records.rewind();
        let read = Attempt::read(db, records, checks::lines(selection.clone(), args), began, args).await;
        let Some(mut attempt) = read.map_err(|error| stopped(error, "wrote 0 records".to_owned()))? else {
            return Ok(None);
        };
        began = began.or(attempt.read_at);
        if attempt.written.is_empty() {
            return Ok(Some(attempt.done(None)));
        }
        match db.transact_with_counts(attempt.take_txn(args), Vec::new()).await {
            Ok(outcome) if outcome.succeeded => return Ok(Some(attempt.done(Some(&outcome)))),
            Ok(_) => {}
            Err(error) if is_too_large(&error) => {
                note(
                    "a node or a gateway refuses a request of this size, so the import takes several revisions",
                );
                return Ok(None);
            }
            Err(error) => {
                let hint = written_after(&error).to_owned();
                let error = match position(&error).and_then(|step| attempt.written.get(step)) {
                    Some(name) => CliError::request(error.code(), format!("{name}: {error}")),
                    None => error.into(),
                };
                return Err(stopped(error, hint));
            }
        }
    }
    Err(conflicts())
}

impl Attempt {
    /// Compares the records with the store. `began` is the revision that the first attempt has read.
    async fn read(
        db: &Concord,
        records: &mut Records,
        mut lines: Lines,
        began: Option<Revision>,
        args: &ImportArgs,
    ) -> Result<Option<Self>, CliError> {
        let mut attempt = Self::default();
        loop {
            while lines.count() < BATCH_ITEMS_MAX && lines.bytes() < BATCH_BYTES && lines.read(records)? {}
            if lines.count() == 0 {
                return Ok(Some(attempt));
            }
            let part: Vec<PutRecord> = lines.parsed().collect::<Result<_, _>>()?;
            let Some(found) = unchanged::read(db, &part).await? else {
                // A gateway that forwards no reads forwards no transactions either.
                return Ok(None);
            };
            attempt.read_at = attempt.read_at.or(found.revision);
            for (item, (record, stored)) in part.into_iter().zip(found.stored).enumerate() {
                attempt.add(
                    lines.name_of(item).unwrap_or_default(),
                    record,
                    stored,
                    began,
                    args,
                );
            }
            lines.remove(lines.count());
            if !attempt.fits(args) {
                note(&format!(
                    "the import changes {BEYOND_LIMITS}, so it takes several revisions"
                ));
                return Ok(None);
            }
        }
    }

    fn add(
        &mut self,
        name: String,
        record: PutRecord,
        stored: Stored,
        began: Option<Revision>,
        args: &ImportArgs,
    ) {
        if args.if_absent && matches!(stored, Stored::Equal(_) | Stored::Different) {
            self.existing += 1;
            return;
        }
        // A key that another client has written during the import is written too. A compare could fail again and again.
        if let Stored::Equal(revision) = stored
            && began.is_none_or(|began| revision <= began)
        {
            self.unchanged += 1;
            if self.equal.len() < FLAT_TXN_PARTS_MAX {
                self.equal.push((record.key, revision));
            }
            return;
        }
        self.written.push(name);
        self.changed += usize::from(stored != Stored::Unknown);
        self.size_bytes += record.key.len() + record.value.bytes().len();
        let txn = std::mem::take(&mut self.txn);
        let put = key(&record.key).put(record.value);
        self.txn = match args.if_absent {
            true => txn.then(Transaction::new().when(key(&record.key).is_absent()).then(put)),
            false => txn.then(put),
        };
    }

    /// Returns the parts of the transaction that the writes take.
    const fn parts(&self, args: &ImportArgs) -> usize {
        self.written.len() * if args.if_absent { 3 } else { 1 }
    }

    /// A token that may not read writes every record, so only the limit of a transaction applies to their number.
    const fn fits(&self, args: &ImportArgs) -> bool {
        // One record is one revision, however large it is.
        let is_small = self.size_bytes <= CHANGED_BYTES_MAX || self.written.len() == 1;
        is_small && self.changed <= CHANGED_KEYS_MAX && self.parts(args) <= FLAT_TXN_PARTS_MAX
    }

    fn take_txn(&mut self, args: &ImportArgs) -> Transaction {
        let compared = self.equal.iter().take(FLAT_TXN_PARTS_MAX - self.parts(args));
        let compares = compared.map(|(name, revision)| key(name).mod_revision().is(*revision));
        compares.fold(std::mem::take(&mut self.txn), Transaction::when)
    }

    fn done(&self, outcome: Option<&Transacted>) -> Done {
        let is_skipped =
            |result: &&StepResult| matches!(result, StepResult::Transacted(one) if !one.succeeded);
        let skipped = outcome.map_or(0, |outcome| outcome.results.iter().filter(is_skipped).count());
        let changed = self.written.len() - skipped;
        let mut done = Done {
            written: changed + self.unchanged,
            existing: self.existing + skipped,
            unchanged: self.unchanged,
            ..Done::default()
        };
        // Without a change, the revision is that of another client, and must not be reverted.
        if changed > 0 {
            done.revision = outcome.map(|outcome| outcome.revision.get());
        }
        done
    }
}
