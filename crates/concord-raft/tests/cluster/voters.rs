//! The choice of the voters: deploys, scaling and failures without an operator (ADR 63).

use std::time::Duration;

use concord_raft::config::VoterSettings;
use concord_raft::sim_disk::SimDisk;
use concord_raft::{NodeStatus, StartMode, StopReason};
use futures::future::join_all;
use tokio::time::Instant;

use crate::cluster::harness::Cluster;
use crate::cluster::network::pass;

const SECOND: Duration = Duration::from_secs(1);

/// The instances of an application, which all have the same settings.
struct Fleet {
    cluster: Cluster,
    settings: VoterSettings,
    running: Vec<usize>,
}

impl Fleet {
    async fn new(voters: Option<u8>, count: usize) -> Self {
        let mut settings = VoterSettings::default();
        settings.voters = voters;
        settings.remove_dead_after = voters.map(|_| 10 * SECOND);
        let mut fleet = Self {
            cluster: Cluster::new(0),
            settings,
            running: Vec::new(),
        };
        for _ in 0..count {
            fleet.add().await;
        }
        pass(SECOND).await;
        fleet
    }

    /// Starts a node with a new address and an empty directory, and waits until it is ready.
    async fn add(&mut self) -> usize {
        let n = self.cluster.add_node();
        self.cluster.nodes[n].seed <<= 32;
        self.start(n).await;
        self.ready(n).await;
        n
    }

    async fn start(&mut self, n: usize) {
        self.cluster.start(n).await.unwrap();
        let contact = self
            .running
            .last()
            .map(|n| self.cluster.nodes[*n].address.clone());
        let node = self.cluster.node(n);
        node.configure_voters(self.settings.clone()).unwrap();
        node.form(contact.map_or(StartMode::Alone, StartMode::Join))
            .await
            .unwrap();
        self.running.push(n);
    }

    async fn ready(&self, n: usize) {
        self.cluster.until(n, "ready", NodeStatus::is_ready).await;
    }

    /// Stops nodes at the same moment. Each one is gone as soon as its shutdown returns. If `writer` is given, none of its
    /// writes may take half a second.
    async fn stop(&mut self, nodes: &[usize], writer: Option<usize>) {
        let cluster = &self.cluster;
        let stops = join_all(nodes.iter().map(|n| async move {
            cluster.node(*n).shutdown().await;
            cluster.network.disconnect(&cluster.nodes[*n].address);
        }));
        let writes = async {
            let Some(writer) = writer else { return };
            for _ in 0..20 {
                let began = Instant::now();
                cluster.put(writer, "k", "v").await;
                assert!(began.elapsed() < SECOND / 2, "{:?}", began.elapsed());
                pass(SECOND / 100).await;
            }
        };
        futures::join!(stops, writes);
        for n in nodes {
            self.cluster.stop(*n).await;
        }
        self.running.retain(|n| !nodes.contains(n));
    }

    async fn kill(&mut self, n: usize) {
        self.cluster.crash(n).await;
        self.running.retain(|other| *other != n);
    }

    async fn status(&self) -> NodeStatus {
        self.cluster.node(self.cluster.leader().await).status()
    }

