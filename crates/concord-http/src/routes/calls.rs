//! The route of remote handles: a batch of calls, answered as they complete. `concord_remote::api::calls` has the format.
//!
//! The request has passed the pipeline like any other. The service authorizes, limits and audits each call.

mod outbox;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use bytes::Bytes;
use concord_core::wire::Wire as _;
use concord_kv::interface::room::{self, Seat};
use concord_kv::interface::{Answered, LocalNode, answer_call};
use concord_kv::{Concord, Error, ErrorKind};
use concord_remote::api::calls::{
    BATCH_BYTES_MAX, CALL_HEAD_BYTES, Call, FRAME_HEAD_BYTES, FrameHead, MEDIA_TYPE,
};
use concord_remote::api::header::CLUSTER;
use futures::stream::{self, BoxStream, StreamExt as _};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use self::outbox::Outbox;
use crate::extract::app::App;
use crate::extract::body::{self, Declared, MediaType};
use crate::extract::idempotency::AtMostOnce;
use crate::extract::params::NoQuery;
use crate::prometheus::HttpStats;
use crate::respond::error::{ApiError, ApiResult, status_of};
use crate::respond::sse;

/// The calls of this process that run beside the first one of their batch. Beyond this limit, a batch runs one call at
/// a time, as a connection of HTTP/1 does.
static BESIDE: Semaphore = Semaphore::const_new(16_384);

/// Answers the calls of the Rust handle.
///
/// The bodies are binary, and meant only for `Concord::connect`. Programs in other languages use the other routes.
#[utoipa::path(
    post, path = "/api/v1/calls", tag = "kv",
    request_body(content = Vec<u8>, content_type = "application/octet-stream", description = "A batch of calls"),
    responses(
        (status = 200, description = "A frame for each answer or error, as the calls complete",
            content((Vec<u8> = "application/octet-stream"))),
        (status = "4XX", description = "The batch was rejected. No call has run.", body = concord_remote::api::ErrorBody),
        (status = "5XX", description = "The node cannot take the batch. No call has run.", body = concord_remote::api::ErrorBody)))]
pub(crate) async fn calls(app: App, _: NoQuery, _: AtMostOnce, declared: Declared, body: Body) -> ApiResult {
    if declared.media_type()? != MediaType::Binary {
        return Err(ApiError::invalid_request(format!(
            "content type of calls must be {MEDIA_TYPE}"
        )));
    }
    let limit = app.body_bytes_max.saturating_add(1 + CALL_HEAD_BYTES);
    let body = body::read(body, limit.max(BATCH_BYTES_MAX)).await?;
    let calls = Call::read_all(&body)?;
    let calls: Vec<_> = calls
        .iter()
        .map(|call| (call.id, call.timeout, body.slice_ref(call.bytes)))
        .collect();
    let batch = Arc::new(Batch {
        node: app.concord.node()?.clone(),
        concord: app.concord,
        stats: app.stats,
        call_bytes_max: app.body_bytes_max,
        arrived: Instant::now(),
    });
    let node = batch.node.clone();
    // The request keeps the memory for a large body until this handler returns, so a lone call ends here.
    if let [(id, timeout, call)] = calls.as_slice() {
        return Ok(response(&node, batch.alone(*id, *timeout, call.clone()).await));
    }
    let count = calls.len();
    let beside = BESIDE
        .try_acquire_many(u32::try_from(count - 1).unwrap_or(u32::MAX))
        .ok();
    let width = if beside.is_some() { count } else { 1 };
    let frames = stream::iter(calls).map(move |(id, timeout, call)| {
        let (batch, _held) = (Arc::clone(&batch), &beside);
        async move { batch.run(id, timeout, call, false).await.0 }
    });
    Ok(response(
        &node,
        Outbox::body(frames.buffer_unordered(width).boxed(), count).await,
    ))
}

