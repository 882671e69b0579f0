//! Changes of the policy. Each change is validated as a whole, and returns a list of records to write.

use std::collections::BTreeSet;

use bytes::Bytes;
use concord_core::ids::Timestamp;

use super::stored::{self, StoredRole, StoredToken, Totals};
use super::{
    ACLS_MAX, ACLS_PER_ROLE_MAX, Edit, Policy, PolicyError, ROLES_MAX, ROLES_PER_TOKEN_MAX, Records, Subject,
    TOKENS_MAX,
};
use crate::name::{Name, TENANT_ROLE_PREFIX};
use crate::pattern::Pattern;
use crate::permission::Permissions;
use crate::principal::BuiltinRole;
use crate::token::{TokenHash, TokenId};

/// A token to create. Without roles and permissions it allows nothing.
#[derive(Clone, Debug)]
pub struct NewToken {
    /// The hash of its secret.
    pub hash: TokenHash,
    /// The name of the token. No two tokens have the same name.
    pub name: Option<Name>,
    /// When the token becomes valid and when it expires.
    pub lifetime: Lifetime,
    /// The permissions that the token has without any role.
    pub permissions: Permissions,
    /// The roles of the token.
    pub roles: Vec<Name>,
}

/// The period in which a token is valid, by the replicated clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifetime {
    /// The current time.
    pub now: Timestamp,
    /// The first moment at which the token is no longer valid. `None`: it is valid until it is revoked.
    pub expires_at: Option<Timestamp>,
}

pub(super) fn write(key: Bytes, record: Bytes) -> Edit {
    Edit {
        key,
        record: Some(record),
    }
}

pub(super) const fn remove(key: Bytes) -> Edit {
    Edit { key, record: None }
}

pub(super) fn write_totals(totals: Totals) -> Edit {
    write(Bytes::from_static(stored::TOTALS), totals.encode())
}

impl<R: Records> Policy<R> {
    /// Creates a token. An expired token with the same name is removed. If the limit is reached, expired
    /// tokens are removed to make room.
    ///
    /// # Errors
    ///
    /// If the name is taken, a role does not exist, the expiry time is not in the future, or the limit is
    /// reached.
    pub fn create_token(&self, new: &NewToken) -> Result<Vec<Edit>, PolicyError> {
        let Lifetime { now, expires_at } = new.lifetime;
        if let Some(end) = expires_at
            && end <= now
        {
            return Err(PolicyError::Expired {
                expires_at_ms: end.get(),
                now_ms: now.get(),
            });
        }
        let id = new.hash.id();
        if self.records.get(&stored::token_key(id)).is_some() {
            return Err(PolicyError::exists(Subject::Token, id));
        }
        let (mut edits, mut totals) = (Vec::new(), self.totals()?);
        if let Some(name) = &new.name {
            check_new_name(name)?;
            edits.extend(self.free_name(name, now, &mut totals)?);
        }
        edits.extend(self.make_room(now, None, &mut totals)?);
        check_limit("tokens", totals.tokens, TOKENS_MAX)?;
        totals.tokens += 1;
        edits.push(write_totals(totals));
        if let Some(name) = &new.name {
            edits.push(write(stored::name_key(name), stored::encode_id(id)));
        }
        let mut token = StoredToken {
            hash: new.hash,
            principal: id,
            name: new.name.clone(),
            created_at: now,
            expires_at,
            permissions: new.permissions,
            roles: Vec::new(),
        };
        for role in &new.roles {
            self.add_role(&mut token, role)?;
        }
        edits.push(write(stored::token_key(id), token.encode()));
        Ok(edits)
    }

    /// Creates a role. It applies to every key until it gets an ACL.
    ///
    /// # Errors
    ///
    /// If the name is taken or reserved, or the limit is reached.
    pub fn create_role(&self, name: &Name, permissions: Permissions) -> Result<Vec<Edit>, PolicyError> {
        self.create_role_at(name, permissions, &[])
    }

