//! A running node: the public handle of this crate.
//!
//! ```text
//!   DataDirectory::open ──▶ Node::start ──▶ listener serves Node::inbound ──▶ Node::form
//!        lock, identity       recovery         peers can reach it              a cluster
//! ```
//!
//! [`Node::start`] recovers the state and returns before a leader is known. [`Node::form`] makes the node part of a
//! cluster if its directory belongs to none yet. Every operation works on every node: a node forwards requests that
//! only the leader can serve.

mod background;
mod checksums;
mod committed;
mod disk_space;
mod election_timer;
mod epochs;
mod file_check;
mod first_election;
mod freshness;
mod full_disk;
mod inbound;
mod inquire;
mod lone_write;
mod lost_files;
mod member_lifecycle;
mod old_views;
mod readiness;
mod record_lease;
pub(crate) mod report;
mod rollout;
mod slow_syncs;
mod small_disk;
mod snapshots;
mod stalled_disk;
mod stored_addresses;
mod transition_log;
mod trials;
mod voters;
mod watchdog;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use concord_core::ids::{NodeId, Term};
use concord_core::machine::Machine;
use concord_core::version::MachineVersion;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

#[doc(hidden)]
pub use self::disk_space::{DiskSpace, Room};
pub use self::snapshots::SnapshotError;
pub use self::trials::CommitTrial;
use crate::blocking::Blocking;
use crate::config::{NodeConfig, StartMode};
pub use crate::consensus::committed_entry::CommittedEntry;
use crate::consensus::engine::{Engine, recovery};
use crate::consensus::interface::{Consensus, LeaderRef, Published, Views};
use crate::consensus::message::admin::MembershipChange;
use crate::consensus::proposer::{ProposeError, Proposer};
use crate::consensus::read::{Demand, ReadConsistency, ReadError, Reads};
use crate::error::{MembershipError, StartError, StopReason};
use crate::lifecycle::bootstrap::promise::PromiseBook;
use crate::lifecycle::bootstrap::{Formation, markers};
use crate::lifecycle::driver::Driver;
use crate::lifecycle::membership::Members;
use crate::mutants::mutant;
use crate::node::inbound::Server;
use crate::phase::Progress;
use crate::ports::{Inbound, Ports};
use crate::stats::{LogStats, NodeStats};
use crate::status::NodeStatus;
use crate::stop::Stop;
use crate::storage::identity::DataDirectory;
use crate::storage::log::LogHandle;
use crate::tasks::Task;

/// How long a stopping node waits for each of its parts before it continues without it.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// A node of a cluster that replicates the state machine `M`.
///
/// Cloning is cheap, and all clones refer to the same node. The node runs until [`Node::shutdown`], even if all
/// clones are dropped.
pub struct Node<M: Machine> {
    inner: Arc<Inner<M>>,
}

struct Inner<M: Machine> {
    config: NodeConfig,
    engine: Arc<Engine<M>>,
    formation: Arc<Formation<M>>,
    members: Arc<Members<M>>,
    server: Arc<Server<M>>,
    /// Becomes true when proposals and reads must end.
    quit: watch::Sender<bool>,
    log: LogHandle,
    /// See [`Node::stay_ready_if_full`].
    stays_ready_if_full: AtomicBool,
    lone_writes: lone_write::LoneWrites,
    lost_files: tokio::sync::Mutex<lost_files::LostFiles>,
    unread: Option<committed::Unread>,
    /// The tasks that serve proposals and reads.
    clients: Mutex<Vec<Task<()>>>,
    shut_down: tokio::sync::Mutex<bool>,
}

impl<M: Machine> Clone for Node<M> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
        }
    }
}

impl<M: Machine> std::fmt::Debug for Node<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node")
            .field("node_id", &self.inner.engine.node_id)
            .finish_non_exhaustive()
    }
}

