//! Tests of the lookup, the cancellation and the replacement of a job, and of the pause of a queue.

use concord_core::wire::{Input, Wire as _};

use super::*;
use crate::ErrorKind;

async fn state_of(queue: &Queue<u32>, id: &str) -> Option<(JobState, u32)> {
    let job = queue.get(id).await.unwrap()?;
    Some((job.state, job.attempts))
}

#[tokio::test]
async fn a_job_is_found_and_cancelled_in_every_state() {
    let node = open().await;
    for db in [node.clone(), remote(&node)] {
        let (queue, later) = (db.queue::<u32>("q"), db.now() + HOUR);
        let mut puppet = Puppet::start(worker(&queue).backoff(HOUR * 8, HOUR * 8));
        queue.enqueue(&1).id("later").at(later).await.unwrap();
        for (id, error) in [
            ("failed", JobError::from("busy")),
            ("dead", GiveUp::new("no address").into()),
        ] {
            queue.enqueue(&2).id(id).await.unwrap();
            let (_, order) = puppet.next().await;
            assert_eq!(state_of(&queue, id).await, Some((JobState::Running, 1)));
            order.send(Err(error)).unwrap();
        }
        until(&queue, [2, 0, 1]).await;
        let [waits, failed, dead] = ["later", "failed", "dead"].map(|id| queue.get(id));
        let (waits, failed) = (waits.await.unwrap().unwrap(), failed.await.unwrap().unwrap());
        assert_eq!((waits.due, waits.attempts, waits.error), (later, 0, None));
        assert!(
            failed.due > later && failed.error.as_deref() == Some("busy"),
            "{failed:?}"
        );
        assert_eq!(dead.await.unwrap().unwrap().error.as_deref(), Some("no address"));

        for (id, state) in [
            ("later", JobState::Waiting),
            ("failed", JobState::Waiting),
            ("dead", JobState::Dead),
        ] {
            assert_eq!(queue.cancel(id).await.unwrap(), state);
            assert_eq!(state_of(&queue, id).await, None);
        }
        for (queue, id) in [
            (&queue, "later"),
            (&queue, &"x".repeat(2_000)),
            (&db.queue("misspelled"), "a"),
        ] {
            assert_eq!(queue.cancel(id).await.unwrap_err().code(), "not_found");
        }
        until(&queue, [0, 0, 0]).await;
        puppet.stop(&db).await;
    }
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_running_job_learns_of_its_cancellation_and_cannot_complete() {
    let cluster = cluster(1).await;
    let db = cluster.node(0);
    let (queue, receipts) = (db.queue::<u32>("q"), db.table::<u64>("receipt:"));
    queue.enqueue(&1).id("a").await.unwrap();
    let mut puppet = Puppet::start(worker(&queue).concurrency(1));
    let (job, mut order) = puppet.next().await;
    assert!(job.is_held());
    assert_eq!(queue.cancel("a").await.unwrap(), JobState::Running);
    job.cancelled().await;
    assert!(!job.is_held());
    let refused = job
        .complete(async |tx| Ok(tx.add(&receipts, "r", 1)?))
        .await
        .unwrap_err();
    assert_eq!(
        refused.downcast::<Error>().unwrap().kind(),
        ErrorKind::ConditionFailed
    );

    // The closure ignores it, and is dropped. That ends no new job with its id.
    queue.enqueue(&2).id("a").await.unwrap();
    cluster.advance(Duration::from_secs(6)).await.unwrap();
    order.closed().await;
    let (next, order) = puppet.next().await;
    assert_eq!((next.value, next.attempt), (2, 1));
    drop(order);
    until(&queue, [0, 0, 0]).await;
    puppet.stop(db).await;
    assert_eq!(db.scan().count().await.unwrap().count, 0);
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_worker_that_drains_still_tells_a_job_of_its_cancellation() {
    let db = open().await;
    let queue = db.queue::<u32>("q");
    queue.enqueue(&1).id("a").await.unwrap();
    let (stop, stopped) = oneshot::channel();
    let draining = worker(&queue).run_until(async { stopped.await.unwrap() }, async |job| {
        job.cancelled().await;
        Ok(())
    });
    let cancel = async {
        until(&queue, [0, 1, 0]).await;
        stop.send(()).unwrap();
        queue.cancel("a").await.unwrap();
    };
    tokio::join!(draining, cancel).0.unwrap();
    assert_eq!(db.scan().count().await.unwrap().count, 0);
    db.shutdown().await.unwrap();
}

/// The cancellation and then the completion wait for a stalled disk, and the answer to the completion is lost.
#[tokio::test]
async fn a_completion_with_an_unknown_outcome_is_no_success_if_the_job_was_cancelled() {
    let cluster = cluster(1).await;
    let db = cluster.node(0);
    let hasty = Concord::from(
        db.node()
            .unwrap()
            .clone()
            .with_timeout(Duration::from_millis(200)),
    );
    let (queue, receipts) = (db.queue::<u32>("q"), db.table::<u64>("receipt:"));
    queue.enqueue(&1).id("a").await.unwrap();
    let mut puppet = Puppet::start(worker(&hasty.queue::<u32>("q")));
    let (job, _order) = puppet.next().await;
    cluster.stall_disk(0);
    assert!(
        hasty
            .queue::<u32>("q")
            .cancel("a")
            .await
            .unwrap_err()
            .may_have_written()
    );
    let release = async {
        for _ in 0..3 {
            assert!(hasty.put("probe", "x").await.is_err());
        }
        cluster.release_disk(0);
    };
    let completing = job.complete(async |tx| Ok(tx.add(&receipts, "r", 1)?));
    let refused = tokio::join!(completing, release).0.unwrap_err();
    assert_eq!(
        refused.downcast::<Error>().unwrap().kind(),
        ErrorKind::ConditionFailed
    );
    assert!(receipts.get("r").await.unwrap().is_none());
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_transaction_cancels_only_with_its_commit_and_follows_a_job_that_moves() {
    let db = open().await;
    let queue = db.queue::<u32>("q");
    queue.enqueue(&1).id("a").after(HOUR).await.unwrap();
    let refused = db.transaction(async |tx| {
        tx.cancel(&queue, "a").await?;
        Err::<(), _>(Error::invalid_request("no"))
    });
    assert!(refused.await.is_err() && state_of(&queue, "a").await.is_some());

    let runs = std::sync::atomic::AtomicU32::new(0);
    let cancel = db.transaction(async |tx| {
        tx.enqueue(&queue, &2).id("own").await?;
        if runs.fetch_add(1, std::sync::atomic::Ordering::Relaxed) == 0 {
            queue.enqueue(&3).id("a").after(HOUR * 2).replace().await?;
        }
        // The closure cannot hide the conflict.
        drop(tx.cancel(&queue, "a").await);
        assert_eq!(tx.cancel(&queue, "absent").await.unwrap_err().code(), "not_found");
        tx.cancel(&queue, "own").await
    });
    assert_eq!((cancel.await.unwrap(), runs.into_inner()), (JobState::Waiting, 2));
    assert_eq!(db.scan().count().await.unwrap().count, 0);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_transaction_replaces_and_cancels_its_own_jobs() {
    let db = open().await;
    let (queue, other) = (db.queue::<u32>("q"), db.queue::<u32>("other"));
    queue.enqueue(&0).id("a").await.unwrap();
    let changed = db.transaction(async |tx| {
        for hours in 1..=3 {
            for (queue, id) in [(&queue, "a"), (&queue, "b"), (&other, "a")] {
                tx.enqueue(queue, &hours)
                    .id(id)
                    .after(HOUR * hours)
                    .replace()
                    .await?;
            }
        }
        tx.cancel(&queue, "b").await?;
        let unnamed = tx.enqueue(&queue, &4).await?;
        tx.cancel(&queue, &unnamed.id).await?;
        tx.cancel_if_exists(&queue, "b").await
    });
    assert_eq!(changed.await.unwrap(), None);
    for queue in [&queue, &other] {
        let job = queue.get("a").await.unwrap().unwrap();
        assert_eq!(queue.value_of(&job).unwrap(), Some(3));
    }
    assert_eq!(db.scan().count().await.unwrap().count, 4);
    db.shutdown().await.unwrap();
}

/// I5. The job ends after the first read of the transaction, which then writes nothing or fails.
#[tokio::test]
async fn a_transaction_runs_again_if_its_job_has_ended_meanwhile() {
    let node = open().await;
    for db in [node.clone(), remote(&node)] {
        let (queue, rows) = (db.queue::<u32>("q"), db.table::<u32>("row:"));
        for case in ["cancel and enqueue", "debounce", "only cancel"] {
            queue.enqueue(&1).id("a").await.unwrap();
            let runs = std::sync::atomic::AtomicU32::new(0);
            let changed = db.transaction(async |tx| {
                tx.get(&rows, "first").await?;
                if runs.fetch_add(1, std::sync::atomic::Ordering::Relaxed) == 0 {
                    queue.cancel("a").await?;
                }
                let enqueue = || tx.enqueue(&queue, &2).id("a");
                match case {
                    "cancel and enqueue" => {
                        tx.cancel_if_exists(&queue, "a").await?;
                    }
                    "debounce" if !enqueue().await?.is_new => {
                        tx.cancel(&queue, "a").await?;
                    }
                    "only cancel" => assert!(tx.cancel(&queue, "a").await.is_err()),
                    _ => return Ok(true),
                }
                Ok::<_, Error>(enqueue().await?.is_new)
            });
            assert_eq!((changed.await.unwrap(), runs.into_inner()), (true, 2), "{case}");
            let job = queue.get("a").await.unwrap().unwrap();
            assert_eq!(queue.value_of(&job).unwrap(), Some(2), "{case}");
            queue.cancel("a").await.unwrap();
        }
        // A value without a state is no reason to run again.
        db.put("@queue:q#job#orphan", 1).await.unwrap();
        assert_eq!(queue.cancel("orphan").await.unwrap_err().code(), "not_found");
    }
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_replacement_postpones_a_waiting_job_and_cancels_a_running_one() {
    let cluster = cluster(1).await;
    let queue = cluster.node(0).queue::<u32>("q");
    let mut puppet = Puppet::start(worker(&queue));
    let debounce = async |value| {
        let job = queue.enqueue(&value).id("a").after(HOUR).replace().await.unwrap();
        (job.is_new, job.is_replaced)
    };
    for (value, answer) in [(1, (true, false)), (2, (false, true)), (3, (false, true))] {
        assert_eq!(debounce(value).await, answer);
        cluster.advance(HOUR / 2).await.unwrap();
    }
    until(&queue, [1, 0, 0]).await;
    cluster.advance(HOUR / 2).await.unwrap();
    let (job, order) = puppet.next().await;
    assert_eq!((job.value, debounce(4).await), (3, (false, true)));
    job.cancelled().await;
    drop(order);
    cluster.advance(HOUR).await.unwrap();
    assert_eq!(puppet.next().await.0.value, 4);
    until(&queue, [0, 0, 0]).await;
    assert_eq!(
        queue.enqueue(&5).replace().await.unwrap_err().code(),
        "invalid_request"
    );
    cluster.stop().await.unwrap();
}

/// I31. The test writes the keys of the first worker, so that its attempt lasts as long as the test wants.
#[tokio::test]
async fn a_replacement_starts_when_the_cancelled_attempt_has_ended_or_its_worker_is_gone() {
    let node = open().await;
    for (db, end) in [
        (node.clone(), "@queue:q#stopped#"),
        (remote(&node), "@queue:q#worker#000000000000000f"),
    ] {
        let queue = db.queue::<u32>("q");
        db.put("@queue:q#worker#000000000000000f", "").await.unwrap();
        db.put("@queue:q#job#a#b", 1).await.unwrap();
        db.put("@queue:q#running#000000000000000f#a#b", "").await.unwrap();
        let mut puppet = Puppet::start(worker(&queue).concurrency(1));
        assert!(queue.enqueue(&2).id("a#b").replace().await.unwrap().is_replaced);
        for later in 3..6 {
            queue.enqueue(&later).await.unwrap();
            assert_eq!(puppet.next().await.0.value, later);
        }
        until(&queue, [1, 0, 0]).await;
        db.txn().then(crate::txn::prefix(end).delete()).await.unwrap();
        assert_eq!(puppet.next().await.0.value, 2);
        until(&queue, [0, 0, 0]).await;
        puppet.stop(&db).await;
    }
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_new_job_replaces_a_dead_one() {
    let node = open().await;
    for db in [node.clone(), remote(&node)] {
        let queue = db.queue::<u32>("q");
        let mut puppet = Puppet::start(worker(&queue));
        queue.enqueue(&0).id("a").await.unwrap();
        for value in 1..=3 {
            let (job, order) = puppet.next().await;
            assert_eq!((job.value, job.attempt), (value - 1, 1));
            order.send(Err(GiveUp::new("no").into())).unwrap();
            until(&queue, [0, 0, 1]).await;
            let added = match value {
                1 => queue.enqueue(&value).id("a").await,
                2 => queue.enqueue(&value).id("a").replace().await,
                _ => {
                    db.transaction(async |tx| tx.enqueue(&queue, &value).id("a").await)
                        .await
                }
            };
            let added = added.unwrap();
            assert_eq!((added.is_new, added.is_replaced), (false, true));
        }
        assert_eq!(puppet.next().await.0.value, 3);
        until(&queue, [0, 0, 0]).await;
        puppet.stop(&db).await;
    }
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_lookup_and_a_cancellation_scan_no_keys() {
    let node = open().await;
    let queue = node.queue::<u32>("q");
    let fill = node.transaction(async |tx| {
        // The most that a transaction takes.
        for _ in 0..5_000 {
            tx.enqueue(&queue, &0).after(HOUR).await?;
        }
        Ok::<_, Error>(())
    });
    fill.await.unwrap();
    queue.enqueue(&1).id("a").after(HOUR * 2).await.unwrap();
    let (sender, mut calls) = mpsc::unbounded_channel();
    let db = crate::tests::link::remote_with(&node, move |attempt| {
        _ = sender.send(u64::read(&mut Input::new(&attempt.call, 0)).unwrap());
        async {}
    });
    assert!(db.queue::<u32>("q").get("a").await.unwrap().is_some());
    db.queue::<u32>("q").cancel("a").await.unwrap();
    let calls = Vec::from_iter(std::iter::from_fn(|| calls.try_recv().ok()));
    // The number of a scan is 100.
    assert!(calls.len() <= 7 && !calls.contains(&100), "{calls:?}");
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_paused_queue_starts_no_job_and_shows_its_age() {
    let cluster = cluster(1).await;
    let queue = cluster.node(0).queue::<u32>("q");
    assert_eq!(queue.pause().await.unwrap_err().code(), "not_found");
    queue.enqueue(&0).await.unwrap();
    let mut puppet = Puppet::start(worker(&queue));
    let running = puppet.next().await;
    assert!(queue.pause().await.unwrap() && !queue.pause().await.unwrap());
    queue.enqueue(&1).await.unwrap();
    queue.enqueue(&2).after(HOUR / 2).await.unwrap();
    queue.enqueue(&3).after(HOUR * 2).await.unwrap();
    drop(running);
    cluster.advance(HOUR).await.unwrap();
    until(&queue, [3, 0, 0]).await;
    let status = queue.status().await.unwrap();
    assert_eq!(
        (status.due, status.delayed, status.workers, status.is_paused),
        (2, 1, 1, true)
    );
    assert!(
        status.oldest_due >= HOUR && status.oldest_due < HOUR * 2,
        "{status:?}"
    );
    let listed = queue.jobs(JobState::Waiting, None).await.unwrap().jobs;
    assert!(listed.len() == 3 && listed.is_sorted_by_key(|job| job.due));

    assert!(queue.resume().await.unwrap() && !queue.resume().await.unwrap());
    assert_eq!(puppet.next().await.0.value + puppet.next().await.0.value, 3);
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_full_store_cancels_completes_and_retries() {
    let db = open().await;
    let queue = db.queue::<u32>("q");
    for (id, limit) in [
        ("short", None),
        ("limited", Some(HOUR)),
        ("running", None),
        ("waiting", None),
    ] {
        let job = queue.enqueue(&0).id(id);
        limit.into_iter().fold(job, Enqueue::time_limit).await.unwrap();
    }
    db.put("ballast", vec![7_u8; 4 << 20])
        .compress(false)
        .await
        .unwrap();
    db.set_store_limit(Some(2 << 20)).await.unwrap();
    assert_eq!(queue.cancel("waiting").await.unwrap(), JobState::Waiting);
    let mut puppet = Puppet::start(worker(&queue).attempts(1));
    let mut kept = Vec::new();
    for _ in 0..3 {
        match puppet.next().await {
            (job, order) if job.id == "running" => kept.push(order),
            (_, order) => order.send(Err("x".into())).unwrap(),
        }
    }
    until(&queue, [0, 1, 2]).await;
    assert_eq!(queue.cancel("running").await.unwrap(), JobState::Running);
    for id in ["short", "limited"] {
        queue.retry_dead(id).await.unwrap();
        puppet
            .next()
            .await
            .1
            .send(Err(Snooze::new(Duration::ZERO).into()))
            .unwrap();
        let (job, _order) = puppet.next().await;
        assert_eq!((job.id.as_str(), job.attempt), (id, 1));
        job.complete(async |_| Ok(())).await.unwrap();
    }
    until(&queue, [0, 0, 0]).await;
    db.shutdown().await.unwrap();
}