    /// Creates a role that applies only to keys that match these patterns. Without patterns, it applies to
    /// every key.
    ///
    /// # Errors
    ///
    /// As for [`Policy::create_role`], and if there are too many patterns.
    pub fn create_role_at(
        &self,
        name: &Name,
        permissions: Permissions,
        patterns: &[Pattern],
    ) -> Result<Vec<Edit>, PolicyError> {
        check_custom(name)?;
        check_new_name(name)?;
        if self.stored_role(name)?.is_some() {
            return Err(PolicyError::exists(Subject::Role, name));
        }
        let mut totals = self.totals()?;
        check_limit("roles", totals.roles, ROLES_MAX)?;
        totals.roles += 1;
        let acls: BTreeSet<&Pattern> = patterns.iter().collect();
        if let Some(more) = acls.len().checked_sub(1) {
            check_limit("ACLs per role", count(more), count(ACLS_PER_ROLE_MAX))?;
            check_limit("ACLs", totals.acls.saturating_add(count(more)), ACLS_MAX)?;
        }
        totals.acls += count(acls.len());
        let role = StoredRole {
            born: self.revision,
            permissions,
            acls: acls
                .into_iter()
                .map(|pattern| (pattern.clone(), permissions))
                .collect(),
        };
        Ok(vec![
            write_totals(totals),
            write(stored::role_key(name), role.encode()),
        ])
    }

    /// Changes the permissions of a role for all tokens that have it. Its ACLs stay the same.
    ///
    /// # Errors
    ///
    /// If there is no such role, or it is protected.
    pub fn update_role(&self, name: &Name, permissions: Permissions) -> Result<Vec<Edit>, PolicyError> {
        let role = self.custom_role(name)?;
        let updated = StoredRole { permissions, ..role };
        Ok(vec![write(stored::role_key(name), updated.encode())])
    }

    /// Deletes a role with its ACLs. All tokens that have it lose it (D-SEC-7).
    ///
    /// # Errors
    ///
    /// If there is no such role, or it is protected.
    pub fn delete_role(&self, name: &Name) -> Result<Vec<Edit>, PolicyError> {
        let role = self.custom_role(name)?;
        let mut totals = self.totals()?;
        totals.roles = totals.roles.saturating_sub(1);
        totals.acls = totals.acls.saturating_sub(count(role.acls.len()));
        Ok(vec![write_totals(totals), remove(stored::role_key(name))])
    }

    /// Adds an ACL: the role applies to keys that match this pattern, with these permissions at most. The
    /// first ACL of a role narrows it. An existing ACL with the same pattern is replaced.
    ///
    /// # Errors
    ///
    /// If there is no such role, it is protected, or a limit on ACLs is reached.
    pub fn set_acl(
        &self,
        role: &Name,
        pattern: &Pattern,
        permissions: Permissions,
    ) -> Result<Vec<Edit>, PolicyError> {
        self.put_acl(role, self.role_for_acls(role)?, pattern, permissions)
    }

    /// Deletes an ACL of a role. The ACL of a range is found by its text, such as `[a, c)`.
    ///
    /// The last ACL cannot be deleted: a role without ACLs applies to every key, and a deletion must never
    /// grant more. To widen a role, give it an ACL with the pattern `*`.
    ///
    /// # Errors
    ///
    /// If there is no such role or ACL, or it is the last ACL.
    pub fn delete_acl(&self, role: &Name, pattern: &Pattern) -> Result<Vec<Edit>, PolicyError> {
        let mut stored = self.role_for_acls(role)?;
        let Some(place) = place_of(&stored, pattern) else {
            return Err(PolicyError::not_found(
                Subject::Acl,
                format!("{pattern} of role {role}"),
            ));
        };
        if stored.acls.len() == 1 {
            let reason = match takes_acls(role) {
                true => {
                    "without its last ACL it would apply to every key; to widen it, set an ACL with the pattern `*`, \
                         or to close it, set this ACL to none"
                }
                false => {
                    "without its last ACL it would apply to every key; to widen it, set an ACL with the pattern `*`, \
                          or to close it, set this ACL to none or delete the role"
                }
            };
            let name = format!("role {role}");
            return Err(PolicyError::Protected { name, reason });
        }
        stored.acls.remove(place);
        let mut totals = self.totals()?;
        totals.acls = totals.acls.saturating_sub(1);
        Ok(vec![
            write_totals(totals),
            write(stored::role_key(role), stored.encode()),
        ])
    }

