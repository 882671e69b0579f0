//! The declarations of a directory: that of its program, that of `concord.toml`, and those of living guests (I34).
//!
//! Only the program `concord` reads `concord.toml`. It records the result in `declared.json`, for all other processes.

use std::fs;
use std::path::{Path, PathBuf};

use concord_audit::AuditConfig;
use concord_raft::os::OsEntropy;
use concord_raft::ports::Entropy as _;
use serde::{Deserialize, Serialize};

use super::locks::{HeldFile, is_locked};
use super::manifest::{Found, absolute, read_small, replace_file, root_of};
use super::needs::Needs;
use super::{Role, SettingsFile};
use crate::configuration::config::{Config, Secret};

const RECORD: &str = "declared.json";
const FORMAT: u32 = 1;
/// The name of a guest's declaration has this prefix, a random number and this suffix.
const OF_GUEST: (&str, &str) = ("declared-", ".json");

/// What `concord.toml` declares. It has no secret.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct OfFile {
    format: u32,
    /// The id of the text.
    pub(super) id: String,
    /// `limits.memory_bytes`. The memory in `settings` is that of whoever has written this.
    pub(super) memory_bytes: Option<u64>,
    pub(super) settings: Needs,
}

impl OfFile {
    pub(super) fn stored(data_dir: &Path) -> Option<Self> {
        let stored: Self = serde_json::from_slice(&read_small(&data_dir.join(RECORD)).ok()?).ok()?;
        (stored.format == FORMAT).then_some(stored)
    }

    fn of(file: &SettingsFile) -> Self {
        Self {
            format: FORMAT,
            id: file.id.clone(),
            memory_bytes: file.config.memory_bytes,
            settings: Needs::of_file(&file.config),
        }
    }

    pub(super) fn write(&self, data_dir: &Path) -> std::io::Result<()> {
        replace_file(data_dir, RECORD, &serde_json::to_vec(self)?)
    }

    /// Does the same for an operator, who may be root. The file keeps its user.
    pub(super) fn amend(&self, data_dir: &Path) -> std::io::Result<()> {
        crate::os::keeping_owner(&data_dir.join(RECORD), || self.write(data_dir))
    }
}

/// Returns whether the directory has `concord.toml`.
pub(super) fn has_file(data_dir: &Path) -> bool {
    data_dir.join(SettingsFile::NAME).symlink_metadata().is_ok()
}

/// Returns the id of the text of `concord.toml`, if this process can read that. The text may contain secrets.
pub fn settings_id(data_dir: &Path) -> Option<String> {
    let path = data_dir.join(SettingsFile::NAME);
    // Opening another kind of file, such as a pipe, could block.
    let bytes = zeroize::Zeroizing::new(path.is_file().then(|| read_small(&path))?.ok()?);
    let text = Secret::new(String::from_utf8_lossy(&bytes).as_ref());
    Some(AuditConfig::id_of_secret(&text))
}

/// What a directory declares, apart from its guests.
#[derive(Clone, Debug)]
pub(super) struct Declarations {
    /// The recorded program. If that is the server, `file` is newer.
    program: Option<Needs>,
    pub(super) file: Option<OfFile>,
}

impl Declarations {
    /// Reads the declarations. `read` is the content of `concord.toml`, if this process has read it. Blocks.
    pub(super) fn of(data_dir: &Path, found: &Found, read: Option<&SettingsFile>) -> Self {
        let program = found.needs().cloned();
        let stored = has_file(data_dir).then(|| OfFile::stored(data_dir)).flatten();
        let mut file = Self::present_file(stored.as_ref(), read);
        let is_own = read.is_some_and(|read| read.is_own);
        if let Some(file) = &mut file {
            for earlier in stored.iter().map(|it| &it.settings).chain(&program) {
                file.settings.keep_original(earlier, data_dir);
                match is_own {
                    // A process with these settings creates a lost folder of the audit log again, so it records its own.
                    true => file.settings.keep_backup_folder(earlier),
                    false => file.settings.keep_folders(earlier),
                }
            }
            file.settings.memory_bytes = file
                .memory_bytes
                .or(program.as_ref().and_then(|it| it.memory_bytes));
        }
        Self { program, file }
    }

