//! Gets a cluster for a node: collects inputs, lets [`crate::lifecycle::decision`] decide, and takes the step (I14).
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

pub(crate) mod markers;
pub(crate) mod promise;
mod steps;
mod survey;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use futures::FutureExt as _;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::blocking::Blocking;
use crate::config::{NodeConfig, StartMode, StartRules, Timing};
use crate::consensus::engine::Engine;
use crate::consensus::interface::Consensus as _;
use crate::consensus::message::admin::{
    Acquaintance, Describe, Description, Join, Joined, MembershipAnswer, PromiseRequest, Seat,
};
use crate::consensus::message::{self, Body, Kind, Refusal};
use crate::consensus::types::Peer;
use crate::error::{MembershipError, StartError};
use crate::lifecycle::decision::reasons::REPLICA_JOINS;
pub(crate) use crate::lifecycle::decision::reasons::{removed, wiped};
use crate::lifecycle::decision::{self, Decision, Founding, Inputs, Restart, Step};
use crate::limits::SEEDS_MAX;
use crate::ports::{Entropy, Lane, PeerAddress, PeerIdentity, Transport};
use crate::storage::identity::{self, DataDirectory, Identity, Stored};
use crate::storage::storage_error::StorageError;
use promise::PromiseBook;
pub(crate) use survey::ask_profile;

/// How long an administrative call between nodes may take.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before a peer that was not ready is asked again.
const RETRY: Duration = Duration::from_millis(200);
/// How long a node that has joined again after its removal wants no vote. A supervisor restarts a removed node at once,
/// although its machine may be about to be deleted.
const REJOINED_PAUSE: Duration = Duration::from_secs(60);
/// How long one address may take to answer a request for its description.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Makes a node part of a cluster, once.
pub(crate) struct Formation<M: Machine> {
    engine: Arc<Engine<M>>,
    /// Released, and thereby unlocked, at shutdown.
    directory: RwLock<Option<Arc<DataDirectory>>>,
    identity: Arc<Identity>,
    promises: Arc<PromiseBook>,
    transport: Arc<dyn Transport>,
    entropy: Arc<dyn Entropy>,
    blocking: Blocking,
    /// The address at which peers reach this node.
    address: Option<String>,
    mode: RwLock<Option<StartMode>>,
    pub(crate) rules: StartRules,
    timing: Timing,
    started: Instant,
    /// Whether the node listens for a cluster that misses it before it serves alone.
    pub(crate) listens: AtomicBool,
    /// Whether the node has accepted clients since its start.
    pub(crate) has_served: AtomicBool,
    has_writes: OnceLock<HasWrites<M>>,
    memory: Mutex<survey::Memory>,
    /// The identity that the directory gets at the shutdown.
    restart: Mutex<Option<Restart>>,
    /// When the node last asked to join again after its removal.
    rejoined_at: Mutex<Option<Instant>>,
    /// Whether the node waits for a promotion after it has joined.
    pub(crate) stays_learner: AtomicBool,
    formed: watch::Sender<bool>,
    /// True while a member adds this node and has not answered yet.
    joining: watch::Sender<bool>,
    /// Held while a cluster is formed. Two concurrent attempts could initialise one round after promising the next
    /// (I14).
    turn: tokio::sync::Mutex<()>,
    /// What the node waits for in order to get a cluster, or to find its members again.
    waits_for: Mutex<Option<String>>,
}

/// Returns whether a state has writes of clients.
type HasWrites<M> = fn(&<M as Machine>::View) -> bool;

/// Marks an attempt to join until it is dropped, also if the attempt is cancelled.
struct Joining<'a>(&'a watch::Sender<bool>);

impl<'a> Joining<'a> {
    fn begin(joining: &'a watch::Sender<bool>) -> Self {
        joining.send_replace(true);
        Self(joining)
    }
}

impl Drop for Joining<'_> {
    fn drop(&mut self) {
        self.0.send_replace(false);
    }
}

/// Why one attempt failed.
enum Setback {
    /// A peer is missing or not ready yet.
    Wait(String),
    /// The attempt can never succeed.
    Refused(String),
}

