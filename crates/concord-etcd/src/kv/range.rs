//! Range: reads of one key or a range of keys, answered by one view.

use std::slice;
use std::time::Duration;

use concord_auth::Read;
use concord_core::{Keys, ReadView, Revision};
use concord_kv::interface::{AuthorizedView, ReadPlan, computing};
use concord_kv::limits::ANSWER_SMALL_BYTES;
use concord_kv::read::ReadConsistency;
use concord_kv::{Concord, Error};
use prost::Message as _;
use prost::encoding::message;
use tonic::{Response, Status};

use super::large;
use super::query::Query;
use super::select::{Budget, Position, Selection, Size};
use super::value::{with_value, without_value};
use crate::error::{EtcdError, status};
use crate::node::Node;
use crate::pb::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};

/// The number of the field `kvs` in `RangeResponse`.
const KVS: u32 = 2;

/// Returns the requirements of a read. A serializable read answers from the state that this node has applied.
pub(crate) fn plan(is_serializable: bool, timeout: Duration) -> ReadPlan {
    ReadPlan {
        consistency: if is_serializable {
            ReadConsistency::Eventual
        } else {
            ReadConsistency::Leader
        },
        min_revision: None,
        max_staleness: None,
        timeout,
    }
}

/// Returns the read of all these keys. It is denied if the caller may not read one of them.
pub(super) fn read_of(keys: &Keys) -> Read<'_> {
    match keys {
        Keys::One(key) => Read::Get(key.as_bytes()),
        Keys::Range(_) => Read::Whole(slice::from_ref(keys)),
    }
}

pub(super) async fn range(
    node: &Node,
    concord: &Concord,
    request: RangeRequest,
) -> Result<Response<RangeResponse>, Status> {
    let plan = plan(request.serializable, concord.request_timeout());
    let query = Query::new(request)?;
    let seen = concord.view(&query.keys, |keys| read_of(keys), &plan).await;
    let seen = seen.map_err(|error| status(&error))?;
    let header = node.header(seen.view().revision());
    match small(seen.view(), &query).map_err(|error| status(&error))? {
        Some(answer) => Ok(Response::new(RangeResponse {
            header: Some(header),
            ..answer
        })),
        // Boxed, so that the future of a small answer stays small.
        None => Box::pin(long(seen, query, header, plan.timeout)).await,
    }
}

/// Returns the answer without its header, if that takes little time and memory.
pub(super) fn small(view: &ReadView, query: &Query) -> Result<Option<RangeResponse>, Error> {
    let Keys::One(key) = &query.keys else {
        let mut selection = Selection::default();
        let mut position = Position::begin(query, revision_of(query, view));
        let is_over = position.fill(view, &mut { Budget::INLINE }, query, &mut selection)?;
        return Ok(is_over.then(|| selection.finish(query)));
    };
    let record = match query.revision {
        Some(revision) => view.get_at(key.as_bytes(), revision)?,
        None => view.get(key.as_bytes()),
    };
    let Some(record) = record else {
        return Ok(Some(RangeResponse::default()));
    };
    let mut answer = RangeResponse {
        count: 1,
        ..RangeResponse::default()
    };
    if !query.count_only && query.admits(record.create_revision(), record.mod_revision()) {
        let key = key.clone().into_bytes();
        answer.kvs = if query.keys_only {
            vec![without_value(key, &record)]
        } else if record.value_len() <= ANSWER_SMALL_BYTES {
            vec![with_value(key, &record)?]
        } else {
            return Ok(None);
        };
    }
    Ok(Some(answer))
}

/// Returns the answer without its header, or `None` if the budget is spent before the range ends. For
/// transactions, whose limits count every key of a range.
pub(super) fn read_within(
    budget: &mut Budget,
    view: &ReadView,
    query: &Query,
) -> Result<Option<RangeResponse>, Error> {
    let mut selection = Selection::default();
    let is_over = Position::begin(query, revision_of(query, view))
        .advance(view, budget, |record| selection.add(query, record))?;
    Ok(is_over.then(|| selection.finish(query)))
}

pub(super) fn revision_of(query: &Query, view: &ReadView) -> Revision {
    query.revision.unwrap_or(view.revision())
}

/// A read that takes long. It determines the size of its answer before it makes the answer.
struct Long {
    seen: AuthorizedView,
    query: Query,
    position: Position,
    size: Size,
    selection: Selection,
    message: Vec<u8>,
}

async fn long(
    seen: AuthorizedView,
    query: Query,
    header: ResponseHeader,
    timeout: Duration,
) -> Result<Response<RangeResponse>, Status> {
    let revision = revision_of(&query, seen.view());
    let state = Long {
        position: Position::begin(&query, revision),
        seen,
        query,
        size: Size::default(),
        selection: Selection::default(),
        message: Vec::new(),
    };
    let header = Some(header);
    let mut state = in_steps(state, Long::measure).await?;
    if state.query.count_only {
        let answer = state.size.into_count(&state.query);
        return Ok(Response::new(RangeResponse { header, ..answer }));
    }
    let bytes = state.size.bytes(&state.query);
    let memory = state.size.memory(&state.query);
    let seat = large::reserve(bytes, memory, timeout).await?;
    let room = state.message.try_reserve_exact(bytes);
    room.map_err(|_| EtcdError::TooManyRequests)?;
    state.position = Position::begin(&state.query, revision);
    let Long {
        query,
        size,
        mut message,
        ..
    } = in_steps(state, Long::read).await?;
    // The first pass has counted all records. The second one ended with the last record of the answer.
    let rest = RangeResponse {
        header,
        ..size.into_count(&query)
    };
    rest.encode(&mut message)
        .expect("a vector has room for each message");
    Ok(large::encoded(message, seat))
}

impl Long {
    fn measure(&mut self) -> Result<bool, Error> {
        let Self {
            seen, query, size, ..
        } = self;
        self.position
            .fill(seen.view(), &mut { Budget::STEP }, query, size)
    }

    fn read(&mut self) -> Result<bool, Error> {
        let Self {
            seen,
            query,
            selection,
            message,
            ..
        } = self;
        // A decoder merges these records with the rest of the message. Each is dropped as soon as it is encoded.
        let is_over = self
            .position
            .advance_until(seen.view(), &mut { Budget::STEP }, |record| {
                let bytes = selection.add(query, record)?;
                if let Some(record) = selection.take_last(query) {
                    message::encode(KVS, &record, message);
                }
                Ok((bytes, selection.is_full(query)))
            })?;
        let is_done = is_over || selection.is_full(query);
        if is_done {
            for record in std::mem::take(selection).finish(query).kvs {
                message::encode(KVS, &record, message);
            }
        }
        Ok(is_done)
    }
}

/// Repeats a step on threads that may block, until it returns true. Other requests get the threads in between.
pub(super) async fn in_steps<S: Send + 'static>(
    mut state: S,
    step: fn(&mut S) -> Result<bool, Error>,
) -> Result<S, Status> {
    loop {
        let done = computing(move || {
            let outcome = step(&mut state);
            (state, outcome)
        });
        let (returned, outcome) = done.await.map_err(|error| status(&error))?;
        state = returned;
        if outcome.map_err(|error| status(&error))? {
            return Ok(state);
        }
    }
}
