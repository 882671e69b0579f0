//! The layer around every target that encrypts backups and the files of the archive (ADR 92).
//!
//! ```text
//!   repository, archive ──▶ this layer ──▶ directory or bucket
//!     with keys:     writes only encrypted files     reads plain files, and those of its keys
//!     without keys:  writes only to an unmarked place     reads plain files
//! ```
//!
//! A file of another key gives [`StorageError::MissingKey`]. That is no damage, so nothing repairs or removes it. Names
//! and listings pass unchanged. Not here: the file with the keys (`concord-node`).

mod draft;
mod format;
mod keys;
mod marker;
mod source;
mod survey;

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;

use concord_core::ids::NodeId;
use parking_lot::Mutex;

use self::draft::{Encrypting, Plain};
use self::format::{CHUNK_BYTES, Encryptor};
pub use self::keys::{EncryptionKeys, KeyId};
use self::marker::Marker;
use self::source::Source;
pub use self::survey::KeyUsage;
use self::survey::Survey;
use super::{BackupDraft, BackupFile, BackupName, BackupSource, BackupTarget, FileSource};
use crate::ports::Disk;
use crate::storage_error::StorageError;

/// After this many files of the archive, a node with keys reads the marker again. So a marker that was deleted returns,
/// and the key of the active writer replaces an older one.
const FILES_PER_MARKING: u32 = 64;

type Draft = Result<Box<dyn BackupDraft>, StorageError>;

/// A target whose files are encrypted if there is a key.
#[derive(Debug)]
pub(super) struct Layer {
    pub(super) plain: Arc<dyn BackupTarget>,
    pub(super) keys: EncryptionKeys,
    /// How many files may follow before the marker is read again. The lock allows one writer of the marker.
    unmarked_files: Mutex<u32>,
    survey: Survey,
}

impl Layer {
    pub(super) fn new(plain: Arc<dyn BackupTarget>, keys: EncryptionKeys) -> Self {
        Self {
            plain,
            keys,
            unmarked_files: Mutex::new(0),
            survey: Survey::default(),
        }
    }

    fn marker(&self) -> Marker {
        Marker {
            plain: Arc::clone(&self.plain),
            keys: self.keys.clone(),
        }
    }

    pub(super) fn check_keys(&self) -> Result<(), StorageError> {
        self.marker().check().map(drop)
    }

    pub(super) fn survey(&self) -> Result<(), StorageError> {
        self.survey.update(&*self.plain)
    }

    pub(super) fn key_usage(&self) -> KeyUsage {
        self.survey.usage()
    }

    /// Checks that this node may write a file, and marks the place if it has a key.
    fn admit(&self, name: &BackupName, node_id: NodeId) -> Result<(), StorageError> {
        let (marker, is_backup) = (self.marker(), !name.as_str().contains('/'));
        let Some(key) = self.keys.first() else {
            // A backup needs only the permissions to list and to write.
            return match is_backup && !marker.is_listed()? {
                true => Ok(()),
                false => marker.check().map(drop),
            };
        };
        let mut left = self.unmarked_files.lock();
        if *left == 0 || is_backup {
            marker.set(key, node_id)?;
            *left = FILES_PER_MARKING;
        }
        *left -= 1;
        Ok(())
    }

    /// Starts a file. `start` does so in the plain target.
    fn start(&self, name: &BackupName, node_id: NodeId, start: impl FnOnce() -> Draft) -> Draft {
        let path = self.plain.location().join(name.as_str());
        self.admit(name, node_id).map_err(|mut error| {
            // An outage of the place must not look like a problem of encryption.
            if let StorageError::Io { action, file, .. } = &mut error
                && *action == "open"
            {
                (*action, *file) = ("write", path.clone());
            }
            error
        })?;
        Ok(match self.keys.first() {
            Some(key) => Box::new(Encrypting {
                encryptor: Encryptor::start(key, name.as_str(), &path)?,
                stored: start()?,
            }),
            None => Box::new(Plain {
                stored: start()?,
                marker: self.marker(),
                written_bytes: 0,
            }),
        })
    }
}

