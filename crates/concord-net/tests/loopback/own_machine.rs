//! Runs the example with a state machine of its own, also through the loss of a leader.

#[path = "../../examples/counter.rs"]
mod counter;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use concord_net::{ClusterSecret, NetConfig, TcpTransport};
use concord_raft::custom::{ExactlyOnce, StateMachine};
use concord_raft::os::{OsClock, OsDisk, OsEntropy};
use concord_raft::ports::Ports;
use concord_raft::{DataDirectory, Node, NodeConfig, ReadConsistency, StartError, StartMode};
use futures::future::join_all;
use tokio::time::Instant;

#[test]
fn the_example_runs() {
    counter::main().unwrap();
}

/// I7: the follower loses the replies to requests that the leader commits, and sends them to the next leader.
#[tokio::test]
async fn each_proposal_counts_once_when_the_leader_fails() {
    let (root, deadline) = (
        tempfile::tempdir().unwrap(),
        Instant::now() + Duration::from_secs(120),
    );
    let mut members = counter::cluster(root.path()).await.unwrap();
    members[0]
        .0
        .read(ReadConsistency::Strong, deadline)
        .await
        .unwrap();
    let leader = members[0].0.status().leader;
    let leader = members
        .iter()
        .position(|(node, _)| Some(node.status().node_id) == leader);
    let (leader, serving) = members.remove(leader.unwrap_or(0));
    let follower = &members[0].0;
    let callers = join_all((0..9).map(async |_| {
        for _ in 0..9 {
            follower.propose("add".into(), deadline).await.unwrap();
        }
    }));
    let failure = async {
        let is_in_flight = |status: concord_raft::NodeStatus| status.last_index > status.applied_index;
        let count = || follower.published().view.state().0;
        while count() < 9 || (count() < 81 && !is_in_flight(leader.status())) {
            tokio::task::yield_now().await;
        }
        serving.shutdown().await;
        leader.shutdown().await;
    };
    tokio::join!(callers, failure);
    for (node, _) in &members {
        let read = node.read(ReadConsistency::Strong, deadline).await.unwrap();
        assert_eq!(read.view.state().0, 81);
    }
    join_all(members.iter().map(|(node, _)| node.shutdown())).await;
}

#[tokio::test]
async fn a_node_continues_from_its_snapshot_and_its_log() {
    let (root, deadline) = (
        tempfile::tempdir().unwrap(),
        Instant::now() + Duration::from_secs(120),
    );
    for expected in [b"2", b"4"] {
        let (node, serving) = counter::start(root.path()).await.unwrap();
        node.form(StartMode::Alone).await.unwrap();
        node.propose("add".into(), deadline).await.unwrap();
        node.snapshot_now().await.unwrap();
        assert_eq!(&*node.propose("add".into(), deadline).await.unwrap(), expected);
        node.shutdown().await;
        serving.shutdown().await;
    }
}

/// A version of the counter that does not know its snapshots.
#[derive(Clone, Default)]
struct Earlier;

impl StateMachine for Earlier {
    fn apply(&mut self, _: &[u8]) -> Vec<u8> {
        Vec::new()
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(_: &[u8]) -> Result<Self, &'static str> {
        Err("unknown format")
    }
}

async fn start_earlier(data_dir: &Path) -> Result<Node<ExactlyOnce<Earlier>>, StartError> {
    let secret = ClusterSecret::new(b"the same secret on all nodes".to_vec()).unwrap();
    let directory = DataDirectory::open(data_dir, None, Arc::new(OsDisk), &OsEntropy).unwrap();
    let identity = directory.identity();
    let transport = TcpTransport::new(Arc::new(move || identity.current()), secret, NetConfig::default());
    let ports = Ports {
        disk: Arc::new(OsDisk),
        transport: Arc::new(transport),
        clock: Arc::new(OsClock),
        entropy: Arc::new(OsEntropy),
    };
    Node::start(NodeConfig::new(data_dir), directory, ports).await
}

#[tokio::test]
async fn a_snapshot_that_the_machine_refuses_is_no_damage() {
    let root = tempfile::tempdir().unwrap();
    let deadline = Instant::now() + Duration::from_secs(120);
    for expected in [b"1", b"2"] {
        let (node, serving) = counter::start(root.path()).await.unwrap();
        node.form(StartMode::Alone).await.unwrap();
        assert_eq!(&*node.propose("add".into(), deadline).await.unwrap(), expected);
        node.snapshot_now().await.unwrap();
        node.shutdown().await;
        serving.shutdown().await;
        drop(node);

        let refused = start_earlier(root.path()).await.err().unwrap();
        assert!(matches!(refused, StartError::TooOld { .. }), "{refused}");
        let text = refused.to_string();
        assert!(
            text.contains("unknown format") && !text.contains("damaged"),
            "{text}"
        );
    }
}
