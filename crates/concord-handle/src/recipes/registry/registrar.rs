//! Lists one instance for one process, step by step. The caller decides which failures it outlasts.
//!
//! A process never takes itself for its replacement:
//!
//! - All attempts of a listing use one lease, so an attempt that arrives late changes nothing.
//! - The first listing replaces any instance. A later one writes only if the key is absent, or has a lease of this process.
//!
//! A process with the rights for it keeps a state key, and takes the steps of `state`. Any other one has only its key in the
//! list: it ignores marks, and revokes its lease while it fails.
//!
//! Every step can be cancelled, and can be repeated after an error. Each request for a state key waits for the rate of a tenant.
//! If a refusal began the step again, a fleet would spend the whole rate on first requests.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::{LeaseId, Revision};
use concord_core::value::Value;
use concord_query::service::{InstanceState, Phase};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::end::{Change, End, until_lease_ends};
use super::state::{ATTEMPTS_MAX, DrainMark, Intent, Plan, ProcessKeys, Snapshot, keeps_changing, shortened};
use super::{Entry, REGISTER, Registry};
use crate::concord::{Concord, IntoValue, Leased, carried, spans, ttl_millis};
use crate::error::{Error, ErrorKind};
use crate::limits::RECIPE_LOOK_PAUSE;
use crate::recipes::waiter::OwnLease;
use crate::txn::key;

/// How many of its former leases a process remembers. None of them is renewed, so the older ones have expired.
const FORMER_LEASES_MAX: usize = 64;
/// Without history, the key of another process counts as a replacement once it has lasted for this many TTLs.
const PREDECESSOR_TTLS: u32 = 2;
/// The state key of an unlisted process shows operators a value up to this size. The process itself keeps any value.
const SHOWN_VALUE_BYTES_MAX: usize = 4 << 10;

/// The instance of one process. If it is dropped, its lease is revoked in the background.
#[doc(hidden)]
#[derive(Debug)]
pub struct Registrar {
    pub(super) entry: Entry,
    pub(super) value: Arc<Mutex<Value>>,
    /// The lease of the listing, or of the attempts to write it, with the answer to its grant.
    lease: Option<(Arc<OwnLease>, Leased)>,
    pub(super) listing: Option<Listing>,
    /// The oldest comes first.
    former_leases: VecDeque<FormerLease>,
    has_listed: bool,
    /// How much longer the next listing waits for the key of another process to expire.
    predecessor_wait: Duration,
    /// Why the instance cannot serve.
    pub(super) failure: Option<String>,
    /// What the last step has reached. `None` while the process is not registered.
    phase: Option<Phase>,
    /// What the last step has seen of the mark. `None` without a state key.
    seen: Option<SeenMark>,
    /// Whether the store has what this process wants, as far as it knows.
    is_settled: bool,
    /// Whether a write with the state key has had no answer, and so may still arrive.
    has_open_write: bool,
    /// Whether the key in the list may have the present lease.
    may_be_listed: bool,
    /// Whether the present step may wait for the rate of a tenant.
    may_wait: bool,
}

/// The mark of an instance at a revision.
#[derive(Clone, Debug)]
pub(super) struct SeenMark {
    pub(super) keys: ProcessKeys,
    pub(super) mark: Option<DrainMark>,
    pub(super) revision: Revision,
    pub(super) cluster_changes: u64,
    /// Whether the keys of a listed process were gone at that revision. The mark then no longer matters.
    has_ended: bool,
}

/// The key of an instance under one lease.
#[derive(Clone, Debug)]
pub(super) struct Listing {
    pub(super) lease: Arc<OwnLease>,
    pub(super) token: Revision,
    /// A revision at which the key had this lease.
    pub(super) since: Revision,
}

#[derive(Debug)]
struct FormerLease {
    id: LeaseId,
    needs_revocation: bool,
}

impl Registry {
    /// Returns an instance that is not listed yet: for the command line.
    ///
    /// # Errors
    ///
    /// `invalid_request` for an invalid name, `invalid_value`.
    #[doc(hidden)]
    pub fn registrar(
        &self,
        service: String,
        instance: String,
        value: impl IntoValue,
    ) -> Result<Registrar, Error> {
        Ok(Registrar {
            entry: Entry::new(&self.concord, service, instance, self.ttl)?,
            value: Arc::new(Mutex::new(value.into_value()?)),
            lease: None,
            listing: None,
            former_leases: VecDeque::new(),
            has_listed: false,
            predecessor_wait: Duration::ZERO,
            failure: None,
            phase: None,
            seen: None,
            is_settled: false,
            has_open_write: false,
            may_be_listed: false,
            may_wait: true,
        })
    }
}

