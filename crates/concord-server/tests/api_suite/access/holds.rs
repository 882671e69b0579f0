//! Locks, elections and service registrations of callers without sufficient permissions leave no keys or leases behind.

use std::time::Duration;

use concord_kv::ErrorKind;
use concord_kv::access::{Permission, Permissions};
use concord_server::Concord;

use super::confined;
use crate::api_suite::cluster::Cluster;
use crate::api_suite::patience::{PATIENCE, eventually};

/// Longer than any test: what is left behind stays.
const LONG: Duration = Duration::from_secs(3_600);

async fn leases(db: &Concord) -> usize {
    db.leases().await.unwrap().data.len()
}

#[tokio::test]
async fn a_token_that_could_not_give_a_lock_back_does_not_get_it() {
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    let most = Permissions::of(&[Permission::Read, Permission::Write]);
    let token = db.create_token().permissions(most).await.unwrap();
    let writer = db.as_principal(token.secret.expose());
    let other = confined(db, "a", &["a:*"]).await;
    for refused in [
        writer.lock("job").ttl(LONG).try_acquire().await.map(drop),
        writer.lock("job").ttl(LONG).acquire().await.map(drop),
        writer.election("job").ttl(LONG).campaign("me").await.map(drop),
        other.lock("job").ttl(LONG).acquire().await.map(drop),
    ] {
        let error = refused.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Forbidden);
        assert!(error.message().contains("job#*"), "{error}");
    }
    assert_eq!(
        (db.lock("job").holder().await.unwrap(), leases(db).await),
        (None, 0)
    );
    cluster.stop().await;
}

#[tokio::test]
async fn a_refused_registration_leaves_no_lease() {
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    let a = confined(db, "a", &["a:*"]).await;
    let refused = a.registry().ttl(LONG).register("web", "1", "x").await;
    assert_eq!(refused.map(drop).unwrap_err().kind(), ErrorKind::Forbidden);
    assert_eq!(leases(db).await, 0);
    // May register, but not take the place of the instance that is there.
    let most = Permissions::of(&[Permission::Read, Permission::Write]);
    let token = db.create_token().permissions(most).await.unwrap();
    let writer = db.as_principal(token.secret.expose());
    let first = db.registry().ttl(LONG).register("web", "1", "x").await.unwrap();
    let refused = writer.registry().ttl(LONG).register("web", "1", "y").await;
    assert_eq!(refused.map(drop).unwrap_err().kind(), ErrorKind::Forbidden);
    eventually("the end of the lease", async || {
        (leases(db).await == 1).then_some(())
    })
    .await;
    first.deregister().await.unwrap();
    cluster.stop().await;
}

/// A revoked token cannot revoke its lease, so the node does. Otherwise the next contender would wait for its expiry.
#[tokio::test]
async fn a_revoked_token_leaves_the_line() {
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    let waiter = confined(db, "waiter", &["lock:*"]).await;
    let held = db.lock("job").acquire().await.unwrap();
    let waiting = tokio::spawn(async move { waiter.lock("job").ttl(LONG).acquire().await.map(drop) });
    let line = async || db.lock("job").line().await.unwrap().len();
    eventually("a second in line", async || (line().await == 2).then_some(())).await;
    db.revoke_token("waiter").await.unwrap();
    assert_eq!(
        waiting.await.unwrap().unwrap_err().kind(),
        ErrorKind::Unauthorized
    );
    held.release().await.unwrap();
    let next = db.lock("job").acquire_within(PATIENCE).await.unwrap();
    next.expect("the lock is free").release().await.unwrap();
    assert_eq!(leases(db).await, 0);
    cluster.stop().await;
}
