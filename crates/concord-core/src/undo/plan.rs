//! Plans an undo: compares the present with a view of the past, key by key.

mod span;

use alloc::format;
use alloc::vec::Vec;
use core::ops::ControlFlow;

use bytes::Bytes;

use super::rule::Present;
use super::{Action, Counts, Earlier, PlanId, Report, Skip, Target, Undo, UndoWrite};
use crate::error::{Error, ErrorKind};
use crate::ids::{Revision, Timestamp};
use crate::key::{Key, KeyRange};
use crate::limits::{UNDO_BYTES_MAX, UNDO_KEYS_MAX, UNDO_LISTED_BYTES_MAX};
use crate::policy::{Caller, Guard};
use crate::record::RecordRef;
use crate::record::cell::stored;
use crate::view::{ChangeKind, Direction, KeyFilter, ReadView, Step, past};

/// The inputs of a plan.
#[derive(Clone, Copy, Debug)]
pub struct Planner<'a> {
    /// The current state.
    pub now: &'a ReadView,
    /// A view that can read the restored revision and, for a revert, the reverted one. It may be `now`.
    pub then: &'a ReadView,
    /// What to undo.
    pub target: Target,
    /// The keys to consider.
    pub range: &'a KeyRange,
    /// The current time, which decides what has expired.
    pub time: Timestamp,
    /// The guard of the caller's writes, which decides which leases it may use.
    pub guard: Option<&'a Guard>,
    /// The keys that the caller may read. `None` if it may read the whole range, as the caller of a rollback must.
    pub filter: Option<&'a dyn KeyFilter>,
    /// Whether the plan ends at the limits of one revision. Otherwise it counts the keys beyond them.
    pub is_batch: bool,
    /// The maximum length of each list in the report.
    pub listed_max: usize,
}

/// A plan.
#[derive(Clone, Debug)]
pub struct Planned {
    /// What the plan would do.
    pub report: Report,
    /// The command that does it; `None` if there is nothing to write, or too much.
    pub command: Option<Undo>,
}

/// What a key adds to the size of a write, beside its bytes: its share of the lists and trees that carry it.
pub const KEY_WEIGHT_BYTES: usize = 64;

/// How much a plan asks of the nodes.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Extent {
    /// The size of its writes: keys, stored values and [`KEY_WEIGHT_BYTES`] each.
    pub bytes: usize,
    /// How many of its first writes fit into one revision.
    pub keys_fitting: usize,
    /// The size of these.
    pub bytes_fitting: usize,
    /// The counted size of the records that it writes, without their index entries.
    pub added_bytes: u64,
    /// The same of the records that it replaces or deletes.
    pub removed_bytes: u64,
    /// The number of keys that it skips as [`Skip::ChangedLater`].
    pub changed_later: u64,
}