    /// Returns a role whose ACLs can be changed.
    pub(super) fn role_for_acls(&self, name: &Name) -> Result<StoredRole, PolicyError> {
        if !takes_acls(name) {
            check_custom(name)?;
        }
        self.stored_role(name)?
            .ok_or_else(|| PolicyError::not_found(Subject::Role, name))
    }

    pub(super) fn add_role(&self, token: &mut StoredToken, role: &Name) -> Result<(), PolicyError> {
        let Some(StoredRole { born, .. }) = self.stored_role(role)? else {
            return Err(PolicyError::not_found(Subject::Role, role));
        };
        match token.roles.binary_search_by(|(name, _)| name.cmp(role)) {
            Ok(place) => {
                if let Some(held) = token.roles.get_mut(place) {
                    held.1 = born;
                }
            }
            Err(place) => {
                check_limit(
                    "roles per token",
                    count(token.roles.len()),
                    count(ROLES_PER_TOKEN_MAX),
                )?;
                token.roles.insert(place, (role.clone(), born));
            }
        }
        Ok(())
    }

    pub(super) fn custom_role(&self, name: &Name) -> Result<StoredRole, PolicyError> {
        check_custom(name)?;
        self.stored_role(name)?
            .ok_or_else(|| PolicyError::not_found(Subject::Role, name))
    }
}

/// Returns whether this is a built-in role that can have ACLs.
fn takes_acls(name: &Name) -> bool {
    BuiltinRole::named(name.as_str()).is_some_and(BuiltinRole::takes_acls)
}

/// Returns the position of the ACL with this pattern, or of the only one whose range has this text.
fn place_of(role: &StoredRole, pattern: &Pattern) -> Option<usize> {
    let exact = role.acls.binary_search_by(|(other, _)| other.cmp(pattern));
    exact.ok().or_else(|| {
        let has_text =
            |(_, (keys, _)): &(usize, &(Pattern, Permissions))| keys.as_bytes() == pattern.as_bytes();
        let mut named = role.acls.iter().enumerate().filter(has_text);
        let (place, _) = named.next()?;
        named.next().is_none().then_some(place)
    })
}

/// Rejects a display name, and a secret: lists and logs show names.
fn check_new_name(name: &Name) -> Result<(), PolicyError> {
    Name::new(name.as_str())?;
    check_no_secret(name.as_str())
}

pub(super) fn check_no_secret(name: &str) -> Result<(), PolicyError> {
    match TokenId::of_secret(name) {
        None => Ok(()),
        Some(_) => Err(PolicyError::Protected {
            name: "the secret of a token".to_owned(),
            reason: "it cannot be a name, because lists and logs show names",
        }),
    }
}

/// Rejects the names of built-in roles and tenant roles, which cannot be changed directly.
fn check_custom(name: &Name) -> Result<(), PolicyError> {
    let reason = if BuiltinRole::named(name.as_str()).is_some() {
        "it is built in and cannot be changed or deleted; only editor and viewer can have ACLs"
    } else if name.as_str().starts_with(TENANT_ROLE_PREFIX) {
        "it belongs to a tenant and changes only with the tenant"
    } else {
        return Ok(());
    };
    let name = format!("role {name}");
    Err(PolicyError::Protected { name, reason })
}

pub(super) const fn check_limit(what: &'static str, present: u64, limit: u64) -> Result<(), PolicyError> {
    if present < limit {
        Ok(())
    } else {
        Err(PolicyError::Limit { what, limit })
    }
}

pub(super) fn count(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}
