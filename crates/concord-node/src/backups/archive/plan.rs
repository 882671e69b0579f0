//! The settings of the archive, with their defaults.

use std::path::Path;
use std::time::Duration;

use concord_raft::log::Host;

use crate::configuration::settings::BackupConfig;
use crate::os::device_of;
use crate::surroundings::Surroundings;

/// How a node keeps its archive.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    /// The time between two writes. Most other intervals are multiples of it.
    pub(super) tick: Duration,
    pub(super) keep: Duration,
    pub(super) check_interval: Option<Duration>,
    pub(super) bytes_max: Option<u64>,
    /// The size of a segment of the log, if the archive is on the same file system.
    pub(super) segment_bytes: Option<u64>,
    /// Whether the archive is inside the data directory.
    pub(super) is_inside: bool,
    /// Whether the cluster has a record beside the archive.
    pub(super) has_record: bool,
}

impl Plan {
    pub(crate) fn new(
        config: &BackupConfig,
        data_dir: &Path,
        segment_bytes: u64,
        has_record: bool,
        around: &dyn Surroundings,
    ) -> Self {
        let (shares_disk, is_inside) = Self::placement(config, data_dir, around);
        Self {
            tick: config.archive_interval.unwrap_or_else(|| around.archive_tick()),
            keep: config.archive_keep.unwrap_or(BackupConfig::ARCHIVE_KEEP_DEFAULT),
            check_interval: config.archive_check_interval,
            bytes_max: config.archive_bytes_max,
            has_record,
            segment_bytes: shares_disk.then_some(segment_bytes),
            is_inside,
        }
    }

    /// Returns whether the backups are on the file system of the data directory, and whether they are inside it.
    pub(crate) fn placement(
        config: &BackupConfig,
        data_dir: &Path,
        around: &dyn Surroundings,
    ) -> (bool, bool) {
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let (data, own) = (
            absolute(data_dir),
            absolute(config.dir.as_deref().unwrap_or(data_dir)),
        );
        let shares_disk = config.s3.is_none()
            && match around.host() {
                Host::Thread => device_of(&own) == device_of(&data),
                Host::Task => own.starts_with(&data),
            };
        (shares_disk, shares_disk && own.starts_with(&data))
    }
}
