//! Writes a snapshot of one view while the state machine continues.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use concord_core::error::Error;
use concord_core::machine::Machine;
use openraft::RaftSnapshotBuilder;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Built, Files, RETRY, with_meta};
use crate::consensus::adapter::backlog::Backlog;
use crate::limits;
use crate::storage::old_views::{OldChunks, OldViews};
use crate::storage::snapshot_store::{SnapshotFile, SnapshotHeader, SnapshotStore};
use crate::storage_error::StorageError;
use crate::types::{LogId, SnapshotMeta, TypeConfig};

/// The shortest pause before a snapshot is retried for lack of space, as a multiple of the time that the failed
/// attempt took.
const RETRY_PART: u32 = 5;

/// The content of a snapshot.
#[derive(Clone)]
pub(super) struct Cut<V> {
    pub(super) view: V,
    pub(super) meta: SnapshotMeta,
    /// The number of backlog bytes that the snapshot covers.
    pub(super) covers: u64,
}

/// The newest state, as a builder has it. `None` while a snapshot from the leader replaces it.
type Newest<V> = Mutex<Option<Cut<V>>>;

/// The builders that exist. Each gets the newest state, in case it must start again.
pub(super) struct Builders<V> {
    all: Vec<Weak<Newest<V>>>,
    /// Has a receiver for each attempt that has not ended.
    attempts: watch::Sender<()>,
}

impl<V: Clone> Builders<V> {
    pub(super) fn new() -> Self {
        Self {
            all: Vec::new(),
            attempts: watch::Sender::new(()),
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Passes the newest state to the builders, and forgets those that have ended.
    pub(super) fn update(&mut self, cut: Option<&Cut<V>>) {
        self.all.retain(|newest| {
            let newest = newest.upgrade();
            newest.map(|newest| *newest.lock() = cut.cloned()).is_some()
        });
    }

    /// Waits until no builder keeps the state in memory. No further attempt begins before the next update.
    pub(super) async fn release(&mut self) {
        self.update(None);
        self.ended().await;
    }

    /// Waits until no snapshot is being written.
    pub(super) async fn ended(&self) {
        self.attempts.closed().await;
    }
}

/// Writes a snapshot. It does not keep the view that it writes, so the state machine can release the written part.
pub(crate) struct SnapshotBuilder<M: Machine> {
    /// The state for the first attempt.
    first: Option<(Cut<M::View>, watch::Receiver<()>)>,
    /// The state for a later attempt. The data that did not fit may have been deleted meanwhile, which is how space
    /// becomes available.
    newest: Arc<Newest<M::View>>,
    attempts: watch::Sender<()>,
    old_views: Arc<OldViews<M::View>>,
    backlog: Arc<Backlog>,
    files: Files,
}

impl<M: Machine> RaftSnapshotBuilder<TypeConfig<M>> for SnapshotBuilder<M> {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<Built, io::Error> {
        loop {
            let began = Instant::now();
            let (Cut { view, meta, covers }, attempt) = self.next_attempt().await?;
            let header = SnapshotHeader {
                cluster_id: self.files.cluster_id(),
                last_log_id: meta.last_log_id,
                membership: meta.last_membership,
            };
            let store = self.files.store.clone();
            let chunks = self.files.chunks::<M>(&self.old_views, "the snapshot", &view);
            let memory_bytes = M::size_of(&view);
            drop(view);
            let work = move || build(&store, header, chunks);
            let changing = self.files.store.lock_files().await;
            let built = self.files.blocking.run_standing_back(work).await;
            drop(attempt);
            let reason = match built {
                Ok(Ok(file)) => {
                    self.note(&file, meta.last_log_id, (covers, memory_bytes), began.elapsed());
                    return Ok(with_meta(file));
                }
                Ok(Err(outgrown)) => outgrown.message().to_owned(),
                // openraft treats any failure here as fatal. A full disk is not fatal: reads continue, and space may
                // become available. Nor is a lost directory: the memory may have the only copy of the state.
                Err(error)
                    if (error.passes() || error.is_missing()) && self.files.stop.reason().is_none() =>
                {
                    self.files.store.note_failure(&error);
                    error.with_cause()
                }
                Err(error) => return Err(self.files.failed(error)),
            };
            drop(changing);
            self.wait(reason, began.elapsed()).await;
        }
    }
}

impl<M: Machine> SnapshotBuilder<M> {
    pub(super) fn new(
        cut: Cut<M::View>,
        builders: &mut Builders<M::View>,
        old_views: Arc<OldViews<M::View>>,
        backlog: Arc<Backlog>,
        files: Files,
    ) -> Self {
        let newest = Arc::new(Mutex::new(Some(cut.clone())));
        builders.all.retain(|other| other.strong_count() > 0);
        builders.all.push(Arc::downgrade(&newest));
        Self {
            first: Some((cut, builders.attempts.subscribe())),
            newest,
            attempts: builders.attempts.clone(),
            old_views,
            backlog,
            files,
        }
    }

    /// Returns the state for an attempt, and the receiver that shows the attempt to [`Builders::release`].
    async fn next_attempt(&mut self) -> Result<(Cut<M::View>, watch::Receiver<()>), io::Error> {
        if let Some(first) = self.first.take() {
            return Ok(first);
        }
        loop {
            let attempt = self.attempts.subscribe();
            if let Some(cut) = self.newest.lock().clone() {
                return Ok((cut, attempt));
            }
            drop(attempt);
            if let Ok(reason) = tokio::time::timeout(RETRY, self.files.stop.stopped()).await {
                return Err(io::Error::other(reason.to_string()));
            }
        }
    }

    fn note(
        &self,
        file: &SnapshotFile,
        last: Option<LogId>,
        (covers, memory_bytes): (u64, Option<u64>),
        took: Duration,
    ) {
        self.files.stats.snapshot_micros.record_time(took);
        self.files.report_snapshot(last, file.file_bytes(), Some(took));
        self.backlog.note_took(took);
        let index = last.map_or(0, |last| last.index);
        self.backlog
            .covered(covers, index, file.file_bytes(), memory_bytes);
    }

    /// Waits before the next attempt.
    async fn wait(&mut self, reason: String, took: Duration) {
        tracing::warn!(error = reason, "cannot write a snapshot: retrying");
        self.backlog.note_obstacle(reason);
        tokio::select! {
            biased;
            _ = self.files.stop.stopped() => {}
            () = self.backlog.hurried() => {}
            () = tokio::time::sleep(RETRY.max(took * RETRY_PART)) => {}
        }
    }
}

/// The inner error says that the view was taken away.
fn build(
    store: &SnapshotStore,
    header: SnapshotHeader,
    chunks: OldChunks,
) -> Result<Result<SnapshotFile, Error>, StorageError> {
    let mut writer = store.create(header)?;
    for chunk in chunks {
        match chunk {
            Ok(chunk) => writer.write(&chunk)?,
            Err(outgrown) => return Ok(Err(outgrown)),
        }
    }
    let file = writer.finish()?;
    store.keep_newest(limits::SNAPSHOTS_KEPT)?;
    Ok(Ok(file))
}