impl Setback {
    fn into_reason(self) -> String {
        let (Self::Wait(reason) | Self::Refused(reason)) = self;
        reason
    }
}

impl From<Refusal> for Setback {
    fn from(refusal: Refusal) -> Self {
        if refusal.retry {
            Self::Wait(refusal.reason)
        } else {
            Self::Refused(refusal.reason)
        }
    }
}

impl<M: Machine> Formation<M> {
    pub(crate) fn new(
        engine: Arc<Engine<M>>,
        directory: DataDirectory,
        promises: PromiseBook,
        ports: &crate::ports::Ports,
        config: &NodeConfig,
    ) -> Self {
        let identity = directory.identity();
        let formed = identity.current().cluster_id.is_some();
        Self {
            engine,
            rules: directory.rules().clone(),
            listens: AtomicBool::new(directory.rules().listens),
            timing: config.timing,
            started: Instant::now(),
            has_served: AtomicBool::new(false),
            has_writes: OnceLock::new(),
            memory: Mutex::default(),
            restart: Mutex::new(None),
            rejoined_at: Mutex::new(None),
            directory: RwLock::new(Some(Arc::new(directory))),
            identity,
            promises: Arc::new(promises),
            transport: Arc::clone(&ports.transport),
            entropy: Arc::clone(&ports.entropy),
            blocking: Blocking::new(config.host),
            address: config.peer_address.clone(),
            mode: RwLock::new(None),
            stays_learner: AtomicBool::new(false),
            formed: watch::Sender::new(formed),
            joining: watch::Sender::new(false),
            turn: tokio::sync::Mutex::new(()),
            waits_for: Mutex::new(None),
        }
    }

    pub(crate) fn identity(&self) -> PeerIdentity {
        self.identity.current()
    }

    pub(crate) fn prepare(&self, mode: Option<StartMode>, has_writes: HasWrites<M>) {
        // `form` reports an invalid mode.
        *self.mode.write() = mode.and_then(|mode| self.check_mode(mode).ok());
        self.has_writes.get_or_init(|| has_writes);
    }

    /// Returns whether the applied state may have writes of clients.
    fn has_writes(&self) -> bool {
        let latest = self.engine.views().load();
        self.has_writes
            .get()
            .is_none_or(|has_writes| has_writes(&latest.view))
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

    /// Returns the only cluster that this node may join: see [`crate::storage::repair`].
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
        crate::lifecycle::generation::is_replica(self.identity().store_id)
    }

    /// Returns whether the node was started to form or join a cluster with other nodes. It then asks for a vote once
    /// it has caught up. So does a node that has returned in place of a voter.
    pub(crate) fn wants_to_vote(&self) -> bool {
        if self.has_just_rejoined() {
            return false;
        }
        let has_joined = !matches!(*self.mode.read(), Some(StartMode::Alone) | None);
        !self.is_replica()
            && (self.was_voter() || (has_joined && !self.stays_learner.load(Ordering::Acquire)))
    }

    /// Returns whether the node has joined again after its removal, and must not get a vote yet.
    pub(crate) fn has_just_rejoined(&self) -> bool {
        self.rejoined_at
            .lock()
            .is_some_and(|at| at.elapsed() < REJOINED_PAUSE)
    }

    /// Returns whether this directory has taken the place of a voter's lost one.
    pub(crate) fn was_voter(&self) -> bool {
        let rejoin_state = self.stored().and_then(|stored| stored.rejoin_state);
        rejoin_state.is_some_and(|rejoin_state| rejoin_state.was_voter)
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
        self.waits_for.lock().clone()
    }

    /// Records what the node waits for. Each reason is logged once.
    pub(crate) fn wait_for(&self, reason: Option<String>) {
        let mut waits_for = self.waits_for.lock();
        if *waits_for == reason {
            return;
        }
        match &reason {
            Some(reason) => tracing::warn!("this node waits: {reason}"),
            None => tracing::info!("this node no longer waits"),
        }
        *waits_for = reason;
    }

