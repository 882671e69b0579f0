//! Views: immutable pictures of the state, and the only way to read it.
//!
//! The node publishes one view after each batch, and all readers share it: point reads, scans, history,
//! watches and snapshots. No reader holds a lock that apply needs. A view never changes (I15). Reads at an older revision
//! use the history that the view holds (I11).

mod changes;
mod contents;
mod filter;
mod history;
mod index;
mod leases;
mod obstacle;
mod old_view;
pub(crate) mod past;
mod policy;
mod recent;
mod replies;
mod restore;
#[doc(hidden)]
pub mod rewind;
mod scan;
mod size;
mod subscriptions;
mod times;

use alloc::sync::Arc;
use core::fmt;

use crate::codec::reader::Reader;
use crate::error::ErrorKind;
use crate::expr::Arithmetic;
use crate::ids::{LogIndex, Millis, Revision, Timestamp};
use crate::key::KeyRange;
use crate::record::{PinnedRecord, RecordRef};
use crate::settings::Settings;
use crate::state::{State, VersionCell};
use crate::value::CorruptValue;
use crate::version::ClusterVersion;

pub use changes::{Change, ChangeKind, Changes};
pub use filter::{KeyFilter, filter_in, pieces};
pub use history::{HistoryPage, HistoryRequest, Version};
pub use index::{IndexPage, IndexPosition, IndexRequest, LookupKeys};
pub(crate) use index::{Texts, key_of as key_of_entry, walk as walk_entries};
#[doc(hidden)]
pub use old_view::OldViewCounter;
pub(crate) use past::Step;
pub use recent::{Author, RemovedKey, RemovedPage, RevisionSummary, RevisionsPage};
pub use scan::{Direction, Records, ScanOutput, ScanPage, ScanPosition, ScanRequest};
pub use size::StoreSize;

/// The state after one batch. A clone costs one reference count.
///
/// A view keeps all parts of the state in memory that have changed since. Long-running work should take a new
/// view from time to time.
#[derive(Clone)]
pub struct ReadView {
    state: Arc<State>,
    /// The clock of the state, or a later time before its first deadline.
    now: Timestamp,
}

/// Why a view cannot answer a read. Reads write nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ViewError {
    /// The history before the requested revision is compacted.
    #[error("history before revision {compact_revision} is compacted")]
    Compacted {
        /// The oldest revision that is still readable.
        compact_revision: Revision,
    },
    /// The requested revision is later than the latest one in this view.
    #[error("requested revision is not available yet, latest revision on this node is {revision}")]
    FutureRevision {
        /// The latest revision in this view.
        revision: Revision,
    },
    /// The page limit is zero or too large.
    #[error("page limit is {limit}, must be 1 to {limit_max}")]
    PageLimit {
        /// The requested limit.
        limit: usize,
        /// The largest valid limit.
        limit_max: usize,
    },
    /// The bytes do not come from [`ScanPosition::encode`].
    #[error("scan position is invalid")]
    InvalidPosition,
    /// A compressed value is corrupt.
    #[error(transparent)]
    Corrupt(#[from] CorruptValue),
    /// No index has this name.
    #[error("index not found")]
    IndexNotFound,
    /// The index has the rows of all tenants, and the keys of the lookup are not those of one tenant.
    #[error("index does not cover the keys of this lookup")]
    IndexOfOtherKeys,
    /// The lookup compares a time with a calculated field. A time in text has no entry there, so nothing would notice it.
    #[error(
        "this index calculates its value, so a lookup with a `Time` would miss a time that is stored as text: index a stored \
         field, use a query, or look up `time.as_micros()` without the check"
    )]
    IndexCalculates,
    /// The index is still being filled. Its status shows the progress.
    #[error("index is still being filled and cannot be queried yet")]
    IndexNotReady,
    /// Two records have the same value in an index that is unique. The status of the index names one of them.
    #[error(
        "index has failed: it is unique, but two records have the same value; correct one, then rebuild the index"
    )]
    IndexFailed,
    /// The store reached its limit while the index was being filled.
    #[error(
        "index has failed: its entries exceed the limit of the store; delete data or raise the limit, then rebuild it"
    )]
    IndexLacksRoom,
    /// The index cannot cover one of the records. Its status names the record.
    #[error(
        "index has failed: a record has too many values or is too large; correct it, then rebuild the index"
    )]
    IndexRecordTooLarge,
    /// A bound of the lookup has no field, or more than the index.
    #[error("a lookup in this index takes values of 1 to {fields} fields, its leading ones included")]
    IndexFieldCount {
        /// The number of fields of the index.
        fields: usize,
    },
    /// The revision is more than [`crate::limits::INDEX_PAST_CHANGES_MAX`] changes before the latest one.
    #[error(
        "revision {revision} is too old for an index: more than {} changes have followed it",
        crate::limits::INDEX_PAST_CHANGES_MAX
    )]
    TooManyChanges {
        /// The requested revision.
        revision: Revision,
    },
    /// The lookup has reached its deadline among values that the index does not tell apart.
    #[error(
        "lookup reached its deadline, because too many values share their first {} bytes: raise the timeout, or index a \
         shorter value, such as a digest",
        crate::limits::INDEX_VALUE_BYTES_MAX
    )]
    TooManyLongValues,
    /// The read has reached its deadline among index entries that it does not return, such as those of other tables.
    #[error(
        "read reached its deadline among the index entries of other rows: raise the timeout, or use an index that covers \
         only this table"
    )]
    TooManyOtherEntries,
}

