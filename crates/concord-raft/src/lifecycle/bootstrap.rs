//! The work of the life cycle beside its decisions: surveys, the steps into a cluster, and the answers to other nodes (I14).
//!
//! ```text
//!   seeds, sorted: A B C        A describes B and C, promises itself, then asks
//!   A initiates                 B and C to promise the same: (cluster, A, {A B C})
//!                               all have promised ─▶ A initialises Raft ─▶ A, B, C belong
//! ```
//!
//! B and C learn that the cluster exists when a member first sends them a Raft message, or by asking. No timeout
//! leads to a decision: the node waits for a missing seed. Every decision is on disk before the node reports it, so a
//! restart at any point continues from there.

mod backups;
pub(crate) mod choice_marks;
mod client_writes;
pub(crate) mod epoch;
mod findings;
mod last_write;
pub(crate) mod markers;
mod newer_writes;
pub(crate) mod promise;
mod restart;
mod steps;
mod survey;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;

use crate::backups::backup::BackupRepository;
use crate::blocking::Blocking;
use crate::config::{NodeConfig, StartMode, StartRules, Timing};
use crate::consensus::engine::Engine;
use crate::consensus::message::admin::{
    Acquaintance, Describe, Description, Join, Joined, MembershipAnswer, PromiseRequest, Seat,
};
use crate::consensus::message::{self, Body, Kind, Refusal};
use crate::error::{MembershipError, StartError};
use crate::lifecycle::bootstrap::epoch::Epochs;
use crate::lifecycle::decision::admission::{self, Admission, Known};
use crate::lifecycle::decision::reasons::{self, REPLICA_JOINS};
use crate::limits::SEEDS_MAX;
use crate::mutants::mutant;
use crate::phase::lease::{Lease, Uptime};
use crate::phase::{Freeze, Phase};
use crate::ports::{Clock, Entropy, Lane, PeerAddress, PeerIdentity, Transport};
use crate::storage::identity::{self, DataDirectory, Identity, Stored};
use crate::storage_error::StorageError;
use crate::types::Peer;
pub(super) use newer_writes::SEARCH_TIMEOUT;
use promise::PromiseBook;
pub(super) use steps::rejoin_state;
pub(crate) use survey::{Scope, ask_profile};

/// How long an administrative call between nodes may take.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node that has joined again after its removal wants no vote. A supervisor restarts a removed node at once,
/// although its machine may be about to be deleted.
const REJOINED_PAUSE: Duration = Duration::from_secs(60);
/// How long one address may take to answer a request for its description.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Makes a node part of a cluster, once.
pub(crate) struct Formation<M: Machine> {
    pub(super) engine: Arc<Engine<M>>,
    /// Released, and thereby unlocked, at shutdown.
    pub(super) directory: RwLock<Option<Arc<DataDirectory>>>,
    identity: Arc<Identity>,
    promises: Arc<PromiseBook>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) entropy: Arc<dyn Entropy>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) blocking: Blocking,
    /// The address at which peers reach this node.
    address: Option<String>,
    mode: RwLock<Option<StartMode>>,
    pub(crate) rules: StartRules,
    pub(super) timing: Timing,
    pub(super) started: Instant,
    pub(crate) epochs: Epochs<M>,
    pub(crate) backup_check: backups::BackupCheck,
    /// The location of the continuous archive, if this node writes one.
    pub(crate) archive: OnceLock<BackupRepository>,
    has_writes: OnceLock<Check<M>>,
    pub(crate) requires_tokens: OnceLock<Check<M>>,
    memory: Mutex<findings::Memory>,
    marks: Mutex<markers::Marks>,
    /// Held while the record of a begun choice changes.
    pub(super) choice_file: tokio::sync::Mutex<()>,
    /// Whether the node waits for a promotion after it has joined.
    pub(crate) stays_learner: AtomicBool,
}

/// A question about a state that only the owner of the node can answer.
type Check<M> = fn(&<M as Machine>::View) -> bool;

/// Why one attempt failed.
pub(super) enum Setback {
    /// A peer is missing or not ready yet.
    Wait(String),
    /// The attempt can never succeed.
    Refused(Refusal),
}

impl Setback {
    pub(super) fn refused(reason: impl Into<String>) -> Self {
        Self::Refused(Refusal::for_good(reason))
    }

    pub(super) fn into_reason(self) -> String {
        let (Self::Wait(reason) | Self::Refused(Refusal { reason, .. })) = self;
        reason
    }
}

