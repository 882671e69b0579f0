//! Stops and restarts: the data on disk is sufficient, and a restarted node votes only after the leader lease has ended.

use std::time::Duration;

use concord_raft::{NodeStatus, Role, StartMode};
use tokio::time::Instant;

use crate::cluster::harness::Cluster;

/// I5, I12: an acknowledged write is durable on a majority, so it survives a power failure of all nodes.
#[tokio::test(start_paused = true)]
async fn everything_acknowledged_survives_the_crash_of_all() {
    let mut cluster = Cluster::of_three().await;
    for n in 0..30 {
        cluster.put(n % 3, &format!("k{n}"), "v").await;
    }
    for n in 0..3 {
        cluster.crash(n).await;
    }
    for n in 0..3 {
        cluster.start(n).await.unwrap();
    }
    let leader = cluster.leader().await;
    for n in 0..30 {
        assert_eq!(
            cluster.get(leader, &format!("k{n}")).await.as_deref(),
            Some("v"),
            "k{n}"
        );
    }
    cluster.put(0, "again", "v").await;
    cluster.converge().await;
}

/// I6: it may have confirmed the leader lease just before it stopped.
#[tokio::test(start_paused = true)]
async fn a_restarted_voter_withholds_its_vote_for_one_lease() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    cluster.crash(follower).await;
    let began = Instant::now();
    cluster.start(follower).await.unwrap();
    assert!(cluster.node(follower).status().withholds_votes);
    cluster
        .until(follower, "voting", |status| !status.withholds_votes)
        .await;
    assert!(began.elapsed() >= cluster.nodes[follower].config.timing.election_max);
}

#[tokio::test(start_paused = true)]
async fn a_first_start_and_a_single_voter_do_not_wait() {
    let mut cluster = Cluster::new(1);
    let began = Instant::now();
    cluster.start(0).await.unwrap();
    assert!(!cluster.node(0).status().withholds_votes);
    cluster.node(0).form(StartMode::Alone).await.unwrap();
    cluster.put(0, "k", "v").await;
    assert!(
        began.elapsed() < Duration::from_millis(200),
        "{:?}",
        began.elapsed()
    );
    cluster.crash(0).await;
    cluster.start(0).await.unwrap();
    cluster
        .until(0, "leading", |status| status.role == Role::Leader)
        .await;
    assert!(!cluster.node(0).status().withholds_votes);
    assert_eq!(cluster.get(0, "k").await.as_deref(), Some("v"));
}

/// A restarted node must first apply everything up to the commit index that the leader reports after the restart.
#[tokio::test(start_paused = true)]
async fn a_restarted_node_is_ready_when_it_has_caught_up() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    cluster.stop(follower).await;
    for n in 0..50 {
        cluster.put(leader, &format!("k{n}"), "v").await;
    }
    let written = cluster.node(leader).published().applied;
    cluster.start(follower).await.unwrap();
    cluster
        .until(follower, "ready with less than was written", |status| {
            assert!(
                !status.is_ready() || status.applied_index >= written,
                "{status:#?}"
            );
            status.is_ready()
        })
        .await;
}

/// The leader and the commit index that it has stored may be outdated.
#[tokio::test(start_paused = true)]
async fn a_restarted_node_that_reaches_no_member_is_never_ready() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    cluster.stop(follower).await;
    let addresses = cluster.addresses();
    cluster.network.isolate(&addresses[follower], &addresses);
    cluster.start(follower).await.unwrap();
    let began = Instant::now();
    cluster
        .until(follower, "watched for ten seconds", |status| {
            assert!(!status.is_ready() && status.leader.is_none(), "{status:#?}");
            began.elapsed() > Duration::from_secs(10)
        })
        .await;
    cluster.network.heal();
    cluster.until(follower, "ready", |status| status.is_ready()).await;
}

/// Load balancers use the readiness. Ordinary writes must not make a node unready.
#[tokio::test(start_paused = true)]
async fn nodes_stay_ready_while_writes_flow_and_leadership_moves() {
    let cluster = Cluster::of_three().await;
    for n in 0..3 {
        cluster.until(n, "ready", |status| status.is_ready()).await;
    }
    for round in 0..200 {
        cluster.put(round % 3, &format!("k{round}"), "v").await;
        if round % 50 == 0 {
            cluster.node(0).transfer_leadership(None).await.unwrap();
        }
        for status in cluster.statuses() {
            assert!(status.is_ready(), "{status:#?}");
        }
    }
}

