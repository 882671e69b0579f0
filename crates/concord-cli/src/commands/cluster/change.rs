//! Commands that change the cluster itself.

use std::time::Duration;

use concord_core::plural::counted;
use concord_query::duration;
use serde_json::{Map, Value, json};

use super::backup::patient;
use crate::args::{Bound, ClientArgs, ClusterCommand, SettingsArgs, SettingsCommand};
use crate::error::CliError;
use crate::output::plain;
use crate::session::Session;
use concord_remote::http::Request;

const MEMBERS: &str = "/api/v1/cluster/members";
const SETTINGS: &str = "/api/v1/cluster/settings";
const LIMIT: &str = "/api/v1/cluster/limit";
const VOTERS: &str = "/api/v1/cluster/voters";

/// `concord cluster ...`
pub(crate) async fn run(session: &mut Session, command: &ClusterCommand) -> Result<(), CliError> {
    if matches!(command, ClusterCommand::Leave(_)) && session.client.endpoints().len() > 1 {
        return Err(CliError::Usage(
            "several endpoints are set: name only the node that leaves, with --endpoints".to_owned(),
        ));
    }
    let answered = if matches!(command, ClusterCommand::Snapshot(_)) {
        patient(&session.client).await?.send(&request(command)).await?
    } else {
        session.client.send(&request(command)).await?
    };
    let answer: Value = answered.data()?;
    if session.out.is_json() {
        return session.out.json(&answer);
    }
    let done = match command {
        ClusterCommand::Settings { .. } => return session.out.facts(settings(&answer)),
        ClusterCommand::Limit { .. } => return session.out.facts(size(&answer)),
        ClusterCommand::Voters { number, .. } => match number.as_deref() {
            None => return session.out.facts(voters(&answer)),
            Some("all") => "every member gets a vote".to_owned(),
            Some(number) => format!("the cluster keeps {}", counted(number, "voter")),
        },
        ClusterCommand::Leave(_) => format!("node {} has left the cluster", plain(answer.get("node_id"))),
        ClusterCommand::Add { .. } => format!("node {} is a learner", plain(answer.get("node_id"))),
        ClusterCommand::Promote(member) => format!("node {} is a voter", member.node_id),
        ClusterCommand::Remove(member) => format!("node {} was removed from the cluster", member.node_id),
        ClusterCommand::Replace { leaving, joining, .. } => {
            format!("node {joining} replaced node {leaving}")
        }
        ClusterCommand::Transfer { .. } => match answer.get("leader").filter(|leader| !leader.is_null()) {
            Some(leader) => format!("node {leader} is the leader"),
            None => "another node is the leader".to_owned(),
        },
        ClusterCommand::Snapshot(_) => {
            let (index, endpoint) = (plain(answer.get("log_index")), &answered.endpoint);
            match session.client.endpoints().len() {
                1 => format!("snapshot up to log index {index}"),
                // The snapshot is that of the node that answered, which may not be the first endpoint.
                _ => format!("snapshot up to log index {index}, by the node at {endpoint}"),
            }
        }
        ClusterCommand::Compact { .. } => {
            format!(
                "compacted history before revision {}",
                plain(answer.get("compact_revision"))
            )
        }
    };
    session.out.line(done)
}

/// `concord cluster keep ADDRESS...`. An address without a member is no error, so the same command serves while a
/// cluster grows. But then no member is removed, because the address may be misspelled.
pub(crate) async fn keep(session: &mut Session, addresses: &[String]) -> Result<(), CliError> {
    #[derive(serde::Deserialize)]
    struct Members {
        members: Vec<Member>,
    }
    #[derive(serde::Deserialize)]
    struct Member {
        node_id: u64,
        address: String,
        leader: bool,
        voter: bool,
        replica: bool,
    }
    let Members { members } = session.client.send(&Request::get(MEMBERS)).await?.data()?;
    let (kept, mut leaving): (Vec<_>, Vec<_>) = members
        .iter()
        .partition(|member| member.replica || addresses.contains(&member.address));
    let unknown = addresses
        .iter()
        .find(|address| kept.iter().all(|member| member.address != **address));
    if let (Some(address), false) = (unknown, leaving.is_empty()) {
        return Err(CliError::Usage(format!(
            "no member has the peer address {address}, so none was removed: see `concord members`"
        )));
    }
    // Standbys go first, so that only members that stay get a vote. The leader goes last, so that leadership moves once.
    leaving.sort_by_key(|member| (member.voter, member.leader));
    for (removed, member) in leaving.iter().enumerate() {
        let request = Request::delete(format!("{MEMBERS}/{}", member.node_id));
        session
            .client
            .send(&request)
            .await
            .map_err(|error| match removed {
                0 => CliError::from(error),
                _ => CliError::Stopped {
                    error: Box::new(error.into()),
                    hint: format!(
                        "removed {}; run the command again for the rest",
                        counted(removed, "member")
                    ),
                },
            })?;
        if !session.out.is_json() {
            session.out.line(format!(
                "node {} at {} was removed from the cluster",
                member.node_id, member.address
            ))?;
        }
    }
    let removed: Vec<u64> = leaving.iter().map(|member| member.node_id).collect();
    match session.out.is_json() {
        true => session.out.json(&json!({ "removed": removed })),
        false => session.out.line(format!("members that stay: {}", kept.len())),
    }
}

