//! The status of an index, as callers see it.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::sync::Arc;
use core::ops::Bound;

use bytes::Bytes;

use super::extract::{IRREGULAR, PARTLY_KNOWN};
use super::{Fill, Index, IndexDefinition};
use crate::error::{Error, ErrorKind};
use crate::ids::Revision;
use crate::key::Key;
use crate::limits::INDEX_ENTRIES_PER_RECORD_MAX;

/// The progress of an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IndexProgress {
    /// The index covers only records written after this revision, as requested.
    WritesSince(Revision),
    /// The index is being filled and cannot be used for lookups yet.
    Filling {
        /// The number of keys visited so far.
        keys: u64,
    },
    /// The index covers all records.
    Ready,
    /// The index could not be built: [`IndexStatus::failure`] says why. It covers no records and rejects no writes.
    Failed {
        /// The record at which the fill ended, or `(hidden)` if the caller may not read its key.
        duplicate: Key,
    },
}

/// An index with its current status.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IndexStatus {
    /// The definition.
    pub definition: Arc<IndexDefinition>,
    /// The progress.
    pub progress: IndexProgress,
    /// The number of entries.
    pub entries: usize,
    /// Whether the index has failed because the store reached its limit.
    pub lacks_room: bool,
    /// Whether the index has failed because a record has too many values, or is too large to be searched for them.
    pub has_large_record: bool,
    /// If the index has failed at a duplicate: the other record with that value, or `(hidden)`. Known from machine
    /// version 6 on.
    pub duplicate_of: Option<Key>,
    /// The number of records whose values lookups can miss. Only an index that was built before machine version 6 has
    /// such records.
    pub incomplete_records: usize,
}

impl Index {
    pub(crate) fn status(&self) -> IndexStatus {
        let incomplete = (
            Bound::Included(&[PARTLY_KNOWN][..]),
            Bound::Excluded(&[IRREGULAR][..]),
        );
        let mut duplicate_of = None;
        let failed = |key: &Key| IndexProgress::Failed {
            duplicate: key.clone(),
        };
        IndexStatus {
            definition: Arc::clone(&self.definition),
            progress: match &self.fill {
                Fill::NotAsked => IndexProgress::WritesSince(self.since),
                Fill::Upto { visited, .. } => IndexProgress::Filling { keys: *visited },
                Fill::Complete => IndexProgress::Ready,
                Fill::Failed { duplicate, holder } => {
                    duplicate_of.clone_from(holder);
                    failed(duplicate)
                }
                Fill::NoRoom { at } | Fill::TooLarge { at } => failed(at),
            },
            entries: self.entries.len(),
            lacks_room: matches!(self.fill, Fill::NoRoom { .. }),
            has_large_record: matches!(self.fill, Fill::TooLarge { .. }),
            duplicate_of,
            incomplete_records: self.entries.count(incomplete),
        }
    }
}

impl IndexStatus {
    /// Returns why the index could not be built, and which records to correct. `None` unless it has failed.
    #[must_use]
    pub fn failure(&self) -> Option<Error> {
        let IndexProgress::Failed { duplicate: key } = &self.progress else {
            return None;
        };
        let name = self.definition.name();
        let error = |kind, trouble: &str| {
            Error::new(kind, format!("index {name} has failed{trouble}")).with("index", name.to_string())
        };
        if self.lacks_room {
            return Some(error(
                ErrorKind::QuotaExceeded,
                " at the limit of the store: make room",
            ));
        }
        let error = if self.has_large_record {
            let trouble = format!(", because {key} {}: correct the record", too_large());
            error(ErrorKind::BatchTooLarge, &trouble)
        } else if let Some(other) = &self.duplicate_of {
            let trouble = format!(", because {key} repeats a value of {other}: correct one of the records");
            error(ErrorKind::UniqueViolation, &trouble).with("duplicate_of", other.to_string())
        } else {
            let trouble = format!(", because {key} repeats a value: correct the record");
            error(ErrorKind::UniqueViolation, &trouble)
        };
        Some(error.with("key", key.to_string()))
    }

    /// Replaces the keys that a caller may not read.
    #[doc(hidden)]
    #[must_use]
    pub fn shown(mut self, shows: impl Fn(&[u8]) -> bool) -> Self {
        let hide = |key: &mut Key| {
            if !shows(key.as_bytes()) {
                *key = Key::trusted(Bytes::from_static(b"(hidden)"));
            }
        };
        if let IndexProgress::Failed { duplicate } = &mut self.progress {
            hide(duplicate);
        }
        self.duplicate_of.iter_mut().for_each(hide);
        self
    }
}

/// Says what is wrong with a record that an index cannot cover.
pub(crate) fn too_large() -> String {
    format!("has more than {INDEX_ENTRIES_PER_RECORD_MAX} values, or is too large to be searched for them")
}
