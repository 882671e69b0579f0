//! The files by which processes share a data directory.
//!
//! The node releases its own `LOCK` for a moment when it recovers or repairs itself, and before it has closed its audit
//! log. So the owner holds a second lock from before the start of its node until after the end of it.

use std::path::{Path, PathBuf};
use std::{fs, io};

use concord_input::path::FileId;
use concord_node::config::Config;
use concord_node::directory::{
    LastOwner, Opener, ProgramState, Refusal, Survey, boot_id, is_locked, program_state,
};
use concord_node::{OpenError, OpenErrorKind};
use concord_raft::StorageError;
use concord_raft::offline::node_files;
use concord_raft::os::OsDisk;
use concord_raft::ports::{Disk as _, DiskLock};
use serde::{Deserialize, Serialize};

use super::discovery::Found;
use crate::os;

pub(super) const LOCK: &str = "OWNER";
pub(super) const SOCKET: &str = "owner.sock";
pub(super) const RECORD: &str = "owner.json";
const RECORD_BYTES_MAX: u64 = 64 << 10;

/// What the last owner has said about itself and the directory. Later releases only add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Record {
    /// Only for messages: a process id means nothing in another container, or after the end of its process.
    pub(super) process: u32,
    pub(super) boot_id: Option<String>,
    pub(super) is_starting: bool,
    pub(super) node_id: Option<u64>,
    pub(super) machine_version: u8,
    /// Whether the node needs the settings of its cluster.
    pub(super) is_member: bool,
    /// Whether the last program that has begun to start is `concord serve`, or a restore has created the directory.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_on_demand: bool,
}

/// Who has a directory open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Holder {
    None,
    Owner,
    /// A program without `shared`.
    Unshared,
}

/// A data directory, by its absolute path.
#[derive(Clone, Debug)]
pub(super) struct Directory(PathBuf);

/// The right to run the node of a directory, and to change its socket and its record.
#[derive(Debug)]
pub(super) struct Lock {
    pub(super) directory: Directory,
    file: Option<FileId>,
    _held: Box<dyn DiskLock>,
}

impl Directory {
    pub(super) fn at(path: &Path) -> Self {
        Self(std::path::absolute(path).unwrap_or_else(|_| path.to_owned()))
    }

    /// Creates the directory of a program, and checks that this process may write it.
    pub(super) fn create(path: &Path) -> Result<Self, OpenError> {
        let directory = Self::at(path);
        let checked = OsDisk
            .create_dir_all(path)
            .and_then(|()| os::check_writable(path));
        checked.map_err(|error| directory.failed("this process cannot write it", &error))?;
        Ok(directory)
    }

    /// Checks that the directory of a command has the files of a node, or is about to get them.
    pub(super) fn find(config: &Config) -> Result<Self, OpenError> {
        let directory = Self::at(&config.data_dir);
        match fs::exists(node_files(&directory.0, &OsDisk).join("identity")) {
            Ok(false) if !directory.is_starting() => Err(directory.no_store()),
            Ok(_) => Ok(directory),
            Err(error) => Err(directory.failed("this process cannot read it", &error)),
        }
    }

