//! Requests for tokens, roles, ACLs and permissions.

pub(crate) mod bodies;
mod once;

use std::time::Duration;

use serde_json::value::RawValue;

use self::bodies::{
    AccessBody, AclBody, AclParams, BecauseBody, CanIBody, CanIParams, CreateRoleBody, CreateTokenBody,
    InsistParams, IssuedBody, KeyParams, NarrowedBody, OldSecretBody, RoleBody, RoleParams, RolesBody,
    RotateBody, SetAclBody, TokenBody, TokensBody, UpdateRoleBody, WhoamiBody,
};
pub(crate) use self::bodies::{AfterParams, ChangedBody};
pub(crate) use self::once::Once;
use crate::extract::app::App;
use crate::extract::body::{self, Json};
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::IdempotencyParams;
use crate::extract::params::{NoQuery, Query};
use crate::respond::answer::{ok, unversioned};
use crate::respond::error::{ApiError, ApiResult};
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use crate::routes::hold::{PathInstance, PathName};
use concord_audit::date_of;
use concord_kv::Error;
use concord_kv::access::{
    Because, Explanation, IssuedToken, OldSecret, Pattern, Permission, Permissions, RoleInfo, TokenId,
    TokenInfo, Whoami,
};

/// Reads an optional duration.
fn length(name: &str, raw: Option<&RawValue>) -> ApiResult<Option<Duration>> {
    let raw = raw.filter(|raw| raw.get() != "null");
    raw.map(|raw| body::length(name, raw)).transpose()
}

/// Returns the names of permissions.
pub fn names(permissions: Permissions) -> Vec<&'static str> {
    permissions.iter().map(Permission::name).collect()
}

/// Reads a list of permissions.
pub fn permissions(names: &[String]) -> Result<Permissions, Error> {
    names.iter().try_fold(Permissions::NONE, |sum, name| {
        let one = match name.as_str() {
            "*" => Permissions::ALL,
            name => Permissions::of(&[permission(name)?]),
        };
        Ok(sum.union(one))
    })
}

/// Reads the name of a permission.
pub fn permission(name: &str) -> Result<Permission, Error> {
    Permission::named(name).ok_or_else(|| {
        let name = concord_auth::without_secrets(name);
        Error::invalid_request(format!(
            "a permission must be read, write, delete or admin, not `{name:.40}`"
        ))
    })
}

impl TokenBody {
    /// Converts a token of the handle.
    pub fn new(token: &TokenInfo, old_secrets: &[OldSecret], has_password: bool) -> Self {
        let old_secret = |secret: &OldSecret| OldSecretBody {
            expires_at: secret.expires_at.map(concord_core::Timestamp::get),
            last_used: secret.last_used_day.map(date_of),
        };
        Self {
            id: token.id.to_string(),
            name: token.name.as_ref().map(ToString::to_string),
            created_at: token.created_at.get(),
            expires_at: token.expires_at.map(concord_core::Timestamp::get),
            last_used: token.last_used_day.map(date_of),
            permissions: names(token.permissions),
            roles: token.roles.iter().map(ToString::to_string).collect(),
            old_secrets: old_secrets.iter().map(old_secret).collect(),
            has_password,
        }
    }
}

impl RoleBody {
    /// Converts a role of the handle.
    pub fn new(role: &RoleInfo) -> Self {
        Self {
            role: role.name.to_string(),
            permissions: names(role.permissions),
            acls: acls(role),
            builtin: role.is_builtin,
        }
    }
}

fn acls(role: &RoleInfo) -> Vec<AclBody> {
    let shown = role.acls.iter().map(|(pattern, permissions)| AclBody {
        pattern: pattern.to_string(),
        permissions: names(*permissions),
    });
    shown.collect()
}

impl WhoamiBody {
    /// Converts the answer of the handle.
    pub fn new(found: Whoami) -> Self {
        Self {
            principal: found.principal,
            token: found
                .token
                .as_ref()
                .map(|token| TokenBody::new(token, &found.old_secrets, found.has_password)),
            tenant: found.tenant,
            everywhere: names(found.everywhere),
        }
    }
}

impl AccessBody {
    /// Converts the answer of the handle.
    pub fn new(explained: &Explanation) -> Self {
        Self {
            permissions: names(explained.permissions),
            because: explained.because.iter().map(BecauseBody::new).collect(),
        }
    }
}

impl BecauseBody {
    fn new(because: &Because) -> Self {
        let of = |source, role: Option<&dyn ToString>, pattern: Option<&Pattern>| Self {
            source,
            role: role.map(ToString::to_string),
            pattern: pattern.map(ToString::to_string),
            permissions: names(because.permissions()),
        };
        match because {
            Because::Token { .. } => of("token", None, None),
            Because::Role { role, .. } => of("role", Some(role), None),
            Because::Acl { role, pattern, .. } => of("acl", Some(role), Some(pattern)),
            Because::NoAcl { role } => of("no_acl", Some(role), None),
            Because::Removed { role } => of("removed", Some(role), None),
        }
    }
}

