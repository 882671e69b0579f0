//! What a node knows about its directory on this machine. The health check judges it.

use std::sync::Arc;

use concord_core::ids::{Revision, Timestamp};
use concord_core::version::MachineVersion;

use super::LocalNode;
use crate::error::Error;

/// A declaration that does not apply.
#[derive(Debug)]
pub(crate) struct Problem {
    /// Whether the directory is without backups, an archive, an audit log or encryption because of it.
    pub(crate) lacks_safeguard: bool,
    pub(crate) message: String,
    pub(crate) advice: String,
}

/// Returns the declarations that do not apply. `None` if only the owner has a say in the directory. Blocks.
pub(crate) type Problems = Arc<dyn Fn(MachineVersion) -> Option<Vec<Problem>> + Send + Sync>;

/// Returns whether this process is the server of the directory, and no service. Blocks.
pub(crate) type IsPlainServer = Arc<dyn Fn() -> bool + Send + Sync>;

/// Why this process does not see the archive or the scheduled backups that the directory declares.
#[derive(Debug)]
pub(crate) struct Gaps {
    pub(crate) archive: Option<String>,
    pub(crate) scheduled_backups: Option<String>,
}

/// What a node that only reads has found in the backups and the archive.
#[derive(Debug)]
pub(crate) struct StoppedFiles {
    pub(crate) gaps: Gaps,
    /// The last revision of the archive, if there is one.
    pub(crate) archive: Option<Result<Revision, Error>>,
    /// Whether the search for the newest backup has ended without an error.
    pub(crate) are_backups_read: bool,
    /// The time and the revision of the newest intact backup.
    pub(crate) newest_backup: Option<(Timestamp, Revision)>,
}

impl StoppedFiles {
    /// Reads the newest backup and the archive completely.
    pub(crate) async fn read(node: &LocalNode, gaps: Gaps) -> Self {
        let archive = match node.past().filter(|_| gaps.archive.is_none()) {
            Some(past) => Some(past.read_newest().await),
            None => None,
        };
        // The trial of the health check reports an error, and need not read the backup again.
        let are_backups_read = node.find_newest_backup().await.is_ok();
        let newest = node.newest_listed_backup().await.ok().flatten();
        Self {
            gaps,
            archive,
            are_backups_read,
            newest_backup: newest.map(|backup| (backup.created_at, backup.revision)),
        }
    }
}
