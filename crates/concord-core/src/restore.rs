//! Restores a backup into a store that is in use. The chunks of the backup's snapshot arrive through the log,
//! in pieces, and build a second state that is not visible. A final request replaces the current state with
//! it.
//!
//! ```text
//!   begin ──> piece ──> piece ── ... ──> commit ── ... ──> commit: swapped, at a new revision
//!                │                         bounded work each: index entries, keys that have expired since
//!                └── no request for a minute, or another restore begins: abandoned
//! ```
//!
//! Snapshots contain the staged data, so a replica that restarts or falls behind continues with it. The
//! staged data exists beside the current data: a restore needs memory for both, but not for a third copy.

mod done;

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

pub use self::done::PastRestore;
use crate::codec::reader::Reader;
use crate::codec::{DecodeError, writer};
use crate::ids::{Revision, Timestamp};
use crate::state::State;

/// The cluster id in the header of a backup that holds an [`Import`](crate::store::Import). No cluster has this id.
pub const IMPORT_CLUSTER_ID: u128 = 0;

/// The revisions that [`unused_revision`] reserves for each millisecond. No cluster makes as many on average.
const REVISIONS_PER_MS: u64 = 1_000;
/// The highest revision that a clock selects, from the year 2200 on. It leaves room for 10^15 writes below 2^53, where
/// 64-bit floats stop being exact.
const CLOCK_REVISION_MAX: u64 = 7_258_118_400_000_000;
/// The revisions that [`unused_revision`] skips if the clock is of no use.
const SKIPPED_WITHOUT_CLOCK: u64 = 1_000_000_000;

/// Returns the revision at which a cluster continues the data of another one, whose writes after `known` are lost.
///
/// Clients may know the lost revisions, as fencing tokens or as positions of watches. The result is the time in
/// microseconds since 1970. A fixed distance from `known` would repeat when the same backup is restored again.
#[must_use]
pub fn unused_revision(known: Revision, now: Timestamp) -> Revision {
    let by_clock = now.get().saturating_mul(REVISIONS_PER_MS).min(CLOCK_REVISION_MAX);
    if by_clock > known.get() {
        Revision::new(by_clock)
    } else {
        // The clock is behind the one of an earlier restore.
        Revision::new(known.get().saturating_add(SKIPPED_WITHOUT_CLOCK))
    }
}

/// The bits that are all set in the id of a restore from another cluster.
const OTHER_CLUSTER: u128 = u128::MAX << 80;
/// The same bits in the id of a restore that brings an [`Import`](crate::store::Import).
const IMPORT: u128 = OTHER_CLUSTER << 1;

/// The id of a restore: 128 random bits, drawn by the client that runs it. If the backup is from another cluster, the
/// highest 48 bits are set instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RestoreId(u128);

impl RestoreId {
    /// Wraps raw random bits.
    #[must_use]
    pub const fn new(raw: u128) -> Self {
        Self(raw)
    }

    /// Marks the backup as one of another cluster. The state does not know to which cluster it belongs, so the client
    /// has to say it.
    #[must_use]
    pub const fn of_other_cluster(self) -> Self {
        Self(self.0 | OTHER_CLUSTER)
    }

    /// Marks the backup as an [`Import`](crate::store::Import). The restore keeps its revisions and its history, and fails unless the store is
    /// [vacant](crate::ReadView::is_vacant).
    #[must_use]
    pub const fn of_import(self) -> Self {
        Self(self.0 & !OTHER_CLUSTER | IMPORT)
    }

    /// Returns whether the id has the mark of [`Self::of_import`].
    #[must_use]
    pub const fn is_of_import(self) -> bool {
        self.0 & OTHER_CLUSTER == IMPORT
    }

    pub(crate) const fn is_of_other_cluster(self) -> bool {
        self.0 & OTHER_CLUSTER == OTHER_CLUSTER
    }

    /// Returns the raw bits.
    #[must_use]
    pub(crate) const fn get(self) -> u128 {
        self.0
    }
}

