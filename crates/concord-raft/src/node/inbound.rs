//! Handles messages from peers: decides which peers may connect, and dispatches each message.
//!
//! | lane | a member | a node without a cluster | barred |
//! | --- | --- | --- | --- |
//! | control, append, snapshot | yes | no | no |
//! | forward: describe, survey | yes | yes | yes |
//! | forward: promise, join, return, invite, versions, recovery | yes | yes | no |
//! | forward: all else | yes | no | no |
//!
//! A node is *barred* if it belongs to another cluster, was removed, uses a member's id with a data directory that is
//! not a later one, or uses this node's own id. It may ask this node for a description, so that it can report the reason to its
//! operator. A removed node may also ask to join again.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::consensus::adapter::serve::{self, SnapshotInbox};
use crate::consensus::adapter::vote_sync::IN_ELECTION;
use crate::consensus::addressed;
use crate::consensus::engine::Engine;
use crate::consensus::fast_failover;
use crate::consensus::inquiry::{self, Responder};
use crate::consensus::message::admin::{Join, Joined, MembershipChange, Return, Seat, VersionsKnown};
use crate::consensus::message::profile::Profile;
use crate::consensus::message::raft::{TransferAnswer, TransferRequest};
use crate::consensus::message::recovery::{Notice, RecoveryRequest, RecoveryStep};
use crate::consensus::message::{self, Body, Empty, Kind, Refusal};
use crate::consensus::proposer::Proposer;
use crate::consensus::read::{ReadConsistency, Reads};
use crate::error::{MembershipError, StopReason};
use crate::lifecycle::bootstrap::{self, Formation};
use crate::lifecycle::decision::admission::Access;
use crate::lifecycle::decision::reasons;
use crate::lifecycle::driver::Driver;
use crate::lifecycle::membership::{Members, invitation};
use crate::phase::{Phase, State};
use crate::ports::{Duplex, Inbound, Lane, PeerAddress, PeerIdentity};

/// Answers requests from peers.
pub(crate) struct Server<M: Machine> {
    pub(crate) engine: Arc<Engine<M>>,
    pub(crate) formation: Arc<Formation<M>>,
    pub(crate) members: Arc<Members<M>>,
    pub(crate) driver: Arc<Driver<M>>,
    pub(crate) inbox: Arc<SnapshotInbox>,
    pub(crate) proposer: Proposer<M>,
    pub(crate) reads: Reads<M>,
    pub(crate) responder: OnceLock<Responder>,
    pub(crate) is_announced: OnceLock<IsAnnounced<M>>,
}

/// See [`crate::Node::admit_by`].
type IsAnnounced<M> = fn(&<M as Machine>::View, u128, &str) -> bool;

const NOT_YET: &str = "this node and its peer do not belong to the same cluster yet";
const NO_LEADER: &str = "the other voters have no leader: a majority of all voters must run with its data";
const STOPPING: &str = "this node is stopping";

impl<M: Machine> Server<M> {
    fn access(&self, peer: &PeerIdentity) -> Access {
        self.formation.admit(peer, "").access
    }

    /// Rejects messages of consensus while this node is frozen for a recovery.
    fn check_not_frozen(&self) -> Result<(), Refusal> {
        match self.engine.is_frozen() {
            true => self.check_serves(),
            false => Ok(()),
        }
    }

    /// Rejects requests for clients, and new members, while this node belongs in another cluster.
    fn check_serves(&self) -> Result<(), Refusal> {
        self.engine
            .lifecycle
            .held()
            .map_or(Ok(()), |reason| Err(Refusal::for_now(reason)))
    }

    /// With `members_only`, rejects a node unless it is a member or an operator has announced it.
    async fn check_admitted(&self, seat: &Seat) -> Result<(), Refusal> {
        self.check_serves()?;
        let (membership, address) = (self.engine.membership(), &seat.peer.address);
        let member = membership.membership().get_node(&seat.node_id.get());
        if member.is_some_and(|member| member.store_id == seat.peer.store_id) {
            return Ok(());
        }
        self.check_name(seat).await?;
        if !self.formation.rules.members_only {
            return Ok(());
        }
        // The address is what an operator has admitted, so stating it is not enough.
        let transport = &**self.members.transport();
        if !bootstrap::is_running(transport, seat.node_id, &seat.peer, self.formation.seat()).await {
            return Err(Refusal::for_now(format!(
                "this member cannot reach the new node at its peer address {address}"
            )));
        }
        if member.is_some_and(|member| member.address == *address) {
            return Ok(());
        }
        // The announcement may have been made or withdrawn a moment ago.
        let deadline = tokio::time::Instant::now() + bootstrap::ANSWER_TIMEOUT;
        let latest = self.reads.read(ReadConsistency::Strong, deadline).await;
        let latest = latest.map_err(|_| Refusal::for_now(NO_LEADER))?;
        let check = self.is_announced.get().zip(self.formation.identity().cluster_id);
        if check.is_some_and(|(is_announced, cluster_id)| is_announced(&latest.view, cluster_id, address)) {
            return Ok(());
        }
        Err(Refusal::for_now(format!(
            "no member was added with the peer address {address}: run `etcdctl member add`"
        )))
    }

