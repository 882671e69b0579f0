//! Tests of jobs on one node.

mod by_id;
mod clocks;
mod failures;
mod operators;
mod released;
mod schedules;

use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use super::*;
use crate::testing::Cluster;
use crate::tests::link::{PATIENCE, open, remote};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

/// What the closure of a worker does with a job.
type Order = oneshot::Sender<Result<(), JobError>>;

/// A worker whose jobs the test receives, and ends.
struct Puppet<T> {
    jobs: mpsc::UnboundedReceiver<(Job<T>, Order)>,
    task: JoinHandle<Result<(), Error>>,
}

impl<T: serde::de::DeserializeOwned + Send + 'static> Puppet<T> {
    fn start(worker: Worker<T>) -> Self {
        let (sender, jobs) = mpsc::unbounded_channel();
        let task = tokio::spawn(worker.run(async move |job| {
            let (order, ordered) = oneshot::channel();
            drop(sender.send((job, order)));
            ordered.await.unwrap_or(Ok(()))
        }));
        Self { jobs, task }
    }

    /// Stops the worker, and waits until its key is gone. It must be the only worker of the queue `q`.
    async fn stop(self, db: &Concord) {
        let gone = db.watch().prefix("@queue:q#worker#");
        let mut gone = gone.kinds(&[crate::watch::ChangeKind::Delete]).await.unwrap();
        self.task.abort();
        gone.next().await.unwrap().unwrap();
    }

    /// Returns the next job. It completes when its order is dropped.
    async fn next(&mut self) -> (Job<T>, Order) {
        tokio::time::timeout(MINUTE, self.jobs.recv())
            .await
            .unwrap()
            .unwrap()
    }
}

/// Returns a worker that keeps its lease on a busy machine.
fn worker<T: serde::de::DeserializeOwned + Send + 'static>(queue: &Queue<T>) -> Worker<T> {
    queue.worker().ttl(MINUTE * 5).time_limit(HOUR * 10_000)
}

/// Waits until the numbers of waiting, running and dead jobs are these.
async fn until<T>(queue: &Queue<T>, counts: [u64; 3]) {
    let mut changes = queue.concord.watch().await.unwrap();
    loop {
        let status = queue.status().await.unwrap();
        if [status.waiting, status.running, status.dead] == counts {
            return;
        }
        let changed = tokio::time::timeout(MINUTE, changes.next()).await;
        changed
            .unwrap_or_else(|_| panic!("{status:?}, not {counts:?}"))
            .unwrap()
            .unwrap();
    }
}

async fn cluster(nodes: usize) -> Cluster {
    Cluster::start_with(nodes, |config| config.request_timeout(PATIENCE))
        .await
        .unwrap()
}

