//! `/txn` has the checks and the steps of a Rust transaction.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Worker, start, twice};
use crate::workers::Api;

async fn holds(api: &Api, compare: Value) -> bool {
    let done = api.write("POST txn", json!({"compare": [compare]})).await;
    done.unwrap()["succeeded"] == true
}

#[tokio::test]
async fn a_range_is_unchanged_only_without_a_delete_an_insert_or_a_change() {
    let (cluster, db, api) = start(1).await;
    let delete = |key| json!({"delete": {"key": key}});
    let put = |key| json!({"put": {"key": key, "value": 2}});
    db.put_many([("on:a", 1), ("on:b", 1), ("on:c", 1)])
        .await
        .unwrap();
    for (change, count) in [
        (vec![delete("on:a")], 2),
        (vec![put("on:d")], 3),
        (vec![put("on:b")], 3),
        (vec![delete("on:c"), put("on:e")], 3),
    ] {
        let since = db.put("other", 1).await.unwrap().revision.get();
        db.put("other", 2).await.unwrap();
        let unchanged = json!({"prefix": "on:", "unchanged_since": since});
        let done = twice(
            &api,
            "POST txn",
            json!({"compare": [unchanged], "success": change}),
        )
        .await;
        assert_eq!(done.unwrap()["succeeded"], true);
        assert!(!holds(&api, unchanged).await, "{change:?}");
        assert!(holds(&api, json!({"prefix": "on:", "count": count})).await);
        assert!(!holds(&api, json!({"prefix": "on:", "count": count + 1})).await);
    }
    let absent = json!({"key": "none", "unchanged_since": 1});
    assert!(holds(&api, absent.clone()).await);
    db.compact(db.revision()).await.unwrap();
    assert!(!holds(&api, absent).await);
    cluster.stop().await;
}

