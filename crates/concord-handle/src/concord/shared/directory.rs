//! The files by which processes share a data directory.
//!
//! The node releases its own `LOCK` for a moment when it recovers or repairs itself, and before it has closed its audit
//! log. So the owner holds a second lock from before the start of its node until after the end of it.

use std::path::{Path, PathBuf};
use std::{fs, io};

use concord_core::version::MachineVersion;
use concord_input::path::FileId;
use concord_node::config::Config;
use concord_node::{OpenError, OpenErrorKind};
use concord_raft::offline::node_files;
use concord_raft::os::OsDisk;
use concord_raft::ports::{Disk as _, DiskLock};
use serde::{Deserialize, Serialize};

use super::Role;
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
}

/// Returns whether a node with these settings can belong to a cluster with other nodes.
pub(super) const fn is_member(config: &Config) -> bool {
    config.peers.is_some() || config.from_archive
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
    /// Checks that this process may write the directory. A program creates it.
    pub(super) fn open(path: &Path, role: Role) -> Result<Self, OpenError> {
        let directory = Self(std::path::absolute(path).unwrap_or_else(|_| path.to_owned()));
        let has_store = || fs::exists(node_files(path, &OsDisk).join("identity"));
        match role {
            Role::Program => OsDisk.create_dir_all(path),
            Role::Command if matches!(has_store(), Ok(false)) && !directory.is_starting() => {
                return Err(directory.no_store());
            }
            Role::Command => Ok(()),
        }
        .and_then(|()| os::check_writable(path))
        .map_err(|error| directory.failed("this process cannot write it", &error))?;
        Ok(directory)
    }

    pub(super) fn no_store(&self) -> OpenError {
        self.error(
            OpenErrorKind::Config,
            "it has no store, and a command creates none: check the path",
        )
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

    pub(super) fn is_starting(&self) -> bool {
        self.record().is_starting
    }

    /// Checks, without the lock, that this process could run the node.
    pub(super) fn check_can_own(&self, config: &Config, role: Role) -> Result<(), OpenError> {
        let (record, identity) = (self.record(), node_files(&self.0, &OsDisk).join("identity"));
        let is_forbidden = |error: io::Error| error.kind() == io::ErrorKind::PermissionDenied;
        let ids = record.node_id.zip(config.node_id.map(|id| id.get()));
        let (kind, reason) = if os::is_root_in_foreign(&identity)
            || os::check_writable(&identity).is_err_and(is_forbidden)
        {
            let reason = "its files belong to another user: run this process as that user";
            (OpenErrorKind::Refused, reason.to_owned())
        } else if record.machine_version > MachineVersion::NEWEST.get() {
            let (found, known) = (record.machine_version, MachineVersion::NEWEST.get());
            let reason =
                format!("it has machine version {found}, and this release supports {known}: upgrade it");
            (OpenErrorKind::NewerVersion, reason)
        } else if record.is_member && role == Role::Command {
            let reason =
                "it belongs to the member of a cluster, which a command never runs: start its program";
            (OpenErrorKind::Refused, reason.to_owned())
        } else if record.is_member && !is_member(config) {
            let reason = format!(
                "it belongs to the member of a cluster: give this process the same settings for peers. If the node \
                 runs alone now, delete {RECORD}"
            );
            (OpenErrorKind::Config, reason)
        } else if let Some((found, wanted)) = ids.filter(|(found, wanted)| found != wanted) {
            let reason = format!("it belongs to node {found}, and the configuration says node {wanted}");
            (OpenErrorKind::Refused, reason)
        } else {
            return Ok(());
        };
        Err(self.error(
            kind,
            format!("this process cannot be its owner, because {reason}"),
        ))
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
        let Record { process, boot_id, .. } = self.record();
        let reason = match boot_id.zip(os::boot_id()) {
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

    /// Changes the record, atomically. It only helps guests, so a full disk does not stop the node.
    pub(super) fn change_record(&self, change: impl FnOnce(&mut Record)) {
        let (path, before) = (self.directory.0.join(RECORD), self.directory.record());
        let (mut record, temporary) = (before.clone(), path.with_extension("tmp"));
        (record.process, record.boot_id) = (std::process::id(), os::boot_id());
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
