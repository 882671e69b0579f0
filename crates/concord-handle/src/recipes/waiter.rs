//! A request for a lock, and its entry in the wait queue: a key on a lease that this process renews while it needs the key.
//!
//! The key never outlives the waiter for long. When a waiter is dropped, its lease is revoked in the background, also
//! after an outage. If the client's token was revoked in the meantime, the client may no longer revoke
//! the lease, so the node does it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use concord_auth::{Permission, Permissions};
use concord_core::ids::{LeaseId, Revision};
use concord_core::key::Key;
use concord_core::value::Value;
use tokio::runtime::Handle;

use super::entrance::{self, Entered};
use super::guard::within;
use super::name::Place;
use super::own_key::OwnKey;
use super::queue::{Standing, wait_for_turn};
use super::wait_queue::{Freshness, Holder, WaitQueue, check_rights, check_sight};
use crate::concord::background::{TrackedLease, detached};
use crate::concord::retried::has_write_id;
use crate::concord::{Concord, HeldLease, carried, spans};
use crate::error::{Error, ErrorKind};
use crate::limits::{RECIPE_RETRY_PAUSE, RECIPE_TTL_DEFAULT};
use crate::txn::{Transaction, When};

/// A request for a lock or a similar recipe, before it is sent.
#[derive(Clone, Debug)]
pub struct LockRequest {
    pub(crate) concord: Concord,
    /// The name that the client requests.
    pub place: Result<Place, Error>,
    /// The kind of holder, which is a part of the key.
    pub(crate) role: String,
    /// The value that other clients see.
    pub value: Result<Value, Error>,
    /// The time to live of the lease: how long others wait for a holder that has stopped.
    pub ttl: Duration,
    /// A lease that the caller renews, or `None` to use a new one.
    pub lease: Option<LeaseId>,
    /// Whether a client with such a lease stays in the queue when its time to wait is over.
    pub stays_queued: bool,
    /// Whether a shutdown ends the waiter. An interface waits for its clients, whose locks outlast the node.
    pub(crate) ends_at_shutdown: bool,
}

/// The permissions that a holder needs for its key: to take its place, to check that it still has it, and to leave.
const HOLD: Permissions = Permissions::of(&[Permission::Read, Permission::Write, Permission::Delete]);

/// An entry in a wait queue. It stays there while it holds the lock.
#[derive(Debug)]
pub struct Waiter {
    pub(super) own: OwnKey,
    place: Place,
    lease: Lease,
    /// Whether the queue was empty when the key was written.
    is_first: bool,
}

/// How the lease of a waiter is renewed.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most waiters have a lease of their own")]
enum Lease {
    /// A task of this process renews it.
    Ours(OwnLease),
    /// The caller renews and revokes it.
    Theirs(LeaseId),
}

/// A lease that is revoked in the background when it is dropped.
#[derive(Debug)]
pub(super) struct OwnLease {
    concord: Concord,
    id: LeaseId,
    held: HeldLease,
    /// Whether the lease was handed over, or a revocation has had its answer.
    is_done: AtomicBool,
    /// The prefix of the queue for which the lease was granted.
    queue: Option<String>,
    tracked: Option<TrackedLease>,
    /// Tells the cluster that has granted the lease.
    pub(super) cluster_changes: u64,
    runtime: Handle,
}

impl OwnLease {
    /// Grants a lease in a task of its own, so that the lease is revoked even if the caller no longer waits for the
    /// answer.
    pub(super) async fn take(concord: &Concord, ttl: Duration) -> Result<Self, Error> {
        let concord = concord.clone();
        let granted = detached(async move {
            let held = concord.lease(ttl).await?;
            Ok(Self {
                cluster_changes: concord.cluster_changes(),
                concord,
                id: held.id(),
                held,
                is_done: AtomicBool::new(false),
                queue: None,
                tracked: None,
                runtime: Handle::current(),
            })
        });
        granted.await?
    }

    /// Grants a lease that ends when the handle shuts down.
    pub(super) async fn take_tracked(concord: &Concord, ttl: Duration) -> Result<Self, Error> {
        concord.check_running()?;
        let mut lease = Self::take(concord, ttl).await?;
        lease.tracked = Some(concord.track_lease(lease.id)?);
        Ok(lease)
    }

