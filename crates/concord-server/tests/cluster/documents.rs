//! No request ends a node: each field that takes a document gets a list of 8 MiB, on a node with a memory cap.
//!
//! The tree of such a list takes 130 to 400 MiB. So the growth of the node shows whether a route builds one.

use std::time::Duration;

use bytes::Bytes;
use concord_kv::txn::key;
use concord_kv::{Concord, RemoteConfig};
use concord_remote::http::{Client, Request};
use serde_json::Value as Json;

use crate::cluster::alone;
use crate::process::{Cluster, eventually};

const MIB: usize = 1 << 20;
const LIST_BYTES: usize = 8 * MIB;
/// What a request may add that stores or returns the list: the body, the log, the store and the answer each have a copy.
const STORED_GROWTH_MAX: usize = 10 * LIST_BYTES;
const REFUSED_GROWTH_MAX: usize = 4 * LIST_BYTES;
const TIMEOUT: Duration = Duration::from_secs(120);

/// Requests in which `@` stands for the list, and which get 400 or 413.
const REFUSED: &[&str] = &[
    r#"POST query {"prefix":"k","where":"value in p","params":{"p":@}}"#,
    r#"POST query {"prefix":"k","verb":"delete_where","where":"value in p","params":{"p":@}}"#,
    r#"POST query {"prefix":"k","params":@}"#,
    r#"POST subscriptions {"name":"s","prefix":"k","where":"value in p","params":{"p":@}}"#,
    r#"POST txn {"compare":[{"key":"k","where":"value in p","params":{"p":@}}]}"#,
    r#"POST txn {"success":[{"txn":{"compare":[{"key":"k","where":"value in p","params":{"p":@}}]}}]}"#,
    r#"POST txn {"compare":[{"prefix":"k","unchanged_since":1,"lookup":{"index":"i","value":@}}]}"#,
    r#"POST txn {"compare":[{"prefix":"k","unchanged_since":1,"lookup":{"index":"i","value":[@]}}]}"#,
    r#"POST txn {"compare":[{"prefix":"k","unchanged_since":1,"lookup":{"index":"i","value":{"a":@}}}]}"#,
    r#"POST txn {"compare":[{"prefix":"k","unchanged_since":1,"lookup":{"index":"i","within":@}}]}"#,
    r#"POST txn {"compare":[{"prefix":"k","unchanged_since":1,"lookup":{"index":"i","from":@}}]}"#,
    r#"POST txn {"compare":[{"prefix":"k","unchanged_since":1,"lookup":{"index":"i","after":@}}]}"#,
    r#"POST txn {"compare":[{"prefix":"k","unchanged_since":1,"lookup":{"index":"i","upto":@}}]}"#,
    r#"POST txn {"compare":[{"prefix":"k","unchanged_since":1,"lookup":{"index":"i","before":@}}]}"#,
    r#"POST txn {"compare":[{"prefix":"k","unchanged_since":1,"lookup":{"index":"i","value":"@"}}]}"#,
    r#"PUT kv/k {"value":1,"ttl":@}"#,
    r#"POST kv/k/increment {"delta":@}"#,
    r#"POST leases {"ttl":@}"#,
    r#"POST limiters/l/acquire {"rate":1,"per":@}"#,
];

/// Requests that succeed. Those without the list read what the one before has stored.
const ACCEPTED: &[&str] = &[
    r#"PUT kv/k {"value":@}"#,
    r#"PUT kv/k {"value":1,"expected":@}"#,
    r#"POST kv/bulk {"operations":[{"key":"k","value":@}]}"#,
    r#"POST txn {"compare":[{"key":"k","value":@}]}"#,
    r#"POST txn {"success":[{"put":{"key":"k","value":@}}]}"#,
    r#"POST query {"prefix":"k","select":{"first":"value[0]"}}"#,
    r#"POST elections/e {"lease":7,"value":@}"#,
    r#"PUT elections/e {"lease":7,"value":@}"#,
    "GET elections/e",
    "GET elections",
    r#"PUT services/s/instances/i {"lease":7,"value":{"address":"a:1","more":@}}"#,
    "GET services/s",
    "GET prometheus/targets",
    r#"POST queues/a/jobs {"id":"j","value":@}"#,
    "GET queues/a/jobs/j",
    "GET queues/a/jobs",
    r#"POST queues/b/bulk {"jobs":[{"id":"j","value":{"format":1,"message":@}}]}"#,
    "GET queues/b/jobs/j",
    r#"POST txn {"success":[{"enqueue":{"queue":"c","value":@}}]}"#,
    r#"PUT queues/d/schedules/s {"every":"36500d","value":@}"#,
    r#"PUT queues/d/schedules/s {"every":"3650d","value":@}"#,
    "GET queues/d/schedules",
    r#"PUT kv/%40queue:e%23schedule%23s {"value":{"rule":@}}"#,
    "GET queues",
];

struct Capped {
    cluster: Cluster,
    http: Client,
    list: String,
}

impl Capped {
    async fn start() -> Self {
        let mut cluster = Cluster::of(1);
        let node = &mut cluster.nodes[0];
        node.settings("[limits]\nmemory_bytes = \"512MiB\"\n");
        let mut limited = node.command_limited("ulimit -d 1048576");
        limited.env("CONCORD_REQUEST_TIMEOUT", "120s");
        node.start_as(limited);
        cluster.ready().await;
        let http = Client::new([format!("http://{}", cluster.nodes[0].http)], TIMEOUT).unwrap();
        let list = format!("[{}0]", "0,".repeat(LIST_BYTES / 2));
        Self { cluster, http, list }
    }

