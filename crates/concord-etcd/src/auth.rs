//! The auth service: users, roles and permissions.
//!
//! ```text
//!   etcd                        Concord
//!   user, password              token with a name, password
//!   role                        role
//!   permission                  ACL of the role, for a key, a prefix or a range
//!   READ, WRITE                 read; write and delete
//!   role root                   role `root` with all permissions
//!   auth enable, auth disable   the policy requires tokens on every node, or no longer
//! ```
//!
//! Each method checks first that the caller may manage the policy, as etcd does, and only then the names that it was
//! given. The node authorizes each step again.

mod export;
pub(crate) mod name;
mod permission;
mod role;
mod secrets;

use std::net::IpAddr;

use concord_audit::PolicyRequest;
use concord_auth::{BuiltinRole, HiddenText, NAME_BYTES_MAX, Permissions, Policy, Read, without_secrets};
use concord_core::{Command, PolicyChange, Revision};
use concord_kv::access::{Insists, TokenInfo};
use concord_kv::{Concord, Error, ErrorKind};
use tonic::codec::CompressionEncoding;
use tonic::service::Routes;
use tonic::{Extensions, Request, Response, Status};

pub(crate) use self::export::Exported;
use self::name::{is_reserved, of_role, of_user, shown_user};
use self::permission::granted;
pub(crate) use self::permission::{asked, range_of};
use crate::error::{EtcdError, status, status_here};
use crate::node::{Node, catch_up};
use crate::pb::etcdserverpb as pb;
use crate::pb::etcdserverpb::auth_server::{Auth, AuthServer};

/// The user and the role that administer etcd.
pub(crate) const ROOT: &str = "root";

/// The errors for a user that does not exist. A name that is invalid is that of no user.
const NO_USER: [(ErrorKind, EtcdError); 2] = [
    (ErrorKind::NotFound, EtcdError::UserNotFound),
    (ErrorKind::InvalidRequest, EtcdError::UserNotFound),
];

/// The same for roles.
const NO_ROLE: [(ErrorKind, EtcdError); 2] = [
    (ErrorKind::NotFound, EtcdError::RoleNotFound),
    (ErrorKind::InvalidRequest, EtcdError::RoleNotFound),
];

/// Adds the service.
pub(crate) fn add(routes: Routes, node: &Node) -> Routes {
    let service = AuthServer::new(Service { node: node.clone() });
    routes.add_service(service.accept_compressed(CompressionEncoding::Gzip))
}

type Answer<T> = Result<Response<T>, Status>;

#[derive(Debug)]
struct Service {
    node: Node,
}

impl Service {
    /// Returns the handle of a caller that may manage users and roles. For another caller, the audit log gets the
    /// change in words.
    async fn manager(&self, extensions: &Extensions, change: String) -> Result<Concord, Status> {
        let concord = self.node.of(extensions);
        let plan = crate::kv::plan(false, concord.request_timeout());
        let seen = concord.view((), |()| Read::Whoami, &plan).await;
        let seen = seen.map_err(|error| status(&error))?;
        let command = &Command::EditPolicy(PolicyChange::unjudged(Vec::new()));
        let Err(denied) = seen.permits(command) else {
            return Ok(concord);
        };
        let (changes, answer) = (vec![change], status(&denied));
        let who = || Some(&**seen.principal());
        if let Ok(line) = concord
            .service()
            .audit()
            .begin(who, &PolicyRequest { command, changes })
        {
            line.finish_now(&Err::<(), _>(denied), |()| Revision::EMPTY);
        }
        Err(answer)
    }

    fn header(&self) -> Option<pb::ResponseHeader> {
        Some(self.node.header(self.node.unauthenticated().revision()))
    }
}

/// Returns a name of a request for the audit log. A secret can stand for its user.
fn logged(name: &str) -> String {
    format!(
        "{:.NAME_BYTES_MAX$}",
        without_secrets(crate::error::quotable(name))
    )
}

/// Returns a user by its name.
async fn user(concord: &Concord, name: &str) -> Result<TokenInfo, Status> {
    let found = concord.user(&of_user(name)).await;
    found.map_err(|error| status_here(&error, &NO_USER))
}

/// Checks that a role exists.
async fn check_role(concord: &Concord, name: &str) -> Result<(), Status> {
    let found = concord.role(name).await;
    found.map(drop).map_err(|error| status_here(&error, &NO_ROLE))
}

/// Returns the error of a change by a caller that may manage the policy. What is still forbidden is protected, and the
/// message says why.
fn refused(error: &Error) -> Status {
    if error.kind() == ErrorKind::Forbidden {
        return Status::failed_precondition(format!("etcdserver: {}", error.message()));
    }
    status(error)
}

