//! The limit of the store, for programs that embed a node and over HTTP.

use std::time::Duration;

use concord_kv::{Concord, Config, Error, ErrorKind};

use crate::api_suite::cluster::Cluster;
use crate::api_suite::patience::eventually;
use crate::api_suite::wire::send;

const MIB: u64 = 1 << 20;

/// Writes values until one is rejected, and returns the error.
async fn fill(db: &Concord) -> Error {
    for n in 0..1_000 {
        if let Err(error) = db.put(format!("k{n}"), vec![0_u8; 50_000]).compress(false).await {
            return error;
        }
    }
    panic!("no write was rejected");
}

#[tokio::test]
async fn a_full_store_warns_stays_ready_and_keeps_its_leases() {
    let cluster = Cluster::start(3).await;
    let (db, other) = (cluster.node(0), cluster.node(1));
    assert_eq!(
        other.set_store_limit(Some(MIB)).await.unwrap().limit_bytes,
        Some(MIB)
    );
    let lease = db.lease_grant(Duration::from_secs(60)).await.unwrap();
    db.put("held", "v").lease(lease.id).await.unwrap();
    let error = fill(db).await;
    assert!(error.is_store_full() && !error.may_have_written(), "{error:?}");
    assert_eq!(error.number("limit"), Some(MIB));

    let reply = send(
        &cluster.url(2),
        "PUT",
        "/api/v1/kv/more",
        "content-type: text/plain",
        b"v",
    )
    .await;
    assert_eq!((reply.status, reply.code().as_str()), (507, "quota_exceeded"));
    db.lease_keep_alive(lease.id).await.unwrap();
    assert!(other.get("held").strong().await.unwrap().is_some());
    let warnings = other.status().unwrap().warnings;
    assert!(
        warnings.iter().any(|warning| warning.contains("store is full")),
        "{warnings:?}"
    );
    assert_eq!(other.readiness().reason(), None);

    db.lease_revoke(lease.id).await.unwrap();
    db.delete("k0").await.unwrap();
    db.put("more", "v").await.unwrap();
    let refused = db.set_store_limit(Some(MIB - 1)).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::InvalidRequest);
    cluster.stop().await;
}

#[tokio::test]
async fn a_full_store_elects_the_leader_that_empties_it() {
    let dir = tempfile::tempdir().unwrap();
    let db = Concord::open(Config::at(dir.path())).await.unwrap();
    db.set_store_limit(Some(MIB)).await.unwrap();
    assert!(fill(&db).await.is_store_full());
    let lock = db.lock("purge").try_acquire().await.unwrap().unwrap();
    let leader = db.election("purger").campaign("me").await.unwrap();
    assert!(lock.put("more", "v").await.unwrap_err().is_store_full());
    assert!(leader.is_held());
    db.delete("k0").await.unwrap();
    db.put("more", "v").await.unwrap();
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_distant_deadline_draws_nearer_without_entries() {
    let dir = tempfile::tempdir().unwrap();
    let db = Concord::open(Config::at(dir.path())).await.unwrap();
    db.put("k", "v")
        .ttl(Duration::from_secs(30 * 86_400))
        .await
        .unwrap();
    eventually("the time passes while the log rests", async || {
        let clock = db.service().node().published().view.now();
        let answer = db.get("k").await.unwrap();
        let has_rested = db.service().node().published().view.now() == clock;
        (has_rested && answer.now.since(clock).get() > 500).then_some(())
    })
    .await;
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn data_above_the_limit_opens_whole() {
    let dir = tempfile::tempdir().unwrap();
    let db = Concord::open(Config::at(dir.path())).await.unwrap();
    db.set_store_limit(Some(3 * MIB)).await.unwrap();
    fill(&db).await;
    let size = db.set_store_limit(Some(MIB)).await.unwrap();
    db.snapshot().await.unwrap();
    db.shutdown().await.unwrap();

    let db = Concord::open(Config::at(dir.path())).await.unwrap();
    assert!(db.put("more", "v").await.unwrap_err().is_store_full());
    assert_eq!(db.statistics().unwrap().size.data_bytes, size.data_bytes);
    db.shutdown().await.unwrap();
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn only_voters_decide_the_default_limit() {
    let cluster = Cluster::start(3).await;
    let db = cluster.node(0);
    let reports = async |count: usize| {
        eventually("each voter has reported", async || {
            let view = &db.service().node().published().view;
            (view.capacities().count() == count).then_some(())
        })
        .await;
    };
    reports(3).await;
    db.remove_member(cluster.node(2).node_id().get()).await.unwrap();
    reports(2).await;
    assert!(db.statistics().unwrap().size.limited_by.is_some());
}
