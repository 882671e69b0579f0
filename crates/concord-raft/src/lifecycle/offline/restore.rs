//! Creates a data directory from a backup.

use std::path::Path;
use std::sync::Arc;

use concord_core::ids::{NodeId, Revision, Timestamp};
use concord_core::machine::Machine;

use super::{OfflineError, new_cluster};
use crate::backups::backup::BackupFile;
use crate::cluster_id::{self, Origin};
use crate::consensus::message::inventory::Beginning;
use crate::lifecycle::bootstrap::markers;
use crate::ports::{Disk, Entropy, PeerIdentity};
use crate::storage::identity::{self, DAMAGED, IDENTITY, LOCK, SNAPSHOTS, Stored, set_aside};
use crate::storage::small_file;
use crate::storage_error::StorageError;
use crate::types::log_id;

/// The result of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The identity of the new cluster's only member.
    pub identity: PeerIdentity,
    /// The revision with which the new cluster starts.
    pub revision: Revision,
}

/// The cluster that a restore creates.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct RestoreTarget<'a> {
    /// The data directory of its only member.
    pub root: &'a Path,
    /// The id of this member. `None`: a random one.
    pub node_id: Option<NodeId>,
    /// The number of revisions that it skips: see [`Machine::skip_revisions`]. With 0, it skips all revisions that
    /// clients may know, unless [`Self::keeps_revision`] is set.
    pub skipped_revisions: u64,
    /// Whether it starts with the revision and the history of the backup if [`Self::skipped_revisions`] is 0. It then
    /// issues the fencing tokens of lost writes again, so use this only for a copy without clients of the old cluster.
    pub keeps_revision: bool,
}

impl<'a> RestoreTarget<'a> {
    /// Returns a target with a random node id, which skips all revisions that clients may know.
    pub const fn new(root: &'a Path) -> Self {
        Self {
            root,
            node_id: None,
            skipped_revisions: 0,
            keeps_revision: false,
        }
    }
}

/// Creates the data directory of a new cluster that has one member and the state of the backup. When the node starts
/// to lead, leases have the remaining time that they had in the backup. If the clock of the backup is ahead of `now`,
/// it is set back. The cluster starts at an [unused revision](concord_core::restore::unused_revision), without
/// history. The whole backup is verified before anything is written.
///
/// The directory must be empty, or that of a node which has never belonged to a cluster. Without a `node_id`, it keeps the id
/// of that node.
///
/// # Errors
///
/// [`OfflineError::NotEmpty`], or the storage error. Files that were written before the error have no identity, so no
/// node starts with them. They can be removed: see [`StorageError::HalfRestored`].
pub fn restore<M: Machine>(
    backup: &BackupFile,
    root: &Path,
    node_id: Option<NodeId>,
    now: Timestamp,
    disk: &Arc<dyn Disk>,
    entropy: &dyn Entropy,
    progress: impl FnMut(u64),
) -> Result<Restored, OfflineError> {
    let target = RestoreTarget {
        node_id,
        ..RestoreTarget::new(root)
    };
    restore_to::<M>(backup, target, now, disk, entropy, progress)
}

/// Does the same as [`restore()`], with all options.
///
/// # Errors
///
/// As [`restore()`].
pub fn restore_to<M: Machine>(
    backup: &BackupFile,
    target: RestoreTarget<'_>,
    now: Timestamp,
    disk: &Arc<dyn Disk>,
    entropy: &dyn Entropy,
    progress: impl FnMut(u64),
) -> Result<Restored, OfflineError> {
    let RestoreTarget { root, node_id, .. } = target;
    if identity::is_restoring(&**disk, root)? {
        // Another restore may still run.
        let _lock = identity::lock(&**disk, root)?;
        identity::read_identity(&**disk, root)?;
    }
    check_unused(root, &**disk)?;
    let mut machine = backup.machine::<M>(progress)?;
    match target.skipped_revisions {
        0 if !target.keeps_revision => super::skip_lost_revisions(&mut machine, now),
        count => machine.skip_revisions(count),
    }
    super::take_over(&mut machine, now);
    let view = machine.view();
    disk.create_dir_all(root)
        .map_err(|e| StorageError::io("create directory", root, 0, e))?;
    let lock = identity::lock(&**disk, root)?;
    // Another process may have written to the directory before it was locked.
    let unused_node = check_unused(root, &**disk)?;
    identity::begin_restore(&**disk, root)?;
    if unused_node.is_some() {
        remove_unused_node(root, &**disk)?;
    }
    let identity = new_cluster::draw(node_id.or(unused_node), entropy, |random| {
        cluster_id::new(Origin::Restored, now, random)
    });
    let header = backup.header();
    let applied = log_id(header.term.get(), header.applied.get());
    new_cluster::write_state::<M>(root, disk, &identity, applied, &view)?;
    let beginning = Beginning {
        cluster_id: identity.cluster_id.unwrap_or_default(),
        revision: M::revision_of(&view),
        choice: None,
    };
    markers::write_beginning(&**disk, root, identity.store_id, &beginning)?;
    identity::write_identity(&**disk, root, &identity)?;
    identity::end_restore(&**disk, root)?;
    drop(lock);
    Ok(Restored {
        identity,
        revision: beginning.revision,
    })
}

/// What a directory without data may contain: the lock, the directory that a new file system has, and the root token,
/// which the settings of the packages keep there. The restored cluster still knows this token if the backup does. The
/// settings of `concord serve` may be there too.
const MAY_EXIST: [&str; 4] = [LOCK, "lost+found", "root-token", "concord.toml"];

/// Checks that a directory has no data. Returns the id of a node that has started in it, and has got no cluster.
fn check_unused(root: &Path, disk: &dyn Disk) -> Result<Option<NodeId>, OfflineError> {
    // An identity that cannot be read may be that of a member.
    let Ok(Some(stored)) = identity::read_stored(disk, root) else {
        return check_empty(root, disk).map(|()| None);
    };
    let has_had_cluster = stored.identity.cluster_id.is_some() || stored != Stored::first(stored.identity);
    let has_files = |name| identity::has_files(disk, &root.join(name));
    if has_had_cluster || has_files(SNAPSHOTS)? || has_files(DAMAGED)? {
        return check_empty(root, disk).map(|()| None);
    }
    Ok(Some(stored.identity.node_id))
}

/// The identity goes last. Without it, the mark of the restore keeps every node from starting.
fn remove_unused_node(root: &Path, disk: &dyn Disk) -> Result<(), StorageError> {
    set_aside::clear(disk, root)?;
    for name in [markers::AWAITS_RECORD, markers::RECORD_LOCATION, IDENTITY] {
        set_aside::remove(disk, &root.join(name))?;
    }
    small_file::sync_directory(disk, root)
}

fn check_empty(root: &Path, disk: &dyn Disk) -> Result<(), OfflineError> {
    let exists = disk
        .exists(root)
        .map_err(|e| StorageError::io("look for", root, 0, e))?;
    if !exists {
        return Ok(());
    }
    let entries = disk
        .list(root)
        .map_err(|e| StorageError::io("list", root, 0, e))?;
    let found = entries
        .into_iter()
        .find(|name| !MAY_EXIST.contains(&name.as_str()));
    match found {
        None => Ok(()),
        Some(entry) => Err(OfflineError::NotEmpty {
            directory: root.to_path_buf(),
            entry,
        }),
    }
}
