//! Tests of mirrors on embedded nodes.

use std::time::Duration;

use futures::FutureExt as _;

use super::*;
use crate::testing::Cluster;
use crate::{Config, txn};

async fn open() -> Concord {
    let config = Config::temporary().request_timeout(Duration::from_secs(60));
    Concord::open(config).await.unwrap()
}

async fn status_becomes(mirror: &Mirror<u32>, is_wanted: fn(Status) -> bool) {
    let mut signal = mirror.signal.clone();
    while !is_wanted(mirror.status()) {
        signal.changed().await.unwrap();
    }
}

#[tokio::test]
async fn a_mirror_follows_changes_and_reports_records_of_another_shape() {
    let db = open().await;
    db.put_many([("c:a", "1"), ("c:b", "2"), ("d:a", "3")])
        .await
        .unwrap();
    let mut mirror = db.mirror::<u32>("c:").await.unwrap();
    let first = mirror.snapshot();
    assert!(mirror.changed().now_or_never().is_none());

    let steps = db
        .txn()
        .then(txn::key("c:a").put("x"))
        .then(txn::key("c:b").delete());
    let done = steps.then(txn::key("c:c").put(3)).await.unwrap();
    let second = mirror.changed().await.unwrap();
    assert_eq!(second.revision(), done.revision);
    assert!(
        first
            .iter()
            .map(|row| (&*row.id, row.value))
            .eq([("a", 1), ("b", 2)])
    );
    assert!(second.iter().map(|row| (&*row.id, row.value)).eq([("c", 3)]));
    assert!(second.errors().map(Error::message).eq(["c:a: expected u32"]));
    assert_eq!(mirror.get("a").unwrap_err().code(), "invalid_value");

    let elsewhere = db.put("d:a", 4).await.unwrap();
    mirror.reached(elsewhere.revision).await.unwrap();
    assert!(mirror.changed().now_or_never().is_none());
    db.put("c:a", 5).await.unwrap();
    assert_eq!(mirror.changed().await.unwrap().errors().count(), 0);

    db.shutdown().await.unwrap();
    assert_eq!(mirror.changed().await.unwrap_err().code(), "shutting_down");
    assert_eq!(mirror.get("a").unwrap_err().code(), "shutting_down");
    assert_eq!(mirror.snapshot().get("a").unwrap(), Some(&5));
}

