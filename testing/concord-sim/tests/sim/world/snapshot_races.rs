//! A snapshot reaches a follower whose log is not synced yet.

use std::time::Duration;

use concord_core::ids::LogIndex;

use super::World;
use crate::network::Bandwidth;
use crate::slow::{BOUND, leader_of, status_of};

/// More entries than a leader keeps before its snapshot.
const PURGED_ENTRIES: u64 = 8;
/// Time enough for a small snapshot and its answer.
const ANSWER_TIME: Duration = Duration::from_secs(3);

impl World {
    /// A follower gets a snapshot of entries that it has applied but not synced. openraft skips such a snapshot. The
    /// follower then loses power, and must still have what it has acknowledged (I5).
    pub(crate) fn skip_snapshot(&mut self) -> Result<(), String> {
        let (leader, _) = leader_of(self)?;
        let follower = (leader + 1 + self.random.index(2)) % 3;
        // The next regular snapshot is then far away.
        self.take_snapshot(leader)?;
        // Few requests can be in flight, so the follower must get the entries in one.
        self.network.block(leader, follower, true);
        let synced = status_of(self, follower).last_index;
        self.run_until_applied(leader, synced.get() + PURGED_ENTRIES)?;
        self.disk(follower).stall();
        self.network.reset_some(100);
        self.network.block(leader, follower, false);
        self.run_until_applied(follower, synced.get() + PURGED_ENTRIES)?;
        let taken = self.take_snapshot(leader)?;
        self.run_until_applied(follower, taken.get())?;
        // The leader purges no entries that are in flight.
        self.network.reset_some(100);
        self.run_for(ANSWER_TIME)?;
        let (of_leader, of_follower) = (status_of(self, leader), status_of(self, follower));
        let member = of_leader
            .members
            .iter()
            .find(|member| member.node_id == of_follower.node_id);
        let acknowledged = member
            .and_then(|member| member.matched)
            .unwrap_or(LogIndex::new(0));
        if of_follower.receiving_snapshot.is_some() || acknowledged >= taken {
            self.trace.mark("snapshot of entries that are not synced");
        }
        self.network.block(leader, follower, true);
        self.crash(follower, true);
        self.disk(follower).heal();
        self.start(follower);
        self.run_until("the follower runs", BOUND, |world| world.nodes().len() == 3)?;
        match status_of(self, follower).last_index {
            last if last < acknowledged => Err(format!(
                "I5: node {follower} acknowledged entry {acknowledged}, but has only {last}"
            )),
            _ => Ok(()),
        }
    }

    /// A follower has entries that it has not applied, and gets a snapshot and a new leader while its disk stalls. openraft
    /// must not apply those entries after it has accepted the snapshot, because it would abort.
    pub(crate) fn queue_snapshot(&mut self) -> Result<(), String> {
        let (leader, _) = leader_of(self)?;
        let (follower, successor) = ((leader + 1) % 3, (leader + 2) % 3);
        self.disk(follower).stall();
        self.network.hold(successor, leader, true);
        self.run_until("the follower has an uncommitted entry", BOUND, |world| {
            status_of(world, follower).last_index > status_of(world, leader).commit_index
        })?;
        self.network.block(leader, follower, true);
        self.network.hold(successor, leader, false);
        let last = status_of(self, follower).last_index;
        self.run_until_applied(leader, last.get() + PURGED_ENTRIES)?;
        let taken = self.take_snapshot(leader)?;
        self.network.reset_some(100);
        self.run_until("the leader has purged them", BOUND, |world| {
            status_of(world, leader).purged_index > last
        })?;
        let slow = Bandwidth {
            bytes_per_ms: 10,
            queue_ms: 0,
        };
        self.network.set_link_bandwidth(leader, follower, slow);
        self.network.block(leader, follower, false);
        self.run_until("a snapshot travels", BOUND, |world| {
            status_of(world, follower).receiving_snapshot.is_some()
        })?;
        self.trace.mark("snapshot meets a stalled log");
        let head_start = self.random.millis(0..200);
        self.run_for(head_start)?;
        let (node, id) = (self.nodes().remove(leader).1, status_of(self, successor).node_id);
        self.spawn_at(leader, async move {
            // The plan also holds if the leader stays.
            let _ = crate::workload::replica(&node)
                .transfer_leadership(Some(id))
                .await;
        });
        let stalled = self.random.millis(100..3_000);
        self.run_for(stalled)?;
        self.disk(follower).heal();
        self.run_until_applied(follower, taken.get())?;
        self.run_for(Duration::from_secs(1))
    }

    fn run_until_applied(&mut self, number: usize, index: u64) -> Result<(), String> {
        let what = format!("node {number} has applied entry {index}");
        self.run_until(&what, BOUND, |world| {
            status_of(world, number).applied_index.get() >= index
        })
    }

    /// Lets a node take a snapshot, and returns its last entry.
    fn take_snapshot(&mut self, number: usize) -> Result<LogIndex, String> {
        let (node, applied) = (
            self.nodes().remove(number).1,
            status_of(self, number).applied_index,
        );
        self.spawn_at(number, async move {
            // The status shows the outcome.
            let _ = node.snapshot().await;
        });
        self.run_until("a snapshot is taken", BOUND, |world| {
            status_of(world, number).snapshot_index >= applied
        })?;
        Ok(status_of(self, number).snapshot_index)
    }
}
