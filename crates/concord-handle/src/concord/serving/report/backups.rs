//! The backups of a node.

use concord_core::ids::Revision;
use concord_core::options::{ReadConsistency, ReadPlan};
use concord_node::LocalNode;
use concord_node::backup::{self, Backups};
use futures::stream::{self, StreamExt as _};

use crate::admin::backups::{
    ArchiveStatus, BackupInfo, BackupsAnswer, CleanUpBackups, CleanedBackups, CreateBackup, ListBackups,
    ListedBackup, RemoveBackup, RemovedAnswer, VerifiedBackup, VerifyBackup,
};
use crate::concord::admin::{Outcome, Reported};
use crate::concord::backups::Pieces;
use crate::error::Error;

pub(super) fn info(backup: backup::BackupInfo) -> BackupInfo {
    BackupInfo {
        name: backup.name,
        file_bytes: backup.file_bytes,
        cluster_id: backup.cluster_id,
        node_id: backup.node_id,
        revision: backup.revision,
        applied: backup.applied,
        term: backup.term,
        created_at: backup.created_at,
        product: backup.product,
        counts: backup.counts,
        key_id: backup.key_id,
        removed: Vec::new(),
    }
}

pub(in crate::concord) async fn create(
    node: &LocalNode,
    request: CreateBackup,
    _: ReadPlan,
) -> Reported<BackupInfo> {
    let backups = Backups::of(node).consistency(request.consistency);
    let (made, removed) = backups.create_and_prune().await?;
    let revision = made.revision;
    Ok(Outcome::at(
        BackupInfo {
            removed,
            ..info(made)
        },
        revision,
    ))
}

/// Returns the name, the revision and the pieces of a new backup.
pub(in crate::concord) async fn stream(
    node: &LocalNode,
    consistency: ReadConsistency,
) -> Result<(String, Revision, Pieces), Error> {
    let made = Backups::of(node).consistency(consistency).stream().await?;
    let (name, revision) = (made.name.clone(), made.revision);
    let pieces = stream::unfold(made, |mut made| async move { Some((made.next().await?, made)) });
    Ok((name, revision, pieces.boxed()))
}

pub(in crate::concord) async fn list(
    node: &LocalNode,
    _: ListBackups,
    _: ReadPlan,
) -> Reported<BackupsAnswer> {
    let answer = BackupsAnswer {
        backups: files(node).await?,
        archive: archive(node).await?,
        key_id: node.service().backups().key_id(),
    };
    Ok(Outcome::of(answer).by(node))
}

pub(in crate::concord) async fn files(node: &LocalNode) -> Result<Vec<ListedBackup>, Error> {
    let listed = Backups::of(node).list().await?;
    let files = listed.into_iter().map(|file| ListedBackup {
        name: file.name,
        backup: file.backup.map(info),
        answered_by: Some(node.running().node_id()),
    });
    Ok(files.collect())
}

pub(in crate::concord) async fn archive(node: &LocalNode) -> Result<Option<ArchiveStatus>, Error> {
    let archive = Backups::of(node).archive().await?;
    Ok(archive.map(|archive| ArchiveStatus {
        location: archive.location,
        lag: archive.lag,
        error: archive.error,
        files: archive.files,
        oldest: archive.oldest,
        newest: archive.newest,
        gaps: archive.gaps,
        missing: archive.missing,
        proven: archive.proven,
        proven_age: archive.proven_age,
        damage: archive.damage,
        bytes: archive.bytes,
        bytes_max: archive.bytes_max,
        history: archive.history,
        histories: archive.histories,
        answered_by: Some(node.running().node_id()),
    }))
}

pub(in crate::concord) async fn verify(
    node: &LocalNode,
    request: VerifyBackup,
    _: ReadPlan,
) -> Reported<VerifiedBackup> {
    let verified = Backups::of(node).verify(&request.name).await?;
    let answer = VerifiedBackup {
        backup: info(verified.backup),
        sha256: verified.sha256,
        raw_bytes: verified.raw_bytes,
        answered_by: None,
    };
    Ok(Outcome::of(answer).by(node))
}

pub(in crate::concord) async fn remove(
    node: &LocalNode,
    request: RemoveBackup,
    _: ReadPlan,
) -> Reported<RemovedAnswer> {
    Backups::of(node).remove(&request.name).await?;
    Ok(Outcome::of(RemovedAnswer { name: request.name }))
}

pub(in crate::concord) async fn clean_up(
    node: &LocalNode,
    request: CleanUpBackups,
    _: ReadPlan,
) -> Reported<CleanedBackups> {
    let keep = backup::KeepBackups {
        count: request.keep_count,
        days: request.keep_days,
    };
    let cleaned = Backups::of(node).clean_up(keep, request.dry_run).await?;
    let answer = CleanedBackups {
        removed: cleaned.removed,
        kept: cleaned.kept,
        damaged: cleaned.damaged,
        other_clusters: cleaned.other_clusters,
        answered_by: None,
    };
    Ok(Outcome::of(answer).by(node))
}
