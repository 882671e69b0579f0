//! `concord cluster recover`: recovers a cluster without a quorum on its running nodes.

use concord_core::options::CHANGE_TIMEOUT;
use concord_core::plural::counted;
use concord_remote::http::Request;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::CliError;
use crate::output::Out;
use crate::session::Session;

#[derive(Deserialize)]
struct Recovery {
    done: bool,
    survivor: u64,
    nodes: Vec<Node>,
    missing_voters: Vec<Voter>,
    lost_entries: u64,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Deserialize)]
struct Node {
    node_id: u64,
    address: String,
    voter: bool,
    last_term: u64,
    last_index: u64,
    revision: u64,
}

#[derive(Deserialize)]
struct Voter {
    node_id: u64,
    address: String,
}

pub(crate) async fn run(
    session: &mut Session,
    is_confirmed: bool,
    survivor: Option<u64>,
    discards_newer: bool,
) -> Result<(), CliError> {
    let body = match discards_newer {
        true => json!({ "confirm": is_confirmed, "survivor": survivor, "discard_newer": true }),
        false => json!({ "confirm": is_confirmed, "survivor": survivor }),
    };
    let request = Request::post("/api/v1/cluster/recover").json(&body);
    let request = if is_confirmed { request } else { request.harmless() };
    // The node waits for silent members, and then for the recovered cluster.
    let client = session
        .client
        .with_timeout(session.client.timeout() + CHANGE_TIMEOUT);
    let answer = client.send(&request.waiting(CHANGE_TIMEOUT)).await?;
    let recovery: Recovery = answer.data()?;
    match session.out.is_json() {
        true => session.out.json(&answer.data::<Value>()?)?,
        false => print(&mut session.out, &recovery)?,
    }
    session.out.flush()?;
    match recovery.done {
        true => Ok(()),
        false => Err(CliError::Usage(format!(
            "nothing was changed; to perform the recovery, add --yes --survivor {}",
            recovery.survivor
        ))),
    }
}

fn print(out: &mut Out, recovery: &Recovery) -> Result<(), CliError> {
    let survivor = recovery.survivor;
    for node in &recovery.nodes {
        let role = if node.voter { "voter" } else { "no vote" };
        out.line(format!(
            "answers: node {} at {} ({role}), last entry {} of term {}, revision {}",
            node.node_id, node.address, node.last_index, node.last_term, node.revision
        ))?;
    }
    for voter in &recovery.missing_voters {
        out.line(format!("missing: voter {} at {}", voter.node_id, voter.address))?;
    }
    out.line(format!("kept: all entries of node {survivor}"))?;
    if recovery.lost_entries > 0 {
        let entries = counted(recovery.lost_entries, "committed entry");
        out.line(format!("lost: {entries}, which node {survivor} lacks"))?;
    }
    for warning in &recovery.warnings {
        out.line(format!("warning: {warning}"))?;
    }
    out.line("may be lost: writes that reached only the missing voters. Their number is unknown")?;
    out.line(match recovery.done {
        true => format!("done: node {survivor} has recovered the cluster, and the other nodes join it"),
        false => "make sure that the missing voters are stopped: if they run, they may still serve clients"
            .to_owned(),
    })
}
