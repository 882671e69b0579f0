//! Runs a query on a view.

use std::ops::ControlFlow;

use concord_core::expr::{Scope, TextTime, TimeCheck};
use concord_core::filter::Filter;
use concord_core::ids::{Revision, Timestamp};
use concord_core::index::{Extractor, Sorter, group_start, is_cut};
use concord_core::key::KeyRange;
use concord_core::limits::SCAN_PAGE_BYTES;
use concord_core::record::{Record, RecordRef};
use concord_core::select::{Access, Candidate, IndexAccess, QueryPosition, Walk};
use concord_core::view::{Direction, KeyFilter, ReadView, ViewError, filter_in, pieces};

use super::answer::Asked;
use super::project::projected;
use super::times::text_time;
use super::ways::{Order, Race, Way, readable};
use super::{InvalidQuery, OrderBy, Query, QueryCursor};
use crate::limits::{GROWN_PAGE_BYTES, GROWN_RECORD_BYTES, PASSED_A_SCANNED, STEPS_BETWEEN_LOOKS};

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
pub struct QueryResult {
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
    /// The query compares a time with one that a record has as text.
    #[error("{0} is a time in text")]
    TextTime(TextTime),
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
    ) -> Result<QueryResult, QueryError> {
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
    ) -> Result<QueryResult, QueryError> {
        self.check()?;
        if output == Output::Count && self.order != OrderBy::Key {
            // A count has no order. By key, it can stop anywhere and continue.
            let by_key = Self {
                order: OrderBy::Key,
                ..self.clone()
            };
            return by_key.run_shown(view, shown, output, start, is_over);
        }
        let filter = self.filter_within(&readable(shown))?;
        let times = filter
            .predicate()
            .and_then(|predicate| TimeCheck::new(predicate, &self.times));
        let match_times = self.checks_of_matches(output);
        let asked = Asked {
            query: self,
            view,
            filter: &filter,
            times: times.as_ref(),
            match_times: &match_times,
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
    times: Option<&'q TimeCheck>,
    match_times: &'q [TimeCheck],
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
    /// Whether the page may have more records than the limit of the query.
    may_grow: bool,
    /// The position of the last returned or skipped record, where the next page continues.
    last: Option<(Vec<u8>, Vec<u8>)>,
    /// Whether the run has moved that position.
    has_advanced: bool,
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

/// The matching records of one index value that is cut. The index has them in the order of keys, so they must be sorted.
struct Group<'s> {
    /// The value, while the walk is among its entries.
    value: Option<Vec<u8>>,
    sorter: Sorter<'s>,
}

impl<'a: 'q, 'q> Run<'a, 'q> {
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
            times: asked.times,
            match_times: asked.match_times,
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
            may_grow: false,
            last: None,
            has_advanced: false,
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
        if !self.shows(key) {
            return self.hide();
        }
        self.overtaken_by = self.race.as_mut().and_then(Race::ended);
        self.go_on(self.scanned >= self.query.max_scanned)?;
        self.scanned += 1;
        self.work += 1;
        let arithmetic = self.view.arithmetic();
        let Some(record) = record else {
            return ControlFlow::Continue(false);
        };
        if let Some(check) = self.times {
            self.check_time(check, record)?;
        }
        if !self.filter.holds(record, self.now, arithmetic, &mut self.work) {
            return ControlFlow::Continue(false);
        }
        for check in self.match_times {
            self.check_time(check, record)?;
        }
        ControlFlow::Continue(true)
    }

    /// Ends the run if the result of an expression depends on a time that the record has as text.
    fn check_time(&mut self, check: &TimeCheck, record: &RecordRef<'_>) -> ControlFlow<()> {
        let rules = (self.now, self.view.arithmetic());
        let Some(found) = text_time(check, self.filter, record, rules, &mut self.work) else {
            return ControlFlow::Continue(());
        };
        self.damage = Some(QueryError::TextTime(found));
        ControlFlow::Break(())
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
        if !self.shows(key) {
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
        if self.is_late() {
            self.stopped = Some(Stop::Deadline);
            return ControlFlow::Break(());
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

    /// Passes the entry of a visible key outside the range of the query. It is another table's, so it must not become the
    /// position, which is not sealed. It therefore does not count as scanned: a page of such entries could not continue.
    fn pass_other(&mut self) -> ControlFlow<()> {
        self.overtaken_by = self.race.as_mut().and_then(Race::ended);
        if self.overtaken_by.is_some() {
            return ControlFlow::Break(());
        }
        self.work += 1;
        if self.is_late() {
            self.stopped = Some(Stop::Deadline);
            self.is_resumable &= self.has_advanced;
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    /// Returns whether the deadline has passed. It looks only after enough work.
    fn is_late(&mut self) -> bool {
        if self.work.saturating_sub(self.looked_at) < STEPS_BETWEEN_LOOKS {
            return false;
        }
        self.looked_at = self.work;
        (self.is_over)()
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
        let shown = self.shown;
        for piece in pieces(range, shown, walk.direction) {
            let mut flow = ControlFlow::Continue(());
            self.shown = filter_in(shown, &piece);
            let walked = view.candidates(&Access::Keys(piece), walk, |candidate| {
                flow = visit(self, candidate);
                flow
            });
            self.shown = shown;
            walked?;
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
            if self.has_ended() {
                break;
            }
            self.after = None;
        }
        Ok(())
    }

    /// Reads records that arrive in the order of the query, apart from those of a [`Group`].
    fn stream(&mut self, access: &Access, part: Part<'_>) -> Result<(), ViewError> {
        let mut group = self.first_group()?;
        let after = match &group.value {
            Some(value) => Some((group_start(value, self.query.direction), Vec::new())),
            None => self.after.clone(),
        };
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
            if !value.is_empty() && group.value.as_ref().is_some_and(|open| open != value) {
                run.end_group(&mut group)?;
            }
            if matches!(access, Access::Index(_)) && !run.query.range.contains(key) && run.shows(key) {
                return run.pass_other();
            }
            let is_in_group = is_by_value && is_cut(value);
            if is_in_group && group.value.is_none() && run.shows(key) {
                group.value = Some(value.to_vec());
            }
            let hidden = run.hidden;
            let matches = run.look_in(part, key, record.as_ref())?;
            // A hidden key becomes the position only if the page ends at it, and if it has a place in the order.
            let is_unordered =
                group.value.is_some() || matches!(access, Access::Index(_)) && value.is_empty();
            if run.hidden > hidden && (run.may_skip || is_unordered) {
                return ControlFlow::Continue(());
            }
            let record = record.filter(|record| matches && run.is_in(part, value, record));
            if group.value.is_some() {
                let counts = record.is_some_and(|record| group.sorter.insert(value.to_vec(), record));
                // A full page only needs to know that another record follows.
                if counts && run.is_full() {
                    return run.take(&mut group.sorter);
                }
                return ControlFlow::Continue(());
            }
            if let Some(record) = record {
                run.accept(&record)?;
            }
            let has_value = is_by_value && value != IndexAccess::NO_VALUE;
            run.advance(if has_value { value } else { &[] }, key);
            ControlFlow::Continue(())
        })?;
        if !self.has_ended() {
            let _: ControlFlow<()> = self.end_group(&mut group);
        }
        // The next request would begin at the same position, and stop in the same group.
        if self.stopped.is_some() && group.value.is_some() && !self.has_advanced {
            self.is_resumable = false;
        }
        Ok(())
    }

    /// Returns a sorter for the records after the position of the run, and the value of the group that the position is in.
    fn first_group(&self) -> Result<Group<'q>, ViewError> {
        let query = self.query;
        let order = match &query.order {
            OrderBy::Key => None,
            OrderBy::Value(extractor) => Some(extractor),
        };
        // It keeps as many records as the page needs, and one more.
        let skip = usize::try_from(self.skip).unwrap_or(usize::MAX);
        let page = match self.may_grow {
            true => GROWN_PAGE_BYTES / GROWN_RECORD_BYTES,
            false => skip.saturating_add(query.limit),
        };
        let most = page.saturating_add(1);
        let mut sorter = Sorter::new(order, self.view.arithmetic(), query.direction, most);
        let Some((value, key)) = &self.after else {
            return Ok(Group { value: None, sorter });
        };
        if !is_cut(value) || key.is_empty() {
            sorter.start_after(value.clone(), key.clone());
            return Ok(Group { value: None, sorter });
        }
        // A caller can make up a position, and must learn nothing about a hidden record from it.
        if self.shows(key)
            && let Some(record) = self.view.get_at(key, self.revision)?
            && sorter.start_after_record(value, &record)
        {
            let value = Some(value.clone());
            return Ok(Group { value, sorter });
        }
        // A page ends at a hidden key only before the first visible record of its group.
        sorter.start_after(group_start(value, query.direction), Vec::new());
        Ok(Group { value: None, sorter })
    }

    /// Takes the records of a group whose entries were all visited.
    fn end_group(&mut self, group: &mut Group<'_>) -> ControlFlow<()> {
        let Some(value) = group.value.take() else {
            return ControlFlow::Continue(());
        };
        self.take(&mut group.sorter)?;
        // The next page need not visit the group again.
        self.advance(&group_start(&value, self.query.direction.reversed()), &[]);
        ControlFlow::Continue(())
    }

    fn shows(&self, key: &[u8]) -> bool {
        self.shown.is_none_or(|shown| shown.shows(key))
    }

    const fn has_ended(&self) -> bool {
        self.is_more || self.overtaken_by.is_some() || self.stopped.is_some() || self.damage.is_some()
    }

    /// Returns whether a candidate with this value belongs to a part.
    fn is_in(&mut self, part: Part<'_>, value: &[u8], record: &RecordRef<'_>) -> bool {
        match part {
            Part::Whole | Part::Unordered(..) => true,
            Part::Ordered(extractor) => self.sort_key(extractor, record) == value,
        }
    }

    /// Returns the value by which a record is ordered. An expression may take as much work as a predicate.
    fn sort_key(&mut self, extractor: &Extractor, record: &RecordRef<'_>) -> Vec<u8> {
        self.work = self.work.saturating_add(STEPS_BETWEEN_LOOKS);
        extractor.sort_key(record, self.view.arithmetic())
    }

    /// Counts, skips or returns the next matching record in order. Ends the run if the page has no room for it.
    fn accept(&mut self, record: &RecordRef<'_>) -> ControlFlow<()> {
        if self.output == Output::Count {
            // A cursor of the caller can begin with any number.
            self.counted = self.counted.saturating_add(1);
        } else if self.skip > 0 {
            self.skip -= 1;
        } else if self.is_full() {
            self.is_more = true;
        } else {
            self.push(record);
        }
        if self.is_more || self.damage.is_some() {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    /// Moves the position at which the next page continues.
    fn advance(&mut self, value: &[u8], key: &[u8]) {
        let (last_value, last_key) = self.last.get_or_insert_default();
        value.clone_into(last_value);
        key.clone_into(last_key);
        self.has_advanced = true;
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
        // Each page reads all records, so a caller that continues gets as many as fit. Most callers want only the first page.
        self.may_grow = !self.query.has_limit && self.after.is_some() && self.skip == 0;
        let mut sorter = self.first_group()?.sorter;
        let query = self.query;
        self.each(access, self.whole(), |run, candidate| {
            let matches = run.look(candidate.key, candidate.record.as_ref())?;
            let Some(record) = candidate.record.filter(|_| matches) else {
                return ControlFlow::Continue(());
            };
            let value = match &query.order {
                OrderBy::Key => Vec::new(),
                OrderBy::Value(extractor) => run.sort_key(extractor, &record),
            };
            if sorter.insert(value, record) && run.output == Output::Count {
                run.counted = run.counted.saturating_add(1);
            }
            ControlFlow::Continue(())
        })?;
        if self.stopped.is_none() && self.output != Output::Count {
            let _: ControlFlow<()> = self.take(&mut sorter);
        }
        Ok(())
    }

    /// Returns whether the run is complete, or another request can continue it.
    pub(super) const fn is_of_use(&self) -> bool {
        self.stopped.is_none() || self.is_resumable
    }

    fn take(&mut self, sorter: &mut Sorter<'_>) -> ControlFlow<()> {
        while let Some((value, record)) = sorter.pop() {
            self.accept(&record)?;
            self.advance(&value, record.key());
            // Selected fields can be costly, so a page does not grow after the deadline.
            self.may_grow = self.may_grow && !self.is_late();
        }
        ControlFlow::Continue(())
    }

    fn is_full(&self) -> bool {
        let count = self.records.len();
        if self.may_grow && self.bytes + count * GROWN_RECORD_BYTES < GROWN_PAGE_BYTES {
            return false;
        }
        count >= self.query.limit || self.bytes >= SCAN_PAGE_BYTES
    }

    fn push(&mut self, record: &RecordRef<'_>) {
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
                let scope = Scope::of(record, self.now).with_arithmetic(self.view.arithmetic());
                let value = match projected(&self.query.fields, &scope, record.key()) {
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

    pub(super) fn finish(self) -> Result<QueryResult, QueryError> {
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
        Ok(QueryResult {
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
