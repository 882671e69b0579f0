//! Reserves the memory of views that are kept while the store moves on: for a download, or between the batches of an
//! undo. Such a view costs nothing at first, and a second store when all data has been replaced.
//!
//! Not here: the views of snapshots, checksums and backups, which apply bounds (`concord_raft::OldChunks`).

use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};

use concord_core::ids::Revision;
use concord_core::view::{OldViewCounter, ReadView};
use concord_raft::Views;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{Budget, MIB, Part, Reserved};
use crate::error::{Error, ErrorKind};
use crate::limits::{OLD_VIEW_LOOK, REQUEST_TIMEOUT, UNDO_PAUSE_MAX, UNDOS_UNDERWAY_MAX};

/// The memory that only an old view keeps.
#[derive(Debug)]
pub struct OldView {
    views: Views<ReadView>,
    reserved: Reserved,
    counter: OldViewCounter,
    /// Whether the node has the memory to keep all of the view.
    fits_whole: bool,
}

impl OldView {
    /// Begins to count for `view`. `work` is the subject of an error's sentence.
    pub(crate) fn new(budget: &Budget, work: &'static str, views: Views<ReadView>, view: &ReadView) -> Self {
        Self {
            views,
            reserved: budget.nothing(work, Part::Long),
            counter: OldViewCounter::of(view),
            fits_whole: budget.excess_bytes(view) == 0,
        }
    }

    /// Reserves what has been replaced since the last call.
    ///
    /// # Errors
    ///
    /// `overloaded` if other work keeps the memory, or if too much was replaced. The caller must then drop the view.
    pub async fn settle(&mut self) -> Result<(), Error> {
        let bytes = self.counter.count(&self.views.load().view, u64::MAX);
        let Reserved { budget, work, .. } = &self.reserved;
        if !self.fits_whole && bytes > budget.bytes_max() {
            budget.0.refused.fetch_add(1, SeqCst);
            let message = format!(
                "{work} must keep {} MiB that clients have replaced meanwhile, and the store is so full that this node \
                 can spare {} MiB: try again while clients write less, delete data, or give the node more memory",
                bytes.div_ceil(MIB),
                budget.bytes_max() / MIB
            );
            return Err(Error::new(ErrorKind::Overloaded, message));
        }
        self.reserved.wait(bytes, Instant::now() + REQUEST_TIMEOUT).await
    }
}

/// The undos that have more batches to write. Their own writes can compact the history that they restore, so the node
/// keeps their view of it.
#[derive(Debug, Default)]
pub struct Undos(Arc<Mutex<Vec<Arc<Underway>>>>);

/// Tells undos apart: the oldest and the newest revision that one reads, and the end of its range.
pub type UndoName = ([Revision; 2], Option<Vec<u8>>);

/// An undo between two batches.
#[derive(Debug)]
pub struct Underway {
    name: UndoName,
    /// Its view of the past. `None`: that is in the archive.
    pub view: Option<ReadView>,
    used: Mutex<Instant>,
}

impl Undos {
    /// Returns an undo, and keeps it for another while.
    pub fn find(&self, name: &UndoName) -> Option<Arc<Underway>> {
        let found = self.0.lock().iter().find(|undo| undo.name == *name).cloned()?;
        *found.used.lock() = Instant::now();
        Some(found)
    }

    /// Keeps an undo until it ends or pauses for too long.
    ///
    /// # Errors
    ///
    /// `overloaded` if too many are kept.
    pub fn begin(&self, name: UndoName, kept: Option<(ReadView, OldView)>) -> Result<(), Error> {
        let mut all = self.0.lock();
        if all.len() >= UNDOS_UNDERWAY_MAX {
            let message = format!(
                "{UNDOS_UNDERWAY_MAX} undos are being written in batches: try again when one has ended"
            );
            return Err(Error::new(ErrorKind::Overloaded, message));
        }
        let (view, memory) = kept.unzip();
        let undo = Arc::new(Underway {
            name,
            view,
            used: Mutex::new(Instant::now()),
        });
        tokio::spawn(keep(Arc::downgrade(&self.0), Arc::downgrade(&undo), memory));
        all.push(undo);
        Ok(())
    }

    /// Forgets an undo after its last batch.
    pub fn end(&self, name: &UndoName) {
        self.0.lock().retain(|undo| undo.name != *name);
    }
}

async fn keep(all: Weak<Mutex<Vec<Arc<Underway>>>>, undo: Weak<Underway>, mut memory: Option<OldView>) {
    while undo
        .upgrade()
        .is_some_and(|undo| undo.used.lock().elapsed() < UNDO_PAUSE_MAX)
    {
        if let Some(memory) = &mut memory
            && let Err(error) = memory.settle().await
        {
            tracing::warn!(%error, "cannot keep the past for the next batch of an undo");
            break;
        }
        sleep(OLD_VIEW_LOOK).await;
    }
    if let Some(all) = all.upgrade() {
        all.lock()
            .retain(|other| !std::ptr::eq(Arc::as_ptr(other), undo.as_ptr()));
    }
}
