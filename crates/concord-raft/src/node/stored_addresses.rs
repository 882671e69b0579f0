//! The peer addresses that an operator has stored beside the membership, as etcd's tools do (ADR 75).
//!
//! They only decide where to connect. The membership changes when the member itself announces its new address.

use std::collections::BTreeMap;

use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use futures::FutureExt as _;
use futures::future::join_all;

use super::Node;
use crate::lifecycle::bootstrap;
use crate::types::Peer;

impl<M: Machine> Node<M> {
    /// Sets the addresses that [`Inbound::peer_addresses`](crate::ports::Inbound::peer_addresses) returns besides those
    /// of the members and the seeds.
    pub fn expect_peers(&self, addresses: Vec<String>) {
        self.inner.engine.book.expect(addresses);
    }

    /// Looks for members at the addresses that an operator has stored for them. If a member answers there, and not at the
    /// address in the membership, this node connects there until the next call.
    ///
    /// Returns whether this node itself answers at its stored address, and not at the one that it announces.
    pub async fn find_members(&self, stored: BTreeMap<NodeId, String>) -> bool {
        let found = stored.into_iter().map(|(id, address)| async move {
            let has_moved = self.is_only_at(id, &address).boxed().await;
            has_moved.then_some((id.get(), address))
        });
        let found = join_all(found.collect::<Vec<_>>()).await;
        let mut found: BTreeMap<u64, String> = found.into_iter().flatten().collect();
        let engine = &self.inner.engine;
        let has_moved = found.remove(&engine.node_id.get()).is_some();
        engine.book.redirect(found);
        has_moved
    }

    /// Returns whether the directory of a member answers at `address`, and not at its known one.
    async fn is_only_at(&self, id: NodeId, address: &str) -> bool {
        let (own, membership) = (self.inner.formation.seat(), self.inner.engine.membership());
        let known = match id == own.node_id {
            true => Some(&own.peer),
            false => membership.membership().get_node(&id.get()),
        };
        let Some(known) = known.filter(|known| known.address != address) else {
            return false;
        };
        let there = Peer {
            address: address.to_owned(),
            store_id: known.store_id,
        };
        let transport = &**self.inner.members.transport();
        // I13: while the directory answers at its known address, one at another address may be a copy.
        !bootstrap::is_running(transport, id, known, own.clone()).await
            && bootstrap::is_running(transport, id, &there, own.clone()).await
    }
}
