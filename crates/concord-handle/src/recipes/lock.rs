//! The lock: one holder at a time. Waiting clients get it in the order of their requests.

use std::time::Duration;

use super::guard::{Guard, applies, within};
use super::name::{Kind, Place};
use super::wait_queue::Holder;
use super::waiter::LockRequest;
use crate::concord::Concord;
use crate::error::Error;

/// A lock that this process can acquire: see [`Concord::lock`].
#[derive(Clone, Debug)]
pub struct Lock {
    request: LockRequest,
}

impl Lock {
    pub(crate) fn new(concord: &Concord, name: impl Into<String>) -> Self {
        Self {
            request: LockRequest::for_guard(concord, Place::new(Kind::Lock, name)),
        }
    }

    applies!();

    /// Waits for the lock. If you drop the future, the client leaves the queue.
    ///
    /// # Errors
    ///
    /// `invalid_request` for an invalid name, `invalid_ttl`; `lease_not_found` if the cluster was unreachable for so
    /// long that the place in the queue was lost; otherwise those of [`Concord::put`] and [`Concord::watch`].
    pub async fn acquire(&self) -> Result<Guard, Error> {
        self.request.wait_alone().await.map(Guard::new)
    }

    /// Waits for the lock up to this time. Returns `None` if it was not free in time. Errors are those of
    /// [`Lock::acquire`].
    pub async fn acquire_within(&self, patience: Duration) -> Result<Option<Guard>, Error> {
        within(patience, self.acquire()).await
    }

    /// Acquires a free lock even if `patience` is zero or the network is slow, and waits for a held one up to this time.
    ///
    /// # Errors
    ///
    /// `condition_failed` if the lock was not free in time, with the lease of its holder in the detail `holder` and
    /// its token in `token`; otherwise those of [`Lock::acquire`].
    pub async fn acquire_or_fail(&self, patience: Duration) -> Result<Guard, Error> {
        self.request.take_alone(patience).await.map(Guard::new)
    }

    /// Acquires the lock if no other client holds it or waits for it. Errors are those of [`Lock::acquire`].
    pub async fn try_acquire(&self) -> Result<Option<Guard>, Error> {
        Ok(self.request.try_alone().await?.map(Guard::new))
    }

    /// Returns the current holder. Errors are those of [`Concord::get`].
    pub async fn holder(&self) -> Result<Option<Holder>, Error> {
        Ok(self.request.line().await?.into_first())
    }
}
