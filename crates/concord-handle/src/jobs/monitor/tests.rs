//! Tests of the search for jobs beside notices. They decide when the worker learns what its watch has reported.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::SystemTime;

use super::*;
use crate::jobs::Queue;
use crate::jobs::backlog::Demand;
use crate::jobs::stored::stopped_key;
use crate::tests::link::{open, remote_metered};
use crate::txn::key;
use crate::watch::Position;

const HOUR: Duration = Duration::from_secs(3_600);
/// How many jobs of each kind are held back.
const HELD: u32 = 100;
/// Enough for a count and a few jobs. The held jobs of one kind take several times as much, and so do their notices.
const SEARCH_BYTES_MAX: usize = 1_500;

fn past(seconds: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
}

/// A worker with room for one job.
struct Searcher {
    node: Concord,
    queue: Queue<u32>,
    monitor: Monitor,
    /// The handle of its searches, and the bytes that they have read.
    db: Concord,
    bytes: Arc<AtomicUsize>,
}

impl Searcher {
    async fn start() -> Self {
        let node = open().await;
        let (db, bytes) = remote_metered(&node);
        let mut monitor = Monitor::new(&Keys::new("q"), None);
        monitor.open(&node).await.unwrap();
        Self {
            queue: node.queue("q"),
            node,
            monitor,
            db,
            bytes,
        }
    }

    /// Starts one that has passed the held jobs of both lanes. Further ones are not due yet.
    async fn behind_held_jobs() -> Self {
        let mut searcher = Self::start().await;
        let ids = |kind: &'static str| (0..HELD).map(move |number| format!("{kind}-{number:03}"));
        for kind in ["at-once", "due", "delayed"] {
            let notices = ids(kind).map(|id| key(searcher.notice(&id)).put(""));
            notices
                .fold(searcher.node.txn(), |txn, put| txn.then(put))
                .await
                .unwrap();
        }
        let queue = &searcher.queue;
        let added = searcher.node.transaction(async |tx| {
            for number in 0..HELD {
                let job = |kind: &str| tx.enqueue(queue, &0).id(format!("{kind}-{number:03}"));
                job("at-once").await?;
                job("due").at(past(100)).await?;
                job("delayed").after(HOUR).await?;
            }
            Ok::<_, Error>(())
        });
        added.await.unwrap();
        searcher.catch_up().await;
        assert_eq!(searcher.take().await, None);
        assert!(searcher.take_bytes() > 10 * SEARCH_BYTES_MAX);
        searcher
    }

    fn notice(&self, id: &str) -> String {
        stopped_key(&self.monitor.keys, 15, Revision::new(1), id)
    }

    fn watcher(&self) -> &Watcher {
        self.monitor.changes.as_ref().unwrap().get_ref().0
    }

    async fn catch_up(&mut self) {
        let revision = self.node.revision();
        let routed = self.watcher().routed(revision);
        routed.await;
        while self.watcher().complete() < Some(revision) {
            tokio::task::yield_now().await;
            self.monitor.note_changes(None).unwrap();
        }
    }

    /// Removes the next job from the queue, and returns its id. Like a worker, it searches only if it expects one.
    async fn take(&mut self) -> Option<String> {
        let now = self.node.read_clock().await.unwrap();
        if self.monitor.next_job(true) > now {
            return None;
        }
        let demand = Demand {
            jobs: 1,
            takes_suspect: true,
            workers: 1,
            seen: self.monitor.seen,
            now,
        };
        let mut found = self.monitor.backlog.find(&self.db, demand).await.unwrap();
        let id = found.claimable.pop()?.id;
        self.queue.cancel(&id).await.unwrap();
        Some(id)
    }

    fn take_bytes(&self) -> usize {
        self.bytes.swap(0, Ordering::Relaxed)
    }

    /// Checks the result of a search, and that it has read neither the held jobs nor their notices.
    async fn expect_short_search(&mut self, id: Option<&str>) {
        assert_eq!(self.take().await.as_deref(), id);
        let bytes = self.take_bytes();
        assert!(bytes < SEARCH_BYTES_MAX, "{id:?}: {bytes}");
    }