    /// Returns what `concord.toml` declares: as this process has read it, or else as it is recorded.
    fn present_file(stored: Option<&OfFile>, read: Option<&SettingsFile>) -> Option<OfFile> {
        let Some(read) = read else {
            return stored.cloned();
        };
        // The file of a member declares nothing, because no server can use it.
        if read.config.is_member() {
            return None;
        }
        // Another process keeps the record of an unchanged file, because it may see other folders and keys than the owner.
        if !read.is_own && stored.is_some_and(|stored| stored.id == read.id) {
            return stored.cloned();
        }
        Some(OfFile::of(read))
    }

    /// Returns what a process without a declaration continues: the settings of the program, or else those of the file.
    pub(super) fn first(&self) -> Option<&Needs> {
        self.other_program().or(self.of_file()).or(self.program.as_ref())
    }

    /// Returns the settings of a program that is not the server.
    pub(super) fn other_program(&self) -> Option<&Needs> {
        self.program
            .as_ref()
            .filter(|program| program.role() != Role::Server)
    }

    /// Returns whether a program other than the server has a declaration.
    pub(super) fn has_declared_program(&self) -> bool {
        self.other_program().is_some_and(Needs::declares)
    }

    pub(super) fn of_file(&self) -> Option<&Needs> {
        self.file.as_ref().map(|file| &file.settings)
    }

    /// Returns all declarations, each with its source in words.
    pub(super) fn named(&self) -> impl Iterator<Item = (&'static str, &Needs)> {
        let program = self.program.as_ref();
        let program = program.filter(|program| program.role() != Role::Server || self.file.is_none());
        let of_program = program.map(|needs| ("the last program (program.json)", needs));
        of_program
            .into_iter()
            .chain(self.of_file().map(|needs| (SettingsFile::NAME, needs)))
    }
}

/// Records what `concord.toml` declares, if this process has read it. Blocks.
pub fn record_settings_file(config: &Config) {
    let Some(read) = config.settings_file.as_deref() else {
        return;
    };
    let data_dir = absolute(&config.data_dir);
    let file = Declarations::of(&data_dir, &Found::read(&root_of(&data_dir)), Some(read)).file;
    let Some(mut file) = file else { return };
    // The record of the program has the memory.
    file.settings.memory_bytes = None;
    if OfFile::stored(&data_dir).as_ref() != Some(&file)
        && let Err(error) = file.write(&data_dir)
    {
        tracing::warn!(%error, "cannot write {RECORD}: other programs do not see what concord.toml declares");
    }
}

/// The declaration of a program that is a guest. The owner hands over to it, or reports what it lacks.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct GuestDeclaration {
    pub(super) process: u32,
    pub(super) settings: Needs,
}

impl GuestDeclaration {
    /// Shows the declaration of this process until the result is dropped. `None` if it has none. Blocks.
    pub fn show(config: &Config) -> Option<HeldFile> {
        if config.role().is_server() || !config.declares() {
            return None;
        }
        let mut random = [0; 8];
        OsEntropy.fill(&mut random);
        let (prefix, suffix) = OF_GUEST;
        let name = format!("{prefix}{:016x}{suffix}", u64::from_le_bytes(random));
        let declaration = Self {
            process: std::process::id(),
            settings: Needs::without_node(config),
        };
        let shown = HeldFile::create(config.data_dir.join(name), &declaration);
        shown
            .inspect_err(
                |error| tracing::warn!(%error, "cannot show the settings of this guest to the owner"),
            )
            .ok()
    }

    /// Returns the declarations of the living guests. Blocks.
    pub fn all(data_dir: &Path) -> Vec<Self> {
        files_of_guests(data_dir)
            .filter_map(|path| HeldFile::read(&path))
            .collect()
    }

    /// Removes the files of guests that were killed. Blocks.
    pub(super) fn remove_ended(data_dir: &Path) {
        for path in files_of_guests(data_dir).filter(|path| is_locked(path) == Some(false)) {
            // The next owner tries again.
            drop(fs::remove_file(path));
        }
    }
}

fn files_of_guests(data_dir: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(data_dir).into_iter().flatten().flatten();
    let is_of_guest = |entry: &fs::DirEntry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        name.starts_with(OF_GUEST.0) && name.ends_with(OF_GUEST.1)
    };
    entries.filter(is_of_guest).map(|entry| entry.path())
}
