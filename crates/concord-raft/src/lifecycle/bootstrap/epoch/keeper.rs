//! The task that reads the cluster record for the life cycle, and keeps the lease of this node.
//!
//! The leader reads and renews the record. A node that follows it asks the leader for the rest of its lease, and sends no
//! request to the location. Every other node reads the record often, and a voter among them adds its address.

use std::sync::Arc;
use std::time::Duration;

use concord_core::machine::Machine;
use futures::FutureExt as _;
use tokio::time::{Instant, timeout};

use super::record::{ClusterRecord, MEMBERS_MAX, State, log_epoch};
use super::{Failure, REQUEST_TIMEOUT};
use crate::backups::archive::Archive;
use crate::consensus::interface::Consensus as _;
use crate::lifecycle::bootstrap::{ANSWER_TIMEOUT, Formation, ask_profile, markers};
use crate::lifecycle::decision::epoch::LEADER_READS;
use crate::limits::READY_LAG_MAX;
use crate::mutants::mutant;
use crate::phase::Phase;
use crate::phase::lease;

/// The leader renews the record this often in the time of a takeover. The other members ask it twice as often.
const RENEWALS: u32 = 5;
/// For how long a member reads the record often after a new node has asked it, in longest election timeouts.
const ASKED: u32 = 3;

/// Runs until the node stops. Calls `on_change` when the life cycle must decide again.
pub(crate) async fn keep<M: Machine>(formation: Arc<Formation<M>>, on_change: impl Fn() + Send + Sync) {
    let mut keeper = Keeper {
        node: &formation,
        // The start that made the claim has probed the location. Another probe could outlast the claim.
        is_probed: formation.epochs.own_claim.is_some(),
        probe: formation.draw(),
        read_at: None,
        renewed_at: None,
    };
    let steps = async {
        let mut is_woken = false;
        loop {
            let before = keeper.summary();
            keeper.step(is_woken).await;
            if keeper.summary() != before {
                on_change();
            }
            let pause = formation.timing.election_max / 4;
            is_woken = timeout(pause, formation.epochs.wake.notified()).await.is_ok();
        }
    };
    tokio::select! {
        biased;
        _ = formation.engine.stop.stopped() => {}
        // A request to the location can hang, and must not delay this.
        () = formation.follow_lease().boxed() => {}
        () = formation.check_access().boxed() => {}
        () = steps.boxed() => {}
    }
}

/// The outcome of the last request, and the epoch, state, claims and cluster of the record.
type Summary = (
    Option<Result<(), Failure>>,
    Option<(u64, State, [Option<u128>; 2], u128)>,
);

/// What a serving member does in its cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Leads,
    Follows,
    /// It has no quorum, hears no leader, or is behind.
    Isolated,
}

struct Keeper<'a, M: Machine> {
    node: &'a Formation<M>,
    /// Whether the location is known to honour the conditions of writes.
    is_probed: bool,
    /// The name of its probe. A repetition uses the same, so that files which cannot be removed do not pile up.
    probe: u128,
    read_at: Option<Instant>,
    /// When this node has last tried to renew its lease.
    renewed_at: Option<Instant>,
}

fn is_due(last: Option<Instant>, interval: Duration) -> bool {
    last.is_none_or(|at| at.elapsed() >= interval)
}

