//! Examines a data directory: verifies every checksum and changes nothing.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_core::batch::Batch;

use super::readonly::ReadOnly;
use super::replace_state::SAVED_PREFIX;
use crate::backups::backup::{BackupHeader, BackupRepository, EncryptionKeys};
use crate::consensus::adapter::copy_detector;
use crate::lifecycle::bootstrap::markers;
use crate::lifecycle::bootstrap::promise;
use crate::ports::{Disk, PeerIdentity};
use crate::storage::identity::{
    self, IDENTITY, LOCK, LOG, OUTDATED, PROMISE, RECOVERING, RESTORING, SNAPSHOTS, TERMS,
};
use crate::storage::log::{self, Survey};
use crate::storage::removed_ids::RemovedIds;
use crate::storage::snapshot_store::SnapshotStore;
use crate::storage_error::StorageError;
use crate::types::{LogId, Payload};

/// The effect of a finding on the next start of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Normal, for example something that a crash can leave behind.
    Note,
    /// The node starts, but an operator should check the finding.
    Warning,
    /// The node refuses to start, or would stop.
    Damage,
}

/// A finding in a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Its effect on the next start.
    pub severity: Severity,
    /// The file or directory that it concerns.
    pub file: PathBuf,
    /// The position in the file in bytes, if known.
    pub offset: Option<u64>,
    /// The description.
    pub what: String,
}

/// A segment file of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentFacts {
    /// Its path.
    pub file: PathBuf,
    /// Its length.
    pub file_bytes: u64,
    /// The number of bytes in it that hold data.
    pub written_bytes: u64,
}

/// The contents of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogFacts {
    /// The term and node of the last vote, and whether a quorum accepted that node as leader.
    pub vote: Option<(u64, u64, bool)>,
    /// The term and index of the last purged entry.
    pub purged: Option<(u64, u64)>,
    /// The term and index of the last entry that is known to be committed.
    pub committed: Option<(u64, u64)>,
    /// The term and index of the last entry.
    pub last: Option<(u64, u64)>,
    /// The number of readable entries.
    pub entries: u64,
    /// The number of requests in these entries.
    pub requests: u64,
    /// The segments, oldest first.
    pub segments: Vec<SegmentFacts>,
}

/// A complete snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotFacts {
    /// Its path.
    pub file: PathBuf,
    /// Its size.
    pub file_bytes: u64,
    /// The cluster whose state it holds.
    pub cluster_id: u128,
    /// The term and index of the last entry in it.
    pub last: Option<(u64, u64)>,
    /// The members as of that entry: node ids and addresses.
    pub members: Vec<(u64, String)>,
}

/// The contents of a data directory.
#[derive(Clone, Debug, Default)]
pub struct Examination {
    /// The identity of its node.
    pub identity: Option<PeerIdentity>,
    /// Its log, as far as it is readable.
    pub log: Option<LogFacts>,
    /// Its complete snapshots, oldest first.
    pub snapshots: Vec<SnapshotFacts>,
    /// Its complete backups: paths and headers.
    pub backups: Vec<(PathBuf, BackupHeader)>,
    /// All findings, worst first.
    pub findings: Vec<Finding>,
}

impl Examination {
    /// Returns the worst severity of the findings. `None`: there are none.
    pub fn severity(&self) -> Option<Severity> {
        self.findings.iter().map(|finding| finding.severity).max()
    }

    fn note(&mut self, severity: Severity, file: &Path, offset: Option<u64>, what: impl Into<String>) {
        self.findings.push(Finding {
            severity,
            file: file.to_path_buf(),
            offset,
            what: what.into(),
        });
    }

    fn fault(&mut self, error: &StorageError) {
        let (file, offset, what) = match error {
            StorageError::Corrupt { file, offset, what } => (file, Some(*offset), what.clone()),
            StorageError::Io {
                file, offset, source, ..
            } => (file, Some(*offset), source.to_string()),
            // The file may be intact.
            StorageError::MissingKey { file, .. } => {
                return self.note(Severity::Warning, file, None, error.to_string());
            }
            StorageError::Version { file, .. }
            | StorageError::NewerMachine { file, .. }
            | StorageError::Unreadable { file, .. }
            | StorageError::Foreign { file, .. }
            | StorageError::HalfRecovered { directory: file }
            | StorageError::OfEtcd { directory: file }
            | StorageError::HalfRestored { directory: file } => (file, None, error.to_string()),
            StorageError::Full { .. }
            | StorageError::Locked { .. }
            | StorageError::OtherNode { .. }
            | StorageError::OtherCluster { .. }
            | StorageError::NoReplica { .. }
            | StorageError::TooLarge { .. }
            | StorageError::Misuse { .. }
            | StorageError::Closed => (&PathBuf::new(), None, error.to_string()),
        };
        self.note(Severity::Damage, file, offset, what);
    }
}

/// Reads and verifies everything in a data directory. It takes no lock, so it also works on a read-only disk. If a
/// node runs in the directory, the log can change during the examination.
pub fn examine(data_dir: &Path, disk: Arc<dyn Disk>) -> Examination {
    examine_with_keys(data_dir, disk, EncryptionKeys::none())
}

