//! A cluster for the tests of a program: real nodes in this process, whose network and clock the test controls.
//!
//! ```
//! use std::time::Duration;
//! use concord_kv::testing::Cluster;
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut cluster = Cluster::start(3).await?;
//! let leader = cluster.leader().await?;
//! cluster.node(leader).put("session:7", "alice").ttl(Duration::from_secs(30)).await?;
//!
//! // The leader crashes. The other two nodes continue.
//! cluster.kill(leader).await?;
//! let next = cluster.leader().await?;
//! assert!(cluster.node(next).get("session:7").await?.data.is_some());
//!
//! // 30 seconds pass.
//! cluster.advance(Duration::from_secs(30)).await?;
//! assert!(cluster.node(next).get("session:7").await?.data.is_none());
//! cluster.stop().await?;
//! # Ok(())
//! # }
//! ```
//!
//! The data is in temporary directories, which are removed with the cluster. To start quickly, the nodes do not sync their
//! files. The data survives [`Cluster::kill`], but not a power failure.

mod time;

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};

use crate::concord::Concord;
use crate::config::{Config, PeerConfig, Secret};
use crate::error::{Error, ErrorKind};
use concord_node::OpenError;
use concord_node::testing::{Link, Network, TestClock, TestDisk, World};

/// How long a step of a test may take on a busy machine.
const PATIENCE: Duration = Duration::from_secs(30);

/// How long followers wait for a silent leader. A busy machine delays heartbeats by much less, and a failover still ends
/// within the timeout of a request.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// The pause between two checks of the nodes.
const PAUSE: Duration = Duration::from_millis(5);

/// Nodes of one cluster in this process. The methods take the number of a node, from 0.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Member>,
    network: Arc<Network>,
    clock: Arc<TestClock>,
}

#[derive(Debug)]
struct Member {
    /// The configuration, with the data directory and the first peer address of the node.
    config: Config,
    disk: TestDisk,
    /// `None`: the node was killed.
    node: Option<Concord>,
}

impl Member {
    fn is_stalled(&self) -> bool {
        self.disk.is_stalled()
    }
}

/// Why a node of a test did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The node did not open.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The node did not become ready.
    #[error(transparent)]
    Ready(#[from] Error),
}

/// Returns the configuration of a node that joins the member at this address, or forms a cluster.
fn node_config(member: Option<String>) -> Config {
    let peers = PeerConfig::new("127.0.0.1:0", Secret::new("a secret of tests in one process"));
    Config::temporary().peers(match member {
        Some(member) => peers.join(member),
        None => peers,
    })
}

impl Cluster {
    /// Starts this many nodes, and waits until all of them vote.
    ///
    /// # Errors
    ///
    /// If a node does not open, or is not ready within 30 seconds.
    pub async fn start(count: usize) -> Result<Self, StartError> {
        Self::start_with(count, |config| config).await
    }

    /// Does the same with the configuration that `shape` returns for each node. If it changes `timing`, the nodes keep
    /// those values. Otherwise they replace a leader after two seconds of silence.
    ///
    /// # Errors
    ///
    /// Those of [`Cluster::start`].
    pub async fn start_with(count: usize, shape: impl Fn(Config) -> Config) -> Result<Self, StartError> {
        let mut cluster = Self {
            nodes: Vec::new(),
            network: Arc::default(),
            clock: Arc::default(),
        };
        if count > 0 {
            let first = cluster.open(0, shape(node_config(None))).await?;
            let address = first.node.as_ref().and_then(Concord::peer_address);
            cluster.nodes.push(first);
            // The other nodes join the first one, all at the same time.
            let configs: Vec<Config> = (1..count).map(|_| shape(node_config(address.clone()))).collect();
            let others = (1..)
                .zip(configs)
                .map(|(number, config)| cluster.open(number, config));
            let others = try_join_all(others).await?;
            cluster.nodes.extend(others);
        }
        cluster.wait_for_voters(count).await?;
        Ok(cluster)
    }

    async fn open(&self, number: usize, mut config: Config) -> Result<Member, OpenError> {
        if config.timing == Config::at("").timing {
            // These settings must be at least ten election timeouts.
            let longer = config.remove_dead_after.into_iter().chain(config.takeover_after);
            let silence = longer.fold(SILENCE_MAX, |silence, time| silence.min(time / 10));
            config.timing.heartbeat = Duration::from_millis(20);
            config.timing.election_min = Duration::from_millis(100);
            config.timing.election_max = silence.max(Duration::from_millis(200));
        }
        let disk = TestDisk::default();
        let world = World {
            clock: Arc::clone(&self.clock),
            link: Link::new(number, &self.network),
            disk: disk.clone(),
        };
        let node = Concord::from(concord_node::open_with(config.clone(), Arc::new(world)).await?);
        if let Ok(node) = node.node() {
            node.test_clock()
                .get_or_init(|| (Arc::clone(&self.clock), number));
        }
        if let (Some(peers), Some(address)) = (&mut config.peers, node.peer_address()) {
            self.network.add(number, &address);
            peers.listen = address;
        }
        Ok(Member {
            config,
            disk,
            node: Some(node),
        })
    }

    async fn wait_for_voters(&self, count: usize) -> Result<(), Error> {
        let all_vote = || {
            let votes = |node: &Concord| {
                let status = node.status();
                // During a change of members, a majority of the earlier voters is needed, too.
                status.is_ok_and(|status| status.voters().count() == count && !status.changing_members)
            };
            self.running().all(votes).then_some(())
        };
        self.wait("not all nodes vote", all_vote).await?;
        for node in self.running() {
            node.wait_until_ready(PATIENCE).await?;
        }
        Ok(())
    }