#[tokio::test]
async fn a_worker_runs_jobs_in_order_within_its_concurrency() {
    let node = open().await;
    for db in [node.clone(), remote(&node)] {
        let queue = db.queue::<u32>("q");
        for number in 0..5 {
            assert!(queue.enqueue(&number).await.unwrap().is_new);
        }
        let mut puppet = Puppet::start(worker(&queue).concurrency(2));
        let (first, second) = (puppet.next().await, puppet.next().await);
        assert_eq!((first.0.value + second.0.value, first.0.attempt), (1, 1));
        until(&queue, [3, 2, 0]).await;
        drop(first);
        for expected in 2..5 {
            assert_eq!(puppet.next().await.0.value, expected);
        }
        drop(second);
        until(&queue, [0, 0, 0]).await;
        // An idle worker wakes.
        queue.enqueue(&9).await.unwrap();
        assert_eq!(puppet.next().await.0.value, 9);
        until(&queue, [0, 0, 0]).await;
        puppet.stop(&db).await;
        assert_eq!(db.scan().count().await.unwrap().count, 0);
    }
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_id_is_unique_and_a_transaction_enqueues_only_with_its_commit() {
    let db = open().await;
    let queue = db.queue::<u32>("q");
    let refused = db.transaction(async |tx| {
        tx.enqueue(&queue, &1).await?;
        Err::<(), _>(Error::invalid_request("no"))
    });
    assert!(refused.await.is_err());
    let twice = db.transaction(async |tx| {
        let first = tx.enqueue(&queue, &2).id("a").await?;
        Ok::<_, Error>((first.is_new, tx.enqueue(&queue, &3).id("a").await?.is_new))
    });
    assert_eq!(twice.await.unwrap(), (true, false));
    assert!(!queue.enqueue(&4).id("a").await.unwrap().is_new);
    until(&queue, [1, 0, 0]).await;
    let mut puppet = Puppet::start(worker(&queue));
    let (job, order) = puppet.next().await;
    assert_eq!((job.id.as_str(), job.value), ("a", 2));
    assert!(!queue.enqueue(&5).id("a").await.unwrap().is_new);
    drop(order);
    until(&queue, [0, 0, 0]).await;
    assert!(queue.enqueue(&6).id("a").await.unwrap().is_new);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn many_workers_commit_each_job_once() {
    let db = open().await;
    let (queue, receipts) = (db.queue::<u32>("q"), db.table::<u64>("receipt:"));
    let all = (0..200).map(|number| queue.enqueue(&number).into_future());
    futures::future::try_join_all(all).await.unwrap();
    for _ in 0..4 {
        let receipts = receipts.clone();
        let complete = async move |job: Job<u32>| {
            job.complete(async |tx| Ok(tx.add(&receipts, job.value, 1)?))
                .await
        };
        tokio::spawn(worker(&queue).run(complete));
    }
    until(&queue, [0, 0, 0]).await;
    assert!(
        receipts
            .list()
            .await
            .unwrap()
            .iter()
            .map(|row| row.value)
            .eq([1; 200])
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn delays_backoffs_and_time_limits_follow_the_clock_of_a_test() {
    let cluster = cluster(1).await;
    let (db, day) = (cluster.node(0), HOUR * 24);
    let (queue, began) = (db.queue::<u32>("q"), db.now());
    queue.enqueue(&2).at(began + day * 300).await.unwrap();
    queue.enqueue(&1).after(day).time_limit(day).await.unwrap();
    let mut puppet = Puppet::start(worker(&queue).attempts(3).backoff(HOUR * 4, day));
    cluster.advance(day - HOUR).await.unwrap();
    until(&queue, [2, 0, 0]).await;
    cluster.advance(HOUR).await.unwrap();
    for (attempt, pause) in [(1, HOUR * 4), (2, HOUR * 8)] {
        let (job, order) = puppet.next().await;
        assert!(job.attempt == attempt && job.due >= began + day && job.due <= db.now());
        order.send(Err("not now".into())).unwrap();
        until(&queue, [2, 0, 0]).await;
        cluster.advance(pause * 7 / 10).await.unwrap();
        assert!(puppet.jobs.is_empty());
        cluster.advance(pause * 3 / 10).await.unwrap();
    }
    let (_, mut order) = puppet.next().await;
    cluster.advance(day).await.unwrap();
    order.closed().await;
    until(&queue, [1, 0, 1]).await;
    let dead = queue.dead_jobs(None).await.unwrap().jobs.remove(0);
    assert!(
        dead.attempts == 3 && dead.error.contains("time limit"),
        "{dead:?}"
    );
    cluster.advance(day * 300).await.unwrap();
    assert_eq!(puppet.next().await.0.value, 2);
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn bad_jobs_and_panics_die_with_their_reason_and_block_no_other() {
    let db = open().await;
    let queue = db.queue::<u32>("q");
    db.queue("q").enqueue(&"text".to_owned()).id("a").await.unwrap();
    db.put("@queue:q#waiting#", "by hand").await.unwrap();
    for (id, number) in [("b", 0), ("c", 1), ("d", 2), ("e", 3)] {
        queue.enqueue(&number).id(id).await.unwrap();
    }
    db.delete("@queue:q#job#e").await.unwrap();
    let failing = worker(&queue)
        .concurrency(1)
        .attempts(2)
        .backoff(Duration::ZERO, Duration::ZERO);
    let running = failing.run_until(until(&queue, [0, 0, 5]), async |job| {
        assert_ne!(job.value, 0, "zero");
        if job.value == 1 {
            Err("é".repeat(1_000).into())
        } else {
            Ok(())
        }
    });
    running.await.unwrap();
    let dead = queue.dead_jobs(None).await.unwrap().jobs;
    let expected = [
        ("", 1, "format"),
        ("a", 2, "expected u32"),
        ("b", 2, "zero"),
        ("c", 2, "é"),
        ("e", 1, "deleted"),
    ];
    for (job, (id, attempts, error)) in dead.iter().zip(expected) {
        assert!(
            (&*job.id, job.attempts) == (id, attempts) && job.error.contains(error),
            "{job:?}"
        );
        assert!(job.error.len() <= crate::limits::JOB_ERROR_BYTES_MAX && job.failed_at.is_some());
    }
    queue.delete_dead("a").await.unwrap();
    queue.retry_dead("b").await.unwrap();
    assert_eq!(queue.retry_dead("b").await.unwrap_err().code(), "not_found");
    assert!(queue.enqueue(&7).id("a").after(HOUR).await.unwrap().is_new);
    let (job, _) = Puppet::start(worker(&queue)).next().await;
    assert_eq!((job.value, job.attempt), (0, 1));
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn dead_jobs_have_pages_and_queues_are_listed_by_tenant() {
    let db = open().await;
    let dead = (0..250).map(|id| (format!("@queue:q#dead#{id}"), ""));
    db.put_many(dead.chain([("@queue:stray".to_owned(), "")]))
        .await
        .unwrap();
    let (mut ids, mut after) = (BTreeSet::new(), None);
    for size in [100, 100, 50] {
        let page = db.queue::<()>("q").dead_jobs(after.as_deref()).await.unwrap();
        assert_eq!(page.jobs.len(), size);
        ids.extend(page.jobs.into_iter().map(|job| job.id));
        after = page.next;
    }
    assert_eq!((ids.len(), after), (250, None));

    db.tenants().create("acme").await.unwrap();
    let tenant = db.as_principal(
        db.create_token()
            .role("tenant_acme")
            .await
            .unwrap()
            .secret
            .expose(),
    );
    for name in ["q!", "qq"] {
        db.queue(name).enqueue(&1).await.unwrap();
    }
    tenant.queue("acme#q").enqueue(&1).await.unwrap();
    let names = async |db: &Concord, prefix| {
        Vec::from_iter(db.queues(prefix).await.unwrap().into_iter().map(|one| one.name))
    };
    assert_eq!(names(&db, "q").await, ["q!", "q", "qq"]);
    assert_eq!(names(&tenant, "acme#").await, ["acme#q"]);
    assert_eq!(names(&tenant, "").await, ["acme#q"]);
    let all = ["q!", "q", "qq", "acme#q"];
    assert_eq!(names(&db, "").await, all);
    for (at, last) in all.into_iter().enumerate() {
        let rest = db.queue_statuses("", Some(last.to_owned())).await.unwrap();
        assert_eq!(
            Vec::from_iter(rest.into_iter().map(|one| one.name)),
            all[at + 1..]
        );
    }
    assert_eq!(
        Puppet::start(worker(&tenant.queue::<u32>("acme#q")))
            .next()
            .await
            .0
            .value,
        1
    );
    let foreign = tenant.queue::<u32>("q").worker().run(async |_| Ok(()));
    assert_eq!(foreign.await.unwrap_err().code(), "forbidden");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn invalid_options_are_rejected() {
    let db = open().await;
    let queue = db.queue::<f64>("q");
    for (enqueue, code) in [
        (db.queue("").enqueue(&1.0), "invalid_request"),
        (queue.enqueue(&f64::NAN), "invalid_value"),
        (queue.enqueue(&1.0).id(""), "invalid_request"),
        (queue.enqueue(&1.0).id("x".repeat(256)), "invalid_request"),
        (queue.enqueue(&1.0).time_limit(Duration::ZERO), "invalid_request"),
    ] {
        assert_eq!(enqueue.await.unwrap_err().code(), code);
    }
    for (worker, code) in [
        (queue.worker().concurrency(0), "invalid_request"),
        (queue.worker().attempts(101), "invalid_request"),
        (queue.worker().backoff(HOUR, MINUTE), "invalid_request"),
        (queue.worker().time_limit(Duration::ZERO), "invalid_request"),
        (queue.worker().ttl(Duration::ZERO), "invalid_ttl"),
    ] {
        assert_eq!(
            worker.run(async |_| pending().await).await.unwrap_err().code(),
            code
        );
    }
    queue
        .enqueue(&1.0)
        .after(Duration::MAX)
        .time_limit(Duration::MAX)
        .await
        .unwrap();
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_full_store_refuses_new_jobs_and_ends_old_ones() {
    let db = open().await;
    let queue = db.queue::<u32>("q");
    for number in 0..3 {
        queue.enqueue(&number).await.unwrap();
    }
    db.put("ballast", vec![7_u8; 4 << 20])
        .compress(false)
        .await
        .unwrap();
    db.set_store_limit(Some(2 << 20)).await.unwrap();
    assert!(queue.enqueue(&3).await.unwrap_err().is_store_full());
    let retrying = worker(&queue).attempts(2).backoff(Duration::ZERO, Duration::ZERO);
    let running = retrying.run_until(until(&queue, [0, 0, 1]), async |job| {
        match job.value < job.attempt {
            true => Ok(()),
            false => Err("a reason that is too long for a full store".into()),
        }
    });
    running.await.unwrap();
    assert_eq!(
        queue.dead_jobs(None).await.unwrap().jobs[0].error,
        "a reason that is"
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn future_jobs_cause_no_requests() {
    let node = open().await;
    let (sender, mut calls) = mpsc::unbounded_channel();
    let db = crate::tests::link::remote_with(&node, move |_| {
        _ = sender.send(());
        async {}
    });
    node.queue("q").enqueue(&0).after(HOUR).await.unwrap();
    let mut puppet = Puppet::start(worker(&db.queue::<u32>("q")));
    for number in 1..=10 {
        node.queue("q").enqueue(&number).await.unwrap();
        assert_eq!(puppet.next().await.0.value, number);
    }
    until(&node.queue::<u32>("q"), [1, 0, 0]).await;
    while calls.try_recv().is_ok() {}
    let mut count = 0;
    let counting = async {
        while calls.recv().await.is_some() {
            count += 1;
        }
    };
    drop(tokio::time::timeout(Duration::from_millis(500), counting).await);
    // A busy machine can reach the next sweep.
    assert!(count <= 5, "{count} calls");
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_job_waits_without_an_attempt_or_gives_up_at_once() {
    let cluster = cluster(1).await;
    let queue = cluster.node(0).queue::<u32>("q");
    queue.enqueue(&1).id("a").await.unwrap();
    let mut puppet = Puppet::start(worker(&queue).attempts(2));
    for _ in 0..3 {
        let (job, order) = puppet.next().await;
        assert_eq!(job.attempt, 1);
        order.send(Err(Snooze::new(HOUR).into())).unwrap();
        until(&queue, [1, 0, 0]).await;
        cluster.advance(HOUR - MINUTE * 10).await.unwrap();
        let waiting = queue.get("a").await.unwrap().unwrap();
        assert_eq!(
            (waiting.state, waiting.attempts, waiting.error),
            (JobState::Waiting, 0, None)
        );
        cluster.advance(MINUTE * 10).await.unwrap();
    }
    puppet
        .next()
        .await
        .1
        .send(Err(GiveUp::new("no such address").into()))
        .unwrap();
    until(&queue, [0, 0, 1]).await;
    let dead = queue.dead_jobs(None).await.unwrap().jobs.remove(0);
    assert_eq!((dead.attempts, &*dead.error), (1, "no such address"));
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_value_that_does_not_fit_waits_for_a_newer_worker() {
    let cluster = cluster(1).await;
    let db = cluster.node(0);
    let newer = db.queue::<String>("q");
    newer.enqueue(&"text".to_owned()).await.unwrap();
    let mut failed = db.watch().prefix("@queue:q#waiting#0").await.unwrap();
    let older = Puppet::start(worker(&db.queue::<u32>("q")).backoff(HOUR, HOUR));
    failed.next().await.unwrap().unwrap();
    older.stop(db).await;
    cluster.advance(HOUR).await.unwrap();
    assert_eq!(Puppet::start(worker(&newer)).next().await.0.attempt, 2);
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn an_idle_worker_makes_a_single_node_write_at_most_one_entry_a_second() {
    let cluster = cluster(1).await;
    let db = cluster.node(0);
    let queue = db.queue::<u32>("q");
    queue.enqueue(&1).await.unwrap();
    let mut puppet = Puppet::start(queue.worker());
    drop(puppet.next().await);
    // A new leader does not rest for two seconds.
    let mut seconds = tokio::time::interval(Duration::from_secs(1));
    let mut entries = Vec::new();
    for _ in 0..=10 {
        seconds.tick().await;
        entries.push(db.status().unwrap().applied_index.get());
    }
    assert!(entries[10] - entries[3] <= 7, "{entries:?}");
    cluster.stop().await.unwrap();
}
