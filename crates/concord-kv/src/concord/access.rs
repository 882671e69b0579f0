//! Access control: tokens, roles and ACLs, and the permissions of a handle.
//!
//! Methods that take a token accept its id, its name or its secret. No error repeats a secret.
//!
//! ```
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path()).with_auth()).await?;
//! use concord_kv::access::{Permission, Permissions};
//!
//! let reads = Permissions::of(&[Permission::Read]);
//! db.create_role("sales", reads).await?;
//! db.set_acl("sales", "orders:*", reads).await?;
//! let token = db.create_token().name("report").role("sales").await?;
//! let sales = db.as_principal(token.secret.expose());
//! assert!(sales.can_i(Permission::Read, "orders:7").await?);
//! assert!(!sales.can_i(Permission::Read, "payroll:7").await?);
//! # db.shutdown().await?;
//! # Ok(())
//! # }
//! ```

mod once;
mod users;

use std::future::IntoFuture;
use std::time::Duration;

use concord_auth::policy::{Lifetime, NewToken, PAGE_MAX};
use concord_auth::token::ENTROPY_BYTES;
use concord_auth::{InvalidName, InvalidPattern, Policy, PolicyError, Read};
use concord_core::ids::{Revision, Timestamp};
use concord_core::key::Key;
use concord_core::view::ReadView;
use concord_core::{MachineVersion, PolicyChange};
use concord_raft::ReadConsistency;

pub use concord_auth::policy::{Because, Explanation, OldSecret, RoleInfo, TokenInfo};
pub use concord_auth::token::{Secret, TokenId};
pub use concord_auth::{BuiltinRole, Edit, Name, Pattern, Permission, Permissions};

use self::once::Outcome;
pub use self::users::AuthStatus;
use super::Concord;
use super::operation::Operation;
use crate::authorizer::{later, present};
use crate::error::{Error, ErrorKind};
use crate::service::{AuthorizedView, ReadPlan, random};

/// A token that was just created or rotated.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct IssuedToken {
    /// The secret by which a client authenticates. Concord stores only its hash, so a lost secret cannot be
    /// recovered.
    pub secret: Secret,
    /// The public id of the token, which does not change when it is rotated.
    pub id: TokenId,
    /// When the token expires, by the cluster's clock.
    pub expires_at: Option<Timestamp>,
    /// Whether the token also has a password. A rotation ends its logins, but does not change the password.
    pub has_password: bool,
}

/// A token with the ways to authenticate as it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TokenDetails {
    /// The token.
    pub token: TokenInfo,
    /// The earlier secrets that are still valid after a rotation, newest first.
    pub old_secrets: Vec<OldSecret>,
    /// Whether the token has a password, with which clients of the etcd API can log in.
    pub has_password: bool,
}

/// The effect of an ACL: see [`Concord::narrow_role`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Narrowed {
    /// The revision of the store after the change.
    pub revision: Revision,
    /// The number of tokens that have lost permissions by the ACL.
    pub tokens: u64,
}

/// The principal that a handle acts for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Whoami {
    /// The principal as text: `embedder`, `anonymous`, or `token` with its name or id.
    pub principal: String,
    /// The token, if the principal is one.
    pub token: Option<TokenInfo>,
    /// The earlier secrets of the token that are still valid after a rotation, newest first.
    pub old_secrets: Vec<OldSecret>,
    /// Whether the token has a password.
    pub has_password: bool,
    /// The tenant to which the token belongs. Requests count towards the quotas of this tenant.
    pub tenant: Option<String>,
    /// The permissions that apply to all keys and to the cluster.
    pub everywhere: Permissions,
}

/// Whether to make a change after which no token can administer the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Insists {
    /// Makes the change.
    Yes,
    /// Rejects the change.
    No,
}

type Change<T> = Result<(Vec<Edit>, T), PolicyError>;

