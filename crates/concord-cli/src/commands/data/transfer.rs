//! `concord export` and `concord import`: any number of records as lines of JSON.
//!
//! An export reads one revision, page by page. An import writes batches. Each batch is written completely or
//! not at all. If a batch fails, the earlier ones remain, so a file is checked before the first one.
//!
//! The records of an import are items of the HTTP route for
//! bulk writes, which reads and checks them.

mod checks;
mod etcd;
mod export;
mod plan;
mod prune;
mod revisions;
mod unchanged;

use std::path::Path;

use concord_core::limits::{BATCH_ITEMS_MAX, TXN_OPERATIONS_MAX};
use concord_core::plural::counted;
use concord_http::json::details_of;
use concord_kv::txn::{StepResult, Transaction, key};
use serde_json::json;

pub(crate) use self::export::export;
use self::prune::Prune;
use crate::args::ImportArgs;
use crate::commands::data::bulk::BULK;
use crate::commands::data::lines::{Lines, Records, Selection, operations};
use crate::commands::options::{Given as _, once};
use crate::error::CliError;
use crate::output::note_on_terminal;
use crate::output::progress::Progress;
use crate::session::Session;
use concord_remote::http::{ClientError, Request};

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
        return plan::show(session, path, selection, args).await;
    }
    let checked = checks::look_ahead(session, path, selection.clone(), args).await;
    checked.map_err(|error| stopped(error, "wrote 0 records".to_owned()))?;
    let mut prune = match args.prune {
        true => Some(Prune::begin(&session.db, &selection.to).await?),
        false => None,
    };
    let done = write_all(
        session,
        path,
        checks::lines(selection, args),
        args,
        prune.as_mut(),
    )
    .await?;
    let Done {
        written,
        existing,
        unchanged,
    } = done;
    if unchanged > 0 {
        let records = counted(unchanged, "record");
        note_on_terminal(&format!(
            "no new revision for {records} that the store had already"
        ));
    }
    let mut line = format!("wrote {}", counted(written, "record"));
    if args.if_absent {
        line += &format!(
            ", skipped {existing} that {}",
            if existing == 1 { "exists" } else { "exist" }
        );
    }
    let deleted = match prune {
        Some(prune) => prune.finish(session, &line).await?,
        None => 0,
    };
    if args.prune {
        line += &format!(", deleted {}", counted(deleted, "key"));
    }
    session.out.answer(
        &json!({ "written": written, "skipped": existing, "deleted": deleted }),
        line,
    )
}

/// The numbers of records so far.
#[derive(Clone, Copy, Debug, Default)]
struct Done {
    written: usize,
    /// Those that `--if-absent` has skipped.
    existing: usize,
    /// Those of the written ones that the store had already.
    unchanged: usize,
}

async fn write_all(
    session: &mut Session,
    path: &Path,
    mut batch: Lines,
    args: &ImportArgs,
    mut prune: Option<&mut Prune>,
) -> Result<Done, CliError> {
    let (mut records, total) = Records::open(path, &args.read, args.from_line)?;
    let mut progress = Progress::new("importing", total);
    let (mut sender, mut done) = (Sender::new(), Done::default());
    let at = |error, written, line| interrupted(error, written, line, args);
    loop {
        let reading = async {
            let is_end = !batch.read(&mut records)?;
            if is_end {
                checks::check_whole(session, records.gap(), args)?;
            }
            Ok::<_, CliError>((is_end, checks::may_write(session, &mut batch, args).await?))
        };
        let (is_end, may_write) = reading.await.map_err(|error| match done.written {
            0 => stopped(error, "wrote 0 records".to_owned()),
            written => at(error, written, batch.first().unwrap_or(records.start())),
        })?;
        while may_write && (sender.is_full(batch.count(), batch.bytes()) || (is_end && batch.count() > 0)) {
            let first = batch.first().unwrap_or(records.start());
            batch.count_down();
            let sent = match args.if_absent {
                true => send_absent(session, &batch).await,
                false => send_changed(session, &mut sender, &batch).await,
            };
            let sent = sent.map_err(|error| at(error, done.written, first))?;
            let count = sent.written + sent.existing;
            done.written += sent.written;
            done.existing += sent.existing;
            done.unchanged += sent.unchanged;
            if let Some(prune) = &mut prune {
                let kept = batch
                    .parsed()
                    .take(count)
                    .try_for_each(|record| prune.keep(record?.key));
                kept.map_err(|error| at(error, done.written, first))?;
            }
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
fn interrupted(error: CliError, written: usize, line: usize, args: &ImportArgs) -> CliError {
    let written = counted(written, "record");
    let mut hint = match args.prune {
        true => format!("wrote {written} and deleted none; run the whole import again"),
        false => format!("wrote {written}; continue with --from-line {line}"),
    };
    if error.code() == "lease_not_found" {
        hint += ", and add --skip-leased to leave out the records that have a lease";
    }
    stopped(error, hint)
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
        unchanged: 0,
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
            existing: 0,
            unchanged: written - (0..written).filter(is_sent).count(),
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
            let request = Request::post(BULK).body("application/json", operations(&part).into());
            match session.client.send(&request.idempotent(None)).await {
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
