//! Tokens with all of their secrets.
//!
//! Rotation gives a token a new secret, and earlier secrets can stay valid for a while. Each secret has its
//! own record under its own id. All records of one token contain the same *principal*: the id of the first
//! secret, which is the permanent public id of the token. A change of a token changes all of these records.
//!
//! There is no index from a token to its secrets. Members of the cluster that run a release without such an
//! index would not maintain it. To change a rotated token, this module scans the records of all tokens. A
//! token that was never rotated has one record, which shows that no scan is needed.

use std::collections::BTreeMap;

use bytes::Bytes;
use concord_core::ids::Timestamp;

use super::change::{check_limit, count, remove, write, write_totals};
use super::stored::{self, StoredToken};
use super::{Edit, PAGE_MAX, Policy, PolicyError, Records, Subject, TOKENS_MAX, TokenInfo, Unreadable};
use crate::name::Name;
use crate::token::{TokenHash, TokenId};

/// The maximum number of former secret ids that still lead to their token. The oldest are dropped first.
pub(super) const FORMER_IDS_MAX: usize = 100;

/// The maximum number of valid secrets of one token, since one change writes all of them. Rotation without a
/// grace period invalidates the earlier ones.
pub(super) const SECRETS_PER_TOKEN_MAX: u64 = 100;

/// An earlier secret of a rotated token. It is valid until it expires.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OldSecret {
    /// When the secret expires, by the replicated clock.
    pub expires_at: Option<Timestamp>,
    /// The last day on which the secret was used, in days since the Unix epoch. `None`: never used.
    pub last_used_day: Option<u32>,
}

/// The records of one token. It always has a current secret.
pub(super) struct Family {
    pub(super) current: StoredToken,
    others: Vec<StoredToken>,
}

impl Family {
    pub(super) fn secrets(&self) -> impl Iterator<Item = &StoredToken> {
        std::iter::once(&self.current).chain(&self.others)
    }

    /// Returns the union of the rights of all secrets. They differ only if an earlier release changed the
    /// token, because it changed one secret only.
    pub(super) fn merged(&self) -> StoredToken {
        let mut merged = self.current.clone();
        for other in &self.others {
            merged.permissions = merged.permissions.union(other.permissions);
            merged.roles.extend(other.roles.iter().cloned());
        }
        merged.roles.sort();
        merged.roles.dedup();
        merged
    }
}

impl<R: Records> Policy<R> {
    /// Returns the token with this public id, or with any current or former secret of this id.
    pub(super) fn family(&self, id: TokenId) -> Result<Family, PolicyError> {
        let absent = || PolicyError::not_found(Subject::Token, id);
        let principal = match self.find_secret(id)? {
            Some(token) if self.was_never_rotated(&token)? => {
                let others = Vec::new();
                return Ok(Family {
                    current: token,
                    others,
                });
            }
            Some(token) => token.principal,
            None => id,
        };
        let mut secrets = self.secrets_of(principal)?;
        if secrets.is_empty() {
            let principal = self.principal_of_former(id)?.ok_or_else(absent)?;
            secrets = self.secrets_of(principal)?;
        }
        self.assemble(secrets)?.ok_or_else(absent)
    }

    /// Puts the current secret first: the secret that the token's name refers to, otherwise the newest.
    fn assemble(&self, secrets: Vec<StoredToken>) -> Result<Option<Family>, PolicyError> {
        let mut ranked = Vec::with_capacity(secrets.len());
        for token in secrets {
            let end = token.expires_at.map_or(u64::MAX, Timestamp::get);
            let id = token.hash.id();
            ranked.push(((self.is_named(id, &token)?, token.created_at, end, id), token));
        }
        ranked.sort_by_key(|(rank, _)| std::cmp::Reverse(*rank));
        let mut tokens = ranked.into_iter().map(|(_, token)| token);
        Ok(tokens.next().map(|current| Family {
            current,
            others: tokens.collect(),
        }))
    }

    /// Returns whether the name of a token refers to this secret.
    fn is_named(&self, id: TokenId, token: &StoredToken) -> Result<bool, PolicyError> {
        let leads_to = token.name.as_ref().map(|name| self.id_of(name)).transpose()?;
        Ok(leads_to.flatten() == Some(id))
    }

    /// Returns whether this is the only secret of its token. Rotation removes the name from the first secret
    /// and sets an expiry time, so a first secret with its name or without an expiry time was never rotated.
    fn was_never_rotated(&self, token: &StoredToken) -> Result<bool, PolicyError> {
        let id = token.hash.id();
        Ok(id == token.principal && (token.expires_at.is_none() || self.is_named(id, token)?))
    }

    fn secrets_of(&self, principal: TokenId) -> Result<Vec<StoredToken>, PolicyError> {
        let written = stored::encode_principal(principal);
        let mut found = Vec::new();
        self.each(stored::TOKENS, |key, record| {
            // Skips most records without decoding them.
            if record.windows(written.len()).any(|bytes| bytes == written) {
                let token = StoredToken::decode(key, record)?;
                found.extend(Some(token).filter(|token| token.principal == principal));
            }
            Ok(())
        })?;
        Ok(found)
    }

