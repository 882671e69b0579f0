//! Watches: a stream of server-sent events, or one response to a long poll.
//!
//! ```text
//!   GET /watch            ──> Watcher ──> event: changes  id: 41   data: {revision, events}
//!     Last-Event-ID: 41   <── reconnect   event: progress id: 57   data: {revision}
//!   GET /watch?wait=30s   ──> Watcher ──> {"status":"ok","data":{events, position, revision}}
//! ```
//!
//! The `id` of an event is a position in the change log that is valid on every node. A client that reconnects with
//! its last `id` misses no event and receives none twice.

pub(crate) mod body;
mod encoded;
mod events;
pub(crate) mod subscriptions;

use std::time::Duration;

use axum::http::HeaderMap;
use axum::http::header::HeaderName;
use concord_core::view::ChangeKind;
use concord_kv::document::JsonDocument;
use concord_query::duration;
use concord_query::watch::{Position, WatchBatch};
use concord_raft::ReadConsistency;
use concord_remote::api::{ChangesBody, EventBody, WatchParams, header};
use serde::Serialize;
use tokio::time::{Instant, timeout_at};
use utoipa::ToSchema;

use self::body::event_body;
use self::events::streamed;
use crate::extract::app::{App, ReadParams, revision};
use crate::extract::condition::bindings;
use crate::extract::params::{NoQuery, Query};
use crate::respond::answer::ok;
use crate::respond::error::{ApiError, ApiResult};
use concord_kv::Watcher;
use concord_kv::interface::room;
use concord_kv::limits;
use concord_kv::watch::{Watch, WatcherStatus};

/// The header with the position at which a client reconnects.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static(header::LAST_EVENT_ID);

/// The response to a long poll.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct WatchAnswer<'a> {
    /// The changes, in order. Empty if no change occurred within `wait`.
    events: Vec<EventBody<'a>>,
    /// The value of `after` for the next request.
    position: String,
    /// All changes up to this revision have been delivered.
    revision: u64,
}

/// Reports changes of keys, as they happen or from an earlier revision.
///
/// Every committed change is reported once, in order. The response is a stream of server-sent events, or a single
/// response if `wait` is given. The first event is `progress` and shows where the stream begins. `changes` events
/// follow, one for each revision, and `progress` events while nothing changes. An `error` event ends the stream; its
/// data is an error in the usual format. If the node loses its cluster, the request ends with `not_ready`, unless
/// `consistency` is `eventual`.
#[utoipa::path(
    get, path = "/api/v1/watch", tag = "watch",
    params(WatchParams, ReadParams, ("last-event-id" = Option<String>, Header, description = "The `id` of the last event that was received")),
    responses(
        (status = 200, description = "A stream of events, or with `wait` a single response", content(
            (crate::respond::answer::Ok<WatchAnswer> = "application/json"),
            (ChangesBody = "text/event-stream"))),
        (status = 409,
            description = "`compacted`: changes were compacted; `restart_revision` is the first that remains",
            body = concord_remote::api::ErrorBody),
        crate::routes::docs::ReadRefusals))]
pub(crate) async fn watch(
    app: App,
    headers: HeaderMap,
    Query(params, common, _): Query<WatchParams, ReadParams>,
) -> ApiResult {
    let plan = app.plan(&common)?;
    let mut watch = watching(app.concord.watch(), &params)?.plan(plan);
    if params.with_previous {
        watch = watch.with_previous();
    }
    if params.whole {
        watch = watch.whole();
    }
    if let Some(position) = beginning(&headers, &params)? {
        watch = watch.after(position);
    }
    match delivery(params.progress.as_deref(), params.wait.as_deref())? {
        Delivery::Poll { wait } => poll(&app, watch.await?, wait, plan.consistency).await,
        Delivery::Stream { progress } => {
            let watcher = watch.progress(progress).await;
            streamed(app, &headers, watcher, plan.consistency)
        }
    }
}

/// How a client receives events.
enum Delivery {
    /// In one response, after at most this time.
    Poll { wait: Duration },
    /// In a stream, with a `progress` event after this time without events.
    Stream { progress: Duration },
}

/// Reads the parameters `progress` and `wait`.
fn delivery(progress: Option<&str>, wait: Option<&str>) -> ApiResult<Delivery> {
    let progress = length("progress", progress, limits::WATCH_PROGRESS_MIN)?;
    match length("wait", wait, Duration::from_millis(1))? {
        Some(_) if progress.is_some() => Err(ApiError::invalid_request(
            "progress applies only to streams: it has no effect together with wait",
        )),
        Some(wait) => Ok(Delivery::Poll { wait }),
        None => Ok(Delivery::Stream {
            progress: progress.unwrap_or(limits::WATCH_PROGRESS_DEFAULT),
        }),
    }
}

