//! Three nodes whose syncs all take long, also those of small files and directories, which the simulator does not delay.

use std::path::PathBuf;
use std::process::Command;

use concord_server::client::Request;
use serde_json::json;

use crate::cluster::alone;
use crate::process::{Cluster, eventually, retry, run};

/// The time of each sync. The two of a small file outlast the lease of a leader.
const DELAY_MS: u64 = 700;

/// Compiles the library of the benchmarks that delays each sync.
fn sync_delay_library() -> PathBuf {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../../benches/sync_delay.c");
    let library = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("sync-delay-{DELAY_MS}.so"));
    let mut compiler = Command::new("cc");
    compiler.args([
        "-shared",
        "-fPIC",
        &format!("-DDELAY_NS={DELAY_MS}000000L"),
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
    let library = sync_delay_library();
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
