//! Full disks: the status reports them, and the cluster continues on the nodes with free space.

use std::time::Duration;

use bytes::Bytes;
use concord_core::command::Command;
use concord_core::key::Key;
use concord_raft::node::SnapshotError;
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, PATIENCE};
use crate::cluster::network::pass;

/// The status reports a full disk while there is still space for requests that free some. The node recovers by itself, and
/// serves reads meanwhile.
#[tokio::test(start_paused = true)]
async fn a_full_disk_is_reported_until_it_has_space() {
    let mut cluster = Cluster::new(1);
    cluster.form_all().await;
    let value = "v".repeat(4_000);
    cluster.put(0, "before", &value).await;
    assert!(!cluster.node(0).status().disk_full);
    // The next segment already exists. There is no space for the one after it.
    cluster.nodes[0].disk.set_capacity(Some(0));
    for n in 0..12 {
        cluster.put(0, &format!("k{n}"), &value).await;
    }
    while !cluster.node(0).is_disk_full() {
        cluster.put(0, "more", &value).await;
    }
    let status = cluster.node(0).status();
    assert!(status.disk_full && !status.warnings.is_empty(), "{status:#?}");
    assert_eq!(cluster.get(0, "before").await.as_deref(), Some(&*value));
    cluster.put(0, "small", "it still fits").await;
    cluster.nodes[0].disk.set_capacity(None);
    while cluster.node(0).is_disk_full() {
        cluster.put(0, "after", &value).await;
    }
    assert!(!cluster.node(0).status().disk_full);
    cluster.crash(0).await;
    cluster.start(0).await.unwrap();
    cluster.converge().await;
    assert_eq!(cluster.get(0, "after").await.as_deref(), Some(&*value));
}

/// Requests through other nodes also need space in the leader's log.
#[tokio::test(start_paused = true)]
async fn a_leader_with_a_full_disk_transfers_leadership() {
    let cluster = Cluster::of_three().await;
    let full = cluster.leader().await;
    let other = (full + 1) % 3;
    let value = "v".repeat(4_000);
    cluster.nodes[full].disk.set_capacity(Some(0));
    let mut acknowledged = 0;
    // These writes fit into the segment that the full node has already created.
    while !cluster.node(full).is_disk_full() {
        cluster.put(other, &format!("k{acknowledged}"), &value).await;
        acknowledged += 1;
    }
    let leader = cluster.leader_other_than(full).await;
    for _ in 0..10 {
        cluster.put(other, &format!("k{acknowledged}"), &value).await;
        acknowledged += 1;
    }
    assert_eq!(cluster.leader().await, leader, "leadership stays there");
    assert!(cluster.node(full).is_disk_full());
    cluster.nodes[full].disk.set_capacity(None);
    while cluster.node(full).is_disk_full() {
        cluster.put(other, &format!("k{acknowledged}"), &value).await;
        acknowledged += 1;
    }
    cluster.converge().await;
    for n in 0..acknowledged {
        assert_eq!(
            cluster.get(full, &format!("k{n}")).await.as_deref(),
            Some(&*value),
            "k{n}"
        );
    }
}

/// If no node has space, frequent transfers have no use.
#[tokio::test(start_paused = true)]
async fn leadership_rotates_slowly_if_every_disk_is_full() {
    let cluster = Cluster::of_three().await;
    let value = "v".repeat(4_000);
    for node in &cluster.nodes {
        node.disk.set_capacity(Some(0));
    }
    let first = cluster.leader().await;
    while (0..3).any(|n| !cluster.node(n).is_disk_full()) {
        cluster.put(first, "k", &value).await;
    }
    let term = |cluster: &Cluster| cluster.statuses().iter().map(|status| status.term.get()).max();
    let before = term(&cluster).unwrap();
    let election = cluster.nodes[first].config.timing.election_max;
    let until = Instant::now() + election * 60;
    while Instant::now() < until {
        pass(Duration::from_millis(50)).await;
    }
    let moved = term(&cluster).unwrap() - before;
    assert!(
        (1..=12).contains(&moved),
        "{moved} elections in 60 election timeouts"
    );
    cluster.put(first, "small", "it still fits").await;
}

/// Connections can use all file descriptors of the process. The snapshot is then taken later, and the node continues.
#[tokio::test(start_paused = true)]
async fn a_node_without_a_descriptor_for_its_snapshot_continues() {
    let mut cluster = Cluster::new(1);
    cluster.form_all().await;
    let node = cluster.node(0).clone();
    cluster.nodes[0].disk.run_out_of_descriptors(0, 3);
    let refused = node.try_snapshot().await;
    assert!(
        matches!(&refused, Err(SnapshotError::NoRoom { reason }) if reason.contains("cannot create")),
        "{refused:?}"
    );
    cluster.put(0, "k", "v").await;
    node.snapshot_now().await.unwrap();
    assert!(node.status().stopped.is_none());
    cluster.crash(0).await;
    cluster.start(0).await.unwrap();
    assert_eq!(cluster.get(0, "k").await.as_deref(), Some("v"));
}

/// Returns text that compresses badly.
pub(super) fn noise(seed: u64, bytes: usize) -> String {
    let mut state = seed.wrapping_add(1);
    let letter = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        char::from(b'!' + u8::try_from((state >> 40) % 90).unwrap())
    };
    (0..bytes).map(letter).collect()
}

pub(super) fn encoded(command: &Command) -> Bytes {
    let mut bytes = Vec::new();
    command.encode(&mut bytes);
    Bytes::from(bytes)
}

/// The node frees space by itself, without a restart: it takes a snapshot of the smaller state, and purges the log.
#[tokio::test(start_paused = true)]
async fn a_full_disk_recovers_when_everything_is_deleted() {
    let mut cluster = Cluster::new(1);
    cluster.nodes[0].config.snapshot.log_bytes_kept = 1 << 30;
    cluster.form_all().await;
    cluster.nodes[0].disk.set_capacity(Some(1 << 20));
    let node = cluster.node(0).clone();
    let mut keys = 0;
    // As long as a snapshot of all data fits, the node can purge the log and continue.
    loop {
        if node.is_disk_full() {
            pass(Duration::from_secs(60)).await;
        }
        if node.is_disk_full() {
            break;
        }
        cluster.put(0, &format!("k{keys}"), &noise(keys, 4_000)).await;
        keys += 1;
    }
    assert!(keys > 60, "{keys} keys fill a disk of a MiB");
    let refused = node.try_snapshot().await;
    assert!(
        matches!(&refused, Err(SnapshotError::NoRoom { reason }) if reason.contains("no space left")),
        "{refused:?}"
    );

    let deadline = Instant::now() + PATIENCE;
    for key in 0..keys {
        let delete = Command::Delete {
            key: Key::copy_of(format!("k{key}").as_bytes()).unwrap(),
            condition: None,
            return_previous: false,
        };
        node.propose(encoded(&delete), deadline).await.unwrap();
    }
    let revision = node.status().revision;
    node.propose(encoded(&Command::Compact { revision }), deadline)
        .await
        .unwrap();
    cluster.until(0, "free again", |status| !status.disk_full).await;
    node.try_snapshot().await.unwrap();
    assert!(node.log_bytes() < 128 << 10, "{}", node.log_bytes());
    let text = noise(7, 4_000);
    cluster.put(0, "after", &text).await;
    cluster.crash(0).await;
    cluster.start(0).await.unwrap();
    assert_eq!(cluster.get(0, "after").await.as_deref(), Some(&*text));
    assert_eq!(cluster.get(0, "k0").await, None);
}
