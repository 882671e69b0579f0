//! Tells a copy of a directory from its original, whose folders and bucket it must not use (I34).
//!
//! A directory that has moved to another file system looks like a copy. Only an operator knows the difference.

use std::path::Path;

use super::locks::is_locked;
use super::manifest::{Found, absolute, root_of};
use super::recorded::{Folder, Groups, Location, ProgramSettings};
use super::settings_file::SettingsFile;
use crate::configuration::config::Config;
use crate::lifecycle::open_error::{OpenError, OpenErrorKind};

/// Says that a location belongs to another directory, and what to do.
pub(super) fn of_original(location: &Location) -> String {
    format!(
        "this directory is a copy, and {location} belongs to the original: give the copy its own or none, and then start \
         its program or `concord serve` on it once. Only if the directory was moved, run `concord accept-move` on it"
    )
}

/// The directory in which the record of this one was written. It is empty for any directory that is no copy.
#[derive(Clone, Debug, Default)]
pub(super) struct Original {
    pub(super) locations: Vec<Location>,
    /// Whether it still has a store. Otherwise this directory may have moved.
    pub(super) is_live: bool,
}

impl Original {
    /// Blocks.
    pub(super) fn of(program: &ProgramSettings, data_dir: &Path) -> Self {
        let mut locations = program.locations_of_original(data_dir);
        let is_live = is_live(program, data_dir);
        if is_live {
            // The record lacks a group of the file that does not apply there. Its folder may still have backups.
            let file = SettingsFile::read(Path::new(&program.data_dir.path));
            locations.extend(file.settings().into_iter().flat_map(ProgramSettings::locations));
        }
        Self { locations, is_live }
    }

    /// Returns why a process may not use its own settings here.
    ///
    /// The settings in `concord.toml` come with each copy. Other settings come from an operator, who may have replaced a disk.
    /// They are refused only while the original exists. The members of a cluster find their copies themselves.
    pub(super) fn conflict(&self, own: &Config, groups: &Groups) -> Option<String> {
        if own.is_member() || !(own.is_of_file() || self.is_live) {
            return None;
        }
        let shared = groups.locations().find(|own| own.is_among(&self.locations))?;
        Some(of_original(&shared))
    }
}

/// Returns whether settings were recorded in another directory, which still has a store. Blocks.
///
/// The original may have moved since, and so have another inode. It then still owns one of these locations.
fn is_live(program: &ProgramSettings, data_dir: &Path) -> bool {
    let original = Path::new(&program.data_dir.path);
    if program.is_of(data_dir) || !original.join("identity").exists() {
        return false;
    }
    let locations: Vec<_> = program.locations().collect();
    // After a move, the former path can be a link to this directory. Its settings are then not yet those of an original.
    let owns_location =
        |own: &ProgramSettings| own.is_of(original) && own.locations().any(|it| it.is_among(&locations));
    program.is_of(original)
        || Found::read(&root_of(original))
            .program()
            .is_some_and(owns_location)
}

/// Records that a directory is no copy, but has moved. Returns its former path, or `None` if it has not moved. Blocks.
///
/// # Errors
///
/// If it has no store, if a process has it open, if its former path has another store, or the error of the disk.
pub fn accept_move(data_dir: &Path) -> Result<Option<String>, OpenError> {
    let data_dir = absolute(data_dir);
    let root = root_of(&data_dir);
    let error = |kind, reason: String| OpenError::Shared {
        directory: data_dir.clone(),
        kind,
        reason,
    };
    if !root.join("identity").exists() {
        return Err(error(
            OpenErrorKind::Config,
            "it has no store: check the path".to_owned(),
        ));
    }
    let Some(mut record) = Found::read(&root).record().cloned() else {
        return Ok(None);
    };
    let Some(program) = record
        .program
        .as_mut()
        .filter(|program| !program.is_of(&data_dir))
    else {
        return Ok(None);
    };
    let former = program.data_dir.path.clone();
    // Any other store there may be the original, also one that has moved itself or that this user cannot read.
    let has_store = Path::new(&former).join("identity").try_exists().unwrap_or(true);
    if has_store && !Folder::at(Path::new(&former)).is_identical(&Folder::at(&data_dir)) {
        let reason =
            format!("a store still exists at {former}, and may be its original: remove or rename that first");
        return Err(error(OpenErrorKind::Refused, reason));
    }
    if is_locked(&root.join("LOCK")) == Some(true) {
        return Err(error(
            OpenErrorKind::InUse,
            "a process has it open: stop that first".to_owned(),
        ));
    }
    program.move_to(&data_dir);
    record.amend(&root).map_err(|cause| {
        error(
            OpenErrorKind::StorageFailed,
            format!("cannot record the move: {cause}"),
        )
    })?;
    Ok(Some(former))
}
