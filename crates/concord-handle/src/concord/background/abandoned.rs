//! Revokes the leases that nobody renews any more, also after an outage.
//!
//! An outage extends all leases, so such a lease would otherwise keep its lock for a whole TTL after it. Each lease gets one
//! attempt at once. After that, one task retries for all leases of a handle. It has the handle only during an attempt, because
//! a node runs for as long as a handle exists.

use std::collections::BTreeMap;
use std::time::Duration;

use concord_core::ids::LeaseId;
use futures::stream::{self, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use crate::concord::weak::WeakConcord;
use crate::concord::{Concord, spans};
use crate::error::{Error, ErrorKind};
use crate::limits::SHUTDOWN_RELEASES_MAX;

/// The pause between two rounds of retries.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The number of leases that a handle keeps. Any further one gets only its first attempt, and then expires.
const LEASES_MAX: usize = 65_536;

/// The leases of a handle whose revocation has no answer yet.
#[derive(Default)]
pub(super) struct Leases {
    state: Mutex<State>,
    /// Signals each answer.
    answered: Notify,
}

#[derive(Default)]
struct State {
    leases: BTreeMap<LeaseId, Lease>,
    /// The task that retries. It may have ended with its runtime.
    task: Option<JoinHandle<()>>,
}

struct Lease {
    /// The handle whose token may revoke the lease.
    owner: WeakConcord,
    /// The prefix of the queue in which the lease may have a key.
    queue: Option<String>,
    has_failed: bool,
}

impl Concord {
    /// Revokes a lease that was granted for a key which is no longer needed. The future makes the first attempt. If that
    /// meets an outage, or the future is dropped, the revocation continues in the background.
    pub(crate) fn abandon_lease(&self, id: LeaseId) -> impl Future<Output = ()> + Send + use<> {
        self.abandon_lease_in(id, None)
    }

    /// Does the same for a lease with a key in this queue. [`Concord::wait_for_abandoned`] knows of it at once.
    pub(crate) fn abandon_lease_in(
        &self,
        id: LeaseId,
        queue: Option<String>,
    ) -> impl Future<Output = ()> + Send + use<> {
        let mut state = self.background().abandoned.state.lock();
        if state.leases.len() < LEASES_MAX {
            let lease = Lease {
                owner: WeakConcord::of(self),
                queue,
                has_failed: false,
            };
            state.leases.insert(id, lease);
        }
        let first = FirstAttempt(self.clone(), id);
        async move {
            first.0.try_revoke(id).await;
            drop(first);
        }
    }

    /// Waits until this handle has no abandoned lease in a queue.
    ///
    /// # Errors
    ///
    /// `timeout` if the cluster does not answer within the timeout of a request.
    pub(crate) async fn wait_for_abandoned(&self, queue: &str) -> Result<(), Error> {
        let abandoned = &self.background().abandoned;
        let is_in_queue = |lease: &Lease| lease.queue.as_deref() == Some(queue);
        let must_wait = || {
            let mut state = abandoned.state.lock();
            let must_wait = state.leases.values().any(is_in_queue);
            if must_wait {
                // The runtime in which the lease was abandoned may have ended.
                state.ensure_task(self);
            }
            must_wait
        };
        let revoked = async {
            loop {
                let answered = abandoned.answered.notified();
                if !must_wait() {
                    return;
                }
                answered.await;
            }
        };
        let revoked = tokio::time::timeout(self.request_timeout(), revoked).await;
        revoked.map_err(|_| {
            let message = "the cluster has not removed the key of an earlier attempt in time";
            Error::new(ErrorKind::Timeout, message)
        })
    }

    /// Returns whether the revocation is over. Otherwise a retry may succeed.
    async fn try_revoke(&self, id: LeaseId) -> bool {
        let revoke = |concord: Self| async move { concord.lease_revoke(id).await };
        if let Err(error) = Self::within_rate(self.request_timeout(), || self.undoing(revoke)).await {
            if self.is_passing(&error) && !self.is_shutting_down() {
                self.log_retry("the revocation of a lease", &error);
                return false;
            }
            tracing::debug!(%error, lease = id.get(), "cannot revoke the lease: it has ended, or will expire");
        }
        let abandoned = &self.background().abandoned;
        abandoned.state.lock().leases.remove(&id);
        abandoned.answered.notify_waiters();
        true
    }

    /// Retries the failed revocations, up to the first that fails again. Returns whether any is left.
    async fn retry_revocations(&self) -> bool {
        let state = &self.background().abandoned.state;
        if self.may_reach_cluster() || self.is_shutting_down() {
            let failed: Vec<_> = (state.lock().leases.iter())
                .filter(|(_, lease)| lease.has_failed)
                .filter_map(|(id, lease)| Some((*id, lease.owner.upgrade()?)))
                .collect();
            let attempts = stream::iter(failed).map(|(id, owner)| async move { owner.try_revoke(id).await });
            let mut attempts = attempts.buffer_unordered(SHUTDOWN_RELEASES_MAX);
            while attempts.next().await == Some(true) {}
        }
        let mut state = state.lock();
        let is_any_left = state.leases.values().any(|lease| lease.has_failed);
        if !is_any_left {
            state.task = None;
        }
        is_any_left
    }
}

/// Leaves a lease to the task if its first attempt has failed, or was cancelled.
struct FirstAttempt(Concord, LeaseId);

impl Drop for FirstAttempt {
    fn drop(&mut self) {
        let Self(concord, id) = self;
        let mut state = concord.background().abandoned.state.lock();
        if let Some(lease) = state.leases.get_mut(id) {
            lease.has_failed = true;
            state.ensure_task(concord);
        }
    }
}

impl State {
    fn ensure_task(&mut self, concord: &Concord) {
        if self.task.as_ref().is_none_or(JoinHandle::is_finished)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            self.task = Some(runtime.spawn(spans::untraced(keep_retrying(WeakConcord::of(concord)))));
        }
    }
}

async fn keep_retrying(handle: WeakConcord) {
    loop {
        tokio::time::sleep(RETRY_PAUSE).await;
        let Some(concord) = handle.upgrade() else {
            return;
        };
        if !concord.retry_revocations().await {
            return;
        }
    }
}
