//! Locks: the holder, the queue, and the keys that remain.

use std::time::Duration;

use concord_kv::lease::LeaseId;
use concord_kv::{Concord, Config};
use futures::FutureExt as _;
use tokio::task::JoinHandle;
use tonic::{Code, Status};

use super::*;
use crate::testing::by_anyone;

async fn open(leases: std::ops::Range<u64>) -> Concord {
    let db = Concord::open(Config::temporary()).await.unwrap();
    for lease in leases {
        let grant = db.lease_grant(Duration::from_secs(600)).id(LeaseId::new(lease));
        grant.await.unwrap();
    }
    db
}

/// Requests the lock `L` for a lease. Returns the key.
fn lock(db: &Concord, lease: i64) -> JoinHandle<Result<String, Status>> {
    let service = Service {
        node: Node::new(db.clone()),
    };
    tokio::spawn(async move {
        let name = "L".into();
        let answer = service
            .lock(by_anyone(LockRequest { name, lease }))
            .await?
            .into_inner();
        Ok(String::from_utf8(answer.key.to_vec()).unwrap())
    })
}

async fn unlock(db: &Concord, key: &'static str) -> Result<(), Status> {
    let service = Service {
        node: Node::new(db.clone()),
    };
    let answer = service.unlock(by_anyone(UnlockRequest { key: key.into() })).await;
    answer.map(|_| ())
}

/// Waits until exactly these keys exist.
async fn keys(db: &Concord, expected: &[&str]) {
    loop {
        let page = db.scan().await.unwrap();
        let found: Vec<_> = page.records.iter().map(|record| record.key.to_string()).collect();
        if found == expected {
            return;
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn clients_hold_a_lock_one_after_the_other() {
    let db = open(100..104).await;
    assert_eq!(lock(&db, 100).await.unwrap().unwrap(), "L/64");
    assert_eq!(
        lock(&db, 100).await.unwrap().unwrap(),
        "L/64",
        "the holder has it already"
    );
    let mut second = lock(&db, 101);
    keys(&db, &["L/64", "L/65"]).await;
    // A client that follows the rules of etcd itself has a place in the same queue.
    db.put("L/67", "").lease(LeaseId::new(103)).await.unwrap();
    let mut fourth = lock(&db, 102);
    keys(&db, &["L/64", "L/65", "L/66", "L/67"]).await;
    assert!((&mut second).now_or_never().is_none());
    unlock(&db, "L/64").await.unwrap();
    assert_eq!(second.await.unwrap().unwrap(), "L/65");
    unlock(&db, "L/65").await.unwrap();
    // The lock is free for the next one only when the key of the other client ends.
    keys(&db, &["L/66", "L/67"]).await;
    assert!((&mut fourth).now_or_never().is_none());
    db.lease_revoke(LeaseId::new(103)).await.unwrap();
    assert_eq!(fourth.await.unwrap().unwrap(), "L/66");
    unlock(&db, "L/66").await.unwrap();
    unlock(&db, "L/66").await.unwrap();
    let error = unlock(&db, "").await.unwrap_err();
    assert_eq!(
        (error.code(), error.message()),
        (Code::Unknown, "etcdserver: key is not provided")
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_client_that_goes_away_leaves_no_key() {
    let db = open(100..103).await;
    lock(&db, 100).await.unwrap().unwrap();
    let second = lock(&db, 101);
    keys(&db, &["L/64", "L/65"]).await;
    let third = lock(&db, 102);
    keys(&db, &["L/64", "L/65", "L/66"]).await;
    second.abort();
    keys(&db, &["L/64", "L/66"]).await;
    // This request is gone before its key exists.
    lock(&db, 101).abort();
    unlock(&db, "L/64").await.unwrap();
    assert_eq!(third.await.unwrap().unwrap(), "L/66");
    keys(&db, &["L/66"]).await;
    // A repeated request of the holder that goes away does not take its lock.
    let again = lock(&db, 102);
    tokio::task::yield_now().await;
    again.abort();
    drop(again.await);
    keys(&db, &["L/66"]).await;
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_lock_needs_a_lease_that_lives() {
    let db = open(100..102).await;
    let error = lock(&db, 55_555).await.unwrap().unwrap_err();
    assert_eq!(
        (error.code(), error.message()),
        (Code::Unknown, "etcdserver: requested lease not found")
    );
    lock(&db, 100).await.unwrap().unwrap();
    let second = lock(&db, 101);
    keys(&db, &["L/64", "L/65"]).await;
    db.lease_revoke(LeaseId::new(101)).await.unwrap();
    let error = second.await.unwrap().unwrap_err();
    assert_eq!(
        (error.code(), error.message()),
        (Code::Unknown, "mutex: session is expired")
    );
    unlock(&db, "L/64").await.unwrap();
    // Without a lease, the service grants one for a minute.
    let key = lock(&db, 0).await.unwrap().unwrap();
    let lease = db
        .get(key)
        .await
        .unwrap()
        .as_ref()
        .and_then(|entry| entry.lease());
    let lease = db.lease_info(lease.unwrap()).await.unwrap();
    assert_eq!(lease.lease.ttl, Duration::from_secs(60));
    db.shutdown().await.unwrap();
}

/// A client that cannot see the key of a holder must not get the lock.
#[tokio::test]
async fn a_lock_needs_the_right_to_read_the_whole_queue() {
    let db = Concord::open(Config::temporary().with_auth()).await.unwrap();
    let token = db.create_token().role("none").await.unwrap();
    let stranger = db.as_principal(token.secret.expose());
    let refused = Turn::take(stranger, "L".into(), 0, Value::text(""))
        .await
        .unwrap_err();
    assert_eq!(refused.message(), "etcdserver: permission denied");
    assert!(db.scan().await.unwrap().records.is_empty());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_client_without_its_rights_leaves_neither_a_lease_nor_a_key() {
    use concord_auth::{Permission, Permissions};
    let db = Concord::open(Config::temporary().with_auth()).await.unwrap();
    let rights = Permissions::of(&[Permission::Read, Permission::Write]);
    db.create_role("keeper", rights).await.unwrap();
    let take = |secret: &str| Turn::take(db.as_principal(secret), "L".into(), 0, Value::text(""));
    let keeper = db.create_token().role("keeper").await.unwrap();
    let refused = take(keeper.secret.expose()).await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: permission denied");
    assert_eq!(db.service().node().published().view.lease_count(), 0);

    let editor = db.create_token().role("editor").await.unwrap();
    let turn = take(editor.secret.expose()).await.unwrap();
    let mut changes = db.watch().key(&turn.key).await.unwrap();
    db.revoke(&editor.id.to_string(), concord_kv::access::Insists::Yes)
        .await
        .unwrap();
    drop(turn);
    changes.next().await.unwrap().unwrap();
    assert!(db.scan().await.unwrap().records.is_empty());
    db.shutdown().await.unwrap();
}
