//! The lone write, with real threads and real time: who leads a write, and that leading loses nothing.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, ThreadId};

use concord_core::Store;
use concord_raft::log::Host;
use concord_raft::observe::{AppliedEntry, Observer, SnapshotTaken, Standing};
use concord_raft::sim_disk::{Operation, SimDisk};
use concord_raft::{Node, StartMode};
use futures::future::{join_all, select};
use parking_lot::Mutex;
use tokio::runtime::Builder;
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, PATIENCE, put};

/// Records the thread that has applied each entry, and the number of its requests.
#[derive(Debug, Default)]
struct Applied(Mutex<Vec<(ThreadId, usize)>>);

impl Observer for Applied {
    fn entry(&self, entry: &AppliedEntry) {
        self.0.lock().push((thread::current().id(), entry.requests));
    }

    fn snapshot(&self, _: &SnapshotTaken) {}

    fn standing(&self, _: Standing) {}
}

impl Applied {
    fn count_here(&self) -> usize {
        let here = thread::current().id();
        self.0.lock().iter().filter(|(thread, _)| *thread == here).count()
    }
}

async fn start(voters: usize) -> (Cluster, Arc<Applied>) {
    let (mut cluster, applied) = (Cluster::new(voters), Arc::new(Applied::default()));
    for node in &mut cluster.nodes {
        node.config.host = Host::Thread;
        node.config.log.segment_bytes = 256 << 10;
        node.config.observer = Some(Arc::clone(&applied) as _);
    }
    cluster.form_all().await;
    (cluster, applied)
}

/// Writes until the calling thread has led this many more writes. Returns the number of writes.
async fn lead(cluster: &Cluster, applied: &Applied, writes: usize) -> usize {
    let (wanted, deadline) = (applied.count_here() + writes, Instant::now() + 4 * PATIENCE);
    let mut written = 0;
    while applied.count_here() < wanted {
        assert!(Instant::now() < deadline, "none of {written} writes was led");
        cluster.put(0, "last", &written.to_string()).await;
        written += 1;
    }
    written
}

