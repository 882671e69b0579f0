//! Members that restart at other addresses. The other members find them, and a copy of a member does not vote.

use concord_core::ids::NodeId;
use concord_raft::{NodeStatus, Role, StartMode, StopReason};

use crate::cluster::harness::Cluster;

/// Changes the address of a node from its next start on.
fn set_address(cluster: &mut Cluster, n: usize, address: &str) {
    let node = &mut cluster.nodes[n];
    node.address = address.to_owned();
    node.config.peer_address = Some(address.to_owned());
}

/// Starts a member with a list of seeds, which may have changed.
async fn start_with(cluster: &mut Cluster, n: usize, seeds: &[&str]) {
    cluster.start(n).await.unwrap();
    let seeds = seeds.iter().map(|seed| (*seed).to_owned()).collect();
    cluster.node(n).form(StartMode::Seeds(seeds)).await.unwrap();
}

fn has_at(status: &NodeStatus, id: NodeId, address: &str) -> bool {
    let members = &status.members;
    members
        .iter()
        .any(|member| member.node_id == id && member.address == address)
}

/// A member that moved finds the cluster again, although the leader has changed meanwhile.
#[tokio::test(start_paused = true)]
async fn a_member_finds_a_leader_that_was_elected_while_it_moved() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let (moved, next) = ((leader + 1) % 3, (leader + 2) % 3);
    let (id, next_id) = (cluster.id(moved), cluster.id(next));
    cluster.stop(moved).await;
    cluster
        .node(leader)
        .transfer_leadership(Some(next_id))
        .await
        .unwrap();
    set_address(&mut cluster, moved, "elsewhere:1");
    // The list of seeds has not changed, and does not contain the new address.
    start_with(&mut cluster, moved, &["node-0:1", "node-1:1", "node-2:1"]).await;
    cluster
        .until(next, "informed of the new address", |status| {
            has_at(status, id, "elsewhere:1")
        })
        .await;
    cluster.put(moved, "k", "v").await;
    cluster.converge().await;
}

/// The leader and a follower move, one after the other. The follower finds only the third member, which stayed.
#[tokio::test(start_paused = true)]
async fn a_member_reaches_a_leader_that_moved_too_through_another_member() {
    let mut cluster = Cluster::of_three().await;
    let (leader, follower, stayed) = (0, 1, 2);
    let (leader_id, follower_id) = (cluster.id(leader), cluster.id(follower));
    cluster.stop(follower).await;
    cluster.stop(leader).await;
    let old = ["node-0:1", "node-1:1", "node-2:1"];
    set_address(&mut cluster, leader, "new-0:1");
    start_with(&mut cluster, leader, &old).await;
    if cluster.leader().await != leader {
        let transferred = cluster.node(stayed).transfer_leadership(Some(leader_id)).await;
        transferred.unwrap();
    }
    cluster
        .until(stayed, "informed of the leader's address", |status| {
            has_at(status, leader_id, "new-0:1")
        })
        .await;
    set_address(&mut cluster, follower, "new-1:1");
    start_with(&mut cluster, follower, &old).await;
    cluster.until(follower, "ready", |status| status.is_ready()).await;
    assert_eq!(cluster.leader().await, leader, "it did not have to change");
    for n in 0..3 {
        cluster
            .until(n, "informed of both addresses", |status| {
                has_at(status, leader_id, "new-0:1") && has_at(status, follower_id, "new-1:1")
            })
            .await;
    }
    cluster.put(follower, "k", "v").await;
    cluster.converge().await;
}

/// If all members move at once, they remain the same cluster (I14).
#[tokio::test(start_paused = true)]
async fn members_that_all_moved_find_each_other_by_their_new_seeds() {
    let mut cluster = Cluster::of_three().await;
    cluster.put(0, "k", "v").await;
    let before = cluster.node(0).status().cluster_id;
    for n in 0..3 {
        cluster.stop(n).await;
    }
    let new = ["new-0:1", "new-1:1", "new-2:1"];
    for (n, address) in new.iter().enumerate() {
        set_address(&mut cluster, n, address);
        start_with(&mut cluster, n, &new).await;
    }
    let leader = cluster.leader().await;
    assert_eq!(cluster.get(leader, "k").await.as_deref(), Some("v"));
    for (n, address) in new.iter().enumerate() {
        let id = cluster.id(n);
        for at in 0..3 {
            cluster
                .until(at, "informed of all addresses", |status| {
                    has_at(status, id, address)
                })
                .await;
        }
        assert_eq!(cluster.node(n).status().cluster_id, before);
    }
    assert_eq!(cluster.node(0).status().members.len(), 3);
    cluster.converge().await;
}

/// A network may assign the address of one member to another one.
#[tokio::test(start_paused = true)]
async fn members_that_exchange_addresses_are_distinguished() {
    let mut cluster = Cluster::of_three().await;
    for n in 0..3 {
        cluster.stop(n).await;
    }
    let new = ["node-1:1", "node-2:1", "node-0:1"];
    for (n, address) in new.iter().enumerate() {
        set_address(&mut cluster, n, address);
        start_with(&mut cluster, n, &new).await;
    }
    let leader = cluster.leader().await;
    for (n, address) in new.iter().enumerate() {
        let id = cluster.id(n);
        cluster
            .until(leader, "informed of all addresses", |status| {
                has_at(status, id, address)
            })
            .await;
        assert_eq!(cluster.node(n).status().stopped, None);
    }
    cluster.converge().await;
}

/// If all members have moved, a copy of a member's directory does not vote in addition to the member (I13). The two cannot be
/// distinguished, so the one that starts later counts as the copy.
#[tokio::test(start_paused = true)]
async fn a_copy_beside_a_member_that_moved_stops() {
    let mut cluster = Cluster::of_three().await;
    cluster.put(0, "k", "v").await;
    for n in 0..3 {
        cluster.stop(n).await;
    }
    let copy = cluster.add_node();
    cluster.nodes[copy].disk = cluster.nodes[2].disk.fork(5);
    cluster.nodes[copy].config.node_id = Some(NodeId::new(3));
    let new = ["new-0:1", "new-1:1", "new-2:1", "new-3:1"];
    for (n, address) in new.iter().enumerate() {
        set_address(&mut cluster, n, address);
        start_with(&mut cluster, n, &new).await;
    }
    cluster
        .until(copy, "stopped", |status| status.role == Role::Stopped)
        .await;
    let stopped = cluster.node(copy).status().stopped;
    assert!(matches!(stopped, Some(StopReason::Copied { .. })), "{stopped:?}");
    cluster.stop(copy).await;
    let leader = cluster.leader().await;
    assert_eq!(cluster.get(leader, "k").await.as_deref(), Some("v"));
}
