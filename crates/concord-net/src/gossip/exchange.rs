//! The gossip protocol of one node, without a socket and without a clock of its own.
//!
//! ```text
//!   asks            is asked
//!    │ ask, cookie 0   │
//!    │ ──────────────▶ │  the source address may be false
//!    │ ◀── challenge   │  a cookie that is valid for that address
//!    │ ask, cookie ──▶ │  the asked node now asks the sender too
//!    │ ◀──────── tell  │  identity, cluster, peer address, recent contacts
//! ```
//!
//! With multicast, a node also asks the group. It adds each node that sends a challenge for this question to its contacts.
//!
//! A node accepts only answers to its own open questions, and only the facts that the sender states about itself. It
//! asks the contacts that others report before it relies on them. No clocks are compared.

use std::net::SocketAddr;

use concord_raft::ports::{PeerIdentity, Suggestion};
use tokio::time::Instant;

use super::contacts::{Challenged, Contacts, Heard};
use super::cookies::Cookies;
use super::founders::Founders;
use super::multicast::Multicast;
use super::packet::{Body, Cookie, Datagram, Packet, Question};
use super::stats::DropReason;
use crate::dialer::IdentitySource;
use crate::limits::MULTICAST_MEMBER_INTERVAL;
use crate::proof::ClusterSecret;

/// A packet and its destination.
pub(super) type Outgoing = (SocketAddr, Datagram);

/// The gossip state of one node.
pub(super) struct Exchange {
    identity: IdentitySource,
    secret: ClusterSecret,
    /// The peer address of this node.
    pub(super) peer_address: String,
    contacts: Contacts,
    cookies: Cookies,
    group: Option<Group>,
}

/// The state of a node that uses multicast.
struct Group {
    address: SocketAddr,
    /// The last question to the group, and its time.
    asked: Option<(Question, Instant)>,
    founders: Founders,
}

impl std::fmt::Debug for Exchange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Exchange")
            .field("identity", &(self.identity)())
            .field("contacts", &self.contacts)
            .finish_non_exhaustive()
    }
}

impl Exchange {
    pub(super) fn new(
        identity: IdentitySource,
        secret: ClusterSecret,
        peer_address: String,
        now: Instant,
    ) -> Result<Self, getrandom::Error> {
        Ok(Self {
            identity,
            secret,
            peer_address,
            contacts: Contacts::default(),
            cookies: Cookies::new(now)?,
            group: None,
        })
    }

    /// Makes the node ask a multicast group too.
    pub(super) fn use_multicast(&mut self, multicast: Multicast, now: Instant) {
        self.group = Some(Group {
            address: multicast.group.into(),
            asked: None,
            founders: Founders::new(multicast.expect, self.peer_address.clone(), now),
        });
    }

    /// Returns which new nodes would form a cluster, if the node uses multicast.
    pub(super) fn founders(&mut self, now: Instant) -> Option<&Founders> {
        let founders = &mut self.group.as_mut()?.founders;
        founders.observe(self.contacts.heard_lately(now).map(|(_, heard)| heard), now);
        Some(founders)
    }

    /// Adds addresses at which other nodes may gossip.
    pub(super) fn meet(&mut self, addresses: impl IntoIterator<Item = SocketAddr>, now: Instant) {
        for address in addresses {
            self.contacts.meet(canonical(address), now);
        }
    }

    /// Returns the questions of one round.
    pub(super) fn round(&mut self, now: Instant) -> Vec<Outgoing> {
        self.cookies.renew(now);
        let due = self.contacts.due(now);
        let mut questions: Vec<_> = self.ask_group(now).into_iter().collect();
        questions.extend(due.into_iter().filter_map(|address| self.ask(address, now)));
        questions
    }

    fn ask_group(&mut self, now: Instant) -> Option<Outgoing> {
        let group = self.group.as_mut()?;
        let is_member = (self.identity)().cluster_id.is_some();
        let is_recent = |(_, at): (Question, Instant)| now.duration_since(at) < MULTICAST_MEMBER_INTERVAL;
        if is_member && group.asked.is_some_and(is_recent) {
            return None;
        }
        let question = new_question()?;
        group.asked = Some((question, now));
        let (address, cookie) = (group.address, Cookie::default());
        Some((address, self.packet(question, Body::Ask { cookie })))
    }

