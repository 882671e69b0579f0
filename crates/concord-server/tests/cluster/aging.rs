//! Ages a node by the events of an ordinary life. After each of them and one write, no node keeps an earlier state.
//!
//! A new node has only an empty state to keep, so the tests of memory use [`age`] too.

use concord_launch::Signal;
use concord_remote::http::{Client, Request};
use serde_json::Value;

use crate::cluster::alone;
use crate::process::{Cluster, Node, PATIENCE, eventually, retry, status};

/// The settings with which a follower that was away needs a snapshot.
pub(super) const SETTINGS: &str = "[snapshot]\nlog_entries_kept = 0\n";
/// A pause after which a node must catch up again, however soon it hears its leader.
const LONG_PAUSE_MS: u64 = 10_500;

/// What makes a node catch up with its cluster again.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    Restart,
    ReceivedSnapshot,
    LongPause,
    LostQuorum,
}

/// Lets these events happen to a follower of three nodes. `start` starts a node with the limits of its test.
pub(super) async fn age(cluster: &mut Cluster, events: &[Event], start: impl Fn(&mut Node)) {
    for event in events {
        let leader = cluster.leader().await;
        let follower = leader % 3 + 1;
        match event {
            Event::Restart => {
                cluster.node(follower).kill();
                start(cluster.node(follower));
            }
            Event::ReceivedSnapshot => {
                cluster.node(follower).kill();
                purge_logs(cluster).await;
                start(cluster.node(follower));
                let node = cluster.node(follower);
                let installed = async || {
                    metric(node, "snapshots_installed_total")
                        .await
                        .filter(|count| *count > 0.0)
                };
                eventually("the follower has installed a snapshot", installed).await;
            }
            Event::LongPause => pause(cluster, leader, follower).await,
            Event::LostQuorum => lose_quorum(cluster, follower).await,
        }
        cluster.ready().await;
        write(cluster).await;
        for node in &cluster.nodes {
            let what = format!("node {} keeps no earlier state after {event:?}", node.id);
            retry(&what, async || {
                match metric(node, "oldest_view_age_seconds").await {
                    Some(0.0) => Ok(()),
                    age => Err(age),
                }
            })
            .await;
        }
    }
}

/// Appends an entry that a full store accepts too.
async fn write(cluster: &Cluster) {
    let delete = Request::delete("/api/v1/kv/absent").harmless();
    retry("a write", async || cluster.client().send(&delete).await).await;
}

async fn purge_logs(cluster: &Cluster) {
    write(cluster).await;
    for node in cluster.nodes.iter().filter(|node| node.is_running()) {
        let client = Client::new([node.http.to_string()], PATIENCE).unwrap();
        // A strong read makes the node apply the write first.
        let read = Request::get("/api/v1/kv/absent").or_absent();
        retry("the write is applied", async || client.send(&read).await).await;
        client
            .send(&Request::post("/api/v1/cluster/snapshot"))
            .await
            .unwrap();
        eventually("the log is purged", async || {
            let log = status(&client).await.ok()?["log"].take();
            (log["purged"] == log["snapshot"]).then_some(())
        })
        .await;
    }
}

async fn pause(cluster: &mut Cluster, leader: u64, follower: u64) {
    cluster.node(follower).signal(Signal::STOP);
    let client = cluster.node(leader).client();
    let is_long = |member: &Value| member["silent_ms"].as_u64() >= Some(LONG_PAUSE_MS);
    eventually("the pause is long", async || {
        let members = status(&client).await.ok()?["members"].take();
        members.as_array()?.iter().any(is_long).then_some(())
    })
    .await;
    cluster.node(follower).signal(Signal::CONT);
}

async fn lose_quorum(cluster: &mut Cluster, follower: u64) {
    let node = cluster.node(follower).client();
    let others = || cluster.nodes.iter().filter(|node| node.id != follower);
    others().for_each(|other| other.signal(Signal::STOP));
    eventually("the follower is not ready", async || {
        (status(&node).await.ok()?["ready"] == false).then_some(())
    })
    .await;
    others().for_each(|other| other.signal(Signal::CONT));
}

/// Returns the value of a metric without labels.
pub(super) async fn metric(node: &Node, name: &str) -> Option<f64> {
    let answer = node.client().send(&Request::get("/metrics")).await.ok()?;
    let text = String::from_utf8_lossy(&answer.body);
    let prefix = format!("concord_{name} ");
    text.lines()
        .find_map(|line| line.strip_prefix(&prefix)?.parse().ok())
}

#[tokio::test]
async fn no_node_keeps_an_earlier_state_after_it_has_caught_up() {
    let _alone = alone().await;
    let mut cluster = Cluster::of(3);
    cluster.nodes.iter().for_each(|node| node.settings(SETTINGS));
    cluster.start_all();
    cluster.ready().await;
    let events = [
        Event::Restart,
        Event::ReceivedSnapshot,
        Event::LongPause,
        Event::LostQuorum,
    ];
    age(&mut cluster, &events, Node::start).await;
}
