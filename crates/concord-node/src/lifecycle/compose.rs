//! Builds a running node from its parts.
//!
//! ```text
//!   Config ─▶ Addresses ─▶ DataDirectory (lock, identity)
//!                  ├─▶ TcpTransport ─┐   (and Gossip, if there is any)
//!                  └─▶ Node::start ◀─┘ Surroundings
//!                          ├─▶ peer listener ─▶ Node::form
//!                          └─▶ Concord ─▶ interfaces
//! ```
//!
//! The shutdown (`running`) has the reverse order, so that no part receives requests that it cannot answer.

mod addresses;
pub(crate) mod certificates;
mod gossip;
mod no_transport;
mod own_thread;
mod repair;
pub(crate) mod start_rules;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use concord_core::Store;
use concord_core::ids::NodeId;
use concord_net::gossip::Gossip;
use concord_net::tls::Tls;
use concord_net::{ClusterSecret, IdentitySource, Listener, NetConfig, Serving, TcpTransport};
use concord_raft::log::Host;
use concord_raft::ports::{Ports, Transport};
use concord_raft::tasks::spawn_alone;
use concord_raft::{
    DataDirectory, LogConfig, Node, NodeConfig, Observer, SnapshotConfig, StartError, StopReason,
    StorageError, Timing,
};
use futures::future::{BoxFuture, FutureExt as _};
use parking_lot::Mutex;
use tokio::sync::{OnceCell, oneshot};
use tokio::time::Instant;

use self::addresses::{Addresses, PeerSocket};
use self::no_transport::NoTransport;
use crate::backups::location::BackupPlace;
use crate::configuration::certificates::Certificates;
use crate::configuration::config::{Config, ConfigError, PeerConfig, Start};
use crate::lifecycle::background::state::watch_state;
use crate::lifecycle::background::uses;
use crate::lifecycle::first_token::Root;
use crate::lifecycle::local::LocalNode;
use crate::lifecycle::local::running::{Leave, Running};
use crate::lifecycle::open_error::{OpenError, OpenErrorKind};
use crate::observability::telemetry::{NodeObserver, Telemetry};
use crate::observability::trace::Traces;
use crate::requests::service::{Service, ServiceConfig, budget_of};
use crate::surroundings::{Step, Surroundings, System};
use concord_audit::Recorder;

/// The transport and the sockets for peers, before the node starts.
struct Peers {
    transport: Arc<TcpTransport>,
    listener: Listener,
    address: String,
    gossip: Option<Gossip>,
}

/// Opens a node on this machine.
pub fn open(config: Config) -> BoxFuture<'static, Result<LocalNode, OpenError>> {
    open_with(config, Arc::new(System))
}

/// Opens a node in the surroundings of a test or of the simulator.
///
/// An async function is compiled in the crates that await it. This one boxes its future and is not async itself, so that
/// the engine is compiled only in this crate, not again in each program and test that opens a node.
#[inline(never)]
pub fn open_with(
    config: Config,
    around: Arc<dyn Surroundings>,
) -> BoxFuture<'static, Result<LocalNode, OpenError>> {
    let has_own_thread = config.own_thread;
    let start = async move {
        tokio::runtime::Handle::try_current().map_err(|_| OpenError::NoRuntime)?;
        // Panics with a clear message in a runtime without timers. Otherwise one background task after the other would
        // panic.
        drop(tokio::time::sleep(Duration::ZERO));
        config.validate()?;
        warn(&config);
        repair::open(&config, &around).await
    }
    .boxed();
    if has_own_thread {
        own_thread::run(start).boxed()
    } else {
        start
    }
}

