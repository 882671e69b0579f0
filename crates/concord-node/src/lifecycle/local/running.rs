//! The parts that run beside a node, and the shutdown of all of them.

use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use concord_core::Store;
use concord_core::ids::NodeId;
use concord_net::gossip::Gossip;
use concord_net::{Serving, TcpTransport};
use concord_raft::log::Host;
use concord_raft::{Identity, Node, StopReason};
use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, oneshot, watch};
use tokio::task::JoinHandle;

use super::directory_facts::{IsPlainServer, Problems, StoppedFiles};
use super::latest::Latest;
use crate::configuration::certificates::Certificates;
use crate::configuration::settings::temporary::Temporary;
use crate::error::Error;
use concord_auth::{Secret, TokenHash};
use futures::future::BoxFuture;

type AfterStop = Box<dyn FnOnce(&Node<Store>) + Send>;

/// The first phase of a shutdown, in which clients switch to other nodes.
#[derive(Debug, Default)]
pub(crate) struct Leave {
    /// Whether this phase has begun.
    has_begun: AtomicBool,
    is_over: OnceCell<()>,
}

/// The parts that run beside the node, and their state.
pub struct Running {
    pub(crate) node_id: NodeId,
    /// The identity of the present consensus node, which the transport proves.
    pub(crate) identity: Arc<ArcSwap<Identity>>,
    pub(crate) peer_address: Latest<Option<String>>,
    /// The peer address that the next consensus node gets.
    pub(crate) next_address: Mutex<Option<String>>,
    /// Held while the consensus node is replaced, and by the shutdown.
    pub(crate) reopening: tokio::sync::Mutex<()>,
    /// Why the last consensus node has stopped. Empty if the node has only one.
    pub(crate) ended: OnceLock<watch::Receiver<Option<StopReason>>>,
    pub(crate) data_dir: std::path::PathBuf,
    pub(crate) started_at: std::time::SystemTime,
    pub(crate) host: Host,
    pub(crate) leave: Leave,
    pub(crate) transport: Option<Arc<TcpTransport>>,
    pub(crate) serving: Mutex<Option<Serving>>,
    pub(crate) gossip: Option<Gossip>,
    pub(crate) forming: Mutex<Option<JoinHandle<()>>>,
    pub(crate) trouble: Arc<Mutex<Option<String>>>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) comparisons: Arc<super::comparisons::Comparisons>,
    pub(crate) trials: super::trials::TrialRuns,
    /// The task that checks certificate files for changes.
    pub(crate) renewing: Mutex<Option<JoinHandle<()>>>,
    /// Receives the first token if this node creates it, or `None` if not.
    pub(crate) root: Mutex<Option<oneshot::Receiver<Option<Secret>>>>,
    /// Whether all interfaces accept connections.
    pub(crate) is_serving: AtomicBool,
    /// The first token, while this node may still have to create it.
    pub(crate) pending_root: watch::Sender<Option<TokenHash>>,
    /// The running interfaces.
    pub(crate) servers: Mutex<Vec<Box<dyn Server>>>,
    /// The addresses of the interfaces, by name. They stay known after the interfaces have stopped.
    pub(crate) addresses: Mutex<Vec<(&'static str, SocketAddr)>>,
    pub(crate) stopped: OnceCell<Result<(), Error>>,
    /// The temporary data directory, removed when the last handle is gone and the node has stopped.
    pub(crate) temporary: Option<Arc<Temporary>>,
    /// Records the end of the node in its directory. Empty if the node does not write the files of this machine.
    pub(crate) after_stop: Mutex<Option<AfterStop>>,
    /// Whether the stop first finishes overdue work.
    pub(crate) finishes_overdue: AtomicBool,
    /// Compares the settings of the node with those that its directory on this machine declares.
    pub(crate) problems: OnceLock<Problems>,
    /// Empty if the node has no directory on this machine.
    pub(crate) is_plain_server: OnceLock<IsPlainServer>,
    /// What a node that only reads has found out for the health check.
    pub(crate) stopped_files: OnceLock<StoppedFiles>,
}

impl fmt::Debug for Running {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Running")
            .field("node_id", &self.node_id)
            .finish_non_exhaustive()
    }
}

