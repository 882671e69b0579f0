//! The read-write lock: many readers or one writer, in the order of their requests.

use std::time::Duration;

use super::guard::{Guard, applies, within};
use super::name::{Kind, Place};
use super::wait_queue::Holder;
use super::waiter::{LockRequest, behind, wait_in_line};
use crate::concord::Concord;
use crate::error::Error;
use crate::txn::prefix;

const READER: &str = "r";
const WRITER: &str = "w";

/// # Read-write locks
impl Concord {
    /// Returns a read-write lock with this name. Any number of readers or one writer can hold it. A client waits for
    /// all earlier requests that exclude its own, so a writer never starves.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
    /// let lock = db.rw_lock("catalogue");
    /// let (one, other) = (lock.read().await?, lock.read().await?);
    /// assert!(lock.try_write().await?.is_none());
    /// one.release().await?;
    /// other.release().await?;
    /// let writing = lock.write().await?;
    /// writing.put("catalogue", "new").await?;
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn rw_lock(&self, name: impl Into<String>) -> RwLock {
        RwLock {
            request: LockRequest::for_guard(self, Place::new(Kind::RwLock, name)),
        }
    }
}

/// A read-write lock that this process can acquire: see [`Concord::rw_lock`].
#[derive(Clone, Debug)]
pub struct RwLock {
    request: LockRequest,
}

impl RwLock {
    applies!();

    /// Waits until no writer holds the lock or waits before this request, and acquires it for reading. If you drop
    /// the future, the client leaves the queue.
    ///
    /// # Errors
    ///
    /// Those of [`Lock::acquire`](super::Lock::acquire).
    pub async fn read(&self) -> Result<Guard, Error> {
        let request = self.in_role(READER);
        let waiter = wait_in_line(
            || request.enter(),
            |earlier| behind(earlier.iter().rfind(|holder| is_writer(holder))),
        );
        waiter.await.map(Guard::new)
    }

    /// Waits until no other client holds the lock, and acquires it for writing.
    ///
    /// # Errors
    ///
    /// Those of [`RwLock::read`].
    pub async fn write(&self) -> Result<Guard, Error> {
        self.in_role(WRITER).wait_alone().await.map(Guard::new)
    }

    /// Does the same as [`RwLock::read`] for up to this time. Returns `None` if the lock was not free in time.
    ///
    /// # Errors
    ///
    /// Those of [`RwLock::read`].
    pub async fn read_within(&self, patience: Duration) -> Result<Option<Guard>, Error> {
        within(patience, self.read()).await
    }

    /// Does the same as [`RwLock::write`] for up to this time. Returns `None` if the lock was not free in time.
    ///
    /// # Errors
    ///
    /// Those of [`RwLock::read`].
    pub async fn write_within(&self, patience: Duration) -> Result<Option<Guard>, Error> {
        within(patience, self.write()).await
    }

    /// Acquires the lock for reading if no writer holds it or waits for it.
    ///
    /// # Errors
    ///
    /// Those of [`RwLock::read`].
    pub async fn try_read(&self) -> Result<Option<Guard>, Error> {
        let writers = format!("{}{WRITER}-", self.request.place.clone()?.prefix());
        self.enter_if_free(READER, writers, is_writer).await
    }

    /// Acquires the lock for writing if no other client holds it or waits for it.
    ///
    /// # Errors
    ///
    /// Those of [`RwLock::read`].
    pub async fn try_write(&self) -> Result<Option<Guard>, Error> {
        let all = self.request.place.clone()?.prefix();
        self.enter_if_free(WRITER, all, |_| true).await
    }

    async fn enter_if_free(
        &self,
        role: &str,
        keys: String,
        excludes: impl Fn(&Holder) -> bool,
    ) -> Result<Option<Guard>, Error> {
        // Reading the queue costs less than a lease that is not needed.
        if self.request.line().await?.holders.iter().any(excludes) {
            return Ok(None);
        }
        let conditions = vec![prefix(keys).is_absent()];
        let waiter = self.in_role(role).enter_if(conditions).await?;
        Ok(waiter.map(Guard::new))
    }

    fn in_role(&self, role: &str) -> LockRequest {
        LockRequest {
            role: role.to_owned(),
            ..self.request.clone()
        }
    }
}

fn is_writer(holder: &Holder) -> bool {
    holder.role() == Some(WRITER)
}
