//! The bodies and parameters of the requests for tokens, roles and ACLs, and the bodies of their responses.

use concord_kv::access::Insists;
use concord_remote::api::DurationBody;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};

/// A token to create.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CreateTokenBody {
    /// The name of the token. It must be unique.
    #[serde(default)]
    pub(super) name: Option<String>,
    /// The roles of the token.
    #[serde(default)]
    pub(super) roles: Vec<String>,
    /// Permissions for every key, in addition to the roles: some of `read`, `write`, `delete`, `admin`, or `*`.
    #[serde(default)]
    pub(super) permissions: Vec<String>,
    /// The time until the token expires: whole seconds, or a text such as "30d". If it is null or missing, the token
    /// is valid until it is revoked.
    #[serde(default)]
    #[schema(value_type = Option<DurationBody>)]
    pub(super) ttl: Option<Box<RawValue>>,
}

/// The parameters for rotating a token.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RotateBody {
    /// How long the old secret stays valid: whole seconds, or a text such as "1h". If it is null or missing, the old
    /// secret becomes invalid at once.
    #[serde(default)]
    #[schema(value_type = Option<DurationBody>)]
    pub(super) grace: Option<Box<RawValue>>,
}

/// A new token, or a token with a new secret.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct IssuedBody<'a> {
    /// The secret. No later request returns it.
    pub(super) token: &'a str,
    /// The id of the token. It is not secret.
    pub(super) id: String,
    /// When the token expires, in milliseconds since 1970 by the cluster's clock. Null: it is valid until it is
    /// revoked.
    pub(super) expires_at: Option<u64>,
    /// Whether this node requires tokens. If not (`auth.mode`), it allows every request, and the token has no effect.
    pub(super) enforced: bool,
    /// Whether the token also has a password. A rotation ends its logins, but does not change the password.
    pub(super) has_password: bool,
}

/// A token, without its secret.
#[derive(Debug, Serialize, ToSchema)]
pub struct TokenBody {
    /// The id of the token. It is not secret.
    pub(super) id: String,
    /// The name of the token, if it has one.
    pub(super) name: Option<String>,
    /// When the token was created, in milliseconds since 1970 by the cluster's clock.
    pub(super) created_at: u64,
    /// When the token expires. Null: it is valid until it is revoked.
    pub(super) expires_at: Option<u64>,
    /// The day (UTC) of the last use, such as `2026-11-22`. It is updated a few seconds after the use.
    pub(super) last_used: Option<String>,
    /// Permissions for every key, in addition to the roles.
    pub(super) permissions: Vec<&'static str>,
    /// The roles of the token.
    pub(super) roles: Vec<String>,
    /// The earlier secrets that are still valid after a rotation, the newest first.
    pub(super) old_secrets: Vec<OldSecretBody>,
    /// Whether the token has a password, with which clients of the etcd API can log in.
    pub(super) has_password: bool,
}

/// An earlier secret of a token.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct OldSecretBody {
    /// When the secret expires, in milliseconds since 1970 by the cluster's clock.
    pub(super) expires_at: Option<u64>,
    /// The day (UTC) of the last use.
    pub(super) last_used: Option<String>,
}

/// A page of tokens.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TokensBody {
    /// The tokens, in the order of their ids.
    pub(super) tokens: Vec<TokenBody>,
    /// The `after` of the next page. Null on the last page.
    pub(super) next: Option<String>,
}

/// A role.
#[derive(Debug, Serialize, ToSchema)]
pub struct RoleBody {
    /// The name of the role.
    pub role: String,
    /// The permissions of the role. ACLs can only narrow them.
    pub permissions: Vec<&'static str>,
    /// The ACLs of the role. If there are any, the role applies only to keys that match one of them.
    pub acls: Vec<AclBody>,
    /// Whether the role is built in. Built-in roles cannot be changed or deleted, but `editor` and `viewer` can
    /// have ACLs.
    pub builtin: bool,
}

/// An ACL of a role.
#[derive(Debug, Serialize, ToSchema)]
pub struct AclBody {
    /// The pattern of the keys. `*` stands for any characters; all other characters stand for themselves.
    pub pattern: String,
    /// The maximum permissions for these keys.
    pub permissions: Vec<&'static str>,
}