/// Applies the filters of the query.
fn watching<'a>(watch: Watch<'a>, params: &WatchParams) -> ApiResult<Watch<'a>> {
    let mut watch = narrowed(watch, params)?;
    if let Some(kinds) = &params.events {
        watch = watch.kinds(&kinds_of(kinds)?);
    }
    if let Some(expression) = &params.only_where {
        watch = watch.only_if(expression);
    }
    for (name, value) in bindings(params.params.as_deref())? {
        watch = watch.bind(&name, JsonDocument(&value));
    }
    Ok(watch)
}

fn narrowed<'a>(watch: Watch<'a>, params: &WatchParams) -> ApiResult<Watch<'a>> {
    let several = || {
        ApiError::invalid_request("only one of key, prefix, glob, pattern, and start with end can be given")
    };
    if let Some(pattern) = &params.pattern {
        let others = [
            &params.key,
            &params.prefix,
            &params.start,
            &params.end,
            &params.glob,
        ];
        return match others.iter().any(|other| other.is_some()) {
            true => Err(several()),
            false => Ok(watch.pattern(pattern)),
        };
    }
    match (
        &params.key,
        &params.prefix,
        &params.start,
        &params.end,
        &params.glob,
    ) {
        (None, None, None, None, None) => Ok(watch),
        (Some(key), None, None, None, None) => Ok(watch.key(key)),
        (None, Some(prefix), None, None, None) => Ok(watch.prefix(prefix)),
        (None, None, Some(start), Some(end), None) => Ok(watch.between(start, end)),
        (None, None, Some(start), None, None) => Ok(watch.from(start)),
        (None, None, None, Some(end), None) => Ok(watch.between("", end)),
        (None, None, None, None, Some(glob)) => Ok(watch.glob(glob)),
        _ => Err(several()),
    }
}

/// Reads the kinds of change from their names, separated by commas.
pub fn kinds_of(list: &str) -> Result<Vec<ChangeKind>, concord_kv::Error> {
    list.split(',')
        .map(|name| match name {
            "put" => Ok(ChangeKind::Put),
            "delete" => Ok(ChangeKind::Delete),
            "expire" => Ok(ChangeKind::Expire),
            other => Err(concord_kv::Error::invalid_request(format!(
                "query parameter `events` must be some of put, delete, expire, not `{other:.40}`"
            ))
            .with("parameter", "events".to_owned())),
        })
        .collect()
}

/// Returns the position at which the watch starts. A browser that reconnects repeats its first query and adds the
/// header, so the header takes precedence.
fn beginning(headers: &HeaderMap, params: &WatchParams) -> ApiResult<Option<Position>> {
    let from = revision("from_revision", params.from_revision)?;
    let after = match &params.after {
        Some(_) if from.is_some() => {
            return Err(ApiError::invalid_request(
                "after cannot be combined with from_revision",
            ));
        }
        Some(text) => Some(position(text).map_err(|error| {
            ApiError::invalid_request(format!("query parameter `after` {error}"))
                .with("parameter", "after".to_owned())
        })?),
        None => from.map(Position::before),
    };
    let Some(header) = headers.get(LAST_EVENT_ID).filter(|header| !header.is_empty()) else {
        return Ok(after);
    };
    let malformed = || {
        ApiError::invalid_request("header last-event-id must be the id of an event")
            .with("header", header::LAST_EVENT_ID.to_owned())
    };
    let text = header.to_str().map_err(|_| malformed())?;
    position(text).map(Some).map_err(|_| malformed())
}

fn position(text: &str) -> Result<Position, concord_query::watch::InvalidPosition> {
    text.parse()
}

fn length(name: &'static str, written: Option<&str>, least: Duration) -> ApiResult<Option<Duration>> {
    let Some(text) = written else { return Ok(None) };
    match duration::parse(text) {
        Some(length) if (least..=limits::REQUEST_TIMEOUT_MAX).contains(&length) => Ok(Some(length)),
        Some(_) | None => Err(ApiError::invalid_request(format!(
            "query parameter `{name}` must be a duration from {}ms to 10m such as \"5s\", not `{text:.40}`",
            least.as_millis()
        ))
        .with("parameter", name.to_owned())),
    }
}

/// Answers a long poll. A node that has lost its cluster must not say that nothing has changed.
async fn poll(app: &App, mut watcher: Watcher, wait: Duration, consistency: ReadConsistency) -> ApiResult {
    watcher.send_to_client();
    let gathered = gather(&mut watcher, wait);
    if consistency == ReadConsistency::Eventual {
        let batches = gathered.await?;
        return answer(&watcher, &batches);
    }
    let batches = app.concord.unless_cut_off(gathered).await??;
    if batches.is_empty() {
        Box::pin(app.concord.check_has_cluster()).await?;
    }
    answer(&watcher, &batches)
}

