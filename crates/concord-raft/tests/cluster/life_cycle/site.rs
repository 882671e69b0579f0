//! Nodes that start as a process does, in one of the start modes.

use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::{NodeId, Revision};
use concord_raft::config::{StartRules, VoterSettings};
use concord_raft::ports::{Discovery, Suggestion};
use concord_raft::sim_disk::SimDisk;
use concord_raft::{MembershipError, NodeStatus, ReadConsistency, RecoveryPlan, StartMode, StopReason};
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, PATIENCE};
use crate::cluster::network::{ALL_NODES, Network, pass};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// A list of all nodes, which have configured ids.
    SeedsWithIds,
    /// The same list, and random ids, as in all further modes.
    Seeds,
    /// The first node starts alone, and the others join it.
    Join,
    /// One name for all nodes, and three voters.
    Dns,
    Multicast,
    /// The first node starts alone, and the others find it by gossip.
    Gossip,
    /// The flags of etcd, as kubeadm gives them: the first member lists only itself, and the others were added.
    Etcd,
}

/// Discovery that hears all running nodes.
#[derive(Debug)]
struct Heard(Network, Option<usize>);

impl Discovery for Heard {
    fn members(&self) -> Vec<Suggestion> {
        let nodes = self.0.listeners().into_iter();
        nodes
            .filter_map(|(address, node)| {
                Some(Suggestion {
                    cluster_id: node.cluster_id?,
                    node_id: node.node_id,
                    address,
                })
            })
            .collect()
    }

    fn expected_members(&self) -> Option<usize> {
        self.1
    }

    fn first_members(&self) -> Option<Vec<String>> {
        let addresses: Vec<String> = self.0.listeners().into_keys().collect();
        addresses.get(..self.1?).map(<[String]>::to_vec)
    }
}

pub(super) struct Site {
    pub(super) cluster: Cluster,
    mode: Mode,
    seeds: Vec<String>,
    pub(super) running: Vec<usize>,
    /// Changes the rules of the nodes that are added from now on.
    pub(super) rules: fn(&mut StartRules),
}

impl Site {
    pub(super) fn new(mode: Mode, count: usize) -> Self {
        let mut site = Self {
            cluster: Cluster::new(0),
            mode,
            seeds: Vec::new(),
            running: Vec::new(),
            rules: |_| (),
        };
        for _ in 0..count {
            site.add_node();
        }
        site.seeds = site.cluster.addresses();
        site
    }

    /// Returns a healthy cluster with one key.
    pub(super) async fn formed(mode: Mode, count: usize) -> Self {
        let mut site = Self::new(mode, count);
        for n in 0..count {
            site.start(n).await;
        }
        let voters = if mode == Mode::Dns { 3 } else { count };
        site.until("formed", |status| {
            status.is_ready() && status.voters().count() == voters
        })
        .await;
        site.cluster.put(0, "k", "v").await;
        site.cluster.converge().await;
        site
    }

    pub(super) fn add_node(&mut self) -> usize {
        let n = self.cluster.add_node();
        let (mode, node) = (self.mode, &mut self.cluster.nodes[n]);
        node.seed <<= 32;
        node.may_return = true;
        node.config.node_id.take_if(|_| mode != Mode::SeedsWithIds);
        let mut rules = StartRules::default();
        (rules.has_fixed_address, rules.listens) = (true, true);
        (rules.resolves_seeds, rules.rejoins) = (mode == Mode::Dns, mode == Mode::Dns);
        rules.founders = Some(3);
        (rules.members_only, rules.takes_member_id) = (mode == Mode::Etcd, mode == Mode::Etcd);
        rules
            .founder_ids
            .extend((mode == Mode::Etcd && n == 0).then_some(NodeId::new(7)));
        (self.rules)(&mut rules);
        node.rules = rules;
        n
    }

    pub(super) async fn start(&mut self, n: usize) {
        let heard = |expected| StartMode::Discover(Arc::new(Heard(self.cluster.network.clone(), expected)));
        let mode = match self.mode {
            Mode::Join | Mode::Gossip | Mode::Etcd if n == 0 => StartMode::Alone,
            Mode::SeedsWithIds | Mode::Seeds => StartMode::Seeds(self.seeds.clone()),
            Mode::Join => StartMode::Join(self.seeds[0].clone()),
            Mode::Dns => StartMode::Seeds(vec![ALL_NODES.to_owned()]),
            Mode::Multicast => heard(Some(3)),
            Mode::Gossip => heard(None),
            Mode::Etcd => StartMode::Seeds(self.seeds.iter().take(n).cloned().collect()),
        };
        self.start_as(n, Some(mode)).await;
    }

