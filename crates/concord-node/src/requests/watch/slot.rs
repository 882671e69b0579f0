//! The state that the routing task shares with one watcher.

pub use concord_query::watch::WatcherStatus;
use std::cmp::Ordering;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::Waker;

use std::sync::Arc;

use concord_core::ids::Revision;
use concord_query::watch::{Filter, Position};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::shared_filter::SharedFilter;

/// One watcher, as the node sees it.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) id: u64,
    pub(super) filter: Filter,
    /// This watcher and all others with the same filter.
    pub(super) shared_filter: Arc<SharedFilter>,
    opened_at: Instant,
    mark: Mutex<Mark>,
    events: AtomicU64,
    bytes: AtomicU64,
    /// The revision up to which the watcher has received all changes.
    delivered: AtomicU64,
}

/// The pending revisions of a watcher. Revisions begin at 1, so 0 means none.
#[derive(Debug, Default)]
struct Mark {
    /// The first revision with a change for the watcher.
    first: Revision,
    /// The last revision with a change for the watcher.
    last: Revision,
    /// Whether the watcher was marked since it was last woken.
    is_fresh: bool,
    is_closed: bool,
    waker: Option<Waker>,
}

/// The pending changes of a watcher up to some revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Due {
    /// There may be changes between these two revisions (inclusive), and there are none outside of them.
    Between(Revision, Revision),
    /// There are no changes. The waker is stored.
    Nothing,
    /// The node is stopping.
    Closed,
}

const NONE: Revision = Revision::new(0);

impl Slot {
    pub(super) fn new(id: u64, filter: Filter, shared_filter: Arc<SharedFilter>) -> Self {
        Self {
            id,
            filter,
            shared_filter,
            opened_at: Instant::now(),
            mark: Mutex::default(),
            events: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            delivered: AtomicU64::new(0),
        }
    }

    /// Records that there are changes from `first` to `last`. Returns whether the watcher must be woken and is not yet
    /// in the list for that.
    pub(super) fn mark(&self, first: Revision, last: Revision) -> bool {
        let mut mark = self.mark.lock();
        if mark.first == NONE {
            mark.first = first;
        }
        mark.last = mark.last.max(last);
        !std::mem::replace(&mut mark.is_fresh, true)
    }

    /// Takes the pending changes up to `routed`. All changes up to that revision must have been marked before.
    pub(super) fn take(&self, routed: Revision, waker: &Waker) -> Due {
        let mut mark = self.mark.lock();
        if mark.is_closed {
            return Due::Closed;
        }
        if mark.first == NONE || mark.first > routed {
            match &mut mark.waker {
                Some(kept) => kept.clone_from(waker),
                kept => *kept = Some(waker.clone()),
            }
            return Due::Nothing;
        }
        let due = Due::Between(mark.first, mark.last.min(routed));
        // The marks after `routed` lie somewhere up to `last`.
        mark.first = if mark.last > routed { routed.next() } else { NONE };
        due
    }

    /// Whether there are pending changes up to `routed`.
    pub(super) fn has_changes(&self, routed: Revision) -> bool {
        let mark = self.mark.lock();
        mark.first != NONE && mark.first <= routed
    }

    /// Wakes the watcher to read its marked changes.
    pub(super) fn wake(&self) {
        let mut mark = self.mark.lock();
        mark.is_fresh = false;
        let waker = mark.waker.take();
        drop(mark);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub(super) fn close(&self) {
        self.mark.lock().is_closed = true;
        self.wake();
    }

    pub(super) fn count(&self, events: usize, bytes: usize) {
        let add = |counter: &AtomicU64, count| counter.fetch_add(u64::try_from(count).unwrap_or(0), Relaxed);
        add(&self.events, events);
        add(&self.bytes, bytes);
    }

    pub(super) fn delivered(&self, position: Position) {
        // If the position lies within a revision, that revision is not complete.
        let complete = position.next_revision().get().saturating_sub(1);
        self.delivered.store(complete, Relaxed);
    }

    /// `latest` is the revision of the store. It can be after `routed`, because a write does not wait for the routing task.
    pub(super) fn status(&self, routed: Revision, latest: Revision) -> WatcherStatus {
        let (first, delivered) = (
            self.mark.lock().first,
            Revision::new(self.delivered.load(Relaxed)),
        );
        let mut status = WatcherStatus::default();
        status.id = self.id;
        status.selector = self.filter.selector.to_string();
        status.open_for = self.opened_at.elapsed();
        status.events = self.events.load(Relaxed);
        status.bytes = self.bytes.load(Relaxed);
        if first != NONE && first <= routed {
            status.revision = delivered;
            status.lag = latest.get().saturating_sub(delivered.get());
        } else {
            // Without pending changes, the watcher has everything up to `routed`.
            status.revision = delivered.max(routed);
        }
        status
    }
}

impl PartialEq for Slot {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for Slot {}

impl PartialOrd for Slot {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Slot {
    fn cmp(&self, other: &Self) -> Ordering {
        self.id.cmp(&other.id)
    }
}