fn response(node: &LocalNode, body: Body) -> Response {
    // The headers of a stream keep a proxy from buffering the frames.
    let mut response = sse::response(body);
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    if let Some(id) = node.service().node().cluster_id()
        && let Ok(id) = HeaderValue::try_from(format!("{id:032x}"))
    {
        response.headers_mut().insert(CLUSTER, id);
    }
    response
}

/// What the calls of a request share.
struct Batch {
    concord: Concord,
    node: LocalNode,
    stats: Option<Arc<HttpStats>>,
    call_bytes_max: usize,
    arrived: Instant,
}

/// An answer that is ready to be sent.
struct Frame {
    head: FrameHead,
    bytes: Bytes,
    /// The memory of a large answer, until its copy in the response is counted.
    _seat: Option<Seat>,
}

type More = BoxStream<'static, Result<Bytes, Error>>;

impl Batch {
    /// Answers the only call of a request, which may be a watch.
    async fn alone(self: Arc<Self>, id: u32, timeout: Duration, call: Bytes) -> Body {
        let (first, more) = self.run(id, timeout, call, true).await;
        if more.is_none() {
            let bytes = first.to_vec();
            room::count_answer(bytes.len());
            return Body::from(bytes);
        }
        let more = stream::unfold(more, |more| async move {
            let mut more = more?;
            let answer = more.next().await?;
            let more = answer.is_ok().then_some(more);
            Some((answer, more))
        });
        let frames = stream::iter([first]).chain(more.map(move |answer| self.frame(id, answer, None)));
        Body::from_stream(frames.map(|frame| Ok::<_, Infallible>(room::counted(frame.to_vec()))))
    }

    /// Runs a call with its own share of the memory for answers, and counts it as a request.
    async fn run(&self, id: u32, timeout: Duration, call: Bytes, is_alone: bool) -> (Frame, Option<More>) {
        let underway = self.stats.as_ref().map(HttpStats::call_arrived);
        let (answered, seat) = room::scope(self.answer(timeout, call, is_alone)).await;
        let (answer, more) = match answered {
            Ok(Answered { first, more }) => (Ok(first), more),
            Err(error) => (Err(error), None),
        };
        if let Some(underway) = underway {
            underway.answered(
                answer
                    .as_ref()
                    .err()
                    .map(|error| status_of(error.kind()))
                    .unwrap_or_default(),
            );
        }
        (self.frame(id, answer, seat), more)
    }

    async fn answer(&self, timeout: Duration, call: Bytes, is_alone: bool) -> Result<Answered, Error> {
        if call.is_empty() {
            return Ok(Answered {
                first: call,
                more: None,
            });
        }
        if call.len() > self.call_bytes_max {
            let message = format!("the call is over {} bytes", self.call_bytes_max);
            return Err(Error::new(ErrorKind::ValueTooLarge, message));
        }
        let Some(left) = timeout.checked_sub(self.arrived.elapsed()) else {
            return Err(Error::new(
                ErrorKind::Timeout,
                "the time of the call ended before it began",
            ));
        };
        let answered = answer_call(self.node.clone().with_timeout(left), call).await?;
        if answered.more.is_some() && !is_alone {
            return Err(Error::invalid_request(
                "a watch must be the only call of its request",
            ));
        }
        Ok(answered)
    }

    fn frame(&self, id: u32, answer: Result<Bytes, Error>, seat: Option<Seat>) -> Frame {
        let is_error = answer.is_err();
        let bytes = answer.unwrap_or_else(|error| error.to_wire());
        let head = FrameHead {
            id,
            is_error,
            revision: self.concord.revision(),
            length: bytes.len(),
        };
        Frame {
            head,
            bytes,
            _seat: seat,
        }
    }
}

impl Frame {
    fn write(&self, out: &mut Vec<u8>) {
        out.reserve(FRAME_HEAD_BYTES + self.bytes.len());
        self.head.write(out);
        out.extend_from_slice(&self.bytes);
    }

    fn to_vec(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.write(&mut out);
        out
    }
}
