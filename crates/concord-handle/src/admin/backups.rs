//! The backups and the continuous archive of a node.

use std::collections::BTreeMap;
use std::time::Duration;

use concord_core::ids::{LogIndex, NodeId, Revision, Term, Timestamp};
use concord_core::options::ReadConsistency;
use serde::{Deserialize, Serialize};

/// The consistency of a new backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schema(as = CreateBody))]
pub struct CreateBackup {
    /// With `leader` (default) and `strong`, the backup contains every write that was acknowledged before. With
    /// `eventual`, it contains the state of this node, and needs no quorum.
    #[serde(default = "leader", with = "super::forms::consistency")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<concord_remote::api::Consistency>))]
    pub consistency: ReadConsistency,
}

const fn leader() -> ReadConsistency {
    ReadConsistency::Leader
}

impl Default for CreateBackup {
    fn default() -> Self {
        Self {
            consistency: leader(),
        }
    }
}

/// A backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schema", schema(as = BackupBody))]
#[non_exhaustive]
pub struct BackupInfo {
    /// The name of the backup.
    pub name: String,
    /// The size of the file in bytes.
    pub file_bytes: u64,
    /// The id of the cluster that the backup comes from, in JSON as 32 hexadecimal digits.
    #[cfg_attr(feature = "schema", schema(value_type = String))]
    #[serde(with = "super::forms::cluster_id")]
    pub cluster_id: u128,
    /// The id of the node that created it.
    #[cfg_attr(feature = "schema", schema(value_type = u64))]
    pub node_id: NodeId,
    /// The revision of the state in the backup.
    #[cfg_attr(feature = "schema", schema(value_type = u64))]
    pub revision: Revision,
    /// The log index of the last entry that it contains.
    #[cfg_attr(feature = "schema", schema(value_type = u64))]
    #[serde(rename = "log_index")]
    pub applied: LogIndex,
    /// A term in which entries of the backup were committed.
    #[cfg_attr(feature = "schema", schema(value_type = u64))]
    pub term: Term,
    /// When it was created, in milliseconds since 1970 by the clock of that node.
    #[cfg_attr(feature = "schema", schema(value_type = u64))]
    pub created_at: Timestamp,
    /// The Concord release that created it.
    pub product: String,
    /// The numbers of keys, leases and other objects in the backup, by kind.
    pub counts: BTreeMap<String, u64>,
    /// The id of the key with which the stored file is encrypted. Null if it is plain.
    pub key_id: Option<String>,
    /// The names of the backups that the retention has deleted after this new one. Absent if there are none.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schema", schema(required = false))]
    pub removed: Vec<String>,
}

/// Asks a node for its backups and its archive.
#[derive(Clone, Copy, Debug)]
pub struct ListBackups;

/// The backups of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct BackupsAnswer {
    /// The backups, the oldest first.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<ListedBody>))]
    pub backups: Vec<ListedBackup>,
    /// The continuous archive. Absent if `backup.continuous` is off.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<ArchiveBody>))]
    pub archive: Option<ArchiveStatus>,
    /// The id of the key with which this node encrypts new backups. Null if it has none.
    // Required, as in the status.
    #[serde(deserialize_with = "Option::deserialize")]
    pub key_id: Option<String>,
}

/// A file in the directory or bucket: a backup, or a damaged file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "ListedBody", into = "ListedBody")]
#[non_exhaustive]
pub struct ListedBackup {
    /// The name of the file.
    pub name: String,
    /// The header of the backup, or a description of the known damage or of the missing key.
    pub backup: Result<BackupInfo, String>,
    /// The node that has answered. `None` if its release does not say that.
    pub answered_by: Option<NodeId>,
}

/// A file in the backup directory, or an object in the bucket.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub(crate) struct ListedBody {
    /// The name of the backup.
    name: String,
    /// The content of its header. Null if it cannot be read.
    backup: Option<BackupInfo>,
    /// Why the header cannot be read. Null if it can.
    damage: Option<String>,
}

