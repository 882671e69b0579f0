//! Read replicas: members that never vote (ADR 63).

use std::time::Duration;

use bytes::Bytes;
use concord_core::machine::Machine;
use concord_core::options::ReadPlan;
use concord_core::store::Store;
use concord_core::version::MachineVersion;
use concord_raft::sim_disk::SimDisk;
use concord_raft::{MembershipError, NodeStatus, ReadConsistency, ReadError, StartError, StartMode};
use futures::future::join_all;
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, PATIENCE};
use crate::cluster::network::pass;

const SECOND: Duration = Duration::from_secs(1);

fn join(cluster: &Cluster) -> StartMode {
    StartMode::Join(cluster.nodes[0].address.clone())
}

/// Lets replicas join at the same time, and returns the number of the last one.
async fn add_replicas(cluster: &mut Cluster, count: usize) -> usize {
    let numbers: Vec<usize> = (0..count).map(|_| cluster.add_replica()).collect();
    for n in &numbers {
        cluster.nodes[*n].config.machine_upto = cluster.nodes[0].config.machine_upto;
        cluster.start(*n).await.unwrap();
    }
    for formed in join_all(numbers.iter().map(|n| cluster.node(*n).form(join(cluster)))).await {
        formed.unwrap();
    }
    for n in &numbers {
        cluster.until(*n, "ready", NodeStatus::is_ready).await;
    }
    cluster.nodes.len() - 1
}

async fn stays_replica(cluster: &Cluster, n: usize) {
    cluster.until(n, "ready", NodeStatus::is_ready).await;
    // An ordinary learner would ask for its vote meanwhile.
    pass(2 * SECOND).await;
    let (node, id) = (cluster.node(n), cluster.id(n));
    for refused in [
        node.promote(id).await,
        node.replace(cluster.id(1), id).await,
        node.transfer_leadership(Some(id)).await,
    ] {
        let is_clear =
            matches!(&refused, Err(MembershipError::Invalid { reason }) if reason.contains("read replica"));
        assert!(is_clear, "{refused:?}");
    }
    let status = node.status();
    assert_eq!((status.voters().count(), status.replicas().count()), (3, 1));
    assert_eq!(status.role_name(), "replica");
}

