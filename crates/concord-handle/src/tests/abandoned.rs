//! Tests of leases that their holders give up during an outage.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::timeout;

use super::link::PATIENCE;
use crate::interface::recipes::{Kind, LockRequest, Place};
use crate::testing::Cluster;
use crate::{Concord, Config};

const HOUR: Duration = Duration::from_hours(1);

/// Returns a cluster, and the number of a follower.
async fn start() -> (Cluster, usize) {
    let config = |config: Config| config.request_timeout(Duration::from_secs(3));
    let cluster = Cluster::start_with(3, config).await.unwrap();
    let follower = (cluster.leader().await.unwrap() + 1) % 3;
    (cluster, follower)
}

/// Returns when a request that was sent just before has timed out, and its node has noticed the outage.
async fn outlast_a_request(db: &Concord) {
    // tidy-allow(sleep): the length of the outage
    tokio::time::sleep(db.request_timeout() * 2).await;
    db.get("any").await.unwrap_err();
}

async fn wait_for_holders(db: &Concord, count: usize) {
    let lock = db.lock("x");
    let reached = async {
        while !lock.line().await.is_ok_and(|line| line.len() == count) {
            // tidy-allow(sleep): the pause between two reads
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, reached)
        .await
        .expect("the queue has another length");
}

#[tokio::test]
async fn a_guard_that_is_dropped_or_released_in_an_outage_frees_its_lock_after_it() {
    let (cluster, follower) = start().await;
    let db = cluster.node(follower);
    let dropped = db.lock("x").ttl(HOUR).acquire().await.unwrap();
    let released = db.lock("y").ttl(HOUR).acquire().await.unwrap();
    cluster.partition(&[follower]);
    // A write that the node has accepted before it notices the outage could still arrive later.
    outlast_a_request(db).await;
    drop(dropped);
    released.release().await.unwrap_err();
    outlast_a_request(db).await;
    cluster.heal();
    for name in ["x", "y"] {
        let next = cluster
            .node((follower + 1) % 3)
            .lock(name)
            .acquire_within(PATIENCE)
            .await;
        assert!(next.unwrap().is_some(), "{name} is still taken");
    }
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn i38_a_waiter_that_is_sent_away_leaves_no_key_once_the_cluster_answers() {
    let (cluster, follower) = start().await;
    let other = cluster.node((follower + 1) % 3);
    let _holder = other.lock("x").ttl(HOUR).acquire().await.unwrap();
    let mut request = LockRequest::new(cluster.node(follower), Place::new(Kind::Lock, "x"));
    request.ttl = HOUR;
    let cut_off = async {
        wait_for_holders(cluster.node(follower), 2).await;
        cluster.partition(&[follower]);
    };
    let (refused, ()) = tokio::join!(request.acquire_for_client(HOUR, None), cut_off);
    assert!(refused.unwrap_err().may_have_written());
    outlast_a_request(cluster.node(follower)).await;
    cluster.heal();
    wait_for_holders(other, 1).await;
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn an_attempt_that_has_timed_out_does_not_count_at_a_double_barrier() {
    let db = super::link::open().await;
    // A revocation is a write, so it arrives long after the reads of the next attempt.
    let slow = Arc::new(AtomicBool::new(false));
    let remote = super::link::remote_with(&db, {
        let slow = slow.clone();
        move |attempt| {
            let is_slow = attempt.is_write && slow.swap(false, Ordering::Relaxed);
            // tidy-allow(sleep): the latency of the network
            tokio::time::sleep(Duration::from_millis(if is_slow { 700 } else { 0 }))
        }
    });
    let barrier = remote.double_barrier("e", 2).ttl(HOUR);
    let mut arrivals = db.watch().prefix("").await.unwrap();
    tokio::select! {
        biased;
        _ = barrier.enter() => panic!("one client has passed"),
        _ = arrivals.next() => slow.store(true, Ordering::Relaxed),
    }
    // Lets the task of the revocation send it.
    while slow.load(Ordering::Relaxed) {
        tokio::task::yield_now().await;
    }
    let alone = barrier.enter_within(Duration::from_millis(1_500)).await.unwrap();
    assert!(alone.is_none(), "one client has passed");
    let (_one, _other) = tokio::try_join!(barrier.enter(), barrier.enter()).unwrap();
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn abandoned_leases_keep_no_dropped_handle_alive() {
    let (cluster, follower) = start().await;
    let db = cluster.node(follower).clone();
    let guards = [
        db.lock("x").ttl(HOUR).acquire().await.unwrap(),
        db.lock("y").ttl(HOUR).acquire().await.unwrap(),
    ];
    cluster.partition(&[follower]);
    drop(guards);
    outlast_a_request(&db).await;
    let node = db.downgrade();
    drop((db, cluster));
    let ended = async {
        while node.upgrade().is_some() {
            // tidy-allow(sleep): a weak reference gives no signal
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, ended).await.expect("the node still runs");
}

#[test]
fn a_double_barrier_outlasts_the_runtime_of_an_abandoned_attempt() {
    let runtime = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
    };
    let config = Config::temporary().request_timeout(PATIENCE).own_thread();
    let db = runtime().block_on(Concord::open(config)).unwrap();
    let barrier = db.double_barrier("e", 2).ttl(HOUR);
    runtime().block_on(async {
        let mut arrivals = db.watch().prefix("").await.unwrap();
        tokio::select! {
            biased;
            _ = barrier.enter() => panic!("one client has passed"),
            _ = arrivals.next() => {}
        }
    });
    runtime().block_on(async {
        let (_one, _other) = tokio::try_join!(barrier.enter(), barrier.enter()).unwrap();
        assert_eq!(barrier.line().await.unwrap().len(), 2);
        db.shutdown().await.unwrap();
    });
}