/// Returns the error of a login. The client for Go repeats a login only after `Unavailable`. After any other code, it
/// ends all watches of the stream that it was about to open.
fn login_refused(error: &Error) -> Status {
    match error.kind() == ErrorKind::Overloaded || error.kind() == ErrorKind::RateLimited {
        true => Status::unavailable(format!("etcdserver: {}", error.message())),
        false => status_here(error, &[(ErrorKind::Unauthorized, EtcdError::AuthFailed)]),
    }
}

/// Returns whether this is the user `root`, which must stay an administrator while tokens are required.
fn is_needed_root(concord: &Concord, user: &TokenInfo) -> bool {
    user.name.as_ref().is_some_and(|name| name.as_str() == ROOT) && concord.auth_status().is_required
}

/// Returns a password. An empty text is no password: no user can log in with it.
fn password(text: String) -> Option<HiddenText> {
    let password = HiddenText::new(text);
    (!password.expose().is_empty()).then_some(password)
}

impl Auth for Service {
    async fn auth_enable(&self, request: Request<pb::AuthEnableRequest>) -> Answer<pb::AuthEnableResponse> {
        let concord = self
            .manager(request.extensions(), "enable authentication".to_owned())
            .await?;
        // A node that requires tokens by its mode says nothing about the other nodes.
        if !self.node.peek(|view| Policy::of(view).requires_tokens()) {
            let missing = [(ErrorKind::NotFound, EtcdError::RootUserNotFound)];
            concord
                .user(ROOT)
                .await
                .map_err(|error| status_here(&error, &missing))?;
            if !concord
                .is_administrator(ROOT)
                .await
                .map_err(|error| status(&error))?
            {
                return Err(EtcdError::RootRoleNotGranted.into());
            }
            concord
                .require_tokens(true)
                .await
                .map_err(|error| refused(&error))?;
        }
        let header = self.header();
        Ok(Response::new(pb::AuthEnableResponse { header }))
    }

    async fn auth_disable(
        &self,
        request: Request<pb::AuthDisableRequest>,
    ) -> Answer<pb::AuthDisableResponse> {
        let concord = self
            .manager(request.extensions(), "disable authentication".to_owned())
            .await?;
        if concord.service().requires_tokens_itself() {
            return Err(Status::failed_precondition(
                "etcdserver: authentication is on by the setting `auth.mode` of this or another node, which no request can change",
            ));
        }
        concord
            .require_tokens(false)
            .await
            .map_err(|error| refused(&error))?;
        let header = self.header();
        Ok(Response::new(pb::AuthDisableResponse { header }))
    }

    async fn auth_status(&self, _: Request<pb::AuthStatusRequest>) -> Answer<pb::AuthStatusResponse> {
        let found = self.node.unauthenticated().auth_status();
        Ok(Response::new(pb::AuthStatusResponse {
            header: self.header(),
            enabled: found.is_required,
            // The first revision of etcd is 1.
            auth_revision: found.policy_revision.saturating_add(1),
        }))
    }

    async fn authenticate(
        &self,
        request: Request<pb::AuthenticateRequest>,
    ) -> Answer<pb::AuthenticateResponse> {
        // The listener adds the address of the client.
        let address = request.extensions().get::<IpAddr>().copied();
        let pb::AuthenticateRequest { name, password } = request.into_inner();
        let concord = self.node.unauthenticated();
        let token = concord
            .log_in_from(
                address,
                &of_user(&name),
                HiddenText::new(password),
                self.node.token_ttl(),
            )
            .await;
        let token = token.map_err(|error| login_refused(&error))?;
        let token = token.ok_or(EtcdError::AuthNotEnabled)?.expose().to_owned();
        let header = self.header();
        Ok(Response::new(pb::AuthenticateResponse { header, token }))
    }

    async fn user_add(&self, request: Request<pb::AuthUserAddRequest>) -> Answer<pb::AuthUserAddResponse> {
        let change = format!("add user {}", logged(&request.get_ref().name));
        let concord = self.manager(request.extensions(), change).await?;
        let new = request.into_inner();
        if new.name.is_empty() {
            return Err(EtcdError::UserEmpty.into());
        }
        let has_password = new.options.is_none_or(|options| !options.no_password);
        let password = password(new.password).filter(|_| has_password);
        let made = concord.create_user(&of_user(&new.name), password).await;
        made.map_err(|error| status_here(&error, &[(ErrorKind::AlreadyExists, EtcdError::UserExists)]))?;
        let header = self.header();
        Ok(Response::new(pb::AuthUserAddResponse { header }))
    }

