//! Reads what a damaged directory still says about its node and its cluster. Changes nothing.

use std::path::Path;
use std::sync::Arc;

use concord_core::ids::NodeId;

use crate::generation;
use crate::ports::Disk;
use crate::storage::identity::{self, LOG, SNAPSHOTS, Stored};
use crate::storage::log::{self, Inventory};
use crate::storage::snapshot_store::{SnapshotFile, SnapshotStore};
use crate::storage_error::StorageError;
use crate::types::Membership;

/// The readable parts of a directory.
pub(super) struct Findings<'a> {
    pub(super) root: &'a Path,
    pub(super) disk: &'a Arc<dyn Disk>,
    /// `None`: the identity file is damaged or missing.
    pub(super) stored: Option<Stored>,
    /// The id of the directory, from the identity or from a segment.
    pub(super) directory_id: Option<u128>,
    pub(super) log: Inventory,
    /// The files of all snapshots, oldest first.
    pub(super) snapshots: Vec<std::path::PathBuf>,
    /// The newest snapshot, if its header is intact.
    pub(super) snapshot: Option<SnapshotFile>,
    /// The newest membership that is readable.
    pub(super) membership: Option<Membership>,
}

/// Returns `None` instead of an error that reports damage.
pub(super) fn unless_damaged<T>(read: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
    match read {
        Ok(value) => Ok(Some(value)),
        Err(StorageError::Corrupt { .. } | StorageError::Foreign { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

impl<'a> Findings<'a> {
    pub(super) fn read(root: &'a Path, disk: &'a Arc<dyn Disk>) -> Result<Self, StorageError> {
        let stored = unless_damaged(identity::read_stored(&**disk, root))?.flatten();
        let directory_id = stored.as_ref().map(|stored| stored.identity.store_id);
        let directory_id = directory_id.or_else(|| log::owner(&root.join(LOG), &**disk));
        let log = match directory_id {
            Some(directory_id) => Inventory::take(&root.join(LOG), directory_id, &**disk)?,
            None => Inventory::default(),
        };
        let store = SnapshotStore::as_is(&root.join(SNAPSHOTS), Arc::clone(disk));
        let (snapshots, snapshot) = if identity::has_files(&**disk, &root.join(SNAPSHOTS))? {
            (store.snapshot_paths()?, unless_damaged(store.newest())?.flatten())
        } else {
            (Vec::new(), None)
        };
        let header = snapshot.as_ref().map(SnapshotFile::header);
        let in_log = log.membership_after(header.and_then(|header| header.last_log_id))?;
        let membership = in_log.or_else(|| header.map(|header| header.membership.membership().clone()));
        Ok(Self {
            root,
            disk,
            stored,
            directory_id,
            log,
            snapshots,
            snapshot,
            membership,
        })
    }

    /// Returns the node id and the store id with which the membership has this directory.
    pub(super) fn member(&self) -> Option<(NodeId, u128)> {
        let directory_id = self.directory_id?;
        let is_own = |store_id| generation::is_of_directory(store_id, directory_id);
        let mut nodes = self.membership.as_ref()?.nodes();
        let (id, peer) = nodes.find(|(_, peer)| is_own(peer.store_id))?;
        Some((NodeId::new(*id), peer.store_id))
    }

    /// Returns whether the membership has a node as a voter.
    pub(super) fn is_voter(&self, node: NodeId) -> bool {
        let membership = self.membership.as_ref();
        membership.is_some_and(|membership| membership.voter_ids().any(|id| id == node.get()))
    }
}
