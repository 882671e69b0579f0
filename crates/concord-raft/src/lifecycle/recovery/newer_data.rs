//! Asks the nodes of a recovery for client writes that its survivor lacks, and says how to keep them (I28).
//!
//! Each node searches its own log and archive, because the node that takes the command may have neither.

use std::collections::{BTreeMap, BTreeSet};

use concord_core::machine::Machine;
use futures::future::join_all;

use crate::consensus::message::newer_writes::{ArchiveComparison, NewerWrites, SurvivorLog};
use crate::consensus::message::{self, Kind};
use crate::lifecycle::bootstrap::{self, CALL_TIMEOUT, Formation, SEARCH_TIMEOUT, Setback};
use crate::lifecycle::decision::survivor::{Participant, Participants};

/// The archive or the read replica with the newest data, if the survivor lacks some of its client writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NewerData {
    /// Names it and the survivor.
    finding: String,
    /// The command that keeps its writes.
    remedy: String,
}

impl NewerData {
    pub(super) fn refusal(&self) -> String {
        format!(
            "{}, so the recovery is refused. To keep them, {}. To give them up, add --discard-newer",
            self.finding, self.remedy
        )
    }

    pub(super) fn loss(&self) -> String {
        format!("{}. The recovered cluster does not have them", self.finding)
    }
}

/// Returns the newest such data, and a warning for each search that has failed.
pub(super) async fn find<M: Machine>(
    formation: &Formation<M>,
    participants: &Participants,
    survivor: &Participant,
) -> (Option<NewerData>, BTreeSet<String>) {
    let Some(last) = survivor.profile.last else {
        return (None, BTreeSet::new());
    };
    let log = SurvivorLog {
        cluster_id: participants.cluster_id,
        applied: survivor.profile.applied,
        last,
    };
    let mut asked = Vec::new();
    for node in &participants.nodes {
        asked.push(ask(formation, node, log));
    }
    let lacking = format!("that node {} lacks", survivor.profile.description.node.node_id);
    // By the log index at which they end.
    let mut found = BTreeMap::new();
    let mut warnings = BTreeSet::new();
    for (node, answer) in participants.nodes.iter().zip(join_all(asked).await) {
        let node_id = node.profile.description.node.node_id;
        let answer = answer.unwrap_or_else(|setback| NewerWrites {
            is_in_log: node.profile.last > Some(last),
            archive: ArchiveComparison::Unread(format!(
                "cannot compare with an archive of node {node_id}: {}",
                setback.into_reason()
            )),
        });
        if let Some(end) = node.profile.last.filter(|_| answer.is_in_log) {
            let finding = format!(
                "the read replica {node_id} at {} has writes {lacking}",
                node.address
            );
            let remedy = "stop all nodes, and run `concord recover --data-dir DIR --force-new-cluster` on the directory of \
                          that replica: see \"Recover a stopped node\" in docs/operations/lost-quorum.md"
                .to_owned();
            found.insert(end.index, NewerData { finding, remedy });
        }
        match answer.archive {
            ArchiveComparison::NotNewer => {}
            ArchiveComparison::Unread(reason) => {
                warnings.insert(format!("{reason}. It may have writes {lacking}"));
            }
            ArchiveComparison::Newer {
                location,
                index,
                revision,
            } => {
                let finding =
                    format!("the archive {location} has writes {lacking}, up to revision {revision}");
                let remedy = keep_archive(&location, node.profile.record.is_some());
                found.insert(index, NewerData { finding, remedy });
            }
        }
    }
    (found.pop_last().map(|(_, newest)| newest), warnings)
}

async fn ask<M: Machine>(
    formation: &Formation<M>,
    node: &Participant,
    log: SurvivorLog,
) -> Result<NewerWrites, Setback> {
    let seat = &node.profile.description.node;
    if *seat == formation.seat() {
        return Ok(formation.find_newer_writes(log).await?);
    }
    let request = message::encode(Kind::NewerWrites, &log);
    let limit = SEARCH_TIMEOUT + CALL_TIMEOUT;
    bootstrap::ask_within(
        &*formation.transport,
        &node.address,
        Some(seat.node_id),
        request,
        limit,
    )
    .await
}

/// Returns the step that continues from the folder of an archive. The cluster record lies beside that folder.
fn keep_archive(folder: &str, has_record: bool) -> String {
    let parent = std::path::Path::new(folder).parent();
    match parent.filter(|_| has_record) {
        Some(location) => format!("run `concord backup continue {} --yes`", location.display()),
        None => format!(
            "stop all nodes, and run `concord backup restore {folder} --data-dir DIR` with a new directory: see \
             \"Restoring without a cluster\" in docs/operations/backup.md"
        ),
    }
}
