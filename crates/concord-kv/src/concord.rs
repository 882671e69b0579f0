//! The embedded handle: a node inside this process.
//!
//! Methods return builders, which run when awaited:
//!
//! ```no_run
//! use std::time::Duration;
//! use concord_kv::{Concord, Config};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let db = Concord::open(Config::at("./data")).await?;
//! db.put("session:7", "alice").ttl(Duration::from_secs(30)).await?;
//! let found = db.get("session:7").strong().await?;
//! assert_eq!(found.as_ref().and_then(|entry| entry.text()), Some("alice"));
//! db.shutdown().await?;
//! # Ok(())
//! # }
//! ```
//!
//! Not here: consensus (`concord-raft`), and the checks that all interfaces share (`service`).

pub mod access;
mod backup;
mod bulk;
mod cluster;
mod condition;
mod convert;
mod engine;
mod index;
mod lease;
mod operation;
mod query;
mod read;
mod restore;
mod scan;
mod subscription;
pub mod tenants;
pub mod txn;
mod watch;
mod write;

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use concord_auth::Read;
use concord_core::ids::{NodeId, Revision};
use concord_core::view::Statistics;
use concord_raft::NodeStatus;
use futures::future::{BoxFuture, FutureExt as _};
use tokio::runtime::Handle;

pub use self::backup::in_words as storage_in_words;
pub use self::backup::{
    BackupInfo, BackupStream, Backups, CleanedBackups, KeepBackups, ListedBackup, VerifiedBackup,
};
pub(crate) use self::backup::{BackupPlace, schedule as schedule_backups};
pub use self::bulk::{DeleteMany, GetMany, Item, PutMany, TouchMany};
pub use self::cluster::Readiness;
pub use self::condition::predicate;
pub use self::condition::{Conditional, Only};
pub use self::convert::IntoValue;
pub use self::convert::ttl_millis;
pub use self::index::{
    CreateIndex, DropIndex, GetIndex, IndexValue, ListIndexes, Lookup, LookupPage, Reindex,
};
pub use self::lease::{
    GetLease, HeldLease, LeaseGrant, LeaseInfo, LeaseKeepAlive, LeaseRevoke, Leased, ListLeases, Revoked,
};
pub use self::operation::Operation;
pub use self::query::{CountQuery, DeleteWhere, DeletedWhere, ExplainQuery, Query, QueryPage, RunQuery};
pub use self::read::{Exists, Get, GetDoc, GetSettings, GetTtl, History, HistoryEntries};
pub use self::restore::{RestoreOptions, RestoreProgress, RestoredBackup};
pub use self::scan::{Page, Scan};
pub use self::subscription::{
    AckSubscription, Acked, Consume, CreateSubscription, DeleteSubscription, GetSubscription,
    ListSubscriptions, ResetSubscription, SubscriptionInfo,
};
pub use self::watch::Watch;
pub use self::write::{Compact, Configure, Delete, Increment, Put, Stores, Touch, Write, WriteKind};

use crate::audit::AuditLog;
use crate::authorizer::Caller;
use crate::certificates::CertificateStatus;
use crate::compose::{self, OpenError, Running};
use crate::config::Config;
use crate::error::Error;
use crate::service::Service;

/// A node in this process: a durable, strongly consistent key-value store, alone or as a member of a cluster.
///
/// This handle has all permissions. For a handle with the permissions of a token, see [`Concord::as_principal`].
/// Clones share the node. It runs until [`Concord::shutdown`], or until the last clone is dropped and no interface
/// serves it.
///
/// A node works under any tokio runtime. A process can contain several nodes.
#[derive(Clone)]
pub struct Concord {
    inner: Arc<Inner>,
    caller: Caller,
    /// The idempotency key of this handle's change of the policy: see [`Concord::once`].
    once: Option<Arc<concord_auth::policy::KeyedRequest>>,
}

/// A weak reference to a node, which does not keep it running.
#[derive(Clone, Debug)]
pub struct WeakConcord(Weak<Inner>);

