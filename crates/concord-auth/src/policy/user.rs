//! Users: named tokens with a password.
//!
//! ```text
//!   name, password ──> Policy::password ──> verified outside ──> Policy::add_login ──> login token
//!   login token ──> Policy::recognize_login ──> Principal ── Principal::login ──> LoggedIn
//!   LoggedIn ──> Policy::recognize_user ──> the same principal, for as long as its password stays
//! ```
//!
//! A login is a record beside the policy: it grants nothing by itself, so it does not change the policy revision.
//! It counts only while its user exists with the password that it was made for.

use std::num::NonZeroU64;

use bytes::Bytes;
use concord_core::PolicyChange;
use concord_core::ids::{Millis, Timestamp};

use super::change::{remove, write};
use super::stored::{self, LOGINS, REQUIRED, StoredLogin, StoredPassword};
use super::{Edit, NewToken, Policy, PolicyError, Records};
use crate::login::{LoggedIn, ShownLogin};
use crate::name::Name;
use crate::password::PasswordHash;
use crate::principal::Principal;
use crate::token::{TokenHash, TokenId, Unauthorized};

/// The maximum number of logins of one user. If a user has more, the one that expires first ends early.
pub(crate) const LOGINS_PER_USER_MAX: usize = 4_096;

/// How many other logins a new login looks at, to remove those that have expired. One in this many can be left.
const SWEPT: usize = 32;

impl<R: Records> Policy<R> {
    /// Creates a user: a token with a name and, unless it logs in by certificate only, a password.
    ///
    /// # Errors
    ///
    /// As for [`Policy::create_token`].
    pub fn create_user(
        &self,
        new: &NewToken,
        password: Option<&PasswordHash>,
    ) -> Result<Vec<Edit>, PolicyError> {
        let mut edits = self.create_token(new)?;
        if let (Some(name), Some(hash)) = (&new.name, password) {
            edits.push(self.write_password(new.hash.id(), name, hash));
        }
        Ok(edits)
    }

    /// Sets or removes the password of a token with a name. All logins with the earlier password end.
    ///
    /// # Errors
    ///
    /// If there is no such token.
    pub fn set_password(&self, name: &Name, hash: Option<&PasswordHash>) -> Result<Vec<Edit>, PolicyError> {
        let token = self.token_named(name)?;
        Ok(match hash {
            Some(hash) => vec![self.write_password(token.id, name, hash)],
            None => self.forget_password(token.id).into_iter().collect(),
        })
    }

    /// Returns the names of all tokens that have one, in order.
    ///
    /// # Errors
    ///
    /// If a record cannot be read.
    pub fn names(&self) -> Result<Vec<Name>, PolicyError> {
        self.names_under(stored::NAMES)
    }

    /// Returns the names of all custom roles, in order.
    ///
    /// # Errors
    ///
    /// If a record cannot be read.
    pub fn role_names(&self) -> Result<Vec<Name>, PolicyError> {
        self.names_under(stored::ROLES)
    }

    fn names_under(&self, kind: &[u8]) -> Result<Vec<Name>, PolicyError> {
        let mut names = Vec::new();
        self.each(kind, |key, _| {
            names.push(stored::name_in(key)?);
            Ok(())
        })?;
        Ok(names)
    }

    fn write_password(&self, principal: TokenId, name: &Name, hash: &PasswordHash) -> Edit {
        let password = StoredPassword {
            name: name.clone(),
            // The change creates this revision.
            set_at: NonZeroU64::MIN.saturating_add(self.revision),
            hash: hash.clone(),
        };
        write(stored::password_key(principal), password.encode())
    }

    /// Returns the edit that ends all logins of a user. It sets the same password again, at a new revision.
    pub(super) fn end_logins(&self, user: TokenId) -> Result<Option<Edit>, PolicyError> {
        let password = self.stored_password(user)?;
        Ok(password.map(|password| self.write_password(user, &password.name, &password.hash)))
    }

    /// Returns whether the token with this public id has a password.
    #[must_use]
    pub fn has_password(&self, user: TokenId) -> bool {
        self.records.get(&stored::password_key(user)).is_some()
    }

    /// Returns the password of a user, with what the user is once it has proven that it knows this password.
    /// `None` if there is no such user, or it has no password.
    ///
    /// # Errors
    ///
    /// If a record cannot be read.
    pub fn password(
        &self,
        name: &Name,
        now: Timestamp,
    ) -> Result<Option<(LoggedIn, PasswordHash)>, PolicyError> {
        let Ok(principal) = self.recognize_named(name, now) else {
            return Ok(None);
        };
        let Some(user) = principal.token_id() else {
            return Ok(None);
        };
        let found = self.stored_password(user)?.map(|stored| {
            let password = stored.set_at;
            (LoggedIn { user, password }, stored.hash)
        });
        Ok(found)
    }

