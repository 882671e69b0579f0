//! Collects the inputs of the plan for the voters: the membership, its record, the progress of replication, and what
//! each member states.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use futures::future::join_all;
use openraft::ServerState;
use openraft::metrics::RaftMetrics;

use super::{Members, lag_of};
use crate::consensus::message::admin::{Candidacy, VersionsKnown};
use crate::consensus::versions;
use crate::generation;
use crate::lifecycle::decision::voters::{Cluster, Condition, Kind, Member, Wish};
use crate::limits::PROMOTE_LAG_MAX;
use crate::ports::PeerAddress;
use crate::storage::removed_ids::Record;
use crate::types::{Peer, TypeConfig};

/// What the members that answer have stated, by node id.
pub(super) type Answers = BTreeMap<u64, VersionsKnown>;

fn wish_of(stated: &Candidacy) -> Wish {
    match (stated.wants_vote, stated.stays_learner) {
        (true, _) if generation::of(stated.store_id) > 0 => Wish::VoteBack,
        (true, _) => Wish::Vote,
        (false, true) => Wish::Manual,
        (false, false) => Wish::Unstated,
    }
}

impl<M: Machine> Members<M> {
    /// Asks other members now.
    pub(super) async fn ask_members(&self, members: BTreeSet<u64>) -> Answers {
        let asked = members.into_iter().map(|id| async move {
            let peer = self.engine.book.get(id)?;
            let answer = versions::ask(
                &*self.transport,
                NodeId::new(id),
                &peer,
                self.engine.versions.own(),
            );
            Some((
                id,
                tokio::time::timeout(self.timing.election_max, answer)
                    .await
                    .ok()??,
            ))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Returns the other members that may answer this leader, except replicas. A question to a machine that is gone
    /// would delay the next change.
    pub(super) fn reachable(&self) -> BTreeSet<u64> {
        let metrics = self.engine.metrics();
        let may_answer = |id: u64| {
            let is_doubtful =
                self.engine.versions.has_answered(id) == Some(false) && !self.answers(&metrics, id);
            !is_doubtful && self.engine.silence_of(&metrics, id) < self.timing.election_max * 2
        };
        let members = metrics.membership_config.nodes();
        let members = members.filter(|(id, peer)| **id != metrics.id && !peer.is_replica());
        members.map(|(id, _)| *id).filter(|id| may_answer(*id)).collect()
    }

    /// Returns the inputs of the plan. A member without an answer counts as silent, except this node.
    pub(super) fn facts(&self, answers: &Answers) -> Cluster {
        let (metrics, record, own) = (self.engine.metrics(), self.engine.record(), self.stated());
        let settings = self.own.lock().settings.clone();
        let members = metrics.membership_config.nodes().map(|(id, peer)| {
            let answer = if *id == metrics.id {
                Some(&own)
            } else {
                answers.get(id)
            };
            self.facts_of(&metrics, record.as_ref(), (*id, peer), answer)
        });
        let members: Vec<Member> = members.collect();
        let mut stopping = self.stopping.lock();
        let is_stopping = |member: &&Member| match member.condition {
            Condition::Silent => stopping.contains(&member.id.get()),
            Condition::Stopping => true,
            Condition::Unfit | Condition::Fit => false,
        };
        *stopping = members
            .iter()
            .filter(is_stopping)
            .map(|member| member.id.get())
            .collect();
        let since_removal = self.removed_at.lock().map_or(Duration::MAX, |at| at.elapsed());
        Cluster {
            leader: NodeId::new(metrics.current_leader.unwrap_or(metrics.id)),
            members,
            wanted: record.as_ref().map_or(settings.voters, |record| record.wanted),
            adopted: record.as_ref().and_then(|record| record.adopted),
            has_record: record.is_some(),
            shrinks_to_one: self.formation.rules.from_archive,
            remove_dead_after: settings.remove_dead_after,
            since_removal: since_removal.min(self.engine.contact.led_for()),
            election_max: self.timing.election_max,
        }
    }

    /// Finds out which silent members have ended, where a step depends on that.
    pub(super) async fn probed(&self, mut cluster: Cluster) -> Cluster {
        let doubtful = cluster
            .members
            .iter()
            .filter(|member| cluster.needs_probe(member));
        let probes = doubtful.map(|member| async {
            let (node_id, address) = (Some(member.id), self.engine.book.get(member.id.get())?.address);
            let has_stopped = member.kind != Kind::Voter && self.stopping.lock().contains(&member.id.get());
            (has_stopped || self.transport.is_gone(&PeerAddress { node_id, address }).await)
                .then_some(member.id)
        });
        let ended = join_all(probes.collect::<Vec<_>>()).await;
        for member in &mut cluster.members {
            member.has_ended = ended.contains(&Some(member.id));
        }
        cluster
    }

    /// Returns the inputs of the plan about one member.
    pub(crate) fn facts_of(
        &self,
        metrics: &RaftMetrics<TypeConfig<M>>,
        record: Option<&Record>,
        (id, peer): (u64, &Peer),
        answer: Option<&VersionsKnown>,
    ) -> Member {
        let (node, leads) = (NodeId::new(id), metrics.state == ServerState::Leader);
        let stated = answer.and_then(|answer| answer.candidacy.as_ref());
        // I13: what this leader knows of an exchanged member concerns the lost directory.
        let keeps_up = !leads
            || (self.answers(metrics, id)
                && lag_of(metrics, node) <= PROMOTE_LAG_MAX
                && !self.is_exchanged(node));
        let is_too_small = stated.is_some_and(|stated| self.too_small(node, stated.capacity_bytes).is_some());
        let condition = match stated {
            None => Condition::Silent,
            Some(stated) if stated.store_id != peer.store_id => Condition::Silent,
            Some(stated) if stated.is_stopping => Condition::Stopping,
            Some(stated) if keeps_up && stated.is_ready && !is_too_small => Condition::Fit,
            Some(_) => Condition::Unfit,
        };
        let unanswered = self.engine.versions.unanswered_for(id);
        let silence = if leads {
            self.engine.silence_of(metrics, id)
        } else {
            unanswered.unwrap_or_default()
        };
        let unanswered = unanswered.filter(|_| silence >= self.timing.election_min);
        let is_voter = metrics.membership_config.voter_ids().any(|voter| voter == id);
        Member {
            id: node,
            address: peer.address.clone(),
            zone: stated.map(|stated| stated.zone.clone()).unwrap_or_default(),
            kind: match (is_voter, peer.is_replica()) {
                (true, _) => Kind::Voter,
                (false, true) => Kind::Replica,
                (false, false) => Kind::Learner,
            },
            wish: stated.map_or(Wish::Unstated, wish_of),
            condition,
            is_too_small,
            has_ended: false,
            unreachable_leader: stated.and_then(|stated| stated.unreachable_leader),
            had_vote: record
                .and_then(|record| record.get(id))
                .is_some_and(|listed| listed.had_vote),
            setting: stated.and_then(|stated| stated.voters),
            silence,
            absence: unanswered.map_or(Duration::ZERO, |time| time.max(silence)),
        }
    }
}
