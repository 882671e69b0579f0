//! `concord recover`: creates a new cluster from a survivor after a permanent loss of the quorum.

use std::sync::Arc;

use concord_core::Store;
use concord_core::ids::{Millis, Revision};
use concord_core::plural::counted;
use concord_kv::interface::directory::forget_cluster;
use concord_raft::StorageError;
use concord_raft::offline::{Forced, Loss, OfflineError, Survivor, SurvivorFacts, resume_recovery};
use concord_raft::os::{OsClock, OsDisk, OsEntropy};
use concord_raft::ports::Clock as _;
use serde_json::{Value, json};

use crate::args::{Output, RecoverArgs};
use crate::commands::cluster::backup::refused;
use crate::error::CliError;
use crate::output::Out;

/// `concord recover --force-new-cluster ...`
pub(crate) fn run(args: &RecoverArgs) -> Result<(), CliError> {
    let (mut survivor, loss) = match open(args) {
        Err(OfflineError::Storage(StorageError::HalfRecovered { .. })) if args.yes => return resume(args),
        opened => opened.map_err(refused)?,
    };
    let last_revision = survivor.facts().revision;
    match args.skip_revisions {
        Some(count) => survivor.skip_revisions(count),
        None => survivor.skip_lost_revisions(OsClock.now()),
    }
    let facts = survivor.facts().clone();
    let forced = args
        .yes
        .then(|| survivor.force_new_cluster(OsClock.now(), &OsEntropy))
        .transpose()
        .map_err(refused)?;
    if forced.is_some() {
        note_recovery(args);
    }
    let mut out = Out::new(args.local.output);
    if args.local.output == Output::Json {
        out.json(&as_json(&facts, last_revision, loss.as_ref(), forced.as_ref()))?;
    } else {
        print(&mut out, &facts, last_revision, loss.as_ref())?;
        if let Some(forced) = &forced {
            print_forced(&mut out, forced)?;
        }
    }
    out.flush()?;
    match forced {
        Some(_) => Ok(()),
        None => Err(CliError::Usage(
            "nothing was changed; to perform the recovery, add --yes".to_owned(),
        )),
    }
}

/// Completes a recovery that was interrupted after it had written the new state.
fn resume(args: &RecoverArgs) -> Result<(), CliError> {
    let now = OsClock.now();
    let mut forced = resume_recovery(&args.data_dir, &OsDisk, now).map_err(refused)?;
    if let Some(count) = args.skip_revisions {
        // The new state does not show whether the first attempt has skipped revisions. To skip them twice does no harm.
        let mut survivor = Survivor::<Store>::open(&args.data_dir, Arc::new(OsDisk)).map_err(refused)?;
        survivor.skip_revisions(count);
        // The time is in the name of the directory for the previous data, so it must differ from that of the first one.
        let later = OsClock.now().max(now.plus(Millis::new(1)));
        let again = survivor.force_new_cluster(later, &OsEntropy);
        forced.identity = again.map_err(refused)?.identity;
    }
    note_recovery(args);
    let mut out = Out::new(args.local.output);
    if args.local.output == Output::Json {
        out.json(&json!({
            "node_id": forced.identity.node_id.get(),
            "done": true,
            "resumed": true,
            "cluster_id": new_cluster(&forced),
            "saved": forced.saved.to_string_lossy(),
        }))?;
    } else {
        out.line("an interrupted recovery was completed")?;
        print_forced(&mut out, &forced)?;
    }
    out.flush()
}

/// Lets `--dir` own the directory, which no longer belongs to the member of a larger cluster.
fn note_recovery(args: &RecoverArgs) {
    if let Err(error) = forget_cluster(&args.data_dir) {
        crate::output::note(&format!(
            "`--dir` treats the directory as a member until its program starts: {error}"
        ));
    }
}

/// Reads the directory. Also returns what is lost, if it is damaged and that is accepted.
fn open(args: &RecoverArgs) -> Result<(Survivor<Store>, Option<Loss>), OfflineError> {
    match Survivor::open(&args.data_dir, Arc::new(OsDisk)) {
        Err(OfflineError::Storage(StorageError::Corrupt { .. })) if args.up_to_damage => {
            let (survivor, loss) = Survivor::open_up_to_damage(&args.data_dir, Arc::new(OsDisk))?;
            Ok((survivor, Some(loss)))
        }
        Err(OfflineError::Storage(StorageError::Corrupt { file, offset, what })) => {
            let what = format!("{what}. To keep the data before the damage, add --up-to-damage");
            Err(StorageError::Corrupt { file, offset, what }.into())
        }
        opened => opened.map(|survivor| (survivor, None)),
    }
}

