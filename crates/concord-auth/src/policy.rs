//! The policy: tokens, users, roles, ACLs and tenants, and how to change them.
//!
//! This module is pure. It reads the records that the store replicates ([`Records`]). A change is a list of
//! records to write ([`Edit`]), which is applied only if the policy is still at the revision that the change
//! was based on. Concurrent changes therefore cannot undo each other, and each change is applied completely
//! or not at all.
//!
//! Nothing is cached between calls, so the cost of a change depends only on its size. Frequent callers should
//! cache the [`Principal`](crate::Principal) and authenticate again when the policy revision has changed.

mod access;
mod addition;
mod administrator;
mod change;
mod difference;
mod ended;
mod error;
mod family;
mod grant;
mod narrowed;
mod receipt;
mod revival;
mod stored;
mod subject;
mod succession;
mod tenant;
#[cfg(test)]
mod tests;
mod used;
mod user;

use bytes::Bytes;
use concord_core::ids::{Revision, Timestamp};
use concord_core::{PolicyEdit, PrincipalId, ReadView};
use zeroize::Zeroizing;

pub use access::{Because, Explanation};
pub use change::{Lifetime, NewToken};
pub use error::{PolicyError, Subject};
pub use family::OldSecret;
pub use receipt::{KeyedRequest, Receipt};
pub use revival::TokenChanges;
pub use stored::Unreadable;
pub(crate) use stored::principal_id;
pub use subject::subject_of;
#[doc(hidden)]
pub use succession::KeptPasts;
pub use tenant::{
    InvalidTenantId, NewTenant, RESERVED_TENANT_IDS, TENANT_ID_BYTES_MAX, TenantId, TenantInfo,
};

use crate::name::Name;
use crate::pattern::Pattern;
use crate::permission::Permissions;
use crate::principal::BuiltinRole;
use crate::seal::{SEAL_KEY_BYTES, SealKey};
use crate::token::TokenId;
use stored::{StoredRole, StoredToken, Totals};

/// The maximum number of tokens. Each secret of a token counts.
pub const TOKENS_MAX: u64 = 100_000;
/// The maximum number of tenants.
pub(crate) const TENANTS_MAX: u64 = 100_000;
/// The maximum number of custom roles, including those of tenants.
pub(crate) const ROLES_MAX: u64 = 100_000;
/// The maximum number of ACLs in all roles together.
pub(crate) const ACLS_MAX: u64 = 100_000;
/// The maximum number of ACLs in one role.
pub(crate) const ACLS_PER_ROLE_MAX: usize = 1_000;
/// The maximum number of roles of one token.
pub(crate) const ROLES_PER_TOKEN_MAX: usize = 64;
/// The maximum number of items in one page of a list.
pub const PAGE_MAX: usize = 1_000;

/// The replicated records of the policy at one revision.
pub trait Records {
    /// Returns the record under a key.
    fn get(&self, key: &[u8]) -> Option<Bytes>;

    /// Returns up to `limit` keys with their records, in order. Only keys that start with `prefix` and sort
    /// after `after` are included.
    fn list(&self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Vec<(Bytes, Bytes)>;

    /// Returns the revision of the latest restore into the store that has these records.
    #[doc(hidden)]
    fn last_restore(&self) -> Option<Revision> {
        None
    }
}

/// A policy record to write or to remove.
pub type Edit = PolicyEdit;

/// Reads the policy from a map, for a program that keeps the records itself.
impl Records for &std::collections::BTreeMap<Bytes, Bytes> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        (**self).get(key).cloned()
    }

    fn list(&self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Vec<(Bytes, Bytes)> {
        let from = self.range(Bytes::copy_from_slice(after.unwrap_or_default().max(prefix))..);
        let later = from.filter(|(key, _)| Some(key.as_ref()) != after);
        let found = later.take_while(|(key, _)| key.starts_with(prefix)).take(limit);
        found.map(|(key, record)| (key.clone(), record.clone())).collect()
    }
}

