//! Write ids, rate limiters and `initial_ttl` over HTTP.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use concord_kv::recipes::Rate;
use serde_json::{Value as Json, json};

use crate::api_suite::cluster::Cluster;
use crate::api_suite::patience::eventually;
use crate::api_suite::wire::send;

/// Sends `METHOD PATH [BODY]`, and returns the `data` or the `error` of its answer.
async fn ask(url: &str, headers: &str, line: &str) -> Json {
    let mut parts = line.splitn(3, ' ');
    let (method, target) = (
        parts.next().unwrap(),
        format!("/api/v1/{}", parts.next().unwrap()),
    );
    let headers = format!("content-type: application/json\r\n{headers}");
    let reply = send(
        url,
        method,
        &target,
        headers.trim(),
        parts.next().unwrap_or_default().as_bytes(),
    )
    .await;
    reply.json()[if reply.status < 300 { "data" } else { "error" }].take()
}

/// Returns these headers with a new write id.
async fn identified(url: &str, headers: &str) -> String {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let position = &ask(url, headers, "GET write-position").await["position"];
    format!(
        "x-concord-write-id: {position}-{:032x}\r\n{headers}",
        COUNT.fetch_add(1, Ordering::Relaxed)
    )
}

/// A request that was sent with a write id.
struct Sent {
    id: String,
    line: String,
    answer: Json,
}

impl Sent {
    async fn to(url: &str, line: &str) -> Self {
        let (id, line) = (identified(url, "").await, line.to_owned());
        let answer = ask(url, &id, &line).await;
        Self { id, line, answer }
    }

