//! The hosted workers of one queue and one caller in this process: their waiting claims, and the timers of their jobs.
//!
//! Callers share no pool, so that its dispatcher needs no rights beyond theirs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use concord_core::WriteId;
use concord_core::ids::{LeaseId, Revision};
use concord_node::rates::uncounted;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::dispatcher::Dispatcher;
use super::memory::Unit;
use super::{ClaimToken, HostedWorker};
use crate::concord::{Concord, spans};
use crate::error::Error;
use crate::jobs::stored::{Entry, Keys};
use crate::jobs::suspects::Group;
use crate::jobs::worker::Options;

/// How many claims of a worker can have ended on other nodes before the pool reads them again.
const UNCHECKED_CLAIMS_MAX: usize = 128;

/// The pools of a handle and its clones, by their queues. Lock this before the state of a pool.
#[derive(Default)]
struct Pools(Mutex<BTreeMap<Arc<str>, Vec<Arc<Pool>>>>);

pub(super) struct Pool {
    pub(super) db: Concord,
    pub(super) keys: Keys,
    pub(super) state: Mutex<State>,
    /// Wakes the dispatcher.
    pub(super) changed: Notify,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) members: BTreeMap<LeaseId, Member>,
    /// In the order of their arrival.
    pub(super) waiters: BTreeMap<u64, Waiter>,
    last_ticket: u64,
    /// The waiters whose time has passed. They get no job unless one is due now.
    pub(super) expired: Vec<u64>,
    /// No time limit ends before this.
    pub(super) next_deadline: Option<Instant>,
    /// Why the dispatcher has ended, if an error was the cause.
    pub(super) failure: Option<Error>,
}

pub(super) struct Member {
    /// Its options, with the TTL of its lease.
    pub(super) options: Options,
    /// The revision of its key, which each claim compares.
    pub(super) written: Revision,
    /// Its claims, as far as this process knows them.
    pub(super) claims: BTreeMap<ClaimToken, Timer>,
    /// The write id and the ticket of its last claim that had such an id.
    last_poll: Option<(WriteId, u64)>,
    /// With this many claims, they are read again.
    check_at: usize,
    /// Whether a suspect waits for the end of one that it runs.
    pub(super) has_refused: bool,
    /// The cancelled claims whose notices its last renewal here has found.
    noticed: BTreeSet<ClaimToken>,
    _memory: Unit,
}

pub(super) struct Timer {
    /// When this process has learned of the claim.
    since: Instant,
    /// Since when no renewal has listed it, from the first one that has not.
    unlisted_since: Option<Instant>,
    pub(super) deadline: Instant,
    /// Present for a suspect.
    group_size: Option<u32>,
    /// The request that has made the claim.
    pub(super) request: Option<WriteId>,
}

pub(super) struct Waiter {
    pub(super) lease: LeaseId,
    pub(super) jobs: usize,
    /// Whether its wait is too short to rely on the watches.
    pub(super) is_brief: bool,
    /// `None`: no job is due.
    pub(super) answer: oneshot::Sender<Result<Option<Offer>, Error>>,
}

/// Due jobs, which the request claims itself.
pub(super) struct Offer {
    pub(super) jobs: Vec<Entry>,
    /// Takes the revision of the claim.
    pub(super) claimed: oneshot::Sender<Revision>,
}

impl Member {
    pub(super) const fn new(options: Options, written: Revision, memory: Unit) -> Self {
        Self {
            options,
            written,
            claims: BTreeMap::new(),
            last_poll: None,
            check_at: 0,
            has_refused: false,
            noticed: BTreeSet::new(),
            _memory: memory,
        }
    }

    fn group_sizes(&self) -> impl Iterator<Item = u32> {
        self.claims.values().filter_map(|timer| timer.group_size)
    }

    pub(super) fn group(&self) -> Group {
        Group::of(self.group_sizes(), self.has_refused)
    }

    /// Returns whether a later attempt of this claim has arrived.
    pub(super) fn has_retried(&self, request: Option<WriteId>, ticket: u64) -> bool {
        self.last_poll
            .is_some_and(|(last, its_ticket)| Some(last) == request && its_ticket > ticket)
    }

