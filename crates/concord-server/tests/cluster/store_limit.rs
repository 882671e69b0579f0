//! A cluster at the limit of its store, whose processes have little memory.

#![cfg(target_os = "linux")]

use std::time::Duration;

use bytes::Bytes;
use concord_remote::http::{Client, ClientError, Request};
use serde_json::{Value, json};

use crate::cluster::aging::{self, Event, age};
use crate::cluster::alone;
use crate::process::{Cluster, Node, PATIENCE, eventually, ready, retry, run, status, succeeded};

const MIB: u64 = 1 << 20;
const MEMORY: u64 = 224 * MIB;
/// The default limit for this memory.
const LIMIT: u64 = 48 * MIB + 1_024;
const VALUE_BYTES: usize = 250_000;

/// Starts a node with little memory.
fn start(node: &mut Node) {
    node.start_as(node.command_limited(&format!("ulimit -d {}", MEMORY >> 10)));
}

/// Starts three nodes. The first `roomy` ones have all memory of the machine.
async fn three_nodes(roomy: usize) -> (Cluster, Client) {
    let mut cluster = Cluster::of(3);
    for node in &cluster.nodes {
        node.settings(aging::SETTINGS);
    }
    cluster.nodes[roomy..].iter_mut().for_each(start);
    cluster.start_all();
    cluster.ready().await;
    let client = patient(&cluster.nodes[0]);
    eventually("the limit follows the memory", async || {
        (size(&client).await?["limit_bytes"] == LIMIT).then_some(())
    })
    .await;
    (cluster, client)
}

fn patient(node: &Node) -> Client {
    Client::new([node.http.to_string()], PATIENCE - Duration::from_secs(1)).unwrap()
}

async fn size(client: &Client) -> Option<Value> {
    Some(status(client).await.ok()?["storage"]["size"].take())
}

async fn send(client: &Client, request: Request) -> Value {
    client.send(&request).await.unwrap().data().unwrap()
}

async fn put(client: &Client, key: &str) -> Result<(), ClientError> {
    let request = Request::put(format!("/api/v1/kv/{key}")).query("compress", Some(false));
    let value = Bytes::from(vec![7; VALUE_BYTES]);
    let request = request.body("application/octet-stream", value).timed().harmless();
    client.send(&request).await.map(drop)
}

/// Writes values until the store is full, and returns their keys.
async fn fill(client: &Client, prefix: &str) -> Vec<String> {
    let mut keys = Vec::new();
    loop {
        let key = format!("{prefix}{}", keys.len());
        if let Err(error) = put(client, &key).await {
            assert_eq!(error.details()["quota"], "bytes of the store", "{error}");
            return keys;
        }
        keys.push(key);
    }
}

async fn delete(client: &Client, keys: &[String]) {
    let request = Request::post("/api/v1/kv/bulk/delete").json(&json!({ "keys": keys }));
    send(client, request).await;
}

fn printed(node: &Node, words: &[&str]) -> String {
    succeeded(run(node, words)).unwrap()
}

#[tokio::test]
async fn a_full_cluster_restarts_makes_a_backup_and_accepts_data_after_deletes() {
    let _alone = alone().await;
    let (mut cluster, client) = three_nodes(0).await;
    let numbers: Vec<u32> = (0..1_000).collect();
    for n in 0..20 {
        let request = Request::put(format!("/api/v1/kv/numbers:{n}"));
        send(&client, request.json(&json!({ "value": numbers }))).await;
    }
    let keys = fill(&client, "a").await;
    assert!(keys.len() > 100, "{}", keys.len());

    for node in &mut cluster.nodes {
        node.kill();
        start(node);
    }
    cluster.ready().await;
    let node = &cluster.nodes[0];
    assert_eq!(put(&client, "more").await.unwrap_err().code(), "quota_exceeded");
    assert!(printed(node, &["status"]).contains("warning: the store is full"));
    send(&client, Request::post("/api/v1/backups")).await;

    delete(&client, &keys[..2]).await;
    let index = ["index", "create", "i", "$[*]", "--prefix", "numbers:", "--wait"];
    let failed = run(node, &index);
    assert!(String::from_utf8_lossy(&failed.stdout).contains("failed: the store is full"));
    assert!(String::from_utf8_lossy(&failed.stderr).contains("quota_exceeded") && !failed.status.success());

    delete(&client, &keys[2..52]).await;
    assert!(fill(&client, "b").await.len().abs_diff(52) <= 1);
    assert!(cluster.nodes.iter_mut().all(|node| node.ended().is_none()));
}

/// Returns the memory of a node without its program, in MiB.
fn memory_mib(node: &Node) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid().as_raw_nonzero())).unwrap();
    let kib = status.split("RssAnon:").nth(1).unwrap().split_whitespace().next();
    kib.unwrap().parse::<u64>().unwrap() >> 10
}

