//! `concord export`: the records of one revision as lines of JSON, read page by page.

mod stream;

use std::io;
use std::pin::pin;

use concord_core::plural::counted;
use concord_kv::Concord;
use concord_kv::lease::LeaseId;
use concord_remote::api::{Format, KeyBody, TtlBody, ValueBody};
use futures::TryStreamExt as _;
use serde::Serialize;
use serde_json::Value;

use self::stream::{Direct, Stream};
use crate::args::ExportArgs;
use crate::commands::data::prefix::check_no_pattern;
use crate::commands::data::rate::Retry;
use crate::commands::data::rights;
use crate::commands::options;
use crate::error::{CliError, Exit};
use crate::os;
use crate::output::{is_watched, output_error};
use crate::session::Session;

/// The fields of a record that an import needs.
#[derive(Serialize)]
struct Exported<'a> {
    #[serde(flatten)]
    key: KeyBody<'a>,
    value: ValueBody<'a>,
    format: Format,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
    /// Keeps a later import from reviving the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<u64>,
}

/// `concord export`
pub(crate) async fn export(Session { db, out, .. }: &mut Session, args: &ExportArgs) -> Result<(), CliError> {
    let left_out = if is_watched() {
        read(db, args, |record| out.json(record)).await?
    } else {
        write_for_import(db, args).await?
    };
    if left_out > 0 {
        out.hint(&format!(
            "left out {} with a lease: see --with-leases",
            counted(left_out, "key")
        ))?;
    }
    Ok(())
}

/// Writes the export to a pipe or a file. Returns the number of keys that were left out for their lease.
async fn write_for_import(db: &Concord, args: &ExportArgs) -> Result<u64, CliError> {
    let output = os::file_of(io::stdout()).and_then(Direct::new);
    let mut stream = Stream::new(output.map_err(output_error)?);
    let outcome = read(db, args, |record| {
        stream.add(&record.to_string()).map_err(output_error)
    })
    .await;
    match &outcome {
        Ok(_) => stream.finish().map_err(output_error)?,
        // A refused export prints nothing. If it has begun, its output ends inside a record already.
        Err(error) if Exit::of(error.code()) == Exit::Denied => {}
        Err(_) => stream.abandon(),
    }
    outcome
}

/// Passes each record to `print`. Returns the number of keys that were left out for their lease.
async fn read(
    db: &Concord,
    args: &ExportArgs,
    mut print: impl FnMut(&Value) -> Result<(), CliError>,
) -> Result<u64, CliError> {
    let given = args.prefix.as_deref().or(args.positional.as_deref());
    let prefix = rights::readable(db, given.unwrap_or_default(), args.partial).await?;
    let retry = Retry::per_request(db);
    let revision = retry
        .send(|| options::revision_at(db, args.revision, args.at))
        .await?;
    let mut pages = pin!(retry.pages(db.scan().prefix(&prefix), revision));
    let mut left_out = 0_u64;
    let mut has_keys = false;
    while let Some(page) = pages.try_next().await? {
        has_keys |= !page.records.is_empty();
        for record in &page.records {
            if record.lease.is_some() && !args.with_leases {
                left_out += 1;
                continue;
            }
            let TtlBody {
                ttl_ms, expires_at, ..
            } = TtlBody::new(record.expires_at, page.now);
            let exported = serde_json::to_value(Exported {
                key: KeyBody::new(record.key.as_bytes()),
                value: ValueBody::new(&record.value),
                format: record.value.format().into(),
                lease: record.lease.map(LeaseId::get),
                ttl_ms,
                expires_at,
            });
            print(&exported.map_err(|error| CliError::request("corrupt", error.to_string()))?)?;
        }
    }
    if !has_keys {
        check_no_pattern(&prefix)?;
    }
    // Each page is filtered by the rights of its moment, and the token may have lost some.
    rights::readable(db, &prefix, args.partial).await?;
    Ok(left_out)
}
