//! Errors of reading and writing stored state.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_core::version::{ClusterVersion, MachineVersion};

use crate::key_id::KeyId;
use crate::os::codes::{NO_DESCRIPTOR, UNREADABLE};

/// An error of the data directory, the log or a snapshot.
///
/// An error that concerns a file or directory names it. A retry within the process can help only if space or file
/// descriptors ran out. Cheap to clone: after a failure, the log returns the first error to every later caller.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    /// The bytes differ from those that were written, or the disk cannot read them. Nothing was changed (I18).
    #[error("{} is damaged at byte {offset}: {what}", file.display())]
    Corrupt {
        /// The file.
        file: PathBuf,
        /// The position of the damage in the file, in bytes.
        offset: u64,
        /// What was expected or found, in words.
        what: String,
    },
    /// A newer release wrote the file. Nothing was changed.
    #[error("{} has format version {found}, this release reads up to {supported}", file.display())]
    Version {
        /// The file.
        file: PathBuf,
        /// Its format version.
        found: u32,
        /// The newest version that this release reads.
        supported: u32,
    },
    /// The file needs a newer machine version than this program supports. Nothing was changed.
    #[error("{}", too_old(&format!("{} in {}", what, file.display()), *needs, *known))]
    NewerMachine {
        /// The file or directory.
        file: PathBuf,
        /// The part of the file that needs it.
        what: String,
        /// The machine version that is needed.
        needs: ClusterVersion,
        /// The newest machine version that this program supports.
        known: MachineVersion,
    },
    /// The state machine of the application refuses an intact snapshot. Nothing was changed.
    #[error(
        "{} is intact, but the state machine of this program cannot read it: {what}. Start the version of the program \
         that has written it",
        file.display()
    )]
    Unreadable {
        /// The file.
        file: PathBuf,
        /// The reason that the state machine gives.
        what: &'static str,
    },
    /// The file belongs to another data directory or cluster. Nothing was changed.
    #[error("{} belongs to {found:032x}, not to {expected:032x}", file.display())]
    Foreign {
        /// The file.
        file: PathBuf,
        /// The id of the owner in the file.
        found: u128,
        /// The id of the expected owner.
        expected: u128,
    },
    /// A file or a place is encrypted with a key that the caller does not have. This is no damage. Nothing was changed.
    #[error("{} is encrypted with the key {key_id}, but {}", file.display(), key_advice(given))]
    #[non_exhaustive]
    MissingKey {
        /// The file, or the directory or bucket.
        file: PathBuf,
        /// The key that is needed.
        key_id: KeyId,
        /// The keys that the caller has.
        given: Vec<KeyId>,
    },
    /// The file system is full. The data was not stored; a retry can succeed when there is space again.
    #[error("no space left to {action} {}{}", file.display(), at(*offset))]
    Full {
        /// The action that failed, such as `write`.
        action: &'static str,
        /// The file.
        file: PathBuf,
        /// The position in the file, in bytes; 0 for directories.
        offset: u64,
    },
    /// The operating system returned an error. A write may be stored in part; it is not acknowledged.
    #[error("cannot {action} {}{}", file.display(), at(*offset))]
    Io {
        /// The action that failed, such as `write`.
        action: &'static str,
        /// The file or directory.
        file: PathBuf,
        /// The position in the file, in bytes; 0 for directories.
        offset: u64,
        /// The error of the operating system.
        #[source]
        source: Arc<io::Error>,
    },
    /// The data directory is already open: in another process, or in this one by a node that was not shut down.
    /// Nothing was changed.
    #[error(
        "{} is in use by another process, or by another node in this process: stop that node and wait until it has \
         ended. In a program, `shutdown()` does both. Processes can share a directory if all of them use \
         `Config::shared()` or CONCORD_SHARED=true",
        directory.display()
    )]
    Locked {
        /// The directory.
        directory: PathBuf,
    },
    /// The data directory belongs to a different node than the configured one. Nothing was changed.
    #[error("{} belongs to node {found}, the configuration says node {configured}", directory.display())]
    OtherNode {
        /// The directory.
        directory: PathBuf,
        /// The node id in the data directory.
        found: u64,
        /// The configured node id.
        configured: u64,
    },
    /// The node is configured as a read replica, but its data directory is not that of one. Nothing was changed.
    #[error(
        "{} belongs to a node that is no read replica: start it without `peers.replica`, or remove the member and \
         start a replica with an empty directory and another id",
        directory.display()
    )]
    NoReplica {
        /// The directory.
        directory: PathBuf,
    },
    /// The node already belongs to another cluster. Nothing was changed.
    #[error("{} belongs to cluster {found:032x}, not to {wanted:032x}", directory.display())]
    OtherCluster {
        /// The directory.
        directory: PathBuf,
        /// The id of the cluster that the node belongs to.
        found: u128,
        /// The id of the cluster that the node was asked to join.
        wanted: u128,
    },
    /// A restore into the data directory has not finished, so the directory is incomplete. Nothing was changed.
    #[error(
        "the restore of a backup into {} has not finished: if it does not run any more, delete the directory and \
         restore the backup again",
        directory.display()
    )]
    HalfRestored {
        /// The directory.
        directory: PathBuf,
    },
    /// The directory has data of etcd that is not adopted. Nothing was changed.
    #[error(
        "{0} has the data of etcd: to continue with it, run `concord etcd` with the flags of etcd. To copy it, start \
         with another data directory and run `concord import --etcd-snapshot {1}`",
        directory.display(),
        shell_word(directory)
    )]
    OfEtcd {
        /// The directory.
        directory: PathBuf,
    },
    /// A recovery has written a new state, but has not put all of it in place. Nothing was changed.
    #[error(
        "the recovery of {0} has not finished: to complete it, run `concord recover --data-dir {1} \
         --force-new-cluster --yes`",
        directory.display(),
        shell_word(directory)
    )]
    HalfRecovered {
        /// The directory.
        directory: PathBuf,
    },
    /// The data is larger than the file format allows. Nothing was written.
    #[error("{what} is {size_bytes} bytes, limit is {limit_bytes}")]
    TooLarge {
        /// The name of the data that is too large.
        what: &'static str,
        /// Its size.
        size_bytes: usize,
        /// The limit.
        limit_bytes: usize,
    },
    /// The log was used out of order, which is an error of the caller. Nothing was written.
    #[error("log misuse: {what}")]
    Misuse {
        /// What was wrong, in words.
        what: String,
    },
    /// The log writer has ended. The last entries that it received may or may not be stored.
    #[error("the log is closed")]
    Closed,
}

