//! Releases the guards, places in queues and registrations of a handle when it shuts down.
//!
//! ```text
//!   guards report their loss ─▶ `Election::run` drops its work ─▶ leases are revoked ─▶ the handle stops
//! ```
//!
//! In this order, no guard says that it is held while another client has its lock.

use std::collections::BTreeMap;

use concord_core::ids::LeaseId;
use futures::stream::{self, StreamExt as _};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OnceCell, watch};

use super::detached;
use crate::concord::{Concord, by_backend};
use crate::error::{Error, ErrorKind};
use crate::limits::{SHUTDOWN_RELEASE_TIMEOUT, SHUTDOWN_RELEASES_MAX};

/// The leases that a shutdown revokes.
#[derive(Default)]
pub(super) struct Leases {
    /// Each lease with the handle that has granted it, whose token may revoke it.
    owners: Mutex<BTreeMap<LeaseId, Concord>>,
    has_ended: watch::Sender<bool>,
    /// Has one receiver for each piece of work that runs under a guard.
    working: watch::Sender<()>,
    released: OnceCell<()>,
}

/// While this value exists, a shutdown of the handle revokes the lease.
#[derive(Debug)]
pub(crate) struct TrackedLease {
    concord: Concord,
    id: LeaseId,
}

impl Drop for TrackedLease {
    fn drop(&mut self) {
        self.concord.background().leases.owners.lock().remove(&self.id);
    }
}

fn shut_down() -> Error {
    Error::new(ErrorKind::ShuttingDown, "the handle was shut down")
}

impl Concord {
    /// Lets a shutdown revoke this lease. Call it before a key is attached.
    pub(crate) fn track_lease(&self, id: LeaseId) -> Result<TrackedLease, Error> {
        // A shutdown sets its flag before it reads the list, so it finds every lease that passes the check.
        self.background().leases.owners.lock().insert(id, self.clone());
        let tracked = TrackedLease {
            concord: self.clone(),
            id,
        };
        self.check_running().map(|()| tracked)
    }

    /// Delays the release of guards until the returned value is dropped, for a limited time.
    pub(crate) fn delay_release(&self) -> watch::Receiver<()> {
        self.background().leases.working.subscribe()
    }

    /// Returns whether [`Concord::shutdown`] has begun.
    pub(crate) fn is_shutting_down(&self) -> bool {
        *self.background().leases.has_ended.borrow() || self.is_stopped()
    }

    /// Fails with `shutting_down` if [`Concord::shutdown`] has begun.
    pub(crate) fn check_running(&self) -> Result<(), Error> {
        if self.is_shutting_down() {
            Err(shut_down())
        } else {
            Ok(())
        }
    }

    /// Completes when [`Concord::shutdown`] begins.
    pub(crate) async fn shutdown_begun(&self) -> Error {
        let mut has_ended = self.background().leases.has_ended.subscribe();
        drop(has_ended.wait_for(|has_ended| *has_ended).await);
        shut_down()
    }

    /// Releases all guards, and then stops the node or the connections.
    pub(in crate::concord) async fn release_and_stop(&self) -> Result<(), Error> {
        let leases = &self.background().leases;
        leases.has_ended.send_replace(true);
        if leases.owners.lock().is_empty() || Handle::try_current().is_err() {
            return self.stop_backend().await;
        }
        // In a task, because the caller may be work that the loss of its guard cancels.
        let concord = self.clone();
        let stopped = detached(async move {
            concord.release_guards().await;
            concord.stop_backend().await
        });
        stopped.await?
    }

    /// Stops the node or the connections. Leases remain until they expire, as after a crash.
    pub(crate) async fn stop_backend(&self) -> Result<(), Error> {
        by_backend!(self, local => local.shutdown().await, remote => remote.close().await)
    }

    /// Ends all guards, also later ones, and revokes their leases. A second call waits for the first one.
    #[doc(hidden)]
    pub async fn release_guards(&self) {
        let leases = &self.background().leases;
        leases.has_ended.send_replace(true);
        leases.released.get_or_init(|| self.revoke_all(leases)).await;
    }

    async fn revoke_all(&self, leases: &Leases) {
        drop(tokio::time::timeout(SHUTDOWN_RELEASE_TIMEOUT, leases.working.closed()).await);
        let owners = leases.owners.lock().clone();
        let revocations = stream::iter(owners)
            .map(|(id, owner)| async move { owner.lease_revoke(id).timeout(SHUTDOWN_RELEASE_TIMEOUT).await });
        let mut revocations = revocations.buffer_unordered(SHUTDOWN_RELEASES_MAX);
        while let Some(revoked) = revocations.next().await {
            if let Err(error) = revoked
                && error.kind() != ErrorKind::LeaseNotFound
            {
                tracing::warn!(%error, "cannot release a guard at the shutdown: its lease will expire");
                // Each further lease would wait for the same timeout.
                if self.is_outage(&error)
                    || error.may_have_written()
                    || error.kind() == ErrorKind::ShuttingDown
                {
                    return;
                }
            }
        }
    }
}