fn issued(app: &App, token: &IssuedToken) -> ApiResult {
    let body = IssuedBody {
        token: token.secret.expose(),
        id: token.id.to_string(),
        expires_at: token.expires_at.map(concord_core::Timestamp::get),
        enforced: app.concord.node().is_ok_and(|node| node.caller().is_restricted()),
        has_password: token.has_password,
    };
    ok(body, app.concord.revision())
}

fn changed(app: &App) -> ApiResult {
    ok(ChangedBody::new(), app.concord.revision())
}

/// Creates a token.
///
/// The response contains the secret. No later request returns it.
#[utoipa::path(
    post, path = "/api/v1/tokens", tag = "access",
    params(IdempotencyParams),
    request_body = CreateTokenBody,
    responses(
        (status = 200, description = "The new token, with its secret", body = crate::respond::answer::Ok<IssuedBody>),
        WriteRefusals))]
pub(crate) async fn create_token(
    app: App,
    _: NoQuery,
    _: NoConditions,
    once: Once,
    Json(body): Json<CreateTokenBody>,
) -> ApiResult {
    let concord = once.handle(&app, &body)?;
    let mut create = concord
        .create_token()
        .permissions(permissions(&body.permissions)?);
    if let Some(name) = body.name {
        create = create.name(name);
    }
    if let Some(ttl) = length("ttl", body.ttl.as_deref())? {
        create = create.ttl(ttl);
    }
    let create = body
        .roles
        .into_iter()
        .fold(create, |create, role| create.role(role));
    issued(&app, &create.await?)
}

/// Lists tokens without their secrets.
#[utoipa::path(
    get, path = "/api/v1/tokens", tag = "access",
    params(AfterParams),
    responses(
        (status = 200, description = "Up to 1,000 tokens", body = crate::respond::answer::Ok<TokensBody>),
        ReadRefusals))]
pub(crate) async fn tokens(app: App, Query(params, _, _): Query<AfterParams>) -> ApiResult {
    let after = params
        .after
        .as_deref()
        .map(|text| TokenId::of_secret(text).map_or_else(|| TokenId::parse(text), Ok));
    let after = after.transpose();
    let after = after.map_err(|error| ApiError::invalid_request(error.to_string()))?;
    let tokens = app.concord.tokens_with_details(after).await?;
    let body = TokensBody {
        next: next_of(&tokens, |last| last.token.id.to_string()),
        tokens: tokens
            .iter()
            .map(|one| TokenBody::new(&one.token, &one.old_secrets, one.has_password))
            .collect(),
    };
    unversioned(body)
}

/// Returns the name of the last entry if the page is full. The next page starts after it.
pub(crate) fn next_of<T>(page: &[T], name: impl Fn(&T) -> String) -> Option<String> {
    let is_full = page.len() >= concord_auth::policy::PAGE_MAX;
    page.last().filter(|_| is_full).map(name)
}

/// Returns a token, by its id, name or secret.
#[utoipa::path(
    get, path = "/api/v1/tokens/{token}", tag = "access",
    params(("token" = String, Path, description = "The id, name or secret of the token")),
    responses(
        (status = 200, description = "The token, without its secret", body = crate::respond::answer::Ok<TokenBody>),
        ReadRefusals))]
pub(crate) async fn token(app: App, PathName(token): PathName, _: NoQuery) -> ApiResult {
    let found = app.concord.token_details(&token).await?;
    unversioned(TokenBody::new(
        &found.token,
        &found.old_secrets,
        found.has_password,
    ))
}

/// Revokes a token permanently.
#[utoipa::path(
    delete, path = "/api/v1/tokens/{token}", tag = "access",
    params(IdempotencyParams, ("token" = String, Path, description = "The id, name or secret of the token"), InsistParams),
    responses(
        (status = 200, description = "The token was revoked", body = crate::respond::answer::Ok<ChangedBody>),
        WriteRefusals))]
pub(crate) async fn revoke_token(
    app: App,
    PathName(token): PathName,
    Query(params, _, _): Query<InsistParams>,
    _: NoConditions,
    once: Once,
) -> ApiResult {
    let concord = once.handle(&app, &())?;
    concord.revoke(&token, params.insists()).await?;
    changed(&app)
}

/// Rotates a token: replaces its secret with a new one.
#[utoipa::path(
    post, path = "/api/v1/tokens/{token}/rotate", tag = "access",
    params(IdempotencyParams, ("token" = String, Path, description = "The id, name or secret of the token")),
    request_body = RotateBody,
    responses(
        (status = 200, description = "The new secret", body = crate::respond::answer::Ok<IssuedBody>),
        WriteRefusals))]
