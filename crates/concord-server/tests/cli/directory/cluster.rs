//! The commands with which the application guides operate an embedded cluster that has no HTTP.

use concord_kv::{Concord, PeerConfig, Secret};

use super::{config, fails, json, ok, run, stdout};
use crate::process::PATIENCE;

#[tokio::test]
async fn an_embedded_cluster_is_operated_through_the_directory_of_a_member() {
    let root = tempfile::tempdir().unwrap();
    let secret = Secret::new("only for the tests of this file");
    let dirs = ["a", "b", "c"].map(|name| root.path().join(name));
    let mut nodes: Vec<Concord> = Vec::new();
    for (id, dir) in (1..).zip(&dirs) {
        let mut peers = PeerConfig::new("127.0.0.1:0", secret.clone());
        if let Some(first) = nodes.first() {
            peers = peers.join(first.peer_address().unwrap());
        }
        let node = Concord::open(config(dir).node_id(id).peers(peers)).await.unwrap();
        node.wait_until_ready(PATIENCE).await.unwrap();
        nodes.push(node);
    }
    assert!(nodes.iter().all(|node| node.http_address().is_none()));
    let dir = &dirs[1];
    let members = || json(dir, "members")["members"].as_array().unwrap().len();
    assert_eq!(members(), 3);
    assert!(stdout(&run(dir, "health")).contains("quorum"));
    assert_eq!(json(dir, "backup create")["node_id"], 2);
    fails(dir, "cluster recover", "quorum");
    fails(dir, "cluster leave", "not available with --dir");
    assert_eq!(
        ok(dir, "cluster remove 3"),
        "node 3 was removed from the cluster\n"
    );
    // The read waits until this member has applied the removal.
    ok(dir, "scan");
    assert_eq!(members(), 2);
    for node in nodes.iter().rev() {
        node.shutdown().await.unwrap();
    }
}
