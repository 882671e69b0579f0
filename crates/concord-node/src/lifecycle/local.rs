//! A running node, on behalf of one caller.
//!
//! This is what a handle and an interface use: [`LocalNode::perform`] for a write, [`LocalNode::view`] for a read, and
//! [`Service::watch`] for a watch. Each of them authorizes the caller.

mod cluster;
pub(crate) mod comparisons;
pub(crate) mod directory_facts;
mod engine;
pub(crate) mod latest;
mod overdue;
mod recovery;
mod reference;
pub(crate) mod running;
mod secret;
pub(crate) mod trials;

use std::any::Any;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use concord_auth::Read;
use concord_auth::policy::KeyedRequest;
use concord_core::IdempotencyKey;
use concord_core::opaque::Opaque;
use concord_core::options::{CompressionMode, ReadConsistency, ReadPlan};
use concord_core::reply::Reply;
use concord_core::request::Request;
use concord_raft::{NodeStatus, StopReason};
use futures::future::{BoxFuture, FutureExt as _};
use tokio::runtime::Handle;
use tokio::sync::watch;

pub use self::cluster::Readiness;
use self::latest::Latest;
use self::reference::Reference;
use self::running::Running;
use crate::error::Error;
use crate::requests::authorizer::Caller;
use crate::requests::service::{AuthorizedView, Service};

/// How long requests in flight may delay the stop of a node whose cluster has a record.
const REQUESTS_BEFORE_CLOSING: Duration = Duration::from_secs(1);

/// A node in this process, and the caller for whom it acts. Clones share the node. It runs until
/// [`LocalNode::shutdown`], or until the last clone is dropped.
#[derive(Clone)]
pub struct LocalNode {
    inner: Arc<Reference<Inner>>,
    caller: Caller,
    /// The idempotency key of a change of the policy: see [`LocalNode::once`].
    once: Option<Arc<KeyedRequest>>,
    request_timeout: Duration,
}

/// A reference to a node that does not keep it running.
#[derive(Clone, Debug)]
pub struct WeakNode(Weak<Inner>);

impl WeakNode {
    /// Returns the node with all permissions, if it still exists.
    #[doc(hidden)]
    pub fn upgrade(&self) -> Option<LocalNode> {
        self.0.upgrade().map(LocalNode::of)
    }
}

struct Inner {
    service: Opaque<Latest<Service>>,
    running: Opaque<Running>,
    request_timeout: Duration,
    /// The runtime of the node's tasks. The last handle can be dropped on any thread.
    runtime: Handle,
    handle_state: std::sync::OnceLock<Box<dyn Any + Send + Sync>>,
    /// The clock of a test, and the number of this node in that test.
    #[cfg(feature = "testing")]
    test_clock: std::sync::OnceLock<(Arc<crate::testing::TestClock>, usize)>,
}

impl LocalNode {
    pub(crate) fn assemble(service: Service, running: Running, request_timeout: Duration) -> Self {
        Self::of(Arc::new(Inner {
            service: Latest::new(service).into(),
            running: running.into(),
            request_timeout,
            runtime: Handle::current(),
            handle_state: std::sync::OnceLock::new(),
            #[cfg(feature = "testing")]
            test_clock: std::sync::OnceLock::new(),
        }))
    }

    fn of(inner: Arc<Inner>) -> Self {
        Self {
            request_timeout: inner.request_timeout,
            inner: Reference::new(inner),
            caller: Caller::Embedder,
            once: None,
        }
    }

    /// Returns the same node, acting for `caller`.
    #[must_use]
    pub fn on_behalf_of(&self, caller: Caller) -> Self {
        Self {
            inner: self.inner.for_this_thread(),
            caller,
            once: None,
            request_timeout: self.request_timeout,
        }
    }

