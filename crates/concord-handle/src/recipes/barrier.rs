//! Barriers: a gate that one client opens for all, and a meeting point for a number of clients.

use std::ops::Deref;
use std::time::Duration;

use concord_core::ids::Revision;
use concord_core::view::ChangeKind;

use super::guard::{Guard, applies, within};
use super::name::{Kind, Place};
use super::wait_queue::{Freshness, Holder, WaitQueue, end_of};
use super::waiter::{LockRequest, Waiter};
use crate::answer::Entry;
use crate::concord::Concord;
use crate::error::{Error, ErrorKind};

/// # Barriers
impl Concord {
    /// Returns a barrier with this name. It is open unless a client has closed it. When it opens, all waiting clients
    /// continue at once.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
    /// let migration = db.barrier("migration");
    /// migration.close().await?;
    /// // Elsewhere: db.barrier("migration").wait().await?
    /// migration.open().await?;
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn barrier(&self, name: impl Into<String>) -> Barrier {
        Barrier {
            concord: self.clone(),
            place: Place::new(Kind::Barrier, name),
        }
    }

    /// Returns a double barrier with this name for `count` clients. All of them continue when that many have arrived.
    /// They can wait for each other again when they leave.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
    /// let shuffle = db.double_barrier("shuffle", 2);
    /// let (one, other) = tokio::try_join!(shuffle.enter(), shuffle.enter())?;
    /// // Both work now.
    /// tokio::try_join!(one.leave(), other.leave())?;
    /// // Both have finished.
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn double_barrier(&self, name: impl Into<String>, count: usize) -> DoubleBarrier {
        DoubleBarrier {
            request: LockRequest::for_guard(self, Place::new(Kind::DoubleBarrier, name)),
            count,
        }
    }
}

/// A barrier that clients close and open: see [`Concord::barrier`].
#[derive(Clone, Debug)]
pub struct Barrier {
    concord: Concord,
    place: Result<Place, Error>,
}

impl Barrier {
    /// Closes the barrier until a client opens it, even if this process ends. Returns the revision at which it was
    /// closed, by this or another client.
    ///
    /// # Errors
    ///
    /// `invalid_request` for an invalid name; otherwise those of [`Concord::put`].
    pub async fn close(&self) -> Result<Revision, Error> {
        let key = self.place.clone()?.shared();
        match self.concord.put(&key, "").if_absent().await {
            Ok(written) => Ok(written.revision),
            Err(error) if error.kind() == ErrorKind::ConditionFailed => {
                let current = error.current_record().map(|record| record.create_revision);
                current.ok_or(error)
            }
            Err(error) => Err(error),
        }
    }

    /// Opens the barrier. Returns whether it was closed.
    ///
    /// # Errors
    ///
    /// Those of [`Barrier::close`].
    pub async fn open(&self) -> Result<bool, Error> {
        let key = self.place.clone()?.shared();
        Ok(self.concord.delete(key).await?.existed)
    }

    /// Returns whether the barrier is closed.
    ///
    /// # Errors
    ///
    /// `invalid_request` for an invalid name; otherwise those of [`Concord::get`].
    pub async fn is_closed(&self) -> Result<bool, Error> {
        let key = self.place.clone()?.shared();
        Ok(self.concord.exists(key).await?.into_inner())
    }

    /// Waits until the barrier opens, even if it is closed again at once. The wait continues while the cluster has no
    /// leader. To limit it, use [`Barrier::wait_within`].
    ///
    /// # Errors
    ///
    /// `invalid_request` for an invalid name; otherwise those of [`Concord::get`] and [`Concord::watch`].
    pub async fn wait(&self) -> Result<(), Error> {
        let key = self.place.clone()?.shared();
        let mut first_closed_at = None;
        loop {
            let read = || self.concord.get(&key).uncached().into_future();
            let found = self.concord.patiently(read).await?;
            let Some(closed_at) = found.as_ref().map(Entry::create_revision) else {
                return Ok(());
            };
            // A later key shows that the barrier was open in between. One from a backup or from another cluster does not.
            let cluster = self.concord.cluster_changes();
            match first_closed_at {
                Some((known, first)) if known == cluster && closed_at > first => return Ok(()),
                Some(_) | None => first_closed_at = Some((cluster, closed_at)),
            }
            end_of(&self.concord, key.as_bytes(), found.revision).await?;
        }
    }

    /// Waits up to this time until the barrier is open. Returns whether it is open.
    ///
    /// # Errors
    ///
    /// Those of [`Barrier::wait`].
    pub async fn wait_within(&self, patience: Duration) -> Result<bool, Error> {
        Ok(within(patience, self.wait()).await?.is_some())
    }
}

/// A barrier for a number of clients: see [`Concord::double_barrier`].
#[derive(Clone, Debug)]
pub struct DoubleBarrier {
    request: LockRequest,
    count: usize,
}