impl<M: Machine> Keeper<'_, M> {
    /// Returns what the decisions of a member depend on.
    fn summary(&self) -> Summary {
        let known = self.node.epochs.known.lock();
        let record = known.record.as_ref().map(|(record, _)| record);
        (
            known.outcome.clone(),
            record.map(|record| {
                (
                    record.epoch,
                    record.state,
                    [record.claim, record.log_claim],
                    record.cluster_id,
                )
            }),
        )
    }

    async fn step(&mut self, is_woken: bool) {
        let (node, unit) = (self.node, self.node.timing.election_max);
        let (role, record) = (node.role(), node.epochs.record());
        let (serves, leads, follows) = (
            role.is_some(),
            role == Some(Role::Leads),
            role == Some(Role::Follows),
        );
        let has_failed = node.epochs.error().is_some();
        let is_settled = self.is_probed
            && !has_failed
            && record
                .as_ref()
                .is_some_and(|record| record.number > 0 && record.is_open());
        let is_named = record.as_ref().is_some_and(|record| node.is_named_by(record));
        if serves && is_settled && is_named && !node.has_seen_record_in(&node.location()) {
            node.mark(markers::RECORD_LOCATION, &node.location()).await;
        }
        let is_asked = serves && !is_due(node.epochs.known.lock().asked_at, unit * ASKED);
        if follows && is_settled && !node.is_lease_short() && !is_asked {
            return;
        }
        let interval = match record.as_ref().is_some_and(|record| record.claim.is_some()) {
            _ if has_failed => unit,
            true => unit / 4,
            false if is_asked => unit / 2,
            false if leads && is_settled => unit * LEADER_READS,
            false => unit,
        };
        if is_woken || is_due(self.read_at, interval) {
            self.read_at = Some(Instant::now());
            if !(self.probe().await && node.read_record().await) {
                return;
            }
            if leads || follows {
                self.update(leads, true).await;
            } else if serves {
                node.record_own_address().await;
            }
        } else if leads && !has_failed {
            self.update(true, false).await;
        }
        node.renew_claim().await;
    }

    /// Returns whether the location honours the conditions of writes.
    async fn probe(&mut self) -> bool {
        let (node, host) = (self.node, self.node.blocking.host());
        // A server with a race passes most probes, so one failure counts for good.
        if matches!(
            node.epochs.known.lock().outcome,
            Some(Err(Failure::Unconditional(_)))
        ) {
            return false;
        }
        if self.is_probed || mutant!("conditions-are-not-probed") {
            self.is_probed = true;
            return true;
        }
        let random = self.probe;
        let honours = node.ask_store_within(REQUEST_TIMEOUT, move |store| {
            store.honours_conditions(random, host)
        });
        match honours.await {
            Ok(true) => self.is_probed = true,
            Ok(false) => node.epochs.note_failure(Failure::Unconditional(format!(
                "the server of {} does not let exactly one of several writes create a name, so two clusters could run at \
                 once. cluster.from_archive needs a server that honours `If-None-Match: *`, or a directory with hard links",
                node.location()
            ))),
            Err(reason) => node.epochs.note_failure(Failure::Error(reason)),
        }
        self.is_probed
    }

    /// Writes the first record of a running cluster. As the leader, also renews the record and keeps it true.
    async fn update(&mut self, leads: bool, has_read: bool) {
        let (node, engine) = (self.node, &self.node.engine);
        let (cluster_id, last) = (node.identity().cluster_id, engine.log.last());
        let found = node.epochs.record().filter(|record| record.number > 0);
        let is_own = |record: &ClusterRecord| {
            leads && node.is_named_by(record) && record.claim.is_none() && record.state != State::Closed
        };
        let (Some(cluster_id), Some(last), true) = (cluster_id, last, found.as_ref().is_none_or(is_own))
        else {
            return;
        };
        let before = found.unwrap_or_else(|| ClusterRecord {
            epoch: log_epoch(last).max(1),
            cluster_id,
            ..ClusterRecord::default()
        });
        let mut next = ClusterRecord {
            state: State::Open,
            log_epoch: Some(log_epoch(last)),
            members: node.recorded_addresses(),
            takeover_after: node.agreed_takeover(before.takeover_after),
            name: node.rules.cluster_name.clone(),
            ..before.clone()
        };
        if before.archived != Some(cluster_id) && (has_read || before.number == 0) {
            let has_base = move |store: &super::RecordStore| {
                Ok(Archive::of(&store.backups, cluster_id).catalog()?.newest())
            };
            if matches!(node.ask_store(has_base).await, Ok(Some(_))) {
                next.archived = Some(cluster_id);
            }
        }
        let renews = next.takeover_after.zip(node.rules.takeover_after);
        let is_short = node.rules.takeover_after.zip(engine.lifecycle.lease());
        if is_short.is_some_and(|(after, lease)| renews.is_none() && lease.left() < after / 2) {
            // Without a takeover in the record, a read extends the lease.
            self.read_at = None;
        }
        if next == before && !renews.is_some_and(|(_, own)| is_due(self.renewed_at, own / RENEWALS)) {
            return;
        }
        self.renewed_at = Some(Instant::now());
        next.revision = M::revision_of(&engine.views().load().view)
            .get()
            .max(next.revision);
        match node.write_record(next).await {
            Ok(true) if before.state == State::Abandoned => {
                tracing::warn!(
                    "an operator has given this cluster up, but it still has a quorum: it continues"
                );
            }
            // Another node has written the record. The renewal is still due after the next read.
            Ok(false) => self.renewed_at = None,
            Ok(true) | Err(_) => {}
        }
    }
}

