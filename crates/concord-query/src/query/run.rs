//! Runs a query on a view.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use concord_core::expr::Scope;
use concord_core::filter::Filter;
use concord_core::ids::{Revision, Timestamp};
use concord_core::index::Extractor;
use concord_core::key::KeyRange;
use concord_core::limits::SCAN_PAGE_BYTES;
use concord_core::record::{Record, RecordRef};
use concord_core::select::{Access, Candidate, IndexAccess, QueryPosition, Walk};
use concord_core::view::{Direction, KeyFilter, ReadView, ViewError, pieces};

use super::answer::Asked;
use super::project::projected;
use super::ways::{Order, Race, Way, readable};
use super::{InvalidQuery, OrderBy, Query, QueryCursor};
use crate::limits::{PASSED_A_SCANNED, STEPS_BETWEEN_LOOKS};

/// What a query returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// Records with their values, or with the selected fields.
    Pairs,
    /// Records without their values.
    Keys,
    /// Only the number of matching records. Limit and offset do not apply.
    Count,
}

/// Where a query starts.
#[derive(Clone, Debug)]
pub enum Start {
    /// At the first record, at the revision of the view.
    Now,
    /// At the first record, at an older revision.
    At(Revision),
    /// After an earlier page, at the revision of that page.
    Behind(QueryCursor),
}

/// Why a query stopped before its page was full or its scan was complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The query scanned as many records as it may.
    MaxScanned,
    /// The deadline passed.
    Deadline,
}

impl Stop {
    /// Returns the name of the reason in every interface.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::MaxScanned => "max_scanned",
            Self::Deadline => "deadline",
        }
    }
}

/// One page of results.
#[derive(Clone, Debug)]
pub struct Found {
    /// The revision of the results, which is the same on every page.
    pub revision: Revision,
    /// The time at which TTLs were evaluated, by the replicated clock.
    pub now: Timestamp,
    /// The records, in order.
    pub records: Vec<Record>,
    /// The number of records on the page. For [`Output::Count`], the number of matching records so far.
    pub count: u64,
    /// Continues after this page. `None`: this is the last page.
    pub cursor: Option<QueryCursor>,
    /// Why the page is shorter than it could be, if it is.
    pub stopped: Option<Stop>,
    /// The number of scanned records.
    pub scanned: u64,
}

/// The error for a query without a result. Nothing was written.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// The query is invalid.
    #[error("{0}")]
    Invalid(#[from] InvalidQuery),
    /// The cursor belongs to another query.
    #[error("cursor belongs to another query")]
    ForeignCursor,
    /// The view cannot answer the query.
    #[error("{0}")]
    View(#[from] ViewError),
    /// The query had to stop before it found a result.
    #[error("query stopped after {scanned} records without a result: {}", match .stopped {
        Stop::MaxScanned => "it reached its limit of scanned records",
        Stop::Deadline => "it reached its deadline",
    })]
    Stopped {
        /// Why the query stopped.
        stopped: Stop,
        /// The number of scanned records.
        scanned: u64,
        /// Continues from where the query stopped. `None`: the results must be sorted, so the scan has to be
        /// completed in one request.
        cursor: Option<QueryCursor>,
    },
}

impl Query {
    /// Runs the query and returns one page. `is_over` returns whether the deadline has passed.
    ///
    /// # Errors
    ///
    /// [`QueryError`], if the query is invalid or stopped before it found a result.
    pub fn run(
        &self,
        view: &ReadView,
        output: Output,
        start: &Start,
        is_over: impl FnMut() -> bool,
    ) -> Result<Found, QueryError> {
        self.run_shown(view, None, output, start, is_over)
    }

