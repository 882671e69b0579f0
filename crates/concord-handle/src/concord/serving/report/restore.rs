//! Restores into the running store.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use bytes::Bytes;
use concord_core::ids::Revision;
use concord_core::options::ReadPlan;
use concord_node::LocalNode;
use concord_node::backup::{self, Backups};
use concord_node::compression::blocking;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};

use super::backups::info;
use crate::admin::restore::{
    AccessChanges, GetRestoreProgress, ProgressAnswer, RestoreBackup, RestoreOptions, RestoreProgress,
    RestoredBackup, RestoredPolicy,
};
use crate::concord::Concord;
use crate::concord::admin::{Outcome, Reported};
use crate::concord::shared::path_of_upload;
use crate::error::{Error, ErrorKind};

/// How many bytes of a file a guest copies at once.
const PIECE_BYTES: u64 = 256 << 10;

const fn of_node(options: RestoreOptions) -> backup::RestoreOptions {
    backup::RestoreOptions {
        policy: match options.policy {
            RestoredPolicy::Unstated => backup::RestoredPolicy::Unstated,
            RestoredPolicy::Current => backup::RestoredPolicy::Current,
            RestoredPolicy::Backup => backup::RestoredPolicy::Backup,
        },
        other_cluster: options.other_cluster,
    }
}

fn answer(revision: Revision, backup: backup::BackupInfo, access: backup::AccessChanges) -> RestoredBackup {
    RestoredBackup {
        revision,
        backup: info(backup),
        access: AccessChanges {
            keeps_policy: access.keeps_policy,
            tokens: access.tokens,
            caller_loses_access: access.caller_loses_access,
            other_tenants: access.other_tenants,
        },
    }
}

fn done(restored: backup::RestoredBackup) -> RestoredBackup {
    answer(restored.revision, restored.backup, restored.access)
}

fn planned(node: &LocalNode, plan: backup::RestorePlan) -> RestoredBackup {
    answer(node.service().revision(), plan.backup, plan.access)
}

/// Restores a backup of the node, or one that a guest has put into the data directory.
pub(in crate::concord) async fn restore(
    node: &LocalNode,
    request: RestoreBackup,
    _: ReadPlan,
) -> Reported<RestoredBackup> {
    let backups = Backups::of(node);
    let options = of_node(request.options);
    let restored = if request.is_upload {
        let path = path_of_upload(node.running().data_dir(), &request.name)?;
        of_file(node, &path, request.options, request.dry_run).await?
    } else if request.dry_run {
        planned(node, backups.plan_restore(&request.name, options).await?)
    } else {
        done(backups.restore(&request.name, options).await?)
    };
    let revision = restored.revision;
    Ok(Outcome::at(restored, revision))
}

/// Restores a file of the node's machine.
pub(in crate::concord) async fn of_file(
    node: &LocalNode,
    path: &Path,
    options: RestoreOptions,
    dry_run: bool,
) -> Result<RestoredBackup, Error> {
    let backups = Backups::of(node);
    if dry_run {
        return Ok(planned(
            node,
            backups.plan_restore_file(path, of_node(options)).await?,
        ));
    }
    backups.restore_file(path, of_node(options)).await.map(done)
}

pub(in crate::concord) async fn progress(
    node: &LocalNode,
    _: GetRestoreProgress,
    _: ReadPlan,
) -> Reported<ProgressAnswer> {
    let restore = Backups::of(node)
        .restore_progress()
        .await?
        .map(|progress| RestoreProgress {
            pieces: progress.pieces,
            is_complete: progress.is_complete,
            keys: progress.keys,
        });
    Ok(Outcome::of(ProgressAnswer { restore }))
}

/// Reads a file in pieces. It opens the file when the first piece is wanted.
pub(in crate::concord) fn pieces_of(path: &Path) -> BoxStream<'_, Result<Bytes, Error>> {
    let next = move |file: Option<File>| {
        let path = path.to_owned();
        let read = move || {
            read_piece(file, &path).map_err(|error| {
                let kind = match error.kind() == io::ErrorKind::NotFound {
                    true => ErrorKind::NotFound,
                    false => ErrorKind::BackupFailed,
                };
                let path = path.display();
                Error::new(
                    kind,
                    format!("cannot read {path}: {error}; the cluster keeps its data"),
                )
            })
        };
        async move { blocking(read).await.flatten() }
    };
    stream::try_unfold(None, next).boxed()
}

fn read_piece(file: Option<File>, path: &Path) -> io::Result<Option<(Bytes, Option<File>)>> {
    let file = file.map_or_else(|| File::open(path), Ok)?;
    let mut piece = Vec::new();
    (&file).take(PIECE_BYTES).read_to_end(&mut piece)?;
    Ok((!piece.is_empty()).then(|| (piece.into(), Some(file))))
}

impl Concord {
    /// Restores a backup that arrives in pieces, on a node or a guest. It checks the permission before it takes a piece.
    #[doc(hidden)]
    pub async fn restore_from<E: From<Error> + Send>(
        &self,
        mut pieces: BoxStream<'_, Result<Bytes, E>>,
        options: RestoreOptions,
        dry_run: bool,
    ) -> Result<RestoredBackup, E> {
        let Ok(node) = self.node() else {
            let mut upload = self.begin_upload().await?;
            while let Some(piece) = pieces.try_next().await? {
                upload.take(piece).await?;
            }
            let request = RestoreBackup {
                name: upload.name().to_owned(),
                is_upload: true,
                options,
                dry_run,
            };
            return Ok(self.administer(request).await?);
        };
        let backups = Backups::of(node);
        let mut arriving = backups.receive().await?;
        while let Some(piece) = pieces.try_next().await? {
            arriving.take(piece).await?;
        }
        if dry_run {
            return Ok(planned(node, arriving.plan_restore(of_node(options)).await?));
        }
        Ok(done(arriving.restore(of_node(options)).await?))
    }
}
