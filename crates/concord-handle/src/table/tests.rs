//! Tests of tables and their indexes on an embedded node.

use futures::future::try_join_all;
use serde::Deserialize;

use super::*;
use crate::{Config, Doc};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Job {
    state: String,
    tries: u32,
}

fn job(state: &str, tries: u32) -> Job {
    let state = state.to_owned();
    Job { state, tries }
}

async fn open() -> (Concord, Table<Job>) {
    let config = Config::temporary().request_timeout(Duration::from_secs(60));
    let db = Concord::open(config).await.unwrap();
    let jobs = db.table("job:");
    (db, jobs)
}

fn ids(rows: Result<Vec<Row<Job>>, Error>) -> String {
    rows.unwrap().into_iter().map(|row| row.id).collect()
}

#[tokio::test]
async fn rows_are_found_by_id_by_filter_and_by_index() {
    let (db, jobs) = open().await;
    for id in 1..=5 {
        jobs.insert(id, &job(["even", "odd"][id % 2], 9 - u32::try_from(id).unwrap()))
            .await
            .unwrap();
    }
    db.put_doc("a:1", &job("odd", 0)).await.unwrap();
    assert_eq!(
        jobs.insert(1, &job("", 0)).await.unwrap_err().code(),
        "condition_failed"
    );
    assert_eq!(jobs.get("2").await.unwrap().unwrap().value, job("even", 7));
    assert!(jobs.delete(4).await.unwrap().existed);
    assert_eq!(jobs.get(4).await.unwrap(), None);

    assert_eq!(ids(jobs.list().await), "1235");
    assert_eq!(ids(jobs.list().descending().limit(2).await), "53");
    assert_eq!(ids(jobs.list().limit(0).await), "");
    let odd = jobs.query().filter("value.state == 'odd'");
    assert_eq!(ids(odd.order_by("$.tries").limit(2).await), "53");
    db.ensure_index("state", "$.state").await.unwrap();
    assert_eq!(ids(jobs.lookup("state").equal("odd").limit(2).await), "13");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_record_of_another_shape_is_named() {
    let (db, jobs) = open().await;
    db.put("job:1", serde_json::json!({"state": "", "tries": "x"}))
        .await
        .unwrap();
    db.put("job:2", r#"{"state": "text", "tries": 2}"#).await.unwrap();
    for error in [
        jobs.get(1).await.unwrap_err(),
        jobs.list().await.unwrap_err(),
        jobs.update(1, |_| {}).await.unwrap_err(),
        db.get_doc::<Job>("job:1").await.unwrap_err(),
    ] {
        assert_eq!(
            (error.code(), error.message()),
            ("invalid_value", "job:1: tries: expected u32")
        );
    }
    let rows: Vec<_> = jobs.list().stream().map(Result::ok).collect().await;
    assert!(rows[0].is_none() && rows[1].as_ref().unwrap().tries == 2);
    let entry = db.get("job:2").await.unwrap().data.unwrap();
    assert_eq!(entry.parse::<Job>().unwrap(), job("text", 2));
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn concurrent_updates_all_count_and_keep_the_lifetime() {
    let (db, jobs) = open().await;
    let (hour, new) = (Duration::from_secs(3_600), job("new", 0));
    let lease = db.lease_grant(hour).await.unwrap().id;
    jobs.put(1, &new).ttl(hour).await.unwrap();
    jobs.put(2, &new).lease(lease).await.unwrap();
    for id in [1, 2] {
        let before = jobs.get(id).await.unwrap().unwrap();
        let tasks = (0..5).map(|_| {
            let jobs = jobs.clone();
            tokio::spawn(async move { jobs.update(id, |job| job.tries += 1).await.unwrap().unwrap() })
        });
        let rows = try_join_all(tasks).await.unwrap();
        let after = jobs.get(id).await.unwrap().unwrap();
        assert!(rows.contains(&after));
        assert_eq!(
            (after.tries, after.expires_at, after.lease),
            (5, before.expires_at, before.lease)
        );
        assert_eq!(
            jobs.update(id, |_| {}).await.unwrap(),
            Some(after),
            "nothing is written"
        );
    }
    assert_eq!(jobs.update(3, |job| job.tries += 1).await.unwrap(), None);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_update_with_an_unknown_outcome_is_not_repeated() {
    let short = |config: Config| config.request_timeout(Duration::from_millis(300));
    let cluster = crate::testing::Cluster::start_with(1, short).await.unwrap();
    let (jobs, long) = (cluster.node(0).table("job:"), Duration::from_secs(60));
    jobs.put(1, &job("new", 0)).timeout(long).await.unwrap();
    let mut calls = 0;
    // On a busy machine, a request can time out before it is sent.
    loop {
        let stalling = |job: &mut Job| {
            cluster.stall_disk(0);
            (calls, job.tries) = (calls + 1, job.tries + 1);
        };
        let error = jobs.update(1, stalling).await.unwrap_err();
        cluster.release_disk(0);
        if error.may_have_written() {
            break;
        }
        calls = 0;
    }
    cluster.node(0).put("later", "x").timeout(long).await.unwrap();
    let rows = jobs.list().with(|scan| scan.timeout(long)).await.unwrap();
    assert!(calls == 1 && rows[0].tries <= 1);
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn an_ensured_index_is_ready_and_has_the_wanted_definition() {
    let (db, jobs) = open().await;
    let many = (0..1_500).map(|id| (jobs.key(id), Doc(job("same", id))));
    for items in many.collect::<Vec<_>>().chunks(500) {
        db.put_many(items.iter().cloned()).await.unwrap();
    }
    let ensure = || jobs.ensure_index("i", "$.tries").unique().into_future();
    try_join_all([ensure(), ensure(), ensure()]).await.unwrap();
    assert_eq!(ids(jobs.lookup("i").equal(1_499).await), "1499");
    assert_eq!(ensure().await.unwrap().entries, 1_500);

    let other = jobs.ensure_index("i", "$.state").await.unwrap_err();
    let both = "index i is unique on `$.tries` of the keys `job:*` with JSON text, not on `$.state` of the keys `job:*`";
    assert!(other.message().starts_with(both), "{other}");
    db.create_index("partial", "$.state")
        .without_existing()
        .await
        .unwrap();
    for (ensure, code) in [
        (jobs.ensure_index("i", "$.tries"), "already_exists"),
        (db.ensure_index("i", "$.tries").unique(), "already_exists"),
        (db.ensure_index("partial", "$.state"), "already_exists"),
        (jobs.ensure_index("state", "$.state").unique(), "unique_violation"),
        (jobs.ensure_index("broken", "$["), "invalid_request"),
    ] {
        assert_eq!(ensure.await.unwrap_err().code(), code);
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_update_keeps_unknown_fields_and_a_put_replaces_them() {
    let (db, jobs) = open().await;
    let newer = db.table::<serde_json::Value>("job:");
    newer.ensure_index("mail", "$.mail").unique().await.unwrap();
    let row = |tries| serde_json::json!({"state": "new", "tries": tries, "mail": "a@example.org"});
    newer.put(1, &row(0)).await.unwrap();
    jobs.update(1, |job| job.tries += 1).await.unwrap();
    let shown = serde_json::to_value(newer.get(1).await.unwrap()).unwrap();
    assert!(shown["id"] == "1" && shown["value"] == row(1), "{shown}");
    assert_eq!(
        newer.put(2, &row(0)).await.unwrap_err().code(),
        "unique_violation"
    );
    jobs.put(1, &job("new", 0)).await.unwrap();
    newer.put(2, &row(0)).await.unwrap();

    let rates = db.table::<Option<f64>>("rate:");
    rates.put(1, &None).await.unwrap();
    let update = rates.update(1, |rate| *rate = Some(f64::INFINITY));
    for error in [
        update.await.unwrap_err(),
        rates.put(1, &Some(f64::NAN)).await.unwrap_err(),
    ] {
        assert!(
            error.code() == "invalid_value" && error.message().ends_with("must be finite"),
            "{error}"
        );
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn queries_and_new_indexes_see_rows_that_are_text() {
    let (db, jobs) = open().await;
    // Release 0.3.0 has created the indexes of tables like this.
    db.ensure_index("old", "$.state").prefix("job:").await.unwrap();
    jobs.ensure_index("old", "$.state").await.unwrap();
    assert!(jobs.ensure_index("old", "$.state").json().await.is_err());
    jobs.put(1, &job("a", 1)).await.unwrap();
    db.put("job:2", r#"{"state": "a", "tries": 2}"#).await.unwrap();
    assert_eq!(
        ids(jobs
            .query()
            .filter("value.state == 'a'")
            .order_by("$.tries")
            .await),
        "12"
    );
    jobs.ensure_index("new", "value.state").await.unwrap();
    let state = "a".to_owned();
    assert_eq!(ids(jobs.lookup("new").equal(&state).await), "12");
    jobs.ensure_index("tries", "$.tries").unique().await.unwrap();
    db.ensure_index("tries", "$.tries")
        .prefix("job:")
        .unique()
        .await
        .unwrap();
    assert_eq!(
        jobs.put(3, &job("b", 2)).await.unwrap_err().code(),
        "unique_violation"
    );
    let by_index = jobs
        .query()
        .filter("value.tries == 2")
        .with(|query| query.max_scanned(1));
    assert_eq!(ids(by_index.order_by("$.state").await), "2");

    db.put_many([("name:1", "ada"), ("name:2", "5"), ("count:1", "5")])
        .await
        .unwrap();
    let (names, counts) = (db.table::<String>("name:"), db.table::<u32>("count:"));
    assert_eq!(
        names.query().filter("value in ['ada', '5']").await.unwrap().len(),
        2
    );
    assert_eq!(counts.query().filter("value > 4").await.unwrap().len(), 1);
    assert_eq!(names.ensure_index("name", "value").await.unwrap().entries, 2);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn typed_ids_sort_by_value() {
    let (db, plain) = open().await;
    let (jobs, pairs) = (
        plain.clone().keyed::<i32>(),
        db.table::<i32>("pair:").keyed::<(String, i32)>(),
    );
    for (name, id) in [("a", 10), ("ab", -1), ("a", 2)] {
        jobs.insert(id, &job(name, 0)).await.unwrap();
        pairs.insert((name.to_owned(), id), &id).await.unwrap();
    }
    let ids = |rows: Vec<KeyedRow<i32, Job>>| Vec::from_iter(rows.iter().map(|row| row.id));
    assert_eq!(ids(jobs.list().await.unwrap()), [-1, 2, 10]);
    assert_eq!(ids(jobs.range(0..).descending().await.unwrap()), [10, 2]);
    assert_eq!(
        ids(jobs.query().filter("value.state == 'a'").await.unwrap()),
        [2, 10]
    );
    assert!(
        pairs
            .starting_with("a")
            .await
            .unwrap()
            .iter()
            .map(|row| row.value)
            .eq([2, 10])
    );
    let listed = db.transaction(async |tx| tx.list(&pairs).starting_with("ab".to_owned()).await);
    assert_eq!(listed.await.unwrap(), [(("ab".to_owned(), -1), -1)]);
    plain.put(7, &job("", 0)).await.unwrap();
    assert_eq!(
        jobs.list().await.unwrap_err().message(),
        "job:7: not a key of a table with ids of the type i32"
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn eventual_reads_of_a_table_need_no_quorum() {
    let cluster = crate::testing::Cluster::start(2).await.unwrap();
    let jobs = cluster.node(0).table("job:");
    let written = jobs
        .put(1, &job("new", 0))
        .timeout(Duration::from_secs(60))
        .await
        .unwrap();
    let local = jobs.eventual().min_revision(written.revision);
    local.get(1).await.unwrap();
    cluster.partition(&[0]);
    assert!(local.clone().get(1).await.unwrap().is_some());
    assert_eq!(ids(local.list().await) + &ids(local.query().await), "11");
    assert_eq!(
        jobs.max_staleness(Duration::ZERO)
            .get(1)
            .await
            .unwrap_err()
            .code(),
        "not_ready"
    );
    cluster.heal();
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_table_that_is_too_large_to_scan_keeps_using_an_index_of_documents() {
    let (db, jobs) = open().await;
    db.ensure_index("old", "$.tries").prefix("job:").await.unwrap();
    db.put_many((0..40).map(|id| (jobs.key(id), Doc(job("a", id)))))
        .await
        .unwrap();
    db.put("job:text", r#"{"state": "a", "tries": 99}"#)
        .await
        .unwrap();
    let bounded = || {
        jobs.query()
            .order_by("$.tries")
            .with(|query| query.max_scanned(10).limit(1))
    };
    assert_eq!(ids(bounded().filter("value.tries > 37").await), "3839");
    assert_eq!(ids(bounded().descending().limit(2).await), "3938");
    jobs.ensure_index("new", "$.tries").await.unwrap();
    assert_eq!(ids(bounded().filter("value.tries > 37").await), "3839text");
    assert_eq!(ids(bounded().descending().limit(2).await), "text39");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_list_has_the_rows_of_its_stream_and_no_hidden_one() {
    let config = Config::temporary().request_timeout(Duration::from_secs(60));
    let db = Concord::open(config.with_auth()).await.unwrap();
    let rows = (0..3_000).map(|id| (format!("job:{id}"), Doc(job("queued", id))));
    for batch in Vec::from_iter(rows).chunks(500) {
        db.put_many(batch.to_vec()).await.unwrap();
    }
    let (jobs, before) = (db.table::<Job>("job:"), db.revision());
    let large = job(&"large".repeat(1_000), 1);
    jobs.put(11, &large).compress(true).await.unwrap();
    jobs.put(12, &large)
        .ttl(Duration::from_secs(3_600))
        .await
        .unwrap();
    db.put(
        "job:13",
        "\u{feff}{\"state\": \"text\", \"tries\": 2, \"new\": 1}",
    )
    .await
    .unwrap();
    db.put_many([("job", 1), ("job;", 1)]).await.unwrap();

    let read = concord_auth::Permissions::of(&[concord_auth::Permission::Read]);
    db.create_role_at("some", read, &["job:1*", "job:*7"])
        .await
        .unwrap();
    let token = db.create_token().role("some").await.unwrap();
    let restricted = db.as_principal(token.secret.expose()).table::<Job>("job:");
    for (table, count) in [(&jobs, 3_000), (&restricted, 1_300)] {
        assert_eq!(table.list().await.unwrap().len(), count);
        let reads = || {
            [
                table.list(),
                table.list().descending().limit(1_200),
                table.list().with(|scan| scan.between("job:12", "job:28")),
                table.list().with(|scan| scan.prefix("j")),
                table.list().with(|scan| scan.revision(before)),
            ]
        };
        for (list, streamed) in reads().into_iter().zip(reads()) {
            let streamed: Vec<_> = streamed.stream().map(Result::unwrap).collect().await;
            assert!(streamed.len() > 100 && list.await.unwrap() == streamed);
        }
    }

    jobs.update(13, |job| job.tries += 1).await.unwrap();
    let stored = db.get_doc::<serde_json::Value>("job:13").await.unwrap().data;
    assert_eq!(
        stored,
        Some(serde_json::json!({"state": "text", "tries": 3, "new": 1}))
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_compaction_during_a_list_does_not_fail_it() {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    static READ: AtomicUsize = AtomicUsize::new(0);
    #[derive(Serialize)]
    struct Counted(u32);
    impl<'de> Deserialize<'de> for Counted {
        fn deserialize<D: serde::Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
            READ.fetch_add(1, Relaxed);
            Job::deserialize(source).map(|job| Self(job.tries))
        }
    }

    let (db, jobs) = open().await;
    let rows = (0..3_000).map(|id| (format!("job:{id}"), Doc(job(&"x".repeat(500), 1))));
    for batch in Vec::from_iter(rows).chunks(500) {
        db.put_many(batch.to_vec()).await.unwrap();
    }
    let counted = db.table::<Counted>("job:");
    let mut list = counted.list().into_future();
    while READ.load(Relaxed) == 0 {
        assert!(futures::poll!(&mut list).is_pending());
        tokio::task::yield_now().await;
    }
    assert!(READ.load(Relaxed) < 3_000);
    jobs.put(999, &job("later", 2)).await.unwrap();
    db.compact(db.revision()).await.unwrap();
    let tries = Vec::from_iter(list.await.unwrap().iter().map(|row| row.value.0));
    assert_eq!(tries, [1; 3_000]);
    db.shutdown().await.unwrap();
}
