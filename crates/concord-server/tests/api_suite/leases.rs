//! Leases, and their renewal in the background.

use std::time::Duration;

use concord_kv::lease::LeaseId;
use concord_kv::write::Item;
use concord_kv::{Concord, Config};

use crate::api_suite::cases::{get, put, refusal};
use crate::api_suite::cluster::Cluster;
use crate::api_suite::patience::{PATIENCE, eventually};

const LONG: Duration = Duration::from_secs(600);

pub(crate) async fn keys_go_with_their_lease(db: &Concord, other: &Concord) {
    let lease = db.lease_grant(LONG).await.unwrap();
    assert_eq!(lease.ttl, LONG);
    db.put("a", 1).lease(lease.id).await.unwrap();
    let last = db.put("b", 1).lease(lease.id).await.unwrap().revision;
    let first = other.lease_info(lease.id).limit(1).await.unwrap().into_inner();
    let rest = other
        .lease_info(lease.id)
        .after(first.next.unwrap())
        .await
        .unwrap();
    let keys = first.keys.iter().chain(&rest.keys).map(ToString::to_string);
    assert_eq!((keys.collect::<String>().as_str(), &rest.next), ("ab", &None));
    assert!(other.leases().await.unwrap().contains(&(lease, 2)));
    other.lease_keep_alive(lease.id).await.unwrap();
    // A put without `lease` detaches the key.
    let detached = put(db, "b", 2).await;
    assert_eq!(detached, last.next(), "keeping a lease alive is no revision");
    let revoked = db.lease_revoke(lease.id).await.unwrap();
    assert_eq!((revoked.revision, revoked.keys), (detached.next(), 1));
    assert!(get(other, "a").await.is_none() && get(other, "b").await.is_some());
}

/// D-V3-2: a lease expires without any request, and cannot be renewed afterwards.
pub(crate) async fn a_lease_that_is_not_kept_alive_ends(db: &Concord, other: &Concord) {
    let lease = db.lease_grant(Duration::from_millis(50)).await.unwrap().id;
    if let Err(error) = db.put("brief", 1).lease(lease).await {
        assert_eq!(error.code(), "lease_not_found", "it may have ended already");
    }
    eventually("it ends", async || other.lease_info(lease).await.err()).await;
    assert_eq!(get(other, "brief").await, None);
    assert_eq!(
        refusal(db.lease_keep_alive(lease).await).code(),
        "lease_not_found"
    );
}

/// Client libraries may send one idempotency key with every request.
pub(crate) async fn a_keep_alive_is_never_answered_from_memory(db: &Concord, _: &Concord) {
    let lease = db.lease_grant(LONG).await.unwrap().id;
    let beat = || db.lease_keep_alive(lease).idempotency_key("beat");
    let first = beat().await.unwrap();
    eventually("a later end", async || {
        (beat().await.unwrap() != first).then_some(())
    })
    .await;
    db.lease_revoke(lease).await.unwrap();
    assert_eq!(refusal(beat().await).code(), "lease_not_found");
}

pub(crate) async fn the_holder_of_a_lease_learns_that_it_has_ended(db: &Concord, other: &Concord) {
    // On a slow machine, a short lease may end before its holder has renewed it.
    let lease = eventually("a renewal", async || {
        let granted = other.lease_grant(Duration::from_millis(600)).await.unwrap();
        let lease = db.hold_lease(granted.id).await.ok()?;
        assert!(lease.renewed().await.ok()?.expires_at > granted.expires_at);
        Some(lease)
    })
    .await;
    other.lease_revoke(lease.id()).await.ok();
    let ended = eventually("the end", async || lease.renewed().await.err()).await;
    assert_eq!(ended.code(), "lease_not_found");
    tokio::time::timeout(PATIENCE, lease.lost()).await.unwrap();
    assert!(!lease.is_alive());
    let lease = db.lease(LONG).await.unwrap();
    db.put_many([Item::new("held", "x").lease(lease.id())])
        .await
        .unwrap();
    assert_eq!(lease.revoke().await.unwrap().keys, 1);
    assert_eq!(get(other, "held").await, None);
}

