//! Finds the credentials that work again, or no longer, if the policy of a backup replaces the current one.

use std::collections::BTreeMap;

use concord_core::ids::Timestamp;

use super::access::has_ended;
use super::stored::{self, StoredToken};
use super::{Policy, PolicyError, Records};
use crate::name::Name;
use crate::token::TokenId;

/// What a restore does to tokens. Each token appears under its name, or under its id if it has no name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TokenChanges {
    /// The tokens that are valid after the restore, and not before it.
    pub revived: Vec<String>,
    /// The tokens that stay valid, and get back a secret or a password that was replaced.
    pub old_secrets: Vec<String>,
    /// The tokens that are valid before the restore, and not after it.
    pub ended: Vec<String>,
}

/// The valid secrets of a token.
#[derive(Default)]
struct Valid {
    name: Option<Name>,
    /// The id of each secret, and the time at which it expires.
    secrets: Vec<(TokenId, u64)>,
}

impl<R: Records> Policy<R> {
    /// Compares the tokens of this policy with those of a policy that replaces it.
    ///
    /// # Errors
    ///
    /// If a password cannot be read.
    pub fn token_changes(
        &self,
        restored: &Policy<impl Records>,
        now: Timestamp,
    ) -> Result<TokenChanges, PolicyError> {
        let (mut before, mut changes) = (self.valid_tokens(now)?, TokenChanges::default());
        for (id, after) in restored.valid_tokens(now)? {
            let Some(before) = before.remove(&id) else {
                changes.revived.push(after.label(id));
                continue;
            };
            let is_old_password = match restored.stored_password(id)? {
                Some(old) => self.stored_password(id)?.is_none_or(|new| new.hash != old.hash),
                None => false,
            };
            if is_old_password || after.outlasts(&before) {
                changes.old_secrets.push(after.label(id));
            }
        }
        changes.ended = before.iter().map(|(id, token)| token.label(*id)).collect();
        for names in [&mut changes.revived, &mut changes.old_secrets, &mut changes.ended] {
            names.sort();
        }
        Ok(changes)
    }

    fn valid_tokens(&self, now: Timestamp) -> Result<BTreeMap<TokenId, Valid>, PolicyError> {
        let mut tokens = BTreeMap::<TokenId, Valid>::new();
        self.each(stored::TOKENS, |key, record| {
            // A record that cannot be read authenticates no caller.
            if let Ok(secret) = StoredToken::decode(key, record)
                && !has_ended(&secret, now)
            {
                let token = tokens.entry(secret.principal).or_default();
                let end = secret.expires_at.map_or(u64::MAX, Timestamp::get);
                token.secrets.push((secret.hash.id(), end));
                token.name = token.name.take().or(secret.name);
            }
            Ok(())
        })?;
        Ok(tokens)
    }
}

impl Valid {
    fn label(&self, id: TokenId) -> String {
        self.name.as_ref().map_or_else(|| id.to_string(), Name::to_string)
    }

    /// Returns whether a secret is valid here for longer than in `other`, which may not have it at all.
    fn outlasts(&self, other: &Self) -> bool {
        let has = |&(id, end): &(TokenId, u64)| other.secrets.iter().any(|it| it.0 == id && it.1 >= end);
        !self.secrets.iter().all(has)
    }
}
