//! The settings of a program that decide what its directory looks like, in the form in which they are recorded.
//!
//! A secret is recorded only by its id, and by the path of its file.

mod audit;
mod backup;
mod folder;
mod location;
mod sources;
mod value;

use std::fs;
use std::path::Path;
use std::time::Duration;

use concord_core::memory::node_memory_bytes;
use concord_raft::os::usable_memory_bytes;
use serde::{Deserialize, Serialize};

pub(super) use self::audit::AuditSettings;
pub(super) use self::backup::{BackupSettings, UNKNOWN_KEY};
pub(super) use self::folder::{Folder, acceptance, cluster_of};
pub(super) use self::location::Location;
use self::sources::EarlierSources;
pub(super) use self::sources::{Origin, Source, Sources};
pub(super) use self::value::{Group, Setting, Value};
use super::Role;
use super::manifest::{absolute, root_of};
use crate::backups::location::DIRECTORY as BACKUPS;
use crate::configuration::config::{AuthMode, Config};
use crate::memory::files::FilesInMemory;
use crate::os;

/// How the name of the folder of an archive begins.
pub(super) const ARCHIVE_FOLDER: &str = "archive-";
/// The file that marks a folder with encrypted backups.
pub(super) const ENCRYPTED_MARKER: &str = "encrypted.marker";

/// What a process must keep to when it stands in for the program.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct ProgramSettings {
    pub(super) data_dir: Folder,
    /// The user of the process, and that of a file which it has created. They differ on a mount that forces an owner.
    pub(super) user: Option<u32>,
    pub(super) files_user: Option<u32>,
    pub(super) is_shared: bool,
    /// Whether the program is `concord serve`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_on_demand: bool,
    /// Whether the settings are a declaration. Release 0.7 does not record this: see [`ProgramSettings::declares`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_declared: bool,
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
    pub(super) audit: Option<AuditSettings>,
    pub(super) backup: BackupSettings,
    /// Only in the record of a program. Release 0.12 and earlier ones do not record this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) sources: Option<Sources>,
    /// What release 0.12 records instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    from_file: Option<EarlierSources>,
    /// The size of what the settings leave unused. It grows only if a program of an earlier release uses it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unused_audit_bytes: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unused_archive_bytes: Option<u64>,
}

/// Both groups. `None`: no setting of that group differs from its default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Groups {
    pub(super) audit: Option<AuditSettings>,
    pub(super) backups: Option<BackupSettings>,
}

impl Groups {
    pub(super) fn of(settings: &ProgramSettings) -> Self {
        Self {
            audit: settings.audit.clone(),
            backups: settings.backups().cloned(),
        }
    }

    /// Returns the groups in the settings of a process. Blocks.
    pub(super) fn stated_by(config: &Config) -> Self {
        let data_dir = absolute(&config.data_dir);
        let backups = BackupSettings::of(&config.backup, &data_dir);
        Self {
            audit: config
                .audit
                .as_ref()
                .map(|audit| AuditSettings::of(audit, &data_dir)),
            backups: (backups != BackupSettings::default()).then_some(backups),
        }
    }

    pub(super) fn locations(&self) -> impl Iterator<Item = Location> + use<> {
        let of_backups = self.backups.as_ref().and_then(Group::location);
        of_backups
            .into_iter()
            .chain(self.audit.as_ref().and_then(Group::location))
    }
}

/// What a process has for a group that it continues.
#[derive(Clone, Copy, Debug)]
pub(super) struct Means<'a> {
    pub(super) data_dir: &'a Path,
    /// The settings with which it has come. They may have a secret or credentials.
    pub(super) own: &'a Config,
    /// Those of `concord.toml`, which may have them too.
    pub(super) file: Option<&'a Config>,
    /// The settings of the group that its start repeats. It uses its own folder, key and secret for these.
    pub(super) repeated: &'a [&'static str],
    /// Whether it starts as the program. It then runs while the folder of its backups is away.
    pub(super) starts_program: bool,
}

impl<'a> Means<'a> {
    fn configs(self) -> impl Iterator<Item = &'a Config> {
        [self.own].into_iter().chain(self.file)
    }
}

impl ProgramSettings {
    /// Returns these settings of a process in the form of the record. Blocks.
    pub(super) fn of(config: &Config) -> Self {
        let data_dir = absolute(&config.data_dir);
        let role = config.role();
        let groups = Groups::stated_by(config);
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
            audit: groups.audit,
            backup: groups.backups.unwrap_or_default(),
            sources: None,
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

    /// Returns the program that `concord.toml` describes with these settings. Blocks.
    pub(super) fn of_file(config: &Config) -> Self {
        Self {
            is_on_demand: true,
            is_declared: true,
            memory_bytes: config.memory_bytes,
            ..Self::of(config)
        }
    }

    /// Returns the backups, if they have any setting.
    pub(super) fn backups(&self) -> Option<&BackupSettings> {
        Some(&self.backup).filter(|backup| **backup != BackupSettings::default())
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
        self.is_declared || is_member || self.audit.is_some() || self.backups().is_some()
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

    /// Leaves the role to `program`, whose settings this process continues.
    pub(super) const fn continue_as(&mut self, program: &Self) {
        // I34: only a process with a declaration of its own becomes the program.
        self.is_on_demand = program.is_on_demand && (self.is_on_demand || !self.is_declared);
        self.is_stand_in = program.is_stand_in && !self.is_declared;
        self.is_declared |= program.is_declared;
        self.requires_tokens |= program.requires_tokens;
    }

    /// Returns whether these settings were recorded in this directory, and it is no copy. Blocks.
    pub(super) fn is_of(&self, data_dir: &Path) -> bool {
        self.data_dir.is_identical(&Folder::at(data_dir))
    }

    /// Returns the safeguards of these settings that `next` lacks.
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
                self.backup.has_key() && !next.backup.has_key(),
            ),
        ];
        let dropped = settings.into_iter().filter(|(_, is_dropped)| *is_dropped);
        dropped.map(|(name, _)| name).collect()
    }

    /// Returns the safeguards of these settings that a node with the settings `owner` does not provide.
    pub(super) fn lacked_by(&self, owner: &Self) -> Vec<&'static str> {
        let mut lacked = self.dropped_by(owner);
        // A guest that names no location continues that of the owner.
        if self.backup.is_regular()
            && self.backup.has_location()
            && owner.backup.is_regular()
            && !self.backup.has_location_of(&owner.backup)
        {
            lacked.push("another location of the backups");
        }
        lacked
    }
}

fn audit_bytes(data_dir: &Path) -> u64 {
    bytes_in(&data_dir.join(AuditSettings::DEFAULT_DIR))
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