impl<M: Machine> Node<M> {
    /// Starts the node of a data directory and recovers its state from the newest snapshot and the log. Must be
    /// called inside a tokio runtime.
    ///
    /// # Errors
    ///
    /// Returns a [`StartError`]. In that case the node has acknowledged nothing and has released the directory.
    pub async fn start(
        config: NodeConfig,
        directory: DataDirectory,
        ports: Ports,
    ) -> Result<Self, StartError> {
        Self::start_with_reader(config, directory, ports, None).await
    }

    /// Does the same, for a reader of [`Node::committed_entries`] if `kept_bytes` is set. The node then keeps up to
    /// that much of its log until [`Node::release_entries`] is called.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Node::start`].
    pub async fn start_with_reader(
        config: NodeConfig,
        directory: DataDirectory,
        ports: Ports,
        kept_bytes: Option<u64>,
    ) -> Result<Self, StartError> {
        config.check()?;
        directory.rules().check().map_err(crate::config::broken_rule)?;
        let stop = Stop::new();
        let disk = Arc::clone(&ports.disk);
        let read = move || {
            let marks = markers::check(&directory)?;
            Ok::<_, StartError>((PromiseBook::open(directory.root(), disk)?, marks, directory))
        };
        let (promises, marks, directory) = Blocking::new(config.host).run(read).await?;
        let is_restart = directory.identity().current().cluster_id.is_some() || promises.held().is_some();
        let started = recovery::start::<M>(&config, &directory, &ports, &stop).await?;
        started.log.hold(directory.lock());
        let engine = started.engine;
        let formation = Formation::new(Arc::clone(&engine), directory, (promises, marks), &ports, &config);
        let formation = Arc::new(formation);
        // After a long stop, the first entry compacts the whole history.
        formation.track_writes().await;
        let transport = Arc::clone(&ports.transport);
        let members = Members::new(
            Arc::clone(&engine),
            Arc::clone(&formation),
            transport,
            config.timing,
        );
        let members = Arc::new(members);
        let driver = Driver::new(
            Arc::clone(&engine),
            Arc::clone(&formation),
            Arc::clone(&members),
            config.timing,
        );
        let quit = watch::Sender::new(false);
        let (proposer, proposing) =
            Proposer::new(Arc::clone(&engine), &ports, &formation.rules, quit.subscribe());
        let (reads, reading) = Reads::new(Arc::clone(&engine), &ports, quit.subscribe());
        let server = Arc::new(Server {
            engine: Arc::clone(&engine),
            formation: Arc::clone(&formation),
            members: Arc::clone(&members),
            driver: Arc::new(driver),
            inbox: started.inbox,
            proposer,
            reads,
            responder: std::sync::OnceLock::new(),
            is_announced: std::sync::OnceLock::new(),
        });
        let clients = vec![engine.tasks.spawn(proposing), engine.tasks.spawn(reading)];
        let node = Self {
            inner: Arc::new(Inner {
                lone_writes: lone_write::LoneWrites::new::<M>(config.host),
                config,
                engine,
                formation,
                members,
                server,
                quit,
                log: started.log,
                stays_ready_if_full: AtomicBool::new(false),
                lost_files: tokio::sync::Mutex::default(),
                unread: kept_bytes.map(committed::Unread::all),
                clients: Mutex::new(clients),
                shut_down: tokio::sync::Mutex::new(false),
            }),
        };
        background::run(&node, is_restart).await;
        Ok(node)
    }

    /// Returns the handler that the transport's listener calls for requests from peers.
    pub fn inbound(&self) -> Arc<dyn Inbound> {
        Arc::clone(&self.inner.server) as Arc<dyn Inbound>
    }

    /// Keeps the node from asking for a vote after it has joined a cluster. Call it before [`Node::form`]. A voter that
    /// returns without its data still gets its vote back.
    pub fn stay_learner(&self) {
        self.inner.formation.stays_learner.store(true, Ordering::Release);
    }

    /// Returns whether [`Node::stay_learner`] was called.
    pub fn stays_learner(&self) -> bool {
        self.inner.formation.stays_learner.load(Ordering::Acquire)
    }

    /// Returns how long each other member has taken to answer the periodic request for its version, in microseconds.
    pub fn round_trips(&self) -> Vec<(NodeId, crate::stats::HistogramCounts)> {
        self.inner.engine.versions.round_trips()
    }

