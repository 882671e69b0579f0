//! Commands that show the status of a node and its cluster.

use std::io::Write as _;
use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::args::ClientArgs;
use crate::error::{CliError, Exit};
use crate::output::{note, plain};
use crate::session::Session;
use concord_remote::http::Request;

/// The pause before a node that is not ready is asked again.
const READY_PAUSE: Duration = Duration::from_millis(100);
/// The same for a directory without a program. Each attempt loads its store.
const RESTART_PAUSE: Duration = Duration::from_millis(500);

/// `concord ready`
pub(crate) async fn ready(session: &mut Session, wait: Option<Duration>) -> Result<(), CliError> {
    let end = Instant::now() + wait.unwrap_or_default();
    let answer = loop {
        match session.client.send(&Request::get("/ready")).await {
            Ok(answer) => break answer,
            // A node sends no notification when it becomes ready, so it is polled.
            Err(error) if Exit::of(error.code()) == Exit::Unavailable && Instant::now() < end => {
                sleep(READY_PAUSE).await
            }
            Err(error) => return Err(error.into()),
        }
    };
    if session.out.is_json() {
        return session.out.json(&answer.data::<Value>()?);
    }
    session.out.line("ready")
}

/// `concord --dir DIR ready`. It waits for a program that has crashed, which a supervisor may start again.
pub(crate) async fn ready_of_directory(args: &ClientArgs, wait: Option<Duration>) -> Result<(), CliError> {
    let end = Instant::now() + wait.unwrap_or_default();
    loop {
        let mut session = Session::new(args, concord_kv::interface::directory::Opener::Inspect).await?;
        let Some(directory) = session.directory.take() else {
            return Ok(());
        };
        let is_down = directory.is_down();
        let done = match directory.absence() {
            Some(absence) if is_down => Err(CliError::request("not_ready", absence)),
            absence => {
                absence.inspect(|absence| note(&format!("{absence}. The store can be read")));
                let left = end.saturating_duration_since(Instant::now());
                ready(&mut session, Some(left))
                    .await
                    .and_then(|()| session.out.flush())
            }
        };
        let waits = is_down && directory.absence().is_some() && Instant::now() < end;
        let closed = directory.close().await;
        if !waits {
            return done.and(closed);
        }
        sleep(RESTART_PAUSE.min(end.saturating_duration_since(Instant::now()))).await;
    }
}

/// `concord status`
pub(crate) async fn status(session: &mut Session) -> Result<(), CliError> {
    let answer = session.client.send(&Request::get("/api/v1/status")).await?;
    let status: Value = answer.data()?;
    if let Some(absence) = session.directory.as_ref().and_then(|it| it.absence()) {
        note(&format!(
            "{absence}. This is the status of the store as a command has opened it"
        ));
    }
    if session.out.is_json() {
        return session.out.json(&status);
    }
    let facts = [
        ("node", "/node_id"),
        ("role", "/role"),
        ("leader", "/leader"),
        ("term", "/term"),
        ("ready", "/ready"),
        ("reason", "/reason"),
        ("cluster", "/cluster_id"),
        ("voters", "/voters/count"),
        ("standbys", "/voters/standbys"),
        ("failures tolerated", "/voters/failures_tolerated"),
        ("version", "/version"),
        ("machine version", "/machine/version"),
        ("revision", "/revision"),
        ("compact revision", "/compact_revision"),
        ("keys", "/storage/keys"),
        ("bytes", "/storage/bytes"),
        ("bytes uncompressed", "/storage/raw_bytes"),
        ("values compressed", "/storage/compressed_values"),
        ("bytes of history", "/storage/history_bytes"),
        ("size of data", "/storage/size/data_bytes"),
        ("size of history", "/storage/size/history_bytes"),
        ("size of log", "/log/bytes"),
        ("size of snapshot", "/log/snapshot_bytes"),
        ("size limit", "/storage/size/limit_bytes"),
        ("log committed", "/log/commit"),
        ("log applied", "/log/applied"),
        ("snapshot upto", "/log/snapshot"),
    ];
    if session.directory.is_none() {
        session.out.facts([("endpoint", answer.endpoint)])?;
    }
    let shown = facts.map(|(name, pointer)| (name, plain(status.pointer(pointer))));
    session
        .out
        .facts(shown.into_iter().filter(|(_, value)| !value.is_empty()))?;
    if let Some(line) = held_back(&status) {
        session.out.line(line)?;
    }
    let warnings = status
        .get("warnings")
        .and_then(Value::as_array)
        .map(Vec::as_slice)
        .unwrap_or_default();
    warnings
        .iter()
        .try_for_each(|warning| session.out.line(format!("warning: {}", plain(Some(warning)))))
}