async fn open_node(config: &Config, around: &Arc<dyn Surroundings>) -> Result<LocalNode, OpenError> {
    let mut addresses = Addresses::take(config, around.has_sockets()).await?;
    let root = Root::settle(config)?;
    let directory = open_directory(config, around).await?;
    let node_id = directory.identity().current().node_id;
    let audit = open_audit(config, around, node_id).await?;
    let certificates = open_certificates(config, around, node_id).await?;
    let peers = match (&config.peers, addresses.peers.take()) {
        (Some(peers), Some(socket)) => {
            Some(open_peers(peers, socket, certificates.peers.clone(), &directory).await?)
        }
        _ => None,
    };
    let ports = ports(peers.as_ref(), around);
    let (traces, telemetry) = observers(config, node_id)?;
    let backups = BackupPlace::open(&config.data_dir, &config.backup, &**around)?;
    let listen = config.peers.as_ref().map(|peers| &peers.listen);
    let peer_address = peers.as_ref().map(|peers| &peers.address).or(listen).cloned();
    let node_observer = node_observer(node_id, &traces, &telemetry);
    let settings = node_config(config, around, peer_address.clone(), node_observer);
    let backlog_bytes = config.backup.continuous.then(|| around.archive_backlog_bytes());
    let node = Node::<Store>::start_with_reader(settings, directory, ports, backlog_bytes);
    let node = node.boxed().await?;
    let members = node.status().members.len();
    if config.peers.is_none() && members > 1 {
        node.shutdown().boxed().await;
        return Err(OpenError::PeersMissing { members });
    }
    let gossip = peers.as_ref().and_then(|peers| peers.gossip.as_ref());
    start_rules::prepare(config, &node, gossip);
    around.reached(Step::Started(node.inbound()));
    let (transport, serving, gossip) = serve_peers(peers, &node);
    let running = Running {
        node_id,
        peer_address,
        data_dir: config.data_dir.clone(),
        started_at: std::time::SystemTime::now(),
        host: around.host(),
        leave: Leave::default(),
        transport,
        serving: Mutex::new(serving),
        gossip,
        forming: Mutex::new(None),
        trouble: Arc::default(),
        certificates: Arc::clone(&certificates),
        comparisons: Arc::default(),
        renewing: Mutex::new(None),
        root: Mutex::new(None),
        is_serving: AtomicBool::new(false),
        waits_for_root: AtomicBool::new(root.is_some()),
        servers: Mutex::default(),
        addresses: Mutex::default(),
        stopped: OnceCell::new(),
        temporary: config.temporary.clone(),
    };
    let limits = service_config(config, around);
    let budget = budget_of(&node, &**around);
    let place = (&config.backup, &*config.data_dir, config.log.segment_bytes);
    let backups = backups.archiving(&node, &budget, place, &**around);
    let service = Service::new(node, budget, &limits, audit, (traces, telemetry), backups);
    let concord = LocalNode::assemble(service, running, config.request_timeout);
    if let Err(error) = finish(&concord, config, around, addresses).await {
        // A partly started node must not continue to run. The original error is more important than one of the shutdown.
        let _ = concord.shutdown().await;
        return Err(error);
    }
    if let Some(root) = root {
        make_root(&concord, root);
    }
    Ok(concord)
}

/// Starts to accept connections of other nodes.
fn serve_peers(
    peers: Option<Peers>,
    node: &Node<Store>,
) -> (Option<Arc<TcpTransport>>, Option<Serving>, Option<Gossip>) {
    match peers {
        Some(peers) => {
            let serving = peers.listener.serve(node.inbound());
            (Some(peers.transport), Some(serving), peers.gossip)
        }
        None => (None, None, None),
    }
}

fn ports(peers: Option<&Peers>, around: &Arc<dyn Surroundings>) -> Ports {
    let transport: Arc<dyn Transport> = match peers {
        Some(peers) => Arc::<TcpTransport>::clone(&peers.transport),
        None => Arc::new(NoTransport),
    };
    Ports {
        disk: around.disk(),
        transport: around.transport(transport),
        clock: around.clock(),
        entropy: around.entropy(),
    }
}

/// Runs blocking work of the start. Fails if the runtime is shutting down: the node then counts as not started.
async fn blocking<T: Send + 'static>(
    around: &Arc<dyn Surroundings>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, StartError> {
    match around.host() {
        Host::Task => Ok(work()),
        Host::Thread => {
            let done = tokio::task::spawn_blocking(work).await;
            done.map_err(|_| StartError::Stopped(StopReason::Shutdown))
        }
    }
}

