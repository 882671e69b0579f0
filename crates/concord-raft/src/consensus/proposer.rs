//! Proposals: how a request from a caller of any node is applied exactly once.
//!
//! ```text
//!  callers ──queue──┐                                        this node leads
//!  callers ──queue──┼─> task ── session ── groups ─┬─> entry ──> consensus ──> replies ─> callers
//!  callers ──queue──┘                              │     ▲
//!                                                  │     └── groups of other nodes
//!                               another node leads└─> Lane::Forward stream ─> its task
//! ```
//!
//! Each node runs one proposer task, which needs no locks. The task is a client session of the state machine:
//!
//! - It numbers the requests and keeps each one until it is answered.
//! - If the leader changes or a stream breaks, it sends all unanswered requests again, in order.
//! - The state machine applies each number once (I7).
//!
//! On the leader, the same task builds log entries. While entries are in flight, arriving groups are collected into
//! the next entry, so many requests share the cost of one consensus round. An idle leader proposes immediately.
//!
//! This module does not interpret requests. A rejection by the state machine is a reply like any other.

mod entries;
mod fine_timer;
mod forward;
mod frame;
mod linger;
mod pace;
mod reach;
mod session;
mod task;
#[cfg(test)]
mod tests;
mod time;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use concord_core::version::MachineVersion;
use futures::FutureExt as _;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::config::StartRules;
use crate::consensus::interface::Consensus;
use crate::consensus::request_queue;
use crate::error::ErrorKind;
use crate::limits;
use crate::ports::{Duplex, Ports, TransportError};
use reach::Reach;
use session::Pending;

/// Why a proposal got no answer from the state machine.
///
/// A rejection by the state machine is a reply, not an error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProposeError {
    /// The request exceeds the size limit. Nothing was written, and a retry fails in the same way.
    #[error("request is {size_bytes} bytes, limit is {limit_bytes}")]
    TooLarge {
        /// The size of the request.
        size_bytes: usize,
        /// The largest allowed size.
        limit_bytes: usize,
    },
    /// Too many requests, or too many bytes, are waiting on this node. Nothing was written; retry later.
    #[error("too many requests are waiting on this node")]
    Overloaded,
    /// No leader was known before the deadline. Nothing was written.
    #[error("no leader was found within {waited_ms} ms")]
    NoQuorum {
        /// How long the request waited, in milliseconds.
        waited_ms: u64,
    },
    /// The deadline passed before the request was sent to a leader. Nothing was written.
    #[error("no leader accepted the request within {waited_ms} ms")]
    Timeout {
        /// How long the request waited, in milliseconds.
        waited_ms: u64,
    },
    /// No answer arrived in time, or the reply was lost. The request may have been applied, or may still be.
    #[error("no answer within {waited_ms} ms, outcome unknown")]
    OutcomeUnknown {
        /// How long the request waited, in milliseconds.
        waited_ms: u64,
    },
    /// The request needs a newer machine version than the cluster uses. Nothing was written. Retry when all members
    /// support that version.
    #[error(
        "this needs machine version {needs}, but the cluster uses version {cluster}, {}",
        held_back(held_back_by)
    )]
    NotYet {
        /// The machine version that the request needs.
        needs: MachineVersion,
        /// The machine version of the cluster.
        cluster: MachineVersion,
        /// The members that do not support the version or do not answer.
        held_back_by: Vec<NodeId>,
    },
    /// The node is shutting down. Nothing was written.
    #[error("the node is shutting down")]
    ShuttingDown,
    /// The node belongs in another cluster. Nothing was written.
    #[error("{reason}")]
    NotServing {
        /// The other cluster, and what to do.
        reason: String,
    },
}

fn held_back(by: &[NodeId]) -> String {
    if by.is_empty() {
        return "until all its members support a newer one. To upgrade a directory that `concord serve` serves, run \
                `concord serve --restart` on it"
            .to_owned();
    }
    let nodes: Vec<String> = by.iter().map(|node| format!("node {node}")).collect();
    format!("held back by {}", nodes.join(", "))
}

impl ProposeError {
    /// Returns what the caller can do about the error. The kind is stable; the message text is not.
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::TooLarge { .. } => ErrorKind::Invalid,
            Self::Overloaded | Self::NotServing { .. } | Self::NoQuorum { .. } => ErrorKind::Retry,
            Self::Timeout { .. } => ErrorKind::Timeout,
            Self::OutcomeUnknown { .. } => ErrorKind::OutcomeUnknown,
            Self::NotYet { .. } => ErrorKind::Unsupported,
            Self::ShuttingDown => ErrorKind::ShuttingDown,
        }
    }
}

/// The number and total size of this node's unanswered requests. Both are kept in one word, so that a proposal costs
/// one atomic addition.
#[derive(Debug, Default)]
struct Usage(AtomicU64);

/// The value of one request in [`Usage`]. The bits below it count bytes.
const ONE_REQUEST: u64 = 1 << 40;

/// The share of one request in [`Usage`]. Dropping it frees the share.
#[derive(Debug)]
struct Permit {
    usage: Arc<Usage>,
    weight: u64,
}

impl Permit {
    fn take(usage: &Arc<Usage>, request_bytes: usize) -> Option<Self> {
        let weight = ONE_REQUEST + u64::try_from(request_bytes).ok()?;
        let before = usage.0.fetch_add(weight, Ordering::Relaxed);
        let permit = Self {
            usage: Arc::clone(usage),
            weight,
        };
        let fits =
            before / ONE_REQUEST < limits::PROPOSALS_MAX && before % ONE_REQUEST < limits::PROPOSAL_BYTES_MAX;
        // If the request does not fit, dropping the permit subtracts its weight again.
        fits.then_some(permit)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.usage.0.fetch_sub(self.weight, Ordering::Relaxed);
    }
}

