//! The settings of a program that decide what its directory looks like, in the form in which they are recorded.
//!
//! A secret is recorded only by its id, and by the path of its file.

mod audit;
mod backup;
mod folder;
mod location;

use std::fs;
use std::path::Path;
use std::time::Duration;

use concord_core::memory::node_memory_bytes;
use concord_raft::os::usable_memory_bytes;
use serde::{Deserialize, Serialize};

pub(super) use self::audit::AuditNeeds;
pub(super) use self::backup::BackupNeeds;
pub(super) use self::folder::{Folder, acceptance, cluster_of};
use super::Role;
use super::copy::of_original;
use super::manifest::{absolute, root_of};
use crate::backups::location::DIRECTORY as BACKUPS;
use crate::configuration::config::{AuthMode, Config};
use crate::configuration::settings::run_mode::FromFile;
use crate::memory::files::FilesInMemory;
use crate::os;

/// How the name of the folder of an archive begins.
pub(super) const ARCHIVE_FOLDER: &str = "archive-";
/// The file that marks a folder with encrypted backups.
pub(super) const ENCRYPTED_MARKER: &str = "encrypted.marker";

/// What a process must keep to when it stands in for the program.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct Needs {
    pub(super) data_dir: Folder,
    /// The user of the process, and that of a file which it has created. They differ on a mount that forces an owner.
    pub(super) user: Option<u32>,
    pub(super) files_user: Option<u32>,
    pub(super) is_shared: bool,
    /// Whether the program is `concord serve`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_on_demand: bool,
    /// Whether the settings are a declaration. Release 0.7 does not record this: see [`Needs::declares`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_declared: bool,
    /// Whether a stand-in has created the store, and no program has run since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_stand_in: bool,
    pub(super) has_peers: bool,
    pub(super) from_archive: bool,
    pub(super) requires_tokens: bool,
    pub(super) memory_bytes: Option<u64>,
    pub(super) files_in_memory: bool,
    pub(super) value_bytes_max: usize,
    pub(super) segment_bytes: u64,
    pub(super) audit: Option<AuditNeeds>,
    pub(super) backup: BackupNeeds,
    /// Only in the record of a program. Release 0.11 does not record this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) from_file: Option<FromFile>,
    /// The size of what the settings leave unused. It grows only if a program of an earlier release uses it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unused_audit_bytes: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unused_archive_bytes: Option<u64>,
}

/// The data directory, as a process sees it now.
#[derive(Clone, Copy, Debug)]
pub(super) struct Here<'a> {
    pub(super) data_dir: &'a Path,
    /// Whether it is the directory in which the record was written, and no copy.
    pub(super) is_original: bool,
}

impl Needs {
    /// Returns the needs of a running program. `key_id` is that of its backups.
    pub(super) fn of(config: &Config, key_id: Option<String>) -> Self {
        let data_dir = absolute(&config.data_dir);
        let role = config.role();
        Self {
            data_dir: Folder::at(&data_dir),
            user: os::user(),
            files_user: os::user_of(&root_of(&data_dir).join(super::presence::NAME)),
            is_shared: config.shared,
            is_on_demand: role.is_server() || (config.is_of_file() && !config.is_member()),
            is_declared: config.is_declared,
            is_stand_in: role == Role::StandIn,
            has_peers: config.peers.is_some(),
            from_archive: config.from_archive,
            requires_tokens: config.auth == AuthMode::On,
            memory_bytes: memory_of(config),
            files_in_memory: FilesInMemory::memory_with_files(config).is_some(),
            value_bytes_max: config.value_bytes_max,
            segment_bytes: config.log.segment_bytes,
            audit: config
                .audit
                .as_ref()
                .map(|audit| AuditNeeds::of(audit, &data_dir)),
            backup: BackupNeeds::of(&config.backup, key_id, &data_dir),
            from_file: None,
            unused_audit_bytes: None,
            unused_archive_bytes: None,
        }
    }

    /// Notes the size of the folders that these settings leave unused.
    pub(super) fn measure_unused(&mut self, data_dir: &Path) {
        let has_archive = self.backup.continuous || self.from_archive;
        self.unused_audit_bytes = self.audit.is_none().then(|| audit_bytes(data_dir));
        self.unused_archive_bytes = (!has_archive).then(|| archive_bytes(data_dir));
    }

    /// Returns what a program without settings takes from `concord.toml`, if these are the needs of that file.
    pub(super) const fn parts(&self) -> FromFile {
        FromFile {
            audit: self.audit.is_some(),
            schedule: self.backup.interval_ms.is_some(),
            archive: self.backup.continuous,
            location: self.backup.has_location() || self.backup.key_id.is_some(),
            memory: false,
        }
    }

    /// Returns these needs with only the backups that a start continues.
    pub(super) fn backups_left_by(&self, start: &Config) -> Self {
        let data_dir = absolute(&start.data_dir);
        let here = self.here(&data_dir);
        Self {
            audit: None,
            backup: self
                .backup
                .left_by(start, self.from_file.unwrap_or_default(), here),
            ..self.clone()
        }
    }

    /// Keeps the safeguards of the last program that a start should continue, but cannot reach.
    pub(super) fn keep_unreached(&mut self, program: &Self, start: &Config, data_dir: &Path) {
        let mut left = program.backups_left_by(start);
        if start.run_mode.backups_gap.is_none() {
            left.backup = BackupNeeds::default();
        } else if left.backup != BackupNeeds::default() {
            self.backup.keep_unreached(&left.backup);
        }
        if start.run_mode.lacks_audit {
            left.audit.clone_from(&program.audit);
            self.audit.clone_from(&program.audit);
        }
        self.keep_original(&left, data_dir);
    }