    /// Returns how many of these requests each other member has not answered.
    pub fn unanswered_requests(&self) -> Vec<(NodeId, u64)> {
        self.inner.engine.versions.unanswered()
    }

    /// Makes the node part of a cluster.
    ///
    /// Call it at every start: it does nothing if the node's directory already belongs to a cluster, whatever `mode`
    /// says. It waits for peers without a time limit; drop the future to cancel it.
    ///
    /// # Errors
    ///
    /// Returns [`StartError::Refused`], which says which node refused, why, and what to do.
    pub async fn form(&self, mode: StartMode) -> Result<(), StartError> {
        self.inner.server.driver.form(mode).await
    }

    /// Proposes an encoded request and returns the state machine's reply. The request is applied at most once, even
    /// if the node has to send it again (I7).
    ///
    /// # Errors
    ///
    /// Returns a [`ProposeError`]. Each variant says whether the request may have been applied.
    pub async fn propose(&self, request: Bytes, deadline: Instant) -> Result<M::Reply, ProposeError> {
        if self.inner.engine.lifecycle.held().is_some()
            && let Some(reason) = Box::pin(self.inner.held_after_renewal(deadline)).await
        {
            return Err(ProposeError::NotServing { reason });
        }
        if let Some(reason) = self.inner.lost_log() {
            return Err(ProposeError::NotServing { reason });
        }
        if self.only_reads() {
            let reason = "this node only reads its data directory".to_owned();
            return Err(ProposeError::NotServing { reason });
        }
        let needs = M::needs(&request);
        if needs > MachineVersion::BASE {
            self.inner.check_version(needs, deadline).await?;
        } else if self.inner.expects_first_upgrade() {
            Box::pin(self.inner.wait_for_first_upgrade(deadline)).await;
        }
        let outcome = if self.inner.is_lone_write(request.len()) {
            // Boxed, so that the future of every other write stays small.
            Box::pin(self.inner.write_alone(request, deadline)).await
        } else {
            if self.inner.should_wake_early(request.len()) {
                self.inner.wake_early().await;
            }
            self.inner.server.proposer.propose(request, deadline).await
        };
        // I27: the process may have been paused since the first check.
        if outcome.is_ok()
            && self.inner.engine.lifecycle.has_lease_ended()
            && !mutant!("lease-is-checked-only-before-a-write")
        {
            return Err(ProposeError::OutcomeUnknown { waited_ms: 0 });
        }
        outcome.map_err(|error| match self.inner.restarts() {
            Some(reason) if matches!(error, ProposeError::ShuttingDown) => {
                ProposeError::NotServing { reason }
            }
            Some(_) | None => error,
        })
    }

    /// Returns whether this node was started with [`StartRules::only_reads`](crate::config::StartRules::only_reads).
    #[doc(hidden)]
    pub fn only_reads(&self) -> bool {
        self.inner.formation.rules.only_reads
    }

    /// Advances the replicated clock now, with a request that changes nothing. A node that only reads does that too.
    ///
    /// # Errors
    ///
    /// Those of [`Node::propose`].
    #[doc(hidden)]
    pub async fn advance_clock(&self, request: Bytes, deadline: Instant) -> Result<(), ProposeError> {
        self.inner
            .server
            .proposer
            .propose(request, deadline)
            .await
            .map(drop)
    }

    /// Returns whether the cluster has this machine version. Waits briefly if it is about to get it.
    pub async fn supports(&self, version: MachineVersion, deadline: Instant) -> bool {
        self.inner.check_version(version, deadline).await.is_ok()
    }

    /// Returns a view that is as fresh as `request` requires.
    ///
    /// # Errors
    ///
    /// Returns a [`ReadError`]. A read never writes anything.
    pub async fn read(
        &self,
        request: impl Into<Demand>,
        deadline: Instant,
    ) -> Result<Arc<Published<M::View>>, ReadError> {
        let demand = request.into();
        if !self.inner.answers_reads() {
            // Boxed, so that the future of every other read stays small.
            return Box::pin(self.inner.first_read(demand, deadline)).await;
        }
        let outcome = self.inner.server.reads.read(demand, deadline).await;
        outcome.map_err(|error| {
            self.inner
                .restarts()
                .map_or(error, |reason| ReadError::NotServing { reason })
        })
    }

