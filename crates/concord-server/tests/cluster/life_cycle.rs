//! The flags of etcd and DNS seeds as inputs of the life cycle. `concord-raft` tests its whole table.

use crate::cluster::alone;
use crate::process::{Cluster, Node, concord, eventually, free_address, ready, run, succeeded};

/// Starts a node with the flags of etcd. `members` are the ids in its `--initial-cluster`.
fn start_etcd(cluster: &mut Cluster, id: u64, members: &[u64], flags: &[&str]) {
    let members: Vec<String> = members
        .iter()
        .map(|id| format!("m{id}=http://{}", cluster.node(*id).peer))
        .collect();
    let (node, mut command) = (cluster.node(id), concord());
    let (peer, client) = (
        format!("http://{}", node.peer),
        format!("http://{}", free_address()),
    );
    command
        .args(["etcd", "--name", &format!("m{id}"), "--data-dir"])
        .arg(node.data_dir());
    command.args([
        "--listen-peer-urls",
        &peer,
        "--initial-advertise-peer-urls",
        &peer,
    ]);
    command.args([
        "--listen-client-urls",
        &client,
        "--advertise-client-urls",
        &client,
    ]);
    command
        .args(["--initial-cluster", &members.join(",")])
        .args(flags);
    command
        .env("CONCORD_HTTP_ENABLED", "true")
        .env("CONCORD_HTTP_LISTEN", node.http.to_string());
    command.env("CONCORD_LOG_SEGMENT_BYTES", "1MiB");
    node.start_as(command);
}

async fn logs(node: &Node, text: &str) {
    eventually(text, async || node.log().contains(text).then_some(())).await;
}

async fn has_key(node: &Node) {
    ready(node).await;
    assert!(succeeded(run(node, &["get", "k"])).unwrap().contains("old"));
}

/// I14.
#[tokio::test]
async fn under_the_name_etcd_only_members_enter_and_none_becomes_a_second_cluster() {
    const EXISTING: &[&str] = &["--initial-cluster-state", "existing"];
    let _alone = alone().await;
    let (mut cluster, all) = (Cluster::of(4), &[1, 2, 3][..]);
    start_etcd(&mut cluster, 1, all, &[]);
    let missing = format!("peer {}", cluster.node(3).peer);
    logs(cluster.node(1), &missing).await;
    for id in [2, 3] {
        start_etcd(&mut cluster, id, all, &[]);
    }
    cluster.ready().await;
    succeeded(run(cluster.node(1), &["put", "k", "old"])).unwrap();

    start_etcd(&mut cluster, 4, &[1, 2, 3, 4], EXISTING);
    logs(cluster.node(4), "etcdctl member add").await;
    cluster.node(4).kill();

    cluster.node(3).kill();
    start_etcd(&mut cluster, 3, all, &["--force-new-cluster"]);
    assert_eq!(cluster.node(3).exited().await.code(), Some(10));
    logs(cluster.node(3), "still has a majority").await;
    // I30: this test answers as a node on another mount does.
    let files = cluster.node(3).data_dir().join("member/concord");
    std::fs::write(
        files.join("running.json"),
        r#"{"start":1,"view":{"boot_id":"elsewhere"}}"#,
    )
    .unwrap();
    start_etcd(&mut cluster, 3, all, &["--force-new-cluster"]);
    let answer = async || std::fs::remove_file(files.join("running.ask")).ok();
    crate::process::eventually("the question", answer).await;
    assert_eq!(cluster.node(3).exited().await.code(), Some(10));
    logs(cluster.node(3), "through another mount").await;
    cluster.node(3).wipe();
    start_etcd(&mut cluster, 3, all, &["--initial-cluster-token", "other"]);
    logs(cluster.node(3), "has no first member with").await;

    // The second return needs the vote of the first.
    for (id, members, flags) in [(3, all, EXISTING), (1, &[1][..], &[][..])] {
        cluster.node(id).kill();
        cluster.node(id).wipe();
        start_etcd(&mut cluster, id, members, flags);
        has_key(cluster.node(id)).await;
    }
}

/// The first token is no write of a client, so the second node gives its own cluster up.
#[tokio::test]
async fn a_node_that_ran_alone_joins_the_cluster_under_its_seed_name() {
    let _alone = alone().await;
    let mut cluster = Cluster::of(2);
    let name = format!("localhost:{}", cluster.node(1).peer.port());
    let start = |node: &mut Node, has_peers: bool| {
        let mut command = concord();
        command
            .args(["start", "--http", &node.http.to_string(), "--data-dir"])
            .arg(node.data_dir());
        command.env("CONCORD_LOG_SEGMENT_BYTES", "1MiB");
        if has_peers {
            command.args([
                "--peer",
                &node.peer.to_string(),
                "--seeds",
                &name,
                "--expect",
                "1",
            ]);
        } else {
            command.env("CONCORD_AUTH_MODE", "on");
        }
        node.start_as(command);
    };
    start(cluster.node(1), true);
    start(cluster.node(2), false);
    cluster.ready().await;
    succeeded(run(cluster.node(1), &["put", "k", "old"])).unwrap();
    cluster.node(2).kill();
    start(cluster.node(2), true);
    has_key(cluster.node(2)).await;
    assert!(cluster.node(2).data_dir().join("damaged/log").exists());
}
