//! Remembers which backups are intact, as far as this process has read them completely.

use std::collections::{BTreeMap, BTreeSet};

use concord_core::ids::Timestamp;
use parking_lot::Mutex;

use super::{BackupFile, BackupName, Verified};
use crate::blocking::standing_back;
use crate::storage_error::StorageError;

/// The results for backups that this process has read or made.
#[derive(Debug, Default)]
pub(super) struct Checked(Mutex<BTreeMap<BackupName, Outcome>>);

#[derive(Clone, Debug)]
struct Outcome {
    /// Size and time identify the checked bytes. A replaced file has a different size or time.
    file_bytes: u64,
    written_at: Option<Timestamp>,
    damage: Option<StorageError>,
}

impl Checked {
    /// Returns the known damage of a backup. The outer `None` means that the backup was not read yet.
    pub(super) fn known(&self, name: &BackupName, file: &BackupFile) -> Option<Option<StorageError>> {
        let known = self.0.lock();
        let outcome = known.get(name)?;
        let is_same = (outcome.file_bytes, outcome.written_at) == (file.file_bytes, file.written_at);
        is_same.then(|| outcome.damage.clone())
    }

    /// Returns the known damage of a backup.
    pub(super) fn damage(&self, name: &BackupName, file: &BackupFile) -> Option<StorageError> {
        self.known(name, file).flatten()
    }

    /// Returns whether a backup is intact. Reads the whole backup unless the result is known.
    ///
    /// # Errors
    ///
    /// Returns the error that prevented reading. It says nothing about the backup itself.
    pub(super) fn is_whole(&self, name: &BackupName, file: &BackupFile) -> Result<bool, StorageError> {
        if let Some(damage) = self.known(name, file) {
            return Ok(damage.is_none());
        }
        self.is_still_whole(name, file)
    }

    /// Does the same, but always reads the storage. A file can rot without a change of its size or time.
    pub(super) fn is_still_whole(&self, name: &BackupName, file: &BackupFile) -> Result<bool, StorageError> {
        file.source.drop_cached();
        match standing_back(|| self.verify(name, file, |_| {})) {
            Ok(_) => Ok(true),
            Err(error) if is_of_the_bytes(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Reads the whole backup and remembers the result.
    pub(super) fn verify(
        &self,
        name: &BackupName,
        file: &BackupFile,
        progress: impl FnMut(u64),
    ) -> Result<Verified, StorageError> {
        let verified = file.verify(progress);
        let damage = verified.as_ref().err();
        if damage.is_none_or(is_of_the_bytes) {
            self.note(name, file, damage.cloned());
        }
        verified
    }

    /// Records the result for a backup.
    pub(super) fn note(&self, name: &BackupName, file: &BackupFile, damage: Option<StorageError>) {
        let outcome = Outcome {
            file_bytes: file.file_bytes,
            written_at: file.written_at,
            damage,
        };
        self.0.lock().insert(name.clone(), outcome);
    }

    /// Forgets all results except those for `names`.
    pub(super) fn retain(&self, names: &[BackupName]) {
        let names: BTreeSet<_> = names.iter().collect();
        self.0.lock().retain(|name, _| names.contains(name));
    }
}

/// Returns whether an error concerns the content of a file, not the access to it. An unreachable bucket does not mean
/// damage.
const fn is_of_the_bytes(error: &StorageError) -> bool {
    !matches!(
        error,
        StorageError::Io { .. }
            | StorageError::Full { .. }
            | StorageError::Closed
            | StorageError::MissingKey { .. }
    )
}
