//! `concord import --etcd-snapshot` into an empty cluster, which takes the revisions, the history and the users too.
//!
//! The data of etcd is converted here, and travels as a backup that the cluster restores completely or not at all.

use std::time::Duration;

use concord_auth::Policy;
use concord_etcd::adopt::{AdoptError, Converted};
use concord_http::Direct;
use concord_kv::interface::admin::RestoreParams;
use concord_remote::http::{ClientError, Request};
use futures::stream::{self, StreamExt as _};
use serde_json::Value;

use crate::args::ImportArgs;
use crate::error::CliError;
use crate::request_target::Target;
use crate::session::Session;

/// The time for each MiB of the backup, in addition to the timeout of a request.
const PATIENCE_PER_MIB: Duration = Duration::from_secs(1);

const NOT_EMPTY: &str = "the cluster has keys, leases or indexes";
const NOT_PERMITTED: &str = "that needs `admin`";

/// Returns why this import cannot keep the revisions, as far as that is known before an attempt.
pub(super) async fn obstacle(session: &Session, args: &ImportArgs) -> Result<Option<&'static str>, CliError> {
    if args.prefix.is_some() || args.dry_run {
        return Ok(Some("it takes only a part of the snapshot"));
    }
    match has_keys(&session.target).await {
        Ok(has_keys) => Ok(has_keys.then_some(NOT_EMPTY)),
        Err(error) if error.code() == "forbidden" => Ok(Some(NOT_PERMITTED)),
        Err(error @ ClientError::Garbled { .. }) => Err(CliError::Stopped {
            error: Box::new(error.into()),
            hint: "an import needs the HTTP port, which `concord etcd` opens with CONCORD_HTTP_ENABLED=true"
                .to_owned(),
        }),
        Err(error) => Err(error.into()),
    }
}

/// Servers are asked by a route, so that an address without the routes shows before the upload.
async fn has_keys(target: &Target) -> Result<bool, ClientError> {
    match target {
        Target::Servers(client) => {
            let request = Request::get("/api/v1/kv").query("limit", Some(1));
            let page: Value = client.send(&request).await?.data()?;
            Ok(page.pointer("/items/0").is_some())
        }
        Target::Directory { db, .. } => {
            let page = db.scan().limit(1).await.map_err(Direct::refusal)?;
            Ok(!page.records.is_empty())
        }
    }
}

/// Says that the keys get new revisions, or fails if the arguments forbid that. Call it before the first write.
pub(super) fn give_up(session: &mut Session, args: &ImportArgs, reason: &str) -> Result<(), CliError> {
    let fact = format!("this import cannot keep the revisions of etcd: {reason}");
    if args.keep_revisions {
        let message = format!("{fact}. Nothing was written");
        return Err(CliError::Request {
            code: "refused",
            message,
        });
    }
    if args.dry_run {
        return Ok(());
    }
    session.out.hint(&format!(
        "{fact}. The keys get new revisions, and users are left out; --keep-revisions makes this an error"
    ))
}

/// Gives the cluster all the data. If the cluster does not take it, and has not changed, returns the reason.
pub(super) async fn import(
    session: &mut Session,
    converted: &Converted,
) -> Result<Option<&'static str>, CliError> {
    let backup = converted.to_backup().map_err(unusable)?;
    let mebibytes = u32::try_from(backup.len() >> 20).unwrap_or(u32::MAX);
    let patience = session.target.timeout() + PATIENCE_PER_MIB * mebibytes.saturating_add(10);
    let view = converted.view();
    let mut keeps_policy = Policy::of(&view).revision() == 0;
    loop {
        let params = RestoreParams {
            keep_policy: keeps_policy,
            ..RestoreParams::default()
        };
        let pieces = || stream::iter([Ok(backup.clone())]).boxed();
        let sent = session.target.upload(pieces, params, patience).await;
        let Err(error) = sent else { break };
        if reason(&error) == "has_policy" && !keeps_policy {
            keeps_policy = true;
            session
                .out
                .hint("the cluster keeps its own tokens and roles, and does not get those of etcd")?;
        } else if reason(&error) == "not_empty" {
            return Ok(Some(NOT_EMPTY));
        } else if reason(&error) == "other_cluster" || ["forbidden", "unsupported"].contains(&error.code()) {
            return Ok(Some(NOT_PERMITTED));
        } else {
            return Err(error.into());
        }
    }
    for warning in converted
        .warnings()
        .iter()
        .chain(converted.left_out())
        .filter(|_| !keeps_policy)
    {
        session.out.hint(warning)?;
    }
    if !keeps_policy && Policy::of(&view).requires_tokens() {
        session.out.hint("authentication is now on, as it was in etcd")?;
    }
    Ok(None)
}

fn reason(error: &ClientError) -> &str {
    error
        .details()
        .get("reason")
        .and_then(Value::as_str)
        .unwrap_or_default()
}

pub(super) fn unusable(error: AdoptError) -> CliError {
    CliError::Request {
        code: "corrupt",
        message: error.to_string(),
    }
}
