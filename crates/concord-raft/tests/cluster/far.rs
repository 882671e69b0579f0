//! Linearizable reads on far and near networks.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use crate::cluster::harness::Cluster;
use crate::cluster::network::pass;

/// Lets 64 callers, which begin one after the other, read five times each. Returns the longest time of a read.
async fn slowest_read(cluster: &Cluster, n: usize, spacing: Duration) -> Duration {
    let callers = (0..64).map(|caller| async move {
        pass(spacing * caller).await;
        let mut slowest = Duration::ZERO;
        for _ in 0..5 {
            let began = Instant::now();
            assert_eq!(cluster.get(n, "k").await.as_deref(), Some("v"));
            slowest = slowest.max(began.elapsed());
        }
        slowest
    });
    join_all(callers).await.into_iter().max().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_read_takes_one_round_trip_at_each_of_three_voters() {
    let cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    cluster.put(leader, "k", "v").await;
    cluster.converge().await;
    cluster.network.set_delay(Duration::from_millis(75));
    for n in 0..3 {
        let slowest = slowest_read(&cluster, n, Duration::from_millis(3)).await;
        assert!((150..=156).contains(&slowest.as_millis()), "{slowest:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_takes_two_round_trips_at_a_follower_among_five_voters() {
    let mut cluster = Cluster::new(5);
    cluster.form_all().await;
    let leader = cluster.leader().await;
    cluster
        .until(leader, "five voters", |status| status.voters().count() == 5)
        .await;
    cluster.put(leader, "k", "v").await;
    cluster.converge().await;
    cluster.network.set_delay(Duration::from_millis(75));
    for (n, expected_ms) in [(leader, 150..=156), ((leader + 1) % 5, 300..=312)] {
        let slowest = slowest_read(&cluster, n, Duration::from_millis(3)).await;
        assert!(expected_ms.contains(&slowest.as_millis()), "{slowest:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn rounds_do_not_overlap_on_a_near_network() {
    let cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    cluster.put(leader, "k", "v").await;
    let follower = &cluster.nodes[(leader + 1) % 3].address;
    let (before, began) = (cluster.network.calls_to(follower), Instant::now());
    slowest_read(&cluster, leader, Duration::from_millis(1)).await;
    let calls = cluster.network.calls_to(follower) - before;
    // A round trip takes 2 ms. The other calls are regular heartbeats, and requests for the version.
    let round_trips = usize::try_from(began.elapsed().as_millis() / 2).unwrap();
    assert!(
        calls <= round_trips + 4,
        "{calls} calls in {round_trips} round trips"
    );
}

#[tokio::test(start_paused = true)]
async fn a_far_voter_neither_delays_reads_nor_gets_a_heartbeat_for_each_round() {
    let cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    cluster.put(leader, "k", "v").await;
    let far = &cluster.nodes[(leader + 1) % 3].address;
    cluster.network.move_away(far, Duration::from_millis(300));
    let (before, began) = (cluster.network.calls_to(far), Instant::now());
    for _ in 0..250 {
        cluster.get(leader, "k").await;
    }
    assert!(began.elapsed() < Duration::from_millis(510));
    let calls = cluster.network.calls_to(far) - before;
    assert!(
        calls <= concord_raft::limits::READ_ROUNDS_MAX + 6,
        "{calls} calls"
    );
}
