//! Operations on a data directory while no node runs in it: create one from a backup, turn a survivor's into a new
//! cluster, adopt the state of another program, examine one, list what damage has cost.
//!
//! Not here: the contents of the machine. The calls block, so do not make them on a thread that runs async tasks.
//!
//! ```text
//!   backup ──────────▶ restore ──┐
//!                                ├──▶ found: snapshot, log, and the identity last
//!   survivor's dir ──▶ recover ──┘        a new store id and a new cluster id
//! ```
//!
//! The identity is written last. A node refuses to start in a directory that has data and no identity, so no node
//! uses a directory that was only half written (I13).

mod adopt;
mod doctor;
mod loss;
mod majority;
mod new_cluster;
mod new_epoch;
mod overview;
mod readonly;
mod rebuilt;
mod recover;
mod replace_state;
mod restore;
mod successor;

use std::path::PathBuf;

use concord_core::ids::Timestamp;
use concord_core::machine::Machine;
use concord_core::restore::unused_revision;

pub use adopt::{Adoption, FormerCluster, FormerMember, adopt, adoption};
pub use doctor::{
    Examination, Finding, LogFacts, SegmentFacts, Severity, SnapshotFacts, examine, examine_with_keys,
};
pub use loss::{Intact, Loss, loss};
pub(crate) use new_epoch::begin_epoch;
#[doc(hidden)]
pub use overview::{Overview, overview};
pub(crate) use recover::recover_running;
pub use recover::{Forced, Survivor, SurvivorFacts, resume_own_recovery, resume_recovery};
pub use restore::{RestoreTarget, Restored, restore, restore_to};

pub use crate::storage::identity::node_files;
use crate::storage_error::StorageError;

/// I26: skips all revisions that the former cluster, or another one from the same data, can have used until `now`.
fn skip_lost_revisions<M: Machine>(machine: &mut M, now: Timestamp) {
    let known = M::revision_of(&machine.view());
    machine.skip_revisions(unused_revision(known, now).get().saturating_sub(known.get()));
}

/// Prepares the state of a former cluster for use in a new one.
fn take_over<M: Machine>(machine: &mut M, now: Timestamp) {
    machine.turn_back(now);
    // Otherwise the first leader would set the clock forward and give leases that time.
    if !M::keeps_leases(&machine.view()) {
        machine.resume_at(now);
    }
}

/// An error of an offline operation.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OfflineError {
    /// A file cannot be read or written, or it is damaged.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The directory to create exists already and is not empty.
    #[error("{} is not empty: {entry} is in it", directory.display())]
    NotEmpty {
        /// The directory.
        directory: PathBuf,
        /// The first entry found in it.
        entry: String,
    },
    /// The directory is not the data directory of a member of a cluster.
    #[error("{} is not the data directory of a cluster member", directory.display())]
    NoMember {
        /// The directory.
        directory: PathBuf,
    },
    /// The directory is damaged, and no state can be rebuilt from it.
    #[error("{}: {loss}", directory.display())]
    NothingIntact {
        /// The directory.
        directory: PathBuf,
        /// What it has lost.
        loss: Box<Loss>,
    },
    /// The new cluster would break a rule of the life cycle, which is a defect. No file was changed.
    #[error("the life cycle has broken its rule that {rule}. No file was changed. Report this defect")]
    #[non_exhaustive]
    BrokenRule {
        /// The rule.
        rule: &'static str,
    },
}
