//! `concord import` with `--prune` or `--confirm`: plans at one revision, and writes the plan as one transaction.
//!
//! ```text
//!   input ──▶ plan ──▶ is it the confirmed one? ──▶ transaction with `Conditions` ──▶ done
//!              ▲  └──▶ too large: `batches`                 │
//!              └─────────── a key has changed ──────────────┘
//! ```
//!
//! After a conflict, `--confirm` goes on only if the new plan is the same, as when a key with a lease has come or gone.

mod batches;
mod conditions;
mod steps;

use std::path::Path;

use bytes::Bytes;
use concord_core::key::KeyRange;
use concord_kv::{Concord, Error, Value};
use futures::TryStreamExt as _;

pub(super) use self::batches::is_too_large;
use self::conditions::Conditions;
use self::steps::Tally;
pub(super) use self::steps::position;
use super::plan::{Action, Counts, Planner};
use super::{Done, checks, stopped};
use crate::args::ImportArgs;
use crate::commands::data::compare::{Entry, Sorter};
use crate::commands::data::lines::Selection;
use crate::commands::data::rights;
use crate::error::CliError;
use crate::session::Session;

/// How often an import plans. It needs no pause, because a conflict means that another client has made progress.
pub(super) const ATTEMPTS_MAX: usize = 20;

/// The writes of a plan. Each entry has the revision of its key in the store.
#[derive(Default)]
struct Writes {
    puts: Sorter,
    deletes: Sorter,
}

pub(super) async fn apply(
    session: &mut Session,
    path: &Path,
    selection: Selection,
    args: &ImportArgs,
) -> Result<Done, CliError> {
    let planner = Planner::new(&session.db, &selection.to, args).await?;
    let records = checks::read_all(session, path, selection, args).await;
    let records = records.map_err(|error| stopped(error, "wrote 0 records".to_owned()))?;
    write(&session.db, &planner, records, args).await
}

async fn write(
    db: &Concord,
    planner: &Planner<'_>,
    mut records: Sorter,
    args: &ImportArgs,
) -> Result<Done, CliError> {
    let range = compared_range(db, planner, &records, args).await?;
    let mut confirmed = None;
    for attempt in 0..ATTEMPTS_MAX {
        let mut conditions = Conditions::new(range.clone(), planner.prefix.is_some(), args);
        if attempt > 0 && args.confirm.is_none() {
            conditions.accept_equal_values(planner.prunes_upto);
        }
        let mut writes = Writes::default();
        // A pipe can be read only once, so each attempt keeps the input for the next one.
        let input = std::mem::take(&mut records);
        let planning = planner.plan(db, input, |action, entry| {
            conditions.add(action, &entry);
            keep(action, entry, &mut records, &mut writes)
        });
        let plan = planning.await?;
        if let Some(id) = args.confirm {
            match confirmed.replace(plan.hash) {
                None => plan.check_is(db, id).await?,
                Some(hash) if hash == plan.hash => {}
                Some(_) => return Err(plan.refusal()),
            }
        }
        let counts = plan.counts;
        if !counts.is_one_revision() {
            return batches::write(db, writes, &counts, args).await;
        }
        if let Some(done) = commit(db, conditions, writes, &counts, args).await? {
            return Ok(done);
        }
    }
    Err(conflicts())
}

/// Returns the error after the last attempt.
pub(super) fn conflicts() -> CliError {
    let message = format!(
        "other clients have changed the keys during each of {ATTEMPTS_MAX} attempts, and nothing was written: run the \
         command again, or use a narrower prefix"
    );
    CliError::request("condition_failed", message)
}

/// Says what a transaction with all writes of an import has written, after it has failed.
pub(super) fn written_after(error: &Error) -> &'static str {
    match error.may_have_written() {
        true => "the import was applied completely or not at all: --dry-run shows what is left to do",
        false => "nothing was written",
    }
}

/// Returns the range in which `--confirm` can notice every write.
async fn compared_range(
    db: &Concord,
    planner: &Planner<'_>,
    records: &Sorter,
    args: &ImportArgs,
) -> Result<Option<KeyRange>, CliError> {
    if args.confirm.is_none() {
        return Ok(None);
    }
    let given = planner.prefix.as_deref().unwrap_or_default();
    let Some(readable) = rights::comparable(db, given).await? else {
        return Ok(None);
    };
    let readable = KeyRange::prefix(readable);
    let range = planner.range(records).map(|range| range.intersection(&readable));
    Ok(range.filter(|range| !range.is_empty()))
}

/// Adds a key to the input of the next attempt, and to the writes of this one.
fn keep(action: Action, entry: Entry, input: &mut Sorter, writes: &mut Writes) -> Result<(), CliError> {
    match action {
        Action::Create | Action::Change => {
            input.add(entry.clone())?;
            writes.puts.add(entry)
        }
        // A stored key and its value share their memory with their whole page.
        Action::Delete => writes.deletes.add(Entry {
            key: Bytes::copy_from_slice(&entry.key),
            value: Value::text(""),
            ..entry
        }),
        Action::Equal | Action::Skip => input.add(entry),
        Action::Leave | Action::Spare | Action::Outside => Ok(()),
    }
}

/// Sends the transaction. Returns `None` if a key has changed since the plan, and nothing was written.
async fn commit(
    db: &Concord,
    conditions: Conditions<'_>,
    writes: Writes,
    counts: &Counts,
    args: &ImportArgs,
) -> Result<Option<Done>, CliError> {
    let mut done = Done {
        written: counts.created + counts.changed + counts.equal,
        existing: counts.skipped,
        unchanged: counts.equal,
        deleted: 0,
        kept: counts.spared,
        revision: None,
    };
    if counts.writes() == 0 {
        return Ok(Some(done));
    }
    let puts: Vec<Entry> = writes.puts.sorted().try_collect().await?;
    let deletes: Vec<Entry> = writes.deletes.sorted().try_collect().await?;
    let (txn, key_counts) = conditions.into_transaction();
    let delete = |entry| match args.confirm {
        Some(_) => steps::delete(entry),
        // Another plan would spare a key that was written meanwhile, and would not see one that has gone.
        None => steps::if_unchanged(entry, steps::delete(entry)),
    };
    let all = puts.iter().map(steps::put).chain(deletes.iter().map(delete));
    let txn = all.fold(txn, |txn, step| txn.then(step));
    let outcome = db.transact_with_counts(txn, key_counts).await.map_err(|error| {
        let hint = written_after(&error);
        steps::failed(error, puts.iter().chain(&deletes), hint)
    })?;
    if !outcome.succeeded {
        return Ok(None);
    }
    let mut tally = Tally::default();
    tally.add(&outcome.results);
    done.deleted = tally.changed.saturating_sub(puts.len());
    done.kept += tally.skipped;
    // Without a change, the revision is that of another client, and must not be reverted.
    done.revision = (tally.changed > 0).then(|| outcome.revision.get());
    Ok(Some(done))
}
