//! Tests of wrong wall clocks. The simulator has those in which the clocks of nodes differ.

use super::*;

const YEAR_MS: i64 = 365 * 86_400_000;

fn step(db: &Concord, by_ms: i64) {
    db.node()
        .unwrap()
        .test_clock()
        .get()
        .unwrap()
        .0
        .step_wall_clock(by_ms);
}

/// The machine of the remote handle has the right time, which is a year after that of the leader.
#[tokio::test]
async fn a_remote_handle_follows_the_clock_of_the_leader() {
    let cluster = cluster(1).await;
    let node = cluster.node(0);
    step(node, -YEAR_MS);
    let db = remote(node);
    let queue = db.queue::<u32>("q");
    let mut puppet = Puppet::start(worker(&queue).concurrency(1));
    queue.enqueue(&1).id("month").after(HOUR * 24 * 30).await.unwrap();
    queue.enqueue(&2).at(node.now() + HOUR).await.unwrap();
    let next = queue
        .ensure_schedule("s", Schedule::every(HOUR * 24 * 36_500).unwrap(), &3)
        .await;
    assert!(next.unwrap() > node.now() && db.now() < node.now() + MINUTE);
    queue.enqueue(&4).after(Duration::from_millis(50)).await.unwrap();
    assert_eq!(puppet.next().await.0.value, 4);
    until(&queue, [2, 0, 0]).await;

    // The operator corrects the clock. Nothing is written, and the worker notices it.
    step(node, YEAR_MS);
    for value in [2, 1] {
        assert_eq!(puppet.next().await.0.value, value);
    }
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_job_without_a_delay_and_a_time_limit_depend_on_no_wall_clock() {
    let cluster = cluster(1).await;
    let db = cluster.node(0);
    let queue = db.queue::<u32>("q");
    step(db, YEAR_MS);
    queue.enqueue(&1).time_limit(HOUR).await.unwrap();
    step(db, -YEAR_MS);
    queue.enqueue(&2).after(HOUR * 2).await.unwrap();
    let mut puppet = Puppet::start(worker(&queue));
    let (job, _order) = puppet.next().await;
    assert_eq!(job.value, 1);

    step(db, 3 * 3_600_000);
    assert_eq!(puppet.next().await.0.value, 2);
    assert!(job.is_held());
    job.complete(async |_| Ok(())).await.unwrap();
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_schedule_recovers_from_a_clock_that_was_a_year_ahead() {
    let cluster = cluster(1).await;
    let db = cluster.node(0);
    let (queue, every) = (
        db.queue::<u32>("q"),
        Schedule::every(Duration::from_millis(200)).unwrap(),
    );
    let (mut puppet, soon) = (Puppet::start(worker(&queue)), db.now() + HOUR);
    queue.ensure_schedule("s", every, &1).await.unwrap();
    step(db, YEAR_MS);
    while puppet.next().await.0.due < soon {}
    step(db, -YEAR_MS);
    let began = tokio::time::Instant::now();
    while puppet.next().await.0.due > soon {}
    // Sooner than the next sweep.
    assert!(began.elapsed() < Duration::from_secs(20));

    // A worker of release 0.6 with a wrong clock has made a tick.
    puppet.stop(db).await;
    queue.delete_schedule("s").await.unwrap();
    let mut puppet = Puppet::start(worker(&queue));
    queue.enqueue(&0).await.unwrap();
    while puppet.next().await.0.value != 0 {}
    let ahead = db.read_clock().await.unwrap().get() + YEAR_MS.unsigned_abs();
    let row =
        serde_json::json!({"format": 1, "rule": {"every_ms": 200}, "next": ahead, "last": ahead, "job": 3});
    db.put_doc("@queue:q#schedule#old", &row).await.unwrap();
    let began = tokio::time::Instant::now();
    while puppet.next().await.0.value != 3 {}
    assert!(began.elapsed() < Duration::from_secs(20));

    // Without a worker, the next start of the program corrects it.
    puppet.stop(db).await;
    let daily = || queue.ensure_schedule("daily", Schedule::cron("30 2 * * *", "UTC").unwrap(), &2);
    step(db, YEAR_MS);
    assert!(daily().await.unwrap() > soon + HOUR * 48);
    step(db, -YEAR_MS);
    assert!(daily().await.unwrap() < soon + HOUR * 24);
    cluster.stop().await.unwrap();
}