/// Returns the senders of the node's spans and events.
fn observers(config: &Config, node_id: NodeId) -> Result<(Traces, Telemetry), OpenError> {
    let traces = match &config.traces {
        Some(traces) => Traces::start(traces, node_id)
            .map_err(|error| ConfigError::invalid("traces.exporter", error.to_string()))?,
        None => Traces::off(),
    };
    let telemetry = match &config.on_event {
        Some(hook) => Telemetry::start(hook.clone(), node_id)
            .map_err(|error| ConfigError::invalid("on_event", error.to_string()))?,
        None => Telemetry::off(),
    };
    Ok((traces, telemetry))
}

/// Returns the observer that reports the actions of consensus. `None` if both traces and events are off.
fn node_observer(node_id: NodeId, traces: &Traces, telemetry: &Telemetry) -> Option<Arc<dyn Observer>> {
    let node_observer = NodeObserver {
        node_id,
        traces: traces.clone(),
        telemetry: telemetry.clone(),
    };
    (traces.is_on() || telemetry.is_on()).then(|| Arc::new(node_observer) as Arc<dyn Observer>)
}

fn warn(config: &Config) {
    for warning in config.warnings() {
        tracing::warn!("{warning}");
    }
}

/// Creates the first token in the background, because this may have to wait for a leader.
fn make_root(concord: &LocalNode, root: Root) {
    let (made, known) = oneshot::channel();
    *concord.running().root.lock() = Some(known);
    spawn_alone(root.make(concord.downgrade(), made));
}

/// Forms or joins a cluster, and starts the interfaces.
async fn finish(
    concord: &LocalNode,
    config: &Config,
    around: &Arc<dyn Surroundings>,
    addresses: Addresses,
) -> Result<(), OpenError> {
    crate::lifecycle::background::declared::start(concord, config);
    crate::backups::backup::schedule(concord, &config.backup);
    crate::observability::inquiry::serve(concord);
    concord
        .service()
        .node()
        .configure_voters(config.voter_settings())?;
    let stopped = concord.service().node().stopped();
    spawn_alone(uses::run(concord.downgrade(), concord.service().uses(), stopped));
    let node = concord.service().node().clone();
    let telemetry = concord.service().telemetry();
    if telemetry.is_on() {
        spawn_alone(watch_state(concord.downgrade(), node.views(), telemetry.clone()));
    }
    let running = concord.running();
    start_rules::begin(config, around, node, running).await?;
    if !running.certificates.is_empty() {
        let watch = Arc::clone(&running.certificates).watch(config.tls_reload_interval);
        *running.renewing.lock() = Some(tokio::spawn(watch));
    }
    addresses.serve(concord, config)?;
    running.is_serving.store(true, Ordering::Release);
    Ok(())
}

/// How long a start waits for a node that is about to release the data directory.
const DIRECTORY_PATIENCE: Duration = Duration::from_secs(1);
const DIRECTORY_PAUSE: Duration = Duration::from_millis(20);

async fn open_directory(config: &Config, around: &Arc<dyn Surroundings>) -> Result<DataDirectory, OpenError> {
    let began = Instant::now();
    loop {
        let (root, node_id, first_id) = (
            config.data_dir.clone(),
            config.node_id,
            start_rules::first_id(config),
        );
        let (disk, entropy) = (around.disk(), around.entropy());
        let is_replica = config.peers.as_ref().is_some_and(|peers| peers.replica);
        match blocking(around, move || {
            let directory = DataDirectory::open_or_create_as(&root, node_id, first_id, disk, &*entropy)?;
            if is_replica {
                directory.for_replica()
            } else {
                Ok(directory)
            }
        })
        .await?
        {
            // A node that stops in the background needs a moment to write its log.
            Err(StorageError::Locked { .. }) if began.elapsed() < DIRECTORY_PATIENCE => {
                tokio::time::sleep(DIRECTORY_PAUSE).await;
            }
            opened => {
                return Ok(opened?
                    .returning(config.replace_damaged)
                    .with_rules(start_rules::rules(config)));
            }
        }
    }
}

