//! Chooses how a query reads its records: by key, or by an index.
//!
//! ```text
//!   filter ──> ways ── one is short ──────────────────> read it whole
//!               └───── all are long ──> read in order ──> page is full
//!                                           └── another way would have ended by now ──> read that one whole
//! ```
//!
//! A way in the order of the query can stop at the end of the page and continue there. Any other way has to be
//! read whole, for every page. So it is worth its cost only if it is short, or if the page takes long to fill.
//! This is not known in advance, because matching records may lie close together. The query therefore counts
//! the other ways while it reads, which costs little, and never reads more than twice what the best way needs.
//!
//! Positions depend only on the order of the query. So each page can choose another way.

use concord_core::key::KeyRange;
use concord_core::limits::PLAN_COUNT_MAX;
use concord_core::select::{Access, Steps};
use concord_core::view::{Direction, KeyFilter, ReadView, ViewError};

use super::answer::Asked;
use super::{OrderBy, Output, Query, QueryError};
use crate::limits::{JSON_SCAN_RECORDS_MAX, STEPS_BETWEEN_LOOKS};

/// An access that finds all records of a query.
#[derive(Clone, Debug)]
pub(super) struct Way {
    pub(super) access: Access,
    /// The conjuncts of the predicate, from 0, that the index answers.
    pub(super) conjuncts: Vec<usize>,
    pub(super) order: Order,
}

/// The order in which an access finds records. Of two accesses with equally many records, the first one here is
/// chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// The order of the query.
    Queried,
    /// Another order, so the records have to be sorted.
    Other,
    /// The order of the query, but only for records with a value. The others are among these keys.
    OfValues(KeyRange),
}

/// Counts the records of several ways at the same time, up to the end of the shortest.
pub(super) struct Race<'a> {
    ways: Vec<Steps<'a>>,
    /// The place of the way by key.
    keys: Option<usize>,
}

impl Race<'_> {
    /// Counts one more record of each way. Returns the place of a way that has no more.
    pub(super) fn ended(&mut self) -> Option<usize> {
        self.ways.iter_mut().position(|steps| steps.next().is_none())
    }

    /// Like [`Race::ended`], while the keys are searched for records without a value. To sort all keys would cost more.
    pub(super) fn ended_by_index(&mut self) -> Option<usize> {
        let mut ways = self.ways.iter_mut().enumerate();
        ways.position(|(place, steps)| Some(place) != self.keys && steps.next().is_none())
    }

    /// Returns the place of the shortest way, if it has at most `most` records.
    fn shortest(&mut self, most: u64, is_over: &mut dyn FnMut() -> bool) -> Option<usize> {
        // A single way needs no choice.
        if self.ways.len() < 2 {
            return None;
        }
        for count in 0..=most {
            let ended = self.ended();
            if ended.is_some() {
                return ended;
            }
            if count % STEPS_BETWEEN_LOOKS == STEPS_BETWEEN_LOOKS - 1 && is_over() {
                break;
            }
        }
        None
    }

    /// Lets the way at this place never end.
    pub(super) fn without(mut self, place: usize) -> Self {
        if let Some(steps) = self.ways.get_mut(place) {
            *steps = Box::new(std::iter::repeat(()));
        }
        self
    }
}

