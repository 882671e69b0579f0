//! The data directory under the name `etcd`. As in etcd, the data of a member is in `member`, and nowhere else.
//!
//! ```text
//!   member/concord/                     the files of the node
//!   member/snap/db, member/wal/*.wal    a notice: scripts find the usual paths, and etcd fails to start
//!   member.etcd/                        the files of etcd before the last adoption
//!   member.adopting/                    the next `member`, until it is complete
//! ```
//!
//! Release 0.3 kept the files of the node directly in the data directory, and had a file `member` after an adoption.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_core::{MachineVersion, Store};
use concord_raft::StorageError;
use concord_raft::offline::{self, Adoption, Survivor};
use concord_raft::os::OsDisk;
use concord_raft::ports::Disk as _;

use super::error::AdoptError;
use crate::os;

pub(super) const MEMBER: &str = "member";
pub(super) const KEPT: &str = "member.etcd";
pub(super) const STAGED: &str = "member.adopting";
/// The files of the node, within [`MEMBER`].
pub(super) const NODE: &str = "concord";
/// The database of etcd, within [`MEMBER`].
pub(super) const DATABASE: &str = "snap/db";
const FIRST_LOG: &str = "wal/0000000000000000-0000000000000000.wal";
const IDENTITY: &str = "identity";
/// What a node can have directly in its data directory. The last two show that it has used it, and are removed last.
const FLAT: [&str; 16] = [
    "log",
    "snapshots",
    "damaged",
    "promise",
    "removed",
    "outdated",
    "terms",
    "copied",
    "other-cluster",
    "seen-cluster",
    "replaced",
    "recovered-from",
    "etcd-peer-urls",
    "LOCK",
    "restoring",
    IDENTITY,
];

/// Later releases recognise the notice by this beginning.
const NOTICE_START: &str = "This is not a file of etcd.";
const NOTICE: &str = " Concord keeps the data of this member in member/concord.
This file keeps etcd from starting here with an empty store. A copy of it is no backup.
For a backup, or to return to etcd, run `etcdctl snapshot save`.
";

/// Returns the directory with data of etcd that waits for its adoption. Changes nothing.
pub(super) fn find(root: &Path) -> Result<Option<PathBuf>, AdoptError> {
    let (member, kept) = (root.join(MEMBER), root.join(KEPT));
    let refused = |reason: &str| Err(AdoptError::new(root, reason));
    match (offline::adoption(root, &OsDisk)?, is_of_etcd(&member)?) {
        (Adoption::InUse, true) if member.join(NODE).exists() => refused(
            "`member` has files of etcd beside the data of Concord in `member/concord`: replace the whole directory \
             `member`, or remove `member/snap` and `member/wal`",
        ),
        (Adoption::InUse, true) => refused(
            "it has data of etcd in `member` and data of Concord beside it: move the one away that is out of date",
        ),
        (Adoption::NotBegun | Adoption::Interrupted, true) => Ok(Some(member)),
        // Release 0.3 had moved the files of etcd already.
        (Adoption::Interrupted, false) => Ok(is_of_etcd(&kept)?.then_some(kept)),
        (Adoption::NotBegun, false) if member.is_file() && kept.is_dir() => refused(
            "it was adopted before, and the data of Concord is gone. Remove the file `member` to start without data. \
             `member.etcd` lacks all writes since the adoption",
        ),
        (Adoption::InUse | Adoption::NotBegun, false) => Ok(None),
    }
}

fn is_of_etcd(member: &Path) -> Result<bool, AdoptError> {
    let (path, mut start) = (member.join(DATABASE), Vec::new());
    match File::open(&path).and_then(|file| file.take(NOTICE_START.len() as u64).read_to_end(&mut start)) {
        Ok(1..) => Ok(start != NOTICE_START.as_bytes()),
        Err(error) if ![ErrorKind::NotFound, ErrorKind::NotADirectory].contains(&error.kind()) => {
            Err(AdoptError::io(&path, &error))
        }
        // Incomplete data of etcd must not start as an empty store.
        Ok(0) | Err(_) => {
            let has = |name| member.join(name).exists();
            Ok(!has(NODE) && ["snap", "wal", "wal.tmp"].into_iter().any(has))
        }
    }
}

/// Returns whether a node of Concord has used this data directory.
pub(super) fn is_of_concord(root: &Path) -> bool {
    root.join(MEMBER).is_file() || root.join(MEMBER).join(NODE).exists()
}

fn failed(root: &Path) -> impl Fn(io::Error) -> AdoptError {
    move |error| StorageError::io("write", &root.join(MEMBER), 0, error).into()
}

/// Replaces the data of etcd in `found` by the files that `write` puts into a new directory.
pub(super) fn replace(
    root: &Path,
    found: &Path,
    write: impl FnOnce(&Path) -> Result<(), StorageError>,
) -> Result<(), AdoptError> {
    let (member, staged) = (root.join(MEMBER), root.join(STAGED));
    resume(root)?;
    let begin = || {
        if found != member {
            remove(&member)?;
            fs::rename(found, &member)?;
        }
        if root.join("restoring").exists() {
            remove_flat(root)?;
        }
        create(&staged)
    };
    begin().map_err(failed(root))?;
    if let Err(error) = write(&staged.join(NODE)) {
        // etcd may need the space. If this fails too, the next start removes the directory.
        drop(remove_member(&staged));
        return Err(error.into());
    }
    // In one step if the file system can do that, because etcd starts empty while there is no `member`.
    if os::exchange(&member, &staged).is_err() {
        keep(root, &member).map_err(failed(root))?;
    }
    resume(root)
}

