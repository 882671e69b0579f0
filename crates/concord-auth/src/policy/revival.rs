//! Finds the credentials and rights that return, or end, if the policy of a backup replaces the current one.

use std::collections::BTreeMap;

use concord_core::ids::Timestamp;

use super::access::has_ended;
use super::stored::{self, StoredToken};
use super::{Policy, PolicyError, Records};
use crate::name::Name;
use crate::permission::Permissions;
use crate::rights::Rights;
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
    /// The tokens that stay valid, and get a right that they do not have before the restore.
    pub gained_rights: Vec<String>,
    /// The tokens that stay valid, and lose a right.
    pub lost_rights: Vec<String>,
}

/// What the rights of a token come from: its own permissions, and its roles.
type Grants = (u8, Vec<(Name, u64)>);

/// The valid secrets of a token.
#[derive(Default)]
struct Valid {
    name: Option<Name>,
    /// The id of each secret, and the time at which it expires.
    secrets: Vec<(TokenId, u64)>,
    /// The grants of all these secrets together.
    grants: Grants,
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
        // Many tokens share their roles, and a role can have a thousand ACLs.
        let mut compared = BTreeMap::new();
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
            let label = after.label(id);
            let (gains, loses) =
                *compared
                    .entry((before.grants, after.grants))
                    .or_insert_with_key(|(before, after)| {
                        let (before, after) = (self.granted(before), restored.granted(after));
                        (!before.includes(&after), !after.includes(&before))
                    });
            changes.gained_rights.extend(gains.then(|| label.clone()));
            changes.lost_rights.extend(loses.then_some(label));
        }
        changes.ended = before.iter().map(|(id, token)| token.label(*id)).collect();
        for names in [
            &mut changes.revived,
            &mut changes.old_secrets,
            &mut changes.ended,
            &mut changes.gained_rights,
            &mut changes.lost_rights,
        ] {
            names.sort();
        }
        Ok(changes)
    }

    /// A role that cannot be read lets its tokens do nothing.
    fn granted(&self, (permissions, roles): &Grants) -> Rights {
        let permissions = Permissions::from_bits(*permissions).unwrap_or(Permissions::NONE);
        self.rights_of_roles(permissions, roles)
            .unwrap_or_else(|_| Rights::everywhere(Permissions::NONE))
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
                token.grants.0 |= secret.permissions.bits();
                token.grants.1.extend(secret.roles);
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
