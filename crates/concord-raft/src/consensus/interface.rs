//! The interface between consensus and the code that serves callers (proposals, reads).
//!
//! `proposer` and `read` use consensus only through [`Consensus`], so their tests run against a scripted
//! implementation without Raft. The engine implements it with openraft.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use concord_core::batch::Batch;
use concord_core::ids::{LogIndex, NodeId, Term, Timestamp};
use concord_core::machine::Machine;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::consensus::sole_voter::SoleVoter;
use crate::host::Host;
use crate::ports::PeerAddress;
use crate::types::LogId;

/// The replies to one batch, in the order of its groups and requests.
pub(crate) type BatchReplies<M> = Vec<<M as Machine>::Reply>;

/// The future outcome of an entry that consensus has accepted.
pub(crate) type AppendOutcome<M> = BoxFuture<'static, Result<BatchReplies<M>, AppendError>>;

/// The operations of consensus that proposals and reads need.
pub(crate) trait Consensus<M: Machine>: Send + Sync + 'static {
    /// Returns the leader as this node knows it. No change is missed, but a change may arrive late.
    fn leadership(&self) -> watch::Receiver<Leadership>;

    /// Appends an entry. The log keeps the order in which these futures were awaited. The inner future ends when the
    /// entry was applied on this node, or has failed.
    fn append(&self, batch: Batch) -> BoxFuture<'_, Result<AppendOutcome<M>, AppendError>>;

    /// Returns a read index, confirmed by a quorum, while this node leads. A state that has applied this index
    /// contains every write acknowledged before this call.
    fn read_index(&self) -> BoxFuture<'static, Result<LogIndex, ReadIndexError>>;

    /// Returns what this node would show a leader by its answer to a heartbeat now. `None`: no leader may count it.
    fn follower_state(&self) -> Option<FollowerState>;

    /// Returns a read index for the reads that reached a follower before it had this state, without any message.
    /// `None`: that follower and this node are no quorum that confirms this node as the leader.
    fn read_index_for(&self, follower: NodeId, state: FollowerState) -> BoxFuture<'_, Option<LogIndex>>;

    /// Waits until this node has applied an entry of this term or a later one, and so all entries of earlier leaders.
    /// Returns how long ago it last heard from a leader: none of those entries is younger. Waits for ever if
    /// consensus stops.
    fn inherited(&self, term: Term) -> BoxFuture<'_, Duration>;

    /// Returns the views published by apply.
    fn views(&self) -> Views<M::View>;

    /// Returns whether this node decides alone.
    fn sole_voter(&self) -> Arc<SoleVoter>;

    /// Returns when the state machine next has something to expire, according to the latest view.
    fn next_deadline(&self) -> Option<Timestamp>;

    /// Returns how long a write to this node's log takes at present, with its sync.
    fn sync_time(&self) -> Duration;

    /// Returns where this node runs blocking work.
    fn host(&self) -> Host;
}

/// What a follower states with its request for a read index (ADR 148).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FollowerState {
    /// The term of its latest vote.
    pub(crate) term: Term,
    pub(crate) store_id: u128,
    /// The last entry of its log.
    pub(crate) last: LogId,
}

/// The current term and its leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Leadership {
    /// The latest term that this node knows.
    pub(crate) term: Term,
    /// The leader of that term, once known.
    pub(crate) leader: Option<LeaderRef>,
}

/// The leader as seen from this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LeaderRef {
    /// This node.
    Local,
    /// Another node.
    Remote(PeerAddress),
}

/// Why an entry has no replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AppendError {
    /// This node does not lead. The entry is certainly not in the log.
    NotLeader,
    /// Leadership was lost before the entry was applied. It may have been applied, or may still be.
    Unknown,
    /// Consensus has stopped on this node. As with `Unknown`, the entry may be applied, but this node will never
    /// learn it.
    Stopped,
}

/// Why there is no read index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadIndexError {
    /// This node does not lead.
    NotLeader,
    /// No quorum confirmed the leader.
    NoQuorum,
    /// Consensus has stopped on this node.
    Stopped,
}

/// A view, and the log index up to which it was applied.
#[derive(Clone, Debug)]
pub struct Published<V> {
    /// The state.
    pub view: V,
    /// The last log entry that the view includes.
    pub applied: LogIndex,
}

/// The latest published view of one node. Cheap to clone; loading takes no lock.
pub struct Views<V> {
    current: Arc<ArcSwap<Published<V>>>,
    applied: watch::Receiver<LogIndex>,
    since: Arc<Since>,
    wrapper: SharedWrapper<V>,
}

/// See [`Views::wrap_publications`].
type Wrapper<V> = Box<dyn Fn(&V, &V, &dyn Fn()) + Send>;
/// Keeps [`Views`] unwind safe. A panic cannot leave the wrapper half replaced.
type SharedWrapper<V> = Arc<AssertUnwindSafe<Mutex<Option<Wrapper<V>>>>>;

