//! A member returns without its data, under its node id (ADR 41).

use std::time::Duration;

use concord_raft::sim_disk::SimDisk;
use concord_raft::{NodeStatus, Role};
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, PATIENCE};
use crate::cluster::network::pass;

/// Starts a node as a process does: it forms its cluster in the background.
async fn start(cluster: &mut Cluster, n: usize) {
    cluster.start(n).await.unwrap();
    let (node, seeds) = (cluster.node(n).clone(), cluster.seeds());
    tokio::spawn(async move { node.form(seeds).await });
}

/// Starts a node again with an empty disk, and returns the disk that it had.
async fn wipe(cluster: &mut Cluster, n: usize) -> SimDisk {
    cluster.crash(n).await;
    cluster.nodes[n].may_return = true;
    let lost = std::mem::replace(&mut cluster.nodes[n].disk, SimDisk::new(77));
    start(cluster, n).await;
    lost
}

/// Returns the store id of a node in the membership of another one, and whether it is a voter there.
fn seat(cluster: &Cluster, n: usize, seen_by: usize) -> (u128, bool) {
    let (id, members) = (cluster.id(n), cluster.node(seen_by).status().members);
    let member = members.iter().find(|member| member.node_id == id).unwrap();
    (member.store_id, member.voter)
}

/// Waits until the seat of a node changes. Looks as often as a message can arrive.
async fn next_step(cluster: &Cluster, n: usize, seen_by: usize) {
    let (before, deadline) = (seat(cluster, n, seen_by), Instant::now() + PATIENCE);
    while seat(cluster, n, seen_by) == before {
        assert!(Instant::now() < deadline, "{:#?}", cluster.statuses());
        pass(Duration::from_millis(1)).await;
    }
}

/// Waits until a node is a voter with its present directory, and lets it lead.
async fn is_back(cluster: &Cluster, n: usize) {
    let votes = |status: &NodeStatus| {
        status.voters().any(|voter| voter.store_id == status.store_id) && !status.changing_members
    };
    cluster.until(n, "a voter", votes).await;
    let id = cluster.id(n);
    cluster.node(n).transfer_leadership(Some(id)).await.unwrap();
    assert_eq!(cluster.get(n, "k").await.as_deref(), Some("v"));
}

/// The steps: the member is a learner, it has the new store id, it is a voter. From the second return on, it is the
/// leader that loses its data, and the log has its earlier generations as voters.
#[tokio::test(start_paused = true)]
async fn a_member_returns_whichever_step_the_leader_fails_after() {
    let mut cluster = Cluster::of_three().await;
    cluster.put(0, "k", "v").await;
    let lost = (cluster.leader().await + 1) % 3;
    for steps in 1..=3 {
        wipe(&mut cluster, lost).await;
        let first = cluster.leader().await;
        for _ in 0..steps {
            next_step(&cluster, lost, first).await;
        }
        let leads = |n: &usize| cluster.node(*n).status().role == Role::Leader;
        let leader = (0..3).find(leads).unwrap();
        cluster.crash(leader).await;
        start(&mut cluster, leader).await;
        is_back(&cluster, lost).await;
    }
}

/// The member starts with an outdated membership, in which it is a voter.
#[tokio::test(start_paused = true)]
async fn a_member_gets_its_vote_back_after_an_unfinished_return() {
    let mut cluster = Cluster::of_three().await;
    cluster.put(0, "k", "v").await;
    cluster.converge().await;
    let leader = cluster.leader().await;
    let (member, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let store_id = cluster.node(member).status().store_id;
    let disk = wipe(&mut cluster, member).await;
    next_step(&cluster, member, other).await;
    for n in [leader, member] {
        cluster.crash(n).await;
    }
    start(&mut cluster, leader).await;
    cluster.leader().await;

    cluster.nodes[member].disk = disk;
    start(&mut cluster, member).await;
    assert_eq!(seat(&cluster, member, other), (store_id, false));
    assert_eq!(seat(&cluster, member, member), (store_id, true));
    cluster.converge().await;
    is_back(&cluster, member).await;
}
