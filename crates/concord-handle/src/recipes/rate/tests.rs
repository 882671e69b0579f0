//! Tests of a rate limiter whose client is far from the cluster.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::tests::link::{open, remote_with};

/// Returns the limiter of a client with this latency. A near client takes `rival` permits before each of its writes.
fn distant(db: &Concord, rate: Rate, latency_ms: u64, rival: u32) -> RateLimiter {
    let near = db.rate_limiter("r", rate);
    let remote = remote_with(db, move |attempt| {
        let (near, has_rival) = (near.clone(), attempt.is_write && rival > 0);
        async move {
            // tidy-allow(sleep): the latency of the network.
            tokio::time::sleep(Duration::from_millis(latency_ms)).await;
            if has_rival {
                near.acquire(rival).await.unwrap();
            }
        }
    });
    remote.rate_limiter("r", rate)
}

#[tokio::test]
async fn a_distant_client_gets_a_permit_from_a_full_bucket() {
    let db = open().await;
    let limiter = distant(&db, Rate::new(10, Duration::from_secs(1)).unwrap(), 200, 0);
    assert!(limiter.try_acquire(1).await.unwrap().is_granted());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_client_whose_rounds_are_all_late_gets_a_permit() {
    let db = open().await;
    let limiter = distant(&db, Rate::new(10, Duration::from_secs(1)).unwrap(), 400, 0);
    assert!(limiter.try_acquire(1).await.unwrap().is_granted());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_second_round_that_stalls_takes_no_permits_of_the_past() {
    let db = open().await;
    let rate = Rate::new(10, Duration::from_secs(1)).unwrap();
    let writes = AtomicUsize::new(0);
    let (sender, stall_ended_at) = tokio::sync::watch::channel(None);
    let remote = remote_with(&db, move |attempt| {
        let round = attempt.is_write.then(|| writes.fetch_add(1, Ordering::Relaxed));
        let sender = sender.clone();
        async move {
            // The first round is late too, so that a second one follows.
            let stall_ms = round.and_then(|round| [600, 4_000].get(round).copied());
            if let Some(stall_ms) = stall_ms {
                // tidy-allow(sleep): the stall of the link
                tokio::time::sleep(Duration::from_millis(stall_ms)).await;
                sender.send_replace(Some(Instant::now()));
            }
        }
    });
    remote.rate_limiter("r", rate).acquire(5).await.unwrap();
    // Fifteen permits are a burst, and five ticks more.
    db.rate_limiter("r", rate).acquire(10).await.unwrap();
    let waited = stall_ended_at.borrow().unwrap().elapsed();
    assert!(waited >= Duration::from_millis(300), "{waited:?}");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_distant_client_gets_a_permit_although_more_than_a_burst_passes_during_each_round() {
    let db = open().await;
    let rate = Rate::new(50, Duration::from_secs(1)).unwrap().burst(4);
    distant(&db, rate, 100, 3).acquire(1).await.unwrap();
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_slow_client_pays_little_more_than_its_permits_beside_a_busy_one() {
    let db = open().await;
    let rate = Rate::new(1, Duration::from_secs(24 * 3_600))
        .unwrap()
        .burst(1_000);
    let limiter = distant(&db, rate, 0, 151);
    assert!(limiter.try_acquire(1).await.unwrap().is_granted());
    // Two attempts, of which the second one has a step for every four states.
    let (near, left) = (db.rate_limiter("r", rate), 1_000 - 2 * 151 - 1);
    assert!(!near.try_acquire(left + 1).await.unwrap().is_granted());
    assert!(near.try_acquire(left - 3).await.unwrap().is_granted());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_staggered_limiter_gives_each_denial_a_later_time_until_its_bucket_is_full_again() {
    let cluster = crate::testing::Cluster::start(1).await.unwrap();
    let hour = Duration::from_hours(1);
    let limiter = cluster
        .node(0)
        .rate_limiter("r", Rate::new(1, hour).unwrap())
        .staggered();
    let hours_to_wait = async || match limiter.try_acquire(1).await.unwrap() {
        Decision::Granted { .. } => 0,
        Decision::Denied { retry_after } => retry_after.as_micros().div_ceil(hour.as_micros()),
    };
    // The test must not cross a tick by itself.
    hours_to_wait().await;
    if let Decision::Denied { retry_after } = limiter.try_acquire(1).await.unwrap() {
        cluster.advance(retry_after + hour * 5 + hour / 4).await.unwrap();
    }
    for expected in 0..50 {
        assert_eq!(hours_to_wait().await, expected);
    }
    for _ in 0..3 {
        cluster.advance(hour).await.unwrap();
        assert_eq!(
            hours_to_wait().await,
            0,
            "a caller gets its permit at its second start"
        );
    }
    assert_eq!(hours_to_wait().await, 47);
    // The other callers never return.
    cluster.advance(hour * 5).await.unwrap();
    assert_eq!([hours_to_wait().await, hours_to_wait().await], [0, 1]);
    cluster.stop().await.unwrap();
}