    /// Makes the node part of a cluster. Returns immediately if it already is.
    pub(crate) async fn form(&self, mode: StartMode) -> Result<(), StartError> {
        let _turn = self.turn.lock().await;
        if *self.formed.borrow() {
            // The mode only says where members may be. Anything that it says about this node may be outdated, because
            // the node may have moved.
            *self.mode.write() = Some(mode);
            return Ok(());
        }
        let mode = self.check_mode(mode)?;
        *self.mode.write() = Some(mode);
        let formed = self.until_formed().boxed().await;
        // A refusal remains the reported reason until the node belongs to a cluster.
        self.wait_for(formed.as_ref().err().map(ToString::to_string));
        formed
    }

    async fn until_formed(&self) -> Result<(), StartError> {
        let attempts = async {
            loop {
                let inputs = self.survey(Vec::new()).await;
                if let Err(refused) = self.follow(decision::decide(&inputs), &inputs).await {
                    return refused;
                }
                tokio::time::sleep(RETRY).await;
            }
        };
        tokio::select! {
            biased;
            // Another member may add this node while it still asks its peers.
            () = self.formed() => Ok(()),
            reason = self.engine.stop.stopped() => Err(StartError::Stopped(reason)),
            refused = attempts => Err(refused),
        }
    }

    /// Forms the cluster of a node that starts alone, unless another cluster misses it. Returns whether it still listens.
    pub(crate) async fn begin_alone(&self) -> Result<bool, StartError> {
        if !matches!(*self.mode.read(), Some(StartMode::Alone)) || self.returns_to().is_some() {
            return Ok(false);
        }
        let _turn = self.turn.lock().await;
        let inputs = self.survey(Vec::new()).boxed().await;
        let decision = decision::decide(&inputs);
        let listens = decision == Decision::Listen;
        // A request to another cluster can take long. The node first starts its interfaces, which say what it waits for.
        if !listens && !matches!(decision, Decision::Start(Step::Join(_) | Step::Return { .. })) {
            self.follow(decision, &inputs).boxed().await?;
        }
        Ok(listens)
    }

    /// Lets a node that waits for an invitation enter a cluster that already has a member at its address.
    pub(crate) async fn follow_callers(&self) {
        if self.mode.read().is_some() || !self.is_called() {
            return;
        }
        let inputs = self.survey(Vec::new()).await;
        let _turn = self.turn.lock().await;
        if self.identity().cluster_id.is_none()
            && let Err(refused) = self.follow(decision::decide(&inputs), &inputs).await
        {
            self.wait_for(Some(refused.to_string()));
        }
    }

    /// Acts on a decision for a node without a cluster.
    async fn follow(&self, decision: Decision, inputs: &Inputs) -> Result<(), StartError> {
        let outcome = match decision {
            Decision::Start(step) => self.take(step, inputs).await,
            Decision::Wait(reason) => Err(Setback::Wait(reason)),
            Decision::Refuse(reason) => Err(Setback::Refused(reason)),
            Decision::Restart(restart) => {
                self.restart(restart);
                Ok(())
            }
            // The last three mean that the node has become a member meanwhile.
            Decision::Listen | Decision::Serve | Decision::Rejoin { .. } | Decision::Stop(_) => Ok(()),
        };
        // Founders from DNS or multicast may be others at the next attempt.
        let may_change = matches!(inputs.founding, Founding::Counted(_))
            || matches!(*self.mode.read(), Some(StartMode::Discover(_)));
        let has_found_cluster = inputs
            .found()
            .any(|(_, node)| node.description.cluster_id.is_some());
        match outcome {
            Ok(()) => {}
            Err(Setback::Refused(reason)) if has_found_cluster || !may_change => {
                return Err(StartError::Refused { reason });
            }
            Err(setback) => self.wait_for(Some(setback.into_reason())),
        }
        Ok(())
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
        let mut formed = self.formed.subscribe();
        // This value owns the sender, so the wait cannot fail.
        drop(formed.wait_for(|formed| *formed).await);
    }

    /// Returns whether a member adds this node at present. The leader may then connect before that member has answered.
    pub(crate) fn is_joining(&self) -> bool {
        *self.joining.borrow()
    }

    /// Waits until the member that adds this node has answered, or the attempt to join has ended.
    pub(crate) async fn joined(&self) {
        let mut joining = self.joining.subscribe();
        // This value owns the sender, so the wait cannot fail.
        drop(joining.wait_for(|joining| !joining).await);
    }

