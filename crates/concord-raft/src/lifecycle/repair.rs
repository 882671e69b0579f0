//! Repairs the data directory of a stopped node: in place if the damage has cost nothing, otherwise through its cluster.
//!
//! ```text
//!   damage ──▶ rewrite ── the vote and all entries after the snapshot are certain ──▶ the same member, new files
//!                 │ otherwise, or the directory is outdated
//!                 ▼
//!             set aside ── the other voters are a majority ──▶ the same node id, a new store id, no data
//!                 │ otherwise
//!                 ▼
//!             nothing is changed
//! ```
//!
//! A member that has lost entries or votes must not continue, because the cluster counts on both (I13). With a store id of
//! a later generation it is another node to Raft. It gets all data from the other members, and the log of the cluster
//! decides when it takes the place of the old one (`membership/rejoin.rs`). It never forms a cluster, so that an empty
//! cluster cannot take the place of one whose members are all damaged (I14).

mod findings;
mod quarantine;
mod rewrite;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_core::ids::NodeId;

use self::findings::Findings;
use crate::ports::{Disk, Entropy};
use crate::storage::identity;
use crate::storage_error::StorageError;

/// Why damaged data was not set aside.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RepairError {
    /// The data belongs to no cluster, so no other node has a copy of it. Nothing was changed.
    #[error("the data in {} belongs to no cluster", directory.display())]
    NoMember {
        /// The data directory.
        directory: PathBuf,
    },
    /// The other voters are no majority, or the directory does not show that they are. They cannot take the node back, and
    /// its data may be the only copy. Nothing was changed.
    #[error(
        "the data in {} may be the only copy: it shows no other voters that are a majority",
        directory.display()
    )]
    OnlyCopy {
        /// The data directory.
        directory: PathBuf,
    },
    /// No longer returned: a repair replaces the data that an earlier one has set aside.
    #[error("{} holds the data of an earlier repair", directory.display())]
    Repeated {
        /// The directory with the data.
        directory: PathBuf,
    },
    /// Files could not be moved. A new attempt continues where this one ended.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Writes damaged files of a stopped member again, if the intact data has everything that they had. Returns whether the
/// directory is worth another start. If it is not, nothing was changed.
///
/// # Errors
///
/// [`StorageError::Locked`] if a node uses the directory, or the error of the disk. A new attempt continues where this one
/// ended.
pub fn rewrite(root: &Path, disk: &Arc<dyn Disk>) -> Result<bool, StorageError> {
    let root = &identity::node_files(root, &**disk);
    let _lock = identity::lock(&**disk, root)?;
    rewrite::run(&Findings::read(root, disk)?)
}

/// What the settings of a node say about its place in a cluster. Its directory may no longer say it.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The configured node id.
    pub node_id: Option<NodeId>,
    /// Whether they name other members, or a way to find them.
    pub knows_others: bool,
}

/// Moves the data of a stopped member into a subdirectory, in place of the data of an earlier repair. At its next start the
/// node returns to the same cluster with the same node id. Returns the subdirectory.
///
/// # Errors
///
/// See [`RepairError`]. [`StorageError::Locked`] means that a node uses the directory.
pub fn set_aside_with(
    settings: Settings,
    root: &Path,
    disk: &Arc<dyn Disk>,
    entropy: &dyn Entropy,
) -> Result<PathBuf, RepairError> {
    let root = &identity::node_files(root, &**disk);
    let _lock = identity::lock(&**disk, root)?;
    quarantine::run(&Findings::read(root, disk)?, settings, entropy)
}

/// Does the same for a node that has no configured id, and whose settings name other members.
///
/// # Errors
///
/// As [`set_aside_with`].
pub fn set_aside(root: &Path, disk: &Arc<dyn Disk>, entropy: &dyn Entropy) -> Result<PathBuf, RepairError> {
    let settings = Settings {
        node_id: None,
        knows_others: true,
    };
    set_aside_with(settings, root, disk, entropy)
}

#[cfg(test)]
mod tests;