/// Does the same as [`examine`], and also verifies the backups that these keys have encrypted.
pub fn examine_with_keys(data_dir: &Path, disk: Arc<dyn Disk>, keys: EncryptionKeys) -> Examination {
    let root = &identity::node_files(data_dir, &*disk);
    let disk: Arc<dyn Disk> = Arc::new(ReadOnly(disk));
    let mut found = Examination::default();
    match disk.list(root) {
        Ok(entries) => look_around(root, &*disk, &entries, &mut found),
        Err(error) => {
            found.note(Severity::Damage, root, None, error.to_string());
            return found;
        }
    }
    match identity::read_identity(&*disk, root) {
        Ok(Some(identity)) => found.identity = Some(identity),
        Ok(None) => found.note(
            Severity::Warning,
            &root.join(IDENTITY),
            None,
            "there is no data directory here",
        ),
        // The files of etcd are not examined, so they may be intact.
        Err(error @ StorageError::OfEtcd { .. }) => {
            found.note(Severity::Warning, root, None, error.to_string());
        }
        Err(error) => found.fault(&error),
    }
    look_at_small_files(root, &disk, &mut found);
    look_at_snapshots(root, &disk, &mut found);
    look_at_log(root, &disk, &mut found);
    look_at_backups(data_dir, &disk, keys, &mut found);
    found
        .findings
        .sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    found
}

fn look_around(root: &Path, disk: &dyn Disk, entries: &[String], found: &mut Examination) {
    for name in entries {
        let path = root.join(name);
        if name == RECOVERING {
            // A completed recovery leaves it empty. If it has an identity, reading the identity reports that.
            let is_used =
                |names: Vec<String>| !names.is_empty() && !names.iter().any(|name| name == IDENTITY);
            if disk.list(&path).is_ok_and(is_used) {
                found.note(Severity::Warning, &path, None, "a recovery was interrupted here");
            }
        } else if name == markers::COPIED {
            found.note(
                Severity::Warning,
                &path,
                None,
                "this directory was refused as a copy of another one",
            );
        } else if name == markers::HELD {
            let what =
                "the cluster to which this directory belonged then has stopped serving beside another one";
            found.note(Severity::Note, &path, None, what);
        } else if name == markers::REPLACED {
            let what = "a recovery has replaced the cluster to which this directory belonged then";
            found.note(Severity::Note, &path, None, what);
        } else if [identity::DAMAGED, identity::EARLIER_EPOCH, identity::GIVEN_UP]
            .iter()
            .any(|prefix| name.starts_with(prefix))
        {
            let what =
                "data that this node had before it joined again; it may have writes that the cluster lacks";
            found.note(Severity::Note, &path, None, what);
        } else if name.starts_with(SAVED_PREFIX) {
            let what = "kept by a recovery; you can remove it when the new cluster works";
            found.note(Severity::Note, &path, None, what);
        } else if !OURS.contains(&name.as_str()) && !is_of_sharing(name) {
            found.note(Severity::Note, &path, None, "not part of a data directory");
        }
    }
}

/// The names that a data directory may have.
const OURS: [&str; 34] = [
    LOCK,
    IDENTITY,
    RESTORING,
    LOG,
    SNAPSHOTS,
    PROMISE,
    markers::OTHER_CLUSTER,
    markers::SEEN_CLUSTER,
    markers::RECOVERED_FROM,
    markers::BEGINNING,
    markers::CHOICE_BEGUN,
    markers::CHOICE_FINISHED,
    markers::NO_VOTE,
    markers::LAST_WRITE,
    markers::AWAITS_RECORD,
    markers::RECORD_LOCATION,
    "removed",
    OUTDATED,
    TERMS,
    "audit",
    "backups",
    "lost+found",
    "root-token",
    // Of processes that share the directory.
    "program.json",
    "running.json",
    "GUESTS",
    "OWNER",
    "owner.json",
    "owner.sock",
    // Of `concord serve`.
    "concord.log",
    "concord.log.1",
    "concord.toml",
    "http.pid",
    "http.sock",
];

/// Returns whether a file belongs to the server, the declarations or the stamps of a shared directory.
fn is_of_sharing(name: &str) -> bool {
    name.starts_with("declared")
        || ["http.json", "http.locks", "http.service", "http.stop", "stamps"].contains(&name)
}

fn look_at_small_files(root: &Path, disk: &Arc<dyn Disk>, found: &mut Examination) {
    let Some(identity) = found.identity else {
        return;
    };
    match copy_detector::read_marker(&**disk, root, identity.store_id) {
        Ok(Some(reason)) => found.note(Severity::Damage, &root.join(OUTDATED), None, reason),
        Ok(None) => {}
        Err(error) => found.fault(&error),
    }
    if let Err(error) = RemovedIds::open(root, Arc::clone(disk)) {
        found.fault(&error);
    }
    if let Err(error) = copy_detector::check_terms(&**disk, root) {
        let what = format!("{error}; the node starts without this file, and writes it again");
        found.note(Severity::Warning, &root.join(TERMS), None, what);
    }
    let path = root.join(PROMISE);
    match promise::read(&**disk, &path) {
        Ok(_) => {}
        Err(StorageError::Corrupt { offset, what, .. }) if identity.cluster_id.is_some() => {
            let what = format!("{what}; the node starts without this file, and it can be removed");
            found.note(Severity::Warning, &path, Some(offset), what);
        }
        Err(error) => found.fault(&error),
    }
}

