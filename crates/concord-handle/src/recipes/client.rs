//! Locks, elections and instances for the clients of an interface. Such a client keeps a lease id, and renews it itself.
//!
//! Each request decides inside one write, and takes its answer from that write. A lease that the client has granted
//! outlives its keys. A lease that a request has granted ends with its last key, in the state machine.

mod acquire;
mod polls;

use concord_core::command::Command;
use concord_core::ids::{LeaseId, Revision};
use concord_core::key::Key;
use concord_core::mutant;
use concord_core::value::Value;
use concord_node::rates::uncounted;

use super::name::Place;
use super::wait_queue::WaitQueue;
use super::waiter::LockRequest;
use crate::concord::retried::has_write_id;
use crate::concord::{Concord, Leased};
use crate::error::{Error, ErrorKind};
use crate::txn::{Transacted, Transaction, key};

/// What a client holds, or its position in a queue.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Held {
    /// The key of the client.
    pub key: Key,
    /// The fencing token: the revision at which the key was created.
    pub token: Revision,
    /// The lease of the key.
    pub lease: Leased,
}

/// The key of a client: a holder, a waiting client or an instance.
#[derive(Clone, Debug)]
pub struct ClientKey {
    pub(super) concord: Concord,
    /// The name for messages.
    pub(super) name: String,
    pub(super) key: Key,
    pub(super) lease: LeaseId,
}

impl ClientKey {
    /// Returns the key that a lease has in the queue of a lock or an election.
    ///
    /// # Errors
    ///
    /// `invalid_key` if the name is too long.
    pub fn in_queue(concord: &Concord, place: &Place, lease: LeaseId) -> Result<Self, Error> {
        Ok(Self {
            concord: concord.clone(),
            name: place.name().to_owned(),
            key: Key::copy_of(place.key("", lease).as_bytes())?,
            lease,
        })
    }

    /// Renews the lease, if it still has the key. A deletion between both steps is like one directly after them.
    ///
    /// # Errors
    ///
    /// `lease_not_found` if it has not; otherwise those of [`Concord::get`] and [`Concord::lease_keep_alive`].
    pub async fn renew(&self) -> Result<Held, Error> {
        let concord = &self.concord;
        // The write counts against the rate of a tenant, unless it is timely.
        let found = uncounted(async { concord.get(&self.key).await }).await?.data;
        let found = found.filter(|entry| entry.lease() == Some(self.lease));
        self.renew_with(found.map(|entry| entry.create_revision())).await
    }

    /// Continues [`ClientKey::renew`] after its read. `token` is that of the key, if the lease has it.
    pub(super) async fn renew_with(&self, token: Option<Revision>) -> Result<Held, Error> {
        let concord = &self.concord;
        let Some(token) = token else {
            // Without a write, this read counts instead.
            concord.exists(&self.key).eventual().await?;
            return Err(self.refuse_renewal());
        };
        Ok(Held {
            key: self.key.clone(),
            token,
            lease: concord.lease_keep_alive(self.lease).await?,
        })
    }

    /// Deletes the key, and no other one. With a `token`, the key must have that fencing token. Returns the revision of that.
    ///
    /// # Errors
    ///
    /// `lease_not_found` if the lease does not have the key, `invalid_request` without a `token` if the lease would outlive the
    /// release; otherwise those of [`Concord::get`] and [`Concord::put`].
    pub async fn release(
        &self,
        token: Option<Revision>,
        idempotency_key: Option<&[u8]>,
    ) -> Result<Revision, Error> {
        let token = match token {
            Some(token) => Some(token),
            None => self.implied_token(idempotency_key).await?,
        };
        let mut release = Transaction::new().when(key(&self.key).lease().is(self.lease));
        // I38: all acquisitions with one lease have the same key. Only the token keeps a late release from ending a later one.
        if let Some(token) = token
            && !mutant!("release-ignores-its-token")
        {
            release = release.when(key(&self.key).create_revision().is(token));
        }
        let release = release.then(key(&self.key).delete());
        let done = send(&self.concord, release, idempotency_key).await?;
        if !done.succeeded {
            return Err(self.not_held());
        }
        if mutant!("release-ends-an-unused-lease") && !self.concord.lease_info(self.lease).await?.is_used {
            self.concord.lease_revoke(self.lease).await?;
        }
        Ok(done.revision)
    }

    /// I38: refuses a release without a token if the lease could acquire the name again. Otherwise returns the token that its
    /// write compares, so that the write deletes only the key that this decision is about.
    async fn implied_token(&self, idempotency_key: Option<&[u8]>) -> Result<Option<Revision>, Error> {
        let token = match uncounted(self.concord.key_of_lease(&self.key, self.lease)).await? {
            Some((token, false)) => token,
            Some((_, true)) => return Err(self.refuse_release().await),
            // No key has this token. The write is still sent, because a retry gets the reply to its first attempt from it.
            None => Revision::EMPTY,
        };
        // All copies of a request with an idempotency key must send the same write, and that applies only once.
        if idempotency_key.is_some() {
            return Ok(None);
        }
        Ok(Some(token))
    }