#[tokio::test]
async fn aged_nodes_with_a_full_store_survive_overwrites_of_all_keys() {
    let _alone = alone().await;
    let (mut cluster, client) = three_nodes(0).await;
    let keys = fill(&client, "a").await;
    age(&mut cluster, &[Event::Restart, Event::ReceivedSnapshot], start).await;
    for key in &keys {
        put(&client, key).await.unwrap();
    }
    age(&mut cluster, &[Event::LostQuorum], start).await;
    assert!(cluster.nodes.iter_mut().all(|node| node.ended().is_none()));
}

#[tokio::test]
async fn the_memory_of_deleted_data_returns_to_the_system() {
    let _alone = alone().await;
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let client = patient(node);
    let empty = memory_mib(node);
    let keys: Vec<String> = (0..15_000).map(|n| format!("k{n}")).collect();
    for part in keys.chunks(250).cycle().take(120) {
        let item = |key| json!({ "key": key, "value": "x".repeat(2_700) });
        let items: Vec<Value> = part.iter().map(item).collect();
        let request = Request::post("/api/v1/kv/bulk").query("compress", Some(false));
        send(&client, request.json(&json!({ "operations": items }))).await;
    }
    let full = memory_mib(node);
    assert!(full > empty + 70, "{empty} MiB, and then {full}");
    for part in keys.chunks(500) {
        delete(&client, part).await;
    }
    let revision = status(&client).await.unwrap()["revision"].to_string();
    printed(node, &["cluster", "compact", &revision]);
    retry("the memory has returned", async || {
        // The allocator returns memory while it works.
        put(&client, "small").await.unwrap();
        let revision = status(&client).await.unwrap()["revision"].to_string();
        printed(node, &["cluster", "compact", &revision]);
        let left = memory_mib(node);
        (left < empty + 40).then_some(()).ok_or((empty, full, left))
    })
    .await;
}

/// The data stays at 2 MB, but many threads allocate and free its history.
#[tokio::test]
async fn a_node_with_an_archive_survives_steady_overwrites() {
    let _alone = alone().await;
    let mut cluster = Cluster::of(1);
    let node = cluster.node(1);
    node.settings("[backup]\ncontinuous = true\n");
    node.start_as(node.command_limited("ulimit -d 262144"));
    ready(node).await;
    let client = patient(node);
    for batch in 0..200 {
        let item =
            |n| json!({ "key": format!("k{}", batch % 4 * 500 + n), "value": format!("{batch:01000}") });
        let items: Vec<Value> = (0..500).map(item).collect();
        let request = Request::post("/api/v1/kv/bulk").json(&json!({ "operations": items }));
        send(&client, request).await;
    }
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid().as_raw_nonzero())).unwrap();
    let addresses = status.split("VmData:").nth(1).unwrap().split_whitespace().next();
    let mib = addresses.unwrap().parse::<u64>().unwrap() >> 10;
    assert!(mib < 200, "the node has {mib} MiB of addresses");
}

/// The operator has raised the limit so far that the follower cannot hold the store twice.
#[tokio::test]
async fn a_follower_installs_a_snapshot_that_does_not_fit_beside_its_state() {
    let _alone = alone().await;
    let (mut cluster, client) = three_nodes(2).await;
    let raised = printed(&cluster.nodes[0], &["cluster", "limit", "96MiB"]);
    assert!(raised.contains("an operator"), "{raised}");
    let keys = fill(&client, "a").await;
    let has = async |client: &Client, count: usize| {
        retry("the follower has caught up", async || {
            let found = status(client).await.map_err(|error| error.to_string())?;
            (found["storage"]["keys"] == count)
                .then_some(())
                .ok_or(found.to_string())
        })
        .await;
    };
    let follower = patient(&cluster.nodes[2]);
    has(&follower, keys.len()).await;

    cluster.nodes[2].kill();
    cluster.leader().await;
    for key in keys.chunks(1).take(3) {
        delete(&client, key).await;
    }
    for node in &cluster.nodes[..2] {
        send(&patient(node), Request::post("/api/v1/cluster/snapshot")).await;
    }
    for node in &cluster.nodes[..2] {
        eventually("the log is purged", async || {
            let log = status(&node.client()).await.ok()?["log"].take();
            (log["purged"] == log["snapshot"]).then_some(())
        })
        .await;
    }
    start(&mut cluster.nodes[2]);
    has(&follower, keys.len() - 3).await;
    assert!(cluster.nodes[2].log().contains("releasing the current state"));
    // A compaction may be applied between the two requests.
    retry("both nodes have the same size", async || {
        let sizes = (size(&follower).await, size(&client).await);
        (sizes.0.is_some() && sizes.0 == sizes.1)
            .then_some(())
            .ok_or(sizes)
    })
    .await;
}