#[tokio::test(start_paused = true)]
async fn a_replica_is_never_promoted() {
    let mut cluster = Cluster::of_three().await;
    let n = add_replicas(&mut cluster, 1).await;
    stays_replica(&cluster, n).await;

    // Another leader, and a restart without the setting.
    cluster.node(0).transfer_leadership(None).await.unwrap();
    cluster.stop(n).await;
    cluster.nodes[n].is_replica = false;
    cluster.start(n).await.unwrap();
    cluster.node(n).form(join(&cluster)).await.unwrap();
    stays_replica(&cluster, n).await;

    // A lost volume, without the setting and with it.
    for is_replica in [false, true] {
        cluster.crash(n).await;
        let node = &mut cluster.nodes[n];
        (node.disk, node.may_return, node.is_replica) = (SimDisk::new(77), true, is_replica);
        cluster.start(n).await.unwrap();
        let formed = cluster.node(n).form(join(&cluster)).await;
        let refusal = formed.err().map(|error| error.to_string());
        let is_refused = refusal.map(|reason| reason.contains("is a read replica"));
        assert_eq!(is_refused, (!is_replica).then_some(true));
    }
    stays_replica(&cluster, n).await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_forms_no_cluster_and_a_voter_becomes_no_replica() {
    let mut cluster = Cluster::new(2);
    cluster.nodes[0].is_replica = true;
    for n in 0..2 {
        cluster.start(n).await.unwrap();
    }
    let refused = cluster.node(0).form(StartMode::Alone).await.unwrap_err();
    assert!(refused.to_string().contains("forms no cluster"), "{refused}");

    cluster.node(1).form(StartMode::Alone).await.unwrap();
    cluster.stop(1).await;
    cluster.nodes[1].is_replica = true;
    let refused = cluster.start(1).await.unwrap_err();
    assert!(matches!(&refused, StartError::Directory { reason } if reason.contains("no read replica")));
}

#[tokio::test(start_paused = true)]
async fn seventeen_replicas_serve_and_count_for_no_quorum() {
    let mut cluster = Cluster::of_three().await;
    let last = add_replicas(&mut cluster, 17).await;
    join_all((3..=last).map(async |n| cluster.put(n, &format!("k{n}"), "v").await)).await;
    for n in 3..=last {
        assert_eq!(
            cluster.get(n, &format!("k{}", last + 3 - n)).await.as_deref(),
            Some("v")
        );
    }
    let leader = cluster.leader().await;
    let calls = || cluster.network.calls_to(&cluster.nodes[last].address);
    let before = calls();
    for _ in 0..40 {
        cluster.get(leader, "k").await;
    }
    assert!(calls() - before < 25, "the rounds of reads are for voters only");

    for n in (0..3).filter(|n| *n != leader) {
        cluster.crash(n).await;
    }
    let read = cluster
        .node(leader)
        .read(ReadConsistency::Strong, Instant::now() + SECOND / 2);
    assert!(read.await.is_err(), "I6: replicas confirm no leader");
}

/// With the short delay, the slow replica always lacks entries that are due to be purged, but few of them.
#[tokio::test(start_paused = true)]
async fn slow_and_dead_replicas_delay_no_commit_and_do_not_let_the_log_grow() {
    for delay in [SECOND / 4, 9 * SECOND] {
        let mut cluster = Cluster::new(1);
        let config = &mut cluster.nodes[0].config;
        (config.snapshot.after_entries, config.snapshot.log_entries_kept) = (5, 1);
        (config.snapshot.log_bytes_kept, config.log.segment_bytes) = (48 << 10, 8 << 10);
        cluster.form_all().await;
        let dead = add_replicas(&mut cluster, 2).await;
        cluster.crash(dead).await;
        let slow = cluster.nodes[dead - 1].address.clone();
        cluster.network.move_away(&slow, delay);
        // Apply rejects this request, so the snapshots stay small. The leader keeps twice their size for a slow member.
        let request = Bytes::from([1, 250].repeat(250));
        for _ in 0..300 {
            let (leader, began) = (cluster.node(0), Instant::now());
            leader.propose(request.clone(), began + PATIENCE).await.unwrap();
            assert_eq!(began.elapsed(), Duration::ZERO);
            assert!(
                leader.log_bytes() < 96 << 10,
                "{delay:?}: {} bytes",
                leader.log_bytes()
            );
            pass(SECOND / 10).await;
        }
        cluster.network.move_away(&slow, Duration::ZERO);
        cluster.start(dead).await.unwrap();
        cluster.converge().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_bound_on_staleness_holds_on_an_idle_cluster_and_fails_behind_a_deposed_leader() {
    let mut cluster = Cluster::of_three().await;
    let n = add_replicas(&mut cluster, 1).await;
    let plan = ReadPlan {
        max_staleness: Some(SECOND / 2),
        ..ReadPlan::new(ReadConsistency::Eventual, PATIENCE)
    };
    let read = async || cluster.node(n).read(&plan, Instant::now() + PATIENCE).await;
    pass(5 * SECOND).await;
    read().await.unwrap();

    // The replica still hears its leader, but that leader has no quorum.
    let leader = cluster.leader().await;
    for cut_off in [leader, n] {
        for other in (0..3).filter(|other| *other != leader) {
            cluster
                .network
                .cut(&cluster.nodes[cut_off].address, &cluster.nodes[other].address);
        }
    }
    read().await.unwrap();
    pass(SECOND / 2).await;
    let refused = read().await.unwrap_err();
    assert!(
        matches!(refused, ReadError::Stale { bound_ms: 500, .. }),
        "{refused}"
    );
    assert!(cluster.node(n).read_now(ReadConsistency::Eventual).is_some());
}

/// I24: only a replica that answers holds the cluster back for long. It stops if it returns with the older release.
#[tokio::test(start_paused = true)]
async fn a_dead_replica_holds_an_upgrade_back_for_a_minute() {
    let mut cluster = Cluster::new(1);
    cluster.nodes[0].config.machine_upto = Some(MachineVersion::EIGHTH);
    cluster.form_all().await;
    let n = add_replicas(&mut cluster, 1).await;
    cluster.stop(0).await;
    cluster.nodes[0].config.machine_upto = None;
    cluster.start(0).await.unwrap();
    let version = |cluster: &Cluster| cluster.node(0).status().machine.version;
    pass(65 * SECOND).await;
    cluster.crash(n).await;
    pass(55 * SECOND).await;
    assert_eq!(version(&cluster), MachineVersion::EIGHTH);
    pass(10 * SECOND).await;
    assert_eq!(version(&cluster), Store::NEWEST);
    cluster.start(n).await.unwrap();
    cluster
        .until(n, "stopped", |status| status.stopped.is_some())
        .await;
}
