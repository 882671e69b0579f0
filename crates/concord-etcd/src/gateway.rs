//! The JSON gateway: the methods of all services over HTTP with JSON.
//!
//! ```text
//!   POST /v3/kv/range {"key":"Zm9v"} ─▶ Input ─▶ message ─▶ the gRPC services ─▶ Frames ─▶ {"header":...}
//! ```
//!
//! A request goes through the same services as one over gRPC, with authentication. The description of the messages
//! defines their JSON, so no method has code here.

mod frames;
mod input;
mod methods;
mod output;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, TE};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method as Verb, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;
use bytes::Bytes;
use concord_kv::interface::room;
use concord_kv::limits::HTTP_BODY_TIMEOUT;
use futures::{Stream, stream};
use tonic::Status;

use self::frames::{Frames, frame};
use self::input::{Cut, Input};
use self::methods::{Method, Unreadable, methods};
pub(crate) use self::output::error_text;
use crate::error::EtcdError;
use crate::limits::{JSON_ANSWER_COPIES, JSON_REQUEST_COPIES, JSON_VALUES_MAX};
use crate::services::Services;

/// The start of the headers that become metadata.
const METADATA: &str = "grpc-metadata-";

#[derive(Debug)]
struct Gateway {
    methods: BTreeMap<&'static str, Method>,
    services: Services,
}

/// Returns the routes. They call `services`.
pub(crate) fn router(services: Services) -> Router {
    let methods = methods();
    Router::new()
        .route("/v3/{*path}", any(answer))
        .route("/v3beta/{*path}", any(answer))
        .with_state(Arc::new(Gateway { methods, services }))
}

async fn answer(State(gateway): State<Arc<Gateway>>, Path(path): Path<String>, request: Request) -> Response {
    let Some(method) = gateway.methods.get(path.as_str()) else {
        return (StatusCode::NOT_FOUND, "Not Found\n").into_response();
    };
    if request.method() != Verb::POST {
        return (StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n").into_response();
    }
    let answer = call(method, &gateway.services, request).await;
    answer.unwrap_or_else(|status| output::error(&status))
}

async fn call(method: &Method, services: &Services, request: Request) -> Result<Response, Status> {
    let (mut parts, body) = request.into_parts();
    parts.headers = metadata(&parts.headers);
    // HTTP/2 has the host in the URI.
    if let Some(host) = parts.uri.authority().and_then(|host| host.as_str().parse().ok()) {
        parts.headers.insert(HOST, host);
    }
    parts.uri = method.uri.clone();
    let answer = match services
        .admit(parts.uri.path(), &parts.headers, &parts.extensions)
        .await
    {
        Ok(mut call) => {
            let input = Input::new(body, call.lacks_token(), call.message_bytes_max());
            let body = encoded(method, services, input).await;
            let body = body.inspect_err(|refused| call.fail(refused))?;
            room::convert_answer(JSON_ANSWER_COPIES);
            call.answer(Request::from_parts(parts, body)).await
        }
        Err(refused) => refused.into_http(),
    };
    let (parts, body) = answer.into_parts();
    let frames = Frames::new(&parts.headers, body);
    match method.returns_stream {
        true => Ok(output::lines(method.clone(), frames).await),
        false => output::message(method, frames).await,
    }
}

/// Returns the body of the request as gRPC carries it, when its first message has arrived.
async fn encoded(method: &Method, services: &Services, mut input: Input) -> Result<Body, Status> {
    let first = first(method, services, &mut input).await?;
    Ok(match method.takes_stream {
        true => Body::from_stream(messages(method.clone(), first, input)),
        false => Body::from(first.unwrap_or_else(|| frame(&[]))),
    })
}

/// Reads the first message. The errors of further ones cannot be answered, because the answer has begun by then.
async fn first(method: &Method, services: &Services, input: &mut Input) -> Result<Option<Bytes>, Status> {
    let text = match method.takes_stream {
        // The client may wait as long as it wants.
        true => tokio::select! {
            biased;
            text = input.next() => text,
            () = services.stopping() => return Err(EtcdError::Stopped.into()),
        },
        false => tokio::time::timeout(HTTP_BODY_TIMEOUT, input.next())
            .await
            .unwrap_or(Err(Cut::Late)),
    };
    let text = text.map_err(|cut| match cut {
        Cut::TooLarge => Status::resource_exhausted("the request body is too large"),
        Cut::TooManyValues => {
            Status::resource_exhausted(format!("the request body has more than {JSON_VALUES_MAX} values"))
        }
        Cut::NoMemory => EtcdError::TooManyRequests.into(),
        Cut::Late => Status::deadline_exceeded("the request body took too long"),
        Cut::Ended => Status::invalid_argument("the request body ended early"),
    })?;
    let work = text.as_ref().map_or(0, Bytes::len) * JSON_REQUEST_COPIES;
    let reserved = room::reserve_work(work, || false).await;
    reserved.map_err(|_| EtcdError::TooManyRequests)?;
    let encode = |text: Bytes| method.encode(&text).map(|message| frame(&message));
    text.map(encode)
        .transpose()
        .map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Returns the messages of a request. The stream ends at the first one that is not valid.
fn messages(method: Method, first: Option<Bytes>, input: Input) -> impl Stream<Item = Result<Bytes, Status>> {
    stream::unfold((first, input), move |(first, mut input)| {
        let method = method.clone();
        async move {
            if let Some(first) = first {
                return Some((Ok(first), (None, input)));
            }
            let text = input.next().await.ok()??;
            let message = method.encode(&text).ok()?;
            Some((Ok(frame(&message)), (None, input)))
        }
    })
}

/// Returns a request with the metadata of gRPC instead of its headers.
pub(crate) fn translated(mut request: Request) -> Request {
    let metadata = metadata(request.headers());
    *request.headers_mut() = metadata;
    request
}

/// Returns an answer, or the error in its headers as JSON.
pub(crate) fn readable(answer: Response) -> Response {
    match Status::from_header_map(answer.headers()) {
        Some(status) => output::error(&status),
        None => answer,
    }
}

/// Returns the metadata of a request: its host, its token, and the headers that start with `Grpc-Metadata-`.
fn metadata(headers: &HeaderMap) -> HeaderMap {
    let mut metadata: HeaderMap = headers
        .iter()
        .filter_map(|(name, value)| {
            let name = HeaderName::try_from(name.as_str().strip_prefix(METADATA)?).ok()?;
            Some((name, value.clone()))
        })
        .collect();
    if let Some(host) = headers.get(HOST) {
        metadata.insert(HOST, host.clone());
    }
    for token in headers.get_all(AUTHORIZATION) {
        metadata.append(AUTHORIZATION, token.clone());
    }
    metadata.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    metadata.insert(TE, HeaderValue::from_static("trailers"));
    metadata
}

impl From<Unreadable> for Status {
    fn from(Unreadable: Unreadable) -> Self {
        Self::internal("the answer is not readable")
    }
}