#[tokio::test]
async fn a_snapshot_is_parsed_into_one_struct_whatever_the_type_of_its_mirror() {
    #[derive(Debug, PartialEq, serde::Deserialize)]
    struct Settings {
        workers: u32,
        db: Database,
    }

    #[derive(Debug, PartialEq, serde::Deserialize)]
    struct Database {
        password: String,
    }

    let db = open().await;
    db.put_many([("c/workers", "32"), ("c/db/password", "1.10")])
        .await
        .unwrap();
    let mut mirror = db.mirror::<serde::de::IgnoredAny>("c/").await.unwrap();
    let numbers = db.mirror::<u32>("c/").await.unwrap();
    let first = mirror.snapshot();
    let settings: Settings = first.parse().unwrap();
    assert_eq!(settings.workers, 32);
    assert_eq!(settings.db.password, "1.10");
    assert_eq!(numbers.snapshot().parse::<Settings>().unwrap(), settings);

    db.put("c/workers", "secret").await.unwrap();
    let error = mirror.changed().await.unwrap().parse::<Settings>().unwrap_err();
    assert_eq!(error.code(), "invalid_value");
    assert_eq!(error.message(), "c/workers: expected u32");
    assert_eq!(first.parse::<Settings>().unwrap(), settings);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_number_finds_the_row_of_either_kind_of_table() {
    let db = open().await;
    db.put("c:7", 1).await.unwrap();
    db.put(format!("c:{}", crate::table::Id::to_key_text(&8_u64)), 2)
        .await
        .unwrap();
    let mirror = db.mirror::<u32>("c:").await.unwrap();
    assert_eq!(mirror.get_by_id(7).unwrap(), Some(1));
    assert_eq!(mirror.get_by_id(8_u8).unwrap(), Some(2));
    assert_eq!(mirror.get_by_id(7.to_key_text()).unwrap(), None);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_revision_of_several_batches_appears_at_once() {
    let db = open().await;
    let keys: Vec<_> = (0..2_500).map(|number| (format!("c:{number:04}"), 0)).collect();
    for keys in keys.chunks(500) {
        db.put_many(keys.iter().cloned()).await.unwrap();
    }
    let mut watcher = db.watch().prefix("c:").await.unwrap();
    let mut all = db.mirror::<u32>("c:").await.unwrap();
    // The last batch of this one is incomplete, and the rest of the revision does not concern it.
    let mut first = db.mirror::<u32>("c:0").await.unwrap();
    let before = all.snapshot().revision();
    let (done, of_all, of_first) = tokio::join!(
        db.txn().then(txn::prefix("c:").delete()),
        all.changed(),
        first.changed()
    );
    assert!(!watcher.next().await.unwrap().unwrap().is_complete());
    assert!(done.unwrap().revision > before);
    assert_eq!(
        of_all.unwrap().iter().count() + of_first.unwrap().iter().count(),
        0
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_mirror_reads_a_restored_store_again() {
    let db = open().await;
    db.put("c:a", 1).await.unwrap();
    let backup = db.backups().create().await.unwrap();
    db.put_many([("c:a", 2), ("c:b", 2)]).await.unwrap();
    let mut mirror = db.mirror::<u32>("c:").await.unwrap();
    db.backups()
        .restore(&backup.name, crate::backup::RestoreOptions::default())
        .await
        .unwrap();
    let restored = mirror.changed().await.unwrap();
    assert!(restored.iter().map(|row| row.value).eq([1]));
    let written = db.put("c:a", 3).await.unwrap();
    assert_eq!(
        mirror.reached(written.revision).await.unwrap().get("a").unwrap(),
        Some(&3)
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_mirror_fails_above_its_limit_and_ends_with_its_token_and_when_dropped() {
    let db = open().await;
    let limited = || db.mirror::<u32>("c:").bytes_max(600);
    let mut small = limited().await.unwrap();
    for key in ["c:a", "c:a", "c:b", "c:b"] {
        db.put(key, 1).await.unwrap();
        small.changed().await.unwrap();
    }
    db.put("c:c", 1).await.unwrap();
    assert_eq!(small.changed().await.unwrap_err().code(), "quota_exceeded");
    assert_eq!(small.snapshot().iter().count(), 2);
    assert_eq!(limited().await.unwrap_err().code(), "quota_exceeded");
    assert_eq!(small.get("a").unwrap_err().code(), "quota_exceeded");
    db.delete("c:a").await.unwrap();
    status_becomes(&small, |status| matches!(status, Status::Current)).await;
    assert_eq!(small.get("c").unwrap(), Some(1));
    drop(small);

    db.create_token().role("admin").await.unwrap();
    let token = db.create_token().name("reader").role("viewer").await.unwrap();
    let mut revoked = db
        .as_principal(token.secret.expose())
        .mirror::<u32>("c:")
        .await
        .unwrap();
    db.revoke_token("reader").await.unwrap();
    assert_eq!(revoked.changed().await.unwrap_err().code(), "unauthorized");
    assert!(matches!(revoked.status(), Status::Ended(_)));
    assert_eq!(revoked.get("b").unwrap_err().code(), "unauthorized");

    drop(db.mirror::<u32>("c:").await.unwrap());
    while !db.watchers().unwrap().is_empty() {
        tokio::task::yield_now().await;
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn mirrors_that_start_together_wait_for_the_rate_of_their_tenant() {
    let db = open().await;
    db.tenants().create("acme").max_ops_per_sec(10).await.unwrap();
    let token = db.create_token().role("tenant_acme").await.unwrap();
    let tenant = db.as_principal(token.secret.expose());
    db.put("acme:a", 1).await.unwrap();
    let opening = (0..10).map(|_| tenant.mirror::<u32>("acme:").into_future());
    let mirrors = futures::future::try_join_all(opening).await.unwrap();
    let written = db.put("acme:a", 2).await.unwrap();
    for mirror in mirrors {
        mirror.reached(written.revision).await.unwrap();
        assert_eq!(mirror.snapshot().get("a").unwrap(), Some(&2));
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_mirror_is_stale_while_its_node_is_cut_off() {
    let patient = |config: Config| config.request_timeout(Duration::from_secs(60));
    let cluster = Cluster::start_with(3, patient).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let (db, cut_off) = (cluster.node(leader), (leader + 1) % 3);
    let mirror = cluster.node(cut_off).mirror::<u32>("c:").await.unwrap();
    cluster.partition(&[cut_off]);
    db.put("c:a", 1).await.unwrap();
    status_becomes(&mirror, |status| matches!(status, Status::Stale(_))).await;
    cluster.heal();
    status_becomes(&mirror, |status| matches!(status, Status::Current)).await;
    assert_eq!(mirror.get("a").unwrap(), Some(1));
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn the_progress_of_a_node_without_its_cluster_makes_no_mirror_younger() {
    let patient = |config: Config| config.request_timeout(Duration::from_secs(60));
    let cluster = Cluster::start_with(3, patient).await.unwrap();
    let cut_off = (cluster.leader().await.unwrap() + 1) % 3;
    let mirror = cluster
        .node(cut_off)
        .mirror::<u32>("c:")
        .eventual()
        .await
        .unwrap();
    status_becomes(&mirror, |status| matches!(status, Status::Current)).await;
    cluster.partition(&[cut_off]);
    let cut_at = Instant::now();
    let mut signal = mirror.signal.clone();
    while matches!(mirror.status(), Status::Current) {
        signal.changed().await.unwrap();
        let least = cut_at.elapsed();
        assert!(mirror.staleness() >= least);
    }
    cluster.heal();
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_mirror_that_starts_from_its_node_asks_the_leader_at_once() {
    let db = open().await;
    let mirror = db.mirror::<u32>("c:").eventual().await.unwrap();
    let opened_at = Instant::now();
    status_becomes(&mirror, |status| matches!(status, Status::Current)).await;
    // The age counts from the question, so a slow answer does not matter.
    let asked_after = opened_at.elapsed().saturating_sub(mirror.staleness());
    assert!(
        asked_after < crate::limits::MIRROR_CHECK_INTERVAL,
        "{asked_after:?}"
    );
    db.shutdown().await.unwrap();
}

/// A number whose parser holds the task of the mirror at the value 0, until the test releases it.
#[derive(Clone, Debug, PartialEq, serde::Deserialize)]
#[serde(from = "u32")]
struct Holding(u32);

static HOLD: std::sync::Barrier = std::sync::Barrier::new(2);

impl From<u32> for Holding {
    fn from(number: u32) -> Self {
        if number == 0 {
            // The other tasks of this worker continue on another thread.
            tokio::task::block_in_place(|| (HOLD.wait(), HOLD.wait()));
        }
        Self(number)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn reads_do_not_wait_for_a_mirror_in_the_middle_of_a_revision() {
    let db = open().await;
    db.put("c:a", 1).await.unwrap();
    let mirror = db.mirror::<Holding>("c:").await.unwrap();
    let written = db.put_many([("c:a", 2), ("c:b", 0)]).await.unwrap();

    HOLD.wait();
    let (value, snapshot, _) = (mirror.get("a"), mirror.snapshot(), mirror.status());
    HOLD.wait();
    assert_eq!(value.unwrap(), Some(Holding(1)));
    assert_eq!(snapshot.iter().count(), 1);

    mirror.reached(written.revision).await.unwrap();
    assert_eq!(mirror.get("a").unwrap(), Some(Holding(2)));
    db.shutdown().await.unwrap();
}
