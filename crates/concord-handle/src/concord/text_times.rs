//! Refuses to compare a [`Time`](crate::table::Time) with a time that is stored as text. A `Time` is a number, so such a
//! comparison would find all rows or none.
//!
//! The handle refuses a field in which the type of a table has text. For the stored records, a request says which of its values
//! are times, and the node fails it if it meets such text: see [`TimeCheck`]. Apply cannot do that, so a write first runs its
//! condition as such a query. A node of the release before does not know these requests, and answers without the check.

use std::any::type_name;
use std::sync::Arc;

use concord_core::expr::{Expression, Literal, Scope, TextTime, TimeCheck};
use concord_core::ids::{Revision, Timestamp};
use concord_core::index::{Extractor, IndexDefinition, PathStep};
use concord_core::limits::DELETE_WHERE_KEYS_MAX;
use concord_core::options::ReadPlan;
use concord_core::record::Record;
use concord_query::limits::QUERY_SCANNED_MAX;
use concord_query::query::{Output, QueryCursor, QueryResult};

use super::ensure_index::path_of;
use super::query::Step;
use super::{Concord, Operation, call};
use crate::error::{Error, ErrorKind};
use crate::shape::{Form, RowType};

/// Returns whether a type is a `Time`, or has one in a tuple, list or option. Serde shows only its number.
pub(super) fn has_time<V: ?Sized>() -> bool {
    type_name::<V>().contains(concat!(env!("CARGO_CRATE_NAME"), "::table::time::Time"))
}

pub(super) fn refusal_of(found: &TextTime) -> Error {
    TextTime::refusal(&found.to_string())
}

pub(super) fn refusal_in(index: &str, field: &str) -> Error {
    TextTime::refusal(&format!("index {index}: {field}")).with("index", index.to_owned())
}

fn has_text_at(row: &RowType, path: &[PathStep]) -> bool {
    let found = row.at(path);
    found.form == Form::Scalar && found.is_text
}

/// Fails if the type has text in a field that a filter compares with one of these times.
pub(super) fn check_type_for_filter(
    row: &RowType,
    filter: &Expression,
    times: &[Literal],
) -> Result<(), Error> {
    let Some(check) = TimeCheck::new(filter, times) else {
        return Ok(());
    };
    let mut paths = check.fields().iter().filter_map(path_of);
    match paths.find(|path| has_text_at(row, path)) {
        Some(path) => Err(TextTime::refusal(&format!("`{}`", Extractor::Path(path)))),
        None => Ok(()),
    }
}

/// The fields of an index that a lookup compares with a time.
#[derive(Clone, Debug)]
pub(crate) struct IndexTimes {
    pub(super) index: Arc<IndexDefinition>,
    /// One bit for each field, from the lowest.
    pub(super) times: u32,
}

impl IndexTimes {
    /// Fails if the type has text in one of the fields.
    pub(super) fn check_type(&self, row: &RowType) -> Result<(), Error> {
        for (_, field) in self.index.time_fields(self.times) {
            let path = match field {
                Extractor::Path(path) | Extractor::JsonPath(path) => Some(path.clone()),
                Extractor::Expression(expression) => path_of(expression.root()),
            };
            if path.is_some_and(|path| has_text_at(row, &path)) {
                return Err(refusal_in(self.index.name().as_str(), &format!("`{field}`")));
            }
        }
        Ok(())
    }

    /// Fails if the record has a time as text in one of the fields.
    pub(crate) fn check(&self, record: &Record) -> Result<(), Error> {
        match self.index.text_time(self.times, record) {
            Some(found) => Err(refusal_in(self.index.name().as_str(), &found.to_string())),
            None => Ok(()),
        }
    }
}

/// Fails if it depends on a time in text whether a record meets a condition.
pub(crate) fn check_record(check: &TimeCheck, record: &Record) -> Result<(), Error> {
    let found = check.text_time(&Scope::of_record(record, Timestamp::new(0)), &mut 0);
    found.map_or(Ok(()), |found| Err(refusal_of(&found)))
}

/// Returns the refusal if the condition of a write has failed on a time as text, and otherwise the error itself.
pub(super) fn with_cause(error: Error, check: Option<&TimeCheck>) -> Error {
    let (Some(check), ErrorKind::ConditionFailed) = (check, error.kind()) else {
        return error;
    };
    let cause = error
        .current_record()
        .and_then(|record| check_record(check, record).err());
    cause.unwrap_or(error)
}

/// The steps of a query, and the constants in them that are times.
#[derive(Clone, Debug)]
pub struct TimedSteps {
    pub(super) steps: Vec<Step>,
    pub(super) times: Vec<Literal>,
}

impl TimedSteps {
    /// Reads one page.
    pub(super) fn run(
        self,
        concord: &Concord,
        plan: ReadPlan,
        output: Output,
        at: Option<Revision>,
        cursor: Option<QueryCursor>,
    ) -> Operation<'_, Result<QueryResult, Error>> {
        let Self { steps, times } = self;
        if times.is_empty() {
            return call::query(concord, plan, steps, output, at, cursor);
        }
        let found = call::query_with_times(concord, plan, steps.clone(), times, output, at, cursor.clone());
        found.and_then(move |found| match found {
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                call::query(concord, plan, steps, output, at, cursor)
            }
            found => Operation::ready(found),
        })
    }

    /// Reads the records that a write by these steps would compare, and fails at a time in text. Apply cannot do that,
    /// because the meaning of its commands is frozen.
    fn check_write(mut self, concord: &Concord, plan: ReadPlan) -> Operation<'_, Result<(), Error>> {
        let limit = self.steps.iter().rev().find_map(|step| {
            let Step::Limit(limit) = step else { return None };
            Some(*limit)
        });
        let most = limit.unwrap_or(usize::MAX).min(DELETE_WHERE_KEYS_MAX);
        // With an offset, the node visits the matches without sending them.
        self.steps.extend([
            Step::Offset(most.saturating_sub(1) as u64),
            Step::Limit(1),
            Step::MaxScanned(QUERY_SCANNED_MAX),
        ]);
        let found = self.run(concord, plan, Output::Keys, None, None);
        found.and_then(|found| match found {
            // The right to write does not include the right to read.
            Err(error) if error.kind() == ErrorKind::Forbidden => Operation::ready(Ok(())),
            found => Operation::ready(found.map(drop)),
        })
    }
}

/// Runs the queries that precede a write, and fails at the first time in text.
pub(super) fn check_before_write(
    concord: &Concord,
    plan: ReadPlan,
    queries: Vec<TimedSteps>,
) -> Operation<'_, Result<(), Error>> {
    Operation::waiting(async move {
        for query in queries {
            query.check_write(concord, plan).await?;
        }
        Ok(())
    })
}
