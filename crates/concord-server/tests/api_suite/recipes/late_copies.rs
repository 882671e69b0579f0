//! I38: the copy of a request does no harm, however late it arrives, and its sender keeps its place.

use serde_json::{Value as Json, json};

use super::until_in_line;
use crate::api_suite::access::paths::{ask, root};
use crate::api_suite::cluster::Cluster;
use crate::api_suite::wire::{Reply, send};

/// Sends a request with this further header, unless that is empty.
async fn request(url: &str, line: &str, header: &str, body: &Json) -> Reply {
    let (method, path) = line.split_once(' ').unwrap();
    let headers = format!("content-type: application/json\r\n{header}");
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    send(
        url,
        method,
        &format!("/api/v1/{path}"),
        headers.trim_end(),
        body.as_bytes(),
    )
    .await
}

fn data(reply: &Reply) -> Json {
    assert_eq!(reply.status, 200, "{}", reply.json());
    reply.json()["data"].take()
}

async fn plain(url: &str, line: &str) -> Reply {
    request(url, line, "", &Json::Null).await
}

async fn grant(url: &str) -> Json {
    data(&request(url, "POST leases", "", &json!({"ttl": "5m"})).await)["id"].take()
}

async fn take(url: &str) -> Json {
    data(&request(url, "POST locks/x", "", &json!({"ttl": "5m"})).await)
}

async fn release(url: &str, held: &Json) {
    let line = format!("DELETE locks/x?lease={}&token={}", held["lease"], held["token"]);
    data(&plain(url, &line).await);
}

async fn holder(url: &str) -> Json {
    data(&plain(url, "GET locks/x").await)["holder"].take()
}

#[tokio::test]
async fn i38_a_release_with_an_earlier_token_leaves_the_next_acquisition_alone() {
    let cluster = Cluster::start(1).await;
    let url = &cluster.url(0);
    let lease = grant(url).await;
    for (method, path, body) in [
        ("POST", "locks/x", json!({"lease": lease})),
        ("POST", "elections/x", json!({"lease": lease, "value": "v"})),
        (
            "PUT",
            "services/x/instances/a",
            json!({"lease": lease, "value": "v"}),
        ),
    ] {
        let acquire =
            async || data(&request(url, &format!("{method} {path}"), "", &body).await)["token"].take();
        let release =
            async |token: &Json| plain(url, &format!("DELETE {path}?lease={lease}&token={token}")).await;
        let first = acquire().await;
        data(&release(&first).await);
        let second = acquire().await;
        let before = cluster.node(0).revision();
        for token in [first, json!(0), json!(u64::MAX)] {
            let late = release(&token).await;
            assert_eq!(
                (late.status, &*late.code()),
                (404, "lease_not_found"),
                "{path} {token}"
            );
        }
        for token in [json!(true), json!(-1), json!(1.5)] {
            assert_eq!(release(&token).await.status, 400, "{path} {token}");
        }
        for header in ["", "idempotency-key: release"] {
            let refused = request(url, &format!("DELETE {path}?lease={lease}"), header, &Json::Null).await;
            assert_eq!(refused.status, 400, "{path} {header}");
            assert!(
                refused.json()["error"]["message"]
                    .as_str()
                    .unwrap()
                    .contains("`keep_alive`")
            );
        }
        assert_eq!(cluster.node(0).revision(), before);
        let renewed = request(
            url,
            &format!("POST {path}/keep_alive"),
            "",
            &json!({"lease": lease}),
        )
        .await;
        assert_eq!(data(&renewed)["token"], second);
        data(&release(&second).await);
        assert_eq!(
            plain(url, &format!("DELETE {path}?lease={lease}")).await.status,
            404
        );
    }
    cluster.stop().await;
}

#[tokio::test]
async fn i38_a_release_needs_no_token_exactly_if_it_ends_the_lease() {
    let cluster = Cluster::start(1).await;
    let url = &cluster.url(0);
    let lease = take(url).await["lease"].take();
    let other = data(&request(url, "POST locks/y", "", &json!({"lease": lease})).await);
    let without_token = format!("DELETE locks/x?lease={lease}");
    assert_eq!(plain(url, &without_token).await.status, 400);
    data(
        &plain(
            url,
            &format!("DELETE locks/y?lease={lease}&token={}", other["token"]),
        )
        .await,
    );
    data(&plain(url, &without_token).await);
    assert_eq!(plain(url, &without_token).await.status, 404);
    cluster.stop().await;
}

