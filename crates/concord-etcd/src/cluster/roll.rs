//! Joins the membership of Raft with the records of members.

use concord_core::PolicyEdit;
use concord_kv::{Concord, Error};
use concord_raft::{MemberStatus, NodeStatus};

use super::urls::{Host, peer_address, scheme};
use crate::members::{self, Record};
use crate::node::Node;
use crate::pb::etcdserverpb as pb;

/// One member.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) record: Record,
    /// Whether the cluster has the record. Otherwise it was derived from `seat`.
    pub(crate) is_stored: bool,
    /// The node. `None`: it has not started.
    pub(crate) seat: Option<MemberStatus>,
}

impl Entry {
    /// Returns whether the member has one of these peer addresses.
    pub(crate) fn is_at(&self, addresses: &[String]) -> bool {
        let seated = self.seat.iter().map(|seat| seat.address.clone());
        let recorded = self.record.peer_urls.iter().filter_map(|url| peer_address(url));
        seated.chain(recorded).any(|own| addresses.contains(&own))
    }

    pub(crate) fn is_voter(&self) -> bool {
        self.seat.as_ref().is_some_and(|seat| seat.voter)
    }

    /// Returns whether a node has joined that nobody has added as a member.
    pub(crate) fn is_unexpected(&self) -> bool {
        !self.is_stored && !self.is_voter()
    }
}

/// All members, as far as this node knows.
#[derive(Debug)]
pub(crate) struct Roll {
    pub(crate) entries: Vec<Entry>,
    pub(crate) status: NodeStatus,
    /// The records of nodes that were removed.
    outdated: Vec<Record>,
    cluster_id: u64,
}

impl Roll {
    /// Reads the members. The caller must authorize what it shows or changes.
    pub(crate) fn of(node: &Node) -> Self {
        let cluster_id = node.cluster_id();
        // A node is a member before it writes its record. So no record of a new member looks outdated in this order.
        let mut records = node.peek(|view| members::read(view, cluster_id));
        let status = node.unauthenticated().service().node().status();
        let entries = status.members.iter().map(|seat| seated(seat, &mut records));
        let mut entries: Vec<Entry> = entries.collect();
        let (outdated, waiting): (Vec<_>, Vec<_>) =
            records.into_iter().partition(|record| record.node.is_some());
        entries.extend(waiting.into_iter().map(|record| Entry {
            record,
            is_stored: true,
            seat: None,
        }));
        entries.sort_by_key(|entry| entry.record.id);
        Self {
            entries,
            status,
            outdated,
            cluster_id,
        }
    }

    /// Returns the member with an id of etcd.
    pub(crate) fn find(&self, id: u64) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.record.id == id)
    }

    /// Returns the member with a node id.
    pub(crate) fn of_node(&self, node: u64) -> Option<&Entry> {
        let is_it = |seat: &MemberStatus| seat.node_id.get() == node;
        self.entries
            .iter()
            .find(|entry| entry.seat.as_ref().is_some_and(is_it))
    }

    /// Returns the id of etcd for a node id.
    pub(crate) fn id_of(&self, node: u64) -> u64 {
        self.of_node(node).map_or(node, |entry| entry.record.id)
    }

    /// Stores a record.
    pub(crate) async fn store(&self, concord: &Concord, record: &Record) -> Result<(), Error> {
        self.write(concord, record.edit(self.cluster_id)).await
    }

    /// Deletes a record.
    pub(crate) async fn delete(&self, concord: &Concord, record: &Record) -> Result<(), Error> {
        self.write(concord, record.removal(self.cluster_id)).await
    }

    /// Makes an edit, and deletes outdated records with it.
    async fn write(&self, concord: &Concord, edit: PolicyEdit) -> Result<(), Error> {
        let outdated = self
            .outdated
            .iter()
            .take(100)
            .map(|record| record.removal(self.cluster_id));
        let edits = outdated.chain([edit]).collect();
        concord
            .service()
            .note_beside_the_policy(edits, concord.request_timeout())
            .await
    }

    /// Returns all members as clients of etcd see them. If this node has not announced a client URL, it has the address at
    /// which the client has reached it.
    ///
    /// In etcd every member has a peer URL, and clients rely on that. A node without a peer listener therefore has its
    /// client URL there too.
    pub(crate) fn list(&self, concord: &Concord, host: Option<&Host>) -> Vec<pb::Member> {
        let certificates = concord.running().certificates().status();
        let scheme = scheme(certificates.iter().any(|found| found.listener == "peers"));
        let shown = |entry: &Entry| {
            let mut record = entry.record.clone();
            if let Some(seat) = &entry.seat {
                if record.client_urls.is_empty() {
                    let reached = host.filter(|_| seat.node_id == concord.node_id());
                    record
                        .client_urls
                        .extend(seat.client_url.clone().or_else(|| reached.map(Host::url)));
                }
                if record.peer_urls.is_empty() {
                    record.peer_urls = match seat.address.as_str() {
                        "" => record.client_urls.clone(),
                        address => vec![format!("{scheme}://{address}")],
                    };
                }
            }
            shown(record, entry.is_voter())
        };
        self.entries.iter().map(shown).collect()
    }
}

pub(super) fn shown(record: Record, is_voter: bool) -> pb::Member {
    pb::Member {
        id: record.id,
        name: record.name,
        peer_ur_ls: record.peer_urls,
        client_ur_ls: record.client_urls,
        is_learner: record.is_learner && !is_voter,
    }
}

/// Returns the entry of a node, and takes its record out of `records`: the one that names the node, or else the one that
/// waits for a node at its address.
fn seated(seat: &MemberStatus, records: &mut Vec<Record>) -> Entry {
    let node = seat.node_id.get();
    let is_here = |url: &String| peer_address(url).is_some_and(|address| address == seat.address);
    let waits = |record: &Record| record.node.is_none() && record.peer_urls.iter().any(is_here);
    let named = records.iter().position(|record| record.node == Some(node));
    let found = named.or_else(|| records.iter().position(waits));
    let derived = || Record {
        id: node,
        node: Some(node),
        name: default_name(node),
        is_learner: !seat.voter,
        ..Record::default()
    };
    Entry {
        record: found.map_or_else(derived, |at| records.remove(at)),
        is_stored: found.is_some(),
        seat: Some(seat.clone()),
    }
}

/// Returns the name of a node without the setting. Clients treat a member without a name as one that has not started.
pub(super) fn default_name(node: u64) -> String {
    format!("node-{node}")
}
