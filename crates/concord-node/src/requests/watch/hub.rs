//! The routing task, and the list of watchers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use concord_core::ids::{Revision, Timestamp};
use concord_core::mutant;
use concord_core::view::ReadView;
use concord_query::watch::{Filter, Position, Router};
use concord_raft::tasks::spawn_alone;
use concord_raft::{StopReason, Views};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};

use super::shared_filter::{Pages, SharedFilters};
use super::slot::{Slot, WatcherStatus};
use crate::error::{Error, ErrorKind};
use crate::limits;
use crate::observability::telemetry::{Event, Telemetry};
use crate::requests::rates::shares::{Share, Shares, is_fair};

/// The watchers of one node. Dropping the last handle closes all of them.
#[derive(Debug)]
pub(crate) struct Hub {
    shared: Arc<Shared>,
    /// The runtime of the node. That of the first watcher may block or end while other watchers remain.
    runtime: Handle,
    /// The open watches of each tenant.
    tenants: Shares<Box<[u8]>>,
}

/// The state that the routing task shares with the watchers.
#[derive(Debug)]
pub(super) struct Shared {
    views: Views<ReadView>,
    /// Why the node has stopped, after it has.
    stopped: watch::Receiver<Option<StopReason>>,
    /// The revision up to which every change was marked for its watchers. It is written after the marks, so a reader
    /// that loads it first finds all marks up to it.
    routed: AtomicU64,
    /// Notifies of each advance of `routed`.
    advanced: Notify,
    /// Whether all watches have ended.
    ended: watch::Sender<bool>,
    registry: Mutex<Registry>,
    pages: Pages,
    watchers_max: usize,
    telemetry: Telemetry,
}

#[derive(Debug, Default)]
struct Registry {
    router: Router<Arc<Slot>>,
    slots: BTreeMap<u64, Arc<Slot>>,
    /// When to wake which watcher, by the replicated clock.
    expiries: BTreeSet<(Timestamp, u64)>,
    filters: SharedFilters,
    next_id: u64,
    is_routing: bool,
    is_closed: bool,
    /// The revision of the policy for which all watchers were last woken.
    policy_revision: u64,
}

impl Hub {
    pub(crate) fn new(
        views: Views<ReadView>,
        stopped: watch::Receiver<Option<StopReason>>,
        watchers_max: usize,
        telemetry: Telemetry,
    ) -> Self {
        let shared = Shared {
            views,
            stopped,
            routed: AtomicU64::new(0),
            advanced: Notify::new(),
            ended: watch::Sender::new(false),
            registry: Mutex::default(),
            pages: Pages::default(),
            watchers_max,
            telemetry,
        };
        let shared = Arc::new(shared);
        let (closer, mut ended) = (CloseOnDrop(Arc::clone(&shared)), shared.ended.subscribe());
        spawn_alone(async move {
            drop(ended.wait_for(|ended| *ended).await);
            drop(closer);
        });
        Self {
            shared,
            runtime: Handle::current(),
            tenants: Shares::new(),
        }
    }

    /// Counts a new watch of a tenant, until the result is dropped. Without a quota, a tenant can open a watch only
    /// while it has fewer than are free on this node.
    pub(crate) fn share(&self, tenant: &[u8], quota: Option<u64>) -> Result<Share<Box<[u8]>>, Error> {
        let free = self.shared.watchers_max.saturating_sub(self.count());
        let may = |held: usize, _| match quota {
            Some(quota) => u64::try_from(held).is_ok_and(|held| held < quota),
            // `open` reports that the node is full.
            None => free == 0 || is_fair(held, free),
        };
        self.tenants.take(tenant.into(), may).ok_or_else(|| {
            let limit = quota.unwrap_or_else(|| self.open_by(tenant));
            let message = format!(
                "the watches of the tenant `{}` on this node are limited to {limit}: \
                 close some, or raise its quota max_watches_per_node",
                tenant.escape_ascii()
            );
            // Recipes and clients treat it like the limit of the node: they wait, or ask another node.
            let refused = Error::new(ErrorKind::Overloaded, message);
            refused
                .with("quota", "watches of this tenant".to_owned())
                .with("limit", limit)
        })
    }

    /// Returns the number of open watches of a tenant.
    pub(crate) fn open_by(&self, tenant: &[u8]) -> u64 {
        u64::try_from(self.tenants.of(&tenant.into())).unwrap_or(u64::MAX)
    }

