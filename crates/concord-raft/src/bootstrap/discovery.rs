//! Joins a cluster through members found by discovery, or forms one with the new nodes that it has found.
//!
//! A suggestion only causes a question. The node at the address must prove that it is the suggested node, and must
//! itself say that it belongs to the suggested cluster. This node then asks it to join, as after an operator's
//! request, and the cluster's log decides (I14).
//!
//! New nodes form a cluster as seeds do, by promises. Discovery only replaces the configured list.

use concord_core::machine::Machine;

use super::{Formation, Setback, promise};
use crate::limits::SUGGESTIONS_ASKED_MAX;
use crate::message::admin::{Describe, Description, PromiseRequest};
use crate::message::{self, Kind};
use crate::ports::{Discovery, Suggestion};

/// Returns the seeds with which a node that uses discovery may promise to form a cluster. It accepts the initiator's
/// choice, because its own list may be a moment older or newer.
pub(super) fn seeds_of(discovery: &dyn Discovery, asked: &PromiseRequest) -> Option<Vec<String>> {
    (discovery.expected_members() == Some(asked.members.len())).then(|| promise::addresses(&asked.members))
}

impl<M: Machine> Formation<M> {
    /// Asks the suggested members, one after the other, until one adds this node.
    pub(super) async fn try_discover(&self, discovery: &dyn Discovery) -> Result<(), Setback> {
        let suggestions = discovery.members();
        let Some(first) = suggestions.first() else {
            if let Some(seeds) = discovery.first_members() {
                // The list may be different at the next attempt, so no refusal is final.
                return self
                    .try_seeds(&seeds)
                    .await
                    .map_err(|(Setback::Wait(reason) | Setback::Refused(reason))| Setback::Wait(reason));
            }
            let mut waits = "no member of a cluster was found yet".to_owned();
            if let Some(obstacle) = discovery.obstacle() {
                waits = format!("{waits}: {obstacle}");
            }
            return Err(Setback::Wait(waits));
        };
        // I14: only an operator can say which of several clusters is meant.
        if let Some(other) = suggestions
            .iter()
            .find(|other| other.cluster_id != first.cluster_id)
        {
            // The text does not depend on the order of the suggestions, so it is logged only once.
            let [one, two] = [first, other].map(|member| member.cluster_id);
            return Err(Setback::Wait(format!(
                "found members of two clusters, {:032x} and {:032x}: start this node with --join and the \
                 address of a member of the right cluster, and give each cluster its own secret",
                one.min(two),
                one.max(two)
            )));
        }
        let (mut waiting, mut refused) = (None, None);
        for suggestion in suggestions.iter().take(SUGGESTIONS_ASKED_MAX) {
            match self.try_suggestion(suggestion).await {
                Ok(()) => return Ok(()),
                Err(wait @ Setback::Wait(_)) => waiting = waiting.or(Some(wait)),
                Err(no @ Setback::Refused(_)) => refused = refused.or(Some(no)),
            }
        }
        // The node waits as long as one of the members may still accept it.
        let setback = waiting.or(refused);
        Err(setback.unwrap_or_else(|| Setback::Wait("no member was asked".to_owned())))
    }

    async fn try_suggestion(&self, suggestion: &Suggestion) -> Result<(), Setback> {
        let Suggestion {
            cluster_id,
            node_id,
            address,
        } = suggestion;
        let request = message::encode(Kind::Describe, &Describe { asker: self.seat() });
        let found: Description = self.ask(address, Some(*node_id), request).await?;
        if found.cluster_id != Some(*cluster_id) {
            return Err(Setback::Wait(format!(
                "{address} was suggested as a member of cluster {cluster_id:032x}, but does not belong to it"
            )));
        }
        if let Some(held) = self.promises.held() {
            if held.cluster_id == *cluster_id {
                return self.belong(*cluster_id).await.map_err(Setback::Refused);
            }
            // I14: a cluster forms only with all of its members. One of them belongs to another cluster.
            if held.members.contains(&found.node) {
                let promises = std::sync::Arc::clone(&self.promises);
                let released = self.blocking.run(move || promises.release(&held)).await;
                released.map_err(|error| Setback::Wait(error.to_string()))?;
            }
        }
        self.try_join(address, Some(*node_id)).await
    }
}
