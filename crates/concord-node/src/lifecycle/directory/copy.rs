//! Tells a copy of a directory from its original, whose folders and bucket it must not use (I34).
//!
//! A directory that has moved to another file system looks like a copy. Only an operator knows the difference.

use std::path::Path;

use super::declared::{Declarations, OfFile};
use super::locks::is_locked;
use super::manifest::{Found, absolute, root_of};
use super::needs::{Folder, Needs};
use crate::configuration::config::Config;
use crate::lifecycle::open_error::{OpenError, OpenErrorKind};

/// Says that a location belongs to another directory, and what to do.
pub(super) fn of_original(location: &str) -> String {
    format!(
        "this directory is a copy, and {location} belongs to the original: give the copy its own or none, and then start \
         its program or `concord serve` on it once. Only if the directory was moved, run `concord accept-move` on it"
    )
}

/// Returns why settings cannot apply here, if they were recorded in another directory and name a location outside it.
pub(super) fn copy_of(needs: &Needs, data_dir: &Path) -> Option<String> {
    let location = needs
        .locations()
        .next()
        .filter(|_| !needs.here(data_dir).is_original)?;
    Some(of_original(&location.to_string()))
}

/// Returns whether settings were recorded in another directory, which still has a store. Blocks.
///
/// The original may have moved since, and so have another inode. It then still owns one of these locations.
pub(super) fn has_live_original(needs: &Needs, data_dir: &Path) -> bool {
    let original = Path::new(&needs.data_dir.path);
    if needs.here(data_dir).is_original || !original.join("identity").exists() {
        return false;
    }
    // After a move, the former path can be a link to this directory. Its settings are then not yet those of an original.
    let owns_location = |own: &Needs| own.here(original).is_original && own.shared_location(needs).is_some();
    needs.here(original).is_original
        || Declarations::of(original, &Found::read(&root_of(original)), None)
            .named()
            .any(|(_, own)| owns_location(own))
}

/// Returns why a process may not use its own settings here.
///
/// The settings in `concord.toml` come with each copy. Other settings come from an operator, who may have replaced a disk.
/// They are refused only while the original exists. The members of a cluster find their copies themselves.
pub(super) fn conflict(own: &Config, found: &Found, declared: &Declarations) -> Option<String> {
    let data_dir = absolute(&own.data_dir);
    if own.is_member() {
        return None;
    }
    if own.is_of_file() {
        return copy_of(declared.of_file()?, &data_dir);
    }
    let original = found
        .needs()
        .filter(|needs| has_live_original(needs, &data_dir))?;
    let location = Needs::without_node(own).shared_location(original)?;
    Some(of_original(&location))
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
    let (mut record, mut file) = (Found::read(&root).record().cloned(), OfFile::stored(&data_dir));
    let program = record.as_mut().and_then(|record| record.program.as_mut());
    let recorded = program
        .into_iter()
        .chain(file.as_mut().map(|file| &mut file.settings));
    let moved: Vec<_> = recorded
        .filter(|needs| !needs.here(&data_dir).is_original)
        .collect();
    let Some(former) = moved.first().map(|needs| needs.data_dir.path.clone()) else {
        return Ok(None);
    };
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
    for needs in moved {
        needs.move_to(&data_dir);
    }
    if let Some(file) = &mut file {
        // Its relative paths may lead elsewhere now, so the next command reads `concord.toml` again.
        file.id.clear();
    }
    let written = file.map_or(Ok(()), |file| file.amend(&data_dir));
    let written = written.and_then(|()| record.map_or(Ok(()), |record| record.amend(&root)));
    written.map_err(|cause| {
        error(
            OpenErrorKind::StorageFailed,
            format!("cannot record the move: {cause}"),
        )
    })?;
    Ok(Some(former))
}