    /// Runs the query like [`Query::run`], but returns only keys that `shown` allows. The cursor can contain
    /// a hidden key, so seal it before you hand it out.
    ///
    /// # Errors
    ///
    /// As for [`Query::run`].
    pub fn run_shown(
        &self,
        view: &ReadView,
        shown: Option<&dyn KeyFilter>,
        output: Output,
        start: &Start,
        mut is_over: impl FnMut() -> bool,
    ) -> Result<Found, QueryError> {
        self.check()?;
        if output == Output::Count && self.order != OrderBy::Key {
            // A count has no order. By key, it can stop anywhere and continue.
            let by_key = Self {
                order: OrderBy::Key,
                ..self.clone()
            };
            return by_key.run_shown(view, shown, output, start, is_over);
        }
        let asked = Asked {
            query: self,
            view,
            filter: &self.filter_within(&readable(shown))?,
            shown,
            output,
            start,
        };
        asked.answer(&mut is_over)
    }
}

/// Reads the records of a query by one way.
pub(super) struct Run<'a, 'q> {
    query: &'q Query,
    view: &'a ReadView,
    filter: &'q Filter,
    shown: Option<&'a dyn KeyFilter>,
    /// The number of keys that were skipped as hidden.
    hidden: usize,
    /// Whether the filter allows another hidden key on this page.
    may_skip: bool,
    output: Output,
    /// Counts the records of the other ways.
    race: Option<Race<'a>>,
    /// The place of a way that has fewer records than this run has looked at.
    pub(super) overtaken_by: Option<usize>,
    is_over: &'q mut dyn FnMut() -> bool,
    revision: Revision,
    now: Timestamp,
    after: Option<(Vec<u8>, Vec<u8>)>,
    skip: u64,
    counted: u64,
    work: u64,
    looked_at: u64,
    scanned: u64,
    /// The number of records that were left to the index, in the search for those without a value.
    passed: u64,
    records: Vec<Record>,
    bytes: usize,
    /// The position of the last returned or skipped record, where the next page continues.
    last: Option<(Vec<u8>, Vec<u8>)>,
    is_more: bool,
    is_resumable: bool,
    stopped: Option<Stop>,
    damage: Option<QueryError>,
}

/// Selects which candidates of a walk count.
#[derive(Clone, Copy)]
enum Part<'q> {
    /// All candidates.
    Whole,
    /// Index entries for the value by which a record is ordered.
    Ordered(&'q Extractor),
    /// Records for which the index of this access has no such value.
    Unordered(&'q Extractor, &'q Access),
}

impl Part<'_> {
    fn has(self, value: &[u8], record: &RecordRef<'_>, work: &mut u64) -> bool {
        match self {
            Self::Whole | Self::Unordered(..) => true,
            Self::Ordered(extractor) => sort_key(extractor, record, work) == value,
        }
    }
}

/// Returns the value by which a record is ordered. An expression may take as much work as a predicate.
fn sort_key(extractor: &Extractor, record: &RecordRef<'_>, work: &mut u64) -> Vec<u8> {
    *work = work.saturating_add(STEPS_BETWEEN_LOOKS);
    extractor.sort_key(record)
}

/// Matching records by sort value and key.
type Sorted<'a> = BTreeMap<(Vec<u8>, Vec<u8>), RecordRef<'a>>;

impl<'a, 'q> Run<'a, 'q> {
    pub(super) fn new(
        asked: Asked<'a, 'q>,
        race: Option<Race<'a>>,
        is_over: &'q mut dyn FnMut() -> bool,
    ) -> Result<Self, QueryError> {
        let Asked {
            query, view, output, ..
        } = asked;
        let mut run = Self {
            query,
            view,
            filter: asked.filter,
            shown: asked.shown,
            hidden: 0,
            may_skip: true,
            output,
            race,
            overtaken_by: None,
            is_over,
            revision: asked.revision()?,
            now: view.now(),
            after: None,
            skip: if output == Output::Count { 0 } else { query.offset },
            counted: 0,
            work: 0,
            looked_at: 0,
            scanned: 0,
            passed: 0,
            records: Vec::new(),
            bytes: 0,
            last: None,
            is_more: false,
            is_resumable: true,
            stopped: None,
            damage: None,
        };
        if let Some(position) = asked.position()? {
            run.now = position.now;
            (run.skip, run.counted) = (position.skip, position.counted);
            run.after = Some(position.after.clone());
            run.last.clone_from(&run.after);
        }
        Ok(run)
    }

