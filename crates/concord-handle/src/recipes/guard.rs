//! The guard of a holder: it keeps the lease alive, and fences writes.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use concord_core::ids::{LeaseId, Revision};
use concord_core::key::Key;
use concord_core::mutant;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

use super::own_key::Lookout;
use super::waiter::Waiter;
use crate::concord::{Concord, IntoValue, Operation, Write};
use crate::error::{Error, ErrorKind};
use crate::txn::{self, PutStep, Transacted, Transaction, When};

/// Something that this process holds: a lock, permits of a semaphore, or a leadership.
///
/// A background task renews the lease of the guard, also while the cluster changes its leader. If you drop the guard,
/// it is released in the background. [`Guard::release`] releases it immediately. While the guard exists, the node
/// keeps running, as with any other handle. [`Concord::shutdown`] ends the guard, and then releases it.
#[derive(Debug)]
#[must_use = "dropping the guard releases it"]
pub struct Guard {
    waiter: Waiter,
    lookout: Lookout,
}

impl From<Waiter> for Guard {
    fn from(waiter: Waiter) -> Self {
        Self::new(waiter)
    }
}

impl Guard {
    pub(super) fn new(waiter: Waiter) -> Self {
        let lookout = Lookout::new(waiter.own.clone());
        Self { waiter, lookout }
    }

    pub(super) fn concord(&self) -> &Concord {
        self.waiter.concord()
    }

    /// Returns the name of the lock, election or semaphore.
    pub fn name(&self) -> &str {
        self.waiter.place().name()
    }

    /// Returns the fencing token, which is greater than that of every earlier holder. To protect a resource outside
    /// the store, let it reject every token that is lower than the greatest one it has seen.
    pub fn token(&self) -> Revision {
        self.waiter.token()
    }

    /// Returns the key of this holder, which was created at the revision [`Guard::token`].
    pub fn key(&self) -> &Key {
        self.waiter.key()
    }

    /// Returns the lease of the guard. You can attach more keys to it, and Concord deletes them together with the
    /// lease.
    pub fn lease(&self) -> LeaseId {
        self.waiter.lease()
    }

    /// Returns whether this process certainly holds it. In case of doubt the answer is `false`: a process that loses
    /// its connection to the cluster gets `false` before the cluster ends its lease.
    ///
    /// If another client deletes the key or revokes the lease, the answer changes when that change reaches this
    /// process. If a write must not happen after the loss, [fence](Guard::txn) it.
    pub fn is_held(&self) -> bool {
        self.waiter.is_alive() && !self.lookout.is_gone()
    }

    /// Waits until this process no longer certainly holds it. The lease may have expired, another client may have
    /// deleted the key, or the handle may have been shut down. A change of the leader or of the server is no loss.
    /// You can drop the future at any time.
    pub async fn lost(&self) {
        tokio::select! {
            biased;
            // The lease needs no request, so it is checked first.
            () = self.waiter.lease_lost() => {}
            () = self.lookout.gone() => {}
        }
    }

    /// Returns why the lease could not be renewed in time, if that is the cause of a loss. The lease may then last for up to
    /// a tenth of its time to live.
    #[doc(hidden)]
    pub fn renewal_failure(&self) -> Option<Error> {
        let outage = || Error::new(ErrorKind::Timeout, "the cluster did not answer in time");
        let cause = || self.waiter.renewal_error().unwrap_or_else(outage);
        self.waiter.is_overdue().then(cause)
    }

    /// Returns the condition that this guard is held, for transactions in this or another process.
    pub fn fence(&self) -> Fence {
        Fence {
            key: self.waiter.key().clone(),
            token: self.waiter.token(),
        }
    }

