//! Uploads of bodies that are too large for memory.

use std::time::Duration;

use reqwest::Body;
use reqwest::header::CONTENT_TYPE;
use tokio::time::Instant;

use super::error::ClientError;
use super::request::{Effect, Request};
use super::{Answer, Client, receive};

impl Client {
    /// Sends a body of any size to the first node that accepts it, and waits for the answer for at most `patience`.
    /// `body` creates the body again for each attempt.
    pub async fn upload(
        &self,
        request: &Request,
        body: impl Fn() -> Body,
        patience: Duration,
    ) -> Result<Answer, ClientError> {
        request.check_path()?;
        self.find(Instant::now() + self.timeout.min(patience)).await?;
        let mut failure: Option<ClientError> = None;
        for endpoint in self.in_order() {
            let upload = || self.upload_to(endpoint, request, body(), patience);
            let error = match self.with_present_token(upload).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            if !error.is_safe_elsewhere() {
                return Err(error);
            }
            failure = Some(match failure {
                Some(earlier) => earlier.and(error),
                None => error,
            });
        }
        Err(failure.unwrap_or_else(ClientError::no_endpoint))
    }

    async fn upload_to(
        &self,
        endpoint: &str,
        request: &Request,
        body: Body,
        patience: Duration,
    ) -> Result<Answer, ClientError> {
        let credentials = self.prepare(endpoint, request, self.timeout).await?;
        let request = request.build(&self.http, endpoint, None).timeout(patience);
        let request = request
            .headers(credentials)
            .header(CONTENT_TYPE, "application/octet-stream")
            .body(body);
        let failed = |error| ClientError::transport(endpoint, &error, Effect::Writes);
        let response = request.send().await.map_err(failed)?;
        receive(endpoint, response, Effect::Writes, false).await
    }
}