/// Completes a replacement of `member` that has begun, or drops one that was only prepared.
pub(super) fn resume(root: &Path) -> Result<(), AdoptError> {
    let (member, staged) = (root.join(MEMBER), root.join(STAGED));
    let done = if !staged.exists() {
        return Ok(());
    } else if is_of_etcd(&staged)? && !member.join(NODE).exists() {
        return Err(AdoptError::new(
            &staged,
            "Concord needs this name: move the directory away",
        ));
    } else if is_of_etcd(&staged)? {
        keep(root, &staged)
    } else if !member.exists() && staged.join(NODE).join(IDENTITY).exists() && !root.join(IDENTITY).exists() {
        fs::rename(&staged, &member)
    } else {
        remove_member(&staged)
    };
    done.and_then(|()| OsDisk.sync_dir(root)).map_err(failed(root))
}

/// Moves the files of etcd to [`KEPT`]. Those of an earlier adoption get a number.
fn keep(root: &Path, files: &Path) -> io::Result<()> {
    let kept = root.join(KEPT);
    let mut numbered = (1..=u16::MAX).map(|number| root.join(format!("{KEPT}.{number}")));
    if kept.exists()
        && let Some(free) = numbered.find(|path| !path.exists())
    {
        fs::rename(&kept, free)?;
    }
    fs::rename(files, kept)
}

/// Gives a data directory its directory `member`, in which a node then keeps its files. Call it after
/// [`adopt`](super::adopt). Blocks.
///
/// The files of a node that are directly in the data directory move there, unless the node may still return to release 0.3.
///
/// # Errors
///
/// If the directory cannot be written, has data of etcd, or has the files of two nodes.
pub fn create_member_directory(data_dir: &Path) -> Result<(), AdoptError> {
    let member = data_dir.join(MEMBER);
    if let Some(found) = find(data_dir)? {
        return Err(AdoptError::new(&found, "the data of etcd is not adopted yet"));
    }
    if !member.join(NODE).exists() && offline::adoption(data_dir, &OsDisk)? != Adoption::NotBegun {
        if let Err(reason) = move_flat(data_dir) {
            tracing::warn!("the data stays outside of the directory `member` until a later start: {reason}");
        }
        return resume(data_dir);
    }
    if let Ok(identity) = fs::read(data_dir.join(IDENTITY)) {
        if fs::read(member.join(NODE).join(IDENTITY)).ok() != Some(identity) {
            let reason = "it has the files of one node, and `member/concord` those of another: move the outdated ones away";
            return Err(AdoptError::new(data_dir, reason));
        }
        remove_flat(data_dir).map_err(failed(data_dir))?;
    }
    create(&member).map_err(failed(data_dir))
}

/// Removes the directory `member` if no node has written into it. Scripts would take it for the data of a member.
pub fn remove_unused_member_directory(data_dir: &Path) {
    let member = data_dir.join(MEMBER);
    let is_unused = OsDisk
        .list(&member.join(NODE))
        .is_ok_and(|names| names.is_empty());
    if is_unused
        && matches!(is_of_etcd(&member), Ok(false))
        && let Err(error) = remove_member(&member)
    {
        tracing::warn!(%error, "cannot remove the unused directory `member`");
    }
}

/// Moves the files of a node into `member`. Each has both names until `member` is complete.
fn move_flat(root: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let (member, staged) = (root.join(MEMBER), root.join(STAGED));
    let locked = Survivor::<Store>::open(root, Arc::new(OsDisk))?;
    if locked.view().version().version < MachineVersion::FIFTH && locked.facts().members.len() > 1 {
        return Err("the cluster can still return to release 0.3, which would not find it there".into());
    }
    create(&staged)?;
    for name in FLAT.into_iter().filter(|name| root.join(name).exists()) {
        link(&root.join(name), &staged.join(NODE).join(name))?;
    }
    OsDisk.sync_dir(&staged.join(NODE))?;
    if member.is_file() {
        fs::remove_file(&member)?;
    }
    fs::rename(&staged, &member)?;
    OsDisk.sync_dir(root)?;
    tracing::info!("moved the data of this node to `member/concord`");
    Ok(remove_flat(root)?)
}

fn link(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_symlink() {
        return os::symlink(&from.canonicalize()?, to);
    }
    if !from.is_dir() {
        return fs::hard_link(from, to);
    }
    OsDisk.create_dir_all(to)?;
    for name in OsDisk.list(from)? {
        link(&from.join(&name), &to.join(&name))?;
    }
    OsDisk.sync_dir(to)
}

/// Creates what is missing of a directory `member`, durably.
fn create(member: &Path) -> io::Result<()> {
    if member.is_file() {
        fs::remove_file(member)?;
    }
    OsDisk.create_dir_all(&member.join(NODE))?;
    for path in [DATABASE, FIRST_LOG].map(|name| member.join(name)) {
        if let Some(directory) = path.parent()
            && !fs::metadata(&path).is_ok_and(|file| file.len() > 0)
        {
            OsDisk.create_dir_all(directory)?;
            let mut file = File::create(&path)?;
            file.write_all([NOTICE_START, NOTICE].concat().as_bytes())?;
            file.sync_all()?;
            OsDisk.sync_dir(directory)?;
        }
    }
    member
        .ancestors()
        .take(2)
        .try_for_each(|directory| OsDisk.sync_dir(directory))
}

/// Removes what [`create`] has made. In this order, a remainder looks like the data of neither program.
fn remove_member(member: &Path) -> io::Result<()> {
    remove(&member.join(NODE).join(IDENTITY))?;
    ["wal", "snap", NODE]
        .into_iter()
        .try_for_each(|name| remove(&member.join(name)))?;
    fs::remove_dir(member)
}

fn remove_flat(root: &Path) -> io::Result<()> {
    FLAT.into_iter().try_for_each(|name| remove(&root.join(name)))?;
    OsDisk.sync_dir(root)
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}
