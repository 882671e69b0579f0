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

use std::path::Path;

use super::{DAMAGED, IDENTITY, LOG, OUTDATED, PROMISE, SNAPSHOTS, Stored, TERMS, has_files};
use crate::ports::{Disk, OpenMode};
use crate::storage::removed_ids;
use crate::storage::small_file::sync_directory;
use crate::storage_error::{StorageError, is_unreadable};

/// Everything that belongs to one generation, except its identity.
const DIRECTORIES: [&str; 2] = [LOG, SNAPSHOTS];
const FILES: [&str; 4] = [PROMISE, removed_ids::FILE, TERMS, OUTDATED];

/// Does all four steps.
pub(crate) fn replace_identity(root: &Path, disk: &dyn Disk, mut stored: Stored) -> Result<(), StorageError> {
    let saved = root.join(DAMAGED);
    if has_files(disk, &root.join(LOG))? {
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

/// Does steps 2 and 4, and deletes the old files between them. `stored` must say that there are some. After an interruption,
/// the next start moves the rest into `damaged`.
pub(crate) fn discard(root: &Path, disk: &dyn Disk, mut stored: Stored) -> Result<(), StorageError> {
    // I13: the old store id must not outlast any of its files.
    stored.write(disk, root)?;
    clear(disk, root)?;
    if let Some(rejoin_state) = &mut stored.rejoin_state {
        rejoin_state.has_old_files = false;
    }
    stored.write(disk, root)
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

/// Moves the files of a generation into `damaged`, durably.
fn move_files(disk: &dyn Disk, root: &Path) -> Result<(), StorageError> {
    let saved = root.join(DAMAGED);
    let made = disk.create_dir_all(&saved);
    made.map_err(|error| StorageError::io("create directory", &saved, 0, error))?;
    for name in DIRECTORIES {
        if has_files(disk, &root.join(name))? {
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
pub(crate) fn clear(disk: &dyn Disk, directory: &Path) -> Result<(), StorageError> {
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
pub(crate) fn remove(disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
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
