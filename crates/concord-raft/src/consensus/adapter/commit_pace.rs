//! Lets the next entry carry the commit index to a follower, while entries follow each other closely.
//!
//! openraft sends a request without entries after every commit. That doubles the messages between the nodes, although
//! the next entry would bring the same news a moment later. A session therefore does not ask openraft for a request until
//! the log has another entry, or [`DELAY_MAX`] has passed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

/// How long after its last entry a follower may still wait for the commit index.
const DELAY_MAX: Duration = Duration::from_millis(2);
/// How many entries must follow each other within [`DELAY_MAX`] before the commit index waits. A client that needs the
/// commit index before its next write is thus delayed at most once in this many writes.
const STEADY_AFTER: u32 = 16;

/// What the sessions of a node wait for.
#[derive(Debug, Default)]
pub(crate) struct News {
    /// The log index after the last entry that was appended.
    log_end: AtomicU64,
    /// How often a follower has asked for a read index.
    reads: AtomicU64,
    changed: Notify,
}

impl News {
    /// Reports that the log has entries before this log index.
    pub(crate) fn appended(&self, log_end: u64) {
        self.log_end.store(log_end, Ordering::Release);
        self.changed.notify_waiters();
    }

    /// Reports that a follower has a read, which may wait for the commit index.
    pub(crate) fn follower_reads(&self) {
        self.reads.fetch_add(1, Ordering::Release);
        self.changed.notify_waiters();
    }
}

/// Decides for one session when it asks openraft for the next request.
#[derive(Debug)]
pub(super) struct Pace {
    news: Arc<News>,
    /// The log index after the last entry that was sent.
    sent_end: u64,
    /// The value of [`News::reads`] at that time.
    reads: u64,
    /// When the next entry is too late to carry the commit index.
    late_at: Instant,
    /// The number of requests with entries that came in time, one after the other.
    in_time: u32,
}

impl Pace {
    pub(super) fn new(news: Arc<News>) -> Self {
        Self {
            news,
            sent_end: 0,
            reads: 0,
            late_at: Instant::now(),
            in_time: 0,
        }
    }

    /// Records a request with entries before this log index.
    pub(super) fn sent(&mut self, sent_end: u64, now: Instant) {
        let is_in_time = now < self.late_at;
        self.in_time = if is_in_time {
            self.in_time.saturating_add(1)
        } else {
            0
        };
        self.sent_end = sent_end;
        self.reads = self.news.reads.load(Ordering::Acquire);
        self.late_at = now + DELAY_MAX;
    }

    /// Returns until when the session waits for [`Pace::news`]. `None`: it asks openraft now.
    pub(super) fn waits_until(&self) -> Option<Instant> {
        let waits = self.in_time >= STEADY_AFTER && !self.has_news() && Instant::now() < self.late_at;
        waits.then_some(self.late_at)
    }

    /// Waits for another entry, or for a read of a follower.
    pub(super) async fn news(&self) {
        let changed = self.news.changed.notified();
        if !self.has_news() {
            changed.await;
        }
    }

    fn has_news(&self) -> bool {
        self.news.log_end.load(Ordering::Acquire) != self.sent_end
            || self.news.reads.load(Ordering::Acquire) != self.reads
    }
}
