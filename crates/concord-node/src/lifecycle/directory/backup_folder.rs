//! Keeps the backups of a node in the folder that the operator has given them (I34, ADR 143).
//!
//! A node may start while the disk of the backups is not mounted, or in a container without it. It then serves, but uses no
//! file at that path. It continues when the folder is back, or when an operator accepts a new one.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_raft::offline::overview;
use concord_raft::os::OsDisk;
use concord_raft::ports::{Disk, DiskFile, DiskLock, OpenMode};
use parking_lot::Mutex;

use super::manifest::{Found, absolute, root_of};
use super::recorded::{Folder, acceptance, cluster_of};
use crate::configuration::config::Config;
use crate::lifecycle::local::directory_facts::Problem;
use crate::lifecycle::open_error::{OpenError, OpenErrorKind};
use crate::os;

const ROOT: u32 = 0;
const REMEDY: &str = "mount its disk, also in each container. If the backups are lost or have moved, create the folder, and \
                      run `concord accept-move` on the data directory";

/// The folder `backup.dir` of a node, outside its data directory.
#[derive(Debug)]
pub(super) struct BackupFolder {
    data_dir: PathBuf,
    /// The folder as it was last used.
    known: Mutex<Folder>,
    is_of_server: bool,
}

impl BackupFolder {
    /// Returns `None` if the backups are in the data directory or in a bucket. Blocks.
    pub(super) fn of(config: &Config) -> Option<Self> {
        let data_dir = absolute(&config.data_dir);
        let mut found = Folder::of(config.backup.dir.as_ref()?, &data_dir);
        if !found.is_outside() {
            return None;
        }
        let record = Found::read(&root_of(&data_dir));
        // A start that was refused beside backups has written none. The operator may have moved them away since.
        let has_store = overview(&data_dir, &OsDisk).ok().is_none_or(|it| it.has_store);
        if has_store && let Some(seen) = record.program().and_then(|program| program.backup.dir.as_ref()) {
            found.remember(seen);
        }
        let folder = Self {
            data_dir,
            known: Mutex::new(found),
            is_of_server: config.role().is_server(),
        };
        // This adopts a folder that an operator has accepted since the last start. `problem` reports a failure.
        folder.note_backups();
        Some(folder)
    }

    /// Returns the folder to record.
    pub(super) fn known(&self) -> Folder {
        self.known.lock().clone()
    }

    /// Checks that the path leads to the folder of the backups. Blocks.
    fn check(&self) -> Result<(), String> {
        let known = self.known();
        let found = known.present();
        if known.is_identical(&found) {
            return Ok(());
        }
        // A folder that has never existed has held no backups, so the node may create it.
        if !known.exists() || known.is_continued_by(&found, &self.data_dir) || known.is_unused_like(&found) {
            let continued = found.continuing(&known);
            *self.known.lock() = continued;
            return Ok(());
        }
        let state = match found.exists() {
            true => "is another folder than before",
            false => "is missing",
        };
        Err(format!("backup.dir ({}) {state}", known.path))
    }

    /// Notes by which backup the folder is recognized from now on. Blocks.
    fn note_backups(&self) {
        if self.check().is_ok() {
            // The thread of the directory takes this lock too, and must not wait for a disk that hangs.
            let mut known = self.known();
            known.note_backups();
            *self.known.lock() = known;
        }
    }

