//! Sets the data of a member aside, and gives its directory the next generation.
//!
//! ```text
//!   1. damaged/    loses the data of an earlier repair, and receives a copy of the identity
//!   2. identity    gets a new store id, and says that old files must still be moved
//!   3. damaged/    receives the old files
//!   4. identity    no longer says so
//! ```
//!
//! Before step 2 the old data is in force, and an interrupted repair begins again. After it, the next start continues.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_core::ids::NodeId;

use super::findings::{Findings, unless_damaged};
use super::{RepairError, Settings};
use crate::consensus::adapter::copy_detector::{OUTDATED, TERMS};
use crate::lifecycle::bootstrap::promise;
use crate::lifecycle::generation;
use crate::lifecycle::removed_ids::{self, RemovedIds};
use crate::ports::{Disk, Entropy, OpenMode};
use crate::storage::identity::{self, ANY_CLUSTER, DAMAGED, IDENTITY, LOG, RejoinState, SNAPSHOTS, Stored};
use crate::storage::small_file::sync_directory;
use crate::storage::storage_error::{StorageError, is_unreadable};

/// Everything that belongs to one generation, except its identity.
const DIRECTORIES: [&str; 2] = [LOG, SNAPSHOTS];
const FILES: [&str; 4] = [promise::FILE, removed_ids::FILE, TERMS, OUTDATED];

pub(super) fn run(
    found: &Findings<'_>,
    settings: Settings,
    entropy: &dyn Entropy,
) -> Result<PathBuf, RepairError> {
    let (root, disk) = (found.root, &**found.disk);
    let (directory, saved) = (root.to_path_buf(), root.join(DAMAGED));
    let is_returning = match &found.stored {
        Some(stored) if stored.identity.cluster_id.is_some() => false,
        Some(stored) if stored.returns_to.is_some() => true,
        Some(_) => return Err(RepairError::NoMember { directory }),
        None => has_no_data(found)? && identity::has_files(disk, &saved)?,
    };
    if is_returning {
        // The node has received nothing yet, so the data from before stays: it may still be needed.
        let mut stored = match &found.stored {
            Some(stored) => stored.clone(),
            None => successor(&Findings::read(&saved, found.disk)?, settings, entropy),
        };
        move_old_files(root, disk, &mut stored)?;
        clear(disk, root)?;
        stored.write(disk, root)?;
        return Ok(saved);
    }
    if !has_other_copy(found, settings)? {
        return Err(RepairError::OnlyCopy { directory });
    }
    replace_identity(root, disk, successor(found, settings, entropy))?;
    Ok(saved)
}

/// Does all four steps.
pub(crate) fn replace_identity(root: &Path, disk: &dyn Disk, mut stored: Stored) -> Result<(), StorageError> {
    let saved = root.join(DAMAGED);
    if identity::has_files(disk, &root.join(LOG))? {
        // A majority has taken this node back since the earlier repair, so that data is no longer needed.
        clear(disk, &saved)?;
    }
    let made = disk.create_dir_all(&saved);
    made.map_err(|error| StorageError::io("create directory", &saved, 0, error))?;
    copy(disk, &root.join(IDENTITY), &saved.join(IDENTITY))?;
    sync_directory(disk, &saved)?;
    match &mut stored.rejoin_state {
        Some(rejoin_state) => rejoin_state.has_old_files = true,
        // Until the files are moved, the damaged identity keeps the node from starting.
        None => move_files(disk, root)?,
    }
    stored.write(disk, root)?;
    move_old_files(root, disk, &mut stored)
}

/// Gives a directory that has never caught up the next identity. The data that it has set aside before may be the only
/// complete copy, so that is kept for good.
pub(crate) fn replace_unused(root: &Path, disk: &dyn Disk, stored: Stored) -> Result<(), StorageError> {
    let kept = root.join(format!(
        "{DAMAGED}-{:08x}",
        stored.identity.store_id & u128::from(u32::MAX)
    ));
    rename(disk, &root.join(DAMAGED), &kept)?;
    sync_directory(disk, root)?;
    replace_identity(root, disk, stored)
}

/// Does the last two steps, if the identity asks for them.
pub(crate) fn move_old_files(root: &Path, disk: &dyn Disk, stored: &mut Stored) -> Result<(), StorageError> {
    let Some(rejoin_state) = stored
        .rejoin_state
        .as_mut()
        .filter(|rejoin_state| rejoin_state.has_old_files)
    else {
        return Ok(());
    };
    move_files(disk, root)?;
    rejoin_state.has_old_files = false;
    stored.write(disk, root)
}

/// Returns whether the directory certainly has neither an entry nor a snapshot.
fn has_no_data(found: &Findings<'_>) -> Result<bool, StorageError> {
    let is_read = found.directory_id.is_some() || !identity::has_files(&**found.disk, &found.root.join(LOG))?;
    Ok(is_read && found.log.is_blank() && found.snapshots.is_empty())
}

