//! Restores into the running store.

use concord_auth::policy::TokenChanges;
use concord_core::error::Error;
use concord_core::ids::Revision;
use serde::{Deserialize, Serialize};

use super::backups::BackupInfo;

/// A backup to restore.
#[derive(Clone, Debug)]
pub struct RestoreBackup {
    /// The name of a backup of the node, or of the upload of a guest.
    pub name: String,
    /// Whether it is such an upload.
    pub is_upload: bool,
    /// What the restore does with the policy, and which backups it accepts.
    pub options: RestoreOptions,
    /// Only reports what the restore would do.
    pub dry_run: bool,
}

/// The options of a restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestoreOptions {
    /// Whose tokens, roles, tenants and quotas the cluster has afterwards.
    pub policy: RestoredPolicy,
    /// Accepts a backup of another cluster. The cluster then skips all revisions that the other one may have used.
    pub other_cluster: bool,
}

/// Whose tokens, roles, tenants and quotas a cluster has after a restore. No choice ends the need for tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RestoredPolicy {
    /// The current ones, unless no client has written to the cluster, or the backup is an import from etcd. The restore
    /// is refused if a tenant would get the keys of another.
    #[default]
    Unstated,
    /// The current ones.
    Current,
    /// Those of the backup, including tokens that were revoked since.
    Backup,
}

concord_core::wire_enums! {
    RestoredPolicy { 0 Unstated, 1 Current, 2 Backup }
}

concord_core::wire_structs! {
    RestoreOptions { policy, other_cluster }
}

/// The options of a restore.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams, utoipa::ToSchema))]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", into_params(parameter_in = Query))]
pub struct RestoreParams {
    /// Keep the current tokens, roles, tenants and quotas, also in a cluster without client writes, and also if a tenant
    /// then gets the keys of another.
    pub keep_policy: bool,
    /// Replace the tokens, roles, tenants and quotas by those of the backup. Tokens that were revoked since become valid.
    pub restore_policy: bool,
    /// Accept a backup of another cluster.
    pub other_cluster: bool,
    /// Only report what the restore would do to tokens and tenants, and change nothing.
    pub dry_run: bool,
}

impl RestoreParams {
    /// Returns the options that these flags mean.
    ///
    /// # Errors
    ///
    /// `invalid_request` if they ask for both policies.
    pub fn options(self) -> Result<RestoreOptions, Error> {
        let policy = match (self.keep_policy, self.restore_policy) {
            (false, false) => RestoredPolicy::Unstated,
            (true, false) => RestoredPolicy::Current,
            (false, true) => RestoredPolicy::Backup,
            (true, true) => {
                return Err(Error::invalid_request(
                    "give either `keep_policy` or `restore_policy`",
                ));
            }
        };
        Ok(RestoreOptions {
            policy,
            other_cluster: self.other_cluster,
        })
    }

    /// Returns the flags of these options.
    pub fn of(options: RestoreOptions, dry_run: bool) -> Self {
        Self {
            keep_policy: options.policy == RestoredPolicy::Current,
            restore_policy: options.policy == RestoredPolicy::Backup,
            other_cluster: options.other_cluster,
            dry_run,
        }
    }
}

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schema", schema(as = RestoredAnswer))]
#[non_exhaustive]
pub struct RestoredBackup {
    /// The revision of the restore. It is greater than all earlier ones, and everything before it is compacted.
    /// With `dry_run`, it is the current revision.
    #[cfg_attr(feature = "schema", schema(value_type = u64))]
    pub revision: Revision,
    /// The restored backup.
    pub backup: BackupInfo,
    /// What the restore does to the access of clients.
    #[cfg_attr(feature = "schema", schema(value_type = AccessBody))]
    pub access: AccessChanges,
}

/// What a restore would do now.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestorePlan {
    /// The header of the backup.
    pub backup: BackupInfo,
    /// What the restore would do to tokens and tenants.
    pub access: AccessChanges,
}

/// What a restore does to the access of clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "AccessBody", into = "AccessBody")]
#[non_exhaustive]
pub struct AccessChanges {
    /// Whether the tokens, roles, tenants and quotas stay as they are.
    pub keeps_policy: bool,
    /// The tokens that work again, or no longer.
    pub tokens: TokenChanges,
    /// Whether the credentials of the caller no longer have the permission `admin` afterwards.
    pub caller_loses_access: bool,
    /// The ids that belong to one tenant in the cluster, and to another one in the backup. If the policy is kept, the
    /// tenant of the cluster gets the keys of the other, and the list also has the tenants that get keys of no tenant.
    pub other_tenants: Vec<String>,
}

/// What a restore does to the access of clients. A token without a name appears under its id.
#[derive(Serialize, Deserialize)]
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

impl From<AccessBody> for AccessChanges {
    fn from(body: AccessBody) -> Self {
        let mut tokens = TokenChanges::default();
        tokens.revived = body.revived_tokens;
        tokens.old_secrets = body.old_secrets;
        tokens.ended = body.ended_tokens;
        tokens.gained_rights = body.gained_rights;
        tokens.lost_rights = body.lost_rights;
        Self {
            keeps_policy: body.keeps_policy,
            tokens,
            caller_loses_access: body.caller_loses_access,
            other_tenants: body.other_tenants,
        }
    }
}

/// Asks a node for the progress of the current restore.
#[derive(Clone, Copy, Debug)]
pub struct GetRestoreProgress;

/// The progress of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ProgressAnswer {
    /// The restore in progress. Null if there is none.
    pub restore: Option<RestoreProgress>,
}

/// A restore in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schema", schema(as = RestoreBody))]
#[non_exhaustive]
pub struct RestoreProgress {
    /// The number of received pieces of at most 1 MiB each.
    pub pieces: u64,
    /// Whether all pieces have been received.
    pub is_complete: bool,
    /// The number of keys received so far.
    pub keys: u64,
}
