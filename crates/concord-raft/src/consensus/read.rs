//! Reads: how a caller gets a view that is fresh enough.
//!
//! ```text
//!  eventual ───────────────────────────────────────────────> the published view
//!  eventual with a bound, and a round began within it ─────> the published view
//!  strong, and this node is the only voter and leads ──────> the published view
//!  strong ──> gather ── round ──> read index ── applied? ──> the published view
//!                         │ this node leads: a quorum confirms it
//!                         └ another node leads: it answers a request for the read index, among three voters at once
//! ```
//!
//! A round answers all reads that arrived before it began. Later reads wait for the next round, because an earlier
//! confirmation may precede a write that the reader already knows about (I6). On a near network, one round is in flight
//! at a time. On a far one, the next round begins after [`limits::READ_ROUND_GAP`].
//!
//! The content of a view is not part of this module.

mod age;
mod message;
mod task;
#[cfg(test)]
mod tests;

pub use concord_core::options::ReadConsistency;
use concord_core::options::ReadPlan;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use concord_core::ids::{LogIndex, NodeId, Revision};
use concord_core::machine::Machine;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::{Instant, timeout_at};

use crate::consensus::interface::{Consensus, Published, ReadIndexError, Views};
use crate::consensus::request_queue;
use crate::consensus::sole_voter::SoleVoter;
use crate::error::ErrorKind;
use crate::limits;
use crate::ports::Ports;
use age::Age;
use task::{Goal, Waiter};

/// The requirements of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadRequest {
    /// The freshness guarantee.
    pub consistency: ReadConsistency,
    /// The oldest revision that the view may have. Use it to read your own writes on any node.
    pub min_revision: Option<Revision>,
}

impl From<ReadConsistency> for ReadRequest {
    fn from(consistency: ReadConsistency) -> Self {
        Self {
            consistency,
            min_revision: None,
        }
    }
}

/// A [`ReadRequest`] or a [`ReadPlan`]. Only the latter has a bound on staleness.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    request: ReadRequest,
    max_staleness: Option<Duration>,
}

impl Demand {
    /// Returns whether a leader confirms the view.
    pub(crate) fn is_confirmed(self) -> bool {
        self.request.consistency != ReadConsistency::Eventual || self.max_staleness.is_some()
    }
}

impl<T: Into<ReadRequest>> From<T> for Demand {
    fn from(request: T) -> Self {
        Self {
            request: request.into(),
            max_staleness: None,
        }
    }
}

impl From<&ReadPlan> for Demand {
    #[inline]
    fn from(plan: &ReadPlan) -> Self {
        Self {
            request: ReadRequest {
                consistency: plan.consistency,
                min_revision: plan.min_revision,
            },
            max_staleness: plan.max_staleness,
        }
    }
}

/// Why a read returned no view. A read never writes anything.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// A leader is known, but no quorum confirmed it in time.
    #[error("no quorum confirmed the read within {waited_ms} ms")]
    NoQuorum {
        /// How long the read waited, in milliseconds.
        waited_ms: u64,
    },
    /// This node knows no leader.
    #[error("no leader was found within {waited_ms} ms")]
    NotReady {
        /// How long the read waited, in milliseconds.
        waited_ms: u64,
    },
    /// This node did not reach the confirmed log index or the requested revision in time.
    #[error("this node did not catch up within {waited_ms} ms")]
    Timeout {
        /// How long the read waited, in milliseconds.
        waited_ms: u64,
    },
    /// The state of this node may be staler than the read allows, and no leader confirmed it in time.
    #[error(
        "the data of this node may be staler than the bound of {bound_ms} ms: {}",
        age_ms.map_or_else(
            || "no leader has confirmed it".to_owned(),
            |age_ms| format!("a leader last confirmed it {age_ms} ms ago")
        )
    )]
    Stale {
        /// The bound of the read, in milliseconds.
        bound_ms: u64,
        /// How stale the state is at most, in milliseconds. `None`: unknown.
        age_ms: Option<u64>,
    },
    /// Too many reads are waiting on this node.
    #[error("over {limit} reads are waiting")]
    Overloaded {
        /// The largest number of waiting reads.
        limit: usize,
    },
    /// The node is shutting down.
    #[error("the node is shutting down")]
    ShuttingDown,
    /// The data directory has never caught up with its cluster, or the node belongs in another cluster.
    #[error("{reason}")]
    NotServing {
        /// What the node waits for.
        reason: String,
    },
}

