//! Compaction of history: by request, age, number of revisions or size.
//!
//! The compaction revision moves immediately and decides which reads are possible. The data that it makes
//! unreachable is removed in the order of the change log, a bounded number of changes per batch. Once
//! revision r is compacted, a change at r makes the version before it unreachable. A delete also makes its
//! own tombstone unreachable. Both are removed together with the change.
//!
//! From machine version 4 on, the changes of r itself stay if they are few, without the large versions that they
//! replaced. A watch of the etcd API can start at r, and must then receive all of them.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::Store;
use super::mutate::bytes;
use crate::ids::{Millis, Revision, Timestamp};
use crate::limits::{COMPACTION_MARKS, COMPACTION_MARKS_MAX, COMPACTIONS_PER_BATCH, VALUE_BYTES_MAX};
use crate::mutants::mutant;
use crate::record::cell::{self, Place};
use crate::reply::{InvalidRequestReason, Rejection, Reply};
use crate::settings::{Compaction, Scope, Settings};
use crate::state::{Mark, State, change};
use crate::version::MachineVersion;
use crate::view::rewind::{self, Position, Row};

/// The most changes of the compaction revision that stay. A bulk request has at most 500.
const CHANGES_KEPT_MAX: u32 = 512;

impl State {
    /// Returns whether the oldest change, which is at `place`, stays while the history is within its bytes.
    pub(crate) fn keeps_change(&self, place: Place) -> bool {
        if place.revision != self.compact_revision {
            return place.revision > self.compact_revision;
        }
        let beyond = Place {
            order: CHANGES_KEPT_MAX,
            ..place
        };
        self.version.version >= MachineVersion::FOURTH
            && place.order == 0
            && self.changes.get(beyond).is_none()
    }

    /// Returns whether the version that the change at `place` replaced must still be stored.
    pub(crate) fn keeps_replaced(&self, place: Place) -> bool {
        place.revision > self.compact_revision || self.version.version < MachineVersion::FOURTH
    }
}

/// The time between two marks.
fn spacing(keep: Millis) -> Millis {
    Millis::new((keep.get() / bytes(COMPACTION_MARKS)).max(1))
}

/// Returns when history next exceeds its maximum age, or when the next time mark is due. Without that mark,
/// the last write before a quiet time would outlive its age.
pub(super) fn ages_at(state: &State) -> Option<Timestamp> {
    let keep = state.settings.compaction.keep_ms?;
    state.changes.first()?;
    let Some(last) = state.marks.last() else {
        return Some(state.now);
    };
    if last.revision < state.revision {
        return Some(last.at.plus(spacing(keep)));
    }
    let next = state
        .marks
        .iter()
        .find(|mark| mark.revision > state.compact_revision)?;
    Some(next.at.plus(keep))
}

/// What the removal of the oldest change needs of it.
struct Oldest {
    place: Place,
    cell_bytes: usize,
    /// Whether the version that it replaced is stored apart.
    is_apart: bool,
    /// Its key, if it is a removal.
    removed: Option<Vec<u8>>,
}

impl Oldest {
    fn of(place: Place, cell: &[u8]) -> Self {
        let entry = change::stored(cell);
        Self {
            place,
            cell_bytes: cell.len(),
            is_apart: matches!(entry.before, change::Before::Apart),
            removed: entry.kind.is_removal().then(|| entry.key.to_vec()),
        }
    }
}