    /// Returns the token that formerly had a secret with this id.
    fn principal_of_former(&self, id: TokenId) -> Result<Option<TokenId>, PolicyError> {
        let mut found = None;
        self.each(stored::FORMER, |key, record| {
            if stored::decode_ids(key, record)?.contains(&id) {
                found = Some(stored::decode_id(key, key.get(1..).unwrap_or_default())?);
            }
            Ok(())
        })?;
        Ok(found)
    }

    pub(super) fn each(
        &self,
        prefix: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), Unreadable>,
    ) -> Result<(), Unreadable> {
        let mut after: Option<Bytes> = None;
        loop {
            let mut page = self.records.list(prefix, after.as_deref(), PAGE_MAX);
            for (key, record) in &page {
                visit(key, record)?;
            }
            match page.pop() {
                Some((last, _)) => after = Some(last),
                None => return Ok(()),
            }
        }
    }

    /// Returns up to `limit` tokens with ids after `after`, in the order of their ids, each with its earlier
    /// secrets.
    ///
    /// # Errors
    ///
    /// If a record cannot be read.
    pub fn tokens_with_secrets(
        &self,
        after: Option<TokenId>,
        limit: usize,
    ) -> Result<Vec<(TokenInfo, Vec<OldSecret>)>, PolicyError> {
        let limit = limit.min(PAGE_MAX);
        let mut page: BTreeMap<TokenId, Vec<StoredToken>> = BTreeMap::new();
        self.each(stored::TOKENS, |key, record| {
            let token = StoredToken::decode(key, record)?;
            if after.is_none_or(|after| token.principal > after) {
                page.entry(token.principal).or_default().push(token);
            }
            // A token that does not fit moves to the next page. Its other secrets sort after this page too,
            // because the order is by token.
            if page.len() > limit {
                page.pop_last();
            }
            Ok(())
        })?;
        let mut tokens = Vec::with_capacity(page.len());
        for secrets in page.into_values() {
            if let Some(family) = self.assemble(secrets)? {
                tokens.push((self.info_of(&family)?, self.old_secrets_of(&family)?));
            }
        }
        Ok(tokens)
    }

    /// Returns the earlier secrets of a token that are still valid, the newest first.
    ///
    /// # Errors
    ///
    /// If there is no such token, or a record cannot be read.
    pub fn old_secrets(&self, id: TokenId) -> Result<Vec<OldSecret>, PolicyError> {
        self.old_secrets_of(&self.family(id)?)
    }

    fn old_secrets_of(&self, family: &Family) -> Result<Vec<OldSecret>, PolicyError> {
        let secret = |token: &StoredToken| {
            Ok(OldSecret {
                expires_at: token.expires_at,
                last_used_day: self.last_used_day(token.hash.id())?,
            })
        };
        family.others.iter().map(secret).collect()
    }

    pub(super) fn info_of(&self, family: &Family) -> Result<TokenInfo, PolicyError> {
        let token = family.merged();
        let mut roles = Vec::with_capacity(token.roles.len());
        for (name, born) in token.roles {
            if self.is_held(&name, born)? {
                roles.push(name);
            }
        }
        let days = family.secrets().map(|token| self.last_used_day(token.hash.id()));
        let last_used_day = days.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().max();
        Ok(TokenInfo {
            id: token.principal,
            principal: stored::principal_id(token.principal),
            name: token.name,
            created_at: token.created_at,
            expires_at: token.expires_at,
            last_used_day,
            permissions: token.permissions,
            roles,
        })
    }

    /// Revokes a token with all of its secrets and related records.
    ///
    /// # Errors
    ///
    /// If there is no such token.
    pub fn revoke_token(&self, id: TokenId) -> Result<Vec<Edit>, PolicyError> {
        let family = self.family(id)?;
        let mut totals = self.totals()?;
        totals.tokens = totals.tokens.saturating_sub(count(family.secrets().count()));
        let mut edits = vec![write_totals(totals)];
        edits.extend(self.remove_family(&family)?);
        Ok(edits)
    }

    pub(super) fn remove_family(&self, family: &Family) -> Result<Vec<Edit>, PolicyError> {
        let mut edits = Vec::new();
        for token in family.secrets() {
            edits.extend(self.remove_secret(token)?);
        }
        let former = stored::former_key(family.current.principal);
        edits.extend(self.records.get(&former).map(|_| remove(former)));
        edits.extend(self.forget_password(family.current.principal));
        Ok(edits)
    }

    pub(super) fn remove_secret(&self, token: &StoredToken) -> Result<Vec<Edit>, PolicyError> {
        let id = token.hash.id();
        let mut edits = vec![remove(stored::token_key(id))];
        if self.is_named(id, token)? {
            edits.extend(token.name.as_ref().map(|name| remove(stored::name_key(name))));
        }
        edits.extend(self.unmark(id));
        Ok(edits)
    }

    /// Rotates a token: creates a new secret with the same name, expiry time, roles, permissions and
    /// principal. All earlier secrets expire at `grace_until` at the latest. If `grace_until` is not in the
    /// future, they become invalid at once. Logins with the token's password end at once. The password stays.
    ///
    /// # Errors
    ///
    /// If there is no such token, or a limit on secrets is reached.
    pub fn rotate_token(
        &self,
        id: TokenId,
        hash: TokenHash,
        now: Timestamp,
        grace_until: Timestamp,
    ) -> Result<Vec<Edit>, PolicyError> {
        let family = self.family(id)?;
        let current = &family.current;
        if current.expires_at.is_some_and(|end| now >= end) {
            return Err(PolicyError::not_found(Subject::Token, id));
        }
        let fresh = hash.id();
        if self.find_secret(fresh)?.is_some() {
            return Err(PolicyError::exists(Subject::Token, fresh));
        }
        let (mut edits, mut gone) = (Vec::new(), Vec::new());
        for token in family.secrets() {
            let end = token.expires_at.map_or(grace_until, |end| end.min(grace_until));
            if end > now {
                let ending = StoredToken {
                    expires_at: Some(end),
                    ..narrowed(token, current)
                };
                edits.extend(changed(token, &ending));
            } else {
                edits.extend(self.remove_secret(token)?);
                gone.push(token.hash.id());
            }
        }
        let good = count(family.secrets().count() - gone.len());
        check_limit("secrets per token", good, SECRETS_PER_TOKEN_MAX)?;
        let mut totals = self.totals()?;
        totals.tokens = totals.tokens.saturating_sub(count(gone.len()));
        edits.extend(self.make_room(now, Some(current.principal), &mut totals)?);
        check_limit("tokens", totals.tokens, TOKENS_MAX)?;
        totals.tokens += 1;
        edits.push(write_totals(totals));
        edits.extend(self.remember(current.principal, &gone)?);
        let new = StoredToken {
            hash,
            created_at: now,
            ..current.clone()
        };
        edits.push(write(stored::token_key(fresh), new.encode()));
        if let Some(name) = &current.name {
            edits.push(write(stored::name_key(name), stored::encode_id(fresh)));
        }
        edits.extend(self.end_logins(current.principal)?);
        Ok(edits)
    }

    /// Records the ids of removed secrets, so that they still lead to their token. The id of the first secret
    /// needs no entry.
    pub(super) fn remember(&self, principal: TokenId, gone: &[TokenId]) -> Result<Option<Edit>, PolicyError> {
        let key = stored::former_key(principal);
        let known = self.records.get(&key);
        let known = known
            .map(|record| stored::decode_ids(&key, &record))
            .transpose()?;
        let mut ids = known.unwrap_or_default();
        let before = ids.len();
        ids.extend(gone.iter().filter(|id| **id != principal));
        if ids.len() == before {
            return Ok(None);
        }
        let forgotten = ids.len().saturating_sub(FORMER_IDS_MAX);
        ids.drain(..forgotten);
        Ok(Some(write(key, stored::encode_ids(&ids))))
    }

    /// Grants a role to a token with all of its secrets. Returns no edits if the token has the role already.
    ///
    /// # Errors
    ///
    /// If the token or the role does not exist, or the token has too many roles.
    pub fn grant_role(&self, id: TokenId, role: &Name) -> Result<Vec<Edit>, PolicyError> {
        self.change_roles(id, |token| self.add_role(token, role))
    }

    /// Removes a role from a token with all of its secrets. Returns no edits if the token does not have the
    /// role. A token that loses its last role keeps its own permissions and gains nothing (D-SEC-4).
    ///
    /// # Errors
    ///
    /// If there is no such token.
    pub fn take_role(&self, id: TokenId, role: &Name) -> Result<Vec<Edit>, PolicyError> {
        self.change_roles(id, |token| {
            token.roles.retain(|(name, _)| name != role);
            Ok(())
        })
    }

    fn change_roles(
        &self,
        id: TokenId,
        change: impl Fn(&mut StoredToken) -> Result<(), PolicyError>,
    ) -> Result<Vec<Edit>, PolicyError> {
        let family = self.family(id)?;
        let mut edits = Vec::new();
        for token in family.secrets() {
            let mut after = narrowed(token, &family.current);
            change(&mut after)?;
            edits.extend(changed(token, &after));
        }
        Ok(edits)
    }
}

/// Returns a secret without the rights that the current secret lacks. An earlier release removed roles from
/// one secret only.
fn narrowed(token: &StoredToken, current: &StoredToken) -> StoredToken {
    let mut narrowed = token.clone();
    narrowed.permissions = token.permissions.intersection(current.permissions);
    narrowed.roles.retain(|role| current.roles.contains(role));
    narrowed
}

fn changed(before: &StoredToken, after: &StoredToken) -> Option<Edit> {
    (before != after).then(|| write(stored::token_key(before.hash.id()), after.encode()))
}
