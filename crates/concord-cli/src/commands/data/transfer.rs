//! `concord export` and `concord import`: any number of records as lines of JSON.
//!
//! An export reads one revision, page by page. An import writes batches. Each batch is written completely or
//! not at all. If a batch fails, the earlier ones remain, so a file is checked before the first one.
//! With `--prune` or `--confirm`, an import reads its whole input first, and is one revision if it fits: see `apply`.
//! So is any import of settings or files: see `at_once`.
//!
//! The records of an import are items of the HTTP route for
//! bulk writes, which reads and checks them.

mod apply;
mod at_once;
mod checks;
mod etcd;
mod export;
mod hash;
mod leftovers;
mod plan;
mod preview;
mod revisions;
mod unchanged;

use std::path::Path;

use concord_core::limits::{BATCH_ITEMS_MAX, TXN_OPERATIONS_MAX};
use concord_core::plural::counted;
use concord_http::json::details_of;
use concord_kv::txn::{StepResult, Transaction, key};
use serde_json::json;

pub(crate) use self::export::export;
use crate::args::ImportArgs;
use crate::commands::data::lines::{Lines, Records, Selection, operations};
use crate::commands::options::{Given as _, once};
use crate::error::CliError;
use crate::output::Out;
use crate::output::progress::Progress;
use crate::session::Session;
use concord_remote::http::ClientError;

/// The size in bytes at which a batch is sent.
const BATCH_BYTES: usize = 4 << 20;

/// `concord import`
pub(crate) async fn import(session: &mut Session, args: &ImportArgs) -> Result<(), CliError> {
    if let Some(snapshot) = &args.etcd_snapshot {
        return etcd::import(session, snapshot, args).await;
    }
    let path = args.file.as_deref().unwrap_or(Path::new("-"));
    let selection = Selection::new(args.prefix.as_deref(), args.to_prefix.as_deref());
    checks::check_target(&selection.to, args)?;
    if args.dry_run {
        return preview::show(session, path, selection, args).await;
    }
    if args.prune || args.confirm.is_some() {
        let done = apply::apply(session, path, selection, args).await?;
        return report(&mut session.out, done, args);
    }
    let checked = checks::look_ahead(session, path, selection.clone(), args).await;
    checked.map_err(|error| stopped(error, "wrote 0 records".to_owned()))?;
    let done = write_all(session, path, selection, args).await?;
    report(&mut session.out, done, args)
}

/// The numbers of records so far.
#[derive(Clone, Copy, Debug, Default)]
struct Done {
    written: usize,
    /// Those that `--if-absent` has skipped.
    existing: usize,
    /// Those of the written ones that the store had already.
    unchanged: usize,
    /// The keys that `--prune` has deleted.
    deleted: usize,
    /// The keys that `--prune` has left, although the input lacks them.
    kept: usize,
    /// The revision of an import that was one transaction.
    revision: Option<u64>,
}

fn report(out: &mut Out, done: Done, args: &ImportArgs) -> Result<(), CliError> {
    let Done {
        written,
        existing,
        unchanged,
        deleted,
        kept,
        revision,
    } = done;
    if args.prune && kept > 0 {
        out.hint(&format!(
            "kept {}: a key stays if it has a lease, was written during the import, or is too long",
            counted(kept, "key")
        ))?;
    }
    let changed_keys = written - unchanged + deleted;
    if out.is_json() {
        return out.json(&json!({
            "written": written,
            "skipped": existing,
            "deleted": deleted,
            "changed_keys": changed_keys,
            "revision": revision,
        }));
    }
    let mut line = format!("wrote {}", counted(written, "record"));
    if args.if_absent {
        line += &format!(
            ", skipped {existing} that {}",
            if existing == 1 { "exists" } else { "exist" }
        );
    }
    if args.prune {
        line += &format!(", deleted {}", counted(deleted, "key"));
    }
    out.line(line)?;
    // Scripts parse the line above, so this one goes to standard error.
    let mut line = format!("changed {}", counted(changed_keys, "key"));
    if let Some(revision) = revision {
        line += &format!(" at revision {revision}");
    }
    if unchanged > 0 {
        line += &format!("; the store had {} already", counted(unchanged, "record"));
    }
    out.hint(&line)
}

async fn write_all(
    session: &mut Session,
    path: &Path,
    selection: Selection,
    args: &ImportArgs,
) -> Result<Done, CliError> {
    let (mut records, total) = Records::open(path, &args.read, args.from_line)?;
    let checked = leftovers::check(&session.db, &mut records, &selection, args).await;
    checked.map_err(|error| stopped(error, "wrote 0 records".to_owned()))?;
    if records.is_whole() {
        let checked = checks::check_all(session, &mut records, selection.clone(), args);
        let checked = checked.map_err(|error| stopped(error, "wrote 0 records".to_owned()))?;
        if let Some(done) = at_once::write(&session.db, &mut records, &selection, args).await? {
            checks::note_left_out(session, &checked)?;
            return Ok(done);
        }
        records.rewind();
    }
    let mut batch = checks::lines(selection, args);
    let mut progress = Progress::new("importing", total);
    let (mut sender, mut done) = (Sender::new(), Done::default());
    loop {
        let reading = async {
            let is_end = !batch.read(&mut records)?;
            if is_end && !records.is_whole() {
                checks::check_whole(session, records.gap(), args)?;
            }
            Ok::<_, CliError>((is_end, checks::may_write(session, &mut batch, args).await?))
        };
        let (is_end, may_write) = reading.await.map_err(|error| match done.written {
            0 => stopped(error, "wrote 0 records".to_owned()),
            written => interrupted(error, written, batch.first().unwrap_or(records.start())),
        })?;
        while may_write && (sender.is_full(batch.count(), batch.bytes()) || (is_end && batch.count() > 0)) {
            let first = batch.first().unwrap_or(records.start());
            batch.count_down();
            let sent = match args.if_absent {
                true => send_absent(session, &batch).await,
                false => send_changed(session, &mut sender, &batch).await,
            };
            let sent = sent.map_err(|error| interrupted(error, done.written, first))?;
            let count = sent.written + sent.existing;
            done.written += sent.written;
            done.existing += sent.existing;
            done.unchanged += sent.unchanged;
            batch.remove(count);
            progress.show(records.bytes_read());
        }
        if is_end {
            progress.end();
            checks::note_left_out(session, &batch)?;
            return Ok(done);
        }
    }
}