impl From<Refusal> for Setback {
    fn from(refusal: Refusal) -> Self {
        if refusal.retry {
            Self::Wait(refusal.reason)
        } else {
            Self::Refused(refusal)
        }
    }
}

impl<M: Machine> Formation<M> {
    pub(crate) fn new(
        engine: Arc<Engine<M>>,
        directory: DataDirectory,
        (promises, marks): (PromiseBook, markers::Marks),
        ports: &crate::ports::Ports,
        config: &NodeConfig,
    ) -> Self {
        let identity = directory.identity();
        let callers = marks.addresses();
        let uptime = Uptime::new(Arc::clone(&ports.clock));
        if directory.rules().from_archive {
            if directory.rules().takeover_after.is_some() {
                engine.lifecycle.require_lease(Lease::new(uptime.clone()));
            }
            let reason = reasons::READS_RECORD.to_owned();
            engine
                .lifecycle
                .enter(|phase| *phase == Phase::Member, Phase::AwaitsRecord { reason });
        }
        // I28: a recorded hold applies before the first survey.
        let replaced = marks
            .replaced_by
            .as_ref()
            .map(|by| reasons::replaced(directory.rules(), by));
        let held = marks
            .hold
            .map(|hold| reasons::recorded_hold(directory.rules(), hold.other));
        if let Some(reason) = replaced.or(held) {
            let held = Phase::Held { reason, other: None };
            engine.lifecycle.enter(|phase| !phase.is_outside(), held);
        }
        // I28: so does a choice that has not finished. Its survivor may have written the successor.
        if let Some(attempt) = marks
            .choice_begun
            .as_ref()
            .filter(|_| !mutant!("timer-ends-a-choice"))
        {
            let frozen = Phase::Frozen(Freeze {
                attempt: attempt.id,
                since: Instant::now(),
                is_for_choice: true,
                was_frozen: true,
                before: Box::new(engine.lifecycle.read(|state| state.phase.clone())),
            });
            engine.lifecycle.enter(|phase| !phase.is_outside(), frozen);
        }
        Self {
            epochs: Epochs::new(uptime, marks.claim()),
            engine,
            rules: directory.rules().clone(),
            timing: config.timing,
            started: Instant::now(),
            backup_check: backups::BackupCheck::default(),
            archive: OnceLock::new(),
            has_writes: OnceLock::new(),
            requires_tokens: OnceLock::new(),
            memory: Mutex::new(findings::Memory::with_callers(callers)),
            marks: Mutex::new(marks),
            choice_file: tokio::sync::Mutex::new(()),
            directory: RwLock::new(Some(Arc::new(directory))),
            identity,
            promises: Arc::new(promises),
            transport: Arc::clone(&ports.transport),
            entropy: Arc::clone(&ports.entropy),
            clock: Arc::clone(&ports.clock),
            blocking: Blocking::new(config.host),
            address: config.peer_address.clone(),
            mode: RwLock::new(None),
            stays_learner: AtomicBool::new(false),
        }
    }

    pub(crate) fn identity(&self) -> PeerIdentity {
        self.identity.current()
    }

    pub(crate) fn prepare(&self, mode: Option<StartMode>, has_writes: Check<M>) {
        // `form` reports an invalid mode.
        *self.mode.write() = mode.and_then(|mode| self.check_mode(mode).ok());
        self.has_writes.get_or_init(|| has_writes);
    }

    /// Returns a new random id.
    pub(crate) fn draw(&self) -> u128 {
        identity::random_id(&*self.entropy)
    }

    /// Returns the data directory, unless the node has stopped.
    pub(crate) fn directory(&self) -> Option<Arc<DataDirectory>> {
        self.directory.read().clone()
    }

    fn stored(&self) -> Option<Stored> {
        self.directory().map(|directory| directory.stored())
    }

    /// Returns the only cluster that this node may join: see [`crate::lifecycle::repair`].
    fn returns_to(&self) -> Option<u128> {
        self.stored()?.returns_to
    }

    /// Returns the address at which peers reach this node, if they can.
    pub(crate) fn address(&self) -> Option<&str> {
        self.address.as_deref()
    }

    /// Returns this node's identity and address for its peers.
    pub(crate) fn seat(&self) -> Seat {
        let identity = self.identity();
        Seat {
            node_id: identity.node_id,
            peer: Peer {
                address: self.address.clone().unwrap_or_default(),
                store_id: identity.store_id,
            },
        }
    }

