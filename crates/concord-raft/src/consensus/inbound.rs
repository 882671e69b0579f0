//! Handles messages from peers: decides which peers may connect, and dispatches each message.
//!
//! | lane | a member | a node without a cluster | barred |
//! | --- | --- | --- | --- |
//! | control, append, snapshot | yes | no | no |
//! | forward: describe, survey | yes | yes | yes |
//! | forward: promise, join, return, invite, versions | yes | yes | no |
//! | forward: all else | yes | no | no |
//!
//! A node is *barred* if it belongs to another cluster, was removed, uses a member's id with a data directory that is
//! not a later one, or uses this node's own id. It may ask this node for a description, so that it can report the reason to its
//! operator. A removed node may also ask to join again.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use concord_core::machine::Machine;
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::consensus::adapter::serve::{self, SnapshotInbox};
use crate::consensus::engine::Engine;
use crate::consensus::fast_failover;
use crate::consensus::inquiry::{self, Responder};
use crate::consensus::message::admin::{Join, Joined, MembershipChange, Return, Seat, VersionsKnown};
use crate::consensus::message::{self, Body, Empty, Kind, Refusal};
use crate::consensus::proposer::Proposer;
use crate::consensus::read::{ReadConsistency, Reads};
use crate::consensus::types::Peer;
use crate::error::{MembershipError, StopReason};
use crate::lifecycle::bootstrap::{self, Formation};
use crate::lifecycle::generation;
use crate::lifecycle::membership::{Members, addressed, invitation};
use crate::ports::{Duplex, Inbound, Lane, PeerAddress, PeerIdentity};

/// Answers requests from peers.
pub(crate) struct Server<M: Machine> {
    pub(crate) engine: Arc<Engine<M>>,
    pub(crate) formation: Arc<Formation<M>>,
    pub(crate) members: Arc<Members<M>>,
    pub(crate) inbox: Arc<SnapshotInbox>,
    pub(crate) proposer: Proposer<M>,
    pub(crate) reads: Reads<M>,
    pub(crate) responder: OnceLock<Responder>,
    pub(crate) is_announced: OnceLock<IsAnnounced<M>>,
}

/// See [`crate::Node::admit_by`].
type IsAnnounced<M> = fn(&<M as Machine>::View, u128, &str) -> bool;

/// The relation of a peer to this node's cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Relation {
    /// The peer belongs to the same cluster, or will.
    Member,
    /// The peer and this node do not belong to the same cluster yet.
    Outsider,
    /// The peer must not take part, for this reason.
    Barred(String),
}

const NOT_YET: &str = "this node and its peer do not belong to the same cluster yet";
const NO_LEADER: &str = "the other voters have no leader: a majority of all voters must run with its data";
const STOPPING: &str = "this node is stopping";

impl<M: Machine> Server<M> {
    fn relation(&self, peer: &PeerIdentity) -> Relation {
        let own = self.formation.identity();
        if peer.node_id == own.node_id {
            return Relation::Barred(if peer.store_id == own.store_id {
                format!(
                    "node {} connects to itself, or to a copy of its data directory",
                    own.node_id
                )
            } else {
                format!("two nodes have the id {}; give each its own", own.node_id)
            });
        }
        let seat = self.engine.book.get(peer.node_id.get());
        let same_store = seat.as_ref().map(|seat| seat.store_id == peer.store_id);
        // The member has returned, and this node has not received that entry yet. It may need the peer to get it.
        let is_later = |seat: &Peer| generation::of(peer.store_id) > generation::of(seat.store_id);
        let has_returned = seat.as_ref().is_some_and(is_later);
        // The membership is newer than the list of removed nodes.
        if seat.is_none() && self.is_removed(peer) {
            return Relation::Barred(bootstrap::removed(peer.node_id));
        }
        match (own.cluster_id, peer.cluster_id, same_store) {
            (Some(ours), Some(theirs), _) if ours != theirs => Relation::Barred(format!(
                "node {} belongs to cluster {theirs:032x}, this one to {ours:032x}",
                peer.node_id
            )),
            (Some(_), Some(_), Some(false)) if !has_returned => {
                Relation::Barred(seat.map_or_else(String::new, |seat| wiped(peer, seat)))
            }
            // A member that this node does not know yet is accepted, because the leader knows it.
            (Some(_), Some(_), _) => Relation::Member,
            // The peer connected before it belonged to the cluster.
            (Some(_), None, Some(true)) => Relation::Member,
            (Some(_), None, _) => Relation::Outsider,
            (None, _, _) if self.formation.expects(peer) => Relation::Member,
            (None, _, _) => Relation::Outsider,
        }
    }

    /// Returns whether a peer that is not in the membership was removed. It may have joined again and lead, while this node
    /// is behind. So only a node that hears another leader is sure. Raft itself keeps a removed node from being elected.
    fn is_removed(&self, peer: &PeerIdentity) -> bool {
        let engine = &self.engine;
        let has_other_leader = || {
            let leader = engine.server_metrics().current_leader;
            leader.is_some_and(|leader| leader != peer.node_id.get())
                && engine.silence() < bootstrap::ANSWER_TIMEOUT
        };
        engine.has_removed(peer.node_id) && (peer.cluster_id.is_none() || has_other_leader())
    }

