//! `concord export`: the records of one revision as lines of JSON, read page by page.

use std::pin::pin;

use concord_api::{Format, KeyBody, TtlBody, ValueBody};
use concord_core::plural::counted;
use concord_kv::lease::LeaseId;
use concord_kv::read::Scan;
use futures::TryStreamExt as _;
use serde::Serialize;

use crate::args::ExportArgs;
use crate::commands::data::rights::warn_if_partial;
use crate::commands::options::{self, Given as _};
use crate::error::CliError;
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
}

/// `concord export`
pub(crate) async fn export(Session { db, out, .. }: &mut Session, args: &ExportArgs) -> Result<(), CliError> {
    let prefix = args.prefix.as_deref().or(args.positional.as_deref());
    let scan = db.scan().given(prefix, Scan::prefix);
    let scan = scan.given(
        options::revision_at(db, args.revision, args.at).await?,
        Scan::revision,
    );
    let (mut pages, mut left_out) = (pin!(scan.pages()), 0_u64);
    while let Some(page) = pages.try_next().await? {
        if page.records.is_empty() {
            options::note_star(prefix);
        }
        for record in &page.records {
            if record.lease.is_some() && !args.with_leases {
                left_out += 1;
                continue;
            }
            out.body(&Exported {
                key: KeyBody::new(record.key.as_bytes()),
                value: ValueBody::new(&record.value),
                format: record.value.format().into(),
                lease: record.lease.map(LeaseId::get),
                ttl_ms: TtlBody::new(record.expires_at, page.now).ttl_ms,
            })?;
        }
    }
    if left_out > 0 {
        out.hint(&format!(
            "left out {} with a lease: see --with-leases",
            counted(left_out, "key")
        ))?;
    }
    out.flush()?;
    let effect = "the export lacks the hidden keys, and `import --prune` with more rights would delete them";
    warn_if_partial(db, prefix.unwrap_or_default(), effect).await;
    Ok(())
}