    /// Returns whether this node is a read replica.
    fn is_replica(&self) -> bool {
        crate::generation::is_replica(self.identity().store_id)
    }

    /// Returns whether the node was started to form or join a cluster with other nodes. It then asks for a vote once
    /// it has caught up. So does a node that has returned in place of a voter.
    pub(crate) fn wants_to_vote(&self) -> bool {
        if self.has_just_rejoined() || self.was_given_up() {
            return false;
        }
        let has_joined = match *self.mode.read() {
            Some(StartMode::Alone) => self.rules.from_archive,
            Some(_) => true,
            None => false,
        };
        !self.is_replica()
            && (self.was_voter() || (has_joined && !self.stays_learner.load(Ordering::Acquire)))
    }

    /// Returns whether the node has joined again after its removal, and must not get a vote yet.
    pub(crate) fn has_just_rejoined(&self) -> bool {
        let rejoined_at = self.engine.lifecycle.read(|state| state.rejoined_at);
        rejoined_at.is_some_and(|at| at.elapsed() < REJOINED_PAUSE)
    }

    /// Returns whether this directory has taken the place of a voter's lost one.
    pub(crate) fn was_voter(&self) -> bool {
        let rejoin_state = self.stored().and_then(|stored| stored.rejoin_state);
        rejoin_state.is_some_and(|rejoin_state| rejoin_state.was_voter) && !self.was_given_up()
    }

    /// Returns the addresses that the node knows without a membership: those of its settings and of its former members.
    pub(crate) fn contacts(&self) -> Vec<String> {
        let former = self.stored().and_then(|stored| stored.rejoin_state);
        let mut addresses = former.unwrap_or_default().addresses;
        match &*self.mode.read() {
            Some(StartMode::Seeds(seeds)) => addresses.extend_from_slice(seeds),
            Some(StartMode::Join(member)) => addresses.push(member.clone()),
            Some(StartMode::Alone | StartMode::Discover(_)) | None => {}
        }
        addresses
    }

    /// Returns this node's address in the membership if peers now reach it at another one.
    pub(crate) fn old_address(&self) -> Option<String> {
        let (own, membership) = (self.seat(), self.engine.membership());
        let recorded = membership.membership().get_node(&own.node_id.get());
        let recorded = &recorded
            .filter(|peer| peer.store_id == own.peer.store_id)?
            .address;
        // The old address may also be empty: a node that was alone, without peers, may have peers now.
        let has_moved = !own.peer.address.is_empty() && *recorded != own.peer.address;
        has_moved.then(|| recorded.clone())
    }

    /// Returns what the node waits for in order to get a cluster, or to find its members again.
    pub(crate) fn waits_for(&self) -> Option<String> {
        self.engine.lifecycle.read(|state| state.waits_for.clone())
    }

    /// Records what the node waits for. Each reason is logged once.
    pub(crate) fn wait_for(&self, reason: Option<String>) {
        let lifecycle = &self.engine.lifecycle;
        match (
            lifecycle.change(|state| std::mem::replace(&mut state.waits_for, reason.clone())),
            reason,
        ) {
            (before, now)
                if before.as_deref().map(without_figures) == now.as_deref().map(without_figures) => {}
            (_, Some(reason)) => tracing::warn!("this node waits: {reason}"),
            (_, None) => tracing::info!("this node no longer waits"),
        }
    }

    /// Sets how the node gets its cluster.
    pub(crate) fn set_mode(&self, mode: StartMode) -> Result<(), StartError> {
        // For a member, the mode only says where other members may be. Anything that it says about this node may be
        // outdated, because the node may have moved.
        let mode = match self.identity().cluster_id {
            Some(_) => mode,
            None => self.check_mode(mode)?,
        };
        *self.mode.write() = Some(mode);
        Ok(())
    }

    /// Returns whether the node forms a cluster of its own, unless another one misses it.
    pub(crate) fn starts_alone(&self) -> bool {
        matches!(*self.mode.read(), Some(StartMode::Alone)) && self.returns_to().is_none()
    }

    pub(crate) fn waits_for_invitation(&self) -> bool {
        self.mode.read().is_none()
    }

    pub(crate) fn discovers(&self) -> bool {
        matches!(*self.mode.read(), Some(StartMode::Discover(_)))
    }

