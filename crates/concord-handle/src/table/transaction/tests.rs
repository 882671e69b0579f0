//! Tests of transactions on an embedded node. The simulator and the API suite also use remote handles.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use futures::future::try_join_all;
use serde_json::json;

use super::*;
use crate::limits::TRANSACTION_PARTS_MAX;
use crate::{Config, KeyedTable};

const HOUR: Duration = Duration::from_secs(3_600);

type Numbers = KeyedTable<u64, i64>;

/// Opens a table with the rows 2, 4 and 10, each with the value 1.
async fn open() -> (Concord, Numbers) {
    let db = Concord::open(Config::temporary().request_timeout(Duration::from_secs(60)))
        .await
        .unwrap();
    let numbers: Numbers = db.table("n:").keyed();
    db.put_many([2, 4, 10].map(|id| (numbers.key(id), 1)))
        .await
        .unwrap();
    (db, numbers)
}

async fn stored(numbers: &Numbers) -> Vec<(u64, i64)> {
    numbers
        .list()
        .await
        .unwrap()
        .iter()
        .map(|row| (row.id, row.value))
        .collect()
}

#[tokio::test]
async fn reads_see_the_own_writes_which_commit_at_one_revision() {
    let (db, numbers) = open().await;
    let before = db.revision();
    let seen = db.transaction(async |tx| {
        tx.delete(&numbers, 2)?;
        assert_eq!(tx.list(&numbers).limit(1).await?, [(4, 1)]);
        tx.insert(&numbers, 3, &3)?;
        tx.put(&numbers, 10, &10)?;
        assert_eq!(
            tokio::try_join!(tx.get(&numbers, 2), tx.get(&numbers, 3))?,
            (None, Some(3))
        );
        assert_eq!(tx.list(&numbers).limit(1).await?, [(3, 3)]);
        assert_eq!(tx.list(&numbers).descending().limit(2).await?, [(10, 10), (4, 1)]);
        assert_eq!(tx.list(&numbers).range(4..10).await?, [(4, 1)]);
        tx.list(&numbers).await
    });
    assert_eq!(seen.await.unwrap(), [(3, 3), (4, 1), (10, 10)]);
    assert_eq!(stored(&numbers).await, [(3, 3), (4, 1), (10, 10)]);
    assert_eq!(db.revision(), before.next());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn reads_show_one_revision_and_start_again_if_it_is_compacted() {
    let (db, numbers) = open().await;
    for (compacts, expected) in [(false, 1), (true, 3)] {
        let attempts = AtomicU32::new(0);
        let seen = db.transaction(async |tx| {
            tx.get(&numbers, 2).await?;
            if attempts.fetch_add(1, Ordering::Relaxed) == 0 {
                numbers.update(4, |number| *number += 1).await?;
                if compacts {
                    db.compact(db.revision()).await?;
                }
            }
            let one = tx.get(&numbers, 4).await.unwrap_or(None);
            Ok::<_, Error>((one, tx.list(&numbers).range(4..=4).await.unwrap_or_default()))
        });
        assert_eq!(seen.await.unwrap(), (Some(expected), vec![(4, expected)]));
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn exactly_the_changes_of_what_was_read_are_conflicts() {
    let (db, numbers) = open().await;
    let cases = [
        ("get", &[2, 3][..]),
        ("list", &[1, 2, 3, 4, 5, 10, 11]),
        ("first", &[1, 2, 3, 4]),
        ("last", &[10, 11]),
    ];
    for (read, conflicting) in cases {
        let puts = [1, 2, 3, 4, 5, 10, 11].map(|id| (id, false));
        for (id, deletes) in puts.into_iter().chain([(2, true), (10, true)]) {
            let (attempts, before) = (AtomicU32::new(0), db.revision());
            let done = db.transaction(async |tx| {
                match read {
                    "get" => drop((tx.get(&numbers, 2).await, tx.get(&numbers, 3).await)),
                    "list" => drop(tx.list(&numbers).await?),
                    "first" => drop(tx.list(&numbers).limit(2).await?),
                    _ => drop(tx.list(&numbers).descending().limit(1).await?),
                }
                match attempts.fetch_add(1, Ordering::Relaxed) {
                    0 if deletes => drop(numbers.delete(id).await?),
                    0 => drop(numbers.put(id, &7).await?),
                    _ => {}
                }
                tx.put(&db.table("other:"), "result", &1)
            });
            done.await.unwrap();
            assert_eq!(
                attempts.into_inner() == 2,
                conflicting.contains(&id),
                "{read} {id} {deletes}"
            );
            db.rollback("n:", before).await.unwrap();
        }
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_closure_that_fails_panics_or_is_cancelled_writes_nothing() {
    let (db, numbers) = open().await;
    let before = db.revision();
    let run = |end: &'static str| {
        let (db, numbers) = (db.clone(), Arc::new(numbers.clone()));
        async move {
            db.transaction(async |tx| {
                tx.put(&numbers, 1, &1)?;
                match end {
                    "fails" => Err::<(), Box<dyn std::error::Error + Send + Sync>>("too low".into()),
                    "panics" => panic!("on purpose"),
                    _ => std::future::pending().await,
                }
            })
            .await
        }
    };
    assert_eq!(run("fails").await.unwrap_err().to_string(), "too low");
    assert!(tokio::spawn(run("panics")).await.unwrap_err().is_panic());
    assert!(futures::FutureExt::now_or_never(run("waits")).is_none());
    assert_eq!(db.put("later", 1).await.unwrap().revision, before.next());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_existing_id_a_limit_and_endless_conflicts_are_named_and_write_nothing() {
    let (db, numbers) = open().await;
    for read in [2, 4] {
        let insert = db.transaction(async |tx| {
            tx.get(&numbers, read).await?;
            tx.insert(&numbers, 1, &1)?;
            tx.insert(&numbers, 2, &7)
        });
        let error = insert.await.unwrap_err();
        assert!(
            error.code() == "condition_failed" && error.message().contains(&numbers.key(2)),
            "{error}"
        );
    }
    let limit = TRANSACTION_PARTS_MAX as u64;
    for count in [limit, limit + 1] {
        let large = db.transaction(async |tx| {
            if count == limit {
                tx.get(&numbers, 2).await?;
            }
            (0..count).for_each(|id| drop(tx.delete(&numbers, id)));
            Ok::<_, Error>(())
        });
        let error = large.await.unwrap_err();
        assert_eq!(
            (error.code(), error.number("limit")),
            ("batch_too_large", Some(limit))
        );
    }
    let mut attempts = Attempts::new(&db, Duration::from_millis(20), None);
    let error = loop {
        if let Err(error) = attempts.wait_after_conflict(attempts.begin()).await {
            break error;
        }
    };
    assert!(error.code() == "timeout" && error.number("attempts").is_some());
    assert_eq!(stored(&numbers).await, [(2, 1), (4, 1), (10, 1)]);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_put_keeps_deadline_lease_and_unknown_fields_and_a_replacement_does_not() {
    #[derive(Serialize, serde::Deserialize)]
    struct Old {
        n: u32,
    }
    let (db, _) = open().await;
    let (old, new) = (db.table::<Old>("a:"), db.table::<serde_json::Value>("a:"));
    let (lease, row) = (
        db.lease_grant(HOUR).await.unwrap().id,
        json!({"n": 0, "frozen": true}),
    );
    db.put_many((1..=5).map(|id| (new.key(id), row.clone())))
        .ttl(HOUR)
        .await
        .unwrap();
    new.put(6, &row).lease(lease).await.unwrap();
    let deadline = new.get(1).await.unwrap().unwrap().expires_at;
    let done = db.transaction(async |tx| {
        tx.put(&old, 1, &Old { n: 1 })?;
        for (id, _) in tx.list(&old).await? {
            tx.put(&old, id, &Old { n: 1 })?;
        }
        tx.replace(&old, 3, &Old { n: 1 })?;
        tx.delete(&old, 4)?;
        tx.insert(&old, 4, &Old { n: 1 })?;
        tx.attach(&old, 4, lease)?;
        tx.persist(&old, 5)
    });
    done.await.unwrap();
    let rows = new.list().await.unwrap();
    assert!(rows.iter().all(|row| row["n"] == 1));
    let found: Vec<_> = rows
        .iter()
        .map(|row| (row["frozen"] == true, row.expires_at, row.lease))
        .collect();
    let lease = Some(lease);
    assert_eq!(
        found[..3],
        [
            (false, deadline, None),
            (true, deadline, None),
            (false, None, None)
        ]
    );
    assert_eq!(
        found[3..],
        [(false, None, lease), (true, None, None), (true, None, lease)]
    );
    db.transaction(async |tx| tx.touch(&old, 3, HOUR * 2))
        .await
        .unwrap();
    assert!(new.get(3).await.unwrap().unwrap().expires_at > deadline);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_leader_that_is_deposed_during_its_closure_writes_nothing() {
    let (db, numbers) = open().await;
    let leader = db.election("e").ttl(HOUR).campaign("me").await.unwrap();
    leader
        .transaction(async |tx| tx.put(&numbers, 2, &2))
        .await
        .unwrap();
    let write = leader.transaction(async |tx| {
        db.lease_revoke(leader.lease()).await?;
        tx.put(&numbers, 2, &3)
    });
    let read = leader.transaction(async |tx| tx.get(&numbers, 2).await);
    for error in [write.await.unwrap_err(), read.await.unwrap_err()] {
        assert_eq!(
            (error.code(), error.number("token")),
            ("condition_failed", Some(leader.token().get()))
        );
    }
    assert_eq!(stored(&numbers).await[0], (2, 2));
    db.shutdown().await.unwrap();
}

/// Runs three transfers in each of 64 tasks, on 10 rows. Returns the most attempts that a transfer has needed.
async fn contend(db: &Concord) -> u32 {
    let tasks = (0..64_u64).map(|task| {
        let (db, numbers) = (db.clone(), db.table::<i64>("hot:"));
        tokio::spawn(async move {
            let mut most = 0;
            for round in 0..3 {
                let attempts = AtomicU32::new(0);
                let transfer = db.transaction(async |tx| {
                    attempts.fetch_add(1, Ordering::Relaxed);
                    for id in [task % 10, (task + 1 + task / 10 + round) % 10] {
                        tx.put(&numbers, id, &(tx.get(&numbers, id).await?.unwrap_or(0) + 1))?;
                    }
                    Ok::<_, Error>(())
                });
                transfer.await.unwrap();
                most = most.max(attempts.into_inner());
            }
            most
        })
    });
    try_join_all(tasks).await.unwrap().into_iter().max().unwrap()
}

#[tokio::test]
async fn each_of_64_tasks_on_10_rows_commits_within_the_default_timeout() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    let most = contend(&db).await;
    assert!(most > 1, "the tasks have no conflict");
    let rows = db.table::<i64>("hot:").list().await.unwrap();
    assert_eq!(rows.iter().map(|row| row.value).sum::<i64>(), 64 * 3 * 2);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn conflicting_transactions_of_one_handle_take_turns() {
    let (db, _) = open().await;
    let most = contend(&db).await;
    assert!(most <= 4, "{most} attempts");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn overlapping_lists_count_once() {
    let (db, _) = open().await;
    let queue: Numbers = db.table("q:").keyed();
    db.put_many((0..400).map(|id| (queue.key(id), 1))).await.unwrap();
    let taken = db.transaction(async |tx| {
        for round in 0..150 {
            let (first, _) = tx.list(&queue).limit(1).await?.remove(0);
            let (last, _) = tx.list(&queue).descending().limit(2).await?.remove(0);
            assert_eq!((first, last), (round, 399 - round));
            tx.delete(&queue, first)?;
            tx.delete(&queue, last)?;
        }
        assert_eq!(tx.state.lock().ranges.iter().count(), 2);
        tx.list(&queue).await
    });
    let left: Vec<_> = (150..250).map(|id| (id, 1)).collect();
    assert_eq!((taken.await.unwrap(), stored(&queue).await), (left.clone(), left));
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn writers_of_the_same_handle_do_not_starve_a_transaction() {
    let (db, numbers) = open().await;
    let writers = ["put", "insert", "update"].map(|kind| {
        let (db, numbers) = (db.clone(), numbers.clone());
        tokio::spawn(async move {
            for id in 100..u64::MAX {
                match kind {
                    "put" => drop(numbers.put(2, &1).await.unwrap()),
                    "insert" => db
                        .transaction(async |tx| tx.insert(&numbers, id, &1))
                        .await
                        .unwrap(),
                    _ => drop(numbers.update(4, |number| *number += 1).await.unwrap()),
                }
            }
        })
    });
    for lists in [true, false] {
        let attempts = AtomicU32::new(0);
        let total = db.transaction(async |tx| {
            assert!(attempts.fetch_add(1, Ordering::Relaxed) < 5);
            match lists {
                true => drop(tx.list(&numbers).await?),
                false => drop(tx.get(&numbers, 2).await?),
            }
            // The writers have time for a write. The closure's own writes never wait for its reservation.
            for _ in 0..2 {
                numbers.delete(99).await?;
            }
            tx.put(&db.table("total:"), "n", &1)
        });
        total.await.unwrap();
        assert!(attempts.into_inner() > 3 && db.reservations().is_empty());
    }
    assert!(!writers.iter().any(tokio::task::JoinHandle::is_finished));
    writers.iter().for_each(tokio::task::JoinHandle::abort);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_revision_of_a_follower_includes_its_commit() {
    let patient = |config: Config| config.request_timeout(Duration::from_secs(60));
    let cluster = crate::testing::Cluster::start_with(2, patient).await.unwrap();
    let db = cluster.node(1 - cluster.leader().await.unwrap());
    let flags = db.table::<u32>("flag:");
    for n in 0..30 {
        let done = db.transaction_with_revision(async |tx| tx.put(&flags, "a", &n).map(|()| n));
        let done = done.await.unwrap();
        assert!(done.value == n && db.revision() >= done.revision);
        let row = flags.eventual().get("a").await.unwrap().unwrap();
        assert_eq!((row.value, row.mod_revision), (n, done.revision));
    }
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_thousand_concurrent_adds_have_no_conflict() {
    let (db, numbers) = open().await;
    let attempts = AtomicU32::new(0);
    let add = |id| {
        let (numbers, attempts) = (&numbers, &attempts);
        db.transaction(async move |tx| {
            attempts.fetch_add(1, Ordering::Relaxed);
            tx.add(numbers, 2, 3)?;
            tx.add(numbers, id, -1)
        })
    };
    try_join_all((0..1_000).map(|n| add(2 + n % 2))).await.unwrap();
    assert_eq!(attempts.into_inner(), 1_000);
    assert_eq!(stored(&numbers).await[..2], [(2, 2_501), (3, -500)]);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn reads_see_an_add_and_an_impossible_one_writes_nothing() {
    let (db, numbers) = open().await;
    let done = db.transaction(async |tx| {
        [2, 3, 4, 5]
            .into_iter()
            .try_for_each(|id| tx.add(&numbers, id, 5))?;
        assert_eq!(tx.insert(&numbers, 3, &1).unwrap_err().code(), "condition_failed");
        assert_eq!(tx.get(&numbers, 2).await?, Some(6));
        tx.add(&numbers, 2, 1)?;
        tx.delete(&numbers, 10)?;
        tx.add(&numbers, 10, 2)?;
        tx.touch(&numbers, 5, HOUR)?;
        tx.list(&numbers).range(..5).await
    });
    assert_eq!(done.await.unwrap(), [(2, 7), (3, 5), (4, 6)]);
    assert_eq!(stored(&numbers).await, [(2, 7), (3, 5), (4, 6), (5, 5), (10, 2)]);
    assert!(numbers.get(5).await.unwrap().unwrap().expires_at.is_some());
    let before = db.put(numbers.key(6), "text").await.unwrap().revision;
    for (id, reads) in [(2, false), (2, true), (6, false), (6, true)] {
        let failed = db.transaction(async |tx| {
            tx.delete(&numbers, 4)?;
            tx.add(&numbers, id, i64::MAX)?;
            if reads {
                drop(tx.get(&numbers, id).await);
            }
            Ok::<_, Error>(())
        });
        assert_eq!(
            (failed.await.unwrap_err().code(), db.revision()),
            ("invalid_value", before)
        );
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn only_another_number_of_rows_is_a_conflict_of_a_count() {
    let (db, numbers) = open().await;
    for (written, counts) in [(2, &[3][..]), (10, &[3]), (11, &[3]), (5, &[3, 4])] {
        let seen = Mutex::new(Vec::new());
        let done = db.transaction(async |tx| {
            tx.put(&numbers, 3, &1)?;
            let count = tx.list(&numbers).range(..10).count().await?;
            numbers.put(written, &7).await?;
            seen.lock().push(count);
            Ok::<_, Error>(())
        });
        done.await.unwrap();
        assert_eq!(seen.into_inner(), counts, "{written}");
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_expiry_of_a_row_includes_the_own_writes() {
    let (db, numbers) = open().await;
    let lease = db.lease_grant(HOUR).await.unwrap().id;
    let deadline = db.touch(numbers.key(2), HOUR).await.unwrap().expires_at.unwrap();
    numbers.put(4, &1).lease(lease).await.unwrap();
    let done = db.transaction(async |tx| {
        let all = || try_join_all([2, 3, 4, 10].map(|id| tx.expiry(&numbers, id)));
        tx.put(&numbers, 2, &7)?;
        let stored = [
            Some(Expiry::At(deadline)),
            None,
            Some(Expiry::Lease(lease)),
            Some(Expiry::Never),
        ];
        assert_eq!(all().await?, stored);
        tx.replace(&numbers, 2, &7)?;
        tx.add(&numbers, 3, 1)?;
        tx.touch(&numbers, 3, HOUR)?;
        tx.delete(&numbers, 4)?;
        tx.attach(&numbers, 10, lease)?;
        all().await
    });
    let written = [
        Some(Expiry::Never),
        Some(Expiry::After(HOUR)),
        None,
        Some(Expiry::Lease(lease)),
    ];
    assert_eq!(done.await.unwrap(), written);
    db.shutdown().await.unwrap();
}
