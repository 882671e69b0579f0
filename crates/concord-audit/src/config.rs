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
    pub retention_bytes: u64,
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
            key_mode: AuditKeyMode::Plain,
            secret: None,
            secret_file: None,
            rotate_bytes: limits::AUDIT_ROTATE_BYTES,
            retention_days: limits::AUDIT_RETENTION_DAYS,
            retention_bytes: limits::AUDIT_RETENTION_BYTES,
            queue_lines: limits::AUDIT_QUEUE_LINES,
        }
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
