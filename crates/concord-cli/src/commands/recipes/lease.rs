//! Commands for leases.

use std::time::Duration;

use concord_query::duration;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use crate::args::{ClientArgs, IdempotencyArgs, LeaseCommand, PageArgs};
use crate::commands::data::keyspace::go_on;
use crate::commands::recipes::hold;
use crate::error::CliError;
use crate::output::{cell, plain};
use crate::session::Session;
use concord_client::HeldLease;
use concord_client::http::Request;

pub(crate) const LEASES: &str = "/api/v1/leases";
/// The pause before a renewal is retried that no node could accept.
const PAUSE: Duration = Duration::from_millis(200);

/// `concord lease ...`
pub(crate) async fn run(session: &mut Session, command: &LeaseCommand) -> Result<(), CliError> {
    match command {
        LeaseCommand::Grant {
            ttl, id, idempotency, ..
        } => {
            let answer = session.client.send(&grant(ttl, *id, idempotency)).await?.data()?;
            print(session, &answer, |answer| plain(answer.get("id")))
        }
        LeaseCommand::KeepAlive {
            id,
            forever,
            idempotency,
            ..
        } => keep_alive(session, *id, *forever, idempotency).await,
        LeaseCommand::Revoke { id, idempotency, .. } => {
            let request =
                Request::delete(format!("{LEASES}/{id}")).idempotent(idempotency.idempotency_key.as_ref());
            let answer = session.client.send(&request).await?.data()?;
            print(session, &answer, |answer| {
                let of = |name| plain(answer.get(name));
                format!("revision {}, {} keys deleted", of("revision"), of("keys"))
            })
        }
        LeaseCommand::Info { id, page, cursor, .. } => info(session, *id, page, cursor.clone()).await,
        LeaseCommand::List { page, after, .. } => list(session, page, *after).await,
    }
}

fn grant(ttl: &str, id: Option<u64>, idempotency: &IdempotencyArgs) -> Request {
    // A request that the user may repeat under the same idempotency key must stay the same.
    let random = || idempotency.idempotency_key.is_none().then(HeldLease::new_id)?;
    let id = id.or_else(random);
    let mut body = json!({ "ttl": ttl });
    if let (Some(id), Some(body)) = (id, body.as_object_mut()) {
        body.insert("id".to_owned(), json!(id));
    }
    Request::post(LEASES)
        .json(&body)
        .idempotent(idempotency.idempotency_key.as_ref())
}

/// Prints an answer as JSON or as one line.
fn print(session: &mut Session, answer: &Value, line: impl FnOnce(&Value) -> String) -> Result<(), CliError> {
    if session.out.is_json() {
        return session.out.json(answer);
    }
    session.out.line(line(answer))
}

/// Prints a lease with its keys, page by page.
async fn info(
    session: &mut Session,
    id: u64,
    page: &PageArgs,
    mut cursor: Option<String>,
) -> Result<(), CliError> {
    let mut is_first = true;
    loop {
        let request = Request::get(format!("{LEASES}/{id}"))
            .query("limit", page.limit)
            .query("cursor", cursor.as_deref());
        let answer: Value = session.client.send(&request).await?.data()?;
        if session.out.is_json() {
            session.out.json(&answer)?;
        } else {
            if is_first {
                session.out.facts([
                    ("lease", plain(answer.get("id"))),
                    ("time to live", length(&answer, "ttl_ms")),
                    ("left", length(&answer, "remaining_ms")),
                ])?;
            }
            let keys = answer.get("keys").and_then(Value::as_array);
            let mut keys = keys.into_iter().flatten();
            keys.try_for_each(|key| session.out.line(cell(&plain(Some(key)))))?;
        }
        is_first = false;
        cursor = go_on(session, &answer, cursor.as_deref(), page.all)?;
        if cursor.is_none() {
            return Ok(());
        }
    }
}

/// Prints all leases, page by page.
async fn list(session: &mut Session, page: &PageArgs, mut after: Option<u64>) -> Result<(), CliError> {
    let mut head: &[&str] = &["LEASE", "TTL", "LEFT", "KEYS"];
    loop {
        let request = Request::get(LEASES)
            .query("limit", page.limit)
            .query("after", after);
        let answer: Value = session.client.send(&request).await?.data()?;
        if session.out.is_json() {
            session.out.json(&answer)?;
        } else {
            let leases = answer.get("leases").and_then(Value::as_array);
            let rows = leases.into_iter().flatten().map(|lease| {
                vec![
                    plain(lease.get("id")),
                    length(lease, "ttl_ms"),
                    length(lease, "remaining_ms"),
                    plain(lease.get("keys")),
                ]
            });
            session.out.table(head, rows)?;
        }
        head = &[];
        // The ids of a list must increase. Otherwise the loop would never end.
        let next = answer.get("next").and_then(Value::as_u64);
        match next.filter(|next| Some(*next) > after) {
            Some(next) if page.all => after = Some(next),
            Some(next) if !session.out.is_json() => {
                return session.out.hint(&format!("more: --after {next}"));
            }
            Some(_) | None => return Ok(()),
        }
    }
}

fn length(answer: &Value, name: &str) -> String {
    let millis = answer.get(name).and_then(Value::as_u64).unwrap_or_default();
    duration::format(Duration::from_millis(millis))
}

/// Renews a lease. With `forever`, renews it three times per TTL until it ends or the command is interrupted.
async fn keep_alive(
    session: &mut Session,
    id: u64,
    forever: bool,
    idempotency: &IdempotencyArgs,
) -> Result<(), CliError> {
    let request = Request::post(format!("{LEASES}/{id}/keep_alive"))
        .harmless()
        .timed();
    let request = match &idempotency.idempotency_key {
        Some(name) => request.idempotent(Some(name)),
        // Every repetition must take effect. With an idempotency key, it could get the answer to an earlier
        // one.
        None => request,
    };
    let mut client = session.client.clone();
    let mut held = Instant::now();
    loop {
        let asked = Instant::now();
        let answer: Value = match client.send(&request).await {
            Ok(answer) => answer.data()?,
            // The lease may still exist for the rest of its TTL, so retry until then.
            Err(error) if hold::is_passing(&error) && asked < held => {
                sleep(PAUSE).await;
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        print(session, &answer, |answer| {
            format!(
                "renewed lease {} for {}",
                plain(answer.get("id")),
                length(answer, "ttl_ms")
            )
        })?;
        if !forever {
            return Ok(());
        }
        session.out.flush()?;
        let ttl = Duration::from_millis(hold::number(&answer, "ttl_ms"));
        held = asked + ttl;
        client = session
            .client
            .with_timeout(concord_client::keep_alive_timeout(ttl));
        sleep_until(asked + ttl / 3).await;
    }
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
