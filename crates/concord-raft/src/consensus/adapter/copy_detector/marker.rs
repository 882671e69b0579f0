//! The file `outdated`. It marks a data directory that was replaced by an older copy and must not be used again.
//!
//! It contains the store id of the directory and the reason as text. If a recovery gives the directory a new store
//! id, the mark no longer applies. The layout is in `docs/internals/log-format.md`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::blocking::Blocking;
use crate::consensus::message::wire;
use crate::error::StartError;
use crate::limits;
use crate::ports::Disk;
use crate::storage::identity::OUTDATED;
use crate::storage::small_file::{self, Kind};
use crate::storage_error::StorageError;

const KIND: Kind = Kind {
    magic: *b"CNCRDold",
    version: 1,
    bytes_max: limits::SMALL_FILE_BYTES,
};

/// The path of the file, which need not exist.
#[derive(Clone, Debug)]
pub(crate) struct Marker {
    root: PathBuf,
    store_id: u128,
    disk: Arc<dyn Disk>,
    blocking: Blocking,
}

impl Marker {
    pub(crate) fn new(root: &Path, store_id: u128, disk: Arc<dyn Disk>, blocking: Blocking) -> Self {
        Self {
            root: root.to_path_buf(),
            store_id,
            disk,
            blocking,
        }
    }

    /// Rejects a directory that contains the file.
    pub(crate) async fn check(&self) -> Result<(), StartError> {
        let marker = self.clone();
        let read = move || read(&*marker.disk, &marker.root, marker.store_id);
        match self.blocking.run(read).await? {
            Some(reason) => Err(StartError::Directory { reason }),
            None => Ok(()),
        }
    }

    /// Writes the file durably. A failure is only logged, because the node stops in any case.
    pub(super) async fn write(&self, reason: &str) {
        let marker = self.clone();
        let reason = wire::cut(reason, limits::REASON_BYTES_MAX);
        let body = [&self.store_id.to_le_bytes(), reason.as_bytes()].concat();
        let write = move || small_file::write(&*marker.disk, &marker.root.join(OUTDATED), KIND, &body);
        if let Err(error) = self.blocking.run(write).await {
            tracing::error!(%error, "cannot mark this data directory as outdated: do not start a node with it again");
        }
    }
}

/// Returns why this store's directory must not be used, if the file exists.
pub(crate) fn read(disk: &dyn Disk, root: &Path, store_id: u128) -> Result<Option<String>, StorageError> {
    let body = small_file::read(disk, &root.join(OUTDATED), KIND)?;
    let reason = body.and_then(|body| {
        let (owner, reason) = body.split_first_chunk()?;
        (u128::from_le_bytes(*owner) == store_id).then(|| String::from_utf8_lossy(reason).into_owned())
    });
    Ok(reason)
}
