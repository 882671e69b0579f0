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
//! The shutdown (`running`) has the reverse order, so that no part receives requests that it cannot answer. `reopen`
//! replaces the consensus node behind a handle.

mod addresses;
pub(crate) mod certificates;
mod gossip;
mod no_transport;
mod own_address;
pub(crate) mod own_thread;
mod reopen;
mod repair;
pub(crate) mod start_rules;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use concord_core::Store;
use concord_core::ids::NodeId;
use concord_net::tls::Tls;
use concord_net::{ClusterSecret, IdentitySource, Listener, NetConfig, TcpTransport};
use concord_raft::log::Host;
use concord_raft::ports::{Ports, Transport};
use concord_raft::tasks::spawn_alone;
use concord_raft::{
    DataDirectory, LogConfig, Node, NodeConfig, Observer, SnapshotConfig, StartError, StopReason,
    StorageError, Timing,
};
use futures::future::{BoxFuture, FutureExt as _};
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::addresses::{Addresses, PeerSocket};
use self::no_transport::NoTransport;
use crate::backups::archive::Plan;
use crate::backups::location::BackupPlace;
use crate::configuration::certificates::Certificates;
use crate::configuration::config::{Config, ConfigError, PeerConfig};
use crate::lifecycle::background::state::watch_state;
use crate::lifecycle::background::uses;
use crate::lifecycle::first_token::Root;
use crate::lifecycle::local::LocalNode;
use crate::lifecycle::local::latest::Latest;
use crate::lifecycle::local::running::Running;
use crate::lifecycle::open_error::{OpenError, OpenErrorKind};
use crate::memory::files::FilesInMemory;
use crate::observability::telemetry::{NodeObserver, Telemetry};
use crate::observability::trace::Traces;
use crate::os::{device_of, file_system_bytes};
use crate::requests::service::{Service, ServiceConfig, budget_of};
use crate::surroundings::{Step, Surroundings};
use concord_audit::Recorder;