impl Concord {
    /// Creates a token. Without roles and permissions it cannot do anything.
    ///
    /// # Errors
    ///
    /// `already_exists` if the name is in use, `not_found` if a role does not exist, `quota_exceeded`; `forbidden`;
    /// otherwise those of [`Concord::put`].
    pub fn create_token(&self) -> CreateToken<'_> {
        CreateToken {
            concord: self,
            name: None,
            roles: Vec::new(),
            permissions: Permissions::NONE,
            ttl: None,
        }
    }

    /// Returns up to 1,000 tokens after `after`, in the order of their ids, without their secrets.
    ///
    /// # Errors
    ///
    /// `forbidden`; otherwise those of [`Concord::get`].
    pub async fn tokens(&self, after: Option<TokenId>) -> Result<Vec<TokenInfo>, Error> {
        let seen = self.policy_view().await?;
        Ok(policy(&seen).tokens(after, PAGE_MAX)?)
    }

    /// Returns a token by its id, name or secret.
    ///
    /// # Errors
    ///
    /// `not_found`, `forbidden`; otherwise those of [`Concord::get`].
    pub async fn token(&self, token: &str) -> Result<TokenInfo, Error> {
        let seen = self.policy_view().await?;
        Ok(policy(&seen).find_token(token)?)
    }

    /// Returns the earlier secrets of a rotated token that are still valid, newest first.
    ///
    /// # Errors
    ///
    /// `not_found`, `forbidden`; otherwise those of [`Concord::get`].
    pub async fn old_secrets(&self, token: &str) -> Result<Vec<OldSecret>, Error> {
        let seen = self.policy_view().await?;
        let policy = policy(&seen);
        Ok(policy.old_secrets(policy.find_token(token)?.id)?)
    }

    /// Returns tokens as [`Concord::tokens`] does, each with its earlier secrets.
    pub async fn tokens_with_secrets(
        &self,
        after: Option<TokenId>,
    ) -> Result<Vec<(TokenInfo, Vec<OldSecret>)>, Error> {
        let seen = self.policy_view().await?;
        Ok(policy(&seen).tokens_with_secrets(after, PAGE_MAX)?)
    }

    /// Returns a token with its earlier secrets, and whether it has a password.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::token`].
    pub async fn token_details(&self, token: &str) -> Result<TokenDetails, Error> {
        let seen = self.policy_view().await?;
        let policy = policy(&seen);
        let token = policy.find_token(token)?;
        Ok(TokenDetails {
            old_secrets: policy.old_secrets(token.id)?,
            has_password: policy.has_password(token.id),
            token,
        })
    }

    /// Returns tokens as [`Concord::tokens`] does, each with its details.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::tokens`].
    pub async fn tokens_with_details(&self, after: Option<TokenId>) -> Result<Vec<TokenDetails>, Error> {
        let seen = self.policy_view().await?;
        let policy = policy(&seen);
        let tokens = policy.tokens_with_secrets(after, PAGE_MAX)?.into_iter();
        let details = tokens.map(|(token, old_secrets)| TokenDetails {
            has_password: policy.has_password(token.id),
            token,
            old_secrets,
        });
        Ok(details.collect())
    }

    /// Revokes a token and all of its secrets permanently. When this returns, Concord applies no further writes of
    /// the token and ends its watches. Every node rejects the token once it has applied the change.
    ///
    /// # Errors
    ///
    /// `not_found`; `forbidden`, also if no token could administer the cluster afterwards; otherwise those of
    /// [`Concord::put`].
    pub async fn revoke_token(&self, token: &str) -> Result<Revision, Error> {
        self.revoke(token, Insists::No).await
    }

    /// Does the same for interfaces, which can force the change.
    #[doc(hidden)]
    pub async fn revoke(&self, token: &str, insists: Insists) -> Result<Revision, Error> {
        let revoke =
            |policy: &Policy<&ReadView>, _| Ok((policy.revoke_token(policy.find_token(token)?.id)?, ()));
        self.change_as(insists, revoke)
            .await
            .map(|((), revision)| revision)
    }

    /// Creates a new secret for a token. The earlier secrets remain valid for at most `grace`. Name, id, expiry,
    /// roles and permissions do not change. If the token has a password, its logins end at once, but the password
    /// stays valid.
    ///
    /// # Errors
    ///
    /// `not_found`, `forbidden`; otherwise those of [`Concord::put`].
    pub async fn rotate_token(&self, token: &str, grace: Duration) -> Result<IssuedToken, Error> {
        let secret = Secret::from_entropy(&random::<ENTROPY_BYTES>()?);
        let hash = secret.hash();
        let rotated = self.change_with(|policy, now| {
            let old = policy.find_token(token)?;
            let issued = IssuedToken {
                secret: secret.clone(),
                id: old.id,
                expires_at: old.expires_at,
                has_password: policy.has_password(old.id),
            };
            Ok((policy.rotate_token(old.id, hash, now, later(now, grace))?, issued))
        });
        Ok(rotated.await?.0)
    }

    /// Grants a role to a token.
    ///
    /// # Errors
    ///
    /// `not_found`, `forbidden`; otherwise those of [`Concord::put`].
    pub async fn grant_role(&self, token: &str, role: &str) -> Result<Revision, Error> {
        let role = name_of(role)?;
        self.change_policy(|policy, _| Ok((policy.grant_role(policy.find_token(token)?.id, &role)?, ())))
            .await
    }

    /// Removes a role from a token.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::revoke_token`].
    pub async fn take_role(&self, token: &str, role: &str) -> Result<Revision, Error> {
        self.take(token, role, Insists::No).await
    }

    /// Does the same for interfaces, which can force the change.
    #[doc(hidden)]
    pub async fn take(&self, token: &str, role: &str, insists: Insists) -> Result<Revision, Error> {
        let role = name_of(role)?;
        let take =
            |policy: &Policy<&ReadView>, _| Ok((policy.take_role(policy.find_token(token)?.id, &role)?, ()));
        self.change_as(insists, take).await.map(|((), revision)| revision)
    }

    /// Creates a role, which applies to all keys until it has an ACL.
    ///
    /// # Errors
    ///
    /// `already_exists`; `forbidden`, also for a reserved name; otherwise those of [`Concord::put`].
    pub async fn create_role(&self, role: &str, permissions: Permissions) -> Result<Revision, Error> {
        self.create_role_at::<&str>(role, permissions, &[]).await
    }

    /// Creates a role that applies only to keys that match these patterns, from the moment of its creation. Without
    /// patterns, it applies to all keys.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::create_role`] and [`Concord::set_acl`].
    pub async fn create_role_at<P: AsRef<[u8]>>(
        &self,
        role: &str,
        permissions: Permissions,
        patterns: &[P],
    ) -> Result<Revision, Error> {
        let role = name_of(role)?;
        let patterns = patterns.iter().map(pattern_of).collect::<Result<Vec<_>, _>>()?;
        self.change_policy(|policy, _| Ok((policy.create_role_at(&role, permissions, &patterns)?, ())))
            .await
    }

    /// Replaces the permissions of a role, for all tokens that have it.
    ///
    /// # Errors
    ///
    /// `not_found`, `forbidden`; otherwise those of [`Concord::put`].
    pub async fn update_role(&self, role: &str, permissions: Permissions) -> Result<Revision, Error> {
        let role = name_of(role)?;
        self.change_policy(|policy, _| Ok((policy.update_role(&role, permissions)?, ())))
            .await
    }

    /// Deletes a role with its ACLs, and removes it from all tokens.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::update_role`].
    pub async fn delete_role(&self, role: &str) -> Result<Revision, Error> {
        let role = name_of(role)?;
        self.change_policy(|policy, _| Ok((policy.delete_role(&role)?, ())))
            .await
    }

    /// Returns a role with its ACLs.
    ///
    /// # Errors
    ///
    /// `not_found`, `forbidden`; otherwise those of [`Concord::get`].
    pub async fn role(&self, role: &str) -> Result<RoleInfo, Error> {
        let role = name_of(role)?;
        let seen = self.policy_view().await?;
        Ok(policy(&seen).role(&role)?)
    }

    /// Returns up to 1,000 roles after `after`, in the order of their names. The first page begins with the built-in
    /// roles.
    ///
    /// # Errors
    ///
    /// `forbidden`; otherwise those of [`Concord::get`].
    pub async fn roles(&self, after: Option<&str>) -> Result<Vec<RoleInfo>, Error> {
        let after = after.map(name_of).transpose()?;
        let seen = self.policy_view().await?;
        let policy = policy(&seen);
        let mut roles = Vec::new();
        if after.is_none() {
            for role in BuiltinRole::ALL {
                roles.push(policy.role(&name_of(role.name())?)?);
            }
        }
        roles.extend(policy.roles(after.as_ref(), PAGE_MAX)?);
        Ok(roles)
    }

    /// Adds an ACL to a role: the role applies to keys that match this pattern, with at most these permissions. In a
    /// pattern, `*` matches any characters, and all other characters match themselves. The first ACL restricts a
    /// role, which applied to all keys before. An ACL with the same pattern is replaced. Of the built-in roles,
    /// `editor` and `viewer` can have ACLs.
    ///
    /// # Errors
    ///
    /// `not_found`, `invalid_request`, `quota_exceeded`, `forbidden`; `unsupported` for a built-in role while a member
    /// runs a release before 0.3.0; otherwise those of [`Concord::put`].
    pub async fn set_acl(
        &self,
        role: &str,
        pattern: impl AsRef<[u8]>,
        permissions: Permissions,
    ) -> Result<Revision, Error> {
        Ok(self.narrow_role(role, pattern, permissions).await?.revision)
    }

    /// Adds an ACL as [`Concord::set_acl`] does, and returns how many tokens lose permissions by it.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::set_acl`].
    pub async fn narrow_role(
        &self,
        role: &str,
        pattern: impl AsRef<[u8]>,
        permissions: Permissions,
    ) -> Result<Narrowed, Error> {
        let (role, pattern) = (name_of(role)?, pattern_of(pattern)?);
        if BuiltinRole::named(role.as_str()).is_some_and(BuiltinRole::takes_acls) {
            self.wait_for_fourth("would ignore the ACLs of a built-in role")
                .await?;
        }
        let set = self.change_with(|policy, now| {
            let edits = policy.set_acl(&role, &pattern, permissions)?;
            Ok((edits, policy.tokens_narrowed(&role, &pattern, permissions, now)?))
        });
        let (tokens, revision) = set.await?;
        Ok(Narrowed { revision, tokens })
    }

    /// Waits until all members know the records of machine version 4. A caller that may not change the policy does not
    /// wait: its change is rejected.
    pub(super) async fn wait_for_fourth(&self, otherwise: &str) -> Result<(), Error> {
        let (service, timeout) = (self.service(), self.request_timeout());
        if service.has_version(MachineVersion::FOURTH) {
            return Ok(());
        }
        self.check_policy_access().await?;
        service
            .wait_for_version(MachineVersion::FOURTH, otherwise, timeout)
            .await
    }

    /// Removes an ACL from a role. The last ACL of a custom role cannot be removed, because the role would then apply to
    /// all keys. Without their last ACL, `editor` and `viewer` do apply to all keys again.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::set_acl`].
    pub async fn delete_acl(&self, role: &str, pattern: impl AsRef<[u8]>) -> Result<Revision, Error> {
        let (role, pattern) = (name_of(role)?, pattern_of(pattern)?);
        self.change_policy(|policy, _| Ok((policy.delete_acl(&role, &pattern)?, ())))
            .await
    }

    /// Returns the principal that this handle acts for.
    ///
    /// # Errors
    ///
    /// `unauthorized`; otherwise those of [`Concord::get`].
    pub async fn whoami(&self) -> Result<Whoami, Error> {
        let seen = self.view((), |()| Read::Whoami, &self.read_plan()).await?;
        let principal = seen.principal();
        let id = principal.token_id();
        Ok(Whoami {
            principal: principal.to_string(),
            token: id.map(|id| policy(&seen).token(id)).transpose()?,
            old_secrets: id
                .map(|id| policy(&seen).old_secrets(id))
                .transpose()?
                .unwrap_or_default(),
            has_password: id.is_some_and(|id| policy(&seen).has_password(id)),
            tenant: principal
                .tenant()
                .map(|id| String::from_utf8_lossy(id).into_owned()),
            everywhere: principal.rights().at_every_key(),
        })
    }

    /// Returns whether this handle has a permission for a key. `admin` does not depend on the key.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::whoami`].
    pub async fn can_i(&self, permission: Permission, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        let seen = self.view((), |()| Read::Whoami, &self.read_plan()).await?;
        let rights = seen.principal().rights();
        let found = match permission {
            Permission::Admin => rights.at_every_key(),
            Permission::Read | Permission::Write | Permission::Delete => rights.at(key.as_ref()),
        };
        Ok(found.covers(Permissions::of(&[permission])))
    }

    /// Checks that this handle has all of these permissions for a key that it is about to write. An operation with
    /// several steps calls this first, so that a missing permission for the last step is found before the first step
    /// writes anything.
    pub(crate) async fn check_hold(&self, key: &Key, needs: Permissions) -> Result<(), Error> {
        if !self.caller().is_restricted() {
            return Ok(());
        }
        let plan = ReadPlan {
            consistency: ReadConsistency::Eventual,
            min_revision: None,
            timeout: self.request_timeout(),
        };
        let subject = (key.clone(), needs);
        let authorized = self.service().view(
            self.caller(),
            subject,
            |(key, needs)| Read::Hold(key.as_bytes(), *needs),
            &plan,
        );
        authorized.await.map(drop)
    }

    /// Explains what a token may do with a key: returns the roles and ACLs that decide.
    ///
    /// # Errors
    ///
    /// `not_found`, `forbidden`; otherwise those of [`Concord::get`].
    pub async fn explain_access(&self, token: &str, key: impl AsRef<[u8]>) -> Result<Explanation, Error> {
        let seen = self.policy_view().await?;
        let policy = policy(&seen);
        let id = policy.find_token(token)?.id;
        Ok(policy.explain(id, key.as_ref(), present(seen.view()))?)
    }

    async fn policy_view(&self) -> Result<AuthorizedView, Error> {
        self.view((), |()| Read::Policy, &self.read_plan()).await
    }

    async fn change_policy(
        &self,
        change: impl Fn(&Policy<&ReadView>, Timestamp) -> Change<()>,
    ) -> Result<Revision, Error> {
        let ((), revision) = self.change_with(change).await?;
        Ok(revision)
    }

    async fn change_with<T: Outcome>(
        &self,
        change: impl Fn(&Policy<&ReadView>, Timestamp) -> Change<T>,
    ) -> Result<(T, Revision), Error> {
        self.change_as(Insists::No, change).await
    }

    async fn change_as<T: Outcome>(
        &self,
        insists: Insists,
        change: impl Fn(&Policy<&ReadView>, Timestamp) -> Change<T>,
    ) -> Result<(T, Revision), Error> {
        // A caller that needs no token can always create another administrator.
        let may_lock_out = insists == Insists::Yes || !self.caller().is_restricted();
        let change = |policy: &Policy<&ReadView>, now| {
            let (edits, outcome) = change(policy, now)?;
            if !may_lock_out && policy.loses_administrators(&edits, now)? {
                return Err(last_administrator());
            }
            Ok((PolicyChange::new(policy.revision(), edits), outcome))
        };
        self.change_once(change).await
    }
}

