//! A claim delivers what it takes: to tenants with quotas, and only to workers that renew.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::rights::with_role;
use super::{Worker, enqueue, start};
use crate::api_suite::cluster::Cluster;
use crate::api_suite::patience::eventually;
use crate::workers::Api;

async fn worker_of_tenant(api: &Api) -> Result<Worker, String> {
    let started = api
        .write("POST queues/acme%23q/workers", json!({"ttl": 600}))
        .await?;
    Ok(Worker {
        api: api.clone(),
        path: format!("queues/acme%23q/workers/{}", started["worker"].as_str().unwrap()),
    })
}

#[tokio::test]
async fn a_claim_and_a_bulk_request_each_count_once_against_a_rate() {
    let cluster = Cluster::start_with_auth(1).await;
    let tenants = cluster.node(0).tenants();
    tenants.create("acme").max_ops_per_sec(10).await.unwrap();
    let api = with_role(&cluster, "tenant_acme").await;
    let jobs: Vec<Value> = (0..128)
        .map(|id| json!({"id": id.to_string(), "value": id}))
        .collect();
    let added = api
        .send("POST queues/acme%23q/bulk", &json!({"jobs": jobs}), None)
        .await;
    assert_eq!(added.unwrap()["jobs"][127]["is_new"], true);
    let worker = worker_of_tenant(&api).await.unwrap();
    let claimed = api
        .send(&worker.request("claim"), &json!({"max": 128}), None)
        .await;
    assert_eq!(claimed.unwrap()["jobs"].as_array().unwrap().len(), 128);
    api.send(&format!("DELETE {}", worker.path), &Value::Null, None)
        .await
        .unwrap();
    let status = cluster.node(0).queue::<u32>("acme#q").status().await.unwrap();
    assert_eq!((status.waiting, status.running), (128, 0));

    // Claims that find nothing count too.
    cluster.node(0).queue::<u32>("acme#q").pause().await.unwrap();
    let worker = eventually("the rate allows a worker", async || {
        worker_of_tenant(&api).await.ok()
    })
    .await;
    tenants.update("acme").max_ops_per_sec(1).await.unwrap();
    eventually("a claim is over the rate", async || {
        let claimed = api.send(&worker.request("claim"), &json!({}), None).await;
        claimed.err().filter(|code| code == "rate_limited")
    })
    .await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_tenant_whose_jobs_fill_its_quota_drains_them() {
    let cluster = Cluster::start_with_auth(1).await;
    let db = cluster.node(0);
    db.tenants().create("acme").max_keys(6).await.unwrap();
    let api = with_role(&cluster, "tenant_acme").await;
    let add = async || api.write("POST queues/acme%23q/jobs", json!({"value": 1})).await;
    for _ in 0..3 {
        add().await.unwrap();
    }
    let bytes = db.tenants().usage("acme").await.unwrap().storage_bytes;
    db.tenants()
        .update("acme")
        .max_storage_bytes(bytes)
        .await
        .unwrap();
    assert_eq!(add().await.unwrap_err(), "quota_exceeded");
    let worker = worker_of_tenant(&api).await.unwrap();

    // The reserve takes only workers, and only so many.
    assert_eq!(
        api.write("POST locks/acme%23l", json!({})).await.unwrap_err(),
        "quota_exceeded"
    );
    let mut workers = 1;
    while worker_of_tenant(&api).await.is_ok() {
        workers += 1;
    }
    assert_eq!(workers, 128);
    let jobs = worker.claim(3, 0).await;
    worker
        .post("fail", json!({"claim": jobs[0]["claim"], "error": "e"}))
        .await
        .unwrap();
    let done = worker
        .post("complete", json!({"claim": jobs[1]["claim"], "also": null}))
        .await;
    assert_eq!(done.unwrap()["succeeded"], true);
    let cleared = api.write("DELETE queues/acme%23q/jobs", Value::Null).await;
    assert_eq!(cleared, Ok(json!({"deleted": 1})));
    cluster.stop().await;
}

#[tokio::test]
async fn a_worker_that_has_missed_its_renewal_gets_no_job_until_it_renews_at_any_node() {
    let (cluster, db, _) = start(2).await;
    let api = Api::new([cluster.url(0)]);
    let (frozen, healthy) = (Worker::start(&api, 8).await, Worker::start(&api, 600).await);
    let waiting = frozen.clone();
    let waiting = tokio::spawn(async move { waiting.claim(8, 600).await });
    // The job is due when the renewal is overdue, and long before the lease ends.
    enqueue(&api, json!({"id": "a", "value": 1, "after": "4s"})).await;
    assert!(healthy.claim(8, 1).await.is_empty());
    let jobs = healthy.claim(8, 60).await;
    assert_eq!(json!([jobs[0]["id"], jobs[0]["attempt"]]), json!(["a", 1]));

    enqueue(&api, json!({"id": "b", "value": 1})).await;
    assert_eq!(db.queue::<u8>("q").status().await.unwrap().running, 1);
    let elsewhere = Api::new([cluster.url(1)]);
    elsewhere
        .write(&frozen.request("renew"), json!({"claims": []}))
        .await
        .unwrap();
    assert_eq!(waiting.await.unwrap()[0]["id"], "b");
    cluster.stop().await;
}

#[tokio::test]
async fn a_renewal_releases_no_claim_that_is_newer_than_its_list() {
    let (cluster, _, api) = start(1).await;
    let (ttl, worker) = (Duration::from_secs(5), Worker::start(&api, 5).await);
    let renew = async |body: Value| worker.post("renew", body).await.unwrap();
    let before = renew(json!({"claims": []})).await["revision"].take();
    enqueue(&api, json!({"id": "a", "value": 1})).await;
    let (claim, claimed_at) = (worker.claim_one().await, Instant::now());
    let while_young = renew(json!({"claims": [claim]})).await["revision"].take();
    eventually("the claim is older than the TTL", async || {
        renew(json!({"claims": [claim]})).await;
        (claimed_at.elapsed() > ttl).then_some(())
    })
    .await;
    // Lists from before the claim, and from while its answer was on its way. A client of release 0.7 sends no revision.
    for revision in [before, while_young, Value::Null] {
        renew(json!({"claims": [], "revision": revision})).await;
        assert_eq!(
            renew(json!({"claims": [claim]})).await["lost"],
            json!([]),
            "{revision}"
        );
    }
    let now = renew(json!({"claims": [claim]})).await["revision"].take();
    renew(json!({"claims": [], "revision": now})).await;
    assert_eq!(worker.claim(1, 0).await[0]["attempt"], 1);
    cluster.stop().await;
}

#[tokio::test]
async fn an_empty_id_clears_no_queue() {
    let (cluster, db, api) = start(1).await;
    enqueue(&api, json!({"value": 1})).await;
    for target in ["jobs/", "jobs?state=running", "jobs?state=", "jobs?id=a"] {
        let cleared = api
            .send(&format!("DELETE queues/q/{target}"), &Value::Null, None)
            .await;
        assert!(cleared.is_err(), "{target}");
    }
    assert_eq!(db.queue::<u8>("q").status().await.unwrap().waiting, 1);
    cluster.stop().await;
}
