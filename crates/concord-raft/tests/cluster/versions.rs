//! Members of two releases, and the upgrade of their cluster. I24.

use std::time::Duration;

use bytes::Bytes;
use concord_core::machine::Machine;
use concord_core::store::Store;
use concord_core::version::{MachineVersion, SUPPORTED};
use concord_raft::{ErrorKind, NodeStatus, ProposeError, StartError, StartMode, StopReason};
use futures::future::join_all;
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, PATIENCE};
use crate::cluster::network::pass;

const NEW: MachineVersion = Store::NEWEST;

/// Returns the machine version of each earlier release.
pub(crate) fn released() -> impl Iterator<Item = MachineVersion> {
    let releases = SUPPORTED.chunk_by(|one, next| one.release == next.release);
    releases
        .map(|versions| versions.last().unwrap().version)
        .filter(|version| *version < NEW)
}

/// Asserts that an error names the newest machine version and its release.
fn assert_names_the_release(text: &str) {
    let release = SUPPORTED.last().unwrap().release;
    assert!(text.contains(&format!("machine version {NEW}")), "{text}");
    assert!(text.contains(&format!("Concord {release} or newer")), "{text}");
}

/// Starts a cluster of three nodes. Those in `old` have the release with the machine version `earlier`.
async fn cluster(old: &[usize], earlier: MachineVersion) -> Cluster {
    let mut cluster = Cluster::new(3);
    for n in old {
        cluster.nodes[*n].config.machine_upto = Some(earlier);
    }
    cluster.form_all().await;
    for n in 0..3 {
        cluster
            .until(n, "at its first version", |status| {
                status.machine.version >= earlier
            })
            .await;
    }
    cluster
}

async fn restart_as(cluster: &mut Cluster, n: usize, upto: Option<MachineVersion>) -> Result<(), StartError> {
    cluster.stop(n).await;
    cluster.nodes[n].config.machine_upto = upto;
    cluster.start(n).await
}

async fn is_raised(cluster: &Cluster, n: usize) {
    cluster
        .until(n, "raised", |status| status.machine.version == NEW)
        .await;
}

