//! A recorded folder, and how to tell it from a copy and from another folder at its path.

use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use concord_raft::backup::BackupFile;
use concord_raft::offline::overview;
use concord_raft::os::OsDisk;
use concord_raft::ports::Disk as _;
use serde::{Deserialize, Serialize};

use super::{ARCHIVE_FOLDER, ENCRYPTED_MARKER, absolute, text_of};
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
    /// In a folder of backups: the name of the newest one, or else of an archive. Empty if it has never had either. `None` if
    /// nobody has looked, as in a record of release 0.9.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    newest: Option<String>,
    /// Where its file system is mounted. Only while it has no backup to be recognized by.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mount_point: Option<String>,
}

impl Folder {
    /// Looks at the folder that has this path now.
    pub(in crate::lifecycle::directory) fn at(path: &Path) -> Self {
        Self {
            path: text_of(path),
            inode: os::inode_of(path),
            created_ns: os::created_ns(path),
            volume: os::volume_id(path),
            newest: None,
            mount_point: None,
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
            newest: None,
            mount_point: None,
        }
    }

    /// Looks again at the path of a folder outside the data directory.
    pub(in crate::lifecycle::directory) fn present(&self) -> Self {
        Self::at(Path::new(&self.path))
    }

    /// Takes what an earlier look has found at this path.
    pub(in crate::lifecycle::directory) fn remember(&mut self, earlier: &Self) {
        if earlier.path == self.path && earlier.exists() {
            self.clone_from(earlier);
        }
    }

    /// Returns whether the folder existed when it was looked at.
    pub(in crate::lifecycle::directory) const fn exists(&self) -> bool {
        self.inode.is_some()
    }

    /// Notes the newest backup. An emptied folder keeps the last name, so that it never counts as new again. Blocks.
    pub(in crate::lifecycle::directory) fn note_backups(&mut self) {
        let names = self.backup_names();
        let newest = names
            .into_iter()
            .max_by_key(|name| (is_backup(name), name.clone()));
        self.newest = newest.or(self.newest.take()).or(Some(String::new()));
        self.mount_point = self.is_unused().then(|| self.find_mount_point()).flatten();
    }

    /// Takes the place of `earlier` as the folder of the backups. Blocks.
    pub(in crate::lifecycle::directory) fn continuing(mut self, earlier: &Self) -> Self {
        self.newest.clone_from(&earlier.newest);
        self.note_backups();
        self
    }

    /// Returns whether `found` is this folder of backups, for the store in `data_dir`. Blocks.
    ///
    /// Its content decides, because an overlay or a new mount gives it another inode and time of creation. An unchanged
    /// folder needs no content, because a script may move each backup away.
    pub(in crate::lifecycle::directory) fn is_continued_by(&self, found: &Self, data_dir: &Path) -> bool {
        if !found.exists() {
            return false;
        }
        if self.is_identical(found) {
            return true;
        }
        self.has_its_content(found, cluster_of(data_dir))
    }

    fn has_its_content(&self, found: &Self, cluster_id: Option<u128>) -> bool {
        let names = found.backup_names();
        let is_named = |name: String| Path::new(&found.path).join(name).exists();
        if cluster_id
            .is_some_and(|id| is_named(format!("{ARCHIVE_FOLDER}{id:032x}")) || is_named(acceptance(id)))
        {
            return true;
        }
        let Some(newest) = self.newest.as_deref().filter(|newest| !newest.is_empty()) else {
            return !names.is_empty();
        };
        // Any member may have replaced the recorded backup. Only older ones may lie under a mount point.
        let is_later = |name: &str| is_backup(name) && (name > newest || !is_backup(newest));
        names
            .iter()
            .any(|name| name == newest || (is_later(name) && found.is_backup_of(name, cluster_id)))
    }

    /// An encrypted backup does not show its cluster. The marker of its folder keeps a node with another key from writing.
    fn is_backup_of(&self, name: &str, cluster_id: Option<u128>) -> bool {
        let folder = Path::new(&self.path);
        match BackupFile::open(Arc::new(OsDisk), &folder.join(name)) {
            Ok(backup) => Some(backup.header().cluster_id) == cluster_id,
            Err(_) => folder.join(ENCRYPTED_MARKER).exists(),
        }
    }

    /// Returns whether this folder has never had a backup or an archive.
    pub(in crate::lifecycle::directory) fn is_unused(&self) -> bool {
        self.newest.as_deref() == Some("")
    }

