//! `concord import --etcd-snapshot` into an empty cluster, which takes the revisions, the history and the users too.
//!
//! The data of etcd is converted here, and travels as a backup that the cluster restores completely or not at all.

use std::time::Duration;

use concord_auth::Policy;
use concord_client::http::{ClientError, Request};
use concord_etcd::adopt::{AdoptError, Converted};
use serde_json::Value;

use crate::error::CliError;
use crate::session::Session;

/// The time for each MiB of the backup, in addition to the timeout of a request.
const PATIENCE_PER_MIB: Duration = Duration::from_secs(1);

/// Returns whether the cluster has no keys, as far as the caller can see.
pub(super) async fn has_no_keys(session: &Session) -> bool {
    let request = Request::get("/api/v1/kv").query("limit", Some(1));
    let page = session
        .client
        .send(&request)
        .await
        .and_then(|answer| answer.data::<Value>());
    page.is_ok_and(|page| {
        page.get("items")
            .and_then(Value::as_array)
            .is_some_and(Vec::is_empty)
    })
}

/// Gives the cluster all the data. Returns `false` if the cluster does not take it, and has not changed.
pub(super) async fn import(session: &mut Session, converted: &Converted) -> Result<bool, CliError> {
    let backup = converted.to_backup().map_err(unusable)?;
    let mebibytes = u32::try_from(backup.len() >> 20).unwrap_or(u32::MAX);
    let patience = session.client.timeout() + PATIENCE_PER_MIB * mebibytes.saturating_add(10);
    let view = converted.view();
    let mut keeps_policy = Policy::of(&view).revision() == 0;
    loop {
        let request = Request::post("/api/v1/backups/restore").query("keep_policy", Some(keeps_policy));
        let sent = session
            .client
            .upload(&request, || backup.clone().into(), patience)
            .await;
        let Err(error) = sent else { break };
        if reason(&error) == "has_policy" && !keeps_policy {
            keeps_policy = true;
            session
                .out
                .hint("the cluster keeps its own tokens and roles, and does not get those of etcd")?;
        } else if ["not_empty", "other_cluster"].contains(&reason(&error))
            || ["forbidden", "unsupported"].contains(&error.code())
        {
            session.out.hint(&format!(
                "the keys get new revisions: only an administrator can give those of etcd to an empty cluster of \
                 release 0.3 or later ({})",
                error.code()
            ))?;
            return Ok(false);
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
    Ok(true)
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
