//! `concord export` and `concord import`: any number of records as lines of JSON.
//!
//! An export reads one revision, page by page. An import writes batches. Each batch is written completely or
//! not at all. If a batch fails, the earlier ones remain. The records of an import are items of the HTTP route for
//! bulk writes, which reads and checks them.

mod etcd;
mod export;
mod revisions;

use std::path::Path;

use concord_core::limits::BATCH_ITEMS_MAX;

pub(crate) use self::export::export;
use crate::args::ImportArgs;
use crate::commands::data::bulk::BULK;
use crate::commands::data::lines::{Lines, Records, operations};
use crate::error::CliError;
use crate::output::progress::Progress;
use crate::session::Session;
use concord_client::http::{ClientError, Request};

/// The size in bytes at which a batch is sent.
const BATCH_BYTES: usize = 4 << 20;

/// `concord import`
pub(crate) async fn import(session: &mut Session, args: &ImportArgs) -> Result<(), CliError> {
    if let Some(snapshot) = &args.etcd_snapshot {
        return etcd::import(session, snapshot, args).await;
    }
    let path = args.file.as_deref().unwrap_or(Path::new("-"));
    let (mut records, total) = Records::open(path, args.from_line)?;
    let mut progress = Progress::new("importing", total);
    let (mut batch, mut sender, mut written) = (Lines::default(), Sender::new(), 0_usize);
    loop {
        let is_end = !batch.read(&mut records).map_err(|error| match written {
            0 => stopped(error, "wrote 0 records".to_owned()),
            _ => at(error, written, batch.first().unwrap_or(records.start())),
        })?;
        while sender.is_full(batch.count(), batch.bytes()) || (is_end && batch.count() > 0) {
            let first = batch.first().unwrap_or(records.start());
            let sent = sender.send(session, batch.records()).await;
            let count = sent.map_err(|error| at(batch.placed(error).into(), written, first))?;
            batch.remove(count);
            written += count;
            progress.show(records.bytes_read());
        }
        if is_end {
            progress.end();
            return session.out.line(format!("wrote {written} records"));
        }
    }
}

/// Sends batches, and makes them smaller if a gateway or a node limits the size of requests.
#[derive(Debug)]
struct Sender {
    bytes_max: usize,
}

impl Sender {
    const fn new() -> Self {
        Self {
            bytes_max: BATCH_BYTES,
        }
    }

    const fn is_full(&self, count: usize, bytes: usize) -> bool {
        count >= BATCH_ITEMS_MAX || bytes >= self.bytes_max
    }

    /// Writes as many of the first records as one request can have, at least one. Returns their number.
    async fn send(&mut self, session: &Session, records: &[String]) -> Result<usize, ClientError> {
        loop {
            let mut bytes = 0;
            let fitting = records.iter().take_while(|record| {
                bytes += record.len();
                bytes <= self.bytes_max
            });
            let part = records.get(..fitting.count().max(1)).unwrap_or_default();
            let request = Request::post(BULK).body("application/json", operations(part).into());
            match session.client.send(&request.idempotent(None)).await {
                Ok(_) => return Ok(part.len()),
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

/// Adds to an error what is already written and where to continue.
fn at(error: CliError, written: usize, line: usize) -> CliError {
    stopped(
        error,
        format!("wrote {written} records; continue with --from-line {line}"),
    )
}

fn stopped(error: CliError, hint: String) -> CliError {
    let error = Box::new(error);
    CliError::Stopped { error, hint }
}
