//! Builds a node's status from the metrics of openraft.

use std::sync::atomic::Ordering;
use std::time::Duration;

use concord_core::ids::{LogIndex, NodeId, Term};
use concord_core::machine::Machine;
use concord_core::version::MachineVersion;
use openraft::ServerState;
use openraft::metrics::RaftMetrics;

use super::{Inner, stalled_disk};
use crate::consensus::engine::role_of;
use crate::consensus::interface::Consensus;
use crate::consensus::message::admin::VersionsKnown;
use crate::lifecycle::decision::reasons;
use crate::lifecycle::membership::lag_of;
use crate::limits::READY_LAG_MAX;
use crate::mutants::mutant;
use crate::phase::{Phase, State};
use crate::status::{MemberStatus, NodeStatus, Role};
use crate::storage::removed_ids::Record;
use crate::types::{LogId, Peer, TypeConfig};

/// How long writes may wait for a link or for a majority before the node is not ready. Later writes wait
/// behind them, and time out.
const ENTRIES_WAIT_MAX: Duration = Duration::from_secs(5);

fn index(id: Option<LogId>) -> LogIndex {
    LogIndex::new(id.map_or(0, |id| id.index))
}

/// Returns the index of the last entry that is known to be committed. Heartbeats carry it, so it may be far ahead of
/// this node's log.
pub(super) fn committed<M: Machine>(metrics: &RaftMetrics<TypeConfig<M>>) -> LogIndex {
    index(metrics.cluster_committed).max(index(metrics.local_committed))
}

impl<M: Machine> Inner<M> {
    pub(super) fn report(&self) -> NodeStatus {
        let metrics = self.engine.metrics();
        let identity = self.formation.identity();
        let stopped = self.engine.stop.reason();
        let published = self.engine.views().load();
        let role = match (&stopped, identity.cluster_id) {
            (Some(_), _) => Role::Stopped,
            (None, None) => Role::Outside,
            (None, Some(_)) => role_of(metrics.state),
        };
        let quorum_silent = self.engine.quorum_silence(&metrics);
        let machine = M::version_of(&published.view);
        let disk_stalled_ms = self.disk_stall().map(super::millis);
        let record = self.engine.record();
        let members = self.members_of(&metrics, record.as_ref(), disk_stalled_ms.is_some());
        let mut status = NodeStatus {
            node_id: identity.node_id,
            store_id: identity.store_id,
            cluster_id: identity.cluster_id,
            role,
            term: Term::new(metrics.current_term),
            leader: metrics
                .current_leader
                .filter(|_| stopped.is_none() && self.has_leader(&metrics))
                .map(NodeId::new),
            last_index: LogIndex::new(metrics.last_log_index.unwrap_or_default()),
            commit_index: committed(&metrics),
            applied_index: published.applied,
            snapshot_index: index(metrics.snapshot),
            purged_index: index(metrics.purged),
            revision: M::revision_of(&published.view),
            warnings: warnings(&metrics, &members, self.engine.is_disk_full()),
            members,
            voters_wanted: record.as_ref().and_then(|record| record.wanted),
            changing_members: metrics.membership_config.membership().get_joint_config().len() > 1,
            quorum_silent_ms: quorum_silent.filter(|_| role == Role::Leader).map(super::millis),
            withholds_votes: self.engine.votes.is_withheld(),
            receiving_snapshot: self.server.inbox.progress(),
            disk_full: self.engine.is_disk_full(),
            disk_stalled_ms,
            unready: None,
            quorum_lost: self.formation.has_lost_quorum(),
            yields_to_other_cluster: self
                .engine
                .lifecycle
                .read(|state| matches!(state.phase.unfrozen(), Phase::Held { .. })),
            other_clusters: self.formation.other_clusters(),
            clusters: self.formation.summaries(),
            awaits_choice: self.engine.lifecycle.read(State::awaits_choice),
            given_up_files: self.formation.given_up_files(),
            epoch: self.epoch_status(),
            machine,
            machine_known: self.engine.versions.own().machine,
            held_back_by: self.held_back_by(machine.version),
            stopped,
        };
        status.warnings.extend(
            self.lost_log()
                .or(disk_stalled_ms.map(|ms| stalled_disk::describe(ms, status.disk_full))),
        );
        status.warnings.extend(self.members.warnings(record.as_ref()));
        let of_others = self.warnings_of_other_clusters(&status);
        status.warnings.extend(of_others);
        status.unready = self.obstacle(&status);
        status
    }

    fn warnings_of_other_clusters(&self, status: &NodeStatus) -> Vec<String> {
        let others = status.other_clusters.iter().map(|other| {
            format!(
                "{} belongs to another cluster, {:032x}: see `concord health`",
                other.address, other.cluster_id
            )
        });
        let kept = self.formation.kept_files();
        others
            .chain(kept.iter().map(|kept| reasons::kept_files(kept)))
            .collect()
    }