impl WeakConcord {
    /// Returns the node, if it still exists.
    pub(crate) fn upgrade(&self) -> Option<Concord> {
        let inner = self.0.upgrade()?;
        let caller = Caller::Embedder;
        Some(Concord {
            inner,
            caller,
            once: None,
        })
    }
}

struct Inner {
    service: Service,
    running: Running,
    request_timeout: Duration,
    /// The runtime of the node's tasks. The last handle can be dropped on any thread.
    runtime: Handle,
}

impl Concord {
    /// Opens the data directory of `config`, recovers its data, and starts the node.
    ///
    /// Returns when the node runs. A node that starts alone is the leader by then. A node that has seeds or joins a
    /// cluster may still wait for other nodes: see [`Concord::wait_until_ready`].
    ///
    /// # Errors
    ///
    /// [`OpenError`] if the configuration, the data directory or an address is not usable. No node runs in that case.
    ///
    /// # Panics
    ///
    /// Panics in a runtime without timers. `tokio::runtime::Builder` enables them with `enable_all()`.
    pub async fn open(config: impl Into<Config>) -> Result<Self, OpenError> {
        compose::open(config.into()).await
    }

    pub(crate) fn assemble(service: Service, running: Running, request_timeout: Duration) -> Self {
        let inner = Inner {
            service,
            running,
            request_timeout,
            runtime: Handle::current(),
        };
        Self {
            inner: Arc::new(inner),
            caller: Caller::Embedder,
            once: None,
        }
    }

    /// Returns a handle to the same node that has the permissions of this token.
    ///
    /// Concord checks the token for each operation, with the permissions that it has at that moment. An operation
    /// fails with `unauthorized` if the token is unknown or has expired, and with `forbidden` if its permissions are
    /// not sufficient. Reads of many keys omit the keys that the token may not read.
    ///
    /// The handle that [`Concord::open`] returns has all permissions, because a program that embeds a node has access
    /// to its data anyway.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path()).with_auth()).await?;
    /// let token = db.create_token().role("viewer").await?;
    /// let reader = db.as_principal(token.secret.expose());
    /// reader.get("greeting").await?;
    /// assert!(reader.put("greeting", "no").await.is_err());
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn as_principal(&self, token: &str) -> Self {
        self.on_behalf_of(Caller::showing(token))
    }