    /// Returns the answer to a retry, which must change no key.
    async fn retry(&self, url: &str) -> Json {
        let before = ask(url, "", "GET kv").await;
        let answer = ask(url, &self.id, &self.line).await;
        assert_eq!(ask(url, "", "GET kv").await, before, "{}", self.line);
        answer
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i21_a_late_retry_on_another_node_gets_the_first_answer() {
    let cluster = Cluster::start(3).await;
    let (url, other) = (&cluster.url(0), &cluster.url(2));
    for key in ["dead#1", "job#1", "dead#2", "job#2", "schedule#s"] {
        cluster
            .node(0)
            .put(format!("@queue:q#{key}"), json!({}))
            .await
            .unwrap();
    }
    ask(url, "", r#"POST leases {"id":7,"ttl":600}"#).await;
    let leader = ask(url, "", r#"POST elections/e {"lease":7,"value":1}"#).await;
    let resignation = format!("DELETE elections/e?lease=7&token={}", leader["token"]);
    let mut sent = Vec::new();
    for (line, code) in [
        (r#"POST kv/a/touch {"ttl":600}"#, "not_found"),
        (r#"PUT kv/a {"value":1}"#, ""),
        ("POST kv/a/increment", ""),
        (r#"POST kv/b/increment {"initial_ttl":600}"#, ""),
        (r#"POST query {"prefix":"b","verb":"delete_where"}"#, ""),
        ("DELETE kv/a", ""),
        (
            r#"POST kv/bulk {"operations":[{"key":"a","value":1},{"key":"b","value":1}]}"#,
            "",
        ),
        (r#"POST leases {"ttl":600}"#, ""),
        (r#"PUT elections/e {"lease":7,"value":2}"#, ""),
        (r#"PUT elections/e {"lease":8,"value":3}"#, "condition_failed"),
        (&resignation, ""),
        ("POST queues/q/pause", ""),
        ("POST queues/q/dead/1/retry", ""),
        ("DELETE queues/q/dead/2", ""),
        ("DELETE queues/q/dead/2", "not_found"),
        ("DELETE queues/q/schedules/s", ""),
        ("POST queues/q/resume", ""),
        (r#"POST query {"prefix":"@queue:","verb":"delete_where"}"#, ""),
        ("POST queues/q/pause", "not_found"),
        ("POST queues/q/resume", "not_found"),
    ] {
        let first = Sent::to(url, line).await;
        assert_eq!(
            first.answer["code"].as_str().unwrap_or_default(),
            code,
            "{line}: {}",
            first.answer
        );
        sent.push(first);
    }
    for first in sent {
        assert_eq!(first.retry(other).await, first.answer, "{}", first.line);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_retry_shares_its_lock_and_acquires_nothing_after_the_release() {
    let cluster = Cluster::start(1).await;
    let url = &cluster.url(0);
    ask(url, "", r#"POST leases {"id":7,"ttl":600}"#).await;
    ask(url, "", r#"PUT kv/keeps-the-lease {"value":1,"lease":7}"#).await;
    for (method, path, body) in [
        ("POST", "locks/l", r#"{"ttl":600}"#),
        ("POST", "locks/l", r#"{"lease":7,"wait":"1m"}"#),
        ("POST", "elections/e", r#"{"ttl":600,"value":1,"wait":"1m"}"#),
        ("PUT", "services/s/instances/i", r#"{"ttl":600,"value":1}"#),
        (
            "PUT",
            "services/s/instances/j",
            r#"{"ttl":600,"value":1,"state":"serving"}"#,
        ),
    ] {
        let first = Sent::to(url, &format!("{method} {path} {body}")).await;
        let (again, lease) = (first.retry(url).await, first.answer["lease"].as_u64().unwrap());
        assert_eq!(
            (&again["lease"], &again["token"]),
            (&json!(lease), &first.answer["token"])
        );
        ask(
            url,
            "",
            &format!("DELETE {path}?lease={lease}&token={}", again["token"]),
        )
        .await;
        assert_eq!(first.retry(url).await["code"], "outcome_unknown", "{path}");
    }

    let held = cluster.node(0).lock("l").acquire().await.unwrap();
    let refused = Sent::to(url, "POST locks/l").await;
    let impatient = Sent::to(url, r#"POST locks/l {"wait":"1ms"}"#).await;
    assert_eq!(
        [&refused.answer["code"], &impatient.answer["code"]],
        ["condition_failed"; 2]
    );
    let waiting = async || {
        ask(url, "", "GET locks/l").await["waiting"]
            .as_array()
            .unwrap()
            .len()
    };
    assert_eq!(waiting().await, 0);
    let id = identified(url, "").await;
    let wait = || ask(url, &id, r#"POST locks/l {"ttl":600,"wait":"1m"}"#);
    let (one, two, ()) = tokio::join!(wait(), wait(), async {
        eventually("a client waits", async || (waiting().await == 1).then_some(())).await;
        held.release().await.unwrap();
    });
    assert!(
        one["token"].is_u64() && one["token"] == two["token"],
        "{one} {two}"
    );
    ask(url, "", &format!("DELETE locks/l?lease={}", one["lease"])).await;
    assert_eq!(refused.retry(url).await["code"], "condition_failed");
    cluster.stop().await;
}

#[tokio::test]
async fn an_administrative_request_runs_once_and_a_bad_id_runs_nothing() {
    let cluster = Cluster::start(1).await;
    let (db, url) = (cluster.node(0), &cluster.url(0));
    let past = db.put("k", "old").await.unwrap().revision;
    let rollback = format!(r#"POST rollback {{"key":"k","to_revision":{past}}}"#);
    let backup = ask(url, "", "POST backups").await;
    let restore = format!(
        r#"POST backups/{}/restore {{"keep_policy":true}}"#,
        backup["name"].as_str().unwrap()
    );
    for line in [r#"POST tokens {"roles":["viewer"]}"#, &rollback, &restore] {
        let first = Sent::to(url, line).await;
        assert!(first.answer["code"].is_null(), "{line}: {}", first.answer);
        db.put("k", "new").await.unwrap();
        assert_eq!(first.retry(url).await["code"], "outcome_unknown", "{line}");
    }
    let (good, random, before) = (identified(url, "").await, "a".repeat(32), db.revision());
    for (headers, code) in [
        (format!("x-concord-write-id: {random}"), "invalid_request"),
        (format!("x-concord-write-id: +1-{random}"), "invalid_request"),
        (format!("x-concord-write-id: 1-{random}0"), "invalid_request"),
        (format!("{good}{good}"), "invalid_request"),
        (format!("{good}idempotency-key: k"), "invalid_request"),
        (
            format!("x-concord-write-id: 99999999-{random}"),
            "outcome_unknown",
        ),
    ] {
        for line in ["DELETE kv/k", r#"POST locks/l {"lease":7}"#, &rollback] {
            assert_eq!(ask(url, &headers, line).await["code"], code, "{headers} {line}");
        }
    }
    assert_eq!(
        ask(url, &good, "POST cluster/recover {}").await["code"],
        "unsupported"
    );
    assert_eq!(db.revision(), before);
    assert!(ask(url, "", "GET absent").await["details"]["route"].is_string());
    assert!(ask(url, "", "GET kv/absent").await["details"]["route"].is_null());
    cluster.stop().await;
}

#[tokio::test]
async fn a_limiter_shares_the_bucket_of_rust_and_charges_no_retry() {
    let cluster = Cluster::start(1).await;
    let (db, url) = (cluster.node(0), &cluster.url(0));
    let line = r#"POST limiters/api/acquire {"rate":1,"per":"1000d","burst":5,"permits":2}"#;
    let limiter = db.rate_limiter(
        "api",
        Rate::new(1, Duration::from_hours(24_000)).unwrap().burst(5),
    );
    let first = Sent::to(url, line).await;
    assert_eq!(first.answer["granted"], true, "{}", first.answer);
    assert_eq!(first.retry(url).await, first.answer);
    let id = identified(url, "").await;
    let (one, two) = tokio::join!(ask(url, &id, line), ask(url, &id, line));
    assert!(one["granted"] == true && one == two, "{one} {two}");
    assert!(limiter.try_acquire(1).await.unwrap().is_granted());
    assert!(!limiter.try_acquire(1).await.unwrap().is_granted());
    assert_eq!(first.retry(url).await, first.answer);
    let denied = Sent::to(url, line).await;
    assert!(denied.answer["retry_after_ms"].as_u64().unwrap() > 1_000 && denied.answer["token"].is_null());
    ask(
        url,
        "",
        r#"POST query {"prefix":"rate-limiter:","verb":"delete_where"}"#,
    )
    .await;
    assert_eq!(denied.retry(url).await["granted"], false);
    assert_eq!(first.retry(url).await, first.answer);
    for body in [
        r#"{"rate":0,"per":1}"#,
        r#"{"rate":1,"per":0}"#,
        r#"{"rate":1,"per":1,"burst":0}"#,
        r#"{"rate":1,"per":1,"permits":2}"#,
    ] {
        let refused = ask(url, "", &format!("POST limiters/api/acquire {body}")).await;
        assert_eq!(refused["code"], "invalid_request", "{body}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_tenant_reaches_only_its_own_limiters() {
    let cluster = Cluster::start_with_auth(1).await;
    let (db, url) = (cluster.node(0), &cluster.url(0));
    db.tenants().create("acme").await.unwrap();
    let token = db.create_token().role("tenant_acme").await.unwrap();
    let bearer = format!("authorization: Bearer {}", token.secret.expose());
    for (name, field, expected) in [
        ("acme%23api", "granted", json!(true)),
        ("acme%23api", "granted", json!(false)),
        ("other%23api", "code", json!("forbidden")),
        ("api", "code", json!("forbidden")),
    ] {
        let line = format!(r#"POST limiters/{name}/acquire {{"rate":1,"per":"1000d"}}"#);
        let answer = ask(url, &identified(url, &bearer).await, &line).await;
        assert_eq!(answer[field], expected, "{name}: {answer}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn an_initial_ttl_applies_only_to_a_new_key() {
    let cluster = Cluster::start(1).await;
    let (db, url) = (cluster.node(0), &cluster.url(0));
    let add = async |key, body| ask(url, "", &format!("POST kv/{key}/increment {body}")).await;
    let deadline = async |key| db.get(key).await.unwrap().data.unwrap().expires_at();
    assert_eq!(add("n", r#"{"delta":2,"initial_ttl":600}"#).await["value"], 2);
    let first = deadline("n").await.unwrap();
    assert_eq!(add("n", r#"{"delta":-5,"initial_ttl":9000}"#).await["value"], -3);
    assert_eq!(deadline("n").await, Some(first));
    db.put("old", i64::MAX - 1).await.unwrap();
    assert_eq!(add("old", r#"{"initial_ttl":600}"#).await["value"], i64::MAX);
    assert_eq!(deadline("old").await, None);
    assert_eq!(
        add("old", r#"{"initial_ttl":600}"#).await["code"],
        "invalid_value"
    );
    assert_eq!(
        add("n", r#"{"initial_ttl":1,"ttl":1}"#).await["code"],
        "invalid_request"
    );
    assert_eq!(add("n", r#"{"initial_ttl":0}"#).await["code"], "invalid_ttl");
    let once = || {
        ask(
            url,
            "idempotency-key: k",
            r#"POST kv/m/increment {"initial_ttl":600}"#,
        )
    };
    assert_eq!([&once().await["value"], &once().await["value"]], [1, 1]);
    cluster.stop().await;
}
