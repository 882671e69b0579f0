//! A cluster of nodes with simulated disks, and the actions of the tests.

mod clocks;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use concord_core::command::{Command, Lifetime};
use concord_core::ids::{NodeId, Revision, Timestamp};
use concord_core::key::Key;
use concord_core::machine::Machine;
use concord_core::reply::Reply;
use concord_core::store::Store;
use concord_core::value::Value;
use concord_raft::config::StartRules;
use concord_raft::log::Host;
use concord_raft::ports::{Clock, Disk, Entropy, Ports, Transport};
use concord_raft::sim_disk::SimDisk;
use concord_raft::{
    DataDirectory, Node, NodeConfig, NodeStatus, ProposeError, ReadConsistency, Role, StartError, StartMode,
};
use tokio::time::Instant;

use crate::cluster::network::{Network, pass};

const ROOT: &str = "/data";
/// The longest wait in these tests, in simulated time.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// Entropy that counts up from a seed. The ids are distinct, and the same in every run.
#[derive(Debug)]
struct Draws(AtomicU64);

impl Entropy for Draws {
    fn fill(&self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            let n = self
                .0
                .fetch_add(1, Ordering::Relaxed)
                .wrapping_mul(0x9e37_79b9_7f4a_7c15);
            chunk.copy_from_slice(&(n ^ (n >> 29)).to_le_bytes()[..chunk.len()]);
        }
    }
}

/// A wall clock that shows simulated time, plus an offset in milliseconds.
#[derive(Debug)]
struct Wall(Instant, Arc<AtomicU64>);

impl Clock for Wall {
    fn now(&self) -> Timestamp {
        let ahead = self.1.load(Ordering::Relaxed);
        Timestamp::new(1_700_000_000_000 + ahead + u64::try_from(self.0.elapsed().as_millis()).unwrap())
    }
}

/// A node with its disk and its settings, which are kept while it is stopped.
pub(crate) struct TestNode {
    pub(crate) config: NodeConfig,
    pub(crate) address: String,
    pub(crate) disk: SimDisk,
    pub(crate) clock_ahead_ms: Arc<AtomicU64>,
    /// Whether a new directory takes the place of the member with its id.
    pub(crate) may_return: bool,
    /// Whether a new directory becomes that of a read replica.
    pub(crate) is_replica: bool,
    pub(crate) rules: StartRules,
    pub(crate) seed: u64,
    node: Option<Node<Store>>,
    /// The transport to the other nodes.
    transport: Option<Arc<dyn Transport>>,
}

pub(crate) struct Cluster {
    pub(crate) network: Network,
    pub(crate) nodes: Vec<TestNode>,
    began: Instant,
}

impl Cluster {
    /// Creates a cluster with this number of nodes, which are not started.
    pub(crate) fn new(count: usize) -> Self {
        let mut cluster = Self {
            network: Network::new(),
            nodes: Vec::new(),
            began: Instant::now(),
        };
        for _ in 0..count {
            cluster.add_node();
        }
        cluster
    }

    pub(crate) fn add_node(&mut self) -> usize {
        let n = self.nodes.len();
        let address = format!("node-{n}:1");
        let mut config = NodeConfig::new(ROOT);
        config.node_id = Some(NodeId::new(n as u64 + 1));
        config.peer_address = Some(address.clone());
        config.log.segment_bytes = 64 << 10;
        config.host = Host::Task;
        let seed = n as u64 + 1;
        self.nodes.push(TestNode {
            config,
            address,
            disk: SimDisk::new(seed),
            clock_ahead_ms: Arc::default(),
            may_return: false,
            is_replica: false,
            rules: StartRules::default(),
            seed,
            node: None,
            transport: None,
        });
        n
    }