    pub(super) fn walk(&mut self, way: &Way) -> Result<(), ViewError> {
        match &way.order {
            Order::Queried => return self.stream(&way.access, Part::Whole),
            Order::OfValues(keys) => return self.stream_both(&way.access, keys),
            Order::Other => {}
        }
        self.is_resumable = false;
        // A count that continues must leave out what was counted before.
        if self.output == Output::Count && self.after.is_none() {
            self.count(&way.access)
        } else {
            self.sort(&way.access)
        }
    }

    /// Scans one more record, unless the query has to stop. Returns whether the record matches.
    fn look(&mut self, key: &[u8], record: Option<&RecordRef<'a>>) -> ControlFlow<(), bool> {
        if self.shown.is_some_and(|shown| !shown.shows(key)) {
            return self.hide();
        }
        self.overtaken_by = self.race.as_mut().and_then(Race::ended);
        self.go_on(self.scanned >= self.query.max_scanned)?;
        self.scanned += 1;
        self.work += 1;
        let matches = record.is_some_and(|record| self.filter.holds(record, self.now, &mut self.work));
        ControlFlow::Continue(matches)
    }

    /// Like [`Run::look`], but passes a record that belongs to another part.
    fn look_in(
        &mut self,
        part: Part<'_>,
        key: &[u8],
        record: Option<&RecordRef<'a>>,
    ) -> ControlFlow<(), bool> {
        let (Part::Unordered(extractor, by_value), Some(found)) = (part, record) else {
            return self.look(key, record);
        };
        if self.shown.is_some_and(|shown| !shown.shows(key)) {
            return self.hide();
        }
        self.work = self.work.saturating_add(STEPS_BETWEEN_LOOKS);
        if self.view.sort_key_in(by_value, extractor, found).is_empty() {
            return self.look(key, record);
        }
        self.overtaken_by = self.race.as_mut().and_then(Race::ended_by_index);
        self.go_on(self.passed >= self.query.max_scanned.saturating_mul(PASSED_A_SCANNED))?;
        self.passed += 1;
        ControlFlow::Continue(false)
    }