    /// Returns the most watches that a tenant without a quota can open.
    pub(crate) fn largest_share(&self) -> u64 {
        u64::try_from(self.shared.watchers_max.div_ceil(2)).unwrap_or(u64::MAX)
    }

    /// Adds a watcher of all changes after `after`.
    pub(super) fn open(&self, filter: Filter, after: Position) -> Result<Registration, Error> {
        let mut registry = self.shared.registry.lock();
        if registry.is_closed {
            return Err(self.shared.reason());
        }
        let limit = self.shared.watchers_max;
        if registry.slots.len() >= limit {
            let message = format!("{limit} watches are open on this node, which is the limit");
            let limit = u64::try_from(limit).unwrap_or(u64::MAX);
            return Err(Error::new(ErrorKind::Overloaded, message).with("limit", limit));
        }
        if !registry.is_routing {
            // Earlier changes need no routing, because new watchers read history themselves.
            let latest = self.shared.latest();
            self.shared.routed.store(latest.get(), Ordering::Release);
            registry.is_routing = true;
            self.runtime.spawn(route(Arc::clone(&self.shared)));
        }
        registry.next_id = registry.next_id.saturating_add(1);
        let shared_filter = registry.filters.join(&filter);
        let slot = Arc::new(Slot::new(registry.next_id, filter, shared_filter));
        // Changes up to `routed` were marked before this watcher existed. The lock prevents routing in the meantime.
        let routed = self.shared.routed();
        if after.next_revision() <= routed {
            slot.mark(after.next_revision(), routed);
            // The watcher reads the first changes without a wake. Later marks must wake it.
            slot.wake();
        }
        slot.delivered(after);
        registry.router.insert(Arc::clone(&slot), &slot.filter);
        registry.slots.insert(slot.id, Arc::clone(&slot));
        self.shared.telemetry.emit(|| Event::WatchOpened);
        Ok(Registration {
            shared: Arc::clone(&self.shared),
            slot,
            wakes_at: None,
        })
    }

    /// Ends all watches, and rejects new ones.
    pub(crate) fn close(&self) {
        self.shared.close();
    }

    /// Waits until the node ends all watches.
    pub(crate) fn ended(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut ended = self.shared.ended.subscribe();
        async move {
            // An error means that the node is gone.
            let _ = ended.wait_for(|ended| *ended).await;
        }
    }

    /// Returns the open watches, oldest first.
    pub(crate) fn list(&self) -> Vec<WatcherStatus> {
        let (routed, latest) = (self.shared.routed(), self.shared.latest());
        let registry = self.shared.registry.lock();
        let slots = registry.slots.values();
        slots.map(|slot| slot.status(routed, latest)).collect()
    }

    /// Returns the number of open watches.
    pub(crate) fn count(&self) -> usize {
        self.shared.registry.lock().slots.len()
    }
}

#[cfg(feature = "testing")]
impl Hub {
    /// Whether the routing task is running.
    pub(crate) fn is_routing(&self) -> bool {
        self.shared.registry.lock().is_routing
    }
}

impl Drop for Hub {
    fn drop(&mut self) {
        self.shared.close();
    }
}

