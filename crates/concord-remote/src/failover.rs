//! Sends one request or call to several nodes: decides when to try each node, and how to combine their answers.
//!
//! ```text
//!   node 1 ── silent for a part of the time ───────────── still waited for ──┐
//!                └──> node 2 ── refuses the connection                       ├──> the first answer
//!                         └──> node 3 ── 200 ────────────────────────────────┘
//! ```
//!
//! While the first node may still process a request, the client sends it to a second node only if the request is
//! repeatable. Any other request goes to the next node only if it certainly had no effect.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use concord_core::error::{Detail, Error};
use concord_core::mutant;
use tokio::time::Instant;

use crate::endpoint_order::EndpointOrder;
use crate::error::ClientError;

/// The longest timeout. A longer one counts as this one, so that its deadline exists.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);
/// The longest time without an answer before the client also tries the next node.
const PATIENCE_MAX: Duration = Duration::from_secs(2);
/// The lowest assumed upload speed. While a large body may still be in transfer, the node does not count as silent.
const BODY_BYTES_PER_SECOND: usize = 1 << 20;
/// The first pause before the nodes that have failed are tried again. They need time to restart or to elect a leader.
/// Each further pause is twice as long, up to the limit.
pub(crate) const PAUSE_FIRST: Duration = Duration::from_millis(50);
pub(crate) const PAUSE_LAST: Duration = Duration::from_secs(1);
/// The part of the timeout that must remain for another attempt of a write: one in this many. A shorter attempt would
/// probably be cut off, which would replace a certain answer by an uncertain one.
const LEAST_PART: u32 = 10;
/// The part of an attempt's time that is reserved for the transfer of the answer: one in this many.
const WAY_PART: u32 = 5;
pub(crate) const WAY_MAX: Duration = Duration::from_millis(500);

/// How one request may be sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Failover {
    pub(crate) is_write: bool,
    /// Whether it can be sent again while an earlier attempt may still be applied.
    pub(crate) is_repeatable: bool,
    /// Whether it waits for a cluster that is unavailable. Otherwise, only an unknown outcome is tried again.
    pub(crate) outlasts: bool,
    /// How long the node may wait for other clients before it answers.
    pub(crate) waits: Duration,
    pub(crate) body_bytes: usize,
    /// The time for all attempts, and its end.
    pub(crate) timeout: Duration,
    pub(crate) deadline: Instant,
}

/// Why an attempt has failed.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) error: ClientError,
    /// The same error with all its facts, if a node has answered a call with it.
    pub(crate) reported: Option<Error>,
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self {
            error,
            reported: None,
        }
    }
}

impl Failure {
    /// Whether the cluster has forgotten the id of a write, so that no further attempt can learn its outcome.
    fn is_forgotten(&self) -> bool {
        let is_reason =
            |(name, detail): (&str, &Detail)| name == "reason" && detail.to_string() == "forgotten";
        self.reported
            .as_ref()
            .is_some_and(|error| error.details().any(is_reason))
    }

    fn and(self, later: Self) -> Self {
        let error = self.error.clone().and(later.error);
        let reported = if error == self.error {
            self.reported
        } else {
            later.reported
        };
        Self { error, reported }
    }
}

/// The state of the attempts of one request.
#[derive(Default)]
struct Tried {
    /// The nodes to try next.
    due: VecDeque<usize>,
    /// The nodes that can be tried again after a pause.
    failed: Vec<usize>,
    failure: Option<Failure>,
    /// Whether a node of `failed` will probably recover.
    may_recover: bool,
}

impl Tried {
    /// Whether a write may have been applied.
    fn is_open(&self) -> bool {
        self.failure
            .as_ref()
            .is_some_and(|failure| failure.error.may_have_happened())
    }
}

