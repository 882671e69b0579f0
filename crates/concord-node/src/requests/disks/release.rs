//! Decides at the leader whether a member that cannot free its disk may delete its files.

use concord_core::ids::NodeId;
use concord_core::{Store, wire_structs};
use concord_raft::node::Node;
use concord_raft::{MemberStatus, NodeStatus};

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

impl SmallMember {
    pub(crate) fn new(status: &NodeStatus, disk_bytes: u64) -> Self {
        let half = |bits: u128| u64::try_from(bits & u128::from(u64::MAX)).unwrap_or_default();
        Self {
            node_id: status.node_id,
            store_id: (half(status.store_id >> u64::BITS), half(status.store_id)),
            disk_bytes,
        }
    }
}

/// Answers whether a member may delete its files.
pub(crate) async fn release(raft: &Node<Store>, member: SmallMember) -> bool {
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