fn look_at_snapshots(root: &Path, disk: &Arc<dyn Disk>, found: &mut Examination) {
    let directory = root.join(SNAPSHOTS);
    let store = SnapshotStore::as_is(&directory, Arc::clone(disk));
    let Ok(names) = disk.list(&directory) else {
        return;
    };
    for name in names
        .iter()
        .filter(|name| name.ends_with(crate::storage::small_file::TEMPORARY))
    {
        let what = "left by an interrupted snapshot; removed at the next start";
        found.note(Severity::Note, &directory.join(name), None, what);
    }
    for path in store.snapshot_paths().unwrap_or_default() {
        let file = store
            .open_file(&path)
            .and_then(|file| file.verify().map(|()| file));
        match file {
            Ok(file) => {
                let header = file.header();
                let cluster_id = header.cluster_id;
                let nodes = header.membership.membership().nodes();
                found.snapshots.push(SnapshotFacts {
                    file_bytes: file.file_bytes(),
                    cluster_id,
                    last: header.last_log_id.map(parts),
                    members: nodes.map(|(id, peer)| (*id, peer.address.clone())).collect(),
                    file: path.clone(),
                });
                let own = found.identity.and_then(|identity| identity.cluster_id);
                if own.is_some_and(|own| own != cluster_id) {
                    let what = format!("it belongs to cluster {cluster_id:032x}, but the directory does not");
                    found.note(Severity::Damage, &path, None, what);
                }
            }
            Err(error) => found.fault(&error),
        }
    }
}

fn look_at_log(root: &Path, disk: &Arc<dyn Disk>, found: &mut Examination) {
    let Some(identity) = found.identity else {
        return;
    };
    let directory = root.join(LOG);
    let is_empty = disk.list(&directory).map_or(true, |names| names.is_empty());
    if identity.cluster_id.is_none() && is_empty {
        return;
    }
    let survey = match log::survey(&directory, identity.store_id, disk) {
        Ok(survey) => survey,
        Err(error) => return found.fault(&error),
    };
    if let Some((file, from, to)) = &survey.torn {
        let what = format!("a torn tail up to byte {to}: never acknowledged, removed at the next start");
        found.note(Severity::Note, file, Some(*from), what);
    }
    let facts = log_facts(&survey, &directory, found);
    let first = survey.reader.readable().start;
    let covered = found
        .snapshots
        .iter()
        .filter_map(|snapshot| snapshot.last)
        .map(|last| last.1);
    if first > covered.max().map_or(0, |index| index + 1) {
        let what = format!("it begins with entry {first}, and no intact snapshot has the earlier entries");
        found.note(Severity::Damage, &directory, None, what);
    }
    found.log = Some(facts);
}

fn log_facts(survey: &Survey, directory: &Path, found: &mut Examination) -> LogFacts {
    let segments = survey.segments.iter();
    let segments = segments.map(|(file, file_bytes, written)| SegmentFacts {
        file: file.clone(),
        file_bytes: *file_bytes,
        written_bytes: *written,
    });
    let mut facts = LogFacts {
        vote: survey
            .vote
            .map(|vote| (vote.leader_id.term, vote.leader_id.voted_for, vote.committed)),
        purged: survey.purged.map(parts),
        committed: survey.committed.map(parts),
        last: survey.last.map(parts),
        segments: segments.collect(),
        ..LogFacts::default()
    };
    for piece in survey.reader.pieces_blocking(survey.reader.readable()) {
        let entries = match piece {
            Ok(entries) => entries,
            Err(error) => {
                found.fault(&error);
                break;
            }
        };
        for entry in entries {
            facts.entries += 1;
            let Payload::Normal(batch) = &entry.payload else {
                continue;
            };
            match Batch::decode(batch.bytes()) {
                Ok(batch) => facts.requests += super::rebuilt::requests(&batch),
                Err(error) => {
                    let what = format!("entry {} cannot be read: {error}", entry.log_id.index);
                    found.note(Severity::Damage, directory, None, what);
                }
            }
        }
    }
    facts
}

fn look_at_backups(root: &Path, disk: &Arc<dyn Disk>, keys: EncryptionKeys, found: &mut Examination) {
    let backups = BackupRepository::directory(&root.join("backups"), Arc::clone(disk)).with_keys(keys);
    for listed in backups.list().unwrap_or_default() {
        let whole = listed.file.and_then(|file| file.verify(|_| {}).map(|_| file));
        match whole {
            Ok(file) => found
                .backups
                .push((file.path().to_path_buf(), file.header().clone())),
            Err(error) => found.fault(&error),
        }
    }
}

fn parts(id: LogId) -> (u64, u64) {
    (id.leader_id.term, id.index)
}
