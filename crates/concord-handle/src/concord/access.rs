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

use std::future::IntoFuture;
use std::time::Duration;

use concord_core::ids::{Revision, Timestamp};
use concord_core::key::Key;

pub use concord_auth::policy::{Because, Explanation, OldSecret, RoleInfo, TokenInfo};
pub use concord_auth::token::{Secret, TokenId};
pub use concord_auth::{BuiltinRole, Edit, Name, Pattern, Permission, Permissions};

#[cfg(feature = "embedded")]
pub use super::local::users::AuthStatus;
use super::operation::Operation;
use super::{Concord, by_backend, call};
use crate::error::Error;
use bytes::Bytes;
use concord_core::IdempotencyKey;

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
    /// Whether the caller itself needed a token for this request. If not, tokens may restrict nobody yet.
    pub is_enforced: bool,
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

/// # Tokens and roles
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
            request: TokenRequest {
                name: None,
                roles: Vec::new(),
                permissions: Permissions::NONE,
                ttl: None,
            },
        }
    }

    /// Returns up to 1,000 tokens after `after`, in the order of their ids, without their secrets.
    ///
    /// # Errors
    ///
    /// `forbidden`; otherwise those of [`Concord::get`].
    pub async fn tokens(&self, after: Option<TokenId>) -> Result<Vec<TokenInfo>, Error> {
        let found = self.tokens_with_details(after).await?;
        Ok(found.into_iter().map(|details| details.token).collect())
    }

    /// Returns a token by its id, name or secret.
    ///
    /// # Errors
    ///
    /// `not_found`, `forbidden`; otherwise those of [`Concord::get`].
    pub async fn token(&self, token: &str) -> Result<TokenInfo, Error> {
        Ok(self.token_details(token).await?.token)
    }

    /// Returns a token with its earlier secrets, and whether it has a password.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::token`].
    pub async fn token_details(&self, token: &str) -> Result<TokenDetails, Error> {
        call::token(self, token.to_owned()).await
    }

    /// Returns tokens as [`Concord::tokens`] does, each with its details.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::tokens`].
    pub async fn tokens_with_details(&self, after: Option<TokenId>) -> Result<Vec<TokenDetails>, Error> {
        call::tokens(self, after).await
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
        call::revoke_token(self, token.to_owned(), insists).await
    }

    /// Creates a new secret for a token. The earlier secrets remain valid for at most `grace`. Name, id, expiry,
    /// roles and permissions do not change. If the token has a password, its logins end at once, but the password
    /// stays valid.
    ///
    /// # Errors
    ///
    /// `not_found`, `forbidden`; otherwise those of [`Concord::put`].
    pub async fn rotate_token(&self, token: &str, grace: Duration) -> Result<IssuedToken, Error> {
        call::rotate_token(self, token.to_owned(), grace).await
    }

    /// Grants a role to a token.
    ///
    /// # Errors
    ///
    /// `not_found`, `forbidden`; otherwise those of [`Concord::put`].
    pub async fn grant_role(&self, token: &str, role: &str) -> Result<Revision, Error> {
        call::grant_role(self, token.to_owned(), role.to_owned()).await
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
        call::take_role(self, token.to_owned(), role.to_owned(), insists).await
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
        call::create_role(
            self,
            role.to_owned(),
            permissions,
            patterns
                .iter()
                .map(|pattern| Bytes::copy_from_slice(pattern.as_ref()))
                .collect(),
        )
        .await
    }

    /// Replaces the permissions of a role, for all tokens that have it.
    ///
    /// # Errors
    ///
    /// `not_found`, `forbidden`; otherwise those of [`Concord::put`].
    pub async fn update_role(&self, role: &str, permissions: Permissions) -> Result<Revision, Error> {
        call::update_role(self, role.to_owned(), permissions).await
    }

    /// Deletes a role with its ACLs, and removes it from all tokens.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::update_role`].
    pub async fn delete_role(&self, role: &str) -> Result<Revision, Error> {
        call::delete_role(self, role.to_owned()).await
    }

    /// Returns a role with its ACLs.
    ///
    /// # Errors
    ///
    /// `not_found`, `forbidden`; otherwise those of [`Concord::get`].
    pub async fn role(&self, role: &str) -> Result<RoleInfo, Error> {
        call::role(self, role.to_owned()).await
    }

    /// Returns up to 1,000 roles after `after`, in the order of their names. The first page begins with the built-in
    /// roles.
    ///
    /// # Errors
    ///
    /// `forbidden`; otherwise those of [`Concord::get`].
    pub async fn roles(&self, after: Option<&str>) -> Result<Vec<RoleInfo>, Error> {
        call::roles(self, after.map(str::to_owned)).await
    }

    /// Adds an ACL to a role: the role applies to keys that match this pattern, with at most these permissions. In a
    /// pattern, `*` matches any characters, and all other characters match themselves. The first ACL restricts a
    /// role, which applied to all keys before. An ACL with the same pattern is replaced. Of the built-in roles,
    /// `editor` and `viewer` can have ACLs.
    ///
    /// # Errors
    ///
    /// `not_found`, `invalid_request`, `quota_exceeded`, `forbidden`; `unsupported` for a built-in role until the cluster
    /// has machine version 4; otherwise those of [`Concord::put`].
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
        call::set_acl(
            self,
            role.to_owned(),
            Bytes::copy_from_slice(pattern.as_ref()),
            permissions,
        )
        .await
    }

    /// Removes an ACL from a role. The last one cannot be removed, because the role would then apply to all keys. To widen
    /// a role, set an ACL with the pattern `*`.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::set_acl`].
    pub async fn delete_acl(&self, role: &str, pattern: impl AsRef<[u8]>) -> Result<Revision, Error> {
        call::delete_acl(self, role.to_owned(), Bytes::copy_from_slice(pattern.as_ref())).await
    }

    /// Returns the principal that this handle acts for.
    ///
    /// # Errors
    ///
    /// `unauthorized`; otherwise those of [`Concord::get`].
    pub async fn whoami(&self) -> Result<Whoami, Error> {
        call::whoami(self).await
    }

    /// Returns whether this handle has a permission for a key. `admin` does not depend on the key.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::whoami`].
    pub async fn can_i(&self, permission: Permission, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        call::can_i(self, permission, Bytes::copy_from_slice(key.as_ref())).await
    }

    /// Checks that this handle has all of these permissions for a key that it is about to write. An operation with
    /// several steps calls this first, so that a missing permission for the last step is found before the first step
    /// writes anything.
    pub(crate) async fn check_hold(&self, key: &Key, needs: Permissions) -> Result<(), Error> {
        call::check_hold(self, key.clone(), needs).await
    }

    /// Explains what a token may do with a key: returns the roles and ACLs that decide.
    ///
    /// # Errors
    ///
    /// `not_found`, `forbidden`; otherwise those of [`Concord::get`].
    pub async fn explain_access(&self, token: &str, key: impl AsRef<[u8]>) -> Result<Explanation, Error> {
        call::explain_access(self, token.to_owned(), Bytes::copy_from_slice(key.as_ref())).await
    }

    /// Returns a handle for one change of tokens, roles, ACLs or tenants, which is applied once under this idempotency
    /// key. `request` describes the change: it must be equal for retries, and differ for other changes.
    ///
    /// # Errors
    ///
    /// `invalid_request` if the key is empty or too long.
    #[doc(hidden)]
    #[cfg_attr(
        not(feature = "embedded"),
        expect(unused_variables, reason = "a server compares the calls")
    )]
    pub fn once(&self, key: &[u8], request: &[u8]) -> Result<Self, Error> {
        let key = IdempotencyKey::new(key.to_vec())
            .map_err(|invalid| Error::invalid_request(invalid.to_string()))?;
        Ok(by_backend! { self,
            local => local.0.clone().once(key, request).into(),
            remote => remote.once(key),
        })
    }
}