impl ViewError {
    /// Returns the error name that all interfaces use. The name is stable, unlike the message.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.kind().code()
    }

    /// Returns the kind of error that all interfaces report.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Compacted { .. } => ErrorKind::Compacted,
            Self::FutureRevision { .. } => ErrorKind::FutureRevision,
            Self::PageLimit { .. }
            | Self::InvalidPosition
            | Self::IndexFieldCount { .. }
            | Self::IndexCalculates => ErrorKind::InvalidRequest,
            Self::Corrupt(_) => ErrorKind::Corrupt,
            Self::IndexNotFound | Self::IndexOfOtherKeys => ErrorKind::NotFound,
            Self::IndexNotReady => ErrorKind::NotReady,
            Self::TooManyLongValues | Self::TooManyOtherEntries => ErrorKind::Timeout,
            Self::IndexFailed => ErrorKind::UniqueViolation,
            Self::IndexLacksRoom => ErrorKind::QuotaExceeded,
            Self::TooManyChanges { .. } | Self::IndexRecordTooLarge => ErrorKind::BatchTooLarge,
        }
    }
}

/// The number and size of the keys in a namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The number of keys.
    pub keys: u64,
    /// The bytes of keys and stored values.
    pub bytes: u64,
}

/// The size of all compressed values of live keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PackedUsage {
    /// The number of compressed values.
    pub values: u64,
    /// The bytes that they occupy.
    pub stored_bytes: u64,
    /// The bytes before compression.
    pub raw_bytes: u64,
}

/// The size of the session table, by which each request applies once (I7).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SessionUsage {
    /// The number of sessions.
    pub count: usize,
    /// The bytes of their remembered replies.
    pub reply_bytes: u64,
}

impl PackedUsage {
    pub(crate) fn add(&mut self, stored: usize, raw: usize) {
        self.values = self.values.saturating_add(1);
        self.stored_bytes = self.stored_bytes.saturating_add(count(stored));
        self.raw_bytes = self.raw_bytes.saturating_add(count(raw));
    }

    pub(crate) fn remove(&mut self, stored: usize, raw: usize) {
        self.values = self.values.saturating_sub(1);
        self.stored_bytes = self.stored_bytes.saturating_sub(count(stored));
        self.raw_bytes = self.raw_bytes.saturating_sub(count(raw));
    }
}

fn count(bytes: usize) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}

impl Usage {
    /// Reads a cell of the usage tree, which only `store::usage` writes.
    pub(crate) fn stored(cell: &[u8]) -> Self {
        let mut reader = Reader::new(cell);
        let keys = reader.number().unwrap_or_default();
        let bytes = reader.number().unwrap_or_default();
        Self { keys, bytes }
    }
}

