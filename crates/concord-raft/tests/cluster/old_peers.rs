//! Nodes beside a peer of release 0.7.0, which is refused and counts as having data (I14).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use concord_core::version::MachineVersion;
use concord_raft::ports::{Duplex, Inbound, Lane, PeerIdentity};
use concord_raft::{NodeStatus, StartMode, StopReason};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::cluster::harness::Cluster;

/// The version and the kind of a survey.
const SURVEY: &[u8] = &[1, 26];
/// What release 0.8.0 has added to the profile of a node without learners and choices.
const ADDED_BYTES: usize = 20;

/// Answers surveys as release 0.7.0 does.
struct Old(Arc<dyn Inbound>);

impl Inbound for Old {
    fn admit(&self, peer: &PeerIdentity, lane: Lane) -> Result<(), String> {
        self.0.admit(peer, lane)
    }

    fn call(self: Arc<Self>, peer: PeerIdentity, lane: Lane, request: Bytes) -> BoxFuture<'static, Bytes> {
        let missing = if request.starts_with(SURVEY) {
            ADDED_BYTES
        } else {
            0
        };
        let answer = Arc::clone(&self.0).call(peer, lane, request);
        answer
            .map(move |answer| answer.slice(..answer.len() - missing))
            .boxed()
    }

    fn stream(self: Arc<Self>, peer: PeerIdentity, lane: Lane, duplex: Duplex) -> BoxFuture<'static, ()> {
        Arc::clone(&self.0).stream(peer, lane, duplex)
    }

    fn identity(&self) -> PeerIdentity {
        self.0.identity()
    }
}

fn make_old(cluster: &Cluster, n: usize) {
    let old = Arc::new(Old(cluster.node(n).inbound()));
    cluster.network.listen(&cluster.nodes[n].address, old);
}

fn is_refusal(text: &str) -> bool {
    text.contains("runs a release before 0.8.0") && text.contains("release by release")
}

#[tokio::test(start_paused = true)]
async fn a_member_that_has_skipped_a_release_stops_and_the_others_serve() {
    let mut cluster = Cluster::new(3);
    for node in &mut cluster.nodes {
        node.config.machine_upto = Some(MachineVersion::SEVENTH);
    }
    cluster.form_all().await;
    cluster.put(0, "k", "before").await;
    cluster.stop(0).await;
    cluster.leader_other_than(0).await;
    make_old(&cluster, 1);
    cluster.nodes[0].config.machine_upto = None;
    cluster.start(0).await.unwrap();
    cluster.node(0).begin().await.unwrap();
    let has_stopped = |status: &NodeStatus| matches!(&status.stopped, Some(StopReason::TooOld { reason }) if is_refusal(reason));
    cluster.until(0, "stopped", has_stopped).await;
    cluster.put(1, "k", "after").await;
    assert_eq!(cluster.node(1).status().machine.version, MachineVersion::SEVENTH);
}

#[tokio::test(start_paused = true)]
async fn a_new_node_waits_until_its_old_peer_is_upgraded() {
    let mut cluster = Cluster::new(1);
    cluster.form_all().await;
    cluster.put(0, "k", "v").await;
    make_old(&cluster, 0);
    let new = cluster.add_node();
    cluster.start(new).await.unwrap();
    let join = StartMode::Join(cluster.nodes[0].address.clone());
    let joining = tokio::time::timeout(Duration::from_secs(30), cluster.node(new).form(join.clone()));
    assert!(joining.await.is_err());
    let unready = cluster.node(new).status().unready.unwrap();
    assert!(is_refusal(&unready), "{unready}");

    cluster
        .network
        .listen(&cluster.nodes[0].address, cluster.node(0).inbound());
    cluster.node(new).form(join).await.unwrap();
    cluster.converge().await;
}
