//! Asks whether the cluster of a stopped node still works, before that node is made a cluster of its own (I14).

use futures::future::join_all;

use super::SurvivorFacts;
use crate::consensus::message::admin::Seat;
use crate::lifecycle::bootstrap::{self, ANSWER_TIMEOUT};
use crate::lifecycle::decision::NoProfile;
use crate::ports::Transport;
use crate::types::Peer;

impl SurvivorFacts {
    /// Returns the addresses of the other members that answer, if they are most of the members or have a leader.
    pub async fn running_majority(&self, transport: &dyn Transport) -> Option<Vec<String>> {
        let own = &Seat {
            node_id: self.identity.node_id,
            peer: Peer {
                address: String::new(),
                store_id: self.identity.store_id,
            },
        };
        let others = self.members.iter().filter(|(id, _)| *id != own.node_id);
        let asked = others.map(|(_, address)| async move {
            let answer = bootstrap::ask_profile(transport, address, own.clone(), ANSWER_TIMEOUT).await;
            let (description, has_leader) = match answer {
                Ok(found) => (found.description, found.has_leader),
                // An old peer counts as having a leader, because its cluster may still serve.
                Err(NoProfile::OldPeer { description, .. }) => (*description, true),
                Err(NoProfile::Silent(_)) => return None,
            };
            (description.cluster_id == self.identity.cluster_id).then(|| (address.clone(), has_leader))
        });
        let (running, has_leader): (Vec<String>, Vec<bool>) =
            join_all(asked).await.into_iter().flatten().unzip();
        (running.len() * 2 > self.members.len() || has_leader.contains(&true)).then_some(running)
    }
}