/// Waits for the first events and returns them together with all others that are ready.
async fn gather(watcher: &mut Watcher, wait: Duration) -> ApiResult<Vec<WatchBatch>> {
    let deadline = Instant::now() + wait;
    let mut batches: Vec<WatchBatch> = Vec::new();
    let (mut count, mut bytes) = (0, 0_usize);
    loop {
        // Once there are events, add only those that are ready without waiting.
        let until = if batches.is_empty() {
            deadline
        } else {
            Instant::now()
        };
        let Ok(next) = timeout_at(until, watcher.next()).await else {
            break;
        };
        match next {
            Some(Ok(batch)) => {
                count += batch.events.len();
                bytes = bytes.saturating_add(batch.size_bytes());
                batches.push(batch);
                room::count_answer(bytes);
            }
            // Deliver the events that were read. The next request gets the same error.
            Some(Err(_)) if !batches.is_empty() => break,
            Some(Err(error)) => return Err(error.into()),
            None => break,
        }
        let is_enough = bytes > limits::ANSWER_SMALL_BYTES && room::is_scarce();
        if is_enough || count >= limits::WATCH_PAGE_EVENTS || bytes >= limits::WATCH_PAGE_BYTES {
            break;
        }
    }
    Ok(batches)
}

fn answer(watcher: &Watcher, batches: &[WatchBatch]) -> ApiResult {
    if batches.is_empty() && watcher.waits_for_memory() {
        let message = "the events need memory that other large answers are using: try again";
        return Err(concord_kv::Error::new(concord_kv::ErrorKind::Overloaded, message).into());
    }
    let position = match batches.last() {
        Some(last) => last.position,
        None => watcher.position(),
    };
    let complete = Position::before(position.next_revision()).revision();
    let answer = WatchAnswer {
        events: batches
            .iter()
            .flat_map(|batch| &batch.events)
            .map(event_body)
            .collect(),
        position: position.to_string(),
        revision: complete.get(),
    };
    ok(answer, complete)
}

/// The open watches of a node.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct WatchesAnswer {
    /// The number of open watches.
    count: usize,
    /// The watches, the oldest first. Values of keys are not included.
    watches: Vec<WatcherBody>,
}

/// One open watch.
#[derive(Debug, Serialize, ToSchema)]
struct WatcherBody {
    /// The number of the watch on this node.
    id: u64,
    /// The watched keys, as text.
    selector: String,
    /// How long the watch has been open, in milliseconds.
    open_ms: u64,
    /// The number of delivered events.
    events: u64,
    /// The size of the keys and values in these events, in bytes.
    bytes: u64,
    /// All changes up to this revision have been delivered.
    revision: u64,
    /// The number of revisions that the watch is behind.
    lag: u64,
}

impl From<WatcherStatus> for WatcherBody {
    fn from(status: WatcherStatus) -> Self {
        Self {
            id: status.id,
            selector: status.selector,
            open_ms: u64::try_from(status.open_for.as_millis()).unwrap_or(u64::MAX),
            events: status.events,
            bytes: status.bytes,
            revision: status.revision.get(),
            lag: status.lag,
        }
    }
}

/// Lists the open watches of the node that receives the request.
#[utoipa::path(get, path = "/api/v1/watches", tag = "watch",
    responses(
        (status = 200, description = "The watches", body = crate::respond::answer::Ok<WatchesAnswer>),
        (status = "4XX", description = "The request is invalid", body = concord_remote::api::ErrorBody)))]
pub(crate) async fn watches(app: App, _: NoQuery) -> ApiResult {
    let watches: Vec<WatcherBody> = app
        .concord
        .watchers()?
        .into_iter()
        .map(WatcherBody::from)
        .collect();
    let answer = WatchesAnswer {
        count: watches.len(),
        watches,
    };
    ok(answer, app.concord.revision())
}

#[cfg(test)]
mod tests {
    use concord_kv::{Concord, Config};

    use super::*;

    #[tokio::test]
    async fn a_single_response_ends_at_its_size_limit() {
        let db = Concord::open(Config::temporary()).await.unwrap();
        let before = Position::behind(db.revision());
        for key in ["a", "b", "c"] {
            let value = "x".repeat(limits::WATCH_PAGE_BYTES);
            db.put(key, value).await.unwrap();
        }
        let mut watcher = db.watch().after(before).await.unwrap();
        let batches = gather(&mut watcher, Duration::from_secs(10)).await.unwrap();
        let response = answer(&watcher, &batches).unwrap();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await;
        let answer: serde_json::Value = serde_json::from_slice(&body.unwrap()).unwrap();
        let data = &answer["data"];
        assert_eq!(data["events"].as_array().unwrap().len(), 1);
        assert_eq!(data["position"], before.next_revision().to_string());
        db.shutdown().await.unwrap();
    }
}
