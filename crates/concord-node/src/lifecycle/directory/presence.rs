//! `running.json`: shows a running node to processes that do not share its locks (ADR 143).
//!
//! FUSE, NFS with `nolock` and the shared folders of virtual machines keep locks to one view of a directory.
//!
//! ```text
//!   other view:  creates `running.ask` ──────── still there after 3 s ──▶ replaces `running.json`
//!   owner:            looks every 250 ms ──▶ removes it ──▶ the other view refuses
//! ```
//!
//! An idle owner therefore writes nothing. An owner that was paused for longer looks again before its next write (`fence`).

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use concord_raft::os::OsEntropy;
use concord_raft::ports::Entropy as _;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::manifest::{self, read_small, root_of};
use crate::lifecycle::open_error::{OpenError, OpenErrorKind};
use crate::os;

pub(super) const NAME: &str = "running.json";
/// The file by which another view asks whether the owner is alive. Times of files would not do: some mounts ignore them.
const QUESTION: &str = "running.ask";
/// The time between two looks of the owner.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// How long an owner may take to answer. It covers a mount that caches names for a second in each direction.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The process that runs the node. Later releases only add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Owner {
    /// A random number of this start.
    start: u64,
    pub(super) process: u32,
    pub(super) is_command: bool,
    view: View,
}

/// Processes with equal views share their locks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
struct View {
    boot_id: Option<String>,
    device: Option<u64>,
}

impl View {
    fn of(root: &Path) -> Self {
        Self {
            boot_id: os::boot_id(),
            device: os::device_number(root),
        }
    }
}

/// Returns the process that runs the node, or has not stopped it in order. A damaged file stands for an unknown one.
pub(super) fn read(root: &Path) -> Option<Owner> {
    let bytes = read_small(&root.join(NAME)).ok()?;
    Some(serde_json::from_slice(&bytes).unwrap_or_default())
}

/// Checks that no node runs in another view of the directory. If one has not stopped in order, that takes three seconds.
/// With `to_own`, it then removes the sign of that node.
///
/// # Errors
///
/// [`OpenErrorKind::InUse`] if such a node shows signs of life.
pub async fn check_other_views(data_dir: &Path, to_own: bool) -> Result<(), OpenError> {
    let root = root_of(data_dir);
    let Some(owner) = read(&root).filter(|owner| owner.view != View::of(&root)) else {
        return Ok(());
    };
    let question = root.join(QUESTION);
    match os::create_readable(&question) {
        // Another process asks too, or has ended while it did.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(error) if to_own => {
            let reason = format!(
                "process {} may run in it through another mount or on another machine, and this process cannot ask it \
                 ({error}). If it has ended, delete {NAME}",
                owner.process
            );
            return Err(in_use(data_dir, reason));
        }
        // A reader harms no node. Its caller notices files that change.
        Err(_) => return Ok(()),
        Ok(_) => {}
    }
    let deadline = Instant::now() + ANSWER_TIMEOUT;
    let mut found = Some(owner.clone());
    while found.is_some() && Instant::now() < deadline {
        sleep(LOOK_INTERVAL / 5).await;
        found = read(&root);
        // Opening a file makes a network file system ask its server.
        let is_answered = File::open(&question).is_err();
        if let Some(found) = found.as_ref().filter(|found| is_answered || **found != owner) {
            return Err(in_use(data_dir, alive(found)));
        }
    }
    // The start reports a directory that cannot be changed.
    if to_own && found.is_some() {
        manifest::note_crash(&root, &owner);
        drop(fs::remove_file(root.join(NAME)));
    }
    drop(fs::remove_file(question));
    Ok(())
}

/// Returns whether the sign is that of another view, which this process cannot ask.
pub(super) fn is_out_of_sight(root: &Path) -> bool {
    read(root).is_some_and(|owner| owner.view != View::of(root)) && os::check_writable(root).is_err()
}

fn alive(owner: &Owner) -> String {
    format!(
        "process {} runs in it through another mount or on another machine, which does not share its locks with this \
         one. Use the same mount as that process, or stop it",
        owner.process
    )
}

