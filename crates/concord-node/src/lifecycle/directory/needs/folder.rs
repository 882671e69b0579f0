//! A recorded folder, and how to tell it from a copy and from another folder at its path.

use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{Here, absolute, of_original, text_of};
use crate::os;

/// A folder. One inside the data directory has a relative path, so that it moves with that.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(in crate::lifecycle::directory) struct Folder {
    pub(in crate::lifecycle::directory) path: String,
    /// `None` while the folder does not exist.
    inode: Option<u64>,
    /// Two volumes can give the same inode number, so these tell them apart. Release 0.8 records neither.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    created_ns: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    volume: Option<u64>,
}

impl Folder {
    /// Looks at the folder that has this path now.
    pub(in crate::lifecycle::directory) fn at(path: &Path) -> Self {
        Self {
            path: text_of(path),
            inode: os::inode_of(path),
            created_ns: os::created_ns(path),
            volume: os::volume_id(path),
        }
    }

    pub(in crate::lifecycle::directory) fn of(path: &Path, data_dir: &Path) -> Self {
        let path = absolute(path);
        match path.strip_prefix(data_dir) {
            Ok(inside) if !inside.starts_with("..") => Self::inside(&text_of(inside)),
            Ok(_) | Err(_) => Self::at(&path),
        }
    }

    pub(super) fn inside(name: &str) -> Self {
        Self {
            path: name.to_owned(),
            inode: None,
            created_ns: None,
            volume: None,
        }
    }

    /// Looks again at the path of a folder outside the data directory.
    pub(in crate::lifecycle::directory) fn present(&self) -> Self {
        Self::at(Path::new(&self.path))
    }

    /// Returns whether the folder existed when it was looked at.
    pub(in crate::lifecycle::directory) const fn exists(&self) -> bool {
        self.inode.is_some()
    }

    /// Returns whether its file system records the creation of files. Others may also change their inodes at each mount.
    pub(in crate::lifecycle::directory) const fn has_lasting_identity(&self) -> bool {
        self.created_ns.is_some()
    }

    pub(in crate::lifecycle::directory) fn is_outside(&self) -> bool {
        Path::new(&self.path).is_absolute()
    }

    /// Returns whether two looks have found one folder, at any path. A fact counts only if both looks have it.
    pub(in crate::lifecycle::directory) fn is_identical(&self, other: &Self) -> bool {
        let agree =
            |one: Option<u64>, other: Option<u64>| one.zip(other).is_none_or(|(one, other)| one == other);
        self.inode == other.inode
            && agree(self.created_ns, other.created_ns)
            && agree(self.volume, other.volume)
    }

    /// Returns whether two paths mean one folder, which need not exist yet.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        (self.exists() && self.is_identical(other)) || self.without_parents() == other.without_parents()
    }

    fn without_parents(&self) -> PathBuf {
        let mut path = PathBuf::new();
        for part in Path::new(&self.path).components() {
            if part != Component::ParentDir || !path.pop() {
                path.push(part);
            }
        }
        path
    }

    /// Returns the path at which this process finds the folder of a setting, or why it does not.
    pub(super) fn reach(&self, setting: &str, here: Here<'_>) -> Result<PathBuf, String> {
        let path = here.data_dir.join(&self.path);
        if !self.is_outside() {
            return Ok(path);
        }
        if !here.is_original {
            return Err(of_original(&format!("{setting} ({})", self.path)));
        }
        if self.exists() && self.is_identical(&self.present()) {
            return Ok(path);
        }
        // The program creates a new folder when it needs it. This process does so only if it has that volume.
        if !self.exists() && path.parent().is_some_and(Path::is_dir) {
            return Ok(path);
        }
        Err(format!(
            "{setting} ({}) is missing here, or is another folder than the program sees: run this process where the \
             program runs. If the folder is lost, start the program, or follow `concord health`",
            self.path
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_with_the_same_inode_on_another_volume_is_another_one() {
        let folder = |inode, created_ns, volume| Folder {
            path: "/data".to_owned(),
            inode: Some(inode),
            created_ns,
            volume,
        };
        let recorded = folder(12, Some(5), Some(1));
        for (found, is_identical) in [
            (folder(12, Some(5), Some(1)), true),
            (folder(13, Some(5), Some(1)), false),
            (folder(12, Some(6), None), false),
            // The roots of two volumes that were formatted within one second.
            (folder(12, Some(5), Some(2)), false),
            // A record of release 0.8, or a mount that shows only the inode.
            (folder(12, None, None), true),
        ] {
            assert_eq!(recorded.is_identical(&found), is_identical, "{found:?}");
        }
    }
}
