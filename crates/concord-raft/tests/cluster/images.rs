//! Changed data directories: an older copy, a damaged snapshot, and a snapshot that arrived just before a crash.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use concord_core::Store;
use concord_raft::offline::Survivor;
use concord_raft::sim_disk::SimDisk;
use concord_raft::{StartError, StopReason};
use tokio::time::Instant;

use crate::cluster::harness::{Cluster, PATIENCE, put};
use crate::cluster::network::pass;

/// Writes through a node.
async fn write(cluster: &Cluster, n: usize, keys: std::ops::Range<u64>) {
    for key in keys {
        cluster.put(n, &format!("k{key}"), "v").await;
    }
}

/// A copy of a member's data directory, taken while it is stopped.
async fn copy_of(cluster: &mut Cluster, n: usize) -> SimDisk {
    cluster.stop(n).await;
    let copy = cluster.nodes[n].disk.fork(n as u64);
    cluster.start(n).await.unwrap();
    cluster.converge().await;
    copy
}

/// The offset of the first frame in a log segment.
const FIRST_FRAME: usize = 512;

fn snapshot_of(disk: &SimDisk) -> PathBuf {
    let mut paths = disk.paths().into_iter();
    let is_snapshot = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "snap");
    paths.find(is_snapshot).expect("a snapshot was taken")
}

/// I5: applied entries are never replaced, even if all other members have lost them. Here a follower restarts with an older
/// copy of its directory while the only other member with these entries is stopped.
#[tokio::test(start_paused = true)]
async fn a_member_stops_that_has_applied_what_the_leader_lacks() {
    let mut cluster = Cluster::of_three().await;
    let complete = cluster.leader().await;
    let (old, absent) = ((complete + 1) % 3, (complete + 2) % 3);
    cluster.stop(old).await;
    let copy = cluster.nodes[old].disk.fork(1);
    cluster.start(old).await.unwrap();
    cluster.converge().await;
    cluster.stop(absent).await;
    for n in 0..30 {
        cluster.put(complete, &format!("k{n}"), "v").await;
    }
    cluster.stop(old).await;
    cluster.stop(complete).await;
    cluster.nodes[old].disk = copy;
    cluster.start(old).await.unwrap();
    cluster.start(absent).await.unwrap();
    let leader = cluster.leader().await;
    cluster.put(leader, "later", "v").await;

    let last = |cluster: &Cluster| {
        let disk = Arc::new(cluster.nodes[complete].disk.clone());
        let log = concord_raft::offline::examine(Path::new("/data"), disk)
            .log
            .unwrap();
        (log.entries, log.committed, log.last)
    };
    let before = last(&cluster);
    cluster.start(complete).await.unwrap();
    cluster
        .until(complete, "stopped", |status| status.stopped.is_some())
        .await;
    let stopped = cluster.node(complete).status().stopped;
    assert!(
        matches!(&stopped, Some(StopReason::Diverged { reason }) if reason.contains("/data/log has entry")),
        "{stopped:?}"
    );
    cluster.stop(complete).await;
    assert_eq!(last(&cluster), before, "nothing was changed");
    // The others continue.
    cluster.put(leader, "later", "w").await;
    cluster.converge().await;
}

/// I5: the same holds if the leader has purged its log, and sends a snapshot.
#[tokio::test(start_paused = true)]
async fn a_snapshot_of_another_history_replaces_nothing() {
    let mut cluster = Cluster::new(3);
    for node in &mut cluster.nodes {
        node.config.snapshot.log_entries_kept = 0;
        node.config.snapshot.log_bytes_kept = 1;
    }
    cluster.form_all().await;
    let complete = cluster.leader().await;
    let (old, absent) = ((complete + 1) % 3, (complete + 2) % 3);
    let copy = copy_of(&mut cluster, old).await;
    cluster.stop(absent).await;
    write(&cluster, complete, 0..30).await;
    let applied = cluster.node(complete).status().applied_index;
    cluster.stop(old).await;
    cluster.stop(complete).await;
    cluster.nodes[old].disk = copy;
    cluster.start(old).await.unwrap();
    cluster.start(absent).await.unwrap();
    let leader = cluster.leader().await;
    write(&cluster, leader, 100..150).await;
    cluster.node(leader).snapshot_now().await.unwrap();
    cluster
        .until(leader, "purged", |status| status.purged_index > applied)
        .await;
    cluster.start(complete).await.unwrap();
    cluster
        .until(complete, "stopped", |status| status.stopped.is_some())
        .await;
    let stopped = cluster.node(complete).status().stopped;
    assert!(
        matches!(&stopped, Some(StopReason::Diverged { reason }) if reason.contains("lost committed entries")),
        "{stopped:?}"
    );
}

