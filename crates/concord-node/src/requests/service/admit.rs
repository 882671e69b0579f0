//! Admits reads: authorizes a read by the policy of its view, and counts it against the rate of its tenant.
//!
//! A read that needs no wait is also reported here. That of one key changes no memory that other threads use (ADR 156).
//! Not here: waiting for a view.

use std::time::Duration;

use concord_auth::{Read, authorize};
use concord_core::ids::{Millis, Revision, Timestamp};
use concord_core::view::ReadView;
use concord_raft::{Published, ReadConsistency};

use super::observe::{Kind, READ_SPAN};
use super::{AuthorizedView, ReadPlan, Service, Snapshot, is_refusal};
use crate::error::Error;
use crate::requests::authorizer::{Caller, Identified, KeyVisibility};

impl Service {
    /// Returns the view for a plan if no wait is necessary, and `None` otherwise.
    pub fn view_if_ready(
        &self,
        caller: &Caller,
        request: &Read<'_>,
        plan: &ReadPlan,
    ) -> Option<Result<AuthorizedView, Error>> {
        let snapshot = self.node.read_now(plan)?;
        let admitted = self.admit_now(caller, request, plan.consistency, &snapshot.view)?;
        Some(admitted.map(|principal| self.seen_by(principal, snapshot)))
    }

    /// Does the same as [`Service::view_if_ready`] for a read of one key, but lends the view to `answer`, which must be
    /// short and read only that key, at `revision`. `answer` also gets the time, which replaces that of the view.
    #[inline]
    pub fn get_if_ready<T>(
        &self,
        caller: &Caller,
        key: &[u8],
        revision: Option<Revision>,
        plan: &ReadPlan,
        answer: impl FnOnce(&ReadView, Timestamp) -> Result<T, Error>,
    ) -> Option<Result<T, Error>> {
        self.node.peek_now(plan, |view| {
            let past_begins = match self.admit_now(caller, &Read::Get(key), plan.consistency, view)? {
                // The present does not depend on the history, and a view without some of it is a copy of the state.
                Ok(_) if revision.is_none() => Revision::new(0),
                Ok(principal) => principal.past_begins(),
                Err(refused) => return Some(Err(refused)),
            };
            let adjusted = self.adjusted(view, past_begins);
            Some(answer(adjusted.as_ref().unwrap_or(view), self.time_of(view)))
        })
    }

    /// Admits a read that has its view, and keeps the view for it.
    pub(super) fn authorized(
        &self,
        caller: &Caller,
        request: &Read<'_>,
        snapshot: Snapshot,
    ) -> Result<AuthorizedView, Error> {
        let principal = self.admit_read(caller, request, &snapshot.view)?;
        Ok(self.seen_by(principal, snapshot))
    }

    /// Admits and reports a read, or returns `None` if it must wait after all.
    fn admit_now(
        &self,
        caller: &Caller,
        request: &Read<'_>,
        consistency: ReadConsistency,
        view: &ReadView,
    ) -> Option<Result<Identified<'_>, Error>> {
        if self.audit.records(request) {
            return None;
        }
        let span = self.traces.child(READ_SPAN);
        match self.admit_read(caller, request, view) {
            // Another node may already have a policy that permits the request. If not, it needs an audit line.
            Err(refused) if is_refusal(&refused) => None,
            admitted => {
                let kind = Kind::Read(request, consistency, None);
                self.report(caller, kind, Duration::ZERO, span, &admitted);
                Some(admitted)
            }
        }
    }

    // Always inlined, because each call would copy the principal within its result.
    #[inline(always)]
    fn admit_read(
        &self,
        caller: &Caller,
        request: &Read<'_>,
        view: &ReadView,
    ) -> Result<Identified<'_>, Error> {
        let principal = self.authorizer.identify(caller, view)?;
        authorize(&principal, request)?;
        self.admit_tenant(&principal, view)?;
        Ok(principal)
    }

    /// Returns the view as a principal reads it, if that differs: without the history before `past_begins`, and under a
    /// revision that is on disk.
    #[inline]
    fn adjusted(&self, view: &ReadView, past_begins: Revision) -> Option<ReadView> {
        let shortened = (past_begins > view.compact_revision()).then(|| view.since(past_begins));
        match self.stored_revision.get() {
            Some(stored) => Some(shortened.as_ref().unwrap_or(view).numbered(*stored)),
            None => shortened,
        }
    }

    /// Returns the clock of a view, with the time that has passed since the last entry.
    #[inline]
    fn time_of(&self, view: &ReadView) -> Timestamp {
        view.now_after(|| Millis::new(u64::try_from(self.views.clock_age().as_millis()).unwrap_or(u64::MAX)))
    }

    fn seen_by(&self, principal: Identified<'_>, mut snapshot: Snapshot) -> AuthorizedView {
        let now = self.time_of(&snapshot.view);
        let adjusted = self.adjusted(&snapshot.view, principal.past_begins());
        if adjusted.is_some() || now != snapshot.view.now() {
            snapshot = Snapshot::new(Published {
                view: adjusted.unwrap_or_else(|| snapshot.view.clone()).at(now),
                applied: snapshot.applied,
            });
        }
        AuthorizedView {
            sight: KeyVisibility::of(principal.into_shared()),
            snapshot,
        }
    }
}
