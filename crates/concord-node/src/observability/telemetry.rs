//! Events for the program that embeds a node. Each action of the node is reported to the program's functions.
//!
//! ```text
//!   request answered, entry applied, ... ──try_send──> bounded queue ──> one thread ──> the program's functions
//! ```
//!
//! The functions cannot delay the node, because they run on a separate thread. If they are slow and the queue is full,
//! events are lost and counted. They cannot stop the node either: if a function panics, only that event is lost, and
//! only for that function. Without a function, nothing is counted or copied. Events contain no keys, values or secrets.
//! `shutdown` returns when the functions have processed the last event, or after five
//! seconds.
//!
//! Each node reports its own actions. [`Event::Write`] and [`Event::Read`] come from the node that received the
//! request, with operation and result. [`Event::Applied`] comes from every member. It has the number of requests but
//! not their kinds, because a replica does not inspect them. Reads of one key (`get`, `exists`, `ttl`) are all reported
//! as `get`.
//!
//! ```no_run
//! use concord_kv::telemetry::Event;
//! use concord_kv::{Concord, Config};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let config = Config::at("./data").on_event(|node, event| match event {
//!     Event::Write { operation, result, duration, .. } => {
//!         println!("node {node}: {operation} {result} in {duration:?}");
//!     }
//!     Event::Standing { role, .. } => println!("node {node}: {}", role.name()),
//!     _ => {}
//! });
//! let db = Concord::open(config).await?;
//! # Ok(())
//! # }
//! ```

mod node_observer;

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use concord_core::ids::{LogIndex, NodeId, Revision, Term};
use concord_raft::{ReadConsistency, Role};
use crossbeam_channel::{Receiver, Sender, bounded};
use tokio::sync::{OnceCell, watch};
use tokio::time::timeout;

pub(crate) use self::node_observer::NodeObserver;
use crate::limits;

/// An action of a node. Later releases may add variants.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Event {
    /// This node answered a write that it had received, or rejected it.
    Write {
        /// The operation, such as `put`, `txn` or `lease_grant`, with the same names as in metrics.
        operation: &'static str,
        /// `ok`, or the stable name of the error.
        result: &'static str,
        /// The number of keys that the write names; 0 for a transaction.
        items: usize,
        /// Whether the write sets a time limit on any key or lease.
        has_ttl: bool,
        /// Whether the write has a condition.
        has_condition: bool,
        /// The time since the request arrived.
        duration: Duration,
    },
    /// This node served a read or rejected it.
    Read {
        /// The operation, such as `get`, `scan` or `query`, with the same names as in the audit log.
        operation: &'static str,
        /// `ok`, or the stable name of the error.
        result: &'static str,
        /// The consistency level of the read.
        consistency: ReadConsistency,
        /// The time until a view was available to read from.
        duration: Duration,
    },
    /// This node handled a request for a change of the cluster or for a backup.
    Administered {
        /// The action, such as `change_members` or `backup`, with the same names as in the audit log.
        action: &'static str,
        /// `ok`, or the stable name of the error.
        result: &'static str,
        /// The duration of the action.
        duration: Duration,
    },
    /// The cluster rejected a request of a kind that it does not support, because a newer program created it.
    UnknownCommand {
        /// The operation as this node names it.
        operation: &'static str,
    },
    /// This node applied an entry of the log.
    Applied {
        /// The log index of the entry.
        index: LogIndex,
        /// The term in which the entry was proposed.
        term: Term,
        /// The number of requests in the entry.
        requests: usize,
        /// Whether this node proposed the entry as the leader.
        is_own: bool,
        /// The time until the effect of the entry was readable.
        duration: Duration,
    },
    /// Keys expired.
    Expired {
        /// The revision at which they expired.
        revision: Revision,
        /// The number of keys.
        keys: usize,
    },
    /// The role, the term or the leader of this node has changed.
    Standing {
        /// The role of this node.
        role: Role,
        /// The current term of this node.
        term: Term,
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
    /// This node wrote a snapshot.
    SnapshotCreated {
        /// The log index of the last entry in the snapshot.
        index: LogIndex,
        /// The size of the snapshot on disk.
        file_bytes: u64,
        /// The time that writing the snapshot took.
        duration: Duration,
    },
    /// This node installed a snapshot of the leader.
    SnapshotInstalled {
        /// The log index of the last entry in the snapshot.
        index: LogIndex,
        /// The size of the snapshot on disk.
        file_bytes: u64,
    },
    /// This node created a backup.
    BackupCreated {
        /// The revision of the backup.
        revision: Revision,
        /// The size of the backup in its directory or bucket.
        file_bytes: u64,
        /// The time that creating the backup took.
        duration: Duration,
    },
    /// This node failed to create a backup.
    BackupFailed {
        /// The stable name of the error.
        result: &'static str,
        /// The time until the failure.
        duration: Duration,
    },
    /// This node restored a backup into the running cluster.
    BackupRestored {
        /// The revision of the restore.
        revision: Revision,
        /// The number of keys after the restore.
        keys: u64,
    },
    /// The state of the node, reported every ten seconds.
    Status {
        /// The role of this node.
        role: Role,
        /// The current term of this node.
        term: Term,
        /// The number of members of the cluster.
        members: usize,
        /// The log index of the last entry known to be committed.
        commit_index: LogIndex,
        /// The log index of the last applied entry.
        applied_index: LogIndex,
        /// The revision that this node has applied.
        revision: Revision,
        /// The number of keys.
        keys: u64,
        /// The size of keys and values as they are stored, in bytes.
        stored_bytes: u64,
        /// The number of open watches on this node.
        watches: usize,
    },
    /// A client opened a watch on this node.
    WatchOpened,
    /// A watch on this node ended.
    WatchClosed,
    /// Events before this one were lost because the functions were too slow.
    Lost {
        /// The number of lost events.
        events: u64,
    },
    /// The node is stopping. This is the last event.
    Stopping,
}

