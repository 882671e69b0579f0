//! The check `clock`: the wall clocks of the members, and the replicated clock.
//!
//! Only the leader knows how long the log has rested. So its wall clock is compared with the replicated clock, and those
//! of the other members with its wall clock.

use concord_core::ids::Timestamp;

use super::HealthLevel::Warning;
use super::checks::{Check, Cluster, length};

/// The largest difference between two clocks that is no finding.
const DIFFERENCE_MS_MAX: u64 = 60_000;

const CLUSTER_IS_AHEAD: &str = "correct the clocks of all nodes. The cluster's clock never goes back: until they agree, \
                                restore and undo by revision, not by time";
const CLUSTER_IS_BEHIND: &str = "correct the clocks of all nodes, because jobs follow that of the leader. If they are \
                                 right, stop all nodes and start them again: that sets the cluster's clock forward";
const NODES_DIFFER: &str = "correct the clocks of all nodes, because jobs follow that of the leader";

impl Cluster {
    /// Returns the wall clock of the leader, if that has answered.
    pub(super) fn leader_wall_clock(&self) -> Option<Timestamp> {
        let mut clocks = self.clocks.iter();
        clocks.find_map(|(member, clocks)| (Some(member.node_id) == self.leader).then_some(clocks.wall))
    }

    pub(super) fn clock(&self, check: &mut Check) {
        for (member, recovery) in &self.recoveries {
            if recovery.clock_ahead_ms > DIFFERENCE_MS_MAX {
                let by = length(recovery.clock_ahead_ms);
                let message = format!("has a clock that is {by} behind that of the cluster");
                check.add_of(member, Warning, &message, CLUSTER_IS_AHEAD);
            }
        }
        let Some(leader) = self.leader_wall_clock() else {
            return check.skip(
                "not compared: no leader has told its time".to_owned(),
                &self.unchecked_advice(),
            );
        };
        for (member, clocks) in &self.clocks {
            let (ahead, behind) = (clocks.wall.since(leader).get(), leader.since(clocks.wall).get());
            let (by, relation, advice) = if Some(member.node_id) == self.leader {
                let by = clocks.wall.since(clocks.cluster).get();
                (by, "ahead of that of the cluster", CLUSTER_IS_BEHIND)
            } else if ahead > 0 {
                (ahead, "ahead of that of the leader", NODES_DIFFER)
            } else {
                (behind, "behind that of the leader", NODES_DIFFER)
            };
            let is_named = check
                .found
                .iter()
                .any(|found| found.node_id == Some(member.node_id));
            if by > DIFFERENCE_MS_MAX && !is_named {
                let message = format!("has a clock that is {} {relation}", length(by));
                check.add_of(member, Warning, &message, advice);
            }
        }
        check.or_ok("all clocks agree within a minute".to_owned());
    }
}
