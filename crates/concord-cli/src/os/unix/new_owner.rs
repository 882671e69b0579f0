//! Leaves the files that root creates in a data directory to the user who owns that directory.
//!
//! That user can rename and link files meanwhile. So every change goes through a descriptor, and follows no link.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;

use rustix::fs::{Dir, Mode, OFlags, openat};

/// A restore replaces this file of a refused start, and the content of these folders.
const REPLACED_FILE: &str = "identity";
const REFILLED_FOLDERS: [&str; 2] = ["log", "snapshots"];

/// The user who gets the files that this process is about to create.
#[derive(Debug)]
pub(crate) struct NewOwner {
    /// The data directory, or else the nearest folder above it that exists.
    folder: File,
    user: u32,
    group: u32,
    /// The first folder that is missing on the way to the data directory.
    missing: Option<OsString>,
    /// The files that the data directory had before.
    earlier: Vec<OsString>,
}

impl NewOwner {
    /// Returns `None` unless this process is root, and the directory or its parent belongs to another user.
    pub(crate) fn of(data_dir: &Path) -> io::Result<Option<Self>> {
        if !rustix::process::geteuid().is_root() {
            return Ok(None);
        }
        let data_dir = std::path::absolute(data_dir)?;
        let Some(existing) = data_dir.ancestors().find(|path| path.is_dir()) else {
            return Ok(None);
        };
        let folder = File::open(existing)?;
        let found = folder.metadata()?;
        if found.uid() == 0 {
            return Ok(None);
        }
        let below = data_dir.iter().nth(existing.iter().count());
        let names = fs::read_dir(existing)?.map(|entry| Ok(entry?.file_name()));
        Ok(Some(Self {
            folder,
            user: found.uid(),
            group: found.gid(),
            missing: below.map(OsStr::to_owned),
            earlier: names.collect::<io::Result<_>>()?,
        }))
    }

    pub(crate) const fn user(&self) -> u32 {
        self.user
    }

    /// Gives the user all that this process has created since [`NewOwner::of`].
    pub(crate) fn hand_over(&self) -> io::Result<()> {
        for name in names_in(&self.folder)? {
            let is_on_the_way = self.missing.as_ref().is_none_or(|missing| *missing == name);
            if !is_on_the_way {
                continue;
            }
            if !self.earlier.contains(&name) || name == REPLACED_FILE {
                self.give(&self.folder, &name)?;
            } else if REFILLED_FOLDERS.iter().any(|refilled| name == *refilled) {
                let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::DIRECTORY | OFlags::CLOEXEC;
                self.give_content(&File::from(openat(&self.folder, &name, flags, Mode::empty())?))?;
            }
        }
        Ok(())
    }

    fn give_content(&self, folder: &File) -> io::Result<()> {
        names_in(folder)?
            .iter()
            .try_for_each(|name| self.give(folder, name))
    }

    /// Gives a folder away after its content, so that the user cannot change that content meanwhile.
    fn give(&self, parent: impl AsFd, name: &OsStr) -> io::Result<()> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(openat(parent, name, flags, Mode::empty())?);
        let found = file.metadata()?;
        // This process has created neither the file of another user nor a second name of a file.
        if found.uid() != 0 || (!found.is_dir() && found.nlink() > 1) {
            return Ok(());
        }
        if found.is_dir() {
            self.give_content(&file)?;
        }
        fchown(&file, Some(self.user), Some(self.group))?;
        file.sync_all()
    }
}

fn names_in(folder: &File) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(folder)? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name != "." && name != ".." {
            names.push(name.to_owned());
        }
    }
    Ok(names)
}
