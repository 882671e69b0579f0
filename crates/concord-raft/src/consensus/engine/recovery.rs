//! Startup: opens a data directory and creates a Raft node from it.

use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::{LogIndex, NodeId};
use concord_core::machine::Machine;
use futures::FutureExt;
use openraft::{Config, SnapshotPolicy};
use tokio::sync::watch;

use super::reconcile::reconcile;
use super::{Engine, VoteGate, server_changes, watcher};
use crate::blocking::Blocking;
use crate::config::NodeConfig;
use crate::consensus::adapter::backlog::Backlog;
use crate::consensus::adapter::commit_pace::News;
use crate::consensus::adapter::copy_detector::{CopyDetector, Marker, Terms};
use crate::consensus::adapter::gated_log::GatedLog;
use crate::consensus::adapter::network::{AddressBook, Network};
use crate::consensus::adapter::serve::{Raft, SnapshotInbox};
use crate::consensus::adapter::state_machine::{Deadline, Files, StateMachine};
use crate::consensus::adapter::vote_sync::VoteSync;
use crate::consensus::checksum::Checksums;
use crate::consensus::interface::{Leadership, Publisher};
use crate::consensus::leader_contact::LeaderContact;
use crate::consensus::sole_voter::SoleVoter;
use crate::consensus::versions::Versions;
use crate::error::{StartError, StopReason};
use crate::limits;
use crate::observe::Watching;
use crate::phase::Lifecycle;
use crate::ports::Ports;
use crate::stop::Stop;
use crate::storage::identity::DataDirectory;
use crate::storage::log::{self, Handover, LogHandle, LogOptions, LogStore};
use crate::storage::removed_ids::RemovedIds;
use crate::storage::sizes::Sizes;
use crate::storage::snapshot_store::SnapshotStore;
use crate::storage_error::StorageError;
use crate::tasks::TaskGroup;
use crate::tasks::spawn_alone;

/// The parts of a started node.
pub(crate) struct Started<M: Machine> {
    pub(crate) engine: Arc<Engine<M>>,
    pub(crate) inbox: Arc<SnapshotInbox>,
    pub(crate) log: LogHandle,
}

struct Opened {
    snapshots: SnapshotStore,
    removed_ids: RemovedIds,
    history: Arc<CopyDetector>,
}

impl<M: Machine> Started<M> {
    /// Also starts the task that watches the engine.
    fn new(engine: Arc<Engine<M>>, blocking: Blocking, log: LogHandle) -> Self {
        spawn_alone(watcher::run(Arc::clone(&engine), log.health()));
        let inbox = SnapshotInbox::new(engine.snapshots.clone(), Arc::clone(&engine.history), blocking);
        let inbox = Arc::new(inbox);
        Self { engine, inbox, log }
    }
}

/// Opens the data directory and recovers the state machine. openraft is created but does not run yet, so the node
/// cannot vote or lead until the owner of [`Engine`] allows it.
pub(crate) async fn start<M: Machine>(
    config: &NodeConfig,
    directory: &DataDirectory,
    ports: &Ports,
    stop: &Stop,
) -> Result<Started<M>, StartError> {
    let opened = open(config, directory, ports, stop).await?;
    let publisher = Publisher::new(M::empty().view(), LogIndex::new(0));
    let files = files::<M>(config, directory, &opened.snapshots, stop);
    let (views, checksums) = (publisher.views(), files.checksums.clone());
    let (watching, versions) = (files.watching.clone(), Versions::new(files.known));
    let (deadline, removed_ids) = (Arc::new(Deadline::default()), Arc::new(opened.removed_ids));
    let (node_id, stats) = (directory.identity().current().node_id, Arc::clone(&files.stats));
    let sole_voter = Arc::new(SoleVoter::new(node_id));
    let backlog = Arc::new(Backlog::new(sizes(config, directory)));
    let machine = StateMachine::<M>::new(
        publisher,
        Arc::clone(&deadline),
        Arc::clone(&removed_ids),
        Arc::clone(&sole_voter),
        Arc::clone(&backlog),
        files,
    );
    let (log, log_handle, machine) = read_back(config, directory, ports, (machine, &backlog), stop).await?;
    let (book, news) = (Arc::new(AddressBook::default()), Arc::new(News::default()));
    let (tasks, old_views) = (TaskGroup::new(draw_seed(ports)), machine.old_views());
    let lone_entries = machine.lone_entries();
    let vote_sync = Arc::new(VoteSync::new(&config.timing));
    let log = GatedLog::new(
        log,
        &sole_voter,
        watching.clone(),
        &opened.history,
        &news,
        &tasks,
        &vote_sync,
    );
    let network = Network::<M>::new(&ports.transport, &book, &news, &backlog, &vote_sync, config);
    let raft = build(config, node_id, &tasks, (network, log, machine), stop).await?;
    let engine = Arc::new(Engine {
        node_id,
        lifecycle: lifecycle(directory),
        identity: directory.identity(),
        host: config.host,
        metrics: raft.metrics(),
        server: raft.server_metrics(),
        server_changes: server_changes::subscribe::<M>(&tasks, raft.server_metrics()),
        confirmer: super::Confirmer::new(&raft, &ports.transport, &book, &tasks),
        raft,
        book,
        removed_ids,
        backlog,
        versions,
        stop: stop.clone(),
        tasks,
        news,
        votes: VoteGate::default(),
        vote_sync,
        election_timer: parking_lot::Mutex::default(),
        log: log_handle.clone(),
        sole_voter,
        lone_entries,
        contact: LeaderContact::new(config.timing),
        history: opened.history,
        checksums,
        snapshots: opened.snapshots,
        old_views,
        views,
        deadline,
        stats,
        watching,
        leadership: watch::Sender::new(Leadership::default()),
    });
    Ok(Started::new(engine, Blocking::new(config.host), log_handle))
}

