//! Locks and watches through an offline restore and a recovery, with default options.

use std::process::Output;

use concord_remote::http::Request;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::process::{Cluster, Node, concord, ready, run};

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Takes a lock, and returns its fencing token.
async fn token(node: &Node, name: &str) -> u64 {
    let request = Request::post(format!("/api/v1/locks/{name}")).json(&json!({ "ttl": "10m" }));
    let held: Value = node.client().send(&request).await.unwrap().data().unwrap();
    held["token"].as_u64().unwrap()
}

/// I26: the same backup is restored twice, and then the directory is recovered.
#[tokio::test]
async fn a_replaced_cluster_repeats_no_token_and_ends_old_watches() {
    let _alone = crate::cluster::alone().await;
    let (mut cluster, desk) = (Cluster::start(1).await, TempDir::new().unwrap());
    let node = cluster.node(1);
    let file = desk.path().join("b.backup");
    let (file, dir) = (
        file.to_str().unwrap(),
        node.data_dir().to_str().unwrap().to_owned(),
    );
    assert!(run(node, &["put", "k", "v"]).status.success());
    assert!(run(node, &["backup", "create", "--to", file]).status.success());
    let mut last = token(node, "first").await;
    let restore = ["backup", "restore", file, "--node-id", "1"];
    let recover = ["recover", "--force-new-cluster", "--yes"];
    for (round, words) in [&restore[..], &restore, &recover].into_iter().enumerate() {
        node.kill();
        if words == restore {
            std::fs::remove_dir_all(&dir).unwrap();
        }
        let replaced = concord().args(words).args(["--data-dir", &dir]).output().unwrap();
        assert!(replaced.status.success(), "{}", said(&replaced));
        node.start();
        ready(node).await;
        let next = token(node, &format!("round{round}")).await;
        // The distance is that of the time, so lost writes would not have been reached either.
        assert!(next > last + 1_000 && next < 1 << 53, "{next} after {last}");
        let watch = run(node, &["watch", "k", "--from-revision", &(last + 1).to_string()]);
        assert!(said(&watch).contains("compacted"), "{}", said(&watch));
        assert_eq!(run(node, &["get", "k"]).stdout, b"v\n");
        last = next;
    }
}