impl Planner<'_> {
    /// Makes the plan. A rollback visits each key of the range, and a revert each key of its revision.
    ///
    /// # Errors
    ///
    /// `compacted` or `future_revision` if `then` lacks the revision. `forbidden` if the filter hides any key of a
    /// reverted revision, inside the range or outside.
    pub fn plan(&self) -> Result<Planned, Error> {
        self.plan_within(usize::MAX).map(|(planned, _)| planned)
    }

    /// Like [`Planner::plan`], for nodes whose memory allows writes of `bytes_max` in one revision.
    #[doc(hidden)]
    pub fn plan_within(&self, bytes_max: usize) -> Result<(Planned, Extent), Error> {
        self.then.check_revision(self.target.named())?;
        self.then.check_revision(self.target.restored())?;
        let caller = self.guard.map_or(Caller::NOBODY, Caller::of);
        let mut draft = Draft::new(self, &caller, bytes_max);
        match self.target {
            Target::Rollback(revision) => self.rollback(revision, &mut draft),
            Target::Revert(revision) => self.revert(revision, &mut draft)?,
        }
        Ok(draft.finish())
    }

    fn rollback(&self, revision: Revision, draft: &mut Draft<'_>) {
        let mut live = self.now.records(self.range, Direction::Ascending).peekable();
        let bounds = self.range.bounds();
        past::walk(
            self.then.state(),
            bounds,
            Direction::Ascending,
            revision,
            |step| {
                let Step::Record(then) = step else {
                    return ControlFlow::Continue(());
                };
                while let Some(now) = live.next_if(|now| now.key() < then.key()) {
                    draft.visit(now.key(), Some(now), None)?;
                }
                draft.visit(
                    then.key(),
                    live.next_if(|now| now.key() == then.key()),
                    Some(then),
                )
            },
        );
        let _ = live.try_for_each(|now| draft.visit(now.key(), Some(now), None));
    }

    fn revert(&self, revision: Revision, draft: &mut Draft<'_>) -> Result<(), Error> {
        let changes = self.then.changes(self.target.restored())?;
        let changes = changes.take_while(|change| change.revision() == revision);
        let mut changes: Vec<_> = changes.collect();
        // Before the range applies: otherwise the refusal would tell whether a hidden key lies in the range.
        if self
            .filter
            .is_some_and(|filter| changes.iter().any(|change| !filter.shows(change.key())))
        {
            let message = format!(
                "revision {revision} has changed keys that you may not read: name a prefix of which you may read all keys"
            );
            return Err(Error::new(ErrorKind::Forbidden, message));
        }
        changes.retain(|change| self.range.contains(change.key()));
        changes.sort_unstable_by_key(|change| change.key());
        for change in changes {
            let key = change.key();
            let newest = |view: &ReadView| view.state().newest(key).map(|it| stored(it.bytes).revision());
            // A key without a tombstone was removed before the compaction: by this revision, or by a later one.
            let is_unchanged = match newest(self.now) {
                Some(newest) => newest == revision,
                None => change.kind() != ChangeKind::Put && newest(self.then) == Some(revision),
            };
            let flow = match is_unchanged {
                true => draft.visit(key, self.now.get(key), change.previous()),
                false => draft.visit_changed(key, change.previous()),
            };
            if flow.is_break() {
                break;
            }
        }
        Ok(())
    }
}

/// A plan in progress. Keys arrive in ascending order.
struct Draft<'a> {
    planner: &'a Planner<'a>,
    present: Present<'a>,
    report: Report,
    writes: Vec<UndoWrite>,
    write_bytes: usize,
    bytes_max: usize,
    extent: Extent,
    listed_bytes: [usize; 2],
}

impl<'a> Draft<'a> {
    fn new(planner: &'a Planner<'a>, caller: &'a Caller, bytes_max: usize) -> Self {
        let to_revision = planner.target.restored();
        Self {
            planner,
            present: Present {
                state: planner.now.state(),
                time: planner.time,
                caller,
            },
            report: Report {
                revision: planner.now.revision(),
                to_revision,
                to_time: planner.then.time_of(to_revision),
                counts: Counts::default(),
                keys: Vec::new(),
                skipped: 0,
                skipped_keys: Vec::new(),
                plan: PlanId::EMPTY,
                is_too_large: false,
                next: None,
            },
            writes: Vec::new(),
            write_bytes: 0,
            bytes_max,
            extent: Extent::default(),
            listed_bytes: [0; 2],
        }
    }

    fn visit(
        &mut self,
        key: &[u8],
        now: Option<RecordRef<'_>>,
        then: Option<RecordRef<'_>>,
    ) -> ControlFlow<()> {
        if self.report.next.is_some() {
            return ControlFlow::Break(());
        }
        match self.present.decide(key, now, then) {
            Ok(None) => ControlFlow::Continue(()),
            Ok(Some(action)) => self.write(key, action, now, then),
            Err(reason) => self.skip(key, reason),
        }
    }

    /// Visits a key that has changed after the reverted revisions. A revert never writes it.
    fn visit_changed(&mut self, key: &[u8], then: Option<RecordRef<'_>>) -> ControlFlow<()> {
        match self.present.decide(key, self.planner.now.get(key), then) {
            Ok(None) => ControlFlow::Continue(()),
            // The later change is the only reason for this skip.
            Ok(Some(_)) | Err(Skip::Leased) => {
                self.extent.changed_later += 1;
                // A confirmation allows only the part that its dry run has shown.
                self.report.plan = self.report.plan.with(key, [0, 0]);
                self.skip(key, Skip::ChangedLater)
            }
            Err(reason) => self.skip(key, reason),
        }
    }