    /// Returns the body of the answer, or the code of the error.
    async fn send(&self, line: &str) -> Result<Json, String> {
        let mut parts = line.splitn(3, ' ');
        let method = parts.next().unwrap();
        let path = format!("/api/v1/{}", parts.next().unwrap());
        let body = Bytes::from(parts.next().unwrap_or_default().replace('@', &self.list));
        let request = match method {
            "GET" => Request::get(path),
            "PUT" => Request::put(path).body("application/json", body),
            _ => Request::post(path).body("application/json", body),
        };
        match self.http.send(&request).await {
            // This process need not build the tree either.
            Ok(_) if method == "GET" => Ok(Json::Null),
            Ok(answer) => Ok(answer.data().unwrap()),
            Err(error) => Err(error.code().to_owned()),
        }
    }

    fn memory_bytes(&self, name: &str) -> usize {
        let pid = self.cluster.nodes[0].pid().as_raw_nonzero();
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let kibibytes = status.split(name).nth(1).unwrap().split_whitespace().next();
        kibibytes.unwrap().parse::<usize>().unwrap() << 10
    }

    /// Runs a request, and checks by how much the peak of the node's memory exceeds its memory before.
    async fn within<T>(&self, growth_max: usize, name: &str, request: impl Future<Output = T>) -> T {
        let pid = self.cluster.nodes[0].pid().as_raw_nonzero();
        // This resets the peak.
        std::fs::write(format!("/proc/{pid}/clear_refs"), "5").unwrap();
        let before = self.memory_bytes("VmRSS:");
        let answer = request.await;
        let grown = self.memory_bytes("VmHWM:").saturating_sub(before);
        println!("{:4} MiB  {name}", grown / MIB);
        assert!(
            grown < growth_max,
            "{name}: the node has grown by {} MiB",
            grown / MIB
        );
        answer
    }
}

#[tokio::test]
async fn a_large_list_in_a_parameter_is_refused_without_a_tree() {
    let _alone = alone().await;
    let node = Capped::start().await;
    for line in REFUSED {
        let code = node
            .within(REFUSED_GROWTH_MAX, line, node.send(line))
            .await
            .unwrap_err();
        assert!(
            ["invalid_request", "invalid_ttl", "invalid_value"].contains(&&*code),
            "{line}: {code}"
        );
    }

    let url = format!("http://{}", node.cluster.nodes[0].http);
    let db = Concord::connect_with(RemoteConfig::new([url]).timeout(TIMEOUT)).unwrap();
    let query = db
        .query()
        .filter("value in p")
        .bind("p", vec![0_u8; LIST_BYTES / 2]);
    let refused = node
        .within(REFUSED_GROWTH_MAX, "call query", query.into_future())
        .await;
    assert_eq!(refused.unwrap_err().code(), "invalid_request");

    // Each of these lists is within the limits, but their trees together are not.
    let part = vec![0_u16; 4_000];
    let compare = format!(
        r#"{{"key":"k","where":"value in p","params":{{"p":{}}}}}"#,
        Json::from(part.clone())
    );
    let line = format!(r#"POST txn {{"compare":[{}]}}"#, vec![compare; 1_000].join(","));
    let refused = node
        .within(STORED_GROWTH_MAX, "many compares", node.send(&line))
        .await;
    assert_eq!(refused.unwrap_err(), "batch_too_large");
    let compare = key("k").holds("value in p").bind("p", &part);
    let txn = (0..1_000).fold(db.txn(), |txn, _| txn.when(compare.clone()));
    let refused = node
        .within(STORED_GROWTH_MAX, "call with many compares", txn.into_future())
        .await;
    assert_eq!(refused.unwrap_err().code(), "batch_too_large");
}

#[tokio::test]
async fn a_large_list_in_a_value_stays_packed() {
    let _alone = alone().await;
    let node = Capped::start().await;
    node.send(r#"POST leases {"id":7,"ttl":3600}"#).await.unwrap();
    for line in ACCEPTED {
        let answer = node.within(STORED_GROWTH_MAX, line, node.send(line)).await;
        assert!(answer.is_ok(), "{line}: {answer:?}");
    }

    // The node makes the ticks for a worker over HTTP.
    node.send(r#"PUT queues/f/schedules/s {"every":"1s","skip_overlaps":true,"value":@}"#)
        .await
        .unwrap();
    let worker = node.send("POST queues/f/workers {\"ttl\":600}").await.unwrap()["worker"].take();
    let claim = format!("/api/v1/queues/f/workers/{}/claim", worker.as_str().unwrap());
    let claim = Request::post(claim).body("application/json", Bytes::from(r#"{"wait":"1s"}"#));
    let ticked = eventually("the schedule ticks", async || {
        let answer = node.http.send(&claim).await.ok()?;
        let claimed: Claimed = answer.data().unwrap();
        claimed.jobs.into_iter().next()
    });
    node.within(STORED_GROWTH_MAX, "a tick", ticked).await;
}

#[derive(serde::Deserialize)]
struct Claimed {
    jobs: Vec<serde::de::IgnoredAny>,
}
