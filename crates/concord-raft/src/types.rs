//! The type configuration with which Concord instantiates openraft, and short names for the openraft types that this
//! crate uses.
//!
//! Only [`Replies`] depends on the machine. Log ids, votes and entries do not, so the write-ahead log, the snapshot
//! files and the peer messages are written for concrete types and compiled once. `TypeConfig<M>` appears only where
//! openraft itself is called.
//!
//! Concord never stores or sends openraft's serde forms: `log/record.rs` and `message.rs` have byte layouts of their
//! own.

use std::cmp::Ordering;
use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use concord_core::machine::Machine;
use openraft::impls::{BoxedErrorSource, InlineBatch, OneshotResponder};
use openraft::vote::leader_id_std;
use openraft::{ChangeMembers, EntryPayload, OptionalSend, RaftTypeConfig};

pub use crate::runtime::Runtime;

/// An encoded batch, as a log entry carries it.
///
/// Cheap to clone. `Debug` and `Display` show only the size, because the content is data of callers.
#[derive(Clone, PartialEq, Eq)]
pub struct EncodedBatch(Bytes);

impl EncodedBatch {
    /// Wraps the encoded form of a [`concord_core::batch::Batch`].
    pub const fn new(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// Returns the encoded form.
    pub const fn bytes(&self) -> &Bytes {
        &self.0
    }
}

impl fmt::Debug for EncodedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch of {} bytes", self.0.len())
    }
}

impl fmt::Display for EncodedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The replies to the requests of one entry, in the same order. Blank and membership entries have none.
pub struct Replies<M: Machine>(Vec<M::Reply>);

impl<M: Machine> Replies<M> {
    /// Wraps the replies to one batch.
    pub const fn new(replies: Vec<M::Reply>) -> Self {
        Self(replies)
    }

    /// Returns the replies, in the order of the requests.
    pub fn into_inner(self) -> Vec<M::Reply> {
        self.0
    }
}

// Implemented by hand: a derive would require `M: Debug`, which a machine need not implement.
impl<M: Machine> fmt::Debug for Replies<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} replies", self.0.len())
    }
}

/// The address and the store id of a member, as the membership stores them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// `host:port` of its peer listener.
    pub address: String,
    /// The random store id of its data directory. A new directory after data loss has a different one.
    pub store_id: u128,
}

impl Peer {
    /// Returns whether the member is a read replica, which never votes.
    pub(crate) const fn is_replica(&self) -> bool {
        crate::generation::is_replica(self.store_id)
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (store {:032x})", self.address, self.store_id)
    }
}

/// The types with which openraft replicates a machine `M`. Never constructed.
///
/// openraft requires its configuration to be `Copy`, ordered and printable. Derives would put those bounds on `M`.
/// The function pointer in the marker keeps the type `Send + Sync` whatever `M` is.
pub struct TypeConfig<M>(PhantomData<fn() -> M>);

impl<M> Clone for TypeConfig<M> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<M> Copy for TypeConfig<M> {}

impl<M> Default for TypeConfig<M> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<M> fmt::Debug for TypeConfig<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TypeConfig")
    }
}

impl<M> PartialEq for TypeConfig<M> {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl<M> Eq for TypeConfig<M> {}

impl<M> PartialOrd for TypeConfig<M> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<M> Ord for TypeConfig<M> {
    fn cmp(&self, _other: &Self) -> Ordering {
        Ordering::Equal
    }
}

impl<M: Machine> RaftTypeConfig for TypeConfig<M> {
    type D = EncodedBatch;
    type R = Replies<M>;
    type NodeId = u64;
    type Node = Peer;
    type Term = u64;
    // At most one leader per term (I8), so a log id is (term, index), as on disk.
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Membership = Membership;
    type MembershipEdit = ChangeMembers<u64, Peer>;
    type Payload = Payload;
    type Entry = Entry;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = OneshotResponder<Self, T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = BoxedErrorSource;
}

/// The term and node id of a candidate or leader.
pub type LeaderId = leader_id_std::LeaderId<u64, u64>;
/// The term of a leader that a quorum has accepted.
pub type CommittedLeaderId = leader_id_std::CommittedLeaderId<u64>;
/// The term and index of an entry.
pub type LogId = openraft::LogId<CommittedLeaderId>;
/// The candidate that this node voted for, and whether a quorum accepted it.
pub type Vote = openraft::Vote<LeaderId>;
/// The content of an entry.
pub type Payload = EntryPayload<EncodedBatch, Membership>;
/// A log entry.
pub type Entry = openraft::Entry<CommittedLeaderId, Payload>;
/// The voters, in two sets during a joint configuration, and the learners.
pub type Membership = openraft::Membership<u64, Peer>;
/// A membership and the log id of the entry that set it.
pub type StoredMembership = openraft::StoredMembership<CommittedLeaderId, Membership>;
/// The metadata of a snapshot: its last log id and its membership.
pub type SnapshotMeta = openraft::SnapshotMeta<CommittedLeaderId, Membership>;

/// Builds a log id.
pub fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term), index)
}

/// The place of an entry. Of two logs, the one with the greater last place has all committed entries of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogPosition {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

impl From<LogId> for LogPosition {
    fn from(id: LogId) -> Self {
        Self {
            term: id.leader_id.term,
            index: id.index,
        }
    }
}
