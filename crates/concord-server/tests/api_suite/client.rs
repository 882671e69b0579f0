//! The client crate against a running cluster: what the server writes, the client reads.

use std::time::Duration;

use concord_client::http::ClientError;
use concord_client::txn::key;
use concord_client::{ChangeKind, Concord, Doc, ErrorKind, IntoValue as _, ToDoc as _, Value};
use futures::TryStreamExt as _;

use crate::api_suite::cluster::Cluster;
use crate::api_suite::patience::PATIENCE;

/// The traits that the types had in release 0.2.0.
const _: () = {
    use concord_client::txn::{OneKey, Step, Transacted, Txn, When};
    use concord_client::{Get, HeldLease, Lock, LockGuard, Scan, Watch, Watcher, Write, Written};
    use std::panic::{RefUnwindSafe, UnwindSafe};

    const fn shared<T: Send + Sync + Unpin + std::fmt::Debug>() {}
    const fn builder<T: Send + Sync + Unpin + Clone>() {}
    const fn data<T: Send + Sync + Clone + UnwindSafe + RefUnwindSafe>() {}
    shared::<(Watcher, HeldLease, LockGuard)>();
    builder::<(
        Concord,
        Get<'_>,
        Scan<'_>,
        Watch<'_>,
        Lock<'_>,
        Txn<'_>,
        Write<'_, Written>,
    )>();
    data::<(When, Step, OneKey, Transacted, concord_client::Error)>();
};

#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
struct Job {
    state: String,
    tries: u64,
}

async fn connected() -> (Cluster, Concord) {
    let cluster = Cluster::start(1).await;
    let db = Concord::connect([cluster.url(0)]).unwrap();
    (cluster, db)
}

#[tokio::test]
async fn values_of_every_format_come_back_with_their_metadata() {
    let (cluster, db) = connected().await;
    let job = Job {
        state: "queued".to_owned(),
        tries: u64::MAX,
    };
    let values = [
        Value::text("ä \" \\"),
        Value::binary(vec![0, 159, 146, 150]),
        Doc(&job).into_value().unwrap(),
        Doc(()).into_value().unwrap(),
    ];
    for (place, value) in values.iter().enumerate() {
        let name = format!("a key/{place}?#%");
        let written = db
            .put(&name, value.clone())
            .ttl(Duration::from_secs(60))
            .await
            .unwrap();
        let found = db.get(&name).await.unwrap();
        let record = found.data.unwrap();
        assert_eq!((record.key.as_bytes(), &record.value), (name.as_bytes(), value));
        assert_eq!((record.mod_revision, record.version), (written.revision, 1));
        assert!(record.expires_at.is_some());
        assert_eq!(found.revision, written.revision);
    }
    let record = db.get("a key/2?#%").await.unwrap().into_inner().unwrap();
    assert_eq!(record.to_doc::<Job>().unwrap(), job);
    cluster.stop().await;
}

#[tokio::test]
async fn writes_keep_their_conditions_and_say_what_they_replaced() {
    let (cluster, db) = connected().await;
    let first = db.put("k", "a").if_absent().await.unwrap();
    let refused = db.put("k", "b").if_absent().await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ConditionFailed);
    assert!(!refused.may_have_written());
    let ClientError::Refused { status, details, .. } = refused.cause() else {
        panic!("{refused:?}");
    };
    assert_eq!((*status, details["current"]["value"].as_str()), (412, Some("a")));
    let second = db
        .put("k", "b")
        .if_mod_revision(first.revision)
        .return_previous()
        .await
        .unwrap();
    assert_eq!(second.previous.unwrap().value, Value::text("a"));
    assert_eq!(
        db.get("k")
            .revision(first.revision)
            .await
            .unwrap()
            .into_inner()
            .unwrap()
            .value,
        Value::text("a")
    );
    let deleted = db.delete("k").return_previous().await.unwrap();
    assert!(deleted.existed);
    let absent = db.get("k").await.unwrap();
    assert_eq!((absent.data, absent.revision), (None, deleted.revision));
    assert_eq!(db.increment("n", 5).await.unwrap().value, 5);
    assert_eq!(
        db.increment("n", -7).idempotency_key("once").await.unwrap().value,
        -2
    );
    assert_eq!(
        db.increment("n", -7).idempotency_key("once").await.unwrap().value,
        -2
    );
    assert!(
        db.touch("n", Duration::from_secs(60))
            .await
            .unwrap()
            .expires_at
            .is_some()
    );
    assert_eq!(db.persist("n").await.unwrap().expires_at, None);
    assert_eq!(db.get("..").await.unwrap_err().kind(), ErrorKind::InvalidKey);
    cluster.stop().await;
}