/// A new token, which is created when awaited: see [`Concord::create_token`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct CreateToken<'a> {
    concord: &'a Concord,
    request: TokenRequest,
}

/// The token that a caller asks for.
#[derive(Clone, Debug)]
pub(super) struct TokenRequest {
    pub(super) name: Option<String>,
    pub(super) roles: Vec<String>,
    pub(super) permissions: Permissions,
    pub(super) ttl: Option<Duration>,
}

impl CreateToken<'_> {
    /// Sets the name, which must be unique among tokens.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.request.name = Some(name.into());
        self
    }

    /// Grants a role to the token.
    pub fn role(mut self, role: impl Into<String>) -> Self {
        self.request.roles.push(role.into());
        self
    }

    /// Grants these permissions to the token itself, for all keys.
    pub fn permissions(mut self, permissions: Permissions) -> Self {
        self.request.permissions = self.request.permissions.union(permissions);
        self
    }

    /// Sets when the token expires. Without this option, it is valid until it is revoked.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.request.ttl = Some(ttl);
        self
    }
}

impl<'a> IntoFuture for CreateToken<'a> {
    type Output = Result<IssuedToken, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        call::create_token(self.concord, self.request)
    }
}

concord_core::wire_structs! {
    TokenRequest { name, roles, permissions, ttl }
    IssuedToken { secret, id, expires_at, has_password, is_enforced }
    TokenDetails { token, old_secrets, has_password }
    Narrowed { revision, tokens }
    Whoami { principal, token, old_secrets, has_password, tenant, everywhere }
}

concord_core::wire_enums! {
    Insists { 0 No, 1 Yes }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, ErrorKind};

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
        assert_eq!(
            known.old_secrets,
            db.token_details("a").await.unwrap().old_secrets
        );
        assert_eq!(known.old_secrets.len(), 1);
        db.shutdown().await.unwrap();
    }
}
