//! Concurrent writers share the syncs of a slow disk.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use crate::cluster::harness::Cluster;
use crate::cluster::network::pass;

const SYNC: Duration = Duration::from_millis(20);
const PUTS: u32 = 40;

/// Starts a cluster whose syncs take this long. Returns it with its leader.
async fn cluster_of(nodes: usize, sync_time: Duration) -> (Cluster, usize) {
    let mut cluster = Cluster::new(nodes);
    cluster.form_all().await;
    let leader = cluster.leader().await;
    pass(Duration::from_secs(3)).await;
    for node in &cluster.nodes {
        node.disk.delay_syncs(sync_time);
    }
    for _ in 0..3 {
        cluster.put(leader, "k", "v").await;
    }
    (cluster, leader)
}

/// Returns the mean time of a put. The callers take turns among `nodes`, and each pauses before each of its puts.
async fn mean_put(
    cluster: &Cluster,
    nodes: &[usize],
    callers: u32,
    pause_ms: fn(u32, u32) -> u32,
) -> Duration {
    let loops = (0..callers)
        .zip(nodes.iter().cycle())
        .map(|(caller, n)| async move {
            // The callers begin within different syncs.
            pass(Duration::from_millis(3) * caller).await;
            let mut waited = Duration::ZERO;
            for put in 0..PUTS {
                pass(Duration::from_millis(pause_ms(caller, put).into())).await;
                let began = Instant::now();
                cluster.put(*n, "k", "v").await;
                waited += began.elapsed();
            }
            waited
        });
    join_all(loops).await.into_iter().sum::<Duration>() / (callers * PUTS)
}

/// The callers return one after the other, as real ones do.
fn short_pause(caller: u32, _: u32) -> u32 {
    caller % 3
}

fn random_pause(caller: u32, put: u32) -> u32 {
    let mixed = (caller * PUTS + put + 1).wrapping_mul(0x9e37_79b9);
    ((mixed ^ (mixed >> 15)).wrapping_mul(0x85eb_ca6b) >> 8) % 160
}

#[tokio::test(start_paused = true)]
async fn looping_callers_wait_for_one_sync() {
    for (nodes, limit) in [(1, 1.2), (3, 1.4)] {
        for callers in [2, 4, 16, 64] {
            let (cluster, leader) = cluster_of(nodes, SYNC).await;
            let took = mean_put(&cluster, &[leader], callers, short_pause).await;
            assert!(
                took <= SYNC.mul_f64(limit),
                "{nodes} nodes, {callers} callers: {took:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn looping_callers_of_followers_wait_for_one_sync() {
    for offsets in [&[1][..], &[0, 1, 2]] {
        for callers in [4, 16] {
            let (cluster, leader) = cluster_of(3, SYNC).await;
            let nodes: Vec<usize> = offsets.iter().map(|offset| (leader + offset) % 3).collect();
            let took = mean_put(&cluster, &nodes, callers, short_pause).await;
            assert!(
                took <= SYNC.mul_f64(1.4),
                "{offsets:?}, {callers} callers: {took:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lone_writer_waits_only_for_its_sync() {
    let (cluster, leader) = cluster_of(1, SYNC).await;
    assert_eq!(mean_put(&cluster, &[leader], 1, |_, put| put % 3).await, SYNC);
}

#[tokio::test(start_paused = true)]
async fn random_callers_wait_for_the_sync_in_progress_and_their_own() {
    for callers in [8, 16] {
        let (cluster, leader) = cluster_of(1, SYNC).await;
        let took = mean_put(&cluster, &[leader], callers, random_pause).await;
        assert!(took <= SYNC.mul_f64(1.6), "{callers} callers: {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn entries_overlap_on_a_far_network() {
    let round_trip = Duration::from_millis(150);
    for sync_time in [Duration::ZERO, Duration::from_millis(2), SYNC] {
        let (cluster, leader) = cluster_of(3, sync_time).await;
        cluster.network.set_delay(round_trip / 2);
        for _ in 0..3 {
            cluster.put(leader, "k", "v").await;
        }
        pass(round_trip * 2).await;
        let before = cluster.node(leader).status().last_index.get();
        let second = async {
            pass(Duration::from_millis(1)).await;
            cluster.put(leader, "k", "second").await
        };
        let appended = async {
            pass(sync_time + Duration::from_millis(3)).await;
            cluster.node(leader).status().last_index.get() - before
        };
        let (_, _, appended) = tokio::join!(cluster.put(leader, "k", "first"), second, appended);
        assert_eq!(appended, 2, "{sync_time:?}");
    }
}
