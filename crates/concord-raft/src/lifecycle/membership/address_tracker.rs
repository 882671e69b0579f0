//! Finds the members again after their addresses have changed.
//!
//! The membership records the address of each member. A node that returns with another address asks the leader to
//! record the new one. If the leader has moved too, another member passes the address on to it. If several nodes have
//! moved at once, they may not find each other and have no leader. Each node then searches for the others:
//!
//! ```text
//!   asked      the members, at their recorded and their last reported addresses;
//!              the seeds of this node, or the members found by gossip
//!   accepted   a node that proves the cluster secret, belongs to the same cluster, and has the id and the data
//!              directory of a member (I13)
//!   used       to reach that member. Only the log changes the membership itself (I14)
//! ```
//!
//! The life cycle asks the addresses, and stops a node whose directory is a copy.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use concord_core::machine::Machine;
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};

use super::Members;
use crate::consensus::message::admin::{Acquaintance, MembershipAnswer, MembershipChange, Seat};
use crate::consensus::message::{self, Kind, Refusal};
use crate::error::MembershipError;
use crate::lifecycle::bootstrap;
use crate::lifecycle::decision::Inputs;
use crate::ports::PeerAddress;
use crate::types::Peer;

/// A node of this cluster that has answered.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Found {
    /// The address at which it answered.
    asked: String,
    /// The identity and address that it reports.
    seat: Seat,
    /// What it knows about this node.
    acquaintance: Acquaintance,
}

/// The locations of the members according to one round over all addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct AddressTracker {
    /// Members that answer at an address other than the recorded one, with that address.
    met: BTreeMap<u64, String>,
    /// Members whose data directory answers at several addresses, none of them the recorded one.
    copied: BTreeMap<u64, BTreeSet<String>>,
    /// Members that answer at no address.
    missing: BTreeSet<u64>,
}

/// Evaluates the answers from the point of view of a node that is not in `members`.
fn locate(members: &BTreeMap<u64, Peer>, found: &[Found]) -> AddressTracker {
    let mut tracker = AddressTracker::default();
    for (id, peer) in members {
        let is_it = |seat: &Seat| seat.node_id.get() == *id && seat.peer.store_id == peer.store_id;
        let answers: Vec<&Found> = found.iter().filter(|found| is_it(&found.seat)).collect();
        if answers.iter().any(|found| found.asked == peer.address) {
            continue;
        }
        // One process may answer at several addresses, but it reports only one as its own.
        let places: BTreeSet<String> = answers
            .iter()
            .map(|found| found.seat.peer.address.clone())
            .collect();
        match answers.first() {
            None => drop(tracker.missing.insert(*id)),
            Some(found) if places.len() == 1 => drop(tracker.met.insert(*id, found.asked.clone())),
            Some(_) => drop(tracker.copied.insert(*id, places)),
        }
    }
    tracker
}