impl Registrar {
    /// Checks the TTL, and that the caller may register the instance. It needs no quorum, and writes nothing.
    pub async fn check(&self) -> Result<(), Error> {
        ttl_millis(self.entry.ttl)?;
        self.entry.concord.check_hold(&self.entry.key, REGISTER).await
    }

    /// Returns the fencing token and the lease, while the instance is listed as far as this process knows.
    pub fn listed(&self) -> Option<(Revision, Leased)> {
        let listing = self.listing.as_ref()?;
        let (lease, granted) = self.lease.as_ref()?;
        Some((listing.token, lease.held().last_renewal().unwrap_or(*granted)))
    }

    /// Returns whether an error says only that the cluster cannot serve a request now.
    pub fn is_transient(&self, error: &Error) -> bool {
        self.entry.concord.is_passing(error)
    }

    /// Returns whether the instance is serving, failing or drained. `None`: it is not registered.
    pub fn state(&self) -> Option<InstanceState> {
        self.phase.map(Phase::state)
    }

    /// Returns the reason of the mark, while the instance is drained.
    pub fn drain_reason(&self) -> Option<&str> {
        Some(&self.seen.as_ref()?.mark.as_ref()?.reason)
    }

    /// Says why the instance cannot serve, or that it can. The next [`Registrar::advance`] writes that. Each other cause
    /// is a write, so the caller must not pass on the cause of every check.
    pub fn set_failure(&mut self, cause: Option<&str>) {
        let failure = cause.map(shortened);
        if self.failure != failure {
            self.failure = failure;
            self.unsettle();
        }
    }

    pub(super) const fn unsettle(&mut self) {
        self.is_settled = false;
    }

    pub(super) const fn is_settled(&self) -> bool {
        self.is_settled
    }

    pub(super) fn lease(&self) -> Option<Arc<OwnLease>> {
        self.lease.as_ref().map(|(lease, _)| Arc::clone(lease))
    }

    /// Lists or unlists the instance, as its failure and its mark demand. If that is done already, waits until its mark has
    /// changed and applies that, or until it has expired.
    ///
    /// # Errors
    ///
    /// `condition_failed` if another client has removed or replaced the instance; otherwise those of a request.
    pub async fn advance(&mut self) -> Result<(), Error> {
        if self.is_settled
            && let Change::End(end) = self.next_change().await?
            && !self.has_unlisted_itself(end).await?
        {
            return self.handle_end(end);
        }
        self.unsettle();
        self.may_wait = true;
        self.settle().await
    }

    /// Makes the first step like [`Registrar::advance`], but fails with `rate_limited` instead of waiting for the rate.
    pub async fn begin_at_once(&mut self) -> Result<(), Error> {
        self.may_wait = false;
        self.settle().await
    }

    async fn next_change(&self) -> Result<Change, Error> {
        tokio::select! {
            biased;
            // The shutdown itself removes the key, so it is checked first.
            error = self.entry.concord.shutdown_begun() => Err(error),
            change = self.watch_keys() => change,
        }
    }