/// The parts that record what a node does.
struct Observers {
    audit: Recorder,
    traces: Traces,
    telemetry: Telemetry,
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
    // A command would create a first token that no user gets to see.
    let is_command = config.run_mode.stands_in || config.run_mode.only_reads;
    let root = if is_command { None } else { Root::settle(config)? };
    let directory = open_directory(config, around).await?;
    around.take_directory().map_err(|reason| OpenError::Shared {
        directory: config.data_dir.clone(),
        kind: OpenErrorKind::InUse,
        reason,
    })?;
    let node_id = directory.identity().current().node_id;
    let audit = open_audit(config, around, node_id).await?;
    let certificates = open_certificates(config, around, node_id).await?;
    let files = (config.data_dir.clone(), config.temporary.clone());
    let peer_address = config.peers.as_ref().map(|peers| peers.listen.clone());
    let mut running = Running::new(
        files,
        peer_address,
        around.host(),
        directory.identity(),
        certificates,
    );
    running.pending_root.send_replace(root.as_ref().map(Root::hash));
    let listener = match (&config.peers, addresses.peers.take()) {
        (Some(peers), Some(socket)) => Some(open_peers(peers, socket, &mut running).await?),
        _ => None,
    };
    let (traces, telemetry) = observers(config, node_id)?;
    let observers = Observers {
        audit,
        traces,
        telemetry,
    };
    let service = start_service(config, around, directory, &running, observers).await?;
    around.reached(Step::Started(service.node().inbound()));
    *running.serving.get_mut() = listener.map(|listener| listener.serve(service.node().inbound()));
    let concord = LocalNode::assemble(service, running, config.request_timeout);
    if let Some(starting) = &config.starting {
        starting.set(&concord);
    }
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

/// Starts the consensus node of a directory, and its service. Peers cannot reach it yet.
async fn start_service(
    config: &Config,
    around: &Arc<dyn Surroundings>,
    directory: DataDirectory,
    running: &Running,
    Observers {
        audit,
        traces,
        telemetry,
    }: Observers,
) -> Result<Service, OpenError> {
    let backups =
        BackupPlace::open(&config.data_dir, &config.backup, &**around)?.restricted(&config.run_mode);
    let node_observer = node_observer(running.node_id, &traces, &telemetry);
    let peer_address = running.peer_address().map(str::to_owned);
    let settings = node_config(config, around, peer_address, node_observer);
    let backlog_bytes =
        (config.has_archive() || config.run_mode.keeps_log).then(|| around.archive_backlog_bytes());
    let node = Node::<Store>::start_with_reader(settings, directory, ports(running, around), backlog_bytes);
    let node = node.boxed().await?;
    let members = node.status().members.len();
    let checked = match config.peers.is_none() && members > 1 && !node.only_reads() {
        true => Err(OpenError::PeersMissing { members }),
        false => node
            .configure_voters(config.voter_settings())
            .map_err(OpenError::from),
    };
    if let Err(error) = checked {
        node.shutdown().boxed().await;
        return Err(error);
    }
    let has_location = config.backup.dir.is_some() || config.backup.s3.is_some();
    if has_location && config.allow_new_cluster.is_none() {
        node.form_no_cluster_beside(backups.repository.clone());
    }
    if config.has_archive() {
        node.archive_in(backups.repository.clone());
    }
    start_rules::prepare(config, &node, running.gossip.as_ref());
    let limits = service_config(config, around);
    let budget = budget_of(&node, &limits);
    budget.include_audit(&audit);
    if !config.interfaces.is_empty() {
        crate::memory::room::follow(&budget);
    }
    let plan = || {
        Plan::new(
            &config.backup,
            &config.data_dir,
            config.log.segment_bytes,
            config.from_archive,
            &**around,
        )
    };
    let backups = backups.archiving(&node, &budget, config.has_archive().then(plan), &**around);
    Ok(Service::new(
        node,
        budget,
        &limits,
        audit,
        (traces, telemetry),
        backups,
        running.pending_root.subscribe(),
    ))
}

fn ports(running: &Running, around: &Arc<dyn Surroundings>) -> Ports {
    let transport: Arc<dyn Transport> = match &running.transport {
        Some(transport) => Arc::<TcpTransport>::clone(transport),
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

/// Starts the background work that ends with the consensus node.
fn start_tasks(concord: &LocalNode, config: &Config) {
    crate::lifecycle::background::declared::start(concord, config);
    crate::backups::backup::schedule(concord, &config.backup);
    crate::observability::inquiry::serve(concord);
    crate::requests::disk_questions::spawn(concord);
    let (service, node) = (concord.service(), concord.service().node());
    spawn_alone(uses::run(concord.downgrade(), service.uses(), node.stopped()));
    if service.telemetry().is_on() {
        spawn_alone(watch_state(
            concord.downgrade(),
            node.views(),
            service.telemetry().clone(),
        ));
    }
}

/// Forms or joins a cluster, and starts the interfaces.
async fn finish(
    concord: &LocalNode,
    config: &Config,
    around: &Arc<dyn Surroundings>,
    addresses: Addresses,
) -> Result<(), OpenError> {
    start_tasks(concord, config);
    let running = concord.running();
    start_rules::begin(config, around, concord.service().node().clone(), running).await?;
    // Under etcd's rules, the next start may have another node id, which all parts of the process must know.
    if let Some(peers) = config.peers.as_ref().filter(|peers| !peers.members_only) {
        reopen::supervise(concord, config, around);
        own_address::follow_changes(concord, peers);
    } else if config.from_archive {
        reopen::supervise(concord, config, around);
        reopen::await_epoch(concord).await;
    }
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
            Err(StorageError::HalfRecovered { .. }) if resume_recovery(config, around).await => {}
            opened => {
                return Ok(opened?
                    .returning(config.replace_damaged)
                    .with_rules(start_rules::rules(config)));
            }
        }
    }
}

/// Completes a recovery that this node had begun before its process ended. Returns whether it has.
async fn resume_recovery(config: &Config, around: &Arc<dyn Surroundings>) -> bool {
    let (root, disk, now) = (config.data_dir.clone(), around.disk(), around.clock().now());
    let resume = move || concord_raft::offline::resume_own_recovery(&root, &*disk, now);
    matches!(blocking(around, resume).await, Ok(Ok(true)))
}

/// Opens the audit log, before the first action that it could record.
async fn open_audit(
    config: &Config,
    around: &Arc<dyn Surroundings>,
    node_id: NodeId,
) -> Result<Recorder, OpenError> {
    let Some(mut audit) = config.audit.clone() else {
        return Ok(Recorder::off());
    };
    let data_dir = config.data_dir.clone();
    if config.run_mode.only_reads {
        return Ok(Recorder::only_reading(&audit, &data_dir));
    }
    if let Some(disk_bytes) = shared_disk_bytes(config, audit.dir.as_deref().unwrap_or(&data_dir)) {
        audit.fit_to_disk(disk_bytes);
    }
    Ok(blocking(around, move || Recorder::open(&audit, &data_dir, node_id)).await??)
}

/// Returns the size of the disk with the data directory, if `dir` is on it too.
fn shared_disk_bytes(config: &Config, dir: &Path) -> Option<u64> {
    let data_dir = std::path::absolute(&config.data_dir).ok()?;
    let dir = std::path::absolute(dir).ok()?;
    if device_of(&dir) != device_of(&data_dir) {
        return None;
    }
    let limits = [
        file_system_bytes(&data_dir),
        FilesInMemory::files_bytes_of(config),
    ];
    limits.into_iter().flatten().min()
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

/// Gives a node its transport, its peer address and its gossip. Returns its listener.
async fn open_peers(
    config: &PeerConfig,
    socket: PeerSocket,
    running: &mut Running,
) -> Result<Listener, OpenError> {
    let (identity, secret) = (Arc::clone(&running.identity), socket.secret.clone());
    let identity: IdentitySource = Arc::new(move || identity.load().current());
    let transport = transport(
        Arc::clone(&identity),
        secret.clone(),
        running.certificates.peers.clone(),
    );
    let listener = socket.secured(&running.certificates);
    let address = own_address::at_start(config, listener.local_addr(), &transport).await?;
    if let Some(settings) = &config.gossip {
        running.gossip = Some(gossip::start(settings, &address, identity, secret).await?);
    }
    (running.transport, running.peer_address) = (Some(Arc::new(transport)), Latest::new(Some(address)));
    Ok(listener)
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
        memory_bytes: config.memory_bytes,
        keeps_capacity: config.run_mode.keeps_capacity,
        guards_memory: config.role().is_server(),
        compression: config.compression,
        slow_request: config.slow_request,
        surroundings: Arc::clone(around),
    }
}