/// The sizes of the parts of the state, for operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Statistics {
    /// The keys and bytes of all namespaces together.
    pub usage: Usage,
    /// The compressed values among them.
    pub packed: PackedUsage,
    /// The number of changes in the history. Each is stored with the version that it replaced.
    pub history_entries: usize,
    /// The bytes of the history: changes, replaced versions and tombstones.
    pub history_bytes: u64,
    /// The size that counts towards the limit of the store, and this limit.
    pub size: StoreSize,
}

impl Statistics {
    /// Returns the bytes of keys and values before compression.
    #[must_use]
    pub const fn raw_bytes(&self) -> u64 {
        self.usage
            .bytes
            .saturating_sub(self.packed.stored_bytes)
            .saturating_add(self.packed.raw_bytes)
    }
}

impl ReadView {
    pub(crate) fn new(state: Arc<State>) -> Self {
        let now = state.now;
        Self { state, now }
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    /// Returns the revision that the view shows.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.state.revision
    }

    /// Returns the machine version by which the replicas of the cluster apply entries.
    #[must_use]
    pub fn version(&self) -> ClusterVersion {
        self.state.version
    }

    /// Returns the rule by which reads and writes calculate in the machine version of the cluster.
    #[must_use]
    pub fn arithmetic(&self) -> Arithmetic {
        self.state.arithmetic()
    }

    /// Returns the replicated clock, which decides what has expired.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// Returns the clock advanced by `age`, the time since the last entry. While all deadlines are distant, entries are
    /// rare, and remaining lifetimes would otherwise stand still. A clock stays as it is if it is recent, or if nothing can
    /// expire. It stays far before the first deadline (I17).
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn now_after(&self, age: impl FnOnce() -> Millis) -> Timestamp {
        /// Up to this age, in milliseconds, a clock counts as recent.
        const RECENT_MS: u64 = 200;
        let Some(deadline) = self.state.first_deadline else {
            return self.now;
        };
        let left = deadline.since(self.state.now).get();
        let most = (left / 100).max(crate::limits::sole_voter_rest_ms(left));
        if most <= RECENT_MS {
            return self.now;
        }
        match age().get().min(most) {
            ..=RECENT_MS => self.now,
            by => self.state.now.plus(Millis::new(by)),
        }
    }

    /// Returns this view with the clock that [`ReadView::now_after`] has given.
    #[doc(hidden)]
    #[must_use]
    pub fn at(mut self, now: Timestamp) -> Self {
        self.now = now;
        self
    }

    /// Returns a weak reference to the state, which all clones of this view share.
    pub(crate) fn downgrade(&self) -> alloc::sync::Weak<State> {
        Arc::downgrade(&self.state)
    }

