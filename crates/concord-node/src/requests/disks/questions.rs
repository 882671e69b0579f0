//! The two questions to the leader about full disks: for a compaction, and for the return of a member that is too small.

use std::time::Duration;

use concord_core::ids::NodeId;
use concord_core::wire_structs;
use concord_raft::MemberStatus;
use concord_raft::node::Room;
use concord_raft::tasks::spawn_alone;
use futures::FutureExt as _;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Disks, Look};
use crate::lifecycle::local::{LocalNode, WeakNode};
use crate::limits::REQUEST_TIMEOUT;
use crate::observability::inquiry::{Question, ask, ask_each};

/// The pause between two demands for a compaction.
const DEMAND_PAUSE: Duration = Duration::from_millis(50);
/// How long a member cannot free its disk before it asks to return, and between two such questions.
const STUCK_FOR: Duration = Duration::from_secs(10);
/// The shortest time between two returns. A node that starts again more often stops.
const RETURN_PAUSE: Duration = Duration::from_secs(90);

/// A member that cannot free its disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SmallMember {
    node_id: NodeId,
    /// The high and the low half.
    store_id: (u64, u64),
    /// The space that its disk has without its log and its snapshots.
    disk_bytes: u64,
}

wire_structs! { SmallMember { node_id, store_id, disk_bytes } }

/// Asks these questions when they are due, until the node stops.
pub(crate) fn spawn(node: &LocalNode) {
    let (weak, disks) = (node.downgrade(), node.service().disks().clone());
    let mut stopped = node.service().node().stopped();
    let pause = if node.service().node().has_returned() {
        RETURN_PAUSE
    } else {
        Duration::ZERO
    };
    let earliest = Instant::now() + pause;
    spawn_alone(async move {
        tokio::select! {
            biased;
            _ = stopped.wait_for(Option::is_some) => {}
            _ = forward_demands(&weak, &disks).boxed() => {}
            _ = return_when_possible(&weak, &disks, earliest).boxed() => {}
        }
    });
}

async fn forward_demands(weak: &WeakNode, disks: &Disks) -> Option<()> {
    loop {
        disks.demand.notified().await;
        let node = weak.upgrade()?;
        let status = node.service().node().status();
        if let Some(leader) = status.voters().find(|voter| Some(voter.node_id) == status.leader) {
            // The write demands it again while it waits.
            drop(ask::<bool>(&node, leader, &Question::Compaction, REQUEST_TIMEOUT).await);
        }
        drop(node);
        sleep(DEMAND_PAUSE).await;
    }
}

async fn return_when_possible(weak: &WeakNode, disks: &Disks, earliest: Instant) -> Option<()> {
    loop {
        until_stuck(disks, true).await;
        let status = weak.upgrade()?.service().node().status();
        let was_voter = status.voters().any(|voter| voter.node_id == status.node_id);
        let released = async {
            sleep_until(earliest.max(Instant::now() + STUCK_FOR)).await;
            while !is_released(&weak.upgrade()?, disks).await {
                sleep(STUCK_FOR / 2).await;
            }
            Some(())
        };
        tokio::select! {
            biased; // I13: a member that has had space meanwhile may have got its vote back
            () = until_stuck(disks, false) => {}
            released = released => {
                released?;
                weak.upgrade()?.service().node().discard_files(was_voter);
            }
        }
    }
}

/// Waits until the disk of this node is full and no snapshot of its own can change that, or until that has ended.
async fn until_stuck(disks: &Disks, is_stuck: bool) {
    let is_met = |look: &Look| look.space.is_some_and(|space| space.room < Room::AfterSnapshot) == is_stuck;
    drop(disks.look.subscribe().wait_for(is_met).await);
}

/// Asks all other voters, because a node that cannot store a new term does not learn who leads.
async fn is_released(node: &LocalNode, disks: &Disks) -> bool {
    let raft = node.service().node().clone();
    let status = raft.status();
    let others: Vec<&MemberStatus> = status
        .voters()
        .filter(|voter| voter.node_id != status.node_id)
        .collect();
    if others.is_empty() || !raft.may_discard_files().await {
        return false;
    }
    let Some(space) = disks.look.borrow().space else {
        return false;
    };
    let half = |bits: u128| u64::try_from(bits & u128::from(u64::MAX)).unwrap_or_default();
    let member = SmallMember {
        node_id: status.node_id,
        store_id: (half(status.store_id >> u64::BITS), half(status.store_id)),
        disk_bytes: space.total_bytes,
    };
    let questions = Vec::from_iter(
        others
            .into_iter()
            .map(|voter| (voter.clone(), Question::Release(member))),
    );
    ask_each::<bool>(node, &questions, REQUEST_TIMEOUT)
        .await
        .contains(&Ok(true))
}

/// Answers whether a member may delete its files.
pub(crate) async fn release(node: &LocalNode, member: SmallMember) -> bool {
    let raft = node.service().node().clone();
    let status = raft.status();
    let full: Vec<NodeId> = raft.published().view.full_disks().map(|(id, _)| id).collect();
    let has_space = |voter: &&MemberStatus| voter.node_id != member.node_id && !full.contains(&voter.node_id);
    if !raft.leads() || status.voters().filter(has_space).count() * 2 <= status.voters().count() {
        return false;
    }
    let (high, low) = member.store_id;
    let store_id = u128::from(high) << u64::BITS | u128::from(low);
    let released = raft
        .release_member(member.node_id, store_id, member.disk_bytes)
        .await;
    tracing::debug!(
        ?member,
        ?released,
        "a member with a full disk has asked to return"
    );
    released.is_ok()
}
