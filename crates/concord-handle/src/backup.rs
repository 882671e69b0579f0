//! Backups and restores.

pub use concord_node::backup::{
    AccessChanges, ArchiveStatus, BackupInfo, BackupStream, Backups, CleanedBackups, KeepBackups,
    ListedBackup, RestoreOptions, RestorePlan, RestoreProgress, RestoredBackup, RestoredPolicy, TokenChanges,
    VerifiedBackup,
};