#[tokio::test]
async fn scans_lose_no_record_and_watches_no_change() {
    let (cluster, db) = connected().await;
    for number in 0..25 {
        db.put(format!("job:{number:02}"), number).await.unwrap();
    }
    let page = db.scan().prefix("job:").limit(10).await.unwrap();
    assert_eq!((page.records.len(), page.cursor.is_some()), (10, true));
    let all = db.scan().prefix("job:").limit(10).all().await.unwrap();
    assert_eq!(all.records.len(), 25);
    let past = db.scan().prefix("job:").limit(10).revision(page.revision);
    assert_eq!(past.records().try_collect::<Vec<_>>().await.unwrap(), all.records);
    let mut changes = db
        .watch()
        .prefix("job:")
        .from_revision(all.revision.next())
        .start()
        .await
        .unwrap();
    db.put("other", "x").await.unwrap();
    db.put("job:00", "again").await.unwrap();
    db.delete("job:01").await.unwrap();
    let put = changes.next().await.unwrap();
    assert_eq!(
        (put.kind, put.record.unwrap().value),
        (ChangeKind::Put, Value::text("again"))
    );
    let delete = changes.next().await.unwrap();
    assert_eq!(
        (delete.kind, delete.key.as_bytes(), delete.record),
        (ChangeKind::Delete, b"job:01".as_slice(), None)
    );
    cluster.stop().await;
}

#[tokio::test]
async fn a_transaction_does_one_of_two_lists() {
    let (cluster, db) = connected().await;
    let take = || {
        db.txn()
            .when(key("job").is_absent())
            .then(key("job").put("taken").ttl(Duration::from_secs(60)))
            .otherwise(key("job").get())
    };
    let (first, second) = (take().await.unwrap(), take().await.unwrap());
    assert!(first.succeeded && !second.succeeded);
    assert_eq!(second.records(0)[0].value, Value::text("taken"));
    let wrong = db.txn().then(key("job").get().ttl(Duration::MAX)).await;
    assert_eq!(wrong.unwrap_err().kind(), ErrorKind::InvalidRequest);
    cluster.stop().await;
}

#[tokio::test]
async fn the_server_knows_every_option_of_the_client() {
    let (cluster, db) = connected().await;
    let minute = Duration::from_secs(60);
    let lease = db.lease(minute).await.unwrap();
    let first = db.put("a", 1).lease(lease.id()).await.unwrap();
    let record = db.get("a").eventual().min_revision(first.revision).await.unwrap();
    assert_eq!(record.data.unwrap().lease, Some(lease.id()));
    let second = db.put("b", "x").if_absent().ttl(minute).await.unwrap();
    let third = db.put("a", 2).if_present().if_true("value == 1").await;
    assert_eq!(third.unwrap_err().kind(), ErrorKind::InvalidRequest);
    let scan = db.scan().between("a", "c").descending().eventual();
    let page = scan.revision(second.revision).await.unwrap();
    let keys: Vec<_> = page.records.iter().map(|record| record.key.as_bytes()).collect();
    assert_eq!(keys, [b"b", b"a"]);
    assert_eq!(db.scan().from("b").await.unwrap().records.len(), 1);
    let done = db
        .txn()
        .when(key("a").value_is(1))
        .when(key("a").holds("value < 2"))
        .when(key("b").mod_revision_is(second.revision))
        .when(key("b").exists())
        .then(key("c").put("y").lease(lease.id()))
        .then(key("b").touch(minute))
        .then(key("a").delete())
        .then(key("c").get())
        .await
        .unwrap();
    assert!(done.succeeded);
    assert_eq!(done.records(3)[0].lease, Some(lease.id()));
    let mut changes = db
        .watch()
        .key("c")
        .from_revision(done.revision)
        .start()
        .await
        .unwrap();
    assert_eq!(changes.next().await.unwrap().kind, ChangeKind::Put);
    let deleted = db
        .delete("b")
        .if_true("value == 'x'")
        .return_previous()
        .await
        .unwrap();
    assert!(deleted.previous.is_some());
    lease.revoke().await.unwrap();
    assert_eq!(changes.next().await.unwrap().record, None);
    cluster.stop().await;
}

#[tokio::test]
async fn a_lock_has_one_holder_whose_number_grows() {
    let (cluster, db) = connected().await;
    let guard = db
        .lock("reports")
        .acquire_within(Duration::from_secs(10))
        .await
        .unwrap();
    let refused = db
        .lock("reports")
        .acquire_within(Duration::from_millis(50))
        .await
        .unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ConditionFailed);
    let fence = guard.fence();
    let next = {
        let db = db.clone();
        tokio::spawn(async move { db.lock("reports").acquire_within(Duration::from_secs(30)).await })
    };
    guard.release().await.unwrap();
    let next = next.await.unwrap().unwrap();
    assert!(next.fence() > fence);
    // The embedded handle has the same lock, and can take it away.
    let lock = cluster.node(0).lock("reports");
    let holder = lock.holder().await.unwrap().unwrap();
    assert_eq!(holder.token.get(), next.fence());
    db.handle().delete(holder.key).await.unwrap();
    tokio::time::timeout(PATIENCE, next.lost()).await.unwrap();
    assert!(next.guard().put("late", 1).await.is_err());
    drop(
        db.lock("reports")
            .ttl(PATIENCE * 10)
            .acquire_within(Duration::ZERO)
            .await
            .unwrap(),
    );
    assert!(
        lock.acquire_within(PATIENCE).await.unwrap().is_some(),
        "a drop releases it"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn without_a_node_nothing_was_written() {
    let address = concord_launch::free_address().unwrap().to_string();
    let db = Concord::connect([address]).unwrap();
    let error = db.put("k", "v").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoQuorum);
    assert!(!error.may_have_written());
}