/// Damage that a reader finds behind an interface that returns `io::Error`. [`StorageError::io`] unwraps it.
#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub(crate) struct Damage {
    pub(crate) offset: u64,
    pub(crate) what: &'static str,
}

impl From<Damage> for io::Error {
    fn from(damage: Damage) -> Self {
        Self::new(io::ErrorKind::InvalidData, damage)
    }
}

impl StorageError {
    /// The name of the detail with the id of the key, in the error of a request that [`StorageError::MissingKey`] caused.
    pub const MISSING_KEY: &'static str = "missing_key";

    /// Wraps an error of the operating system: [`StorageError::Full`] if the file system is full or a quota is
    /// exhausted, [`StorageError::Corrupt`] if the action is `read` and the disk has lost the bytes, otherwise
    /// [`StorageError::Io`].
    pub fn io(action: &'static str, file: &Path, offset: u64, source: io::Error) -> Self {
        if let Some(damage) = source.get_ref().and_then(|inner| inner.downcast_ref::<Damage>()) {
            return Self::corrupt(file, damage.offset, damage.what);
        }
        if action == "read" && is_unreadable(&source) {
            return Self::corrupt(
                file,
                offset,
                format!("the disk cannot read this or a later block: {source}"),
            );
        }
        let full = matches!(
            source.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        );
        let file = file.to_path_buf();
        if full {
            Self::Full { action, file, offset }
        } else {
            Self::Io {
                action,
                file,
                offset,
                source: Arc::new(source),
            }
        }
    }

    /// Returns the message with the error of the operating system, which often shows what to do.
    pub fn with_cause(&self) -> String {
        if let Self::Io { source, .. } = self {
            return format!("{self}: {source}");
        }
        self.to_string()
    }

    /// Returns [`StorageError::Corrupt`] for damage at a position in a file.
    pub(crate) fn corrupt(file: &Path, offset: u64, what: impl Into<String>) -> Self {
        Self::Corrupt {
            file: file.to_path_buf(),
            offset,
            what: what.into(),
        }
    }

    /// Whether the file system is full.
    pub const fn is_full(&self) -> bool {
        matches!(self, Self::Full { .. })
    }

    /// Whether a file or its directory was not found.
    pub(crate) fn is_missing(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }

    /// Whether the same call may succeed later without a restart: once there is space again, or fewer open files.
    pub(crate) fn passes(&self) -> bool {
        match self {
            Self::Full { .. } => true,
            Self::Io { source, .. } => NO_DESCRIPTOR.has(source),
            Self::Corrupt { .. }
            | Self::Version { .. }
            | Self::NewerMachine { .. }
            | Self::Unreadable { .. }
            | Self::Foreign { .. }
            | Self::MissingKey { .. }
            | Self::Locked { .. }
            | Self::OtherNode { .. }
            | Self::NoReplica { .. }
            | Self::OtherCluster { .. }
            | Self::OfEtcd { .. }
            | Self::HalfRecovered { .. }
            | Self::HalfRestored { .. }
            | Self::TooLarge { .. }
            | Self::Misuse { .. }
            | Self::Closed => false,
        }
    }
}

