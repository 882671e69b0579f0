//! Commands for leases.

use std::time::Duration;

use concord_core::Timestamp;
use concord_core::plural::counted;
use concord_http::json::{LeaseInfoBody, ListAnswer, last_key, lease_body, ttl_text};
use concord_kv::Concord;
use concord_kv::lease::{GetLease, LeaseGrant, LeaseId, Leased, ListLeases};
use concord_kv::limits::SCAN_PAGE_DEFAULT;
use concord_kv::write::Write;
use concord_query::duration;
use serde_json::json;

use crate::args::{ClientArgs, LeaseCommand, PageArgs};
use crate::commands::options::{self, Given as _, lease_id};
use crate::error::CliError;
use crate::output::{Out, cell};
use crate::session::Session;

/// `concord lease ...`
pub(crate) async fn run(
    Session { db, out, .. }: &mut Session,
    command: &LeaseCommand,
) -> Result<(), CliError> {
    match command {
        LeaseCommand::Grant {
            ttl, id, idempotency, ..
        } => {
            let grant = db.lease_grant(ttl_text(ttl)?);
            let grant = grant.given(id.map(lease_id).transpose()?, Write::<LeaseGrant>::id);
            // The handle chooses a random id only for a request without an idempotency key.
            let lease = grant
                .given(idempotency.idempotency_key.as_ref(), Write::idempotency_key)
                .await?;
            out.answer(&lease_body(lease), lease.id.to_string())
        }
        LeaseCommand::KeepAlive {
            id, forever: true, ..
        } => {
            let held = db.hold_lease(lease_id(*id)?).await?;
            let mut lease = held.last_renewal()?;
            loop {
                print_renewed(out, lease)?;
                lease = match tokio::time::timeout(lease.ttl, held.renewed()).await {
                    Ok(renewed) => renewed?,
                    // The lease has probably expired in an outage. The error of a last attempt names the cause.
                    Err(_) => db.lease_keep_alive(lease.id).await?,
                };
            }
        }
        LeaseCommand::KeepAlive { id, idempotency, .. } => {
            print_renewed(out, idempotency.of(db.lease_keep_alive(lease_id(*id)?)).await?)
        }
        LeaseCommand::Revoke { id, idempotency, .. } => {
            let revoked = idempotency.of(db.lease_revoke(lease_id(*id)?)).await?;
            let (revision, keys) = (revoked.revision.get(), revoked.keys);
            out.answer(
                &json!({ "revision": revision, "keys": keys }),
                format!("revision {revision}, {} deleted", counted(keys, "key")),
            )
        }
        LeaseCommand::Info { id, page, cursor, .. } => {
            info(db, out, lease_id(*id)?, page, cursor.clone()).await
        }
        LeaseCommand::List { page, after, .. } => list(db, out, page, *after).await,
    }
}

fn print_renewed(out: &mut Out, lease: Leased) -> Result<(), CliError> {
    let line = format!("renewed lease {} for {}", lease.id, duration::format(lease.ttl));
    out.answer(&lease_body(lease), line)?;
    out.flush()
}

/// Prints a lease with its keys, page by page.
async fn info(
    db: &Concord,
    out: &mut Out,
    id: LeaseId,
    page: &PageArgs,
    cursor: Option<String>,
) -> Result<(), CliError> {
    let limit = options::limit(page.limit, SCAN_PAGE_DEFAULT)?;
    let mut is_first = true;
    options::pages(out, cursor, page.all, async |out, cursor| {
        let after = cursor.map(last_key).transpose()?;
        let found = db
            .lease_info(id)
            .limit(limit)
            .given(after, GetLease::after)
            .await?;
        let body = LeaseInfoBody::new(&found);
        if out.is_json() {
            return out.body(&body).map(|()| body.next_cursor);
        }
        if std::mem::take(&mut is_first) {
            out.facts([
                ("lease", id.to_string()),
                ("time to live", duration::format(found.lease.ttl)),
                ("left", left(found.lease, found.now)),
            ])?;
        }
        found
            .keys
            .iter()
            .try_for_each(|key| out.line(cell(&key.to_string())))?;
        Ok(body.next_cursor)
    })
    .await
}

/// Prints all leases, page by page.
async fn list(db: &Concord, out: &mut Out, page: &PageArgs, mut after: Option<u64>) -> Result<(), CliError> {
    let limit = options::limit(page.limit, SCAN_PAGE_DEFAULT)?;
    let mut head: &[&str] = &["LEASE", "TTL", "LEFT", "KEYS"];
    loop {
        let found = db
            .leases()
            .limit(limit)
            .given(after.map(LeaseId::new), ListLeases::after)
            .await?;
        let body = ListAnswer::new(&found, limit);
        let rows = found.iter().map(|(lease, keys)| {
            vec![
                lease.id.to_string(),
                duration::format(lease.ttl),
                left(*lease, found.now),
                keys.to_string(),
            ]
        });
        match out.is_json() {
            true => out.body(&body)?,
            false => out.table(std::mem::take(&mut head), rows)?,
        }
        // The ids of a list must increase. Otherwise the loop would never end.
        match body.next.filter(|next| Some(*next) > after) {
            Some(next) if page.all => after = Some(next),
            Some(next) if !out.is_json() => return out.hint(&format!("more: --after {next}")),
            Some(_) | None => return Ok(()),
        }
    }
}

fn left(lease: Leased, now: Timestamp) -> String {
    duration::format(Duration::from_millis(lease.expires_at.since(now).get()))
}

impl LeaseCommand {
    pub(crate) fn client_args(&self) -> &ClientArgs {
        match self {
            Self::Grant { client, .. }
            | Self::KeepAlive { client, .. }
            | Self::Revoke { client, .. }
            | Self::Info { client, .. }
            | Self::List { client, .. } => client,
        }
    }
}
