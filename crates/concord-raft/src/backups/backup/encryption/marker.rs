//! The file that marks a place as encrypted, and names its key. It is an encrypted file without content.
//!
//! A node with a key writes it before its first encrypted file. A node that lacks the key of the marker writes nothing.

use std::io;
use std::sync::Arc;

use concord_core::ids::NodeId;

use super::format::{Encryptor, Header};
use super::keys::Key;
use super::{EncryptionKeys, KeyId, missing_key};
use crate::backups::backup::{BackupName, BackupTarget};
use crate::storage_error::StorageError;

const NAME: &str = "encrypted.marker";

/// The marker of a place, as a node with these keys sees it.
#[derive(Clone, Debug)]
pub(super) struct Marker {
    pub(super) plain: Arc<dyn BackupTarget>,
    pub(super) keys: EncryptionKeys,
}

impl Marker {
    fn name() -> BackupName {
        BackupName::unchecked(NAME)
    }

    /// Returns whether the place lists a marker.
    pub(super) fn is_listed(&self) -> Result<bool, StorageError> {
        self.plain.contains(&Self::name())
    }

    /// Checks that these keys may write to the place. Returns the key of the marker, if that is intact.
    pub(super) fn check(&self) -> Result<Option<KeyId>, StorageError> {
        let source = self.plain.source(&Self::name());
        let key_id = match source
            .open()
            .and_then(|file| Header::read(&*file, source.location()))
        {
            Err(StorageError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                return Ok(None);
            }
            // A bucket denies a missing object to a user who may list only a prefix.
            Err(StorageError::Io { source, .. })
                if source.kind() == io::ErrorKind::PermissionDenied && !self.is_listed()? =>
            {
                return Ok(None);
            }
            Ok(header) => header.map(|header| header.key_id),
            Err(StorageError::Corrupt { .. }) => None,
            Err(error) => return Err(error),
        };
        match key_id {
            Some(id) if self.keys.find(id).is_none() => {
                Err(missing_key(self.plain.location(), id, &self.keys))
            }
            None if self.keys.is_empty() => {
                let advice = "it marks the place as encrypted: set backup.encryption_key_file or backup.encryption_key";
                let (action, reason) = ("write plain files beside", io::Error::other(advice));
                Err(StorageError::io(action, source.location(), 0, reason))
            }
            Some(_) | None => Ok(key_id),
        }
    }

    /// Makes the marker name this key, unless the place has a key that this node lacks.
    pub(super) fn set(&self, key: &Key, node_id: NodeId) -> Result<(), StorageError> {
        if self.check()? == Some(key.id) {
            return Ok(());
        }
        let bytes = Encryptor::start(key, NAME, self.plain.location())?.finish();
        let mut draft = self.plain.draft_in_folder(&Self::name(), node_id)?;
        draft.append(&bytes)?;
        draft.land()
    }
}
