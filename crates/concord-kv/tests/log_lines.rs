//! What a program sees in its log when it embeds nodes. The tests have a process of their own, because they install
//! its subscriber.

mod alarms;

use concord_kv::testing::Cluster;

use alarms::Alarms;

/// A subscriber without any filter, as most programs install it. Two events concern an operator: a new cluster, and a
/// voter that stops.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_warns_only_of_its_formation_and_of_stopped_voters() {
    let alarms = Alarms::install();
    let cluster = Cluster::start(3).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    for number in 0..3 {
        cluster
            .node(number)
            .put(format!("node:{number}"), "x")
            .await
            .unwrap();
    }
    let follower = (0..3).find(|number| *number != leader).unwrap();
    cluster.node(follower).shutdown().await.unwrap();
    cluster.node(leader).put("after", "x").await.unwrap();
    cluster.node(leader).shutdown().await.unwrap();
    cluster.stop().await.unwrap();
    let mut alarms = alarms.lines();
    alarms.retain(|line| !line.contains("stops with its vote"));
    let formed = alarms.remove(0);
    assert!(formed.contains("has formed a new, empty cluster"), "{formed}");
    assert!(alarms.is_empty(), "{}", alarms.join("\n"));
}