impl From<ListedBackup> for ListedBody {
    fn from(listed: ListedBackup) -> Self {
        let (backup, damage) = match listed.backup {
            Ok(backup) => (Some(backup), None),
            Err(damage) => (None, Some(damage)),
        };
        Self {
            name: listed.name,
            backup,
            damage,
        }
    }
}

impl From<ListedBody> for ListedBackup {
    fn from(body: ListedBody) -> Self {
        Self {
            name: body.name,
            backup: body.backup.ok_or(body.damage.unwrap_or_default()),
            answered_by: None,
        }
    }
}

/// The continuous archive, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "ArchiveBody", into = "ArchiveBody")]
#[non_exhaustive]
pub struct ArchiveStatus {
    /// Its folder, in the directory or bucket of the backups.
    pub location: String,
    /// How long the oldest change that it may lack has waited.
    pub lag: Duration,
    /// Why this node cannot write it at present.
    pub error: Option<String>,
    /// The number of its files.
    pub files: usize,
    /// The oldest revision that it can restore, and its time.
    pub oldest: Option<(Revision, Timestamp)>,
    /// The newest revision that it can restore, and its time.
    pub newest: Option<(Revision, Timestamp)>,
    /// The changes that could not be archived, in words.
    pub gaps: Vec<String>,
    /// The parts that were written but are no longer there, in words.
    pub missing: Vec<String>,
    /// The last revision at which a replay gave the state of the live store, and its time.
    pub proven: Option<(Revision, Timestamp)>,
    /// How long ago that replay was, if this node made it.
    pub proven_age: Option<Duration>,
    /// Why a restore of the newest state fails, until a new base is written.
    pub damage: Option<String>,
    /// The size of the files of its history.
    pub bytes: u64,
    /// The limit of that size, from the settings or from the disk.
    pub bytes_max: Option<u64>,
    /// The history that this cluster writes.
    pub history: u64,
    /// The number of its histories.
    pub histories: usize,
    /// The node that has answered. `None` if its release does not say that.
    pub answered_by: Option<NodeId>,
}

/// The continuous archive, as this node sees it.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub(crate) struct ArchiveBody {
    /// Its folder, in the directory or bucket of the backups.
    location: String,
    /// How long the oldest change that it may lack has waited, in milliseconds.
    lag_ms: u64,
    /// Why this node cannot use it at present. Null if it can.
    error: Option<String>,
    /// The number of its files.
    files: usize,
    /// The oldest state that it can restore. Null before its first base.
    oldest: Option<ArchivedBody>,
    /// The newest state that it can restore. Null before its first base.
    newest: Option<ArchivedBody>,
    /// The changes that could not be archived, in words.
    gaps: Vec<String>,
    /// The parts that were written but are no longer there, in words.
    missing: Vec<String>,
    /// The last state at which a replay was equal to the live store. Null if there is none, or after damage.
    proven: Option<ArchivedBody>,
    /// How long ago that replay was, in milliseconds. Null if another node made it.
    proven_age_ms: Option<u64>,
    /// Why a restore of the newest state fails, until a new base is written. Null if this node knows no reason.
    damage: Option<String>,
    /// The size of the files of its history.
    bytes: u64,
    /// The limit of that size, from the settings or from the disk. Null if there is none.
    bytes_max: Option<u64>,
    /// The history that this cluster writes.
    history: u64,
    /// The number of its histories.
    histories: usize,
}

/// A state in the archive.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub(crate) struct ArchivedBody {
    /// Its revision.
    revision: u64,
    /// Its time, in milliseconds since 1970 by the clock of the cluster.
    at: u64,
}

