//! The audit log of a program: how it is recorded, and how another process continues it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use concord_audit::{AuditConfig, AuditFailure, AuditKeyMode, AuditSync};
use serde::{Deserialize, Serialize};

use super::{Folder, Here, absolute, millis, text_of};
use crate::configuration::config::{Config, Secret};

/// The settings of the audit log, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(in crate::lifecycle::directory) struct AuditNeeds {
    pub(in crate::lifecycle::directory) dir: Folder,
    secret_id: Option<String>,
    secret_file: Option<String>,
    sync: SyncMode,
    sync_interval_ms: u64,
    blocks: bool,
    pub(in crate::lifecycle::directory) log_reads: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(in crate::lifecycle::directory) log_reads_of: Vec<String>,
    hashes_keys: bool,
    rotate_bytes: u64,
    retention_days: u64,
    retention_bytes: u64,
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

impl AuditNeeds {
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

    /// Returns the settings that continue the log, or why this process cannot. `own` may supply the secret.
    pub(in crate::lifecycle::directory) fn reach(
        &self,
        own: Option<&AuditConfig>,
        here: Here<'_>,
    ) -> Result<AuditConfig, String> {
        let mut audit = AuditConfig::new();
        audit.dir = Some(self.dir.reach("audit.dir", here)?);
        audit.secret = self.secret(own.and_then(|own| own.secret.as_ref()))?;
        audit.secret_file = self.secret_file.as_ref().map(PathBuf::from);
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

    /// Fills in what the settings of a guest lack, or returns why it cannot.
    pub(in crate::lifecycle::directory) fn complete(
        &self,
        mut audit: AuditConfig,
        guest: &Config,
        here: Here<'_>,
    ) -> Result<AuditConfig, String> {
        if audit.dir.is_none() {
            audit.dir = Some(self.dir.reach("audit.dir", here)?);
        }
        self.protect(audit, guest, here)
    }

    /// Returns whether `audit` names another folder.
    pub(in crate::lifecycle::directory) fn is_left_by(&self, audit: &AuditConfig, here: Here<'_>) -> bool {
        let folder = audit.dir.as_ref().map(|dir| Folder::of(dir, here.data_dir));
        folder.is_some_and(|folder| !folder.is_same(&self.dir))
    }

    /// Fills in what the audit log of a start omits, if a default would delete lines or protect them less. Returns why the
    /// start cannot seal the log.
    pub(in crate::lifecycle::directory) fn protect(
        &self,
        mut audit: AuditConfig,
        start: &Config,
        here: Here<'_>,
    ) -> Result<AuditConfig, String> {
        let defaults = AuditConfig::new();
        // The default folder loses no line, so it replaces one that is gone or belongs to another directory.
        if audit.dir.is_none() && self.dir.path != Self::DEFAULT_DIR {
            audit.dir = self.dir.reach("audit.dir", here).ok();
        }
        if audit.secret.is_none() {
            audit.secret = self.secret(None)?;
            audit.secret_file = self.secret_file.as_ref().map(PathBuf::from);
        }
        if self.hashes_keys && !start.names("audit.key_mode") {
            audit.key_mode = AuditKeyMode::Hash;
        }
        // Zero means no limit.
        let longer = |recorded: u64, default: u64| if recorded == 0 { 0 } else { recorded.max(default) };
        if audit.retention_days == defaults.retention_days && !start.names("audit.retention_days") {
            audit.retention_days = longer(self.retention_days, defaults.retention_days);
        }
        if audit.retention_bytes == defaults.retention_bytes && !start.names("audit.retention_bytes") {
            audit.retention_bytes = longer(self.retention_bytes, defaults.retention_bytes);
            // On a small disk, the default must not delete what a stated limit has kept.
            if self.retention_bytes < audit.retention_bytes {
                audit.retention_bytes_min = self.retention_bytes;
            } else {
                audit.retention_bytes_min = self.retention_bytes_min.unwrap_or(0);
            }
        }
        Ok(audit)
    }

    fn secret(&self, own: Option<&Secret>) -> Result<Option<Secret>, String> {
        let Some(id) = &self.secret_id else {
            return Ok(None);
        };
        let in_file = self.secret_file.as_deref().map(Path::new).and_then(|file| {
            // Opening another kind of file, such as a pipe, could block.
            let text = file.is_file().then(|| concord_input::secret::read_shared(file))?;
            Some(Secret::new(text.ok()?.as_str()))
        });
        let mut secrets = own.cloned().into_iter().chain(in_file);
        match secrets.find(|secret| AuditConfig::id_of_secret(secret) == *id) {
            Some(secret) => Ok(Some(secret)),
            None => Err(format!(
                "the program seals its audit log with a secret that this process lacks (audit.secret_file{}): name \
                 its file in CONCORD_AUDIT_SECRET_FILE. An application also needs CONCORD_AUDIT_ENABLED=true",
                self.secret_file
                    .as_ref()
                    .map(|file| format!(" = {file}"))
                    .unwrap_or_default()
            )),
        }
    }
}
