//! Answers of the JSON gateway.

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use concord_kv::interface::computing;
use concord_kv::interface::room;
use concord_kv::limits::PACK_INLINE_BYTES;
use futures::{Stream, stream};
use serde::Serialize;
use tonic::{Code, Status};

use super::frames::Frames;
use super::methods::Method;
use crate::error::status;

/// Returns a response with this JSON.
pub(super) fn json(status: StatusCode, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, json);
    response
}

/// Returns the answer for an error.
pub(super) fn error(status: &Status) -> Response {
    json(http_status(status.code()), error_text(status))
}

/// Returns the body of the answer for an error.
pub(crate) fn error_text(status: &Status) -> Vec<u8> {
    #[derive(Serialize)]
    struct Failed<'a> {
        error: &'a str,
        code: i32,
        message: &'a str,
    }
    text(&Failed {
        error: status.message(),
        code: status.code().into(),
        message: status.message(),
    })
}

/// Returns the one message of an answer as JSON.
pub(super) async fn message(method: &Method, mut frames: Frames) -> Result<Response, Status> {
    let Some(message) = frames.next().await? else {
        return Err(Status::internal("the answer has no message"));
    };
    // The status follows the message.
    frames.next().await?;
    let body = written(method, message.clone(), [b"", b""]).await?;
    // The text is counted before the message releases its memory.
    room::count_answer(body.len());
    Ok(json(StatusCode::OK, body))
}

/// Returns the messages of an answer as lines of JSON. Waits for the first one, because the HTTP status depends on it.
pub(super) async fn lines(method: Method, mut frames: Frames) -> Response {
    let first = frames.next().await;
    let status = match &first {
        Ok(_) => StatusCode::OK,
        Err(status) => http_status(status.code()),
    };
    json(status, Body::from_stream(stream_of(method, first, frames)))
}

fn stream_of(
    method: Method,
    first: Result<Option<Bytes>, Status>,
    frames: Frames,
) -> impl Stream<Item = Result<Bytes, Status>> {
    stream::unfold((Some(first), Some(frames)), move |(first, frames)| {
        let method = method.clone();
        async move {
            let mut frames = frames?;
            let next = match first {
                Some(first) => first,
                None => frames.next().await,
            };
            let line = match next {
                Ok(None) => return None,
                // The line is counted before the message releases its memory.
                Ok(Some(message)) => written(&method, message.clone(), LINE).await.map(room::counted),
                Err(status) => Err(status),
            };
            Some(match line {
                Ok(line) => (Ok(line), (None, Some(frames))),
                Err(status) => (Ok(last_line(&status).into()), (None, None)),
            })
        }
    })
}

/// The texts around a message of a stream.
const LINE: [&[u8]; 2] = [br#"{"result":"#, b"}\n"];

/// Returns a message as JSON between two texts. A large one is written on another thread, because it would delay other
/// tasks.
async fn written(
    method: &Method,
    message: Bytes,
    [before, after]: [&'static [u8]; 2],
) -> Result<Vec<u8>, Status> {
    let is_large = message.len() > PACK_INLINE_BYTES;
    let method = method.clone();
    let write = move || {
        // Room for Base64, so that the text of large values is not copied while it grows.
        let mut text = Vec::with_capacity(message.len() / 2 * 3);
        text.extend_from_slice(before);
        method.write(message, &mut text)?;
        text.extend_from_slice(after);
        if is_large {
            text.shrink_to_fit();
        }
        Ok(text)
    };
    match is_large {
        true => computing(write).await.map_err(|error| status(&error))?,
        false => write(),
    }
}

/// Returns the line for an error after the start of an answer.
fn last_line(status: &Status) -> Vec<u8> {
    #[derive(Serialize)]
    struct Failed<'a> {
        grpc_code: i32,
        http_code: u16,
        message: &'a str,
        http_status: &'a str,
    }
    #[derive(Serialize)]
    struct Line<'a> {
        error: Failed<'a>,
    }
    let http = http_status(status.code());
    let error = Failed {
        grpc_code: status.code().into(),
        http_code: http.as_u16(),
        message: status.message(),
        http_status: http.canonical_reason().unwrap_or_default(),
    };
    let mut line = text(&Line { error });
    line.push(b'\n');
    line
}

fn text(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("texts and numbers are always valid JSON")
}

/// Returns the HTTP status for a gRPC code, as in the gateway of etcd.
const fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