    /// Ends the run if another way is shorter, if it has reached a limit, or if its deadline has passed.
    fn go_on(&mut self, is_at_limit: bool) -> ControlFlow<()> {
        if self.overtaken_by.is_some() {
            return ControlFlow::Break(());
        }
        // Read at least one record, so that every request makes progress.
        if self.scanned == 0 && self.passed == 0 {
            return ControlFlow::Continue(());
        }
        if is_at_limit {
            self.stopped = Some(Stop::MaxScanned);
            return ControlFlow::Break(());
        }
        if self.work.saturating_sub(self.looked_at) >= STEPS_BETWEEN_LOOKS {
            self.looked_at = self.work;
            if (self.is_over)() {
                self.stopped = Some(Stop::Deadline);
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }

    /// Skips a hidden record. Hidden records have their own limit, so that neither the scan limit nor the
    /// number of scanned records reveals them.
    fn hide(&mut self) -> ControlFlow<(), bool> {
        self.work += 1;
        if !self.may_skip {
            self.stopped = Some(Stop::MaxScanned);
            return ControlFlow::Break(());
        }
        self.hidden += 1;
        self.may_skip = !self.shown.is_some_and(|shown| shown.ends_page(self.hidden));
        ControlFlow::Continue(false)
    }

    /// Calls `visit` for each candidate after `after`, in the order of the walk.
    fn each(
        &mut self,
        access: &Access,
        walk: Walk<'_>,
        mut visit: impl FnMut(&mut Self, Candidate<'a, '_>) -> ControlFlow<()>,
    ) -> Result<(), ViewError> {
        let view = self.view;
        let (Access::Keys(range), Some(_)) = (access, self.shown) else {
            return view.candidates(access, walk, |candidate| visit(self, candidate));
        };
        for piece in pieces(range, self.shown, walk.direction) {
            let mut flow = ControlFlow::Continue(());
            view.candidates(&Access::Keys(piece), walk, |candidate| {
                flow = visit(self, candidate);
                flow
            })?;
            if flow.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Reads the records with a value from an index, and the others by key. These come first in ascending order.
    fn stream_both(&mut self, by_value: &Access, keys: &KeyRange) -> Result<(), ViewError> {
        let OrderBy::Value(extractor) = &self.query.order else {
            return Ok(());
        };
        let by_key = Access::Keys(keys.clone());
        let mut parts = [
            (&by_key, Part::Unordered(extractor, by_value)),
            (by_value, Part::Ordered(extractor)),
        ];
        if self.query.direction == Direction::Descending {
            parts.reverse();
        }
        // Hidden keys must not decide how a query reads.
        let all_have_values = self.shown.is_none()
            && self.revision == self.view.revision()
            && self.view.sorts_all(by_value, extractor);
        for (access, part) in parts {
            let is_of_values = matches!(part, Part::Ordered(_));
            if self
                .after
                .as_ref()
                .is_some_and(|(value, _)| value.is_empty() == is_of_values)
            {
                // An earlier page has completed this part.
                continue;
            }
            if is_of_values || !all_have_values {
                self.stream(access, part)?;
            }
            if self.is_more || self.overtaken_by.is_some() || self.stopped.is_some() || self.damage.is_some()
            {
                break;
            }
            self.after = None;
        }
        Ok(())
    }

    /// Reads records that arrive in the order of the query.
    fn stream(&mut self, access: &Access, part: Part<'_>) -> Result<(), ViewError> {
        let after = self.after.clone();
        let is_by_value = matches!(self.query.order, OrderBy::Value(_));
        let walk = Walk {
            direction: self.query.direction,
            revision: self.revision,
            after: after.as_ref().map(|(value, key)| match value.as_slice() {
                [] if is_by_value => (IndexAccess::NO_VALUE, key.as_slice()),
                value => (value, key.as_slice()),
            }),
        };
        self.each(access, walk, |run, candidate| {
            let Candidate { key, value, record } = candidate;
            let hidden = run.hidden;
            let matches = run.look_in(part, key, record.as_ref())?;
            // A hidden key becomes the position only if the page ends at it, and if it has a place in the order.
            if run.hidden > hidden && (run.may_skip || matches!(access, Access::Index(_)) && value.is_empty())
            {
                return ControlFlow::Continue(());
            }
            if let Some(record) = record.filter(|record| matches && part.has(value, record, &mut run.work)) {
                if run.output == Output::Count {
                    // A cursor of the caller can begin with any number.
                    run.counted = run.counted.saturating_add(1);
                } else if run.skip > 0 {
                    run.skip -= 1;
                } else if run.is_full() {
                    run.is_more = true;
                    return ControlFlow::Break(());
                } else {
                    run.push(&record);
                    if run.damage.is_some() {
                        return ControlFlow::Break(());
                    }
                }
            }
            let (by_value, by_key) = run.last.get_or_insert_default();
            by_value.clear();
            if is_by_value && value != IndexAccess::NO_VALUE {
                by_value.extend_from_slice(value);
            }
            by_key.clear();
            by_key.extend_from_slice(key);
            ControlFlow::Continue(())
        })
    }

    /// Counts records. Their order does not matter.
    fn count(&mut self, access: &Access) -> Result<(), ViewError> {
        let walk = self.whole();
        self.each(access, walk, |run, candidate| {
            let matches = run.look(candidate.key, candidate.record.as_ref())?;
            run.counted = run.counted.saturating_add(u64::from(matches));
            ControlFlow::Continue(())
        })
    }

    const fn whole(&self) -> Walk<'static> {
        Walk {
            direction: Direction::Ascending,
            revision: self.revision,
            after: None,
        }
    }

    /// Sorts records that arrive in another order. Keeps only as many as the page needs, and one more.
    fn sort(&mut self, access: &Access) -> Result<(), ViewError> {
        let skip = usize::try_from(self.skip).unwrap_or(usize::MAX);
        let most = skip.saturating_add(self.query.limit).saturating_add(1);
        let mut sorted = Sorted::new();
        let is_ascending = self.query.direction == Direction::Ascending;
        let (walk, after) = (self.whole(), self.after.clone());
        self.each(access, walk, |run, candidate| {
            let matches = run.look(candidate.key, candidate.record.as_ref())?;
            let Some(record) = candidate.record.filter(|_| matches) else {
                return ControlFlow::Continue(());
            };
            let value = match &run.query.order {
                OrderBy::Key => Vec::new(),
                OrderBy::Value(extractor) => sort_key(extractor, &record, &mut run.work),
            };
            let place = (value, record.key().to_vec());
            let is_behind = after.as_ref().is_none_or(|after| {
                if is_ascending {
                    place > *after
                } else {
                    place < *after
                }
            });
            if is_behind && run.output == Output::Count {
                run.counted = run.counted.saturating_add(1);
            } else if is_behind {
                sorted.insert(place, record);
                if sorted.len() > most {
                    // The last record in order is not on this page.
                    let _ = if is_ascending {
                        sorted.pop_last()
                    } else {
                        sorted.pop_first()
                    };
                }
            }
            ControlFlow::Continue(())
        })?;
        if self.stopped.is_none() {
            self.take(sorted, is_ascending);
        }
        Ok(())
    }

    /// Returns whether the run is complete, or another request can continue it.
    pub(super) const fn is_of_use(&self) -> bool {
        self.stopped.is_none() || self.is_resumable
    }

    fn take(&mut self, mut sorted: Sorted<'a>, is_ascending: bool) {
        loop {
            let next = if is_ascending {
                sorted.pop_first()
            } else {
                sorted.pop_last()
            };
            let Some((place, record)) = next else { return };
            if self.skip > 0 {
                self.skip -= 1;
            } else if self.is_full() {
                self.is_more = true;
                return;
            } else {
                self.push(&record);
            }
            self.last = Some(place);
        }
    }

    fn is_full(&self) -> bool {
        self.records.len() >= self.query.limit || self.bytes >= SCAN_PAGE_BYTES
    }

    fn push(&mut self, record: &RecordRef<'a>) {
        let shown = match self.output {
            Output::Keys | Output::Count => record.to_record_without_value(),
            Output::Pairs if self.query.fields.is_empty() => match record.to_record() {
                Ok(record) => record,
                Err(damage) => {
                    self.damage = Some(ViewError::from(damage).into());
                    return;
                }
            },
            Output::Pairs => {
                // Evaluating a field may take as much work as a predicate.
                self.work = self.work.saturating_add(STEPS_BETWEEN_LOOKS);
                let value = match projected(&self.query.fields, &Scope::of(record, self.now), record.key()) {
                    Ok(value) => value,
                    Err(refused) => {
                        self.damage = Some(refused.into());
                        return;
                    }
                };
                Record {
                    value,
                    ..record.to_record_without_value()
                }
            }
        };
        self.bytes = self
            .bytes
            .saturating_add(shown.key.as_bytes().len())
            .saturating_add(shown.value.bytes().len());
        self.records.push(shown);
    }

    pub(super) fn finish(self) -> Result<Found, QueryError> {
        if let Some(damage) = self.damage {
            return Err(damage);
        }
        let goes_on = self.is_more || (self.stopped.is_some() && self.is_resumable);
        let position = self.last.filter(|_| goes_on).map(|after| QueryPosition {
            revision: self.revision,
            now: self.now,
            after,
            skip: self.skip,
            counted: self.counted,
        });
        let cursor = position.map(|position| QueryCursor::new(self.query, position));
        if let Some(stopped) = self.stopped
            && self.records.is_empty()
        {
            return Err(QueryError::Stopped {
                stopped,
                scanned: self.scanned,
                cursor,
            });
        }
        let shown = u64::try_from(self.records.len()).unwrap_or(u64::MAX);
        Ok(Found {
            revision: self.revision,
            now: self.now,
            count: if self.output == Output::Count {
                self.counted
            } else {
                shown
            },
            records: self.records,
            cursor,
            stopped: self.stopped,
            scanned: self.scanned,
        })
    }
}
