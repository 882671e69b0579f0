//! The addresses of members: those in the membership, and newer ones at which members were found.
//!
//! If a member returns at another address, the leader records it in the membership. Until then, and while there is no
//! leader because several members have moved, the node uses the addresses at which it found them
//! (`membership/address_tracker.rs`). These addresses only decide where to connect; each connection still proves which
//! node answers.

use std::collections::BTreeMap;

use parking_lot::RwLock;

use crate::types::Peer;

/// The addresses of members by node id.
#[derive(Debug, Default)]
pub(crate) struct AddressBook(RwLock<Entries>);

#[derive(Debug, Default)]
struct Entries {
    /// The members of the effective membership, which the engine updates.
    recorded: BTreeMap<u64, Peer>,
    /// Members that were found at an address other than the recorded one.
    met: BTreeMap<u64, String>,
    /// Other addresses that members have reported, not tried yet.
    hinted: BTreeMap<u64, String>,
    /// Members that answer only at the address that an operator has stored for them.
    redirected: BTreeMap<u64, String>,
    /// All addresses that an operator has stored, also for nodes that have not joined yet.
    expected: Vec<String>,
    /// For each member with a new directory: its store id, and the term in which this node must not replicate to it.
    suspended: BTreeMap<u64, (u128, u64)>,
}

impl AddressBook {
    /// Updates the recorded members. A changed entry replaces other knowledge about that member.
    pub(crate) fn replace(&self, peers: BTreeMap<u64, Peer>) {
        let mut entries = self.0.write();
        let Entries {
            recorded,
            met,
            hinted,
            redirected,
            expected: _,
            suspended,
        } = &mut *entries;
        suspended.retain(|id, _| peers.contains_key(id));
        let is_as_before = |id: &u64| recorded.contains_key(id) && recorded.get(id) == peers.get(id);
        met.retain(|id, _| is_as_before(id));
        hinted.retain(|id, _| is_as_before(id));
        redirected.retain(|id, _| is_as_before(id));
        *recorded = peers;
    }

    /// I13: stops replication to the new directory of a member for the rest of a term. openraft keeps what the lost directory
    /// has acknowledged, and the new one would take itself for an older copy.
    pub(crate) fn suspend(&self, id: u64, store_id: u128, term: u64) {
        self.0.write().suspended.insert(id, (store_id, term));
    }

    /// Returns whether the leader of this term must send nothing to a directory.
    pub(crate) fn is_suspended(&self, id: u64, store_id: u128, term: u64) -> bool {
        self.0.read().suspended.get(&id) == Some(&(store_id, term))
    }

    /// Returns the term in which this node has last given a member a new directory.
    pub(crate) fn suspended_in(&self, id: u64) -> Option<u64> {
        self.0.read().suspended.get(&id).map(|(_, term)| *term)
    }

    /// Returns a member with the address at which it can be reached.
    pub(crate) fn get(&self, id: u64) -> Option<Peer> {
        let entries = self.0.read();
        let mut peer = entries.recorded.get(&id)?.clone();
        if let Some(address) = entries.met.get(&id).or_else(|| entries.redirected.get(&id)) {
            peer.address.clone_from(address);
        }
        Some(peer)
    }

    /// Records the members that were found at an address other than the recorded one.
    pub(crate) fn meet(&self, met: BTreeMap<u64, String>) {
        let mut entries = self.0.write();
        let recorded = &entries.recorded;
        let of_members = met.into_iter().filter(|(id, _)| recorded.contains_key(id));
        let of_members = of_members.collect();
        entries.met = of_members;
    }

    /// Records an address that a member has reported. It is tried when no leader can be found.
    pub(crate) fn hint(&self, id: u64, store_id: u128, address: &str) {
        let mut entries = self.0.write();
        let is_elsewhere = |peer: &Peer| peer.store_id == store_id && peer.address != address;
        if !address.is_empty() && entries.recorded.get(&id).is_some_and(is_elsewhere) {
            entries.hinted.insert(id, address.to_owned());
        }
    }

    /// Returns the addresses that members have reported, and the stored ones at which members answer.
    pub(crate) fn hints(&self) -> Vec<String> {
        let entries = self.0.read();
        entries
            .hinted
            .values()
            .chain(entries.redirected.values())
            .cloned()
            .collect()
    }

    /// Replaces the members that answer only at the address that an operator has stored for them.
    pub(crate) fn redirect(&self, found: BTreeMap<u64, String>) {
        self.0.write().redirected = found;
    }

    /// Replaces the addresses that an operator has stored.
    pub(crate) fn expect(&self, addresses: Vec<String>) {
        self.0.write().expected = addresses;
    }

    /// Returns the addresses that an operator has stored.
    pub(crate) fn expected(&self) -> Vec<String> {
        self.0.read().expected.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peers(addresses: &[&str]) -> BTreeMap<u64, Peer> {
        let peer = |(id, address): (u64, &&str)| {
            let store_id = u128::from(id);
            let address = (*address).to_owned();
            (id, Peer { address, store_id })
        };
        (1..).zip(addresses).map(peer).collect()
    }

    fn address(book: &AddressBook, id: u64) -> Option<String> {
        book.get(id).map(|peer| peer.address)
    }

    #[test]
    fn a_member_is_where_it_was_met_until_the_membership_says_more() {
        let book = AddressBook::default();
        book.replace(peers(&["a:1", "b:1"]));
        book.meet(BTreeMap::from([(2, "c:1".to_owned()), (9, "d:1".to_owned())]));
        assert_eq!(address(&book, 2).as_deref(), Some("c:1"));
        assert_eq!(address(&book, 9), None, "it is no member");
        book.replace(peers(&["x:1", "b:1"]));
        assert_eq!(address(&book, 2).as_deref(), Some("c:1"), "nothing new of it");
        book.replace(peers(&["x:1", "e:1"]));
        assert_eq!(address(&book, 2).as_deref(), Some("e:1"));
    }

    #[test]
    fn a_stored_address_applies_until_it_is_withdrawn_or_the_member_has_moved() {
        let book = AddressBook::default();
        book.replace(peers(&["a:1", "b:1"]));
        book.redirect(BTreeMap::from([(1, "x:1".to_owned()), (2, "y:1".to_owned())]));
        book.meet(BTreeMap::new());
        assert_eq!(address(&book, 1).as_deref(), Some("x:1"));
        book.replace(peers(&["c:1", "b:1"]));
        assert_eq!(address(&book, 1).as_deref(), Some("c:1"));
        assert_eq!(book.hints(), ["y:1"]);
        book.redirect(BTreeMap::new());
        assert_eq!(address(&book, 2).as_deref(), Some("b:1"));
    }

    #[test]
    fn only_the_directory_of_a_member_hints_at_another_address() {
        let book = AddressBook::default();
        book.replace(peers(&["a:1", "b:1"]));
        book.hint(1, 1, "a:1");
        book.hint(2, 7, "c:1");
        book.hint(3, 3, "d:1");
        assert!(book.hints().is_empty());
        book.hint(2, 2, "c:1");
        assert_eq!(book.hints(), ["c:1"]);
        assert_eq!(address(&book, 2).as_deref(), Some("b:1"), "nobody has tried it");
    }
}