    async fn user_get(&self, request: Request<pb::AuthUserGetRequest>) -> Answer<pb::AuthUserGetResponse> {
        let concord = self.node.of(request.extensions());
        let found = user(&concord, &request.get_ref().name).await?;
        Ok(Response::new(pb::AuthUserGetResponse {
            header: self.header(),
            roles: found
                .roles
                .iter()
                .map(|role| role::shown(&self.node, role))
                .collect(),
        }))
    }

    async fn user_list(&self, request: Request<pb::AuthUserListRequest>) -> Answer<pb::AuthUserListResponse> {
        let concord = self.node.of(request.extensions());
        let users = concord.users().await.map_err(|error| status(&error))?;
        Ok(Response::new(pb::AuthUserListResponse {
            header: self.header(),
            users: users.iter().map(shown_user).collect(),
        }))
    }

    async fn user_delete(
        &self,
        request: Request<pb::AuthUserDeleteRequest>,
    ) -> Answer<pb::AuthUserDeleteResponse> {
        let change = format!("delete user {}", logged(&request.get_ref().name));
        let concord = self.manager(request.extensions(), change).await?;
        let name = request.into_inner().name;
        let found = user(&concord, &name).await?;
        if is_needed_root(&concord, &found) {
            return Err(EtcdError::InvalidAuthManagement.into());
        }
        let gone = concord.revoke(&found.id.to_string(), Insists::No).await;
        gone.map_err(|error| refused(&error))?;
        let header = self.header();
        Ok(Response::new(pb::AuthUserDeleteResponse { header }))
    }