    /// Adds a read replica. Its draws are far from those of all other nodes, so that many nodes have distinct sessions.
    pub(crate) fn add_replica(&mut self) -> usize {
        let n = self.add_node();
        self.nodes[n].seed <<= 32;
        self.nodes[n].is_replica = true;
        n
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|member| member.address.clone()).collect()
    }

    pub(crate) fn seeds(&self) -> StartMode {
        StartMode::Seeds(self.addresses())
    }

    /// Starts a cluster of three nodes, and waits for a leader.
    pub(crate) async fn of_three() -> Self {
        let mut cluster = Self::new(3);
        cluster.form_all().await;
        cluster
    }

    pub(crate) async fn form_all(&mut self) {
        let mode = self.seeds();
        let all: Vec<usize> = (0..self.nodes.len()).collect();
        for n in &all {
            self.start(*n).await.unwrap();
        }
        let forming = all.iter().map(|n| {
            let (node, mode) = (self.node(*n).clone(), mode.clone());
            async move { node.form(mode).await }
        });
        for formed in futures::future::join_all(forming).await {
            formed.unwrap();
        }
        self.leader().await;
    }

    pub(crate) async fn start(&mut self, n: usize) -> Result<(), StartError> {
        let member = &mut self.nodes[n];
        member.seed += 1_000_000;
        let entropy = Arc::new(Draws(AtomicU64::new(member.seed)));
        let disk: Arc<dyn Disk> = Arc::new(member.disk.clone());
        let (node_id, root) = (member.config.node_id, Path::new(ROOT));
        let first_id = member.rules.founder_ids.first().copied();
        let directory =
            DataDirectory::open_or_create_as(root, node_id, first_id, Arc::clone(&disk), &*entropy)?;
        let mut directory = directory
            .returning(member.may_return)
            .with_rules(member.rules.clone());
        if member.is_replica {
            directory = directory.for_replica()?;
        }
        let transport = self.network.transport(&member.address, directory.identity());
        member.transport = Some(Arc::clone(&transport));
        let ports = Ports {
            disk,
            transport,
            clock: Arc::new(Wall(self.began, Arc::clone(&member.clock_ahead_ms))),
            entropy,
        };
        let node = Node::start(member.config.clone(), directory, ports).await?;
        self.network.listen(&member.address, node.inbound());
        member.node = Some(node);
        Ok(())
    }

    pub(crate) fn node(&self, n: usize) -> &Node<Store> {
        self.nodes[n].node.as_ref().expect("the node was started")
    }

    /// Returns the transport of a node, through which a test can send messages of its own.
    pub(crate) fn transport_of(&self, n: usize) -> Arc<dyn Transport> {
        Arc::clone(self.nodes[n].transport.as_ref().expect("the node was started"))
    }

    pub(crate) fn id(&self, n: usize) -> NodeId {
        self.node(n).status().node_id
    }

    /// Shuts a node down.
    pub(crate) async fn stop(&mut self, n: usize) {
        let node = self.nodes[n].node.take().expect("the node was started");
        node.shutdown().await;
        self.network.disconnect(&self.nodes[n].address);
    }

    /// Ends a node as a power failure does. Unsynced data may be lost.
    pub(crate) async fn crash(&mut self, n: usize) {
        self.network.disconnect(&self.nodes[n].address);
        let member = &mut self.nodes[n];
        // The old disk receives the last writes of the node, which are lost. The next start uses the copy.
        let copy = member.disk.fork(member.seed);
        member.disk.kill();
        copy.power_cut();
        member.disk = copy;
        let node = member.node.take().expect("the node was started");
        node.shutdown().await;
    }

    /// Waits for a leader that has a majority, and returns its number.
    pub(crate) async fn leader(&self) -> usize {
        self.leader_other_than(usize::MAX).await
    }

    pub(crate) async fn leader_other_than(&self, other: usize) -> usize {
        let deadline = Instant::now() + PATIENCE;
        loop {
            for (n, member) in self.nodes.iter().enumerate().filter(|(n, _)| *n != other) {
                let Some(node) = &member.node else { continue };
                let deadline = Instant::now() + Duration::from_secs(2);
                if node.status().role == Role::Leader
                    && node.read(ReadConsistency::Strong, deadline).await.is_ok()
                {
                    return n;
                }
            }
            assert!(Instant::now() < deadline, "no leader: {:#?}", self.statuses());
            pass(Duration::from_millis(20)).await;
        }
    }

    pub(crate) fn statuses(&self) -> Vec<NodeStatus> {
        self.nodes
            .iter()
            .filter_map(|member| member.node.as_ref())
            .map(Node::status)
            .collect()
    }

    /// Waits until the status of a node meets a condition.
    pub(crate) async fn until(&self, n: usize, what: &str, condition: impl Fn(&NodeStatus) -> bool) {
        let deadline = Instant::now() + PATIENCE;
        while !condition(&self.node(n).status()) {
            assert!(Instant::now() < deadline, "not {what}: {:#?}", self.statuses());
            pass(Duration::from_millis(20)).await;
        }
    }

    pub(crate) async fn try_put(&self, n: usize, key: &str, value: &str) -> Result<Revision, ProposeError> {
        let deadline = Instant::now() + PATIENCE;
        let reply = self.node(n).propose(put(key, value), deadline).await?;
        let Reply::Written { revision, .. } = reply else {
            panic!("not written: {reply:?}");
        };
        Ok(revision)
    }

    pub(crate) async fn put(&self, n: usize, key: &str, value: &str) -> Revision {
        self.try_put(n, key, value).await.unwrap()
    }

    /// Reads a key with a linearizable read.
    pub(crate) async fn get(&self, n: usize, key: &str) -> Option<String> {
        let read = self
            .node(n)
            .read(ReadConsistency::Strong, Instant::now() + PATIENCE)
            .await
            .unwrap();
        let record = read.view.get_pinned(key.as_bytes())?;
        Some(String::from_utf8(record.value().unwrap().into_owned()).unwrap())
    }

    /// Waits until all running nodes have applied the same entries, and checks that their snapshots have the same bytes (I4,
    /// I9).
    pub(crate) async fn converge(&self) {
        let leader = self.leader().await;
        let target = self.node(leader).published().applied;
        let mut states = Vec::new();
        for n in 0..self.nodes.len() {
            if self.nodes[n].node.is_some() {
                self.until(n, "caught up", |status| status.applied_index >= target)
                    .await;
            }
        }
        // Entries that only advance the clock may still arrive.
        let deadline = Instant::now() + PATIENCE;
        loop {
            states.clear();
            let running = self.nodes.iter().filter_map(|member| member.node.as_ref());
            states.extend(running.map(Node::published));
            if states.iter().all(|state| state.applied == states[0].applied) {
                break;
            }
            assert!(Instant::now() < deadline, "the nodes never had the same entry");
            pass(Duration::from_millis(3)).await;
        }
        let bytes: Vec<Vec<Bytes>> = states
            .iter()
            .map(|state| Store::snapshot(&state.view).collect())
            .collect();
        assert!(bytes.iter().all(|state| *state == bytes[0]), "replicas differ");
    }
}

pub(crate) fn put(key: &str, value: &str) -> Bytes {
    put_for(key, value, Lifetime::Forever)
}

pub(crate) fn put_for(key: &str, value: &str, lifetime: Lifetime) -> Bytes {
    let command = Command::Put {
        key: Key::copy_of(key.as_bytes()).unwrap(),
        value: Value::text(value).into(),
        lifetime,
        condition: None,
        return_previous: false,
    };
    let mut bytes = Vec::new();
    command.encode(&mut bytes);
    Bytes::from(bytes)
}
