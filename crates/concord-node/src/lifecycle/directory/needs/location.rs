//! The folders and the bucket that settings name outside their data directory, and to which directory they belong.

use std::fmt;
use std::path::Path;

use super::{Folder, Needs};

/// A location outside the data directory.
#[derive(Clone, Copy, Debug)]
pub(in crate::lifecycle::directory) enum Location<'a> {
    /// With the name of its setting.
    Folder(&'static str, &'a Folder),
    Bucket(&'a str),
}

impl Location<'_> {
    fn is_same(self, other: Self) -> bool {
        match (self, other) {
            (Self::Folder(_, one), Self::Folder(_, other)) => one.is_same(other),
            (Self::Bucket(one), Self::Bucket(other)) => one == other,
            (Self::Folder(..), Self::Bucket(_)) | (Self::Bucket(_), Self::Folder(..)) => false,
        }
    }
}

impl fmt::Display for Location<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(setting, folder) => write!(f, "{setting} ({})", folder.path),
            Self::Bucket(url) => write!(f, "backup.s3.url ({url})"),
        }
    }
}

impl Needs {
    pub(in crate::lifecycle::directory) fn locations(&self) -> impl Iterator<Item = Location<'_>> {
        let folders = self.folders().filter(|(_, folder)| folder.is_outside());
        let folders = folders.map(|(setting, folder)| Location::Folder(setting, folder));
        folders.chain(self.backup.bucket_url().map(Location::Bucket))
    }

    fn folders(&self) -> impl Iterator<Item = (&'static str, &Folder)> {
        let backups = self.backup.dir.iter().map(|dir| ("backup.dir", dir));
        backups.chain(self.audit.iter().map(|audit| ("audit.dir", &audit.dir)))
    }

    fn outside_folders(&mut self) -> impl Iterator<Item = &mut Folder> {
        let audit = self.audit.iter_mut().map(|audit| &mut audit.dir);
        audit
            .chain(&mut self.backup.dir)
            .filter(|folder| folder.is_outside())
    }

    /// Looks again for the folders that did not exist at the start.
    pub(in crate::lifecycle::directory) fn find_folders(&mut self) {
        for folder in self.outside_folders().filter(|folder| !folder.exists()) {
            *folder = folder.present();
        }
    }

    /// Names a location that both use.
    pub(in crate::lifecycle::directory) fn shared_location(&self, other: &Self) -> Option<String> {
        let mut own = self.locations();
        let shared = own.find(|own| other.locations().any(|other| own.is_same(other)));
        shared.map(|location| location.to_string())
    }

    /// Leaves these settings with the directory of `earlier`, if that is another one and has one of their locations.
    pub(in crate::lifecycle::directory) fn keep_original(&mut self, earlier: &Self, data_dir: &Path) {
        if !earlier.here(data_dir).is_original && self.shared_location(earlier).is_some() {
            self.data_dir = earlier.data_dir.clone();
        }
    }

    /// Takes the folders as an earlier owner has seen them. This process may see other ones at their paths.
    pub(in crate::lifecycle::directory) fn keep_folders(&mut self, earlier: &Self) {
        for folder in self.outside_folders() {
            if let Some(seen) = earlier.seen_at(&folder.path) {
                folder.clone_from(seen);
            }
        }
    }

    /// Returns the folder that existed at this path when these settings were recorded.
    pub(in crate::lifecycle::directory) fn seen_at(&self, path: &str) -> Option<&Folder> {
        let mut folders = self.folders().map(|(_, folder)| folder);
        folders.find(|folder| folder.path == path && folder.exists())
    }

    /// Returns the folder of the backups, if it is outside the data directory.
    pub(in crate::lifecycle::directory) fn backup_folder(&mut self) -> Option<&mut Folder> {
        self.backup.dir.as_mut().filter(|folder| folder.is_outside())
    }

    /// Does what [`Needs::keep_folders`] does, for the folder of the backups alone.
    pub(in crate::lifecycle::directory) fn keep_backup_folder(&mut self, earlier: &Self) {
        if let Some(folder) = self.backup_folder()
            && let Some(seen) = earlier.seen_at(&folder.path)
        {
            folder.clone_from(seen);
        }
    }

    /// Makes these the settings of a directory that has moved, perhaps with its other folders.
    pub(in crate::lifecycle::directory) fn move_to(&mut self, data_dir: &Path) {
        self.data_dir = Folder::at(data_dir);
        for folder in self.outside_folders() {
            let found = folder.present();
            // A missing folder stays recorded, so that no server creates it again.
            if found.exists() {
                *folder = found;
            }
        }
    }
}