    /// Returns the numbers of the nodes that vote.
    async fn voters(&self) -> Vec<usize> {
        let (status, addresses) = (self.status().await, self.cluster.addresses());
        let number = |address: &String| addresses.iter().position(|other| other == address).unwrap();
        status.voters().map(|voter| number(&voter.address)).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_rolling_deploy_with_empty_directories_keeps_the_voters() {
    for (voters, count) in [(Some(3), 3), (None, 3), (Some(3), 1)] {
        let mut fleet = Fleet::new(voters, count).await;
        for old in 0..7 {
            let new = fleet.add().await;
            pass(SECOND * u32::from(old % 2 == 0)).await;
            fleet.stop(&[old], Some(new)).await;
            assert_eq!(fleet.voters().await, fleet.running, "{voters:?}");
        }
        fleet.cluster.converge().await;
    }
}

#[tokio::test(start_paused = true)]
async fn twenty_members_scale_to_three_although_all_voters_stop_at_once() {
    let mut fleet = Fleet::new(Some(3), 20).await;
    assert_eq!(fleet.voters().await, [0, 1, 2]);
    fleet.stop(&Vec::from_iter(0..17), Some(19)).await;
    assert_eq!(fleet.voters().await, [17, 18, 19]);
    pass(12 * SECOND).await;
    let status = fleet.status().await;
    assert_eq!((status.members.len(), status.failures_tolerated()), (3, 1));
    assert_eq!(status.warnings, [""; 0]);
    assert_eq!(fleet.cluster.node(19).round_trips().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_slow_handover_continues_while_it_makes_progress() {
    let mut fleet = Fleet::new(Some(5), 10).await;
    fleet.cluster.network.set_delay(SECOND / 8);
    let began = Instant::now();
    fleet.stop(&[0, 1, 2, 3, 4], None).await;
    assert!(began.elapsed() > 5 * SECOND, "{:?}", began.elapsed());
    assert_eq!(fleet.voters().await, fleet.running);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_scales_to_zero_and_back() {
    let mut fleet = Fleet::new(Some(3), 5).await;
    for (round, at_once) in [("together", 5), ("in turn", 1)] {
        fleet.cluster.put(0, "k", round).await;
        for nodes in fleet.running.clone().chunks(at_once) {
            let began = Instant::now();
            fleet.stop(nodes, None).await;
            assert!(began.elapsed() < 4 * SECOND);
        }
        for n in 0..5 {
            fleet.start(n).await;
            pass(2 * SECOND).await;
        }
        assert_eq!(fleet.cluster.get(0, "k").await.as_deref(), Some(round));
        assert_eq!(fleet.voters().await.len(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_replaces_a_dead_voter_and_silence_takes_no_other_vote() {
    let mut fleet = Fleet::new(Some(3), 4).await;
    fleet.kill(0).await;
    pass(8 * SECOND).await;
    assert_eq!(fleet.voters().await, [1, 2, 3]);
    fleet.kill(2).await;
    pass(12 * SECOND).await;
    assert_eq!(fleet.voters().await, [1, 2, 3]);
    let status = fleet.status().await;
    assert_eq!((status.members.len(), status.failures_tolerated()), (3, 0));

    // The forgotten member still takes itself for a voter.
    fleet.start(0).await;
    pass(6 * SECOND).await;
    assert_eq!(fleet.voters().await, [0, 1, 3]);
    fleet.cluster.converge().await;
}

/// I13: a new directory with a forgotten id is a later generation, and a removal is for good.
#[tokio::test(start_paused = true)]
async fn forgotten_members_join_again_unless_an_operator_has_removed_them() {
    let mut fleet = Fleet::new(Some(3), 5).await;
    let (replica, removed) = (fleet.cluster.add_replica(), fleet.cluster.id(4));
    fleet.start(replica).await;
    fleet.ready(replica).await;
    fleet.stop(&[3, 4], None).await;
    let addresses = fleet.cluster.addresses();
    fleet.cluster.network.isolate(&addresses[replica], &addresses);
    pass(12 * SECOND).await;
    assert_eq!(fleet.status().await.members.len(), 3);
    fleet.cluster.network.heal();
    fleet.ready(replica).await;

    let wiped = &mut fleet.cluster.nodes[3];
    (wiped.disk, wiped.may_return) = (SimDisk::new(77), true);
    fleet.start(3).await;
    fleet.ready(3).await;
    assert!(fleet.cluster.node(3).has_returned());

    fleet.cluster.node(1).remove(removed).await.unwrap();
    fleet.start(4).await;
    let is_removed = |status: &NodeStatus| status.stopped == Some(StopReason::Removed);
    fleet.cluster.until(4, "removed", is_removed).await;
    assert_eq!(fleet.status().await.members.len(), 5);
}

#[tokio::test(start_paused = true)]
async fn two_new_directories_take_the_places_at_their_addresses() {
    let mut fleet = Fleet::new(None, 5).await;
    for n in [0, 3] {
        fleet.kill(n).await;
        let node = &mut fleet.cluster.nodes[n];
        (node.disk, node.config.node_id) = (SimDisk::new(77), None);
    }
    for n in [0, 3] {
        fleet.start(n).await;
        fleet.cluster.node(n).stay_learner();
    }
    pass(3 * SECOND).await;
    let status = fleet.status().await;
    assert_eq!((status.members.len(), status.failures_tolerated()), (5, 2));
}

#[tokio::test(start_paused = true)]
async fn a_node_too_small_for_the_data_gets_no_vote_and_says_why() {
    let mut fleet = Fleet::new(None, 3).await;
    fleet.cluster.put(0, "k", &"v".repeat(2_000)).await;
    let small = fleet.cluster.add_node();
    fleet.start(small).await;
    let node = fleet.cluster.node(small);
    node.announce_capacity(Some(1_000));
    pass(3 * SECOND).await;
    let refusal = node
        .promote(fleet.cluster.id(small))
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refusal.contains("memory") && node.status().warnings.contains(&refusal),
        "{refusal}"
    );
    node.announce_capacity(Some(10_000));
    pass(SECOND).await;
    assert_eq!(fleet.voters().await.len(), 4);
}

#[tokio::test(start_paused = true)]
async fn votes_follow_the_zones_and_the_replicated_number() {
    let mut fleet = Fleet::new(Some(3), 0).await;
    for zone in ["a", "a", "a", "b", "b", "c"] {
        fleet.settings.zone = Some(zone.to_owned());
        fleet.add().await;
    }
    let node = fleet.cluster.node(4);
    assert!(node.set_voters(Some(4)).await.is_err());
    for (count, voters) in [
        (Some(3), &[0, 3, 5][..]),
        (Some(5), &[0, 1, 3, 4, 5]),
        (None, &[0, 1, 2, 3, 4, 5]),
        (Some(3), &[0, 3, 5]),
    ] {
        node.set_voters(count).await.unwrap();
        pass(2 * SECOND).await;
        assert_eq!(fleet.voters().await, voters);
        assert_eq!(node.status().voters_wanted, count);
    }
}

#[tokio::test(start_paused = true)]
async fn members_leave_at_once_down_to_one_node() {
    for voters in [None, Some(3)] {
        let fleet = Fleet::new(voters, 5).await;
        let cluster = &fleet.cluster;
        let leaves = (0..4).map(|n| async move {
            cluster.node(n).leave().await.unwrap();
            cluster.node(n).shutdown().await;
        });
        join_all(leaves).await;
        assert!(
            cluster
                .node(4)
                .leave()
                .await
                .unwrap_err()
                .to_string()
                .contains("last voter")
        );
        cluster.put(4, "k", "v").await;
        assert_eq!(fleet.status().await.members.len(), 1);
    }
}