impl Failover {
    /// Tries the nodes in order. The next one is tried when the previous one has failed, or has been silent for its
    /// part of the time. `attempt` gets the index of an endpoint, and must end by the deadline. `first` is an endpoint
    /// that is tried before all others.
    pub(crate) async fn run<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        order: &EndpointOrder,
        first: Option<usize>,
        attempt: impl Fn(usize) -> F,
    ) -> Result<T, Failure> {
        let mut tried = Tried {
            due: first
                .into_iter()
                .chain(order.in_order().into_iter().filter(|at| Some(*at) != first))
                .collect(),
            ..Tried::default()
        };
        let (mut asked, mut pause) = (Vec::new(), PAUSE_FIRST);
        loop {
            let latest = tried.due.pop_front();
            asked.extend(latest.map(|at| (at, Box::pin(attempt(at)))));
            let wait = match tried.due.len() {
                0 => self
                    .tries_again(&tried, order, !asked.is_empty(), pause)
                    .then_some(pause),
                others => self.is_repeatable.then(|| self.patience(others)),
            };
            let answered = match wait {
                Some(wait) => tokio::time::timeout(wait, first_of(&mut asked)).await.ok(),
                None if asked.is_empty() => break,
                None => Some(first_of(&mut asked).await),
            };
            match (answered, latest) {
                (Some((at, Ok(answer))), _) => {
                    order.answered(at);
                    return Ok(answer);
                }
                (Some((at, Err(failure))), _) => {
                    self.note(&mut tried, order, at, failure, !asked.is_empty())?
                }
                (None, Some(at)) if !tried.due.is_empty() => order.fell_silent(at),
                (None, _) => {
                    (tried.due, tried.may_recover) = (tried.failed.drain(..).collect(), false);
                    pause = (pause * 2).min(PAUSE_LAST);
                }
            }
        }
        Err(tried.failure.unwrap_or_else(|| ClientError::no_endpoint().into()))
    }

    /// Records a failed attempt. Returns its failure if that is the answer to the request.
    fn note(
        &self,
        tried: &mut Tried,
        order: &EndpointOrder,
        at: usize,
        failure: Failure,
        others_run: bool,
    ) -> Result<(), Failure> {
        if failure.is_forgotten() {
            return Err(failure);
        }
        let error = &failure.error;
        let is_worth_another = if self.is_repeatable {
            error.leaves_open()
        } else {
            error.is_safe_elsewhere()
        };
        if !is_worth_another {
            order.answered(at);
            if matches!(error, ClientError::Unknown { .. }) {
                order.fell_silent(at);
            }
            let is_open = (others_run || tried.is_open()) && !mutant!("last-attempt-decides-the-outcome");
            if !self.is_write || !is_open || !error.decides_no_earlier() {
                return Err(failure);
            }
            // Another node may have applied the write, or may still. No further one can say more now.
            tried.failed.extend(tried.due.drain(..));
        }
        let least = if self.is_write {
            self.timeout / LEAST_PART
        } else {
            Duration::ZERO
        };
        if self.left() <= least {
            tried.failed.extend(tried.due.drain(..));
        }
        tried.failed.push(at);
        tried.may_recover |= error.may_pass();
        tried.failure = Some(match tried.failure.take() {
            Some(earlier) => earlier.and(failure),
            None => failure,
        });
        Ok(())
    }

    /// Whether the nodes that have failed are tried again after `pause`.
    fn tries_again(&self, tried: &Tried, order: &EndpointOrder, others_run: bool, pause: Duration) -> bool {
        let Some(failure) = &tried.failure else {
            return false;
        };
        if tried.failed.is_empty() || (others_run && !self.is_repeatable) || self.left() <= pause {
            return false;
        }
        // If no node has ever answered, the endpoints are probably wrong, and the caller learns it at once.
        let is_known = order.is_known() || !matches!(failure.error, ClientError::Unreachable { .. });
        let has_time = self.left() > pause + way(self.timeout);
        tried.is_open() || (self.outlasts && tried.may_recover && (is_known || others_run) && has_time)
    }

    /// Returns how long a node may be silent before the client also tries one of the `others`.
    fn patience(&self, others: usize) -> Duration {
        let share = self.left().saturating_sub(self.waits) / u32::try_from(others + 1).unwrap_or(u32::MAX);
        share.min(PATIENCE_MAX + sending(self.body_bytes)) + self.waits
    }

    pub(crate) fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}

/// Removes the first attempt that ends. `FuturesUnordered` would wake the task once more for each call, which also
/// keeps the calls of a `join_all` from sharing a request.
async fn first_of<F: Future>(asked: &mut Vec<(usize, Pin<Box<F>>)>) -> (usize, F::Output) {
    poll_fn(|context| {
        for (place, (_, attempt)) in asked.iter_mut().enumerate() {
            if let Poll::Ready(outcome) = attempt.as_mut().poll(context) {
                return Poll::Ready((asked.remove(place).0, outcome));
            }
        }
        Poll::Pending
    })
    .await
}

/// Returns the longest time that the transfer of a body takes.
pub(crate) fn sending(body_bytes: usize) -> Duration {
    Duration::from_secs(u64::try_from(body_bytes / BODY_BYTES_PER_SECOND).unwrap_or_default())
}

fn way(left: Duration) -> Duration {
    (left / WAY_PART).min(WAY_MAX)
}

/// Returns the timeout for the node if the attempt may take `left`. The node gives up first, so that its answer, which
/// says whether anything was written, can still arrive.
pub(crate) fn node_timeout(left: Duration) -> Duration {
    left.saturating_sub(way(left)).max(Duration::from_millis(1))
}
