//! Takes the steps by which a node gets its cluster. [`crate::lifecycle::decision`] chooses them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use concord_core::machine::Machine;
use openraft::errors::{InitializeError, RaftError};

use super::{Formation, Setback, promise};
use crate::cluster_id::{self, Origin};
use crate::consensus::message::admin::{Join, Joined, PromiseRequest, Return, Seat};
use crate::consensus::message::{self, Cause, Empty, Kind};
use crate::lifecycle::decision::{Inputs, Place, Step, reasons};
use crate::limits::SUGGESTIONS_ASKED_MAX;
use crate::phase::Phase;
use crate::ports::PeerAddress;
use crate::storage::identity::RejoinState;
use crate::types::Peer;

impl<M: Machine> Formation<M> {
    pub(in crate::lifecycle) async fn take(&self, step: Step, inputs: &Inputs) -> Result<(), Setback> {
        match step {
            Step::Propose(founders) => self.collect_promises(founders).await.map(drop),
            Step::Form(founders) => self.initiate(founders).await,
            Step::RecordCluster(address) => {
                self.mark(super::markers::SEEN_CLUSTER, &address).await;
                Ok(())
            }
            Step::Release => {
                let (promises, void) = (Arc::clone(&self.promises), inputs.promise.clone());
                let released = self
                    .blocking
                    .run(move || void.map_or(Ok(()), |void| promises.release(&void)));
                released.await.map_err(|error| Setback::Wait(error.to_string()))
            }
            Step::Belong(cluster_id) => self.belong(cluster_id).await.map_err(Setback::refused),
            Step::Join(through) => {
                match self.join(&through).await {
                    // The members that have answered the survey were behind the leader.
                    Err(Setback::Refused(refusal))
                        if inputs.may_return && refusal.cause == Cause::OtherDirectory =>
                    {
                        Err(Setback::Wait(refusal.reason))
                    }
                    joined => joined,
                }
            }
            Step::Return { place, was_removed } => match self.return_to(&place, was_removed).await {
                Err(Setback::Wait(reason)) => Err(Setback::Wait(reasons::cannot_return(
                    inputs.damaged.as_deref(),
                    &reason,
                ))),
                returned => returned,
            },
        }
    }

    async fn return_to(&self, place: &Place, was_removed: bool) -> Result<(), Setback> {
        let directory = self.directory();
        let directory = directory.ok_or_else(|| Setback::Wait("the node is shutting down".to_owned()))?;
        let (node_id, cluster_id, rejoin_state) =
            (self.engine.node_id, place.cluster_id, rejoin_state(place));
        // I14: from now on, the node forms no cluster.
        let begun = self
            .blocking
            .run(move || directory.begin_return(node_id, cluster_id, rejoin_state));
        begun.await.map_err(|error| Setback::Wait(error.to_string()))?;
        self.engine.wait_for_seat();
        self.ask_for_place(&place.through, was_removed).await
    }

    /// Asks members to add this node again with its directory. Returns why they have not.
    pub(crate) async fn rejoin(&self, through: &[PeerAddress], was_removed: bool) -> Result<(), String> {
        let joined = match was_removed {
            true => self.ask_for_place(through, true).await,
            false => self.join(through).await,
        };
        joined.map_err(Setback::into_reason)
    }

    async fn join(&self, through: &[PeerAddress]) -> Result<(), Setback> {
        self.enter(
            through,
            &message::encode(Kind::Join, &Join { joiner: self.seat() }),
        )
        .await
    }

    async fn ask_for_place(&self, through: &[PeerAddress], was_removed: bool) -> Result<(), Setback> {
        if was_removed {
            let now = tokio::time::Instant::now();
            self.engine
                .lifecycle
                .change(|state| state.rejoined_at = Some(now));
        }
        let rejoin_state = self.stored().and_then(|stored| stored.rejoin_state);
        let request = Return {
            seat: self.seat(),
            has_predecessor: !was_removed
                && rejoin_state.is_some_and(|rejoin_state| rejoin_state.has_predecessor),
            was_removed,
        };
        self.enter(through, &message::encode(Kind::Return, &request))
            .await
    }