    /// Handles an answer to the question to the group. A new contact is asked at once.
    fn found_in_group(&mut self, from: SocketAddr, now: Instant) -> Option<Outgoing> {
        self.contacts.meet(from, now).then(|| self.ask(from, now))?
    }

    fn is_question_to_group(&self, question: &Question) -> bool {
        let asked = self.group.as_ref().and_then(|group| group.asked);
        asked.is_some_and(|(asked, _)| asked == *question)
    }

    /// Handles a packet from any sender, and returns the reply if there is one.
    pub(super) fn handle(
        &mut self,
        from: SocketAddr,
        bytes: &[u8],
        now: Instant,
    ) -> Result<Option<Outgoing>, DropReason> {
        let from = canonical(from);
        let packet = Packet::decode(bytes, &self.secret)?;
        let own = (self.identity)();
        if is_same_node(&packet.sender, &own) {
            // The node has asked itself: all nodes may have the same list of seeds.
            return Ok(None);
        }
        if let (Some(one), Some(other)) = (packet.sender.cluster_id, own.cluster_id)
            && one != other
        {
            return Err(DropReason::Cluster);
        }
        match packet.body {
            Body::Ask { cookie } => {
                let body = if self.cookies.accepts(&cookie, from) {
                    self.contacts.meet(from, now);
                    Body::Tell {
                        peer_address: self.peer_address.clone(),
                        contacts: self.contacts.contacts_for(&packet.sender, from, now),
                        expect: self.group.as_ref().map_or(0, |group| group.founders.expect()),
                    }
                } else {
                    Body::Challenge {
                        cookie: self.cookies.give(from),
                    }
                };
                Ok(Some((from, self.packet(packet.question, body))))
            }
            Body::Challenge { .. } if self.is_question_to_group(&packet.question) => {
                Ok(self.found_in_group(from, now))
            }
            Body::Challenge { cookie } => match self.contacts.challenged(&packet.question, cookie) {
                Challenged::Unasked => Err(DropReason::Unasked),
                Challenged::Later => Ok(None),
                Challenged::Again(address) => Ok(self.ask(address, now)),
            },
            Body::Tell {
                peer_address,
                contacts,
                expect,
            } => {
                let heard = Heard {
                    at: now,
                    node: packet.sender,
                    peer_address,
                    expect,
                };
                if !self.contacts.answered(&packet.question, heard) {
                    return Err(DropReason::Unasked);
                }
                self.meet(contacts, now);
                Ok(None)
            }
        }
    }

    /// Returns the members that have answered recently.
    pub(super) fn members(&self, now: Instant) -> Vec<Suggestion> {
        self.contacts.members(now)
    }

    /// Returns how many nodes have answered recently.
    pub(super) fn count_heard(&self, now: Instant) -> usize {
        self.contacts.count_heard(now)
    }

    fn ask(&mut self, address: SocketAddr, now: Instant) -> Option<Outgoing> {
        let question = new_question()?;
        let cookie = self.contacts.ask(address, question, now)?;
        Some((address, self.packet(question, Body::Ask { cookie })))
    }

    fn packet(&self, question: Question, body: Body) -> Datagram {
        let packet = Packet {
            sender: (self.identity)(),
            question,
            body,
        };
        packet.encode(&self.secret)
    }

    #[cfg(test)]
    pub(super) fn count_contacts(&self) -> usize {
        self.contacts.len()
    }
}

/// Creates a question. Without random bytes there is none, because others could guess it.
fn new_question() -> Option<Question> {
    let mut question = Question::default();
    getrandom::fill(&mut question).ok()?;
    Some(question)
}

fn is_same_node(one: &PeerIdentity, other: &PeerIdentity) -> bool {
    (one.node_id, one.store_id) == (other.node_id, other.store_id)
}

/// Converts an IPv4-mapped address, which an IPv6 socket reports, to its IPv4 address.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
mod tests;
