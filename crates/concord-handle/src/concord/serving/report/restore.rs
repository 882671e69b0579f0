//! Restores into the running store.

use concord_core::ids::Revision;
use concord_node::LocalNode;
use concord_node::backup::{AccessChanges, Backups, RestoreOptions, RestorePlan, RestoredBackup};
use serde::Serialize;

use super::BackupBody;
use crate::concord::shared::path_of_upload;
use crate::error::Error;

/// The result of a restore.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RestoredAnswer {
    /// The revision of the restore. It is greater than all earlier ones, and everything before it is compacted.
    /// With `dry_run`, it is the current revision.
    revision: u64,
    /// The restored backup.
    backup: BackupBody,
    /// What the restore does to the access of clients.
    access: AccessBody,
}

/// What a restore does to the access of clients. A token without a name appears under its id.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schema", schema(as = RestoredAccess))]
struct AccessBody {
    /// Whether the tokens, roles, tenants and quotas stay as they are.
    keeps_policy: bool,
    /// The tokens that are valid after the restore, and not before it.
    revived_tokens: Vec<String>,
    /// The tokens that get back a secret or a password that was replaced.
    old_secrets: Vec<String>,
    /// The tokens that are valid before the restore, and not after it.
    ended_tokens: Vec<String>,
    /// The tokens that stay valid, and get a right that they do not have before the restore.
    gained_rights: Vec<String>,
    /// The tokens that stay valid, and lose a right.
    lost_rights: Vec<String>,
    /// Whether the credentials of this request no longer have the permission `admin` afterwards.
    caller_loses_access: bool,
    /// The ids that belong to one tenant in the cluster, and to another one in the backup.
    other_tenants: Vec<String>,
}

impl From<AccessChanges> for AccessBody {
    fn from(changes: AccessChanges) -> Self {
        Self {
            keeps_policy: changes.keeps_policy,
            revived_tokens: changes.tokens.revived,
            old_secrets: changes.tokens.old_secrets,
            ended_tokens: changes.tokens.ended,
            gained_rights: changes.tokens.gained_rights,
            lost_rights: changes.tokens.lost_rights,
            caller_loses_access: changes.caller_loses_access,
            other_tenants: changes.other_tenants,
        }
    }
}

/// A restore in progress.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
struct RestoreBody {
    /// The number of received pieces of at most 1 MiB each.
    pieces: u64,
    /// Whether all pieces have been received.
    is_complete: bool,
    /// The number of keys received so far.
    keys: u64,
}

/// The progress of a restore.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ProgressAnswer {
    /// The restore in progress. Null if there is none.
    restore: Option<RestoreBody>,
}

impl RestoredAnswer {
    /// Describes a restore that has happened.
    pub fn done(restored: RestoredBackup) -> Self {
        Self {
            revision: restored.revision.get(),
            backup: restored.backup.into(),
            access: restored.access.into(),
        }
    }

    /// Describes what a restore would do at this revision.
    pub fn planned(plan: RestorePlan, revision: Revision) -> Self {
        Self {
            revision: revision.get(),
            backup: plan.backup.into(),
            access: plan.access.into(),
        }
    }

    /// Returns the revision of the answer.
    pub const fn revision(&self) -> Revision {
        Revision::new(self.revision)
    }
}

/// Restores a backup of the node, or one that a guest has put into the data directory.
pub(super) async fn restore(
    node: &LocalNode,
    (name, is_upload): (&str, bool),
    options: RestoreOptions,
    dry_run: bool,
) -> Result<RestoredAnswer, Error> {
    let backups = Backups::of(Some(node));
    let upload = is_upload.then(|| path_of_upload(node.running().data_dir(), name));
    let plan = match (upload.transpose()?, dry_run) {
        (Some(path), false) => {
            return backups
                .restore_file(&path, options)
                .await
                .map(RestoredAnswer::done);
        }
        (None, false) => return backups.restore(name, options).await.map(RestoredAnswer::done),
        (Some(path), true) => backups.plan_restore_file(&path, options).await?,
        (None, true) => backups.plan_restore(name, options).await?,
    };
    Ok(RestoredAnswer::planned(plan, node.service().revision()))
}

pub(super) async fn progress(backups: &Backups<'_>) -> Result<ProgressAnswer, Error> {
    let restore = backups.restore_progress().await?.map(|progress| RestoreBody {
        pieces: progress.pieces,
        is_complete: progress.is_complete,
        keys: progress.keys,
    });
    Ok(ProgressAnswer { restore })
}