    /// Returns whether this folder has no backup to be recognized by, and `found` is on the same mount. Blocks.
    pub(in crate::lifecycle::directory) fn is_unused_like(&self, found: &Self) -> bool {
        self.is_unused()
            && found.exists()
            && self.volume == found.volume
            && self.mount_point == found.find_mount_point()
    }

    fn find_mount_point(&self) -> Option<String> {
        let path = Path::new(&self.path).canonicalize().ok()?;
        let device = os::device_number(&path)?;
        let mounted = path
            .ancestors()
            .take_while(|parent| os::device_number(parent) == Some(device));
        mounted.last().map(text_of)
    }

    /// Returns the backups and archives that a node has written. A file from `backup create --to` does not count.
    fn backup_names(&self) -> Vec<String> {
        let mut names = OsDisk.list(Path::new(&self.path)).unwrap_or_default();
        names.retain(|name| is_backup(name) || name.starts_with(ARCHIVE_FOLDER));
        names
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
    pub(in crate::lifecycle::directory) fn is_same(&self, other: &Self) -> bool {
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
    pub(super) fn reach(&self, setting: &str, data_dir: &Path) -> Result<PathBuf, String> {
        let path = data_dir.join(&self.path);
        if !self.is_outside() {
            return Ok(path);
        }
        if self.exists() && self.is_continued_by(&self.present(), data_dir) {
            return Ok(path);
        }
        // The program creates a new folder when it needs it. This process does so only if it has that volume.
        if !self.exists() && path.parent().is_some_and(Path::is_dir) {
            return Ok(path);
        }
        Err(format!(
            "{setting} ({}) is missing here, or is another folder than the program sees: run this process where the \
             program runs. If the folder is lost, start the program with that setting, or follow `concord health`",
            self.path
        ))
    }
}

/// The name of a backup is `TIME-rREVISION-nNODE.backup`, and sorts by its time.
fn is_backup(name: &str) -> bool {
    name.contains("Z-r") && name.ends_with(".backup")
}

/// Returns the cluster of a data directory. Blocks.
pub(in crate::lifecycle::directory) fn cluster_of(data_dir: &Path) -> Option<u128> {
    overview(data_dir, &OsDisk).ok()?.cluster_id
}

/// Returns the name of the empty file by which an operator has accepted a folder for the backups of a cluster.
pub(in crate::lifecycle::directory) fn acceptance(cluster_id: u128) -> String {
    format!("accepted-{cluster_id:032x}.marker")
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
            newest: None,
            mount_point: None,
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

    #[test]
    fn a_folder_of_backups_is_recognized_by_its_newest_one() {
        const NEWEST: &str = "20270102T000000.000Z-r9-n7.backup";
        for (recorded, content, is_continued) in [
            (Some(NEWEST), NEWEST, true),
            (Some(NEWEST), "archive-00000000000000000000000000000007", true),
            (
                Some(NEWEST),
                "accepted-00000000000000000000000000000007.marker",
                true,
            ),
            // Old backups under a mount point, and the files of another store.
            (Some(NEWEST), "archive-00000000000000000000000000000008", false),
            (
                Some(NEWEST),
                "accepted-00000000000000000000000000000008.marker",
                false,
            ),
            (Some(NEWEST), "20270101T000000.000Z-r2-n7.backup", false),
            (Some(NEWEST), "20270103T000000.000Z-r12-n8.backup", false),
            (Some(NEWEST), "by-hand.backup", false),
            (Some("archive-a"), "archive-a", true),
            (Some("archive-a"), "archive-b", false),
            // A record of release 0.9.
            (None, NEWEST, true),
            (None, "lost+found", false),
        ] {
            let root = tempfile::tempdir().unwrap();
            std::fs::write(root.path().join(content), "").unwrap();
            let found = Folder::at(root.path());
            let known = Folder {
                inode: Some(0),
                newest: recorded.map(str::to_owned),
                ..found.clone()
            };
            assert_eq!(
                known.has_its_content(&found, Some(7)),
                is_continued,
                "{recorded:?} {content}"
            );
            assert!(!known.is_unused_like(&found));
        }
    }

    #[test]
    fn a_folder_without_a_backup_is_recognized_by_its_mount() {
        let root = tempfile::tempdir().unwrap();
        let found = Folder::at(root.path());
        let mut known = found.clone().continuing(&found);
        known.inode = Some(0);
        assert!(known.is_unused_like(&found));
        known.mount_point = Some(found.path.clone());
        assert!(!known.is_unused_like(&found));
    }
}
