//! The interface between consensus and a state machine. Nothing here depends on a particular state machine.
//!
//! `concord-raft` replicates any type that implements [`Machine`]; [`crate::Store`] is the one that makes up
//! Concord. An implementation must be deterministic: equal batches in equal order give equal states, equal
//! replies and equal snapshot bytes on every node.
//!
//! ```text
//!   proposer ──> Batch ──> log entry ──> Machine::apply(Meta, Batch) ──> replies, in order
//!                                              │
//!                                              └──> Machine::view() ──> readers, snapshots
//! ```

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use crate::batch::Batch;
use crate::clusters::Contents;
use crate::codec::DecodeError;
use crate::ids::{LogIndex, Revision, Term, Timestamp};
use crate::trace::TraceContext;
use crate::version::{ClusterVersion, MachineVersion};

/// The position in the log of the entry that is being applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Meta {
    /// The log index of the entry; directly follows that of the last applied *batch or blank* entry.
    pub index: LogIndex,
    /// The term in which the entry was proposed.
    pub term: Term,
}

/// Gets each later view, and the size of the entries since the one before. Returns the memory that only the old view keeps.
#[doc(hidden)]
pub type CountOldView<V> = Box<dyn FnMut(&V, u64) -> u64 + Send>;

/// A deterministic state machine that can be replicated, read and saved as a snapshot.
///
/// Implementations have no clock, no randomness and no I/O. They get the time from [`Batch::proposed_at`].
/// They never panic on any batch.
pub trait Machine: Send + 'static {
    /// The reply to one request. A rejection is a reply too.
    type Reply: Clone + fmt::Debug + Send + Sync + 'static;
    /// An immutable picture of the state. It is cheap to clone and never blocks apply.
    type View: Clone + Send + Sync + 'static;
    /// The chunks of a view's snapshot: deterministic and of bounded size.
    type SnapshotChunks: Iterator<Item = Bytes> + Send + 'static;
    /// Rebuilds a machine from snapshot chunks.
    type Restorer: Restorer<Machine = Self>;
    /// The newest machine version that this program supports.
    const NEWEST: MachineVersion = MachineVersion::BASE;

    /// Creates a machine without data, at revision 1 and clock 0.
    fn empty() -> Self;

    /// Applies one committed batch. Returns one reply for each request, in the order of the groups and of the
    /// requests within them.
    ///
    /// A batch without requests only advances the replicated clock.
    ///
    /// A request can arrive several times, and the machine must apply it only once, by the sessions of
    /// [`Group`](crate::Group). `concord_raft::custom::ExactlyOnce` does this for a simpler state machine.
    fn apply(&mut self, meta: Meta, batch: &Batch) -> Vec<Self::Reply>;

    /// Applies a batch like [`Machine::apply`], and passes the machine and its revision to `proceed` at least once for
    /// each new revision. From the first `false` on, which `proceed` must then repeat, it skips the rest of the batch.
    /// The state is then that of no replica, and must get no further batch. For replays outside the log.
    fn apply_while(
        &mut self,
        meta: Meta,
        batch: &Batch,
        mut proceed: impl FnMut(&Self, Revision) -> bool,
    ) -> Vec<Self::Reply> {
        let replies = self.apply(meta, batch);
        proceed(self, Self::revision_of(&self.view()));
        replies
    }

    /// Returns whether applying a batch can take more than some milliseconds. A node applies such a batch on a thread
    /// of its own, which costs two switches between threads. The answer never affects the result.
    fn may_take_long(batch: &Batch) -> bool {
        let _ = batch;
        false
    }

    /// Returns the state after the last applied batch. O(1).
    fn view(&self) -> Self::View;

    /// Returns when the clock must advance next for something to expire; `None` if nothing can expire.
    fn next_deadline(&self) -> Option<Timestamp>;

    /// Returns when the machine next needs an entry without requests for upkeep that depends only on time.
    /// Unlike a deadline, this time may be missed.
    fn next_upkeep(view: &Self::View) -> Option<Timestamp> {
        let _ = view;
        None
    }

    /// Returns whether clients wait for work that the next entries continue, even entries without requests. The
    /// leader then begins the next one at once.
    fn has_urgent_work(view: &Self::View) -> bool {
        let _ = view;
        false
    }

    /// Returns the replicated clock of a view, from which a new leader continues. If a machine leaves it at
    /// 0, each new leader starts from its own wall clock.
    fn clock_of(view: &Self::View) -> Timestamp {
        let _ = view;
        Timestamp::new(0)
    }

    /// Returns the revision that a view shows.
    fn revision_of(view: &Self::View) -> Revision;

    /// Returns about how many bytes of memory the state of a view needs, or `None` if the machine does not count
    /// them. A node takes a snapshot when the state has shrunk much. Called for every published view, so O(1).
    fn size_of(view: &Self::View) -> Option<u64> {
        let _ = view;
        None
    }

    /// Returns what an operator is shown of a view when two clusters meet. It must take a few milliseconds at most.
    #[doc(hidden)]
    fn contents_of(view: &Self::View) -> Contents {
        Contents::upto(Self::revision_of(view))
    }

    /// Returns a number that changes with the writes of clients that create no revision, such as those of tokens.
    #[doc(hidden)]
    fn definitions_of(view: &Self::View) -> u64 {
        let _ = view;
        0
    }

    /// Returns whether the loss of a request may lose data of a client. Nodes also make requests by themselves.
    #[doc(hidden)]
    fn is_client_write(request: &Bytes) -> bool {
        let _ = request;
        true
    }

    /// Begins to count the memory that a view keeps while the machine moves on. The result must not keep the view. With
    /// `None`, a node does not bound that memory.
    #[doc(hidden)]
    fn count_old_view(view: &Self::View) -> Option<CountOldView<Self::View>> {
        let _ = view;
        None
    }

    /// Returns a weak reference that lives as long as any clone of the view. With `None`, a node cannot report the age of its
    /// oldest view.
    #[doc(hidden)]
    fn downgrade_view(view: &Self::View) -> Option<alloc::sync::Weak<dyn Send + Sync>> {
        let _ = view;
        None
    }

    /// Returns a view at the same position that keeps none of the data in memory, or `None` if the machine has no such
    /// views. A node publishes it while it loads a snapshot that does not fit beside the old state. No read gets it.
    fn without_data(view: &Self::View) -> Option<Self::View> {
        let _ = view;
        None
    }

    /// Returns `false` for the views of [`Machine::without_data`].
    fn has_data(view: &Self::View) -> bool {
        let _ = view;
        true
    }

    /// Returns the snapshot chunks of `view`, each at most [`crate::limits::SNAPSHOT_CHUNK_BYTES`] plus one
    /// record.
    fn snapshot(view: &Self::View) -> Self::SnapshotChunks;

    /// Extends everything that a client must renew by the time that the machine was not in use, up to `now`.
    /// For a machine that was out of use, such as one from a backup. Called outside the log, before any other
    /// replica has this state.
    fn resume_at(&mut self, now: Timestamp) {
        let _ = now;
    }

    /// Turns the clock back to `to` if it is ahead of that, which never happens within a log. Everything that
    /// a client must renew keeps its remaining time. For a machine from a backup of a cluster whose clock was
    /// wrong. Called outside the log, like [`Machine::resume_at`].
    fn turn_back(&mut self, to: Timestamp) {
        let _ = to;
    }

    /// Raises the revision by `count` or more, and compacts the history before it. Does nothing if `count` is 0.
    /// For a machine that replaces one whose later revisions are lost: clients may still know them, for example
    /// as fencing tokens. The tokens of the machine's own holders become invalid, because the lost revisions may
    /// have ended them. Called outside the log, like [`Machine::resume_at`].
    fn skip_revisions(&mut self, count: u64) {
        let _ = count;
    }

    /// Returns whether a batch that begins with [`Group::resumption`](crate::Group::resumption) advances the
    /// clock without ending anything that clients could not renew in the meantime.
    fn keeps_leases(view: &Self::View) -> bool {
        let _ = view;
        false
    }

    /// Returns the machine version by which the machine applies entries, after the last batch. If this is
    /// newer than [`Machine::NEWEST`] or than the node supports, the node must stop applying entries and must
    /// not publish the state, because it would differ from the other replicas (I24).
    fn version(&self) -> ClusterVersion {
        ClusterVersion::BASE
    }

    /// Returns the machine version of a view.
    fn version_of(view: &Self::View) -> ClusterVersion {
        let _ = view;
        ClusterVersion::BASE
    }

    /// Returns the machine version that an encoded request requires.
    fn needs(request: &Bytes) -> MachineVersion {
        let _ = request;
        MachineVersion::BASE
    }

    /// Returns the request that raises the cluster to a machine version; `None` if this program does not
    /// support that version.
    fn raise(to: MachineVersion) -> Option<Bytes> {
        let _ = to;
        None
    }

    /// Returns the bytes that consensus keeps in the state, such as the number of voters. They are empty at first, and
    /// the machine does not read them. With `None`, it cannot keep any, and every member keeps its vote.
    fn membership_record(view: &Self::View) -> Option<&[u8]> {
        let _ = view;
        None
    }

    /// Returns the request that replaces the [`Machine::membership_record`].
    fn set_membership_record(record: &[u8]) -> Option<Bytes> {
        let _ = record;
        None
    }

    /// Returns the size of a state, in bytes, that a node must be able to hold before it gets a vote.
    fn capacity_needed(view: &Self::View) -> u64 {
        let _ = view;
        0
    }

    /// Starts to rebuild a machine from snapshot chunks.
    fn restorer() -> Self::Restorer;

    /// Returns whether a reply says that the session is unknown. This attempt then wrote nothing, and the
    /// outcome of earlier attempts can no longer be determined.
    fn is_session_expired(reply: &Self::Reply) -> bool;

    /// Returns the trace context of an encoded request, if it has one. Called for every request while traces
    /// are recorded.
    fn trace_of(request: &Bytes) -> Option<TraceContext> {
        let _ = request;
        None
    }

    /// Appends the wire form of a reply, for a proposer on another node.
    fn encode_reply(reply: &Self::Reply, out: &mut Vec<u8>);

    /// Decodes a reply from its wire form.
    ///
    /// # Errors
    ///
    /// If the bytes are not a reply of a supported version.
    fn decode_reply(bytes: &Bytes) -> Result<Self::Reply, DecodeError>;
}

/// Rebuilds a machine from the chunks of [`Machine::snapshot`].
pub trait Restorer: Send + 'static {
    /// The machine to rebuild.
    type Machine;

    /// Whether an error of [`Restorer::finish`] means damage. Otherwise the snapshot, whose checksums were correct, is
    /// one that another version of the program can read.
    const FAILS_BY_DAMAGE: bool = true;

    /// Returns the machine version of the snapshot. It is known after the first chunk, even if that chunk was
    /// rejected.
    fn version(&self) -> ClusterVersion {
        ClusterVersion::BASE
    }

    /// Reads the next chunk.
    ///
    /// # Errors
    ///
    /// If the chunk is malformed, out of order or of an unsupported version.
    fn feed(&mut self, chunk: &Bytes) -> Result<(), DecodeError>;

    /// Completes the machine.
    ///
    /// # Errors
    ///
    /// If chunks are missing or the totals do not match.
    fn finish(self) -> Result<Self::Machine, DecodeError>;
}