    /// Returns the log index of the last entry that the view contains.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.state.applied
    }

    /// Returns the oldest readable revision; 0 if nothing was ever compacted.
    #[must_use]
    pub fn compact_revision(&self) -> Revision {
        self.state.compact_revision
    }

    /// Returns this view as if the history before a revision were compacted.
    #[doc(hidden)]
    #[must_use]
    pub fn since(&self, oldest: Revision) -> Self {
        if oldest <= self.compact_revision() {
            return self.clone();
        }
        let mut state = State::clone(&self.state);
        state.compact_revision = oldest.min(state.revision);
        Self::new(Arc::new(state))
    }

    /// Returns this view under an earlier revision, after which keys have only expired.
    #[doc(hidden)]
    #[must_use]
    pub fn numbered(&self, revision: Revision) -> Self {
        let mut state = State::clone(&self.state);
        state.revision = revision.min(state.revision).max(state.compact_revision);
        Self::new(Arc::new(state))
    }

    /// Returns the settings that the state machine uses.
    #[must_use]
    pub fn settings(&self) -> Settings {
        self.state.settings
    }

    /// Returns the number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.state.live.len()
    }

    /// Returns whether there are no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.state.live.is_empty()
    }

    /// Returns the usage of a namespace: see [`crate::key::namespace_of`]. The numbers are exact (I10).
    #[must_use]
    pub fn usage(&self, namespace: &[u8]) -> Usage {
        self.state
            .usage
            .get(namespace)
            .map_or(Usage::default(), |cell| Usage::stored(&cell))
    }

    /// Returns all namespaces that contain keys, in order, with their usage.
    pub fn namespaces(&self) -> impl Iterator<Item = (&[u8], Usage)> {
        self.state
            .usage
            .iter()
            .map(|(namespace, cell)| (namespace, Usage::stored(&cell)))
    }

    /// Returns the size of the session table after the last batch.
    #[must_use]
    pub fn sessions(&self) -> SessionUsage {
        self.state.session_usage
    }

    /// Returns the sizes of the parts of the state.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        Statistics {
            usage: self.state.total,
            packed: self.state.packed,
            history_entries: self.state.changes.len(),
            history_bytes: self.state.history_bytes,
            size: self.size(),
        }
    }

    /// Returns the record of `key`, if the key exists. Allocates nothing.
    #[must_use]
    pub fn get<'a>(&'a self, key: &'a [u8]) -> Option<RecordRef<'a>> {
        // I17: expired keys are removed before a view is taken, so every key that is present is live.
        self.state
            .live
            .get(key)
            .and_then(|cell| RecordRef::new(key, VersionCell::alone(cell)))
    }

    /// Returns the record of `key` in a form that outlives this view.
    #[must_use]
    pub fn get_pinned(&self, key: &[u8]) -> Option<PinnedRecord> {
        self.state.live.get_pinned(key).and_then(PinnedRecord::new)
    }

    /// Does the same as [`ReadView::get_pinned`], but copies a small record. A pin changes a reference count, for which all
    /// threads that read neighbouring keys contend.
    #[doc(hidden)]
    #[must_use]
    pub fn get_copied(&self, key: &[u8]) -> Option<PinnedRecord> {
        PinnedRecord::new(self.state.live.get(key)?.into())
    }

    /// Returns whether `key` exists.
    #[must_use]
    pub fn contains_key(&self, key: &[u8]) -> bool {
        self.state.live.contains_key(key)
    }

    /// Returns the record of `key` as it was at `revision` (I11).
    ///
    /// # Errors
    ///
    /// If the revision is compacted or does not exist yet.
    pub fn get_at<'a>(
        &'a self,
        key: &'a [u8],
        revision: Revision,
    ) -> Result<Option<RecordRef<'a>>, ViewError> {
        self.check_revision(revision)?;
        let version = self.state.in_force(self.state.newest(key), revision);
        Ok(version.and_then(|version| RecordRef::new(key, version)))
    }

    /// Counts the keys in `range`, now or at a revision. Visits them only if many changes have followed the revision.
    ///
    /// # Errors
    ///
    /// If the revision is compacted or does not exist yet.
    pub fn count(&self, range: &KeyRange, revision: Option<Revision>) -> Result<u64, ViewError> {
        let request = ScanRequest {
            revision,
            output: ScanOutput::Count,
            ..ScanRequest::new(range.clone())
        };
        self.scan(&request).map(|page| page.count)
    }

    /// Checks that this view can read `revision`.
    pub(crate) fn check_revision(&self, revision: Revision) -> Result<(), ViewError> {
        if revision > self.state.revision {
            return Err(ViewError::FutureRevision {
                revision: self.state.revision,
            });
        }
        if revision < self.state.compact_revision {
            return Err(ViewError::Compacted {
                compact_revision: self.state.compact_revision,
            });
        }
        Ok(())
    }
}

/// Checks the requested number of items on a page.
fn check_page_limit(limit: usize, limit_max: usize) -> Result<(), ViewError> {
    if (1..=limit_max).contains(&limit) {
        Ok(())
    } else {
        Err(ViewError::PageLimit { limit, limit_max })
    }
}

impl fmt::Debug for ReadView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadView")
            .field("applied", &self.applied())
            .field("revision", &self.revision())
            .field("keys", &self.len())
            .finish_non_exhaustive()
    }
}