    pub(super) fn is_alive(&self) -> bool {
        let has_ended = self.tracked.is_some() && self.concord.is_shutting_down();
        !has_ended && self.held.is_alive()
    }

    async fn lost(&self) {
        tokio::select! {
            biased;
            // Both have the same result.
            _ = self.concord.shutdown_begun(), if self.tracked.is_some() => {}
            () = self.held.lost() => {}
        }
    }

    pub(super) const fn id(&self) -> LeaseId {
        self.id
    }

    pub(super) const fn held(&self) -> &HeldLease {
        &self.held
    }

    /// Transfers the lease to the caller, who has to renew it from then on.
    pub(super) fn hand_over(self) -> LeaseId {
        // Dropping a held lease stops its renewal but does not revoke it.
        self.is_done.store(true, Ordering::Relaxed);
        self.id
    }

    pub(super) async fn revoke(&self) -> Result<(), Error> {
        // A renewal behind the revocation would report a lost lease.
        self.held.stop_renewals();
        let revoke = || self.concord.lease_revoke(self.id);
        let revoked = Concord::within_rate(self.concord.request_timeout(), revoke).await;
        if revoked
            .as_ref()
            .is_err_and(|error| self.concord.is_passing(error))
        {
            // This was the first attempt, so only the retries remain.
            drop(self.concord.abandon_lease_in(self.id, self.queue.clone()));
        }
        // Not before: if this future is dropped early, the lease is revoked in the background.
        self.is_done.store(true, Ordering::Relaxed);
        revoked.map(|_| ())
    }
}

impl Drop for OwnLease {
    fn drop(&mut self) {
        if *self.is_done.get_mut() {
            return;
        }
        self.held.stop_renewals();
        let revocation = self.concord.abandon_lease_in(self.id, self.queue.take());
        let tracked = self.tracked.take();
        self.runtime.spawn(spans::untraced(carried(async move {
            revocation.await;
            // A shutdown directly after the drop still revokes the lease.
            drop(tracked);
        })));
    }
}

impl LockRequest {
    /// Creates a request with the default options.
    pub fn new(concord: &Concord, place: Result<Place, Error>) -> Self {
        Self {
            concord: concord.clone(),
            place,
            role: String::new(),
            value: Ok(Value::text("")),
            ttl: RECIPE_TTL_DEFAULT,
            lease: None,
            stays_queued: false,
            ends_at_shutdown: false,
        }
    }

    /// Creates a request for a guard of this process.
    #[doc(hidden)]
    pub fn for_guard(concord: &Concord, place: Result<Place, Error>) -> Self {
        Self {
            ends_at_shutdown: true,
            ..Self::new(concord, place)
        }
    }

    /// Returns the holders and waiting clients.
    ///
    /// # Errors
    ///
    /// Those of a read; `forbidden` if the caller may not read the keys of the name, and `invalid_request` for an
    /// invalid name.
    pub async fn line(&self) -> Result<WaitQueue, Error> {
        WaitQueue::seen(&self.concord, &self.place.clone()?, self.concord.read_plan()).await
    }

    /// Rejects a caller that may not read who holds the name.
    ///
    /// # Errors
    ///
    /// `forbidden`, and `invalid_request` for an invalid name.
    pub async fn check_sight(&self) -> Result<(), Error> {
        check_sight(&self.concord, &self.place.clone()?).await
    }

    /// Rejects a caller that may not take a place in the queue, or give it up again.
    ///
    /// # Errors
    ///
    /// `forbidden`, and `invalid_request` for an invalid name.
    pub(crate) async fn check_hold(&self) -> Result<(), Error> {
        self.check_rights(&self.place.clone()?).await
    }

    /// Rejects a client that lacks permission to take the place or to give it up again.
    async fn check_rights(&self, place: &Place) -> Result<(), Error> {
        let lease = self.lease.unwrap_or(LeaseId::new(0));
        check_rights(&self.concord, place, &place.key(&self.role, lease), HOLD).await
    }

    /// Takes a place at the end of the queue.
    pub(crate) async fn enter(&self) -> Result<Waiter, Error> {
        self.enter_if(Vec::new()).await?.ok_or_else(|| {
            let message = "the place in the queue is taken: its key is attached to another lease";
            Error::new(ErrorKind::AlreadyExists, message)
        })
    }

