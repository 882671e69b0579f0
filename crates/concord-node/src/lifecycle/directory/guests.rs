//! `declared-NUMBER.json`: the settings of a living guest (I34). They change no setting of the directory until it takes over.

use std::fs;
use std::path::{Path, PathBuf};

use concord_raft::os::OsEntropy;
use concord_raft::ports::Entropy as _;
use serde::{Deserialize, Serialize};

use super::locks::{HeldFile, is_locked};
use super::recorded::ProgramSettings;
use crate::configuration::config::Config;

/// The name of a guest's declaration has this prefix, a random number and this suffix.
const OF_GUEST: (&str, &str) = ("declared-", ".json");

/// The declaration of a program that is a guest. The owner hands over to it, or reports what it lacks.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct GuestDeclaration {
    pub(super) process: u32,
    pub(super) settings: ProgramSettings,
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
            settings: ProgramSettings::of(config),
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
