//! Two findings of the life cycle that must outlast a restart. The layout is in `docs/internals/log-format.md`.
//!
//! Each file has the id of its directory, so it no longer applies after a recovery.

use concord_core::machine::Machine;

use super::Formation;
use crate::error::StartError;
use crate::limits;
use crate::storage::identity::DataDirectory;
use crate::storage::small_file::{self, Kind};
use crate::storage::storage_error::StorageError;

const KIND: Kind = Kind {
    magic: *b"CNCRDmrk",
    version: 1,
    bytes_max: limits::SMALL_FILE_BYTES,
};

/// The directory was refused as a copy. The text is the reason.
pub(crate) const COPIED: &str = "copied";
/// The node has stopped serving because of another cluster. The text has addresses of that cluster, one in a line.
pub(crate) const OTHER_CLUSTER: &str = "other-cluster";

/// Rejects a directory that was refused as a copy. Returns the text of [`OTHER_CLUSTER`]. Blocks.
pub(crate) fn check(directory: &DataDirectory) -> Result<String, StartError> {
    if let Some(reason) = read(directory, COPIED)? {
        let reason = format!(
            "an earlier start has refused this data directory: {reason}. If the other directory is lost and this one is \
             its latest copy, delete {}",
            directory.root().join(COPIED).display()
        );
        return Err(StartError::Refused { reason });
    }
    Ok(read(directory, OTHER_CLUSTER)?.unwrap_or_default())
}

/// Returns the text of a mark, if the directory has it. Blocks.
fn read(directory: &DataDirectory, name: &str) -> Result<Option<String>, StorageError> {
    let body = match small_file::read(directory.disk(), &directory.root().join(name), KIND) {
        // The file itself is the mark. A repair would let a copy take the place of its original.
        Err(StorageError::Corrupt { .. }) => return Ok(Some(String::new())),
        body => body?,
    };
    let owner = directory.stored().identity.store_id.to_le_bytes();
    let text = body.as_ref().and_then(|body| body.strip_prefix(&owner));
    Ok(text.map(|text| String::from_utf8_lossy(text).into_owned()))
}

impl<M: Machine> Formation<M> {
    /// Writes a mark durably. A failure is only logged, because the node stops serving in any case.
    pub(crate) async fn mark(&self, name: &'static str, text: &str) {
        let Some(directory) = self.directory() else { return };
        let body = [
            &directory.stored().identity.store_id.to_le_bytes(),
            text.as_bytes(),
        ]
        .concat();
        let write = move || small_file::write(directory.disk(), &directory.root().join(name), KIND, &body);
        if let Err(error) = self.blocking.run(write).await {
            tracing::error!(%error, "cannot write the file `{name}`: the next start will not know this finding");
        }
    }
}
