//! Commands that change the cluster itself.

use std::time::Duration;

use concord_core::plural::counted;
use concord_kv::cluster::{SizeStatus, Voters};
use concord_kv::interface::admin::{
    AddMember, ChangeCompaction, ChangeSettings, CompactHistory, GetSize, GetVoters, ListMembers,
    MemberAnswer, PromoteMember, ReadSettings, RemoveMember, ReplaceMember, SetLimit, SetVoters,
    TransferLeadership, WriteSnapshot,
};
use concord_query::duration;
use concord_remote::http::Request;
use serde::Serialize;
use serde_json::json;

use crate::args::{Bound, ClientArgs, ClusterCommand, SettingsArgs, SettingsCommand};
use crate::error::CliError;
use crate::output::Out;
use crate::request_target::{Target, key_or_random};
use crate::session::Session;

const LEAVE: &str = "/api/v1/cluster/leave";

/// `concord cluster ...`
pub(crate) async fn run(
    Session { target, out, .. }: &mut Session,
    command: &ClusterCommand,
) -> Result<(), CliError> {
    match command {
        ClusterCommand::Add { address, .. } => {
            let added = target
                .ask(AddMember {
                    address: address.clone(),
                })
                .await?;
            out.answer(&added, format!("node {} is a learner", added.node_id))
        }
        ClusterCommand::Promote(member) => {
            let node_id = member.node_id;
            let promoted = target.ask(PromoteMember { node_id }).await?;
            out.answer(&promoted, format!("node {node_id} is a voter"))
        }
        ClusterCommand::Remove(member) => {
            let node_id = member.node_id;
            let removed = target.ask(RemoveMember { node_id }).await?;
            out.answer(&removed, format!("node {node_id} was removed from the cluster"))
        }
        ClusterCommand::Replace { leaving, joining, .. } => {
            let request = ReplaceMember {
                leaving: *leaving,
                with: *joining,
            };
            let line = format!("node {joining} replaced node {leaving}");
            out.answer(&target.ask(request).await?, line)
        }
        ClusterCommand::Transfer { node_id, .. } => {
            let moved = target.ask(TransferLeadership { to: *node_id }).await?;
            match moved.leader {
                Some(leader) => out.answer(&moved, format!("node {leader} is the leader")),
                None => out.answer(&moved, "another node is the leader"),
            }
        }
        ClusterCommand::Compact { revision, .. } => {
            let revision = Some(*revision);
            let done = target.ask(CompactHistory { revision }).await?;
            let line = format!("compacted history before revision {}", done.compact_revision);
            out.answer(&done, line)
        }
        ClusterCommand::Limit { limit, .. } => {
            let answer = match *limit {
                Some(Bound(limit_bytes)) => target.ask(SetLimit { limit_bytes }).await?,
                None => target.ask(GetSize).await?,
            };
            print(out, &answer, size(&answer))
        }
        ClusterCommand::Leave(_) => leave(target, out).await,
        ClusterCommand::Voters { number, .. } => voters(target, out, number.as_deref()).await,
        ClusterCommand::Snapshot(_) => snapshot(target, out).await,
        ClusterCommand::Settings { change, .. } => settings(target, out, change.as_ref()).await,
    }
}

