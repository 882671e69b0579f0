//! Removes members that have been silent for a long time, if this is configured.
//!
//! The leader regularly checks how long each member has been silent. It removes the member that has been silent for
//! longest, and then waits as long again before the next removal: if many members are silent at once, the cause is more
//! often the network than their failure.
//!
//! The leader removes a voter only if three other voters remain and most of them respond. Otherwise a learner that has
//! caught up becomes a voter in its place, so a cluster of three waits for such a new node. The change of the
//! membership checks again that the rest has a quorum.
//!
//! A read replica never takes the place of a voter. Dead replicas are removed together, and delay no other removal.

use std::time::Duration;

use concord_core::ids::{NodeId, Term};
use concord_raft::limits::PROMOTE_LAG_MAX;
use concord_raft::{MemberStatus, StopReason};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::local::{LocalNode, WeakNode};

/// The smallest number of voters that must remain.
const VOTERS_MIN: usize = 3;
/// The number of checks within the time that a member may be silent.
const LOOKS: u32 = 4;

/// Starts the checks, if they are configured. They end when the node stops.
pub(crate) fn watch(concord: &LocalNode, after: Option<Duration>) {
    let Some(after) = after else {
        return;
    };
    // Weak, so that this task does not keep the node running.
    tokio::spawn(run(
        concord.downgrade(),
        concord.service().node().stopped(),
        after,
    ));
}

async fn run(node: WeakNode, mut stopped: watch::Receiver<Option<StopReason>>, after: Duration) {
    let mut listening = Listening::default();
    loop {
        tokio::select! {
            biased; // a shutdown goes first
            _ = stopped.wait_for(Option::is_some) => return,
            () = tokio::time::sleep(after / LOOKS) => {}
        }
        let Some(concord) = node.upgrade() else {
            return;
        };
        let status = concord.service().node().status();
        if status.leader != Some(status.node_id) {
            listening = Listening::default();
            continue;
        }
        if listening.since(status.term, Instant::now()).elapsed() < after {
            continue;
        }
        for replica in status.replicas().filter(|replica| is_silent(replica, after)) {
            take(&concord, WayOut::Remove(replica.node_id), after).await;
        }
        // The removals have taken time.
        let status = concord.service().node().status();
        if status.leader != Some(status.node_id)
            || listening.since(status.term, Instant::now()).elapsed() < after
        {
            continue;
        }
        match way_out(&status.members, status.node_id, after) {
            Some(way_out) => take(&concord, way_out, after).await,
            None => continue,
        }
        listening = Listening::default();
    }
}

async fn take(concord: &LocalNode, way_out: WayOut, after: Duration) {
    let (dead, changed) = match way_out {
        WayOut::Remove(dead) => {
            tracing::warn!(member = %dead, ?after, "removing a member that was silent for too long");
            (dead, concord.remove_member(dead.get()).await)
        }
        WayOut::Replace { dead, by } => {
            tracing::warn!(voter = %dead, learner = %by, ?after, "replacing a silent voter with a learner");
            (dead, concord.replace_member(dead.get(), by.get()).await)
        }
    };
    match changed {
        Ok(()) => concord.service().removals().note(),
        Err(error) => tracing::warn!(%error, member = %dead, "cannot remove the silent member"),
    }
}

/// The time since which this node has been the leader without interruption, as far as its checks show. A leader may
/// only call a member silent after it has listened for the configured time. If leadership was lost and regained between
/// two checks, the time starts again.
#[derive(Debug, Default)]
struct Listening(Option<(Term, Instant)>);

impl Listening {
    fn since(&mut self, term: Term, now: Instant) -> Instant {
        let since = match self.0 {
            Some((led, since)) if led == term => since,
            _ => now,
        };
        self.0 = Some((term, since));
        since
    }
}

/// How to end the membership of a dead member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WayOut {
    Remove(NodeId),
    /// Makes a learner a voter in its place.
    Replace {
        dead: NodeId,
        by: NodeId,
    },
}

/// Returns the silence of a member in milliseconds. One that never answered this leader has been silent for its whole
/// leadership, which is long enough.
fn silence(member: &MemberStatus) -> u64 {
    member.silent_ms.unwrap_or(u64::MAX)
}

fn is_silent(member: &MemberStatus, after: Duration) -> bool {
    // A member behind a slow network answers heartbeats too late, but it states its version.
    u128::from(silence(member)) >= after.as_millis() && member.machine.is_none()
}

/// Returns which member to remove, and how. Never returns this node itself, or a replica.
fn way_out(members: &[MemberStatus], own: NodeId, after: Duration) -> Option<WayOut> {
    let members = members.iter().filter(|member| !member.replica);
    let is_dead = |member: &&MemberStatus| member.node_id != own && is_silent(member, after);
    let has_caught_up = |member: &&MemberStatus| member.lag_entries.is_none_or(|lag| lag <= PROMOTE_LAG_MAX);
    let learners = members.clone().filter(|member| !member.voter && !is_dead(member));
    let successor = learners
        .filter(has_caught_up)
        .min_by_key(|member| silence(member));
    let way_out_of = |member: &MemberStatus| {
        let dead = member.node_id;
        if !member.voter {
            return Some(WayOut::Remove(dead));
        }
        let voters = members
            .clone()
            .filter(|other| other.voter && other.node_id != dead);
        let (others, alive) = (
            voters.clone().count(),
            voters.filter(|other| !is_dead(other)).count(),
        );
        if others >= VOTERS_MIN && alive * 2 > others {
            return Some(WayOut::Remove(dead));
        }
        let by = successor.filter(|_| (alive + 1) * 2 > others + 1)?.node_id;
        Some(WayOut::Replace { dead, by })
    };
    let dead = members.clone().filter(is_dead);
    let ways_out = dead.filter_map(|member| Some((silence(member), way_out_of(member)?)));
    ways_out
        .max_by_key(|(silence, _)| *silence)
        .map(|(_, way_out)| way_out)
}

