//! Tests of the cluster that programs use in their tests.

use std::time::{Duration, Instant};

use concord_kv::testing::Cluster;

#[tokio::test]
async fn a_cluster_survives_a_crash_of_its_leader() {
    let mut cluster = Cluster::start(3).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let ttl = Duration::from_secs(30);
    cluster
        .node(leader)
        .put("session", "alice")
        .ttl(ttl)
        .await
        .unwrap();
    cluster.node(leader).put("kept", "x").await.unwrap();

    cluster.kill(leader).await.unwrap();
    let next = cluster.leader().await.unwrap();
    assert_ne!(next, leader);
    assert!(cluster.node(next).get("session").await.unwrap().data.is_some());
    cluster.advance(ttl).await.unwrap();
    assert!(cluster.node(next).get("session").await.unwrap().data.is_none());

    cluster.restart(leader).await.unwrap();
    assert!(cluster.node(leader).get("kept").await.unwrap().data.is_some());
    cluster.stop().await.unwrap();
}

/// The node without a majority rejects writes, and catches up when it is connected again.
#[tokio::test]
async fn an_isolated_leader_is_replaced() {
    let cluster = Cluster::start(3).await.unwrap();
    let old = cluster.leader().await.unwrap();
    cluster.partition(&[old]);
    let lost = cluster
        .node(old)
        .put("k", "lost")
        .timeout(Duration::from_secs(1))
        .await;
    assert!(lost.is_err());
    let new = loop {
        let new = cluster.leader().await.unwrap();
        if new != old {
            break new;
        }
        tokio::task::yield_now().await;
    };
    let written = cluster.node(new).put("other", "new").await.unwrap();
    cluster.heal();
    let found = cluster
        .node(old)
        .get("other")
        .min_revision(written.revision)
        .await
        .unwrap();
    assert_eq!(found.data.unwrap().text(), Some("new"));
    cluster.stop().await.unwrap();
}

/// A client that waits for a lock continues to wait if its node loses the cluster for longer than the lease lasts.
#[tokio::test]
async fn a_waiter_whose_node_was_cut_off_takes_a_new_place() {
    let ttl = Duration::from_secs(3);
    let cluster = Cluster::start(3).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let cut_off = (leader + 1) % 3;
    let lock = cluster.node(leader).lock("shared").ttl(ttl * 3600);
    let guard = lock.acquire().await.unwrap();
    let other = cluster.node(cut_off).lock("shared").ttl(ttl);
    let waiting = tokio::spawn(async move { other.acquire().await });
    let until_in_line = async |count: usize| {
        while lock.line().await.unwrap().len() != count {
            assert!(!waiting.is_finished(), "the waiter has given up");
            tokio::task::yield_now().await;
        }
    };
    until_in_line(2).await;

    cluster.partition(&[cut_off]);
    until_in_line(1).await;
    cluster.heal();
    until_in_line(2).await;
    assert!(!waiting.is_finished());
    guard.release().await.unwrap();
    let guard = waiting.await.unwrap().unwrap();
    assert!(guard.is_held());
    guard.release().await.unwrap();
    cluster.stop().await.unwrap();
}

/// The leader hands over although its disk has not stored a write for a second. Nothing that was acknowledged is lost.
#[tokio::test]
async fn a_leader_with_a_stalled_disk_is_replaced() {
    let cluster = Cluster::start(3).await.unwrap();
    let old = cluster.leader().await.unwrap();
    cluster.node(old).put("before", "x").await.unwrap();
    cluster.stall_disk(old);
    // Gives the disk something to do. Whether the write succeeds depends on who is the leader by then.
    let write = cluster.node(old).put("during", "x");
    let (new, _) = tokio::join!(
        async {
            loop {
                let new = cluster.leader().await.unwrap();
                if new != old {
                    break new;
                }
                tokio::task::yield_now().await;
            }
        },
        write
    );
    cluster.node(new).put("after", "x").await.unwrap();
    assert!(cluster.node(new).get("before").await.unwrap().data.is_some());
    cluster.release_disk(old);
    assert!(cluster.node(old).get("after").await.unwrap().data.is_some());
    cluster.stop().await.unwrap();
}

/// Returns how long this thread has run or has waited for a processor, if the system tells that.
fn time_awake() -> Duration {
    let figures = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let nanos = figures.split(' ').take(2).flat_map(str::parse::<u64>);
    Duration::from_nanos(nanos.sum())
}

/// Only the time asleep counts, because the rest depends on the machine. Other work can still delay any of the starts, but a
/// fixed delay in the start itself delays all of them.
#[tokio::test]
async fn three_nodes_are_ready_within_300_ms_of_waiting() {
    const STARTS: usize = 30;
    let mut times = Vec::new();
    while times.len() < STARTS {
        let (began, awake) = (Instant::now(), time_awake());
        let cluster = Cluster::start(3).await.unwrap();
        let awake = time_awake().saturating_sub(awake);
        let asleep = began.elapsed().saturating_sub(awake);
        cluster.stop().await.unwrap();
        if asleep < Duration::from_millis(300) {
            return;
        }
        times.push(asleep);
    }
    panic!("none of {STARTS} starts was quick enough: {times:?}");
}

/// A caller that writes alone syncs in its own thread. The test could then not release the disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_write_to_a_stalled_disk_of_a_test_times_out() {
    let cluster = Cluster::start(1).await.unwrap();
    for _ in 0..100 {
        cluster.node(0).put("before", "x").await.unwrap();
    }
    cluster.stall_disk(0);
    let put = cluster.node(0).put("during", "x").into_future();
    let ended = tokio::time::timeout(Duration::from_millis(100), put).await;
    cluster.release_disk(0);
    assert!(ended.is_err());
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_follower_with_a_stalled_disk_is_not_ready_and_names_the_disk() {
    let cluster = Cluster::start(3).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let follower = (leader + 1) % 3;
    let node = cluster.node(follower);
    cluster.stall_disk(follower);
    cluster.node(leader).put("during", "x").await.unwrap();
    let mut looks = tokio::time::interval(Duration::from_millis(20));
    let named = tokio::time::timeout(Duration::from_secs(60), async {
        while !node
            .readiness()
            .reason()
            .is_some_and(|reason| reason.contains("the disk"))
        {
            looks.tick().await;
        }
    });
    let named = named.await;
    cluster.release_disk(follower);
    named.unwrap();
    node.wait_until_ready(Duration::from_secs(60)).await.unwrap();
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_leader_outlasts_a_stall_of_the_process() {
    let cluster = Cluster::start(3).await.unwrap();
    let db = cluster.node(cluster.leader().await.unwrap());
    let term = db.status().unwrap().term;
    for round in 0..3 {
        // tidy-allow(sleep): this is the stall, as on a busy machine
        std::thread::sleep(Duration::from_millis(400));
        db.put("k", round).timeout(Duration::from_secs(60)).await.unwrap();
    }
    assert_eq!(db.status().unwrap().term, term);
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_cluster_keeps_the_timing_of_its_test() {
    let invalid = Cluster::start_with(1, |mut config| {
        config.timing.election_max = config.timing.election_min;
        config
    });
    let error = invalid.await.unwrap_err().to_string();
    assert!(error.contains("timing.election_max"), "{error}");
}
