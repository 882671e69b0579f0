//! Answers queries from a view of the node.

use concord_auth::Read;
use concord_core::expr::Literal;
use concord_core::ids::Revision;
use concord_core::options::ReadPlan;
use concord_node::room;
use concord_node::service::AuthorizedView;
use concord_query::query::{Explanation, Output, QueryCursor, QueryError, QueryResult, Start, Stop};
use tokio::time::Instant;

use super::Local;
use crate::answer::Answer;
use crate::concord::query::{Step, compile, without_json};
use crate::concord::text_times::refusal_of;
use crate::error::{Error, ErrorKind};
use crate::limits;

impl Local {
    pub(in crate::concord) async fn query(
        &self,
        mut plan: ReadPlan,
        steps: &[Step],
        times: &[Literal],
        output: Output,
        revision: Option<Revision>,
        cursor: Option<QueryCursor>,
    ) -> Result<QueryResult, Error> {
        let start = match (cursor, revision) {
            (Some(_), Some(_)) => {
                return Err(Error::invalid_request(
                    "a cursor cannot be combined with a revision: it already contains one",
                ));
            }
            (Some(cursor), None) => Start::Behind(cursor),
            (None, Some(revision)) => Start::At(revision),
            (None, None) => Start::Now,
        };
        let asked = compile(steps)?;
        let of_documents = without_json(steps).map(|steps| compile(&steps)).transpose()?;
        let times = times.to_vec();
        if let Start::Behind(cursor) = &start
            && let Some(position) = cursor
                .position_in(&asked)
                .or_else(|| cursor.position_in(of_documents.as_ref()?))
        {
            plan.continue_at(position.revision);
        }
        let deadline = Instant::now() + plan.timeout;
        let seen = self
            .view(asked.key_range(), |range| Read::Query(range), &plan)
            .await?;
        let start = match (start, seen.seal()) {
            (Start::Behind(cursor), Some(seal)) => Start::Behind(cursor.opened(&seal)?),
            (start, _) => start,
        };
        if matches!(output, Output::Pairs | Output::Keys) {
            // Each selected field can be a copy of the value. Together they take at most eight times this room.
            let fields = steps
                .iter()
                .filter(|step| matches!(step, Step::Select(..)))
                .count();
            room::enter(limits::PAGE_ROOM_BYTES * fields.clamp(1, 8)).await?;
        }
        // The query may take long enough to delay other tasks of the runtime.
        let found = self.running().searching(seen.search(deadline), move || {
            // A large table keeps using an index of release 0.3.0. Later pages follow the choice of the first one.
            let of_documents = of_documents.filter(|query| match &start {
                Start::Behind(cursor) => cursor.position_in(&asked).is_none(),
                Start::Now | Start::At(_) => {
                    query.shown_depends_on_document_index(&asked, seen.view(), seen.filter())
                }
            });
            let mut asked = of_documents.unwrap_or(asked);
            asked.check_times(&times);
            let is_over = || Instant::now() >= deadline;
            let found = asked.run_shown(seen.view(), seen.filter(), output, &start, is_over);
            sealed(found, &seen)
        });
        found.await?.map_err(refusal)
    }

    pub(in crate::concord) async fn explain(
        &self,
        plan: ReadPlan,
        steps: &[Step],
    ) -> Result<Answer<Explanation>, Error> {
        let asked = compile(steps)?;
        let deadline = Instant::now() + plan.timeout;
        // A plan contains the number of records, so only callers that may read all records receive it.
        let seen = self
            .view(asked.key_range(), |range| Read::Explain(range), &plan)
            .await?;
        let (revision, now) = (seen.view().revision(), seen.view().now());
        // The query may have to read records to find its plan.
        let found = self
            .running()
            .searching(seen.search(deadline), move || {
                asked.explain_until(seen.view(), || Instant::now() >= deadline)
            })
            .await?;
        Ok(Answer::new(found.map_err(refusal)?, revision, now))
    }
}

fn refusal(error: QueryError) -> Error {
    let message = error.to_string();
    match error {
        QueryError::Invalid(invalid) => invalid.into(),
        QueryError::View(error) => error.into(),
        QueryError::ForeignCursor => Error::invalid_request(message),
        QueryError::TextTime(found) => refusal_of(&found),
        QueryError::Stopped {
            stopped,
            scanned,
            cursor,
        } => {
            let advice = match &cursor {
                Some(_) => {
                    "continue with the cursor, raise max_scanned, narrow the query, or create an index"
                }
                None => {
                    "it must sort all results: narrow the query, create an index for its order, or raise max_scanned"
                }
            };
            let (kind, message) = match stopped {
                Stop::MaxScanned => (ErrorKind::BatchTooLarge, format!("{message}; {advice}")),
                Stop::Deadline => (ErrorKind::Timeout, format!("{message}; {advice}")),
            };
            let error = Error::new(kind, message)
                .with("stopped", stopped.name().to_owned())
                .with("scanned", scanned);
            match cursor {
                Some(cursor) => error.with("cursor", cursor.to_string()),
                None => error,
            }
        }
    }
}

/// Encrypts the cursor for a caller that may not read all keys, so that it reveals none of them.
fn sealed(found: Result<QueryResult, QueryError>, seen: &AuthorizedView) -> Result<QueryResult, QueryError> {
    let Some(seal) = seen.seal() else { return found };
    match found {
        Ok(mut found) => {
            found.cursor = found.cursor.map(|cursor| cursor.sealed(&seal));
            Ok(found)
        }
        Err(QueryError::Stopped {
            stopped,
            scanned,
            cursor,
        }) => Err(QueryError::Stopped {
            stopped,
            scanned,
            cursor: cursor.map(|cursor| cursor.sealed(&seal)),
        }),
        Err(error) => Err(error),
    }
}
