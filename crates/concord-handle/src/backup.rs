//! Backups and restores.

pub use concord_auth::policy::TokenChanges;

pub use crate::admin::backups::{
    ArchiveStatus, BackupInfo, CleanedBackups, KeepBackups, ListedBackup, VerifiedBackup,
};
pub use crate::admin::restore::{
    AccessChanges, RestoreOptions, RestorePlan, RestoreProgress, RestoredBackup, RestoredPolicy,
};
pub use crate::concord::backups::{BackupStream, Backups};
