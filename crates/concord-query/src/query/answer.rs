//! Answers a query: tries its ways until one completes the page. See [`ways`](super::ways).

use concord_core::expr::TimeCheck;
use concord_core::filter::Filter;
use concord_core::ids::Revision;
use concord_core::select::QueryPosition;
use concord_core::view::{KeyFilter, ReadView, ViewError};

use super::run::Run;
use super::ways::{Order, Race, Way};
use super::{Output, Query, QueryError, QueryResult, Start};

/// A query with everything that it depends on.
#[derive(Clone, Copy)]
pub(super) struct Asked<'a, 'q> {
    pub(super) query: &'q Query,
    pub(super) view: &'a ReadView,
    pub(super) filter: &'q Filter,
    pub(super) times: Option<&'q TimeCheck>,
    /// The checks of the selected fields and of the order.
    pub(super) match_times: &'q [TimeCheck],
    /// The filter for the keys that the caller may see.
    pub(super) shown: Option<&'a dyn KeyFilter>,
    pub(super) output: Output,
    pub(super) start: &'q Start,
}

impl<'a> Asked<'a, '_> {
    /// Returns the position of the earlier page that the query continues.
    pub(super) fn position(&self) -> Result<Option<&QueryPosition>, QueryError> {
        match self.start {
            Start::Now | Start::At(_) => Ok(None),
            Start::Behind(cursor) => cursor
                .position_in(self.query)
                .map(Some)
                .ok_or(QueryError::ForeignCursor),
        }
    }

    /// Returns the revision at which the query reads.
    pub(super) fn revision(&self) -> Result<Revision, QueryError> {
        let position = self.position()?;
        Ok(match (self.start, position) {
            (Start::At(revision), _) => *revision,
            (Start::Now | Start::Behind(_), Some(position)) => position.revision,
            (Start::Now | Start::Behind(_), None) => self.view.revision(),
        })
    }

    /// Returns one page.
    pub(super) fn answer(self, is_over: &mut dyn FnMut() -> bool) -> Result<QueryResult, QueryError> {
        let (ways, mut race) = self.ways()?;
        let short = self.shortest(&ways, &mut race, is_over);
        if let Some(way) = short.and_then(|place| ways.get(place))
            && let Some(found) = self.whole(way, is_over)?
        {
            return Ok(found);
        }
        // Without any order, only the keys are certain to reach back to the revision. They come first then.
        let first = ways.iter().position(|way| way.order != Order::Other);
        let way = ways
            .get(first.unwrap_or_default())
            .ok_or(ViewError::IndexNotFound)?;
        if let Some(first) = first
            && ways.len() > 1
            && self.output != Output::Count
        {
            let run = self.read(way, Some(race.without(first)), is_over)?;
            let Some(shorter) = run.overtaken_by.and_then(|place| ways.get(place)) else {
                return run.finish();
            };
            if let Some(found) = self.whole(shorter, is_over)? {
                return Ok(found);
            }
        }
        self.read(way, None, is_over)?.finish()
    }

    /// Reads by one way. Returns `None` if that was for nothing: the way has to be read whole, and was not.
    fn whole(self, way: &Way, is_over: &mut dyn FnMut() -> bool) -> Result<Option<QueryResult>, QueryError> {
        match self.read(way, None, is_over) {
            Ok(run) if run.is_of_use() => run.finish().map(Some),
            Ok(_) | Err(QueryError::View(ViewError::TooManyChanges { .. })) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads by one way until the page is full, the query has to stop, or another way has ended before.
    pub(super) fn read<'r>(
        self,
        way: &Way,
        race: Option<Race<'a>>,
        is_over: &'r mut dyn FnMut() -> bool,
    ) -> Result<Run<'a, 'r>, QueryError>
    where
        Self: 'r,
    {
        self.check_passed_times(way, is_over)?;
        let mut run = Run::new(self, race, is_over)?;
        run.walk(way)?;
        Ok(run)
    }
}