/// A step of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreStep {
    /// Starts a restore. An earlier one in progress is abandoned.
    Begin {
        /// Whether tokens, roles, tenants and quotas stay as they are. Otherwise those of the backup replace
        /// them.
        keep_policy: bool,
    },
    /// Adds the next bytes of the backup's snapshot. A piece that was received before is acknowledged again.
    Piece {
        /// The number of the piece, from 0.
        number: u64,
        /// Whether this piece ends a chunk of the snapshot. A piece never contains parts of two chunks.
        ends_chunk: bool,
        /// At most [`crate::limits::RESTORE_PIECE_BYTES_MAX`].
        bytes: Bytes,
    },
    /// Performs a part of the remaining work. Once all work is done, replaces the current data with the
    /// restored data.
    Commit,
    /// Abandons the restore.
    Abort,
}

/// The progress of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreStatus {
    /// The id of the restore.
    pub restore: RestoreId,
    /// The number of pieces received so far.
    pub pieces: u64,
    /// Whether all pieces have arrived.
    pub is_complete: bool,
    /// The number of restored keys so far.
    pub keys: usize,
    /// The number of restored policy records so far.
    pub policy_records: usize,
}

/// The data that a restore has received so far. A part of the [`State`].
#[derive(Clone, Debug)]
pub(crate) struct Staged {
    pub(crate) restore: RestoreId,
    pub(crate) keeps_policy: bool,
    /// When the last request for the restore arrived.
    pub(crate) touched_at: Timestamp,
    /// The number of the next piece.
    pub(crate) pieces: u64,
    /// The pieces of the incomplete chunk.
    pub(crate) pending: Vec<Bytes>,
    /// The version of the chunks; 0 before the first one.
    pub(crate) version: u8,
    /// The number of the next chunk.
    pub(crate) chunks: u64,
    /// The progress of building index entries; `None` until all pieces have arrived.
    pub(crate) indexed: Option<Indexed>,
    /// The restored state. It contains no staged data itself.
    pub(crate) state: State,
}

/// A position among the indexes and keys of a store, in the order in which entries are built.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Indexed {
    /// The number of completed indexes.
    pub(crate) indexes: usize,
    /// The next index is complete up to this key.
    pub(crate) upto: Option<Bytes>,
}

const KEEPS_POLICY: u8 = 0x01;
const COMPLETE: u8 = 0x02;
const WITHIN_INDEX: u8 = 0x04;

impl Staged {
    pub(crate) fn new(restore: RestoreId, keeps_policy: bool, now: Timestamp) -> Self {
        Self {
            restore,
            keeps_policy,
            touched_at: now,
            pieces: 0,
            pending: Vec::new(),
            version: 0,
            chunks: 0,
            indexed: None,
            state: State::empty(),
        }
    }

    /// Returns the current chunk, once its last piece has arrived.
    pub(crate) fn take_pending(&mut self) -> Bytes {
        let mut pending = core::mem::take(&mut self.pending);
        match (pending.len(), pending.pop()) {
            // Most chunks consist of one piece, which is not copied.
            (1, Some(only)) => only,
            (_, last) => pending
                .into_iter()
                .chain(last)
                .fold(Vec::new(), |mut chunk, piece| {
                    chunk.extend_from_slice(&piece);
                    chunk
                })
                .into(),
        }
    }

    /// Encodes everything except the state, for a snapshot.
    pub(crate) fn encode_head(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let flag = |is: bool, flag: u8| if is { flag } else { 0 };
        let within = self.indexed.as_ref().and_then(|indexed| indexed.upto.as_ref());
        out.extend_from_slice(&self.restore.get().to_be_bytes());
        out.push(
            flag(self.keeps_policy, KEEPS_POLICY)
                | flag(self.indexed.is_some(), COMPLETE)
                | flag(within.is_some(), WITHIN_INDEX),
        );
        for number in [
            self.touched_at.get(),
            self.pieces,
            u64::from(self.version),
            self.chunks,
        ] {
            writer::number(number, &mut out);
        }
        if let Some(indexed) = &self.indexed {
            writer::count(indexed.indexes, &mut out);
        }
        if let Some(upto) = within {
            writer::bytes(upto, &mut out);
        }
        for piece in &self.pending {
            out.extend_from_slice(piece);
        }
        out
    }