    pub(super) fn needs_check(&self) -> bool {
        self.claims.len() >= self.check_at || self.group_sizes().next().is_some()
    }
}

impl State {
    /// Returns the ticket of a new claim. An earlier attempt of the same request waits no longer.
    pub(super) fn next_ticket(&mut self, lease: LeaseId, request: Option<WriteId>) -> u64 {
        self.last_ticket += 1;
        if let (Some(request), Some(member)) = (request, self.members.get_mut(&lease))
            && let Some((earlier, ticket)) = member.last_poll.replace((request, self.last_ticket))
            && earlier == request
            && let Some(waiter) = self.waiters.remove(&ticket)
        {
            drop(waiter.answer.send(Ok(None)));
        }
        self.last_ticket
    }

    pub(super) fn fail_waiters(&mut self, error: &Error) {
        self.expired.clear();
        for waiter in std::mem::take(&mut self.waiters).into_values() {
            drop(waiter.answer.send(Err(error.clone())));
        }
    }
}

impl Pool {
    /// Returns the pool that has this worker for its caller.
    pub(super) fn of(worker: &HostedWorker) -> Option<Arc<Self>> {
        let all = worker.db.job_pools::<Pools>().0.lock();
        let pool = all
            .get(&worker.keys.name)?
            .iter()
            .find(|pool| pool.db.has_caller_of(&worker.db))?;
        let is_member = pool.state.lock().members.contains_key(&worker.lease);
        is_member.then(|| Arc::clone(pool))
    }

    /// Adds a worker to its pool. The first one starts the dispatcher.
    pub(super) fn join(worker: &HostedWorker, member: Member) -> Arc<Self> {
        let mut all = worker.db.job_pools::<Pools>().0.lock();
        let pools = all.entry(Arc::clone(&worker.keys.name)).or_default();
        if let Some(pool) = pools.iter().find(|pool| pool.db.has_caller_of(&worker.db)) {
            pool.state.lock().members.entry(worker.lease).or_insert(member);
            return Arc::clone(pool);
        }
        let pool = Arc::new(Self {
            db: worker.db.clone(),
            keys: worker.keys.clone(),
            state: Mutex::default(),
            changed: Notify::new(),
        });
        pool.state.lock().members.insert(worker.lease, member);
        pools.push(Arc::clone(&pool));
        drop(all);
        // A claim is one request against the rate of its tenant, whatever the dispatcher reads for it.
        tokio::spawn(spans::untraced(uncounted(
            Dispatcher::new(Arc::clone(&pool)).run(),
        )));
        pool
    }

    /// Removes a pool that has no worker, or whose dispatcher has failed. Returns whether it is removed.
    pub(super) fn close(self: &Arc<Self>, failure: Option<Error>) -> bool {
        let mut all = self.db.job_pools::<Pools>().0.lock();
        let mut state = self.state.lock();
        match failure {
            None if !state.members.is_empty() => return false,
            None => {}
            Some(error) => {
                state.fail_waiters(&error);
                if !std::mem::take(&mut state.members).is_empty() {
                    state.failure = Some(error);
                }
            }
        }
        if let Some((name, mut pools)) = all.remove_entry(&self.keys.name) {
            pools.retain(|pool| !Arc::ptr_eq(pool, self));
            if !pools.is_empty() {
                all.insert(name, pools);
            }
        }
        true
    }

    /// Reads the claims of a worker from the store, and keeps a timer for exactly those.
    pub(super) async fn read_claims(&self, worker: &HostedWorker) -> Result<Vec<Entry>, Error> {
        let (entries, revision) = worker.stored_claims().await?;
        let mut stored: Vec<ClaimToken> = entries.iter().map(ClaimToken::of).collect();
        stored.sort();
        if let Some(member) = self.state.lock().members.get_mut(&worker.lease) {
            let suspects = member.group_sizes().count();
            member
                .claims
                .retain(|claim, _| claim.revision > revision || stored.binary_search(claim).is_ok());
            member.check_at = stored.len() + UNCHECKED_CLAIMS_MAX;
            if member.group_sizes().count() < suspects {
                member.has_refused = false;
                self.changed.notify_one();
            }
        }
        entries.iter().for_each(|entry| self.track(entry, None));
        Ok(entries)
    }

