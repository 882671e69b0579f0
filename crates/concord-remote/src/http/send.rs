//! Sends one request, with the failover that its effect allows.

use tokio::time::Instant;

use super::error::ClientError;
use super::request::Request;
use super::{Answer, Client, receive};
use crate::failover::Failover;

impl Client {
    /// Sends a request to the first node that accepts it. If that node is silent, a repeatable request also goes to the
    /// next node. If its outcome is unknown, the client sends it to all nodes again until the timeout.
    ///
    /// # Errors
    ///
    /// See [`ClientError`]. Only if [`ClientError::may_have_happened`] is true, a write may have been applied.
    pub async fn send(&self, request: &Request) -> Result<Answer, ClientError> {
        request.check_path()?;
        let deadline = Instant::now() + self.timeout;
        if !request.is_repeatable() {
            self.find(deadline).await?;
        }
        self.ask_all(request, deadline).await
    }

    /// Searches for a node that answers, if none has answered yet. A request that must go to only one node must not go
    /// to a silent one.
    ///
    /// # Errors
    ///
    /// If no node can be reached. Nothing was sent.
    pub(super) async fn find(&self, deadline: Instant) -> Result<(), ClientError> {
        if self.endpoints.len() < 2 || self.endpoint_order.is_known() {
            return Ok(());
        }
        let half = Instant::now() + deadline.saturating_duration_since(Instant::now()) / 2;
        match self.ask_all(&Request::get("/api/v1/health"), half).await {
            Err(error @ ClientError::Unreachable { .. }) => Err(error),
            // The request itself will report any other problem.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    async fn ask_all(&self, request: &Request, deadline: Instant) -> Result<Answer, ClientError> {
        let failover = Failover {
            is_write: request.is_write(),
            is_repeatable: request.is_repeatable(),
            outlasts: false,
            waits: request.waits(),
            body_bytes: request.body_bytes(),
            timeout: self.timeout,
            deadline,
        };
        let send = |at: usize| async move {
            let endpoint = self.endpoints.get(at).map(String::as_str).unwrap_or_default();
            let credentials = self.prepare(endpoint, request, failover.left()).await?;
            let left = failover.left();
            let sent = request
                .build(&self.http, endpoint, Some(left))
                .headers(credentials)
                .timeout(left);
            let sent = sent.send().await;
            let response =
                sent.map_err(|error| ClientError::transport(endpoint, &error, request.effect()))?;
            receive(endpoint, response, request.effect(), request.takes_absence()).await
        };
        let attempt = |at: usize| async move { Ok(self.with_present_token(|| send(at)).await?) };
        let outcome = failover.run(&self.endpoint_order, None, attempt).await;
        outcome.map_err(|failure| failure.error)
    }
}