    /// Returns the result of [`Node::read`] if it is available without waiting, else `None`.
    ///
    /// This is the case for `Eventual` reads once the directory has caught up, and for all reads while this node is the
    /// leader and the only voter.
    /// Takes no lock and does not await.
    pub fn read_now(&self, request: impl Into<Demand>) -> Option<Arc<Published<M::View>>> {
        if !self.inner.answers_reads() {
            return None;
        }
        self.inner.server.reads.read_now(request.into())
    }

    /// Does the same as [`Node::read_now`], but lends the view to `look`, which must be short. This avoids a reference
    /// count that all threads would contend for.
    #[inline]
    pub fn peek_now<T>(
        &self,
        request: impl Into<Demand>,
        look: impl FnOnce(&M::View) -> Option<T>,
    ) -> Option<T> {
        if !self.inner.answers_reads() {
            return None;
        }
        self.inner.server.reads.peek_now(request.into(), look)
    }

    /// Returns the latest view of this node, as an `eventual` read sees it. Takes no lock and does not await.
    pub fn published(&self) -> Arc<Published<M::View>> {
        self.inner.server.reads.published()
    }

    /// Returns about how long ago the view of this node last had all writes. `None` if it never had since the start.
    #[doc(hidden)]
    pub fn staleness(&self) -> Option<Duration> {
        let engine = &self.inner.engine;
        if engine.sole_voter.decides() {
            return Some(Duration::ZERO);
        }
        engine.contact.staleness()
    }

    /// Returns whether the disk of this node has no room for another log segment, or for a snapshot that it needs.
    ///
    /// Callers should then reject new data. The remaining space is needed for votes and for requests that free space.
    pub fn is_disk_full(&self) -> bool {
        self.inner.engine.is_disk_full()
    }

    /// Returns a handle to the views that this node publishes.
    pub fn views(&self) -> Views<M::View> {
        self.inner.engine.views()
    }

    /// Returns the id of this node's cluster, if it belongs to one. This is cheaper than [`Node::status`].
    pub fn cluster_id(&self) -> Option<u128> {
        self.inner.formation.identity().cluster_id
    }

    /// Returns the current term.
    pub fn term(&self) -> Term {
        self.inner.engine.term()
    }

    /// Returns the current status of this node and its cluster.
    pub fn status(&self) -> NodeStatus {
        self.inner.report()
    }

    /// Announces to the other members where clients reach this node: a URL such as `http://10.0.0.7:2379`. Members ask
    /// each other for it every few seconds: see [`MemberStatus::client_url`](crate::status::MemberStatus::client_url).
    /// Ignores a URL that is too long for a message.
    pub fn announce(&self, client_url: String) {
        if client_url.len() <= crate::limits::CLIENT_URL_BYTES_MAX {
            self.inner.engine.versions.announce(client_url);
        }
    }

    /// Returns a receiver that holds the reason for the stop once the node has stopped.
    pub fn stopped(&self) -> watch::Receiver<Option<StopReason>> {
        self.inner.engine.stop.subscribe()
    }

    /// Adds the node that listens at `address` as a learner and returns its id.
    ///
    /// That node must be running and must not belong to a cluster. Adding a member a second time does nothing.
    ///
    /// # Errors
    ///
    /// Returns a [`MembershipError`]. Each variant says whether the change may have happened.
    pub async fn add_learner(&self, address: String) -> Result<NodeId, MembershipError> {
        let change = MembershipChange::AddLearner(address.clone());
        self.inner.members.change(change).await?;
        // This node may apply the change a moment after the leader.
        let members = &self.inner.members;
        let known = self.inner.engine.until(|_| members.member_at(&address).is_some());
        drop(tokio::time::timeout(STOP_TIMEOUT, known).await);
        members
            .member_at(&address)
            .ok_or(MembershipError::OutcomeUnknown {
                waited_ms: millis(STOP_TIMEOUT),
            })
    }