    /// Returns a transaction that Concord applies only if this guard is still held at that moment. Otherwise no step
    /// runs, not even those of `otherwise`, and it fails with `condition_failed` and the detail `token`.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
    /// use concord_kv::txn::key;
    ///
    /// let lock = db.lock("ledger").acquire().await?;
    /// let pay = lock.txn().then(key("balance").put("70")).then(key("audit").put("paid 30"));
    /// pay.await?;
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn txn(&self) -> Write<'_, Transaction> {
        if mutant!("holder-writes-without-its-token") {
            return self.concord().txn();
        }
        let message = format!("{} is no longer held; nothing was written", self.name());
        let lost = Error::new(ErrorKind::ConditionFailed, message).with("token", self.token().get());
        self.concord().txn().fenced(self.fence(), lost)
    }

    /// Stores a value only if this guard is still held when Concord applies the put. Returns the revision of the put.
    ///
    /// # Errors
    ///
    /// `condition_failed` if the guard is no longer held; otherwise those of [`Concord::put`].
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl IntoValue) -> FencedPut<'_> {
        FencedPut {
            guard: self,
            step: txn::key(key).put(value),
            running: None,
        }
    }

    /// Releases the guard immediately.
    ///
    /// # Errors
    ///
    /// `lease_not_found` if the guard was already lost; otherwise those of [`Concord::lease_revoke`]. After an
    /// outage, the release continues in the background. After any other error, the lease expires.
    pub async fn release(self) -> Result<(), Error> {
        self.waiter.release().await
    }
}

/// A put of a holder, which runs when awaited: see [`Guard::put`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct FencedPut<'a> {
    guard: &'a Guard,
    step: PutStep,
    running: Option<Operation<'a, Result<Transacted, Error>>>,
}

impl FencedPut<'_> {
    /// Sets the time to live of the key.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.step = self.step.ttl(ttl);
        self
    }

    /// Attaches the key to a lease, such as [`Guard::lease`].
    pub fn lease(mut self, lease: LeaseId) -> Self {
        self.step = self.step.lease(lease);
        self
    }
}

// A future itself, unlike other builders, because programs pass the result of `Guard::put` to functions that need one.
impl Future for FencedPut<'_> {
    type Output = Result<Revision, Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { guard, step, running } = self.get_mut();
        let running = running.get_or_insert_with(|| guard.txn().then(step.clone()).into_future());
        Pin::new(running).poll(context).map_ok(|done| done.revision)
    }
}

/// The condition that a guard is still held: see [`Guard::fence`]. Use it in a transaction, also in another process
/// that has received the key and the token. There it is a compare like any other: if it is false, the steps of
/// `otherwise` run.
///
/// With serde, a fence has the form `{"key":"lock:ledger#000e3c9f1b27a450","token":42}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    /// The key of the holder.
    pub key: Key,
    /// The fencing token of the holder.
    pub token: Revision,
}

/// The serialized form of a fence. The keys of all recipes are text.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Fence")]
struct FenceText {
    key: String,
    token: u64,
}

impl Serialize for Fence {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let key = String::from_utf8(self.key.as_bytes().to_vec()).map_err(ser::Error::custom)?;
        let token = self.token.get();
        FenceText { key, token }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Fence {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let FenceText { key, token } = FenceText::deserialize(deserializer)?;
        Ok(Self {
            key: Key::new(key).map_err(de::Error::custom)?,
            token: Revision::new(token),
        })
    }
}

impl From<Fence> for When {
    fn from(fence: Fence) -> Self {
        Self::from(&fence)
    }
}

impl From<&Fence> for When {
    fn from(fence: &Fence) -> Self {
        txn::key(&fence.key).create_revision().is(fence.token)
    }
}

/// Limits a wait to `patience`. After the timeout, nothing of the request remains in the store.
pub async fn within<T>(
    patience: Duration,
    wait: impl Future<Output = Result<T, Error>>,
) -> Result<Option<T>, Error> {
    match tokio::time::timeout(patience, wait).await {
        Ok(done) => done.map(Some),
        Err(_) => Ok(None),
    }
}

macro_rules! applies {
    () => {
        /// Sets the time to live of the lease: how long other clients wait for a process that has stopped. The
        /// default is 10 seconds.
        #[must_use]
        pub fn ttl(mut self, ttl: std::time::Duration) -> Self {
            self.request.ttl = ttl;
            self
        }

        /// Sets the text that other clients see for this holder or waiting client.
        #[must_use]
        pub fn owner(mut self, owner: impl Into<String>) -> Self {
            self.request.value = Ok(concord_core::value::Value::text(owner.into()));
            self
        }

        /// Returns the holder and the waiting clients, in order. Errors are those of
        /// [`Concord::get`](crate::Concord::get).
        pub async fn line(&self) -> Result<Vec<super::wait_queue::Holder>, crate::error::Error> {
            Ok(self.request.line().await?.holders)
        }
    };
}
pub(super) use applies;
