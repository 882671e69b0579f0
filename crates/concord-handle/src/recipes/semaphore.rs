//! The semaphore: a fixed number of permits, granted in the order of requests.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::guard::{Guard, applies, within};
use super::name::{Kind, Place};
use super::queue::Standing;
use super::wait_queue::Holder;
use super::waiter::{LockRequest, Waiter, wait_in_line};
use crate::concord::Concord;
use crate::error::{Error, ErrorKind};
use crate::txn::key;

/// # Semaphores
impl Concord {
    /// Returns a semaphore with this name and number of permits. The store keeps the number from the first use on,
    /// and all clients must use the same number.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
    /// let exports = db.semaphore("exports", 3);
    /// let one = exports.acquire(1).await?;
    /// let two = exports.acquire(2).await?;
    /// assert!(exports.try_acquire(1).await?.is_none());
    /// one.release().await?;
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A request for few permits does not overtake an earlier request for many.
    pub fn semaphore(&self, name: impl Into<String>, permits: u64) -> Semaphore {
        Semaphore {
            request: LockRequest::for_guard(self, Place::new(Kind::Semaphore, name)),
            permits,
        }
    }
}

/// A semaphore whose permits this process can acquire: see [`Concord::semaphore`].
#[derive(Clone, Debug)]
pub struct Semaphore {
    request: LockRequest,
    permits: u64,
}

impl Semaphore {
    applies!();

    /// Waits until `count` permits are free and no earlier request is waiting, and acquires them.
    ///
    /// # Errors
    ///
    /// `invalid_request` if `count` is 0 or greater than the number of permits; `condition_failed` if the semaphore
    /// has another number of permits, which is in the detail `permits`; otherwise those of
    /// [`Lock::acquire`](super::Lock::acquire).
    pub async fn acquire(&self, count: u64) -> Result<Guard, Error> {
        self.check(count)?;
        let prefix = self.request.place.clone()?.prefix();
        let standing = |earlier: &[Holder]| match self.missing(earlier, count) {
            0 => Standing::First,
            missing => Standing::Short {
                prefix: prefix.clone(),
                held: earlier
                    .iter()
                    .map(|one| (one.key.clone(), permits_of(one)))
                    .collect(),
                missing,
            },
        };
        let has_stored = AtomicBool::new(false);
        let waiter = wait_in_line(|| self.enter(count, &has_stored), standing).await;
        waiter.map(Guard::new).map_err(|error| marked(error, &has_stored))
    }

    /// Does the same as [`Semaphore::acquire`] for up to this time. Returns `None` if the permits were not free in
    /// time.
    ///
    /// # Errors
    ///
    /// Those of [`Semaphore::acquire`].
    pub async fn acquire_within(&self, patience: Duration, count: u64) -> Result<Option<Guard>, Error> {
        within(patience, self.acquire(count)).await
    }

    /// Acquires `count` permits if they are free and no other client is waiting.
    ///
    /// # Errors
    ///
    /// Those of [`Semaphore::acquire`].
    pub async fn try_acquire(&self, count: u64) -> Result<Option<Guard>, Error> {
        // Reading the queue costs less than a place in it that is given up again.
        if self.missing(&self.line().await?, count) > 0 {
            self.check(count)?;
            return Ok(None);
        }
        let has_stored = AtomicBool::new(false);
        let failed = |error| marked(error, &has_stored);
        let waiter = self.enter(count, &has_stored).await.map_err(failed)?;
        let earlier = waiter.earlier().await.map_err(Error::after_write)?;
        if self.missing(&earlier, count) > 0 {
            // After an error, the key stays until its lease expires.
            waiter.release().await.map_err(Error::after_write)?;
            return Ok(None);
        }
        Ok(Some(Guard::new(waiter)))
    }

    async fn enter(&self, count: u64, has_stored: &AtomicBool) -> Result<Waiter, Error> {
        self.check(count)?;
        let shared = self.request.place.clone()?.shared();
        let request = LockRequest {
            role: count.to_string(),
            ..self.request.clone()
        };
        loop {
            has_stored.fetch_or(self.agree(&shared).await?, Ordering::Relaxed);
            // Checked again with the put: the number may have changed since the first check.
            let is_agreed = key(&shared).value().is(self.permits.to_string());
            if let Some(waiter) = request.enter_if(vec![is_agreed]).await? {
                return Ok(waiter);
            }
        }
    }

    /// Stores the number of permits, or checks that the stored one is the same. Returns whether it has stored it.
    async fn agree(&self, shared: &str) -> Result<bool, Error> {
        let concord = &self.request.concord;
        let mut found = concord.get(shared).await?.data;
        if found.is_none() {
            let put = key(shared).put(self.permits.to_string());
            let done = concord.txn().when(key(shared).is_absent()).then(put).await?;
            if done.succeeded {
                return Ok(true);
            }
            found = concord.get(shared).await?.data;
        }
        let permits = found.as_ref().and_then(|entry| entry.text()?.parse::<u64>().ok());
        match permits {
            Some(permits) if permits != self.permits => {
                let message = format!("the semaphore has {permits} permits, not {}", self.permits);
                Err(Error::new(ErrorKind::ConditionFailed, message).with("permits", permits))
            }
            Some(_) => Ok(false),
            None if found.is_none() => Ok(false),
            None => {
                let message = format!("`{shared}` does not contain a number of permits");
                Err(Error::new(ErrorKind::InvalidValue, message))
            }
        }
    }

    fn check(&self, count: u64) -> Result<(), Error> {
        if count == 0 || count > self.permits {
            let message = format!("{count} permits requested, must be 1 to {}", self.permits);
            return Err(Error::invalid_request(message));
        }
        Ok(())
    }

    /// Returns how many permits earlier clients must release until `count` are free.
    fn missing(&self, earlier: &[Holder], count: u64) -> u64 {
        let taken = earlier.iter().map(permits_of).fold(count, u64::saturating_add);
        taken.saturating_sub(self.permits)
    }
}

/// Marks the error of a request that has stored the number of permits, which stays.
fn marked(error: Error, has_stored: &AtomicBool) -> Error {
    if has_stored.load(Ordering::Relaxed) {
        error.after_write()
    } else {
        error
    }
}

fn permits_of(holder: &Holder) -> u64 {
    let permits = holder.role().and_then(|role| role.parse().ok());
    // A key that was written manually counts as one permit.
    permits.unwrap_or(1)
}
