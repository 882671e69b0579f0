//! Users with passwords, permissions that add up, and the requirement of tokens: for interfaces that have users, such as
//! that of etcd.
//!
//! A user is a token with a name. Everything here changes the same policy as the rest of this module.

use std::net::IpAddr;
use std::time::Duration;

use concord_auth::policy::{Lifetime, NewToken};
use concord_auth::token::ENTROPY_BYTES;
use concord_auth::{
    HiddenText, LoginToken, Name, PasswordHash, Pattern, Permissions, Policy, PolicyError, Read, Secret,
    TokenId,
};
use concord_core::ids::Revision;
use concord_core::view::ReadView;
use concord_core::{KeyRange, MachineVersion};

use super::access::{name_of, policy};
use crate::Concord;
use crate::access::{Insists, RoleInfo, TokenInfo};
use crate::error::Error;
use concord_node::authorizer::{Caller, present};
use concord_node::service::random;

/// Whether clients need tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuthStatus {
    /// Whether clients of this node need a token.
    pub is_required: bool,
    /// The revision of the policy. Every change of tokens, roles or ACLs increases it.
    pub policy_revision: u64,
}

#[doc(hidden)]
impl Concord {
    /// Creates a user without roles. Without a password, it can log in only with a certificate.
    pub async fn create_user(&self, name: &str, password: Option<HiddenText>) -> Result<Revision, Error> {
        let name = name_of(name)?;
        self.check_policy_access().await?;
        let password = self.hashed(password).await?;
        // Every token has a secret. That of a user is unknown until an administrator rotates the token.
        let hash = Secret::from_entropy(&random::<ENTROPY_BYTES>()?).hash();
        self.local()?
            .change_policy(|policy, now| {
                let user = NewToken {
                    hash,
                    name: Some(name.clone()),
                    lifetime: Lifetime {
                        now,
                        expires_at: None,
                    },
                    permissions: Permissions::NONE,
                    roles: Vec::new(),
                };
                Ok((policy.create_user(&user, password.as_ref())?, ()))
            })
            .await
    }

    /// Sets or removes the password of a user. Its logins end.
    pub async fn set_password(&self, name: &str, password: Option<HiddenText>) -> Result<Revision, Error> {
        self.check_policy_access().await?;
        let hash = self.hashed(password).await?;
        self.local()?
            .change_policy(|policy, _| {
                let name = user_in(policy, name)?.name.ok_or(PolicyError::Protected {
                    name: "a token without a name".to_owned(),
                    reason: "a login needs a name, so it cannot have a password",
                })?;
                Ok((policy.set_password(&name, hash.as_ref())?, ()))
            })
            .await
    }

    async fn hashed(&self, password: Option<HiddenText>) -> Result<Option<PasswordHash>, Error> {
        let Some(password) = password else { return Ok(None) };
        let hash = self.service().hash_password(password, self.request_timeout());
        hash.await.map(Some)
    }

    /// Logs a user in. Returns the token, or `None` if clients need none.
    pub async fn log_in(
        &self,
        name: &str,
        password: HiddenText,
        ttl: Duration,
    ) -> Result<Option<LoginToken>, Error> {
        self.log_in_from(None, name, password, ttl).await
    }

    /// Does the same for a client at this address. Addresses share the node fairly, and wrong passwords delay only
    /// further attempts for the same name from the same address.
    pub async fn log_in_from(
        &self,
        address: Option<IpAddr>,
        name: &str,
        password: HiddenText,
        ttl: Duration,
    ) -> Result<Option<LoginToken>, Error> {
        self.node()?
            .service()
            .log_in(address, name, password, ttl, self.request_timeout())
            .await
    }

    /// Keeps a login that is in use valid for `ttl`. Does nothing for other callers, and does not wait.
    pub fn extend_login(&self, caller: &Caller, ttl: Duration) {
        if let Some(extension) = self.service().due_extension(caller, ttl) {
            let node = self.clone();
            tokio::spawn(async move {
                node.service()
                    .extend_login(extension, node.request_timeout())
                    .await
            });
        }
    }

    /// Waits until all members know that the policy can require tokens, and ACLs for ranges of keys.
    async fn wait_for_users(&self) -> Result<(), Error> {
        let (version, timeout) = (MachineVersion::new(3), self.request_timeout());
        self.service()
            .wait_for_version(version, "would not require tokens", timeout)
            .await
    }