/// Explains why the cluster does not use all features that this node supports.
fn held_back(status: &Value) -> Option<String> {
    let by = status.pointer("/machine/held_back_by")?.as_array()?;
    if by.is_empty() {
        return None;
    }
    let members = status.get("members").and_then(Value::as_array);
    let nodes: Vec<String> = by
        .iter()
        .map(|node| {
            let member = members.and_then(|all| all.iter().find(|one| one.get("node_id") == Some(node)));
            let release = plain(member.and_then(|member| member.get("release")));
            let reason = match release.as_str() {
                "" => "no answer".to_owned(),
                release => format!("release {release}"),
            };
            format!("node {} ({reason})", plain(Some(node)))
        })
        .collect();
    let known = plain(status.pointer("/machine/known"));
    Some(format!(
        "held back from machine version {known} by {}",
        nodes.join(", ")
    ))
}

/// `concord members`
pub(crate) async fn members(session: &mut Session) -> Result<(), CliError> {
    let answer: Value = session
        .client
        .send(&Request::get("/api/v1/cluster/members"))
        .await?
        .data()?;
    if session.out.is_json() {
        return session.out.json(&answer);
    }
    let members = answer
        .get("members")
        .and_then(Value::as_array)
        .map(Vec::as_slice)
        .unwrap_or_default();
    let mut head = vec![
        "NODE",
        "ROLE",
        "PEER ADDRESS",
        "ENTRIES BEHIND",
        "RELEASE",
        "MACHINE",
        "ANSWERS",
    ];
    let has_zones = members
        .iter()
        .any(|member| member.get("zone").is_some_and(Value::is_string));
    head.extend(has_zones.then_some("ZONE"));
    let rows = members.iter().map(|member| {
        let mut row = vec![
            plain(member.get("node_id")),
            role(member).to_owned(),
            plain(member.get("address")),
            plain(member.get("lag_entries")),
            plain(member.get("release")),
            plain(member.get("machine")),
            answers(member),
        ];
        row.extend(has_zones.then(|| plain(member.get("zone"))));
        row
    });
    session.out.table(&head, rows)?;
    session.out.flush()?;
    // Notes go to standard error, because scripts read the table line by line.
    let mut notes = std::io::stderr();
    let has_lag = |member: &Value| member.get("lag_entries").is_some_and(Value::is_number);
    if members.len() > 1
        && !members.iter().any(has_lag)
        && let Some(leader) = members.iter().find(|member| role(member) == "leader")
    {
        let node = plain(leader.get("node_id"));
        writeln!(
            notes,
            "note: only the leader knows ENTRIES BEHIND; ask node {node}"
        )
        .ok();
    }
    for member in members.iter().filter(|member| is_silent(member)) {
        let node = plain(member.get("node_id"));
        let note = match role(member) {
            "learner" | "replica" => "it has no vote",
            _ => "start it again, or replace it with `concord cluster replace`",
        };
        writeln!(notes, "warning: node {node} does not answer; {note}").ok();
    }
    Ok(())
}

fn is_silent(member: &Value) -> bool {
    member.get("answers").and_then(Value::as_bool) == Some(false)
}

/// Returns whether a member answers the asked node. Empty if that node does not know.
fn answers(member: &Value) -> String {
    let silent = member.get("silent_ms").and_then(Value::as_u64);
    match (member.get("answers").and_then(Value::as_bool), silent) {
        (Some(true), _) => "yes".to_owned(),
        (Some(false), Some(silent)) => format!("no, for {} s", silent / 1_000),
        (Some(false), None) => "no".to_owned(),
        (None, _) => String::new(),
    }
}

fn role(member: &Value) -> &'static str {
    let is = |name: &str| member.get(name).and_then(Value::as_bool) == Some(true);
    match (is("voter"), is("leader")) {
        (_, true) => "leader",
        (true, false) => "voter",
        (false, false) if is("replica") => "replica",
        (false, false) => "learner",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// An operator upgrades one of these members, and starts or removes the other.
    #[test]
    fn each_member_that_holds_the_cluster_back_has_a_reason() {
        let status = json!({
            "machine": {"known": 3, "held_back_by": [1, 2]},
            "members": [
                {"node_id": 1, "release": "0.1.0"},
                {"node_id": 2, "release": null},
                {"node_id": 3, "release": "0.2.0"},
            ],
        });
        assert_eq!(
            held_back(&status).unwrap(),
            "held back from machine version 3 by node 1 (release 0.1.0), node 2 (no answer)"
        );
        assert_eq!(held_back(&json!({"machine": {"held_back_by": []}})), None);
    }

    #[test]
    fn a_member_that_is_silent_shows() {
        let shown = |member: Value| (answers(&member), is_silent(&member));
        let cases = [
            (json!({"answers": true, "silent_ms": 90}), ("yes", false)),
            (
                json!({"answers": false, "silent_ms": 45_900}),
                ("no, for 45 s", true),
            ),
            (json!({"answers": false, "silent_ms": null}), ("no", true)),
            (json!({"answers": null}), ("", false)),
            // Nodes of older releases do not report this.
            (json!({"silent_ms": 5}), ("", false)),
        ];
        for (member, (text, silent)) in cases {
            assert_eq!(shown(member), (text.to_owned(), silent));
        }
    }
}