/// Sends a request that needs this machine version.
async fn request_version(cluster: &Cluster, n: usize, version: MachineVersion) -> Result<(), ProposeError> {
    let request = Bytes::from(vec![version.get(), 250]);
    let answer = cluster.node(n).propose(request, Instant::now() + PATIENCE).await;
    answer.map(drop)
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_gets_the_newest_machine_version_at_once() {
    for members in [1, 3] {
        let (mut cluster, began) = (Cluster::new(members), Instant::now());
        cluster.form_all().await;
        for n in 0..members {
            is_raised(&cluster, n).await;
            let status = cluster.node(n).status();
            assert_eq!((status.machine_known, &status.held_back_by[..]), (NEW, &[][..]));
        }
        let took = began.elapsed();
        assert!(
            took < Duration::from_millis(200),
            "{members} members took {took:?}"
        );
        cluster.converge().await;
    }
}

/// The first machine version keeps no times in the history.
#[tokio::test(start_paused = true)]
async fn the_first_write_of_a_cluster_follows_the_newest_rules() {
    for members in [1, 3] {
        let mut cluster = Cluster::new(members);
        for n in 0..members {
            cluster.start(n).await.unwrap();
        }
        let (seeds, cluster) = (cluster.seeds(), &cluster);
        let forming = join_all((0..members).map(|n| cluster.node(n).form(seeds.clone())));
        let (revision, _) = futures::join!(cluster.put(0, "k", "v"), forming);
        cluster.converge().await;
        assert!(
            cluster.node(0).published().view.time_of(revision).is_some(),
            "{members} members"
        );
    }
}

/// The first request of a program must not depend on how soon the cluster is upgraded.
#[tokio::test(start_paused = true)]
async fn a_request_to_a_new_cluster_waits_for_its_upgrade() {
    let mut cluster = Cluster::new(3);
    for n in 0..3 {
        cluster.start(n).await.unwrap();
    }
    let (seeds, cluster) = (cluster.seeds(), &cluster);
    let requests = (0..3).map(|n| request_version(cluster, n, NEW));
    let forming = (0..3).map(|n| cluster.node(n).form(seeds.clone()));
    let (answers, formed) = futures::join!(join_all(requests), join_all(forming));
    assert!(formed.iter().all(Result::is_ok), "{formed:?}");
    assert!(answers.iter().all(Result::is_ok), "{answers:?}");
}

#[tokio::test(start_paused = true)]
async fn a_cluster_is_upgraded_when_its_last_member_has_the_new_release() {
    for earlier in released() {
        let mut cluster = cluster(&[0, 1, 2], earlier).await;
        for n in 0..3 {
            cluster.put(n, "k", "before").await;
            if n < 2 {
                restart_as(&mut cluster, n, None).await.unwrap();
                cluster.leader().await;
            }
        }
        let old = cluster.id(2);
        for n in [0, 1] {
            cluster
                .until(n, "held back by one", |status| status.held_back_by == [old])
                .await;
            let status = cluster.node(n).status();
            assert_eq!(status.machine.version, earlier);
            let member = status
                .members
                .iter()
                .find(|member| member.node_id == old)
                .unwrap();
            assert_eq!(member.machine, Some(earlier));
            let refused = request_version(&cluster, n, NEW).await.unwrap_err();
            assert_eq!(refused.kind(), ErrorKind::Unsupported);
            assert!(
                refused.to_string().contains(&format!("held back by node {old}")),
                "{refused}"
            );
        }
        restart_as(&mut cluster, 2, None).await.unwrap();
        for n in 0..3 {
            is_raised(&cluster, n).await;
            request_version(&cluster, n, NEW).await.unwrap();
            cluster.put(n, "k", "behind").await;
        }
        cluster.converge().await;
    }
}

/// During an upgrade, an operator asks any node which release the others run.
#[tokio::test(start_paused = true)]
async fn a_follower_soon_knows_the_release_of_a_restarted_member() {
    for earlier in released() {
        let mut cluster = cluster(&[0, 1, 2], earlier).await;
        let (restarted, leader) = (cluster.id(1), cluster.id(2));
        let knows = |status: &NodeStatus, version| {
            let mut members = status.members.iter();
            members.any(|member| member.node_id == restarted && member.machine == Some(version))
        };
        restart_as(&mut cluster, 0, None).await.unwrap();
        let leads = cluster.leader().await;
        if leads != 2 {
            cluster
                .node(leads)
                .transfer_leadership(Some(leader))
                .await
                .unwrap();
        }
        for version in [NEW, earlier, NEW] {
            restart_as(&mut cluster, 1, Some(version)).await.unwrap();
            let started = Instant::now();
            cluster
                .until(0, "informed", |status| knows(status, version))
                .await;
            assert!(started.elapsed() < Duration::from_secs(4), "{version}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_member_holds_the_cluster_back_until_it_is_removed() {
    for earlier in released() {
        let mut cluster = cluster(&[0, 1, 2], earlier).await;
        let dead = cluster.id(2);
        cluster.crash(2).await;
        for n in [0, 1] {
            restart_as(&mut cluster, n, None).await.unwrap();
            cluster.leader().await;
        }
        cluster
            .until(0, "held back by the crashed node", |status| {
                status.held_back_by == [dead]
            })
            .await;
        pass(Duration::from_secs(20)).await;
        assert_eq!(cluster.node(0).status().machine.version, earlier);
        cluster.node(0).remove(dead).await.unwrap();
        for n in [0, 1] {
            is_raised(&cluster, n).await;
        }
    }
}

/// The rejection comes before the node can vote, and has instructions.
#[tokio::test(start_paused = true)]
async fn an_old_node_cannot_join_a_newer_cluster() {
    for earlier in released() {
        let mut cluster = cluster(&[], earlier).await;
        is_raised(&cluster, 0).await;
        let n = cluster.add_node();
        cluster.nodes[n].config.machine_upto = Some(earlier);
        cluster.start(n).await.unwrap();
        let joined = cluster.node(n).form(StartMode::Join("node-0:1".to_owned())).await;
        let refused = joined.unwrap_err().to_string();
        assert_names_the_release(&refused);
        assert!(refused.contains(&format!("up to {earlier}")), "{refused}");
        let added = cluster.node(0).add_learner(format!("node-{n}:1")).await;
        assert_eq!(added.unwrap_err().kind(), ErrorKind::Conflict);
        assert_eq!(cluster.node(0).status().members.len(), 3);
        restart_as(&mut cluster, n, None).await.unwrap();
        cluster
            .node(n)
            .form(StartMode::Join("node-0:1".to_owned()))
            .await
            .unwrap();
    }
}

/// An older release would apply the following entries differently.
#[tokio::test(start_paused = true)]
async fn a_member_of_a_newer_cluster_does_not_start_with_an_old_release() {
    for earlier in released() {
        let mut cluster = cluster(&[], earlier).await;
        for (n, has_snapshot) in [(1, false), (2, true)] {
            is_raised(&cluster, n).await;
            if has_snapshot {
                cluster.node(n).snapshot_now().await.unwrap();
            }
            let error = restart_as(&mut cluster, n, Some(earlier)).await.unwrap_err();
            assert!(matches!(error, StartError::TooOld { .. }), "{error:?}");
            let text = error.to_string();
            let file = if has_snapshot { ".snap" } else { "from log entry" };
            assert_names_the_release(&text);
            assert!(text.contains(file), "{text}");
            cluster.nodes[n].config.machine_upto = None;
            cluster.start(n).await.unwrap();
            cluster.leader().await;
        }
        cluster.converge().await;
    }
}

/// A member returns with the old release after the cluster was upgraded. It stops at the entry that raised the version.
#[tokio::test(start_paused = true)]
async fn an_old_member_stops_at_the_upgrade_with_the_reason() {
    for earlier in released() {
        let mut cluster = cluster(&[0], earlier).await;
        pass(Duration::from_secs(3)).await;
        let old = cluster.id(0);
        cluster.stop(0).await;
        // It reports the new version once, so the others upgrade the cluster. Then it returns to the old release.
        cluster.nodes[0].config.machine_upto = None;
        cluster.start(0).await.unwrap();
        cluster.leader().await;
        is_raised(&cluster, 1).await;
        cluster.stop(0).await;
        cluster.nodes[0].config.machine_upto = Some(earlier);
        match cluster.start(0).await {
            Err(StartError::TooOld { .. }) => {}
            Err(other) => panic!("{other}"),
            Ok(()) => {
                cluster
                    .until(0, "stopped", |status| status.stopped.is_some())
                    .await;
                let stopped = cluster.node(0).status().stopped.unwrap();
                assert!(matches!(stopped, StopReason::TooOld { .. }), "{stopped}");
            }
        }
        assert!(
            cluster
                .node(1)
                .status()
                .members
                .iter()
                .any(|member| member.node_id == old)
        );
    }
}
