//! Decides what a peer is to the cluster of this node (I13).
//!
//! The listener, the answer to a survey and the leader's changes of the membership all use the result of [`admit`].

use super::reasons;
use crate::consensus::message::Refusal;
use crate::consensus::message::admin::{Acquaintance, Seat};
use crate::generation;
use crate::ports::PeerIdentity;
use crate::types::Peer;

/// What this node knows about a peer.
#[derive(Clone, Debug)]
pub(crate) struct Known {
    pub(crate) own: PeerIdentity,
    /// The member with the id of the peer.
    pub(crate) member: Option<Peer>,
    /// Whether that id was removed.
    pub(crate) is_removed: bool,
    /// Whether this node hears a leader other than the peer.
    pub(crate) hears_other_leader: bool,
    /// The store id of the forgotten member with that id.
    pub(crate) forgotten: Option<u128>,
    /// The member at the address of the peer.
    pub(crate) at_address: Option<Seat>,
    /// Whether this node has promised to form a cluster with the peer.
    pub(crate) is_founder: bool,
}

/// Which messages a peer may send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// All: the peer belongs to the same cluster, or will.
    Member,
    /// Those of a node that looks for a cluster.
    Outsider,
    /// Only the question for a description, and from another cluster the steps of a choice.
    Barred(Refusal),
}

/// The judgement of a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Admission {
    pub(crate) access: Access,
    /// What the membership says about its id and its address.
    pub(crate) acquaintance: Acquaintance,
    /// Why it may neither join nor change its address with its present directory.
    pub(crate) obstacle: Option<String>,
}

/// Judges a peer. `address` is empty if the peer has not stated one.
pub(crate) fn admit(peer: &PeerIdentity, address: &str, known: &Known) -> Admission {
    let acquaintance = acquaintance(peer, address, known);
    let obstacle = match &acquaintance {
        Acquaintance::Removed => Some(reasons::removed(peer.node_id)),
        Acquaintance::Replaced(member) if member.node_id == peer.node_id => Some(reasons::wiped(member)),
        Acquaintance::Replaced(_) | Acquaintance::Member | Acquaintance::Unknown => None,
    };
    Admission {
        access: access(peer, known, obstacle.as_deref().unwrap_or_default()),
        acquaintance,
        obstacle,
    }
}

fn is_later(peer: &PeerIdentity, store_id: u128) -> bool {
    generation::of(peer.store_id) > generation::of(store_id)
}

fn acquaintance(peer: &PeerIdentity, address: &str, known: &Known) -> Acquaintance {
    let replaced = |member: Peer| {
        Acquaintance::Replaced(Seat {
            node_id: peer.node_id,
            peer: member,
        })
    };
    match (&known.member, known.forgotten) {
        (Some(member), _) if member.store_id == peer.store_id => Acquaintance::Member,
        (Some(member), _) => replaced(member.clone()),
        (None, _) if known.is_removed => Acquaintance::Removed,
        // I13: a member that is behind may still count the forgotten id as a voter. So another directory must return in a
        // later generation, which answers no message for the lost one.
        (None, Some(store_id)) if store_id != peer.store_id && !is_later(peer, store_id) => replaced(Peer {
            address: address.to_owned(),
            store_id,
        }),
        (None, _) => known
            .at_address
            .clone()
            .map_or(Acquaintance::Unknown, Acquaintance::Replaced),
    }
}

fn access(peer: &PeerIdentity, known: &Known, obstacle: &str) -> Access {
    let (own, id) = (&known.own, peer.node_id);
    let barred = |reason: &str| Access::Barred(Refusal::for_good(reason));
    if id == own.node_id {
        return barred(&match peer.store_id == own.store_id {
            true => format!("node {id} connects to itself, or to a copy of its data directory"),
            false => format!("two nodes have the id {id}; give each its own"),
        });
    }
    // A removed node may have joined again and lead, while this node is behind. So only a node that hears another leader is
    // sure. Raft itself keeps a removed node from being elected.
    if known.member.is_none() && known.is_removed && (peer.cluster_id.is_none() || known.hears_other_leader) {
        return barred(obstacle);
    }
    let store_id = known.member.as_ref().map(|member| member.store_id);
    match (own.cluster_id, peer.cluster_id, store_id) {
        (Some(ours), Some(theirs), _) if ours != theirs => barred(&format!(
            "node {id} belongs to cluster {theirs:032x}, this one to {ours:032x}"
        )),
        // A later directory has returned, and this node may need the peer to get the entry that says so.
        (Some(_), Some(_), Some(store_id)) if store_id != peer.store_id && !is_later(peer, store_id) => {
            barred(obstacle)
        }
        // A member that this node does not know yet is accepted, because the leader knows it.
        (Some(_), Some(_), _) => Access::Member,
        // The peer connected before it belonged to the cluster.
        (Some(_), None, Some(store_id)) if store_id == peer.store_id => Access::Member,
        (None, _, _) if known.is_founder => Access::Member,
        (Some(_), None, _) | (None, _, _) => Access::Outsider,
    }
}

#[cfg(test)]
mod tests {
    use concord_core::ids::NodeId;

    use super::*;
    use crate::consensus::message::Cause;

    const fn node(id: u64, store_id: u128, cluster_id: Option<u128>) -> PeerIdentity {
        PeerIdentity {
            node_id: NodeId::new(id),
            store_id,
            cluster_id,
        }
    }

    fn known(member: Option<u128>) -> Known {
        Known {
            own: node(1, 10, Some(7)),
            member: member.map(|store_id| Peer {
                address: "b:1".to_owned(),
                store_id,
            }),
            is_removed: false,
            hears_other_leader: false,
            forgotten: None,
            at_address: None,
            is_founder: false,
        }
    }

    /// Returns whether the peer is a member, why it is barred, and whether it may join.
    fn judged(peer: PeerIdentity, known: &Known) -> (bool, Option<Cause>, bool) {
        let admission = admit(&peer, "b:1", known);
        let cause = match &admission.access {
            Access::Barred(refusal) => Some(refusal.cause),
            Access::Member | Access::Outsider => None,
        };
        (
            admission.access == Access::Member,
            cause,
            admission.obstacle.is_none(),
        )
    }

    /// I13.
    #[test]
    fn only_the_directory_of_a_member_or_a_later_one_speaks_for_it() {
        let (member, later) = (known(Some(20)), generation::store_id(21, 1));
        assert_eq!(judged(node(2, 20, Some(7)), &member), (true, None, true));
        assert_eq!(judged(node(2, later, Some(7)), &member), (true, None, false));
        assert_eq!(judged(node(2, 21, None), &member), (false, None, false));
        assert_eq!(
            judged(node(2, 21, Some(7)), &member),
            (false, Some(Cause::OtherDirectory), false)
        );
        assert_eq!(judged(node(2, 20, Some(8)), &member).1, Some(Cause::Other));
    }

    #[test]
    fn a_removed_or_forgotten_id_does_not_join_with_a_new_directory() {
        let removed = Known {
            is_removed: true,
            ..known(None)
        };
        assert_eq!(
            judged(node(2, 20, None), &removed),
            (false, Some(Cause::Other), false)
        );
        let forgotten = Known {
            forgotten: Some(20),
            ..known(None)
        };
        let may_join = |store_id| judged(node(2, store_id, None), &forgotten).2;
        assert_eq!(
            [20, 21, generation::store_id(21, 1)].map(may_join),
            [true, false, true]
        );
    }
}
