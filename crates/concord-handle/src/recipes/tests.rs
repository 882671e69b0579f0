//! Tests of barriers, and of what callers with limited permissions see.

use futures::TryStreamExt as _;

use crate::{Concord, Config, ErrorKind};

/// A held name must not appear free to a caller that may not read its keys.
#[tokio::test]
async fn a_name_that_the_caller_may_not_read_does_not_appear_free() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    for id in ["acme", "other"] {
        db.tenants().create(id).await.unwrap();
    }
    let member = async |role: &str| {
        let token = db.create_token().role(role).await.unwrap();
        db.as_principal(token.secret.expose())
    };
    let (acme, other) = (member("tenant_acme").await, member("tenant_other").await);
    let lock = acme.lock("acme#dep").acquire().await.unwrap();
    let leader = acme.election("acme#dep").campaign("a").await.unwrap();
    let web = acme.registry().register("acme#web", "1", "x").await.unwrap();

    let elections = other.election("acme#dep").observe().unwrap();
    let mut services = other.registry().watch("acme#web").unwrap();
    for refused in [
        other.lock("acme#dep").holder().await.map(drop),
        other.lock("acme#dep").line().await.map(drop),
        other.lock("acme#free").holder().await.map(drop),
        other.election("acme#dep").leader().await.map(drop),
        other.registry().instances("acme#web").await.map(drop),
        std::pin::pin!(elections).try_next().await.map(drop),
        services.try_next().await.map(drop),
    ] {
        let error = refused.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Forbidden, "{error}");
    }

    // Who may read them sees whether they are free. Lists leave out what others have.
    assert!(acme.lock("acme#dep").holder().await.unwrap().is_some());
    assert_eq!(acme.lock("acme#free").holder().await.unwrap(), None);
    assert!(acme.registry().instances("acme#none").await.unwrap().is_empty());
    assert!(other.registry().services_named("acme#").await.unwrap().is_empty());
    web.deregister().await.unwrap();
    leader.resign().await.unwrap();
    lock.release().await.unwrap();
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_barrier_that_is_closed_again_at_once_releases_all_who_have_waited() {
    let db = crate::tests::link::open().await;
    let barrier = db.barrier("batch");
    barrier.close().await.unwrap();
    let mut waiters = std::pin::pin!(futures::future::try_join_all((0..12).map(|_| barrier.wait())));
    // The read of a single node needs no wait, but the node may still confirm its leadership.
    assert!(barrier.is_closed().await.unwrap());
    let short = std::time::Duration::from_millis(200);
    assert!(tokio::time::timeout(short, &mut waiters).await.is_err());
    barrier.open().await.unwrap();
    barrier.close().await.unwrap();
    let released = tokio::time::timeout(crate::tests::link::PATIENCE, waiters).await;
    released.expect("some clients still wait").unwrap();
    assert!(!barrier.wait_within(short).await.unwrap());
    db.shutdown().await.unwrap();
}