fn print(
    out: &mut Out,
    facts: &SurvivorFacts,
    last_revision: Revision,
    loss: Option<&Loss>,
) -> Result<(), CliError> {
    let index = |index: Option<concord_core::ids::LogIndex>| {
        index.map_or_else(|| "none".to_owned(), |index| index.to_string())
    };
    out.facts([
        ("node", facts.identity.node_id.to_string()),
        (
            "old cluster",
            old_cluster(facts).unwrap_or_else(|| "unknown".to_owned()),
        ),
        ("snapshot up to", index(facts.snapshot)),
        ("known committed", index(facts.committed)),
        ("last entry", format!("{} (term {})", facts.last, facts.term)),
        ("latest term", facts.latest_term.to_string()),
        ("last revision", last_revision.to_string()),
        ("revision", facts.revision.to_string()),
    ])?;
    for (node, address) in &facts.members {
        out.line(format!("{:<18} {node} at {address}", "old member"))?;
    }
    if let Some(loss) = loss {
        crate::commands::files::loss::print(out, loss)?;
        // Without other members, the list is complete.
        if facts.members.len() == 1 {
            return Ok(());
        }
    }
    losses(facts).into_iter().try_for_each(|line| out.line(line))
}

fn print_forced(out: &mut Out, forced: &Forced) -> Result<(), CliError> {
    let (node_id, cluster_id) = (forced.identity.node_id, new_cluster(forced));
    out.line(format!(
        "done: node {node_id} is now the only member of cluster {cluster_id}"
    ))?;
    out.line(format!(
        "the previous data was moved to {}",
        forced.saved.display()
    ))?;
    out.line("start this node first. Then start the other members with empty data directories, so that they join it")
}

/// Lists the data that may be lost, and uncommitted data that may appear.
fn losses(facts: &SurvivorFacts) -> Vec<String> {
    let mut lines = Vec::new();
    if facts.unconfirmed_entries > 0 {
        lines.push(format!(
            "kept: {} with {} after the last known committed entry. Each may or may not \
             have been acknowledged; none was rejected",
            counted(facts.unconfirmed_entries, "entry"),
            counted(facts.unconfirmed_requests, "request")
        ));
    }
    lines.push(format!(
        "lost: every write that other members acknowledged after entry {}. Their number is unknown. \
         If another survivor has a later last entry (`concord doctor`), recover from that one instead",
        facts.last
    ));
    if facts.latest_term > facts.term {
        lines.push(format!(
            "warning: this node knows term {}, but its last entry is of term {}: a leader that it did not \
             follow may have accepted writes",
            facts.latest_term, facts.term
        ));
    }
    lines
}

/// Returns the id of the old cluster. It is unknown if the identity is damaged and there is no snapshot.
fn old_cluster(facts: &SurvivorFacts) -> Option<String> {
    facts.identity.cluster_id.map(|id| format!("{id:032x}"))
}

fn new_cluster(forced: &Forced) -> String {
    format!("{:032x}", forced.identity.cluster_id.unwrap_or_default())
}

fn as_json(
    facts: &SurvivorFacts,
    last_revision: Revision,
    loss: Option<&Loss>,
    forced: Option<&Forced>,
) -> Value {
    let members = facts.members.iter();
    let members: Vec<Value> = members
        .map(|(node, address)| json!({ "node_id": node.get(), "address": address }))
        .collect();
    json!({
        "node_id": facts.identity.node_id.get(),
        "old_cluster_id": old_cluster(facts),
        "old_members": members,
        "snapshot_index": facts.snapshot.map(concord_core::ids::LogIndex::get),
        "committed_index": facts.committed.map(concord_core::ids::LogIndex::get),
        "last_index": facts.last.get(),
        "term": facts.term.get(),
        "latest_term": facts.latest_term.get(),
        "unconfirmed_entries": facts.unconfirmed_entries,
        "unconfirmed_requests": facts.unconfirmed_requests,
        "last_revision": last_revision.get(),
        "revision": facts.revision.get(),
        "loss": loss.map(crate::commands::files::loss::as_json),
        "done": forced.is_some(),
        "cluster_id": forced.map(new_cluster),
        "saved": forced.map(|forced| forced.saved.to_string_lossy().into_owned()),
    })
}