impl<M: Machine> Members<M> {
    /// Returns the addresses at which members may be. Those of voters come first, so that no limit leaves them out.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let membership = self.engine.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let (first, mut last): (Vec<_>, Vec<_>) =
            membership.nodes().partition(|(id, _)| voters.contains(*id));
        last.sort_by_key(|(_, peer)| peer.is_replica());
        let [first, last] = [first, last].map(|part| part.into_iter().map(|(_, peer)| peer.address.clone()));
        first.chain(self.engine.book.hints()).chain(last).collect()
    }

    /// Uses the addresses at which a survey has found members from now on. Returns the addresses of those that know this
    /// node as a member, and the reason why the members have no leader.
    pub(crate) fn meet(&self, inputs: &Inputs) -> (Vec<String>, Option<String>) {
        let own = &inputs.own.description;
        let (mut found, mut silent) = (Vec::new(), BTreeMap::new());
        for answer in &inputs.answers {
            let why = match answer.profile.as_ref().map(|profile| &profile.description) {
                Ok(other) if other.cluster_id == own.cluster_id => {
                    found.push(Found {
                        asked: answer.address.clone(),
                        seat: other.node.clone(),
                        acquaintance: other.acquaintance.clone(),
                    });
                    continue;
                }
                Ok(other) if other.cluster_id.is_none() => "the node there has no data".to_owned(),
                Ok(_) => "the node there belongs to another cluster".to_owned(),
                Err(reason) => reason.to_string(),
            };
            silent.insert(answer.address.clone(), why);
        }
        let (own, membership) = (own.node.node_id, self.engine.membership());
        let others = membership.nodes().filter(|(id, _)| **id != own.get());
        let others: BTreeMap<u64, Peer> = others.map(|(id, peer)| (*id, peer.clone())).collect();
        let tracker = locate(&others, &found);
        let trouble = self.trouble(&others, &tracker, &silent);
        self.engine.book.meet(tracker.met);
        found.retain(|found| found.acquaintance == Acquaintance::Member && found.seat.node_id != own);
        (found.into_iter().map(|found| found.asked).collect(), trouble)
    }

    /// Returns why the members have no leader, as far as this node can see. `None` means that most of them were
    /// found.
    fn trouble(
        &self,
        others: &BTreeMap<u64, Peer>,
        tracker: &AddressTracker,
        silent: &BTreeMap<String, String>,
    ) -> Option<String> {
        let membership = self.engine.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let gone = |id: &&u64| tracker.missing.contains(*id) || tracker.copied.contains_key(*id);
        let gone: Vec<&u64> = voters.iter().filter(gone).collect();
        // A node that has just joined may not know the voters yet.
        if gone.is_empty() || gone.len() * 2 < voters.len() {
            return None;
        }
        let place = |id: &&u64| match (tracker.copied.get(*id), others.get(*id)) {
            (Some(places), _) => {
                let places: Vec<&str> = places.iter().map(String::as_str).collect();
                format!(
                    "node {id} at {}, which are copies of one data directory",
                    places.join(" and ")
                )
            }
            (None, peer) => {
                let address = peer.map_or("", |peer| peer.address.as_str());
                let why = silent.get(address).map_or("", String::as_str);
                // The reason of the transport begins with the address.
                let why = why.strip_prefix(&format!("peer {address} ")).unwrap_or(why);
                match why.strip_prefix("is ").unwrap_or(why) {
                    "" => format!("node {id} at {address}"),
                    why => format!("node {id} at {address} ({why})"),
                }
            }
        };
        let gone: Vec<String> = gone.iter().map(place).collect();
        Some(format!(
            "there is no leader: of {} voters, this node cannot reach {}. Start those that do not run. If \
             their addresses have changed, restart this node with the new addresses as its seeds",
            voters.len(),
            gone.join(", ")
        ))
    }

    /// Reports this node's address to the leader. Returns why the leader does not know the address yet, or as an
    /// error why it refuses it.
    pub(crate) async fn announce(&self, met: &[String]) -> Result<Option<String>, Refusal> {
        let seat = self.formation.seat();
        let address = seat.peer.address.clone();
        let answer = match self.announce_to_leader(met, seat.clone()).await {
            Err(MembershipError::NoLeader) => self.announce_through(met, &seat).await,
            answer => answer,
        };
        let why = match answer {
            Ok(()) => {
                tracing::info!(%address, "announced this node's new address to the members");
                return Ok(None);
            }
            Err(MembershipError::Conflict { reason }) => return Err(Refusal::for_good(reason)),
            Err(MembershipError::NoLeader) => {
                "no member that this node has found reaches a leader".to_owned()
            }
            Err(other) => other.to_string(),
        };
        Ok(Some(format!(
            "cannot announce this node's new address {address} yet: {why}"
        )))
    }

    /// Reports this node's address to all members that were found, because any of them may be the leader.
    async fn announce_to_leader(&self, met: &[String], seat: Seat) -> MembershipAnswer {
        let change = MembershipChange::Move(seat);
        let request = message::encode(Kind::Membership, &change);
        let own = self.serve(change);
        let others = join_all(met.iter().map(|address| self.send(address, request.clone())));
        let (own, others) = futures::join!(own, others);
        let answers = std::iter::once(own).chain(others);
        let most_useful = answers.min_by_key(|answer| match answer {
            Ok(()) => 0,
            Err(MembershipError::Conflict { .. }) => 1,
            Err(MembershipError::NoLeader) => 3,
            Err(_) => 2,
        });
        most_useful.unwrap_or(Err(MembershipError::NoLeader))
    }

    /// Reports this node's address through members that do not lead. The leader may have moved too, to an address that
    /// only they know. It does not search for this node while it has a majority.
    async fn announce_through(&self, met: &[String], seat: &Seat) -> MembershipAnswer {
        let asked = met
            .iter()
            .map(|address| bootstrap::announce_through(&*self.transport, address, seat.clone()));
        let mut asked: FuturesUnordered<_> = asked.collect();
        while let Some(answer) = asked.next().await {
            if answer != Err(MembershipError::NoLeader) {
                return answer;
            }
        }
        Err(MembershipError::NoLeader)
    }

    async fn send(&self, address: &str, request: Bytes) -> MembershipAnswer {
        let peer = PeerAddress {
            node_id: None,
            address: address.to_owned(),
        };
        let answer = self.forward(&peer, request).await;
        answer.unwrap_or(Err(MembershipError::NoLeader))
    }
}