pub(super) fn in_use(data_dir: &Path, reason: String) -> OpenError {
    OpenError::Shared {
        directory: data_dir.to_owned(),
        kind: OpenErrorKind::InUse,
        reason,
    }
}

/// What an owner finds when it looks at the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    Unchanged,
    /// Another view has asked, and has got its answer.
    Asked,
    Missing,
    /// Another process with the same view has replaced it. That one has the lock, or works in another directory.
    Replaced,
    /// Another view has taken the directory over.
    TakenOver,
}

/// The sign of the node of this process.
#[derive(Debug)]
pub(super) struct Presence {
    root: PathBuf,
    /// It tells the directory from another one that has taken its path.
    inode: Option<u64>,
    owner: Owner,
}

impl Presence {
    /// Creates the file. The caller has the lock of the directory, and has checked the other views.
    ///
    /// # Errors
    ///
    /// If another view has been faster. A full disk is no error: it must not stop a node.
    pub(super) fn create(data_dir: &Path, is_command: bool) -> Result<Self, String> {
        let root = root_of(data_dir);
        let mut start = [0; 8];
        OsEntropy.fill(&mut start);
        let owner = Owner {
            // Exact in a JSON number.
            start: u64::from_le_bytes(start) >> 11,
            process: std::process::id(),
            is_command,
            view: View::of(&root),
        };
        let path = root.join(NAME);
        if let Some(ended) = read(&root).filter(|found| found.view == owner.view) {
            manifest::note_crash(&root, &ended);
            // If the file stays, the next step reports that.
            drop(fs::remove_file(&path));
        }
        match os::create_readable(&path) {
            Ok(mut file) => {
                let text = serde_json::to_vec(&owner).map_err(io::Error::from);
                if let Err(error) = text.and_then(|text| file.write_all(&text)) {
                    tracing::warn!(%error, file = %path.display(), "cannot show other mounts that this node runs");
                    drop(fs::remove_file(&path));
                }
            }
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                return Err(alive(&read(&root).unwrap_or_default()));
            }
            Err(error) => {
                tracing::warn!(%error, file = %path.display(), "cannot show other mounts that this node runs");
            }
        }
        Ok(Self {
            inode: os::inode_of(&root),
            root,
            owner,
        })
    }

    /// Looks at the file, and answers a question. Blocks.
    pub(super) fn look(&self) -> Finding {
        let Some(found) = read(&self.root) else {
            // A process without a free descriptor cannot read it.
            return match self.root.join(NAME).exists() {
                true => Finding::Unchanged,
                false => Finding::Missing,
            };
        };
        if found != self.owner {
            // A damaged file has the start 0, and proves no other node.
            return match found.view == self.owner.view || found.start == 0 {
                true => Finding::Replaced,
                false => Finding::TakenOver,
            };
        }
        // Opening the directory makes a network file system forget which names it lacked.
        drop(File::open(&self.root));
        match fs::remove_file(self.root.join(QUESTION)) {
            Ok(()) => Finding::Asked,
            Err(_) => Finding::Unchanged,
        }
    }

    /// Returns whether the path still leads to the directory of this node, and that has not been emptied.
    pub(super) fn has_directory(&self) -> bool {
        os::inode_of(&self.root) == self.inode && self.root.join("identity").exists()
    }

    /// Returns whether the path leads to any directory.
    pub(super) fn has_path(&self) -> bool {
        self.root.exists()
    }

    /// Returns whether the path leads to no directory, to another one, or to the files of another node.
    pub(super) fn is_replaced(&self) -> bool {
        let is_other = |found: Owner| found.start != 0 && found != self.owner;
        os::inode_of(&self.root) != self.inode || read(&self.root).is_some_and(is_other)
    }

    /// Removes the file, unless it belongs to another process by now.
    pub(super) fn remove(&self) {
        if read(&self.root).as_ref() == Some(&self.owner) {
            // The next owner removes a file that stays.
            drop(fs::remove_file(self.root.join(NAME)));
        }
    }
}