/// I13: a member that restarts with an older copy of its directory stops, and does not start again. The others continue.
#[tokio::test(start_paused = true)]
async fn an_older_copy_is_recognised_and_never_used_again() {
    let mut cluster = Cluster::of_three().await;
    let leader = cluster.leader().await;
    let (old, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let copy = copy_of(&mut cluster, old).await;
    let leader = cluster.leader().await;
    write(&cluster, leader, 0..20).await;
    cluster.converge().await;
    // The leader stays the same, so it knows how far the log of the member was.
    cluster.crash(old).await;
    cluster.nodes[old].disk = copy;
    cluster.start(old).await.unwrap();
    cluster
        .until(old, "stopped", |status| status.stopped.is_some())
        .await;
    let status = cluster.node(old).status();
    assert!(
        matches!(&status.stopped, Some(StopReason::Diverged { reason }) if reason.contains("older copy")),
        "{status:#?}"
    );
    assert!(!status.is_ready());
    cluster.stop(old).await;
    write(&cluster, other, 20..25).await;
    cluster.converge().await;

    cluster.stop(other).await;
    cluster.stop(leader).await;
    let refused = cluster.start(old).await;
    assert!(
        matches!(&refused, Err(StartError::Directory { reason }) if reason.contains("older copy")),
        "{refused:?}"
    );
    let disk = Arc::new(cluster.nodes[old].disk.clone());
    let found = concord_raft::offline::examine(Path::new("/data"), disk);
    assert!(
        found.findings[0].what.contains("older copy"),
        "{:?}",
        found.findings
    );
}

/// A node crashed after it had received a snapshot, but before it deleted the log entries that the snapshot replaces.
#[tokio::test(start_paused = true)]
async fn a_received_snapshot_is_enough_to_start_from() {
    let mut cluster = Cluster::of_three().await;
    let cut_off = cluster.leader().await;
    write(&cluster, cut_off, 0..5).await;
    let addresses = cluster.addresses();
    cluster.network.isolate(&addresses[cut_off], &addresses);
    // These entries are only in its own log.
    let node = cluster.node(cut_off).clone();
    let last = node.status().last_index.get();
    // So many requests justify a second entry in flight.
    for n in 0..40 {
        let (node, request) = (node.clone(), put(&format!("lost{n}"), "v"));
        let deadline = Instant::now() + PATIENCE;
        tokio::spawn(async move { node.propose(request, deadline).await });
        pass(Duration::from_millis(5)).await;
    }
    let lost = node.status().last_index.get();
    assert!(lost > last + 1, "{lost}");
    let leader = cluster.leader_other_than(cut_off).await;
    // The first entry of the new term has the log index of the first lost one.
    cluster.node(leader).snapshot_now().await.unwrap();
    cluster.crash(cut_off).await;
    let snapshot = snapshot_of(&cluster.nodes[leader].disk);
    let bytes = cluster.nodes[leader].disk.contents(&snapshot).unwrap();
    cluster.nodes[cut_off].disk.set_contents(&snapshot, &bytes);
    // A recovery from this directory does not apply the replaced entries either.
    let (root, disk) = (Path::new("/data"), Arc::new(cluster.nodes[cut_off].disk.fork(1)));
    let facts = Survivor::<Store>::open(root, disk.clone())
        .unwrap()
        .facts()
        .clone();
    assert!(
        Some(facts.last) == facts.snapshot && facts.last.get() < lost,
        "{facts:?}"
    );
    assert_eq!(
        Survivor::<Store>::open_up_to_damage(root, disk)
            .unwrap()
            .0
            .facts(),
        &facts
    );
    cluster.network.heal();
    cluster.start(cut_off).await.unwrap();
    cluster.converge().await;
}

/// If a follower rejects a damaged snapshot, the leader takes a new one, even if none is due.
#[tokio::test(start_paused = true)]
async fn a_damaged_snapshot_is_replaced_for_a_follower() {
    let mut cluster = Cluster::new(3);
    for node in &mut cluster.nodes {
        node.config.snapshot.after_entries = 40;
        node.config.snapshot.log_entries_kept = 5;
    }
    cluster.form_all().await;
    let leader = cluster.leader().await;
    let behind = (leader + 1) % 3;
    cluster.crash(behind).await;
    write(&cluster, leader, 0..100).await;
    cluster.node(leader).snapshot_now().await.unwrap();
    let taken = cluster.node(leader).status().snapshot_index.get();
    cluster
        .until(leader, "purged", |status| status.purged_index.get() + 10 > taken)
        .await;
    let disk = &cluster.nodes[leader].disk;
    let snapshot = snapshot_of(disk);
    let mut bytes = disk.contents(&snapshot).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    disk.set_contents(&snapshot, &bytes);
    cluster.start(behind).await.unwrap();
    cluster.converge().await;
}

/// A running node finds damage in its files before it needs them, and replaces them without the other members.
#[tokio::test(start_paused = true)]
async fn a_running_node_replaces_its_damaged_files() {
    let mut cluster = Cluster::new(3);
    for node in &mut cluster.nodes {
        node.config.snapshot.log_bytes_kept = 1 << 30;
    }
    cluster.form_all().await;
    let leader = cluster.leader().await;
    let large = "x".repeat(10_000);
    for number in 0..20 {
        cluster.put(leader, &format!("k{number}"), &large).await;
    }
    cluster.node(leader).snapshot_now().await.unwrap();
    assert!(cluster.node(leader).check_files().await);
    let disk = cluster.nodes[leader].disk.clone();
    let mut segments = disk.paths();
    segments.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
    segments.sort();
    let middle = |path: &PathBuf| disk.contents(path).unwrap().len() as u64 / 2;
    // Entries are still written to the newest segment that has any.
    let has_entries = |path: &&PathBuf| {
        disk.contents(path).unwrap()[FIRST_FRAME..]
            .iter()
            .any(|byte| *byte != 0)
    };
    let current = segments.iter().rfind(has_entries).unwrap();
    assert_ne!(current, &segments[0]);
    let snapshot = snapshot_of(&disk);
    let damages = [
        (&snapshot, middle(&snapshot)),
        (&segments[0], middle(&segments[0])),
        (current, FIRST_FRAME as u64 + 1),
    ];
    for (path, offset) in damages {
        assert!(disk.flip(path, offset, 1), "{}", path.display());
        assert!(!cluster.node(leader).check_files().await, "{}", path.display());
        let deadline = tokio::time::Instant::now() + PATIENCE;
        while !cluster.node(leader).check_files().await {
            assert!(
                tokio::time::Instant::now() < deadline,
                "{} is not replaced",
                path.display()
            );
            pass(Duration::from_millis(20)).await;
        }
    }
    assert!(cluster.node(leader).stats().damaged_files.get() >= 3);
    cluster.crash(leader).await;
    cluster.start(leader).await.unwrap();
    cluster.converge().await;
}

/// No snapshot covers an entry that is not committed yet. The check must ask for another one when it is.
#[tokio::test(start_paused = true)]
async fn a_running_node_replaces_a_damaged_entry_that_was_not_committed() {
    let cluster = Cluster::of_three().await;
    let cut_off = cluster.leader().await;
    write(&cluster, cut_off, 0..5).await;
    let addresses = cluster.addresses();
    cluster.network.isolate(&addresses[cut_off], &addresses);
    let node = cluster.node(cut_off).clone();
    let (writer, deadline) = (node.clone(), Instant::now() + PATIENCE);
    tokio::spawn(async move { writer.propose(put("late", "v"), deadline).await });
    pass(Duration::from_millis(5)).await;
    let disk = &cluster.nodes[cut_off].disk;
    let mut segments = disk.paths();
    segments.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
    assert!(disk.flip(segments.iter().min().unwrap(), FIRST_FRAME as u64 + 1, 1));
    let checked = node.clone();
    let checking = tokio::spawn(async move { checked.check_files().await });
    pass(Duration::from_secs(5)).await;
    assert!(!checking.is_finished(), "the entry is still needed");
    cluster.network.heal();
    let ended = tokio::time::timeout(PATIENCE, checking).await;
    assert!(!ended.expect("the check ends").unwrap());
    cluster.converge().await;
    assert!(node.check_files().await);
}