    /// Makes a learner a voter once it has caught up.
    ///
    /// # Errors
    ///
    /// Returns [`MembershipError::NotCaughtUp`] with the distance to the leader, or another [`MembershipError`].
    pub async fn promote(&self, node: NodeId) -> Result<(), MembershipError> {
        self.inner.members.change(MembershipChange::Promote(node)).await
    }

    /// Removes a member, whether it is running or not. Its id is never used again.
    ///
    /// # Errors
    ///
    /// Returns [`MembershipError::Invalid`] for the last voter, or another [`MembershipError`].
    pub async fn remove(&self, node: NodeId) -> Result<(), MembershipError> {
        self.inner.members.change(MembershipChange::Remove(node)).await
    }

    /// Removes the member `old` and makes the learner `new` a voter, in one change.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Node::promote`] and [`Node::remove`].
    pub async fn replace(&self, old: NodeId, new: NodeId) -> Result<(), MembershipError> {
        self.inner
            .members
            .change(MembershipChange::Replace { old, new })
            .await
    }

    /// Transfers leadership to the voter `to`, or with `None` to the voter that has caught up most. Returns when that
    /// node leads, or with `None` any other node.
    ///
    /// # Errors
    ///
    /// Returns a [`MembershipError`]. Leadership may have moved nevertheless.
    pub async fn transfer_leadership(&self, to: Option<NodeId>) -> Result<(), MembershipError> {
        self.inner.members.change(MembershipChange::Transfer(to)).await
    }

    /// Takes a snapshot of this node's state, so that the log entries it covers can be purged.
    ///
    /// Returns when the snapshot is on disk, or immediately if no entry was applied yet.
    ///
    /// # Errors
    ///
    /// Returns the reason if the node has stopped.
    pub async fn snapshot_now(&self) -> Result<(), StopReason> {
        let engine = &self.inner.engine;
        // A node without a cluster has no state to keep, and its snapshot could not name a cluster.
        let Some(target) = engine.metrics().last_applied.map(|id| id.index) else {
            return Ok(());
        };
        if self.inner.cover(target).await {
            Ok(())
        } else {
            Err(engine.stop.reason().unwrap_or(StopReason::Shutdown))
        }
    }

    /// Returns the counters of this node.
    pub fn stats(&self) -> &NodeStats {
        &self.inner.engine.stats
    }

    /// Returns the counters of this node's log.
    pub fn log_stats(&self) -> &LogStats {
        self.inner.log.stats()
    }

    /// Returns how many bytes of records the log has on disk.
    pub fn log_bytes(&self) -> u64 {
        self.inner.log.kept_bytes()
    }

    /// Returns the size in bytes of the newest snapshot, and of the entries applied since.
    pub fn snapshot_bytes(&self) -> (u64, u64) {
        let backlog = &self.inner.engine.backlog;
        (backlog.snapshot_bytes(), backlog.bytes())
    }

    /// Returns the number of unanswered requests of this node, and their size in bytes.
    pub fn waiting_requests(&self) -> (u64, u64) {
        self.inner.server.proposer.waiting()
    }