/// A firewall may let the leader connect to a follower, but not the follower to the leader. The follower then gets all
/// entries, but it can serve no write and no strong read.
#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_send_requests_to_the_leader_is_not_ready() {
    let cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let (follower, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let leader_id = cluster.id(leader);
    let addresses = cluster.addresses();
    for n in 0..3 {
        cluster.until(n, "ready", |status| status.is_ready()).await;
    }
    let hears_answers = |status: &NodeStatus| {
        let member = status.members.iter().find(|member| member.node_id == leader_id);
        (status.leader, member.and_then(|member| member.answers))
    };
    // A short interruption changes nothing.
    for blocked in [true, false] {
        if blocked {
            cluster.network.refuse(&addresses[follower], &addresses[leader]);
        } else {
            cluster.network.heal();
        }
        let until = Instant::now() + Duration::from_millis(1_500);
        cluster
            .until(follower, "watched", |status| {
                assert!(status.is_ready(), "{status:#?}");
                Instant::now() >= until
            })
            .await;
    }
    cluster.network.refuse(&addresses[follower], &addresses[leader]);
    cluster
        .until(follower, "unready", |status| !status.is_ready())
        .await;
    cluster.put(leader, "k", "v").await;
    let until = Instant::now() + Duration::from_secs(10);
    cluster
        .until(follower, "watched", |status| {
            let reason = status.unready.as_deref().unwrap_or_default();
            assert!(reason.contains("cannot send requests to it"), "{status:#?}");
            assert!(reason.contains(&addresses[leader]), "{reason}");
            assert_eq!(hears_answers(status), (Some(leader_id), Some(false)));
            Instant::now() >= until
        })
        .await;
    assert!(cluster.node(leader).status().is_ready() && cluster.node(other).status().is_ready());
    cluster.network.heal();
    cluster.until(follower, "ready", |status| status.is_ready()).await;
    let status = cluster.node(follower).status();
    assert_eq!(hears_answers(&status), (Some(leader_id), Some(true)));
    assert_eq!(cluster.get(follower, "k").await.as_deref(), Some("v"));
}

/// An isolated leader reports no leader. A new leader reports for how long other members have been silent.
#[tokio::test(start_paused = true)]
async fn a_leader_reports_a_lost_majority_and_silent_members() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let (crashed, successor) = ((leader + 1) % 3, (leader + 2) % 3);
    let (crashed_id, successor_id) = (cluster.id(crashed), cluster.id(successor));
    cluster.put(leader, "k", "v").await;
    cluster.crash(crashed).await;
    cluster
        .node(leader)
        .transfer_leadership(Some(successor_id))
        .await
        .unwrap();
    cluster
        .until(successor, "silent member counted", |status| {
            let member = status.members.iter().find(|member| member.node_id == crashed_id);
            let member = member.expect("it is still a member");
            assert_eq!(member.lag_entries, None, "its log is unknown");
            member.silent_ms >= Some(5_000) && member.answers == Some(false)
        })
        .await;
    let warnings = cluster.node(successor).status().warnings;
    assert!(
        warnings
            .iter()
            .any(|warning| warning.contains("has not answered")),
        "{warnings:?}"
    );
    cluster
        .until(leader, "follower reports it too", |status| {
            let member = status.members.iter().find(|member| member.node_id == crashed_id);
            member.is_some_and(|member| member.answers == Some(false))
        })
        .await;
    assert!(cluster.node(successor).status().is_ready());
    cluster.crash(leader).await;
    cluster
        .until(successor, "without a majority", |status| {
            status.role == Role::Leader && status.leader.is_none() && !status.is_ready()
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_transfers_leadership_first() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let other = (leader + 1) % 3;
    cluster.stop(leader).await;
    // Another node already leads, without an election timeout.
    let status = cluster.node(other).status();
    assert!(
        status.leader.is_some_and(|id| id.get() != leader as u64 + 1),
        "{status:#?}"
    );
    cluster.put(other, "k", "v").await;
    cluster.start(leader).await.unwrap();
    cluster.converge().await;
}

#[tokio::test(start_paused = true)]
async fn a_stopped_node_releases_its_directory_and_can_be_stopped_again() {
    let mut cluster = Cluster::new(1);
    cluster.start(0).await.unwrap();
    cluster.node(0).form(StartMode::Alone).await.unwrap();
    cluster.put(0, "k", "v").await;
    let node = cluster.node(0).clone();
    cluster.stop(0).await;
    node.shutdown().await;
    assert_eq!(node.status().role, Role::Stopped);
    // The old handle still exists, but does not keep the lock.
    cluster.start(0).await.unwrap();
    assert_eq!(cluster.get(0, "k").await.as_deref(), Some("v"));
}
