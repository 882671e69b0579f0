//! Locks. They are those of the handle, with the same keys and guarantees.

use std::marker::PhantomData;
use std::time::Duration;

use concord_handle::recipes::{self, Guard};

use crate::concord::Concord;
use crate::error::Error;

impl Concord {
    /// Returns the lock of this name.
    pub fn lock(&self, name: impl AsRef<str>) -> Lock<'_> {
        Lock(self.handle().lock(name.as_ref()), PhantomData)
    }
}

/// A lock that can be acquired.
#[derive(Clone, Debug)]
pub struct Lock<'a>(recipes::Lock, PhantomData<&'a Concord>);

/// A held lock. It is free after [`LockGuard::release`], soon after a drop, or after its TTL if the process ends.
#[derive(Debug)]
pub struct LockGuard(Guard);

impl Lock<'_> {
    /// Sets the TTL: how long other clients wait if the holder fails without releasing the lock. The default is 10 s.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.0 = self.0.ttl(ttl);
        self
    }

    /// Waits for the lock, at most for `wait`. Clients acquire it in the order of their requests.
    ///
    /// # Errors
    ///
    /// `condition_failed` if another client still holds the lock after `wait`, or those of a write.
    pub async fn acquire_within(&self, wait: Duration) -> Result<LockGuard, Error> {
        Ok(LockGuard(self.0.acquire_or_fail(wait).await?))
    }
}

impl LockGuard {
    /// Returns the fencing token. It is greater than that of every earlier holder. A resource that remembers the
    /// greatest token it has seen can reject a holder that has lost the lock without noticing.
    pub fn fence(&self) -> u64 {
        self.0.token().get()
    }

    /// Returns the guard of the handle, which can fence writes.
    pub fn guard(&self) -> &Guard {
        &self.0
    }

    /// Waits until the lock may be lost: its lease may have expired, or another client has deleted its key.
    pub async fn lost(&self) {
        self.0.lost().await;
    }

    /// Releases the lock.
    ///
    /// # Errors
    ///
    /// Those of a write. The lock is then free after its TTL.
    pub async fn release(self) -> Result<(), Error> {
        Ok(self.0.release().await?)
    }
}