    fn check_mode(&self, mode: StartMode) -> Result<StartMode, StartError> {
        let invalid = |reason: String| Err(StartError::InvalidConfig { reason });
        if self.address.is_none() && !matches!(mode, StartMode::Alone) {
            return invalid("peer_address is required in a cluster with other nodes".to_owned());
        }
        match mode {
            StartMode::Alone | StartMode::Discover(_) => Ok(mode),
            StartMode::Join(address) => match crate::config::check_address(&address) {
                Ok(()) => Ok(StartMode::Join(address)),
                Err(reason) => invalid(format!("the address to join {reason}")),
            },
            StartMode::Seeds(mut seeds) => {
                for seed in &seeds {
                    if let Err(reason) = crate::config::check_address(seed) {
                        return invalid(format!("a seed {reason}"));
                    }
                }
                seeds.sort();
                seeds.dedup();
                if seeds.len() > SEEDS_MAX {
                    return invalid(format!("{} seeds, limit is {SEEDS_MAX}", seeds.len()));
                }
                Ok(StartMode::Seeds(seeds))
            }
        }
    }

    /// Waits until the node belongs to a cluster.
    pub(crate) async fn formed(&self) {
        let lifecycle = &self.engine.lifecycle;
        let is_member = || self.identity().cluster_id.is_some();
        lifecycle
            .until(|state| !state.phase.is_outside() && is_member())
            .await;
    }

    /// Sends one administrative request.
    pub(super) async fn ask<T: Body>(
        &self,
        address: &str,
        node: Option<NodeId>,
        request: Bytes,
    ) -> Result<T, Setback> {
        ask(&*self.transport, address, node, request).await
    }

    /// Records removed node ids durably. The write does not delay the task group of the caller, which may send heartbeats.
    pub(crate) async fn note_removed(&self, mut ids: Vec<u64>) -> Result<(), StorageError> {
        let removed_ids = Arc::clone(&self.engine.removed_ids);
        ids.retain(|id| !removed_ids.is_removed(NodeId::new(*id)));
        if ids.is_empty() {
            return Ok(());
        }
        self.blocking.run(move || removed_ids.note(ids)).await
    }

    /// Records durably and permanently that the node belongs to a cluster.
    pub(crate) async fn belong(&self, cluster_id: u128) -> Result<(), String> {
        let Some(directory) = self.directory.read().clone() else {
            return Err("the node is shutting down".to_owned());
        };
        let joined = self
            .blocking
            .run(move || directory.join_cluster(cluster_id))
            .await;
        joined.map_err(|error| error.to_string())?;
        *self.memory.lock() = findings::Memory::default();
        if self.engine.lifecycle.enter(Phase::is_outside, Phase::Member) {
            let is_founder = self
                .promises
                .held()
                .is_some_and(|promise| promise.cluster_id == cluster_id);
            // A node without peers is its own cluster by design.
            if is_founder && self.address.is_some() {
                tracing::warn!(
                    cluster = format!("{cluster_id:032x}"),
                    "this node has formed a new, empty cluster. If a cluster with data should exist, stop the new nodes. \
                     In production, set cluster.allow_new to false after the first start"
                );
            }
            self.note_quorum(None);
            self.wait_for(None);
            self.unmark(markers::SEEN_CLUSTER).await;
            self.unmark(markers::AWAITS_RECORD).await;
            self.epochs.wake.notify_one();
        }
        Ok(())
    }

    /// Handles a message from a member of the cluster that this node has promised to form. The message proves that
    /// the cluster exists, so the node now belongs to it.
    pub(crate) async fn recognise(&self, peer: &PeerIdentity) -> Result<(), String> {
        if self.identity().cluster_id.is_some() {
            return Ok(());
        }
        match self
            .promises
            .expects(peer.cluster_id, peer.node_id, peer.store_id)
        {
            Some(cluster_id) => self.belong(cluster_id).await,
            None => Err("this node belongs to no cluster yet".to_owned()),
        }
    }

