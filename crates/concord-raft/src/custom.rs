//! Replicates a state machine of your own: implement [`StateMachine`], and start a [`Node`](crate::Node) with
//! [`ExactlyOnce`] around it. `examples/counter.rs` in `concord-net` runs a cluster of three.
//!
//! A node sends a request again when its leader fails, so the log can contain it twice. [`ExactlyOnce`] keeps the
//! sessions that recognize the second copy (I7). For deadlines, machine versions or snapshots in parts, implement
//! [`Machine`] instead.
//!
//! Start a node on each machine, and form the cluster. Then write with `Node::propose` and read with `Node::read`, on
//! any node. If `propose` returns a reply, the request was applied exactly once, even if the leader failed meanwhile.
//! After `ProposeError::OutcomeUnknown`, it was applied at most once. Another call of `propose` is a new request.
//!
//! All nodes must apply a request alike, also while you deploy a new version. So deploy the code for a new kind of
//! request everywhere before you propose one. A snapshot is built and read in memory, so a larger state needs
//! [`Machine`].

mod sessions;
#[cfg(test)]
mod tests;

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use concord_core::limits::SNAPSHOT_CHUNK_BYTES;
use concord_core::wire::{DecodeError, Wire};
use concord_core::{Batch, Machine, Meta, Restorer, Revision, Timestamp};

use self::sessions::Sessions;
use crate::limits::REQUEST_BYTES_MAX;

/// The first bytes of a snapshot. The last one is the version of its format.
const HEAD: &[u8] = b"ONCE\x01";

/// A deterministic state machine. [`Default`] gives the state of a new cluster.
///
/// Readers keep immutable copies, so a node clones the state about once for each log entry with requests. Keep a large
/// state in collections that are cheap to clone, such as [`concord_core::tree::Tree`].
pub trait StateMachine: Clone + Default + Send + Sync + 'static {
    /// Applies a request, and returns the reply. Every node gets the same requests in the same order, each one once. A
    /// node that restarts continues from its last snapshot, so this method must have no effect outside `self`.
    ///
    /// The result must depend only on the state and the request: use no clock, randomness or I/O. Answer an invalid
    /// request with a reply, because a panic stops every node. A reply is cut after 64 MiB.
    fn apply(&mut self, request: &[u8]) -> Vec<u8>;

    /// Encodes the whole state. Equal states must give equal bytes.
    fn snapshot(&self) -> Vec<u8>;

    /// Decodes the bytes of [`StateMachine::snapshot`].
    ///
    /// # Errors
    ///
    /// Why this program cannot use the bytes, for example because a later version has written them. The node has
    /// checked that they are intact. It changes no file, and stops with this text in [`StartError::TooOld`](crate::StartError::TooOld)
    /// or [`StopReason::TooOld`](crate::StopReason::TooOld).
    fn restore(snapshot: &[u8]) -> Result<Self, &'static str>;
}

/// A state machine with the sessions of its proposers. It is also the view that a read returns.
#[derive(Clone, Debug, Default)]
pub struct ExactlyOnce<S> {
    state: Arc<S>,
    sessions: Arc<Sessions>,
    /// The number of applied requests.
    applied: u64,
    /// The replicated clock, in milliseconds.
    now_ms: u64,
}

/// The bytes that [`StateMachine::apply`] has returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply(
    /// `None`: the session has forgotten the request. The proposer never passes that on to its caller.
    Option<Bytes>,
);

impl Deref for Reply {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.0.as_deref().unwrap_or_default()
    }
}

impl<S: StateMachine> ExactlyOnce<S> {
    /// Returns the state.
    pub fn state(&self) -> &S {
        &self.state
    }

    fn encode(&self) -> Bytes {
        let mut out = HEAD.to_vec();
        (self.applied, self.now_ms).write(&mut out);
        self.sessions.write(&mut out);
        Bytes::from(self.state.snapshot()).write(&mut out);
        out.into()
    }
}

impl<S: StateMachine> Machine for ExactlyOnce<S> {
    type Reply = Reply;
    type View = Self;
    type SnapshotChunks = Box<dyn Iterator<Item = Bytes> + Send>;
    type Restorer = SnapshotReader<S>;

    fn empty() -> Self {
        Self::default()
    }

    fn apply(&mut self, _: Meta, batch: &Batch) -> Vec<Reply> {
        self.now_ms = self.now_ms.max(batch.proposed_at.get());
        let mut replies = Vec::new();
        for group in &batch.groups {
            let answered = Arc::make_mut(&mut self.sessions).apply(group, self.now_ms, |request| {
                self.applied = self.applied.saturating_add(1);
                let mut reply = Arc::make_mut(&mut self.state).apply(request);
                // A larger reply would not fit into a message to another node.
                reply.truncate(REQUEST_BYTES_MAX);
                reply.into_boxed_slice().into()
            });
            replies.extend(answered.into_iter().map(Reply));
        }
        replies
    }

    fn view(&self) -> Self {
        self.clone()
    }

    fn next_deadline(&self) -> Option<Timestamp> {
        None
    }

    fn clock_of(view: &Self) -> Timestamp {
        Timestamp::new(view.now_ms)
    }

    fn revision_of(view: &Self) -> Revision {
        Revision::new(view.applied.saturating_add(1))
    }

    fn snapshot(view: &Self) -> Self::SnapshotChunks {
        // Encodes at the first chunk, on the thread that writes the file.
        Box::new(std::iter::once(view.clone()).flat_map(|view| {
            let mut rest = view.encode();
            std::iter::from_fn(move || {
                (!rest.is_empty()).then(|| rest.split_to(rest.len().min(SNAPSHOT_CHUNK_BYTES)))
            })
        }))
    }

    fn restorer() -> SnapshotReader<S> {
        SnapshotReader {
            bytes: Vec::new(),
            restore: S::restore,
        }
    }

    fn is_session_expired(reply: &Reply) -> bool {
        reply.0.is_none()
    }

    fn encode_reply(reply: &Reply, out: &mut Vec<u8>) {
        reply.0.write(out);
    }

    fn decode_reply(bytes: &Bytes) -> Result<Reply, DecodeError> {
        Wire::from_wire(bytes).map(Reply)
    }
}

/// Collects the chunks of a snapshot of [`ExactlyOnce`].
pub struct SnapshotReader<S> {
    bytes: Vec<u8>,
    restore: fn(&[u8]) -> Result<S, &'static str>,
}

impl<S: StateMachine> Restorer for SnapshotReader<S> {
    type Machine = ExactlyOnce<S>;

    const FAILS_BY_DAMAGE: bool = false;

    fn feed(&mut self, chunk: &Bytes) -> Result<(), DecodeError> {
        self.bytes.extend_from_slice(chunk);
        Ok(())
    }

    fn finish(self) -> Result<ExactlyOnce<S>, DecodeError> {
        if !self.bytes.starts_with(HEAD) {
            let what = "snapshot of another state machine or of a later release";
            return Err(DecodeError { what, offset: 0 });
        }
        let bytes = Bytes::from(self.bytes);
        let ((applied, now_ms), (sessions, state)): (_, (_, Bytes)) =
            Wire::from_wire(&bytes.slice(HEAD.len()..))?;
        let offset = bytes.len() - state.len();
        let state = (self.restore)(&state).map_err(|what| DecodeError { what, offset })?;
        Ok(ExactlyOnce {
            state: Arc::new(state),
            sessions,
            applied,
            now_ms,
        })
    }
}

impl<S> fmt::Debug for SnapshotReader<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReader").finish_non_exhaustive()
    }
}
