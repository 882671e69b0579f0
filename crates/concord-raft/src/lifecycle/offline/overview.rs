//! Reads what the small files of a data directory say about it. It needs no lock, and reads neither log nor snapshot.

use std::path::Path;

use crate::lifecycle::bootstrap::markers::{AWAITS_RECORD, RECORD_LOCATION};
use crate::ports::Disk;
use crate::storage::identity::{self, node_files};
use crate::storage_error::StorageError;

/// What the identity and the marks of a directory say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Overview {
    /// Whether the directory belongs to a cluster, and so has a store.
    pub has_store: bool,
    /// The id of that cluster.
    pub cluster_id: Option<u128>,
    /// Whether a cluster record decides if its node may serve.
    pub follows_record: bool,
}

/// Returns the overview of a data directory. Blocks.
///
/// # Errors
///
/// The error with which a start would refuse the identity.
pub fn overview(data_dir: &Path, disk: &dyn Disk) -> Result<Overview, StorageError> {
    let root = node_files(data_dir, disk);
    let identity = identity::read_identity(disk, &root)?;
    let mut follows_record = false;
    for path in [AWAITS_RECORD, RECORD_LOCATION].map(|name| root.join(name)) {
        let exists = disk.exists(&path);
        follows_record |= exists.map_err(|error| StorageError::io("look for", &path, 0, error))?;
    }
    Ok(Overview {
        has_store: identity.is_some_and(|identity| identity.cluster_id.is_some()),
        cluster_id: identity.and_then(|identity| identity.cluster_id),
        follows_record,
    })
}
