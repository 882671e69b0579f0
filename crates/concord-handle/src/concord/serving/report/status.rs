//! The status of a node, the members and voters of its cluster, and the size of its store.

use concord_auth::Read;
use concord_core::ids::NodeId;
use concord_core::options::ReadPlan;
use concord_core::version::MachineVersion;
use concord_node::LocalNode;
use concord_raft::{MemberStatus, NodeStatus};

use crate::admin::status::{
    ClusterStatus, GetSize, GetStatus, GetVoters, ListMembers, LogStatus, MachineStatus, MemberDetails,
    MembersAnswer, SizeStatus, StorageStatus, Voters,
};
use crate::concord::admin::{Outcome, Reported};

impl MemberDetails {
    fn new(member: &MemberStatus, leader: Option<NodeId>) -> Self {
        Self {
            node_id: member.node_id,
            address: member.address.clone(),
            voter: member.voter,
            replica: member.replica,
            standby: member.standby,
            zone: member.zone.clone(),
            leader: leader == Some(member.node_id),
            lag_entries: member.lag_entries,
            silent_ms: member.silent_ms,
            answers: member.answers,
            machine: member.machine.map(MachineVersion::get),
            release: member.product.clone(),
        }
    }
}

pub(in crate::concord) async fn status(
    node: &LocalNode,
    _: GetStatus,
    _: ReadPlan,
) -> Reported<ClusterStatus> {
    let (mut status, seen) = node.service().status(node.caller())?;
    let certificates = node.running().certificates();
    status.warnings.extend(certificates.warnings());
    let reason = node.readiness_of(&status).reason();
    let view = seen.view();
    let statistics = view.statistics();
    let answer = ClusterStatus {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        node_id: status.node_id,
        cluster_id: status.cluster_id.map(|id| format!("{id:032x}")),
        role: status.role_name().to_owned(),
        term: status.term.get(),
        leader: status.leader,
        ready: reason.is_none(),
        reason,
        revision: view.revision(),
        compact_revision: view.compact_revision(),
        now: view.now().get(),
        log: LogStatus {
            last: status.last_index.get(),
            commit: status.commit_index.get(),
            applied: status.applied_index.get(),
            snapshot: status.snapshot_index.get(),
            purged: status.purged_index.get(),
            bytes: node.service().node().log_files_bytes(),
            snapshot_bytes: node.service().node().snapshot_bytes().0,
        },
        storage: StorageStatus {
            keys: statistics.usage.keys,
            bytes: statistics.usage.bytes,
            raw_bytes: statistics.raw_bytes(),
            compressed_values: statistics.packed.values,
            compressed_bytes: statistics.packed.stored_bytes,
            compressed_raw_bytes: statistics.packed.raw_bytes,
            history_entries: statistics.history_entries,
            history_bytes: statistics.history_bytes,
            size: statistics.size.into(),
        },
        machine: MachineStatus {
            version: status.machine.version.get(),
            release: status.machine.release.to_string(),
            known: status.machine_known.get(),
            held_back_by: status.held_back_by.clone(),
        },
        voters: Voters::of(&status),
        changing_members: status.changing_members,
        members: status
            .members
            .iter()
            .map(|member| MemberDetails::new(member, status.leader))
            .collect(),
        quorum_lost: status.quorum_lost,
        other_clusters: status
            .other_clusters
            .iter()
            .map(|other| format!("{:032x}", other.cluster_id))
            .collect(),
        epoch: status.epoch.map(|epoch| epoch.epoch),
        backup_key_id: node.service().backups().key_id(),
        warnings: status.warnings,
    };
    Ok(Outcome::at(answer, view.revision()))
}

impl MembersAnswer {
    fn of(status: &NodeStatus) -> Self {
        let members = status
            .members
            .iter()
            .map(|member| MemberDetails::new(member, status.leader));
        Self {
            members: members.collect(),
        }
    }
}

impl Voters {
    fn of(status: &NodeStatus) -> Self {
        Self {
            wanted: status.voters_wanted,
            count: status.voters().count(),
            standbys: status.learners().filter(|member| member.standby).count(),
            failures_tolerated: status.failures_tolerated(),
        }
    }
}

pub(in crate::concord) async fn members(
    node: &LocalNode,
    _: ListMembers,
    _: ReadPlan,
) -> Reported<MembersAnswer> {
    Ok(Outcome::of(MembersAnswer::of(&node.status()?)))
}

pub(in crate::concord) async fn voters(node: &LocalNode, _: GetVoters, _: ReadPlan) -> Reported<Voters> {
    Ok(Outcome::of(Voters::of(&node.status()?)))
}

/// Celery's producers leave room for its workers. So the right to read its keys also shows how full the store is.
pub(in crate::concord) async fn size(node: &LocalNode, _: GetSize, _: ReadPlan) -> Reported<SizeStatus> {
    let (service, caller) = (node.service(), node.caller());
    let of_celery = Read::Get(b"@celery:size");
    let is_celery = !service.permits(caller, &Read::Status) && service.permits(caller, &of_celery);
    let read = if is_celery { of_celery } else { Read::Status };
    let seen = service.view_now(caller, &read)?;
    Ok(Outcome::of(seen.view().statistics().size.into()))
}
