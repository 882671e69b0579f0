//! Commands that show the status of a node and its cluster.

use std::io::Write as _;
use std::time::Duration;

use concord_kv::cluster::{ClusterStatus, MachineStatus, MemberDetails};
use concord_kv::interface::admin::{GetStatus, ListMembers};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::args::ClientArgs;
use crate::error::{CliError, Exit};
use crate::output::{note, or_empty};
use crate::session::Session;

/// The pause before a node that is not ready is asked again.
const READY_PAUSE: Duration = Duration::from_millis(100);
/// The same for a directory without a program. Each attempt loads its store.
const RESTART_PAUSE: Duration = Duration::from_millis(500);

/// `concord ready`
pub(crate) async fn ready(session: &mut Session, wait: Option<Duration>) -> Result<(), CliError> {
    let end = Instant::now() + wait.unwrap_or_default();
    let answer = loop {
        match session.target.ready().await {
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
    let (status, endpoint) = session.target.ask_with_endpoint(GetStatus).await?;
    if let Some(absence) = session.directory.as_ref().and_then(|it| it.absence()) {
        note(&format!(
            "{absence}. This is the status of the store as a command has opened it"
        ));
    }
    if session.out.is_json() {
        return session.out.body(&status);
    }
    if session.directory.is_none() {
        session.out.facts([("endpoint", endpoint)])?;
    }
    let facts = facts(&status).into_iter();
    session.out.facts(facts.filter(|(_, value)| !value.is_empty()))?;
    if let Some(line) = held_back(&status.machine, &status.members) {
        session.out.line(line)?;
    }
    let mut warnings = status.warnings.iter();
    warnings.try_for_each(|warning| session.out.line(format!("warning: {warning}")))
}

fn facts(status: &ClusterStatus) -> Vec<(&'static str, String)> {
    let ClusterStatus {
        voters, storage, log, ..
    } = status;
    vec![
        ("node", status.node_id.to_string()),
        ("role", status.role.clone()),
        ("leader", or_empty(status.leader)),
        ("term", status.term.to_string()),
        ("ready", status.ready.to_string()),
        ("reason", or_empty(status.reason.as_ref())),
        ("cluster", or_empty(status.cluster_id.as_ref())),
        ("voters", voters.count.to_string()),
        ("standbys", voters.standbys.to_string()),
        ("failures tolerated", voters.failures_tolerated.to_string()),
        ("version", status.version.clone()),
        ("machine version", status.machine.version.to_string()),
        ("revision", status.revision.to_string()),
        ("compact revision", status.compact_revision.to_string()),
        ("keys", storage.keys.to_string()),
        ("bytes", storage.bytes.to_string()),
        ("bytes uncompressed", storage.raw_bytes.to_string()),
        ("values compressed", storage.compressed_values.to_string()),
        ("bytes of history", storage.history_bytes.to_string()),
        ("size of data", storage.size.data_bytes.to_string()),
        ("size of history", storage.size.history_bytes.to_string()),
        ("size of log", log.bytes.to_string()),
        ("size of snapshot", log.snapshot_bytes.to_string()),
        ("size limit", or_empty(storage.size.limit_bytes)),
        ("log committed", log.commit.to_string()),
        ("log applied", log.applied.to_string()),
        ("snapshot upto", log.snapshot.to_string()),
    ]
}

/// Explains why the cluster does not use all features that this node supports.
fn held_back(machine: &MachineStatus, members: &[MemberDetails]) -> Option<String> {
    if machine.held_back_by.is_empty() {
        return None;
    }
    let nodes = machine.held_back_by.iter().map(|node| {
        let member = members.iter().find(|member| member.node_id == *node);
        match member.and_then(|member| member.release.as_deref()) {
            None | Some("") => format!("node {node} (no answer)"),
            Some(release) => format!("node {node} (release {release})"),
        }
    });
    Some(format!(
        "held back from machine version {} by {}",
        machine.known,
        Vec::from_iter(nodes).join(", ")
    ))
}

/// `concord members`
pub(crate) async fn members(session: &mut Session) -> Result<(), CliError> {
    let answer = session.target.ask(ListMembers).await?;
    if session.out.is_json() {
        return session.out.body(&answer);
    }
    let members = answer.members;
    let mut head = vec![
        "NODE",
        "ROLE",
        "PEER ADDRESS",
        "ENTRIES BEHIND",
        "RELEASE",
        "MACHINE",
        "ANSWERS",
    ];
    let has_zones = members.iter().any(|member| member.zone.is_some());
    head.extend(has_zones.then_some("ZONE"));
    let rows = members.iter().map(|member| {
        let mut row = vec![
            member.node_id.to_string(),
            role(member).to_owned(),
            member.address.clone(),
            or_empty(member.lag_entries),
            or_empty(member.release.as_ref()),
            or_empty(member.machine),
            answers(member.answers, member.silent_ms),
        ];
        row.extend(has_zones.then(|| or_empty(member.zone.as_ref())));
        row
    });
    session.out.table(&head, rows)?;
    session.out.flush()?;
    // Notes go to standard error, because scripts read the table line by line.
    let mut notes = std::io::stderr();
    if members.len() > 1
        && members.iter().all(|member| member.lag_entries.is_none())
        && let Some(leader) = members.iter().find(|member| member.leader)
    {
        let node = leader.node_id;
        writeln!(
            notes,
            "note: only the leader knows ENTRIES BEHIND; ask node {node}"
        )
        .ok();
    }
    for member in members.iter().filter(|member| member.answers == Some(false)) {
        let node = member.node_id;
        let note = match role(member) {
            "learner" | "replica" => "it has no vote",
            _ => "start it again, or replace it with `concord cluster replace`",
        };
        writeln!(notes, "warning: node {node} does not answer; {note}").ok();
    }
    Ok(())
}

/// Returns whether a member answers the asked node. Empty if that node does not know.
fn answers(answers: Option<bool>, silent_ms: Option<u64>) -> String {
    match (answers, silent_ms) {
        (Some(true), _) => "yes".to_owned(),
        (Some(false), Some(silent)) => format!("no, for {} s", silent / 1_000),
        (Some(false), None) => "no".to_owned(),
        (None, _) => String::new(),
    }
}

fn role(member: &MemberDetails) -> &'static str {
    match (member.voter, member.leader) {
        (_, true) => "leader",
        (true, false) => "voter",
        (false, false) if member.replica => "replica",
        (false, false) => "learner",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    /// An operator upgrades one of these members, and starts or removes the other.
    #[test]
    fn each_member_that_holds_the_cluster_back_has_a_reason() {
        let member = |node_id: u64, release: Option<&str>| -> MemberDetails {
            let member = json!({"node_id": node_id, "release": release, "address": "", "voter": true, "replica": false, "standby": false, "leader": false});
            from_value(member).unwrap()
        };
        let members = [
            member(1, Some("0.1.0")),
            member(2, None),
            member(3, Some("0.2.0")),
        ];
        let machine = |by: &[u64]| -> MachineStatus {
            from_value(json!({"version": 2, "release": "0.1.0", "known": 3, "held_back_by": by})).unwrap()
        };
        assert_eq!(
            held_back(&machine(&[1, 2]), &members).unwrap(),
            "held back from machine version 3 by node 1 (release 0.1.0), node 2 (no answer)"
        );
        assert_eq!(held_back(&machine(&[]), &members), None);
    }

    #[test]
    fn a_member_that_is_silent_shows() {
        assert_eq!(answers(Some(true), Some(90)), "yes");
        assert_eq!(answers(Some(false), Some(45_900)), "no, for 45 s");
        assert_eq!(answers(Some(false), None), "no");
        assert_eq!(answers(None, Some(5)), "");
    }
}
