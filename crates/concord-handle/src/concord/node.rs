//! What concerns the node in this process: its start, addresses, status and metrics.
//!
//! On a remote handle most of these methods fail with `unsupported`, or return nothing. The hidden ones serve interfaces, which
//! get their handle from a node.

use std::net::SocketAddr;
use std::time::Duration;

use concord_auth::{AdminAction, Permission, Permissions, Read};
use concord_core::ids::{NodeId, Revision};
use concord_core::options::{CompressionMode, ReadPlan};
use concord_core::reply::Reply;
use concord_core::request::Request;
use concord_core::view::Statistics;
use concord_node::authorizer::Caller;
use concord_node::certificates::CertificateStatus;
use concord_node::config::{Config, Secret};
use concord_node::interface::Running;
use concord_node::prometheus::{self, Format};
use concord_node::service::{AuthorizedView, Service};
use concord_node::{LocalNode, OpenError, Readiness, WeakNode};
use concord_query::watch::WatcherStatus;
use concord_raft::{NodeStatus, StopReason};

use super::background::detached;
use super::local::Local;
use super::{Backend, Concord, access};
use crate::error::{Error, ErrorKind};

const MAY_NOT_STOP: &str = "this handle may not stop the node, because its token lacks the permission admin: drop the \
                            handle, and shut down the one that has opened the store";

impl From<LocalNode> for Concord {
    fn from(node: LocalNode) -> Self {
        Self(Backend::Local(Local(node)))
    }
}

/// # An embedded node
impl Concord {
    /// Returns the node in this process, for crates that serve it to clients.
    ///
    /// # Errors
    ///
    /// `unsupported` on a remote handle.
    pub fn node(&self) -> Result<&LocalNode, Error> {
        self.local().map(|local| &local.0)
    }

    pub(super) fn local(&self) -> Result<&Local, Error> {
        match &self.answering().0 {
            Backend::Local(local) => Ok(local),
            Backend::Remote(_) => Err(Error::needs_node()),
        }
    }

    fn served(&self) -> &LocalNode {
        self.node().expect("an interface gets its handle from a node")
    }

    /// Opens the data directory of `config`, recovers its data, and starts the node.
    ///
    /// Returns when the node runs. A node that starts alone is the leader by then. A node that has seeds or joins a
    /// cluster may still wait for other nodes: see [`Concord::wait_until_ready`].
    ///
    /// With [`Config::shared()`], another process may run the node. The handle is then a [guest](Concord::is_guest).
    ///
    /// # Errors
    ///
    /// [`OpenError`] if the configuration, the data directory or an address is not usable. No node runs in that case.
    ///
    /// # Panics
    ///
    /// Panics in a runtime without timers. `tokio::runtime::Builder` enables them with `enable_all()`.
    pub async fn open(config: impl Into<Config>) -> Result<Self, OpenError> {
        match config.into() {
            config if config.shared => super::shared::open(config).await,
            config => concord_node::open(config).await.map(Self::from),
        }
    }

    /// Returns a handle to the same node that acts for `caller`.
    #[doc(hidden)]
    pub fn on_behalf_of(&self, caller: Caller) -> Self {
        self.served().on_behalf_of(caller).into()
    }

    /// Returns a reference that does not keep the node running.
    #[doc(hidden)]
    pub fn downgrade(&self) -> WeakNode {
        self.served().downgrade()
    }

    /// Returns the secret of the first token, which has all permissions.
    ///
    /// Waits until a first token exists. The secret is returned once, and only if this node has just created the
    /// token with a random secret ([`Config::root_token`]). Otherwise the result is `None`: the token existed before,
    /// or another node created it.
    pub async fn root_token(&self) -> Option<access::Secret> {
        let made = self.node().ok()?.running().take_root()?;
        made.await.ok().flatten()
    }

    /// Returns the id of this node. On a remote handle it is 0, which no node has.
    pub fn node_id(&self) -> NodeId {
        self.node()
            .map_or(NodeId::new(0), |node| node.running().node_id())
    }

