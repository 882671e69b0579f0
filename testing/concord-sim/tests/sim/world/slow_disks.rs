//! Disks that are slow for minutes. The cluster must commit meanwhile, keep its leader, and elect another one when it must.

use std::time::Duration;

use concord_core::ids::Term;
use concord_raft::status::{NodeStatus, Role};

use super::World;
use crate::slow::{BOUND, leader_of, status_of};

/// The times of a sync, in milliseconds. The seed chooses one.
const DELAYS_MS: [u64; 4] = [400, 800, 2_000, 1_200];
/// The time in which clients must get an answer, and each running node must apply a write.
const WINDOW: Duration = Duration::from_secs(15);
/// The syncs that an election and the first commit may take: two votes, the name of the winner, its first entry, and a
/// repetition of the votes after a tie.
const ELECTION_SYNCS: u32 = 7;
/// The further time for them: the lease of the old leader, and the timeouts of the candidates.
const ELECTION_PAUSE: Duration = Duration::from_secs(4);

impl World {
    /// Slows all disks down, then a majority with the leader, and then only the leader.
    pub(crate) fn slow_down_disks(&mut self) -> Result<(), String> {
        let choice = usize::try_from(self.plan.seed / 16 % 4).expect("it is small");
        let delay = Duration::from_millis(DELAYS_MS[choice]);
        let all: Vec<usize> = (0..self.plan.nodes).collect();
        self.delay_syncs(&all, delay);
        self.keep_leader(4)?;

        for is_cut_off in [false, true] {
            self.lose_leader(is_cut_off, delay)?;
        }

        let (leader, _) = leader_of(self)?;
        let majority: Vec<usize> = (0..=all.len() / 2)
            .map(|step| (leader + step) % all.len())
            .collect();
        self.delay_syncs(&majority, delay);
        self.keep_leader(2)?;

        self.delay_syncs(&[leader], Duration::from_millis(1_600));
        self.run_until("a voter with a fast disk leads", BOUND, |world| {
            leader_of(world).is_ok_and(|(next, _)| next != leader)
        })?;
        self.delay_syncs(&[], delay);
        Ok(())
    }

    /// Makes the disks of these nodes slow, and all others fast.
    fn delay_syncs(&self, slow: &[usize], delay: Duration) {
        for number in 0..self.plan.nodes {
            let own = if slow.contains(&number) {
                delay
            } else {
                Duration::ZERO
            };
            self.disk(number).delay_syncs(own);
        }
    }

    /// Demands progress in each of these windows, without an election. All nodes must be ready at their ends.
    fn keep_leader(&mut self, windows: usize) -> Result<(), String> {
        let (leader, first) = leader_of(self)?;
        for _ in 0..windows {
            let before = status_of(self, leader).revision;
            let answered = self.clients.history.answered();
            self.run_for(WINDOW)?;
            for (number, status) in self.statuses() {
                let fault = match &status.unready {
                    _ if status.term != first.term => "has had an election",
                    _ if status.revision <= before => "has applied no write",
                    _ if self.clients.history.answered() == answered => "has answered no client",
                    Some(reason) => reason,
                    None => continue,
                };
                let state = self.describe();
                return Err(format!(
                    "liveness: with slow disks, node {number}: {fault}; {state}"
                ));
            }
        }
        Ok(())
    }

    /// Kills the leader or cuts it off, until another one has committed an entry.
    fn lose_leader(&mut self, is_cut_off: bool, delay: Duration) -> Result<(), String> {
        let (old, before) = leader_of(self)?;
        if is_cut_off {
            self.cut_off(&[old]);
        } else {
            self.crash(old, false);
        }
        let bound = ELECTION_PAUSE + delay * ELECTION_SYNCS;
        self.run_until("a new leader has committed with slow disks", bound, |world| {
            let statuses = world.statuses();
            statuses
                .iter()
                .any(|(_, status)| commits_after(status, before.term))
        })?;
        self.network.heal();
        self.start(old);
        self.run_until("all nodes are ready with slow disks", BOUND, Self::is_whole)?;
        self.keep_leader(1)
    }
}

/// Returns whether a node leads in a later term, and has committed in it. It is ready only after that.
fn commits_after(status: &NodeStatus, term: Term) -> bool {
    status.role == Role::Leader && status.term > term && status.is_ready()
}
