//! Writes the directory with which a node begins an epoch of its cluster (ADR 91).

use std::path::PathBuf;
use std::sync::Arc;

use concord_core::ids::{Revision, Timestamp};
use concord_core::machine::Machine;

use super::replace_state::empty_directory;
use super::successor::{Succession, Successor};
use super::{OfflineError, Survivor};
use crate::cluster_id::Origin;
use crate::limits::TERMS_PER_EPOCH;
use crate::phase::next_start::{NewEpoch, Source};
use crate::ports::Entropy;
use crate::storage::identity::{DataDirectory, EARLIER_EPOCH, LOG, SNAPSHOTS, keep_for_good};
use crate::storage_error::StorageError;
use crate::types::log_id;

/// The least number of revisions that a takeover skips, whatever the clocks show.
const SKIPPED_MIN: u64 = 1_000_000_000;

/// Replaces the state in the directory of a stopped node. Returns where its former files are, if they may have more. Blocks.
///
/// `mark` gets the new store id, before the new state becomes that of the directory.
pub(crate) fn begin_epoch<M: Machine>(
    directory: &DataDirectory,
    (new, source): (NewEpoch, Source<M>),
    now: Timestamp,
    entropy: &dyn Entropy,
    mark: impl FnOnce(u128) -> Result<(), StorageError>,
) -> Result<Option<PathBuf>, OfflineError> {
    let (root, disk, former) = (
        directory.root(),
        directory.shared_disk(),
        directory.identity().current(),
    );
    let (machine, last) = match source {
        Source::Archive(machine, last) => (machine, last),
        Source::OwnLog => Survivor::<M>::open_locked(root, Arc::clone(&disk), directory.lock())?.into_state(),
    };
    let known = M::revision_of(&machine.view());
    let recovery = |issued: Revision| Succession::Recovery {
        former: Some(new.cluster_id),
        origin: Origin::RecoveredOnline,
        choice: None,
        least_revision: Some(Revision::new(known.max(issued).get().saturating_add(SKIPPED_MIN))),
    };
    let successor = Successor {
        succession: new
            .issued
            .map_or(Succession::Continuation(new.cluster_id), recovery),
        machine,
        applied: log_id(new.epoch.saturating_mul(TERMS_PER_EPOCH), last.get()),
        node_id: former.node_id,
    };
    let saved = successor
        .write((root, &disk), now, entropy, |new| mark(new.store_id))?
        .saved;
    // I28: the new state has all that the directory had only if it follows the directory's own cluster.
    if former.cluster_id.is_some_and(|own| own != new.cluster_id) {
        return Ok(Some(keep_for_good(
            &*disk,
            &saved,
            EARLIER_EPOCH,
            former.store_id,
        )?));
    }
    if former.cluster_id.is_some() && new.issued.is_some() {
        return Ok(Some(saved));
    }
    for name in [LOG, SNAPSHOTS] {
        empty_directory(&*disk, &saved.join(name))?;
    }
    Ok(None)
}