/// Formats the error for a program that is older than the data it reads. It names the release to use.
pub(crate) fn too_old(what: &str, needs: ClusterVersion, known: MachineVersion) -> String {
    format!(
        "{what} needs machine version {}, but this release supports versions up to {known}: use Concord {} \
         or newer. Nothing was changed",
        needs.version, needs.release
    )
}

/// Returns whether a read has failed because of a bad sector, or because a checksum of the file system does not match.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    UNREADABLE.has(error)
}

/// Formats a position in a file. Position 0 gives no text, because errors of directories and names have it too.
fn at(offset: u64) -> impl Display {
    std::fmt::from_fn(move |f| match offset {
        0 => Ok(()),
        offset => write!(f, " at byte {offset}"),
    })
}

/// Says which keys the caller has, and what to do. They may come from a file or from a variable.
fn key_advice(given: &[KeyId]) -> String {
    let ids: Vec<String> = given.iter().map(KeyId::to_string).collect();
    match ids.is_empty() {
        true => "no key is set: set backup.encryption_key_file or backup.encryption_key".to_owned(),
        false => format!(
            "the given keys are only {}: add the missing key to them",
            ids.join(", ")
        ),
    }
}

/// Quotes a path for a command that an operator may paste into a shell.
fn shell_word(path: &Path) -> String {
    let text = path.to_string_lossy();
    if text.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c)) {
        return text.into_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// openraft expects `io::Error`. The storage error stays inside as its source.
impl From<StorageError> for io::Error {
    fn from(error: StorageError) -> Self {
        let kind = match &error {
            StorageError::Corrupt { .. }
            | StorageError::Version { .. }
            | StorageError::NewerMachine { .. }
            | StorageError::Unreadable { .. }
            | StorageError::Foreign { .. }
            | StorageError::HalfRecovered { .. }
            | StorageError::OfEtcd { .. }
            | StorageError::HalfRestored { .. } => io::ErrorKind::InvalidData,
            StorageError::Full { .. } => io::ErrorKind::StorageFull,
            StorageError::Io { source, .. } => source.kind(),
            StorageError::Locked { .. } => io::ErrorKind::WouldBlock,
            StorageError::OtherNode { .. }
            | StorageError::NoReplica { .. }
            | StorageError::MissingKey { .. }
            | StorageError::OtherCluster { .. } => io::ErrorKind::PermissionDenied,
            StorageError::TooLarge { .. } | StorageError::Misuse { .. } => io::ErrorKind::InvalidInput,
            StorageError::Closed => io::ErrorKind::BrokenPipe,
        };
        Self::new(kind, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(unix)]
    #[test]
    fn too_many_open_files_and_a_full_disk_pass_and_nothing_else_does() {
        use rustix::io::Errno;

        let of = |errno: Errno| StorageError::io("create", Path::new("/d/a"), 0, errno.into());
        for errno in [Errno::MFILE, Errno::NFILE, Errno::NOSPC, Errno::DQUOT] {
            assert!(of(errno).passes(), "{errno}");
        }
        for errno in [Errno::IO, Errno::ACCESS, Errno::ROFS] {
            assert!(!of(errno).passes(), "{errno}");
        }
    }

    #[test]
    fn the_command_that_completes_a_recovery_can_be_pasted_into_a_shell() {
        for (directory, word) in [
            ("/var/lib/concord-1", "/var/lib/concord-1"),
            ("my data", "'my data'"),
            ("it's $HOME", r"'it'\''s $HOME'"),
        ] {
            let directory = directory.into();
            let said = StorageError::HalfRecovered { directory }.to_string();
            assert!(said.contains(&format!("--data-dir {word} --force")), "{said}");
        }
    }

    #[test]
    fn a_block_that_cannot_be_read_is_damage() {
        let of = |action, error| StorageError::io(action, Path::new("/d/a"), 512, error);
        assert!(matches!(
            of("read", UNREADABLE.error()),
            StorageError::Corrupt { offset: 512, .. }
        ));
        assert!(matches!(
            of("read", io::ErrorKind::PermissionDenied.into()),
            StorageError::Io { .. }
        ));
        assert!(matches!(of("write", UNREADABLE.error()), StorageError::Io { .. }));
    }

    #[test]
    fn only_a_place_within_a_file_is_named() {
        let of = |offset| StorageError::io("write", Path::new("/d"), offset, UNREADABLE.error());
        let said = [of(0), of(7)].map(|error| error.to_string());
        assert_eq!(said, ["cannot write /d", "cannot write /d at byte 7"]);
        assert!(of(0).with_cause().starts_with("cannot write /d: "));
    }
}