fn lifecycle(directory: &DataDirectory) -> Lifecycle {
    let has_cluster = directory.identity().current().cluster_id.is_some();
    Lifecycle::new(has_cluster, directory.may_rejoin())
}

fn files<M: Machine>(
    config: &NodeConfig,
    directory: &DataDirectory,
    store: &SnapshotStore,
    stop: &Stop,
) -> Files {
    Files {
        store: store.clone(),
        identity: directory.identity(),
        blocking: Blocking::new(config.host),
        stop: stop.clone(),
        stats: Arc::default(),
        checksums: Checksums::default(),
        known: config.machine_known::<M>(),
        watching: config.observer.clone().map(Watching::new).map(Arc::new),
    }
}

/// Creates openraft from its network, log and state machine.
async fn build<M: Machine>(
    config: &NodeConfig,
    node_id: NodeId,
    tasks: &TaskGroup,
    (network, log, machine): (Network<M>, GatedLog, StateMachine<M>),
    stop: &Stop,
) -> Result<Raft<M>, StartError> {
    let settings = Arc::new(raft_config(config)?);
    let building = openraft::Raft::build(node_id.get(), settings, network, log, machine);
    let built = tasks.scope(building).boxed().await;
    built.map_err(|fatal| start_error(stop, &fatal))
}

fn sizes(config: &NodeConfig, directory: &DataDirectory) -> Sizes {
    Sizes::new(config.log, config.snapshot, directory.rules().stated_sizes)
}

/// Reads the snapshot and the log, and applies the log entries after the snapshot. openraft would do the same, but more
/// slowly.
async fn read_back<M: Machine>(
    config: &NodeConfig,
    directory: &DataDirectory,
    ports: &Ports,
    (machine, backlog): (StateMachine<M>, &Backlog),
    stop: &Stop,
) -> Result<(LogStore, LogHandle, StateMachine<M>), StartError> {
    let (host, machine) = (config.host, machine.recover_snapshot(config.host).await);
    let snapshot = machine.as_ref().ok().and_then(StateMachine::recovered_upto);
    let aim_bytes = backlog.sizes().segment_bytes(backlog.state_bytes());
    let open = log_opener(config, directory, ports, aim_bytes);
    let read = move || match machine {
        Ok(mut machine) => {
            let (log, applied) = machine.replay_while(host, open);
            (log, applied.map(|()| machine))
        }
        // A damaged log is reported before a damaged snapshot.
        Err(error) => (open(Handover::new(None, None)), Err(error)),
    };
    // With the task host the log spawns a task, which must run in this runtime.
    let (log, machine) = Blocking::new(host).run(read).await;
    let (mut log, mut log_handle) = log?;
    let recovering = async {
        let machine = machine.map_err(|error| start_error(stop, &error))?;
        reconcile(&mut log, snapshot, directory.root()).await?;
        let rest = machine.recover_log(log.reader(), (snapshot, log.committed()), host);
        rest.await.map_err(|error| start_error(stop, &error))
    };
    match recovering.await {
        Ok(machine) => Ok((log, log_handle, machine)),
        Err(error) => {
            // A repair may follow, so the log must not create a segment any more.
            drop(log);
            log_handle.closed().await;
            Err(error)
        }
    }
}

