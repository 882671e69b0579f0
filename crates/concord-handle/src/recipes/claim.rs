//! A place in a queue: a key on a lease that this process renews until the place is no longer needed.
//!
//! The key never outlives the claim for long. When a claim is dropped, its lease is revoked in the background, and if
//! that fails, the lease expires. If the client's token was revoked in the meantime, the client may no longer revoke
//! the lease, so the node does it.

use std::collections::HashMap;
use std::time::Duration;

use concord_auth::{Permission, Permissions};
use concord_core::ids::{LeaseId, Revision};
use concord_core::key::Key;
use concord_core::value::Value;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::line::{Freshness, Holder, Line, check_rights, check_sight, end, watch_end};
use super::name::Place;
use crate::concord::{Concord, HeldLease, carried};
use crate::error::{Error, ErrorKind};
use crate::limits::{RECIPE_RETRY_PAUSE, RECIPE_TTL_DEFAULT};
use crate::txn::{When, key, prefix};
use crate::watch::Watcher;

/// A request for a place in a queue, before it is sent.
#[derive(Clone, Debug)]
pub struct Application {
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
}

/// What a client in the queue is waiting for.
#[derive(Debug)]
pub(crate) enum Blocker<'a> {
    /// The end of this holder.
    One(&'a Holder),
    /// The end of enough of these holders to release this many permits. The map contains the permits of each one.
    Some(HashMap<&'a Key, u64>, u64),
}

/// The permissions that a holder needs for its key: to take its place, to check that it still has it, and to leave.
const HOLD: Permissions = Permissions::of(&[Permission::Read, Permission::Write, Permission::Delete]);

/// A place in a queue.
#[derive(Debug)]
pub struct Claim {
    concord: Concord,
    place: Place,
    key: Key,
    token: Revision,
    lease: Lease,
}

/// How the lease of a claim is renewed.
#[derive(Debug)]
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
    held: Option<HeldLease>,
    runtime: Handle,
}

impl OwnLease {
    /// Grants a lease in a task of its own, so that the lease is revoked even if the caller no longer waits for the
    /// answer.
    pub(super) async fn take(concord: &Concord, ttl: Duration) -> Result<Self, Error> {
        let asking = concord.clone();
        let (sender, receiver) = oneshot::channel();
        tokio::spawn(carried(async move {
            let held = asking.lease(ttl).await;
            let own = held.map(|held| Self {
                concord: asking,
                id: held.id(),
                held: Some(held),
                runtime: Handle::current(),
            });
            // If the receiver is gone, the lease is dropped here, and this revokes it.
            drop(sender.send(own));
        }));
        let gone = |_| Error::new(ErrorKind::ShuttingDown, "the runtime is shutting down");
        receiver.await.map_err(gone)?
    }

    pub(super) const fn id(&self) -> LeaseId {
        self.id
    }

    /// Transfers the lease to the caller, who has to renew it from then on. Returns `None` if it was transferred
    /// before.
    pub(super) fn into_held(mut self) -> Option<HeldLease> {
        self.held.take()
    }

    async fn revoke(mut self) -> Result<(), Error> {
        if self.held.is_none() {
            return Ok(());
        }
        let revoked = self.concord.lease_revoke(self.id).await;
        // Not before: if this future is dropped early, the lease is revoked in the background.
        drop(self.held.take());
        revoked.map(|_| ())
    }
}

impl Drop for OwnLease {
    fn drop(&mut self) {
        let Some(held) = self.held.take() else { return };
        let (concord, lease) = (self.concord.clone(), held.id());
        self.runtime.spawn(carried(abandon(concord, lease)));
    }
}

/// Revokes a lease that was granted for a place in a queue. If the owner is no longer permitted to do so because its
/// token was revoked, the node does it, because other clients wait for the place.
pub(super) async fn abandon(concord: Concord, lease: LeaseId) {
    let mut revoked = concord.lease_revoke(lease).await;
    if let Err(error) = &revoked
        && matches!(error.kind(), ErrorKind::Unauthorized | ErrorKind::Forbidden)
        && let Some(node) = concord.unrestricted()
    {
        revoked = node.lease_revoke(lease).await;
    }
    // If this fails, the lease expires after its time to live.
    if let Err(error) = revoked {
        tracing::debug!(%error, lease = lease.get(), "cannot revoke the lease: it will expire");
    }
}

