//! Backups and restores.

pub use concord_node::backup::{
    ArchiveStatus, BackupInfo, BackupStream, Backups, CleanedBackups, KeepBackups, ListedBackup,
    RestoreOptions, RestoreProgress, RestoredBackup, VerifiedBackup,
};