/// Reads the policy from a view of the store.
impl Records for &ReadView {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.policy_get(key)
    }

    fn list(&self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Vec<(Bytes, Bytes)> {
        self.policy_list(prefix, after, limit)
    }

    fn last_restore(&self) -> Option<Revision> {
        self.restores().last().map(|restore| restore.revision)
    }
}

/// The policy at one revision.
#[derive(Debug)]
pub struct Policy<R> {
    records: R,
    revision: u64,
}

/// A token without its secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenInfo {
    /// The public id. It stays the same when the token is rotated.
    pub id: TokenId,
    /// The id under which the store keeps the token's leases and idempotency keys. It is the same for all
    /// secrets of the token, so a rotated token keeps what it created.
    pub principal: PrincipalId,
    /// The name of the token, unique among tokens.
    pub name: Option<Name>,
    /// When the token was created, by the replicated clock.
    pub created_at: Timestamp,
    /// When the token expires, by the replicated clock. `None`: never.
    pub expires_at: Option<Timestamp>,
    /// The last day on which the token was used, in days since the Unix epoch. `None`: never used.
    pub last_used_day: Option<u32>,
    /// The permissions that the token has without any role.
    pub permissions: Permissions,
    /// The roles of the token, sorted. Roles that were deleted since are omitted.
    pub roles: Vec<Name>,
}

/// A role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleInfo {
    /// The name of the role.
    pub name: Name,
    /// The permissions of the role. ACLs can only narrow them.
    pub permissions: Permissions,
    /// The ACLs, sorted by pattern, each with its maximum permissions. If there are any, the role applies
    /// only to keys that match one of them.
    pub acls: Vec<(Pattern, Permissions)>,
    /// Whether the role is built in. Built-in roles always exist, and their permissions cannot be changed.
    pub is_builtin: bool,
}

impl<'a> Policy<&'a ReadView> {
    /// Returns the policy in a view of the store.
    #[must_use]
    pub fn of(view: &'a ReadView) -> Self {
        Self::new(view, view.policy_revision())
    }
}

impl<R: Records> Policy<R> {
    /// Returns the policy in these records, which are at this revision.
    pub const fn new(records: R, revision: u64) -> Self {
        Self { records, revision }
    }

    /// Returns the revision of the policy. Every change increases it.
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the underlying records.
    pub const fn records(&self) -> &R {
        &self.records
    }

    /// Returns a token by its public id, or by the id of any secret that it has or had.
    ///
    /// # Errors
    ///
    /// If there is no such token, or its record cannot be read.
    pub fn token(&self, id: TokenId) -> Result<TokenInfo, PolicyError> {
        self.info_of(&self.family(id)?)
    }

    /// Returns a token by its secret, its id or, if no token has this id, its name. A name can have the form of an
    /// id. No error repeats a secret.
    ///
    /// # Errors
    ///
    /// If there is no such token, or its record cannot be read.
    pub fn find_token(&self, text: &str) -> Result<TokenInfo, PolicyError> {
        if let Some(id) = TokenId::of_secret(text).or_else(|| TokenId::parse(text).ok()) {
            match self.token(id) {
                Err(PolicyError::NotFound { .. }) => {}
                found => return found,
            }
        }
        self.token_named(&Name::new(text)?)
    }

    /// Returns a token by its name.
    ///
    /// # Errors
    ///
    /// If there is no such token, or its record cannot be read.
    pub fn token_named(&self, name: &Name) -> Result<TokenInfo, PolicyError> {
        let id = self
            .id_of(name)?
            .ok_or_else(|| PolicyError::not_found(Subject::Token, name))?;
        self.token(id)
    }

    /// Returns up to `limit` tokens with ids after `after`, in the order of their ids.
    ///
    /// # Errors
    ///
    /// If a record cannot be read.
    pub fn tokens(&self, after: Option<TokenId>, limit: usize) -> Result<Vec<TokenInfo>, PolicyError> {
        let tokens = self.tokens_with_secrets(after, limit)?;
        Ok(tokens.into_iter().map(|(token, _)| token).collect())
    }