impl<'a> Asked<'a, '_> {
    /// Returns all ways, the preferred ones first.
    pub(super) fn ways(&self) -> Result<(Vec<Way>, Race<'a>), QueryError> {
        let mut ways = Vec::new();
        let accesses = self.view.accesses(self.filter);
        let keys = accesses.first().map(|(access, _)| access.clone());
        for (access, conjuncts) in accesses {
            if !self.can_check(&access) {
                continue;
            }
            // An index may not reach back to the revision of the query. The keys do.
            if let Some(order) = self.order_of(&access)? {
                ways.push(Way {
                    access,
                    conjuncts,
                    order,
                });
            }
        }
        if let Some(Access::Keys(keys)) = keys
            && ways.iter().all(|way| way.order == Order::Other)
        {
            ways.extend(self.of_values(keys)?);
        }
        self.avoid_shared_indexes(&mut ways);
        ways.sort_by_key(|way| match (&way.order, &way.access) {
            (Order::Queried, Access::Index(_)) => 0,
            (Order::Queried, Access::Keys(_) | Access::Nothing) => 1,
            (Order::Other, Access::Keys(_) | Access::Nothing) => 2,
            (Order::Other, Access::Index(_)) => 3,
            (Order::OfValues(_), _) => 4,
        });
        let race = Race {
            ways: ways.iter().map(|way| self.steps(way)).collect(),
            keys: ways.iter().position(|way| matches!(way.access, Access::Keys(_))),
        };
        Ok((ways, race))
    }

    /// Keeps a reader with few keys out of ranges of indexes, where counting would pass the entries of all others.
    fn avoid_shared_indexes(&self, ways: &mut Vec<Way>) {
        let is_range = |way: &Way| matches!(&way.access, Access::Index(access) if !access.is_point());
        let few = usize::try_from(self.query.max_scanned)
            .unwrap_or(usize::MAX)
            .min(PLAN_COUNT_MAX);
        let has_few_keys =
            |way: &Way| matches!(way.access, Access::Keys(_)) && self.steps(way).nth(few).is_none();
        if self.shown.is_some() && ways.iter().any(is_range) && ways.iter().any(has_few_keys) {
            ways.retain(|way| !is_range(way));
        }
    }

    /// Returns the order of an access; `None` if it cannot be used at the revision of the query.
    fn order_of(&self, access: &Access) -> Result<Option<Order>, QueryError> {
        if !self.query.is_ordered_by(access) {
            return Ok(Some(Order::Other));
        }
        match self.view.is_in_order(access, self.revision()?, self.shown) {
            Ok(true) => Ok(Some(Order::Queried)),
            Ok(false) => Ok(Some(Order::Other)),
            Err(ViewError::TooManyChanges { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns an index that yields the records with a value in the order of the query.
    fn of_values(&self, keys: KeyRange) -> Result<Option<Way>, QueryError> {
        let OrderBy::Value(extractor) = &self.query.order else {
            return Ok(None);
        };
        let Some(access) = self.view.in_order_of(extractor, &keys) else {
            return Ok(None);
        };
        let order = self.order_of(&access)?;
        Ok(order.map(|_| Way {
            access,
            conjuncts: Vec::new(),
            order: Order::OfValues(keys),
        }))
    }

    fn steps(&self, way: &Way) -> Steps<'a> {
        // Hidden keys do not count: the answer shows which way was chosen.
        let steps = self.view.steps_shown(&way.access, self.shown);
        match &way.order {
            Order::OfValues(keys) => {
                Box::new(steps.chain(self.view.steps_shown(&Access::Keys(keys.clone()), self.shown)))
            }
            Order::Queried | Order::Other => steps,
        }
    }

    /// Returns the place of a way that is so short that reading it whole costs no more than to fill a page.
    pub(super) fn shortest(
        &self,
        ways: &[Way],
        race: &mut Race<'_>,
        is_over: &mut dyn FnMut() -> bool,
    ) -> Option<usize> {
        let count = |number: usize| u64::try_from(number).unwrap_or(u64::MAX);
        let query = self.query;
        let is_sorted = ways.iter().all(|way| way.order == Order::Other);
        let most = if is_sorted || self.output == Output::Count {
            // Whatever the way is, the query reads it to its end.
            query.max_scanned
        } else {
            // With so few records, reading in order could not fill the page before the end.
            let page = query.offset.saturating_add(count(query.limit));
            page.max(count(PLAN_COUNT_MAX)).min(query.max_scanned)
        };
        race.shortest(most, is_over)
    }
}

impl Query {
    /// Returns whether this query has an index that `reading_json`, the same query after [`Query::read_json`], cannot
    /// use, and too many keys to do without it. It counts only the keys that `shown` allows.
    #[doc(hidden)]
    #[must_use]
    pub fn shown_depends_on_document_index(
        &self,
        reading_json: &Self,
        view: &ReadView,
        shown: Option<&dyn KeyFilter>,
    ) -> bool {
        let answered = |query: &Self| -> Vec<usize> {
            let accesses = query.to_filter().map(|filter| view.accesses(&filter));
            accesses
                .into_iter()
                .flatten()
                .flat_map(|(_, conjuncts)| conjuncts)
                .collect()
        };
        let is_ordered = |query: &Self| {
            let OrderBy::Value(extractor) = &query.order else {
                return false;
            };
            let access = view.in_order_of(extractor, &query.range);
            matches!(access, Some(Access::Index(access)) if access.definition().extractor() == extractor)
        };
        let with_json = answered(reading_json);
        let loses_index = answered(self)
            .iter()
            .any(|conjunct| !with_json.contains(conjunct))
            || self.direction == Direction::Descending && is_ordered(self) && !is_ordered(reading_json);
        let most = usize::try_from(self.max_scanned)
            .unwrap_or(usize::MAX)
            .min(JSON_SCAN_RECORDS_MAX);
        loses_index
            && view
                .steps_shown(&Access::Keys(self.range.clone()), shown)
                .nth(most.saturating_sub(1))
                .is_some()
    }

    /// Returns whether an access yields records in the order of the query, apart from those that an index knows only
    /// in part.
    fn is_ordered_by(&self, access: &Access) -> bool {
        match (access, &self.order) {
            (Access::Nothing, _) | (Access::Keys(_), OrderBy::Key) => true,
            (Access::Index(access), OrderBy::Key) => access.is_point(),
            (Access::Keys(_), OrderBy::Value(_)) => false,
            (Access::Index(access), OrderBy::Value(extractor)) => access.is_sorted_by(extractor),
        }
    }
}

/// Returns the smallest range with all keys that a reader may see.
pub(super) fn readable(shown: Option<&dyn KeyFilter>) -> KeyRange {
    let Some(shown) = shown else {
        return KeyRange::all();
    };
    let ranges = shown.ranges();
    let (Some(first), Some(last)) = (ranges.first(), ranges.last()) else {
        return KeyRange::between("", "");
    };
    let start = KeyRange::from(first.start().to_vec());
    match last.end() {
        Some(end) => start.intersection(&KeyRange::between("", end.to_vec())),
        None => start,
    }
}
