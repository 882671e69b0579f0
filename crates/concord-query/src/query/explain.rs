//! Explains how a query would run.

use concord_core::expr::{Expr, Expression};
use concord_core::filter::Filter;
use concord_core::index::IndexName;
use concord_core::key::KeyRange;
use concord_core::limits::PLAN_COUNT_MAX;
use concord_core::select::{Access, conjuncts};
use concord_core::view::ReadView;

use super::answer::Asked;
use super::ways::{Order, Way};
use super::{Output, Query, QueryError, Start};
use crate::limits::QUERY_SCANNED_DEFAULT;

/// The data that a query reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reads {
    /// Nothing, because no key can match.
    Nothing,
    /// All keys.
    FullScan,
    /// A range of keys.
    KeyRange(KeyRange),
    /// A part of an index.
    Index(IndexName),
}

/// The plan of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The data that the query reads.
    pub reads: Reads,
    /// The conditions that the index answers.
    pub by_index: Vec<String>,
    /// The conditions that are checked on every record that is read.
    pub filters: Vec<String>,
    /// Whether records are read in the requested order. If not, the query must read all of them before it can
    /// return the first.
    pub is_in_order: bool,
    /// The number of records to read, as far as they were counted.
    pub records: usize,
    /// Whether there are more records than were counted.
    pub is_more: bool,
}

impl Query {
    /// Explains how the query would run on a view.
    ///
    /// # Errors
    ///
    /// If the query is invalid.
    pub fn explain(&self, view: &ReadView) -> Result<Explanation, QueryError> {
        self.explain_until(view, || false)
    }

    /// Explains like [`Query::explain`], but reads no more records to find the best way once `is_over` returns that the
    /// deadline has passed.
    ///
    /// # Errors
    ///
    /// If the query is invalid.
    pub fn explain_until(
        &self,
        view: &ReadView,
        mut is_over: impl FnMut() -> bool,
    ) -> Result<Explanation, QueryError> {
        self.check()?;
        let filter = self.to_filter()?;
        let way = self.way(view, &filter, &mut is_over)?;
        let steps = view.steps(&way.access).take(PLAN_COUNT_MAX + 1).count();
        let parts = filter
            .predicate()
            .map_or(Vec::new(), |predicate| conjuncts(predicate.root()));
        let by_index = way.conjuncts.iter().filter_map(|place| parts.get(*place));
        let keys = (*filter.range() != KeyRange::all()).then(|| shown(filter.range()));
        let filters = keys
            .into_iter()
            .chain(self.shown.iter().cloned())
            .chain(parts.iter().map(|part| text(part)));
        Ok(Explanation {
            by_index: by_index.map(|part| text(part)).collect(),
            filters: filters.collect(),
            is_in_order: way.order != Order::Other,
            records: steps.min(PLAN_COUNT_MAX),
            is_more: steps > PLAN_COUNT_MAX,
            reads: match way.access {
                Access::Nothing => Reads::Nothing,
                Access::Keys(range) if range == KeyRange::all() => Reads::FullScan,
                Access::Keys(range) => Reads::KeyRange(range),
                Access::Index(access) => Reads::Index(access.name().clone()),
            },
        })
    }

    /// Returns the way by which the query would find its first page. If no way is short, only reading shows which one
    /// is the best.
    fn way(
        &self,
        view: &ReadView,
        filter: &Filter,
        is_over: &mut dyn FnMut() -> bool,
    ) -> Result<Way, QueryError> {
        let tried = Self {
            max_scanned: self.max_scanned.min(QUERY_SCANNED_DEFAULT),
            ..self.clone()
        };
        let asked = Asked {
            query: &tried,
            view,
            filter,
            times: None,
            match_times: &[],
            shown: None,
            output: Output::Keys,
            start: &Start::Now,
        };
        let (mut ways, mut race) = asked.ways()?;
        let mut place = asked.shortest(&ways, &mut race, is_over);
        if place.is_none() {
            place = ways.iter().position(|way| way.order != Order::Other);
            if let Some(first) = place
                && let Some(way) = ways.get(first).filter(|_| ways.len() > 1)
            {
                let run = asked.read(way, Some(race.without(first)), is_over)?;
                place = run.overtaken_by.or(place);
            }
        }
        Ok(ways.swap_remove(place.unwrap_or_default()))
    }
}

fn text(part: &Expr) -> String {
    Expression::new(part.clone()).map_or_else(|error| error.to_string(), |part| part.to_string())
}

/// Describes a range of keys in words.
fn shown(range: &KeyRange) -> String {
    let start = range.start().escape_ascii();
    match range.end() {
        Some(end) => format!("keys from {start} to {} (excluded)", end.escape_ascii()),
        None => format!("keys from {start}"),
    }
}

impl Reads {
    /// Returns the name of the kind in every interface: `nothing`, `full_scan`, `key_range` or `index`.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::FullScan => "full_scan",
            Self::KeyRange(_) => "key_range",
            Self::Index(_) => "index",
        }
    }
}