impl From<ArchiveStatus> for ArchiveBody {
    fn from(archive: ArchiveStatus) -> Self {
        let state = |(revision, at): (Revision, Timestamp)| ArchivedBody {
            revision: revision.get(),
            at: at.get(),
        };
        Self {
            location: archive.location,
            lag_ms: u64::try_from(archive.lag.as_millis()).unwrap_or(u64::MAX),
            error: archive.error,
            files: archive.files,
            oldest: archive.oldest.map(state),
            newest: archive.newest.map(state),
            gaps: archive.gaps,
            missing: archive.missing,
            proven: archive.proven.map(state),
            proven_age_ms: archive
                .proven_age
                .and_then(|age| u64::try_from(age.as_millis()).ok()),
            damage: archive.damage,
            bytes: archive.bytes,
            bytes_max: archive.bytes_max,
            history: archive.history,
            histories: archive.histories,
        }
    }
}

impl From<ArchiveBody> for ArchiveStatus {
    fn from(body: ArchiveBody) -> Self {
        let state = |state: ArchivedBody| (Revision::new(state.revision), Timestamp::new(state.at));
        Self {
            location: body.location,
            lag: Duration::from_millis(body.lag_ms),
            error: body.error,
            files: body.files,
            oldest: body.oldest.map(state),
            newest: body.newest.map(state),
            gaps: body.gaps,
            missing: body.missing,
            proven: body.proven.map(state),
            proven_age: body.proven_age_ms.map(Duration::from_millis),
            damage: body.damage,
            bytes: body.bytes,
            bytes_max: body.bytes_max,
            history: body.history,
            histories: body.histories,
            answered_by: None,
        }
    }
}

/// A backup to verify.
#[derive(Clone, Debug)]
pub struct VerifyBackup {
    /// The name of the backup.
    pub name: String,
}

/// The result of verifying a backup. Every byte was checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schema", schema(as = VerifiedAnswer))]
#[non_exhaustive]
pub struct VerifiedBackup {
    /// The backup.
    pub backup: BackupInfo,
    /// The SHA-256 hash at the end of the backup, in JSON in hexadecimal.
    #[cfg_attr(feature = "schema", schema(value_type = String))]
    #[serde(with = "super::forms::sha256")]
    pub sha256: [u8; 32],
    /// The size of its content before compression, in bytes.
    pub raw_bytes: u64,
    /// The node that has answered. `None` if its release does not say that.
    #[serde(skip)]
    pub answered_by: Option<NodeId>,
}

/// A backup to delete.
#[derive(Clone, Debug)]
pub struct RemoveBackup {
    /// The name of the backup.
    pub name: String,
}

/// The result of deleting a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RemovedAnswer {
    /// The name of the backup.
    pub name: String,
}

/// The backups to keep. At least one limit is required. With both limits, a backup must satisfy both to stay.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schema(as = CleanUpBody))]
pub struct CleanUpBackups {
    /// Keep only this number of the newest backups.
    #[serde(default)]
    pub keep_count: Option<usize>,
    /// Keep only backups from this number of last days.
    #[serde(default)]
    pub keep_days: Option<u64>,
    /// Only report which backups would be deleted.
    #[serde(default)]
    pub dry_run: bool,
}

/// The retention rules for backups. If both limits are set, a backup must satisfy both to be kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeepBackups {
    /// Keeps only this many of the newest backups.
    pub count: Option<usize>,
    /// Keeps only the backups of this many last days.
    pub days: Option<u64>,
}

/// The result of a cleanup. The newest intact backup always stays.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schema", schema(as = CleanUpAnswer))]
#[non_exhaustive]
pub struct CleanedBackups {
    /// The names of the deleted backups.
    pub removed: Vec<String>,
    /// The names of the remaining backups.
    pub kept: Vec<String>,
    /// The names of files that are not intact backups. They are not counted and not deleted.
    pub damaged: Vec<String>,
    /// The names of the backups of other clusters in the same place. They are not counted and not deleted.
    pub other_clusters: Vec<String>,
    /// The node that has answered. `None` if its release does not say that.
    #[serde(skip)]
    pub answered_by: Option<NodeId>,
}
