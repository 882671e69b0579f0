//! Checks at startup that the newest snapshot and the log belong to one history, and completes a snapshot
//! installation that a crash interrupted.
//!
//! A snapshot from a leader replaces the log up to its end as soon as the file has its name. The log is changed
//! slightly later: entries from a former leader are deleted, and the log starts again after the snapshot. If the node
//! stops between these steps, openraft finds a log that contradicts the snapshot and refuses to start. This module
//! therefore completes the second step.

use std::path::Path;

use crate::error::StartError;
use crate::storage::log::LogStore;
use crate::storage_error::StorageError;
use crate::types::LogId;

/// What an operator must do about an unusable data directory.
const REPLACE: &str = "keep the directory, and replace this node: docs/operations/members.md, \"Replace a node whose disk is lost\"";

/// Makes the log match the snapshot, whose last entry is `snapshot`.
pub(super) async fn reconcile(
    log: &mut LogStore,
    snapshot: Option<LogId>,
    directory: &Path,
) -> Result<(), StartError> {
    let reader = log.reader();
    let (purged, last) = reader.ends();
    if purged.map(|purged| purged.index) > snapshot.map(|snapshot| snapshot.index) {
        return Err(missing_snapshot(purged, snapshot, directory));
    }
    let committed = log.committed().map(|committed| committed.index);
    let (last, covered) = (
        last.map(|last| last.index),
        snapshot.map(|snapshot| snapshot.index),
    );
    if committed > last.max(covered) {
        return Err(damaged(
            &directory.join(crate::storage::identity::LOG),
            format!(
                "entry {} was committed, and the log ends before it",
                committed.unwrap_or_default()
            ),
        ));
    }
    let Some(snapshot) = snapshot else { return Ok(()) };
    let contradicts = reader
        .log_id(snapshot.index)
        .is_some_and(|there| there != snapshot);
    if contradicts && committed >= Some(snapshot.index) {
        let what = format!(
            "the log and the newest snapshot have different entries at log index {}",
            snapshot.index
        );
        return Err(damaged(directory, what));
    }
    if contradicts {
        tracing::info!(
            upto = snapshot.index,
            "removed uncommitted entries of a former leader: a snapshot from the current leader replaces them"
        );
        log.truncate(purged).await?;
    }
    if contradicts || last < covered {
        log.purge_upto(snapshot).await?;
    }
    Ok(())
}

fn missing_snapshot(purged: Option<LogId>, snapshot: Option<LogId>, directory: &Path) -> StartError {
    let upto = purged.map_or(0, |purged| purged.index);
    let found = match snapshot {
        Some(snapshot) => format!("the newest one ends with entry {}", snapshot.index),
        None => "there is none".to_owned(),
    };
    let what = format!(
        "a snapshot up to entry {upto} or later is missing: {found}, and the log begins after entry {upto}"
    );
    damaged(&directory.join(crate::storage::identity::SNAPSHOTS), what)
}

fn damaged(file: &Path, what: String) -> StartError {
    StorageError::corrupt(file, 0, format!("{what}; {REPLACE}")).into()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::ports::Disk;
    use crate::storage::log::{Host, LogOptions, open};
    use crate::storage::sim_disk::SimDisk;
    use crate::types::{Entry, Payload, log_id};

    /// Returns a log with the entries 0 to 9, the first three of term 1 and the others of term 2. Entries up to
    /// `committed` are committed.
    async fn log(committed: u64) -> LogStore {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let mut options = LogOptions::new(7, 64 << 10);
        options.host = Host::Task;
        let (mut log, _) = open(Path::new("/data/log"), options, disk).unwrap();
        let id = |index| log_id(if index < 3 { 1 } else { 2 }, index);
        let entry = |index| Entry {
            log_id: id(index),
            payload: Payload::Blank,
        };
        log.append_entries((0..10).map(entry).collect(), Box::new(|done| done.unwrap()))
            .await
            .unwrap();
        log.set_committed(Some(id(committed))).await.unwrap();
        log
    }

    async fn ends_after(committed: u64, snapshot: LogId) -> (Option<LogId>, Option<LogId>) {
        let mut log = log(committed).await;
        reconcile(&mut log, Some(snapshot), Path::new("/data"))
            .await
            .unwrap();
        log.reader().ends()
    }

    #[tokio::test]
    async fn what_a_received_snapshot_replaces_goes() {
        let none: Option<LogId> = None;
        // Both belong to the same history, so the log does not change.
        assert_eq!(ends_after(8, log_id(2, 5)).await, (none, Some(log_id(2, 9))));
        // The entries from 4 on were never committed. The snapshots end among them and after them.
        for snapshot in [log_id(3, 7), log_id(3, 9), log_id(3, 12), log_id(1, 12)] {
            assert_eq!(
                ends_after(3, snapshot).await,
                (Some(snapshot), Some(snapshot)),
                "{snapshot}"
            );
        }
    }

    #[tokio::test]
    async fn what_is_missing_or_contradicts_itself_is_named_with_its_file_and_the_way_out() {
        let refused = |log: LogStore, snapshot: Option<LogId>| async move {
            let mut log = log;
            let refused = reconcile(&mut log, snapshot, Path::new("/data")).await;
            refused.unwrap_err().to_string()
        };
        let contradiction = refused(log(8).await, Some(log_id(3, 7))).await;
        assert!(
            contradiction.contains("different entries at log index 7"),
            "{contradiction}"
        );
        let mut purged = log(8).await;
        purged.purge_upto(log_id(2, 6)).await.unwrap();
        let missing = refused(purged, None).await;
        assert!(
            missing.contains("/data/snapshots")
                && missing.contains("entry 6")
                && missing.contains("replace this node")
        );
        let short = log(8).await;
        let mut short = short;
        short.set_committed(Some(log_id(2, 30))).await.unwrap();
        let missing = refused(short, Some(log_id(2, 5))).await;
        assert!(
            missing.contains("/data/log") && missing.contains("entry 30 was committed"),
            "{missing}"
        );
    }
}