/// Ends the watches of other runtimes when the runtime of the node drops its tasks.
struct CloseOnDrop(Arc<Shared>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// The registration of a watcher, removed when this value is dropped.
#[derive(Debug)]
pub(super) struct Registration {
    pub(super) shared: Arc<Shared>,
    pub(super) slot: Arc<Slot>,
    wakes_at: Option<Timestamp>,
}

impl Registration {
    /// Wakes the watcher when the replicated clock reaches the expiry of its token.
    pub(super) fn wake_at(&mut self, expiry: Option<Timestamp>) {
        if self.wakes_at == expiry {
            return;
        }
        let mut registry = self.shared.registry.lock();
        if let Some(earlier) = std::mem::replace(&mut self.wakes_at, expiry) {
            registry.expiries.remove(&(earlier, self.slot.id));
        }
        registry.expiries.extend(expiry.map(|at| (at, self.slot.id)));
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.wake_at(None);
        let mut registry = self.shared.registry.lock();
        registry.router.remove(&self.slot, &self.slot.filter);
        registry.slots.remove(&self.slot.id);
        registry.filters.leave(&self.slot.shared_filter);
        self.shared.telemetry.emit(|| Event::WatchClosed);
    }
}

impl Shared {
    pub(super) fn routed(&self) -> Revision {
        Revision::new(self.routed.load(Ordering::Acquire))
    }

    /// Returns the revision of the store.
    pub(super) fn latest(&self) -> Revision {
        self.views.load().view.revision()
    }

    /// Waits until all changes up to a revision are marked. Waits forever if the node stops before that.
    pub(super) async fn wait_until_routed(&self, revision: Revision) {
        loop {
            // Created first, so that it receives an advance after the check.
            let advanced = self.advanced.notified();
            if self.routed() >= revision {
                return;
            }
            advanced.await;
        }
    }

    pub(super) const fn pages(&self) -> &Pages {
        &self.pages
    }

    pub(super) fn views(&self) -> &Views<ReadView> {
        &self.views
    }

    /// Returns the error with which watches end when the node stops.
    pub(super) fn reason(&self) -> Error {
        match &*self.stopped.borrow() {
            Some(reason) => reason.clone().into(),
            None => Error::new(ErrorKind::ShuttingDown, "the node is shutting down"),
        }
    }

    fn close(&self) {
        let mut registry = self.registry.lock();
        registry.is_closed = true;
        let slots: Vec<_> = registry.slots.values().cloned().collect();
        drop(registry);
        for slot in slots {
            slot.close();
        }
        self.ended.send_replace(true);
    }

    /// Marks the watchers of a bounded number of changes in `view`. Returns whether there are more changes, or `None`
    /// if there are no watchers.
    fn route_some(&self, view: &ReadView, touched: &mut Vec<Arc<Slot>>) -> Option<bool> {
        let mut registry = self.registry.lock();
        if registry.slots.is_empty() || registry.is_closed {
            registry.is_routing = false;
            self.pages.clear();
            return None;
        }
        if view.policy_revision() != registry.policy_revision {
            // Wakes all watchers to check their rights again. A change of the policy does not create a revision of the
            // store.
            registry.policy_revision = view.policy_revision();
            touched.extend(registry.slots.values().cloned());
        }
        while let Some(&(at, id)) = registry.expiries.first()
            && at <= view.now()
        {
            registry.expiries.pop_first();
            touched.extend(registry.slots.get(&id).cloned());
        }
        let (from, latest) = (self.routed(), view.revision());
        if from >= latest {
            return Some(false);
        }
        let Ok(changes) = view.changes(from) else {
            // This node installed a snapshot, which lacks the changes in between. Each watcher must check whether it
            // has missed any.
            for slot in registry.slots.values() {
                if !mutant!("watch-sleeps-through-a-snapshot") && slot.mark(from.next(), latest) {
                    touched.push(Arc::clone(slot));
                }
            }
            self.routed.store(latest.get(), Ordering::Release);
            return Some(false);
        };
        let (mut routed, mut work) = (latest, 0_usize);
        let mut revision = from;
        for change in changes {
            if change.revision() != revision {
                // Stops only between revisions, so that each revision is routed as a whole.
                if work >= limits::WATCH_ROUTED_AT_ONCE {
                    routed = revision;
                    break;
                }
                revision = change.revision();
            }
            work = work.saturating_add(1);
            registry.router.route(change.key(), change.kind(), |slot| {
                work = work.saturating_add(1);
                if slot.mark(revision, revision) {
                    touched.push(Arc::clone(slot));
                }
            });
        }
        self.routed.store(routed.get(), Ordering::Release);
        if routed < latest {
            // The next turn follows at once, so a watch that opens or ends could otherwise wait for the whole backlog.
            parking_lot::MutexGuard::unlock_fair(registry);
        }
        Some(routed < latest)
    }
}

/// Routes changes while there are watchers and the node runs.
async fn route(shared: Arc<Shared>) {
    let (mut views, mut stopped) = (shared.views.clone(), shared.stopped.clone());
    let mut touched = Vec::new();
    loop {
        let latest = views.load();
        loop {
            let Some(has_more) = shared.route_some(&latest.view, &mut touched) else {
                return;
            };
            // After the lock and `routed`, so that a woken watcher finds all of its marks.
            for slot in touched.drain(..) {
                slot.wake();
            }
            shared.advanced.notify_waiters();
            if !has_more {
                break;
            }
            tokio::task::yield_now().await;
        }
        drop(latest);
        let goes_on = tokio::select! {
            // A stopped node may keep its last view for long, and publishes no other.
            biased;
            _ = stopped.wait_for(Option::is_some) => false,
            changed = views.changed() => changed,
        };
        if !goes_on {
            shared.close();
            return;
        }
    }
}