/// A way to add an item to a queue.
type Push<T> = fn(&request_queue::Sender<T>, T) -> Result<(), T>;

/// Proposes requests from callers of this node. Cheap to clone.
pub(crate) struct Proposer<M: Machine> {
    requests: request_queue::Sender<Pending<M::Reply>>,
    forwarded: mpsc::Sender<forward::ForwardedGroup<M>>,
    usage: Arc<Usage>,
    reach: Arc<Reach>,
    has_new_stream: Arc<AtomicBool>,
}

impl<M: Machine> Clone for Proposer<M> {
    fn clone(&self) -> Self {
        Self {
            requests: self.requests.clone(),
            forwarded: self.forwarded.clone(),
            usage: Arc::clone(&self.usage),
            reach: Arc::clone(&self.reach),
            has_new_stream: Arc::clone(&self.has_new_stream),
        }
    }
}

impl<M: Machine> fmt::Debug for Proposer<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proposer")
            .field("usage", &self.usage)
            .finish_non_exhaustive()
    }
}

impl<M: Machine> Proposer<M> {
    /// Creates the proposer and its task. The task ends when `stop` becomes true or consensus stops. The caller
    /// spawns the task and can wait for its end.
    pub(crate) fn new<C: Consensus<M>>(
        consensus: Arc<C>,
        ports: &Ports,
        rules: &StartRules,
        stop: watch::Receiver<bool>,
    ) -> (Self, impl Future<Output = ()> + Send + use<M, C>) {
        // The queue itself is unbounded; `usage` limits its content.
        let (requests, request_queue) = request_queue::inbox();
        let (forwarded, forwarded_queue) = mpsc::channel(limits::FORWARDED_GROUPS_MAX);
        let reach = Arc::new(Reach::default());
        let queues = (request_queue, forwarded_queue);
        let has_new_stream = Arc::default();
        let task = task::Task::new(
            consensus,
            ports,
            rules,
            queues,
            Arc::clone(&reach),
            Arc::clone(&has_new_stream),
            stop,
        );
        (
            Self {
                requests,
                forwarded,
                usage: Arc::default(),
                reach,
                has_new_stream,
            },
            task.run(),
        )
    }

    /// Applies a request exactly once, whichever node leads, and returns the reply of the state machine.
    ///
    /// # Errors
    ///
    /// See [`ProposeError`]. Only `OutcomeUnknown` leaves open whether the request was applied.
    pub(crate) async fn propose(&self, request: Bytes, deadline: Instant) -> Result<M::Reply, ProposeError> {
        self.queue(request, deadline, request_queue::Sender::send)?.await
    }

    /// Queues a request as [`Proposer::propose`] does, but does not wake the task. The caller must use the returned waker
    /// for that.
    pub(crate) fn propose_quietly(
        &self,
        request: Bytes,
        deadline: Instant,
    ) -> Result<
        (
            impl Future<Output = Result<M::Reply, ProposeError>> + use<M>,
            Waker,
        ),
        ProposeError,
    > {
        let answer = self.queue(request, deadline, request_queue::Sender::send_quietly)?;
        Ok((answer, self.requests.waker()))
    }

    fn queue(
        &self,
        request: Bytes,
        deadline: Instant,
        send: Push<Pending<M::Reply>>,
    ) -> Result<impl Future<Output = Result<M::Reply, ProposeError>> + use<M>, ProposeError> {
        if request.len() > limits::REQUEST_BYTES_MAX {
            return Err(ProposeError::TooLarge {
                size_bytes: request.len(),
                limit_bytes: limits::REQUEST_BYTES_MAX,
            });
        }
        let permit = Permit::take(&self.usage, request.len()).ok_or(ProposeError::Overloaded)?;
        let accepted_at = Instant::now();
        let (reply, answer) = oneshot::channel();
        let pending = Pending {
            request,
            accepted_at,
            deadline,
            reply,
            permit,
        };
        if send(&self.requests, pending).is_err() {
            return Err(ProposeError::ShuttingDown);
        }
        Ok(answer.map(move |answer| match answer {
            Ok(answer) => answer,
            // The task ended after it accepted the request and before it answered. An orderly shutdown does not do
            // that, so the outcome is unknown.
            Err(_) => Err(ProposeError::OutcomeUnknown {
                waited_ms: u64::try_from(accepted_at.elapsed().as_millis()).unwrap_or(u64::MAX),
            }),
        }))
    }

    /// Returns the number of unanswered requests of this node, and their size in bytes.
    pub(crate) fn waiting(&self) -> (u64, u64) {
        let usage = self.usage.0.load(Ordering::Relaxed);
        (usage / ONE_REQUEST, usage % ONE_REQUEST)
    }

    /// Returns why this node cannot send requests to the leader, if it has failed to for at least this long.
    pub(crate) fn cannot_reach_leader(&self, least: Duration) -> Option<TransportError> {
        self.reach.failure(least)
    }

    /// Returns for how long requests that this node has sent to the leader have waited without any answer.
    pub(crate) fn unanswered_for(&self) -> Duration {
        self.reach.unanswered_for()
    }

    /// Serves proposals from another node until either side ends the stream.
    pub(crate) async fn serve(&self, duplex: Duplex) {
        self.has_new_stream.store(true, Ordering::Relaxed);
        forward::serve(self.forwarded.clone(), duplex).await;
    }
}
