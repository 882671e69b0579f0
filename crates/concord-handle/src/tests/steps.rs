//! An operation with several steps reports a definite refusal only if it has changed nothing.

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::jobs::hosted::{HostedOptions, HostedWorker};
use crate::{Concord, Config, Doc, ErrorKind};

/// Returns a store with the tenant `acme`, and a handle of that tenant.
async fn open_with_tenant() -> (Concord, Concord) {
    let db = Concord::open(Config::temporary()).await.unwrap();
    db.tenants().create("acme").await.unwrap();
    let token = db.create_token().role("tenant_acme").await.unwrap();
    let acme = db.as_principal(token.secret.expose());
    (db, acme)
}

#[tokio::test]
async fn a_transaction_that_only_reads_gets_the_answer_of_the_log_without_an_entry() {
    use crate::txn::{between, key, prefix};

    let db = crate::Concord::open(crate::Config::temporary()).await.unwrap();
    db.put_many([("a/1", "x"), ("a/2", "y"), ("b", "z")])
        .await
        .unwrap();
    db.put("packed", "p".repeat(100_000))
        .compress(true)
        .await
        .unwrap();
    let reads = || {
        let ranges = db.txn().then(prefix("a/").get()).then(prefix("a/").get_first(1));
        let ranges = ranges
            .then(prefix("a/").get_first(2))
            .then(between("x", "y").get());
        ranges
            .then(key("b").get())
            .then(key("absent").get())
            .then(key("packed").get())
    };
    let applied = || db.service().node().published().view.applied();
    let before = applied();
    for _ in 0..20 {
        reads().await.unwrap();
    }
    // The node has entries of its own, such as its size.
    assert!(applied().get() < before.get() + 20);
    let from_view = reads().await.unwrap();
    let from_log = reads().idempotency_key("once").await.unwrap();
    assert_eq!(format!("{from_view:?}"), format!("{from_log:?}"));
    db.put("b", "later").await.unwrap();
    assert_eq!(
        reads().idempotency_key("once").await.unwrap().revision,
        from_log.revision
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_worker_that_is_refused_for_its_rate_leaves_no_lease() {
    let (db, acme) = open_with_tenant().await;
    db.tenants().update("acme").max_ops_per_sec(1).await.unwrap();
    // The grant uses up the rate, unless the machine pauses for a second.
    let started = HostedWorker::start(&acme, "acme#q", HostedOptions::default()).await;
    assert_eq!(db.leases().await.unwrap().len(), usize::from(started.is_ok()));
    assert!(!started.is_err_and(|error| error.may_have_written()));
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_worker_that_is_partly_stopped_reports_a_write() {
    let (db, acme) = open_with_tenant().await;
    let options = HostedOptions {
        ttl: Some(std::time::Duration::from_mins(5)),
        ..HostedOptions::default()
    };
    let (worker, _) = HostedWorker::start(&acme, "acme#q", options).await.unwrap();
    db.tenants().update("acme").max_ops_per_sec(1).await.unwrap();
    while let Err(error) = worker.stop().await {
        let records = db.scan().prefix("acme:").await.unwrap().records;
        let is_stopping = records.iter().any(|record| record.value.as_text() == Some(""));
        assert_eq!(error.may_have_written(), is_stopping, "{error}");
        if is_stopping {
            break;
        }
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_semaphore_that_has_stored_its_number_of_permits_reports_a_write() {
    let (db, acme) = open_with_tenant().await;
    db.tenants().update("acme").max_keys(1).await.unwrap();
    let pool = acme.semaphore("acme#pool", 2);
    for is_first_use in [true, false] {
        let error = pool.acquire(1).await.unwrap_err();
        assert_eq!(
            (error.kind(), error.may_have_written()),
            (ErrorKind::QuotaExceeded, is_first_use)
        );
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_sequence_that_has_raised_a_negative_number_reports_a_write() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    let ids = db.sequence("ids");
    ids.next().await.unwrap();
    let key = db.scan().await.unwrap().records.remove(0).key;
    db.increment(key.to_string(), -10).await.unwrap();
    let error = ids.next().await.unwrap_err();
    assert_eq!(
        (error.kind(), error.may_have_written()),
        (ErrorKind::InvalidValue, true)
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_migration_that_has_changed_rows_reports_a_write() {
    #[derive(Serialize, Deserialize)]
    struct Item {
        size: u32,
    }

    let db = Concord::open(Config::temporary()).await.unwrap();
    // These rows fill the first batch.
    for id in 0..100 {
        db.put(format!("item:{id:03}"), Doc(json!({"size": 1})))
            .await
            .unwrap();
    }
    db.put("item:last", Doc(json!({"size": "large"}))).await.unwrap();
    let items = db.table::<Item>("item:");
    for changed in [100, 0] {
        let error = items.migrate(|_, item| item.size = 2).await.unwrap_err();
        assert_eq!(
            (error.number("changed"), error.may_have_written()),
            (Some(changed), changed > 0)
        );
    }
    db.shutdown().await.unwrap();
}
