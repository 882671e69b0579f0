//! With the default settings, the files of a node follow the size of its state.

use std::time::Duration;

use concord_core::command::Command;
use concord_core::key::Key;
use concord_raft::config::StatedSizes;
use concord_raft::{LogConfig, SnapshotConfig, StartMode};
use tokio::time::Instant;

use crate::cluster::full_disk::{encoded, noise};
use crate::cluster::harness::{Cluster, PATIENCE};
use crate::cluster::network::pass;

const MIB: u64 = 1 << 20;
const VALUE_BYTES: usize = 128 << 10;
const MINUTE: Duration = Duration::from_secs(60);

fn with_defaults(count: usize) -> Cluster {
    let mut cluster = Cluster::new(count);
    for node in &mut cluster.nodes {
        node.config.log = LogConfig::default();
    }
    cluster
}

fn all_stated() -> StatedSizes {
    let mut stated = StatedSizes::of(LogConfig::default(), SnapshotConfig::default());
    (stated.segment_bytes, stated.after_bytes, stated.log_kept) = (true, true, true);
    stated
}

fn directory_bytes(cluster: &Cluster, n: usize) -> u64 {
    let disk = &cluster.nodes[n].disk;
    let files = disk.paths().into_iter().filter_map(|path| disk.contents(&path));
    files.map(|file| file.len() as u64).sum()
}

async fn propose(cluster: &Cluster, n: usize, command: &Command) {
    let request = encoded(command);
    cluster
        .node(n)
        .propose(request, Instant::now() + PATIENCE)
        .await
        .unwrap();
}

async fn compact(cluster: &Cluster, n: usize) {
    let revision = cluster.node(n).status().revision;
    propose(cluster, n, &Command::Compact { revision }).await;
}

/// Writes this many MiB to one key, and keeps no history.
async fn overwrite(cluster: &Cluster, n: usize, mib: u64) -> String {
    let value = noise(mib, VALUE_BYTES);
    for _ in 0..mib {
        for _ in 0..8 {
            cluster.put(n, "k", &value).await;
        }
        compact(cluster, n).await;
    }
    value
}

async fn restart_after_crash(cluster: &mut Cluster) {
    cluster.crash(0).await;
    cluster.start(0).await.unwrap();
    cluster.converge().await;
}

#[tokio::test(start_paused = true)]
async fn a_small_store_that_is_overwritten_stays_small() {
    let mut cluster = with_defaults(1);
    cluster.form_all().await;
    for _ in 0..10 {
        overwrite(&cluster, 0, 2).await;
        assert!(directory_bytes(&cluster, 0) < 14 * MIB);
    }
    let status = cluster.node(0).status();
    assert!(status.snapshot_index.get() > 0 && status.purged_index == status.snapshot_index);
    let value = overwrite(&cluster, 0, 1).await;
    restart_after_crash(&mut cluster).await;
    assert_eq!(cluster.get(0, "k").await, Some(value));
}

#[tokio::test(start_paused = true)]
async fn an_emptied_store_gives_its_disk_back_and_then_writes_nothing() {
    let mut cluster = with_defaults(1);
    cluster.form_all().await;
    let keys = Vec::from_iter((0..200).map(|key| format!("k{key}")));
    for (seed, key) in (0..).zip(&keys) {
        cluster.put(0, key, &noise(seed, VALUE_BYTES)).await;
    }
    assert!(directory_bytes(&cluster, 0) > 20 * MIB);
    for key in &keys[1..] {
        let delete = Command::Delete {
            key: Key::copy_of(key.as_bytes()).unwrap(),
            condition: None,
            return_previous: false,
        };
        propose(&cluster, 0, &delete).await;
    }
    compact(&cluster, 0).await;
    pass(MINUTE).await;
    assert!(directory_bytes(&cluster, 0) < 16 * MIB);
    // The first minutes still have the time marks of the history.
    pass(MINUTE * 2).await;
    let changes = cluster.nodes[0].disk.counts().changes;
    pass(MINUTE * 5).await;
    assert_eq!(cluster.nodes[0].disk.counts().changes, changes);
    restart_after_crash(&mut cluster).await;
    assert_eq!(cluster.get(0, "k0").await, Some(noise(0, VALUE_BYTES)));
    assert_eq!(cluster.get(0, "k1").await, None);
}