impl BackupTarget for Layer {
    fn location(&self) -> &Path {
        self.plain.location()
    }

    fn names(&self) -> Result<Vec<String>, StorageError> {
        self.plain.names()
    }

    fn contains(&self, name: &BackupName) -> Result<bool, StorageError> {
        self.plain.contains(name)
    }

    fn source(&self, name: &BackupName) -> Arc<dyn BackupSource> {
        Arc::new(Source {
            stored: self.plain.source(name),
            keys: self.keys.clone(),
            name: Some(name.to_string()),
        })
    }

    fn draft(&self, name: &BackupName, node_id: NodeId) -> Draft {
        self.start(name, node_id, || self.plain.draft(name, node_id))
    }

    fn draft_of(&self, cluster_id: u128, name: &BackupName, node_id: NodeId) -> Draft {
        self.start(name, node_id, || self.plain.draft_of(cluster_id, name, node_id))
    }

    fn draft_in_folder(&self, name: &BackupName, node_id: NodeId) -> Draft {
        self.start(name, node_id, || self.plain.draft_in_folder(name, node_id))
    }

    fn remove(&self, name: &BackupName) -> Result<(), StorageError> {
        self.plain.remove(name)
    }

    fn folders(&self) -> Result<Vec<String>, StorageError> {
        self.plain.folders()
    }

    fn names_in_folder(&self, folder: &str, after: &str) -> Result<Vec<String>, StorageError> {
        self.plain.names_in_folder(folder, after)
    }

    fn sizes_in_folder(&self, folder: &str) -> Result<Vec<(String, u64)>, StorageError> {
        self.plain.sizes_in_folder(folder)
    }

    fn free_bytes(&self) -> Option<u64> {
        self.plain.free_bytes()
    }

    fn opened_at_once(&self) -> usize {
        self.plain.opened_at_once()
    }

    fn close(&self) {
        self.plain.close();
    }
}

impl EncryptionKeys {
    /// Opens a backup file, which may be encrypted: see [`EncryptionKeys::open_source`].
    ///
    /// # Errors
    ///
    /// Returns the errors of [`EncryptionKeys::open_source`].
    pub fn open_file(&self, disk: Arc<dyn Disk>, path: &Path) -> Result<BackupFile, StorageError> {
        self.open_source(Arc::new(FileSource::new(disk, path)))
    }

    /// Opens a backup, which may be encrypted. If its location ends with `.backup`, an encrypted one must have the name
    /// that its node gave it.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::MissingKey`], or the errors of [`BackupFile::open`].
    pub fn open_source(&self, stored: Arc<dyn BackupSource>) -> Result<BackupFile, StorageError> {
        let name = stored.location().file_name().map(|name| name.to_string_lossy());
        let name = name.filter(|name| name.ends_with(".backup")).map(String::from);
        let keys = self.clone();
        BackupFile::of(Arc::new(Source { stored, keys, name }))
    }

    /// Encrypts a downloaded backup with the first key. The result is not bound to a name.
    ///
    /// # Errors
    ///
    /// Returns the errors of `plain` and `to`, or [`io::ErrorKind::InvalidInput`] if there is no key.
    pub fn encrypt_download(&self, mut plain: impl Read, mut to: impl Write) -> io::Result<()> {
        let key = self.first().ok_or(io::ErrorKind::InvalidInput)?;
        let mut encryptor = Encryptor::start(key, "", Path::new("the backup"))?;
        let mut piece = Vec::new();
        while plain.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut piece)? > 0 {
            encryptor.push(&piece);
            to.write_all(&encryptor.out)?;
            encryptor.out.clear();
            piece.clear();
        }
        to.write_all(&encryptor.finish())
    }
}

fn missing_key(file: &Path, key_id: KeyId, keys: &EncryptionKeys) -> StorageError {
    StorageError::MissingKey {
        file: file.to_path_buf(),
        key_id,
        given: keys.ids(),
    }
}
