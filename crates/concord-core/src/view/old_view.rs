//! Estimates the memory that only an old view keeps, while the store moves on. Not here: what a node does about it.

use alloc::boxed::Box;

use super::ReadView;
use crate::ids::Revision;
use crate::machine::CountOldView;
use crate::store::size::counted;

/// What a change leaves to an old view beside the replaced value: a leaf of the tree.
const LEAF_BYTES: u64 = 4 << 10;

/// Counts the memory of one old view. It does not keep that view.
#[derive(Debug)]
pub struct OldViewCounter {
    revision: Revision,
    compact_revision: Revision,
    /// The counted size of the view, and the part of it that is history.
    whole_bytes: u64,
    history_bytes: u64,
    /// The changes up to this revision are in `replaced_bytes`.
    counted: Revision,
    replaced_bytes: u64,
    /// The same for the values that the store has copied.
    repacked_bytes: u64,
}

impl OldViewCounter {
    /// Begins to count for a view.
    #[must_use]
    pub fn of(view: &ReadView) -> Self {
        Self {
            revision: view.revision(),
            compact_revision: view.compact_revision(),
            whole_bytes: view.whole_bytes(),
            history_bytes: view.size().history_bytes,
            counted: view.revision(),
            replaced_bytes: 0,
            repacked_bytes: view.state.repacked_bytes,
        }
    }

    /// Returns the memory that the view keeps beside `latest`.
    ///
    /// `written_bytes` is the size of the requests since the last call. It stands in for changes that are compacted
    /// already. With `u64::MAX`, such changes may have replaced everything.
    pub fn count(&mut self, latest: &ReadView, written_bytes: u64) -> u64 {
        let unseen = latest.compact_revision().get().saturating_sub(self.counted.get());
        if unseen > 0 {
            let leaves = unseen.saturating_mul(LEAF_BYTES);
            self.add(
                written_bytes
                    .saturating_add(written_bytes / 4)
                    .saturating_add(leaves),
            );
        }
        let after = self.counted.max(latest.compact_revision());
        for change in latest.changes(after).into_iter().flatten() {
            if self.replaced_bytes == self.replaceable_bytes() {
                break;
            }
            self.add(match change.previous() {
                // New keys mostly come in order, so that many share a leaf.
                None => LEAF_BYTES / 16,
                Some(record) if record.mod_revision() > self.revision => 0,
                Some(record) => LEAF_BYTES + counted(record.stored().bytes().len(), 0),
            });
        }
        self.counted = self.counted.max(latest.revision());
        let repacked_before = core::mem::replace(&mut self.repacked_bytes, latest.state.repacked_bytes);
        let copied_bytes = self.repacked_bytes.saturating_sub(repacked_before);
        self.add(copied_bytes.saturating_add(copied_bytes / 4));
        // A restore replaces the data without changes.
        let lost_bytes = self.whole_bytes.saturating_sub(latest.whole_bytes());
        lost_bytes.max(self.replaced_bytes + self.compacted_bytes(latest))
    }

    pub(crate) fn boxed(mut self) -> CountOldView<ReadView> {
        Box::new(move |latest, written_bytes| self.count(latest, written_bytes))
    }

    const fn replaceable_bytes(&self) -> u64 {
        self.whole_bytes - self.history_bytes
    }

    fn add(&mut self, bytes: u64) {
        let sum = self.replaced_bytes.saturating_add(bytes);
        self.replaced_bytes = sum.min(self.replaceable_bytes());
    }

    /// Returns the history of the view that `latest` no longer has, if all its revisions have the same size.
    fn compacted_bytes(&self, latest: &ReadView) -> u64 {
        let since =
            |revision: Revision| u128::from(revision.get().saturating_sub(self.compact_revision.get()));
        let all = since(self.revision).max(1);
        let bytes = u128::from(self.history_bytes) * since(latest.compact_revision()).min(all) / all;
        u64::try_from(bytes).unwrap_or(self.history_bytes)
    }
}

impl ReadView {
    /// Returns the counted size of data, history and a restore in progress.
    pub(crate) fn whole_bytes(&self) -> u64 {
        let size = self.size();
        size.data_bytes + size.history_bytes + self.state.staged_bytes()
    }
}
