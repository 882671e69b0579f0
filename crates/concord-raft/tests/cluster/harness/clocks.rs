//! Keys with a TTL while the wall clocks of the nodes differ.

use std::sync::atomic::Ordering;
use std::time::Duration;

use concord_core::command::Lifetime;
use concord_core::ids::Millis;
use tokio::time::Instant;

use super::{Cluster, PATIENCE, put_for};
use crate::cluster::network::pass;

const HOUR_MS: u64 = 3_600_000;

async fn put_with_ttl(cluster: &Cluster, key: &str, ttl: Duration) {
    let lifetime = Lifetime::Ttl(Millis::new(u64::try_from(ttl.as_millis()).unwrap()));
    let put = put_for(key, "v", lifetime);
    let put = cluster.node(0).propose(put, Instant::now() + PATIENCE);
    put.await.unwrap();
}

async fn transfer_leadership(cluster: &Cluster, to: usize) {
    let to = cluster.id(to);
    cluster.node(0).transfer_leadership(Some(to)).await.unwrap();
}

/// If the clock of a leader is an hour ahead, keys do not expire too early under this leader, or too late under the next.
#[tokio::test(start_paused = true)]
async fn a_wrong_clock_of_a_leader_changes_no_deadline() {
    let cluster = Cluster::of_three().await;
    let first = cluster.leader().await;
    let second = (first + 1) % 3;
    cluster.nodes[second]
        .clock_ahead_ms
        .store(HOUR_MS, Ordering::Relaxed);
    put_with_ttl(&cluster, "a", Duration::from_secs(30)).await;
    transfer_leadership(&cluster, second).await;
    pass(Duration::from_secs(28)).await;
    assert!(
        cluster.get(0, "a").await.is_some(),
        "two seconds of its TTL remain"
    );
    pass(Duration::from_secs(4)).await;
    assert_eq!(cluster.get(0, "a").await, None);
    transfer_leadership(&cluster, first).await;
    put_with_ttl(&cluster, "b", Duration::from_secs(2)).await;
    pass(Duration::from_secs(3)).await;
    assert_eq!(cluster.get(0, "b").await, None);
}

/// No node measures the time while all are stopped.
#[tokio::test(start_paused = true)]
async fn keys_expire_while_all_nodes_are_stopped() {
    let mut cluster = Cluster::of_three().await;
    put_with_ttl(&cluster, "a", Duration::from_secs(3_600)).await;
    for n in 0..3 {
        cluster.stop(n).await;
    }
    for node in &cluster.nodes {
        node.clock_ahead_ms.store(HOUR_MS, Ordering::Relaxed);
    }
    for n in 0..3 {
        cluster.start(n).await.unwrap();
    }
    cluster.leader().await;
    pass(Duration::from_secs(1)).await;
    assert_eq!(cluster.get(0, "a").await, None);
}
