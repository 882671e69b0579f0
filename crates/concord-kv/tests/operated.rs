//! An application without `concord-http` is operated through its directory. This test program lacks that crate.
//!
//! The tests of the server run the commands themselves.

use std::time::Duration;

use concord_kv::interface::admin::{ListMembers, RemoveMember};
use concord_kv::interface::directory::Opener;
use concord_kv::{Concord, Config, PeerConfig, Secret};

const PATIENCE: Duration = Duration::from_secs(60);

#[tokio::test]
async fn a_command_operates_a_cluster_whose_application_has_no_http() {
    let root = tempfile::tempdir().unwrap();
    let secret = Secret::new("only for the tests of this file");
    let dirs = ["a", "b", "c"].map(|name| root.path().join(name));
    let mut nodes: Vec<Concord> = Vec::new();
    for (id, dir) in (1..).zip(&dirs) {
        let mut peers = PeerConfig::new("127.0.0.1:0", secret.clone());
        if let Some(first) = nodes.first() {
            peers = peers.join(first.peer_address().unwrap());
        }
        let node = Concord::open(
            Config::at(dir)
                .shared()
                .request_timeout(PATIENCE)
                .node_id(id)
                .peers(peers),
        )
        .await
        .unwrap();
        node.wait_until_ready(PATIENCE).await.unwrap();
        nodes.push(node);
    }
    // `concord --dir` opens the directory like this, and sends these requests.
    let config = Config::at(root.path().join("b")).request_timeout(PATIENCE);
    let command = Concord::open_as(config, Opener::Command).await.unwrap().db;
    assert!(command.is_guest());
    assert_eq!(command.administer(ListMembers).await.unwrap().members.len(), 3);
    assert_eq!(command.health().await.unwrap().node_id.get(), 2);
    assert_eq!(command.backups().create().await.unwrap().node_id.get(), 2);
    command.administer(RemoveMember { node_id: 3 }).await.unwrap();
    // The read waits until this member has applied the removal.
    command.scan().await.unwrap();
    assert_eq!(command.cluster_status().await.unwrap().members.len(), 2);
    command.shutdown().await.unwrap();
    for node in nodes.iter().rev() {
        node.shutdown().await.unwrap();
    }
}