/// A page of roles.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct RolesBody {
    /// The roles: first the built-in ones, then the others in the order of their names.
    pub(super) roles: Vec<RoleBody>,
    /// The `after` of the next page. Null on the last page.
    pub(super) next: Option<String>,
}

/// A role to create.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CreateRoleBody {
    /// The name of the role.
    pub(super) role: String,
    /// The permissions of the role: some of `read`, `write`, `delete`, `admin`, or `*`.
    pub(super) permissions: Vec<String>,
    /// Patterns that limit the role to the keys that match one of them. Without patterns, the role applies to every
    /// key.
    #[serde(default)]
    pub(super) at: Vec<String>,
}

/// The confirmation for removing the last administrator.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct InsistParams {
    /// Perform the request even if no token can administer the cluster afterwards.
    pub(super) force: bool,
}

impl InsistParams {
    pub(super) const fn insists(&self) -> Insists {
        if self.force { Insists::Yes } else { Insists::No }
    }
}

/// The new permissions of a role.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct UpdateRoleBody {
    /// The permissions: some of `read`, `write`, `delete`, `admin`, or `*`.
    pub(super) permissions: Vec<String>,
}

/// An ACL to create or change.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SetAclBody {
    /// The role of the ACL.
    pub(super) role: String,
    /// The pattern of the keys. `*` stands for any characters; all other characters stand for themselves.
    pub(super) pattern: String,
    /// The maximum permissions for these keys.
    pub(super) permissions: Vec<String>,
}

/// The position of a page.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct AfterParams {
    /// Continue after this entry: the `next` of the page before.
    pub(crate) after: Option<String>,
}

/// The ACL that the request is about.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct AclParams {
    /// The role.
    pub(super) role: String,
    /// The pattern.
    pub(super) pattern: String,
}

/// The role that the request is about.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct RoleParams {
    /// The role.
    pub(super) role: String,
}

/// The key that the request is about.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct KeyParams {
    /// The key.
    pub(super) key: String,
}

/// The action and the key to check.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct CanIParams {
    /// `read`, `write`, `delete` or `admin`.
    pub(super) action: String,
    /// The key.
    pub(super) key: String,
}

/// The result of a change.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ChangedBody {
    /// Always true.
    pub(super) changed: bool,
}

impl ChangedBody {
    pub(crate) const fn new() -> Self {
        Self { changed: true }
    }
}

/// The result of setting an ACL.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct NarrowedBody {
    /// Always true.
    pub(super) changed: bool,
    /// The number of tokens that have lost permissions by this ACL.
    pub(super) tokens_narrowed: u64,
}

/// The caller of the request.
#[derive(Debug, Serialize, ToSchema)]
pub struct WhoamiBody {
    /// A description of the caller, as text.
    pub principal: String,
    /// The token of the caller, if the request has one.
    pub token: Option<TokenBody>,
    /// The tenant that the caller belongs to, if any.
    pub tenant: Option<String>,
    /// The permissions of the caller for every key and for the cluster.
    pub everywhere: Vec<&'static str>,
}

/// The result of a permission check.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct CanIBody {
    /// Whether the caller may perform the action.
    pub(super) allowed: bool,
}

/// The permissions of a token for a key, with their sources.
#[derive(Debug, Serialize, ToSchema)]
pub struct AccessBody {
    /// The permissions for the key.
    pub permissions: Vec<&'static str>,
    /// The sources that were checked, also those that grant nothing for this key.
    pub because: Vec<BecauseBody>,
}

/// One source of permissions.
#[derive(Debug, Serialize, ToSchema)]
pub struct BecauseBody {
    /// `token`: the token itself. `role`: a role without ACLs. `acl`: a matching ACL of a role. `no_acl`: a role with
    /// ACLs, none of which matches. `removed`: a role that no longer exists.
    pub source: &'static str,
    /// The role. Null for `token`.
    pub role: Option<String>,
    /// The pattern of the matching ACL.
    pub pattern: Option<String>,
    /// The permissions that this source grants for the key.
    pub permissions: Vec<&'static str>,
}