pub(crate) async fn rotate_token(
    app: App,
    PathName(token): PathName,
    _: NoQuery,
    _: NoConditions,
    once: Once,
    Json(body): Json<RotateBody>,
) -> ApiResult {
    let concord = once.handle(&app, &body)?;
    let grace = length("grace", body.grace.as_deref())?.unwrap_or(Duration::ZERO);
    issued(&app, &concord.rotate_token(&token, grace).await?)
}

/// Grants a role to a token.
#[utoipa::path(
    put, path = "/api/v1/tokens/{token}/roles/{role}", tag = "access",
    params(
        IdempotencyParams,
        ("token" = String, Path, description = "The id, name or secret of the token"),
        ("role" = String, Path, description = "The role")),
    responses(
        (status = 200, description = "The token has the role", body = crate::respond::answer::Ok<ChangedBody>),
        WriteRefusals))]
pub(crate) async fn grant_role(
    app: App,
    PathName(token): PathName,
    PathInstance(role): PathInstance,
    _: NoQuery,
    _: NoConditions,
    once: Once,
) -> ApiResult {
    let concord = once.handle(&app, &())?;
    concord.grant_role(&token, &role).await?;
    changed(&app)
}

/// Removes a role from a token.
#[utoipa::path(
    delete, path = "/api/v1/tokens/{token}/roles/{role}", tag = "access",
    params(
        IdempotencyParams,
        ("token" = String, Path, description = "The id, name or secret of the token"),
        ("role" = String, Path, description = "The role"),
        InsistParams),
    responses(
        (status = 200, description = "The token does not have the role",
            body = crate::respond::answer::Ok<ChangedBody>),
        WriteRefusals))]
pub(crate) async fn take_role(
    app: App,
    PathName(token): PathName,
    PathInstance(role): PathInstance,
    Query(params, _, _): Query<InsistParams>,
    _: NoConditions,
    once: Once,
) -> ApiResult {
    let concord = once.handle(&app, &())?;
    concord.take(&token, &role, params.insists()).await?;
    changed(&app)
}

/// Explains the permissions of a token for a key: returns the roles and ACLs that grant them.
#[utoipa::path(
    get, path = "/api/v1/tokens/{token}/access", tag = "access",
    params(("token" = String, Path, description = "The id, name or secret of the token"), KeyParams),
    responses(
        (status = 200, description = "The permissions, and the roles and ACLs that decide them",
            body = crate::respond::answer::Ok<AccessBody>),
        ReadRefusals))]
pub(crate) async fn explain(
    app: App,
    PathName(token): PathName,
    Query(params, _, _): Query<KeyParams>,
) -> ApiResult {
    let explained = app.concord.explain_access(&token, &params.key).await?;
    let body = AccessBody::new(&explained);
    unversioned(body)
}

/// Creates a role.
///
/// Without `at`, the role applies to every key until it gets an ACL.
#[utoipa::path(
    post, path = "/api/v1/roles", tag = "access",
    params(IdempotencyParams),
    request_body = CreateRoleBody,
    responses(
        (status = 200, description = "The role was created", body = crate::respond::answer::Ok<ChangedBody>),
        WriteRefusals))]
pub(crate) async fn create_role(
    app: App,
    _: NoQuery,
    _: NoConditions,
    once: Once,
    Json(body): Json<CreateRoleBody>,
) -> ApiResult {
    let concord = once.handle(&app, &body)?;
    let allowed = permissions(&body.permissions)?;
    concord.create_role_at(&body.role, allowed, &body.at).await?;
    changed(&app)
}

/// Lists roles with their ACLs.
#[utoipa::path(
    get, path = "/api/v1/roles", tag = "access",
    params(AfterParams),
    responses(
        (status = 200, description = "Up to 1,000 roles, and the built-in ones",
            body = crate::respond::answer::Ok<RolesBody>),
        ReadRefusals))]
pub(crate) async fn roles(app: App, Query(params, _, _): Query<AfterParams>) -> ApiResult {
    let roles = app.concord.roles(params.after.as_deref()).await?;
    let body = RolesBody {
        next: next_of(&roles, |role| role.name.to_string()),
        roles: roles.iter().map(RoleBody::new).collect(),
    };
    unversioned(body)
}

/// Returns a role with its ACLs.
#[utoipa::path(
    get, path = "/api/v1/roles/{role}", tag = "access",
    params(("role" = String, Path, description = "The role")),
    responses(
        (status = 200, description = "The role", body = crate::respond::answer::Ok<RoleBody>),
        ReadRefusals))]