    /// Returns a role by its name, custom or built in.
    ///
    /// # Errors
    ///
    /// If there is no such role, or its record cannot be read.
    pub fn role(&self, name: &Name) -> Result<RoleInfo, PolicyError> {
        match self.stored_role(name)? {
            Some(role) => Ok(RoleInfo::of(name.clone(), role)),
            None => Err(PolicyError::not_found(Subject::Role, name)),
        }
    }

    /// Returns up to `limit` custom roles with names after `after`, in the order of their names.
    ///
    /// # Errors
    ///
    /// If a record cannot be read.
    pub fn roles(&self, after: Option<&Name>, limit: usize) -> Result<Vec<RoleInfo>, PolicyError> {
        let after = after.map(stored::role_key);
        let found = self
            .records
            .list(stored::ROLES, after.as_deref(), limit.min(PAGE_MAX));
        found
            .into_iter()
            .map(|(key, record)| {
                let role = StoredRole::decode(&key, &record)?;
                Ok(RoleInfo::of(stored::name_in(&key)?, role))
            })
            .collect()
    }

    /// Returns whether the policy has no tokens at all.
    ///
    /// # Errors
    ///
    /// If a record cannot be read.
    pub fn has_no_tokens(&self) -> Result<bool, PolicyError> {
        Ok(self.totals()?.tokens == 0)
    }

    /// Returns the key that seals cursors, if the policy has one.
    #[must_use]
    pub fn seal_key(&self) -> Option<SealKey> {
        let record = self.records.get(stored::SEAL)?;
        let bytes = <[u8; SEAL_KEY_BYTES]>::try_from(record.as_ref()).ok()?;
        Some(SealKey::new(Zeroizing::new(bytes)))
    }

    /// Adds the key that seals cursors. Returns no edits if the policy has one already.
    #[must_use]
    pub fn add_seal_key(&self, key: &SealKey) -> Vec<Edit> {
        if self.seal_key().is_some() {
            return Vec::new();
        }
        vec![Edit {
            key: Bytes::from_static(stored::SEAL),
            record: Some(Bytes::copy_from_slice(key.as_bytes())),
        }]
    }

    /// Returns whether a role of a token still exists and was not recreated since.
    fn is_held(&self, name: &Name, born: u64) -> Result<bool, PolicyError> {
        let is_builtin = BuiltinRole::named(name.as_str()).is_some();
        Ok(is_builtin || self.stored_role(name)?.is_some_and(|role| role.born == born))
    }

    /// Returns the record of one secret of a token by the id of that secret.
    fn find_secret(&self, id: TokenId) -> Result<Option<StoredToken>, Unreadable> {
        let key = stored::token_key(id);
        let record = self.records.get(&key);
        record
            .map(|record| StoredToken::decode(&key, &record))
            .transpose()
    }

    /// Returns a role. A built-in role has a record only while it has ACLs.
    fn stored_role(&self, name: &Name) -> Result<Option<StoredRole>, PolicyError> {
        let key = stored::role_key(name);
        match self.records.get(&key) {
            Some(record) => Ok(Some(StoredRole::decode(&key, &record)?)),
            None => Ok(BuiltinRole::named(name.as_str()).map(StoredRole::builtin)),
        }
    }

    fn id_of(&self, name: &Name) -> Result<Option<TokenId>, PolicyError> {
        let key = stored::name_key(name);
        let record = self.records.get(&key);
        Ok(record
            .map(|record| stored::decode_id(&key, &record))
            .transpose()?)
    }

    fn totals(&self) -> Result<Totals, PolicyError> {
        let record = self.records.get(stored::TOTALS);
        Ok(record.map_or(Ok(Totals::default()), |record| Totals::decode(&record))?)
    }
}

impl RoleInfo {
    fn of(name: Name, role: StoredRole) -> Self {
        Self {
            is_builtin: BuiltinRole::named(name.as_str()).is_some(),
            name,
            permissions: role.permissions,
            acls: role.acls,
        }
    }
}
