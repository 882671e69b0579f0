//! The folders and the bucket that settings name outside their data directory, and to which directory they belong.

use std::fmt;
use std::path::Path;

use super::{Folder, Group as _, Groups, ProgramSettings};

/// A location outside the data directory.
#[derive(Clone, Debug)]
pub(in crate::lifecycle::directory) enum Location {
    /// With the name of its setting.
    Folder(&'static str, Folder),
    Bucket(String),
}

impl Location {
    pub(in crate::lifecycle::directory) fn is_among(&self, others: &[Self]) -> bool {
        others.iter().any(|other| match (self, other) {
            (Self::Folder(_, one), Self::Folder(_, other)) => one.is_same(other),
            (Self::Bucket(one), Self::Bucket(other)) => one == other,
            (Self::Folder(..), Self::Bucket(_)) | (Self::Bucket(_), Self::Folder(..)) => false,
        })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(setting, folder) => write!(f, "{setting} ({})", folder.path),
            Self::Bucket(url) => write!(f, "backup.s3.url ({url})"),
        }
    }
}

impl ProgramSettings {
    pub(in crate::lifecycle::directory) fn locations(&self) -> impl Iterator<Item = Location> + use<> {
        Groups::of(self).locations()
    }

    /// Returns the locations that belong to another directory than this one. Blocks.
    pub(in crate::lifecycle::directory) fn locations_of_original(&self, data_dir: &Path) -> Vec<Location> {
        let here = Folder::at(data_dir);
        let sources = self.sources.clone().unwrap_or_default();
        let of_audit = self.audit.as_ref().and_then(|audit| audit.location());
        let all = [
            (self.backup.location(), sources.backup),
            (of_audit, sources.audit),
        ];
        let others = all.into_iter().filter(|(_, origin)| {
            !origin
                .data_dir
                .as_ref()
                .unwrap_or(&self.data_dir)
                .is_identical(&here)
        });
        others.filter_map(|(location, _)| location).collect()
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

    /// Returns the folder of the backups, if it is outside the data directory.
    pub(in crate::lifecycle::directory) fn backup_folder(&mut self) -> Option<&mut Folder> {
        self.backup.dir.as_mut().filter(|folder| folder.is_outside())
    }

    /// Makes these the settings of a directory that has moved, perhaps with its other folders.
    pub(in crate::lifecycle::directory) fn move_to(&mut self, data_dir: &Path) {
        self.data_dir = Folder::at(data_dir);
        if let Some(sources) = &mut self.sources {
            sources.audit.data_dir = None;
            sources.backup.data_dir = None;
        }
        for folder in self.outside_folders() {
            let found = folder.present();
            // A missing folder stays recorded, so that no server creates it again.
            if found.exists() {
                *folder = found;
            }
        }
    }
}