    pub(super) fn no_store(&self) -> OpenError {
        let reason = if node_files(&self.0, &OsDisk).join("restoring").exists() {
            "a restore into it has not finished: if that does not run any more, delete the directory and restore again"
        } else {
            "it has no store, and a command creates none: check the path"
        };
        self.error(OpenErrorKind::Config, reason)
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    /// Returns the identity of one of its files, if that exists.
    pub(super) fn file(&self, name: &str) -> Option<FileId> {
        Some(FileId::of(&fs::symlink_metadata(self.0.join(name)).ok()?))
    }

    /// Takes the lock, unless another process or handle holds it.
    pub(super) fn lock(&self) -> Result<Option<Lock>, OpenError> {
        match OsDisk.lock(&self.0.join(LOCK)) {
            Ok(held) => Ok(Some(Lock {
                directory: self.clone(),
                file: self.file(LOCK),
                _held: held,
            })),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(self.failed(&format!("cannot lock {LOCK}"), &error)),
        }
    }

    /// Returns the record. Without one, the start of the node makes its own checks.
    pub(super) fn record(&self) -> Record {
        let file = fs::File::open(self.0.join(RECORD)).ok();
        let text = file.and_then(|file| io::read_to_string(io::Read::take(file, RECORD_BYTES_MAX)).ok());
        text.and_then(|text| serde_json::from_str(&text).ok())
            .unwrap_or_default()
    }

    /// Returns whether an owner has the lock, and does not accept guests yet.
    pub(super) fn is_starting(&self) -> bool {
        self.record().is_starting && self.may_have_owner()
    }

    /// A process of another user cannot look at the lock.
    pub(super) fn may_have_owner(&self) -> bool {
        is_locked(&self.0.join(LOCK)) != Some(false)
    }

    /// Returns who has the directory open, as far as this process can see.
    pub(super) fn holder(&self) -> Holder {
        let node_lock = node_files(&self.0, &OsDisk).join("LOCK");
        // In this order, because an owner takes its own lock first, and releases it last.
        let has_node = is_locked(&node_lock) == Some(true);
        match (has_node, is_locked(&self.0.join(LOCK)) == Some(true)) {
            (_, true) => Holder::Owner,
            (true, false) if is_locked(&node_lock) == Some(true) => Holder::Unshared,
            (_, false) => Holder::None,
        }
    }

    /// Collects what decides whether this process may own or read the directory.
    pub(super) fn survey(&self, config: &Config, opener: Opener) -> Survey {
        let (record, mut last_owner) = (self.record(), LastOwner::default());
        last_owner.node_id = record.node_id;
        last_owner.machine_version = record.machine_version;
        last_owner.is_member = record.is_member;
        Survey::of(config, opener, last_owner)
    }

    pub(super) fn program_state(&self, found: &Found) -> ProgramState {
        let state = program_state(&self.0, matches!(found, Found::Owner(_)));
        // An owner of release 0.6 removes its socket when it stops in order.
        let has_left_socket = || matches!(found, Found::Reader(..)) && self.file(SOCKET).is_some();
        match state == ProgramState::Unknown && has_left_socket() {
            true => ProgramState::Crashed,
            false => state,
        }
    }

    /// Returns a warning if every user of the machine can be a guest.
    pub(super) fn openness(&self) -> Option<String> {
        os::is_writable_by_all(&self.0).then(|| {
            format!(
                "every user of this machine may write {}, and so has all permissions in the store without a token: \
                 run `chmod o-w` on it",
                self.0.display()
            )
        })
    }

    /// Returns the error for a process that may not own the directory, or not even read it.
    pub(super) fn refusal(&self, refusal: Refusal, can_read: bool) -> OpenError {
        let what = if can_read { "be its owner" } else { "open it" };
        self.error(
            refusal.kind,
            format!("this process cannot {what}, because {}", refusal.reason),
        )
    }

    /// Returns the error for a directory whose program accepts no guests.
    pub(super) fn unshared(&self) -> OpenError {
        let directory = self.0.clone();
        StorageError::Locked { directory }.into()
    }

    /// Returns the error for a user who may not connect to the owner.
    pub(super) fn denied(&self, failure: &io::Error) -> OpenError {
        let reason = format!(
            "{SOCKET} refuses this user ({failure}): only users who may write the directory can be guests of its owner"
        );
        self.error(OpenErrorKind::Refused, reason)
    }

    /// Names the owner. `process` is its id as the system shows it to this process.
    pub(super) fn describe_owner(&self, process: Option<u32>) -> String {
        let (path, own_id) = (self.0.display(), self.record().process);
        match process {
            Some(id) => format!("the owner of {path} (process {id})"),
            None => format!(
                "the owner of {path} (last known as process {own_id}, in its own container if it has one)"
            ),
        }
    }

    /// Returns the error for a lock that is held by a process that accepts no connection.
    pub(super) fn unreachable(&self, failure: &io::Error) -> OpenError {
        let Record {
            process,
            boot_id: theirs,
            ..
        } = self.record();
        let reason = match theirs.zip(boot_id()) {
            Some((theirs, ours)) if theirs != ours => format!(
                "process {process} of another machine owns it. A network file system shares the lock, but not the \
                 socket: run all processes on one machine, or form a cluster"
            ),
            Some(_) | None => format!(
                "process {process} owns it, but {SOCKET} accepts no connection ({failure}). That process may be \
                 paused, or run on another machine"
            ),
        };
        self.error(OpenErrorKind::InUse, reason)
    }

    pub(super) fn error(&self, kind: OpenErrorKind, reason: impl Into<String>) -> OpenError {
        OpenError::Shared {
            directory: self.0.clone(),
            kind,
            reason: reason.into(),
        }
    }

    pub(super) fn failed(&self, what: &str, error: &io::Error) -> OpenError {
        self.error(OpenErrorKind::StorageFailed, format!("{what}: {error}"))
    }
}

impl Lock {
    /// Returns whether the path still leads to the locked file. If not, another process may own what is there now.
    pub(super) fn is_current(&self) -> bool {
        self.file.is_some() && self.directory.file(LOCK) == self.file
    }

    pub(super) fn change_record(&self, change: impl FnOnce(&mut Record)) {
        self.directory.change_record(change);
    }
}

impl Directory {
    /// Changes the record, atomically. It only helps guests, so a full disk does not stop the node.
    pub(super) fn change_record(&self, change: impl FnOnce(&mut Record)) {
        let (path, before) = (self.0.join(RECORD), self.record());
        let (mut record, temporary) = (before.clone(), path.with_extension("tmp"));
        (record.process, record.boot_id) = (std::process::id(), boot_id());
        change(&mut record);
        if record == before {
            return;
        }
        let text = serde_json::to_vec(&record).map_err(io::Error::other);
        let written = text.and_then(|text| fs::write(&temporary, text));
        if let Err(error) = written.and_then(|()| fs::rename(&temporary, &path)) {
            tracing::debug!(%error, path = %path.display(), "cannot write the record of the owner");
        }
    }
}