    /// Rejects requests for clients, and new members, while this node belongs in another cluster.
    fn check_serves(&self) -> Result<(), Refusal> {
        self.engine
            .gate
            .held()
            .map_or(Ok(()), |reason| Err(Refusal::for_now(reason)))
    }

    /// With `members_only`, rejects a node unless it is a member or an operator has announced it.
    async fn check_admitted(&self, seat: &Seat) -> Result<(), Refusal> {
        self.check_serves()?;
        let (membership, address) = (self.engine.membership(), &seat.peer.address);
        let member = membership.membership().get_node(&seat.node_id.get());
        if !self.formation.rules.members_only
            || member.is_some_and(|member| member.store_id == seat.peer.store_id)
        {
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

    fn describe(&self, peer: &PeerIdentity, kind: Kind, request: &Bytes) -> Result<Bytes, Refusal> {
        let asked = read(request)?;
        self.formation.note_question(peer, &asked);
        Ok(match kind == Kind::Survey {
            true => answer(Ok(self.formation.profile(&asked))),
            false => answer(Ok(self.formation.describe(&asked))),
        })
    }

    /// Accepts a message from a member. If it is the first sign that the cluster exists, the node records the
    /// cluster.
    async fn check_member(&self, peer: &PeerIdentity) -> Result<(), Refusal> {
        if self.may_be_leader(peer) {
            self.formation.joined().await;
        }
        match self.relation(peer) {
            Relation::Member => self.formation.recognise(peer).await.map_err(Refusal::for_now),
            Relation::Outsider => Err(Refusal::for_now(NOT_YET)),
            Relation::Barred(reason) => Err(Refusal::for_good(reason)),
        }
    }

    /// Whether the peer may be the leader of the cluster that this node joins. The leader connects when it has committed
    /// the new membership. This node may receive the answer to its request to join a moment later.
    fn may_be_leader(&self, peer: &PeerIdentity) -> bool {
        peer.cluster_id.is_some() && self.formation.is_joining()
    }

    fn check_not_barred(&self, peer: &PeerIdentity) -> Result<(), Refusal> {
        match self.relation(peer) {
            Relation::Member | Relation::Outsider => Ok(()),
            Relation::Barred(reason) => Err(Refusal::for_good(reason)),
        }
    }

    /// Rejects messages during an orderly shutdown, because the data directory is released meanwhile.
    fn check_runs(&self) -> Result<(), Refusal> {
        match self.engine.stop.reason() {
            Some(StopReason::Shutdown) => Err(Refusal::for_now(STOPPING)),
            None | Some(_) => Ok(()),
        }
    }

    async fn answer(&self, peer: PeerIdentity, lane: Lane, request: &Bytes) -> Result<Bytes, Refusal> {
        self.check_runs()?;
        let kind = message::kind_of(request).map_err(malformed)?;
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
                Ok(answer(Ok(self.members.stated())))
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
                Ok(self.reads.answer(request.clone()).await)
            }
            (Lane::Control, _) => {
                self.check_member(&peer).await?;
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
            Kind::Vote => Ok(answer(serve::vote(raft, node, read(request)?, false).await)),
            Kind::PreVote => Ok(answer(serve::vote(raft, node, read(request)?, true).await)),
            Kind::Transfer => Ok(answer(serve::transfer(raft, node, read(request)?).await)),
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
            | Kind::Client(_) => Err(Refusal::for_good(
                "the control lane does not accept messages of this kind",
            )),
        }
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
        if join.joiner.peer.is_replica() {
            self.members.check_all_know_replicas().map_err(Refusal::for_now)?;
        }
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
            return Err(Refusal::for_now("that needs release 0.4.0 on all members"));
        }
        self.check_admitted(&request.seat).await?;
        let is_known = self.members.check_all_take_back(node).await;
        is_known.map_err(Refusal::for_now)?;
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

fn wiped(peer: &PeerIdentity, seat: Peer) -> String {
    bootstrap::wiped(&Seat {
        node_id: peer.node_id,
        peer: seat,
    })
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
            None | Some(StopReason::Shutdown) => {}
            Some(_) => return Err(STOPPING.to_owned()),
        }
        // Asked first: if the node has just joined, the relation below already says so.
        let may_be_leader = self.may_be_leader(peer);
        match (self.relation(peer), lane) {
            (Relation::Member, _) | (_, Lane::Forward) => Ok(()),
            // Each of its messages waits for the answer.
            (Relation::Outsider, _) if may_be_leader => Ok(()),
            (Relation::Outsider, Lane::Control | Lane::Append | Lane::Snapshot) => Err(NOT_YET.to_owned()),
            (Relation::Barred(reason), Lane::Control | Lane::Append | Lane::Snapshot) => Err(reason),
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
                let mut admitted = self.check_runs();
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
                        serve::append_stream(raft, history, peer.node_id, duplex, &self.engine.tasks, heard)
                            .await;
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
                        () = self.engine.gate.until_held() => {}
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

    fn identity(&self) -> PeerIdentity {
        self.formation.identity()
    }
}