impl Application {
    /// Creates a request with the default options.
    pub fn new(concord: &Concord, place: Result<Place, Error>) -> Self {
        Self {
            concord: concord.clone(),
            place,
            role: String::new(),
            value: Ok(Value::text("")),
            ttl: RECIPE_TTL_DEFAULT,
            lease: None,
        }
    }

    /// Returns the holders and waiting clients.
    ///
    /// # Errors
    ///
    /// Those of a read; `forbidden` if the caller may not read the keys of the name, and `invalid_request` for an
    /// invalid name.
    pub async fn line(&self) -> Result<Line, Error> {
        Line::seen(&self.concord, &self.place.clone()?).await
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
    pub async fn check_hold(&self) -> Result<(), Error> {
        self.check_rights(&self.place.clone()?).await
    }

    /// Rejects a client that lacks permission to take the place or to give it up again.
    async fn check_rights(&self, place: &Place) -> Result<(), Error> {
        let lease = self.lease.unwrap_or(LeaseId::new(0));
        check_rights(&self.concord, place, &place.key(&self.role, lease), HOLD).await
    }

    /// Takes a place at the end of the queue.
    pub(crate) async fn enter(&self) -> Result<Claim, Error> {
        self.enter_if(Vec::new()).await?.ok_or_else(|| {
            let message = "the place in the queue is taken: its key is attached to another lease";
            Error::new(ErrorKind::AlreadyExists, message)
        })
    }

    /// Takes a place if all of these conditions are true.
    pub(crate) async fn enter_if(&self, conditions: Vec<When>) -> Result<Option<Claim>, Error> {
        let (place, value) = (self.place.clone()?, self.value.clone()?);
        self.check_rights(&place).await?;
        let lease = match self.lease {
            Some(lease) => Lease::Theirs(lease),
            None => Lease::Ours(OwnLease::take(&self.concord, self.ttl).await?),
        };
        let key = Key::copy_of(place.key(&self.role, lease.id()).as_bytes())?;
        let mut claim = Claim {
            concord: self.concord.clone(),
            place,
            key,
            token: Revision::EMPTY,
            lease,
        };
        Ok(claim.put(&conditions, &value).await?.then_some(claim))
    }
}

/// For recipes with a single holder.
impl Application {
    /// Waits until this client is the first in the queue.
    pub async fn wait_alone(&self) -> Result<Claim, Error> {
        wait_in_line(|| self.enter(), |earlier| earlier.last().map(Blocker::One)).await
    }