/// The functions of a program that receives events: [`Config::on_event`](crate::configuration::config::Config::on_event).
#[derive(Clone)]
pub struct EventHook(Vec<Arc<Hook>>);

type Hook = dyn Fn(NodeId, &Event) + Send + Sync;

impl EventHook {
    /// Creates a hook that calls this function.
    pub fn new(hook: impl Fn(NodeId, &Event) + Send + Sync + 'static) -> Self {
        Self(vec![Arc::new(hook)])
    }

    /// Adds a function, which is called after the others.
    #[must_use]
    pub(crate) fn and(mut self, hook: impl Fn(NodeId, &Event) + Send + Sync + 'static) -> Self {
        self.0.push(Arc::new(hook));
        self
    }
}

impl fmt::Debug for EventHook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EventHook")
    }
}

/// The sender of a node's events. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Telemetry {
    /// `None`: the program has no event function.
    shared: Option<Arc<Shared>>,
}

#[derive(Debug)]
struct Shared {
    queue: Sender<Event>,
    lost: AtomicU64,
    /// The number of queued events.
    queued: AtomicU64,
    /// The number of events that all functions have processed.
    handled: watch::Receiver<u64>,
    /// Set when the last event was processed.
    closed: OnceCell<()>,
}

impl Telemetry {
    /// Returns a sender that drops all events, for a node without an event function.
    pub(crate) const fn off() -> Self {
        Self { shared: None }
    }

    /// Starts the thread that calls the functions.
    pub(crate) fn start(hook: EventHook, node_id: NodeId) -> std::io::Result<Self> {
        let (queue, events) = bounded(limits::TELEMETRY_QUEUE_EVENTS);
        let (counter, handled) = watch::channel(0);
        let name = "concord-telemetry".to_owned();
        std::thread::Builder::new()
            .name(name)
            .spawn(move || deliver(&hook, node_id, &events, &counter))?;
        let shared = Shared {
            queue,
            lost: AtomicU64::new(0),
            queued: AtomicU64::new(0),
            handled,
            closed: OnceCell::new(),
        };
        Ok(Self {
            shared: Some(Arc::new(shared)),
        })
    }

    pub(crate) fn is_on(&self) -> bool {
        self.shared.is_some()
    }

    /// Emits an event if the program has an event function. Never waits.
    pub(crate) fn emit(&self, event: impl FnOnce() -> Event) {
        if let Some(shared) = &self.shared {
            shared.send(event());
        }
    }

    /// Sends the last event and waits until the functions have processed all events. The wait ends after
    /// [`limits::TELEMETRY_FLUSH_TIMEOUT`], because a function may never return. A second call waits for the first one.
    pub(crate) async fn close(&self) {
        let Some(shared) = &self.shared else { return };
        let close = async || {
            let closing = timeout(limits::TELEMETRY_FLUSH_TIMEOUT, shared.close());
            if closing.await.is_err() {
                tracing::warn!("the node stops before the program's event function has processed all events");
            }
        };
        shared.closed.get_or_init(close).await;
    }
}

impl Shared {
    fn send(&self, event: Event) {
        let lost = self.lost.swap(0, Ordering::Relaxed);
        if lost > 0 && !self.offer(Event::Lost { events: lost }) {
            self.lost.fetch_add(lost, Ordering::Relaxed);
        }
        if !self.offer(event) {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Queues an event. Returns whether there was room.
    fn offer(&self, event: Event) -> bool {
        let is_queued = self.queue.try_send(event).is_ok();
        if is_queued {
            self.queued.fetch_add(1, Ordering::Relaxed);
        }
        is_queued
    }

    async fn close(&self) {
        // Cloned before the first attempt, so that this receiver also notices an event that is processed between the
        // attempt and the wait.
        let mut handled = self.handled.clone();
        while !self.offer(Event::Stopping) {
            if handled.changed().await.is_err() {
                return;
            }
        }
        let queued = self.queued.load(Ordering::Relaxed);
        // Fails only if the thread has ended. Then there is nothing to wait for.
        let _ = handled.wait_for(|handled| *handled >= queued).await;
    }
}

/// Calls the functions for each event until the last sender is dropped.
fn deliver(hook: &EventHook, node_id: NodeId, events: &Receiver<Event>, handled: &watch::Sender<u64>) {
    let mut has_panicked = false;
    while let Ok(event) = events.recv() {
        for function in &hook.0 {
            // The function can reach no state of the node except the event, which is dropped afterwards.
            let called = catch_unwind(AssertUnwindSafe(|| function(node_id, &event)));
            if called.is_err() && !has_panicked {
                has_panicked = true;
                tracing::error!(
                    "the program's event function panicked; it is still called for further events"
                );
            }
        }
        handled.send_modify(|handled| *handled = handled.saturating_add(1));
    }
}