    async fn wait<T>(&self, missing: &str, look: impl Fn() -> Option<T>) -> Result<T, Error> {
        let deadline = tokio::time::Instant::now() + PATIENCE;
        loop {
            if let Some(found) = look() {
                return Ok(found);
            }
            if tokio::time::Instant::now() >= deadline {
                return Err(Error::new(ErrorKind::NotReady, missing));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    fn running(&self) -> impl Iterator<Item = &Concord> {
        self.nodes.iter().filter_map(|member| member.node.as_ref())
    }

    /// Returns the node with this number.
    ///
    /// # Panics
    ///
    /// If the node does not exist or was killed.
    #[expect(clippy::panic, reason = "a mistake of the test")]
    pub fn node(&self, number: usize) -> &Concord {
        match self.nodes.get(number).and_then(|member| member.node.as_ref()) {
            Some(node) => node,
            None => panic!("node {number} does not run"),
        }
    }

    /// Returns the number of the leader. Waits while the nodes elect one.
    ///
    /// # Errors
    ///
    /// `not_ready` after 30 seconds without a leader.
    pub async fn leader(&self) -> Result<usize, Error> {
        let leads = |member: &Member| {
            let node = member.node.as_ref()?;
            let status = node.status().ok()?;
            // A leader without a connection to the others reports itself as the leader for a while.
            (status.leader == Some(status.node_id) && status.unready.is_none()).then_some(())
        };
        let leader = || {
            let mut all = self.nodes.iter().enumerate();
            all.position(|(number, member)| leads(member).is_some() && self.reaches_majority(number))
        };
        self.wait("no node leads", leader)
            .await
            .map_err(|error| Error::new(error.kind(), format!("{error}: {}", self.reasons())))
    }

    /// Returns whether a running node is connected to a majority of its voters. Voters of other origin count as connected.
    fn reaches_majority(&self, number: usize) -> bool {
        let Ok(status) = self.node(number).status() else {
            return false;
        };
        let is_cut_off = |address: &str| {
            self.nodes.iter().enumerate().any(|(other, member)| {
                let has_address = member
                    .config
                    .peers
                    .as_ref()
                    .is_some_and(|peers| peers.listen == address);
                has_address && !self.network.are_connected(number, other)
            })
        };
        let reached = status.voters().filter(|voter| !is_cut_off(&voter.address));
        reached.count() * 2 > status.voters().count()
    }

    /// Returns why each node is not ready.
    fn reasons(&self) -> String {
        let reasons = self.nodes.iter().enumerate().map(|(number, member)| {
            let status = member.node.as_ref().and_then(|node| node.status().ok());
            let reason = status.map_or_else(|| Some("killed".to_owned()), |status| status.unready);
            format!("node {number}: {}", reason.unwrap_or_else(|| "ready".to_owned()))
        });
        reasons.collect::<Vec<_>>().join("; ")
    }

    /// Stops a node as a crash would: its connections are cut first, so it does not transfer leadership. Its data
    /// remains.
    ///
    /// # Errors
    ///
    /// `storage_failed` if its log could not be closed.
    pub async fn kill(&mut self, number: usize) -> Result<(), Error> {
        self.release_disk(number);
        self.network.partition(&[number]);
        match self.nodes.get_mut(number).and_then(|member| member.node.take()) {
            Some(node) => node.stop_backend().await,
            None => Ok(()),
        }
    }

    /// Starts a killed node again, with its data.
    ///
    /// # Errors
    ///
    /// If the node does not open, or is not ready within 30 seconds.
    pub async fn restart(&mut self, number: usize) -> Result<(), StartError> {
        self.network.connect(number);
        let Some(Member {
            config, node: None, ..
        }) = self.nodes.get(number)
        else {
            return Ok(());
        };
        let started = self.open(number, config.clone()).await?;
        if let (Some(node), Some(member)) = (&started.node, self.nodes.get_mut(number)) {
            node.wait_until_ready(PATIENCE).await?;
            *member = started;
        }
        Ok(())
    }

    /// Stalls the disk of a node: its writes wait until [`Cluster::release_disk`].
    pub fn stall_disk(&self, number: usize) {
        self.set_stalled(number, true);
    }

    /// Lets the writes of a node continue.
    pub fn release_disk(&self, number: usize) {
        self.set_stalled(number, false);
    }

    fn set_stalled(&self, number: usize, is_stalled: bool) {
        let member = self.nodes.get(number);
        if let Some(member) = member {
            member.disk.stall(is_stalled);
        }
    }

    /// Separates these nodes from all others until [`Cluster::heal`]. They can still reach each other.
    pub fn partition(&self, numbers: &[usize]) {
        self.network.partition(numbers);
    }

    /// Connects all running nodes again.
    pub fn heal(&self) {
        for (number, member) in self.nodes.iter().enumerate() {
            if member.node.is_some() {
                self.network.connect(number);
            }
        }
    }

    /// Stops all nodes and removes their data.
    ///
    /// # Errors
    ///
    /// `storage_failed` if a log could not be closed.
    pub async fn stop(self) -> Result<(), Error> {
        (0..self.nodes.len()).for_each(|number| self.release_disk(number));
        // Guards need the quorum.
        join_all(self.running().map(Concord::release_guards)).await;
        // A leader waits for a successor, unless all others still run and say that they stop.
        let mut nodes: Vec<&Concord> = self.running().collect();
        nodes
            .iter()
            .for_each(|node| node.service().node().announce_stop());
        nodes.sort_by_cached_key(|node| {
            node.status()
                .is_ok_and(|status| status.leader != Some(status.node_id))
        });
        for node in nodes {
            node.shutdown().await?;
        }
        Ok(())
    }
}