    /// Returns why this node cannot serve requests. All readiness checks use this result.
    fn obstacle(&self, status: &NodeStatus) -> Option<String> {
        let patience = self.patience();
        let quorum_silent = status.quorum_silent_ms.map(Duration::from_millis);
        // Asked first, because it must see every status.
        let waiting_entries = self.waiting_entries(status);
        let reason = if let Some(stopped) = &status.stopped {
            stopped.to_string()
        } else if let Some(reason) = self.lost_log() {
            reason
        } else if self.formation.epochs.is_loading() {
            "this node loads the archive".to_owned()
        } else if let Some(reason) = self.engine.lifecycle.held() {
            reason
        } else if let Some(stalled_ms) = status.disk_stalled_ms {
            stalled_disk::describe(stalled_ms, status.disk_full)
        } else if status.cluster_id.is_none() {
            let outside = "this node belongs to no cluster yet";
            let reason = self.formation.waits_for();
            reason.map_or_else(|| outside.to_owned(), |reason| format!("{outside}: {reason}"))
        } else if let Some(reason) = self.formation.waits_for().filter(|_| status.quorum_lost) {
            reason
        } else if status.receiving_snapshot.is_some() {
            "this node receives a snapshot from the leader".to_owned()
        } else if let Some(reason) = self.unfinished_adoption(status) {
            reason
        } else if let Some(silent) = quorum_silent.filter(|silent| *silent >= patience) {
            format!(
                "this node leads, but no majority has answered it for {} s",
                silent.as_secs()
            )
        } else if status.role != Role::Leader && self.is_leaderless(status) {
            let reason = self.formation.waits_for();
            reason.unwrap_or_else(|| "this node knows no leader".to_owned())
        } else if let Some(reason) = self.one_way(status) {
            reason
        } else if !status.is_member() || status.applied_index.get() == 0 {
            "this node has received no data from its cluster yet".to_owned()
        } else if status.disk_full && !self.stays_ready_if_full.load(Ordering::Acquire) {
            "the disk is full: free space on it, or enlarge it".to_owned()
        } else if let Some(reason) = waiting_entries {
            reason
        } else if !self.is_fresh() {
            let behind = status
                .commit_index
                .get()
                .saturating_sub(status.applied_index.get());
            match behind {
                0 => "this node is asking the leader whether it has all data".to_owned(),
                _ => format!("this node is catching up with the leader: {behind} entries behind"),
            }
        } else {
            return self.deploy_obstacle(status);
        };
        Some(reason)
    }

    /// Returns why no write can complete, although the leader and its followers hear each other.
    fn waiting_entries(&self, status: &NodeStatus) -> Option<String> {
        let contact = &self.engine.contact;
        let limit = ENTRIES_WAIT_MAX.max(self.patience()).max(self.write_limit());
        let uncommitted = contact.uncommitted_for(status.commit_index, status.last_index);
        let arriving = contact.arriving_for(self.config.timing.election_max);
        let unanswered = self.server.proposer.unanswered_for();
        if uncommitted >= limit && !mutant!("leader-that-cannot-commit-is-ready") {
            Some(uncommitted_entry(status, uncommitted))
        } else if arriving >= limit {
            Some(format!(
                "this node has been receiving the same entries for {} s: the link from the leader is slow",
                arriving.as_secs()
            ))
        } else if unanswered >= limit {
            Some(format!(
                "the leader has answered no write of this node for {} s: the link to the leader is slow, or the \
                 leader cannot commit",
                unanswered.as_secs()
            ))
        } else {
            None
        }
    }

    /// Returns whether the missing leader makes this node unready. An election is short, so it only counts for a node
    /// that has not caught up yet.
    fn is_leaderless(&self, status: &NodeStatus) -> bool {
        (status.leader.is_none() && !self.is_fresh()) || self.engine.contact.leaderless() >= self.patience()
    }

    /// Returns why requests of this node do not reach the leader, although this node hears it.
    fn one_way(&self, status: &NodeStatus) -> Option<String> {
        let leader = status.leader.filter(|leader| *leader != status.node_id)?;
        let error = self.server.proposer.cannot_reach_leader(self.patience())?;
        Some(format!(
            "this node hears the leader, node {leader}, but cannot send requests to it: {error}"
        ))
    }

    /// Returns whether this node has caught up since its start. An only voter has no other node to catch up with.
    fn is_fresh(&self) -> bool {
        self.engine.sole_voter.decides() || self.engine.contact.is_fresh(READY_LAG_MAX)
    }

    /// Returns the members that prevent the cluster from using this node's machine version.
    pub(super) fn held_back_by(&self, cluster: MachineVersion) -> Vec<NodeId> {
        let membership = self.engine.membership();
        let members = membership.nodes().map(|(id, _)| *id);
        self.engine
            .versions
            .held_back_by(members, self.engine.node_id, cluster)
    }