    /// Returns what is wrong with the folder. Blocks.
    pub(super) fn problem(&self) -> Option<Problem> {
        if let Err(state) = self.check() {
            return Some(Problem {
                lacks_safeguard: true,
                message: format!("{state}, so the node makes no backups"),
                advice: REMEDY.to_owned(),
            });
        }
        let known = self.known();
        if !known.exists() {
            return None;
        }
        let path = Path::new(&known.path);
        if let Err(error) = os::check_writable(path) {
            return Some(Problem {
                lacks_safeguard: true,
                message: format!("the node cannot write backup.dir ({}): {error}", known.path),
                advice: "give the folder and its files to the user of the data directory".to_owned(),
            });
        }
        if !self.is_of_server {
            return None;
        }
        // A restore by root below a folder of root leaves this state. It only warns, because a container can have it too.
        let user = os::user_of(path)?;
        (os::user() == Some(ROOT) && user != ROOT).then(|| Problem {
            lacks_safeguard: false,
            message: format!(
                "the store belongs to root, but backup.dir ({}) to uid {user}",
                known.path
            ),
            advice: format!(
                "if the clients run as that user, stop the server, and run `chown -R {user}` on both"
            ),
        })
    }
}

/// Marks the folder which is now at `backup.dir` as that of the cluster. Each running node that sees it follows by itself.
/// Returns its path, or `None` if it is the recorded folder. Blocks.
///
/// # Errors
///
/// If the folder is missing, or the error of the disk.
pub fn accept_backup_folder(data_dir: &Path) -> Result<Option<String>, OpenError> {
    let error = |kind, reason| OpenError::Shared {
        directory: absolute(data_dir),
        kind,
        reason,
    };
    let mut program = Found::read(&root_of(data_dir)).program().cloned();
    let Some(recorded) = program.as_mut().and_then(|program| program.backup_folder()) else {
        return Ok(None);
    };
    let found = recorded.present();
    if !recorded.exists() || recorded.is_continued_by(&found, data_dir) {
        return Ok(None);
    }
    let path = Path::new(&found.path);
    if !found.exists() {
        let reason = format!(
            "backup.dir ({}) is missing: mount or create that folder, and repeat this command",
            found.path
        );
        return Err(error(OpenErrorKind::Refused, reason));
    }
    let Some(cluster_id) = cluster_of(data_dir) else {
        let reason = "this user finds no store in it: run the command as the user of the node";
        return Err(error(OpenErrorKind::Refused, reason.to_owned()));
    };
    let marked = os::create_readable(&path.join(acceptance(cluster_id)));
    if let Err(cause) = marked.and_then(|_| OsDisk.sync_dir(path)) {
        let reason = format!("cannot write backup.dir ({}): {cause}", found.path);
        return Err(error(OpenErrorKind::StorageFailed, reason));
    }
    Ok(Some(found.path))
}

/// The disk of the backups. It refuses all paths while the folder is another one.
#[derive(Debug)]
pub(super) struct CheckedDisk {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) folder: Arc<BackupFolder>,
}

impl CheckedDisk {
    fn checked(&self) -> io::Result<&dyn Disk> {
        match self.folder.check() {
            Ok(()) => Ok(&*self.disk),
            Err(state) => Err(io::Error::other(format!("{state}: {REMEDY}"))),
        }
    }

    /// Makes a change of the name `path`. The files of an archive change each second, and do not identify the folder.
    fn change(&self, path: &Path, change: impl FnOnce(&dyn Disk) -> io::Result<()>) -> io::Result<()> {
        change(self.checked()?)?;
        let known = self.folder.known();
        if known.is_unused() || path.parent() == Some(Path::new(&known.path)) {
            self.folder.note_backups();
        }
        Ok(())
    }
}

impl Disk for CheckedDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.change(path, |disk| disk.create_dir_all(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let names = self.checked()?.list(path)?;
        // A follower writes nothing, so it learns here of the backups of its leader.
        if self.folder.known().is_unused() && !names.is_empty() {
            self.folder.note_backups();
        }
        Ok(names)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        self.checked()?.open(path, mode)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.checked()?.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.change(to, |disk| disk.rename(from, to))
    }

    fn rename_new(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.change(to, |disk| disk.rename_new(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.change(path, |disk| disk.remove(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.checked()?.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.checked()?.lock(path)
    }

    fn free_bytes(&self, path: &Path) -> Option<u64> {
        self.disk.free_bytes(path)
    }

    fn drop_cached(&self, path: &Path) {
        self.disk.drop_cached(path);
    }
}