    /// Takes the place if the queue is empty.
    pub async fn try_alone(&self) -> Result<Option<Claim>, Error> {
        self.check_hold().await?;
        // Reading the queue costs less than a lease that is not needed.
        let first = self.line().await?.into_first();
        if first.is_some_and(|first| Some(first.lease) != self.lease) {
            return Ok(None);
        }
        let all = prefix(self.place.clone()?.prefix());
        self.enter_if(vec![all.is_absent()]).await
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

impl Claim {
    /// Puts the key once, with as many attempts as necessary to know the outcome.
    async fn put(&mut self, conditions: &[When], value: &Value) -> Result<bool, Error> {
        loop {
            let absent = self.concord.txn().when(key(&self.key).is_absent());
            let put = conditions
                .iter()
                .fold(absent, |txn, condition| txn.when(condition.clone()))
                .then(key(&self.key).put(value.clone()).lease(self.lease()))
                .otherwise(key(&self.key).get());
            match put.await {
                Ok(done) if done.succeeded => {
                    self.token = done.revision;
                    return Ok(true);
                }
                // The key exists already. Either an earlier attempt wrote it and its answer was lost, or the owner of
                // the lease did: the key contains the id of the lease.
                Ok(done) => {
                    let found = done.records(0).first();
                    let mine = found.filter(|record| record.lease == Some(self.lease()));
                    self.token = mine.map_or(self.token, |record| record.create_revision);
                    return Ok(mine.is_some());
                }
                Err(error) if is_passing(&error) && self.is_alive() => {
                    tracing::debug!(%error, key = %self.key, "cannot join the queue now, trying again");
                    tokio::time::sleep(RECIPE_RETRY_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until `blocker` finds no reason to wait among the earlier clients, which it receives in order.
    pub(crate) async fn wait(&self, blocker: impl Fn(&[Holder]) -> Option<Blocker<'_>>) -> Result<(), Error> {
        loop {
            let fresh = Freshness::Since(self.token);
            let line = Line::read(&self.concord, &self.place, fresh).await?;
            let Some(blocker) = blocker(self.before(&line)?) else {
                return Ok(());
            };
            let next = line.revision.next();
            let watched = match blocker {
                Blocker::One(holder) => self.watch(Some(&holder.key), next).await?,
                Blocker::Some(..) => self.watch(None, next).await?,
            };
            let Some((mut own, mut others)) = watched else {
                continue;
            };
            tokio::select! {
                biased;
                // The loss of the place has priority over progress in the queue.
                () = self.lease_lost() => return Err(self.lost_error()),
                ended = end(&mut own) => ended?,
                ended = freed(&mut others, blocker) => ended?,
            }
        }
    }

    /// Returns the clients that came earlier and are still in the queue.
    ///
    /// # Errors
    ///
    /// `lease_not_found` if this client is no longer in the queue.
    pub(crate) async fn earlier(&self) -> Result<Vec<Holder>, Error> {
        let fresh = Freshness::Since(self.token);
        let line = Line::read(&self.concord, &self.place, fresh).await?;
        self.before(&line).map(<[Holder]>::to_vec)
    }

    /// Returns the clients of a queue that came before this one, if this one is still in it.
    fn before<'a>(&self, line: &'a Line) -> Result<&'a [Holder], Error> {
        let mine = |holder: &Holder| holder.key == self.key && holder.token == self.token;
        // The lease is checked after the view was read: a place in the queue is worth nothing without it.
        let place = line.holders.iter().position(mine).filter(|_| self.is_alive());
        let before = place.and_then(|place| line.holders.get(..place));
        before.ok_or_else(|| self.lost_error())
    }

    /// Watches for the end of this client's own key, which an operator may delete, and of another key or all keys of
    /// the name. Returns `None` if the history since `from` is compacted: the queue must then be read again.
    async fn watch(&self, other: Option<&Key>, from: Revision) -> Result<Option<(Watcher, Watcher)>, Error> {
        let own = watch_end(self.concord.watch().key(&self.key), from).await?;
        let others = match other {
            Some(key) => self.concord.watch().key(key),
            None => self.concord.watch().prefix(self.place.prefix()),
        };
        Ok(own.zip(watch_end(others, from).await?))
    }

    pub(crate) fn key(&self) -> &Key {
        &self.key
    }

    pub fn token(&self) -> Revision {
        self.token
    }

    pub(crate) fn concord(&self) -> &Concord {
        &self.concord
    }

    pub(crate) fn place(&self) -> &Place {
        &self.place
    }

    pub fn lease(&self) -> LeaseId {
        self.lease.id()
    }

    /// Returns whether the lease is alive, as far as this process knows.
    fn is_alive(&self) -> bool {
        match &self.lease {
            Lease::Ours(own) => own.held.as_ref().is_some_and(HeldLease::is_alive),
            Lease::Theirs(_) => true,
        }
    }

    /// Returns whether a lease that this process has to renew has ended.
    fn has_lost_own_lease(&self) -> bool {
        matches!(self.lease, Lease::Ours(_)) && !self.is_alive()
    }

    /// Returns whether the place is certainly held: the lease is alive by this process's clock, and this node knows
    /// of no deletion of the key.
    pub(crate) fn is_held(&self) -> bool {
        self.is_alive() && self.is_in_view().is_none_or(|(is_there, _)| is_there)
    }

    /// Returns whether the key exists, and the revision that shows it. Returns `None` if this node has not applied
    /// the revision at which the key was created.
    fn is_in_view(&self) -> Option<(bool, Revision)> {
        let (created, revision) = self.concord.own_key(self.key.as_bytes());
        (revision >= self.token).then_some((created == Some(self.token), revision))
    }

    pub(crate) async fn lease_lost(&self) {
        match &self.lease {
            Lease::Ours(OwnLease { held: Some(held), .. }) => held.lost().await,
            Lease::Ours(_) => {}
            Lease::Theirs(_) => std::future::pending().await,
        }
    }

    /// Waits until the place is no longer certainly held.
    pub(crate) async fn lost(&self) {
        loop {
            let from = match self.is_in_view() {
                Some((false, _)) => return,
                Some((true, revision)) => revision.next(),
                None => self.token.next(),
            };
            match watch_end(self.concord.watch().key(&self.key), from).await {
                Ok(None) => {}
                Ok(Some(mut watcher)) => tokio::select! {
                    biased;
                    // The loss of the lease has priority.
                    () = self.lease_lost() => return,
                    ended = end(&mut watcher) => if ended.is_err() {
                        return;
                    },
                },
                // The node has too many watches. The task that renews the lease notices the loss too.
                Err(error) if error.kind() == ErrorKind::Overloaded => return self.lease_lost().await,
                Err(_) => return,
            }
        }
    }

    pub(crate) fn lost_error(&self) -> Error {
        let message = format!("{} is no longer held: its lease has ended", self.place.name());
        Error::new(ErrorKind::LeaseNotFound, message).with("lease", self.lease().get())
    }

    /// Transfers the lease to the caller, who has to renew it from then on.
    pub fn hand_over(mut self) {
        if let Lease::Ours(own) = &mut self.lease {
            // Dropping a held lease stops its renewal but does not revoke it.
            drop(own.held.take());
        }
    }

    /// Revokes the lease, which deletes the key.
    pub(crate) async fn release(self) -> Result<(), Error> {
        match self.lease {
            Lease::Ours(own) => own.revoke().await,
            Lease::Theirs(_) => Ok(()),
        }
    }
}

/// Takes a place in a queue, and waits until `blocker` finds no reason to wait among the earlier clients.
///
/// If the cluster cannot renew the lease of the place in time, for example because it has no leader, the place is lost.
/// The client then takes a new one at the end of the queue.
pub(super) async fn wait_in_line<E>(
    mut enter: impl FnMut() -> E,
    blocker: impl Fn(&[Holder]) -> Option<Blocker<'_>>,
) -> Result<Claim, Error>
where
    E: Future<Output = Result<Claim, Error>>,
{
    let mut claim = enter().await?;
    loop {
        match claim.wait(&blocker).await {
            Ok(()) => return Ok(claim),
            Err(error) if error.kind() == ErrorKind::LeaseNotFound && claim.has_lost_own_lease() => {
                tracing::debug!(%error, key = %claim.key, "lost the place in the queue, taking a new one");
                claim = patiently(&mut enter).await?;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Waits until the watched holders have ended, or the queue must be read again.
async fn freed(watcher: &mut Watcher, blocker: Blocker<'_>) -> Result<(), Error> {
    let Blocker::Some(mut held, mut missing) = blocker else {
        return end(watcher).await;
    };
    while missing > 0 {
        match watcher.next().await {
            Some(Ok(batch)) => {
                for event in batch.events {
                    let given_back = held.remove(&event.key).unwrap_or_default();
                    missing = missing.saturating_sub(given_back);
                }
            }
            Some(Err(error)) if error.kind() != ErrorKind::Compacted => return Err(error),
            Some(Err(_)) | None => return Ok(()),
        }
    }
    Ok(())
}

/// Repeats a read until it succeeds: a waiting client continues to wait while the cluster has no leader.
pub(super) async fn patiently<T, L>(mut look: impl FnMut() -> L) -> Result<T, Error>
where
    // With an async closure, the compiler cannot prove that the whole future is `Send`.
    L: Future<Output = Result<T, Error>>,
{
    loop {
        match look().await {
            Err(error) if is_passing(&error) => {
                tracing::debug!(%error, "cannot read the keys of the recipe now, trying again");
                tokio::time::sleep(RECIPE_RETRY_PAUSE).await;
            }
            answer => return answer,
        }
    }
}

/// Returns whether a retry may succeed. A retry is safe for a put that recognizes its own earlier attempts.
pub(super) fn is_passing(error: &Error) -> bool {
    error.kind() == ErrorKind::OutcomeUnknown
        || (error.kind().is_retryable() && error.kind() != ErrorKind::ShuttingDown)
}

#[cfg(test)]
mod tests {
    use std::future::ready;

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

    #[tokio::test(start_paused = true)]
    async fn one_who_waits_looks_again_until_there_is_an_answer() {
        let fails_with = [ErrorKind::NoQuorum, ErrorKind::Timeout];
        let mut looks = 0;
        let looked = patiently(|| {
            let error = fails_with.get(looks).map(|kind| Error::new(*kind, "not now"));
            looks += 1;
            ready(error.map_or(Ok(looks), Err))
        });
        assert_eq!(looked.await.unwrap(), 3);
        let refused = patiently(|| ready(Err::<(), _>(Error::new(ErrorKind::Forbidden, "never"))));
        assert_eq!(refused.await.unwrap_err().kind(), ErrorKind::Forbidden);
    }
}