/// Returns only the settings that `args` names, so that the request undoes no concurrent change of another one.
fn changed(args: &SettingsArgs) -> Value {
    let mut settings = Map::new();
    if let Some(bytes) = args.value_bytes_max {
        settings.insert("value_bytes_max".to_owned(), json!(bytes));
    }
    let bounds = [
        ("keep_ms", args.keep),
        ("keep_revisions", args.keep_revisions),
        ("keep_bytes", args.keep_bytes),
    ];
    let given = bounds
        .into_iter()
        .filter_map(|(name, bound)| Some((name.to_owned(), json!(bound?.0))));
    settings.insert("compaction".to_owned(), Value::Object(given.collect()));
    Value::Object(settings)
}

fn settings(answer: &Value) -> [(&'static str, String); 4] {
    let bound = |pointer: &str| answer.pointer(pointer).filter(|bound| !bound.is_null());
    let number = |pointer: &str| bound(pointer).map_or_else(|| "none".to_owned(), |bound| plain(Some(bound)));
    let keep = bound("/compaction/keep_ms").and_then(Value::as_u64);
    [
        ("value bytes max", number("/value_bytes_max")),
        (
            "keep",
            keep.map_or_else(
                || "none".to_owned(),
                |millis| duration::format(Duration::from_millis(millis)),
            ),
        ),
        ("keep revisions", number("/compaction/keep_revisions")),
        ("keep bytes", number("/compaction/keep_bytes")),
    ]
}

fn voters(answer: &Value) -> [(&'static str, String); 4] {
    let field = |name: &str| plain(answer.get(name));
    let wanted = Some(field("wanted")).filter(|wanted| !wanted.is_empty());
    [
        ("voters wanted", wanted.unwrap_or_else(|| "all".to_owned())),
        ("voters", field("count")),
        ("standbys", field("standbys")),
        ("failures tolerated", field("failures_tolerated")),
    ]
}

fn size(answer: &Value) -> [(&'static str, String); 6] {
    let field = |name: &str| plain(answer.get(name));
    let (limit, source) = match (field("limit_bytes"), field("limited_by")) {
        (limit, _) if limit.is_empty() => ("none".to_owned(), "nobody".to_owned()),
        (limit, node) if node.is_empty() => (limit, "an operator".to_owned()),
        (limit, node) => (limit, format!("the memory of node {node}")),
    };
    [
        ("limit bytes", limit),
        ("set by", source),
        ("data bytes", field("data_bytes")),
        ("of them indexes", field("index_bytes")),
        ("history bytes", field("history_bytes")),
        ("full", field("full")),
    ]
}

fn request(command: &ClusterCommand) -> Request {
    match command {
        ClusterCommand::Add { address, .. } => Request::post(MEMBERS).json(&json!({ "address": address })),
        ClusterCommand::Promote(member) => Request::post(format!("{MEMBERS}/{}/promote", member.node_id)),
        ClusterCommand::Remove(member) => Request::delete(format!("{MEMBERS}/{}", member.node_id)),
        ClusterCommand::Replace { leaving, joining, .. } => {
            Request::post(format!("{MEMBERS}/{leaving}/replace")).json(&json!({ "with": joining }))
        }
        ClusterCommand::Transfer { node_id, .. } => {
            Request::post("/api/v1/cluster/transfer").json(&json!({ "to": node_id }))
        }
        ClusterCommand::Leave(_) => Request::post("/api/v1/cluster/leave"),
        ClusterCommand::Voters { number, .. } => match number {
            Some(number) => Request::put(VOTERS).json(&json!({ "wanted": number.parse::<u8>().ok() })),
            None => Request::get(VOTERS),
        },
        ClusterCommand::Snapshot(_) => Request::post("/api/v1/cluster/snapshot"),
        ClusterCommand::Settings { change, .. } => match change {
            Some(SettingsCommand::Set(args)) => Request::patch(SETTINGS)
                .json(&changed(args))
                .idempotent(args.idempotency.idempotency_key.as_ref()),
            None => Request::get(SETTINGS),
        },
        ClusterCommand::Limit { limit, .. } => match limit {
            Some(Bound(bytes)) => Request::put(LIMIT).json(&json!({ "limit_bytes": bytes })),
            None => Request::get(LIMIT),
        },
        ClusterCommand::Compact { revision, .. } => {
            Request::post("/api/v1/cluster/compact").json(&json!({ "revision": revision }))
        }
    }
}

impl ClusterCommand {
    pub(crate) fn client_args(&self) -> &ClientArgs {
        match self {
            Self::Add { client, .. }
            | Self::Replace { client, .. }
            | Self::Transfer { client, .. }
            | Self::Snapshot(client)
            | Self::Leave(client)
            | Self::Voters { client, .. }
            | Self::Compact { client, .. }
            | Self::Limit { client, .. }
            | Self::Settings {
                change: None, client, ..
            } => client,
            Self::Settings {
                change: Some(SettingsCommand::Set(args)),
                ..
            } => &args.client,
            Self::Promote(member) | Self::Remove(member) => &member.client,
        }
    }
}
