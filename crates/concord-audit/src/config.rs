//! The configuration of the audit log.

use std::path::PathBuf;
use std::time::Duration;

use concord_auth::HiddenText as Secret;

use crate::chain::Keys;
use crate::limits;

/// When audit lines are synced to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditSync {
    /// Lines are written at once and synced every [`AuditConfig::sync_interval`]. Requests do not wait. If
    /// the process is killed, lines that it has not written yet are lost. After a power failure, the lines of
    /// one interval can be lost.
    Async,
    /// Lines are synced as soon as they are written. Requests do not wait.
    Batch,
    /// The answer to a request waits until its line is on disk.
    Strict,
}

/// How requests are handled while audit lines cannot be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditFailure {
    /// Requests are performed. Lost lines are counted, logged, and noted in the audit log.
    Allow,
    /// Requests are rejected.
    Block,
}

/// How keys appear in audit lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditKeyMode {
    /// In plain text.
    Plain,
    /// As a hash. Only the holder of the audit secret can compute it.
    Hash,
}

/// The configuration of a node's audit log.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct AuditConfig {
    /// The directory of the log. `None`: `audit` in the data directory.
    pub dir: Option<PathBuf>,
    /// When lines are synced to disk.
    pub sync: AuditSync,
    /// The time between two syncs with [`AuditSync::Async`].
    pub sync_interval: Duration,
    /// How requests are handled while lines cannot be written.
    pub on_failure: AuditFailure,
    /// Whether reads are recorded. Denied reads are recorded in any case.
    pub log_reads: bool,
    /// Globs such as `secrets/*`. Without [`AuditConfig::log_reads`], the reads that can return such a key are recorded.
    pub log_reads_of: Vec<String>,
    /// How keys appear in lines.
    pub key_mode: AuditKeyMode,
    /// The secret that seals the lines. Changes by anyone without the secret are then detectable. At least 16
    /// bytes.
    pub secret: Option<Secret>,
    /// The file from which the secret was read. A command that stands in for the program reads it too.
    #[doc(hidden)]
    pub secret_file: Option<PathBuf>,
    /// The size at which a new file begins. A new file also begins every day (UTC).
    pub rotate_bytes: u64,
    /// The number of days for which files are kept. 0: without limit.
    pub retention_days: u64,
    /// The maximum size of all files together. 0: without limit. The oldest files are removed first.
    ///
    /// On the disk of the data, the default of 10 GiB shrinks to a quarter of that disk, unless
    /// [`AuditConfig::on_failure`] blocks requests. Any other value applies as it is.
    pub retention_bytes: u64,
    /// A size that settings have stated, and below which the default of `retention_bytes` does not shrink.
    #[doc(hidden)]
    pub retention_bytes_min: u64,
    /// The maximum number of lines that wait to be written. Further lines are lost and counted.
    pub queue_lines: usize,
}

impl AuditConfig {
    /// Returns the default configuration.
    pub const fn new() -> Self {
        Self {
            dir: None,
            sync: AuditSync::Async,
            sync_interval: limits::AUDIT_SYNC_INTERVAL,
            on_failure: AuditFailure::Allow,
            log_reads: false,
            log_reads_of: Vec::new(),
            key_mode: AuditKeyMode::Plain,
            secret: None,
            secret_file: None,
            rotate_bytes: limits::AUDIT_ROTATE_BYTES,
            retention_days: limits::AUDIT_RETENTION_DAYS,
            retention_bytes: limits::AUDIT_RETENTION_BYTES,
            retention_bytes_min: 0,
            queue_lines: limits::AUDIT_QUEUE_LINES,
        }
    }

    /// Lowers the default sizes, so that the log takes at most a quarter of the disk that it shares with the store.
    #[doc(hidden)]
    pub fn fit_to_disk(&mut self, disk_bytes: u64) {
        // With `block`, the operator has put a complete log before the service.
        if self.on_failure == AuditFailure::Block || self.retention_bytes != limits::AUDIT_RETENTION_BYTES {
            return;
        }
        let total_bytes = (disk_bytes / 4).max(self.retention_bytes_min);
        if self.retention_bytes_min >= self.retention_bytes
            || total_bytes >= self.retention_bytes + self.rotate_bytes
        {
            return;
        }
        let file_bytes = (total_bytes / limits::AUDIT_FILES_MIN).max(*limits::AUDIT_ROTATE_RANGE.start());
        self.rotate_bytes = self.rotate_bytes.min(file_bytes);
        // Old files are removed when a new one begins, so the log exceeds its limit by up to one file.
        let kept_bytes = total_bytes.saturating_sub(self.rotate_bytes);
        self.retention_bytes = kept_bytes
            .max(self.rotate_bytes)
            .max(self.retention_bytes_min)
            .min(self.retention_bytes);
    }

    /// Returns the id by which the files of a log name this secret.
    #[doc(hidden)]
    pub fn id_of_secret(secret: &Secret) -> String {
        Keys::derive(secret.expose().as_bytes()).id().to_owned()
    }
}

impl Default for AuditConfig {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    /// Returns the limit of all files, and that of one.
    fn sizes(disk_bytes: u64, change: impl FnOnce(&mut AuditConfig)) -> (u64, u64) {
        let mut config = AuditConfig::new();
        change(&mut config);
        config.fit_to_disk(disk_bytes);
        (config.retention_bytes, config.rotate_bytes)
    }

    #[test]
    fn the_default_and_one_more_file_fit_into_a_quarter_of_the_disk() {
        for disk_bytes in [MIB, 24 * MIB, 10 * GIB, 40 * GIB] {
            let (kept, file) = sizes(disk_bytes, |_| {});
            assert_eq!(kept + file, disk_bytes / 4);
            assert!(file <= kept, "{disk_bytes}");
        }
        assert_eq!(sizes(100 * GIB, |_| {}), (10 * GIB, 64 * MIB));
    }

    #[test]
    fn a_stated_limit_and_a_log_that_blocks_requests_stay_as_they_are() {
        let small = 24 * MIB;
        let today = (10 * GIB, 64 * MIB);
        assert_eq!(sizes(small, |it| it.on_failure = AuditFailure::Block), today);
        assert_eq!(sizes(small, |it| it.retention_bytes_min = 10 * GIB), today);
        assert_eq!(sizes(small, |it| it.retention_bytes_min = GIB), (GIB, 64 * MIB));
        for stated in [0, GIB] {
            assert_eq!(sizes(small, |it| it.retention_bytes = stated), (stated, 64 * MIB));
        }
    }
}