impl Running {
    /// Returns the parts of a node that has no transport and no listener yet.
    pub(crate) fn new(
        (data_dir, temporary): (std::path::PathBuf, Option<Arc<Temporary>>),
        peer_address: Option<String>,
        host: Host,
        identity: Arc<Identity>,
        certificates: Arc<Certificates>,
    ) -> Self {
        Self {
            node_id: identity.current().node_id,
            identity: Arc::new(ArcSwap::new(identity)),
            peer_address: Latest::new(peer_address),
            next_address: Mutex::new(None),
            reopening: tokio::sync::Mutex::new(()),
            ended: OnceLock::new(),
            data_dir,
            started_at: std::time::SystemTime::now(),
            host,
            leave: Leave::default(),
            transport: None,
            serving: Mutex::new(None),
            gossip: None,
            forming: Mutex::new(None),
            trouble: Arc::default(),
            certificates,
            comparisons: Arc::default(),
            trials: super::trials::TrialRuns::default(),
            renewing: Mutex::new(None),
            root: Mutex::new(None),
            is_serving: AtomicBool::new(false),
            pending_root: watch::Sender::new(None),
            servers: Mutex::default(),
            addresses: Mutex::default(),
            stopped: OnceCell::new(),
            temporary,
            after_stop: Mutex::new(None),
            finishes_overdue: AtomicBool::new(false),
            problems: OnceLock::new(),
            is_plain_server: OnceLock::new(),
            stopped_files: OnceLock::new(),
        }
    }

    /// Returns the id of the node.
    pub fn node_id(&self) -> NodeId {
        self.node_id
    }