    /// Adds a login of a user. Apply the edits whatever the policy revision is.
    #[must_use]
    pub fn add_login(
        &self,
        login: LoggedIn,
        hash: TokenHash,
        now: Timestamp,
        expires_at: Timestamp,
    ) -> Vec<Edit> {
        let key = stored::login_key(login.user, hash.id());
        let mut edits = self.ended_logins(&key, now);
        let own = self
            .records
            .list(&stored::logins_key(login.user), None, LOGINS_PER_USER_MAX);
        if own.len() >= LOGINS_PER_USER_MAX {
            let first = own.into_iter().min_by_key(|(key, record)| {
                StoredLogin::decode(key, record).map_or(Timestamp::new(0), |login| login.expires_at)
            });
            edits.extend(first.map(|(key, _)| remove(key)));
        }
        let login = StoredLogin {
            hash,
            password: login.password,
            expires_at,
        };
        edits.push(write(key, login.encode()));
        edits
    }

    /// Returns the edit that extends a valid login to `ttl` from now. `None` unless less than half of that is left.
    /// Apply the edit whatever the policy revision is.
    #[must_use]
    pub fn extend_login(&self, shown: &ShownLogin, now: Timestamp, ttl: Millis) -> Option<Edit> {
        let (key, login) = self.valid_login(shown, now).ok()?;
        let is_due = login.expires_at.since(now).get() < ttl.get() / 2;
        let expires_at = now.plus(ttl);
        is_due.then(|| write(key, StoredLogin { expires_at, ..login }.encode()))
    }

    fn valid_login(&self, shown: &ShownLogin, now: Timestamp) -> Result<(Bytes, StoredLogin), Unauthorized> {
        let key = stored::login_key(shown.user, shown.hash.id());
        let record = self.records.get(&key).ok_or(Unauthorized)?;
        let login = StoredLogin::decode(&key, &record).map_err(|_| Unauthorized)?;
        if login.hash != shown.hash || now >= login.expires_at {
            return Err(Unauthorized);
        }
        Ok((key, login))
    }

    /// Returns the edits that remove expired logins near a key. Each new login removes some, so their number stays
    /// in proportion to the valid ones.
    fn ended_logins(&self, near: &[u8], now: Timestamp) -> Vec<Edit> {
        let mut found = self.records.list(LOGINS, Some(near), SWEPT);
        if found.len() < SWEPT {
            found.extend(self.records.list(LOGINS, None, SWEPT - found.len()));
        }
        let ended = found.into_iter().filter(|(key, record)| {
            StoredLogin::decode(key, record).is_ok_and(|login| now >= login.expires_at)
        });
        ended.map(|(key, _)| remove(key)).collect()
    }

    /// Authenticates the user of a login token.
    ///
    /// # Errors
    ///
    /// Always the same error, whether the login does not exist, has expired, or its user has another password now.
    pub fn recognize_login(&self, shown: &ShownLogin, now: Timestamp) -> Result<Principal, Unauthorized> {
        let (_, login) = self.valid_login(shown, now)?;
        let (user, password) = (shown.user, login.password);
        let principal = self.recognize_user(&LoggedIn { user, password }, now)?;
        Ok(principal.until(login.expires_at))
    }

    /// Authenticates a user that has logged in before, also if its login token has expired since.
    ///
    /// # Errors
    ///
    /// As for [`Policy::recognize_login`].
    pub fn recognize_user(&self, login: &LoggedIn, now: Timestamp) -> Result<Principal, Unauthorized> {
        let stored = self.stored_password(login.user).map_err(|_| Unauthorized)?;
        let stored = stored.filter(|stored| stored.set_at == login.password);
        let principal = self.recognize_named(&stored.ok_or(Unauthorized)?.name, now)?;
        // The name may belong to another token by now.
        if principal.token_id() != Some(login.user) {
            return Err(Unauthorized);
        }
        Ok(principal.logged_in(login.password))
    }

    /// Returns whether every client needs a token, also on nodes that do not require authentication themselves.
    #[must_use]
    pub fn requires_tokens(&self) -> bool {
        self.records.get(REQUIRED).is_some()
    }

    /// Makes every client need a token, or leaves the decision to each node again. Returns no edits if nothing
    /// changes.
    #[must_use]
    pub fn require_tokens(&self, are_required: bool) -> Vec<Edit> {
        let key = Bytes::from_static(REQUIRED);
        match (self.requires_tokens(), are_required) {
            (false, true) => vec![write(key, stored::encode_required())],
            (true, false) => vec![remove(key)],
            (true, true) | (false, false) => Vec::new(),
        }
    }

    /// Returns whether a member has run with authentication on. Nodes without a stated mode then require tokens too.
    #[must_use]
    pub fn is_protected(&self) -> bool {
        self.records.get(stored::PROTECTED).is_some()
    }

    /// Returns the change after which [`Policy::is_protected`] holds. Nothing undoes it.
    #[must_use]
    pub fn protect(&self) -> PolicyChange {
        let record = write(Bytes::from_static(stored::PROTECTED), stored::encode_required());
        PolicyChange::new(self.revision, vec![record])
    }

    pub(super) fn stored_password(&self, principal: TokenId) -> Result<Option<StoredPassword>, PolicyError> {
        let key = stored::password_key(principal);
        let record = self.records.get(&key);
        Ok(record
            .map(|record| StoredPassword::decode(&key, &record))
            .transpose()?)
    }

    /// Returns the edit that removes the password of a token that is removed.
    pub(super) fn forget_password(&self, principal: TokenId) -> Option<Edit> {
        let key = stored::password_key(principal);
        self.records.get(&key).map(|_| remove(key))
    }
}