impl Store {
    /// Like [`ReadView::rows`](crate::ReadView::rows), without the cost of a view.
    #[doc(hidden)]
    pub fn rows(&self, from: Position, visit: &mut dyn FnMut(&Row<'_>) -> bool) -> bool {
        rewind::rows(&self.state, from, visit)
    }

    pub(super) fn compact(&mut self, revision: Revision) -> Result<Reply, Rejection> {
        let compact_revision = self.state.compact_revision;
        if revision <= compact_revision {
            return Err(Rejection::Compacted { compact_revision });
        }
        if revision > self.state.revision {
            return Err(Rejection::FutureRevision {
                revision: self.state.revision,
            });
        }
        self.state.compact_revision = revision;
        Ok(Reply::Compacted { revision })
    }

    pub(super) fn configure(&mut self, new: Settings, scope: Option<&Scope>) -> Result<Reply, Rejection> {
        let settings = scope.map_or(new, |scope| scope.merge(self.state.settings, new));
        let Settings {
            value_bytes_max,
            compaction,
        } = settings;
        let Compaction {
            keep_ms,
            keep_revisions,
            keep_bytes,
        } = compaction;
        let bounds = [
            Some(value_bytes_max),
            keep_ms.map(Millis::get),
            keep_revisions,
            keep_bytes,
        ];
        if value_bytes_max > VALUE_BYTES_MAX || bounds.contains(&Some(0)) {
            return Err(Rejection::InvalidRequest {
                reason: InvalidRequestReason::SettingOutOfRange,
            });
        }
        self.state.settings = settings;
        Ok(Reply::Configured {
            revision: self.state.revision,
        })
    }

    /// Records which revision is current now, so that its age is known later.
    pub(super) fn mark_time(&mut self) {
        let Some(keep) = self.state.settings.compaction.keep_ms else {
            if !self.state.marks.is_empty() {
                self.state.marks = Arc::default();
            }
            return;
        };
        if self.state.version.version >= MachineVersion::THIRD {
            // The clock can still be 0 at the first entry of a new cluster. Such a mark would date its
            // revision to 1970.
            let start = Timestamp::new(0);
            if self.state.marks.first().is_some_and(|mark| mark.at == start) {
                Arc::make_mut(&mut self.state.marks).retain(|mark| mark.at > start);
            }
            if self.state.now == start {
                return;
            }
        }
        let is_due = self
            .state
            .marks
            .last()
            .is_none_or(|mark| self.state.now.since(mark.at) >= spacing(keep));
        if is_due {
            let mark = Mark {
                at: self.state.now,
                revision: self.state.revision,
            };
            let marks = Arc::make_mut(&mut self.state.marks);
            marks.push(mark);
            // Each time the period is extended, old marks accumulate: remove one of the oldest.
            if marks.len() > COMPACTION_MARKS_MAX {
                marks.remove(1);
            }
        }
        // Only the newest mark that is old enough matters for compaction. The earlier ones are removed.
        let old = self
            .state
            .marks
            .partition_point(|mark| mark.at.plus(keep) <= self.state.now);
        if old > 1 {
            Arc::make_mut(&mut self.state.marks).drain(..old.saturating_sub(1));
        }
    }

    /// Applies the compaction settings and removes some of the unreachable history.
    pub(super) fn compact_some(&mut self) {
        let Compaction {
            keep_ms,
            keep_revisions,
            ..
        } = self.state.settings.compaction;
        if let Some(keep) = keep_revisions {
            let revision = Revision::new(self.state.revision.get().saturating_sub(keep));
            self.state.compact_revision = self.state.compact_revision.max(revision);
        }
        if let Some(keep) = keep_ms
            && let Some(mark) = self
                .state
                .marks
                .first()
                .filter(|mark| mark.at.plus(keep) <= self.state.now)
        {
            self.state.compact_revision = self.state.compact_revision.max(mark.revision);
        }
        self.state.hold_compacted();
        // Twice the number of new changes, so that a backlog shrinks even under load.
        let budget = COMPACTIONS_PER_BATCH.saturating_add(self.batch_changes.saturating_mul(2));
        for _ in 0..budget {
            let Some((place, cell)) = self.state.changes.first() else {
                break;
            };
            let revision = place.revision;
            let drops_next = mutant!("compaction-drops-the-next-delete")
                && (revision == self.state.compact_revision || self.is_next_a_delete());
            let is_kept = self.state.keeps_change(place) && !drops_next;
            if is_kept {
                if !self.is_history_too_large() {
                    break;
                }
                self.state.compact_revision = revision;
            }
            let oldest = Oldest::of(place, cell);
            if is_kept {
                self.state.hold_compacted();
            }
            self.remove_oldest_change(oldest);
        }
        self.free_replaced();
    }

    /// Frees the large versions that the kept changes of the compaction revision have replaced.
    fn free_replaced(&mut self) {
        while let Some((key, _)) = self.state.replaced.first() {
            let place = change::stored_key(key);
            // The versions of a backlog go with their changes, so that the work is bounded.
            let is_unused = !self.state.keeps_replaced(place)
                && self
                    .state
                    .changes
                    .first()
                    .is_some_and(|(oldest, _)| self.state.keeps_change(oldest));
            let Some((key, version)) = is_unused.then(|| self.state.replaced.pop_first()).flatten() else {
                return;
            };
            self.shrink_history(key.len() + version.len());
            self.repacker.note_freed(version.len());
        }
    }

    /// Returns whether there is history left to remove.
    pub(super) fn is_compaction_behind(&self) -> bool {
        let oldest = self.state.changes.first();
        oldest.is_some_and(|(place, _)| !self.state.keeps_change(place) || self.is_history_too_large())
    }

    /// Returns whether the oldest change is a delete directly after the compaction revision.
    fn is_next_a_delete(&self) -> bool {
        let next = self.state.compact_revision.next();
        let oldest = self.state.changes.first();
        oldest.is_some_and(|(place, cell)| place.revision == next && change::stored(cell).kind.is_removal())
    }

    fn remove_oldest_change(&mut self, oldest: Oldest) {
        let key = change::key(oldest.place);
        let mut freed = key.len() + oldest.cell_bytes;
        self.state.changes.drop_first();
        if oldest.is_apart
            && let Some(version) = self.state.replaced.remove(&key)
        {
            freed += key.len() + version.len();
            self.repacker.note_freed(version.len());
        }
        self.shrink_history(freed);
        if let Some(removed) = oldest
            .removed
            .filter(|removed| self.is_tombstone_of(removed, oldest.place))
        {
            self.take_tombstone(&removed);
        }
    }

    /// Returns whether the tombstone of `key` was created by the change at `place`, not by a later one.
    fn is_tombstone_of(&self, key: &[u8], place: Place) -> bool {
        let tombstone = self.state.tombstones.get(key);
        tombstone.is_some_and(|tombstone| cell::stored(tombstone.as_bytes()).link().place == place)
    }
}