    /// Returns a handle to the same node that acts for `caller`.
    #[doc(hidden)]
    pub fn on_behalf_of(&self, caller: Caller) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
            caller,
            once: None,
        }
    }

    /// Returns a reference that does not keep the node running.
    #[doc(hidden)]
    pub fn downgrade(&self) -> WeakConcord {
        WeakConcord(Arc::downgrade(&self.inner))
    }

    /// Returns the secret of the first token, which has all permissions.
    ///
    /// Waits until a first token exists. The secret is returned once, and only if this node has just created the
    /// token with a random secret ([`Config::root_token`]). Otherwise the result is `None`: the token existed before,
    /// or another node created it.
    pub async fn root_token(&self) -> Option<access::Secret> {
        let made = self.inner.running.take_root()?;
        made.await.ok().flatten()
    }

    /// Returns the id of this node.
    pub fn node_id(&self) -> NodeId {
        self.inner.running.node_id()
    }

    /// Returns the revision that this node has applied. Does not wait or use the network.
    pub fn revision(&self) -> Revision {
        self.service().revision()
    }

    /// Returns the address of the HTTP listener, if there is one.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.inner.running.interface_address("http")
    }

    /// Returns the address of the listener for clients of etcd, if there is one.
    pub fn etcd_address(&self) -> Option<SocketAddr> {
        self.inner.running.interface_address("etcd")
    }

    /// Returns the address of the listener that serves only metrics, if there is one.
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.inner.running.interface_address("metrics")
    }

    /// Returns the address at which other nodes reach this one, if it has one.
    pub fn peer_address(&self) -> Option<String> {
        self.inner.running.peer_address().map(str::to_owned)
    }

    /// Returns the UDP address of gossip, if it is enabled.
    pub fn gossip_address(&self) -> Option<std::net::SocketAddr> {
        self.inner.running.gossip_address()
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

    /// Returns the certificates that this node's listeners use now, and when they expire.
    ///
    /// # Errors
    ///
    /// `forbidden` if the caller has no permission.
    pub fn certificates(&self) -> Result<Vec<CertificateStatus>, Error> {
        self.service().view_now(&self.caller, &Read::Status)?;
        Ok(self.inner.running.certificates().status())
    }

    /// Returns how much data this node stores. Does not wait or use the network.
    ///
    /// # Errors
    ///
    /// `forbidden` if the caller has no permission.
    pub fn statistics(&self) -> Result<Statistics, Error> {
        let seen = self.service().view_now(&self.caller, &Read::Status)?;
        Ok(seen.view().statistics())
    }

    /// Returns the audit log of this node: each request with its caller and its outcome.
    pub fn audit(&self) -> AuditLog<'_> {
        AuditLog::new(self)
    }

    /// Stops the node.
    ///
    /// The node reports that it is not ready, and continues to serve requests for the drain time of its interfaces.
    /// Then it ends watches, completes requests in flight, transfers leadership, closes the log, and delivers the
    /// last events to the program's callbacks. From then on the handle and its clones answer `shutting_down`. A
    /// second call waits for the first one.
    ///
    /// # Errors
    ///
    /// `storage_failed` if the log could not be closed correctly. Acknowledged writes are safe.
    pub async fn shutdown(&self) -> Result<(), Error> {
        self.stop().await
    }

    /// Compiled only in this crate, like `compose::open`.
    #[inline(never)]
    fn stop(&self) -> BoxFuture<'_, Result<(), Error>> {
        self.stop_all().boxed()
    }

    async fn stop_all(&self) -> Result<(), Error> {
        self.inner.running.drain(self.service().node()).await;
        // Watches do not end by themselves, and the listener waits for its requests.
        self.service().end_watches();
        // The same applies to a request for a backup whose bucket does not respond.
        self.service().backups().close();
        let stopped = self.inner.running.shutdown(self.service().node()).await;
        // Requests that were in flight have written their audit records by now.
        self.service().audit().close().await;
        self.service().traces().flush().await;
        self.service().telemetry().close().await;
        stopped
    }

    /// Returns the service through which interfaces send their requests.
    #[doc(hidden)]
    pub fn service(&self) -> &Service {
        &self.inner.service
    }

    /// Returns the caller that this handle acts for: for interfaces.
    #[doc(hidden)]
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Returns the default timeout of an operation: for interfaces.
    #[doc(hidden)]
    pub fn request_timeout(&self) -> Duration {
        self.inner.request_timeout
    }

    /// Returns the tasks and listeners that run beside the node: for interfaces.
    #[doc(hidden)]
    pub fn running(&self) -> &Running {
        &self.inner.running
    }
}

