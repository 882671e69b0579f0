//! Sends one request to several nodes: decides when to try each node, and how to combine their answers.
//!
//! ```text
//!   node 1 ── silent for a part of the time ───────────── still waited for ──┐
//!                └──> node 2 ── refuses the connection                       ├──> the first answer
//!                         └──> node 3 ── 200 ────────────────────────────────┘
//! ```
//!
//! While the first node may still process a request, the client sends it to a second node only if the request is
//! repeatable. Any other request goes to one node that has recently answered, and to the next one only if it certainly
//! had no effect.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use super::error::ClientError;
use super::request::Request;
use super::{Answer, Client, receive};

/// The longest time without an answer before the client also tries the next node.
const PATIENCE_MAX: Duration = Duration::from_secs(2);
/// The lowest assumed upload speed. While a large body may still be in transfer, the node does not count as silent.
const BODY_BYTES_PER_SECOND: usize = 1 << 20;
/// The first pause before a write with an unknown outcome is sent to all nodes again. Each further pause is twice as
/// long, up to the limit.
const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_LAST: Duration = Duration::from_secs(1);
/// The part of the timeout that must remain for another attempt of a write: one in this many. A shorter attempt would
/// probably be cut off, which would replace a certain answer by an uncertain one.
const LEAST_PART: u32 = 10;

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
        let mut pause = PAUSE_FIRST;
        let mut open: Option<ClientError> = None;
        loop {
            let error = match self.ask_all(request, deadline).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let is_open = error.may_have_happened() || (open.is_some() && error.decides_no_earlier());
            if !is_open || !request.is_repeatable() {
                return Err(error);
            }
            if error.may_have_happened() || open.is_none() {
                open = Some(error);
            }
            if Instant::now() + pause >= deadline {
                return Err(open.unwrap_or_else(ClientError::no_endpoint));
            }
            // No node knows the outcome yet. They need time to restart or to elect a leader.
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_LAST);
        }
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

    /// Tries the nodes in order. The next one is tried when the previous one has failed, or has been silent for its
    /// part of the time.
    async fn ask_all(&self, request: &Request, deadline: Instant) -> Result<Answer, ClientError> {
        let mut due: VecDeque<usize> = self.endpoint_order.in_order().into();
        let mut asked = FuturesUnordered::new();
        let mut failure: Option<ClientError> = None;
        loop {
            let latest = due.pop_front();
            asked.extend(latest.map(|at| self.attempt(at, request, deadline)));
            let answered = match latest {
                Some(at) if request.is_repeatable() && !due.is_empty() => {
                    let patience = patience(request, deadline, due.len());
                    match tokio::time::timeout(patience, asked.next()).await {
                        Ok(answered) => answered,
                        Err(_) => {
                            self.endpoint_order.fell_silent(at);
                            continue;
                        }
                    }
                }
                Some(_) | None => asked.next().await,
            };
            let Some((at, outcome)) = answered else {
                return Err(failure.unwrap_or_else(ClientError::no_endpoint));
            };
            let error = match outcome {
                Ok(answer) => {
                    self.endpoint_order.answered(at);
                    return Ok(answer);
                }
                Err(error) => error,
            };
            if !error.is_worth_another_node(request) {
                self.endpoint_order.answered(at);
                let was_sent = |failure: &ClientError| failure.may_have_happened();
                let is_open = !asked.is_empty() || failure.as_ref().is_some_and(was_sent);
                if !request.is_write() || !is_open || !error.decides_no_earlier() {
                    return Err(error);
                }
                // Another node may have applied the write, or may still. No further one can say more.
                due.clear();
            }
            if !self.leaves_time(request, deadline) {
                due.clear();
            }
            failure = Some(match failure {
                Some(earlier) => earlier.and(error),
                None => error,
            });
        }
    }

    /// Whether there is enough time for another attempt to give a better answer.
    fn leaves_time(&self, request: &Request, deadline: Instant) -> bool {
        let left = deadline.saturating_duration_since(Instant::now());
        match request.is_write() {
            true => left >= self.timeout / LEAST_PART,
            false => !left.is_zero(),
        }
    }

    async fn attempt(
        &self,
        at: usize,
        request: &Request,
        deadline: Instant,
    ) -> (usize, Result<Answer, ClientError>) {
        let endpoint = self.endpoints.get(at).map(String::as_str).unwrap_or_default();
        let left = deadline.saturating_duration_since(Instant::now());
        let sent = request
            .build(&self.http, endpoint, Some(left))
            .timeout(left)
            .send()
            .await;
        let outcome = match sent {
            Ok(response) => receive(endpoint, response, request.effect(), request.takes_absence()).await,
            Err(error) => Err(ClientError::transport(endpoint, &error, request.effect())),
        };
        (at, outcome)
    }
}

/// Returns how long a node may be silent before the client also tries one of the `others`.
fn patience(request: &Request, deadline: Instant, others: usize) -> Duration {
    let left = deadline.saturating_duration_since(Instant::now());
    let share =
        left.saturating_sub(request.waits()) / u32::try_from(others.saturating_add(1)).unwrap_or(u32::MAX);
    let sending = u64::try_from(request.body_bytes() / BODY_BYTES_PER_SECOND).unwrap_or(u64::MAX);
    share.min(PATIENCE_MAX + Duration::from_secs(sending)) + request.waits()
}
