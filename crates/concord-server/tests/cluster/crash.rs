//! Crashes of one, several or all nodes.

use std::time::{Duration, Instant};

use concord_remote::http::Request;

use crate::cluster::alone;
use crate::cluster::load::Load;
use crate::process::{Cluster, Node, eventually, status};

/// The lease of a leader in the default configuration.
const LEASE: Duration = Duration::from_millis(1000);
/// How often a test loses the leader until it has seen what it claims. Other work on the machine can stop all nodes for
/// longer than an election takes.
const ATTEMPTS: usize = 5;

/// How a leader ends.
#[derive(Clone, Copy, Debug)]
enum End {
    /// SIGKILL.
    Killed,
    /// SIGTERM. It must exit with code 0.
    Stopped,
}

/// What happened when a leader ended.
#[derive(Clone, Copy, Debug)]
struct Loss {
    /// The longest time without an acknowledged write.
    pause: Duration,
    /// Another node led when the process had ended. Without it, the others would have noticed the loss later.
    was_transferred: bool,
}

/// Claim: when the leader is killed under load, the others replace it before its lease ends, and nothing acknowledged
/// is lost (I5, I8). Method: SIGKILL, longest silence of the writers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_the_leader_stops_writes_for_less_than_its_lease() {
    lose_leaders(End::Killed, |loss| loss.pause < LEASE).await;
}

/// After SIGTERM, a leader transfers leadership before it exits with code 0, so that writes hardly pause.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_leader_transfers_leadership_first() {
    lose_leaders(End::Stopped, |loss| loss.was_transferred).await;
}

/// Loses the leader under load until it goes as expected. No acknowledged write may be lost.
async fn lose_leaders(end: End, is_expected: impl Fn(&Loss) -> bool) {
    let _alone = alone().await;
    let mut cluster = Cluster::start(3).await;
    let load = Load::start(&cluster, 4, 16);
    let mut losses = Vec::new();
    while !losses.iter().any(&is_expected) {
        assert!(losses.len() < ATTEMPTS, "{losses:?}");
        losses.push(lose_the_leader(&mut cluster, &load, end).await);
    }
    let ledger = load.finish().await;
    for node in &cluster.nodes {
        ledger.check(&node.client()).await;
    }
}

/// Ends the leader under load and starts it again.
async fn lose_the_leader(cluster: &mut Cluster, load: &Load, end: End) -> Loss {
    load.progress(200).await;
    let leader = cluster.leader().await;
    let term = term_at(cluster.node(leader)).await;
    let ended = Instant::now();
    match end {
        End::Killed => cluster.node(leader).kill(),
        End::Stopped => {
            cluster.node(leader).terminate();
            let exit = cluster.node(leader).exited().await;
            assert!(exit.success(), "{exit}");
        }
    }
    let was_transferred = is_led_by_another(cluster, leader).await;
    load.progress(200).await;
    let pause = load.longest_silence(ended);
    println!("{end:?}: {} ms without an acknowledgement", pause.as_millis());
    let next = cluster.leader().await;
    assert_ne!(next, leader);
    assert!(term_at(cluster.node(next)).await > term);
    cluster.node(leader).start();
    cluster.ready().await;
    Loss {
        pause,
        was_transferred,
    }
}

async fn is_led_by_another(cluster: &Cluster, former: u64) -> bool {
    for node in cluster.nodes.iter().filter(|node| node.id != former) {
        let status = status(&node.client()).await.unwrap();
        if status["leader"].as_u64().is_some_and(|leader| leader != former) {
            return true;
        }
    }
    false
}

async fn term_at(node: &Node) -> u64 {
    let status = status(&node.client()).await.unwrap();
    status["term"].as_u64().unwrap()
}

/// Claim: what was acknowledged survives SIGKILL of every node at once (I5, I12), also a
/// second time. Method: kill all under load, start all, read everything through each node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_every_node_at_once_loses_no_acknowledged_write() {
    let _alone = alone().await;
    let mut cluster = Cluster::start(3).await;
    for round in 1..=2 {
        let load = Load::start(&cluster, 8, 16);
        load.progress(300).await;
        for node in &mut cluster.nodes {
            node.kill();
        }
        let ledger = load.finish().await;
        let started = Instant::now();
        cluster.start_all();
        cluster.ready().await;
        println!(
            "round {round}: ready {} ms after the restart of all",
            started.elapsed().as_millis()
        );
        ledger.check(&cluster.client()).await;
    }
}

/// A value that is larger than a log segment (here 1 MiB) stops no node, and survives the kill of all nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_larger_than_a_segment_stops_no_node() {
    let _alone = alone().await;
    let mut cluster = Cluster::start(3).await;
    // Random bytes do not compress.
    let mut seed = 1_u64;
    let noise = || {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        char::from(b'0' + u8::try_from(seed >> 58).unwrap())
    };
    let value: String = std::iter::repeat_with(noise)
        .filter(char::is_ascii_alphanumeric)
        .take(3 << 20)
        .collect();
    for key in ["a", "b"] {
        let put = Request::put(format!("/api/v1/kv/{key}")).body("text/plain", value.clone().into());
        cluster.client().send(&put).await.unwrap();
    }
    for node in &mut cluster.nodes {
        node.kill();
    }
    cluster.start_all();
    cluster.ready().await;
    for node in &cluster.nodes {
        let found = node.client().send(&Request::get("/api/v1/kv/b")).await.unwrap();
        assert!(String::from_utf8_lossy(&found.body).contains(&value));
    }
}

/// One node is a complete store: the same promise without any peer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_a_single_node_loses_no_acknowledged_write() {
    let _alone = alone().await;
    let mut cluster = Cluster::start(1).await;
    for _ in 0..3 {
        let load = Load::start(&cluster, 8, 16);
        load.progress(300).await;
        cluster.node(1).kill();
        let ledger = load.finish().await;
        cluster.start_all();
        cluster.ready().await;
        ledger.check(&cluster.client()).await;
    }
}

/// Claim: a minority refuses writes without having written, and serves `eventual` reads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_quorum_refuses_writes_and_still_reads() {
    use concord_remote::http::Request;
    let _alone = alone().await;
    let mut cluster = Cluster::start(3).await;
    let put = Request::put("/api/v1/kv/a").body("text/plain", "1".into());
    cluster.client().send(&put).await.unwrap();
    let survivor = cluster.node(1).client();
    // The survivor must have applied the write before it is alone with it.
    let local = Request::get("/api/v1/kv/a")
        .query("consistency", Some("eventual"))
        .accept("text/plain");
    eventually("node 1 has the write", async || survivor.send(&local).await.ok()).await;
    cluster.node(2).kill();
    cluster.node(3).kill();

    let error = survivor
        .send(&Request::put("/api/v1/kv/b").body("text/plain", "2".into()))
        .await
        .unwrap_err();
    let is_honest = ["no_quorum", "timeout", "not_ready", "outcome_unknown"].contains(&error.code());
    assert!(is_honest, "{}: {error}", error.code());
    assert_eq!(survivor.send(&local).await.unwrap().body, "1");
    let strong = Request::get("/api/v1/kv/a").query("consistency", Some("strong"));
    assert!(
        survivor.send(&strong).await.is_err(),
        "a strong read needs a quorum (I6)"
    );
    eventually("it says that it is not ready", async || {
        survivor.send(&Request::get("/ready")).await.err()
    })
    .await;
    assert!(survivor.send(&Request::get("/health")).await.is_ok());
}
