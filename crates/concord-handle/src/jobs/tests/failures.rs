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
        while let [waiting] = &queue.jobs(JobState::Waiting, None).await.unwrap().jobs[..]
            && !waiting.error.as_ref().unwrap().contains("loss of another voter")
        {
            looks.tick().await;
        }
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

/// The loss of its lease is a crash for a worker.
async fn crash(db: &Concord) {
    let lease = db.leases().await.unwrap().data[0].0.id;
    db.lease_revoke(lease).await.unwrap();
}

/// Returns a worker whose jobs run again at once, with as many attempts as three crashes need.
fn eager(queue: &Queue<u32>, slots: usize) -> Worker<u32> {
    let worker = worker(queue).backoff(Duration::ZERO, Duration::ZERO);
    worker.risk_quorum().attempts(3).concurrency(slots)
}

#[tokio::test]
async fn only_the_job_that_crashes_its_worker_dies() {
    let db = open().await;
    let queue = db.queue::<u32>("q");
    for number in 0..16 {
        queue.enqueue(&number).await.unwrap();
    }
    let mut puppet = Puppet::start(eager(&queue, 20));
    let mut orders = Vec::new();
    while orders.len() < 16 {
        orders.push(puppet.next().await.1);
    }
    crash(&db).await;
    // The guilty job runs in a group of up to 8, perhaps in smaller ones, and twice alone.
    let mut groups = Vec::new();
    while groups.iter().filter(|(attempt, _)| *attempt == 3).count() == 0 {
        let (suspect, order) = puppet.next().await;
        if suspect.value != 0 {
            assert_eq!(suspect.attempt, 2);
            continue;
        }
        // A new job passes the other suspects.
        queue.enqueue(&99).await.unwrap();
        let fresh = loop {
            let (job, order) = puppet.next().await;
            orders.push(order);
            if job.value == 99 {
                break job;
            }
        };
        fresh.complete(async |_| Ok(())).await.unwrap();
        groups.push((suspect.attempt, queue.status().await.unwrap().running));
        orders.push(order);
        crash(&db).await;
    }
    assert!((3..=5).contains(&groups.len()) && groups[0].1 <= 8, "{groups:?}");
    assert_eq!(groups[groups.len() - 2..], [(2, 1), (3, 1)]);
    drop(puppet.jobs);
    until(&queue, [0, 0, 1]).await;
    let dead = queue.dead_jobs(None).await.unwrap().jobs.remove(0);
    assert_eq!(dead.value.unwrap().bytes()[..], [0]);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn five_hundred_healthy_suspects_run_in_two_rounds() {
    let db = open().await;
    let queue = db.queue::<u32>("q");
    let add = db.transaction(async |tx| {
        for number in 0..500 {
            tx.enqueue(&queue, &number).await?;
        }
        Ok::<_, Error>(())
    });
    add.await.unwrap();
    let mut puppet = Puppet::start(eager(&queue, 500));
    let mut round = async |size| {
        let mut orders = Vec::new();
        while orders.len() < size {
            orders.push(puppet.next().await.1);
        }
        orders
    };
    let _lost = round(500).await;
    crash(&db).await;
    for waiting in [250, 0] {
        let _running = round(250).await;
        until(&queue, [waiting, 250, 0]).await;
    }
    until(&queue, [0, 0, 0]).await;
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_job_is_not_held_when_another_worker_starts_it() {
    let cluster = cluster(3).await;
    let cut = (cluster.leader().await.unwrap() + 1) % 3;
    let start = |number: usize| {
        let queue = cluster.node(number).queue::<u32>("q");
        Puppet::start(eager(&queue, 1).ttl(Duration::from_secs(4)))
    };
    cluster.node(cut).queue("q").enqueue(&1).await.unwrap();
    let mut first = start(cut);
    let (job, _order) = first.next().await;
    assert!(job.is_held());
    cluster.partition(&[cut]);
    let mut second = start((cut + 1) % 3);
    let (again, _order) = second.next().await;
    assert_eq!((again.attempt, job.is_held()), (2, false));
    cluster.heal();
    cluster.stop().await.unwrap();
}

/// Without a quorum, the reads of the closure and the commit fail, and write nothing.
#[tokio::test]
async fn a_completion_outlasts_an_outage() {
    let mut cluster = cluster(2).await;
    let db = cluster.node(0).clone();
    let hasty = Concord::from(
        db.node()
            .unwrap()
            .clone()
            .with_timeout(Duration::from_millis(200)),
    );
    let (queue, receipts) = (db.queue::<u32>("q"), db.table::<u64>("receipt:"));
    queue.enqueue(&1).await.unwrap();
    let mut puppet = Puppet::start(worker(&hasty.queue::<u32>("q")).attempts(1));
    let (job, _order) = puppet.next().await;
    cluster.kill(1).await.unwrap();
    let outage = async {
        for _ in 0..3 {
            assert!(hasty.get("probe").await.is_err());
        }
        cluster.restart(1).await.unwrap();
    };
    let completing = job.complete(async |tx| {
        let before = tx.get(&receipts, "r").await?.unwrap_or(0);
        Ok(tx.put(&receipts, "r", &(before + 1))?)
    });
    tokio::join!(completing, outage).0.unwrap();
    assert_eq!(receipts.get("r").await.unwrap().unwrap().value, 1);
    until(&queue, [0, 0, 0]).await;
    cluster.stop().await.unwrap();
}

/// The job blocks the only thread of its runtime for twice the TTL of its worker.
#[tokio::test]
async fn a_job_that_blocks_its_runtime_keeps_its_claim() {
    use crate::blocking::Wait as _;
    let ttl = Duration::from_secs(4);
    let directory = tempfile::tempdir().unwrap();
    let config = || {
        crate::Config::at(directory.path())
            .shared()
            .request_timeout(PATIENCE)
    };
    let owner = Concord::open(config().own_thread()).await.unwrap();
    let guest = Concord::open(config()).await.unwrap();
    let block = async |db: &Concord, name| {
        let (queue, owner) = (db.queue::<u32>(name), owner.clone());
        queue.enqueue(&1).await.unwrap();
        let (sender, mut results) = mpsc::unbounded_channel();
        let worker = tokio::spawn(queue.worker().ttl(ttl).run(async move |job| {
            let waiting = std::thread::spawn(move || {
                let mut expired = owner.watch().key("timer").wait().unwrap();
                owner.put("timer", "").ttl(ttl * 2).wait().unwrap();
                (0..2).for_each(|_| drop(expired.next().wait()));
            });
            waiting.join().unwrap();
            let is_held = job.is_held();
            Ok(sender.send((
                job.attempt,
                job.complete(async |_| Ok(())).await.is_ok() && is_held,
            ))?)
        }));
        assert_eq!(results.recv().await, Some((1, true)), "{name}");
        worker.abort();
    };
    block(&owner, "owner").await;
    block(&guest, "guest").await;
    guest.shutdown().await.unwrap();
    owner.shutdown().await.unwrap();
}