    /// Sends one administrative request.
    async fn ask<T: Body>(&self, address: &str, node: Option<NodeId>, request: Bytes) -> Result<T, Setback> {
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
        *self.memory.lock() = survey::Memory::default();
        self.formed.send_replace(true);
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

    /// Returns whether a peer is part of the cluster that this node has promised to form.
    pub(crate) fn expects(&self, peer: &PeerIdentity) -> bool {
        self.promises
            .expects(peer.cluster_id, peer.node_id, peer.store_id)
            .is_some()
    }

    /// Answers a [`Describe`] request.
    pub(crate) fn describe(&self, asked: &Describe) -> Description {
        let cluster_id = self.identity().cluster_id;
        let Seat { node_id, peer } = &asked.asker;
        self.engine.book.hint(node_id.get(), peer.store_id, &peer.address);
        let acquaintance = match cluster_id {
            Some(_) => acquaintance(&self.engine, &asked.asker),
            None => Acquaintance::Unknown,
        };
        Description {
            node: self.seat(),
            cluster_id,
            acquaintance,
        }
    }

    /// Answers a request for a promise.
    pub(crate) async fn promise(&self, asked: PromiseRequest) -> Result<(), Refusal> {
        if self.is_replica() {
            return Err(Refusal::for_good(REPLICA_JOINS));
        }
        if self.returns_to().is_some() {
            return Err(Refusal::for_now(
                "it has lost its data, and returns to its cluster",
            ));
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
        let Ok(_turn) = self.turn.try_lock() else {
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

/// Returns what this node's membership says about another node.
pub(crate) fn acquaintance<M: Machine>(engine: &Engine<M>, other: &Seat) -> Acquaintance {
    let membership = engine.membership();
    let known = membership.membership().get_node(&other.node_id.get());
    if let Some(peer) = known {
        return if peer.store_id == other.peer.store_id {
            Acquaintance::Member
        } else {
            Acquaintance::Replaced(Seat {
                node_id: other.node_id,
                peer: peer.clone(),
            })
        };
    }
    if engine.has_removed(other.node_id) {
        return Acquaintance::Removed;
    }
    if let Some(forgotten) = crate::lifecycle::membership::forgotten_instead_of(engine, other) {
        return Acquaintance::Replaced(forgotten);
    }
    let same_address = membership
        .nodes()
        .find(|(_, peer)| !peer.address.is_empty() && peer.address == other.peer.address);
    match same_address {
        Some((id, peer)) => Acquaintance::Replaced(Seat {
            node_id: NodeId::new(*id),
            peer: peer.clone(),
        }),
        None => Acquaintance::Unknown,
    }
}

async fn ask<T: Body>(
    transport: &dyn Transport,
    address: &str,
    node_id: Option<NodeId>,
    request: Bytes,
) -> Result<T, Setback> {
    let peer = PeerAddress {
        node_id,
        address: address.to_owned(),
    };
    let answer = transport.call(&peer, Lane::Forward, request, CALL_TIMEOUT).await;
    // A peer that refuses the connection is asked again as well. Its secret or its view of this node may be corrected
    // meanwhile, and the reason is shown.
    let answer = answer.map_err(|error| Setback::Wait(error.to_string()))?;
    match message::decode_answer::<T>(&answer) {
        Ok(Ok(body)) => Ok(body),
        Ok(Err(refusal)) => {
            let reason = format!("{address}: {}", refusal.reason);
            Err(if refusal.retry {
                Setback::Wait(reason)
            } else {
                Setback::Refused(reason)
            })
        }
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

/// Asks a member which ids were removed. This uses the join request, which exists since the first release: a member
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
/// members of all releases pass it on to the leader, which only changes the address if the sender is a member.
pub(crate) async fn announce_through(
    transport: &dyn Transport,
    address: &str,
    own: Seat,
) -> MembershipAnswer {
    let request = message::encode(Kind::Join, &Join { joiner: own });
    match ask::<Joined>(transport, address, None, request).await {
        Ok(_) => Ok(()),
        Err(Setback::Refused(reason)) => Err(MembershipError::Conflict { reason }),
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