async fn crash_and_start(cluster: &mut Cluster) {
    cluster.crash(0).await;
    cluster.start(0).await.unwrap();
    cluster
        .node(0)
        .form(StartMode::Seeds(cluster.addresses()))
        .await
        .unwrap();
    cluster.leader().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i12_a_write_that_its_caller_has_led_survives_a_power_cut() {
    let (mut cluster, applied) = start(1).await;
    for writes in [1, 2, 3, 50] {
        let written = lead(&cluster, &applied, writes).await;
        crash_and_start(&mut cluster).await;
        assert_eq!(cluster.get(0, "last").await, Some((written - 1).to_string()));
    }
    cluster.stop(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i12_a_write_is_not_acknowledged_after_its_sync_has_failed() {
    let (mut cluster, applied) = start(1).await;
    lead(&cluster, &applied, 3).await;
    let disk = &cluster.nodes[0].disk;
    disk.fail(Operation::Sync, 0, u64::MAX, ErrorKind::Other);
    for _ in 0..2 {
        assert!(cluster.try_put(0, "lost", "x").await.is_err());
    }
    let view = &cluster.node(0).published().view;
    assert!(view.get_pinned(b"lost").is_none());
    cluster.stop(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_of_tasks_and_of_a_leading_caller_keep_their_order_across_segments() {
    let (mut cluster, applied) = start(1).await;
    let mut revisions = Vec::new();
    for round in 0..60 {
        let (node, request) = (cluster.node(0).clone(), put("task", &format!("{round:4000}")));
        lead(&cluster, &applied, 1).await;
        let task = tokio::spawn(async move { node.propose(request, Instant::now() + PATIENCE).await });
        while !task.is_finished() {
            revisions.push(cluster.put(0, "main", &revisions.len().to_string()).await);
        }
        task.await.unwrap().unwrap();
    }
    assert!(revisions.is_sorted_by(|earlier, later| earlier < later));
    let before = (cluster.get(0, "main").await, cluster.get(0, "task").await);
    assert_eq!(before.1, Some(format!("{:4000}", 59)));
    crash_and_start(&mut cluster).await;
    assert_eq!(
        (cluster.get(0, "main").await, cluster.get(0, "task").await),
        before
    );
    cluster.stop(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_writes_of_one_caller_are_not_led_one_by_one() {
    let (mut cluster, applied) = start(1).await;
    lead(&cluster, &applied, 3).await;
    let before = applied.count_here();
    let revisions = join_all((0..30).map(|_| cluster.put(0, "many", "x"))).await;
    assert!(revisions.is_sorted());
    assert_eq!(applied.count_here(), before);
    cluster.stop(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_needs_only_its_first_poll() {
    let (mut cluster, applied) = start(1).await;
    lead(&cluster, &applied, 3).await;
    let mut write = Box::pin(cluster.try_put(0, "kept", "x"));
    drop(futures::poll!(&mut write));
    let deadline = Instant::now() + PATIENCE;
    while cluster.get(0, "kept").await.is_none() {
        assert!(Instant::now() < deadline, "the write waits for another poll");
        tokio::task::yield_now().await;
    }
    drop(write);
    // A write that is dropped may or may not be applied. It must not hold up later ones.
    lead(&cluster, &applied, 3).await;
    drop(futures::poll!(Box::pin(cluster.try_put(0, "dropped", "x"))));
    lead(&cluster, &applied, 3).await;
    cluster.stop(0).await;
}

/// `ctrl_c()` in the `select!` of a loop sees only a signal between two of its polls.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_future_of_the_caller_is_polled_before_and_after_the_write() {
    let (mut cluster, applied) = start(1).await;
    for is_first in [true, false] {
        loop {
            lead(&cluster, &applied, 1).await;
            let (before, mut seen) = (applied.count_here(), Vec::new());
            let other = poll_fn(|_| {
                seen.push(applied.count_here() - before);
                Poll::<()>::Pending
            });
            let write = Box::pin(cluster.put(0, "key", "x"));
            if is_first {
                drop(select(other, write).await);
            } else {
                drop(select(write, other).await);
            }
            if applied.count_here() > before {
                assert_eq!((seen.first(), seen.last()), (Some(&0), Some(&1)));
                break;
            }
        }
    }
    cluster.stop(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_write_is_not_led() {
    let (mut cluster, applied) = start(1).await;
    lead(&cluster, &applied, 3).await;
    let before = applied.count_here();
    let noise: Vec<String> = (0..10_000_u64)
        .map(|n| format!("{:x}", n * 2_654_435_761))
        .collect();
    cluster.put(0, "large", &noise.concat()).await;
    assert_eq!(applied.count_here(), before);
    cluster.stop(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_write_of_a_cluster_is_led() {
    let (mut cluster, applied) = start(3).await;
    let leader = cluster.leader().await;
    for _ in 0..200 {
        cluster.put(leader, "key", "x").await;
    }
    assert_eq!(applied.count_here(), 0);
    for n in 0..3 {
        cluster.stop(n).await;
    }
}

#[tokio::test]
async fn a_thread_that_runs_tasks_does_not_write_the_log() {
    let (mut cluster, _) = start(1).await;
    let (writers, here) = (Arc::new(Mutex::new(Vec::new())), thread::current().id());
    let seen = Arc::clone(&writers);
    let disk = &cluster.nodes[0].disk;
    disk.observe(move |_| seen.lock().push(thread::current().id()));
    for _ in 0..100 {
        cluster.put(0, "key", "x").await;
    }
    let writers = writers.lock().clone();
    assert!(writers.len() >= 200 && !writers.contains(&here));
    cluster.stop(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_thread_of_the_log_applies_only_small_lone_writes_of_a_task() {
    let (mut cluster, applied) = start(1).await;
    let syncing = Arc::new(Mutex::new(None));
    let seen = Arc::clone(&syncing);
    cluster.nodes[0].disk.observe(move |_| {
        if thread::current().name() == Some("concord-log") {
            *seen.lock() = Some(thread::current().id());
        }
    });
    let node = cluster.node(0).clone();
    let writes = tokio::spawn(async move {
        let deadline = Instant::now() + 4 * PATIENCE;
        let write = async |bytes| {
            node.propose(put("key", &"x".repeat(bytes)), deadline)
                .await
                .unwrap()
        };
        let by_log = || {
            let (log, entries) = (*syncing.lock(), applied.0.lock());
            entries.iter().filter(|(thread, _)| Some(*thread) == log).count()
        };
        for _ in 0..2 {
            let wanted = by_log() + 20;
            while by_log() < wanted {
                assert!(Instant::now() < deadline, "the log's thread applies nothing");
                write(100).await;
            }
            // The observer learns of an entry after its caller, but before the next caller.
            write(40 << 10).await;
            let before = by_log();
            for _ in 0..8 {
                write(40 << 10).await;
            }
            assert_eq!(by_log(), before);
        }
    });
    writes.await.unwrap();
    cluster.stop(0).await;
}

#[test]
fn a_thread_that_waits_for_the_runtime_of_another_thread_leads_its_writes() {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let handle = runtime.handle().clone();
    let (done, ended) = tokio::sync::oneshot::channel::<()>();
    let driver = thread::spawn(move || drop(runtime.block_on(ended)));
    handle.block_on(async {
        let (mut cluster, applied) = start(1).await;
        let written = lead(&cluster, &applied, 10).await;
        assert_eq!(cluster.get(0, "last").await, Some((written - 1).to_string()));
        cluster.stop(0).await;
    });
    drop(done);
    driver.join().unwrap();
}

/// The log's thread records the commit index and seals the last frame, although it has not written that frame.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_is_sealed_after_the_last_write_that_was_led() {
    let (mut cluster, applied) = start(1).await;
    let (wrote, mut writes) = tokio::sync::watch::channel(thread::current().id());
    lead(&cluster, &applied, 3).await;
    let disk = &cluster.nodes[0].disk;
    disk.observe(move |_| {
        wrote.send_replace(thread::current().id());
    });
    lead(&cluster, &applied, 1).await;
    let here = thread::current().id();
    let sealed = tokio::time::timeout(PATIENCE, writes.wait_for(|thread| *thread != here));
    assert!(sealed.await.unwrap().is_ok());
    cluster.stop(0).await;
}

/// Records the wake-ups of a write that come before its key is visible, and passes all of them on.
struct EarlyWakeups {
    node: Node<Store>,
    disk: SimDisk,
    key: String,
    /// The number of the disk's syncs at each of them.
    syncs: Mutex<Vec<u64>>,
    task: Waker,
}

impl Wake for EarlyWakeups {
    fn wake(self: Arc<Self>) {
        if self
            .node
            .published()
            .view
            .get_pinned(self.key.as_bytes())
            .is_none()
        {
            self.syncs.lock().push(self.disk.counts().syncs);
        }
        self.task.wake_by_ref();
    }
}

/// Writes a new key in a task. Returns how often the task was woken before the write was applied.
async fn early_wakeups(cluster: &Cluster, key: String, value_bytes: usize) -> usize {
    let node = cluster.node(0).clone();
    let disk = cluster.nodes[0].disk.clone();
    let task = tokio::spawn(async move {
        let syncs_before = disk.counts().syncs;
        let wakeups = Arc::new(EarlyWakeups {
            node: node.clone(),
            disk,
            key: key.clone(),
            syncs: Mutex::default(),
            task: poll_fn(|context| Poll::Ready(context.waker().clone())).await,
        });
        let waker = Waker::from(Arc::clone(&wakeups));
        let request = put(&key, &"x".repeat(value_bytes));
        let mut write = pin!(node.propose(request, Instant::now() + PATIENCE));
        let answer = poll_fn(|_| write.as_mut().poll(&mut Context::from_waker(&waker)));
        answer.await.unwrap();
        assert!(node.published().view.get_pinned(key.as_bytes()).is_some());
        let syncs = wakeups.syncs.lock().clone();
        assert!(syncs.iter().all(|syncs| *syncs > syncs_before));
        syncs.len()
    });
    task.await.unwrap()
}

/// Returns the early wake-ups of each write in a series. The writes before it have waited for the start of the cluster.
async fn early_wakeups_of_a_series(value_bytes: usize) -> Vec<usize> {
    let (mut cluster, _) = start(1).await;
    for _ in 0..8 {
        cluster.put(0, "first", "x").await;
    }
    let mut counts = Vec::new();
    for number in 0..12 {
        counts.push(early_wakeups(&cluster, format!("key{number}"), value_bytes).await);
    }
    cluster.stop(0).await;
    counts
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_that_writes_alone_is_woken_once_between_the_sync_and_apply() {
    // An entry of the node itself can interrupt the series.
    assert_eq!(early_wakeups_of_a_series(100).await.into_iter().max(), Some(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_write_wakes_no_task_early() {
    assert_eq!(early_wakeups_of_a_series(40 << 10).await, [0; 12]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_single_worker_is_not_woken_early() {
    assert_eq!(early_wakeups_of_a_series(100).await, [0; 12]);
}
