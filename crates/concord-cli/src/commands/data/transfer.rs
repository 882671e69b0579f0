//! `concord export` and `concord import`: any number of records as lines of JSON.
//!
//! An export reads one revision, page by page. An import writes batches. Each batch is written completely or
//! not at all. If a batch fails, the earlier ones remain.

mod etcd;

use std::path::Path;

use concord_core::limits::BATCH_ITEMS_MAX;
use serde_json::Value;

use crate::args::{ExportArgs, ImportArgs};
use crate::commands::data::bulk::BULK;
use crate::commands::data::lines::{Lines, Records, operations};
use crate::error::CliError;
use crate::output::progress::Progress;
use crate::session::Session;
use concord_client::http::{ClientError, Request};

/// The size in bytes at which a batch is sent.
const BATCH_BYTES: usize = 4 << 20;

/// `concord export`
pub(crate) async fn export(session: &mut Session, args: &ExportArgs) -> Result<(), CliError> {
    let mut cursor: Option<String> = None;
    let mut left_out = 0_u64;
    loop {
        let request = Request::get("/api/v1/kv")
            .query("prefix", args.prefix.as_deref())
            .query("with_ttl", Some(true))
            // The cursor contains the revision of the first page.
            .query("revision", args.revision.filter(|_| cursor.is_none()))
            .query("cursor", cursor.as_deref());
        let page: Value = session.client.send(&request).await?.data()?;
        for record in page.get("items").and_then(Value::as_array).into_iter().flatten() {
            if record.get("lease").is_some() && !args.with_leases {
                left_out += 1;
                continue;
            }
            session.out.json(&exported(record))?;
        }
        let next = page.get("next_cursor").and_then(Value::as_str).map(str::to_owned);
        // If the cursor did not change, the loop would never end.
        if next.is_none() || next == cursor {
            break;
        }
        cursor = next;
    }
    if left_out > 0 {
        let hint = format!("left out {left_out} keys that are attached to leases: see --with-leases");
        session.out.hint(&hint)?;
    }
    Ok(())
}

/// Returns the fields of a record that an import needs.
fn exported(record: &Value) -> Value {
    let fields = ["key", "key_base64", "value", "format", "lease", "ttl_ms"];
    let found = fields.iter().filter_map(|name| {
        let value = record
            .get(*name)
            .filter(|value| *name == "value" || !value.is_null())?;
        Some(((*name).to_owned(), value.clone()))
    });
    Value::Object(found.collect())
}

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
