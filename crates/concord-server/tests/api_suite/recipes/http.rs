//! Locks, elections and services over HTTP.

use reqwest::Method;
use serde_json::{Value as Json, json};

use super::{soon, until};
use crate::api_suite::cluster::Cluster;
use crate::api_suite::json::{Outcome, Refusal, Routes, Sse, number};
use crate::api_suite::wire::send;

#[tokio::test]
async fn recipes_work_over_http_on_one_node() {
    let cluster = Cluster::start(1).await;
    run_all(&Routes {
        write: cluster.url(0),
        read: cluster.url(0),
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recipes_work_over_http_on_three_nodes() {
    let cluster = Cluster::start(3).await;
    run_all(&Routes {
        write: cluster.url(1),
        read: cluster.url(2),
    })
    .await;
    cluster.stop().await;
}

async fn run_all(routes: &Routes) {
    a_lock_is_taken_kept_and_released(routes).await;
    a_lock_is_waited_for_in_order(routes).await;
    a_place_in_the_line_belongs_to_its_lease(routes).await;
    locks_are_listed_page_by_page(routes).await;
    an_election_is_won_proclaimed_and_resigned(routes).await;
    instances_are_registered_kept_and_removed(routes).await;
    what_makes_no_sense_is_refused(routes).await;
}

async fn acquire(routes: &Routes, name: &str, body: Json) -> Outcome<Json> {
    routes
        .send(Method::POST, &format!("locks/{name}"), Some(body))
        .await
}

/// Writes a key, and returns the revision.
async fn put(routes: &Routes, key: &str) -> u64 {
    let written = routes
        .send(Method::PUT, &format!("kv/{key}"), Some(json!({"value": 0})))
        .await;
    number(&written.unwrap()["revision"])
}

fn code<T: std::fmt::Debug>(outcome: Outcome<T>) -> String {
    outcome.unwrap_err().code
}

/// D-REC-1, D-REC-3
async fn a_lock_is_taken_kept_and_released(routes: &Routes) {
    let nobody = routes.fetch("locks/job").await.unwrap();
    assert_eq!(nobody, json!({"name": "job", "holder": null, "waiting": []}));
    let held = acquire(routes, "job", json!({"ttl": "60s", "owner": "one"}))
        .await
        .unwrap();
    let (lease, token) = (number(&held["lease"]), number(&held["token"]));
    assert_eq!(held["ttl_ms"], 60_000);
    assert_eq!(held["key"], format!("lock:job#{lease:016x}"));
    let key = held["key"].as_str().unwrap();
    let found = routes
        .fetch(&format!("kv/{}", key.replace('#', "%23")))
        .await
        .unwrap();
    assert_eq!(
        (&found["value"], number(&found["create_revision"])),
        (&json!("one"), token)
    );
    let refused = acquire(routes, "job", json!({})).await.unwrap_err();
    assert_eq!(
        (refused.code.as_str(), refused.may_have_written),
        ("condition_failed", false)
    );
    assert_eq!(
        code(acquire(routes, "job", json!({"wait": "20ms"})).await),
        "condition_failed"
    );
    until("the request that timed out has left the queue", async || {
        routes.fetch("locks/job").await.unwrap()["waiting"] == json!([])
    })
    .await;
    let shown = routes.fetch("locks/job").await.unwrap();
    assert_eq!(shown["holder"]["token"], token);
    assert_eq!(shown["holder"]["value"], "one");

    // A write that happens only under the lock.
    let fenced = json!({
        "compare": [{"key": key, "create_revision": token}],
        "success": [{"put": {"key": "fenced", "value": 1}}],
    });
    let done = routes
        .send(Method::POST, "txn", Some(fenced.clone()))
        .await
        .unwrap();
    assert_eq!(done["succeeded"], true);

    a_lock_is_released_by_its_lease_alone(routes, lease, token).await;
    let done = routes.send(Method::POST, "txn", Some(fenced)).await.unwrap();
    assert_eq!(done["succeeded"], false);
}

async fn a_lock_is_released_by_its_lease_alone(routes: &Routes, lease: u64, token: u64) {
    let kept = routes.send(
        Method::POST,
        "locks/job/keep_alive",
        Some(json!({"lease": lease})),
    );
    assert_eq!(kept.await.unwrap()["token"], token);
    // Another lease cannot release it.
    let other = number(
        &routes
            .send(Method::POST, "leases", Some(json!({"ttl": "60s"})))
            .await
            .unwrap()["id"],
    );
    assert_eq!(code(release(routes, "job", other).await), "lease_not_found");
    release(routes, "job", lease).await.unwrap();
    assert_eq!(code(release(routes, "job", lease).await), "lease_not_found");
    assert_eq!(
        code(routes.fetch(&format!("leases/{lease}")).await),
        "lease_not_found",
        "it was made for the lock alone"
    );
    let kept = routes.send(
        Method::POST,
        "locks/job/keep_alive",
        Some(json!({"lease": lease})),
    );
    assert_eq!(code(kept.await), "lease_not_found");
    let next = acquire(routes, "job", json!({"lease": other})).await.unwrap();
    assert!(number(&next["token"]) > token);
    assert_eq!(next["lease"], other);
    let again = acquire(routes, "job", json!({"lease": other})).await.unwrap();
    assert_eq!(
        again["token"], next["token"],
        "a repeated request gets the same answer"
    );
    let path = format!("locks/job?lease={other}&token={}", next["token"]);
    routes.send(Method::DELETE, &path, None).await.unwrap();
}

async fn release(routes: &Routes, name: &str, lease: u64) -> Result<Json, Refusal> {
    routes
        .send(Method::DELETE, &format!("locks/{name}?lease={lease}"), None)
        .await
}

async fn a_lock_is_waited_for_in_order(routes: &Routes) {
    let first = acquire(routes, "line", json!({"ttl": "60s"})).await.unwrap();
    let waiting = acquire(routes, "line", json!({"ttl": "60s", "wait": "5m"}));
    let releasing = async {
        until("it waits", async || {
            let shown = routes.fetch("locks/line").await.unwrap();
            shown["waiting"].as_array().unwrap().len() == 1
        })
        .await;
        let later = routes.send(Method::POST, "leases", Some(json!({"ttl": "60s"})));
        let later = later.await.unwrap();
        release(routes, "line", number(&first["lease"])).await.unwrap();
        later
    };
    let (second, later) = soon("its turn", async { tokio::join!(waiting, releasing) }).await;
    let second = second.unwrap();
    assert!(number(&second["token"]) > number(&first["token"]));
    assert!(
        number(&second["expires_at"]) >= number(&later["expires_at"]),
        "the wait does not shorten its time"
    );
    let path = format!("leases/{}", later["id"]);
    routes.send(Method::DELETE, &path, None).await.unwrap();
    release(routes, "line", number(&second["lease"])).await.unwrap();
}

async fn a_place_in_the_line_belongs_to_its_lease(routes: &Routes) {
    let first = acquire(routes, "mine", json!({"ttl": "60s"})).await.unwrap();
    let lease = routes
        .send(Method::POST, "leases", Some(json!({"ttl": "60s"})))
        .await
        .unwrap();
    let lease = number(&lease["id"]);
    let ask = async |wait: &str| acquire(routes, "mine", json!({"lease": lease, "wait": wait})).await;
    until("its time is over", async || {
        code(ask("20ms").await) == "condition_failed"
    })
    .await;
    release(routes, "mine", number(&first["lease"])).await.unwrap();
    let shown = routes.fetch("locks/mine").await.unwrap();
    assert_eq!(shown["holder"], json!(null), "it has left the queue");
    assert_eq!(ask("60s").await.unwrap()["lease"], lease);
    // Revoking the lease releases the lock.
    routes
        .send(Method::DELETE, &format!("leases/{lease}"), None)
        .await
        .unwrap();
    assert_eq!(routes.fetch("locks/mine").await.unwrap()["holder"], json!(null));
}

async fn locks_are_listed_page_by_page(routes: &Routes) {
    let mut leases = Vec::new();
    for name in ["list%2Fb", "list%2Fa", "list%2Fa:x", "lis"] {
        let held = acquire(routes, name, json!({"ttl": "60s"})).await.unwrap();
        leases.push((name, number(&held["lease"])));
    }
    // A key that no lock has written hides none.
    put(routes, "lock:list%2Fa0").await;
    let page = routes.fetch("locks?prefix=list%2F&limit=2").await.unwrap();
    let names = |page: &Json| -> Vec<String> {
        let names = page["names"].as_array().unwrap().iter();
        names
            .map(|one| one["name"].as_str().unwrap().to_owned())
            .collect()
    };
    assert_eq!(names(&page), ["list/a", "list/a:x"]);
    assert_eq!(page["next"], "list/a:x");
    let page = routes
        .fetch("locks?prefix=list%2F&limit=2&after=list%2Fa:x")
        .await
        .unwrap();
    assert_eq!(
        (names(&page), &page["next"]),
        (vec!["list/b".to_owned()], &json!(null))
    );
    assert_eq!(page["names"][0]["lease"], leases[0].1);
    for (name, lease) in leases {
        release(routes, name, lease).await.unwrap();
    }
    let path = "kv/lock:list%2Fa0";
    routes.send(Method::DELETE, path, None).await.unwrap();
}

async fn an_election_is_won_proclaimed_and_resigned(routes: &Routes) {
    let campaign = async |body: Json| routes.send(Method::POST, "elections/head", Some(body)).await;
    let won = campaign(json!({"value": {"at": "a"}, "ttl": "60s"}))
        .await
        .unwrap();
    let lease = number(&won["lease"]);
    assert_eq!(code(campaign(json!({"value": "b"})).await), "condition_failed");
    let shown = routes.fetch("elections/head").await.unwrap();
    assert_eq!(shown["holder"]["value"], json!({"at": "a"}));
    let proclaim = async |lease: u64, value: &str| {
        let body = json!({"lease": lease, "value": value});
        routes.send(Method::PUT, "elections/head", Some(body)).await
    };
    proclaim(lease, "elsewhere").await.unwrap();
    assert_eq!(code(proclaim(lease + 1_000, "me").await), "condition_failed");
    let shown = routes.fetch("elections/head").await.unwrap();
    assert_eq!(shown["holder"]["value"], "elsewhere");
    assert_eq!(shown["holder"]["token"], won["token"]);
    let kept = routes.send(
        Method::POST,
        "elections/head/keep_alive",
        Some(json!({"lease": lease})),
    );
    assert_eq!(kept.await.unwrap()["token"], won["token"]);
    let listed = routes.fetch("elections").await.unwrap();
    assert_eq!(listed["names"][0]["name"], "head");
    let observed = observe(routes, "elections/head/observe").await;
    assert_eq!(observed["leader"]["value"], "elsewhere");
    let path = format!("elections/head?lease={lease}");
    routes.send(Method::DELETE, &path, None).await.unwrap();
    assert_eq!(
        observe(routes, "elections/head/observe").await,
        json!({"leader": null})
    );
    assert_eq!(code(proclaim(lease, "still me").await), "condition_failed");
    // An election is no lock.
    assert_eq!(routes.fetch("locks/head").await.unwrap()["holder"], json!(null));
}

/// The first event of a stream.
async fn observe(routes: &Routes, path: &str) -> Json {
    Sse::open(&routes.read, path, None)
        .await
        .message()
        .await
        .unwrap()
        .1
}

async fn instances_are_registered_kept_and_removed(routes: &Routes) {
    let path = "services/web/instances/one";
    let register = async |body: Json| routes.send(Method::PUT, path, Some(body)).await;
    let first = register(json!({"value": "10.0.0.1:80", "ttl": "60s"}))
        .await
        .unwrap();
    let instances = async || routes.fetch("services/web").await.unwrap()["instances"].clone();
    let found = instances().await;
    assert_eq!(found.as_array().unwrap().len(), 1);
    assert_eq!(
        (&found[0]["instance"], &found[0]["value"]),
        (&json!("one"), &json!("10.0.0.1:80"))
    );
    assert_eq!(found[0]["token"], first["token"]);
    let keep = async |lease: &Json| {
        let body = json!({"lease": lease});
        routes
            .send(Method::POST, &format!("{path}/keep_alive"), Some(body))
            .await
    };
    assert_eq!(keep(&first["lease"]).await.unwrap()["token"], first["token"]);
    // By its lease it changes what it says; without, it is another process in its place.
    let body = json!({"value": "10.0.0.1:81", "lease": first["lease"]});
    assert_eq!(register(body).await.unwrap()["token"], first["token"]);
    assert_eq!(instances().await[0]["value"], "10.0.0.1:81");
    let second = register(json!({"value": {"port": 82}})).await.unwrap();
    assert!(number(&second["token"]) > number(&first["token"]));
    assert_eq!(code(keep(&first["lease"]).await), "lease_not_found");
    let remove = async |lease: &Json| {
        routes
            .send(Method::DELETE, &format!("{path}?lease={lease}"), None)
            .await
    };
    assert_eq!(code(remove(&first["lease"]).await), "lease_not_found");
    let services = routes.fetch("services").await.unwrap();
    assert_eq!(
        services,
        json!({"services": [{"service": "web", "instances": 1}]})
    );
    let observed = observe(routes, "services/web/observe").await;
    assert_eq!(observed["instances"][0]["value"], json!({"port": 82}));
    remove(&second["lease"]).await.unwrap();
    assert_eq!(instances().await, json!([]));
}

async fn what_makes_no_sense_is_refused(routes: &Routes) {
    let before = put(routes, "recipes:before").await;
    for (name, body, expected) in [
        ("lock%23b", json!({}), "invalid_request"),
        ("%zz", json!({}), "invalid_request"),
        ("a", json!({"ttl": 0}), "invalid_ttl"),
        ("a", json!({"ttl": "1s", "lease": 3}), "invalid_request"),
        ("a", json!({"lease": 0}), "invalid_request"),
        ("a", json!({"lease": 4_242_424_242_u64}), "lease_not_found"),
        ("a", json!({"wait": "11m"}), "invalid_request"),
        ("a", json!({"wait": "soon"}), "invalid_request"),
        ("a", json!({"holder": "me"}), "invalid_request"),
    ] {
        assert_eq!(
            code(acquire(routes, name, body.clone()).await),
            expected,
            "{name} {body}"
        );
    }
    let unknown = routes.send(Method::DELETE, "locks/a", None).await;
    assert_eq!(code(unknown), "invalid_request", "a release names its lease");
    let without = routes.send(Method::POST, "elections/a", Some(json!({}))).await;
    assert_eq!(code(without), "invalid_request");
    let after = put(routes, "recipes:after").await;
    assert_eq!(after, before + 1, "nothing was written");
}

/// The keys of a line are in the order of leases, so the one that came first can be behind a whole page of others.
#[tokio::test]
async fn the_holder_is_found_in_a_line_that_is_longer_than_a_page() {
    const WAITING: usize = 10_000;
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    let first = db.put("lock:long#ffffffffffffffff", "first").await.unwrap();
    let others: Vec<_> = (1..=WAITING)
        .map(|lease| format!("lock:long#{lease:016x}"))
        .collect();
    for some in others.chunks(500) {
        db.put_many(some.iter().map(|key| (key.as_str(), "")))
            .await
            .unwrap();
    }
    let shown = send(&cluster.url(0), "GET", "/api/v1/locks/long", "", b"").await;
    let line = &shown.json()["data"];
    assert_eq!(line["holder"]["token"], first.revision.get());
    assert_eq!(line["waiting"].as_array().map(Vec::len), Some(WAITING));
    cluster.stop().await;
}
