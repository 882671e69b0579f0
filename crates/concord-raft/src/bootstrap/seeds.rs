//! Forms a cluster from seeds: the work of the initiator, and of the other seeds meanwhile.

use std::collections::BTreeMap;

use concord_core::machine::Machine;
use openraft::errors::{InitializeError, RaftError};

use super::{Formation, REPLICA_JOINS, Setback, promise, removed, wiped};
use crate::message::admin::{Acquaintance, Describe, Description, PromiseRequest, Seat};
use crate::message::{self, Empty, Kind};
use crate::types::Peer;

impl<M: Machine> Formation<M> {
    /// Asks all seeds once, in sorted order. A node that is not a seed does not form a cluster, but joins theirs.
    pub(super) async fn try_seeds(&self, seeds: &[String]) -> Result<(), Setback> {
        let own = self.seat();
        let mut members = vec![own.clone()];
        let mut missing = Vec::new();
        for seed in seeds.iter().filter(|seed| **seed != own.peer.address) {
            let request = message::encode(Kind::Describe, &Describe { asker: own.clone() });
            match self.ask::<Description>(seed, None, request).await {
                Ok(description) => match self.check_seed(seed, &description).await {
                    Ok(()) if description.cluster_id.is_some() => return Ok(()),
                    Ok(()) => members.push(description.node),
                    Err(Setback::Wait(reason)) => missing.push(reason),
                    Err(refused) => return Err(refused),
                },
                Err(Setback::Wait(reason)) => missing.push(reason),
                Err(refused) => return Err(refused),
            }
        }
        if !seeds.contains(&own.peer.address) {
            let reason = missing
                .first()
                .map_or("the seeds belong to no cluster yet", String::as_str);
            return Err(Setback::Wait(format!(
                "the address of this node, {}, is not among its seeds {}, so it joins their cluster: {reason}",
                own.peer.address,
                seeds.join(", ")
            )));
        }
        promise::check_distinct(&members).map_err(Setback::Refused)?;
        if seeds.first() != Some(&own.peer.address) {
            return Err(Setback::Wait(match missing.first() {
                Some(reason) => reason.clone(),
                None => "waiting for the first seed to form the cluster".to_owned(),
            }));
        }
        match missing.first() {
            Some(reason) => Err(Setback::Wait(reason.clone())),
            None => self.initiate(members).await,
        }
    }

    /// Evaluates a seed's answer. `Ok` means that this node can continue. If the seed belongs to a cluster, this node
    /// has then joined it.
    async fn check_seed(&self, seed: &str, description: &Description) -> Result<(), Setback> {
        let own = self.seat();
        if description.node.peer.store_id == own.peer.store_id {
            return Err(Setback::Refused(format!(
                "the seed {seed} is this node itself, or a copy of its data directory"
            )));
        }
        if description.node.node_id == own.node_id {
            let id = own.node_id;
            return Err(Setback::Refused(format!(
                "the seed {seed} also has node id {id}; give each node its own id"
            )));
        }
        let Some(cluster_id) = description.cluster_id else {
            if description.node.peer.address == *seed {
                return Ok(());
            }
            return Err(Setback::Refused(format!(
                "the seed {seed} gives its own address as {}; use the same address in all lists of seeds",
                description.node.peer.address
            )));
        };
        match &description.acquaintance {
            Acquaintance::Member => self.belong(cluster_id).await.map_err(Setback::Refused),
            Acquaintance::Replaced(seat) if seat.node_id == own.node_id => {
                Err(Setback::Refused(format!("{seed}: {}", wiped(seat))))
            }
            Acquaintance::Removed => Err(Setback::Refused(format!("{seed}: {}", removed(own.node_id)))),
            // This also applies at the address of a lost member: the cluster decides.
            Acquaintance::Replaced(_) | Acquaintance::Unknown => {
                let held = self.promises.held().map(|held| held.cluster_id);
                if held == Some(cluster_id) {
                    // The seed belongs to the cluster, but has not received its own membership yet.
                    return Err(Setback::Wait(format!("{seed} has not caught up yet")));
                }
                self.try_join(seed, Some(description.node.node_id)).await
            }
        }
    }

    /// Forms the cluster with these members, which include this node, unless it has already done so.
    pub(super) async fn initiate(&self, members: Vec<Seat>) -> Result<(), Setback> {
        if self.is_replica() {
            return Err(Setback::Refused(REPLICA_JOINS.to_owned()));
        }
        let storage = |reason: String| Setback::Refused(reason);
        if self
            .engine
            .raft
            .is_initialized()
            .await
            .map_err(|error| storage(error.to_string()))?
        {
            // The node stopped after it initialised the cluster and before it recorded that.
            return match self.promises.held() {
                Some(held) => self.belong(held.cluster_id).await.map_err(storage),
                None => Err(storage(
                    "there is a log, but no record of the cluster that it belongs to".to_owned(),
                )),
            };
        }
        let promise = self.own_promise(members).await?;
        let own = self.identity().node_id;
        for seat in promise.members.iter().filter(|seat| seat.node_id != own) {
            let request = message::encode(Kind::Promise, &promise);
            self.ask::<Empty>(&seat.peer.address, Some(seat.node_id), request)
                .await?;
        }
        // I14: all members have promised this cluster and no other.
        let nodes: BTreeMap<u64, Peer> = promise
            .members
            .iter()
            .map(|seat| (seat.node_id.get(), seat.peer.clone()))
            .collect();
        let raft = self.engine.raft.clone();
        let initialised = self
            .engine
            .tasks
            .scope(async move { raft.initialize(nodes).await })
            .await;
        match initialised {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(error) => return Err(storage(error.to_string())),
        }
        self.belong(promise.cluster_id).await.map_err(storage)
    }

    /// Returns this node's promise as the initiator: the stored promise if it has the same members, else the next
    /// round.
    async fn own_promise(&self, members: Vec<Seat>) -> Result<PromiseRequest, Setback> {
        let own = self.identity().node_id;
        let held = self.promises.held();
        if let Some(held) = &held
            && held.initiator == own
            && held.members == members
        {
            return Ok(held.clone());
        }
        let promise = PromiseRequest {
            initiator: own,
            round: held.map_or(1, |held| held.round.saturating_add(1)),
            cluster_id: self.draw(),
            members,
        };
        // The initiator's own promise is checked like any other. A node that has promised itself to another initiator
        // must not initiate.
        let (promises, seat, asked) = (
            std::sync::Arc::clone(&self.promises),
            self.seat(),
            promise.clone(),
        );
        let seeds = promise::addresses(&asked.members);
        self.blocking
            .run(move || promises.promise(&seat, None, Some(&seeds), &asked))
            .await?;
        Ok(promise)
    }
}