pub(crate) async fn role(app: App, PathName(role): PathName, _: NoQuery) -> ApiResult {
    let role = app.concord.role(&role).await?;
    unversioned(RoleBody::new(&role))
}

/// Changes the permissions of a role, for all tokens that have it.
#[utoipa::path(
    put, path = "/api/v1/roles/{role}", tag = "access",
    params(IdempotencyParams, ("role" = String, Path, description = "The role")),
    request_body = UpdateRoleBody,
    responses(
        (status = 200, description = "The permissions were changed", body = crate::respond::answer::Ok<ChangedBody>),
        WriteRefusals))]
pub(crate) async fn update_role(
    app: App,
    PathName(role): PathName,
    _: NoQuery,
    _: NoConditions,
    once: Once,
    Json(body): Json<UpdateRoleBody>,
) -> ApiResult {
    let concord = once.handle(&app, &body)?;
    let allowed = permissions(&body.permissions)?;
    concord.update_role(&role, allowed).await?;
    changed(&app)
}

/// Deletes a role with its ACLs, and removes it from all tokens that have it.
#[utoipa::path(
    delete, path = "/api/v1/roles/{role}", tag = "access",
    params(IdempotencyParams, ("role" = String, Path, description = "The role")),
    responses(
        (status = 200, description = "The role was deleted", body = crate::respond::answer::Ok<ChangedBody>),
        WriteRefusals))]
pub(crate) async fn delete_role(
    app: App,
    PathName(role): PathName,
    _: NoQuery,
    _: NoConditions,
    once: Once,
) -> ApiResult {
    let concord = once.handle(&app, &())?;
    concord.delete_role(&role).await?;
    changed(&app)
}

/// Creates or changes an ACL: the role then applies to keys that match the pattern, with at most these permissions.
#[utoipa::path(
    put, path = "/api/v1/acls", tag = "access",
    params(IdempotencyParams),
    request_body = SetAclBody,
    responses(
        (status = 200, description = "The ACL is in effect", body = crate::respond::answer::Ok<NarrowedBody>),
        WriteRefusals))]
pub(crate) async fn set_acl(
    app: App,
    _: NoQuery,
    _: NoConditions,
    once: Once,
    Json(body): Json<SetAclBody>,
) -> ApiResult {
    let concord = once.handle(&app, &body)?;
    let allowed = permissions(&body.permissions)?;
    let narrowed = concord.narrow_role(&body.role, &body.pattern, allowed).await?;
    let body = NarrowedBody {
        changed: true,
        tokens_narrowed: narrowed.tokens,
    };
    ok(body, narrowed.revision)
}

/// Lists the ACLs of a role.
#[utoipa::path(
    get, path = "/api/v1/acls", tag = "access",
    params(RoleParams),
    responses(
        (status = 200, description = "The ACLs, in the order of their patterns",
            body = crate::respond::answer::Ok<Vec<AclBody>>),
        ReadRefusals))]
pub(crate) async fn list_acls(app: App, Query(params, _, _): Query<RoleParams>) -> ApiResult {
    let role = app.concord.role(&params.role).await?;
    unversioned(acls(&role))
}

/// Deletes an ACL of a role. The last ACL of a role cannot be deleted.
#[utoipa::path(
    delete, path = "/api/v1/acls", tag = "access",
    params(IdempotencyParams, AclParams),
    responses(
        (status = 200, description = "The ACL was deleted", body = crate::respond::answer::Ok<ChangedBody>),
        WriteRefusals))]
pub(crate) async fn delete_acl(
    app: App,
    Query(params, _, _): Query<AclParams>,
    _: NoConditions,
    once: Once,
) -> ApiResult {
    let concord = once.handle(&app, &())?;
    concord.delete_acl(&params.role, &params.pattern).await?;
    changed(&app)
}

/// Returns the caller of the request.
#[utoipa::path(
    get, path = "/api/v1/whoami", tag = "access",
    responses(
        (status = 200, description = "The caller", body = crate::respond::answer::Ok<WhoamiBody>),
        ReadRefusals))]
pub(crate) async fn whoami(app: App, _: NoQuery) -> ApiResult {
    let body = WhoamiBody::new(app.concord.whoami().await?);
    unversioned(body)
}

/// Returns whether the caller has a permission for a key.
#[utoipa::path(
    get, path = "/api/v1/can-i", tag = "access",
    params(CanIParams),
    responses(
        (status = 200, description = "Whether the caller has the permission",
            body = crate::respond::answer::Ok<CanIBody>),
        ReadRefusals))]
pub(crate) async fn can_i(app: App, Query(params, _, _): Query<CanIParams>) -> ApiResult {
    let allowed = app
        .concord
        .can_i(permission(&params.action)?, &params.key)
        .await?;
    unversioned(CanIBody { allowed })
}
