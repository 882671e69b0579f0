//! Nodes whose syncs all take long, also those of small files and directories, which the simulator does not delay.

use std::path::{Path, PathBuf};
use std::process::Command;

use concord_remote::http::Request;
use futures::future::join_all;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::cluster::aging::metric;
use crate::cluster::alone;
use crate::process::{Cluster, Node, concord, eventually, ready, retry, run, succeeded};

/// The time of each sync. The two of a small file outlast the lease of a leader.
const DELAY_MS: u64 = 700;

/// Compiles the library of the benchmarks that delays each sync.
fn sync_delay_library(delay_ms: u64) -> PathBuf {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../../benches/sync_delay.c");
    let library = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("sync-delay-{delay_ms}.so"));
    let mut compiler = Command::new("cc");
    compiler.args([
        "-shared",
        "-fPIC",
        &format!("-DDELAY_NS={delay_ms}000000L"),
        source,
        "-o",
    ]);
    assert!(compiler.arg(&library).status().unwrap().success());
    library
}

async fn put(cluster: &Cluster) {
    let request = Request::put("/api/v1/kv/k")
        .json(&json!({ "value": 1 }))
        .harmless();
    retry("a write is committed", async || {
        cluster.client().send(&request).await
    })
    .await;
}

#[tokio::test]
async fn nodes_with_slow_disks_elect_commit_and_name_the_cause() {
    let _alone = alone().await;
    let library = sync_delay_library(DELAY_MS);
    let mut cluster = Cluster::start(3).await;
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    for node in &mut cluster.nodes {
        let mut command = node.command();
        command.env("LD_PRELOAD", &library);
        node.start_as(command);
    }
    put(&cluster).await;
    let old = cluster.leader().await;
    cluster.node(old).kill();
    put(&cluster).await;

    let leader = cluster.leader().await;
    let node = cluster.node(leader);
    eventually("the log names the disk", async || {
        node.log().contains("the disk is slow: a sync").then_some(())
    })
    .await;
    retry("health names the disk", async || {
        let printed = String::from_utf8(run(node, &["health"]).stdout).unwrap();
        printed
            .contains("has a slow disk: a sync takes")
            .then_some(())
            .ok_or(printed)
    })
    .await;
}

/// This node has memory for three pages. Requests that kept theirs while they write would need 70 syncs.
#[tokio::test]
async fn concurrent_locks_share_syncs_on_a_small_node() {
    let _alone = alone().await;
    let mut cluster = Cluster::of(1);
    let node = &mut cluster.nodes[0];
    node.settings("[limits]\nmemory_bytes = \"512MiB\"\n");
    let mut command = node.command();
    command.env("LD_PRELOAD", sync_delay_library(200));
    command.env("CONCORD_REQUEST_TIMEOUT", "60s");
    node.start_as(command);
    put(&cluster).await;

    let node = &cluster.nodes[0];
    let lock = async |number: u32| {
        let mut stream = TcpStream::connect(node.http).await.unwrap();
        let request = format!(
            "POST /api/v1/locks/name-{number} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\nidempotency-key: {number}\r\n\
             content-type: application/json\r\ncontent-length: 11\r\n\r\n{{\"ttl\":600}}",
            node.http
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    };
    let before = metric(node, "log_sync_seconds_count").await.unwrap();
    join_all((0..200).map(lock)).await;
    let syncs = metric(node, "log_sync_seconds_count").await.unwrap() - before;
    println!("200 locks took {syncs} syncs");
    // On a busy machine, the requests arrive during several syncs.
    assert!(syncs <= 20.0, "{syncs} syncs");
}

/// Returns a node that was killed with a write that its archive in `place` lacks.
async fn crashed(more_settings: &str) -> Cluster {
    let mut cluster = Cluster::of(1);
    let node = cluster.node(1);
    let place = node.root.join("place");
    node.settings(&format!(
        "[backup]\ndir = {place:?}\narchive_interval = \"1m\"\n{more_settings}"
    ));
    node.start();
    ready(node).await;
    put(&cluster).await;
    cluster.node(1).kill();
    cluster
}

/// Starts a node with slow syncs, and stops it at a moment of its start.
async fn stop_at(node: &mut Node, library: &Path, has_come: impl AsyncFn(&Node) -> bool) {
    let mut command = node.command();
    command.env("LD_PRELOAD", library);
    node.start_as(command);
    eventually("the moment", async || has_come(node).await.then_some(())).await;
    node.terminate();
    assert!(node.exited().await.success());
}

/// A node listens before its start has ended.
async fn listens(node: &Node) -> bool {
    TcpStream::connect(node.http).await.is_ok()
}

/// I27.
#[tokio::test]
async fn a_signal_during_the_start_closes_the_cluster_record() {
    let _alone = alone().await;
    let library = sync_delay_library(100);
    let mut cluster = crashed("[cluster]\nfrom_archive = true\n[audit]\nenabled = true\n").await;
    let node = cluster.node(1);
    let count = |node: &Node, text: &str| node.log().matches(text).count();

    let reads_its_log = async |node: &Node| count(node, "opened the audit log") == 2;
    stop_at(node, &library, reads_its_log).await;
    assert_eq!(count(node, "closed the cluster record"), 1);
    node.wipe();
    stop_at(node, &library, listens).await;
    assert_eq!(count(node, "closed the cluster record"), 2);
    node.wipe();
    node.start();
    let value = retry("a read", async || succeeded(run(node, &["get", "k"]))).await;
    assert_eq!(value, "1\n");
}

#[tokio::test]
async fn a_signal_after_the_port_has_opened_completes_the_archive() {
    let _alone = alone().await;
    let mut cluster = crashed("continuous = true\n").await;
    let node = cluster.node(1);
    stop_at(node, &sync_delay_library(150), listens).await;
    assert!(!node.log().contains("before the node had started"));
    let mut restore = concord();
    restore.args(["backup", "restore"]).arg(node.root.join("place"));
    restore.arg("--data-dir").arg(node.root.join("restored"));
    let printed = succeeded(restore.output().unwrap()).unwrap();
    assert!(printed.contains("with 1 key"), "{printed}");
}