    /// Decodes the result of [`Self::encode_head`].
    pub(crate) fn decode_head(cell: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(cell);
        let restore = RestoreId::new(u128::from_be_bytes(reader.array()?));
        let flags = reader.u8()?;
        if flags & !(KEEPS_POLICY | COMPLETE | WITHIN_INDEX) != 0
            || flags & (COMPLETE | WITHIN_INDEX) == WITHIN_INDEX
        {
            return Err(reader.error("unknown restore flags"));
        }
        let mut staged = Self::new(
            restore,
            flags & KEEPS_POLICY != 0,
            Timestamp::new(reader.number()?),
        );
        staged.pieces = reader.number()?;
        staged.version =
            u8::try_from(reader.number()?).map_err(|_| reader.error("unknown snapshot version"))?;
        staged.chunks = reader.number()?;
        if flags & COMPLETE != 0 {
            let indexes = usize::try_from(reader.number()?);
            let upto = match flags & WITHIN_INDEX {
                0 => None,
                _ => Some(Bytes::copy_from_slice(reader.bytes()?)),
            };
            staged.indexed = Some(Indexed {
                indexes: indexes.map_err(|_| reader.error("too many indexes"))?,
                upto,
            });
        }
        let pending = reader.rest();
        if !pending.is_empty() {
            staged.pending.push(Bytes::copy_from_slice(pending));
        }
        Ok(staged)
    }

    pub(crate) fn status(&self) -> RestoreStatus {
        RestoreStatus {
            restore: self.restore,
            pieces: self.pieces,
            is_complete: self.indexed.is_some(),
            keys: self.state.live.len(),
            policy_records: self.state.policy.len(),
        }
    }
}

impl State {
    /// Returns the current restore for modification. Only views share it, and a copy takes constant time.
    pub(crate) fn staged_mut(&mut self) -> Option<&mut Staged> {
        self.staged.as_mut().map(Arc::make_mut)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unused_revision_grows_with_the_time_and_stays_exact_as_a_float() {
        let unused = |known, now| unused_revision(Revision::new(known), Timestamp::new(now)).get();
        let now = 1_800_000_000_000;
        let first = unused(22, now);
        assert_eq!(first, now * 1_000);
        assert_eq!(unused(22, now + 1), first + 1_000, "the same backup again");
        assert_eq!(unused(first + 5, now + 1), first + 1_000, "a later backup");
        assert_eq!(unused(first, 0), first + SKIPPED_WITHOUT_CLOCK);
        assert!(unused(22, u64::MAX) + 10_u64.pow(15) < 1 << 53);
    }

    #[test]
    fn what_is_staged_reads_back() {
        let mut staged = Staged::new(RestoreId::new(7), true, Timestamp::new(300));
        let same = |staged: &Staged| {
            let read = Staged::decode_head(&staged.encode_head()).unwrap();
            assert_eq!(read.encode_head(), staged.encode_head());
            assert_eq!(
                (read.status(), read.indexed),
                (staged.status(), staged.indexed.clone())
            );
        };
        same(&staged);
        (staged.pieces, staged.chunks, staged.version) = (300, 299, 2);
        staged.pending = alloc::vec![Bytes::from_static(b"a"), Bytes::from_static(b"bc")];
        same(&staged);
        assert_eq!(staged.take_pending(), &b"abc"[..]);
        for upto in [None, Some(Bytes::from_static(b"k"))] {
            staged.indexed = Some(Indexed { indexes: 3, upto });
            same(&staged);
        }
        assert!(Staged::decode_head(b"short").is_err());
    }
}