    /// Takes a place if all of these conditions are true.
    pub(crate) async fn enter_if(&self, conditions: Vec<When>) -> Result<Option<Waiter>, Error> {
        let (place, value) = (self.place.clone()?, self.value.clone()?);
        self.check_rights(&place).await?;
        let mut lease = match self.lease {
            Some(lease) => Lease::Theirs(lease),
            None if self.ends_at_shutdown => {
                Lease::Ours(OwnLease::take_tracked(&self.concord, self.ttl).await?)
            }
            None => Lease::Ours(OwnLease::take(&self.concord, self.ttl).await?),
        };
        if let Lease::Ours(own) = &mut lease {
            own.queue = Some(place.prefix());
        }
        let txn = entrance::transaction(&place, &self.role, lease.id(), &value, &conditions);
        let mut waiter = self.waiter(lease)?;
        Ok(waiter.put(txn).await?.then_some(waiter))
    }

    /// Returns the waiter of a key that a client has written with its lease.
    #[cfg(feature = "embedded")]
    pub(super) fn waiter_of_client(&self, lease: LeaseId, token: Revision) -> Result<Waiter, Error> {
        let mut waiter = self.waiter(Lease::Theirs(lease))?;
        waiter.own.token = token;
        waiter.own.seen = token;
        Ok(waiter)
    }

    fn waiter(&self, lease: Lease) -> Result<Waiter, Error> {
        let place = self.place.clone()?;
        let own = OwnKey {
            concord: self.concord.clone(),
            key: Key::copy_of(place.key(&self.role, lease.id()).as_bytes())?,
            token: Revision::EMPTY,
            seen: Revision::EMPTY,
            cluster_changes: self.concord.cluster_changes(),
            ttl: self.ttl,
        };
        Ok(Waiter {
            own,
            place,
            lease,
            is_first: false,
        })
    }
}

/// For recipes with a single holder.
impl LockRequest {
    /// Waits until this client is the first in the queue.
    pub async fn wait_alone(&self) -> Result<Waiter, Error> {
        wait_in_line(|| self.enter(), |earlier| behind(earlier.last())).await
    }

    /// Takes the place if the queue is empty, however long the requests for that take. Otherwise waits up to this time.
    ///
    /// # Errors
    ///
    /// `condition_failed` with the holder, and those of [`Lock::acquire`](super::Lock::acquire).
    pub async fn take_alone(&self, patience: Duration) -> Result<Waiter, Error> {
        let mut waiter = self.try_alone().await?;
        if waiter.is_none() && !patience.is_zero() {
            waiter = within(patience, self.wait_alone()).await?;
        }
        match waiter {
            Some(waiter) => Ok(waiter),
            None => Err(self.held_by_another().await),
        }
    }

    /// Returns the error for a client that has not got the name: `condition_failed` with the holder, or the error of
    /// reading the queue.
    pub(crate) async fn held_by_another(&self) -> Error {
        match self.line().await {
            Ok(line) => self.held_by(line.holders.first()),
            Err(error) => error,
        }
    }

    /// Returns the error for a client that has not got the name from this holder.
    pub(super) fn held_by(&self, holder: Option<&Holder>) -> Error {
        let name = self.place.as_ref().map_or("", Place::name);
        let error = Error::new(
            ErrorKind::ConditionFailed,
            format!("`{name}` is held by another client"),
        );
        match holder {
            Some(holder) => error
                .with("holder", holder.lease.get())
                .with("token", holder.token.get()),
            None => error,
        }
    }

    /// Enters the queue with one write, and reads nothing before it: for a request with a write id and a lease. Unless the
    /// client `waits`, the queue must be empty.
    pub(crate) async fn enter_once(&self, waits: bool) -> Result<Option<Waiter>, Error> {
        let is_empty = entrance::is_empty(&self.place.clone()?);
        self.enter_if(Vec::from_iter((!waits).then_some(is_empty))).await
    }