#[tokio::test]
async fn i38_a_waiter_with_its_own_lease_leaves_the_queue_unless_it_asks_to_stay() {
    const STAY: &str = "x-concord-stay-queued: true";
    let cluster = Cluster::start(1).await;
    let url = &cluster.url(0);
    let lease = grant(url).await;
    let waits = &json!({"lease": lease, "wait": "5ms"});
    let refusal = async |header: &str, body: &Json| {
        let reply = request(url, "POST locks/x", header, body).await;
        assert_eq!(reply.status, 412, "{header}");
        reply.json()["error"]["details"]["queued"].take()
    };
    for header in ["", "idempotency-key: one", "x-concord-stay-queued: false"] {
        let rival = take(url).await;
        assert_eq!(refusal(header, waits).await, Json::Null);
        // It also gives up the place that an earlier request has kept.
        assert!(refusal(STAY, waits).await.is_u64());
        assert_eq!(refusal(header, waits).await, Json::Null);
        release(url, &rival).await;
        assert_eq!(holder(url).await, Json::Null, "{header}");
    }

    let rival = take(url).await;
    let token = refusal(STAY, waits).await;
    assert_eq!(refusal(STAY, waits).await, token);
    assert_eq!(refusal("", &json!({"lease": lease})).await, token);
    release(url, &rival).await;
    assert_eq!(
        data(&request(url, "POST locks/x", STAY, waits).await)["token"],
        token
    );

    let before = cluster.node(0).revision();
    for (header, body) in [
        ("x-concord-stay-queued: 1", waits),
        (STAY, &json!({"wait": "5ms"})),
    ] {
        assert_eq!(request(url, "POST locks/y", header, body).await.status, 400);
    }
    assert_eq!(cluster.node(0).revision(), before);
    cluster.stop().await;
}