    fn write(
        &mut self,
        key: &[u8],
        action: Action,
        now: Option<RecordRef<'_>>,
        then: Option<RecordRef<'_>>,
    ) -> ControlFlow<()> {
        let value_bytes = then.map_or(0, |then| then.stored().bytes().len());
        self.write_bytes = self.write_bytes.saturating_add(key.len() + value_bytes);
        let weight = self
            .extent
            .bytes
            .saturating_add(key.len() + value_bytes + KEY_WEIGHT_BYTES);
        // One write always fits: a request has carried it before.
        let is_full = self.writes.len() >= UNDO_KEYS_MAX
            || (self.write_bytes > UNDO_BYTES_MAX || weight > self.bytes_max) && !self.writes.is_empty();
        if is_full && self.planner.is_batch {
            self.report.next = Some(owned(key));
            return ControlFlow::Break(());
        }
        if is_full {
            (self.report.is_too_large, self.writes) = (true, Vec::new());
        } else if !self.report.is_too_large {
            let earlier = then.as_ref().map(Earlier::of);
            self.writes.push(UndoWrite {
                key: owned(key),
                earlier,
            });
            (self.extent.keys_fitting, self.extent.bytes_fitting) = (self.writes.len(), weight);
        }
        let counted = |record: RecordRef<'_>| record.counted_bytes();
        self.extent.bytes = weight;
        self.extent.added_bytes += then.map_or(0, counted);
        self.extent.removed_bytes += now.map_or(0, counted);
        self.report.counts.add(action);
        let revisions = [now, then].map(|record| record.map_or(0, |record| record.mod_revision().get()));
        self.report.plan = self.report.plan.with(key, revisions);
        let [bytes, _] = &mut self.listed_bytes;
        list(&mut self.report.keys, bytes, self.planner.listed_max, key, action);
        ControlFlow::Continue(())
    }

    fn skip(&mut self, key: &[u8], reason: Skip) -> ControlFlow<()> {
        self.report.skipped = self.report.skipped.saturating_add(1);
        let [_, bytes] = &mut self.listed_bytes;
        list(
            &mut self.report.skipped_keys,
            bytes,
            self.planner.listed_max,
            key,
            reason,
        );
        ControlFlow::Continue(())
    }

    fn finish(self) -> (Planned, Extent) {
        let range = match &self.report.next {
            Some(next) => {
                let before = KeyRange::between(Bytes::new(), next.clone().into_bytes());
                self.planner.range.intersection(&before)
            }
            None => self.planner.range.clone(),
        };
        let command = (!self.writes.is_empty()).then_some(Undo {
            target: self.planner.target,
            range,
            planned_at: self.report.revision,
            includes_later: false,
            writes: self.writes,
        });
        let report = self.report;
        (Planned { report, command }, self.extent)
    }
}

/// Adds a key to a list that has room.
fn list<T>(keys: &mut Vec<(Key, T)>, bytes: &mut usize, count_max: usize, key: &[u8], fact: T) {
    if keys.len() < count_max && *bytes < UNDO_LISTED_BYTES_MAX {
        *bytes = bytes.saturating_add(key.len());
        keys.push((owned(key), fact));
    }
}

fn owned(key: &[u8]) -> Key {
    Key::trusted(Bytes::copy_from_slice(key))
}

/// The checksum is FNV-1a. It detects accidents only: a caller that confirms a plan may make its writes anyway.
impl PlanId {
    const EMPTY: Self = Self(0xcbf2_9ce4_8422_2325);

    fn with(self, key: &[u8], [now, then]: [u64; 2]) -> Self {
        let length = u64::try_from(key.len()).unwrap_or(u64::MAX);
        let numbers = [length, now, then].map(u64::to_le_bytes);
        let bytes = numbers.as_flattened().iter().chain(key);
        Self(bytes.fold(self.0, |sum, byte| {
            (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
        }))
    }
}
