//! Recognises the directory of a member that the leader has forgotten (ADR 64).
//!
//! The member joins again with its id, its directory and its process. To Raft it is a learner that has missed some entries.

use concord_core::machine::Machine;

use crate::consensus::engine::Engine;
use crate::consensus::message::admin::Seat;
use crate::consensus::types::Peer;
use crate::lifecycle::generation;

/// Returns the forgotten member that had the id of this node with another directory.
// I13: a member that is behind may still count that id as a voter. So the node must return in a later generation, which
// answers no message for the lost directory.
pub(crate) fn forgotten_instead_of<M: Machine>(engine: &Engine<M>, node: &Seat) -> Option<Seat> {
    let store_id = engine.record()?.get(node.node_id.get())?.store_id;
    let is_later = generation::of(node.peer.store_id) > generation::of(store_id);
    (store_id != node.peer.store_id && !is_later).then(|| Seat {
        node_id: node.node_id,
        peer: Peer {
            address: node.peer.address.clone(),
            store_id,
        },
    })
}