    /// If this node has a name for its cluster, rejects a new node without the same one.
    async fn check_name(&self, seat: &Seat) -> Result<(), Refusal> {
        let Some(name) = self.formation.rules.cluster_name.as_deref() else {
            return Ok(());
        };
        let (transport, address) = (&**self.members.transport(), &seat.peer.address);
        let asked = bootstrap::ask_profile(
            transport,
            address,
            self.formation.seat(),
            bootstrap::ANSWER_TIMEOUT,
        );
        let node = asked
            .await
            .map_err(|reason| Refusal::for_now(reason.to_string()))?;
        if node.is_of(seat) && node.cluster_name.as_deref() == Some(name) {
            return Ok(());
        }
        Err(Refusal::for_now(reasons::other_name(address, &node, Some(name))))
    }

    /// Returns what this node states about itself when another one asks for its version.
    fn stated(&self) -> VersionsKnown {
        let mut stated = self.members.stated();
        let is_unreachable = self
            .proposer
            .cannot_reach_leader(self.members.timing.election_max * 2)
            .is_some();
        if let Some(candidacy) = stated.candidacy.as_mut().filter(|_| is_unreachable) {
            candidacy.unreachable_leader = self.engine.server_metrics().current_leader.map(NodeId::new);
        }
        stated
    }

    /// Takes a step of a recovery. A node of another cluster may only carry out a choice between the two.
    async fn take_part(&self, peer: &PeerIdentity, request: RecoveryRequest) -> Result<Profile, Refusal> {
        let is_of_other_cluster = peer.cluster_id.is_some_and(|theirs| theirs != request.cluster_id);
        if !is_of_other_cluster || matches!(request.step, RecoveryStep::Freeze | RecoveryStep::Recover) {
            self.check_not_barred(peer)?;
        }
        self.formation.take_part(request).await
    }

    /// Makes the life cycle ask the addresses at which a member has found another cluster.
    fn take_notice(&self, notice: Notice) {
        for address in notice.addresses {
            self.formation.note_caller(address);
        }
        if self.engine.lifecycle.held().is_none() {
            self.driver.request_round();
        }
    }

    fn describe(&self, peer: &PeerIdentity, kind: Kind, request: &Bytes) -> Result<Bytes, Refusal> {
        let asked = read(request)?;
        self.formation.note_question(peer, &asked, kind == Kind::Survey);
        Ok(match kind == Kind::Survey {
            true => answer(Ok(self.formation.profile(&asked))),
            false => answer(Ok(self.formation.describe(&asked))),
        })
    }

    /// Accepts a message from a member. If it is the first sign that the cluster exists, the node records the
    /// cluster.
    async fn check_member(&self, peer: &PeerIdentity) -> Result<(), Refusal> {
        if self.may_be_leader(peer) {
            self.engine
                .lifecycle
                .until(|state| state.phase != Phase::Joining)
                .await;
        }
        match self.access(peer) {
            Access::Member => self.formation.recognise(peer).await.map_err(Refusal::for_now),
            Access::Outsider => Err(Refusal::for_now(NOT_YET)),
            Access::Barred(refusal) => Err(refusal),
        }
    }

    /// Whether the peer may be the leader of the cluster that this node joins. The leader connects when it has committed
    /// the new membership. This node may receive the answer to its request to join a moment later.
    fn may_be_leader(&self, peer: &PeerIdentity) -> bool {
        peer.cluster_id.is_some() && self.engine.lifecycle.read(|state| state.phase == Phase::Joining)
    }

    fn check_not_barred(&self, peer: &PeerIdentity) -> Result<(), Refusal> {
        match self.access(peer) {
            Access::Member | Access::Outsider => Ok(()),
            Access::Barred(refusal) => Err(refusal),
        }
    }

