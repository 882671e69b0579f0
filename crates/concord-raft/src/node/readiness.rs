//! What a node that has caught up still waits for before it is first ready.
//!
//! A deploy stops the next old node when a new one is ready. So a new node is ready only when that stop cannot end the
//! quorum, and cannot leave the data to a node that is unable to archive it. A node that has once been ready stays so: it serves its clients no worse because another one has failed.

use concord_core::machine::Machine;

use super::Inner;
use crate::mutants::mutant;
use crate::phase::Progress;
use crate::status::{MemberStatus, NodeStatus};

impl<M: Machine> Inner<M> {
    /// Returns why a deploy must not go on yet.
    pub(super) fn deploy_obstacle(&self, status: &NodeStatus) -> Option<String> {
        let lifecycle = &self.engine.lifecycle;
        if lifecycle.progress() == Progress::Ready {
            return None;
        }
        let obstacle = (!status.is_replica()).then(|| {
            self.formation
                .missing_access()
                .or_else(|| self.missing_vote(status))
                .or_else(|| self.too_small(status))
                .or_else(|| self.dead_voter(status))
        });
        obstacle.flatten().or_else(|| {
            lifecycle.reach(Progress::Ready);
            None
        })
    }

    /// The node stands in for a voter, and has no vote yet.
    fn missing_vote(&self, status: &NodeStatus) -> Option<String> {
        if (votes(status) && !status.changing_members) || mutant!("ready-without-its-vote") {
            return None;
        }
        let is_lost = |voter: &&MemberStatus| {
            voter.node_id != status.node_id && Some(voter.address.as_str()) == self.formation.address()
        };
        if let Some(lost) = status.voters().find(is_lost) {
            return Some(format!(
                "this node has the address of voter {}, and waits until the leader gives it that vote. If that takes \
                 long, see `concord status` at the leader",
                lost.node_id
            ));
        }
        // With a fixed number of voters, a standby may have taken the vote.
        let voters = status.voters().count();
        let is_needed = status
            .voters_wanted
            .is_none_or(|wanted| (2..usize::from(wanted)).contains(&voters));
        (self.formation.was_voter() && is_needed && !self.formation.has_just_rejoined()).then(|| {
            "this node has lost its data, and waits until the leader gives its vote back. If that takes long, see \
             `concord status` at the leader"
                .to_owned()
        })
    }

    /// Returns whether the leader would give this node the vote of another one.
    fn may_succeed(&self, status: &NodeStatus) -> bool {
        status.voters_wanted.is_some() && !votes(status) && self.formation.wants_to_vote()
    }

    /// The node could not take the vote of the next one that stops. A restart by its supervisor does not change that.
    fn too_small(&self, status: &NodeStatus) -> Option<String> {
        self.members.own_shortage().filter(|_| self.may_succeed(status))
    }

    /// A voter has not answered this node, and has not been replaced yet.
    fn dead_voter(&self, status: &NodeStatus) -> Option<String> {
        let has_successor = self.may_succeed(status)
            || (status.voters_wanted.is_some() && status.members.iter().any(|member| member.standby));
        if !has_successor || mutant!("ready-beside-a-dead-voter") {
            return None;
        }
        // The voter may have been killed a moment before this node started, so only an answer counts.
        let is_silent = |voter: &&MemberStatus| {
            voter.node_id != status.node_id && !self.engine.versions.is_answering(voter.node_id.get())
        };
        let MemberStatus { node_id, address, .. } = status.voters().find(is_silent)?;
        Some(format!(
            "voter {node_id} at {address} has not answered this node. This node is ready when that voter answers, or a \
             standby has taken its vote"
        ))
    }
}

fn votes(status: &NodeStatus) -> bool {
    status.voters().any(|voter| voter.store_id == status.store_id)
}
