//! Fits an undo to the memory of the nodes and to the room in the store, before it writes.

use concord_core::ids::Revision;
use concord_core::limits::UNDO_KEYS_MAX;
use concord_core::undo::{Extent, Report};
use concord_core::view::ReadView;
use concord_node::budget::UndoName;

use super::Local;
use crate::concord::undo::UndoRequest;
use crate::error::{Error, ErrorKind};

const MIB: u64 = 1 << 20;

/// Returns what all batches of an undo have in common. It reads the revisions from `oldest` to `newest`.
pub(super) fn name_of(request: &UndoRequest, oldest: Revision, newest: Revision) -> UndoName {
    ([oldest, newest], request.range.end().map(|end| end.to_vec()))
}

impl Local {
    /// Returns the size of the writes that one revision may have.
    pub(super) fn undo_bytes_max(&self, now: &ReadView, request: &UndoRequest, is_archived: bool) -> usize {
        let budget = self.service().budget();
        let bytes = match (request.is_batch, is_archived) {
            (true, _) => budget.batch_bytes_max(now),
            // The write must not wait for the memory of the past that it restores.
            (false, true) => budget.write_bytes_max(now, budget.used_bytes()),
            (false, false) => budget.write_bytes_max(now, 0),
        };
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// Returns the view that an earlier batch has kept.
    pub(super) fn kept_view(&self, name: &UndoName) -> Option<ReadView> {
        self.service().budget().undos().find(name)?.view.clone()
    }

    /// Keeps the view of a first batch, unless the archive has it.
    pub(super) fn keep_view(&self, name: &UndoName, then: Option<&ReadView>) -> Result<(), Error> {
        let kept = then.map(|view| (view.clone(), self.service().old_view("the undo", view)));
        self.service().budget().undos().begin(name.clone(), kept)
    }
}

/// Checks that the store has room for all batches. Apply checks only one at a time.
pub(super) fn check_room(whole: &Extent, now: &ReadView) -> Result<(), Error> {
    let size = now.size();
    let room = size
        .limit_bytes
        .map_or(u64::MAX, |limit| limit.saturating_sub(size.data_bytes));
    let growth = whole.added_bytes.saturating_sub(whole.removed_bytes);
    if growth <= room {
        return Ok(());
    }
    let (needed, room) = (growth.div_ceil(MIB), room / MIB);
    let message = format!(
        "the undo adds {needed} MiB, and the store has room for {room} MiB. Nothing was written: name fewer keys, \
         delete data, or raise the limit of the store"
    );
    let refusal = Error::new(ErrorKind::QuotaExceeded, message);
    Err(refusal
        .with("size_bytes", growth)
        .with("fitting_bytes", room * MIB))
}

/// Returns the refusal of an undo that is too large for one revision.
pub(super) fn too_large(report: &Report, extent: &Extent) -> Error {
    let (count, keys) = (report.counts.total(), extent.keys_fitting);
    let [whole, fitting] = [extent.bytes, extent.bytes_fitting].map(|bytes| bytes as f64 / MIB as f64);
    let limit = if keys < UNDO_KEYS_MAX {
        "size"
    } else {
        "number of keys"
    };
    let message = format!(
        "the {count} writes do not fit into one revision, whose {limit} is limited: they have {whole:.1} MiB, and the \
         first {keys} with {fitting:.1} MiB would fit. Nothing was written: write them in batches, or name fewer keys"
    );
    Error::new(ErrorKind::BatchTooLarge, message)
        .with("count", count)
        .with("size_bytes", extent.bytes as u64)
        .with("fitting_count", keys as u64)
        .with("fitting_bytes", extent.bytes_fitting as u64)
}