    /// Returns the needs of a process that runs no node.
    pub(super) fn without_node(config: &Config) -> Self {
        let backup = &config.backup;
        // A pipe can be read only once.
        let is_readable = backup
            .encryption_key_file
            .as_ref()
            .is_none_or(|file| file.is_file());
        let keys = is_readable.then(|| backup.encryption_keys().ok()).flatten();
        let key_id = keys.and_then(|keys| keys.ids().first().map(ToString::to_string));
        Self {
            files_user: None,
            ..Self::of(config, key_id)
        }
    }

    /// Returns the needs that `concord.toml` declares with these settings.
    pub(super) fn of_file(config: &Config) -> Self {
        Self {
            is_on_demand: true,
            is_declared: true,
            ..Self::without_node(config)
        }
    }

    /// Returns the role of the recorded program.
    pub(super) const fn role(&self) -> Role {
        if self.is_on_demand {
            return Role::Server;
        }
        if self.is_stand_in {
            return Role::StandIn;
        }
        Role::Application
    }

    /// Returns whether a start with defaults must continue these settings.
    pub(super) fn declares(&self) -> bool {
        let is_member = self.has_peers || self.from_archive;
        self.is_declared || is_member || self.audit.is_some() || self.backup != BackupNeeds::default()
    }

    /// Returns whether only the server or a stand-in has been the program of this store.
    pub(super) fn is_of_script(&self) -> bool {
        self.role() != Role::Application && !self.has_peers && !self.from_archive
    }

    /// Returns whether a program that records nothing has written an audit log or an archive since.
    pub(super) fn is_outdated(&self, data_dir: &Path) -> bool {
        self.unused_audit_bytes
            .is_some_and(|bytes| audit_bytes(data_dir) > bytes)
            || self
                .unused_archive_bytes
                .is_some_and(|bytes| archive_bytes(data_dir) > bytes)
    }

    /// Returns these needs of a guest that has taken over, with what only a start of the program changes.
    pub(super) fn continuing(mut self, program: &Self, data_dir: &Path) -> Self {
        self.memory_bytes = program.memory_bytes.or(self.memory_bytes);
        // I34: only a process with a declaration of its own becomes the program.
        self.is_on_demand = program.is_on_demand && (self.is_on_demand || !self.is_declared);
        self.is_stand_in = program.is_stand_in && !self.is_declared;
        self.is_declared |= program.is_declared;
        self.requires_tokens |= program.requires_tokens;
        self.audit = self.audit.or_else(|| program.audit.clone());
        self.backup.continue_from(&program.backup);
        let both = self.from_file.zip(program.from_file);
        self.from_file = both.map(|(own, program)| FromFile {
            audit: own.audit || program.audit,
            schedule: own.schedule || program.schedule,
            archive: own.archive || program.archive,
            location: own.location || program.location,
            memory: program.memory,
        });
        self.keep_original(program, data_dir);
        self
    }

    pub(super) fn here<'a>(&self, data_dir: &'a Path) -> Here<'a> {
        Here {
            data_dir,
            is_original: self.data_dir.is_identical(&Folder::at(data_dir)),
        }
    }

    /// Returns the settings of these needs that `next` lacks.
    pub(super) fn dropped_by(&self, next: &Self) -> Vec<&'static str> {
        let settings = [
            ("the audit log", self.audit.is_some() && next.audit.is_none()),
            (
                "scheduled backups",
                self.backup.interval_ms.is_some() && next.backup.interval_ms.is_none(),
            ),
            ("the archive", self.backup.continuous && !next.backup.continuous),
            (
                "the encryption of backups",
                self.backup.key_id.is_some() && next.backup.key_id.is_none(),
            ),
        ];
        let dropped = settings.into_iter().filter(|(_, is_dropped)| *is_dropped);
        dropped.map(|(name, _)| name).collect()
    }

    /// Returns the safeguards of these needs that a node with the needs `owner` does not provide.
    pub(super) fn lacked_by(&self, owner: &Self) -> Vec<&'static str> {
        let mut lacked = self.dropped_by(owner);
        if self.backup.is_regular()
            && owner.backup.is_regular()
            && !self.backup.has_location_of(&owner.backup)
        {
            lacked.push("another location of the backups");
        }
        lacked
    }
}

fn audit_bytes(data_dir: &Path) -> u64 {
    bytes_in(&data_dir.join(AuditNeeds::DEFAULT_DIR))
}

fn archive_bytes(data_dir: &Path) -> u64 {
    let entries = fs::read_dir(data_dir.join(BACKUPS))
        .into_iter()
        .flatten()
        .flatten();
    let archives = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(ARCHIVE_FOLDER));
    archives.map(|archive| bytes_in(&archive.path())).sum()
}

/// Returns the size of the files in a folder, and in the folders below it.
fn bytes_in(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let bytes = |entry: fs::DirEntry| {
        // This follows no link.
        let file = entry.metadata().ok()?;
        Some(if file.is_dir() {
            bytes_in(&entry.path())
        } else {
            file.len()
        })
    };
    entries.filter_map(bytes).sum()
}

/// Returns the memory of a process with these settings, if that is known.
pub(super) fn memory_of(config: &Config) -> Option<u64> {
    node_memory_bytes(config.memory_bytes, usable_memory_bytes())
}

/// A path that is not UTF-8 is not found again, so a command then only reads.
fn text_of(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

fn millis(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).unwrap_or(u64::MAX)
}
