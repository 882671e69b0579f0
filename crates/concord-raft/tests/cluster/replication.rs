//! Normal operation of a cluster: elections, writes, lost leaders, snapshots.

use std::time::Duration;

use concord_raft::{ReadConsistency, ReadError, Role};
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, PATIENCE};
use crate::cluster::network::pass;

#[tokio::test(start_paused = true)]
async fn three_nodes_elect_and_replicate() {
    let cluster = Cluster::of_three().await;
    for n in 0..3 {
        cluster.put(n, &format!("key-{n}"), "value").await;
    }
    for n in 0..3 {
        for key in 0..3 {
            assert_eq!(
                cluster.get(n, &format!("key-{key}")).await.as_deref(),
                Some("value")
            );
        }
    }
    cluster.converge().await;
    let leaders = cluster
        .statuses()
        .iter()
        .filter(|status| status.role == Role::Leader)
        .count();
    assert_eq!(leaders, 1);
}

/// When a node replies, its view already contains the write.
#[tokio::test(start_paused = true)]
async fn a_reply_is_never_ahead_of_the_view() {
    let cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    for n in 0..50 {
        let key = format!("k{n}");
        cluster.put(leader, &key, "v").await;
        assert!(
            cluster.node(leader).published().view.contains_key(key.as_bytes()),
            "{key}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_leader_is_replaced_and_catches_up_later() {
    let mut cluster = Cluster::of_three().await;
    let old = cluster.leader().await;
    cluster.put(old, "before", "1").await;
    cluster.crash(old).await;
    let new = cluster.leader_other_than(old).await;
    assert_eq!(cluster.get(new, "before").await.as_deref(), Some("1"));
    cluster.put(new, "after", "2").await;
    cluster.start(old).await.unwrap();
    cluster.converge().await;
    assert_eq!(cluster.get(old, "after").await.as_deref(), Some("2"));
}

/// Writes stand still for the lease of the lost leader, and not for another election timeout.
#[tokio::test(start_paused = true)]
async fn a_lost_leader_is_replaced_when_its_lease_has_ended() {
    let cluster = Cluster::of_three().await;
    let timing = cluster.nodes[0].config.timing;
    for round in 0..8 {
        let old = cluster.leader().await;
        cluster.put(old, "round", &round.to_string()).await;
        let lost = Instant::now();
        cluster
            .network
            .isolate(&cluster.nodes[old].address, &cluster.addresses());
        cluster.leader_other_than(old).await;
        let silence = lost.elapsed();
        assert!(silence < timing.election_max + timing.election_min, "{silence:?}");
        cluster.network.heal();
        cluster.converge().await;
    }
}

/// The machine of a process that has ended refuses connections, so the others need not wait for the lease.
#[tokio::test(start_paused = true)]
async fn a_leader_whose_process_has_ended_is_replaced_at_once() {
    let mut cluster = Cluster::of_three().await;
    for n in 0..3 {
        cluster
            .until(n, "the newest machine", |status| {
                status.machine.version == status.machine_known
            })
            .await;
    }
    for round in 0..8 {
        let old = cluster.leader().await;
        cluster.put(old, "round", &round.to_string()).await;
        let lost = Instant::now();
        cluster.network.disconnect(&cluster.nodes[old].address);
        cluster.leader_other_than(old).await;
        let silence = lost.elapsed();
        assert!(silence < Duration::from_millis(200), "{silence:?}");
        cluster.crash(old).await;
        cluster.start(old).await.unwrap();
        // The next leader is lost before this node would vote by itself.
        cluster
            .until(old, "following", |status| status.leader.is_some())
            .await;
        cluster.converge().await;
        assert!(cluster.node(old).status().withholds_votes);
    }
}

/// The answers to heartbeats take longer than the time between two heartbeats.
#[tokio::test(start_paused = true)]
async fn a_slow_network_keeps_its_leader() {
    let cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    cluster.put(leader, "k", "1").await;
    let timing = cluster.nodes[0].config.timing;
    cluster.network.set_delay(timing.heartbeat);
    let term = cluster.node(leader).status().term;
    for _ in 0..5 {
        // Only heartbeats prove that the followers still follow.
        pass(timing.election_max * 5).await;
        cluster.put(leader, "k", "2").await;
        assert_eq!(cluster.get(leader, "k").await.as_deref(), Some("2"));
        assert_eq!(
            cluster.node(leader).status().term,
            term,
            "{:#?}",
            cluster.statuses()
        );
    }
}

/// I6, D-RAFT-12: a leader without a quorum rejects linearizable reads, at both consistency levels. I8: it steps down.
#[tokio::test(start_paused = true)]
async fn an_isolated_leader_rejects_linearizable_reads_and_steps_down() {
    let cluster = Cluster::of_three().await;
    let old = cluster.leader().await;
    cluster.put(old, "x", "1").await;
    cluster
        .network
        .isolate(&cluster.nodes[old].address, &cluster.addresses());
    let new = cluster.leader_other_than(old).await;
    cluster.put(new, "x", "2").await;
    for level in [ReadConsistency::Leader, ReadConsistency::Strong] {
        let deadline = Instant::now() + Duration::from_secs(3);
        let stale = cluster.node(old).read(level, deadline).await;
        assert!(
            matches!(
                stale,
                Err(ReadError::NoQuorum { .. } | ReadError::NotReady { .. })
            ),
            "{level:?}: {stale:?}"
        );
    }
    cluster.network.heal();
    cluster.converge().await;
    assert_eq!(cluster.get(old, "x").await.as_deref(), Some("2"));
}

#[tokio::test(start_paused = true)]
async fn writes_continue_while_one_follower_is_stopped() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    cluster.crash(follower).await;
    for n in 0..50 {
        cluster.put(leader, &format!("k{n}"), "v").await;
    }
    cluster.start(follower).await.unwrap();
    cluster.converge().await;
}

/// A snapshot is also due after a number of log bytes, so that a few large entries do not cause a long replay.
#[tokio::test(start_paused = true)]
async fn large_entries_cause_snapshots_and_purges_by_their_bytes() {
    const SEGMENT_BYTES: u64 = 32 << 10;
    let mut cluster = Cluster::new(1);
    let config = &mut cluster.nodes[0].config;
    config.log.segment_bytes = SEGMENT_BYTES;
    config.snapshot.after_bytes = 2 * SEGMENT_BYTES;
    config.snapshot.log_bytes_kept = SEGMENT_BYTES;
    cluster.form_all().await;
    let value = "v".repeat(4_000);
    for n in 0..100 {
        cluster.put(0, &format!("k{}", n % 5), &value).await;
    }
    cluster.converge().await;
    let status = cluster.node(0).status();
    assert!(status.snapshot_index.get() > 50, "{status:#?}");
    assert!(status.purged_index.get() > 25, "{status:#?}");
    assert!(
        status.purged_index.get() + 6 < status.snapshot_index.get(),
        "the configured part of the log is kept: {status:#?}"
    );
    cluster.crash(0).await;
    cluster.start(0).await.unwrap();
    cluster.converge().await;
    assert_eq!(cluster.get(0, "k4").await.as_deref(), Some(&*value));
}

/// A follower that needs purged entries receives a snapshot, while writes continue.
#[tokio::test(start_paused = true)]
async fn a_follower_far_behind_gets_a_snapshot_under_writes() {
    let mut cluster = Cluster::new(3);
    for node in &mut cluster.nodes {
        node.config.snapshot.after_entries = 40;
        node.config.snapshot.log_entries_kept = 5;
    }
    cluster.form_all().await;
    let leader = cluster.leader().await;
    let behind = (leader + 1) % 3;
    cluster
        .network
        .isolate(&cluster.nodes[behind].address, &cluster.addresses());
    let value = "v".repeat(2_000);
    for n in 0..300 {
        cluster.put(leader, &format!("k{n}"), &value).await;
    }
    let purged = cluster.node(leader).status().purged_index;
    assert!(
        purged > cluster.node(behind).status().last_index,
        "the follower must need purged entries"
    );
    cluster.network.heal();
    for n in 300..400 {
        cluster.put(leader, &format!("k{n}"), &value).await;
    }
    cluster.converge().await;
    let status = cluster.node(behind).status();
    assert!(
        status.snapshot_index >= purged,
        "it received a snapshot: {status:#?}"
    );
    // The follower can restart from this snapshot.
    cluster.crash(behind).await;
    cluster.start(behind).await.unwrap();
    cluster.converge().await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_on_demand_is_on_disk_when_it_returns() {
    let cluster = Cluster::of_three().await;
    cluster.put(0, "k", "v").await;
    let applied = cluster.node(0).published().applied;
    cluster.node(0).snapshot_now().await.unwrap();
    assert!(cluster.node(0).status().snapshot_index >= applied);
    assert!(
        cluster.nodes[0]
            .disk
            .paths()
            .iter()
            .any(|path| path.extension().is_some_and(|e| e == "snap"))
    );
}

/// After a failed sync the node stops and reports the reason. The other nodes continue.
#[tokio::test(start_paused = true)]
async fn a_failed_disk_stops_its_node_only() {
    let cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    cluster.put(leader, "x", "1").await;
    let operation = concord_raft::sim_disk::Operation::Sync;
    cluster.nodes[leader]
        .disk
        .fail(operation, 0, 1, std::io::ErrorKind::Other);
    let deadline = Instant::now() + Duration::from_secs(2);
    drop(
        cluster
            .node(leader)
            .propose(crate::cluster::harness::put("y", "1"), deadline)
            .await,
    );
    cluster
        .until(leader, "stopped", |status| status.role == Role::Stopped)
        .await;
    let stopped = cluster.node(leader).status().stopped;
    assert!(
        matches!(stopped, Some(concord_raft::StopReason::Storage { .. })),
        "{stopped:?}"
    );
    let new = cluster.leader_other_than(leader).await;
    cluster.put(new, "z", "1").await;
    let refused = cluster
        .node(leader)
        .propose(crate::cluster::harness::put("w", "1"), Instant::now() + PATIENCE)
        .await;
    assert!(refused.is_err(), "{refused:?}");
}

/// Nodes try to reach an unreachable peer only a few times a second.
#[tokio::test(start_paused = true)]
async fn connection_attempts_to_an_unreachable_peer_are_limited() {
    let cluster = Cluster::of_three().await;
    let old = cluster.leader().await;
    cluster
        .network
        .isolate(&cluster.nodes[old].address, &cluster.addresses());
    pass(Duration::from_secs(10)).await;
    let attempts = cluster.network.failed_attempts();
    assert!((1..1_000).contains(&attempts), "{attempts} attempts in 10 s");
}
