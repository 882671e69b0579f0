//! Logins with a password, and the caller of a request that may outlast its login.
//!
//! ```text
//!   name, password ──> newest policy ──> hash compared on a blocking thread ──> login stored ──> token
//!   token ── admit ──> Caller::User, for the rest of the request
//! ```
//!
//! Not here: the order in which passwords are checked (`passwords`).

mod passwords;

use std::net::IpAddr;
use std::time::Duration;

use concord_audit::PolicyRequest;
use concord_auth::token::ENTROPY_BYTES;
use concord_auth::{
    Edit, HiddenText, InvalidPassword, LoggedIn, LoginToken, Name, PASSWORD_BYTES_MAX, PasswordHash, Policy,
    Principal, SALT_BYTES, ShownLogin, authorize,
};
use concord_core::PolicyChange;
use concord_core::command::Command;
use concord_core::ids::Millis;
use concord_core::version::{ClusterVersion, MachineVersion};
use tokio::time::{Instant, timeout_at};

pub(super) use self::passwords::Passwords;
use self::passwords::{LoginResult, Source, Verdict};
use super::{FRESH, Service, random};
use crate::error::{Error, ErrorKind};
use crate::requests::authorizer::{Caller, later, unauthorized};
use crate::requests::compression::CompressionMode;
use crate::requests::rates::shares::Share;

/// The extension of a login that is in use.
#[derive(Debug)]
pub struct Extension {
    edit: Edit,
    /// Keeps the other requests of the login from writing the same.
    _only: Share<[u8; 32]>,
}

impl Service {
    /// Returns whether clients of this node need a token now.
    pub fn requires_tokens(&self) -> bool {
        self.views
            .peek(|latest| self.authorizer.requires_tokens(&latest.view))
    }

    /// Returns the revision of the policy that this node has applied.
    pub fn policy_revision(&self) -> u64 {
        self.views.peek(|latest| latest.view.policy_revision())
    }

    /// Returns whether this node requires tokens by its mode, which no request can change.
    pub fn requires_tokens_itself(&self) -> bool {
        self.views.peek(|latest| self.authorizer.is_mode_on(&latest.view))
    }

    /// Authenticates the caller of a request, and returns the one that the rest of the request acts for.
    ///
    /// The token of a login only has to be valid at the start of a request. A stream that is open for longer keeps its
    /// rights until its user is deleted or gets another password.
    ///
    /// # Errors
    ///
    /// `unauthorized`.
    pub async fn admit(&self, caller: Caller, timeout: Duration) -> Result<Caller, Error> {
        let principal = self.identify(&caller, timeout).await?;
        let login = principal.login().filter(|_| matches!(caller, Caller::Login(_)));
        Ok(login.map_or(caller, Caller::User))
    }