    async fn user_change_password(
        &self,
        request: Request<pb::AuthUserChangePasswordRequest>,
    ) -> Answer<pb::AuthUserChangePasswordResponse> {
        let change = format!("change the password of user {}", logged(&request.get_ref().name));
        let concord = self.manager(request.extensions(), change).await?;
        let new = request.into_inner();
        user(&concord, &new.name).await?;
        let changed = concord
            .set_password(&of_user(&new.name), password(new.password))
            .await;
        changed.map_err(|error| refused(&error))?;
        let header = self.header();
        Ok(Response::new(pb::AuthUserChangePasswordResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<pb::AuthUserGrantRoleRequest>,
    ) -> Answer<pb::AuthUserGrantRoleResponse> {
        let change = format!(
            "grant role {} to user {}",
            logged(&request.get_ref().role),
            logged(&request.get_ref().user)
        );
        let concord = self.manager(request.extensions(), change).await?;
        let pb::AuthUserGrantRoleRequest { user: name, role } = request.into_inner();
        let role = role::stored(&self.node, &role);
        let found = user(&concord, &name).await?;
        match check_role(&concord, &role).await {
            // The role root needs no creation.
            Err(_) if role == ROOT => add_role(&concord, ROOT).await?,
            known => known?,
        }
        let granted = concord.grant_role(&found.id.to_string(), &role).await;
        granted.map_err(|error| refused(&error))?;
        let header = self.header();
        Ok(Response::new(pb::AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<pb::AuthUserRevokeRoleRequest>,
    ) -> Answer<pb::AuthUserRevokeRoleResponse> {
        let change = format!(
            "revoke role {} from user {}",
            logged(&request.get_ref().role),
            logged(&request.get_ref().name)
        );
        let concord = self.manager(request.extensions(), change).await?;
        let pb::AuthUserRevokeRoleRequest { name, role } = request.into_inner();
        let found = user(&concord, &name).await?;
        if role == ROOT && is_needed_root(&concord, &found) {
            return Err(EtcdError::InvalidAuthManagement.into());
        }
        let meant = role::stored(&self.node, &role);
        let held = found.roles.iter().find(|held| held.as_str() == meant);
        // The short name also revokes a role of Concord, which it may have meant at the time of the grant.
        let held = held.or_else(|| found.roles.iter().find(|held| held.as_str() == role));
        let held = held.ok_or(EtcdError::RoleNotGranted)?;
        let taken = concord
            .take(&found.id.to_string(), held.as_str(), Insists::No)
            .await;
        taken.map_err(|error| refused(&error))?;
        let header = self.header();
        Ok(Response::new(pb::AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(&self, request: Request<pb::AuthRoleAddRequest>) -> Answer<pb::AuthRoleAddResponse> {
        let change = format!("add role {}", logged(&request.get_ref().name));
        let concord = self.manager(request.extensions(), change).await?;
        let name = request.into_inner().name;
        if name.is_empty() {
            return Err(EtcdError::RoleEmpty.into());
        }
        // Unlike a built-in role, that of a tenant is in the list of roles.
        let is_of_tenant = BuiltinRole::named(&name).is_none() && is_reserved(&name);
        if role::qualified(&name).is_some() || (is_of_tenant && concord.role(&name).await.is_ok()) {
            return Err(EtcdError::RoleExists.into());
        }
        add_role(&concord, &of_role(&name)).await?;
        let header = self.header();
        Ok(Response::new(pb::AuthRoleAddResponse { header }))
    }

    async fn role_get(&self, request: Request<pb::AuthRoleGetRequest>) -> Answer<pb::AuthRoleGetResponse> {
        let concord = self.node.of(request.extensions());
        let name = request.into_inner().role;
        // This node must know a role that a client has just added through another one.
        catch_up(&concord).await.map_err(|error| status(&error))?;
        let stored = (name != BuiltinRole::None.name()).then(|| role::stored(&self.node, &name));
        let found = concord.own_role(&stored.unwrap_or_else(|| of_role(&name))).await;
        let found = found.map_err(|error| status_here(&error, &NO_ROLE))?;
        Ok(Response::new(pb::AuthRoleGetResponse {
            header: self.header(),
            perm: granted(&found),
        }))
    }

    async fn role_list(&self, request: Request<pb::AuthRoleListRequest>) -> Answer<pb::AuthRoleListResponse> {
        let concord = self.node.of(request.extensions());
        let roles = concord.custom_roles().await.map_err(|error| status(&error))?;
        Ok(Response::new(pb::AuthRoleListResponse {
            header: self.header(),
            roles: roles.iter().map(|role| role::shown(&self.node, role)).collect(),
        }))
    }

    async fn role_delete(
        &self,
        request: Request<pb::AuthRoleDeleteRequest>,
    ) -> Answer<pb::AuthRoleDeleteResponse> {
        let change = format!("delete role {}", logged(&request.get_ref().role));
        let concord = self.manager(request.extensions(), change).await?;
        let role = role::stored(&self.node, &request.into_inner().role);
        if role == ROOT && concord.auth_status().is_required {
            return Err(EtcdError::InvalidAuthManagement.into());
        }
        check_role(&concord, &role).await?;
        concord
            .delete_role(&role)
            .await
            .map_err(|error| refused(&error))?;
        let header = self.header();
        Ok(Response::new(pb::AuthRoleDeleteResponse { header }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<pb::AuthRoleGrantPermissionRequest>,
    ) -> Answer<pb::AuthRoleGrantPermissionResponse> {
        let change = format!("grant a permission to role {}", logged(&request.get_ref().name));
        let concord = self.manager(request.extensions(), change).await?;
        let pb::AuthRoleGrantPermissionRequest { name, perm } = request.into_inner();
        let name = role::stored(&self.node, &name);
        let perm = perm.ok_or(EtcdError::PermissionNotGiven)?;
        check_role(&concord, &name).await?;
        let permissions = asked(&perm).ok_or(EtcdError::PermissionNotGiven)?;
        let range = range_of(perm.key, perm.range_end);
        let added = concord.add_permissions(&name, &range, permissions).await;
        added.map_err(|error| refused(&error))?;
        let header = self.header();
        Ok(Response::new(pb::AuthRoleGrantPermissionResponse { header }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<pb::AuthRoleRevokePermissionRequest>,
    ) -> Answer<pb::AuthRoleRevokePermissionResponse> {
        let change = format!(
            "revoke a permission from role {}",
            logged(&request.get_ref().role)
        );
        let concord = self.manager(request.extensions(), change).await?;
        let pb::AuthRoleRevokePermissionRequest { role, key, range_end } = request.into_inner();
        let role = role::stored(&self.node, &role);
        check_role(&concord, &role).await?;
        let removed = concord.remove_permissions(&role, &range_of(key, range_end)).await;
        // A range without keys was never granted.
        let absent = [
            ErrorKind::NotFound,
            ErrorKind::InvalidRequest,
            ErrorKind::InvalidKey,
        ];
        removed.map_err(|error| match absent.contains(&error.kind()) {
            true => EtcdError::PermissionNotGranted.into(),
            false => refused(&error),
        })?;
        let header = self.header();
        Ok(Response::new(pb::AuthRoleRevokePermissionResponse { header }))
    }
}

/// Creates a role. It grants nothing until it gets permissions, except for the role of administrators.
async fn add_role(concord: &Concord, name: &str) -> Result<(), Status> {
    let permissions = if name == ROOT {
        Permissions::ALL
    } else {
        Permissions::NONE
    };
    let Err(error) = concord.create_role(name, permissions).await else {
        return Ok(());
    };
    // After an unknown outcome, this request may have created the role.
    if !error.may_have_written() && concord.role(name).await.is_ok() {
        return Err(EtcdError::RoleExists.into());
    }
    Err(refused(&error))
}

#[cfg(test)]
mod tests;
