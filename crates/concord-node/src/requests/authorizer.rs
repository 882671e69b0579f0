//! Authenticates callers and authorizes their requests, in the same way for every interface.
//!
//! ```text
//!   Caller ── token's hash or name ──> policy of the view ──> Principal ── authorize ──> AuthorizedView, or denied
//!                                                              └ cached until the policy changes (bounded)
//! ```
//!
//! Whether a client needs a token at all is decided here, too: by the setting of this node, and by the policy, which
//! can require tokens on all nodes, or on those without a stated mode.
//!
//! Each operation looks its caller up again, by the policy of the view that the operation reads. A revoked right
//! therefore ends with the next view. Not here: the rights that each request needs (`concord_auth`), and the execution
//! of requests (`service`).

mod kept;
pub(crate) mod uses;
mod view;
mod visibility;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use concord_auth::{LoggedIn, Name, Policy, Principal, Request, Secret, ShownLogin, TokenHash, authorize};
use concord_core::ids::{Millis, Timestamp};
use concord_core::view::ReadView;
use concord_raft::Views;
use concord_raft::os::OsClock;
use concord_raft::ports::Clock;

use self::kept::{Borrowed, Kept, Shown};
use self::uses::Uses;
pub use self::view::{AuthorizedView, CursorSeal};
pub use self::visibility::{KeyVisibility, keys_of};
use crate::configuration::settings::AuthMode;
use crate::error::{Error, ErrorKind};
use crate::requests::rates::Meter;

/// The caller of a handle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// The process that embeds the node. It has access to the data anyway, so it may do everything.
    Embedder,
    /// A client of a listener that is open to everyone, such as public metrics. It may do everything that the listener
    /// offers, also if tokens are required.
    Public,
    /// A client that needs no token. It may do everything, unless tokens are required by now.
    Anonymous,
    /// A client whose credentials cannot be a token.
    Nobody,
    /// A client that has sent the secret with this hash.
    Token(TokenHash),
    /// A client with a verified certificate, which names the token of this name.
    Certificate(Arc<Name>),
    /// A client that has sent the token of a login with a password.
    Login(ShownLogin),
    /// A client that has logged in as this user before: see `Service::admit`.
    User(LoggedIn),
}

impl Caller {
    /// Returns the caller that has sent this text as its token.
    pub fn showing(token: &str) -> Self {
        match Secret::parse(token) {
            Ok(secret) => Self::Token(secret.hash()),
            Err(_) => ShownLogin::parse(token).map_or(Self::Nobody, Self::Login),
        }
    }

    /// Returns the caller that the credentials of a request name, and `None` if there are no credentials. A token is
    /// `None` if its header has another format. `certified` is the name in a verified certificate.
    ///
    /// - A token takes precedence over a certificate, so a token can narrow the rights of a certificate.
    /// - An invalid token is rejected even with a valid certificate.
    /// - Two different tokens in one request do not authenticate it.
    pub fn presenting<'a>(
        mut tokens: impl Iterator<Item = Option<&'a str>>,
        certified: Option<&str>,
    ) -> Option<Self> {
        let Some(first) = tokens.next() else {
            return certified.map(Self::called);
        };
        let token = first.filter(|token| tokens.all(|other| other == Some(*token)));
        Some(token.map_or(Self::Nobody, Self::showing))
    }

    /// Returns the caller whose verified certificate has this name.
    pub(crate) fn called(name: &str) -> Self {
        Name::new(name).map_or(Self::Nobody, |name| Self::Certificate(Arc::new(name)))
    }

    /// Whether the caller has the rights of a token, not all rights.
    pub const fn is_restricted(&self) -> bool {
        match self {
            Self::Embedder | Self::Public | Self::Anonymous => false,
            Self::Nobody | Self::Token(_) | Self::Certificate(_) | Self::Login(_) | Self::User(_) => true,
        }
    }

    /// Whether a change of the policy can end the caller's rights.
    pub(crate) const fn depends_on_policy(&self) -> bool {
        self.is_restricted() || matches!(self, Self::Anonymous)
    }

    /// Whether another policy could give the caller other rights.
    pub(crate) const fn may_become_known(&self) -> bool {
        match self {
            Self::Embedder | Self::Public | Self::Nobody => false,
            Self::Anonymous | Self::Token(_) | Self::Certificate(_) | Self::Login(_) | Self::User(_) => true,
        }
    }
}

/// An authenticated principal for a short time. It is borrowed: if each request counted a reference, all threads would
/// contend for one counter.
#[derive(Debug)]
pub(crate) enum Identified<'a> {
    Fixed(&'a Arc<Principal>),
    Known(Borrowed),
}