    /// Judges a peer. `address` is empty if the peer has not stated one.
    pub(crate) fn admit(&self, peer: &PeerIdentity, address: &str) -> Admission {
        let (engine, id) = (&self.engine, peer.node_id);
        let (own, membership) = (self.identity(), engine.membership());
        let member = membership.membership().get_node(&id.get()).cloned();
        // The membership is newer than the lists of removed and forgotten nodes.
        let is_absent = member.is_none();
        let is_removed = is_absent && engine.has_removed(id);
        let hears_other_leader = || {
            let leader = engine.server_metrics().current_leader;
            leader.is_some_and(|leader| leader != id.get()) && engine.silence() < ANSWER_TIMEOUT
        };
        let forgotten = || Some(engine.record()?.get(id.get())?.store_id);
        let at_address = || {
            let mut members = membership.nodes();
            let (id, peer) = members.find(|(_, peer)| !address.is_empty() && peer.address == address)?;
            let (node_id, peer) = (NodeId::new(*id), peer.clone());
            Some(Seat { node_id, peer })
        };
        let known = Known {
            own,
            member,
            is_removed,
            hears_other_leader: is_removed && hears_other_leader(),
            forgotten: is_absent.then(forgotten).flatten(),
            at_address: is_absent.then(at_address).flatten(),
            is_founder: own.cluster_id.is_none()
                && self
                    .promises
                    .expects(peer.cluster_id, id, peer.store_id)
                    .is_some(),
        };
        admission::admit(peer, address, &known)
    }

    /// Judges a node that a request names.
    pub(crate) fn admit_seat(&self, seat: &Seat) -> Admission {
        let peer = PeerIdentity {
            node_id: seat.node_id,
            store_id: seat.peer.store_id,
            cluster_id: None,
        };
        self.admit(&peer, &seat.peer.address)
    }

    /// Answers a [`Describe`] request.
    pub(crate) fn describe(&self, asked: &Describe) -> Description {
        let cluster_id = self.identity().cluster_id;
        let Seat { node_id, peer } = &asked.asker;
        self.engine.book.hint(node_id.get(), peer.store_id, &peer.address);
        Description {
            node: self.seat(),
            cluster_id,
            acquaintance: match cluster_id {
                Some(_) => self.admit_seat(&asked.asker).acquaintance,
                None => Acquaintance::Unknown,
            },
        }
    }

    /// Answers a request for a promise.
    pub(crate) async fn promise(&self, asked: PromiseRequest) -> Result<(), Refusal> {
        if self.is_replica() {
            return Err(Refusal::for_good(REPLICA_JOINS));
        }
        if self.returns_to().is_some() {
            return Err(Refusal::for_now("it returns to an earlier cluster"));
        }
        if self.rules.forms_no_cluster {
            return Err(Refusal::for_now(reasons::NEW_CLUSTER_FORBIDDEN));
        }
        if let Some(address) = self.seen_cluster() {
            return Err(Refusal::for_now(reasons::seen_cluster("it", &address)));
        }
        if self.identity().cluster_id.is_none() {
            self.check_no_backups().await.map_err(Refusal::for_now)?;
        }
        // With DNS or discovery, the node accepts the initiator's choice: its own list may be a moment older or newer.
        let chosen = |count| (count == Some(asked.members.len())).then(|| promise::addresses(&asked.members));
        let count = self.founder_count();
        let seeds = match &*self.mode.read() {
            Some(StartMode::Seeds(_)) if count.is_some() => chosen(count),
            Some(StartMode::Seeds(seeds)) => Some(survey::founders_among(seeds).to_vec()),
            Some(StartMode::Discover(discovery)) => chosen(discovery.expected_members()),
            _ => None,
        };
        let (promises, seat, cluster_id) = (
            Arc::clone(&self.promises),
            self.seat(),
            self.identity().cluster_id,
        );
        self.blocking
            .run(move || promises.promise(&seat, cluster_id, seeds.as_deref(), &asked))
            .await
    }

    /// Answers an invitation from a leader that an operator asked to add this node.
    pub(crate) async fn invited(&self, into: Joined) -> Result<(), Refusal> {
        let current = self.identity().cluster_id;
        if current == Some(into.cluster_id) {
            return Ok(());
        }
        if let Some(other) = current {
            return Err(Refusal::for_good(format!("it belongs to cluster {other:032x}")));
        }
        if self.is_replica() {
            return Err(Refusal::for_good(REPLICA_JOINS));
        }
        // I14: while a node forms a cluster, it must not become part of another one.
        let Some(_entering) = self
            .engine
            .lifecycle
            .enter_briefly(Phase::Outside, Phase::Entering)
        else {
            return Err(Refusal::for_now("it forms or joins a cluster by itself"));
        };
        if self.promises.held().is_some() || self.mode.read().is_some() {
            return Err(Refusal::for_good(
                "it was started to form or join a cluster by itself",
            ));
        }
        self.note_removed(into.removed.into_iter().collect())
            .await
            .map_err(|error| Refusal::for_now(error.to_string()))?;
        self.belong(into.cluster_id).await.map_err(Refusal::for_now)
    }
}

