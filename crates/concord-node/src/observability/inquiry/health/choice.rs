//! What a choice between clusters leaves to do: finishing it, and looking after the files that were given up.

use concord_core::clusters::ClusterSummary;
use concord_core::wire_structs;
use futures::FutureExt as _;

use super::HealthLevel::{Degraded, Unavailable, Warning};
use super::checks::{Check, Cluster};
use super::{ANSWER_TIMEOUT, Occasion};
use crate::lifecycle::local::LocalNode;

const FINISH: &str = "repeat `concord cluster choose`, which finishes it. No timer and no restart does: see \"An interrupted \
                      choice\" in docs/operations/two-clusters.md";
const EXPORT: &str = "export its data if you need it, and then delete the folder: see \"What the choice does\" in \
                      docs/operations/two-clusters.md";

/// The answer of one member.
#[derive(Clone, Debug)]
pub(in crate::observability::inquiry) struct Choice {
    /// Whether it serves no client until a choice has finished.
    pub(super) is_unfinished: bool,
    /// Its folders with the files of clusters that were given up.
    pub(super) given_up: Vec<String>,
}

wire_structs! {
    Choice { is_unfinished, given_up }
}

pub(in crate::observability::inquiry) fn choice(node: &LocalNode) -> Choice {
    let status = node.service().node().status();
    let folders = status.given_up_files.iter();
    Choice {
        is_unfinished: status.awaits_choice,
        given_up: folders.map(|folder| folder.display().to_string()).collect(),
    }
}

/// Returns the clusters among which an operator must choose. The regular surveys, which have found `known`, ask only some nodes
/// of another cluster. So a request asks all of them.
pub(super) async fn clusters(
    node: &LocalNode,
    occasion: Occasion,
    known: Vec<ClusterSummary>,
) -> Vec<ClusterSummary> {
    if known.is_empty() || matches!(occasion, Occasion::Routine) {
        return known;
    }
    let raft = node.service().node().clone();
    match tokio::time::timeout(ANSWER_TIMEOUT, raft.plan_choice().boxed()).await {
        Ok(Ok(plan)) => Some(plan.shown().clusters)
            .filter(|found| found.len() > 1)
            .unwrap_or(known),
        Ok(Err(_)) | Err(_) => known,
    }
}

impl Cluster {
    /// Returns whether the node that asks serves no client until a choice has finished.
    pub(super) fn awaits_choice(&self) -> bool {
        let mut choices = self.choices.iter();
        choices.any(|(member, choice)| member.node_id == self.own && choice.is_unfinished)
    }

    pub(super) fn choices(&self, check: &mut Check) {
        let waiting = self.choices.iter().filter(|(_, choice)| choice.is_unfinished);
        let waiting: Vec<String> = waiting.map(|(member, _)| member.node_id.to_string()).collect();
        if !waiting.is_empty() {
            let level = if self.awaits_choice() {
                Unavailable
            } else {
                Degraded
            };
            let message = format!(
                "a choice between clusters has not finished, so these nodes serve no client: {}",
                waiting.join(", ")
            );
            check.add(level, message, FINISH);
        }
        for (member, choice) in &self.choices {
            for folder in &choice.given_up {
                let message = format!("keeps the files of a cluster that was given up in {folder}");
                check.add_of(member, Warning, &message, EXPORT);
            }
        }
    }
}