    /// Rejects messages during an orderly shutdown, because the data directory is released meanwhile.
    fn check_runs(&self) -> Result<(), Refusal> {
        match self.engine.stop.reason() {
            Some(StopReason::Shutdown) => Err(Refusal::for_now(STOPPING)),
            None | Some(_) => Ok(()),
        }
    }

    /// Rejects messages after the node has stopped for another start. It only describes itself meanwhile.
    fn check_stays(&self) -> Result<(), Refusal> {
        match self.engine.stop.reason() {
            Some(StopReason::Restart { .. }) => self.check_serves(),
            None | Some(_) => Ok(()),
        }
    }

    async fn answer(&self, peer: PeerIdentity, lane: Lane, request: &Bytes) -> Result<Bytes, Refusal> {
        self.check_runs()?;
        let kind = message::kind_of(request).map_err(malformed)?;
        if !matches!(kind, Kind::Describe | Kind::Survey) {
            self.check_stays()?;
        }
        match (lane, kind) {
            (Lane::Forward, Kind::Describe | Kind::Survey) => self.describe(&peer, kind, request),
            (Lane::Forward, Kind::Promise) => {
                self.check_not_barred(&peer)?;
                let promised = self.formation.promise(read(request)?).await;
                Ok(answer(promised.map(|()| Empty)))
            }
            (Lane::Forward, Kind::Join) => {
                self.check_not_barred(&peer)?;
                Ok(answer(self.join(read(request)?).await))
            }
            (Lane::Forward, Kind::Return) => Ok(answer(self.take_back(&peer, read(request)?).await)),
            (Lane::Forward, Kind::Invite) => {
                self.check_not_barred(&peer)?;
                let joined: Joined = read(request)?;
                Ok(answer(self.formation.invited(joined).await.map(|()| Empty)))
            }
            (Lane::Forward, Kind::Versions) => {
                self.check_not_barred(&peer)?;
                read::<VersionsKnown>(request)?;
                Ok(answer(Ok(self.stated())))
            }
            (Lane::Forward, Kind::Recovery) => Ok(answer(self.take_part(&peer, read(request)?).await)),
            (Lane::Forward, Kind::NewerWrites) => {
                self.check_not_barred(&peer)?;
                Ok(answer(self.formation.find_newer_writes(read(request)?).await))
            }
            (Lane::Forward, Kind::Notice) => {
                self.check_member(&peer).await?;
                self.take_notice(read(request)?);
                Ok(answer(Ok(Empty)))
            }
            (Lane::Forward, Kind::Membership) => {
                self.check_member(&peer).await?;
                Ok(answer(Ok(self.members.serve(read(request)?).await)))
            }
            (Lane::Forward, Kind::TermOf) => {
                self.check_member(&peer).await?;
                Ok(answer(Ok(self.engine.history.answer(read(request)?))))
            }
            (Lane::Forward, Kind::Inquiry) => {
                self.check_member(&peer).await?;
                Ok(answer(inquiry::answer(&self.responder, read(request)?).await))
            }
            (Lane::Forward, Kind::Client(_)) => {
                self.check_member(&peer).await?;
                self.check_serves()?;
                self.engine.news.follower_reads();
                Ok(self.reads.answer(&*self.engine, peer.node_id, request).await)
            }
            (Lane::Control, _) => {
                self.check_member(&peer).await?;
                self.check_not_frozen()?;
                let request = addressed::take(&self.formation.identity(), request)?;
                self.control(peer, &request).await
            }
            _ => Err(Refusal::for_good(
                "this lane does not accept messages of this kind",
            )),
        }
    }

    async fn control(&self, peer: PeerIdentity, request: &Bytes) -> Result<Bytes, Refusal> {
        let raft = &self.engine.raft;
        let node = peer.node_id;
        match message::kind_of(request).map_err(malformed)? {
            Kind::Append => {
                self.engine.contact.heard();
                let history = &self.engine.history;
                Ok(answer(serve::append(raft, history, node, read(request)?).await))
            }
            Kind::Vote | Kind::PreVote if self.engine.votes.is_withheld() => Err(Refusal::for_now(
                "this node has just restarted and does not vote yet",
            )),
            Kind::PreVote if self.engine.vote_sync.blocks_pre_votes() => Err(Refusal::for_now(IN_ELECTION)),
            Kind::Vote => Ok(answer(serve::vote(raft, node, read(request)?, false).await)),
            Kind::PreVote => Ok(answer(serve::vote(raft, node, read(request)?, true).await)),
            Kind::Transfer => Ok(answer(self.transfer(node, read(request)?).await)),
            Kind::SnapshotBegin
            | Kind::SnapshotChunk
            | Kind::SnapshotEnd
            | Kind::Describe
            | Kind::Promise
            | Kind::Join
            | Kind::Membership
            | Kind::Invite
            | Kind::Versions
            | Kind::TermOf
            | Kind::Inquiry
            | Kind::Addressed
            | Kind::Return
            | Kind::Survey
            | Kind::Notice
            | Kind::Recovery
            | Kind::NewerWrites
            | Kind::Client(_) => Err(Refusal::for_good(
                "the control lane does not accept messages of this kind",
            )),
        }
    }