impl Identified<'_> {
    #[inline]
    fn shared(&self) -> &Arc<Principal> {
        match self {
            Self::Fixed(principal) => principal,
            Self::Known(borrowed) => &borrowed.known().principal,
        }
    }

    pub(crate) fn into_shared(self) -> Arc<Principal> {
        Arc::clone(self.shared())
    }

    /// Returns the tenant of the principal and its meter. `create` runs once for a caller and a revision of the policy.
    #[inline]
    pub(crate) fn metered(&self, create: impl FnOnce(&[u8]) -> Meter) -> Option<(&[u8], &Meter)> {
        let Self::Known(borrowed) = self else { return None };
        let known = borrowed.known();
        let tenant = known.principal.tenant()?;
        Some((tenant, known.meter.get_or_init(|| create(tenant))))
    }
}

impl Deref for Identified<'_> {
    type Target = Principal;

    #[inline]
    fn deref(&self) -> &Principal {
        self.shared()
    }
}

/// Authenticates callers and authorizes their requests.
#[derive(Debug)]
pub(crate) struct Authorizer {
    embedder: Arc<Principal>,
    anonymous: Arc<Principal>,
    mode: AuthMode,
    shares_leases: bool,
    /// Whether the policy requires tokens, for the revision of the policy that was looked at last: twice the revision,
    /// plus 1 if it does.
    required: AtomicU64,
    views: Views<ReadView>,
    /// The replicated clock at the start of this node.
    recovered: Timestamp,
    clock: Arc<dyn Clock>,
    kept: Kept,
    uses: Arc<Uses>,
}

