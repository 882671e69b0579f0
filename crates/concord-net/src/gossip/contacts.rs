//! The contacts of a node: a bounded table by address. Not here: packets (`exchange`).
//!
//! An address enters the table as a seed, because it sent a question with a valid cookie, or because a contact
//! reported it. The node then asks this address, and no more. It knows only those facts about a node that the node
//! itself has answered from there.

use std::collections::HashMap;
use std::net::SocketAddr;

use concord_raft::ports::{PeerIdentity, Suggestion};
use tokio::time::Instant;

use super::packet::{Cookie, Question};
use crate::limits::{
    GOSSIP_ASKED_MIN, GOSSIP_CONTACTS_MAX, GOSSIP_CONTACTS_TOLD_MAX, GOSSIP_HEARD_FOR, GOSSIP_INTERVAL,
    GOSSIP_UNANSWERED_MAX,
};

/// The number of rounds in which each contact is asked once.
const ROUNDS_FOR_ALL: usize = 10;

/// The table of contacts.
#[derive(Debug, Default)]
pub(super) struct Contacts {
    by_address: HashMap<SocketAddr, Contact>,
}

#[derive(Debug, Default)]
struct Contact {
    /// The cookie that it gave to this node.
    cookie: Cookie,
    /// The question to it that is still open.
    question: Option<Question>,
    asked_at: Option<Instant>,
    /// Questions since its last answer.
    unanswered: u32,
    /// Whether it was already asked a second time in this turn, because it required another cookie.
    is_asked_again: bool,
    heard: Option<Heard>,
}

/// The facts that a contact has stated about itself.
#[derive(Debug)]
pub(super) struct Heard {
    pub(super) at: Instant,
    pub(super) node: PeerIdentity,
    pub(super) peer_address: String,
    /// The number of first members with which it would form a cluster, or 0.
    pub(super) expect: u8,
}

/// The next step after a challenge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Challenged {
    /// Drop it: it answers no open question.
    Unasked,
    /// Send the cookie with the next question to the contact.
    Later,
    /// Ask the contact again now.
    Again(SocketAddr),
}

impl Contact {
    fn heard_lately(&self, now: Instant) -> Option<&Heard> {
        self.heard
            .as_ref()
            .filter(|heard| now.duration_since(heard.at) < GOSSIP_HEARD_FOR)
    }

    fn is_dead(&self, now: Instant) -> bool {
        self.unanswered >= GOSSIP_UNANSWERED_MAX && self.heard_lately(now).is_none()
    }
}

impl Contacts {
    /// Adds an address if there is room, or if it can replace a contact that does not answer. Ignores unspecified and
    /// multicast addresses, and port 0. Returns whether the address was added.
    pub(super) fn meet(&mut self, address: SocketAddr, now: Instant) -> bool {
        let (ip, is_known) = (address.ip(), self.by_address.contains_key(&address));
        if is_known || ip.is_unspecified() || ip.is_multicast() || address.port() == 0 {
            return false;
        }
        if self.by_address.len() >= GOSSIP_CONTACTS_MAX {
            let silent = self
                .by_address
                .iter()
                .filter(|(_, contact)| contact.unanswered > 0 && contact.heard_lately(now).is_none())
                .max_by_key(|(_, contact)| contact.unanswered)
                .map(|(address, _)| *address);
            let Some(silent) = silent else { return false };
            self.by_address.remove(&silent);
        }
        self.by_address.insert(address, Contact::default());
        true
    }

    /// Returns the contacts to ask in this round: those that were not asked for the longest time, except those whose
    /// answer may be on its way. Forgets contacts that no longer answer.
    pub(super) fn due(&mut self, now: Instant) -> Vec<SocketAddr> {
        self.by_address.retain(|_, contact| !contact.is_dead(now));
        let is_old = |at: Instant| now.duration_since(at) >= GOSSIP_INTERVAL / 2;
        let mut due: Vec<_> = self
            .by_address
            .iter()
            .filter(|(_, contact)| contact.asked_at.is_none_or(is_old))
            .map(|(address, contact)| (contact.asked_at, *address))
            .collect();
        due.sort_unstable();
        due.truncate(GOSSIP_ASKED_MIN.max(self.by_address.len().div_ceil(ROUNDS_FOR_ALL)));
        let due: Vec<_> = due.into_iter().map(|(_, address)| address).collect();
        for address in &due {
            if let Some(contact) = self.by_address.get_mut(address) {
                contact.is_asked_again = false;
            }
        }
        due
    }

