//! Writes the directory with which a node begins an epoch of its cluster (ADR 91).

use std::path::PathBuf;
use std::sync::Arc;

use concord_core::ids::Timestamp;
use concord_core::machine::Machine;
use concord_core::restore::unused_revision;

use super::replace_state::{Exchange, empty_directory};
use super::{OfflineError, Survivor, new_cluster};
use crate::cluster_id::{self, Origin};
use crate::limits::TERMS_PER_EPOCH;
use crate::phase::next_start::{NewEpoch, Source};
use crate::ports::Entropy;
use crate::storage::identity::{DataDirectory, LOG, SNAPSHOTS};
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
    let (mut machine, last) = match source {
        Source::Archive(machine, last) => (machine, last),
        Source::OwnLog => Survivor::<M>::open_locked(root, Arc::clone(&disk), directory.lock())?.into_state(),
    };
    // After an orderly stop the state stays as it is, so that the archive continues.
    if let Some(issued) = new.issued {
        let known = M::revision_of(&machine.view());
        let least = known.max(issued).get().saturating_add(SKIPPED_MIN);
        machine.skip_revisions(unused_revision(known, now).get().max(least) - known.get());
        super::take_over(&mut machine, now);
    }
    let identity = new_cluster::draw(Some(former.node_id), entropy, |random| match new.issued {
        Some(_) => cluster_id::recovered(new.cluster_id, Origin::RecoveredOnline, random),
        None => new.cluster_id,
    });
    let exchange = Exchange { root, disk: &*disk };
    let applied = log_id(new.epoch.saturating_mul(TERMS_PER_EPOCH), last.get());
    new_cluster::write_state::<M>(&exchange.prepare()?, &disk, &identity, applied, &machine.view())?;
    mark(identity.store_id)?;
    exchange.commit(&identity)?;
    let saved = exchange.finish(now)?;
    // After an orderly stop, the archive has all that the directory had.
    if former.cluster_id.is_some() && new.issued.is_some() {
        return Ok(Some(saved));
    }
    for name in [LOG, SNAPSHOTS] {
        empty_directory(&*disk, &saved.join(name))?;
    }
    Ok(None)
}
