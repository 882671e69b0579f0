//! Gives committed entries to a reader outside consensus, such as an archive, and keeps them in the log until it has
//! them. The reader never delays a write: if it falls too far behind, or the disk is full, the entries are purged.

use std::sync::atomic::{AtomicU64, Ordering};

use concord_core::ids::{LogIndex, Term};
use concord_core::machine::Machine;

use super::{Inner, Node};
use crate::backups::archive::{OwnLog, PART_BYTES};
use crate::consensus::committed_entry::CommittedEntry;
use crate::storage_error::StorageError;
use crate::types::Payload;

/// The entries that the reader lacks.
#[derive(Debug)]
pub(super) struct Unread {
    /// The last entry that it has.
    after: AtomicU64,
    /// The largest size of the log that is kept for it.
    bytes_max: u64,
}

impl Unread {
    pub(super) const fn all(bytes_max: u64) -> Self {
        Self {
            after: AtomicU64::new(0),
            bytes_max,
        }
    }
}

impl<M: Machine> Inner<M> {
    /// Lowers the last entry to purge after the snapshot of entry `taken`, so that the reader loses none.
    pub(super) fn spare_unread(&self, taken: u64, upto: Option<u64>) -> Option<u64> {
        let Some(unread) = &self.unread else {
            return upto;
        };
        let read = Some(unread.after.load(Ordering::Relaxed)).filter(|after| *after > 0);
        upto.min(read.max(self.log.purgeable(taken, unread.bytes_max)))
    }
}

impl<M: Machine> Node<M> {
    /// Records that the reader of [`Node::start_with_reader`] has all entries up to this one.
    pub fn release_entries(&self, upto: LogIndex) {
        if let Some(unread) = &self.inner.unread {
            unread.after.store(upto.get(), Ordering::Relaxed);
        }
    }

    /// Reads the entries after `after`, up to the applied entry `upto`, or until their batches have `bytes_max` bytes.
    /// Returns those with a batch, and the last entry that it has read; `None` if the log no longer has them. Blocks.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Corrupt`] or [`StorageError::Io`] if the log cannot be read.
    pub fn committed_entries(
        &self,
        after: LogIndex,
        upto: LogIndex,
        bytes_max: usize,
    ) -> Result<Option<(Vec<CommittedEntry>, LogIndex)>, StorageError> {
        let (mut entries, mut last, mut bytes) = (Vec::new(), after.get(), 0);
        let wanted = last.saturating_add(1)..upto.get().saturating_add(1);
        for piece in self.inner.log.pieces_blocking(wanted) {
            for entry in piece? {
                if entry.log_id.index != last + 1 {
                    return Ok(None);
                }
                last += 1;
                if let Payload::Normal(batch) = entry.payload {
                    bytes += batch.bytes().len();
                    entries.push(CommittedEntry {
                        index: LogIndex::new(last),
                        term: Term::new(entry.log_id.leader_id.term),
                        batch: batch.bytes().clone(),
                    });
                }
                if bytes >= bytes_max {
                    return Ok(Some((entries, LogIndex::new(last))));
                }
            }
        }
        Ok((last == upto.get()).then_some((entries, upto)))
    }
}

impl OwnLog {
    /// Returns the log of a node, up to the entry that it has applied now.
    pub fn of<M: Machine>(node: &Node<M>) -> Self {
        let node = node.clone();
        Self {
            purged: node.status().purged_index,
            applied: node.published().applied,
            read: Box::new(move |after, upto| node.committed_entries(after, upto, PART_BYTES).ok()?),
        }
    }
}