    /// Adds permissions for a range of keys to a role, which keeps its others.
    pub async fn add_permissions(
        &self,
        role: &str,
        keys: &KeyRange,
        permissions: Permissions,
    ) -> Result<Revision, Error> {
        let (role, keys) = (name_of(role)?, Pattern::of_range(keys)?);
        if keys.bounds().is_some() {
            self.wait_for_users().await?;
        }
        self.local()?
            .change_policy(|policy, _| Ok((policy.add_permissions(&role, &keys, permissions)?, ())))
            .await
    }

    /// Removes the permissions for exactly this range of keys from a role.
    pub async fn remove_permissions(&self, role: &str, keys: &KeyRange) -> Result<Revision, Error> {
        let (role, keys) = (name_of(role)?, Pattern::of_range(keys)?);
        self.local()?
            .change_policy(|policy, _| Ok((policy.remove_permissions(&role, &keys)?, ())))
            .await
    }

    /// Makes all clients of all nodes need a token, or leaves the decision to the setting of each node again.
    pub async fn require_tokens(&self, are_required: bool) -> Result<Revision, Error> {
        if are_required {
            self.wait_for_users().await?;
        }
        // The last administrator may turn authentication off, because then everyone is one.
        self.local()?
            .change_as(Insists::Yes, |policy, now| {
                if are_required && !policy.has_administrator(now)? {
                    return Err(PolicyError::Protected {
                        name: "authentication".to_owned(),
                        reason: "no token could administer the cluster",
                    });
                }
                Ok((policy.require_tokens(are_required), ()))
            })
            .await
            .map(|((), revision)| revision)
    }

    /// Returns whether clients need a token. Everyone may know that.
    pub fn auth_status(&self) -> AuthStatus {
        AuthStatus {
            is_required: self.service().requires_tokens(),
            policy_revision: self.service().policy_revision(),
        }
    }

    /// Returns a token by its name or its secret. A caller may always read its own.
    pub async fn user(&self, name: &str) -> Result<TokenInfo, Error> {
        let own = self.whoami().await?.token;
        let is_own = |token: &TokenInfo| token.name.as_ref().is_some_and(|own| own.as_str() == name);
        if let Some(own) = own.filter(is_own) {
            return Ok(own);
        }
        Ok(user_in(&policy(&self.local()?.policy_view().await?), name)?)
    }

    /// Returns the names of all tokens that have one, in order.
    pub async fn users(&self) -> Result<Vec<Name>, Error> {
        Ok(policy(&self.local()?.policy_view().await?).names()?)
    }

    /// Returns the names of all custom roles, in order.
    pub async fn custom_roles(&self) -> Result<Vec<Name>, Error> {
        Ok(policy(&self.local()?.policy_view().await?).role_names()?)
    }

    /// Returns a role. A caller may always read its own roles.
    pub async fn own_role(&self, role: &str) -> Result<RoleInfo, Error> {
        let seen = self.view((), |()| Read::Whoami, &self.read_plan()).await?;
        if let (Some(id), Ok(name)) = (seen.principal().token_id(), name_of(role)) {
            let policy = policy(&seen);
            if policy.token(id)?.roles.contains(&name) {
                return Ok(policy.role(&name)?);
            }
        }
        Ok(policy(&self.local()?.policy_view().await?).role(&name_of(role)?)?)
    }

    /// Returns whether a token with this name exists and has all rights.
    pub async fn is_administrator(&self, name: &str) -> Result<bool, Error> {
        let (name, seen) = (name_of(name)?, self.local()?.policy_view().await?);
        let principal = policy(&seen).recognize_named(&name, present(seen.view()));
        Ok(principal.is_ok_and(|principal| principal.rights().covers_everywhere(Permissions::ALL)))
    }

    /// Checks that the caller may change the policy, before anything expensive is done for it.
    pub(crate) async fn check_policy_access(&self) -> Result<(), Error> {
        self.local()?.policy_view().await.map(drop)
    }
}

/// Returns a user by its name or its secret. Unlike in other requests, a name never counts as an id.
fn user_in(policy: &Policy<&ReadView>, name: &str) -> Result<TokenInfo, PolicyError> {
    match TokenId::of_secret(name) {
        Some(_) => policy.find_token(name),
        None => policy.token_named(&Name::new(name)?),
    }
}
