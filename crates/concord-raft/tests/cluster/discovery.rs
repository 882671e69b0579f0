//! Nodes that join a suggested cluster. The suggestions themselves decide nothing (I14).

use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::NodeId;
use concord_raft::ports::{Discovery, Suggestion};
use concord_raft::{Role, StartError, StartMode};
use parking_lot::Mutex;

use crate::cluster::harness::Cluster;
use crate::cluster::network::pass;

/// The suggestions that a test makes.
#[derive(Debug, Default)]
struct Suggestions(Mutex<Vec<Suggestion>>);

impl Discovery for Suggestions {
    fn members(&self) -> Vec<Suggestion> {
        self.0.lock().clone()
    }
}

fn cluster_id(cluster: &Cluster, n: usize) -> u128 {
    cluster.node(n).status().cluster_id.expect("it belongs to one")
}

fn member(cluster: &Cluster, n: usize) -> Suggestion {
    Suggestion {
        cluster_id: cluster_id(cluster, n),
        node_id: cluster.id(n),
        address: cluster.nodes[n].address.clone(),
    }
}

/// Returns a cluster of three, the number of a further node that searches for a cluster, its suggestions, and its attempt to
/// join.
async fn seeker() -> (
    Cluster,
    usize,
    Arc<Suggestions>,
    tokio::task::JoinHandle<Result<(), StartError>>,
) {
    let mut cluster = Cluster::of_three().await;
    let new = cluster.add_node();
    cluster.start(new).await.unwrap();
    let suggestions = Arc::new(Suggestions::default());
    let mode = StartMode::Discover(Arc::<Suggestions>::clone(&suggestions));
    let node = cluster.node(new).clone();
    let forming = tokio::spawn(async move { node.form(mode).await });
    (cluster, new, suggestions, forming)
}

/// D-RAFT-10: a node without suggestions waits. It forms no cluster with other nodes.
#[tokio::test(start_paused = true)]
async fn a_node_joins_the_suggested_cluster() {
    let (cluster, new, suggestions, forming) = seeker().await;
    pass(Duration::from_secs(60)).await;
    assert!(!forming.is_finished(), "it waits for a suggestion");
    assert_eq!(cluster.node(new).status().role, Role::Outside);
    // The first suggestion is outdated, so the node uses the second one.
    let mut gone = member(&cluster, 0);
    gone.address = "nowhere:1".to_owned();
    *suggestions.0.lock() = vec![gone, member(&cluster, 1)];
    forming.await.unwrap().unwrap();
    cluster
        .until(new, "a voter", |status| status.role == Role::Follower)
        .await;
    cluster.converge().await;
    assert_eq!(cluster.node(0).status().voters().count(), 4);
}

/// An outdated or forged suggestion, or one of a node without a cluster, makes no node a member (I14).
#[tokio::test(start_paused = true)]
async fn a_wrong_suggestion_makes_no_node_a_member() {
    let (mut cluster, new, suggestions, forming) = seeker().await;
    let outside = cluster.add_node();
    cluster.start(outside).await.unwrap();
    let foreign = Suggestion {
        cluster_id: cluster_id(&cluster, 0) ^ 1,
        ..member(&cluster, 0)
    };
    let stranger = Suggestion {
        node_id: cluster.id(outside),
        address: cluster.nodes[outside].address.clone(),
        ..foreign.clone()
    };
    *suggestions.0.lock() = vec![foreign, stranger];
    pass(Duration::from_secs(60)).await;
    assert!(!forming.is_finished());
    for n in [new, outside] {
        assert_eq!(cluster.node(n).status().role, Role::Outside);
    }
    assert_eq!(cluster.node(0).status().members.len(), 3);
    *suggestions.0.lock() = vec![member(&cluster, 2)];
    forming.await.unwrap().unwrap();
}

/// With suggestions of two clusters, a node joins neither (I14).
#[tokio::test(start_paused = true)]
async fn a_node_with_suggestions_of_two_clusters_joins_neither() {
    let (mut cluster, new, suggestions, forming) = seeker().await;
    let other = cluster.add_node();
    cluster.start(other).await.unwrap();
    cluster.node(other).form(StartMode::Alone).await.unwrap();
    *suggestions.0.lock() = vec![member(&cluster, 0), member(&cluster, other)];
    pass(Duration::from_secs(60)).await;
    assert!(!forming.is_finished());
    assert_eq!(cluster.node(new).status().role, Role::Outside);
    assert_eq!(cluster.node(0).status().members.len(), 3);
    assert_eq!(cluster.node(other).status().members.len(), 1);
    // The other cluster is not suggested any more.
    *suggestions.0.lock() = vec![member(&cluster, 0)];
    forming.await.unwrap().unwrap();
    assert_eq!(cluster_id(&cluster, new), cluster_id(&cluster, 0));
}

/// If all members reject a node permanently, it stops asking and reports the reason.
#[tokio::test(start_paused = true)]
async fn a_removed_node_reports_its_rejection() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let removed = (leader + 1) % 3;
    let id: NodeId = cluster.id(removed);
    let suggestions = Suggestions(Mutex::new(vec![member(&cluster, leader)]));
    cluster.crash(removed).await;
    cluster.node(leader).remove(id).await.unwrap();
    cluster.nodes[removed].disk = concord_raft::sim_disk::SimDisk::new(99);
    cluster.start(removed).await.unwrap();
    let mode = StartMode::Discover(Arc::new(suggestions));
    match cluster.node(removed).form(mode).await {
        Err(StartError::Refused { reason }) => assert!(reason.contains("was removed"), "{reason}"),
        other => panic!("not refused: {other:?}"),
    }
}