#[tokio::test]
async fn a_lookup_is_unchanged_until_a_record_enters_or_leaves_it() {
    let (cluster, db, api) = start(1).await;
    let seats = db.table::<String>("seat:");
    seats.ensure_index("owner", "value").await.unwrap();
    for (id, owner, is_unchanged) in [("1", "ada", false), ("2", "bob", true), ("1", "bob", false)] {
        let since = db.put("other", 1).await.unwrap().revision.get();
        let lookup = json!({"index": "owner", "value": "ada"});
        let compare = json!({"prefix": "seat:", "lookup": lookup, "unchanged_since": since});
        assert!(holds(&api, compare.clone()).await);
        seats.put(id, &owner.to_owned()).await.unwrap();
        assert_eq!(holds(&api, compare).await, is_unchanged);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn only_the_steps_that_ask_for_it_keep_the_deadline() {
    let (cluster, db, api) = start(1).await;
    for key in ["added", "kept", "replaced"] {
        db.put(key, 1).ttl(Duration::from_secs(600)).await.unwrap();
    }
    let records = async || db.scan().await.unwrap().records;
    let before = records().await;
    let steps = json!([
        {"add": {"key": "added", "delta": 4, "initial_ttl": "1d"}},
        {"put": {"key": "kept", "value": 2, "keep_ttl": true}},
        {"put": {"key": "replaced", "value": 2, "return_previous": true}},
        {"add": {"key": "unused", "delta": -3, "initial_ttl": "1d"}},
        {"get": {"prefix": ""}},
    ]);
    let results = &twice(&api, "POST txn", json!({"success": steps})).await.unwrap()["results"];
    let read = results[4]["get"]["records"].as_array().unwrap();
    assert_eq!(
        Value::from_iter(read.iter().map(|record| record["value"].clone())),
        json!([5, 2, 2, -3])
    );
    let after = records().await;
    assert!((0..2).all(|key| before[key].expires_at == after[key].expires_at));
    assert!(after[2].expires_at.is_none() && after[3].expires_at.is_some());
    assert_eq!(results[2]["put"]["previous"]["value"], 1);
    cluster.stop().await;
}

#[tokio::test]
async fn concurrent_replacements_leave_one_job_and_run_no_failure_branch() {
    let (cluster, db, api) = start(1).await;
    let body = json!({
        "success": [
            {"enqueue": {"queue": "q", "id": "j", "value": 1, "after": 60, "replace": true}},
            {"cancel": {"queue": "q", "id": "none"}},
            {"add": {"key": "n", "delta": 1}},
        ],
        "failure": [{"add": {"key": "n", "delta": 100}}],
    });
    let all = futures::future::try_join_all((0..8).map(|_| twice(&api, "POST txn", body.clone()))).await;
    let is_new = |done: &&Value| done["results"][0]["enqueue"]["is_new"] == true;
    assert_eq!(all.unwrap().iter().filter(is_new).count(), 1);
    assert_eq!(db.increment("n", 0).await.unwrap().value, 8);
    assert_eq!(db.scan().prefix("@queue:").await.unwrap().count, 2);
    cluster.stop().await;
}

#[tokio::test]
async fn a_transaction_has_the_parts_of_a_closure_and_a_wrong_one_writes_nothing() {
    let (cluster, db, api) = start(1).await;
    let (add, job) = (
        json!({"add": {"key": "n", "delta": 1}}),
        json!({"enqueue": {"queue": "q", "value": 1}}),
    );
    for body in [
        json!({"success": [add, {"put": {"key": "n", "value": 1}}]}),
        json!({"success": [{"put": {"key": "n", "value": 1, "ttl": 5, "keep_ttl": true}}]}),
        json!({"success": [add], "failure": [job]}),
        json!({"success": [{"txn": {"success": [job]}}]}),
        json!({"success": [job, {"enqueue": {"value": 1}}]}),
        json!({"success": [job, {"txn": {"compare": [{"prefix": "a", "count": 0}]}}]}),
        json!({"compare": [{"prefix": "a", "count": 0, "op": "<"}]}),
        json!({"compare": [{"prefix": "a", "count": 0, "lookup": {"index": "i"}}]}),
    ] {
        assert_eq!(
            api.write("POST txn", body.clone()).await.unwrap_err(),
            "invalid_request",
            "{body}"
        );
    }
    for (step, most) in [(add, 10_000), (job, 3_333)] {
        let refused = api
            .write("POST txn", json!({"success": vec![&step; most + 1]}))
            .await;
        assert_eq!(refused.unwrap_err(), "batch_too_large");
        api.write("POST txn", json!({"success": vec![&step; most]}))
            .await
            .unwrap();
    }
    assert_eq!(db.increment("n", 0).await.unwrap().value, 10_000);
    assert_eq!(db.queue::<u8>("q").status().await.unwrap().waiting, 3_333);
    cluster.stop().await;
}

#[tokio::test]
async fn several_jobs_are_completed_together_or_not_at_all() {
    let (cluster, db, api) = start(1).await;
    let jobs = vec![json!({"enqueue": {"queue": "q", "value": 1}}); 129];
    api.write("POST txn", json!({"success": jobs})).await.unwrap();
    let worker = Worker::start(&api, 600).await;
    let mut claims = Vec::new();
    while claims.len() < 129 {
        claims.extend(worker.claim(128, 60).await.iter().map(|job| job["claim"].clone()));
    }
    let left = async || {
        db.scan()
            .prefix("@queue:q#job#")
            .all()
            .await
            .unwrap()
            .records
            .len()
    };
    let complete = async |body| twice(&api, &worker.request("complete"), body).await;
    complete(json!({"claim": claims[70]})).await.unwrap();

    let refused = complete(json!({"claim": claims[0], "also": claims})).await;
    assert!(refused.unwrap_err().contains("condition_failed"));
    assert_eq!(left().await, 128);
    claims.remove(70);
    let done = complete(json!({"claim": claims[0], "also": claims})).await;
    assert_eq!(done.unwrap()["succeeded"], true);
    assert_eq!(left().await, 0);
    cluster.stop().await;
}
