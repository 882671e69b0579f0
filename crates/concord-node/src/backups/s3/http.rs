//! The HTTP client of a bucket. The library takes almost any text for an empty list of objects, so it is checked here
//! that an answer is a list. Otherwise a wrong address would look like an empty bucket.
//!
//! It also repeats a request without an answer, so that one dead connection does not use up the time of a stop.

use std::sync::Arc;
use std::time::Duration;

use concord_connect::dns::{LOOKUP_TIMEOUT, Resolver};
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{FuturesUnordered, StreamExt as _};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use reqwest::{Method, StatusCode};

use super::keys::Keys;
use crate::limits::S3_KIB_TIMEOUT;

/// The root element of a list.
const LIST: &[u8] = b"ListBucketResult";
/// The time before a small request is repeated. It doubles with each repetition.
const REPEAT_AFTER: Duration = Duration::from_secs(2);
const REPETITIONS_MAX: usize = 3;

/// Gives the library a client with Concord's TLS configuration. By default, the library would create its own.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    pub(super) client: reqwest::Client,
    pub(super) resolver: Resolver,
    pub(super) keys: Option<Arc<Keys>>,
}

/// Returns whether the server may still accept another attempt of the same request. S3 answers 409 while one is in progress.
fn is_inconclusive(answer: &Result<HttpResponse, HttpError>) -> bool {
    !answer.as_ref().is_ok_and(|answer| {
        let status = answer.status();
        !status.is_server_error() && ![StatusCode::CONFLICT, StatusCode::TOO_MANY_REQUESTS].contains(&status)
    })
}

/// Returns whether two attempts of a request may overlap.
fn may_repeat(request: &HttpRequest) -> bool {
    // A POST begins or completes an upload, and must take effect once. A part that arrives twice may get another ETag.
    let is_part = request
        .uri()
        .query()
        .is_some_and(|query| query.contains("partNumber="));
    request.method() != Method::POST && !is_part
}

impl Connector {
    /// Returns the first conclusive answer to a request or to one of its repetitions, or else the last answer. Earlier attempts
    /// go on, because the server may only be slow. So each repetition gets another connection.
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let kib = u32::try_from(request.body().content_length() >> 10).unwrap_or(u32::MAX);
        let mut pause = REPEAT_AFTER + S3_KIB_TIMEOUT * kib;
        let repetitions = if may_repeat(&request) { REPETITIONS_MAX } else { 0 };
        let mut attempts = FuturesUnordered::new();
        for _ in 0..repetitions {
            attempts.push(self.client.call(request.clone()));
            if let Ok(answer) = tokio::time::timeout(pause, conclusion(&mut attempts)).await {
                return answer;
            }
            pause *= 2;
        }
        attempts.push(self.client.call(request));
        conclusion(&mut attempts).await
    }
}

/// Waits for the answer that counts among at least one attempt.
async fn conclusion(
    attempts: &mut FuturesUnordered<impl Future<Output = Result<HttpResponse, HttpError>>>,
) -> Result<HttpResponse, HttpError> {
    loop {
        let answer = attempts.select_next_some().await;
        if attempts.is_empty() || !is_inconclusive(&answer) {
            return answer;
        }
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

/// The text has the form of the library's errors with a status, so `error` explains both in the same way.
#[derive(Debug, thiserror::Error)]
#[error("no list, but status code: {status}")]
struct NoList {
    status: String,
}

impl HttpService for Connector {
    fn call<'client, 'answer>(
        &'client self,
        request: HttpRequest,
    ) -> BoxFuture<'answer, Result<HttpResponse, HttpError>>
    where
        'client: 'answer,
        Self: 'answer,
    {
        let is_list = request
            .uri()
            .query()
            .is_some_and(|query| query.contains("list-type="));
        async move {
            // The first lookup of a name must not use up the time for a connection.
            let found = self
                .resolver
                .prepare(request.uri().host().unwrap_or_default(), LOOKUP_TIMEOUT)
                .await;
            found.map_err(|error| HttpError::new(HttpErrorKind::Connect, error))?;
            let mut answer = self.send(request).await?;
            // Amazon answers an expired session token with 400.
            if let (Some(keys), 400 | 401 | 403) = (&self.keys, answer.status().as_u16()) {
                keys.note_rejection();
            }
            // Some servers send a range with the status of a whole object. The library checks the range itself.
            if answer.status() == StatusCode::OK && answer.headers().contains_key("content-range") {
                *answer.status_mut() = StatusCode::PARTIAL_CONTENT;
            }
            if !is_list || !answer.status().is_success() {
                return Ok(answer);
            }
            let (head, body) = answer.into_parts();
            let body = body.bytes().await?;
            if !body.windows(LIST.len()).any(|part| part == LIST) {
                let status = head.status.to_string();
                return Err(HttpError::new(HttpErrorKind::Decode, NoList { status }));
            }
            Ok(HttpResponse::from_parts(head, body.into()))
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use object_store::client::HttpRequestBody;

    use super::*;

    #[test]
    fn a_part_is_never_sent_twice_at_once() {
        let may_repeat = |method: Method, uri: &str| {
            let mut request = HttpRequest::new(HttpRequestBody::empty());
            *request.method_mut() = method;
            *request.uri_mut() = uri.parse().unwrap();
            may_repeat(&request)
        };
        assert!(may_repeat(Method::PUT, "/b/1.record") && may_repeat(Method::GET, "/b?list-type=2"));
        assert!(!may_repeat(Method::PUT, "/b/1.backup?partNumber=3&uploadId=u"));
        assert!(!may_repeat(Method::POST, "/b/1.backup?uploadId=u"));
    }
}