/// Returns the parts of a reason that stay the same while another cluster serves.
fn without_figures(reason: &str) -> Vec<&str> {
    let is_size = |part: &&str| {
        [" key", " keys", " byte", " bytes"]
            .iter()
            .any(|unit| part.ends_with(unit))
    };
    let parts = reason.split(", ").filter(|part| !is_size(part));
    let parts = parts.flat_map(|part| part.split("revision "));
    parts
        .map(|part| part.trim_start_matches(|c: char| c.is_ascii_digit()))
        .collect()
}

pub(super) async fn ask<T: Body>(
    transport: &dyn Transport,
    address: &str,
    node_id: Option<NodeId>,
    request: Bytes,
) -> Result<T, Setback> {
    ask_within(transport, address, node_id, request, CALL_TIMEOUT).await
}

pub(super) async fn ask_within<T: Body>(
    transport: &dyn Transport,
    address: &str,
    node_id: Option<NodeId>,
    request: Bytes,
    limit: Duration,
) -> Result<T, Setback> {
    let peer = PeerAddress {
        node_id,
        address: address.to_owned(),
    };
    let answer = transport.call(&peer, Lane::Forward, request, limit).await;
    // A peer that refuses the connection is asked again as well. Its secret or its view of this node may be corrected
    // meanwhile, and the reason is shown.
    let answer = answer.map_err(|error| Setback::Wait(error.to_string()))?;
    match message::decode_answer::<T>(&answer) {
        Ok(Ok(body)) => Ok(body),
        Ok(Err(refusal)) => Err(Setback::from(Refusal {
            reason: format!("{address}: {}", refusal.reason),
            ..refusal
        })),
        Err(error) => Err(Setback::Wait(format!(
            "{address} sent an invalid answer: {error}"
        ))),
    }
}

/// Asks a node for its description. Returns the reason if it does not answer.
pub(crate) async fn describe(
    transport: &dyn Transport,
    address: &str,
    asker: Seat,
) -> Result<Description, String> {
    let request = message::encode(Kind::Describe, &Describe { asker });
    ask(transport, address, None, request)
        .await
        .map_err(Setback::into_reason)
}

/// Returns whether a member answers at its recorded address, with its recorded directory.
pub(crate) async fn is_running(transport: &dyn Transport, member: NodeId, peer: &Peer, asker: Seat) -> bool {
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, describe(transport, &peer.address, asker)).await;
    // Another node, for example the one that asks, may now use the address.
    matches!(answer, Ok(Ok(found)) if (found.node.node_id, found.node.peer.store_id) == (member, peer.store_id))
}

/// Asks a member which ids were removed. This uses the join request: a member
/// that sends it gets the same answer as a new node, and nothing changes. Returns `None` if there is no answer.
pub(crate) async fn ask_removed(
    transport: &dyn Transport,
    member: NodeId,
    address: &str,
    own: Seat,
) -> Option<Vec<u64>> {
    let request = message::encode(Kind::Join, &Join { joiner: own });
    let answer = ask::<Joined>(transport, address, Some(member), request).await;
    answer.ok().map(|joined| joined.removed)
}

/// Asks a member that does not lead to report this node's new address to the leader. This uses the join request too:
/// the member passes it on to the leader, which only changes the address if the sender is a member.
pub(crate) async fn announce_through(
    transport: &dyn Transport,
    address: &str,
    own: Seat,
) -> MembershipAnswer {
    let request = message::encode(Kind::Join, &Join { joiner: own });
    match ask::<Joined>(transport, address, None, request).await {
        Ok(_) => Ok(()),
        Err(Setback::Refused(Refusal { reason, .. })) => Err(MembershipError::Conflict { reason }),
        Err(Setback::Wait(reason)) => {
            tracing::debug!(%reason, "a member did not report this node's new address");
            Err(MembershipError::NoLeader)
        }
    }
}

/// Asks a node without a cluster to join this one. Returns the reason if it refuses.
pub(crate) async fn invite(transport: &dyn Transport, seat: &Seat, into: &Joined) -> Result<(), String> {
    let request = message::encode(Kind::Invite, into);
    let asked = ask::<message::Empty>(transport, &seat.peer.address, Some(seat.node_id), request);
    asked.await.map(|_| ()).map_err(Setback::into_reason)
}