impl ReadError {
    /// Returns what the caller can do about the error. The kind is stable; the message text is not.
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::NoQuorum { .. }
            | Self::NotReady { .. }
            | Self::Stale { .. }
            | Self::NotServing { .. }
            | Self::Overloaded { .. } => ErrorKind::Retry,
            Self::Timeout { .. } => ErrorKind::Timeout,
            Self::ShuttingDown => ErrorKind::ShuttingDown,
        }
    }
}

/// Provides views to callers of this node. Cheap to clone.
pub(crate) struct Reads<M: Machine> {
    /// The queue itself is unbounded; `places` limits the number of reads that wait in it and in the task.
    waiters: request_queue::Sender<Waiter<M>>,
    places: Arc<Semaphore>,
    views: Views<M::View>,
    sole_voter: Arc<SoleVoter>,
    age: Arc<Age>,
    /// The only place for a round that no caller waits for.
    renewal: Arc<Semaphore>,
}

impl<M: Machine> Clone for Reads<M> {
    fn clone(&self) -> Self {
        Self {
            waiters: self.waiters.clone(),
            places: Arc::clone(&self.places),
            views: self.views.clone(),
            sole_voter: Arc::clone(&self.sole_voter),
            age: Arc::clone(&self.age),
            renewal: Arc::clone(&self.renewal),
        }
    }
}

impl<M: Machine> fmt::Debug for Reads<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reads").finish_non_exhaustive()
    }
}

impl<M: Machine> Reads<M> {
    /// Creates the reader and its task. The task ends when `stop` becomes true or consensus stops. The caller spawns
    /// the task and can wait for its end.
    pub(crate) fn new<C: Consensus<M>>(
        consensus: Arc<C>,
        ports: &Ports,
        stop: watch::Receiver<bool>,
    ) -> (Self, impl Future<Output = ()> + Send + use<M, C>) {
        let (waiters, queue) = request_queue::inbox();
        let (views, sole_voter) = (consensus.views(), consensus.sole_voter());
        let age = Arc::new(Age::new(Arc::clone(&ports.clock)));
        let task = task::Task::new(
            consensus,
            Arc::clone(&ports.transport),
            Arc::clone(&age),
            queue,
            stop,
        );
        let reads = Self {
            waiters,
            places: Arc::new(Semaphore::new(limits::READS_WAITING_MAX)),
            views,
            sole_voter,
            age,
            renewal: Arc::new(Semaphore::new(1)),
        };
        (reads, task.run())
    }

    /// Returns the latest view of this node, regardless of its age. Never waits.
    pub(crate) fn published(&self) -> Arc<Published<M::View>> {
        self.views.load()
    }

    /// Returns the published view if it already satisfies the request, else `None`. Never waits.
    pub(crate) fn read_now(&self, demand: Demand) -> Option<Arc<Published<M::View>>> {
        let published = self.views.load();
        self.satisfies(&published, demand).then_some(published)
    }

    /// Does the same as [`Reads::read_now`], but lends the view to `look`.
    #[inline]
    pub(crate) fn peek_now<T>(&self, demand: Demand, look: impl FnOnce(&M::View) -> Option<T>) -> Option<T> {
        self.views.peek(|published| {
            if self.satisfies(published, demand) {
                look(&published.view)
            } else {
                None
            }
        })
    }

    /// Returns whether a view that was just loaded answers the request.
    #[inline]
    fn satisfies(&self, published: &Published<M::View>, demand: Demand) -> bool {
        let request = demand.request;
        let is_fresh = match request.consistency {
            ReadConsistency::Eventual => demand
                .max_staleness
                .is_none_or(|bound| self.is_within(published, bound)),
            // Load the view before checking that this node decides alone: any other node could only have decided
            // later (I6).
            ReadConsistency::Strong | ReadConsistency::Leader => self.sole_voter.decides(),
        };
        let is_enough = request
            .min_revision
            .is_none_or(|least| M::revision_of(&published.view) >= least);
        is_fresh && is_enough && M::has_data(&published.view)
    }