    async fn transfer(&self, leader: NodeId, request: TransferRequest) -> Result<TransferAnswer, Refusal> {
        let engine = &self.engine;
        let deadline = engine.vote_sync.pause_for_transfer(engine.log.sync_time());
        let raft = engine.raft.clone();
        // The transfer continues if the leader stops, or no longer waits for the answer.
        let transfer = engine
            .tasks
            .spawn(async move { serve::transfer(&raft, leader, request, deadline).await });
        transfer.await.map_err(|_| Refusal::for_now(STOPPING))?
    }

    /// Rejects a snapshot from a leader with a different history.
    async fn check_origin(&self, peer: &PeerIdentity) -> Result<(), Refusal> {
        let engine = &self.engine;
        let Some(seat) = engine.book.get(peer.node_id.get()) else {
            // This node knows no members yet, so it has applied nothing that the snapshot could replace.
            return Ok(());
        };
        let leader = PeerAddress {
            node_id: Some(peer.node_id),
            address: seat.address,
        };
        let transport = self.members.transport();
        engine
            .history
            .check_origin(&engine.raft, &**transport, &leader)
            .await
    }

    /// Adds a node that asks to join, through the leader.
    async fn join(&self, join: Join) -> Result<Joined, Refusal> {
        if self.formation.identity().cluster_id.is_none() {
            return Err(Refusal::for_now("this node belongs to no cluster yet"));
        }
        self.check_admitted(&join.joiner).await?;
        let change = self.members.change(MembershipChange::Admit(join.joiner));
        let mut change = std::pin::pin!(change);
        let mut added = tokio::time::timeout(bootstrap::CALL_TIMEOUT * 4 / 5, &mut change).await;
        if added.is_err() && self.engine.silence() < bootstrap::ANSWER_TIMEOUT {
            added = Ok(change.await);
        }
        // Without a leader, the node gets the reason before its call times out.
        match added.map_err(|_| Refusal::for_now(NO_LEADER))? {
            Ok(()) => Ok(invitation(&self.formation, &self.engine.removed_ids.removed())),
            Err(MembershipError::Conflict { reason } | MembershipError::Invalid { reason }) => {
                Err(Refusal::for_good(reason))
            }
            Err(error) => Err(Refusal::for_now(error.to_string())),
        }
    }

    /// Takes back a member that has lost its data, through the leader.
    async fn take_back(&self, peer: &PeerIdentity, request: Return) -> Result<Joined, Refusal> {
        let node = request.seat.node_id;
        if node != peer.node_id {
            return Err(Refusal::for_good(format!(
                "node {} asks to return in the name of node {node}",
                peer.node_id
            )));
        }
        let is_foreign = peer.cluster_id.is_some() && peer.cluster_id != self.formation.identity().cluster_id;
        if !request.was_removed || is_foreign {
            self.check_not_barred(peer).map_err(|refusal| Refusal {
                // A replica is no member for a moment while it returns.
                retry: request.seat.peer.is_replica(),
                ..refusal
            })?;
        } else if !self.members.can_rejoin() {
            return Err(Refusal::for_now(
                "that needs machine version 5, for which all members must answer",
            ));
        }
        self.check_admitted(&request.seat).await?;
        // The node asks again, so it need not wait long for the reason why there is no answer.
        let change = self.members.change(MembershipChange::TakeBack(request));
        match tokio::time::timeout(bootstrap::CALL_TIMEOUT * 4 / 5, change).await {
            Ok(Ok(())) => Ok(invitation(&self.formation, &self.engine.removed_ids.removed())),
            Ok(Err(MembershipError::Conflict { reason })) => Err(Refusal::for_good(reason)),
            Ok(Err(error)) => Err(Refusal::for_now(error.to_string())),
            Err(_) => Err(Refusal::for_now(NO_LEADER)),
        }
    }
}

fn malformed(error: concord_core::codec::DecodeError) -> Refusal {
    Refusal::for_good(format!("malformed message: {error}"))
}

