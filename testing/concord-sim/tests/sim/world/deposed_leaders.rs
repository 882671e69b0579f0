//! Followers ask a deposed leader for read indexes, while it still trusts its lease (I6).
//!
//! The machines of the leader and of one more member are suspended, so their timers stand still. They continue after the
//! others have elected a leader and acknowledged writes. That member is a voter, a learner or a replica, and a change of the
//! voters may be in progress. The other members also ask the deposed leader, as if they learned late of its successor.

use std::time::Duration;

use concord_core::ids::{NodeId, Term};
use concord_raft::status::Role;

use super::World;
use crate::plan::Fault;
use crate::slow::{BOUND, leader_of, status_of};

/// Time enough for an election, or for a step of a new member.
const CHANGE_MS: u64 = 2_000;
/// Time enough for some requests of each client. It is shorter than the lease of a leader.
const REQUESTS: Duration = Duration::from_millis(400);

impl World {
    pub(crate) fn depose_leaders(&mut self) -> Result<(), String> {
        self.run_until("all nodes are ready", BOUND, Self::is_whole)?;
        if let Some(learner) = self.add_learner()? {
            self.begin_replacement(learner)?;
        }
        self.depose_leader(false)?;

        self.run_until("all nodes are ready", BOUND, Self::is_whole)?;
        self.add_learner()?;
        self.depose_leader(true)
    }

    /// Starts a spare node, if there is one, and returns when it is a learner.
    fn add_learner(&mut self) -> Result<Option<NodeId>, String> {
        if self.seats.iter().all(|seat| seat.incarnation > 0) {
            return Ok(None);
        }
        self.inject(Fault::Join);
        let learner = |world: &Self| Some(leader_of(world).ok()?.1.learners().next()?.node_id);
        self.wait_for(|world| learner(world).is_some())?;
        Ok(learner(self))
    }

    /// Lets the learner replace a follower, and returns when the leader has the joint membership.
    fn begin_replacement(&mut self, learner: NodeId) -> Result<(), String> {
        let (leader, _) = leader_of(self)?;
        // The learner may join through the first node.
        let follower = if leader == 1 { 2 } else { 1 };
        let leaving = status_of(self, follower).node_id;
        self.seats[follower].removal_requested = true;
        let (_, node) = self.nodes().remove(leader);
        self.spawn_at(leader, async move {
            // The leader is deposed meanwhile. No check depends on the outcome.
            let _ = node.replace_member(leaving.get(), learner.get()).await;
        });
        if self.wait_for(|world| leader_of(world).is_ok_and(|(_, status)| status.changing_members))? {
            self.trace.mark("leader suspended during a change of members");
        }
        Ok(())
    }

    fn depose_leader(&mut self, with_member: bool) -> Result<(), String> {
        let Ok((leader, before)) = leader_of(self) else {
            return Ok(());
        };
        let running = self.nodes().into_iter().map(|(number, _)| number);
        let others: Vec<usize> = running.filter(|number| *number != leader).collect();
        let mut suspended = vec![leader];
        if with_member {
            // The newest member is a replica, a learner or the latest voter.
            suspended.extend(others.last());
        }
        self.cut_off(&suspended);
        for number in &suspended {
            self.seats[*number].paused_until = Some(u64::MAX);
        }
        // The others may be no majority.
        if self.wait_for(|world| world.has_leader_after(before.term))? {
            self.trace.mark("suspended leader deposed");
        }
        self.run_for(REQUESTS)?;
        for number in &suspended {
            self.seats[*number].paused_until = None;
        }
        self.network.misdirect_reads(leader);
        self.run_for(REQUESTS)?;
        self.network.heal();
        self.run_for(REQUESTS)
    }

    fn has_leader_after(&self, term: Term) -> bool {
        let statuses = self.statuses();
        statuses
            .iter()
            .any(|(_, status)| status.role == Role::Leader && status.term > term)
    }

    /// Returns whether the condition holds within [`CHANGE_MS`].
    fn wait_for(&mut self, condition: impl Fn(&Self) -> bool) -> Result<bool, String> {
        for _ in 0..CHANGE_MS {
            if condition(self) {
                return Ok(true);
            }
            self.tick()?;
        }
        Ok(false)
    }
}