/// A client that has passed a double barrier together with the others. It is a [`Guard`].
#[derive(Debug)]
#[must_use = "dropping this value leaves the barrier"]
pub struct Arrived {
    guard: Guard,
    place: Place,
    /// The tokens of all clients that passed together.
    all: Vec<Revision>,
}

impl DoubleBarrier {
    applies!();

    /// Waits until enough clients have arrived, including this one. If you drop the future, this client leaves.
    ///
    /// # Errors
    ///
    /// `compacted` if this node was so far behind that it cannot determine whether all clients were present at the
    /// same time; otherwise those of [`Lock::acquire`](super::Lock::acquire).
    pub async fn enter(&self) -> Result<Arrived, Error> {
        if self.count == 0 {
            return Err(Error::invalid_request(
                "the count of a double barrier must be 1 or more",
            ));
        }
        // The key of an attempt that this handle has given up must not count as another client.
        let queue = self.request.place.clone()?.prefix();
        self.request.concord.wait_for_abandoned(&queue).await?;
        let waiter = self.request.enter().await?;
        // The arrival may have let the others pass.
        let all = self.gather(&waiter).await.map_err(Error::after_write)?;
        Ok(Arrived {
            place: waiter.place().clone(),
            all,
            guard: Guard::new(waiter),
        })
    }

    /// Does the same as [`DoubleBarrier::enter`] for up to this time. Returns `None` if not enough clients arrived in
    /// time.
    ///
    /// # Errors
    ///
    /// Those of [`DoubleBarrier::enter`].
    pub async fn enter_within(&self, patience: Duration) -> Result<Option<Arrived>, Error> {
        within(patience, self.enter()).await
    }

    /// Follows the arrivals and departures change by change, starting at this client's own arrival. The clients that
    /// were present at the revision that completed the group therefore all get the same result, even if they read it
    /// late or the first one has already left.
    async fn gather(&self, waiter: &Waiter) -> Result<Vec<Revision>, Error> {
        let (concord, place) = (waiter.concord(), waiter.place());
        let begin = || async move {
            let line = WaitQueue::read(concord, place, Freshness::At(waiter.token())).await?;
            let watch = concord.watch().prefix(place.prefix());
            Ok((line, watch.from_revision(waiter.token().next()).await?))
        };
        let (line, mut watcher) = tokio::select! {
            biased;
            // The loss of the lease has priority.
            () = waiter.lease_lost() => return Err(waiter.lost_error()),
            begun = concord.through_outages(begin) => begun?,
        };
        let mut present: Vec<(_, Revision)> = line.holders.into_iter().map(known).collect();
        while present.len() < self.count {
            let batch = tokio::select! {
                biased;
                // The loss of the lease has priority.
                () = waiter.lease_lost() => return Err(waiter.lost_error()),
                batch = watcher.next() => batch,
            };
            let Some(batch) = batch.transpose()? else {
                return Err(waiter.lost_error());
            };
            for event in batch.events {
                match event.kind {
                    ChangeKind::Put => {
                        if let Some(record) = event.record.filter(|record| record.version == 1) {
                            present.push(known(Holder::new(record)));
                        }
                    }
                    ChangeKind::Delete | ChangeKind::Expire => {
                        if event.key == *waiter.key() {
                            return Err(waiter.lost_error());
                        }
                        present.retain(|(key, _)| *key != event.key);
                    }
                }
            }
        }
        Ok(present.into_iter().map(|(_, token)| token).collect())
    }
}

fn known(holder: Holder) -> (concord_core::key::Key, Revision) {
    (holder.key, holder.token)
}

impl Arrived {
    /// Leaves, and waits until all clients of the group have left. The wait continues while the cluster has no
    /// leader. A process that ended without leaving counts as gone when its lease expires.
    ///
    /// # Errors
    ///
    /// `lease_not_found` if this client had already lost its place; otherwise those of [`Concord::lease_revoke`],
    /// [`Concord::get`] and [`Concord::watch`].
    pub async fn leave(self) -> Result<(), Error> {
        let concord = self.guard.concord().clone();
        match self.guard.release().await {
            // The release continues in the background. The loop below waits for that too.
            Err(error) if concord.is_passing(&error) => {}
            released => released?,
        }
        loop {
            let line = concord
                .patiently(|| WaitQueue::read(&concord, &self.place, Freshness::Now))
                .await
                .map_err(Error::after_write)?;
            let mut others = line.holders.iter();
            let Some(other) = others.find(|holder| self.all.contains(&holder.token)) else {
                return Ok(());
            };
            end_of(&concord, other.key.as_bytes(), line.revision)
                .await
                .map_err(Error::after_write)?;
        }
    }
}

impl Deref for Arrived {
    type Target = Guard;

    fn deref(&self) -> &Guard {
        &self.guard
    }
}