/// Opens the audit log, before the first action that it could record.
async fn open_audit(
    config: &Config,
    around: &Arc<dyn Surroundings>,
    node_id: NodeId,
) -> Result<Recorder, OpenError> {
    let Some(audit) = config.audit.clone() else {
        return Ok(Recorder::off());
    };
    let data_dir = config.data_dir.clone();
    Ok(blocking(around, move || Recorder::open(&audit, &data_dir, node_id)).await??)
}

async fn open_certificates(
    config: &Config,
    around: &Arc<dyn Surroundings>,
    node_id: NodeId,
) -> Result<Arc<Certificates>, OpenError> {
    let config = config.clone();
    let certificates = blocking(around, move || certificates::open(&config)).await??;
    certificates.check_owner(node_id)?;
    Ok(Arc::new(certificates))
}

async fn open_peers(
    config: &PeerConfig,
    PeerSocket { mut listener, secret }: PeerSocket,
    tls: Option<Arc<Tls>>,
    directory: &DataDirectory,
) -> Result<Peers, OpenError> {
    let identity = directory.identity();
    let identity: IdentitySource = Arc::new(move || identity.current());
    let transport = transport(Arc::clone(&identity), secret.clone(), tls.clone());
    if let Some(tls) = tls {
        listener = listener.secured(tls);
    }
    let bound = listener.local_addr();
    let address = match &config.advertise {
        Some(advertise) => advertise.clone(),
        None if bound.ip().is_unspecified() => match &config.start {
            Start::Seeds(seeds) if config.expected_members().is_none() => {
                start_rules::own_address(seeds, bound).await?
            }
            Start::Seeds(_) | Start::Alone | Start::Join(_) | Start::Wait | Start::Discover => {
                gossip::own_address(config, bound)?
            }
        },
        // The seed list contains the configured text. For port 0, the port is known only after the bind.
        None if config.listen.ends_with(":0") => bound.to_string(),
        None => config.listen.clone(),
    };
    let gossip = match &config.gossip {
        Some(settings) => Some(gossip::start(settings, &address, identity, secret).await?),
        None => None,
    };
    Ok(Peers {
        transport: Arc::new(transport),
        listener,
        address,
        gossip,
    })
}

fn transport(identity: IdentitySource, secret: ClusterSecret, tls: Option<Arc<Tls>>) -> TcpTransport {
    match tls {
        Some(tls) => TcpTransport::secured(identity, secret, NetConfig::default(), tls),
        None => TcpTransport::new(identity, secret, NetConfig::default()),
    }
}

fn node_config(
    config: &Config,
    around: &Arc<dyn Surroundings>,
    peer_address: Option<String>,
    observer: Option<Arc<dyn Observer>>,
) -> NodeConfig {
    let mut node = NodeConfig::new(&config.data_dir);
    node.node_id = config.node_id;
    node.peer_address = peer_address;
    node.observer = observer;
    node.timing = Timing {
        heartbeat: config.timing.heartbeat,
        election_min: config.timing.election_min,
        election_max: config.timing.election_max,
    };
    node.log = LogConfig {
        segment_bytes: config.log.segment_bytes,
    };
    node.snapshot = SnapshotConfig {
        after_entries: config.snapshot.after_entries,
        after_bytes: config.snapshot.after_bytes,
        log_entries_kept: config.snapshot.log_entries_kept,
        log_bytes_kept: config.snapshot.log_bytes_kept,
    };
    node.host = around.host();
    around.adjust(&mut node);
    node
}

fn service_config(config: &Config, around: &Arc<dyn Surroundings>) -> ServiceConfig {
    ServiceConfig {
        auth: config.auth,
        shared_leases: config.shared_leases,
        bcrypt_cost: config.bcrypt_cost,
        value_bytes_max: config.value_bytes_max,
        watches_max: config.watches_max,
        compression: config.compression,
        slow_request: config.slow_request,
        surroundings: Arc::clone(around),
    }
}
