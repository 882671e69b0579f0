//! Authentication of tokens, and explanations of their rights.

use concord_core::ids::Timestamp;

use super::stored::StoredToken;
use super::{Policy, PolicyError, Records, Subject, TenantId};
use crate::name::Name;
use crate::pattern::Pattern;
use crate::permission::Permissions;
use crate::principal::{Principal, Who};
use crate::rights::Rights;
use crate::token::{Secret, TokenHash, TokenId, Unauthorized};

/// Explains the permissions of a token at a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The effective permissions.
    pub permissions: Permissions,
    /// All sources of permissions, including those that grant nothing at this key. They show the reason for a
    /// denial.
    pub because: Vec<Because>,
}

/// One source of permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Because {
    /// The token's own permissions.
    Token {
        /// The granted permissions.
        permissions: Permissions,
    },
    /// A role without ACLs.
    Role {
        /// The name of the role.
        role: Name,
        /// The granted permissions.
        permissions: Permissions,
    },
    /// An ACL of a role that matches the key.
    Acl {
        /// The name of the role.
        role: Name,
        /// The matching pattern.
        pattern: Pattern,
        /// The granted permissions: those of both the ACL and the role.
        permissions: Permissions,
    },
    /// A role with ACLs of which none matches the key. It grants nothing here.
    NoAcl {
        /// The name of the role.
        role: Name,
    },
    /// A role of the token that was deleted since. It grants nothing.
    Removed {
        /// The name of the role.
        role: Name,
    },
}

impl<R: Records> Policy<R> {
    /// Returns the principal of this secret. The result is valid until the token expires or the policy
    /// changes.
    ///
    /// # Errors
    ///
    /// Always the same error, whether the token does not exist, has expired or its record cannot be read.
    pub fn authenticate(&self, secret: &Secret, now: Timestamp) -> Result<Principal, Unauthorized> {
        self.recognize(&secret.hash(), now)
    }

    /// Authenticates like [`Policy::authenticate`], by the hash of a secret that the caller presented before.
    ///
    /// # Errors
    ///
    /// As for [`Policy::authenticate`].
    pub fn recognize(&self, hash: &TokenHash, now: Timestamp) -> Result<Principal, Unauthorized> {
        let id = hash.id();
        let token = self.find_secret(id).map_err(|_| Unauthorized)?;
        let token = token.ok_or(Unauthorized)?;
        if token.hash != *hash {
            return Err(Unauthorized);
        }
        self.principal_of(id, token, now)
    }

    /// Authenticates like [`Policy::authenticate`], by the name of a token. The caller must have proven its
    /// right to this name in another way, such as a client certificate.
    ///
    /// # Errors
    ///
    /// As for [`Policy::authenticate`].
    pub fn recognize_named(&self, name: &Name, now: Timestamp) -> Result<Principal, Unauthorized> {
        let id = self.id_of(name).map_err(|_| Unauthorized)?.ok_or(Unauthorized)?;
        let token = self.find_secret(id).map_err(|_| Unauthorized)?;
        let token = token.ok_or(Unauthorized)?;
        if token.name.as_ref() != Some(name) {
            return Err(Unauthorized);
        }
        self.principal_of(id, token, now)
    }

    fn principal_of(
        &self,
        id: TokenId,
        token: StoredToken,
        now: Timestamp,
    ) -> Result<Principal, Unauthorized> {
        if has_ended(&token, now) {
            return Err(Unauthorized);
        }
        let token_end = token.expires_at;
        let rights = self.rights(&token).map_err(|_| Unauthorized)?;
        let tenant = self.tenant_of(&token.roles).map_err(|_| Unauthorized)?;
        let past_begins = self.past_begins(&token.roles).map_err(|_| Unauthorized)?;
        let token = Who::Token {
            secret: id,
            id: token.principal,
            name: token.name,
            tenant,
        };
        Ok(Principal::token(token, token_end, rights).since(past_begins))
    }

    /// Explains the permissions of a token at a key.
    ///
    /// # Errors
    ///
    /// If there is no such token, it has expired, or a record cannot be read.
    pub fn explain(&self, id: TokenId, key: &[u8], now: Timestamp) -> Result<Explanation, PolicyError> {
        let token = self.family(id)?.merged();
        if has_ended(&token, now) {
            return Err(PolicyError::not_found(Subject::Token, id));
        }
        let mut because = Vec::new();
        if token.permissions != Permissions::NONE {
            let permissions = token.permissions;
            because.push(Because::Token { permissions });
        }
        for (role, born) in &token.roles {
            self.explain_role(role, *born, key, &mut because)?;
        }
        let sum = because
            .iter()
            .fold(Permissions::NONE, |sum, one| sum.union(one.permissions()));
        Ok(Explanation {
            permissions: sum,
            because,
        })
    }

    fn explain_role(
        &self,
        name: &Name,
        born: u64,
        key: &[u8],
        because: &mut Vec<Because>,
    ) -> Result<(), PolicyError> {
        let role = name.clone();
        if !self.is_held(name, born)? {
            because.push(Because::Removed { role });
            return Ok(());
        }
        let found = self.role(name)?;
        if found.acls.is_empty() {
            let permissions = found.permissions;
            because.push(Because::Role { role, permissions });
            return Ok(());
        }
        let before = because.len();
        for (pattern, permissions) in found.acls {
            if pattern.matches(key) {
                because.push(Because::Acl {
                    role: name.clone(),
                    pattern,
                    permissions: permissions.intersection(found.permissions),
                });
            }
        }
        if because.len() == before {
            because.push(Because::NoAcl { role });
        }
        Ok(())
    }

    /// Returns the first tenant whose role is among these roles.
    fn tenant_of(&self, roles: &[(Name, u64)]) -> Result<Option<TenantId>, PolicyError> {
        for (role, born) in roles {
            if let Some(tenant) = TenantId::of_role(role)
                && self.is_held(role, *born)?
            {
                return Ok(Some(tenant));
            }
        }
        Ok(None)
    }

    pub(super) fn rights(&self, token: &StoredToken) -> Result<Rights, PolicyError> {
        self.rights_of_roles(token.permissions, &token.roles)
    }

    pub(super) fn rights_of_roles(
        &self,
        own: Permissions,
        roles: &[(Name, u64)],
    ) -> Result<Rights, PolicyError> {
        let (mut everywhere, mut scoped) = (own, Vec::new());
        for (name, born) in roles {
            let Some(role) = self.stored_role(name)?.filter(|role| role.born == *born) else {
                continue;
            };
            if role.acls.is_empty() {
                everywhere = everywhere.union(role.permissions);
            }
            let most = role.permissions;
            let acls = role.acls.into_iter();
            scoped.extend(acls.map(|(pattern, permissions)| (pattern, permissions.intersection(most))));
        }
        Ok(Rights::new(everywhere, scoped))
    }
}

impl Because {
    /// Returns the permissions that this source grants at the key.
    #[must_use]
    pub const fn permissions(&self) -> Permissions {
        match self {
            Self::Token { permissions } | Self::Role { permissions, .. } | Self::Acl { permissions, .. } => {
                *permissions
            }
            Self::NoAcl { .. } | Self::Removed { .. } => Permissions::NONE,
        }
    }
}

/// A token has expired when now >= `expires_at`, like everything that expires.
pub(super) fn has_ended(token: &StoredToken, now: Timestamp) -> bool {
    token.expires_at.is_some_and(|end| now >= end)
}