    pub(super) async fn start_as(&mut self, n: usize, mode: Option<StartMode>) {
        self.cluster.start(n).await.unwrap();
        self.running.push(n);
        let node = self.cluster.node(n).clone();
        let mut voters = VoterSettings::default();
        voters.voters = (self.mode == Mode::Dns).then_some(3);
        node.configure_voters(voters).unwrap();
        node.prepare(mode.clone(), |view| view.revision() > Revision::EMPTY);
        node.admit_by(|_, _, address| ["node-1:1", "node-2:1"].contains(&address));
        if let (Ok(()), Some(mode)) = (node.begin().await, mode) {
            tokio::spawn(async move { node.form(mode).await });
        }
    }

    pub(super) async fn crash(&mut self, n: usize) {
        self.cluster.crash(n).await;
        self.running.retain(|other| *other != n);
    }

    pub(super) async fn stop(&mut self, n: usize) {
        self.cluster.stop(n).await;
        self.running.retain(|other| *other != n);
    }

    pub(super) async fn lose_disk(&mut self, n: usize) {
        self.crash(n).await;
        self.cluster.nodes[n].disk = SimDisk::new(77);
    }

    pub(super) async fn recover(&self, n: usize) -> Result<RecoveryPlan, MembershipError> {
        let node = self.cluster.node(n);
        node.recover(node.plan_recovery().await?).await
    }

    /// Waits until the running nodes are all members of one cluster.
    pub(super) async fn until_recovered(&mut self) {
        let count = self.running.len();
        self.until("recovered", |status| {
            status.is_ready() && status.members.len() == count
        })
        .await;
    }

    pub(super) fn set_address(&mut self, n: usize, address: &str) {
        let node = &mut self.cluster.nodes[n];
        address.clone_into(&mut node.address);
        node.config.peer_address = Some(address.to_owned());
    }

    pub(super) fn status(&self, n: usize) -> NodeStatus {
        self.cluster.node(n).status()
    }

    /// Lets a moment pass, and starts the nodes again that ask for it.
    pub(super) async fn step(&mut self) {
        pass(Duration::from_millis(50)).await;
        for n in self.running.clone() {
            if matches!(self.status(n).stopped, Some(StopReason::Restart { .. })) {
                self.stop(n).await;
                self.start(n).await;
            }
        }
    }

    /// Waits until all running nodes meet a condition.
    pub(super) async fn until(&mut self, what: &str, condition: impl Fn(&NodeStatus) -> bool) {
        let deadline = Instant::now() + PATIENCE;
        while !self.cluster.statuses().iter().all(&condition) {
            let brief = |status: &NodeStatus| {
                (
                    status.node_id,
                    status.role,
                    status.members.len(),
                    status.unready.clone(),
                )
            };
            let all: Vec<_> = self.cluster.statuses().iter().map(brief).collect();
            assert!(Instant::now() < deadline, "{:?}: not {what}: {all:?}", self.mode);
            self.step().await;
        }
    }

    /// Waits until these nodes are not ready for this reason, and all others are ready. Checks that the former answer no
    /// read, and that the latter are one cluster with the key (I14).
    pub(super) async fn ends(&mut self, what: &str, waiting: &[usize], reason: &str) {
        let stores: Vec<_> = waiting
            .iter()
            .map(|n| self.status(*n).store_id & u128::from(u32::MAX))
            .collect();
        let is_expected =
            |status: &NodeStatus| match stores.contains(&(status.store_id & u128::from(u32::MAX))) {
                true => status
                    .unready
                    .as_ref()
                    .is_some_and(|unready| unready.contains(reason)),
                false => status.is_ready(),
            };
        self.until(what, is_expected).await;
        pass(Duration::from_millis(1_200)).await;
        self.until(what, is_expected).await;
        let mut clusters = Vec::new();
        for n in &self.running {
            if waiting.contains(n) {
                assert!(
                    self.cluster
                        .node(*n)
                        .read_now(ReadConsistency::Eventual)
                        .is_none(),
                    "{what}"
                );
            } else {
                assert_eq!(self.cluster.get(*n, "k").await.as_deref(), Some("v"), "{what}");
                clusters.push(self.status(*n).cluster_id);
            }
        }
        clusters.dedup();
        assert!(clusters.len() <= 1, "{what}: {clusters:?}");
    }
}
