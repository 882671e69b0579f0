//! The history of one key.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::{ChangeKind, Direction, ReadView, ViewError, check_page_limit};
use crate::ids::Revision;
use crate::key::Key;
use crate::limits::{HISTORY_PAGE_MAX, SCAN_PAGE_BYTES};
use crate::record::cell::{self, StoredCell};
use crate::record::{Record, RecordRef};
use crate::state::VersionCell;

/// A request for one page of a key's versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryRequest {
    /// The key, which may be absent now.
    pub key: Key,
    /// Oldest first (ascending) or newest first.
    pub direction: Direction,
    /// The number of versions on the page, 1 to [`HISTORY_PAGE_MAX`].
    pub limit: usize,
    /// Continues after this revision, in the direction of the listing.
    pub after: Option<Revision>,
}

/// The state of a key from one revision on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Version {
    /// The key has this record, from its `mod_revision` on.
    Record(Record),
    /// The key is absent.
    Removed {
        /// The revision that removed it.
        revision: Revision,
        /// How it was removed.
        kind: ChangeKind,
    },
}

impl Version {
    /// Returns the revision that created this version.
    #[must_use]
    pub fn revision(&self) -> Revision {
        match self {
            Self::Record(record) => record.mod_revision,
            Self::Removed { revision, .. } => *revision,
        }
    }
}

/// A page of versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryPage {
    /// The versions in the requested order: all versions after the compaction revision, and the record that
    /// was in force at that revision.
    pub versions: Vec<Version>,
    /// The value of [`HistoryRequest::after`] for the next page; `None` on the last page.
    pub next: Option<Revision>,
}

impl HistoryRequest {
    /// Creates a request for all versions of a key, newest first, on one page of maximum size.
    #[must_use]
    pub fn new(key: Key) -> Self {
        Self {
            key,
            direction: Direction::Descending,
            limit: HISTORY_PAGE_MAX,
            after: None,
        }
    }
}

impl ReadView {
    /// Returns the versions of a key that are still in the history.
    ///
    /// # Errors
    ///
    /// If the limit is out of range, or a compressed value is corrupt.
    pub fn history(&self, request: &HistoryRequest) -> Result<HistoryPage, ViewError> {
        let limit = request.limit;
        check_page_limit(limit, HISTORY_PAGE_MAX)?;
        let found: Vec<VersionCell<'_>> = match request.direction {
            Direction::Descending => {
                let before = request.after.unwrap_or(Revision::new(u64::MAX));
                let newest = before.get().checked_sub(1).map(Revision::new);
                let newest =
                    newest.and_then(|newest| self.versions_from(&request.key, newest.min(self.revision())));
                newest
                    .into_iter()
                    .flatten()
                    .take(limit.saturating_add(1))
                    .collect()
            }
            Direction::Ascending => {
                // The chain leads only from new to old, so all newer versions must be passed first.
                let after = request.after.unwrap_or_default();
                let all = self
                    .versions_from(&request.key, self.revision())
                    .into_iter()
                    .flatten();
                let newer = all.take_while(|version| cell::stored(version.bytes).revision() > after);
                let mut last: VecDeque<VersionCell<'_>> = VecDeque::new();
                for version in newer {
                    last.push_back(version);
                    if last.len() > limit.saturating_add(1) {
                        last.pop_front();
                    }
                }
                last.into_iter().rev().collect()
            }
        };
        page(&request.key, &found, limit)
    }

    /// Returns the versions of a key, from the one in force at `newest` back to the one in force at the
    /// compaction revision.
    fn versions_from<'a>(
        &'a self,
        key: &'a Key,
        newest: Revision,
    ) -> Option<impl Iterator<Item = VersionCell<'a>>> {
        let state = self.state();
        let oldest = state.compact_revision;
        let first = state.in_force(state.newest(key.as_bytes()), newest.max(oldest))?;
        let chain = core::iter::successors(Some(first), |version| {
            let place = cell::stored(version.bytes).link().place;
            // Compaction works in steps, so versions that were replaced at or before the compaction revision
            // may still exist. Readers must not see them.
            if place.revision <= state.compact_revision {
                None
            } else {
                state.before(place)
            }
        });
        let chain = chain.skip_while(move |version| cell::stored(version.bytes).revision() > newest);
        // The history of a key that was absent at the compaction revision begins after it.
        Some(chain.filter(|version| match cell::stored(version.bytes) {
            StoredCell::Tombstone { link, .. } => link.place.revision > state.compact_revision,
            StoredCell::Record { .. } => true,
        }))
    }
}

/// Builds a page. `found` contains one version more than the limit if there is another page.
fn page(key: &Key, found: &[VersionCell<'_>], limit: usize) -> Result<HistoryPage, ViewError> {
    let mut versions = Vec::new();
    let mut bytes = 0_usize;
    for version in found {
        if versions.len() >= limit || bytes >= SCAN_PAGE_BYTES {
            let next = versions.last().map(Version::revision);
            return Ok(HistoryPage { versions, next });
        }
        versions.push(match cell::stored(version.bytes) {
            StoredCell::Tombstone { kind, link } => Version::Removed {
                revision: link.place.revision,
                kind,
            },
            StoredCell::Record { .. } => {
                let Some(record) = RecordRef::new(key.as_bytes(), *version) else {
                    continue;
                };
                bytes = bytes.saturating_add(record.value_len());
                Version::Record(record.to_record()?)
            }
        });
    }
    Ok(HistoryPage { versions, next: None })
}
