//! Admits reads: authorizes a read by the policy of its view, and counts it against the rate of its tenant.
//!
//! A read that needs no wait is also reported here. It reads no clock and allocates nothing, unless the first deadline
//! of the store is distant. Not here: waiting for a view.

use std::time::Duration;

use concord_auth::{Principal, Read, authorize};
use concord_core::ids::Millis;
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
    /// short and read only that key. This changes no reference count that all threads would contend for.
    #[inline]
    pub fn get_if_ready<T>(
        &self,
        caller: &Caller,
        key: &[u8],
        plan: &ReadPlan,
        answer: impl FnOnce(&ReadView) -> Result<T, Error>,
    ) -> Option<Result<T, Error>> {
        self.node.peek_now(plan, |view| {
            let admitted = self.admit_now(caller, &Read::Get(key), plan.consistency, view)?;
            Some(
                admitted
                    .and_then(|principal| answer(self.adjusted(view, &principal).as_ref().unwrap_or(view))),
            )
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

    #[inline]
    fn admit_read(
        &self,
        caller: &Caller,
        request: &Read<'_>,
        view: &ReadView,
    ) -> Result<Identified<'_>, Error> {
        let principal = self.authorizer.identify(caller, view)?;
        authorize(&principal, request)?;
        let admitted = self.rates.admit(&principal, view);
        self.count_tenant(&principal, admitted.as_ref().err());
        admitted.map(|()| principal)
    }

    /// Returns the view as a principal reads it, if that differs: without the history that the principal may not read,
    /// with the time that has passed since the last entry, and under a revision that is on disk.
    #[inline]
    fn adjusted(&self, view: &ReadView, principal: &Principal) -> Option<ReadView> {
        let begins = principal.past_begins();
        let shortened = (begins > view.compact_revision()).then(|| view.since(begins));
        let shortened = match self.stored_revision.get() {
            Some(stored) => Some(shortened.as_ref().unwrap_or(view).numbered(*stored)),
            None => shortened,
        };
        let age = || Millis::new(u64::try_from(self.views.clock_age().as_millis()).unwrap_or(u64::MAX));
        shortened.as_ref().unwrap_or(view).advanced(age).or(shortened)
    }

    fn seen_by(&self, principal: Identified<'_>, mut snapshot: Snapshot) -> AuthorizedView {
        if let Some(view) = self.adjusted(&snapshot.view, &principal) {
            snapshot = Snapshot::new(Published {
                view,
                applied: snapshot.applied,
            });
        }
        AuthorizedView {
            sight: KeyVisibility::of(principal.into_shared()),
            snapshot,
        }
    }
}