    pub(super) async fn refuse_release(&self) -> Error {
        // Without a write, this read counts against the rate of a tenant.
        if let Err(error) = self.concord.exists(&self.key).eventual().await {
            return error;
        }
        let message = format!(
            "lease {} outlives this request, so a late copy could remove a later key for `{}`: send the parameter \
             `token`, which `keep_alive` of this name returns",
            self.lease, self.name
        );
        Error::invalid_request(message).with("parameter", "token".to_owned())
    }

    pub(super) fn not_held(&self) -> Error {
        let message = format!(
            "lease {} has no key for `{}`: that has expired, was removed or replaced, or has never existed",
            self.lease, self.name
        );
        Error::new(ErrorKind::LeaseNotFound, message).with("lease", self.lease.get())
    }

    /// Returns the error for a renewal without a key, and records it in the audit log.
    fn refuse_renewal(&self) -> Error {
        let command = Command::LeaseKeepAlive { lease: self.lease };
        match self.concord.node() {
            Ok(node) => node.service().refuse(node.caller(), &command, self.not_held()),
            Err(_) => self.not_held(),
        }
    }
}

impl LockRequest {
    /// Changes the value of the leader that has this lease. Returns the revision of that.
    ///
    /// # Errors
    ///
    /// `condition_failed` if the lease does not lead; otherwise those of [`Concord::get`] and [`Concord::put`].
    #[doc(hidden)]
    pub async fn proclaim(
        &self,
        lease: LeaseId,
        value: Value,
        idempotency_key: Option<&[u8]>,
    ) -> Result<Revision, Error> {
        let not_leading = || {
            let name = self.place.as_ref().map_or("", Place::name);
            let message = format!("lease {lease} does not belong to the leader of `{name}`");
            Error::new(ErrorKind::ConditionFailed, message).with("lease", lease.get())
        };
        let txn = match unreserved(self.line().await)?.into_first() {
            // The first candidate stays first until its key is deleted.
            Some(leader) if leader.lease == lease => Transaction::new()
                .when(key(&leader.key).create_revision().is(leader.token))
                .then(key(&leader.key).put(value).lease(lease)),
            // It may have led during an earlier attempt, whose reply an empty transaction gets.
            Some(_) | None if has_write_id() => Transaction::new(),
            Some(_) | None => return Err(not_leading()),
        };
        let done = send(&self.concord, txn, idempotency_key).await?;
        if done.results.is_empty() {
            return Err(not_leading());
        }
        Ok(done.revision)
    }
}

/// Gives back the memory that a read of the queue has reserved. The caller drops the queue before it writes or waits.
///
/// A small node has memory for only a few pages. Requests that kept it would write a few at a time, and share no syncs.
fn unreserved(line: Result<WaitQueue, Error>) -> Result<WaitQueue, Error> {
    concord_node::room::leave();
    line
}

pub(super) async fn send(
    concord: &Concord,
    txn: Transaction,
    idempotency_key: Option<&[u8]>,
) -> Result<Transacted, Error> {
    match idempotency_key {
        Some(name) => concord.draft(txn).idempotency_key(name).await,
        None => concord.draft(txn).await,
    }
}

/// Runs a write that uses a lease of the client, and adds that lease to its result. `None`: the write has changed nothing.
///
/// The lease is read first, because a read after the write could fail. Its deadline may be later by then.
pub(super) async fn with_lease_of_client<T>(
    concord: &Concord,
    lease: LeaseId,
    write: impl Future<Output = Result<Option<T>, Error>>,
) -> Result<Option<(Leased, T)>, Error> {
    let read = || concord.lease_info(lease).limit(1);
    let found = match read().eventual().await {
        // Another node may have granted it just now.
        Err(error) if error.kind() == ErrorKind::LeaseNotFound => read().await,
        found => found,
    };
    match found {
        Ok(found) => Ok(write.await?.map(|written| (found.lease, written))),
        // An earlier attempt may have used the lease. Only the write finds that out.
        Err(ended) if ended.kind() == ErrorKind::LeaseNotFound && has_write_id() => match write.await? {
            Some(_) => Err(unconfirmed(ended)),
            None => Err(ended),
        },
        Err(error) => Err(error),
    }
}

/// Returns the error for a request whose key may exist, although the request cannot report a success.
pub(super) fn unconfirmed(cause: Error) -> Error {
    let message = format!(
        "this request was applied, but its key may have ended since: {}",
        cause.message()
    );
    // Clients take `not_ready` as the sign to use another node.
    if cause.kind() == ErrorKind::NotReady {
        return cause.with_message(message).after_write();
    }
    Error::new(ErrorKind::OutcomeUnknown, message)
}