    /// Waits for the end of the registration, or for a change of its mark.
    async fn watch_keys(&self) -> Result<Change, Error> {
        let entry = &self.entry;
        let seen = self.seen.as_ref().filter(|seen| !seen.has_ended);
        if let Some(listing) = &self.listing
            && let Some(seen) = seen
            && let Some(change) = entry.change_of_either(listing, seen).await?
        {
            return Ok(change);
        }
        let end = async {
            if let Some(listing) = &self.listing {
                return entry.end_of(listing).await;
            }
            match &self.lease {
                Some((lease, _)) => until_lease_ends(lease).await,
                None => std::future::pending().await,
            }
            Ok(End::Forgotten)
        };
        let mark = async {
            match seen {
                Some(seen) => entry.change_of_mark(seen).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            // After an end, the mark no longer matters.
            end = end => end.map(Change::End),
            changed = mark => changed.map(|()| Change::Mark),
        }
    }

    /// A store from a backup can have an earlier state of this process, in which it was not listed. That is no removal.
    async fn has_unlisted_itself(&mut self, end: End) -> Result<bool, Error> {
        let (End::Removed, Some(seen)) = (end, &self.seen) else {
            return Ok(false);
        };
        let phase = match seen.keys.read(&self.entry.concord).await {
            Err(error) if error.kind() == ErrorKind::Forbidden => None,
            snapshot => snapshot?.phase(),
        };
        Ok(matches!(phase, Some(Phase::Failing | Phase::Drained)))
    }

    fn handle_end(&mut self, end: End) -> Result<(), Error> {
        let cluster_changes = self.lease.as_ref().map(|(lease, _)| lease.cluster_changes);
        let is_same_cluster = cluster_changes == Some(self.entry.concord.cluster_changes());
        match end {
            End::Removed if is_same_cluster => return Err(self.entry.removed()),
            // Another cluster has never had this listing, so no client has removed it there.
            End::Removed | End::Forgotten if self.has_listed => {
                self.predecessor_wait = self.entry.ttl.saturating_mul(PREDECESSOR_TTLS);
            }
            End::Expired | End::Removed | End::Forgotten => {}
        }
        if let Some(lease) = self.take_lease() {
            self.remember(lease.id(), false);
        }
        Ok(())
    }

    /// Forgets the lease, and all that was written with it.
    fn take_lease(&mut self) -> Option<Arc<OwnLease>> {
        self.listing = None;
        self.phase = None;
        self.seen = None;
        self.is_settled = false;
        self.has_open_write = false;
        self.may_be_listed = false;
        self.lease.take().map(|(lease, _)| lease)
    }

    /// Deregisters the instance. The renewals stop at once, so after an error it disappears with its TTL at the latest.
    pub async fn unlist(&mut self) -> Result<(), Error> {
        if let Some(lease) = self.take_lease() {
            self.remember(lease.id(), true);
            lease.held().stop_renewals();
            // A dropped lease would be revoked a second time.
            if let Some(lease) = Arc::into_inner(lease) {
                lease.hand_over();
            }
        }
        let former_leases = self.former_leases.iter_mut().rev();
        for former in former_leases.filter(|former| former.needs_revocation) {
            match self.entry.concord.lease_revoke(former.id).await {
                Err(error) if error.kind() != ErrorKind::LeaseNotFound => return Err(error),
                Ok(_) | Err(_) => former.needs_revocation = false,
            }
        }
        Ok(())
    }

    async fn settle(&mut self) -> Result<(), Error> {
        self.entry.concord.check_running()?;
        // An earlier attempt to replace must not arrive after this one. It fails once its lease is gone.
        // And a failing instance repeats a revocation that has failed.
        if self.lease.is_none() && (!self.has_listed || self.failure.is_some()) {
            self.unlist().await?;
        }
        self.wait_for_predecessor().await?;
        let lease = self.lease_for_listing().await?;
        if let Err(error) = self.write_with(lease).await {
            return Err(self.after_failed_step(error).await);
        }
        self.is_settled = true;
        // The key has left these leases, so their revocation is no longer urgent.
        for former in &mut self.former_leases {
            if std::mem::take(&mut former.needs_revocation) {
                abandon(&self.entry.concord, former.id);
            }
        }
        Ok(())
    }

    async fn write_with(&mut self, lease: Arc<OwnLease>) -> Result<(), Error> {
        // A process that was listed without a state key stays without one, and is not refused again.
        let is_without_state = self.listing.is_some() && self.seen.is_none();
        if !is_without_state && let Ok(keys) = self.entry.process_keys(lease.id()) {
            match self.write_with_state(&lease, keys).await {
                Err(error) if error.kind() == ErrorKind::Forbidden => self.seen = None,
                written => return written,
            }
        }
        if self.failure.is_some() {
            drop(lease);
            self.unlist().await?;
            self.phase = Some(Phase::Failing);
            return Ok(());
        }
        if self.listing.is_none() {
            self.may_be_listed = true;
            self.listing = Some(self.write(&lease).await?);
            self.has_listed = true;
            self.phase = Some(Phase::Serving);
        }
        Ok(())
    }

    async fn after_failed_step(&mut self, error: Error) -> Error {
        // The watch of a listed instance tells why its lease has ended.
        if error.kind() == ErrorKind::LeaseNotFound && self.listing.is_none() {
            if let Some(lease) = self.take_lease() {
                self.remember(lease.id(), false);
            }
            return error;
        }
        // The instance must leave the list, even if its state cannot be written. Without renewals, it does so in any case.
        if self.must_leave() {
            // The next step repeats a revocation that fails, or deletes the key.
            drop(self.unlist().await);
        }
        error
    }

    fn must_leave(&self) -> bool {
        let is_marked = self.seen.as_ref().is_some_and(|seen| seen.mark.is_some());
        self.may_be_listed && (self.failure.is_some() || is_marked)
    }

    /// Returns until when the next request may wait for the rate. An instance that must leave revokes its lease instead.
    fn rate_deadline(&self) -> Instant {
        match self.may_wait && !self.must_leave() {
            true => Instant::now() + self.entry.concord.request_timeout(),
            false => Instant::now(),
        }
    }

    async fn write_with_state(&mut self, lease: &Arc<OwnLease>, keys: ProcessKeys) -> Result<(), Error> {
        if self.seen.is_none() {
            self.entry.check_state_rights(&keys, self.rate_deadline()).await?;
        }
        for _ in 0..ATTEMPTS_MAX {
            let concord = &self.entry.concord;
            let cluster_changes = concord.cluster_changes();
            let read = concord.read_within_rate_until(self.rate_deadline(), || keys.read(concord));
            let snapshot = read.await?;
            let has_ended =
                self.listing.is_some() && snapshot.state.is_none() && keys.own(&snapshot).is_none();
            self.seen = Some(SeenMark {
                keys: keys.clone(),
                mark: snapshot.mark.as_ref().map(DrainMark::of),
                revision: snapshot.revision,
                cluster_changes,
                has_ended,
            });
            // The lease has ended. The watch of the key tells whether it has expired, or a client has revoked it.
            if has_ended {
                return Ok(());
            }
            if self.step(lease, &keys, &snapshot).await? {
                return Ok(());
            }
        }
        Err(keeps_changing(&self.entry.instance))
    }

    /// Returns `false` if a key has changed since the snapshot.
    async fn step(
        &mut self,
        lease: &Arc<OwnLease>,
        keys: &ProcessKeys,
        snapshot: &Snapshot,
    ) -> Result<bool, Error> {
        if keys.is_removed(snapshot) {
            return Err(self.entry.removed());
        }
        // `Registration::update` changes the value of a listed instance in the store first.
        let own = keys.own(snapshot);
        let value = own.map_or_else(|| self.value.lock().clone(), |own| own.value.clone());
        self.has_listed |= own.is_some();
        let former_leases: Vec<LeaseId> = self.former_leases.iter().map(|former| former.id).collect();
        let failure = self.failure.clone();
        let mut intent = Intent {
            value: &value,
            kept_bytes_max: SHOWN_VALUE_BYTES_MAX,
            failure: failure.as_deref(),
            keeps_cause: false,
            may_replace: !self.has_listed,
            former_leases: &former_leases,
        };
        let plan = keys.plan(snapshot, &intent).ok_or_else(|| self.entry.removed())?;
        let had_open_write = self.has_open_write;
        let refusal = match self.perform(lease, keys, snapshot, plan, &value).await {
            Err(error) if !error.may_have_written() => error,
            done => return done,
        };
        intent.kept_bytes_max = 0;
        if let Some(plan) = keys.plan_after(&refusal, snapshot, &intent) {
            self.has_open_write = had_open_write;
            if !self.perform(lease, keys, snapshot, plan, &value).await? {
                return Ok(false);
            }
        }
        Err(refusal)
    }

    /// Returns `false` if a key has changed since the snapshot.
    async fn perform(
        &mut self,
        lease: &Arc<OwnLease>,
        keys: &ProcessKeys,
        snapshot: &Snapshot,
        mut plan: Plan,
        value: &Value,
    ) -> Result<bool, Error> {
        // An earlier write may still arrive. It fails once the state key has another revision.
        plan.writes_state |= self.has_open_write;
        let is_listed = plan.phase == Phase::Serving;
        let mut revision = snapshot.revision;
        if plan.writes() {
            let concord = &self.entry.concord;
            let prepare = || keys.transaction(concord, snapshot, &plan, value);
            let txn = concord
                .read_within_rate_until(self.rate_deadline(), prepare)
                .await?;
            // From here on, a deletion of the key can be this write.
            self.listing = None;
            self.may_be_listed |= is_listed;
            self.has_open_write = true;
            // It compares all its keys, so it is as safe after a wait as before.
            let write = || concord.draft(txn.clone()).into_future();
            let done = concord
                .read_within_rate_until(self.rate_deadline(), write)
                .await?;
            if !done.succeeded {
                return Ok(false);
            }
            self.has_open_write = false;
            revision = done.revision;
        }
        self.listing = is_listed.then(|| Listing {
            lease: Arc::clone(lease),
            token: plan.token(snapshot, revision),
            since: revision,
        });
        self.has_listed |= is_listed;
        self.may_be_listed = is_listed;
        self.phase = Some(plan.phase);
        Ok(true)
    }

    /// A backup can have the key of an earlier process with this name. Unlike that of a successor, it is not renewed.
    ///
    /// Only the time between answers counts, because no lease expires in an outage.
    async fn wait_for_predecessor(&mut self) -> Result<(), Error> {
        while !self.predecessor_wait.is_zero() {
            let found = self.entry.concord.get(&self.entry.key).await?;
            let lease = found.as_ref().and_then(|entry| entry.lease());
            if lease.is_none_or(|lease| self.is_former(lease)) {
                break;
            }
            tokio::time::sleep(RECIPE_LOOK_PAUSE).await;
            self.predecessor_wait = self.predecessor_wait.saturating_sub(RECIPE_LOOK_PAUSE);
        }
        self.predecessor_wait = Duration::ZERO;
        Ok(())
    }

    async fn lease_for_listing(&mut self) -> Result<Arc<OwnLease>, Error> {
        if let Some((lease, _)) = &self.lease {
            return Ok(Arc::clone(lease));
        }
        self.check().await?;
        let lease = Arc::new(OwnLease::take_tracked(&self.entry.concord, self.entry.ttl).await?);
        self.lease = Some((Arc::clone(&lease), lease.held().last_renewal()?));
        Ok(lease)
    }

    /// Attaches the key to a lease. Each write checks its own condition, and the loop repeats only if the key has changed.
    async fn write(&self, lease: &Arc<OwnLease>) -> Result<Listing, Error> {
        let entry = &self.entry;
        let value = self.value.lock().clone();
        let listing = |token, since| Listing {
            lease: Arc::clone(lease),
            token,
            since,
        };
        loop {
            let done = entry.put(lease.id(), &value).await?;
            if done.succeeded {
                return Ok(listing(done.revision, done.revision));
            }
            let found = done.records(0).first().ok_or_else(|| entry.removed())?;
            if found.lease == Some(lease.id()) {
                return Ok(listing(found.create_revision, found.mod_revision));
            }
            // A deregistration has failed, or the store is from a backup. The key only moves, so no list lacks it.
            if let Some(former) = found.lease
                && self.is_former(former)
            {
                let put = key(&entry.key).put(value.clone()).lease(lease.id());
                let is_own = key(&entry.key).lease().is(former);
                let moved = entry.concord.txn().when(is_own).then(put).await?;
                if moved.succeeded {
                    return Ok(listing(found.create_revision, moved.revision));
                }
                continue;
            }
            if self.has_listed {
                return Err(entry.removed());
            }
            let replaced = entry.concord.draft(entry.replacement(lease.id(), &value)).await?;
            if replaced.succeeded {
                return Ok(listing(replaced.revision, replaced.revision));
            }
        }
    }

    fn is_former(&self, lease: LeaseId) -> bool {
        self.former_leases.iter().any(|former| former.id == lease)
    }

    fn remember(&mut self, id: LeaseId, needs_revocation: bool) {
        if self.former_leases.len() == FORMER_LEASES_MAX {
            self.former_leases.pop_front();
        }
        self.former_leases.push_back(FormerLease { id, needs_revocation });
    }
}

/// Revokes a lease in the background.
pub(super) fn abandon(concord: &Concord, lease: LeaseId) {
    let concord = concord.clone();
    tokio::spawn(spans::untraced(carried(async move {
        concord.abandon_lease(lease).await
    })));
}