/// When the replicated clock last advanced in a published view.
#[derive(Debug)]
struct Since {
    began: Instant,
    micros: AtomicU64,
    clock: AtomicU64,
}

impl Since {
    fn new() -> Self {
        Self {
            began: Instant::now(),
            micros: AtomicU64::new(0),
            clock: AtomicU64::new(0),
        }
    }

    fn renew(&self, clock: Timestamp) {
        if self.clock.fetch_max(clock.get(), Ordering::Relaxed) >= clock.get() {
            return;
        }
        let micros = u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.micros.store(micros, Ordering::Release);
    }

    fn elapsed(&self) -> Duration {
        let at = Duration::from_micros(self.micros.load(Ordering::Acquire));
        self.began.elapsed().saturating_sub(at)
    }
}

impl<V> Clone for Views<V> {
    fn clone(&self) -> Self {
        Self {
            current: Arc::clone(&self.current),
            applied: self.applied.clone(),
            wrapper: Arc::clone(&self.wrapper),
            since: Arc::clone(&self.since),
        }
    }
}

impl<V> fmt::Debug for Views<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Views")
            .field("applied", &*self.applied.borrow())
            .finish_non_exhaustive()
    }
}

impl<V> Views<V> {
    /// Returns the latest view. It never goes back (I16).
    pub fn load(&self) -> Arc<Published<V>> {
        self.current.load_full()
    }

    /// Reads the latest view in place. This avoids a reference count that all threads would contend for. `look` must
    /// be short.
    pub fn peek<T>(&self, look: impl FnOnce(&Published<V>) -> T) -> T {
        look(&self.current.load())
    }

    /// Lets `wrapper` perform each later publication. It gets the previous view, the next one, and the function that
    /// makes the next one visible. It must call that function, and be short, because apply waits for it.
    #[doc(hidden)]
    pub fn wrap_publications(&self, wrapper: impl Fn(&V, &V, &dyn Fn()) + Send + 'static) {
        *self.wrapper.lock() = Some(Box::new(wrapper));
    }

    /// Replaces the latest view of a stopped node by one without its data, if the machine has such views.
    pub(crate) fn release(&self, without_data: impl FnOnce(&V) -> Option<V>) {
        let latest = self.load();
        if let Some(view) = without_data(&latest.view) {
            let applied = latest.applied;
            self.current.store(Arc::new(Published { view, applied }));
        }
    }

    /// Returns how long ago the replicated clock last advanced in these views. If called after a look at a view, the
    /// result is never more than the age of that view's clock.
    pub fn clock_age(&self) -> Duration {
        self.since.elapsed()
    }

    /// Waits for a view newer than the last one that this handle has seen. Returns `false` if no more views will
    /// come.
    pub async fn changed(&mut self) -> bool {
        self.applied.changed().await.is_ok()
    }
}

/// The publishing side of [`Views`], owned by apply.
pub(crate) struct Publisher<V> {
    current: Arc<ArcSwap<Published<V>>>,
    applied: watch::Sender<LogIndex>,
    since: Arc<Since>,
    wrapper: SharedWrapper<V>,
}

impl<V> Publisher<V> {
    /// Creates a publisher with the recovered state.
    pub(crate) fn new(view: V, applied: LogIndex) -> Self {
        Self {
            current: Arc::new(ArcSwap::from_pointee(Published { view, applied })),
            applied: watch::Sender::new(applied),
            since: Arc::new(Since::new()),
            wrapper: Arc::default(),
        }
    }

    /// Replaces the view. `clock` is the replicated clock in the new view.
    ///
    /// # Panics
    ///
    /// Panics if the view would go back (I16), which would be a defect of apply.
    pub(crate) fn publish(&self, view: V, applied: LogIndex, clock: Timestamp) {
        assert!(applied >= *self.applied.borrow(), "I16: views never go back");
        // Before the store: the clock of a new view must never get the age of the previous one.
        self.since.renew(clock);
        let next = Arc::new(Published { view, applied });
        // The lock lasts until the view is stored, so that a new wrapper misses no publication.
        match &*self.wrapper.lock() {
            Some(wrapper) => {
                let store = || self.current.store(Arc::clone(&next));
                wrapper(&self.current.load_full().view, &next.view, &store);
            }
            None => self.current.store(next),
        }
        // After the store: a woken reader must find the view that woke it, or a newer one.
        self.applied.send_replace(applied);
    }

    /// Returns a reading side.
    pub(crate) fn views(&self) -> Views<V> {
        Views {
            current: Arc::clone(&self.current),
            applied: self.applied.subscribe(),
            wrapper: Arc::clone(&self.wrapper),
            since: Arc::clone(&self.since),
        }
    }
}