/// Returns whether the other voters are a majority, by the newest membership that is readable.
fn has_other_copy(found: &Findings<'_>, settings: Settings) -> Result<bool, StorageError> {
    let own = node_id(found, settings).map(NodeId::get);
    let Some(membership) = &found.membership else {
        // A member among others becomes the only one by a removal, and then elects itself.
        let removed_ids = unless_damaged(RemovedIds::open(found.root, Arc::clone(found.disk)))?;
        let none_removed = removed_ids.is_some_and(|removed_ids| removed_ids.removed().is_empty());
        let follows = found
            .log
            .vote
            .zip(own)
            .is_some_and(|(vote, own)| vote.leader_id.voted_for != own);
        return Ok(settings.knows_others && (none_removed || follows));
    };
    if found.stored.is_some() && found.member().is_none() {
        // The membership is from before this directory was added, so the node has not caught up yet.
        return Ok(true);
    }
    Ok(membership.get_joint_config().iter().all(|voters| {
        let is_voter = own.is_none_or(|own| voters.contains(&own));
        voters.len().saturating_sub(usize::from(is_voter)) * 2 > voters.len()
    }))
}

fn node_id(found: &Findings<'_>, settings: Settings) -> Option<NodeId> {
    let stored = found.stored.as_ref().map(|stored| stored.identity.node_id);
    stored.or(settings.node_id).or_else(|| Some(found.member()?.0))
}

/// Returns the identity of the next generation. If nothing states the node id, that is a new node with a random one.
fn successor(found: &Findings<'_>, settings: Settings, entropy: &dyn Entropy) -> Stored {
    let (own, stored) = (node_id(found, settings), found.stored.as_ref());
    let store_id = stored.map(|stored| stored.among_peers().store_id);
    let store_id = store_id.or_else(|| Some(found.member()?.1));
    let cluster_id = stored.and_then(|stored| stored.identity.cluster_id);
    let cluster_id = cluster_id.or_else(|| Some(found.snapshot.as_ref()?.header().cluster_id));
    let before = stored.and_then(|stored| stored.rejoin_state.as_ref());
    let rejoin_state = own.map(|own| {
        let members = found.membership.iter().flat_map(|membership| membership.nodes());
        let others = members.filter(|(id, peer)| **id != own.get() && !peer.address.is_empty());
        RejoinState {
            generation: store_id.map_or(1, generation::after),
            was_voter: found.is_voter(own) || before.is_some_and(|before| before.was_voter),
            has_predecessor: store_id.is_some(),
            has_old_files: false,
            addresses: others.map(|(_, peer)| peer.address.clone()).collect(),
        }
    });
    let mut identity = identity::draw(own, entropy);
    if store_id.is_some_and(generation::is_replica) {
        identity.store_id = generation::of_replica(identity.store_id);
    }
    Stored {
        identity,
        returns_to: Some(cluster_id.unwrap_or(ANY_CLUSTER)),
        rejoin_state,
    }
}

/// Moves the files of a generation into `damaged`, durably.
fn move_files(disk: &dyn Disk, root: &Path) -> Result<(), StorageError> {
    let saved = root.join(DAMAGED);
    let made = disk.create_dir_all(&saved);
    made.map_err(|error| StorageError::io("create directory", &saved, 0, error))?;
    for name in DIRECTORIES {
        if identity::has_files(disk, &root.join(name))? {
            remove_files(disk, &saved.join(name))?;
            rename(disk, &root.join(name), &saved.join(name))?;
        }
    }
    for name in FILES {
        rename(disk, &root.join(name), &saved.join(name))?;
    }
    sync_directory(disk, &saved)?;
    sync_directory(disk, root)
}

/// Removes the files of a generation from a directory, except its identity.
fn clear(disk: &dyn Disk, directory: &Path) -> Result<(), StorageError> {
    if !exists(disk, directory)? {
        return Ok(());
    }
    for name in DIRECTORIES {
        remove_files(disk, &directory.join(name))?;
    }
    for name in FILES {
        remove(disk, &directory.join(name))?;
    }
    sync_directory(disk, directory)
}

fn remove_files(disk: &dyn Disk, directory: &Path) -> Result<(), StorageError> {
    if !exists(disk, directory)? {
        return Ok(());
    }
    let names = disk.list(directory);
    for name in names.map_err(|error| StorageError::io("list", directory, 0, error))? {
        remove(disk, &directory.join(name))?;
    }
    sync_directory(disk, directory)
}

fn exists(disk: &dyn Disk, path: &Path) -> Result<bool, StorageError> {
    let exists = disk.exists(path);
    exists.map_err(|error| StorageError::io("look for", path, 0, error))
}

/// Removes a file if it exists.
fn remove(disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
    if !exists(disk, path)? {
        return Ok(());
    }
    let removed = disk.remove(path);
    removed.map_err(|error| StorageError::io("remove", path, 0, error))
}

/// Renames a file or directory if it exists.
fn rename(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), StorageError> {
    if !exists(disk, from)? {
        return Ok(());
    }
    let renamed = disk.rename(from, to);
    renamed.map_err(|error| StorageError::io("rename", from, 0, error))
}

/// Copies a small file as it is, damaged or not, if it exists. The copy of an unreadable file is empty.
fn copy(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), StorageError> {
    if !exists(disk, from)? {
        return Ok(());
    }
    let mut bytes = vec![0; crate::limits::SMALL_FILE_BYTES];
    let read = disk
        .open(from, OpenMode::Read)
        .and_then(|file| file.read_at(&mut bytes, 0));
    match read {
        Ok(length) => bytes.truncate(length),
        Err(error) if is_unreadable(&error) => bytes.clear(),
        Err(error) => return Err(StorageError::io("read", from, 0, error)),
    }
    remove(disk, to)?;
    let written = disk.open(to, OpenMode::Create).and_then(|file| {
        file.write_all_at(&bytes, 0)?;
        file.sync_data()
    });
    written.map_err(|error| StorageError::io("write", to, 0, error))
}