#[tokio::test]
async fn i38_a_late_acquisition_with_an_idempotency_key_takes_nothing() {
    let cluster = Cluster::start(1).await;
    let url = &cluster.url(0);
    let lease = grant(url).await;
    let bodies = [json!({"lease": lease}), json!({"lease": lease, "wait": "1m"})];
    for (number, body) in bodies.iter().enumerate() {
        let key = &format!("idempotency-key: {number}");
        let held = data(&request(url, "POST locks/x", key, body).await);
        assert_eq!(
            data(&request(url, "POST locks/x", key, body).await)["token"],
            held["token"]
        );
        let without_wait = request(url, "POST locks/x", key, &json!({"lease": lease})).await;
        assert_eq!(data(&without_wait)["token"], held["token"]);

        // The release may have the same key.
        let line = format!("DELETE locks/x?lease={lease}&token={}", held["token"]);
        data(&request(url, &line, key, &Json::Null).await);
        let late = request(url, "POST locks/x", key, body).await;
        assert_eq!(late.code(), "lease_not_found");
        assert!(
            late.json()["error"]["message"]
                .as_str()
                .unwrap()
                .contains("use a new key")
        );
        assert_eq!(holder(url).await, Json::Null);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn another_request_under_the_key_of_a_refused_poll_gets_a_conflict() {
    let cluster = Cluster::start(1).await;
    let url = &cluster.url(0);
    let (rival, key, body) = (take(url).await, "idempotency-key: one", json!({"ttl": "5m"}));
    assert_eq!(request(url, "POST locks/x", key, &body).await.status, 412);
    release(url, &rival).await;
    for (line, body) in [
        ("POST locks/y", body),
        ("POST locks/x", json!({"ttl": "5m", "wait": "1s"})),
    ] {
        assert_eq!(
            request(url, line, key, &body).await.code(),
            "idempotency_conflict"
        );
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn polls_with_one_idempotency_key_get_the_lock_once_at_any_node() {
    let cluster = Cluster::start(3).await;
    let urls = [0, 1, 2].map(|place| cluster.url(place));
    let lease = grant(&urls[0]).await;
    let bodies = [
        json!({"lease": lease}),
        json!({"ttl": "5m"}),
        json!({"lease": lease, "wait": "5ms"}),
        json!({"ttl": "5m", "wait": "5ms"}),
    ];
    for (number, body) in bodies.iter().enumerate() {
        let key = &format!("idempotency-key: {number}");
        let rival = take(&urls[0]).await;
        for url in &urls {
            let refused = request(url, "POST locks/x", key, body).await;
            assert_eq!(refused.json()["error"]["details"]["token"], rival["token"]);
        }
        release(&urls[0], &rival).await;
        let held = data(&request(&urls[1], "POST locks/x", key, body).await);
        for url in &urls {
            assert_eq!(
                data(&request(url, "POST locks/x", key, body).await)["token"],
                held["token"]
            );
        }
        release(&urls[0], &held).await;
        for url in &urls {
            assert_ne!(request(url, "POST locks/x", key, body).await.status, 200);
            assert_eq!(holder(url).await, Json::Null);
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_node_continues_a_long_series_of_polls_without_repeating_it() {
    const POLLS: u64 = 40;
    let cluster = Cluster::start(3).await;
    let (first, other) = (&cluster.url(0), &cluster.url(1));
    let (key, body) = ("idempotency-key: one", &json!({"ttl": "5m", "wait": "1ms"}));
    let rival = take(first).await;
    for _ in 0..POLLS {
        assert_eq!(request(first, "POST locks/x", key, body).await.status, 412);
    }
    release(first, &rival).await;
    // After this read, the other node has applied all polls.
    assert_eq!(holder(other).await, Json::Null);
    let applied = || cluster.node(1).status().unwrap().applied_index.get();
    let before = applied();
    let held = data(&request(other, "POST locks/x", key, body).await);
    assert!(applied() < before + POLLS / 2, "{before} to {}", applied());

    release(other, &held).await;
    assert_eq!(
        request(&cluster.url(2), "POST locks/x", key, body).await.status,
        412
    );
    assert_eq!(holder(other).await, Json::Null);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_spent_quota_answers_no_later_poll_with_the_same_key_at_any_node() {
    let cluster = Cluster::start_with_auth(3).await;
    let url = &cluster.url(0);
    root(url, "POST", "/tenants", r#"{"id":"acme","max_keys":1}"#).await;
    let issued = root(url, "POST", "/tokens", r#"{"roles":["tenant_acme"]}"#).await;
    let token = issued["token"].as_str().unwrap();
    let lease = data(&ask(url, token, "POST", "/leases", r#"{"ttl":"5m"}"#).await)["id"].take();
    data(&ask(url, token, "PUT", "/kv/acme:full", r#"{"value":1}"#).await);
    let headers = format!("authorization: Bearer {token}\r\nidempotency-key: one");
    let poll = async |place| {
        request(
            &cluster.url(place),
            "POST locks/acme%23x",
            &headers,
            &json!({"lease": lease}),
        )
        .await
    };
    for _ in 0..3 {
        assert_eq!(poll(0).await.code(), "quota_exceeded");
    }
    root(url, "DELETE", "/kv/acme:full", "").await;
    let held = data(&poll(1).await);
    for place in [2, 0] {
        assert_eq!(data(&poll(place).await)["token"], held["token"]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_poll_that_gives_up_under_a_spent_rate_does_not_spend_its_key() {
    let cluster = Cluster::start_with_auth(1).await;
    let url = &cluster.url(0);
    root(url, "POST", "/tenants", r#"{"id":"acme"}"#).await;
    let issued = root(url, "POST", "/tokens", r#"{"roles":["tenant_acme"]}"#).await;
    let token = issued["token"].as_str().unwrap();
    let rival = root(url, "POST", "/locks/acme%23x", r#"{"ttl":"5m"}"#).await;
    let headers = format!("authorization: Bearer {token}\r\nidempotency-key: one");
    let body = json!({"ttl": "5m", "wait": "3s"});
    let poll = || request(url, "POST locks/acme%23x", &headers, &body);
    let spend_rate = async {
        until_in_line(&cluster.node(0).lock("acme#x"), 2).await;
        root(url, "PATCH", "/tenants/acme", r#"{"max_ops_per_sec":0}"#).await;
    };
    let (refused, _) = tokio::join!(poll(), spend_rate);
    assert_ne!(refused.status, 200);

    root(url, "PATCH", "/tenants/acme", r#"{"max_ops_per_sec":1000}"#).await;
    let release = format!("/locks/acme%23x?lease={}", rival["lease"]);
    root(url, "DELETE", &release, "").await;
    let mut reply = poll().await;
    while reply.status == 429 {
        reply = poll().await;
    }
    data(&reply);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_with_one_write_a_second_gets_the_lock_by_polling_with_one_key() {
    let cluster = Cluster::start_with_auth(1).await;
    let url = &cluster.url(0);
    root(url, "POST", "/tenants", r#"{"id":"acme","max_ops_per_sec":1}"#).await;
    let issued = root(url, "POST", "/tokens", r#"{"roles":["tenant_acme"]}"#).await;
    let token = issued["token"].as_str().unwrap();
    for (name, body, refusal) in [
        ("x", json!({"ttl": "5m"}), 412),
        ("y", json!({"ttl": "5m", "wait": "1ms"}), 412),
        ("z", json!({"ttl": "5m"}), 507),
    ] {
        let path = format!("/locks/acme%23{name}");
        let line = format!("POST locks/acme%23{name}");
        let (method, remedy, change) = if refusal == 412 {
            let rival = root(url, "POST", &path, r#"{"ttl":"5m"}"#).await;
            ("DELETE", format!("{path}?lease={}", rival["lease"]), "")
        } else {
            root(url, "PATCH", "/tenants/acme", r#"{"max_keys":1}"#).await;
            ("PATCH", "/tenants/acme".to_owned(), r#"{"max_keys":10}"#)
        };
        let headers = format!("authorization: Bearer {token}\r\nidempotency-key: {name}");
        let poll = async || {
            let mut ticks = tokio::time::interval(std::time::Duration::from_millis(1_100));
            for _ in 0..20 {
                ticks.tick().await;
                let reply = request(url, &line, &headers, &body).await;
                if reply.status != 429 {
                    return reply.status;
                }
            }
            429
        };
        assert_eq!(poll().await, refusal);
        root(url, method, &remedy, change).await;
        assert_eq!(poll().await, 200, "{body}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i38_at_a_shutdown_only_a_waiter_that_can_retry_stays_queued() {
    let cluster = Cluster::start(3).await;
    let (stopping, other) = (&cluster.url(1), &cluster.url(2));
    let held = take(other).await;
    let position = data(&plain(other, "GET write-position").await)["position"].take();
    let headers = [
        "idempotency-key: one".to_owned(),
        format!("x-concord-write-id: {position}-{:032x}", 1),
        String::new(),
    ];
    let body = &json!({"ttl": "5m", "wait": "5m"});
    let lock = cluster.node(2).lock("x");
    let mut waiters = Vec::new();
    for header in headers.clone() {
        let (url, body) = (stopping.clone(), body.clone());
        waiters.push(tokio::spawn(async move {
            request(&url, "POST locks/x", &header, &body).await
        }));
        until_in_line(&lock, waiters.len() + 1).await;
    }
    let line = lock.line().await.unwrap();
    cluster.node(1).shutdown().await.unwrap();
    for (waiter, stays_queued) in waiters.into_iter().zip([true, true, false]) {
        let error = waiter.await.unwrap().json()["error"].take();
        assert_eq!(error["code"], "shutting_down");
        assert_eq!(error["details"]["may_have_written"], stays_queued);
    }

    release(other, &held).await;
    for (header, place) in headers[..2].iter().zip(&line[1..]) {
        let held = data(&request(other, "POST locks/x", header, body).await);
        assert_eq!(held["token"], place.token.get());
        release(other, &held).await;
    }
    assert_eq!(holder(other).await, Json::Null);
    cluster.stop().await;
}