    /// Runs a read that may take long enough to delay other tasks of the runtime.
    ///
    /// # Errors
    ///
    /// `shutting_down` if the runtime ends first.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        match self.host {
            Host::Task => Ok(work()),
            Host::Thread => crate::requests::compression::blocking(work).await,
        }
    }

    /// Runs a read of the store that may take long enough to delay other tasks, on one of a bounded number of threads.
    ///
    /// # Errors
    ///
    /// `overloaded` if no thread is free before the deadline; `shutting_down` if the runtime ends first.
    pub async fn searching<T: Send + 'static>(
        &self,
        search: crate::memory::threads::Search,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        match self.host {
            Host::Task => Ok(work()),
            Host::Thread => crate::memory::threads::searching(search, work).await,
        }
    }

    /// Returns the address at which other nodes reach this one.
    pub fn peer_address(&self) -> Option<&str> {
        self.peer_address.get().as_deref()
    }

    /// Returns the address of the peer listener, if there is one. The address that it advertises may be another one.
    pub fn peers_listen_on(&self) -> Option<SocketAddr> {
        self.serving.lock().as_ref().map(Serving::local_addr)
    }

    /// Returns the statistics of connections with other nodes, both outgoing and incoming.
    pub fn peer_stats(&self) -> Vec<(&'static str, concord_net::NetStats)> {
        let out = self
            .transport
            .as_ref()
            .map(|transport| ("out", transport.stats()));
        let serving = self.serving.lock();
        let taken = serving.as_ref().map(|serving| ("in", serving.stats()));
        out.into_iter().chain(taken).collect()
    }

    /// Returns the address at which this node gossips, if it does.
    pub fn gossip_address(&self) -> Option<SocketAddr> {
        self.gossip.as_ref().map(Gossip::local_addr)
    }

    /// Returns the statistics of gossip, if it is enabled.
    pub(crate) fn gossip_stats(&self) -> Option<concord_net::gossip::GossipStats> {
        self.gossip.as_ref().map(Gossip::stats)
    }

    /// Returns the address of the interface of this name, if there is one.
    pub fn interface_address(&self, name: &str) -> Option<SocketAddr> {
        let addresses = self.addresses.lock();
        addresses
            .iter()
            .find_map(|(found, address)| (*found == name).then_some(*address))
    }

    /// Returns why the node cannot join a cluster, if it was rejected.
    pub(crate) fn trouble(&self) -> Option<String> {
        self.trouble.lock().clone()
    }

    /// Returns the certificates of all listeners.
    pub fn certificates(&self) -> &Arc<Certificates> {
        &self.certificates
    }

    /// Returns the receiver of the first token, to the first caller only.
    pub fn take_root(&self) -> Option<oneshot::Receiver<Option<Secret>>> {
        self.root.lock().take()
    }

    /// Returns which part of the start clients still need, if there is one.
    pub(crate) fn unfinished_start(&self) -> Option<&'static str> {
        if !self.is_serving.load(Ordering::Acquire) {
            return Some("this node starts its listeners");
        }
        let is_rootless = self.pending_root.borrow().is_some();
        is_rootless.then_some("the first token does not exist yet")
    }

    /// Records that the store has tokens.
    pub(crate) fn root_is_there(&self) {
        self.pending_root.send_replace(None);
    }

    /// Returns the temporary data directory, which exists until this value is dropped, if the node has one.
    pub(crate) fn temporary(&self) -> Option<Arc<Temporary>> {
        self.temporary.clone()
    }

    /// Returns the data directory.
    pub fn data_dir(&self) -> &std::path::Path {
        &self.data_dir
    }

    /// Returns the start time of the node.
    pub fn started_at(&self) -> std::time::SystemTime {
        self.started_at
    }

    /// Whether a shutdown has begun, so that clients should switch to other nodes.
    pub fn is_stopping(&self) -> bool {
        self.leave.has_begun.load(Ordering::Relaxed)
    }

    /// Announces the shutdown, and gives clients and load balancers time to switch to other nodes. The node continues
    /// to serve all requests in this time.
    pub(crate) async fn drain(&self, node: &Node<Store>) {
        self.leave.has_begun.store(true, Ordering::Relaxed);
        node.announce_stop();
        let Some(drain) = self.drain_time() else { return };
        let wait = async || {
            tracing::info!(
                "no longer ready; serving requests for another {} ms",
                drain.as_millis()
            );
            // A failed node serves no requests, so it does not wait.
            let mut stopped = node.stopped();
            drop(tokio::time::timeout(drain, stopped.wait_for(Option::is_some)).await);
        };
        self.leave.is_over.get_or_init(wait).await;
    }

    /// Returns how long the node continues to serve requests after a shutdown has begun. `None`: not at all.
    pub fn drain_time(&self) -> Option<Duration> {
        let servers = self.servers.lock();
        servers.iter().filter_map(|server| server.drain()).max()
    }

    /// Returns the number of open connections of an interface, such as `etcd`, and their limit. `None`: it does not
    /// run, or does not report them here.
    pub fn connections(&self, interface: &str) -> Option<(usize, usize)> {
        let servers = self.servers.lock();
        servers
            .iter()
            .find(|server| server.name() == interface)?
            .connections()
    }

    /// Returns the raised alarms of the first interface that has alarms.
    pub(crate) fn alarms(&self) -> Option<Vec<String>> {
        self.servers.lock().iter().find_map(|server| server.alarms())
    }

    /// Whether a shutdown has completed.
    pub fn is_stopped(&self) -> bool {
        self.stopped.initialized()
    }

    /// Stops all parts once. Later callers wait for the first call.
    pub(crate) async fn shutdown(&self, node: &Node<Store>) -> Result<(), Error> {
        self.stopped.get_or_init(|| self.stop(node)).await.clone()
    }

    /// Accepts no more requests, and waits for those in flight.
    pub(crate) async fn close_interfaces(&self) {
        let servers = std::mem::take(&mut *self.servers.lock());
        futures::future::join_all(servers.into_iter().map(Server::shutdown)).await;
    }

    async fn stop(&self, node: &Node<Store>) -> Result<(), Error> {
        // Requests in flight need the node, so the interfaces stop first.
        self.close_interfaces().await;
        for task in [&self.forming, &self.renewing] {
            if let Some(task) = task.lock().take() {
                task.abort();
            }
        }
        if let Some(gossip) = &self.gossip {
            gossip.stop();
        }
        let stopped = node.stopped();
        // Boxed, like every call into the engine, because its futures are too deep to nest.
        node.shutdown().boxed().await;
        let serving = self.serving.lock().take();
        if let Some(serving) = serving {
            serving.shutdown().await;
        }
        if let Some(transport) = &self.transport {
            transport.close();
        }
        let reason = match (stopped.borrow().clone(), self.ended.get()) {
            // That node was to be replaced. Either this shutdown has come first, or the replacement has failed.
            (Some(StopReason::Restart { .. }), Some(ended)) => ended.borrow().clone(),
            (reason, _) => reason,
        };
        if let Some(unclosed) = node.unclosed_record() {
            return Err(Error::new(crate::error::ErrorKind::BackupFailed, unclosed));
        }
        match reason {
            None | Some(StopReason::Shutdown | StopReason::RuntimeEnded) => Ok(()),
            Some(reason) => Err(reason.into()),
        }
    }
}

/// A running listener.
pub trait Server: Send + Sync {
    /// The name of the interface, such as `http`.
    fn name(&self) -> &'static str;

    /// The address that it listens on.
    fn local_addr(&self) -> SocketAddr;

    /// How long it continues to serve requests after a shutdown has begun.
    fn drain(&self) -> Option<Duration>;

    /// The number of open connections, and their limit. `None`: it does not report them here.
    fn connections(&self) -> Option<(usize, usize)> {
        None
    }

    /// The alarms because of which it rejects writes. `None`: its protocol has no alarms.
    fn alarms(&self) -> Option<Vec<String>> {
        None
    }

    /// Accepts no more requests, and waits for those in flight.
    fn shutdown(self: Box<Self>) -> BoxFuture<'static, ()>;
}