/// Adds to an error what is already written, and how to continue.
fn interrupted(error: CliError, written: usize, line: usize) -> CliError {
    let written = counted(written, "record");
    let hint = format!(
        "wrote {written}; continue with --from-line {line}{}",
        lease_advice(&error)
    );
    stopped(error, hint)
}

/// Returns the end of a hint, which is empty unless a lease is missing.
fn lease_advice(error: &CliError) -> &'static str {
    match error.code() {
        "lease_not_found" => ", and add --skip-leased to leave out the records that have a lease",
        _ => "",
    }
}

/// Writes those of the first records whose keys do not exist, in one transaction.
async fn send_absent(session: &Session, batch: &Lines) -> Result<Done, CliError> {
    let mut txn = session.db.txn();
    for record in batch.parsed().take(TXN_OPERATIONS_MAX) {
        let record = record?;
        let put = key(&record.key).put(record.value);
        let put = put.given(record.ttl, |put, ttl| put.ttl(ttl));
        let put = put.given(record.lease, |put, lease| put.lease(lease));
        txn = txn.then(Transaction::new().when(key(&record.key).is_absent()).then(put));
    }
    let results = once(txn).await.map_err(|error| {
        let item = details_of(error.clone())
            .get("success")
            .and_then(serde_json::Value::as_u64);
        match item.and_then(|item| usize::try_from(item).ok()) {
            Some(item) => batch.about(item, error),
            None => error.into(),
        }
    });
    let results = results?.results;
    let is_written = |result: &&StepResult| matches!(result, StepResult::Transacted(one) if one.succeeded);
    let written = results.iter().filter(is_written).count();
    let existing = batch.count().min(TXN_OPERATIONS_MAX).saturating_sub(written);
    Ok(Done {
        written,
        existing,
        ..Done::default()
    })
}

/// Writes the first records of a batch, except those that the store has already.
async fn send_changed(session: &Session, sender: &mut Sender, batch: &Lines) -> Result<Done, CliError> {
    let compared = match sender.can_read {
        true => unchanged::among_first(&session.db, batch).await?,
        false => None,
    };
    sender.can_read = compared.is_some();
    let is_unchanged = compared.unwrap_or_default();
    let is_sent = |item: &usize| is_unchanged.get(*item) != Some(&true);
    match sender.send(session, batch.records(), is_sent).await {
        Ok(written) => Ok(Done {
            written,
            unchanged: written - (0..written).filter(is_sent).count(),
            ..Done::default()
        }),
        Err(error) => {
            let item_of = |sent| (0..batch.count()).filter(is_sent).nth(sent);
            Err(batch.placed_among(error, item_of).into())
        }
    }
}

/// Sends batches, and makes them smaller if a gateway or a node limits the size of requests.
#[derive(Debug)]
struct Sender {
    bytes_max: usize,
    /// Whether reads have reached a node so far.
    can_read: bool,
}

impl Sender {
    const fn new() -> Self {
        Self {
            bytes_max: BATCH_BYTES,
            can_read: true,
        }
    }

    const fn is_full(&self, count: usize, bytes: usize) -> bool {
        count >= BATCH_ITEMS_MAX || bytes >= self.bytes_max
    }

    /// Takes as many of the first records as one request can have, at least one, and writes those for which `is_sent` holds.
    /// Returns how many it has taken.
    async fn send(
        &mut self,
        session: &Session,
        records: &[String],
        is_sent: impl Fn(&usize) -> bool,
    ) -> Result<usize, ClientError> {
        loop {
            let mut bytes = 0;
            let fitting = records.iter().take(BATCH_ITEMS_MAX).take_while(|record| {
                bytes += record.len();
                bytes <= self.bytes_max
            });
            let count = fitting.count().max(1);
            let numbered = records.iter().take(count).enumerate();
            let sent = numbered.filter(|(item, _)| is_sent(item));
            let part: Vec<String> = sent.map(|(_, record)| record.clone()).collect();
            if part.is_empty() {
                return Ok(count);
            }
            match session.target.put_many(operations(&part).into(), None).await {
                Ok(_) => return Ok(count),
                Err(error) if part.len() > 1 && is_too_large(&error) => {
                    self.bytes_max = part.iter().map(String::len).sum::<usize>() / 2;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// Returns whether a request was rejected for its own size, not for that of one record.
fn is_too_large(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { status: 413, .. }) && error.details().get("item").is_none()
}

fn stopped(error: CliError, hint: String) -> CliError {
    let error = Box::new(error);
    CliError::Stopped { error, hint }
}
