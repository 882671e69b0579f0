//! The settings that the parts of a node read, and the error of an invalid one. `config` puts them together.

pub(crate) mod error;
pub(crate) mod opener;
pub(crate) mod role;
pub(crate) mod run_mode;
pub(crate) mod s3;
pub(crate) mod temporary;

use std::path::PathBuf;
use std::time::Duration;

pub(crate) use self::error::ConfigError;
pub(crate) use self::s3::S3Config;

/// Whether clients must authenticate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AuthMode {
    /// As [`AuthMode::On`] once any member of the cluster has run with that mode, and until then as [`AuthMode::Off`].
    /// Listeners for other machines need another mode, or client certificates.
    Unset,
    /// No authentication, unless `etcdctl auth enable` has run: every client that reaches a listener may do everything.
    Off,
    /// Each request must carry a token, and gets the rights of that token.
    On,
}

/// Where backups are stored, and the schedule that creates and removes them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupConfig {
    /// The directory. `None`: `backups` in the data directory.
    pub dir: Option<PathBuf>,
    /// The S3 bucket to use instead of a directory.
    pub s3: Option<S3Config>,
    /// How often the leader creates a backup; at least one second. `None`: only on request.
    pub interval: Option<Duration>,
    /// The number of newest backups to keep after each new backup. With `keep_days`, a backup must meet both
    /// conditions.
    pub keep_count: Option<usize>,
    /// The number of days for which backups are kept, checked after each new backup. The newest complete backup
    /// is always kept.
    pub keep_days: Option<u64>,
    /// Whether committed changes go to an archive in the directory or bucket, within about a second.
    pub continuous: bool,
    /// How far back the archive reaches; at least one second. `None`: [`BackupConfig::ARCHIVE_KEEP_DEFAULT`].
    pub archive_keep: Option<Duration>,
    /// The time between two writes to the archive, from 100 ms to one minute. `None`: one second.
    pub archive_interval: Option<Duration>,
    /// The time between two replays that prove the archive; at least one second. `None`: from a minute to an hour, by
    /// its size.
    pub archive_check_interval: Option<Duration>,
    /// The size at which the archive drops its oldest states; at least 1 MiB. `None`: only its disk limits it.
    pub archive_bytes_max: Option<u64>,
    /// The file with the keys of backups and of the archive: 32 bytes in Base64 on each line. The first key encrypts,
    /// and all decrypt. The node reads it when it starts. `None`: no encryption.
    pub encryption_key_file: Option<PathBuf>,
    /// The same keys, separated by commas or line ends, instead of that file.
    pub encryption_key: Option<concord_auth::HiddenText>,
}

impl BackupConfig {
    /// How far back the archive reaches by default: seven days.
    pub const ARCHIVE_KEEP_DEFAULT: Duration = Duration::from_secs(7 * 86_400);
}

/// Compression of values with zstd, done once before a value is replicated. A value that compression does not shrink is
/// stored uncompressed. Nodes may have different settings, because every node reads compressed values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CompressionConfig {
    /// Whether to compress values when the write itself does not specify it.
    pub enabled: bool,
    /// The smallest value to compress, in bytes; 1 or more.
    pub threshold_bytes: usize,
    /// The zstd level, from 1 (fast) to 19 (small).
    pub level: i32,
}

impl Default for CompressionConfig {
    fn default() -> Self {
        Self::new()
    }
}
