//! `concord cluster recover`: recovers a cluster without a quorum on its running nodes.

use concord_core::plural::counted;
use concord_kv::interface::admin::{Recover, RecoveryAnswer};

use crate::error::CliError;
use crate::output::Out;
use crate::session::Session;

pub(crate) async fn run(
    session: &mut Session,
    is_confirmed: bool,
    survivor: Option<u64>,
    discards_newer: bool,
) -> Result<(), CliError> {
    let request = Recover {
        confirm: is_confirmed,
        survivor,
        discard_newer: discards_newer,
    };
    let recovery = session.target.ask(request).await?;
    match session.out.is_json() {
        true => session.out.body(&recovery)?,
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

fn print(out: &mut Out, recovery: &RecoveryAnswer) -> Result<(), CliError> {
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
