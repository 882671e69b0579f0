//! What recipes keep when the leader changes, and what they notice when a lease ends.

use super::{LONG, soon, take_away};
use crate::api_suite::cluster::Cluster;
use concord_server::Concord;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_the_leader_takes_nothing_away() {
    let cluster = Cluster::start(3).await;
    let db = cluster.node(1);
    let reader = db.rw_lock("catalogue").ttl(LONG).read().await.unwrap();
    let permit = db.semaphore("exports", 1).ttl(LONG).acquire(1).await.unwrap();
    let meeting = db.double_barrier("shuffle", 2).ttl(LONG);
    let (one, other) = tokio::try_join!(meeting.enter(), meeting.enter()).unwrap();
    let gate = db.barrier("migration");
    gate.close().await.unwrap();
    let waiting = tokio::spawn({
        let gate = cluster.node(2).barrier("migration");
        async move { gate.wait().await }
    });
    let before = db.sequence("orders").next().await.unwrap();

    for place in [1, 2] {
        cluster.move_leadership(Some(cluster.node(place).node_id())).await;
        for guard in [&reader, &permit, &*one, &*other] {
            assert!(guard.is_held(), "{}", guard.name());
            guard.put("written", "x").await.unwrap();
        }
        assert!(db.rw_lock("catalogue").try_write().await.unwrap().is_none());
        assert!(db.semaphore("exports", 1).try_acquire(1).await.unwrap().is_none());
    }
    assert!(db.sequence("orders").next().await.unwrap().number > before.number);
    assert!(gate.open().await.unwrap());
    soon("the gate is open", waiting).await.unwrap().unwrap();
    soon("both leave", async {
        tokio::try_join!(one.leave(), other.leave())
    })
    .await
    .unwrap();
    cluster.stop().await;
}

/// As of a process that was paused for longer than its lease: others go on, and nothing is written in its name.
pub(crate) async fn whose_lease_has_ended_holds_nothing_and_writes_nothing(db: &Concord, _: &Concord) {
    let lock = db.rw_lock("catalogue").ttl(LONG);
    let semaphore = db.semaphore("exports", 1).ttl(LONG);
    let meeting = db.double_barrier("shuffle", 1).ttl(LONG);
    let writer = lock.write().await.unwrap();
    let permit = semaphore.acquire(1).await.unwrap();
    let arrived = meeting.enter().await.unwrap();
    for guard in [&writer, &permit, &*arrived] {
        take_away(db, guard).await;
        soon("it is told", guard.lost()).await;
        assert!(!guard.is_held(), "{}", guard.name());
        assert_eq!(
            guard.put("late", "x").await.unwrap_err().code(),
            "condition_failed"
        );
    }
    let next = soon("it is free", semaphore.acquire(1)).await.unwrap();
    assert!(next.token() > permit.token());
    soon("it is free", lock.read())
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    assert_eq!(arrived.leave().await.unwrap_err().code(), "lease_not_found");
    assert!(db.get("late").await.unwrap().is_none());
    next.release().await.unwrap();
}
