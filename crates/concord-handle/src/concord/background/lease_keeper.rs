//! Renews a lease from a thread of its own while the runtime of its holder is blocked.
//!
//! The holder's own renewals stay in its runtime. This thread sends one only if they are overdue, and only for a limited
//! time, so that a process that hangs for good loses its lease.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::LeaseId;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::concord::{Concord, HeldLease, by_backend, spans};
use crate::error::{Error, ErrorKind};
use crate::limits::LEASE_MARGIN;

/// The runtime of the thread, which lasts as long as the process.
static RUNTIME: Mutex<Option<Handle>> = Mutex::new(None);

/// While this value exists, the thread looks after a lease.
pub(crate) struct LeaseKeeper {
    task: Option<JoinHandle<()>>,
    until: Arc<Mutex<Instant>>,
    trust: Arc<LeaseTrust>,
}

/// Knows whether a lease is certainly alive, by the renewals of its holder and by those of the thread.
pub(crate) struct LeaseTrust {
    by_holder: Box<dyn Fn() -> bool + Send + Sync>,
    by_thread_until: Mutex<Option<Instant>>,
}

impl LeaseTrust {
    pub(crate) fn is_alive(&self) -> bool {
        (self.by_holder)()
            || self
                .by_thread_until
                .lock()
                .is_some_and(|until| Instant::now() < until)
    }
}

impl LeaseKeeper {
    pub(crate) fn start(db: &Concord, lease: &HeldLease, ttl: Duration) -> Self {
        let until = Arc::new(Mutex::new(Instant::now()));
        let trust = Arc::new(LeaseTrust {
            by_holder: Box::new(lease.liveness()),
            by_thread_until: Mutex::new(None),
        });
        let spawn = || {
            let work = look_after(
                db.clone(),
                lease.id(),
                ttl,
                lease.alive_until(),
                Arc::clone(&until),
                Arc::clone(&trust),
            );
            let runtime =
                runtime().inspect_err(|error| tracing::warn!(%error, "cannot start the thread for leases"));
            Some(runtime.ok()?.spawn(spans::untraced(work)))
        };
        let task = db.works_without_this_runtime().then(spawn).flatten();
        Self { task, until, trust }
    }

    pub(crate) fn trust(&self) -> Arc<LeaseTrust> {
        Arc::clone(&self.trust)
    }

    /// Sets the time after which the thread no longer renews the lease.
    pub(crate) fn renew_until(&self, until: Instant) {
        *self.until.lock() = until;
    }
}

impl Drop for LeaseKeeper {
    fn drop(&mut self) {
        self.task.iter().for_each(JoinHandle::abort);
    }
}

async fn look_after(
    db: Concord,
    id: LeaseId,
    ttl: Duration,
    alive_until: impl Fn() -> Option<Instant>,
    until: Arc<Mutex<Instant>>,
    trust: Arc<LeaseTrust>,
) {
    while let Some(alive_until) = alive_until() {
        let now = Instant::now();
        // The holder renews after a third of the time to live. This is after half of it.
        if alive_until < now + ttl * 2 / 5 && now < *until.lock() {
            match db.renew_from_other_thread(id, ttl / 3).await {
                Ok(()) => {
                    *trust.by_thread_until.lock() = Some(now + (ttl - ttl / LEASE_MARGIN));
                    sleep(ttl / 8).await;
                }
                Err(error) if error.kind() == ErrorKind::LeaseNotFound => return,
                Err(error) => tracing::debug!(%error, "cannot renew the lease of a blocked runtime"),
            }
        }
        sleep(ttl / 8).await;
    }
}

impl Concord {
    /// Returns whether a request from another thread can succeed while the runtime of the caller is blocked. A simulated
    /// node or link cannot answer one.
    fn works_without_this_runtime(&self) -> bool {
        #[cfg(feature = "embedded")]
        if self.guest().is_some() {
            return true;
        }
        by_backend!(self, local => !local.shares_runtime(), remote => remote.calls.is_http())
    }

    async fn renew_from_other_thread(&self, id: LeaseId, timeout: Duration) -> Result<(), Error> {
        let renew = async |db: &Self| db.lease_keep_alive(id).timeout(timeout).await.map(drop);
        #[cfg(feature = "embedded")]
        if let Some((db, connection)) = self.second_connection() {
            return tokio::select! {
                biased;
                // An answer counts also if the connection has ended since.
                renewed = renew(&db) => renewed,
                ended = connection => Err(ended),
            };
        }
        renew(self).await
    }
}

fn runtime() -> io::Result<Handle> {
    let mut known = RUNTIME.lock();
    if let Some(runtime) = &*known {
        return Ok(runtime.clone());
    }
    // The thread builds the runtime itself: after a failure, async code could not drop it.
    let (sender, built) = std::sync::mpsc::sync_channel(1);
    let thread = std::thread::Builder::new().name("concord-leases".to_owned());
    thread.spawn(move || match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            drop(sender.send(Ok(runtime.handle().clone())));
            runtime.block_on(std::future::pending::<()>());
        }
        Err(error) => drop(sender.send(Err(error))),
    })?;
    Ok(known.insert(built.recv().map_err(io::Error::other)??).clone())
}