fn policy(seen: &AuthorizedView) -> Policy<&ReadView> {
    Policy::of(seen.view())
}

fn last_administrator() -> PolicyError {
    PolicyError::Protected {
        name: "the last administrator".to_owned(),
        reason: "no other token can administer the cluster; create another administrator first, or use force \
                 to revoke the token or its role",
    }
}

fn name_of(text: &str) -> Result<Name, Error> {
    Ok(Name::new(text)?)
}

fn pattern_of(pattern: impl AsRef<[u8]>) -> Result<Pattern, Error> {
    Ok(Pattern::new(pattern.as_ref().to_vec())?)
}

impl From<InvalidName> for Error {
    fn from(invalid: InvalidName) -> Self {
        Self::invalid_request(invalid.to_string())
    }
}

impl From<InvalidPattern> for Error {
    fn from(invalid: InvalidPattern) -> Self {
        Self::invalid_request(invalid.to_string())
    }
}

/// A new token, which is created when awaited: see [`Concord::create_token`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct CreateToken<'a> {
    concord: &'a Concord,
    name: Option<String>,
    roles: Vec<String>,
    permissions: Permissions,
    ttl: Option<Duration>,
}

impl CreateToken<'_> {
    /// Sets the name, which must be unique among tokens.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Grants a role to the token.
    pub fn role(mut self, role: impl Into<String>) -> Self {
        self.roles.push(role.into());
        self
    }

    /// Grants these permissions to the token itself, for all keys.
    pub fn permissions(mut self, permissions: Permissions) -> Self {
        self.permissions = self.permissions.union(permissions);
        self
    }

    /// Sets when the token expires. Without this option, it is valid until it is revoked.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    async fn create(self) -> Result<IssuedToken, Error> {
        if self.ttl.is_some_and(|ttl| ttl < Duration::from_millis(1)) {
            return Err(Error::new(
                ErrorKind::InvalidTtl,
                "the ttl of a token must be 1 ms or more",
            ));
        }
        let secret = Secret::from_entropy(&random::<ENTROPY_BYTES>()?);
        let hash = secret.hash();
        let name = self.name.as_deref().map(name_of).transpose()?;
        let roles = self.roles.iter().map(|role| name_of(role));
        let roles = roles.collect::<Result<Vec<_>, _>>()?;
        let made = self.concord.change_with(|policy, now| {
            let expires_at = self.ttl.map(|ttl| later(now, ttl));
            let token = NewToken {
                hash,
                name: name.clone(),
                lifetime: Lifetime { now, expires_at },
                permissions: self.permissions,
                roles: roles.clone(),
            };
            let issued = IssuedToken {
                secret: secret.clone(),
                id: hash.id(),
                expires_at,
                has_password: false,
            };
            Ok((policy.create_token(&token)?, issued))
        });
        Ok(made.await?.0)
    }
}