fn print<const N: usize>(
    out: &mut Out,
    answer: &impl Serialize,
    facts: [(&'static str, String); N],
) -> Result<(), CliError> {
    match out.is_json() {
        true => out.body(answer),
        false => out.facts(facts),
    }
}

/// The node that leaves stops, so only a server can be asked.
async fn leave(target: &Target, out: &mut Out) -> Result<(), CliError> {
    if target.endpoints().len() > 1 {
        return Err(CliError::Usage(
            "several endpoints are set: name only the node that leaves, with --endpoints".to_owned(),
        ));
    }
    let left: MemberAnswer = target.servers(LEAVE)?.send(&Request::post(LEAVE)).await?.data()?;
    out.answer(&left, format!("node {} has left the cluster", left.node_id))
}

async fn snapshot(target: &Target, out: &mut Out) -> Result<(), CliError> {
    let (written, endpoint) = target.patient().await?.ask_with_endpoint(WriteSnapshot).await?;
    let index = written.log_index;
    let line = match target.endpoints().len() {
        1 => format!("snapshot up to log index {index}"),
        // The snapshot is that of the node that answered, which may not be the first endpoint.
        _ => format!("snapshot up to log index {index}, by the node at {endpoint}"),
    };
    out.answer(&written, line)
}

/// `concord cluster keep ADDRESS...`. An address without a member is no error, so the same command serves while a
/// cluster grows. But then no member is removed, because the address may be misspelled.
pub(crate) async fn keep(session: &mut Session, addresses: &[String]) -> Result<(), CliError> {
    let members = session.target.ask(ListMembers).await?.members;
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
        let node_id = member.node_id.get();
        session
            .target
            .ask(RemoveMember { node_id })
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
    let removed: Vec<u64> = leaving.iter().map(|member| member.node_id.get()).collect();
    match session.out.is_json() {
        true => session.out.json(&json!({ "removed": removed })),
        false => session.out.line(format!("members that stay: {}", kept.len())),
    }
}

/// Returns only the settings that `args` names, so that the request undoes no concurrent change of another one.
fn changed(args: &SettingsArgs) -> Result<ChangeSettings, CliError> {
    let key = key_or_random(args.idempotency.idempotency_key.as_ref())?;
    Ok(ChangeSettings {
        value_bytes_max: args.value_bytes_max,
        compaction: ChangeCompaction {
            millis: args.keep.map(|bound| bound.0),
            revisions: args.keep_revisions.map(|bound| bound.0),
            bytes: args.keep_bytes.map(|bound| bound.0),
        },
        idempotency_key: Some(key.as_bytes().to_vec()),
    })
}

async fn settings(target: &Target, out: &mut Out, change: Option<&SettingsCommand>) -> Result<(), CliError> {
    let answer = match change {
        Some(SettingsCommand::Set(args)) => target.ask(changed(args)?).await?,
        None => target.ask(ReadSettings).await?,
    };
    let kept = &answer.compaction;
    let keep = kept
        .keep_ms
        .map(|millis| duration::format(Duration::from_millis(millis)));
    let facts = [
        ("value bytes max", answer.value_bytes_max.to_string()),
        ("keep", or(keep, "none")),
        ("keep revisions", or(kept.keep_revisions, "none")),
        ("keep bytes", or(kept.keep_bytes, "none")),
    ];
    print(out, &answer, facts)
}

async fn voters(target: &Target, out: &mut Out, number: Option<&str>) -> Result<(), CliError> {
    let Some(number) = number else {
        let voters: Voters = target.ask(GetVoters).await?;
        let facts = [
            ("voters wanted", or(voters.wanted, "all")),
            ("voters", voters.count.to_string()),
            ("standbys", voters.standbys.to_string()),
            ("failures tolerated", voters.failures_tolerated.to_string()),
        ];
        return print(out, &voters, facts);
    };
    let wanted = number.parse().ok();
    let set = target.ask(SetVoters { wanted }).await?;
    match wanted {
        Some(_) => out.answer(&set, format!("the cluster keeps {}", counted(number, "voter"))),
        None => out.answer(&set, "every member gets a vote"),
    }
}

fn size(size: &SizeStatus) -> [(&'static str, String); 6] {
    let source = match (size.limit_bytes, size.limited_by) {
        (None, _) => "nobody".to_owned(),
        (Some(_), None) => "an operator".to_owned(),
        (Some(_), Some(node)) => format!("the memory of node {node}"),
    };
    [
        ("limit bytes", or(size.limit_bytes, "none")),
        ("set by", source),
        ("data bytes", size.data_bytes.to_string()),
        ("of them indexes", size.index_bytes.to_string()),
        ("history bytes", size.history_bytes.to_string()),
        ("full", size.full.to_string()),
    ]
}

fn or(value: Option<impl ToString>, absent: &str) -> String {
    value.map_or_else(|| absent.to_owned(), |value| value.to_string())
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
