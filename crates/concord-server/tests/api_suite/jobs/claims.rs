//! What only an HTTP worker meets: other nodes, lost answers, and requests that wait.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde_json::{Value, json};

use super::{Worker, enqueue, start, twice};
use crate::api_suite::patience::{PATIENCE, eventually};
use crate::workers::Api;

fn writing(claim: &Value) -> Value {
    json!({"claim": claim, "success": [{"add": {"key": "n", "delta": 1}}]})
}

#[tokio::test]
async fn a_lost_or_foreign_claim_writes_nothing_and_a_renewal_names_it() {
    let (cluster, db, api) = start(1).await;
    let (worker, other) = (Worker::start(&api, 60).await, Worker::start(&api, 60).await);
    let mut claims = Vec::new();
    for id in ["held", "cancelled", "failed"] {
        enqueue(&api, json!({"id": id, "value": null})).await;
        claims.push(worker.claim_one().await);
    }
    let cancelled = twice(&api, "DELETE queues/q/jobs/cancelled", Value::Null).await;
    assert_eq!(cancelled.unwrap()["state"], "running");
    worker
        .post("fail", json!({"claim": claims[2], "error": "e"}))
        .await
        .unwrap();
    assert_eq!(worker.claim(1, 0).await[0]["attempt"], 2);
    for (by, claim) in [&other, &worker, &worker].into_iter().zip(&claims) {
        let mut body = writing(claim);
        body["failure"] = body["success"].clone();
        assert_eq!(by.post("complete", body).await.unwrap_err(), "condition_failed");
        let ended = by.post("give_up", json!({"claim": claim, "error": "e"})).await;
        assert_eq!(ended.unwrap_err(), "condition_failed");
    }
    assert_eq!(
        worker.post("complete", writing(&json!("0:x"))).await.unwrap_err(),
        "invalid_request"
    );
    assert!(!db.exists("n").await.unwrap().data);
    let mut renewed = worker.post("renew", json!({"claims": claims})).await.unwrap();
    assert!(
        renewed
            .as_object_mut()
            .unwrap()
            .remove("revision")
            .unwrap()
            .is_u64()
    );
    assert_eq!(
        renewed,
        json!({"ttl_ms": 60_000, "cancelled": [claims[1]], "lost": [claims[2]]})
    );

    twice(&api, &format!("DELETE {}", worker.path), Value::Null)
        .await
        .unwrap();
    assert_eq!(
        worker.post("claim", json!({})).await.unwrap_err(),
        "lease_not_found"
    );
    assert_eq!(other.claim(1, 0).await[0]["attempt"], 1);
    assert_eq!(db.scan().prefix("@queue:q#stopped#").await.unwrap().count, 0);
    cluster.stop().await;
}

#[tokio::test]
async fn each_retry_gets_its_first_answer() {
    let (cluster, db, api) = start(1).await;
    twice(&api, "POST queues/q/workers", json!({"ttl": 60}))
        .await
        .unwrap();
    let worker = Worker::start(&api, 60).await;
    let (id, jobs) = (api.write_id().await, json!({"jobs": [{"value": "a"}]}));
    let added = api.send("POST queues/q/bulk", &jobs, Some(&id)).await;
    for (end, mut body) in [
        ("snooze", json!({"after": 0})),
        ("wait", json!({"after": 0})),
        ("fail", json!({"error": "e"})),
        ("complete", writing(&Value::Null)),
    ] {
        let claimed = twice(&api, &worker.request("claim"), json!({})).await.unwrap();
        body["claim"] = claimed["jobs"][0]["claim"].clone();
        twice(&api, &worker.request(end), body).await.unwrap();
    }
    assert_eq!(api.send("POST queues/q/bulk", &jobs, Some(&id)).await, added);
    let status = db.queue::<Value>("q").status().await.unwrap();
    assert_eq!((status.waiting, status.running, status.workers), (0, 0, 2));
    assert_eq!(db.increment("n", 0).await.unwrap().value, 1);
    for (replace, is_new, is_replaced) in [(true, true, false), (true, false, true), (false, false, false)] {
        let job = twice(
            &api,
            "POST queues/q/jobs",
            json!({"id": "j", "value": 1, "replace": replace}),
        )
        .await;
        assert_eq!(
            job,
            Ok(json!({"id": "j", "is_new": is_new, "is_replaced": is_replaced}))
        );
    }
    cluster.stop().await;
}

