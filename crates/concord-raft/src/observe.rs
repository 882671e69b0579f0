//! Reports what a node does to an [`Observer`], for traces and for programs that embed the node.
//!
//! ```text
//!   log accepts entries ──> times by index ──┐
//!   log has synced them ──> times by index ──┤
//!   entry applied and view published ────────┴──> Observer::entry
//! ```
//!
//! Without an observer, nothing is recorded. With one, the facts of an entry are collected where it is applied, so
//! that its bytes are read only once. Entries that are replayed at a start are not reported.

use std::any::Any;
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use concord_core::batch::Batch;
use concord_core::ids::{LogIndex, NodeId, Term};
use concord_core::machine::Machine;
use concord_core::trace::TraceContext;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::status::Role;
use crate::types::{Entry, LogId};

/// The number of entries whose times are kept: more than can be between the log and apply.
const REMEMBERED: usize = 1_024;

/// Receives reports about a node. The node's tasks call its methods, so they must neither block nor panic.
pub trait Observer: Debug + Send + Sync + 'static {
    /// Reports that a batch was applied and its view published.
    fn entry(&self, entry: &AppliedEntry);

    /// Reports that a snapshot is on disk.
    fn snapshot(&self, snapshot: &SnapshotTaken);

    /// Reports that the node's role, term or leader has changed.
    fn standing(&self, standing: Standing);

    /// Shows the state machine directly after it has applied a batch, so that a test can check its invariants.
    fn machine(&self, _machine: &dyn Any) {}
}

/// An applied log entry.
#[derive(Clone, Debug)]
pub struct AppliedEntry {
    /// Its log index.
    pub index: LogIndex,
    /// The term in which it was proposed.
    pub term: Term,
    /// Whether this node was the leader that proposed it.
    pub is_own: bool,
    /// The number of requests in it.
    pub requests: usize,
    /// The trace contexts of the requests that carry one.
    pub traced: Vec<TraceContext>,
    /// From the time the log accepted the entry until it was on disk. `None` if no request is traced, or if that was
    /// before this start or too long ago.
    pub logged: Option<Range<Instant>>,
    /// From the start of applying the entry until its view was published.
    pub applied: Range<Instant>,
}

/// A snapshot on the disk of a node.
#[derive(Clone, Debug)]
pub struct SnapshotTaken {
    /// The log index of the last entry in it.
    pub index: LogIndex,
    /// The size of its file.
    pub file_bytes: u64,
    /// How long it took to write. `None`: it was received from the leader.
    pub took: Option<Duration>,
}

/// The position of a node in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    /// Its role.
    pub role: Role,
    /// The latest term that it knows.
    pub term: Term,
    /// The current leader, if the node knows it.
    pub leader: Option<NodeId>,
}

/// An observer, and the data that is kept for its reports.
#[derive(Debug)]
pub(crate) struct Watching {
    pub(crate) observer: Arc<dyn Observer>,
    times: Mutex<Vec<Times>>,
    standing: Mutex<Option<Standing>>,
}

#[derive(Clone, Copy, Debug)]
struct Times {
    index: u64,
    taken: Instant,
    synced: Option<Instant>,
}

impl Watching {
    pub(crate) fn new(observer: Arc<dyn Observer>) -> Self {
        Self {
            observer,
            times: Mutex::default(),
            standing: Mutex::default(),
        }
    }

    /// Reports the node's role, term and leader if they have changed.
    pub(crate) fn standing(&self, now: Standing) {
        if self.standing.lock().replace(now) != Some(now) {
            self.observer.standing(now);
        }
    }

