//! Downloads of any size, read in chunks.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::error::ClientError;
use super::request::{Effect, Request};
use super::{Client, refusal};
use crate::api::header::REVISION;

/// The longest time without data before the node counts as failed.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The body of an answer that is being received.
#[derive(Debug)]
pub struct Download {
    endpoint: String,
    response: reqwest::Response,
}

impl Client {
    /// Starts a download from the first node that answers. The client's timeout applies to the start of the answer, not
    /// to the rest of the download.
    ///
    /// # Errors
    ///
    /// The error of a node, or that no node can be reached.
    pub async fn download(&self, request: &Request) -> Result<Download, ClientError> {
        request.check_path()?;
        let deadline = Instant::now() + self.timeout;
        self.find(deadline).await?;
        let mut failure: Option<ClientError> = None;
        for endpoint in self.in_order() {
            let begin = || self.begin(endpoint, request, deadline);
            match self.with_present_token(begin).await {
                Ok(download) => return Ok(download),
                Err(error) if error.is_safe_elsewhere() && Instant::now() < deadline => {
                    failure = Some(match failure {
                        Some(earlier) => earlier.and(error),
                        None => error,
                    });
                }
                Err(error) => return Err(error),
            }
        }
        Err(failure.unwrap_or_else(ClientError::no_endpoint))
    }

    async fn begin(
        &self,
        endpoint: &str,
        request: &Request,
        deadline: Instant,
    ) -> Result<Download, ClientError> {
        let left = || deadline.saturating_duration_since(Instant::now());
        let credentials = self.prepare(endpoint, request, left()).await?;
        let request = request.build(&self.http, endpoint, None).headers(credentials);
        let sent = tokio::time::timeout(left(), request.send());
        let sent = sent.await.map_err(|_| ClientError::Unreachable {
            tried: vec![format!("{endpoint}: timed out")],
        })?;
        let failed = |error| ClientError::transport(endpoint, &error, Effect::Reads);
        let response = sent.map_err(failed)?;
        if response.status().is_success() && response.headers().contains_key(REVISION) {
            let endpoint = endpoint.to_owned();
            return Ok(Download { endpoint, response });
        }
        Err(refusal(endpoint, response, Effect::Reads).await)
    }
}

impl Download {
    /// Returns a header of the answer, if it is text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.response.headers().get(name)?.to_str().ok()
    }

    /// Returns the next bytes, or `None` at the end.
    ///
    /// # Errors
    ///
    /// If the connection breaks, or no data arrives for a minute.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, ClientError> {
        match tokio::time::timeout(SILENCE_MAX, self.response.chunk()).await {
            Ok(chunk) => chunk.map_err(|error| ClientError::transport(&self.endpoint, &error, Effect::Reads)),
            Err(_) => Err(ClientError::Unreachable {
                tried: vec![format!("{}: stopped sending", self.endpoint)],
            }),
        }
    }
}