#[tokio::test]
async fn only_one_attempt_of_a_claim_waits() {
    let (cluster, _, api) = start(1).await;
    let worker = Worker::start(&api, 60).await;
    let (id, request, body) = (
        api.write_id().await,
        worker.request("claim"),
        json!({"wait": 600, "max": 2}),
    );
    let mut attempts: FuturesUnordered<_> = (0..2).map(|_| api.send(&request, &body, Some(&id))).collect();
    let first = tokio::time::timeout(PATIENCE, attempts.next()).await.unwrap();
    assert_eq!(first, Some(Ok(json!({"jobs": []}))));
    let jobs = json!({"jobs": [{"id": "z", "at": 1, "value": 1}, {"id": "a", "at": 2, "value": 1}]});
    api.write("POST queues/q/bulk", jobs).await.unwrap();
    let second = attempts.next().await.unwrap().unwrap();
    assert_eq!(second["jobs"][1]["id"], "a");
    assert_eq!(api.send(&request, &body, Some(&id)).await, Ok(second));
    let misspelled = format!("DELETE {}", worker.path.replace("/q/", "/x/"));
    assert_eq!(
        api.write(&misspelled, Value::Null).await.unwrap_err(),
        "not_found"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn a_late_retry_brings_no_deleted_schedule_back() {
    let (cluster, db, api) = start(1).await;
    let (request, rule) = ("PUT queues/q/schedules/s", json!({"every": "1d", "value": 1}));
    api.write(request, rule.clone()).await.unwrap();
    let id = api.write_id().await;
    for existed in [true, false] {
        api.send(request, &rule, Some(&id)).await.unwrap();
        assert_eq!(db.queue::<u8>("q").delete_schedule("s").await.unwrap(), existed);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_false_compare_keeps_the_claim_and_a_completion_can_enqueue_its_id() {
    let (cluster, _, api) = start(1).await;
    let worker = Worker::start(&api, 60).await;
    enqueue(&api, json!({"id": "j", "value": 1})).await;
    let claim = worker.claim_one().await;
    let body = json!({
        "claim": claim,
        "compare": [{"key": "k", "exists": true}],
        "success": [{"enqueue": {"queue": "q", "id": "j", "value": "AAE=", "format": "binary"}}],
        "failure": [{"put": {"key": "k", "value": 1}}],
    });
    for succeeded in [false, true] {
        assert_eq!(
            worker.post("complete", body.clone()).await.unwrap()["succeeded"],
            succeeded
        );
    }
    let again = &worker.claim(1, 0).await[0];
    assert_eq!(
        json!([again["value"], again["format"], again["attempt"]]),
        json!(["AAE=", "binary", 1])
    );
    cluster.stop().await;
}

#[tokio::test]
async fn a_claim_whose_answer_was_lost_returns_while_its_worker_lives() {
    let (cluster, _, api) = start(1).await;
    for id in ["held", "lost"] {
        enqueue(&api, json!({"id": id, "value": 1})).await;
    }
    let worker = Worker::start(&api, 5).await;
    let held = worker.claim_one().await;
    worker.claim_one().await;
    let again = eventually("the job returns", async || {
        let renewed = worker.post("renew", json!({"claims": [held]})).await.unwrap();
        assert_eq!(renewed["lost"], json!([]));
        worker.claim(1, 1).await.pop()
    });
    let again = again.await;
    assert_eq!(json!([again["id"], again["attempt"]]), json!(["lost", 1]));
    cluster.stop().await;
}

#[tokio::test]
async fn another_node_takes_the_completion_and_the_time_limit() {
    let (cluster, _, _) = start(3).await;
    let mut worker = Worker::start(&Api::new([cluster.url(2)]), 60).await;
    enqueue(&worker.api, json!({"id": "a", "value": 1})).await;
    enqueue(&worker.api, json!({"id": "b", "value": 1, "time_limit": 1})).await;
    let jobs = worker.claim(2, 0).await;
    cluster.node(2).shutdown().await.unwrap();
    worker.api = Api::new([cluster.url(1)]);
    let done = worker.post("complete", writing(&jobs[0]["claim"])).await;
    assert_eq!(done.unwrap()["succeeded"], true);
    let again = &worker.claim(1, 30).await[0];
    assert_eq!(json!([again["id"], again["attempt"]]), json!(["b", 2]));
    cluster.stop().await;
}

#[tokio::test]
async fn idle_workers_share_their_watches_and_one_job_wakes_one() {
    let (cluster, db, api) = start(1).await;
    let workers = futures::future::join_all((0..120).map(|_| Worker::start(&api, 600))).await;
    let waits = workers.into_iter().map(|worker| {
        tokio::spawn(async move {
            worker
                .api
                .send(&worker.request("claim"), &json!({"wait": 600}), None)
                .await
        })
    });
    let mut waits: FuturesUnordered<_> = waits.collect();
    let entries = || cluster.node(0).status().unwrap().applied_index.get();
    for _ in 0..3 {
        let (before, began) = (entries(), std::time::Instant::now());
        db.queue::<u8>("q").enqueue(&7).await.unwrap();
        assert_eq!(
            waits.next().await.unwrap().unwrap().unwrap()["jobs"][0]["value"],
            7
        );
        // The clock adds at most ten entries a second.
        assert!(u128::from(entries() - before) <= 3 + began.elapsed().as_millis() / 100);
    }
    assert_eq!(cluster.node(0).watchers().unwrap().len(), 2);
    // A scan needs the memory for answers, of which a waiting claim must hold none.
    api.send("GET kv", &Value::Null, None).await.unwrap();
    assert!(waits.iter().all(|wait| !wait.is_finished()));
    tokio::time::timeout(PATIENCE, cluster.stop()).await.unwrap();
    assert!(waits.all(async |ended| ended.unwrap().is_err()).await);
}

#[tokio::test]
async fn an_answer_is_bounded_and_the_other_jobs_keep_their_attempts() {
    let (cluster, db, api) = start(1).await;
    for _ in 0..3 {
        db.queue::<String>("q")
            .enqueue(&"x".repeat(600_000))
            .await
            .unwrap();
    }
    let worker = Worker::start(&api, 60).await;
    assert_eq!(worker.claim(128, 0).await.len(), 2);
    assert_eq!(worker.claim(128, 0).await[0]["attempt"], 1);
    assert!(worker.claim(128, 0).await.is_empty());
    for body in [
        json!({"max": 0}),
        json!({"max": 129}),
        json!({"wait": "1h"}),
        json!({"wait": -1}),
    ] {
        assert_eq!(worker.post("claim", body).await.unwrap_err(), "invalid_request");
    }
    api.write(&format!("DELETE {}", worker.path), Value::Null)
        .await
        .unwrap();
    eventually("the dispatcher ends", async || {
        cluster.node(0).watchers().unwrap().is_empty().then_some(())
    })
    .await;
    cluster.stop().await;
}

#[tokio::test]
async fn the_producer_and_the_worker_of_the_manual_run() {
    let (cluster, db, _) = start(1).await;
    let page = include_str!("../../../../../docs/guide/jobs-http.md");
    let blocks = page
        .split("```sh\n")
        .skip(1)
        .map(|rest| rest.split("```").next().unwrap());
    let script = String::from_iter(blocks).replace("http://127.0.0.1:4000", &cluster.url(0));
    let run = move || {
        let mut shell = std::process::Command::new("sh");
        shell
            .args(["-ec", &script])
            .env("no_proxy", "*")
            .output()
            .unwrap()
    };
    let output = tokio::time::timeout(Duration::from_secs(120), tokio::task::spawn_blocking(run)).await;
    let output = output.unwrap().unwrap();
    assert!(output.status.success(), "{output:?}");
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(printed.contains("a mail to ada@example.org") && printed.contains("a mail to bob@example.org"));
    let sent = i64::try_from(printed.matches("a mail to").count()).unwrap();
    assert_eq!(db.increment("mails-sent", 0).await.unwrap().value, sent);
    let status = db.queue::<Value>("mail").status().await.unwrap();
    assert_eq!(
        (status.delayed, status.running, status.workers, status.schedules),
        (1, 0, 0, 1)
    );
    cluster.stop().await;
}

/// I31.
#[tokio::test]
async fn a_replacement_waits_until_renewals_omit_the_cancelled_claim() {
    let (cluster, _, api) = start(1).await;
    let (worker, other) = (Worker::start(&api, 60).await, Worker::start(&api, 60).await);
    enqueue(&api, json!({"id": "j", "value": 1})).await;
    let claim = worker.claim_one().await;
    let replaced = enqueue(&api, json!({"id": "j", "value": 2, "replace": true})).await;
    assert_eq!(replaced["is_replaced"], true);
    // The first list is older than the claim.
    for claims in [json!([]), json!([claim])] {
        let renewed = worker.post("renew", json!({"claims": claims})).await.unwrap();
        assert_eq!(renewed["cancelled"], claims);
        assert!(other.claim(1, 0).await.is_empty());
    }
    worker.post("renew", json!({"claims": []})).await.unwrap();
    assert_eq!(other.claim(1, 30).await[0]["value"], 2);
    cluster.stop().await;
}
