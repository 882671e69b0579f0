//! The backups of a node.

use std::collections::BTreeMap;

use concord_core::ids::{Revision, Timestamp};
use concord_node::backup::{ArchiveStatus, BackupInfo, Backups, KeepBackups, ListedBackup};
use serde::Serialize;

use crate::error::Error;

/// A backup.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct BackupBody {
    /// The name of the backup.
    name: String,
    /// The size of the file in bytes.
    file_bytes: u64,
    /// The id of the cluster that the backup comes from, 32 hexadecimal digits.
    cluster_id: String,
    /// The id of the node that created it.
    node_id: u64,
    /// The revision of the state in the backup.
    revision: u64,
    /// The log index of the last entry that it contains.
    log_index: u64,
    /// A term in which entries of the backup were committed.
    term: u64,
    /// When it was created, in milliseconds since 1970 by the clock of that node.
    created_at: u64,
    /// The Concord release that created it.
    product: String,
    /// The numbers of keys, leases and other objects in the backup, by kind.
    counts: BTreeMap<String, u64>,
    /// The id of the key with which the stored file is encrypted. Null if it is plain. A download is always plain.
    key_id: Option<String>,
    /// The names of the backups that the retention has deleted after this new one. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schema", schema(required = false))]
    pub(super) removed: Vec<String>,
}

impl From<BackupInfo> for BackupBody {
    fn from(backup: BackupInfo) -> Self {
        Self {
            name: backup.name,
            file_bytes: backup.file_bytes,
            cluster_id: format!("{:032x}", backup.cluster_id),
            node_id: backup.node_id.get(),
            revision: backup.revision.get(),
            log_index: backup.applied.get(),
            term: backup.term.get(),
            created_at: backup.created_at.get(),
            product: backup.product,
            counts: backup.counts,
            key_id: backup.key_id,
            removed: Vec::new(),
        }
    }
}

/// A file in the backup directory, or an object in the bucket.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub(crate) struct ListedBody {
    /// The name of the backup.
    name: String,
    /// The content of its header. Null if it cannot be read.
    backup: Option<BackupBody>,
    /// Why the header cannot be read. Null if it can.
    damage: Option<String>,
}

impl From<ListedBackup> for ListedBody {
    fn from(listed: ListedBackup) -> Self {
        let (backup, damage) = match listed.backup {
            Ok(backup) => (Some(backup.into()), None),
            Err(damage) => (None, Some(damage)),
        };
        Self {
            name: listed.name,
            backup,
            damage,
        }
    }
}

/// The backups of a node.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct BackupsAnswer {
    /// The backups, the oldest first.
    backups: Vec<ListedBody>,
    /// The continuous archive. Absent if `backup.continuous` is off.
    #[serde(skip_serializing_if = "Option::is_none")]
    archive: Option<ArchiveBody>,
    /// The id of the key with which this node encrypts new backups. Null if it has none.
    key_id: Option<String>,
}

/// The continuous archive, as this node sees it.
#[derive(Debug, Serialize)]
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
#[derive(Debug, Serialize)]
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

/// The result of verifying a backup. Every byte was checked.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct VerifiedAnswer {
    /// The backup.
    backup: BackupBody,
    /// The SHA-256 hash at the end of the backup, in hexadecimal.
    sha256: String,
    /// The size of its content before compression, in bytes.
    raw_bytes: u64,
}

/// The result of a cleanup. The newest intact backup always stays.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct CleanUpAnswer {
    /// The names of the deleted backups.
    removed: Vec<String>,
    /// The names of the remaining backups.
    kept: Vec<String>,
    /// The names of files that are not intact backups. They are not counted and not deleted.
    damaged: Vec<String>,
    /// The names of the backups of other clusters in the same place. They are not counted and not deleted.
    other_clusters: Vec<String>,
}

/// The result of deleting a backup.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RemovedAnswer {
    /// The name of the backup.
    name: String,
}

pub(super) async fn list(backups: &Backups<'_>, key_id: Option<String>) -> Result<BackupsAnswer, Error> {
    Ok(BackupsAnswer {
        backups: backups.list().await?.into_iter().map(ListedBody::from).collect(),
        archive: backups.archive().await?.map(ArchiveBody::from),
        key_id,
    })
}

pub(super) async fn verify(backups: &Backups<'_>, name: &str) -> Result<VerifiedAnswer, Error> {
    let verified = backups.verify(name).await?;
    Ok(VerifiedAnswer {
        sha256: const_hex::encode(verified.sha256),
        raw_bytes: verified.raw_bytes,
        backup: verified.backup.into(),
    })
}

pub(super) async fn remove(backups: &Backups<'_>, name: String) -> Result<RemovedAnswer, Error> {
    backups.remove(&name).await?;
    Ok(RemovedAnswer { name })
}

pub(super) async fn clean_up(
    backups: &Backups<'_>,
    keep: KeepBackups,
    dry_run: bool,
) -> Result<CleanUpAnswer, Error> {
    let cleaned = backups.clean_up(keep, dry_run).await?;
    Ok(CleanUpAnswer {
        removed: cleaned.removed,
        kept: cleaned.kept,
        damaged: cleaned.damaged,
        other_clusters: cleaned.other_clusters,
    })
}
