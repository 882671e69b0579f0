//! The members as the tools of etcd see them: ids, names and URLs.
//!
//! Each member has a replicated record beside the policy. To the state machine it is opaque, so releases that do not know
//! it keep it. Its key is `Em`, the id of the cluster and the id of the member, each as 8 bytes in big-endian order.
//! Records that a restore brings from another cluster therefore do not count. Its value is a message of Protocol Buffers.
//!
//! The records only describe. The membership of Raft alone decides who belongs to the cluster and who votes.

use concord_core::PolicyEdit;
use concord_core::view::ReadView;
use prost::Message as _;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use sha2::{Digest as _, Sha256};

/// The most records that are read. `member add` keeps their number far below this.
const RECORDS_MAX: usize = 4_096;

/// What the cluster remembers of a member, also while the member is silent or has never started.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Record {
    /// The id for the tools of etcd. It is the node id, unless the member was added before its node started.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The node id. `None`: the member has not started.
    #[prost(uint64, optional, tag = "2")]
    pub node: Option<u64>,
    /// The name. Empty until the member has started.
    #[prost(string, tag = "3")]
    pub name: String,
    /// The URLs for other members.
    #[prost(string, repeated, tag = "4")]
    pub peer_urls: Vec<String>,
    /// The URLs for clients.
    #[prost(string, repeated, tag = "5")]
    pub client_urls: Vec<String>,
    /// Whether the node waits for `member promote` while it has no vote.
    #[prost(bool, tag = "6")]
    pub is_learner: bool,
}

impl Record {
    /// Returns the edit that stores this record for a cluster.
    pub(crate) fn edit(&self, cluster_id: u64) -> PolicyEdit {
        PolicyEdit {
            key: [prefix(cluster_id), self.id.to_be_bytes().to_vec()]
                .concat()
                .into(),
            record: Some(self.encode_to_vec().into()),
        }
    }

    /// Returns the edit that deletes this record.
    pub(crate) fn removal(&self, cluster_id: u64) -> PolicyEdit {
        let key = self.edit(cluster_id).key;
        PolicyEdit { key, record: None }
    }
}

fn prefix(cluster_id: u64) -> Vec<u8> {
    [b"Em".as_slice(), &cluster_id.to_be_bytes()].concat()
}

/// Returns the records of a cluster, sorted by id. The node of a record may have been removed since.
pub(crate) fn read(view: &ReadView, cluster_id: u64) -> Vec<Record> {
    let stored = view
        .policy_list(&prefix(cluster_id), None, RECORDS_MAX)
        .into_iter();
    stored
        .filter_map(|(_, value)| Record::decode(value).ok())
        .collect()
}

/// Returns the id of a member of a new cluster. It depends only on the set of peer URLs and on the token of the cluster,
/// and is not 0. etcd computes another number from them.
pub fn member_id(peer_urls: &[String], token: &str) -> u64 {
    let mut urls: Vec<&str> = peer_urls.iter().map(String::as_str).collect();
    urls.sort_unstable();
    let hash = Sha256::digest(format!("{}\n{token}", urls.join("\n")));
    hash.first_chunk()
        .map_or(1, |first| u64::from_be_bytes(*first).max(1))
}

/// Returns the id that etcd computes for a member of a new cluster. An adopted member has it.
pub fn member_id_of_etcd(peer_urls: &[String], token: &str) -> u64 {
    let mut urls: Vec<&str> = peer_urls.iter().map(String::as_str).collect();
    urls.sort_unstable();
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, (urls.concat() + token).as_bytes());
    hash.as_ref()
        .first_chunk()
        .map_or(1, |first| u64::from_be_bytes(*first).max(1))
}