fn read<T: Body>(request: &Bytes) -> Result<T, Refusal> {
    message::decode(request).map_err(malformed)
}

fn answer<T: Body>(answer: Result<T, Refusal>) -> Bytes {
    message::encode_answer(&answer)
}

impl<M: Machine> Inbound for Server<M> {
    fn admit(&self, peer: &PeerIdentity, lane: Lane) -> Result<(), String> {
        match self.engine.stop.reason() {
            // Both sides log a rejected connection as a fault, and this is none. The listener closes in a moment.
            None | Some(StopReason::Shutdown | StopReason::Restart { .. }) => {}
            Some(_) => return Err(STOPPING.to_owned()),
        }
        // Asked first: if the node has just joined, the relation below already says so.
        let may_be_leader = self.may_be_leader(peer);
        match (self.access(peer), lane) {
            (Access::Member, _) | (_, Lane::Forward) => Ok(()),
            // Each of its messages waits for the answer.
            (Access::Outsider, _) if may_be_leader => Ok(()),
            (Access::Outsider, Lane::Control | Lane::Append | Lane::Snapshot) => Err(NOT_YET.to_owned()),
            (Access::Barred(refusal), Lane::Control | Lane::Append | Lane::Snapshot) => Err(refusal.reason),
        }
    }

    fn call(self: Arc<Self>, peer: PeerIdentity, lane: Lane, request: Bytes) -> BoxFuture<'static, Bytes> {
        let tasks = self.engine.tasks.clone();
        tasks
            .scope(async move {
                match self.answer(peer, lane, &request).await {
                    Ok(answer) => answer,
                    Err(refusal) => message::encode_answer::<Empty>(&Err(refusal)),
                }
            })
            .boxed()
    }

    fn stream(self: Arc<Self>, peer: PeerIdentity, lane: Lane, mut duplex: Duplex) -> BoxFuture<'static, ()> {
        let tasks = self.engine.tasks.clone();
        tasks
            .scope(async move {
                let mut admitted = self.check_runs().and_then(|()| self.check_stays()).and_then(|()| self.check_not_frozen());
                if admitted.is_ok() {
                    admitted = self.check_member(&peer).await;
                }
                if matches!(lane, Lane::Append | Lane::Snapshot) && admitted.is_ok() {
                    admitted = addressed::check_stream(&self.formation.identity(), &mut duplex).await;
                }
                if lane == Lane::Snapshot && admitted.is_ok() {
                    admitted = self.check_origin(&peer).await;
                }
                if let Err(refusal) = admitted {
                    let refused = message::encode_answer::<Empty>(&Err(refusal));
                    drop(duplex.sender.send(refused).await);
                    return;
                }
                let raft = self.engine.raft.clone();
                match lane {
                    Lane::Append => {
                        // A leader that replicates continuously sends no separate heartbeats.
                        let heard = || self.engine.contact.heard();
                        let history = Arc::clone(&self.engine.history);
                        tokio::select! {
                            biased;
                            () = self.engine.lifecycle.until(State::is_frozen) => return,
                            () = serve::append_stream(raft, history, peer.node_id, duplex, &self.engine.tasks, heard) => {}
                        }
                        fast_failover::after_stream(&self.engine, &**self.members.transport(), peer.node_id)
                            .await;
                    }
                    Lane::Snapshot => {
                        let cluster_id = self.formation.identity().cluster_id.unwrap_or_default();
                        let known = self.engine.versions.own().machine;
                        Arc::clone(&self.inbox)
                            .serve(raft, peer.node_id, cluster_id, known, duplex)
                            .await;
                    }
                    Lane::Forward => tokio::select! {
                        biased;
                        () = self.engine.lifecycle.until_held() => {}
                        () = self.proposer.serve(duplex) => {}
                    },
                    Lane::Control => {}
                }
            })
            .boxed()
    }

    fn host(&self, lane: Lane, connection: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        match lane {
            Lane::Control | Lane::Append | Lane::Forward => self.engine.tasks.clone().run(connection).boxed(),
            // Checksums and decryption of a whole snapshot would delay heartbeats.
            Lane::Snapshot => connection,
        }
    }

    fn receiving(&self, lane: Lane, since: tokio::time::Instant) {
        self.engine.contact.receiving(lane, since);
    }

    fn peer_addresses(&self) -> Vec<String> {
        [
            self.members.addresses(),
            self.engine.book.expected(),
            self.formation.contacts(),
        ]
        .concat()
    }

    fn identity(&self) -> PeerIdentity {
        self.formation.identity()
    }
}