    /// Starts the timer of a claim, if its worker is in this pool and it has none.
    pub(super) fn track(&self, entry: &Entry, request: Option<WriteId>) {
        let since = self.db.instant();
        let mut state = self.state.lock();
        let Some(member) = state.members.get_mut(&LeaseId::new(entry.number)) else {
            return;
        };
        let deadline = since + member.options.limit_of(entry);
        let timer = member.claims.entry(ClaimToken::of(entry)).or_insert(Timer {
            since,
            unlisted_since: None,
            deadline,
            group_size: entry.state.group_size(),
            request,
        });
        if request.is_some() {
            // An answer with this claim leaves now.
            timer.request = request;
            timer.since = since;
        }
        if state.next_deadline.is_none_or(|next| deadline < next) {
            state.next_deadline = Some(deadline);
            self.changed.notify_one();
        }
    }

    pub(super) fn forget(&self, lease: LeaseId, claim: &ClaimToken) {
        let mut state = self.state.lock();
        if let Some(member) = state.members.get_mut(&lease)
            && let Some(timer) = member.claims.remove(claim)
            && timer.group_size.is_some()
        {
            member.has_refused = false;
            self.changed.notify_one();
        }
    }

    /// Compares the list of a renewal with the known claims. Returns those that the client has certainly never received
    /// or has dropped, and the revision upto which all claims are older than the TTL.
    ///
    /// The answer with a younger claim may be on its way, and so may a renewal whose list is older than a claim.
    /// `listed_after` is such a revision that the client had received before it made its list. Without it, a claim must
    /// be missing from all lists for half of the TTL.
    pub(super) fn compare_list(
        &self,
        lease: LeaseId,
        held: &BTreeSet<ClaimToken>,
        listed_after: Option<Revision>,
    ) -> (BTreeSet<ClaimToken>, Revision) {
        let (now, mut state) = (self.db.instant(), self.state.lock());
        let Some(member) = state.members.get_mut(&lease) else {
            return (BTreeSet::new(), Revision::EMPTY);
        };
        let (ttl, mut abandoned) = (member.options.ttl, BTreeSet::new());
        let (mut old_upto, mut has_young) = (member.written, false);
        // In the order of their revisions.
        for (claim, timer) in &mut member.claims {
            let is_old = now.saturating_duration_since(timer.since) >= ttl;
            has_young |= !is_old;
            old_upto = match has_young {
                true => old_upto.min(Revision::new(claim.revision.get().saturating_sub(1))),
                false => claim.revision,
            };
            timer.unlisted_since = (!held.contains(claim)).then(|| timer.unlisted_since.unwrap_or(now));
            let is_missing = timer.unlisted_since.is_some_and(|since| match listed_after {
                Some(revision) => claim.revision <= revision,
                None => now.saturating_duration_since(since) >= ttl / 2,
            });
            if is_old && is_missing {
                abandoned.insert(claim.clone());
            }
        }
        (abandoned, old_upto)
    }

    /// Takes the cancelled claims that a renewal has found. Returns those that the last renewal here has found too.
    pub(super) fn note_cancelled(
        &self,
        lease: LeaseId,
        claims: BTreeSet<ClaimToken>,
    ) -> BTreeSet<ClaimToken> {
        let mut state = self.state.lock();
        let Some(member) = state.members.get_mut(&lease) else {
            return BTreeSet::new();
        };
        let known = claims.intersection(&member.noticed).cloned().collect();
        member.noticed = claims;
        known
    }

    /// Reads something of a worker, or fails if it has ended.
    pub(super) fn member<T>(&self, lease: LeaseId, read: impl FnOnce(&Member) -> T) -> Result<T, Error> {
        let state = self.state.lock();
        let found = state.members.get(&lease).map(read);
        found.ok_or_else(|| state.failure.clone().unwrap_or_else(super::worker_ended))
    }
}