    /// Returns the write that extends the login of a caller to `ttl` from now, once less than half of that is left.
    pub fn due_extension(&self, caller: &Caller, ttl: Duration) -> Option<Extension> {
        let Caller::Login(shown) = caller else { return None };
        let (now, end) = self.views.peek(|latest| {
            let end = self
                .authorizer
                .identify(caller, &latest.view)
                .ok()?
                .expires_at()?;
            Some((self.authorizer.present(&latest.view), end))
        })?;
        if end >= later(now, ttl / 2) {
            return None;
        }
        let view = &self.views.load().view;
        let ttl = Millis::new(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
        let Some(edit) = Policy::of(view).extend_login(shown, now, ttl) else {
            // It was extended since this node has cached it.
            self.authorizer.forget_login(shown);
            return None;
        };
        let only = self
            .passwords
            .extending
            .take(*shown.hash().as_bytes(), |held, _| held == 0)?;
        Some(Extension { edit, _only: only })
    }

    /// Extends a login. If the write fails, the next request of the login tries again.
    pub async fn extend_login(&self, extension: Extension, timeout: Duration) {
        let command = Command::EditPolicy(PolicyChange::unjudged(vec![extension.edit]));
        if let Err(error) = self.write_login(command, Instant::now() + timeout).await {
            tracing::debug!(%error, "cannot extend a login now");
        }
    }

    /// Hashes a new password.
    pub async fn hash_password(
        &self,
        password: HiddenText,
        timeout: Duration,
    ) -> Result<PasswordHash, Error> {
        let size_bytes = password.expose().len();
        if size_bytes > PASSWORD_BYTES_MAX {
            return Err(Error::invalid_request(InvalidPassword { size_bytes }.to_string()));
        }
        let (salt, cost) = (*random::<SALT_BYTES>()?, self.bcrypt_cost);
        let hash = move || PasswordHash::portable(password.expose(), salt, cost);
        let source = Source::of(None);
        let _place = self.passwords.place(source)?;
        let hash = self
            .passwords
            .compute(source, Instant::now() + timeout, hash)
            .await?;
        hash.map_err(|invalid| Error::invalid_request(invalid.to_string()))
    }

    /// Logs a user in and returns its token, which every node accepts. `None` if clients need no token.
    ///
    /// # Errors
    ///
    /// `unauthorized`, after the same time whether the user exists or not; `overloaded`; `rate_limited` for the user of
    /// a tenant; otherwise those of a write.
    pub async fn log_in(
        &self,
        address: Option<IpAddr>,
        name: &str,
        password: HiddenText,
        ttl: Duration,
        timeout: Duration,
    ) -> Result<Option<LoginToken>, Error> {
        let proven = self
            .prove(address, name, password, Instant::now() + timeout)
            .await;
        let stored = match proven {
            // The write has its own time: otherwise the hash would be lost for a request that has waited long.
            Ok(Some(login)) => self.store_login(login, ttl, Instant::now() + timeout).await,
            Ok(None) => return Ok(None),
            Err(refused) => {
                self.audit
                    .login_refused(self.is_user(name).then_some(name), &refused);
                Err(refused)
            }
        };
        self.passwords.count(match &stored {
            Ok(_) => LoginResult::Ok,
            Err(refused) if refused.kind() == ErrorKind::Unauthorized => LoginResult::WrongPassword,
            Err(_) => LoginResult::Rejected,
        });
        stored.map(Some)
    }

    /// Returns the number of logins on this node, by the name of their result.
    pub fn logins(&self) -> [(&'static str, u64); 3] {
        let [ok, wrong, rejected] = self.passwords.counts();
        [("ok", ok), ("wrong_password", wrong), ("rejected", rejected)]
    }

    /// Checks a password, and counts the login towards the rate of the user's tenant. `None` if clients need no token.
    async fn prove(
        &self,
        address: Option<IpAddr>,
        name: &str,
        password: HiddenText,
        deadline: Instant,
    ) -> Result<Option<LoggedIn>, Error> {
        let source = Source::of(address);
        let _place = self.passwords.place(source)?;
        // Requests that wait must not hold large texts. No user has a password that is too long, so its replacement is
        // never compared with the hash of a user.
        let is_valid = password.expose().len() <= PASSWORD_BYTES_MAX;
        let password = if is_valid { password } else { HiddenText::new("") };
        let fresh = self.node.read(FRESH, deadline).await?;
        if !self.authorizer.requires_tokens(&fresh.view) {
            return Ok(None);
        }
        let now = self.authorizer.present(&fresh.view);
        let known = match Name::new(name) {
            Ok(name) if is_valid => Policy::of(&fresh.view).password(&name, now)?,
            Ok(_) | Err(_) => None,
        };
        drop(fresh);
        let (login, hash) = match known {
            Some((login, hash)) => (Some(login), hash),
            None => (None, PasswordHash::portable_of_nobody(self.bcrypt_cost)),
        };
        let verify = move || hash.verify(password.expose()) && login.is_some();
        let verdict = self.passwords.check(source, name, deadline, verify).await?;
        if let Verdict::Wrong(failures) = verdict
            && failures.is_power_of_two()
            && self.is_user(name)
        {
            let address = address.map(tracing::field::display);
            tracing::warn!(user = name, address, failures, "a login has a wrong password");
        }
        let login = login
            .filter(|_| verdict == Verdict::Right)
            .ok_or_else(unauthorized)?;
        // Only now: a stranger must not use up the rate of a tenant.
        let view = &self.views.load().view;
        let principal = self.authorizer.identify(&Caller::User(login), view)?;
        self.admit_tenant(&principal, view)?;
        Ok(Some(login))
    }

    fn is_user(&self, name: &str) -> bool {
        let view = &self.views.load().view;
        Name::new(name).is_ok_and(|name| Policy::of(view).recognize_named(&name, view.now()).is_ok())
    }

    async fn store_login(
        &self,
        login: LoggedIn,
        ttl: Duration,
        deadline: Instant,
    ) -> Result<LoginToken, Error> {
        let latest = self.views.load();
        let (policy, now) = (Policy::of(&latest.view), self.authorizer.present(&latest.view));
        let principal = policy.recognize_user(&login, now).map_err(|_| unauthorized())?;
        let token = LoginToken::new(login.user(), &random::<ENTROPY_BYTES>()?);
        let shown = ShownLogin::parse(token.expose()).map_err(|_| unauthorized())?;
        let edits = policy.add_login(login, *shown.hash(), now, later(now, ttl));
        let change = PolicyChange::unjudged(edits);
        let in_words = |shows_keys| policy.differences(&change, shows_keys);
        let changes = self.audit.shows_keys().map(in_words).unwrap_or_default();
        drop(latest);
        let command = Command::EditPolicy(change);
        let request = PolicyRequest {
            command: &command,
            changes,
        };
        let line = self.audit.begin(|| Some(&principal), &request)?;
        let applied = self.write_login(command, deadline).await;
        line.finish(applied.map(|()| self.revision()), |revision| Some(*revision))
            .await
            .map(|_| token)
    }

    /// Writes the record of a login. The user has proven its password, and the record is the work of the node.
    async fn write_login(&self, command: Command, deadline: Instant) -> Result<(), Error> {
        let command = authorize(
            &Principal::embedder(),
            concord_core::request::Request::from(command),
        )?;
        let applied = self.propose(command, CompressionMode::Skipped, deadline).await?;
        applied.map(drop).map_err(Error::from)
    }

    /// Returns whether the cluster has reached a machine version, as far as this node knows.
    pub fn has_version(&self, version: MachineVersion) -> bool {
        self.views.peek(|latest| latest.view.version().version >= version)
    }

    /// Waits until all members of the cluster support a machine version. A new cluster finds that out in its first
    /// moments. `otherwise` says what a member of an earlier release would do.
    ///
    /// # Errors
    ///
    /// `unsupported` if a member runs an earlier release.
    pub async fn wait_for_version(
        &self,
        version: MachineVersion,
        otherwise: &str,
        timeout: Duration,
    ) -> Result<(), Error> {
        let (mut views, deadline) = (self.views.clone(), Instant::now() + timeout);
        while !self.has_version(version) {
            if !matches!(timeout_at(deadline, views.changed()).await, Ok(true)) {
                let release = ClusterVersion::known(version)
                    .unwrap_or(ClusterVersion::BASE)
                    .release;
                let message = format!(
                    "a member of the cluster runs a release before {release}, which {otherwise}: \
                     upgrade every member first"
                );
                return Err(Error::new(ErrorKind::Unsupported, message));
            }
        }
        Ok(())
    }
}