#[cfg(test)]
mod tests {
    use concord_core::version::MachineVersion;

    use super::*;

    const AFTER: Duration = Duration::from_secs(60);

    /// Returns members with ids from 1. Each seat says whether the member votes and how long it has been silent.
    fn members(seats: &[(bool, Option<u64>)]) -> Vec<MemberStatus> {
        let seat = |(id, &(voter, silent_s)): (u64, &(bool, Option<u64>))| {
            let silent_ms = silent_s.map(|seconds| seconds * 1_000);
            MemberStatus::seat(NodeId::new(id), voter, silent_ms)
        };
        (1..).zip(seats).map(seat).collect()
    }

    fn decision(seats: &[(bool, Option<u64>)]) -> Option<WayOut> {
        way_out(&members(seats), NodeId::new(1), AFTER)
    }

    /// Returns the member that would be removed.
    fn dead(seats: &[(bool, Option<u64>)]) -> Option<u64> {
        decision(seats).map(|way_out| match way_out {
            WayOut::Remove(dead) => dead.get(),
            WayOut::Replace { .. } => panic!("{way_out:?}"),
        })
    }

    #[test]
    fn a_leader_listens_anew_in_each_term() {
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        let mut listening = Listening::default();
        assert_eq!(listening.since(Term::new(3), began), began);
        assert_eq!(listening.since(Term::new(3), at(40)), began);
        assert_eq!(
            listening.since(Term::new(5), at(80)),
            at(80),
            "it was not the leader in between"
        );
        assert_eq!(listening.since(Term::new(5), at(90)), at(80));
    }

    #[test]
    fn no_member_is_removed_too_early_and_never_the_leader_itself() {
        let voters = [(true, None), (true, Some(59)), (true, Some(0)), (true, Some(1))];
        assert_eq!(dead(&voters), None);
        assert_eq!(dead(&[(true, None)]), None);
    }

    #[test]
    fn a_member_whose_answers_are_late_stays() {
        let mut members = members(&[(true, None), (true, Some(99)), (true, Some(0)), (true, Some(0))]);
        assert!(way_out(&members, NodeId::new(1), AFTER).is_some());
        members[1].machine = Some(MachineVersion::BASE);
        assert_eq!(way_out(&members, NodeId::new(1), AFTER), None);
    }

    #[test]
    fn the_one_that_is_silent_for_longest_goes() {
        let voters = [
            (true, None),
            (true, Some(60)),
            (true, Some(90)),
            (true, Some(0)),
            (true, Some(0)),
        ];
        assert_eq!(dead(&voters), Some(3));
        let unheard = [
            (true, None),
            (true, Some(60)),
            (true, None),
            (true, Some(0)),
            (true, Some(0)),
        ];
        assert_eq!(dead(&unheard), Some(3), "never heard of");
    }

    #[test]
    fn a_cluster_of_three_waits_for_the_node_that_takes_the_place() {
        assert_eq!(dead(&[(true, None), (true, Some(999)), (true, Some(0))]), None);
        let learning = [(true, None), (true, Some(999)), (true, Some(0)), (false, Some(0))];
        let [dead, by] = [2, 4].map(NodeId::new);
        assert_eq!(decision(&learning), Some(WayOut::Replace { dead, by }));
        let mut behind = members(&learning);
        behind[3].lag_entries = Some(PROMOTE_LAG_MAX + 1);
        assert_eq!(way_out(&behind, NodeId::new(1), AFTER), None);
        let four = [(true, None), (true, Some(999)), (true, Some(0)), (true, Some(0))];
        assert_eq!(decision(&four), Some(WayOut::Remove(dead)));
    }

    #[test]
    fn no_member_is_removed_if_the_rest_would_have_no_quorum() {
        let most_dead = [
            (true, None),
            (true, Some(99)),
            (true, Some(99)),
            (true, Some(99)),
            (true, Some(0)),
        ];
        assert_eq!(dead(&most_dead), None);
    }

    #[test]
    fn a_replica_neither_takes_the_place_of_a_voter_nor_delays_its_removal() {
        let seats = [
            (true, None),
            (true, Some(99)),
            (true, Some(0)),
            (false, Some(0)),
            (false, Some(999)),
        ];
        let mut members = members(&seats);
        members[4].replica = true;
        let [own, dead, by] = [1, 2, 4].map(NodeId::new);
        assert_eq!(way_out(&members, own, AFTER), Some(WayOut::Replace { dead, by }));
        members[3].replica = true;
        assert_eq!(way_out(&members, own, AFTER), None);
    }

    #[test]
    fn a_learner_decides_nothing_and_may_always_go() {
        assert_eq!(dead(&[(true, None), (false, Some(60))]), Some(2));
    }
}
