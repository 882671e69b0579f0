//! The audit log of a program: how it is recorded, and how another process continues it.
//!
//! A new setting needs a field, a row in `settings` and a line in `reach`. Release 0.12 must still read the other fields.

use std::path::{Path, PathBuf};
use std::time::Duration;

use concord_audit::{AuditConfig, AuditFailure, AuditKeyMode, AuditSync};
use serde::{Deserialize, Serialize};

use super::{Folder, Group, Location, Means, Setting, Value, absolute, millis, text_of};
use crate::configuration::config::Secret;

const DIR: &str = "audit.dir";
const SECRET: &str = "audit.secret_file";
const SYNC_INTERVAL: &str = "audit.sync_interval";

/// The settings of the audit log, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(in crate::lifecycle::directory) struct AuditSettings {
    pub(in crate::lifecycle::directory) dir: Folder,
    secret_id: Option<String>,
    secret_file: Option<String>,
    sync: SyncMode,
    sync_interval_ms: u64,
    pub(in crate::lifecycle::directory) blocks: bool,
    pub(in crate::lifecycle::directory) log_reads: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(in crate::lifecycle::directory) log_reads_of: Vec<String>,
    hashes_keys: bool,
    rotate_bytes: u64,
    retention_days: u64,
    retention_bytes: u64,
    /// A stated limit that equals the default, and so does not shrink on a small disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retention_bytes_min: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
enum SyncMode {
    Async,
    Batch,
    Strict,
}

impl AuditSettings {
    /// The folder of the log in the data directory.
    pub(in crate::lifecycle::directory) const DEFAULT_DIR: &str = "audit";

    pub(super) fn of(audit: &AuditConfig, data_dir: &Path) -> Self {
        let default = || Folder::inside(Self::DEFAULT_DIR);
        Self {
            dir: audit
                .dir
                .as_ref()
                .map_or_else(default, |dir| Folder::of(dir, data_dir)),
            secret_id: audit.secret.as_ref().map(AuditConfig::id_of_secret),
            secret_file: audit.secret_file.as_ref().map(|file| text_of(&absolute(file))),
            sync: match audit.sync {
                AuditSync::Async => SyncMode::Async,
                AuditSync::Batch => SyncMode::Batch,
                AuditSync::Strict => SyncMode::Strict,
            },
            sync_interval_ms: millis(audit.sync_interval),
            blocks: audit.on_failure == AuditFailure::Block,
            log_reads: audit.log_reads,
            log_reads_of: audit.log_reads_of.clone(),
            hashes_keys: audit.key_mode == AuditKeyMode::Hash,
            rotate_bytes: audit.rotate_bytes,
            retention_days: audit.retention_days,
            retention_bytes: audit.retention_bytes,
            retention_bytes_min: (audit.retention_bytes_min > 0).then_some(audit.retention_bytes_min),
        }
    }

    /// Returns the settings that continue the log, or why this process cannot. Blocks.
    pub(in crate::lifecycle::directory) fn reach(&self, means: Means<'_>) -> Result<AuditConfig, String> {
        let mut audit = AuditConfig::new();
        audit.dir = Some(match means.repeated.contains(&DIR) {
            true => means.data_dir.join(&self.dir.path),
            false => self.dir.reach(DIR, means.data_dir)?,
        });
        audit.secret = self.secret(means)?;
        audit.secret_file = self.secret_file.as_ref().map(PathBuf::from);
        // The queue is memory of the process, and no setting of the group.
        if let Some(own) = means.configs().find_map(|config| config.audit.as_ref()) {
            audit.queue_lines = own.queue_lines;
        }
        audit.sync = match self.sync {
            SyncMode::Async => AuditSync::Async,
            SyncMode::Batch => AuditSync::Batch,
            SyncMode::Strict => AuditSync::Strict,
        };
        audit.sync_interval = Duration::from_millis(self.sync_interval_ms);
        if self.blocks {
            audit.on_failure = AuditFailure::Block;
        }
        audit.log_reads = self.log_reads;
        audit.log_reads_of.clone_from(&self.log_reads_of);
        if self.hashes_keys {
            audit.key_mode = AuditKeyMode::Hash;
        }
        audit.rotate_bytes = self.rotate_bytes;
        audit.retention_days = self.retention_days;
        audit.retention_bytes = self.retention_bytes;
        audit.retention_bytes_min = self.retention_bytes_min.unwrap_or(0);
        Ok(audit)
    }