impl<M: Machine> Formation<M> {
    /// Returns `None` if this node is no serving member.
    fn role(&self) -> Option<Role> {
        let (engine, unit) = (&self.engine, self.timing.election_max);
        let serves = engine
            .lifecycle
            .read(|state| matches!(state.phase, Phase::Member | Phase::Closing));
        serves.then(|| match engine.quorum_silence(&engine.metrics()) {
            Some(silence) if silence < unit => Role::Leads,
            _ if engine.contact.hears_leader(unit) && engine.contact.is_fresh(READY_LAG_MAX) => Role::Follows,
            _ => Role::Isolated,
        })
    }

    fn is_lease_short(&self) -> bool {
        let lease = self.engine.lifecycle.lease().zip(self.rules.takeover_after);
        lease.is_some_and(|(lease, after)| lease.left() <= after / RENEWALS)
    }

    /// Gets the rest of the leader's lease, whenever this node follows one. Never returns.
    async fn follow_lease(&self) {
        let engine = &self.engine;
        let (Some(lease), Some(after)) = (engine.lifecycle.lease(), self.rules.takeover_after) else {
            return std::future::pending().await;
        };
        let mut asked_at = None;
        loop {
            tokio::time::sleep(self.timing.election_max / 4).await;
            let is_needed = self.is_lease_short() || is_due(asked_at, after / RENEWALS / 2);
            let leader = engine.server_metrics().current_leader;
            let leader = leader.filter(|_| is_needed && self.role() == Some(Role::Follows));
            let Some(leader) = leader.and_then(|id| engine.book.get(id)) else {
                continue;
            };
            asked_at = Some(Instant::now());
            let sent = self.epochs.uptime.now();
            let answer = ask_profile(&*self.transport, &leader.address, self.seat(), ANSWER_TIMEOUT).await;
            let own = answer
                .ok()
                .filter(|answer| answer.description.node.peer.store_id == leader.store_id);
            if let Some(stated) = own {
                lease.extend(sent, stated.lease_left.min(lease::length(after)));
            }
        }
    }

    /// Adds the address of a voter without a leader to the record. Voters that have all moved find each other in no other way.
    ///
    /// It removes no former address, because another voter may have that now. The next leader writes the true list.
    async fn record_own_address(&self) {
        let own = self.engine.node_id.get();
        let is_voter = self.engine.membership().voter_ids().any(|voter| voter == own);
        let (Some(address), Some(mut record)) = (self.address(), self.epochs.record()) else {
            return;
        };
        let is_listed = record.members.iter().any(|member| member == address);
        if !is_voter || is_listed || record.number == 0 || !self.is_open_here(&record) {
            return;
        }
        record.members.insert(0, address.to_owned());
        record.members.truncate(MEMBERS_MAX);
        // After a failure or a conflict, the next read finds the address missing again.
        drop(self.write_record(record).await);
    }

    /// Returns the addresses that the record has.
    pub(super) fn recorded_addresses(&self) -> Vec<String> {
        let (membership, own) = (self.engine.membership(), self.engine.node_id.get());
        let address = |id: u64, recorded: &str| match id == own {
            true => self.address().unwrap_or_default().to_owned(),
            false => recorded.to_owned(),
        };
        let is_learner = |id: u64| membership.voter_ids().all(|voter| voter != id);
        let answers = |id: u64| self.engine.versions.has_answered(id) != Some(false);
        let members = membership
            .nodes()
            .filter(|(id, peer)| !peer.is_replica() && (!is_learner(**id) || answers(**id)));
        let mut members: Vec<(bool, String)> = members
            .map(|(id, peer)| (is_learner(*id), address(*id, &peer.address)))
            .filter(|(_, address)| !address.is_empty())
            .collect();
        members.sort_unstable();
        members
            .into_iter()
            .map(|(_, address)| address)
            .take(MEMBERS_MAX)
            .collect()
    }

    /// Returns the time of a takeover that the record may state. I27: every member must stop serving in that time.
    pub(super) fn agreed_takeover(&self, recorded: Option<Duration>) -> Option<Duration> {
        let (engine, mut longest) = (&self.engine, self.rules.takeover_after?);
        let (membership, mut is_known) = (engine.membership(), true);
        for (id, _) in membership.nodes().filter(|(id, _)| **id != engine.node_id.get()) {
            match engine.versions.of(*id) {
                Some(stated) => longest = longest.max(stated.candidacy?.takeover_after?),
                None => is_known &= membership.voter_ids().all(|voter| voter != *id),
            }
        }
        match is_known {
            true => Some(longest),
            false => recorded.map(|recorded| recorded.max(longest)),
        }
    }
}
