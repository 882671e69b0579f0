//! Finds the ids of removed members whose removal this node has not seen.
//!
//! A node records each removal when it applies it. A snapshot makes it skip entries, and with them possibly removals.
//! It therefore asks the other members after each new snapshot, and once after its start. Otherwise this node, as
//! leader, could give a removed id to a new node (I13).

use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use futures::future::join_all;

use super::Members;
use crate::lifecycle::bootstrap;

impl<M: Machine> Members<M> {
    /// Records the removed ids that other members know, except replicas. Returns whether most of them have
    /// answered.
    pub(crate) async fn learn_removed(&self) -> bool {
        let (own, membership) = (self.formation.seat(), self.engine.membership());
        let others = membership
            .nodes()
            .filter(|(id, peer)| **id != own.node_id.get() && !peer.is_replica());
        let asked = others.map(|(id, _)| {
            let (member, address) = (NodeId::new(*id), self.engine.book.get(*id));
            let own = own.clone();
            async move { bootstrap::ask_removed(&*self.transport, member, &address?.address, own).await }
        });
        let answers = join_all(asked).await;
        let answered = answers.iter().flatten().count();
        let is_member = |id: &u64| membership.membership().get_node(id).is_some();
        let removed = answers.iter().flatten().flatten().copied();
        let removed = removed.filter(|id| !is_member(id)).collect();
        if let Err(error) = self.formation.note_removed(removed).await {
            tracing::warn!(%error, "cannot record removed node ids");
            return false;
        }
        answered * 2 >= answers.len()
    }
}
