//! The rights of a watcher for as long as it is open.

use std::future::Future as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use bytes::Bytes;
use concord_audit::{LateRefusals, OpenWatch, Recorder};
use concord_auth::{Place, Principal, Read};
use concord_core::ids::{Revision, Timestamp};
use concord_core::key::{Key, KeyRange};
use concord_core::mutant;
use concord_core::view::{KeyFilter, ReadView};
use concord_query::watch::Selector;
use tokio::time::Sleep;

use super::{Hub, Plan};
use crate::error::Error;
use crate::requests::authorizer::AuthorizedView;
use crate::requests::authorizer::{Authorizer, Caller, KeyVisibility};
use crate::requests::rates::shares::Share;

/// The keys or the range that contains all watched keys, as the request states it for authorization and the audit log.
#[derive(Clone, Debug)]
pub struct Watched {
    keys: Keys,
    /// Whether the caller must have the right to read all of these keys. Otherwise the watch omits the keys that the
    /// caller may not read.
    is_whole: bool,
}

#[derive(Clone, Debug)]
enum Keys {
    One(Key),
    Pair([Key; 2]),
    Range(KeyRange),
}

impl Watched {
    /// Returns the keys of a selector.
    pub fn new(selector: &Selector, is_whole: bool) -> Self {
        let prefix = |prefix: &Bytes| Keys::Range(KeyRange::prefix(prefix.clone()));
        let keys = match selector {
            Selector::Key(key) => Keys::One(key.clone()),
            Selector::Pair(keys) => Keys::Pair(keys.clone()),
            Selector::Range(range) => Keys::Range(range.clone()),
            Selector::Prefix(begins) => prefix(begins),
            Selector::Glob(glob) => prefix(glob.literal_prefix()),
            Selector::Pattern(pattern) => prefix(pattern.literal_prefix()),
        };
        Self { keys, is_whole }
    }

    /// Returns the request to authorize.
    pub fn read(&self) -> Read<'_> {
        match &self.keys {
            Keys::One(key) => Read::Watch(Place::Key(key.as_bytes())),
            Keys::Pair(keys) => Read::WatchMany(keys),
            Keys::Range(range) if self.is_whole => Read::WatchAll(range),
            Keys::Range(range) => Read::Watch(Place::Range(range)),
        }
    }
}

/// The end of a token. Its timer also runs while the replicated clock stands still, and that clock can pass the timer.
struct Expiry {
    at: Timestamp,
    timer: Pin<Box<Sleep>>,
}

impl Expiry {
    fn of(principal: &Principal, now: Timestamp) -> Option<Self> {
        let at = principal.expires_at()?;
        let left = Duration::from_millis(at.since(now).get().max(1));
        let timer = Box::pin(tokio::time::sleep(left));
        Some(Self { at, timer })
    }
}

/// The caller of a watch, and the keys that it may currently see.
pub(crate) struct WatchAccess {
    authorizer: Arc<Authorizer>,
    caller: Caller,
    refusals: LateRefusals,
    /// The request that each new policy must allow.
    watched: Watched,
    sight: KeyVisibility,
    /// The revision of the policy that gives these rights.
    authorized_by: u64,
    end: Option<Expiry>,
    /// Counts the watch for the tenant of its caller.
    _share: Option<Share<Box<[u8]>>>,
    /// Records in the audit log for how long the watch is open.
    _audited: Option<Box<OpenWatch>>,
}

impl WatchAccess {
    /// Creates the access of a caller that was authorized to watch.
    pub(crate) fn new(
        authorizer: &Arc<Authorizer>,
        caller: Caller,
        seen: &AuthorizedView,
        plan: &Plan,
        refusals: LateRefusals,
    ) -> Self {
        Self {
            authorizer: Arc::clone(authorizer),
            caller,
            refusals,
            watched: Watched::new(&plan.filter.selector, plan.is_whole),
            sight: seen.sight().clone(),
            authorized_by: seen.view().policy_revision(),
            end: Expiry::of(seen.principal(), authorizer.present(seen.view())),
            _share: None,
            _audited: None,
        }
    }

    /// Counts the watch for the tenant of its caller, or rejects it because of the tenant's quota.
    pub(crate) fn counted(self, hub: &Hub, view: &ReadView) -> Result<Self, Error> {
        let Some(tenant) = self.sight.principal().tenant() else {
            return Ok(self);
        };
        let share = hub.share(tenant, view.shared_quota(tenant).max_watches_per_node)?;
        Ok(Self {
            _share: Some(share),
            ..self
        })
    }

    /// Lets the audit log record that the watch is open, if it records such reads.
    pub(crate) fn recorded(self, audit: &Recorder) -> Self {
        let audited = audit.open_watch(self.sight.principal(), &self.watched.read());
        Self {
            _audited: audited,
            ..self
        }
    }

    /// Whether the caller's rights depend on the policy.
    pub(super) const fn is_restricted(&self) -> bool {
        self.caller.depends_on_policy()
    }

    /// Returns the filter of visible keys. `None`: all keys are visible.
    pub(super) fn filter(&self) -> Option<&dyn KeyFilter> {
        if self.watched.is_whole {
            return None;
        }
        self.sight.filter()
    }

    /// Returns the oldest revision that the caller may currently read.
    pub(super) fn past_begins(&self) -> Revision {
        self.sight.principal().past_begins()
    }

    /// Writes an audit line if the watch has ended for lack of rights. It names the principal that has lost them.
    pub(super) fn record_end(&self, selector: &Selector, error: &Error) {
        let principal: &Principal = self.sight.principal();
        self.refusals.record(
            Some(principal),
            &Watched::new(selector, false).read(),
            error.kind(),
        );
    }

    /// Authorizes the watch again if the view has another policy. Returns whether it has.
    pub(super) fn renew(&mut self, view: &ReadView) -> Result<bool, Error> {
        if !self.is_restricted()
            || view.policy_revision() == self.authorized_by
            || mutant!("watch-ignores-revoked-rights")
        {
            return Ok(false);
        }
        let principal = self
            .authorizer
            .authorize(&self.caller, self.watched.read(), view)?;
        self.end = Expiry::of(&principal, self.authorizer.present(view));
        self.sight = KeyVisibility::of(principal);
        self.authorized_by = view.policy_revision();
        Ok(true)
    }

    /// Returns when the token expires.
    pub(super) fn expires_at(&self) -> Option<Timestamp> {
        self.end.as_ref().map(|end| end.at)
    }

    /// Registers the task to be polled when the token expires. Returns an error after that.
    pub(super) fn poll_end(&mut self, view: &ReadView, context: &mut Context<'_>) -> Result<(), Error> {
        while let Some(end) = &mut self.end {
            if view.now() < end.at && end.timer.as_mut().poll(context).is_pending() {
                return Ok(());
            }
            let principal = self.authorizer.principal(&self.caller, view)?;
            // The replicated clock is behind the timer, or the login was extended.
            self.end = Expiry::of(&principal, self.authorizer.present(view));
        }
        Ok(())
    }
}