    /// Returns the address of the HTTP listener, if there is one.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.node().ok()?.running().interface_address("http")
    }

    /// Returns the address of the listener for clients of etcd, if there is one.
    pub fn etcd_address(&self) -> Option<SocketAddr> {
        self.node().ok()?.running().interface_address("etcd")
    }

    /// Returns the address of the listener that serves only metrics, if there is one.
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.node().ok()?.running().interface_address("metrics")
    }

    /// Returns the address at which other nodes reach this one, if it has one.
    pub fn peer_address(&self) -> Option<String> {
        self.node().ok()?.running().peer_address().map(str::to_owned)
    }

    /// Returns the UDP address of gossip, if it is enabled.
    pub fn gossip_address(&self) -> Option<std::net::SocketAddr> {
        self.node().ok()?.running().gossip_address()
    }

    /// Returns the state of this node and its view of the cluster. [`Concord::cluster_status`] works on every handle.
    ///
    /// # Errors
    ///
    /// `forbidden` if the caller has no permission.
    pub fn status(&self) -> Result<NodeStatus, Error> {
        self.node()?.status()
    }

    /// Checks that this handle may stop the node of its process. A guest asks the owner, because it may run the node later.
    pub(super) async fn check_may_stop(&self) -> Result<(), Error> {
        let checked = match (self.node(), self.guest()) {
            _ if self.is_shutting_down() => Ok(()),
            (Ok(node), _) if node.caller().is_restricted() => node.service().check_may_stop(node.caller()),
            (Err(_), Some(guest)) if guest.is_restricted() => Box::pin(self.check_is_admin()).await,
            (Ok(_) | Err(_), _) => Ok(()),
        };
        checked.map_err(|error| match error.kind() == ErrorKind::Forbidden {
            true => error.with_message(MAY_NOT_STOP),
            false => error,
        })
    }

    async fn check_is_admin(&self) -> Result<(), Error> {
        let admin = Permissions::of(&[Permission::Admin]);
        if self.whoami().await?.everywhere.covers(admin) {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Forbidden, MAY_NOT_STOP))
    }

    /// Removes this node from its cluster, and shuts it down. A standby gets its vote. Without one, the cluster has one
    /// voter less. Use it to shrink a cluster below its number of voters; otherwise [`Concord::shutdown`] is enough.
    ///
    /// The guards of the handle are held until the removal. The node cannot revoke their leases after it, so those
    /// expire. If the next holder should not wait for that, release the guards first.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::remove_member`], and `unsupported` on a remote handle. After a refusal, the node and its
    /// guards keep running. After `outcome_unknown` and the errors of [`Concord::shutdown`], the node has stopped, but
    /// may still be a member.
    pub async fn leave(&self) -> Result<(), Error> {
        self.node()?.check_admin(AdminAction::ChangeMembers).await?;
        let concord = self.clone();
        // In a task, because the caller may be work that the loss of its guard cancels.
        let left = detached(async move {
            let node = concord.node()?;
            let removed = node.leave().await;
            let is_refused = removed.as_ref().is_err_and(|error| !error.may_have_written());
            if is_refused && node.stopped().borrow().is_none() {
                return removed;
            }
            let ended = concord.release_and_stop().await;
            if concord.stopped().await? == StopReason::Removed {
                Ok(())
            } else {
                removed.and(ended)
            }
        });
        left.await?
    }

    /// Waits until this node has stopped, and returns the reason. A node stops by itself if its disk fails, its data is
    /// damaged, or an operator removes it. The program should then exit, or open the node again.
    ///
    /// A remote handle outlasts the failures of its servers, so it waits until [`Concord::shutdown`] has completed.
    ///
    /// # Errors
    ///
    /// `shutting_down` if the runtime ends during the shutdown of a remote handle.
    pub async fn stopped(&self) -> Result<StopReason, Error> {
        if let Some(guest) = self.guest() {
            return Ok(guest.stopped().await);
        }
        let Ok(node) = self.node() else {
            self.shutdown_begun().await;
            // A second call waits for the first one.
            return self.shutdown().await.map(|()| StopReason::Shutdown);
        };
        let mut stopped = node.stopped();
        let reason = stopped.wait_for(Option::is_some).await;
        Ok(reason
            .ok()
            .and_then(|reason| reason.clone())
            .unwrap_or(StopReason::Shutdown))
    }

    /// Changes the cluster secrets of this node while it runs. It proves `secret`, and accepts `second` too.
    ///
    /// Take three steps, each on all nodes before the next: `(old, Some(new))`, `(new, Some(old))`, `(new, None)`.
    /// Nothing is stored, so give the next start the same secrets.
    ///
    /// # Errors
    ///
    /// `invalid_request` for a secret that is too short or too long, or if a step is left out; `unsupported` without a
    /// peer listener; `forbidden`. The secrets have not changed then.
    pub async fn change_cluster_secret(&self, secret: &Secret, second: Option<&Secret>) -> Result<(), Error> {
        Box::pin(self.node()?.change_cluster_secret(secret, second)).await
    }

    /// Returns the certificates that this node's listeners use now, and when they expire.
    ///
    /// # Errors
    ///
    /// `forbidden` if the caller has no permission.
    pub fn certificates(&self) -> Result<Vec<CertificateStatus>, Error> {
        let node = self.node()?;
        node.service().view_now(node.caller(), &Read::Status)?;
        Ok(node.running().certificates().status())
    }

    /// Returns how much data this node stores. Does not wait or use the network.
    ///
    /// # Errors
    ///
    /// `forbidden` if the caller has no permission.
    pub fn statistics(&self) -> Result<Statistics, Error> {
        let node = self.node()?;
        let seen = node.service().view_now(node.caller(), &Read::Status)?;
        Ok(seen.view().statistics())
    }

    /// Returns the metrics of this node in the text format of Prometheus. Serve it as `text/plain` from a route of your
    /// application. It works without a quorum.
    ///
    /// The names are those of a server's `/metrics`. Only the series about its HTTP listener are missing.
    ///
    /// # Errors
    ///
    /// `forbidden` if the caller may not read the status; `unsupported` on a remote handle or a guest.
    pub async fn metrics(&self) -> Result<String, Error> {
        Box::pin(prometheus::scrape(self.node()?, None, Format::Plain)).await
    }

    /// Returns the service through which interfaces send their requests.
    #[doc(hidden)]
    pub fn service(&self) -> &Service {
        self.served().service()
    }

    /// Returns the caller that this handle acts for: for interfaces.
    #[doc(hidden)]
    pub fn caller(&self) -> &Caller {
        self.served().caller()
    }

    /// Returns the tasks and listeners that run beside the node: for interfaces.
    #[doc(hidden)]
    pub fn running(&self) -> &Running {
        self.served().running()
    }

    /// Returns a view for a request about `subject`: for interfaces. The caller may read only what `request` names.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::get`]; `forbidden`, `unauthorized`.
    #[doc(hidden)]
    pub async fn view<S: Send>(
        &self,
        subject: S,
        request: fn(&S) -> Read<'_>,
        plan: &ReadPlan,
    ) -> Result<AuthorizedView, Error> {
        self.node()?.view(subject, request, plan).await
    }

    /// Performs a command that an interface has built. Compresses its values as configured.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::put`], and the rejections of the command.
    #[doc(hidden)]
    pub async fn perform(
        &self,
        request: impl Into<Request> + Send,
        timeout: Duration,
    ) -> Result<Reply, Error> {
        self.node()?
            .perform(request, CompressionMode::Configured, timeout)
            .await
    }

    /// Returns the oldest revision of which this node knows all changes: for interfaces.
    #[doc(hidden)]
    pub fn oldest_whole_revision(&self) -> Revision {
        let latest = self.service().node().published();
        let compact_revision = latest.view.compact_revision();
        match latest.view.changes_at_compaction().is_some() {
            true => compact_revision,
            false => compact_revision.next(),
        }
    }

    /// Returns the open watches of this node, oldest first.
    ///
    /// # Errors
    ///
    /// `forbidden` if the caller has no permission.
    pub fn watchers(&self) -> Result<Vec<WatcherStatus>, Error> {
        let node = self.node()?;
        node.service().watchers(node.caller())
    }

    /// Returns whether this node can serve requests, without waiting. `/ready`, `concord ready`, the status and the
    /// metrics report the same.
    pub fn readiness(&self) -> Readiness {
        match self.node() {
            Ok(node) => node.readiness(),
            Err(_) => Readiness::NotReady {
                reason: "a remote handle has no node: call `wait_until_ready`".to_owned(),
            },
        }
    }

    /// Returns the readiness for a status that the caller already has.
    pub fn readiness_of(&self, status: &NodeStatus) -> Readiness {
        self.node()
            .map_or_else(|_| self.readiness(), |node| node.readiness_of(status))
    }

    /// Returns `true` as soon as this node has handled a message, and `false` if it has stopped. Does not return while
    /// the node hangs. A supervisor can then restart the process.
    ///
    /// A node without a leader works, and so does one that waits for its disk: a restart would not help them.
    #[doc(hidden)]
    pub async fn is_working(&self) -> bool {
        self.served().is_working().await
    }

    /// Checks that the caller may perform `action`, and records it. For interfaces with requests that have no effect
    /// here, but may come from administrators only.
    #[doc(hidden)]
    pub async fn check_admin(&self, action: AdminAction) -> Result<(), Error> {
        self.node()?.check_admin(action).await
    }
}