impl<'a> IntoFuture for CreateToken<'a> {
    type Output = Result<IssuedToken, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Operation::waiting(self.create())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    /// Some programs name tokens by ids of their own.
    #[tokio::test]
    async fn a_name_with_the_form_of_an_id_finds_its_token() {
        let db = Concord::open(Config::temporary().with_auth()).await.unwrap();
        let name = "65a1b2c3d4e5f60718293a4b";
        let made = db.create_token().name(name).await.unwrap();
        assert_eq!(db.token(name).await.unwrap().id, made.id);
        db.revoke_token(name).await.unwrap();
        let gone = db.token(name).await.unwrap_err();
        assert_eq!(gone.kind(), ErrorKind::NotFound);
        db.shutdown().await.unwrap();
    }

    #[tokio::test]
    async fn a_rotated_token_sees_its_old_secret() {
        let db = Concord::open(Config::temporary().with_auth()).await.unwrap();
        db.create_token().name("a").await.unwrap();
        let grace = Duration::from_secs(60);
        let rotated = db.rotate_token("a", grace).await.unwrap();
        let known = db.as_principal(rotated.secret.expose()).whoami().await.unwrap();
        assert_eq!(known.old_secrets, db.old_secrets("a").await.unwrap());
        assert_eq!(known.old_secrets.len(), 1);
        db.shutdown().await.unwrap();
    }
}
