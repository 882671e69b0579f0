//! Tests of stops, crashes and lost answers.

use super::*;
use crate::ErrorKind;

#[tokio::test]
async fn a_graceful_stop_counts_no_attempt() {
    let mut cluster = cluster(1).await;
    let queue = cluster.node(0).queue::<u32>("q");
    queue.enqueue(&1).await.unwrap();
    let mut dropped = Puppet::start(worker(&queue).attempts(1));
    let (_, mut order) = dropped.next().await;
    dropped.task.abort();
    order.closed().await;

    let mut stopped = Puppet::start(worker(&queue).attempts(1));
    let (job, _order) = stopped.next().await;
    assert_eq!(job.attempt, 1);
    cluster.node(0).shutdown().await.unwrap();
    assert_eq!(stopped.task.await.unwrap().unwrap_err().code(), "shutting_down");
    cluster.kill(0).await.unwrap();
    cluster.restart(0).await.unwrap();

    // `run_until` lets the job finish, and takes no other one.
    let queue = cluster.node(0).queue::<u32>("q");
    queue.enqueue(&2).await.unwrap();
    let (started, mut starts) = mpsc::unbounded_channel();
    let stop = async {
        let (attempt, finish): (u32, oneshot::Sender<()>) = starts.recv().await.unwrap();
        assert_eq!(attempt, 1);
        drop(finish);
    };
    let draining = worker(&queue).concurrency(1).run_until(stop, async move |job| {
        let (finish, finished) = oneshot::channel();
        started.send((job.attempt, finish))?;
        drop(finished.await);
        Ok(())
    });
    draining.await.unwrap();
    until(&queue, [1, 0, 0]).await;
    cluster.stop().await.unwrap();
}

/// The job kills each node that runs it, and an operator starts that node again.
#[tokio::test]
async fn a_job_that_kills_its_voters_dies_before_it_ends_the_quorum() {
    let mut cluster = cluster(3).await;
    let (sender, mut runs) = mpsc::unbounded_channel();
    let start = |cluster: &Cluster, number: usize| {
        let (sender, worker) = (sender.clone(), worker(&cluster.node(number).queue::<bool>("q")));
        tokio::spawn(worker.backoff(MINUTE, MINUTE).run(async move |job| {
            sender.send((number, job.value, job.attempt))?;
            if job.value { pending().await } else { Ok(()) }
        }))
    };
    drop([0, 1, 2].map(|number| start(&cluster, number)));
    cluster.node(0).queue("q").enqueue(&true).await.unwrap();
    for attempt in 1..=3 {
        let (killed, is_deadly, found) = runs.recv().await.unwrap();
        assert_eq!((is_deadly, found), (true, attempt));
        cluster.kill(killed).await.unwrap();
        let queue = cluster.node(cluster.leader().await.unwrap()).queue::<bool>("q");
        let mut looks = tokio::time::interval(Duration::from_millis(20));
        for survivor in (0..3).filter(|number| *number != killed) {
            while cluster.node(survivor).status().unwrap().failures_tolerated() > 0 {
                looks.tick().await;
            }
        }
        cluster.advance(MINUTE * 6).await.unwrap();
        let counts = if attempt < 3 { [1, 0, 0] } else { [0, 0, 1] };
        until(&queue, counts).await;
        // The job is due, but only others run.
        cluster.advance(MINUTE * 2).await.unwrap();
        queue.enqueue(&false).await.unwrap();
        assert!(!runs.recv().await.unwrap().1);
        until(&queue, counts).await;
        cluster.restart(killed).await.unwrap();
        start(&cluster, killed);
    }
    let dead = cluster.node(0).queue::<bool>("q").dead_jobs(None).await.unwrap();
    assert!(dead.jobs[0].error.starts_with("worker lost") && runs.is_empty());
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_former_attempt_cannot_complete() {
    let db = open().await;
    let (queue, receipts) = (db.queue::<u32>("q"), db.table::<u64>("receipt:"));
    queue.enqueue(&1).await.unwrap();
    let mut puppet = Puppet::start(
        worker(&queue)
            .backoff(Duration::ZERO, Duration::ZERO)
            .risk_quorum(),
    );
    let (former, mut order) = puppet.next().await;
    let lease = db.leases().await.unwrap().data[0].0.id;
    db.lease_revoke(lease).await.unwrap();
    order.closed().await;
    let (current, _order) = puppet.next().await;
    assert_eq!(current.attempt, 2);
    let complete = async |job: &Job<u32>| {
        let completed = job.complete(async |tx| Ok(tx.add(&receipts, "r", 1)?)).await;
        completed.map_err(|error| error.downcast::<Error>().unwrap().kind())
    };
    assert_eq!(complete(&former).await, Err(ErrorKind::ConditionFailed));
    assert_eq!(complete(&current).await, Ok(()));
    assert_eq!(complete(&current).await, Err(ErrorKind::ConditionFailed));
    assert_eq!(receipts.get("r").await.unwrap().unwrap().value, 1);
    db.shutdown().await.unwrap();
}

/// A stalled disk lets a write time out, and applies it later.
#[tokio::test]
async fn unknown_outcomes_of_a_claim_and_of_a_completion_are_resolved() {
    let cluster = cluster(1).await;
    let (db, short) = (cluster.node(0), Duration::from_millis(200));
    let hasty = Concord::from(db.node().unwrap().clone().with_timeout(short));
    let (queue, receipts) = (db.queue::<u32>("q"), db.table::<u64>("receipt:"));
    let stall = async || {
        // These writes time out after the one of the worker.
        for _ in 0..3 {
            assert!(hasty.put("probe", "x").await.is_err());
        }
        cluster.release_disk(0);
    };
    let mut puppet = Puppet::start(worker(&hasty.queue::<u32>("q")).concurrency(1));
    queue.enqueue(&0).await.unwrap();
    drop(puppet.next().await);
    until(&queue, [0, 0, 0]).await;
    queue.enqueue(&1).after(short).await.unwrap();
    cluster.stall_disk(0);
    stall().await;
    let (job, _order) = puppet.next().await;
    assert_eq!((job.value, job.attempt), (1, 1));

    cluster.stall_disk(0);
    let completing = job.complete(async |tx| Ok(tx.add(&receipts, "r", 1).map(|()| 7)?));
    assert_eq!(tokio::join!(completing, stall()).0.unwrap(), 7);
    assert_eq!(receipts.get("r").await.unwrap().unwrap().value, 1);
    until(&queue, [0, 0, 0]).await;
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_rollback_brings_a_finished_job_back() {
    let cluster = cluster(1).await;
    let db = cluster.node(0);
    let queue = db.queue::<u32>("q");
    queue.enqueue(&1).await.unwrap();
    let mut puppet = Puppet::start(worker(&queue));
    let (running, revision) = (puppet.next().await, db.revision());
    drop(running);
    until(&queue, [0, 0, 0]).await;
    db.rollback("@queue:q#", revision).await.unwrap();
    cluster.advance(Duration::from_secs(30)).await.unwrap();
    assert_eq!(puppet.next().await.0.value, 1);
    cluster.stop().await.unwrap();
}
