//! Members with damaged data.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use concord_kv::error::OpenErrorKind;
use concord_kv::read::ReadConsistency;
use concord_kv::{Concord, Config, PeerConfig};

use crate::api_suite::cluster::{Cluster, secret};
use crate::api_suite::patience::{PATIENCE, eventually};

/// Changes one bit in the middle of the log.
fn damage(dir: &Path) {
    let segments = fs::read_dir(dir.join("log")).unwrap();
    let mut segments: Vec<_> = segments.map(|entry| entry.unwrap().path()).collect();
    segments.sort();
    let content = fs::read(&segments[0]).unwrap();
    let marker = b"the damaged value";
    let place = content
        .windows(marker.len())
        .position(|part| part == marker)
        .unwrap();
    let file = OpenOptions::new().write(true).open(&segments[0]).unwrap();
    file.write_all_at(b"T", place as u64).unwrap();
}

/// The node keeps the damaged data, and gets everything from the other members, without an operator.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_damaged_data_returns_under_its_id() {
    let cluster = Cluster::start(3).await;
    let damaged = cluster.node(2).status().unwrap().node_id;
    cluster.node(2).put("damaged", "the damaged value").await.unwrap();
    for number in 0..10 {
        cluster.node(0).put(format!("key{number}"), "v").await.unwrap();
    }
    cluster.node(2).shutdown().await.unwrap();
    damage(cluster.dir(2));

    // The settings name no other member, and the node has another address now.
    let peers = PeerConfig::new("127.0.0.1:0", secret());
    let config = Config::at(cluster.dir(2)).peers(peers);
    let mut strict = config.clone();
    strict.replace_damaged = false;
    let refused = Concord::open(strict).await.unwrap_err();
    assert_eq!(refused.kind(), OpenErrorKind::Corrupt, "{refused}");

    let node = Concord::open(config.clone()).await.unwrap();
    node.wait_until_ready(PATIENCE).await.unwrap();
    eventually("the member votes again", async || {
        let status = cluster.node(0).status().unwrap();
        let voters: Vec<_> = status.voters().map(|member| member.node_id).collect();
        (voters.len() == 3 && voters.contains(&damaged)).then_some(())
    })
    .await;
    let found = node
        .get("damaged")
        .consistency(ReadConsistency::Leader)
        .await
        .unwrap();
    assert_eq!(found.data.unwrap().text(), Some("the damaged value"));
    assert!(cluster.dir(2).join("damaged/log").exists());

    // The next start is an ordinary one.
    node.shutdown().await.unwrap();
    let node = Concord::open(config).await.unwrap();
    assert_eq!(node.status().unwrap().node_id, damaged);
    for node in [cluster.node(0), cluster.node(1), &node] {
        node.shutdown().await.unwrap();
    }
}

/// No other node has a copy of this data, so it stays where it is.
#[tokio::test]
async fn a_single_node_with_damaged_data_does_not_start() {
    let dir = tempfile::tempdir().unwrap();
    let node = Concord::open(Config::at(dir.path())).await.unwrap();
    node.put("k", "the damaged value").await.unwrap();
    node.put("k", "v").await.unwrap();
    node.shutdown().await.unwrap();
    damage(dir.path());
    let error = Concord::open(Config::at(dir.path())).await.unwrap_err();
    assert_eq!(error.kind(), OpenErrorKind::Corrupt);
    assert!(error.to_string().contains("is damaged at byte"), "{error}");
    assert!(!dir.path().join("damaged").exists());
}
