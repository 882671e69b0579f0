//! What a token may do with queues over HTTP.

use concord_kv::access::{Permission, Permissions};
use serde_json::{Value, json};

use super::{Worker, enqueue};
use crate::api_suite::cluster::Cluster;
use crate::workers::Api;

pub(super) async fn with_role(cluster: &Cluster, role: &str) -> Api {
    let token = cluster
        .node(0)
        .create_token()
        .name(role)
        .role(role)
        .await
        .unwrap();
    let mut api = Api::new([cluster.url(0)]);
    api.token = Some(token.secret.expose().to_owned());
    api
}

#[tokio::test]
async fn a_token_for_the_keys_of_celery_learns_the_size_of_the_store_and_no_other_status() {
    let cluster = Cluster::start_with_auth(1).await;
    let db = cluster.node(0);
    let read = Permissions::of(&[Permission::Read]);
    for (role, pattern) in [("celery", "@celery:*"), ("other", "@queue:*")] {
        db.create_role(role, read).await.unwrap();
        db.set_acl(role, pattern, read).await.unwrap();
    }
    let celery = with_role(&cluster, "celery").await;
    let other = with_role(&cluster, "other").await;
    let size = celery.send("GET cluster/limit", &Value::Null, None).await;
    assert!(size.unwrap()["data_bytes"].is_u64());
    for (api, request) in [(&celery, "GET status"), (&other, "GET cluster/limit")] {
        let refused = api.send(request, &Value::Null, None).await;
        assert_eq!(refused.unwrap_err(), "forbidden", "{request}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_producer_replaces_a_dead_job_only_with_the_rights_to_read_and_delete_it() {
    let cluster = Cluster::start_with_auth(1).await;
    let db = cluster.node(0);
    let admin = with_role(&cluster, "admin").await;
    let worker = Worker::start(&admin, 60).await;
    enqueue(&admin, json!({"id": "j", "value": 1})).await;
    let end = json!({"claim": worker.claim_one().await, "error": "e"});
    worker.post("give_up", end).await.unwrap();
    let write = Permissions::of(&[Permission::Write]);
    let read = Permissions::of(&[Permission::Write, Permission::Read]);
    let all = Permissions::of(&[Permission::Write, Permission::Read, Permission::Delete]);
    for (role, of_dead, expected) in [
        ("blind", write, "false"),
        ("reader", read, "forbidden"),
        ("full", all, "true"),
    ] {
        db.create_role(role, all).await.unwrap();
        for (part, rights) in [("job", read), ("waiting", write), ("dead", of_dead)] {
            db.set_acl(role, format!("@queue:q#{part}#*"), rights)
                .await
                .unwrap();
        }
        let producer = with_role(&cluster, role).await;
        let outcome = match producer
            .write("POST queues/q/jobs", json!({"id": "j", "value": 2}))
            .await
        {
            Ok(job) => job["is_replaced"].to_string(),
            Err(code) => code,
        };
        assert_eq!(outcome, expected, "{role}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_producer_and_a_tenant_reach_no_other_job() {
    let cluster = Cluster::start_with_auth(1).await;
    let db = cluster.node(0);
    let write = Permissions::of(&[Permission::Write]);
    db.create_role("producer", write).await.unwrap();
    db.set_acl("producer", "@queue:q#*", write).await.unwrap();
    db.tenants().create("acme").await.unwrap();
    let producer = with_role(&cluster, "producer").await;
    let tenant = with_role(&cluster, "tenant_acme").await;
    let worker = Worker::start(&with_role(&cluster, "admin").await, 60).await;
    let job = enqueue(&producer, json!({"value": "secret"})).await;
    let claim = worker.claim_one().await;
    enqueue(&producer, json!({"value": "secret"})).await;
    for api in [&producer, &tenant] {
        for (request, body) in [
            (
                format!("GET queues/q/jobs/{}", job["id"].as_str().unwrap()),
                Value::Null,
            ),
            ("POST queues/q/workers".to_owned(), json!({})),
            ("DELETE queues/q/jobs".to_owned(), Value::Null),
            (worker.request("claim"), json!({})),
            (worker.request("renew"), json!({"claims": []})),
            (worker.request("complete"), json!({"claim": claim})),
            (worker.request("fail"), json!({"claim": claim, "error": "e"})),
            (format!("DELETE {}", worker.path), Value::Null),
        ] {
            assert_eq!(
                api.send(&request, &body, None).await.unwrap_err(),
                "forbidden",
                "{request}"
            );
        }
    }
    assert_eq!(
        tenant
            .write("POST queues/q/jobs", json!({"value": 1}))
            .await
            .unwrap_err(),
        "forbidden"
    );
    tenant
        .write("POST queues/acme%23q/jobs", json!({"value": 1}))
        .await
        .unwrap();
    let own = tenant
        .write("POST queues/acme%23q/workers", json!({"ttl": 60}))
        .await
        .unwrap();
    let claim = format!(
        "POST queues/acme%23q/workers/{}/claim",
        own["worker"].as_str().unwrap()
    );
    assert_eq!(
        tenant.write(&claim, json!({})).await.unwrap()["jobs"][0]["value"],
        1
    );

    let wait = json!({"wait": 60});
    let (waited, revoked) = tokio::join!(tenant.send(&claim, &wait, None), db.revoke_token("tenant_acme"));
    revoked.unwrap();
    assert_eq!(waited.unwrap_err(), "unauthorized");
    cluster.stop().await;
}

#[tokio::test]
async fn a_tenant_completes_no_foreign_job_together_with_its_own() {
    let cluster = Cluster::start_with_auth(1).await;
    cluster.node(0).tenants().create("acme").await.unwrap();
    let admin = with_role(&cluster, "admin").await;
    enqueue(&admin, json!({"value": 1})).await;
    let other = Worker::start(&admin, 600).await;
    let foreign = other.claim_one().await;

    let tenant = with_role(&cluster, "tenant_acme").await;
    let post = async |path: &str, body| tenant.write(&format!("POST queues/acme%23q/{path}"), body).await;
    let started = post("workers", json!({"ttl": 600})).await.unwrap();
    let worker = format!("workers/{}", started["worker"].as_str().unwrap());
    let mut own = Vec::new();
    for value in 0..2 {
        post("jobs", json!({"value": value})).await.unwrap();
        let claimed = post(&format!("{worker}/claim"), json!({"wait": 60})).await;
        own.push(claimed.unwrap()["jobs"][0]["claim"].clone());
    }
    let complete = format!("{worker}/complete");
    let refused = post(&complete, json!({"claim": own[0], "also": [foreign]})).await;
    assert_eq!(refused.unwrap_err(), "condition_failed");
    let done = post(&complete, json!({"claim": own[0], "also": [own[1]]})).await;
    assert_eq!(done.unwrap()["succeeded"], true);
    let kept = admin
        .write(&other.request("complete"), json!({"claim": foreign}))
        .await;
    assert_eq!(kept.unwrap()["succeeded"], true);
    cluster.stop().await;
}