    /// Records that the log has accepted these entries. Returns their indexes, to pass to `synced` once they are on
    /// disk.
    pub(crate) fn taken(&self, entries: &[Entry]) -> Range<u64> {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return 0..0;
        };
        let taken = Instant::now();
        let range = first.log_id.index..last.log_id.index.saturating_add(1);
        let mut times = self.times.lock();
        for index in range.clone() {
            let now = Times {
                index,
                taken,
                synced: None,
            };
            let at = place(index);
            match times.get_mut(at) {
                Some(slot) => *slot = now,
                // The ring grows with the indexes. Skipped slots get this index too, so they match no other entry.
                None => times.resize(at.saturating_add(1), now),
            }
        }
        range
    }

    /// Records that these entries are on disk.
    pub(crate) fn synced(&self, range: Range<u64>) {
        let synced = Instant::now();
        let mut times = self.times.lock();
        for index in range {
            if let Some(slot) = times.get_mut(place(index)).filter(|slot| slot.index == index) {
                slot.synced = Some(synced);
            }
        }
    }

    fn logged(&self, index: u64) -> Option<Range<Instant>> {
        let times = self.times.lock();
        let slot = times.get(place(index)).filter(|slot| slot.index == index)?;
        // A leader may apply an entry that a quorum has on disk before its own disk has it.
        Some(slot.taken..slot.synced.unwrap_or_else(Instant::now))
    }

    /// Collects the facts of an entry that is about to be applied.
    pub(crate) fn entry<M: Machine>(&self, log_id: LogId, batch: &Batch, is_own: bool) -> AppliedEntry {
        let requests = || batch.groups.iter().flat_map(|group| &group.requests);
        let traced: Vec<TraceContext> = requests().filter_map(M::trace_of).collect();
        let began = Instant::now();
        AppliedEntry {
            index: LogIndex::new(log_id.index),
            term: Term::new(log_id.leader_id.term),
            is_own,
            requests: requests().count(),
            logged: if traced.is_empty() {
                None
            } else {
                self.logged(log_id.index)
            },
            traced,
            applied: began..began,
        }
    }
}

fn place(index: u64) -> usize {
    usize::try_from(index).unwrap_or_default() % REMEMBERED
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Payload, log_id};

    #[derive(Debug)]
    struct Unused;

    impl Observer for Unused {
        fn entry(&self, _: &AppliedEntry) {}
        fn snapshot(&self, _: &SnapshotTaken) {}
        fn standing(&self, _: Standing) {}
    }

    fn entries(indexes: Range<u64>) -> Vec<Entry> {
        indexes
            .map(|index| Entry {
                log_id: log_id(1, index),
                payload: Payload::Blank,
            })
            .collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_times_of_an_entry_are_its_own() {
        let watching = Watching::new(Arc::new(Unused));
        let began = Instant::now();
        let range = watching.taken(&entries(5..8));
        assert_eq!(range, 5..8);
        tokio::time::advance(Duration::from_millis(3)).await;
        watching.synced(5..7);
        tokio::time::advance(Duration::from_millis(4)).await;
        let took = |index| watching.logged(index).map(|times| times.end - times.start);
        assert_eq!(watching.logged(5).map(|times| times.start), Some(began));
        assert_eq!(took(6), Some(Duration::from_millis(3)));
        assert_eq!(took(7), Some(Duration::from_millis(7)), "not on disk yet");
        assert_eq!(took(8), None);
        assert_eq!(took(3), None, "skipped, and never taken");
    }

    #[tokio::test(start_paused = true)]
    async fn only_so_many_times_are_remembered() {
        let watching = Watching::new(Arc::new(Unused));
        let many = REMEMBERED as u64 * 3;
        watching.taken(&entries(1..many));
        assert_eq!(watching.times.lock().len(), REMEMBERED);
        assert!(watching.logged(1).is_none());
        assert!(watching.logged(many - 1).is_some());
        // A late sync of an overwritten entry does not change the times of the entry that replaced it.
        watching.synced(1..2);
        tokio::time::advance(Duration::from_millis(1)).await;
        let replacement = watching.logged(1 + REMEMBERED as u64 * 2);
        assert_eq!(
            replacement.map(|times| times.end),
            Some(Instant::now()),
            "not on disk yet"
        );
        assert_eq!(watching.taken(&[]), 0..0);
    }
}
