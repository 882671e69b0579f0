//! Selects the new nodes that form a cluster: the expected number of them, with the lowest peer addresses.
//!
//! All nodes that hear each other select the same ones, so more nodes than expected still form one cluster. The promises
//! of `concord-raft` keep a node from being part of two (I14).

use std::collections::BTreeSet;

use tokio::time::Instant;

use super::contacts::Heard;
use crate::limits::MULTICAST_SETTLE;

/// The new nodes that this node hears.
#[derive(Debug)]
pub(super) struct Founders {
    expect: u8,
    own: String,
    /// The peer addresses of the new nodes, including this one.
    nodes: BTreeSet<String>,
    changed_at: Instant,
    /// A new node that expects another number, and that number.
    dissent: Option<(String, u8)>,
    /// Whether a member of a cluster has ever answered. That cluster still exists while it is unreachable.
    has_heard_cluster: bool,
}

impl Founders {
    pub(super) fn new(expect: u8, own: String, now: Instant) -> Self {
        Self {
            expect,
            nodes: BTreeSet::from([own.clone()]),
            own,
            changed_at: now,
            dissent: None,
            has_heard_cluster: false,
        }
    }

    /// Returns the configured number of first members.
    pub(super) const fn expect(&self) -> u8 {
        self.expect
    }

    /// Takes note of all nodes that have answered recently.
    pub(super) fn observe<'a>(&mut self, heard: impl Iterator<Item = &'a Heard>, now: Instant) {
        let mut nodes = BTreeSet::from([self.own.clone()]);
        let mut others = BTreeSet::new();
        for heard in heard {
            if heard.node.cluster_id.is_some() {
                self.has_heard_cluster = true;
            } else if heard.expect == self.expect {
                nodes.insert(heard.peer_address.clone());
            } else if heard.expect != 0 {
                others.insert((heard.peer_address.clone(), heard.expect));
            }
        }
        self.dissent = others.pop_first();
        if nodes != self.nodes {
            (self.nodes, self.changed_at) = (nodes, now);
        }
    }

    /// Returns the number of first members, unless this node must not form a cluster.
    pub(super) fn expected(&self) -> Option<usize> {
        (!self.has_heard_cluster && self.dissent.is_none()).then_some(self.expect.into())
    }

    /// Returns the first members in sorted order, or what this node waits for.
    pub(super) fn select(&self, now: Instant) -> Result<Vec<String>, String> {
        let (found, expect) = (self.nodes.len(), usize::from(self.expect));
        if self.has_heard_cluster {
            return Err(
                "the cluster that this node has heard no longer answers; restart this node to form a new one"
                    .to_owned(),
            );
        }
        if let Some((address, other)) = &self.dissent {
            return Err(format!(
                "the node at {address} expects {other} first members, and this one {expect}: give all the same peers.expect"
            ));
        }
        if found < expect {
            return Err(format!(
                "multicast has found {found} of {expect} first members: start the others with the same cluster secret, \
                 and check that their network carries multicast and UDP"
            ));
        }
        if now.duration_since(self.changed_at) < MULTICAST_SETTLE {
            return Err(
                "enough new nodes are found; they form a cluster when no further node appears".to_owned(),
            );
        }
        Ok(self.nodes.iter().take(expect).cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use concord_core::ids::NodeId;
    use concord_raft::ports::PeerIdentity;

    use super::*;

    fn node(address: &str, expect: u8, cluster_id: Option<u128>) -> Heard {
        Heard {
            at: Instant::now(),
            node: PeerIdentity {
                cluster_id,
                node_id: NodeId::new(7),
                store_id: 7,
            },
            peer_address: address.to_owned(),
            expect,
        }
    }

    #[test]
    fn the_lowest_addresses_are_selected_once_no_further_node_appears() {
        let start = Instant::now();
        let mut founders = Founders::new(3, "d".to_owned(), start);
        let nodes = [
            node("c", 3, None),
            node("a", 0, None),
            node("e", 3, None),
            node("b", 3, None),
        ];
        founders.observe(nodes.iter().take(2), start);
        let later = start + MULTICAST_SETTLE;
        assert!(founders.select(later).unwrap_err().contains("2 of 3"));
        founders.observe(nodes.iter(), later);
        assert!(founders.select(later).is_err());
        assert_eq!(
            founders.select(later + MULTICAST_SETTLE).unwrap(),
            ["b", "c", "d"]
        );
    }

    #[test]
    fn nodes_that_expect_different_numbers_form_no_cluster() {
        let start = Instant::now();
        let mut founders = Founders::new(1, "a".to_owned(), start);
        founders.observe([node("b", 3, None)].iter(), start);
        let waits = founders.select(start + MULTICAST_SETTLE).unwrap_err();
        assert!(waits.contains("b expects 3"), "{waits}");
        assert_eq!(founders.expected(), None);
    }

    #[test]
    fn a_node_that_has_heard_a_cluster_never_forms_another_one() {
        let start = Instant::now();
        let mut founders = Founders::new(1, "a".to_owned(), start);
        founders.observe([node("b", 1, Some(9))].iter(), start);
        founders.observe([].iter(), start);
        assert!(founders.select(start + MULTICAST_SETTLE).is_err());
        assert_eq!(founders.expected(), None);
    }
}
