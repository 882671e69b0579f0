//! Followers ask a deposed leader for read indexes, while it still trusts its lease (I6).
//!
//! The machines of the leader and of one more member are suspended, so their timers stand still. They continue after the
//! others have elected a leader and acknowledged writes. That member is a voter, a learner or a replica, and a change of the
//! voters may be in progress. The other members also ask the deposed leader, as if they learned late of its successor.

use std::time::Duration;

use concord_core::ids::Term;
use concord_raft::status::Role;

use super::World;
use crate::plan::Fault;
use crate::slow::{BOUND, leader_of};

const ROUNDS: usize = 4;
/// Time enough for an election, or for the promotion of a new member.
const CHANGE_MS: u64 = 3_000;
/// Time enough for some requests of each client. It is shorter than the lease of a leader.
const REQUESTS: Duration = Duration::from_millis(400);

impl World {
    pub(crate) fn depose_leaders(&mut self) -> Result<(), String> {
        for round in 0..ROUNDS {
            self.run_until("all nodes are ready", BOUND, Self::is_whole)?;
            if round % 2 == 1 && !self.plan.has_replicas {
                self.inject(Fault::Join);
                if self.wait_for(|world| leader_of(world).is_ok_and(|(_, status)| status.changing_members))? {
                    self.trace.mark("leader suspended during a change of members");
                }
            }
            self.depose_leader(round)?;
        }
        Ok(())
    }

    fn depose_leader(&mut self, round: usize) -> Result<(), String> {
        let Ok((leader, before)) = leader_of(self) else {
            return Ok(());
        };
        let running = self.nodes().into_iter().map(|(number, _)| number);
        let others: Vec<usize> = running.filter(|number| *number != leader).collect();
        let mut suspended = vec![leader];
        // The newest member is a replica, or the one that joins.
        suspended.extend(others.last().filter(|_| round > 0));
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