impl Authorizer {
    pub(crate) fn new(
        views: Views<ReadView>,
        mode: AuthMode,
        shares_leases: bool,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            embedder: Arc::new(Principal::embedder()),
            anonymous: Arc::new(Principal::anonymous()),
            mode,
            shares_leases,
            required: AtomicU64::new(0),
            recovered: views.peek(|latest| latest.view.now()),
            views,
            kept: Kept::new(),
            uses: Arc::new(Uses::new(Arc::clone(&clock))),
            clock,
        }
    }

    /// Returns the replicated clock, advanced by the time since its last update, so that tokens also expire on time in
    /// a store without writes. Until the replicated clock moves for the first time, the node's wall clock is used as
    /// well. It may be wrong, but it is the only source for how long the node was down.
    pub(crate) fn present(&self, view: &ReadView) -> Timestamp {
        let shown = self.views.peek(|latest| latest.view.now());
        if shown == self.recovered {
            return view.now().max(self.wall_clock());
        }
        let age = u64::try_from(self.views.clock_age().as_millis()).unwrap_or(u64::MAX);
        view.now().max(shown.plus(Millis::new(age)))
    }

    pub(crate) fn wall_clock(&self) -> Timestamp {
        self.clock.now()
    }

    pub(crate) fn uses(&self) -> Arc<Uses> {
        Arc::clone(&self.uses)
    }

    /// Whether the mode of this node requires tokens, as it is stated or as it follows from the policy of a view.
    pub(crate) fn is_mode_on(&self, view: &ReadView) -> bool {
        match self.mode {
            AuthMode::On => true,
            AuthMode::Off => false,
            AuthMode::Unset => Policy::of(view).is_protected(),
        }
    }

    /// Whether clients need a token by the policy of a view.
    pub(crate) fn requires_tokens(&self, view: &ReadView) -> bool {
        if self.mode == AuthMode::On {
            return true;
        }
        let revision = view.policy_revision();
        let known = self.required.load(Ordering::Relaxed);
        if known >> 1 == revision {
            return known & 1 == 1;
        }
        let is_required = self.is_mode_on(view) || Policy::of(view).requires_tokens();
        self.required
            .store(revision << 1 | u64::from(is_required), Ordering::Relaxed);
        is_required
    }

    /// Returns the principal of a caller whose principal does not depend on the policy, and `None` for others. An
    /// anonymous caller may have lost its rights: see [`Authorizer::principal`].
    pub(crate) const fn fixed_principal(&self, caller: &Caller) -> Option<&Arc<Principal>> {
        match caller {
            Caller::Embedder => Some(&self.embedder),
            Caller::Public | Caller::Anonymous => Some(&self.anonymous),
            Caller::Nobody
            | Caller::Token(_)
            | Caller::Certificate(_)
            | Caller::Login(_)
            | Caller::User(_) => None,
        }
    }

    /// Returns the principal of the caller by the policy of a view.
    pub(crate) fn principal(&self, caller: &Caller, view: &ReadView) -> Result<Arc<Principal>, Error> {
        self.identify(caller, view).map(Identified::into_shared)
    }

    /// Does the same as [`Authorizer::principal`], for a short time.
    #[inline(always)]
    pub(crate) fn identify(&self, caller: &Caller, view: &ReadView) -> Result<Identified<'_>, Error> {
        let shown = match caller {
            Caller::Embedder => return Ok(Identified::Fixed(&self.embedder)),
            Caller::Public => return Ok(Identified::Fixed(&self.anonymous)),
            // Without authentication, the name in a certificate needs no token.
            Caller::Anonymous | Caller::Certificate(_) if !self.requires_tokens(view) => {
                return Ok(Identified::Fixed(&self.anonymous));
            }
            Caller::Anonymous | Caller::Nobody => return Err(unauthorized()),
            Caller::Token(hash) => Shown::Secret(hash),
            Caller::Certificate(name) => Shown::Certificate(name),
            Caller::Login(login) => Shown::Login(login),
            Caller::User(login) => Shown::User(login),
        };
        self.recognize(shown, view).map(Identified::Known)
    }

    /// Returns the principal of a caller with credentials.
    #[inline]
    fn recognize(&self, shown: Shown<'_>, view: &ReadView) -> Result<Borrowed, Error> {
        let borrowed = match self.kept.get(shown, view.policy_revision()) {
            Some(borrowed) => borrowed,
            None => self.look_up(shown, view)?,
        };
        let known = borrowed.known();
        if self.has_expired(&known.principal, view) {
            return self.extended(shown, view);
        }
        if self.uses.is_first(&known.noted) {
            self.uses.note(&known.principal);
        }
        Ok(borrowed)
    }

    #[inline]
    fn has_expired(&self, principal: &Principal, view: &ReadView) -> bool {
        principal
            .expires_at()
            .is_some_and(|end| self.present(view) >= end)
    }

    /// Returns the principal of a caller whose cached principal has expired. A login can have been extended since,
    /// because that does not change the revision of the policy.
    #[cold]
    fn extended(&self, shown: Shown<'_>, view: &ReadView) -> Result<Borrowed, Error> {
        let Shown::Login(_) = shown else {
            return Err(unauthorized());
        };
        let borrowed = self.look_up(shown, view)?;
        if self.has_expired(&borrowed.known().principal, view) {
            return Err(unauthorized());
        }
        Ok(borrowed)
    }

    /// Removes a login from the cache.
    pub(crate) fn forget_login(&self, login: &ShownLogin) {
        self.kept.forget(Shown::Login(login));
    }

    /// Authorizes a request by the policy of a view. Returns the principal.
    pub(crate) fn authorize<T: Request>(
        &self,
        caller: &Caller,
        request: T,
        view: &ReadView,
    ) -> Result<Arc<Principal>, Error> {
        let principal = self.principal(caller, view)?;
        authorize(&principal, request)?;
        Ok(principal)
    }

    /// Returns whether the caller could make a request if the policy of this view were in force, such as that of a
    /// backup. It bypasses the caches, which know a policy only by its revision. A need for tokens outlasts a restore.
    pub(crate) fn would_allow(&self, caller: &Caller, request: impl Request, view: &ReadView) -> bool {
        let latest = self.views.load();
        let policy = Policy::of(view);
        let now = self.present(&latest.view);
        let is_open =
            !self.requires_tokens(&latest.view) && !self.is_mode_on(view) && !policy.requires_tokens();
        let known = match caller {
            Caller::Embedder | Caller::Public => return true,
            Caller::Anonymous | Caller::Certificate(_) if is_open => return true,
            Caller::Anonymous | Caller::Nobody => return false,
            Caller::Token(hash) => policy.recognize(hash, now),
            Caller::Certificate(name) => policy.recognize_named(name, now),
            Caller::Login(login) => policy.recognize_login(login, now),
            Caller::User(login) => policy.recognize_user(login, now),
        };
        known.is_ok_and(|principal| authorize(&principal, request).is_ok())
    }

    #[cold]
    fn look_up(&self, shown: Shown<'_>, view: &ReadView) -> Result<Borrowed, Error> {
        let policy = Policy::of(view);
        let known = match shown {
            Shown::Secret(hash) => policy.recognize(hash, view.now()),
            Shown::Certificate(name) => policy.recognize_named(name, view.now()),
            Shown::Login(login) => policy.recognize_login(login, view.now()),
            Shown::User(login) => policy.recognize_user(login, view.now()),
        };
        let mut principal = known.map_err(|_| unauthorized())?;
        if self.shares_leases {
            principal = principal.sharing_leases();
        }
        Ok(self.kept.keep(shown, principal, view.policy_revision()))
    }
}

/// Returns the time after this duration. Saturates at the greatest time.
pub fn later(now: Timestamp, by: Duration) -> Timestamp {
    now.plus(Millis::new(u64::try_from(by.as_millis()).unwrap_or(u64::MAX)))
}

/// Returns the later of the replicated clock and this node's wall clock, for display. Decisions use
/// `Authorizer::present`, which ignores the wall clock once the replicated clock has moved.
pub fn present(view: &ReadView) -> Timestamp {
    view.now().max(OsClock.now())
}

/// Returns the same error for every failed authentication. It does not say why.
pub fn unauthorized() -> Error {
    Error::new(ErrorKind::Unauthorized, concord_auth::Unauthorized.to_string())
}
