//! Clusters on slow links, and the snapshots that keep a restart short.

use std::net::SocketAddr;
use std::time::Duration;

use concord_checks::random::Random;
use concord_remote::http::Request;
use tokio::time::MissedTickBehavior;

use crate::cluster::alone;
use crate::links::Links;
use crate::process::{self, Cluster, Node, eventually, free_address, retry};

/// A new leader would send everything again, so a pause of a busy machine must not cause an election.
const TIMING: &str = "[timing]\nelection_min = \"1s\"\nelection_max = \"2s\"\n";

/// Starts three nodes like those of the tutorial, each behind a link.
async fn start(settings: &str) -> (Cluster, Links) {
    let peers: Vec<SocketAddr> = (0..3).map(|_| free_address()).collect();
    let links = Links::open(&peers, &mut Random::new(1)).await;
    let seeds = links.addresses();
    let mut cluster = Cluster::with_seeds(&peers, &seeds);
    for (node, seed) in cluster.nodes.iter().zip(seeds) {
        node.settings(&format!("[peers]\nadvertise = \"{seed}\"\n{TIMING}{settings}"));
    }
    cluster.start_all();
    cluster.ready().await;
    (cluster, links)
}

/// Returns the place of the leader among the nodes.
async fn leader(cluster: &Cluster) -> usize {
    usize::try_from(cluster.leader().await).unwrap() - 1
}

/// Returns a put of bytes that cannot be compressed.
fn put(key: &str, size_bytes: usize) -> Request {
    let mut random = Random::new(1);
    let value: Vec<u8> = (0..size_bytes / 8)
        .flat_map(|_| random.bits().to_le_bytes())
        .collect();
    Request::put(format!("/api/v1/kv/{key}")).body("application/octet-stream", value.into())
}

/// Sends a write until it is acknowledged.
async fn write(cluster: &Cluster, request: &Request) {
    let client = cluster.client();
    retry("a write is acknowledged", async || client.send(request).await).await;
}

/// Waits until a node is not ready, for a reason that contains this text.
async fn unready(node: &Node, text: &str) {
    let client = node.client();
    retry(&format!("node {} is not ready: {text}", node.id), async || {
        let error = client
            .send(&Request::get("/ready"))
            .await
            .err()
            .ok_or("it is ready")?;
        let reason = error.details()["reason"].to_string();
        reason.contains(text).then_some(()).ok_or(reason)
    })
    .await;
}

fn count_lines(cluster: &Cluster, text: &str) -> usize {
    cluster
        .nodes
        .iter()
        .map(|node| node.log().matches(text).count())
        .sum()
}

#[tokio::test]
async fn a_write_that_travels_for_eleven_seconds_is_committed() {
    const VALUE_BYTES: usize = 2_200_000;
    let _alone = alone().await;
    let (cluster, links) = start("").await;
    let leader = leader(&cluster).await;
    (1..=3).for_each(|id| links.limit(id, 200_000));
    let (client, large) = (cluster.nodes[leader].client(), put("large", VALUE_BYTES));
    let (answer, ()) = tokio::join!(client.send(&large), async {
        unready(&cluster.nodes[leader], "has not committed entry").await;
        unready(
            &cluster.nodes[(leader + 1) % 3],
            "the link from the leader is slow",
        )
        .await;
    });
    assert!(answer.unwrap_err().may_have_happened());

    write(&cluster, &put("small", 8)).await;
    cluster.ready().await;
    for (node, id) in cluster.nodes.iter().zip(1..) {
        node.client()
            .send(&Request::get("/api/v1/kv/large"))
            .await
            .unwrap();
        assert!(
            links.carried_bytes(id) < VALUE_BYTES * 3 / 2,
            "the value was sent again"
        );
    }
    assert!(count_lines(&cluster, "has not confirmed entries for") > 0);
}

#[tokio::test]
async fn a_follower_catches_up_although_the_leader_takes_newer_snapshots() {
    let _alone = alone().await;
    let (mut cluster, links) = start("[snapshot]\nafter_entries = 10\nlog_entries_kept = 2\n").await;
    let leader = leader(&cluster).await;
    let (follower, client) = ((leader + 1) % 3, cluster.nodes[leader].client());
    let log = async |field: &str| process::status(&client).await.ok()?["log"][field].as_u64();
    cluster.nodes[follower].kill();
    write(&cluster, &put("large", 1_000_000)).await;
    let large = eventually("the last entry", async || log("last").await).await;
    let small = put("small", 8);
    for _ in 0..30 {
        write(&cluster, &small).await;
    }
    eventually("only a snapshot has the large value", async || {
        log("purged").await.filter(|purged| *purged >= large)
    })
    .await;

    links.limit(follower as u64 + 1, 400_000);
    cluster.nodes[follower].start();
    let writes = async {
        let mut pace = tokio::time::interval(Duration::from_millis(25));
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            pace.tick().await;
            write(&cluster, &small).await;
        }
    };
    tokio::select! {
        biased;
        () = process::ready(&cluster.nodes[follower]) => {}
        () = writes => {}
    }
    let sent = format!("sent node {} a snapshot", cluster.nodes[follower].id);
    // The follower can be ready before the leader has its answer.
    let transfers = eventually("the leader logs the transfer", async || {
        Some(count_lines(&cluster, &sent)).filter(|lines| *lines > 0)
    });
    assert_eq!(transfers.await, 1);
}

#[tokio::test]
async fn an_emptied_store_takes_a_snapshot() {
    let _alone = alone().await;
    let cluster = Cluster::start(1).await;
    for key in ["a", "b"] {
        write(&cluster, &put(key, 9 << 20)).await;
    }
    for key in ["a", "b"] {
        write(&cluster, &Request::delete(format!("/api/v1/kv/{key}"))).await;
    }
    let compact = Request::post("/api/v1/cluster/compact").json(&serde_json::json!({}));
    write(&cluster, &compact).await;

    let snapshots = cluster.nodes[0].data_dir().join("snapshots");
    eventually("a snapshot without the deleted values", async || {
        let mut files = std::fs::read_dir(&snapshots).ok()?.flatten();
        files.find(|file| {
            let is_complete = file.path().extension().is_some_and(|end| end == "snap");
            is_complete && file.metadata().is_ok_and(|file| file.len() < 1 << 20)
        })
    })
    .await;
}
