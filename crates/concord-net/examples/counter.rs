//! A state machine of your own on three nodes, with only `concord-raft` and `concord-net`.
//!
//! `cargo run --example counter`

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use concord_net::{ClusterSecret, Listener, NetConfig, Serving, TcpTransport};
use concord_raft::custom::{ExactlyOnce, StateMachine};
use concord_raft::os::{OsClock, OsDisk, OsEntropy};
use concord_raft::ports::Ports;
use concord_raft::{DataDirectory, Node, NodeConfig, ReadConsistency, StartMode};
use futures::future::try_join_all;
use tokio::time::Instant;

type Failure = Box<dyn std::error::Error>;
/// A node with its listener for other nodes.
pub(crate) type Member = (Node<ExactlyOnce<Counter>>, Serving);

#[derive(Clone, Default)]
pub(crate) struct Counter(pub(crate) u64);

impl StateMachine for Counter {
    fn apply(&mut self, request: &[u8]) -> Vec<u8> {
        self.0 += u64::from(request == b"add");
        self.0.to_string().into_bytes()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.to_be_bytes().to_vec()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, &'static str> {
        let bytes = snapshot.try_into().map_err(|_| "a counter has 8 bytes")?;
        Ok(Self(u64::from_be_bytes(bytes)))
    }
}

/// Starts a node, with the data that it has in this directory.
pub(crate) async fn start(data_dir: &Path) -> Result<Member, Failure> {
    let secret = ClusterSecret::new(b"the same secret on all nodes".to_vec())?;
    let listener = Listener::bind("127.0.0.1:0", secret.clone(), NetConfig::default()).await?;
    let directory = DataDirectory::open(data_dir, None, Arc::new(OsDisk), &OsEntropy)?;
    let identity = directory.identity();
    let transport = TcpTransport::new(Arc::new(move || identity.current()), secret, NetConfig::default());
    let ports = Ports {
        disk: Arc::new(OsDisk),
        transport: Arc::new(transport),
        clock: Arc::new(OsClock),
        entropy: Arc::new(OsEntropy),
    };
    let mut config = NodeConfig::new(data_dir);
    config.peer_address = Some(listener.local_addr().to_string());
    let node = Node::start(config, directory, ports).await?;
    let serving = listener.serve(node.inbound());
    Ok((node, serving))
}

/// Forms a cluster of three nodes. Usually each of them is a process on its own machine.
pub(crate) async fn cluster(root: &Path) -> Result<Vec<Member>, Failure> {
    let members = try_join_all(["a", "b", "c"].map(async |name| start(&root.join(name)).await)).await?;
    let seeds = members
        .iter()
        .map(|(_, serving)| serving.local_addr().to_string());
    let seeds = StartMode::Seeds(seeds.collect());
    try_join_all(members.iter().map(|(node, _)| node.form(seeds.clone()))).await?;
    Ok(members)
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Failure> {
    let root = tempfile::tempdir()?;
    let members = cluster(root.path()).await?;
    let deadline = Instant::now() + Duration::from_secs(60);
    // Every node accepts requests and serves reads.
    for (count, (node, _)) in (1..).zip(&members) {
        let reply = node.propose("add".into(), deadline).await?;
        assert_eq!(str::from_utf8(&reply)?, format!("{count}"));
        assert_eq!(
            node.read(ReadConsistency::Strong, deadline).await?.view.state().0,
            count
        );
    }
    for (node, serving) in members {
        node.shutdown().await;
        // Only this waits until the port is free for a restart.
        serving.shutdown().await;
    }
    Ok(())
}
