//! Detects files that were deleted, moved or replaced while the node runs.
//!
//! An open file accepts writes after its name is gone, but the next start does not find them. So a node without its log
//! acknowledges nothing (I12). It keeps running, because its memory may have the only copy of the state, and it continues
//! if the same files return. The log's writer checks its own segment before each acknowledgement, and this module checks all
//! files regularly. A lost identity or snapshot is written again. `file_check` reads the content of the files.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use concord_core::machine::Machine;

use super::{Inner, Node};
use crate::blocking::Blocking;
use crate::storage::identity::DataDirectory;
use crate::storage::log::LogHandle;
use crate::storage::snapshot_store::SnapshotStore;
use crate::storage_error::StorageError;

/// The time between two checks of the log.
const INTERVAL: Duration = Duration::from_secs(2);
/// Every this many checks include the identity and the snapshot.
const FULL_CHECK_EVERY: u32 = 15;

/// The state of these checks. Its lock allows one at a time.
#[derive(Debug, Default)]
pub(super) struct LostFiles {
    /// Whether a snapshot was requested in the place of a lost one.
    awaits_snapshot: bool,
}

/// Runs until the node stops.
pub(super) async fn run<M: Machine>(inner: Arc<Inner<M>>) {
    for turn in (0..FULL_CHECK_EVERY).rev().cycle() {
        tokio::select! {
            biased;
            _ = inner.engine.stop.stopped() => return,
            () = tokio::time::sleep(INTERVAL) => {}
        }
        if let Err(error) = inner.find_files(turn == 0).await {
            tracing::debug!(error, "the files of this node are incomplete");
        }
    }
}

impl<M: Machine> Node<M> {
    /// Checks that the files for the next start are in the data directory, and begins to replace a lost identity or
    /// snapshot. A running node does this regularly.
    ///
    /// # Errors
    ///
    /// Returns what is missing, or why the check has failed.
    pub async fn find_files(&self) -> Result<(), String> {
        self.inner.find_files(true).await
    }

    /// Returns whether a file of the log has left the data directory. The node then acknowledges no write.
    pub fn has_lost_log(&self) -> bool {
        self.inner.log.loss().is_some()
    }

    /// Does the same after a new look at the files. Such a node must not stop by itself. Blocks.
    #[doc(hidden)]
    pub fn look_for_lost_log(&self) -> bool {
        // After an error, the last result counts.
        drop(self.inner.log.find_segments());
        self.has_lost_log()
    }
}

impl<M: Machine> Inner<M> {
    /// Returns why this node accepts no write, if it has lost its log.
    #[inline]
    pub(super) fn lost_log(&self) -> Option<String> {
        Some(format!(
            "this node accepts no writes, because {} was deleted, moved or replaced: run `concord health` before you \
             stop it",
            self.log.loss()?.display()
        ))
    }

    async fn find_files(&self, is_full: bool) -> Result<(), String> {
        let mut state = self.lost_files.lock().await;
        let directory = self.formation.directory();
        let directory = directory.filter(|_| self.engine.stop.reason().is_none());
        let directory = directory.ok_or("the node has stopped")?;
        if self.log.has_left_working_directory() {
            return Err(
                "the data directory is a relative path, and the working directory has changed".to_owned(),
            );
        }
        let (log, store) = (self.log.clone(), self.server.inbox.store().clone());
        let snapshot = self.engine.metrics().snapshot.map(|id| id.index);
        let find = move || match has_log(&log)? && is_full {
            true => has_snapshot(&directory, &store, snapshot).map(Some),
            false => Ok(None),
        };
        let found = Blocking::new(self.config.host).run(find).await;
        if let Some(lost) = self.log.loss() {
            return Err(format!("{} was deleted, moved or replaced", lost.display()));
        }
        let Some(has_snapshot) = found.map_err(|error: StorageError| error.with_cause())? else {
            return Ok(());
        };
        if !std::mem::replace(&mut state.awaits_snapshot, !has_snapshot) && !has_snapshot {
            tracing::error!("the newest snapshot is missing: this node takes a new one");
            self.engine.stats.damaged_files.add(1);
            self.engine.backlog.demand();
        }
        has_snapshot
            .then_some(())
            .ok_or_else(|| "the newest snapshot is missing, and the node takes a new one".to_owned())
    }
}

/// Looks for the files of the log. Blocks.
fn has_log(log: &LogHandle) -> Result<bool, StorageError> {
    log.find_segments()?;
    Ok(log.loss().is_none())
}

/// Writes a lost identity again. Returns whether a snapshot covers the entry `needed`. Blocks.
fn has_snapshot(
    directory: &DataDirectory,
    store: &SnapshotStore,
    needed: Option<u64>,
) -> Result<bool, StorageError> {
    if let Some(error) = directory.rewrite_identity()? {
        tracing::error!(%error, "a file was damaged: this node has written it again");
    }
    let (folder, disk) = (directory.snapshots(), directory.disk());
    let newest = match store.newest() {
        Err(StorageError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            let created = disk.create_dir_all(&folder);
            let created = created.and_then(|()| disk.sync_dir(directory.root()));
            created.map_err(|error| StorageError::io("create directory", &folder, 0, error))?;
            store.newest()?
        }
        newest => newest?,
    };
    Ok(newest
        .and_then(|file| file.header().last_log_id)
        .map(|id| id.index)
        >= needed)
}