    /// Takes the place if the queue is empty.
    pub(crate) async fn try_alone(&self) -> Result<Option<Waiter>, Error> {
        self.check_hold().await?;
        // Reading the queue costs less than a lease that is not needed.
        let first = self.line().await?.into_first();
        if first.is_some_and(|first| Some(first.lease) != self.lease) {
            return Ok(None);
        }
        let Some(waiter) = self.enter_once(false).await? else {
            return Ok(None);
        };
        // Another request with the same lease may have written the key, anywhere in the queue.
        let is_first = waiter.is_first || waiter.earlier().await.map_err(Error::after_write)?.is_empty();
        Ok(is_first.then_some(waiter))
    }
}

impl Lease {
    fn id(&self) -> LeaseId {
        match self {
            Self::Ours(own) => own.id,
            Self::Theirs(id) => *id,
        }
    }
}

impl Waiter {
    /// Puts the key once, with as many attempts as necessary to know the outcome.
    async fn put(&mut self, txn: Transaction) -> Result<bool, Error> {
        let mut may_have_written = false;
        loop {
            let mut outcome = self.own.concord.draft(txn.clone()).await;
            // I38: a refusal is not definite if an earlier attempt may have written the key.
            if may_have_written {
                outcome = outcome.map_err(Error::after_write);
            }
            may_have_written = outcome.as_ref().is_err_and(Error::may_have_written);
            match outcome {
                Ok(done) => {
                    let Some(entered) = Entered::of(&done, self.lease()) else {
                        return Ok(false);
                    };
                    self.own.token = entered.token;
                    self.own.seen = done.revision;
                    self.is_first = entered.is_first;
                    return Ok(true);
                }
                // A further attempt would get another write id. The client repeats the request instead.
                Err(error) if self.is_alive() && !has_write_id() => {
                    self.concord()
                        .retry_after("a recipe", error, RECIPE_RETRY_PAUSE)
                        .await?
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until `standing` finds no reason to wait among the earlier clients, which it receives in order.
    async fn wait(&self, standing: &(impl Fn(&[Holder]) -> Standing + Sync)) -> Result<Revision, Error> {
        if self.is_first && self.is_alive() {
            return Ok(self.own.seen);
        }
        let concord = self.concord();
        let look = |since| async move {
            let line = WaitQueue::read(concord, &self.place, Freshness::Since(since)).await?;
            Ok((self.before(&line).map_or(Standing::Lost, standing), line.revision))
        };
        let turn = tokio::select! {
            biased;
            // The loss of the place has priority over progress in the queue.
            () = self.lease_lost() => None,
            turn = concord.through_outages(|| wait_for_turn(concord, self.key(), self.token(), look)) => turn?,
        };
        turn.ok_or_else(|| self.lost_error())
    }

    /// Waits until this client is the first in the queue. It does not enter again after the loss of its key.
    #[cfg(feature = "embedded")]
    pub(crate) async fn wait_until_first(&self) -> Result<(), Error> {
        self.wait(&|earlier| behind(earlier.last())).await.map(drop)
    }

    /// Returns the clients that came earlier and are still in the queue.
    ///
    /// # Errors
    ///
    /// `lease_not_found` if this client is no longer in the queue.
    pub(crate) async fn earlier(&self) -> Result<Vec<Holder>, Error> {
        let fresh = Freshness::Since(self.own.token);
        let line = WaitQueue::read(&self.own.concord, &self.place, fresh).await?;
        self.before(&line).map(<[Holder]>::to_vec)
    }

    /// Returns the clients of a queue that came before this one, if this one is still in it.
    fn before<'a>(&self, line: &'a WaitQueue) -> Result<&'a [Holder], Error> {
        let mine = |holder: &Holder| holder.key == self.own.key && holder.token == self.own.token;
        // The lease is checked after the view was read: a place in the queue is worth nothing without it.
        let place = line.holders.iter().position(mine).filter(|_| self.is_alive());
        let before = place.and_then(|place| line.holders.get(..place));
        before.ok_or_else(|| self.lost_error())
    }

    pub(crate) fn key(&self) -> &Key {
        &self.own.key
    }

    pub(crate) fn token(&self) -> Revision {
        self.own.token
    }

    pub(crate) fn concord(&self) -> &Concord {
        &self.own.concord
    }

    pub(crate) fn place(&self) -> &Place {
        &self.place
    }

    pub(crate) fn lease(&self) -> LeaseId {
        self.lease.id()
    }

    /// Returns whether the lease is alive, as far as this process knows.
    pub(super) fn is_alive(&self) -> bool {
        match &self.lease {
            Lease::Ours(own) => own.is_alive(),
            Lease::Theirs(_) => true,
        }
    }

    /// Returns whether this process no longer relies on its lease, although no answer has said that it has ended.
    pub(super) fn is_overdue(&self) -> bool {
        let Lease::Ours(own) = &self.lease else {
            return false;
        };
        let has_ended = own
            .held
            .last_renewal()
            .is_err_and(|error| error.kind() == ErrorKind::LeaseNotFound);
        !own.held.is_alive() && !has_ended
    }

    /// Returns the error that has kept the last renewal of the lease from succeeding, unless it was an outage.
    pub(super) fn renewal_error(&self) -> Option<Error> {
        match &self.lease {
            Lease::Ours(own) => own.held.last_renewal().err(),
            Lease::Theirs(_) => None,
        }
    }

    /// Returns whether the place is lost although no client has removed it: this process could not renew its lease, or
    /// another cluster answers.
    fn needs_new_place(&self, error: &Error) -> bool {
        let has_expired = error.kind() == ErrorKind::LeaseNotFound && !self.is_alive();
        matches!(self.lease, Lease::Ours(_)) && (has_expired || error.kind() == ErrorKind::FutureRevision)
    }

    pub(crate) async fn lease_lost(&self) {
        match &self.lease {
            Lease::Ours(own) => own.lost().await,
            Lease::Theirs(_) => std::future::pending().await,
        }
    }

    pub(crate) fn lost_error(&self) -> Error {
        let message = format!(
            "this client no longer holds or awaits {}: its key was deleted, or its lease has ended",
            self.place.name()
        );
        Error::new(ErrorKind::LeaseNotFound, message).with("lease", self.lease().get())
    }

    /// Revokes the lease, which deletes the key.
    pub(crate) async fn release(self) -> Result<(), Error> {
        match self.lease {
            Lease::Ours(own) => own.revoke().await,
            Lease::Theirs(_) => Ok(()),
        }
    }
}

/// Takes a place in a queue, and waits until `standing` finds no reason to wait among the earlier clients.
///
/// If the cluster cannot renew the lease of the place in time, for example because it has no leader, the place is lost.
/// The client then takes a new one at the end of the queue.
pub(super) async fn wait_in_line<E>(
    mut enter: impl FnMut() -> E,
    standing: impl Fn(&[Holder]) -> Standing + Sync,
) -> Result<Waiter, Error>
where
    E: Future<Output = Result<Waiter, Error>>,
{
    let mut waiter = enter().await?;
    loop {
        match waiter.wait(&standing).await {
            Ok(seen) => {
                waiter.own.seen = seen;
                return Ok(waiter);
            }
            Err(error) if waiter.needs_new_place(&error) => {
                tracing::debug!(%error, key = %waiter.key(), "lost the place in the queue, taking a new one");
                waiter = loop {
                    match waiter.concord().patiently(&mut enter).await {
                        // The new lease has expired before its key was written.
                        Err(error) if error.kind() == ErrorKind::LeaseNotFound => {}
                        next => break next?,
                    }
                };
            }
            Err(error) if error.kind() == ErrorKind::LeaseNotFound => return Err(error),
            // The key stays until its lease is revoked in the background, or has expired.
            Err(error) => return Err(error.after_write()),
        }
    }
}

/// Returns the standing of a client that has to wait for this one, if there is one.
pub(super) fn behind(earlier: Option<&Holder>) -> Standing {
    earlier.map_or(Standing::First, |holder| Standing::Behind(holder.key.clone()))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::Config;

    #[tokio::test]
    async fn a_lock_becomes_free_although_its_release_was_cancelled() {
        let db = Concord::open(Config::temporary()).await.unwrap();
        let lock = db.lock("shared").ttl(Duration::from_mins(1));
        let guard = lock.acquire().await.unwrap();
        assert!(guard.release().now_or_never().is_none());
        let next = lock.acquire_within(Duration::from_secs(5)).await.unwrap();
        next.expect("the lock is still held").release().await.unwrap();
        db.shutdown().await.unwrap();
    }
}