    fn secret(&self, means: Means<'_>) -> Result<Option<Secret>, String> {
        if self.secret_id.is_none() && self.secret_file.is_none() {
            return Ok(None);
        }
        let in_file = self.secret_file.as_deref().map(Path::new).and_then(|file| {
            // Opening another kind of file, such as a pipe, could block.
            let text = file.is_file().then(|| concord_input::secret::read_shared(file))?;
            Some(Secret::new(text.ok()?.as_str()))
        });
        let mut supplied = means
            .configs()
            .filter_map(|config| config.audit.as_ref()?.secret.clone());
        let with_id = supplied.find(|secret| Some(AuditConfig::id_of_secret(secret)) == self.secret_id);
        with_id.or(in_file).map(Some).ok_or_else(|| {
            let file = self.secret_file.as_ref().map(|file| format!(" = {file}"));
            format!(
                "the program seals its audit log with a secret that this process lacks ({SECRET}{}): name its file in \
                 CONCORD_AUDIT_SECRET_FILE. An application also needs CONCORD_AUDIT_ENABLED=true",
                file.unwrap_or_default()
            )
        })
    }
}

impl Group for AuditSettings {
    const NAME: &'static str = "the audit log";
    const PREFIX: &'static str = "audit.";

    fn settings(&self) -> Vec<Setting> {
        // This pattern has no `..`, so a new field does not compile until it has a row.
        let Self {
            dir,
            secret_id,
            secret_file,
            sync,
            sync_interval_ms,
            blocks,
            log_reads,
            log_reads_of,
            hashes_keys,
            rotate_bytes,
            retention_days,
            retention_bytes,
            retention_bytes_min,
        } = self;
        let default = AuditConfig::new();
        let number = |value: &u64, default: u64| (*value != default).then_some(Value::Number(*value));
        let sync = match sync {
            SyncMode::Async => None,
            SyncMode::Batch => Some(Value::Choice("batch", "AuditSync::Batch")),
            SyncMode::Strict => Some(Value::Choice("strict", "AuditSync::Strict")),
        };
        let reads = match log_reads {
            true => Some(Value::True),
            false => (!log_reads_of.is_empty()).then(|| Value::Text(log_reads_of.join(","))),
        };
        let has_interval = *sync_interval_ms != millis(default.sync_interval);
        Setting::all([
            ("audit.enabled", Some(Value::True)),
            (
                DIR,
                (dir.path != Self::DEFAULT_DIR).then(|| Value::Folder(dir.clone())),
            ),
            (SECRET, Value::of_secret(secret_id.as_ref(), secret_file.as_ref())),
            ("audit.sync", sync),
            (
                SYNC_INTERVAL,
                has_interval.then_some(Value::Millis(*sync_interval_ms)),
            ),
            (
                "audit.on_failure",
                blocks.then_some(Value::Choice("block", "AuditFailure::Block")),
            ),
            ("audit.log_reads", reads),
            (
                "audit.key_mode",
                hashes_keys.then_some(Value::Choice("hash", "AuditKeyMode::Hash")),
            ),
            ("audit.rotate_bytes", number(rotate_bytes, default.rotate_bytes)),
            (
                "audit.retention_days",
                number(retention_days, default.retention_days),
            ),
            (
                "audit.retention_bytes",
                number(retention_bytes, default.retention_bytes).or(retention_bytes_min.map(Value::Number)),
            ),
        ])
    }

    fn location(&self) -> Option<Location> {
        self.dir
            .is_outside()
            .then(|| Location::Folder(DIR, self.dir.clone()))
    }

    fn excludes(&self, setting: &str) -> bool {
        setting == SYNC_INTERVAL && self.sync != SyncMode::Async
    }

    fn refresh(&mut self, start: &Self, repeated: &[&str]) {
        if repeated.contains(&DIR) {
            self.dir.clone_from(&start.dir);
        }
        if repeated.contains(&SECRET) {
            self.secret_id.clone_from(&start.secret_id);
            self.secret_file = start.secret_file.clone().or(self.secret_file.take());
        }
    }

    fn remember(&mut self, earlier: &Self) {
        self.dir.remember(&earlier.dir);
        if self.secret_id.is_none() && self.secret_file.is_some() && self.secret_file == earlier.secret_file {
            self.secret_id.clone_from(&earlier.secret_id);
        }
    }
}