    /// Sends a request to one member after the other, until one has added this node.
    async fn enter(&self, through: &[PeerAddress], request: &Bytes) -> Result<(), Setback> {
        let (mut waiting, mut refused) = (None, None);
        for member in through.iter().take(SUGGESTIONS_ASKED_MAX) {
            match self.enter_through(member, request.clone()).await {
                Ok(()) => return Ok(()),
                Err(Setback::Wait(reason)) => {
                    if self.waits_for().is_none() {
                        // Each further member may take seconds.
                        self.wait_for(Some(reason.clone()));
                    }
                    waiting = waiting.or(Some(Setback::Wait(reason)));
                }
                Err(no @ Setback::Refused(_)) => refused = refused.or(Some(no)),
            }
        }
        // The node waits as long as one of the members may still accept it.
        Err(waiting
            .or(refused)
            .unwrap_or_else(|| Setback::Wait("no member was asked".to_owned())))
    }

    async fn enter_through(&self, member: &PeerAddress, request: Bytes) -> Result<(), Setback> {
        let _joining = self
            .engine
            .lifecycle
            .enter_briefly(Phase::Entering, Phase::Joining);
        let joined: Joined = self.ask(&member.address, member.node_id, request).await?;
        let noted = self.note_removed(joined.removed).await;
        noted.map_err(|error| Setback::Wait(error.to_string()))?;
        self.belong(joined.cluster_id).await.map_err(Setback::refused)
    }

    /// Forms the cluster with these founders, which include this node.
    async fn initiate(&self, founders: Vec<Seat>) -> Result<(), Setback> {
        let has_log = self.engine.raft.is_initialized().await;
        if has_log.map_err(|error| Setback::refused(error.to_string()))? {
            let reason = "there is a log, but no record of the cluster that it belongs to";
            return Err(Setback::refused(reason));
        }
        let promise = self.collect_promises(founders).await?;
        // I14: all members have promised this cluster and no other.
        let nodes = promise
            .members
            .iter()
            .map(|seat| (seat.node_id.get(), seat.peer.clone()));
        let (raft, nodes) = (self.engine.raft.clone(), nodes.collect::<BTreeMap<u64, Peer>>());
        match self
            .engine
            .tasks
            .scope(async move { raft.initialize(nodes).await })
            .await
        {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(error) => return Err(Setback::refused(error.to_string())),
        }
        self.engine.lifecycle.change(|state| state.has_served = true);
        self.belong(promise.cluster_id).await.map_err(Setback::refused)
    }

    async fn collect_promises(&self, founders: Vec<Seat>) -> Result<PromiseRequest, Setback> {
        let promise = self.own_promise(founders).await?;
        for seat in promise
            .members
            .iter()
            .filter(|seat| seat.node_id != promise.initiator)
        {
            let request = message::encode(Kind::Promise, &promise);
            self.ask::<Empty>(&seat.peer.address, Some(seat.node_id), request)
                .await?;
        }
        Ok(promise)
    }

    /// Returns this node's promise as the initiator: the stored promise if it has the same members, else the next
    /// round.
    async fn own_promise(&self, members: Vec<Seat>) -> Result<PromiseRequest, Setback> {
        let (own, held) = (self.identity().node_id, self.promises.held());
        if let Some(held) = &held
            && held.initiator == own
            && held.members == members
        {
            return Ok(held.clone());
        }
        let promise = PromiseRequest {
            initiator: own,
            round: held.map_or(1, |held| held.round.saturating_add(1)),
            cluster_id: cluster_id::new(Origin::Formed, self.clock.now(), self.draw()),
            members,
        };
        // The initiator's own promise is checked like any other. A node that has promised itself to another initiator
        // must not initiate.
        let (promises, seat, asked) = (Arc::clone(&self.promises), self.seat(), promise.clone());
        let seeds = promise::addresses(&asked.members);
        self.blocking
            .run(move || promises.promise(&seat, None, Some(&seeds), &asked))
            .await?;
        Ok(promise)
    }
}

pub(crate) fn rejoin_state(place: &Place) -> RejoinState {
    RejoinState {
        generation: place.generation,
        was_voter: place.was_voter,
        addresses: place
            .through
            .iter()
            .map(|member| member.address.clone())
            .collect(),
        ..RejoinState::default()
    }
}
