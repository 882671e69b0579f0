//! The HTTP client of a bucket. The library takes almost any text for an empty list of objects, so it is checked here
//! that an answer is a list. Otherwise a wrong address would look like an empty bucket.

use std::sync::Arc;

use concord_dns::{LOOKUP_TIMEOUT, Resolver};
use futures::future::{BoxFuture, FutureExt as _};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use reqwest::StatusCode;

use super::keys::Keys;

/// The root element of a list.
const LIST: &[u8] = b"ListBucketResult";

/// Gives the library a client with Concord's TLS configuration. By default, the library would create its own.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    pub(super) client: reqwest::Client,
    pub(super) resolver: Resolver,
    pub(super) keys: Option<Arc<Keys>>,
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
            let mut answer = self.client.call(request).await?;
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
