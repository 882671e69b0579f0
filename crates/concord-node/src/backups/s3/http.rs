//! The HTTP client of a bucket. The library takes almost any text for an empty list of objects, so it is checked here
//! that an answer is a list. Otherwise a wrong address would look like an empty bucket.
//!
//! It also repeats a request without an answer, so that one dead connection does not use up the time of a stop.

use std::sync::Arc;
use std::time::Duration;

use concord_dns::{LOOKUP_TIMEOUT, Resolver};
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

impl Connector {
    /// Returns the first answer to a request or to one of its repetitions. Earlier attempts go on, because the server may only
    /// be slow. So each repetition gets another connection.
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let kib = u32::try_from(request.body().content_length() >> 10).unwrap_or(u32::MAX);
        let mut pause = REPEAT_AFTER + S3_KIB_TIMEOUT * kib;
        // A POST begins or completes an upload, and must take effect once.
        let repetitions = if request.method() == Method::POST {
            0
        } else {
            REPETITIONS_MAX
        };
        let mut attempts = FuturesUnordered::new();
        for _ in 0..repetitions {
            attempts.push(self.client.call(request.clone()));
            if let Ok(Some(answer)) = tokio::time::timeout(pause, attempts.next()).await {
                return answer;
            }
            pause *= 2;
        }
        attempts.push(self.client.call(request));
        attempts.select_next_some().await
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