/// Stops a node that no handle refers to, so that its directory can be opened again. This happens in the background,
/// because a drop cannot wait. To wait for the end, call [`Concord::shutdown`].
impl Drop for Inner {
    fn drop(&mut self) {
        if self.running.is_stopped() {
            return;
        }
        let (node, temporary) = (self.service.node().clone(), self.running.temporary());
        // If the runtime has ended, the node's tasks have ended too, and this task is dropped immediately.
        self.runtime.spawn(async move {
            node.shutdown().boxed().await;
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

impl fmt::Debug for Concord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Concord")
            .field("node_id", &self.node_id())
            .field("revision", &self.revision())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use tokio::runtime::Runtime;

    use super::Concord;
    use crate::config::Config;
    use crate::index::IndexProgress;

    const PATIENCE: Duration = Duration::from_secs(20);

    #[test]
    fn a_node_stops_when_its_last_handle_is_dropped_outside_of_the_runtime() {
        let runtime = Runtime::new().unwrap();
        let db = runtime.block_on(Concord::open(Config::temporary())).unwrap();
        let mut stopped = db.service().node().stopped();
        drop(db);
        let stop = async { tokio::time::timeout(PATIENCE, stopped.wait_for(Option::is_some)).await };
        assert!(runtime.block_on(stop).is_ok(), "the node still runs");
    }

    #[test]
    fn a_data_directory_can_be_opened_again_after_its_runtime_has_ended() {
        let directory = tempfile::tempdir().unwrap();
        for run in 1..=2 {
            let runtime = Runtime::new().unwrap();
            let db = runtime
                .block_on(Concord::open(Config::at(directory.path())))
                .unwrap();
            let runs = runtime.block_on(async { db.increment("runs", 1).await });
            assert_eq!(runs.unwrap().value, run);
            drop(runtime);
            drop(db);
        }
    }

    /// The runtime has one thread, so the node cannot stop before this test waits.
    #[tokio::test]
    async fn a_temporary_directory_exists_until_the_node_has_stopped() {
        let config = Config::temporary();
        let path = config.data_dir.clone();
        let temporary = Arc::downgrade(config.temporary.as_ref().unwrap());
        drop(Concord::open(config).await.unwrap());
        assert!(path.exists());
        let removed = async {
            while temporary.strong_count() > 0 {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(PATIENCE, removed).await.unwrap();
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn a_node_that_has_stopped_never_becomes_ready() {
        let db = Concord::open(Config::temporary()).await.unwrap();
        db.shutdown().await.unwrap();
        let waited = tokio::time::timeout(PATIENCE, db.wait_until_ready(Duration::MAX)).await;
        let error = waited.expect("it is still waited for").unwrap_err();
        assert_eq!(error.kind(), crate::ErrorKind::NotReady, "{error}");
    }

    /// A client reads the first page from one node, and the next one from a node that is behind.
    #[tokio::test]
    async fn a_page_waits_until_the_node_has_the_revision_of_the_first_one() {
        let (ahead, behind) = (
            Concord::open(Config::temporary()),
            Concord::open(Config::temporary()),
        );
        let (ahead, behind) = (ahead.await.unwrap(), behind.await.unwrap());
        for db in [&ahead, &behind] {
            db.create_index("i", "value").await.unwrap();
            db.put_many([("a", "1"), ("b", "2")]).await.unwrap();
            while db.index("i").await.unwrap().progress != IndexProgress::Ready {
                tokio::task::yield_now().await;
            }
        }
        while ahead.put("c", "3").await.unwrap().revision <= behind.get("a").await.unwrap().revision {}
        let scanned = ahead.scan().limit(1).await.unwrap();
        let found = ahead.query().limit(1).keys().await.unwrap();
        let looked_up = ahead.lookup("i").limit(1).await.unwrap();
        // Polled last, so that the pages are requested before.
        let catch_up = async { while behind.put("c", "3").await.unwrap().revision < looked_up.revision {} };
        let (scanned, found, looked_up, ()) = tokio::join!(
            behind.scan().limit(1).eventual().cursor(scanned.cursor.unwrap()),
            behind
                .query()
                .limit(1)
                .eventual()
                .cursor(found.cursor.unwrap())
                .keys(),
            behind
                .lookup("i")
                .limit(1)
                .eventual()
                .cursor(looked_up.cursor.unwrap()),
            catch_up,
        );
        assert_eq!(scanned.unwrap().records.len(), 1);
        assert_eq!(found.unwrap().records.len(), 1);
        assert_eq!(looked_up.unwrap().records.len(), 1);
        ahead.shutdown().await.unwrap();
        behind.shutdown().await.unwrap();
    }

    #[tokio::test]
    async fn an_operation_accepts_any_timeout() {
        let db = Concord::open(Config::temporary()).await.unwrap();
        db.wait_until_ready(Duration::MAX).await.unwrap();
        let mut changes = db.watch().progress(Duration::MAX).await.unwrap();
        db.put("key", "value").timeout(Duration::MAX).await.unwrap();
        db.scan().strong().timeout(Duration::MAX).await.unwrap();
        assert!(changes.next().await.unwrap().is_ok());
        db.shutdown().await.unwrap();
    }
}
