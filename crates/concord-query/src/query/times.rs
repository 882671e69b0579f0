//! Fails a query that compares a time with one in text: in a record that it reads, or that its index passes over.

use std::ops::ControlFlow;

use concord_core::expr::{Arithmetic, Scope, TextTime, TimeCheck};
use concord_core::filter::Filter;
use concord_core::ids::Timestamp;
use concord_core::index::Extractor;
use concord_core::record::RecordRef;
use concord_core::select::Access;

use super::answer::Asked;
use super::ways::Way;
use super::{OrderBy, Output, Query, QueryError};

/// Returns the time in text on which it depends whether a record matches. Adds the steps taken to `work`.
pub(super) fn text_time(
    check: &TimeCheck,
    filter: &Filter,
    record: &RecordRef<'_>,
    (now, arithmetic): (Timestamp, Arithmetic),
    work: &mut u64,
) -> Option<TextTime> {
    let found = check.text_time(&Scope::of(record, now).with_arithmetic(arithmetic), work)?;
    filter.holds_for_key(record.key(), work).then_some(found)
}

impl Query {
    /// Returns the checks of the expressions that are evaluated for each match: its selected fields and its order.
    pub(super) fn checks_of_matches(&self, output: Output) -> Vec<TimeCheck> {
        let mut expressions = Vec::new();
        if output == Output::Pairs {
            expressions.extend(self.fields.iter().map(|field| &field.expression));
        }
        if let OrderBy::Value(Extractor::Expression(order)) = &self.order {
            expressions.push(order);
        }
        let checks = expressions.into_iter();
        checks
            .filter_map(|expression| TimeCheck::new(expression, &self.times))
            .collect()
    }
}

impl Asked<'_, '_> {
    /// Returns whether the records that an access passes over can be checked. An index of a calculation has no entry for text.
    pub(super) fn can_check(&self, access: &Access) -> bool {
        let (Some(check), Access::Index(access)) = (self.times, access) else {
            return true;
        };
        access
            .definition()
            .extractors()
            .all(|field| check.can_check(field))
    }

    /// Checks the records that a way passes over, because its index answers a comparison with a time.
    pub(super) fn check_passed_times(
        &self,
        way: &Way,
        is_over: &mut dyn FnMut() -> bool,
    ) -> Result<(), QueryError> {
        let (Some(check), Access::Index(access)) = (self.times, &way.access) else {
            return Ok(());
        };
        // An index that only gives the order passes over no record.
        if way.conjuncts.is_empty() {
            return Ok(());
        }
        let now = self.position()?.map_or(self.view.now(), |position| position.now);
        let mut found = None;
        let visit = |record: RecordRef<'_>| {
            if found.is_none() {
                found = text_time(check, self.filter, &record, (now, self.view.arithmetic()), &mut 0);
            }
            match found {
                Some(_) => ControlFlow::Break(()),
                None => ControlFlow::Continue(()),
            }
        };
        self.view
            .text_time_candidates((access, self.revision()?), check, self.shown, is_over, visit)?;
        found.map_or(Ok(()), |found| Err(QueryError::TextTime(found)))
    }
}