/// Stated sizes give the directory that earlier releases have written.
#[tokio::test(start_paused = true)]
async fn stated_sizes_stay_and_a_directory_shrinks_by_itself_without_them() {
    let mut cluster = with_defaults(1);
    cluster.nodes[0].rules.stated_sizes = Some(all_stated());
    cluster.form_all().await;
    let value = overwrite(&cluster, 0, 2).await;
    pass(MINUTE).await;
    assert!(directory_bytes(&cluster, 0) > 36 * MIB);
    assert_eq!(cluster.node(0).status().snapshot_index.get(), 0);
    cluster.nodes[0].rules.stated_sizes = None;
    restart_after_crash(&mut cluster).await;
    pass(MINUTE).await;
    assert!(directory_bytes(&cluster, 0) < 8 * MIB);
    restart_after_crash(&mut cluster).await;
    assert_eq!(cluster.get(0, "k").await, Some(value));
}

#[tokio::test(start_paused = true)]
async fn a_start_reads_each_byte_once() {
    let mut cluster = with_defaults(1);
    cluster.form_all().await;
    cluster.put(0, "first", &noise(0, 900_000)).await;
    cluster.node(0).snapshot_now().await.unwrap();
    // Each start begins a term. The entries do not fit into the memory of the log, and cross the borders of its reads.
    for round in 0..4 {
        for key in 0..8 {
            cluster
                .put(0, &format!("k{round}{key}"), &noise(key, 600_000))
                .await;
        }
        restart_after_crash(&mut cluster).await;
    }
    cluster.stop(0).await;
    let (before, files_bytes) = (cluster.nodes[0].disk.read_bytes(), directory_bytes(&cluster, 0));
    cluster.start(0).await.unwrap();
    cluster.converge().await;
    let read = cluster.nodes[0].disk.read_bytes() - before;
    assert!(read > 19_000_000 && read < files_bytes, "{read} of {files_bytes}");
    assert_eq!(cluster.get(0, "k37").await, Some(noise(7, 600_000)));
}

#[tokio::test(start_paused = true)]
async fn a_member_joins_a_node_that_has_kept_no_log() {
    let mut cluster = with_defaults(1);
    cluster.form_all().await;
    let value = overwrite(&cluster, 0, 1).await;
    cluster.node(0).snapshot_now().await.unwrap();
    cluster
        .until(0, "purged", |status| status.purged_index == status.applied_index)
        .await;
    let new = cluster.add_node();
    cluster.start(new).await.unwrap();
    let mode = StartMode::Join(cluster.nodes[0].address.clone());
    cluster.node(new).form(mode).await.unwrap();
    cluster.converge().await;
    assert_eq!(cluster.get(new, "k").await, Some(value));
}

#[tokio::test(start_paused = true)]
async fn a_leader_keeps_no_more_for_an_absent_follower_than_its_snapshot_has() {
    let mut cluster = with_defaults(3);
    cluster.form_all().await;
    let leader = cluster.leader().await;
    let absent = (leader + 1) % 3;
    cluster.stop(absent).await;
    let value = overwrite(&cluster, leader, 5).await;
    cluster.node(leader).snapshot_now().await.unwrap();
    pass(Duration::from_secs(3)).await;
    assert!(
        cluster.node(leader).log_bytes() > 5 * MIB,
        "it may only be restarting"
    );
    pass(MINUTE).await;
    assert!(cluster.node(leader).log_bytes() <= MIB);
    cluster.start(absent).await.unwrap();
    cluster.converge().await;
    assert_eq!(cluster.node(absent).stats().snapshots_installed.get(), 1);
    assert_eq!(cluster.get(absent, "k").await, Some(value));
}