    /// Stops the node and releases the data directory. It first gives its vote to a standby, if there is one, and
    /// transfers leadership. The last voter of a cluster with a record closes that. Can be called more than once.
    pub async fn shutdown(&self) {
        let mut done = self.inner.shut_down.lock().await;
        if *done {
            return;
        }
        self.announce_stop();
        let (formation, why) = (&self.inner.formation, self.inner.members.hand_vote_over().await);
        let closes = formation.begin_closing().await;
        let closes = closes.inspect_err(|cause| self.inner.leave_record_open(cause)) == Ok(true);
        if let Some(why) = why.filter(|_| !closes) {
            self.inner.warn_of_vote(&why);
        }
        self.inner.hand_over().await;
        self.inner.engine.sole_voter.end();
        // Proposals and reads end before consensus, so that each of them gets an answer.
        self.inner.quit.send_replace(true);
        let clients = std::mem::take(&mut *self.inner.clients.lock());
        for client in clients {
            drop(tokio::time::timeout(STOP_TIMEOUT, client).await);
        }
        let closing = match closes {
            true => Some(self.inner.upload_rest().await),
            false => None,
        };
        self.inner.engine.stop.set(StopReason::Shutdown);
        self.inner.end_raft().await;
        let mut log = self.inner.log.clone();
        let closed = futures::future::join(log.closed(), self.inner.engine.history.files_written());
        let is_closed = tokio::time::timeout(STOP_TIMEOUT, closed).await.is_ok();
        if !is_closed {
            tracing::warn!("the log was not closed in time");
        }
        if let Some(uploaded) = closing {
            self.inner.close_record(uploaded).await;
        }
        self.inner.formation.release(is_closed).await;
        *done = true;
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl<M: Machine> Inner<M> {
    /// Returns why the node starts again, if it does. Its callers should then try again, and not give up.
    fn restarts(&self) -> Option<String> {
        let is_restart = matches!(self.engine.stop.reason(), Some(StopReason::Restart { .. }));
        self.engine.lifecycle.held().filter(|_| is_restart)
    }

    fn warn_of_vote(&self, why: &str) {
        let status = self.report();
        let others = status.voters().filter(|voter| voter.node_id != status.node_id);
        let running = others.filter(|voter| voter.answers != Some(false)).count();
        if running * 2 > status.voters().count() {
            tracing::warn!("this node stops with its vote: {why}");
        } else if self.formation.rules.from_archive && self.may_archive() {
            self.leave_record_open(&format!("it stops with its vote: {why}"));
        } else {
            tracing::warn!(
                "this node stops with its vote: {why}. That ends the quorum: keep its data directory, and start it again"
            );
        }
    }

    async fn hand_over(&self) {
        let leads = self.engine.leadership().borrow().leader == Some(LeaderRef::Local);
        let others = self.engine.membership().voter_ids().count() > 1;
        if !leads || !others || self.engine.stop.reason().is_some() {
            return;
        }
        // A successor takes over immediately. The wait is limited to the election timeout: after that the other nodes
        // elect a leader anyway, or they are stopping too.
        let moved = self.members.serve(MembershipChange::Transfer(None));
        match tokio::time::timeout(self.config.timing.election_max, moved).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::info!(%error, "leadership was not transferred before the stop"),
            Err(_) => tracing::info!("no other voter took over leadership before the stop"),
        }
    }

    #[inline]
    fn answers_reads(&self) -> bool {
        let gate = &self.engine.lifecycle;
        gate.is_open() || (self.engine.sole_voter.decides() && gate.held().is_none())
    }

    /// Reads while the gate is closed. A directory that has never caught up does so first.
    async fn first_read(
        &self,
        demand: Demand,
        deadline: Instant,
    ) -> Result<Arc<Published<M::View>>, ReadError> {
        let (gate, reads) = (&self.engine.lifecycle, &self.server.reads);
        if let Some(reason) = self.held_after_renewal(deadline).await {
            return Err(ReadError::NotServing { reason });
        }
        if !demand.is_confirmed() {
            match reads.read(ReadConsistency::Strong, deadline).await {
                Err(ReadError::NoQuorum { .. } | ReadError::NotReady { .. } | ReadError::Timeout { .. }) => {
                    let reason =
                        "this node has a new data directory, and has not caught up with its cluster yet"
                            .to_owned();
                    return Err(ReadError::NotServing { reason });
                }
                read => drop(read?),
            }
        }
        reads
            .read(demand, deadline)
            .await
            .inspect(|_| gate.reach(Progress::CaughtUp))
    }

    async fn end_raft(&self) {
        self.log.abandon_waiting();
        let raft = self.engine.raft.clone();
        let ended = self.engine.tasks.scope(async move { raft.shutdown().await });
        if tokio::time::timeout(STOP_TIMEOUT, ended).await.is_err() {
            tracing::warn!("consensus did not end in time");
        }
    }
}