    /// Opens a question to a contact, in place of an older one. Returns the cookie to send.
    pub(super) fn ask(&mut self, address: SocketAddr, question: Question, now: Instant) -> Option<Cookie> {
        let contact = self.by_address.get_mut(&address)?;
        contact.question = Some(question);
        contact.asked_at = Some(now);
        contact.unanswered = contact.unanswered.saturating_add(1);
        Some(contact.cookie)
    }

    /// Closes a question, and returns the contact that was asked.
    fn close(&mut self, question: &Question) -> Option<(SocketAddr, &mut Contact)> {
        let (address, contact) = self
            .by_address
            .iter_mut()
            .find(|(_, contact)| contact.question.as_ref() == Some(question))?;
        contact.question = None;
        Some((*address, contact))
    }

    /// Stores the cookie of a challenge, and returns what to do next.
    pub(super) fn challenged(&mut self, question: &Question, cookie: Cookie) -> Challenged {
        let Some((address, contact)) = self.close(question) else {
            return Challenged::Unasked;
        };
        contact.cookie = cookie;
        // Without this limit, two nodes whose addresses change on the way would challenge each other forever.
        if std::mem::replace(&mut contact.is_asked_again, true) {
            return Challenged::Later;
        }
        Challenged::Again(address)
    }

    /// Records an answer. Returns whether it belongs to an open question.
    pub(super) fn answered(&mut self, question: &Question, heard: Heard) -> bool {
        let Some((_, contact)) = self.close(question) else {
            return false;
        };
        contact.unanswered = 0;
        contact.heard = Some(heard);
        true
    }

    /// Returns the contacts to report to `asker`, which asks from this address: other nodes that have answered
    /// recently and do not belong to another cluster, latest first.
    pub(super) fn contacts_for(
        &self,
        asker: &PeerIdentity,
        from: SocketAddr,
        now: Instant,
    ) -> Vec<SocketAddr> {
        let is_fit = |node: &PeerIdentity| match (node.cluster_id, asker.cluster_id) {
            (Some(one), Some(other)) => one == other,
            (None, _) | (_, None) => true,
        };
        let heard = self
            .heard_lately(now)
            .filter(|(address, heard)| *address != from && is_fit(&heard.node));
        heard
            .map(|(address, _)| address)
            .take(GOSSIP_CONTACTS_TOLD_MAX)
            .collect()
    }

    /// Returns the members of clusters among the contacts that have answered recently, latest first.
    pub(super) fn members(&self, now: Instant) -> Vec<Suggestion> {
        let member = |heard: &Heard| {
            let cluster_id = heard.node.cluster_id?;
            (!heard.peer_address.is_empty()).then(|| Suggestion {
                cluster_id,
                node_id: heard.node.node_id,
                address: heard.peer_address.clone(),
            })
        };
        let mut members: Vec<Suggestion> = Vec::new();
        for found in self.heard_lately(now).filter_map(|(_, heard)| member(heard)) {
            // A node may be reachable at several addresses.
            if !members.contains(&found) {
                members.push(found);
            }
        }
        members
    }

    /// Returns how many contacts have answered recently.
    pub(super) fn count_heard(&self, now: Instant) -> usize {
        self.heard_lately(now).count()
    }

    /// Returns the contacts that have answered recently, latest first.
    pub(super) fn heard_lately(&self, now: Instant) -> impl Iterator<Item = (SocketAddr, &Heard)> {
        let heard = self
            .by_address
            .iter()
            .filter_map(move |(address, contact)| Some((*address, contact.heard_lately(now)?)));
        let mut heard: Vec<_> = heard.collect();
        heard.sort_unstable_by_key(|(address, heard)| (std::cmp::Reverse(heard.at), *address));
        heard.into_iter()
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.by_address.len()
    }
}
