//! The administrative operations that consist of calls of the handle.

use concord_core::ids::{NodeId, Revision};
use concord_core::options::ReadPlan;

use super::{Outcome, Reported};
use crate::admin::members::{
    AddMember, CompactAnswer, CompactHistory, MemberAnswer, PromoteMember, RemoveMember, ReplaceMember,
    SetVoters, SnapshotAnswer, TransferAnswer, TransferLeadership, WriteSnapshot,
};
use crate::admin::recovery::{ChoiceAnswer, Choose, MissingVoter, Recover, RecoveryAnswer, SurvivorAnswer};
use crate::admin::settings::{ReadSettings, SetLimit, SettingsBody};
use crate::admin::status::SizeStatus;
use crate::cluster::{ClusterRecovery, SurvivingNode};
use crate::concord::Concord;
use crate::error::ErrorKind;

const fn member(node_id: u64) -> Outcome<MemberAnswer> {
    Outcome::of(MemberAnswer { node_id })
}

pub(super) async fn add(db: &Concord, request: AddMember, _: ReadPlan) -> Reported<MemberAnswer> {
    Ok(member(db.add_learner(request.address).await?.get()))
}

pub(super) async fn promote(db: &Concord, request: PromoteMember, _: ReadPlan) -> Reported<MemberAnswer> {
    db.promote(request.node_id).await?;
    Ok(member(request.node_id))
}

pub(super) async fn remove(db: &Concord, request: RemoveMember, _: ReadPlan) -> Reported<MemberAnswer> {
    db.remove_member(request.node_id).await?;
    Ok(member(request.node_id))
}

pub(super) async fn replace(db: &Concord, request: ReplaceMember, _: ReadPlan) -> Reported<MemberAnswer> {
    db.replace_member(request.leaving, request.with).await?;
    Ok(member(request.with))
}

pub(super) async fn set_voters(db: &Concord, request: SetVoters, _: ReadPlan) -> Reported<SetVoters> {
    db.set_voters(request.wanted).await?;
    Ok(Outcome::of(request))
}

pub(super) async fn transfer(
    db: &Concord,
    request: TransferLeadership,
    _: ReadPlan,
) -> Reported<TransferAnswer> {
    db.transfer_leadership(request.to).await?;
    if request.to.is_some() {
        return Ok(Outcome::of(TransferAnswer { leader: request.to }));
    }
    // The transfer is done, so a failed read is no refusal.
    let members = db.members().await.unwrap_or_default();
    let leader = members.iter().find(|member| member.leader);
    Ok(Outcome::of(TransferAnswer {
        leader: leader.map(|member| member.node_id.get()),
    }))
}

pub(super) async fn snapshot(db: &Concord, _: WriteSnapshot, _: ReadPlan) -> Reported<SnapshotAnswer> {
    let log_index = db.snapshot().await?.get();
    Ok(Outcome::of(SnapshotAnswer { log_index }))
}

pub(super) async fn compact(db: &Concord, request: CompactHistory, _: ReadPlan) -> Reported<CompactAnswer> {
    let revision = request.revision.map_or_else(|| db.revision(), Revision::new);
    let compact_revision = match db.compact(revision).await {
        // Nothing was written since the last compaction.
        Err(error) if request.revision.is_none() && error.kind() == ErrorKind::Compacted => revision,
        compacted => compacted?,
    };
    Ok(Outcome::of(CompactAnswer {
        compact_revision: compact_revision.get(),
    }))
}

pub(super) async fn settings(db: &Concord, _: ReadSettings, plan: ReadPlan) -> Reported<SettingsBody> {
    let found = db.settings().plan(plan).await?;
    Ok(Outcome::at(found.data.into(), found.revision))
}

#[cfg(feature = "embedded")]
pub(super) async fn change_settings(
    db: &Concord,
    request: crate::admin::settings::ChangeSettings,
    plan: ReadPlan,
) -> Reported<SettingsBody> {
    let key = request.idempotency_key.as_deref();
    let (settings, revision) = db.change_settings((&request).into(), key, plan.timeout).await?;
    Ok(Outcome::at(settings.into(), revision))
}

pub(super) async fn set_limit(db: &Concord, request: SetLimit, _: ReadPlan) -> Reported<SizeStatus> {
    Ok(Outcome::of(db.set_store_limit(request.limit_bytes).await?.into()))
}

pub(super) async fn recover(db: &Concord, request: Recover, _: ReadPlan) -> Reported<RecoveryAnswer> {
    let mut recovery = db.recover_cluster();
    if let Some(survivor) = request.survivor {
        recovery = recovery.survivor(NodeId::new(survivor));
    }
    if request.discard_newer {
        recovery = recovery.discard_newer();
    }
    if request.confirm {
        recovery = recovery.confirm();
    }
    Ok(Outcome::of(recovery_answer(recovery.await?)))
}

fn recovery_answer(recovery: ClusterRecovery) -> RecoveryAnswer {
    let node = |node: SurvivingNode| SurvivorAnswer {
        node_id: node.node_id.get(),
        address: node.address,
        voter: node.voter,
        last_term: node.last_term,
        last_index: node.last_index.get(),
        revision: node.revision.get(),
    };
    let missing = recovery
        .missing_voters
        .into_iter()
        .map(|(id, address)| MissingVoter {
            node_id: id.get(),
            address,
        });
    RecoveryAnswer {
        done: recovery.done,
        survivor: recovery.survivor.get(),
        nodes: recovery.nodes.into_iter().map(node).collect(),
        missing_voters: missing.collect(),
        lost_entries: recovery.lost_entries,
        warnings: recovery.warnings,
    }
}

pub(super) async fn choose(db: &Concord, request: Choose, _: ReadPlan) -> Reported<ChoiceAnswer> {
    let mut choice = db.choose_cluster();
    if let Some(keep) = request.keep {
        choice = choice.keep(keep);
    }
    if let Some(plan) = request.plan {
        choice = choice.plan(plan);
    }
    let choice = choice.await?;
    Ok(Outcome::of(ChoiceAnswer {
        done: choice.continued_as.is_some(),
        continued_as: choice.continued_as,
        clusters: choice.clusters,
        warnings: choice.warnings,
    }))
}
