//! Changes of the members and of the leader, requested at any node.

use std::path::Path;
use std::time::Duration;

use concord_core::ids::NodeId;
use concord_raft::ports::Disk;
use concord_raft::sim_disk::SimDisk;
use concord_raft::{MembershipError, NodeStatus, ReadConsistency, Role, StartMode, StopReason};
use tokio::time::Instant;

use crate::cluster::harness::Cluster;
use crate::cluster::network::pass;

#[tokio::test(start_paused = true)]
async fn a_joining_node_is_a_learner_and_then_a_voter() {
    let mut cluster = Cluster::of_three().await;
    cluster.put(0, "k", "v").await;
    let new = cluster.add_node();
    cluster.start(new).await.unwrap();
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let join = StartMode::Join(cluster.nodes[follower].address.clone());
    cluster.node(new).form(join).await.unwrap();
    cluster
        .until(new, "a voter", |status| status.role == Role::Follower)
        .await;
    cluster.converge().await;
    let status = cluster.node(leader).status();
    assert_eq!(status.voters().count(), 4);
    assert!(
        status.warnings.iter().any(|warning| warning.contains("4 voters")),
        "{:?}",
        status.warnings
    );
    assert_eq!(cluster.get(new, "k").await.as_deref(), Some("v"));
}

/// The node restarts with a promotion in its log that no other member has.
#[tokio::test(start_paused = true)]
async fn a_node_asks_for_its_vote_again_if_a_new_leader_lacks_its_promotion() {
    let mut cluster = Cluster::of_three().await;
    let (leader, new) = (cluster.leader().await, cluster.add_node());
    cluster.start(new).await.unwrap();
    let (addresses, node) = (cluster.addresses(), cluster.node(leader).clone());
    let id = node.add_learner(addresses[new].clone()).await.unwrap();
    cluster.converge().await;
    cluster.network.isolate(&addresses[leader], &addresses[..new]);
    let promoting = tokio::spawn(async move { node.promote(id).await });
    let is_voter = |status: &NodeStatus| status.voters().any(|voter| voter.node_id == id);
    cluster.until(new, "promoted in its log", is_voter).await;
    // The request would be sent again to the next leader.
    promoting.abort();
    cluster.network.isolate(&addresses[new], &addresses);
    for n in [leader, new] {
        cluster.stop(n).await;
    }

    cluster.start(leader).await.unwrap();
    let successor = cluster.leader_other_than(leader).await;
    cluster.start(new).await.unwrap();
    let join = StartMode::Join(addresses[successor].clone());
    cluster.node(new).form(join).await.unwrap();
    pass(Duration::from_millis(100)).await;
    assert!(is_voter(&cluster.node(new).status()) && !is_voter(&cluster.node(successor).status()));
    cluster.network.heal();
    cluster.until(successor, "promoted again", is_voter).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_of_one_grows_to_three() {
    let mut cluster = Cluster::new(3);
    cluster.start(0).await.unwrap();
    cluster.node(0).form(StartMode::Alone).await.unwrap();
    cluster.put(0, "k", "v").await;
    let fresh_now = |cluster: &Cluster| cluster.node(0).read_now(ReadConsistency::Strong).is_some();
    assert!(fresh_now(&cluster), "an only voter needs no answers");
    let join = StartMode::Join(cluster.nodes[0].address.clone());
    for n in 1..3 {
        cluster.start(n).await.unwrap();
        cluster.node(n).form(join.clone()).await.unwrap();
        cluster
            .until(n, "a voter", |status| {
                status.role == Role::Follower && !status.changing_members
            })
            .await;
        assert!(!fresh_now(&cluster), "one voter of several must ask");
    }
    cluster.crash(0).await;
    let leader = cluster.leader_other_than(0).await;
    assert_eq!(cluster.get(leader, "k").await.as_deref(), Some("v"));
}

/// In simulated time, only pauses and the delay of messages count.
#[tokio::test(start_paused = true)]
async fn nodes_that_join_together_vote_without_a_pause() {
    let mut cluster = Cluster::new(3);
    cluster.start(0).await.unwrap();
    cluster.node(0).form(StartMode::Alone).await.unwrap();
    cluster.leader().await;
    let began = Instant::now();
    let join = StartMode::Join(cluster.nodes[0].address.clone());
    cluster.start(1).await.unwrap();
    cluster.start(2).await.unwrap();
    let (second, third) = (cluster.node(1), cluster.node(2));
    let (second, third) = futures::join!(second.form(join.clone()), third.form(join));
    second.and(third).unwrap();
    let all_vote = |status: &NodeStatus| status.voters().count() == 3 && !status.changing_members;
    cluster.until(0, "a cluster of three voters", all_vote).await;
    let (took, heartbeat) = (began.elapsed(), cluster.nodes[0].config.timing.heartbeat);
    assert!(took < heartbeat / 2, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_change_of_voters_does_not_delay_the_next_one() {
    let mut cluster = Cluster::new(3);
    cluster.start(0).await.unwrap();
    cluster.node(0).form(StartMode::Alone).await.unwrap();
    cluster.leader().await;
    for n in 1..3 {
        cluster.start(n).await.unwrap();
        let address = cluster.nodes[n].address.clone();
        cluster.node(0).add_learner(address).await.unwrap();
        let is_learner = |status: &NodeStatus| status.role == Role::Learner;
        cluster.until(n, "a learner", is_learner).await;
    }
    let began = Instant::now();
    for n in 1..3 {
        cluster.node(0).promote(cluster.id(n)).await.unwrap();
    }
    let (took, heartbeat) = (began.elapsed(), cluster.nodes[0].config.timing.heartbeat);
    assert!(took < heartbeat / 2, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn an_invited_node_stays_a_learner_until_promoted() {
    let mut cluster = Cluster::of_three().await;
    let new = cluster.add_node();
    cluster.start(new).await.unwrap();
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let address = cluster.nodes[new].address.clone();
    let id = cluster.node(follower).add_learner(address.clone()).await.unwrap();
    assert_eq!(id, cluster.id(new));
    cluster
        .until(new, "a learner", |status| status.role == Role::Learner)
        .await;
    pass(Duration::from_secs(5)).await;
    assert_eq!(cluster.node(new).status().role, Role::Learner);
    assert_eq!(
        cluster.node(leader).add_learner(address).await,
        Ok(id),
        "adding again does nothing"
    );
    let member = cluster.node(leader).status().learners().next().cloned().unwrap();
    assert_eq!((member.node_id, member.lag_entries), (id, Some(0)));
    cluster.node(follower).promote(id).await.unwrap();
    cluster
        .until(new, "a voter", |status| status.role == Role::Follower)
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_learner_that_is_behind_is_not_promoted() {
    let mut cluster = Cluster::of_three().await;
    let new = cluster.add_node();
    cluster.start(new).await.unwrap();
    let leader = cluster.leader().await;
    let id = cluster
        .node(leader)
        .add_learner(cluster.nodes[new].address.clone())
        .await
        .unwrap();
    cluster
        .until(new, "a learner", |status| status.role == Role::Learner)
        .await;
    cluster.crash(new).await;
    pass(Duration::from_secs(5)).await;
    let error = cluster.node(leader).promote(id).await.unwrap_err();
    assert!(matches!(error, MembershipError::Silent { .. }), "{error}");

    // Each of these changes waits for the learner, one after the other. None of them waits without limit for its turn.
    let all = futures::future::join_all((0..200).map(|_| cluster.node(leader).promote(id)));
    let answers = tokio::time::timeout(Duration::from_secs(30), all).await.unwrap();
    assert!(answers.contains(&Err(MembershipError::InProgress)));
    for error in answers.into_iter().map(Result::unwrap_err) {
        let is_refused = matches!(
            error,
            MembershipError::Silent { .. } | MembershipError::InProgress
        );
        assert!(is_refused, "{error}");
    }
}

/// The promotions wait for the node, which accepts no entries until its request to join is answered.
#[tokio::test(start_paused = true)]
async fn a_node_that_missed_the_answer_to_its_join_does_not_wait_behind_its_promotions() {
    let mut cluster = Cluster::of_three().await;
    let (leader, new) = (cluster.leader().await, cluster.add_node());
    cluster.start(new).await.unwrap();
    let (id, join) = (
        cluster.id(new),
        StartMode::Join(cluster.nodes[leader].address.clone()),
    );
    cluster.network.set_delay(Duration::from_millis(50));
    tokio::select! {
        formed = cluster.node(new).form(join.clone()) => panic!("the answer has arrived: {formed:?}"),
        () = cluster.until(leader, "has a learner", |status| status.learners().count() == 1) => {}
    }
    cluster.crash(new).await;
    cluster.start(new).await.unwrap();
    let node = cluster.node(leader).clone();
    tokio::spawn(async move { futures::future::join_all((0..50).map(|_| node.promote(id))).await });
    pass(Duration::from_secs(1)).await;

    let joined = tokio::time::timeout(Duration::from_secs(1), cluster.node(new).form(join)).await;
    joined.expect("the node waits behind other changes").unwrap();
    cluster
        .until(new, "a voter", |status| status.role == Role::Follower)
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_stops_and_its_id_is_never_used_again() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let (gone, asked) = ((leader + 1) % 3, (leader + 2) % 3);
    let id = cluster.id(gone);
    cluster.node(asked).remove(id).await.unwrap();
    cluster.node(asked).remove(id).await.unwrap();
    cluster
        .until(gone, "stopped", |status| status.role == Role::Stopped)
        .await;
    assert_eq!(cluster.node(gone).status().stopped, Some(StopReason::Removed));
    assert_eq!(cluster.node(leader).status().members.len(), 2);
    cluster.stop(gone).await;
    cluster.nodes[gone].disk = SimDisk::new(9);
    cluster.start(gone).await.unwrap();
    let join = StartMode::Join(cluster.nodes[leader].address.clone());
    let error = cluster.node(gone).form(join).await.unwrap_err();
    assert!(error.to_string().contains("never used again"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_can_be_removed() {
    let cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let id = cluster.id(leader);
    cluster.node((leader + 1) % 3).remove(id).await.unwrap();
    let new = cluster.leader_other_than(leader).await;
    cluster.put(new, "k", "v").await;
    cluster
        .until(leader, "stopped", |status| status.role == Role::Stopped)
        .await;
    assert_eq!(cluster.node(leader).status().stopped, Some(StopReason::Removed));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_a_quorum_needs_is_not_removed() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let (dead, alive) = ((leader + 1) % 3, (leader + 2) % 3);
    let (dead_id, alive_id) = (cluster.id(dead), cluster.id(alive));
    cluster.crash(dead).await;
    pass(Duration::from_secs(5)).await;
    let error = cluster.node(leader).remove(alive_id).await.unwrap_err();
    assert!(matches!(error, MembershipError::Invalid { .. }), "{error}");
    cluster.node(leader).remove(dead_id).await.unwrap();
    cluster.node(leader).remove(alive_id).await.unwrap();
    let error = cluster.node(leader).remove(cluster.id(leader)).await.unwrap_err();
    assert!(error.to_string().contains("last voter"), "{error}");
    let error = cluster.node(leader).remove(NodeId::new(55)).await.unwrap_err();
    assert_eq!(
        error,
        MembershipError::UnknownNode {
            node: NodeId::new(55)
        }
    );
    cluster.put(leader, "k", "v").await;
}

#[tokio::test(start_paused = true)]
async fn a_dead_voter_is_replaced_in_one_step() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let dead = (leader + 1) % 3;
    let dead_id = cluster.id(dead);
    cluster.crash(dead).await;
    let new = cluster.add_node();
    cluster.start(new).await.unwrap();
    let new_id = cluster
        .node(leader)
        .add_learner(cluster.nodes[new].address.clone())
        .await
        .unwrap();
    cluster
        .until(leader, "caught up", |status| {
            status.learners().all(|member| member.lag_entries == Some(0))
        })
        .await;
    cluster.node(leader).replace(dead_id, new_id).await.unwrap();
    cluster.node(leader).replace(dead_id, new_id).await.unwrap();
    let status = cluster.node(leader).status();
    let voters: Vec<NodeId> = status.voters().map(|member| member.node_id).collect();
    assert_eq!(voters.len(), 3);
    assert!(
        voters.contains(&new_id) && !voters.contains(&dead_id),
        "{voters:?}"
    );
    cluster.converge().await;
}

/// While a voter is dead, a new node does not become a voter by itself. Its loss therefore cannot stop the cluster.
#[tokio::test(start_paused = true)]
async fn a_joining_node_does_not_vote_beside_a_dead_voter() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let (dead, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let dead_id = cluster.id(dead);
    cluster.crash(dead).await;
    let new = cluster.add_node();
    cluster.start(new).await.unwrap();
    let join = StartMode::Join(cluster.nodes[other].address.clone());
    cluster.node(new).form(join).await.unwrap();
    pass(Duration::from_secs(20)).await;
    assert_eq!(cluster.node(new).status().role, Role::Learner);
    cluster.crash(new).await;
    cluster.put(other, "k", "two of three are a majority").await;
    cluster.start(new).await.unwrap();
    let new_id = cluster.id(new);
    cluster
        .until(leader, "caught up with", |status| {
            let mut learners = status.learners();
            learners.any(|member| member.lag_entries == Some(0) && member.silent_ms < Some(500))
        })
        .await;
    cluster.node(leader).replace(dead_id, new_id).await.unwrap();
    let voters = cluster.node(leader).status().voters().count();
    assert_eq!(voters, 3);
    cluster.converge().await;
}

/// A machine with a new disk returns to its cluster by itself if its node id is not configured. It joins as a new node, which
/// replaces the old one (I13).
#[tokio::test(start_paused = true)]
async fn a_new_node_at_the_address_of_a_lost_voter_takes_its_place() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let lost = (leader + 1) % 3;
    let old_id = cluster.id(lost);
    cluster.crash(lost).await;
    cluster.nodes[lost].disk = SimDisk::new(77);
    cluster.nodes[lost].config.node_id = None;
    cluster.start(lost).await.unwrap();
    let seeds = cluster.seeds();
    cluster.node(lost).form(seeds).await.unwrap();
    pass(Duration::from_secs(3)).await;
    assert_eq!(cluster.node(lost).status().role, Role::Follower);
    let status = cluster.node(leader).status();
    assert_eq!(status.voters().count(), 3);
    assert!(status.members.iter().all(|member| member.node_id != old_id));
    cluster.converge().await;
}

/// The removal of the leader causes no election timeout.
#[tokio::test(start_paused = true)]
async fn a_leader_transfers_leadership_before_it_is_removed() {
    let cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let (gone, asked) = (cluster.id(leader), (leader + 1) % 3);
    let began = tokio::time::Instant::now();
    cluster.node(leader).remove(gone).await.unwrap();
    cluster.put(asked, "k", "v").await;
    // The shortest election timeout is 500 ms.
    assert!(
        began.elapsed() < Duration::from_millis(400),
        "{:?}",
        began.elapsed()
    );
    cluster
        .until(leader, "stopped", |status| {
            status.stopped == Some(StopReason::Removed)
        })
        .await;
    assert_eq!(cluster.node(asked).status().members.len(), 2);
}

/// Without a majority of the voters, a change is rejected and does not happen later.
#[tokio::test(start_paused = true)]
async fn the_membership_does_not_change_without_a_majority() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let away = [(leader + 1) % 3, (leader + 2) % 3];
    let gone = cluster.id(away[0]);
    for n in away {
        cluster.crash(n).await;
    }
    pass(Duration::from_secs(3)).await;
    let refused = cluster.node(leader).remove(gone).await.unwrap_err();
    assert_eq!(refused, MembershipError::NoLeader);
    for n in away {
        cluster.start(n).await.unwrap();
    }
    cluster.leader().await;
    cluster.converge().await;
    assert_eq!(cluster.node(leader).status().members.len(), 3);
}

/// A removed id is not used again, even if the current leader missed the removal and its log entry.
#[tokio::test(start_paused = true)]
async fn a_leader_that_missed_a_removal_does_not_use_the_id_again() {
    let mut cluster = Cluster::new(3);
    for node in &mut cluster.nodes {
        node.config.snapshot.log_entries_kept = 0;
        node.config.snapshot.log_bytes_kept = 1;
    }
    cluster.form_all().await;
    let leader = cluster.leader().await;
    let away = (leader + 1) % 3;
    cluster.crash(away).await;
    let new = cluster.add_node();
    cluster.start(new).await.unwrap();
    let join = StartMode::Join(cluster.nodes[leader].address.clone());
    cluster.node(new).form(join).await.unwrap();
    let id = cluster.id(new);
    cluster.node(leader).remove(id).await.unwrap();
    cluster.stop(new).await;
    for n in [leader, (leader + 2) % 3] {
        for entry in 0..300 {
            cluster.put(n, &format!("k{entry}"), &"v".repeat(1_000)).await;
        }
        cluster.node(n).snapshot_now().await.unwrap();
        cluster
            .until(n, "without its old log", |status| status.purged_index.get() > 200)
            .await;
    }
    cluster.start(away).await.unwrap();
    cluster
        .until(away, "back by a snapshot", |status| {
            status.snapshot_index.get() > 200
        })
        .await;
    cluster.converge().await;
    // The snapshot does not contain the removed ids. The other members send them.
    let disk = cluster.nodes[away].disk.clone();
    let has_removed_ids = || disk.exists(Path::new("/data/removed")).unwrap();
    for _ in 0..30 {
        if !has_removed_ids() {
            pass(Duration::from_secs(1)).await;
        }
    }
    assert!(has_removed_ids());
    let away_id = cluster.id(away);
    if cluster.leader().await != away {
        cluster
            .node(leader)
            .transfer_leadership(Some(away_id))
            .await
            .unwrap();
    }
    assert_eq!(cluster.leader().await, away);
    cluster.nodes[new].disk = SimDisk::new(9);
    cluster.start(new).await.unwrap();
    let join = StartMode::Join(cluster.nodes[away].address.clone());
    let refused = cluster.node(new).form(join).await.unwrap_err().to_string();
    assert!(refused.contains("was removed"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn leadership_moves_to_the_requested_node() {
    let cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let (to, asked) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster
        .node(asked)
        .transfer_leadership(Some(cluster.id(to)))
        .await
        .unwrap();
    cluster
        .until(to, "leading", |status| status.role == Role::Leader)
        .await;
    cluster.put(asked, "k", "v").await;
    cluster.node(to).transfer_leadership(None).await.unwrap();
    let new = cluster.leader_other_than(to).await;
    let id = cluster.id(new);
    cluster.node(new).transfer_leadership(Some(id)).await.unwrap();
    let unknown = cluster
        .node(new)
        .transfer_leadership(Some(NodeId::new(9)))
        .await
        .unwrap_err();
    assert_eq!(unknown, MembershipError::UnknownNode { node: NodeId::new(9) });
}

/// The election that a transfer causes can have another winner. The transfer then goes on until the requested node leads.
#[tokio::test(start_paused = true)]
async fn a_transfer_goes_on_after_another_node_has_won() {
    let cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let (to, other) = ((leader + 1) % 3, (leader + 2) % 3);
    // The leader has heard from the requested node a moment ago, but its permission to take over gets lost.
    let address = &cluster.nodes[to].address;
    cluster.network.isolate(address, &cluster.addresses());
    let (node, id) = (cluster.node(leader).clone(), cluster.id(to));
    let term = node.status().term;
    let transfer = tokio::spawn(async move { node.transfer_leadership(Some(id)).await });
    let has_new_leader = |status: &NodeStatus| status.term > term && status.leader.is_some();
    cluster.until(other, "led in a later term", has_new_leader).await;
    cluster.network.heal();
    transfer.await.unwrap().unwrap();
    assert_eq!(cluster.node(to).status().role, Role::Leader);
}

/// A new leader has no answers from members yet. It must not conclude that a member is silent, or behind by the whole
/// log. The test requests a change within the first millisecond, before an answer can arrive.
#[tokio::test(start_paused = true)]
async fn a_new_leader_waits_for_answers_before_it_rejects_a_change() {
    let cluster = Cluster::of_three().await;
    let mut leader = cluster.leader().await;
    for step in 1..=6 {
        let to = (leader + 1 + step % 2) % 3;
        let given = cluster
            .node(leader)
            .transfer_leadership(Some(cluster.id(to)))
            .await;
        given.unwrap_or_else(|error| panic!("transfer {step}: {error}"));
        while cluster.node(to).status().role != Role::Leader {
            pass(Duration::from_millis(1)).await;
        }
        leader = to;
    }
    let gone = cluster.id((leader + 1) % 3);
    cluster.node(leader).remove(gone).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn members_change_while_writes_continue() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let writer = cluster.node((leader + 1) % 3).clone();
    let writing = tokio::spawn(async move {
        let mut acknowledged = Vec::new();
        for n in 0..200 {
            let deadline = tokio::time::Instant::now() + crate::cluster::harness::PATIENCE;
            let key = format!("w{n}");
            writer
                .propose(crate::cluster::harness::put(&key, "v"), deadline)
                .await
                .unwrap();
            acknowledged.push(key);
            pass(Duration::from_millis(20)).await;
        }
        acknowledged
    });
    let new = cluster.add_node();
    cluster.start(new).await.unwrap();
    let join = StartMode::Join(cluster.nodes[leader].address.clone());
    cluster.node(new).form(join).await.unwrap();
    cluster
        .until(new, "a voter", |status| status.role == Role::Follower)
        .await;
    let gone = cluster.id(leader);
    cluster.node(new).remove(gone).await.unwrap();
    let acknowledged = writing.await.unwrap();
    cluster
        .until(leader, "stopped", |status| status.role == Role::Stopped)
        .await;
    cluster.stop(leader).await;
    for key in acknowledged {
        assert_eq!(cluster.get(new, &key).await.as_deref(), Some("v"), "{key}");
    }
    cluster.converge().await;
}
