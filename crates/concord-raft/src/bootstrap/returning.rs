//! Returns to a cluster in place of a directory that is damaged, outdated or lost. See [`crate::repair`].

use concord_core::machine::Machine;

use super::{Formation, Joining, Setback, WIPED, describe};
use crate::generation;
use crate::identity::{self};
use crate::message::admin::{Acquaintance, Description, Joined, Return, Seat};
use crate::message::{self, Kind, UNKNOWN_KIND};

impl<M: Machine> Formation<M> {
    /// Handles a refusal. If the reason is that the cluster knows this node's id with another directory, the node begins to
    /// return in its place.
    pub(super) async fn after_refusal(&self, reason: String) -> Setback {
        let may_return = self.directory().is_some_and(|directory| directory.may_return());
        if !may_return || !reason.contains(WIPED) || self.promises.held().is_some() {
            return Setback::Refused(reason);
        }
        for address in self.other_addresses() {
            let Ok(found) = describe(&*self.transport, &address, self.seat()).await else {
                continue;
            };
            let Some((cluster_id, member)) = self.place_in(&found) else {
                continue;
            };
            if super::is_running(&*self.transport, member.node_id, &member.peer, self.seat()).await {
                break;
            }
            return match self.follow(cluster_id, member).await {
                Ok(()) => Setback::Wait("this node has lost its data, and returns to its cluster".to_owned()),
                Err(setback) => setback,
            };
        }
        Setback::Wait(reason)
    }

    /// Asks the nodes at all known addresses, one after the other, until a member of the cluster takes this node back.
    pub(super) async fn try_return(&self, cluster_id: u128) -> Result<(), Setback> {
        let (mut of_member, mut of_other) = (None, None);
        for address in self.other_addresses() {
            let reason = match describe(&*self.transport, &address, self.seat()).await {
                Ok(found) => match found.cluster_id {
                    Some(theirs) if identity::may_join(Some(cluster_id), theirs) => {
                        match self.return_through(&address, &found).await {
                            Ok(()) => return Ok(()),
                            Err(setback) => of_member = of_member.or(Some(setback)),
                        }
                        continue;
                    }
                    Some(theirs) => format!("{address} belongs to cluster {theirs:032x}"),
                    None => format!("{address} belongs to no cluster"),
                },
                Err(reason) => reason,
            };
            of_other = of_other.or(Some(Setback::Wait(reason)));
        }
        Err(match of_member.or(of_other) {
            Some(Setback::Refused(reason)) => Setback::Refused(reason),
            Some(Setback::Wait(reason)) => Setback::Wait(format!(
                "this node has lost its data, and its cluster cannot take it back yet: {reason}"
            )),
            None => Setback::Wait(
                "this node has lost its data, and its settings name no other member of its cluster"
                    .to_owned(),
            ),
        })
    }

    async fn return_through(&self, address: &str, found: &Description) -> Result<(), Setback> {
        if let Some((cluster_id, member)) = self.place_in(found) {
            self.follow(cluster_id, member).await?;
        }
        let through = Some(found.node.node_id);
        let Some(comeback) = self.stored().and_then(|stored| stored.comeback) else {
            // The damage has left no trace of the node id, so the node has a new one.
            return self.try_join(address, through).await;
        };
        self.engine.wait_for_seat();
        let _joining = Joining::begin(&self.joining);
        let request = Return {
            seat: self.seat(),
            has_predecessor: comeback.has_predecessor,
        };
        let request = message::encode(Kind::Return, &request);
        match self.ask::<Joined>(address, through, request).await {
            Ok(joined) => self.accept(joined).await,
            Err(Setback::Refused(reason)) if reason.contains(UNKNOWN_KIND) => Err(Setback::Wait(format!(
                "node {} has a release before 0.3.0. Upgrade it",
                found.node.node_id
            ))),
            Err(setback) => Err(setback),
        }
    }

    /// Returns the cluster of a node and its member that has this node's id, but another directory.
    fn place_in<'a>(&self, found: &'a Description) -> Option<(u128, &'a Seat)> {
        match &found.acquaintance {
            Acquaintance::Replaced(member) if member.node_id == self.engine.node_id => {
                Some((found.cluster_id?, member))
            }
            Acquaintance::Replaced(_)
            | Acquaintance::Unknown
            | Acquaintance::Member
            | Acquaintance::Removed => None,
        }
    }

    /// Gives this node a later generation than the member has, durably. From then on it forms no cluster (I14).
    async fn follow(&self, cluster_id: u128, member: &Seat) -> Result<(), Setback> {
        let next = generation::after(member.peer.store_id);
        if generation::of(self.identity().store_id) >= next {
            return Ok(());
        }
        let directory = self
            .directory()
            .ok_or_else(|| Setback::Wait("the node is shutting down".to_owned()))?;
        let begun = self
            .blocking
            .run(move || directory.begin_return(cluster_id, next));
        begun.await.map_err(|error| Setback::Wait(error.to_string()))
    }

    /// Returns the addresses from the settings, and those of the members that the lost directory knew.
    fn other_addresses(&self) -> Vec<String> {
        let comeback = self.stored().and_then(|stored| stored.comeback);
        let mut addresses = self.contacts();
        for address in comeback.map(|comeback| comeback.addresses).unwrap_or_default() {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses.retain(|address| Some(address.as_str()) != self.address());
        addresses
    }
}
