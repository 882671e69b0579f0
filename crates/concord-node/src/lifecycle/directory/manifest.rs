//! The manifest, `program.json`: what the program of a directory needs, and what its last owner knew about the store.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use concord_raft::offline::node_files;
use concord_raft::os::OsDisk;
use concord_raft::ports::Disk as _;
use serde::{Deserialize, Serialize};

use super::recorded::ProgramSettings;
use super::{Role, presence, server};
use crate::os;

pub(super) const NAME: &str = "program.json";
/// A later release raises the format if a process must not own the directory without knowing its new fields.
const FORMAT: u32 = 1;
const BYTES_MAX: u64 = 64 << 10;

/// The content of the file. It has no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct Manifest {
    /// `None`: only commands have owned the directory since a program of an earlier release.
    pub(super) program: Option<ProgramSettings>,
    /// Whether the last program has started, and has not stopped in order.
    pub(super) is_running: bool,
    /// Whether a lease may belong to a client of a listener, or to another node.
    pub(super) has_remote_holders: bool,
    pub(super) store: Usage,
    /// Whether a client has written to the store that a script has created.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_used: bool,
    /// How far the replicated clock is ahead of the wall clock, if that is over a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) clock_ahead_ms: Option<u64>,
}

/// The figures of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct Usage {
    pub(super) data_bytes: u64,
    pub(super) history_bytes: u64,
    pub(super) members: usize,
}

#[derive(Deserialize, Serialize)]
struct Stored<R> {
    format: u32,
    #[serde(flatten)]
    record: R,
}

/// The result of reading the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Found {
    Absent,
    /// The file is damaged or of a later release. The text continues its name.
    Unusable(String),
    Intact(Box<Manifest>),
}

impl Found {
    pub(super) fn read(root: &Path) -> Self {
        match read_small(&root.join(NAME)) {
            Ok(bytes) => Self::parse(&bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Self::Absent,
            Err(error) => Self::Unusable(format!("cannot be read ({error})")),
        }
    }

    fn parse(bytes: &[u8]) -> Self {
        #[derive(Deserialize)]
        struct Head {
            format: u32,
        }

        let parsed = match serde_json::from_slice::<Head>(bytes) {
            Ok(Head { format }) if format > FORMAT => {
                return Self::Unusable(format!("has format {format} of a later release"));
            }
            Ok(_) => serde_json::from_slice::<Stored<Manifest>>(bytes),
            Err(error) => Err(error),
        };
        match parsed {
            Ok(stored) => Self::Intact(Box::new(stored.record)),
            Err(error) => Self::Unusable(format!("is damaged at byte {}", error.column())),
        }
    }

    pub(super) fn record(&self) -> Option<&Manifest> {
        match self {
            Self::Intact(record) => Some(record),
            Self::Absent | Self::Unusable(_) => None,
        }
    }

    pub(super) fn program(&self) -> Option<&ProgramSettings> {
        self.record()?.program.as_ref()
    }
}

impl Manifest {
    /// Replaces the file, atomically and durably.
    pub(super) fn write(&self, root: &Path) -> io::Result<()> {
        let stored = Stored {
            format: FORMAT,
            record: self,
        };
        replace_file(root, NAME, &serde_json::to_vec(&stored)?)
    }