fn draw_seed(ports: &Ports) -> u64 {
    let mut seed = [0; 8];
    ports.entropy.fill(&mut seed);
    u64::from_le_bytes(seed)
}

async fn open(
    config: &NodeConfig,
    directory: &DataDirectory,
    ports: &Ports,
    stop: &Stop,
) -> Result<Opened, StartError> {
    let (root, snapshots) = (directory.root().to_path_buf(), directory.snapshots());
    let (disk, blocking) = (Arc::clone(&ports.disk), Blocking::new(config.host));
    let store_id = directory.stored().identity.store_id;
    let marker = Marker::new(&root, store_id, Arc::clone(&disk), blocking);
    marker.check().await?;
    let (log, stop) = (directory.log(), stop.clone());
    let opened = blocking.run(move || {
        let terms = Terms::open(&root, Arc::clone(&disk), blocking)?;
        Ok(Opened {
            history: Arc::new(CopyDetector::new(marker, terms, log, stop)),
            snapshots: SnapshotStore::open(&snapshots, Arc::clone(&disk))?,
            removed_ids: RemovedIds::open(&root, disk)?,
        })
    });
    opened.await.map_err(|error: StorageError| error.into())
}

/// Returns the function that opens the log. It blocks.
fn log_opener(
    config: &NodeConfig,
    directory: &DataDirectory,
    ports: &Ports,
    aim_bytes: u64,
) -> impl FnOnce(Handover<'_>) -> Result<(LogStore, LogHandle), StorageError> + Send + use<> {
    let identity = directory.stored().identity;
    let mut options = LogOptions::new(identity.store_id, config.log.segment_bytes);
    options.expect_existing = identity.cluster_id.is_some();
    options.host = config.host;
    let (log, disk) = (directory.log(), Arc::clone(&ports.disk));
    move |handover| log::open_for_node(&log, &options, disk, aim_bytes, handover)
}

fn start_error(stop: &Stop, fatal: &impl std::fmt::Display) -> StartError {
    // The adapter reports the cause more precisely than openraft, which wraps it.
    match stop.reason() {
        Some(StopReason::Corrupt { reason }) => StartError::Corrupt { reason },
        Some(StopReason::TooOld { reason }) => StartError::TooOld { reason },
        Some(StopReason::Storage { reason }) => StartError::Storage { reason },
        _ => StartError::Corrupt {
            reason: fatal.to_string(),
        },
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the settings of openraft. The reasons are in `docs/adr/0002-openraft-pinned.md`.
fn raft_config(config: &NodeConfig) -> Result<Config, StartError> {
    let timing = config.timing;
    let settings = Config {
        cluster_name: "concord".to_owned(),
        heartbeat_interval: millis(timing.heartbeat).max(1),
        election_timeout_min: millis(timing.election_min),
        election_timeout_max: millis(timing.election_max),
        // After a network partition, a node that cannot win an election must not disturb a working leader.
        enable_pre_vote: Some(true),
        // A restarted leader must be elected again, because its state machine may be behind.
        enable_leader_restore: Some(false),
        quorum_loss_probe_interval: Some(millis(timing.pause_without_quorum())),
        max_payload_entries: limits::APPEND_ENTRIES_MAX as u64,
        max_append_entries: Some(4_096),
        api_batch_capacity: Some(4_096),
        // `node::snapshots` alone decides when a snapshot is due.
        snapshot_policy: SnapshotPolicy::Never,
        // `node::snapshots` alone decides what to purge. openraft's own rule could take back a purge that waits for a
        // follower, because the rule keeps more entries.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: replication_lag_threshold(config),
        install_snapshot_timeout: 600_000,
        ..Config::default()
    };
    settings.validate().map_err(|error| StartError::InvalidConfig {
        reason: error.to_string(),
    })
}

/// Returns how many entries a follower may be behind before it gets a snapshot instead of entries. This is more than
/// the entries between two snapshots, because otherwise a snapshot would not help it.
pub(crate) const fn replication_lag_threshold(config: &NodeConfig) -> u64 {
    let snapshot = config.snapshot;
    snapshot
        .after_entries
        .saturating_add(snapshot.log_entries_kept)
        .saturating_mul(2)
}
