//! Locks and watches through restores, and the writes of holders.

use std::time::Duration;

use concord_kv::backup::RestoreOptions;
use concord_kv::recipes::Fence;
use concord_kv::txn::key;
use concord_kv::{Concord, Config, ErrorKind};
use tempfile::TempDir;

use crate::api_suite::patience::PATIENCE;

const LONG: Duration = Duration::from_secs(300);

async fn open() -> (Concord, TempDir) {
    let dir = TempDir::new().unwrap();
    (Concord::open(Config::at(dir.path())).await.unwrap(), dir)
}

async fn holds(db: &Concord, fence: &Fence) -> bool {
    db.txn().when(fence).await.unwrap().succeeded
}

/// I26
#[tokio::test]
async fn a_restore_leaves_each_lock_with_its_present_holder() {
    let (db, _dir) = open().await;
    let (x, y) = (db.lock("x").ttl(LONG), db.lock("y").ttl(LONG));
    let first = x.acquire().await.unwrap();
    let (released, ids) = (first.fence(), db.sequence("ids"));
    ids.next().await.unwrap();
    let backup = db.backups().create().await.unwrap();
    first.release().await.unwrap();
    let (second, other) = (x.acquire().await.unwrap(), y.acquire().await.unwrap());
    let issued = ids.next().await.unwrap();
    let waiting = tokio::spawn({
        let x = x.clone();
        async move { x.acquire().await.unwrap() }
    });
    while x.line().await.unwrap().len() < 2 {
        tokio::task::yield_now().await;
    }

    let options = RestoreOptions::default();
    db.backups().restore(&backup.name, options).await.unwrap();
    assert!(!holds(&db, &released).await);
    assert!(second.is_held() && other.is_held() && !waiting.is_finished());
    assert!(y.try_acquire().await.unwrap().is_none());
    second.put("balance", "70").await.unwrap();
    assert_eq!(ids.next().await.unwrap().number, issued.number + 1);
    let token = second.token();
    second.release().await.unwrap();
    let third = tokio::time::timeout(PATIENCE, waiting).await.unwrap().unwrap();
    assert!(third.token() > token);
    db.shutdown().await.unwrap();
}

/// I26: each new cluster is empty, and receives the same backup at once.
#[tokio::test]
async fn a_restore_into_a_new_cluster_repeats_no_token() {
    let (lost, dir) = open().await;
    let held = lost.lock("old").ttl(LONG).acquire().await.unwrap();
    let file = dir
        .path()
        .join("backups")
        .join(lost.backups().create().await.unwrap().name);
    let mut token = lost.lock("x").acquire().await.unwrap().token();
    let options = RestoreOptions {
        other_cluster: true,
        ..RestoreOptions::default()
    };
    for _ in 0..2 {
        let (db, _dir) = open().await;
        db.backups().restore_file(&file, options).await.unwrap();
        let behind = db.watch().from_revision(token.next()).await.unwrap_err();
        assert_eq!(behind.kind(), ErrorKind::Compacted);
        assert!(
            !holds(&db, &held.fence()).await,
            "the lost cluster may have ended it"
        );
        let taken = db.lock("old").try_acquire().await.unwrap();
        assert!(taken.is_none(), "its holder may still be at work");
        let next = db.lock("x").acquire().await.unwrap().token();
        assert!(next > token && next.get() < 1 << 53, "{next} after {token}");
        token = next;
        db.shutdown().await.unwrap();
    }
    lost.shutdown().await.unwrap();
}

#[tokio::test]
async fn no_branch_of_a_guarded_transaction_runs_after_the_loss() {
    let (db, _dir) = open().await;
    let lock = db.lock("l").ttl(LONG).acquire().await.unwrap();
    let writer = db.rw_lock("rw").ttl(LONG).write().await.unwrap();
    let permit = db.semaphore("s", 2).ttl(LONG).acquire(1).await.unwrap();
    let leader = db.election("e").ttl(LONG).campaign("me").await.unwrap();
    for guard in [&lock, &writer, &permit, &*leader] {
        let name = guard.name();
        let run = async |value: &str| {
            let txn = guard.txn().when(key(name).is_absent()).then(key(name).put(value));
            let txn = txn.otherwise(key(name).get()).otherwise(key(name).put(value));
            txn.await
        };
        assert!(run("first").await.unwrap().if_held().unwrap().succeeded);
        let other = run("second").await.unwrap();
        assert_eq!((other.succeeded, other.results.len()), (false, 2));
        assert_eq!(other.records(0)[0].text(), Some("first"));

        db.lease_revoke(guard.lease()).await.unwrap();
        let revision = db.revision();
        let late = run("stale").await.unwrap_err();
        assert_eq!(
            (late.kind(), late.number("token")),
            (ErrorKind::ConditionFailed, Some(guard.token().get()))
        );
        let refused = guard.put(name, "stale").await.unwrap_err();
        assert_eq!(
            (refused.kind(), db.revision()),
            (ErrorKind::ConditionFailed, revision)
        );
    }
    db.shutdown().await.unwrap();
}