    /// Does the same for an operator, who may be root. The file keeps its user, because the server runs as that.
    pub(super) fn amend(&self, root: &Path) -> io::Result<()> {
        os::keeping_owner(&root.join(NAME), || self.write(root))
    }
}

/// Replaces a file without secrets, atomically and durably.
pub(super) fn replace_file(folder: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let temporary = folder.join(format!("{name}.tmp"));
    // An interrupted write may have left it.
    drop(fs::remove_file(&temporary));
    let written = os::create_readable(&temporary).and_then(|mut file| {
        file.write_all(bytes)?;
        file.sync_data()
    });
    written.inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    fs::rename(&temporary, folder.join(name))?;
    OsDisk.sync_dir(folder)
}

/// Returns the absolute path of the folder with the files of the node.
pub(super) fn root_of(data_dir: &Path) -> PathBuf {
    absolute(&node_files(data_dir, &OsDisk))
}

pub(super) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

pub(super) fn read_small(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    fs::File::open(path)?.take(BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// What is known about the program of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProgramState {
    /// It owns the directory.
    Running,
    /// It has stopped in order.
    Stopped,
    /// It has ended in another way.
    Crashed,
    /// It has crashed, or runs through another mount. This process cannot write the directory, so it cannot ask.
    OutOfSight,
    /// It does not run, and has left no usable record of its end.
    Unknown,
    /// It is the server, which does not run. The next client starts it, so it does not matter how it has ended.
    OnDemand,
}

/// Returns the state of the program. `has_owner` says that another process has greeted the caller.
pub fn program_state(data_dir: &Path, has_owner: bool) -> ProgramState {
    let root = root_of(data_dir);
    let is_command = presence::read(&root).map(|owner| owner.is_command);
    let found = Found::read(&root);
    let is_running = found.record().is_some_and(|record| record.is_running);
    let role = found.program().map(ProgramSettings::role);
    match (has_owner, is_command) {
        (true, None | Some(false)) => ProgramState::Running,
        (false, Some(false)) if presence::is_out_of_sight(&root) => ProgramState::OutOfSight,
        _ if role == Some(Role::Server) && !server::is_service(data_dir) => ProgramState::OnDemand,
        (false, Some(false)) => ProgramState::Crashed,
        _ if is_running => ProgramState::Crashed,
        _ if found.program().is_some() => ProgramState::Stopped,
        _ => ProgramState::Unknown,
    }
}

/// Records the crash of an owner whose sign is about to be removed. It may have ended during its start.
pub(super) fn note_crash(root: &Path, owner: &presence::Owner) {
    if let Found::Intact(mut record) = Found::read(root)
        && !owner.is_command
        && !std::mem::replace(&mut record.is_running, true)
    {
        // Only `health` reads this field.
        drop(record.write(root));
    }
}

/// Records that an operator has made a stopped directory a cluster of one node.
///
/// # Errors
///
/// The error of the disk.
pub fn forget_cluster(data_dir: &Path) -> io::Result<()> {
    let root = root_of(data_dir);
    let Found::Intact(mut record) = Found::read(&root) else {
        return Ok(());
    };
    record.store.members = 1;
    if let Some(program) = &mut record.program {
        program.has_peers = false;
    }
    record.amend(&root)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT_1: &[u8] = include_bytes!("testdata/program-1.json");

    #[test]
    fn the_committed_record_is_read_and_written_alike() {
        let found = Found::parse(FORMAT_1);
        let record = found.record().unwrap();
        assert_eq!((record.store.data_bytes, record.is_running), (50 << 20, true));
        assert_eq!(found.program().unwrap().memory_bytes, Some(256 << 20));
        let root = tempfile::tempdir().unwrap();
        record.write(root.path()).unwrap();
        assert_eq!(
            fs::read(root.path().join(NAME)).unwrap(),
            FORMAT_1.trim_ascii_end()
        );
    }

    #[test]
    fn the_record_that_the_server_of_release_0_7_has_written_is_read_and_written_alike() {
        let released = include_bytes!("testdata/program-0.7.0-serve.json");
        let found = Found::parse(released);
        assert!(found.program().unwrap().is_of_script() && found.program().unwrap().declares());
        let root = tempfile::tempdir().unwrap();
        found.record().unwrap().write(root.path()).unwrap();
        assert_eq!(
            fs::read(root.path().join(NAME)).unwrap(),
            released.trim_ascii_end()
        );
    }

    #[test]
    fn a_cut_or_newer_record_is_unusable_and_a_further_field_is_ignored() {
        for length in 0..FORMAT_1.trim_ascii_end().len() {
            assert!(matches!(Found::parse(&FORMAT_1[..length]), Found::Unusable(_)));
        }
        assert!(matches!(Found::parse(br#"{"format":1}"#), Found::Unusable(_)));
        let newer = Found::Unusable("has format 2 of a later release".to_owned());
        assert_eq!(Found::parse(br#"{"format":2}"#), newer);
        let extended = [br#"{"later":1,"#, &FORMAT_1[1..]].concat();
        assert_eq!(Found::parse(&extended), Found::parse(FORMAT_1));
    }
}