    /// While the disk of this node is stalled, consensus may not run. The silence of a member then says nothing about it.
    fn members_of(
        &self,
        metrics: &RaftMetrics<TypeConfig<M>>,
        record: Option<&Record>,
        is_disk_stalled: bool,
    ) -> Vec<MemberStatus> {
        let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
        let leads = metrics.state == ServerState::Leader;
        let member = |(id, peer): (&u64, &Peer)| {
            let other = leads && *id != self.engine.node_id.get();
            let matched = metrics
                .replication
                .as_ref()
                .and_then(|all| all.get(id).copied().flatten())
                .filter(|_| other);
            let silence = (other && !is_disk_stalled).then(|| self.engine.silence_of(metrics, *id));
            let versions = &self.engine.versions;
            let known = if *id == self.engine.node_id.get() {
                Some(self.members.stated())
            } else {
                versions.of(*id)
            };
            let planned = self
                .members
                .facts_of(metrics, record, (*id, peer), known.as_ref());
            let answers = self.answers(*id, silence, metrics.current_leader);
            MemberStatus {
                node_id: NodeId::new(*id),
                address: peer.address.clone(),
                store_id: peer.store_id,
                voter: voters.contains(id),
                replica: peer.is_replica(),
                matched: matched.map(|id| LogIndex::new(id.index)),
                lag_entries: matched.map(|_| lag_of(metrics, NodeId::new(*id))),
                silent_ms: silence.map(super::millis),
                answers,
                standby: planned.is_standby() && answers == Some(true),
                zone: Some(planned.zone).filter(|zone| !zone.is_empty()),
                machine: known.as_ref().map(|known| known.machine),
                product: stated(known.as_ref(), |known| &known.product),
                client_url: stated(known.as_ref(), |known| &known.client_url),
            }
        };
        metrics.membership_config.nodes().map(member).collect()
    }
}

impl<M: Machine> Inner<M> {
    /// Returns whether a member answers this node. Heartbeats show it between the leader and the other members; the
    /// leader must also accept this node's connections. Between two followers, the last answer about supported versions
    /// counts.
    fn answers(&self, id: u64, silence: Option<Duration>, leader: Option<u64>) -> Option<bool> {
        let patience = self.patience();
        if id == self.engine.node_id.get() {
            return Some(true);
        }
        match silence {
            Some(silence) => Some(silence < patience),
            None if leader == Some(id) => {
                let is_reached = self.server.proposer.cannot_reach_leader(patience).is_none();
                Some(is_reached && self.engine.contact.hears_leader(patience))
            }
            None => self.engine.versions.has_answered(id),
        }
    }
}

/// Describes the first uncommitted entry. Only the leader knows which voters lack it.
fn uncommitted_entry(status: &NodeStatus, waited: Duration) -> String {
    let (entry, waited_s) = (status.commit_index.get().saturating_add(1), waited.as_secs());
    if status.role != Role::Leader {
        return format!(
            "the leader has not committed entry {entry} for {waited_s} s: writes wait for a majority"
        );
    }
    let others = status.voters().filter(|voter| voter.node_id != status.node_id);
    let lacking = others.filter(|voter| voter.matched.is_none_or(|matched| matched.get() < entry));
    let lacking: Vec<String> = lacking.map(|voter| voter.node_id.to_string()).collect();
    format!(
        "this node leads, but has not committed entry {entry} for {waited_s} s: check the links and disks of the voters \
         that lack it: {}",
        lacking.join(", ")
    )
}

/// Returns a text that a member states about itself. `None` if it is empty.
fn stated(known: Option<&VersionsKnown>, text: fn(&VersionsKnown) -> &String) -> Option<String> {
    known.map(text).filter(|text| !text.is_empty()).cloned()
}

fn warnings<M: Machine>(
    metrics: &RaftMetrics<TypeConfig<M>>,
    members: &[MemberStatus],
    disk_full: bool,
) -> Vec<String> {
    let mut warnings: Vec<String> = members.iter().filter_map(silent).collect();
    if disk_full {
        warnings.push("the disk is full: free space on it, or enlarge it".to_owned());
    }
    let voters = metrics.membership_config.voter_ids().count();
    warnings.extend(needless_voter(voters));
    if voters > 7 {
        warnings.push(format!(
            "with {voters} voters, every write waits for {} of them",
            voters / 2 + 1
        ));
    }
    if metrics.membership_config.membership().get_joint_config().len() > 1 {
        warnings.push("a change of voters is still in progress".to_owned());
    }
    warnings
}

/// Warns of an even number of voters.
fn needless_voter(voters: usize) -> Option<String> {
    let fewer = match voters {
        2 => "1 voter".to_owned(),
        even if even > 0 && even.is_multiple_of(2) => format!("{} voters", even - 1),
        _ => return None,
    };
    Some(format!("{voters} voters tolerate no more failures than {fewer}"))
}

fn silent(member: &MemberStatus) -> Option<String> {
    let MemberStatus { node_id, address, .. } = member;
    if member.answers != Some(false) {
        return None;
    }
    Some(match member.silent_ms {
        Some(silent) => format!(
            "node {node_id} at {address} has not answered for {} s",
            silent / 1_000
        ),
        None => format!("node {node_id} at {address} does not answer this node"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_even_number_of_voters_is_worth_a_warning() {
        for (voters, fewer) in [(2, "1 voter"), (4, "3 voters")] {
            let warning = format!("{voters} voters tolerate no more failures than {fewer}");
            assert_eq!(needless_voter(voters), Some(warning));
        }
        assert_eq!([0, 1, 3].map(needless_voter), [None, None, None]);
    }
}
