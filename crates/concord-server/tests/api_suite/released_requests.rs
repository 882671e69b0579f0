//! Requests with parts that common clients add by themselves: idempotency keys, empty bodies, and `OPTIONS` for probes.

use concord_kv::{Concord, Config};
use concord_server::HttpConfig;
use serde_json::{Value as Json, json};

use crate::api_suite::cluster::Cluster;
use crate::api_suite::patience::{PATIENCE, eventually};
use crate::api_suite::wire::{Reply, send};

const JSON: &str = "content-type: application/json";

/// Sends a request with an idempotency key. `request` is the method and the path below `/api/v1`.
async fn named(url: &str, request: &str, key: &str, body: Json) -> Reply {
    let (method, path) = request.split_once(' ').unwrap();
    let headers = format!("{JSON}\r\nidempotency-key: {key}");
    send(
        url,
        method,
        &format!("/api/v1{path}"),
        &headers,
        body.to_string().as_bytes(),
    )
    .await
}

fn data(reply: &Reply) -> Json {
    assert_eq!(reply.status, 200, "{}", reply.json());
    reply.json()["data"].take()
}

#[tokio::test]
async fn parts_of_a_request_that_cannot_harm_data_are_accepted() {
    let cluster = Cluster::start(1).await;
    let (url, db) = (cluster.url(0), cluster.node(0));
    db.lease_grant(PATIENCE)
        .id(concord_core::ids::LeaseId::new(7))
        .await
        .unwrap();
    for (request, header, body, status) in [
        ("POST /cluster/compact", "idempotency-key: a", "", 200),
        ("POST /cluster/snapshot", "idempotency-key: a", "", 200),
        ("POST /cluster/snapshot", "if-match: *", r#"{"why":"cron"}"#, 200),
        (
            "POST /cluster/compact",
            "if-modified-since: Mon, 26 Jul 1997 05:00:00 GMT",
            "",
            200,
        ),
        ("POST /backups", "idempotency-key: a", "", 200),
        ("POST /leases/7/keep_alive", "accept: */*", r#"{"id":7}"#, 200),
        ("GET /kv/a", "accept: */*", "null", 200),
        ("GET /kv/a", "content-encoding: gzip", r#"{"key":"a"}"#, 200),
        ("DELETE /kv/a", "accept: */*", "null", 200),
        ("DELETE /kv/a", "accept: */*", "[]", 200),
        ("PUT /kv/a", "content-encoding: UTF-8", r#"{"value":1}"#, 200),
        ("PUT /kv/a", "content-range: bytes 0-10/11", r#"{"value":1}"#, 200),
        // These would lose data if the node ignored them.
        ("DELETE /kv/a", "accept: */*", r#"{"mod_revision":1}"#, 400),
        ("PUT /kv/a", "content-range: bytes 0-10/12", r#"{"value":1}"#, 400),
        ("POST /cluster/compact", "if-match: \"1\"", "", 400),
    ] {
        db.put("a", "v").await.unwrap();
        let (method, path) = request.split_once(' ').unwrap();
        let (target, headers) = (format!("/api/v1{path}"), format!("{JSON}\r\n{header}"));
        let reply = send(&url, method, &target, &headers, body.as_bytes()).await;
        assert_eq!(reply.status, status, "{request}, {header}: {}", reply.json());
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_lock_or_an_election_is_taken_and_released_once_for_each_idempotency_key() {
    let cluster = Cluster::start(1).await;
    let url = cluster.url(0);
    for (path, wish) in [
        ("/locks/a", json!({"ttl": "1h"})),
        ("/elections/a", json!({"ttl": "1h", "value": 1, "wait": "1m"})),
    ] {
        let (take, key) = (format!("POST {path}"), format!("take{path}"));
        let first = data(&named(&url, &take, &key, wish.clone()).await);
        let again = data(&named(&url, &take, &key, wish.clone()).await);
        assert_eq!(
            (&first["token"], &first["lease"]),
            (&again["token"], &again["lease"])
        );
        let other = named(&url, "POST /locks/other", &key, json!({})).await;
        assert_eq!(other.code(), "idempotency_conflict");
        let (renew, lease) = (format!("{take}/keep_alive"), &first["lease"]);
        data(&named(&url, &renew, &key, json!({"lease": lease})).await);
        let (release, name) = (format!("DELETE {path}?lease={lease}"), format!("release{path}"));
        let released = data(&named(&url, &release, &name, json!({})).await);
        assert_eq!(data(&named(&url, &release, &name, json!({})).await), released);
        // A late copy of the first request neither takes the name again nor claims to hold it.
        assert_eq!(named(&url, &take, &key, wish).await.code(), "condition_failed");
        assert_eq!(
            data(&named(&url, &format!("GET {path}"), "", json!({})).await)["holder"],
            Json::Null
        );
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_repeated_request_keeps_its_place_in_the_queue_and_leaves_it_when_its_time_is_over() {
    let cluster = Cluster::start(1).await;
    let url = cluster.url(0);
    let holder = cluster.node(0).lock("a").acquire().await.unwrap();
    let waiting = async || data(&named(&url, "GET /locks/a", "", json!({})).await)["waiting"].take();
    let impatient = named(
        &url,
        "POST /locks/a",
        "short",
        json!({"ttl": "1h", "wait": "50ms"}),
    )
    .await;
    assert_eq!((impatient.status, waiting().await), (412, json!([])));
    let take = || named(&url, "POST /locks/a", "long", json!({"ttl": "1h", "wait": "1m"}));
    let queued = eventually("the request waits", async || waiting().await.get(0).cloned());
    let place = tokio::select! {
        biased; // the first request loses its connection while it waits
        place = queued => place,
        reply = take() => panic!("{}", reply.json()),
    };
    let (second, third, released) = tokio::join!(take(), take(), holder.release());
    released.unwrap();
    assert_eq!(
        [&data(&second)["token"], &data(&third)["token"]],
        [&place["token"]; 2]
    );
    cluster.stop().await;
}

#[tokio::test]
async fn a_restore_is_not_repeated_under_its_idempotency_key() {
    let cluster = Cluster::start(1).await;
    let (url, db) = (cluster.url(0), cluster.node(0));
    let backup = db.backups().create().await.unwrap();
    let restore = format!("POST /backups/{}/restore", backup.name);
    data(&named(&url, &restore, "once", json!({})).await);
    db.put("later", "kept").await.unwrap();
    assert_eq!(
        named(&url, &restore, "once", json!({})).await.code(),
        "idempotency_conflict"
    );
    assert!(db.get("later").await.unwrap().is_some());
    cluster.stop().await;
}

#[tokio::test]
async fn probes_answer_options_with_the_status_of_get() {
    let mut http = HttpConfig::new("127.0.0.1:0");
    http.allowed_origins = vec!["https://app.example".to_owned()];
    http.drain = Some(PATIENCE);
    let config = concord_server::Config::from(Config::temporary())
        .http_config(http)
        .etcd("127.0.0.1:0");
    let db = Concord::open(config).await.unwrap();
    db.wait_until_ready(PATIENCE).await.unwrap();
    let [http, etcd] = [db.http_address(), db.etcd_address()].map(|at| format!("http://{}", at.unwrap()));
    let on_http = ["/health", "/ready", "/api/v1/health", "/api/v1/ready"].map(|path| (&http, path));
    let on_etcd = ["/health", "/readyz", "/livez", "/version"].map(|path| (&etcd, path));
    let statuses = async |method| {
        let probes = on_http.iter().chain(&on_etcd);
        let replies = futures::future::join_all(probes.map(|(url, path)| send(url, method, path, "", b"")));
        replies.await.iter().map(|reply| reply.status).collect::<Vec<_>>()
    };
    assert_eq!(statuses("OPTIONS").await, [200; 8]);
    let stopping = eventually("the node is not ready", async || {
        let by_get = statuses("GET").await;
        (by_get[1] == 503).then_some(())
    });
    let compared = async {
        stopping.await;
        assert_eq!(statuses("OPTIONS").await, statuses("GET").await);
    };
    tokio::select! {
        biased; // the node serves requests for as long as it drains
        stopped = db.shutdown() => panic!("{stopped:?}"),
        () = compared => {}
    }
}