#[tokio::test]
async fn a_held_lease_outlives_its_time_and_ends_when_dropped() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    let ttl = Duration::from_secs(3);
    let lease = db.lease(ttl).await.unwrap();
    let id = lease.id();
    db.put("held", "x").lease(id).await.unwrap();
    let started = tokio::time::Instant::now();
    while started.elapsed() < 2 * ttl {
        assert!(db.get("held").await.unwrap().is_some(), "kept alive");
        tokio::task::yield_now().await;
    }
    assert!(lease.is_alive());
    drop(lease);
    while db.get("held").await.unwrap().is_some() {
        tokio::task::yield_now().await;
    }
    assert_eq!(
        db.lease_info(id).await.unwrap_err().code(),
        "lease_not_found",
        "dropping the guard revokes the lease"
    );
    db.shutdown().await.unwrap();
}

/// D-V3-7
pub(crate) async fn a_key_has_a_ttl_or_a_lease_and_not_both(db: &Concord, _: &Concord) {
    let lease = db
        .lease_grant(Duration::from_secs(60))
        .id(LeaseId::new(7))
        .await
        .unwrap();
    assert_eq!(lease.id.get(), 7);
    let again = db
        .lease_grant(Duration::from_secs(60))
        .id(lease.id)
        .await
        .unwrap_err();
    assert_eq!(again.code(), "already_exists");
    let minute = Duration::from_secs(60);
    let both = db.put("k", "v").ttl(minute).lease(lease.id).await.unwrap_err();
    assert_eq!(both.code(), "invalid_request");
    let item = Item::new("k", "v").lease(lease.id).ttl(minute);
    let both = db.put_many([item]).await.unwrap_err();
    assert_eq!((both.code(), both.number("item")), ("invalid_request", Some(0)));
    let step = concord_kv::txn::key("k").put("v").ttl(minute).lease(lease.id);
    let both = db.txn().then(step).await.unwrap_err();
    assert_eq!(
        (both.code(), both.number("success")),
        ("invalid_request", Some(0))
    );
    // The TTL of the batch applies to items with neither a TTL nor a lease.
    let items = [Item::new("a", "v").lease(lease.id), Item::new("b", "v")];
    db.put_many(items).ttl(minute).await.unwrap();
    let found = db.get_many(["a", "b"]).await.unwrap();
    let lives: Vec<_> = found
        .iter()
        .flatten()
        .map(|entry| (entry.lease(), entry.expires_at().is_some()))
        .collect();
    assert_eq!(lives, [(Some(lease.id), false), (None, true)]);
}

/// A new leader keeps all acknowledged renewals: the expiry of a lease never moves back, and its holder renews it as
/// before.
#[tokio::test]
async fn a_change_of_leader_shortens_no_lease() {
    const TTL: Duration = Duration::from_secs(3);
    let cluster = Cluster::start(3).await;
    let db = cluster.node(2);
    let lease = db.lease(TTL).await.unwrap();
    db.put("held", "x").lease(lease.id()).await.unwrap();
    let end = async || db.lease_info(lease.id()).strong().await.unwrap().lease.expires_at;
    let mut before = end().await;
    for leader in [1, 2, 0] {
        let id = cluster.node(leader).status().unwrap().node_id;
        cluster.move_leadership(Some(id)).await;
        let change = end().await;
        assert!(
            change >= before,
            "the new leader brought the end from {before:?} to {change:?}"
        );
        // Kept alive under this leader too.
        let kept = tokio::time::timeout(TTL, async {
            loop {
                let now = end().await;
                assert!(now >= before, "the end went from {before:?} to {now:?}");
                if now > change {
                    return now;
                }
                tokio::task::yield_now().await;
            }
        });
        before = kept.await.expect("the holder keeps it alive under a new leader");
    }
    assert!(lease.is_alive());
    assert!(db.get("held").strong().await.unwrap().is_some());
    lease.revoke().await.unwrap();
    cluster.stop().await;
}