#[cfg(test)]
mod tests {
    use concord_core::ids::NodeId;

    use super::*;

    fn peer(address: &str, store_id: u128) -> Peer {
        Peer {
            address: address.to_owned(),
            store_id,
        }
    }

    /// Returns a node that answers at `asked` and reports `address` as its own.
    fn found(asked: &str, id: u64, address: &str, store_id: u128) -> Found {
        Found {
            asked: asked.to_owned(),
            seat: Seat {
                node_id: NodeId::new(id),
                peer: peer(address, store_id),
            },
            acquaintance: Acquaintance::Member,
        }
    }

    fn members() -> BTreeMap<u64, Peer> {
        BTreeMap::from([(2, peer("b:1", 20)), (3, peer("c:1", 30))])
    }

    #[test]
    fn members_are_met_where_they_answer_by_id_and_directory() {
        let located = locate(
            &members(),
            &[found("b:1", 2, "b:1", 20), found("x:1", 3, "x:1", 30)],
        );
        assert_eq!(located.met, BTreeMap::from([(3, "x:1".to_owned())]));
        assert_eq!((located.copied.len(), located.missing.len()), (0, 0));
    }

    /// I13: a different directory with the id of a member is not that member.
    #[test]
    fn a_wiped_member_is_missing() {
        let located = locate(
            &members(),
            &[found("x:1", 3, "x:1", 31), found("b:1", 3, "b:1", 30)],
        );
        assert_eq!(
            located.met,
            BTreeMap::from([(3, "b:1".to_owned())]),
            "two have changed places"
        );
        assert_eq!(located.missing, BTreeSet::from([2]));
    }

    #[test]
    fn a_directory_at_two_new_addresses_is_no_member_at_either() {
        let both = [found("x:1", 3, "x:1", 30), found("y:1", 3, "y:1", 30)];
        let located = locate(&members(), &both);
        assert!(located.met.is_empty());
        assert_eq!(located.copied.get(&3).map(BTreeSet::len), Some(2));
        // The node at the recorded address is the member; the other one is the copy.
        let located = locate(
            &members(),
            &[found("x:1", 3, "x:1", 30), found("c:1", 3, "c:1", 30)],
        );
        assert_eq!((located.met.len(), located.copied.len()), (0, 0));
        // One process with two names.
        let located = locate(
            &members(),
            &[found("x:1", 3, "x:1", 30), found("10.0.0.1:1", 3, "x:1", 30)],
        );
        assert_eq!(located.met.len(), 1);
    }
}