    /// Returns the same node with another default timeout.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.request_timeout = timeout.min(crate::limits::REQUEST_TIMEOUT_MAX);
        self
    }

    /// Returns the same node for one change of the policy, which is applied once for this `key`. `request` tells a
    /// repetition from another request with the same key.
    #[must_use]
    pub fn once(mut self, key: IdempotencyKey, request: &[u8]) -> Self {
        self.once = Some(Arc::new(KeyedRequest::new(key, request)));
        self
    }

    /// Returns what [`LocalNode::once`] has set.
    pub fn keyed_request(&self) -> Option<&KeyedRequest> {
        self.once.as_deref()
    }

    /// Returns a reference that does not keep the node running.
    pub fn downgrade(&self) -> WeakNode {
        WeakNode(self.inner.downgrade())
    }

    /// Returns the service, which authorizes and executes requests.
    #[inline]
    pub fn service(&self) -> &Service {
        self.inner.service.get()
    }

    /// Makes all handles use the service of a new consensus node.
    pub(crate) fn replace_service(&self, service: Service) {
        self.inner.service.replace(service);
    }

    /// Returns a receiver that holds the reason once the node has stopped for good. A node that starts again by itself, for
    /// example after a recovery, has not.
    pub fn stopped(&self) -> watch::Receiver<Option<StopReason>> {
        let ended = self.running().ended.get().cloned();
        ended.unwrap_or_else(|| self.service().node().stopped())
    }

    /// Returns the caller for whom this node acts.
    pub const fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Returns the default timeout of an operation.
    pub const fn request_timeout(&self) -> Duration {
        self.request_timeout
    }

    /// Returns the tasks and listeners that run beside the node.
    pub fn running(&self) -> &Running {
        &self.inner.running
    }

    /// Returns whether the node runs in the runtime of the calling task.
    pub fn shares_runtime(&self) -> bool {
        Handle::try_current().is_ok_and(|current| current.id() == self.inner.runtime.id())
    }

    /// Returns the state that all handles of this node share. Its type belongs to `concord-handle`.
    #[doc(hidden)]
    pub fn handle_state<T: Any + Default + Send + Sync>(&self) -> &T {
        let state = self.inner.handle_state.get_or_init(|| Box::new(T::default()));
        state.downcast_ref().expect("all handles use one type")
    }

    /// Returns the clock that a test has set for the holders of leases, and the number of this node in that test.
    #[cfg(feature = "testing")]
    pub fn test_clock(&self) -> &std::sync::OnceLock<(Arc<crate::testing::TestClock>, usize)> {
        &self.inner.test_clock
    }

    /// Returns the default requirements of a read.
    pub const fn read_plan(&self) -> ReadPlan {
        ReadPlan::new(ReadConsistency::Leader, self.request_timeout)
    }

    /// Authorizes a command, applies it once and records the outcome.
    ///
    /// # Errors
    ///
    /// The rejection of the command, or the reason why it was not applied. Only `outcome_unknown` may have written.
    pub fn perform(
        &self,
        request: impl Into<Request> + Send,
        packing: CompressionMode,
        timeout: Duration,
    ) -> impl Future<Output = Result<Reply, Error>> + Send {
        self.service().perform(&self.caller, request, packing, timeout)
    }

    /// Returns a view for a request about `subject`. The caller may read only what `request` names.
    ///
    /// # Errors
    ///
    /// `forbidden`, `unauthorized`; `no_quorum`, `not_ready`, `timeout`, `overloaded`.
    pub async fn view<S: Send>(
        &self,
        subject: S,
        request: fn(&S) -> Read<'_>,
        plan: &ReadPlan,
    ) -> Result<AuthorizedView, Error> {
        match self
            .service()
            .view_if_ready(self.caller(), &request(&subject), plan)
        {
            Some(seen) => seen,
            // Boxed, so that the future of a read without a wait stays small.
            None => {
                let read = self.service().view(self.caller(), subject, request, plan);
                Box::pin(read).await.map(|(_, seen)| seen)
            }
        }
    }

    /// Returns the state of this node and its view of the cluster.
    ///
    /// # Errors
    ///
    /// `forbidden` if the caller has no permission.
    pub fn status(&self) -> Result<NodeStatus, Error> {
        let (mut status, _) = self.service().status(&self.caller)?;
        status
            .warnings
            .extend(self.inner.running.certificates().warnings());
        status.warnings.extend(self.service().clock_warning());
        Ok(status)
    }

    /// Stops the node: see `Concord::shutdown`.
    ///
    /// The future is boxed, so that it is compiled only in this crate.
    #[inline(never)]
    pub fn shutdown(&self) -> BoxFuture<'_, Result<(), Error>> {
        self.stop_all().boxed()
    }

    async fn stop_all(&self) -> Result<(), Error> {
        self.finish_before_stop().await;
        self.inner.running.drain(self.service().node()).await;
        drop(self.inner.running.reopening.lock().await);
        // Watches do not end by themselves, and the listener waits for its requests.
        self.service().end_watches();
        let (backups, node) = (self.service().backups(), self.service().node());
        if node.status().epoch.is_some() {
            // The last voter needs the place until it has stopped, and a slow request must not use up its time.
            drop(tokio::time::timeout(REQUESTS_BEFORE_CLOSING, self.inner.running.close_interfaces()).await);
            node.shutdown().boxed().await;
        }
        // The same applies to a request for a backup whose bucket does not respond.
        backups.close().await;
        let stopped = self.inner.running.shutdown(node).await;
        // Requests that were in flight have written their audit records by now.
        self.service().audit().close().await;
        self.service().traces().flush().await;
        self.service().telemetry().close().await;
        if let Some(after_stop) = self.inner.running.after_stop.lock().take() {
            after_stop(node);
        }
        stopped
    }
}

/// Stops a node that no handle refers to, so that its directory can be opened again. This happens in the background,
/// because a drop cannot wait. To wait for the end, call [`LocalNode::shutdown`].
impl Drop for Inner {
    fn drop(&mut self) {
        if self.running.is_stopped() {
            return;
        }
        let (node, temporary) = (self.service.get().node().clone(), self.running.temporary());
        let after_stop = self.running.after_stop.lock().take();
        // If the runtime has ended, the node's tasks have ended too, and this task is dropped immediately.
        self.runtime.spawn(async move {
            node.shutdown().boxed().await;
            if let Some(after_stop) = after_stop {
                after_stop(&node);
            }
            // The node uses its directory until here.
            drop(temporary);
        });
    }
}

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inner").finish_non_exhaustive()
    }
}

impl fmt::Debug for LocalNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalNode")
            .field("node_id", &self.running().node_id())
            .finish_non_exhaustive()
    }
}