    /// Lets the time for a look at the held jobs come.
    fn look(&mut self) {
        *self.monitor.backlog.notices.next_look.as_mut().unwrap() = self.node.instant();
        self.monitor.backlog.recall_held(&self.node);
    }
}

#[tokio::test]
async fn a_search_reads_held_jobs_and_their_notices_only_once() {
    let mut searcher = Searcher::behind_held_jobs().await;
    let (node, queue) = (searcher.node.clone(), searcher.queue.clone());
    queue.enqueue(&1).id("new").await.unwrap();
    queue.enqueue(&1).id("timed").at(past(200)).await.unwrap();
    searcher.catch_up().await;
    searcher.expect_short_search(Some("timed")).await;
    searcher.expect_short_search(Some("new")).await;

    // The worker reads this job before its watch reports the notice.
    node.put(searcher.notice("replaced"), "").await.unwrap();
    queue.enqueue(&1).id("replaced").await.unwrap();
    queue.enqueue(&1).id("unreported").await.unwrap();
    searcher.expect_short_search(None).await;
    searcher.catch_up().await;
    searcher.expect_short_search(Some("unreported")).await;

    searcher.look();
    searcher.expect_short_search(None).await;
    searcher.catch_up().await;
    searcher.monitor.recall_upto(node.revision());
    searcher.expect_short_search(None).await;
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_job_is_first_again_when_its_notice_is_deleted() {
    let mut searcher = Searcher::behind_held_jobs().await;
    let (node, queue) = (searcher.node.clone(), searcher.queue.clone());
    node.delete(searcher.notice("at-once-050")).await.unwrap();
    queue.enqueue(&1).id("new").await.unwrap();
    searcher.catch_up().await;
    for id in [Some("at-once-050"), Some("new"), None] {
        assert_eq!(searcher.take().await.as_deref(), id);
    }

    // A new notice keeps the count as it was.
    node.delete(searcher.notice("due-050")).await.unwrap();
    node.put(searcher.notice("other"), "").await.unwrap();
    searcher.look();
    assert_eq!(searcher.take().await, None);
    searcher.catch_up().await;
    searcher.look();
    assert_eq!(searcher.take().await.as_deref(), Some("due-050"));
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_new_job_before_the_held_ones_is_found_also_without_its_report() {
    let mut searcher = Searcher::behind_held_jobs().await;
    let (node, queue) = (searcher.node.clone(), searcher.queue.clone());
    queue.enqueue(&1).id("reported").at(past(50)).await.unwrap();
    searcher.catch_up().await;
    for id in [Some("reported"), None] {
        assert_eq!(searcher.take().await.as_deref(), id);
    }

    queue.enqueue(&1).id("unreported").at(past(50)).await.unwrap();
    searcher.monitor.recall_upto(node.revision());
    assert_eq!(searcher.take().await.as_deref(), Some("unreported"));
    node.shutdown().await.unwrap();
}

/// I31. A large bulk can have this order, and its revision needs several batches.
#[tokio::test]
async fn a_job_is_held_back_while_the_watch_has_reported_only_a_part_of_its_revision() {
    let mut searcher = Searcher::start().await;
    let (node, keys) = (searcher.node.clone(), searcher.monitor.keys.clone());
    searcher.queue.enqueue(&1).id("first").await.unwrap();
    searcher.catch_up().await;
    assert_eq!(searcher.take().await.as_deref(), Some("first"));

    let bulk = node
        .txn()
        .then(key(keys.numbered(WAITING, 2, "new")).put(""))
        .then(key(searcher.notice("replaced")).put(""))
        .then(key(keys.numbered(WAITING, 1, "replaced")).put(""));
    bulk.await.unwrap();
    let mut batch = searcher.monitor.changed().await.unwrap().unwrap();
    batch.events.truncate(1);
    batch.position = Position::within(batch.revision, 0);
    searcher.monitor.note(&batch);
    let demand = Demand {
        jobs: 2,
        takes_suspect: true,
        workers: 1,
        seen: searcher.monitor.seen,
        now: node.read_clock().await.unwrap(),
    };
    let found = searcher.monitor.backlog.find(&node, demand).await.unwrap();
    assert_eq!(
        Vec::from_iter(found.claimable.iter().map(|job| job.id.as_str())),
        ["new"]
    );
    node.shutdown().await.unwrap();
}