    /// Returns whether a view that was just loaded is certainly not staler than `bound`. From half of the bound on, it
    /// asks for a round, so that steady readers never wait.
    fn is_within(&self, published: &Published<M::View>, bound: Duration) -> bool {
        if self.sole_voter.decides() {
            return true;
        }
        let Some(age) = self.age.of(published.applied).filter(|age| *age < bound) else {
            return false;
        };
        if age >= bound / 2
            && let Ok(place) = Arc::clone(&self.renewal).try_acquire_owned()
        {
            let deadline = Instant::now() + limits::READ_ROUND_MAX;
            let waiter = Waiter::new(Goal::FreshView, deadline, task::Reply::Nobody(place));
            // The send fails if the node stops.
            let _ = self.waiters.send(waiter);
        }
        true
    }

    /// Returns a view that is as fresh as the request requires.
    ///
    /// # Errors
    ///
    /// See [`ReadError`].
    ///
    /// # Consistency
    ///
    /// `Strong` and `Leader`: the view contains every write acknowledged before this call began (I6).
    pub(crate) async fn read(
        &self,
        demand: impl Into<Demand>,
        deadline: Instant,
    ) -> Result<Arc<Published<M::View>>, ReadError> {
        let demand = demand.into();
        if let Some(published) = self.read_now(demand) {
            return Ok(published);
        }
        let goal = match demand.request.consistency {
            // A leader lease could save `Leader` reads the confirmation, but it would rely on clocks.
            ReadConsistency::Strong | ReadConsistency::Leader => Goal::FreshView,
            ReadConsistency::Eventual => {
                if let Some(bound) = demand.max_staleness {
                    self.renew(bound, deadline).await?;
                }
                Goal::AnyView
            }
        };
        self.wait(goal, demand.request.min_revision, deadline).await
    }

    /// Returns when no later view is staler than `bound`. Waits for one round at most.
    async fn renew(&self, bound: Duration, deadline: Instant) -> Result<(), ReadError> {
        if self.is_within(&self.views.load(), bound) {
            return Ok(());
        }
        let deadline = deadline.min(Instant::now() + limits::READ_ROUND_MAX);
        match self.wait(Goal::FreshView, None, deadline).await {
            Err(ReadError::NoQuorum { .. } | ReadError::NotReady { .. } | ReadError::Timeout { .. }) => {
                Err(ReadError::Stale {
                    bound_ms: millis(bound),
                    age_ms: self.age.of(self.views.load().applied).map(millis),
                })
            }
            other => other.map(drop),
        }
    }

    async fn wait(
        &self,
        goal: Goal,
        min_revision: Option<Revision>,
        deadline: Instant,
    ) -> Result<Arc<Published<M::View>>, ReadError> {
        let place = Arc::clone(&self.places).try_acquire_owned();
        let place = place.map_err(|_| ReadError::Overloaded {
            limit: limits::READS_WAITING_MAX,
        })?;
        let (reply, answer) = oneshot::channel();
        let waiter = Waiter {
            min_revision,
            ..Waiter::new(goal, deadline, task::Reply::View(reply, place))
        };
        let sent = match goal {
            // It does not depend on the round in progress.
            Goal::AnyView => self.waiters.send_urgent(waiter),
            Goal::FreshView | Goal::Index => self.waiters.send(waiter),
        };
        sent.map_err(|_| ReadError::ShuttingDown)?;
        answer.await.unwrap_or(Err(ReadError::ShuttingDown))
    }

    /// Returns a read index for a read on another node. A state that has applied this index is fresh enough. Needs no place:
    /// a node asks once in a round for all of its reads, and the transport limits its requests.
    async fn index(&self, deadline: Instant) -> Result<LogIndex, ReadIndexError> {
        let (reply, answer) = oneshot::channel();
        let waiter = Waiter::new(Goal::Index, deadline, task::Reply::Index(reply));
        self.waiters.send(waiter).map_err(|_| ReadIndexError::Stopped)?;
        answer.await.unwrap_or(Err(ReadIndexError::Stopped))
    }

    /// Answers another node's request for a read index.
    pub(crate) async fn answer(&self, consensus: &impl Consensus<M>, peer: NodeId, request: &Bytes) -> Bytes {
        let Some(request) = message::Request::decode(request) else {
            return message::unknown_request();
        };
        let deadline = Instant::now() + request.wait;
        // I6: the state may be older than the other reads that wait here, so they do not share this index.
        if let Some(state) = request.state
            && let Ok(Some(index)) = timeout_at(deadline, consensus.read_index_for(peer, state)).await
        {
            return request.encode_answer(Ok(index));
        }
        request.encode_answer(self.index(deadline).await)
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
