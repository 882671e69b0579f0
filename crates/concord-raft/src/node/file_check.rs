//! Reads the files of a running node once a day, and replaces damaged ones.
//!
//! The node has the whole state in memory, so it needs no other member for that. A new snapshot replaces a damaged one. It
//! also covers the entries in a damaged part of the log, which is then deleted.

use std::sync::Arc;
use std::time::Duration;

use concord_core::machine::Machine;

use super::{Inner, Node};
use crate::blocking::Blocking;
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
}

impl<M: Machine> Inner<M> {
    async fn check_files(&self) -> bool {
        let blocking = Blocking::new(self.config.host);
        let store = self.server.inbox.store().clone();
        let read = move || match store.newest()? {
            Some(snapshot) => snapshot.verify(),
            None => Ok(()),
        };
        let snapshot = blocking.run_standing_back(read).await;
        // Any other error can mean that a newer snapshot has replaced the file meanwhile.
        let is_snapshot_intact = !matches!(snapshot, Err(StorageError::Corrupt { .. }));
        if let (false, Err(error)) = (is_snapshot_intact, snapshot) {
            tracing::error!(%error, "a snapshot is damaged: this node takes a new one");
            self.engine.stats.damaged_files.add(1);
            self.engine.backlog.demand();
        }
        let log = self.log.clone();
        let Err(damage) = blocking.run_standing_back(move || log.verify()).await else {
            return is_snapshot_intact;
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
    async fn purge(&self, upto: u64) {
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
