//! Finds out which files of a place are plain, and which keys the others need. Reads the header of each file once.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::KeyId;
use super::format::Header;
use crate::backups::backup::{BackupName, BackupTarget, cluster_of_folder};
use crate::storage_error::StorageError;

/// How long a survey waits for another one, before it returns what that one has found so far.
const TURN_TIMEOUT: Duration = Duration::from_secs(1);
/// The files of an archive that have content.
const ENDINGS: [&str; 3] = [".backup", ".changes", ".index"];

/// How the backups and archives in a place are encrypted, those of all clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyUsage {
    /// The number of plain files.
    pub plain_files: u64,
    /// The name of one of them.
    pub plain_example: Option<String>,
    /// The number of files that each key has encrypted.
    pub encrypted_files: BTreeMap<KeyId, u64>,
    /// Whether all files were examined at least once.
    pub is_complete: bool,
}

/// A name, and in an archive the size. A plain file that replaces an encrypted one has another size.
type File = (BackupName, u64);

/// The files that were examined.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The key of each file. `None`: it is plain.
    seen: Mutex<BTreeMap<File, Option<KeyId>>>,
    is_complete: AtomicBool,
    turn: Mutex<()>,
}

impl Survey {
    /// Lists the place, and examines the new files.
    pub(super) fn update(&self, plain: &dyn BackupTarget) -> Result<(), StorageError> {
        let Some(_turn) = self.turn.try_lock_for(TURN_TIMEOUT) else {
            return Ok(());
        };
        let mut files = list(plain)?;
        self.seen.lock().retain(|file, _| files.remove(file));
        for file in files {
            let source = plain.source(&file.0);
            match source
                .open()
                .and_then(|bytes| Header::read(&*bytes, source.location()))
            {
                Ok(header) => {
                    self.seen.lock().insert(file, header.map(|header| header.key_id));
                }
                // It was merged, or has expired.
                Err(StorageError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {}
                // Other checks report these.
                Err(StorageError::Corrupt { .. } | StorageError::Version { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        self.is_complete.store(true, Ordering::Relaxed);
        Ok(())
    }

    pub(super) fn usage(&self) -> KeyUsage {
        let mut usage = KeyUsage {
            is_complete: self.is_complete.load(Ordering::Relaxed),
            ..KeyUsage::default()
        };
        for ((name, _), key_id) in &*self.seen.lock() {
            match key_id {
                Some(key_id) => *usage.encrypted_files.entry(*key_id).or_default() += 1,
                None => {
                    usage.plain_files += 1;
                    usage.plain_example.get_or_insert_with(|| name.to_string());
                }
            }
        }
        usage
    }
}

fn list(plain: &dyn BackupTarget) -> Result<BTreeSet<File>, StorageError> {
    let backups = plain.names()?.into_iter();
    let mut files: BTreeSet<File> = backups
        .filter_map(|name| Some((BackupName::parse(&name).ok()?, 0)))
        .collect();
    for folder in plain.folders()? {
        if cluster_of_folder(&folder).is_none() {
            continue;
        }
        for (name, bytes) in plain.sizes_in_folder(&folder)? {
            if ENDINGS.iter().any(|ending| name.ends_with(ending)) {
                files.insert((BackupName::in_folder(&folder, &name), bytes));
            }
        }
    }
    Ok(files)
}
