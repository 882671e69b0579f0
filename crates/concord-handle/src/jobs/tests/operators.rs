//! Tests of what operators do with all jobs of a queue.

use std::time::SystemTime;

use concord_core::WriteId;
use concord_core::value::Value;

use super::*;
use crate::concord::write_id::with_write_id;

#[tokio::test]
async fn waiting_jobs_are_listed_by_their_due_times() {
    let db = open().await;
    let queue = db.queue::<u32>("q");
    let add = db.transaction(async |tx| {
        for number in 0..120 {
            tx.enqueue(&queue, &number).await?;
            tx.enqueue(&queue, &number).after(HOUR).await?;
        }
        tx.enqueue(&queue, &0)
            .id("overdue")
            .at(SystemTime::UNIX_EPOCH + HOUR)
            .await
    });
    add.await.unwrap();
    let (mut jobs, mut after) = (Vec::new(), None);
    for expected in [100, 100, 41] {
        let page = queue.jobs(JobState::Waiting, after.as_deref()).await.unwrap();
        assert_eq!(
            (page.jobs.len(), page.next.is_some()),
            (expected, expected == 100)
        );
        jobs.extend(page.jobs);
        after = page.next;
    }
    assert_eq!(jobs[0].id, "overdue");
    assert!(jobs.is_sorted_by_key(|job| job.due));
    assert_eq!(BTreeSet::from_iter(jobs.iter().map(|job| &job.id)).len(), 241);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn clearing_deletes_waiting_and_dead_jobs_and_leaves_the_rest() {
    let node = open().await;
    for db in [node.clone(), remote(&node)] {
        let (queue, other) = (db.queue::<u32>("q"), db.queue::<u32>("q2"));
        let mut puppet = Puppet::start(worker(&queue).concurrency(1));
        queue.enqueue(&0).await.unwrap();
        puppet.next().await.1.send(Err(GiveUp::new("no").into())).unwrap();
        queue.enqueue(&1).await.unwrap();
        let running = puppet.next().await;
        let add = db.transaction(async |tx| {
            for number in 0..300 {
                tx.enqueue(&queue, &number).after(HOUR * (number % 2)).await?;
            }
            tx.enqueue(&other, &0).await
        });
        add.await.unwrap();
        let refused = queue.clear(&[JobState::Dead, JobState::Running]).await;
        assert_eq!(refused.unwrap_err().code(), "invalid_request");
        until(&queue, [300, 1, 1]).await;
        assert_eq!(queue.clear(&[JobState::Waiting]).await.unwrap(), 300);
        until(&queue, [0, 1, 1]).await;
        assert_eq!(
            queue.clear(&[JobState::Waiting, JobState::Dead]).await.unwrap(),
            1
        );
        running.0.complete(async |_| Ok(())).await.unwrap();
        assert_eq!(other.clear(&[JobState::Waiting]).await.unwrap(), 1);
        puppet.stop(&db).await;
        assert_eq!(db.scan().count().await.unwrap().count, 0);
    }
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_retry_of_an_interrupted_clear_keeps_the_jobs_that_were_added_since() {
    let db = open().await;
    let queue = db.queue::<u32>("q");
    let add = db.transaction(async |tx| {
        for number in 1..1_000 {
            tx.enqueue(&queue, &number).await?;
        }
        tx.enqueue(&queue, &0).await
    });
    add.await.unwrap();
    let id = Some(WriteId {
        position: db.write_position().await.unwrap().unwrap(),
        random: [7; 16],
    });
    let mut deletions = db.watch().prefix("@queue:q#job#").await.unwrap();
    tokio::select! {
        // The first attempt is dropped at its first deletion, as after a timeout of its client.
        biased;
        _ = deletions.next() => {}
        _ = with_write_id(id, queue.clear(&[JobState::Waiting])) => {}
    }
    queue.enqueue(&0).id("new").await.unwrap();
    let deleted = with_write_id(id, queue.clear(&[JobState::Waiting])).await;
    assert_eq!(deleted.unwrap(), 1_000);
    assert_eq!(queue.status().await.unwrap().waiting, 1);
    assert!(queue.get("new").await.unwrap().is_some());
    drop(deletions);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_binary_job_of_another_language_fits_a_queue_of_bytes() {
    let db = open().await;
    let queue = db.queue::<Vec<u8>>("q");
    queue.enqueue(&vec![1]).id("a").await.unwrap();
    db.put("@queue:q#job#a", Value::binary(vec![0, 255]))
        .await
        .unwrap();
    let job = queue.get("a").await.unwrap().unwrap();
    assert_eq!(
        db.queue::<(u8, u8)>("q").value_of(&job).unwrap_err().code(),
        "invalid_value"
    );
    assert_eq!(Puppet::start(worker(&queue)).next().await.0.value, [0, 255]);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_list_of_queues_counts_only_the_keys_that_the_caller_may_read() {
    let db = open().await;
    for name in ["hidden", "partly", "whole"] {
        let queue = db.queue::<u32>(name);
        queue.enqueue(&1).id("other").await.unwrap();
        queue.enqueue(&2).id("own").after(HOUR).await.unwrap();
        let hourly = Schedule::every(HOUR).unwrap();
        queue.ensure_schedule("s", hourly, &3).await.unwrap();
    }
    db.put("@queue:stray", "v").await.unwrap();
    let limited = crate::tests::scans::reader(&db, &["@queue:whole#*", "@queue:partly#*#own"]).await;
    for db in [remote(&limited), limited] {
        let listed = db.queues("").await.unwrap();
        let numbers = listed
            .iter()
            .map(|one| (one.name.as_str(), one.due, one.delayed, one.schedules));
        assert_eq!(Vec::from_iter(numbers), [("partly", 0, 1, 0), ("whole", 1, 1, 1)]);
        assert_eq!(db.queue::<u32>("partly").status().await.unwrap(), listed[0]);
        assert_eq!(db.queue::<u32>("hidden").status().await.unwrap().waiting, 0);
    }
    assert_eq!(db.queues("").await.unwrap().len(), 3);
    db.shutdown().await.unwrap();
}
