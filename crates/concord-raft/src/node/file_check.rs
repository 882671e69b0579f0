//! Reads the files of a running node once a day, and replaces damaged ones.
//!
//! The node has the whole state in memory, so it needs no other member for that. A new snapshot replaces a damaged one. It
//! also covers the entries in a damaged part of the log, which is then deleted. Other damage stops the node, and its next start
//! repairs it ([`crate::lifecycle::repair`]).

use std::sync::Arc;
use std::time::Duration;

use concord_core::machine::Machine;

use super::{Inner, Node};
use crate::blocking::Blocking;
use crate::error::StopReason;
use crate::storage_error::StorageError;

const EVERY: Duration = Duration::from_secs(24 * 60 * 60);

/// Runs until the node stops.
pub(super) async fn run<M: Machine>(inner: Arc<Inner<M>>) {
    loop {
        tokio::select! {
            biased;
            _ = inner.engine.stop.stopped() => return,
            () = tokio::time::sleep(EVERY) => {}
        }
        inner.check_files().await;
    }
}

impl<M: Machine> Node<M> {
    /// Reads the newest snapshot and the log, and begins to replace damaged files. A running node does this once a day.
    /// Returns whether all files are intact.
    pub async fn check_files(&self) -> bool {
        self.inner.check_files().await
    }

    /// Returns whether the node has stopped because its data directory is damaged or outdated: see [`crate::lifecycle::repair`].
    pub fn needs_repair(&self) -> bool {
        let engine = &self.inner.engine;
        engine.history.is_outdated() || matches!(engine.stop.reason(), Some(StopReason::Corrupt { .. }))
    }

    /// Returns whether this node has taken, or is about to take, the place of its lost data directory. It needs
    /// [`Node::form`] to do so, in any mode.
    pub fn has_returned(&self) -> bool {
        self.inner.engine.has_returned()
    }
}

impl<M: Machine> Inner<M> {
    async fn check_files(&self) -> bool {
        if self.log.loss().is_some() {
            return false;
        }
        let are_small_files_intact = self.check_small_files().await;
        let is_snapshot_intact = self.check_snapshot().await;
        self.check_log().await && is_snapshot_intact && are_small_files_intact
    }

    /// Empties the system's cache of all files, so that the check reads the disk. Then checks the files that the next start
    /// needs beside the log and the snapshot.
    async fn check_small_files(&self) -> bool {
        let Some(directory) = self.formation.directory() else {
            return true;
        };
        let removed_ids = Arc::clone(&self.engine.removed_ids);
        let check = move || {
            directory.drop_cached();
            [directory.rewrite_identity(), removed_ids.rewrite()]
        };
        let mut is_intact = true;
        for checked in Blocking::new(self.config.host).run(check).await {
            is_intact &= matches!(checked, Ok(None));
            match checked {
                Ok(None) => {}
                Ok(Some(error)) => {
                    tracing::error!(%error, "a file was damaged: this node has written it again");
                    self.engine.stats.damaged_files.add(1);
                }
                Err(error) => tracing::warn!(error = %error.with_cause(), "cannot check or replace a file"),
            }
        }
        is_intact
    }

    async fn check_snapshot(&self) -> bool {
        let store = self.server.inbox.store().clone();
        let read = move || store.newest()?.map_or(Ok(()), |snapshot| snapshot.verify());
        match Blocking::new(self.config.host).run_standing_back(read).await {
            Ok(()) => true,
            Err(error @ StorageError::Corrupt { .. }) => {
                tracing::error!(%error, "a snapshot is damaged: this node takes a new one");
                self.engine.stats.damaged_files.add(1);
                self.engine.backlog.demand();
                false
            }
            // For example, a newer snapshot has replaced the file meanwhile.
            Err(error) => {
                tracing::warn!(error = %error.with_cause(), "cannot check the snapshot");
                true
            }
        }
    }

    async fn check_log(&self) -> bool {
        let (blocking, log) = (Blocking::new(self.config.host), self.log.clone());
        let Err(damage) = blocking.run_standing_back(move || log.verify()).await else {
            return true;
        };
        let error = &damage.error;
        tracing::error!(%error, "the log is damaged: this node replaces the damaged part by a snapshot");
        self.engine.stats.damaged_files.add(1);
        // A snapshot that covers the last entry of the segment makes the segment unnecessary.
        if let Some(last) = self.log.end_segment(damage.segment).await {
            // Without a majority this can take any time. The next check tries again.
            drop(tokio::time::timeout(EVERY, self.purge(last)).await);
        }
        false
    }

    /// Takes a snapshot that covers this entry, and purges the log up to it.
    pub(super) async fn purge(&self, upto: u64) {
        // The damaged part may have entries that are not committed yet. No snapshot covers them.
        let applied = self.engine.until(|metrics| {
            metrics.last_applied.map(|id| id.index) >= Some(upto) || metrics.running_state.is_err()
        });
        if !applied.await || !self.cover(upto).await {
            return;
        }
        let raft = self.engine.raft.clone();
        let purging = async move { raft.trigger().purge_log(upto).await };
        if let Err(error) = self.engine.tasks.scope(purging).await {
            tracing::debug!(%error, "consensus has stopped");
        }
    }
}
