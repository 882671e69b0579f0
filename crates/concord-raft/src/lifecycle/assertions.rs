//! The rules that the life cycle checks as it runs (I32).
//!
//! Each check repeats a rule in the simplest form, apart from the code that decides. A broken rule is a defect. It stops the
//! node before a file changes, and fails a simulation. A successor has its own rules, in `offline/successor.rs`.

use super::decision::epoch::EpochStep;
use super::decision::{Decision, Hold, Inputs, NextStart, Place};
use crate::consensus::message::profile::Profile;

/// A rule that the code has not kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the life cycle has broken its rule that {0}. No file was changed. Report this defect")]
pub(crate) struct BrokenRule(pub(crate) &'static str);

pub(crate) const fn check(holds: bool, rule: &'static str) -> Result<(), BrokenRule> {
    if holds { Ok(()) } else { Err(BrokenRule(rule)) }
}

/// I32: checks a decision against its inputs.
pub(crate) fn check_decision(inputs: &Inputs, decision: &Decision) -> Result<(), BrokenRule> {
    let is_member = inputs.own.description.cluster_id.is_some();
    match decision {
        Decision::Start(_) => check(!is_member, "a member neither forms nor joins a cluster"),
        Decision::Serve => {
            check(is_member, "only a member serves")?;
            check(!inputs.awaits_choice, "only a finished choice ends its freeze")?;
            check(
                inputs.replaced_by.is_none() && inputs.own_hold().is_none(),
                "only an operator ends a recorded hold",
            )
        }
        Decision::Hold(hold) => check_hold(inputs, hold),
        Decision::Restart(restart) if is_member => check_departure(inputs, &restart.next),
        Decision::Epoch(EpochStep::Claim(_) | EpochStep::Load(_)) => {
            check(!inputs.seat().peer.is_replica(), "a read replica begins no epoch")
        }
        Decision::Epoch(EpochStep::Open(_)) => check(is_member, "only a member opens the cluster record"),
        Decision::Epoch(EpochStep::Touch(_))
        | Decision::Restart(_)
        | Decision::Listen
        | Decision::Wait(_)
        | Decision::Refuse(_)
        | Decision::AwaitRecord { .. }
        | Decision::AwaitRecovery
        | Decision::Rejoin { .. }
        | Decision::Stop(_) => Ok(()),
    }
}

fn check_hold(inputs: &Inputs, hold: &Hold) -> Result<(), BrokenRule> {
    let own_id = inputs.own.description.cluster_id;
    check(
        own_id.is_some()
            && hold
                .recorded
                .is_none_or(|recorded| Some(recorded.other) != own_id),
        "a member holds only for another cluster",
    )?;
    check(
        inputs
            .own_hold()
            .is_none_or(|own| hold.recorded == Some(own) && hold.other.is_none()),
        "only an operator ends a recorded hold",
    )
}

/// Checks the decision of a member to set its files aside.
fn check_departure(inputs: &Inputs, next: &NextStart) -> Result<(), BrokenRule> {
    let own = &inputs.own;
    let nodes = |place: &Place| {
        let first = place.through.first().map(|member| &member.address);
        let member = inputs.found().find(|(answer, _)| Some(&answer.address) == first);
        let cluster_id = member.and_then(|(_, node)| node.description.cluster_id);
        let nodes = cluster_id.into_iter().flat_map(|id| inputs.nodes_of(id));
        nodes.map(|(_, node)| node).collect::<Vec<_>>()
    };
    let place = match next {
        NextStart::Enter { place, kept_upto, .. } => {
            check_chosen_log(inputs, &nodes(place))?;
            check(
                kept_upto.map_or(!own.has_writes || own.last.is_none(), |kept| {
                    own.last <= Some(kept)
                }),
                "a node joins by itself only a cluster that has all of its writes",
            )?;
            place
        }
        NextStart::GiveUp(place) => {
            check_chosen_log(inputs, &nodes(place))?;
            let own_id = own.description.cluster_id.unwrap_or_default();
            check(
                nodes(place).iter().any(|node| node.is_chosen_over(own_id)),
                "only an operator gives a cluster up",
            )?;
            place
        }
        NextStart::Withdraw(place) => {
            check_withdrawal(own, &nodes(place))?;
            place
        }
        NextStart::Follow { place, .. } => place,
        NextStart::Epoch(_) | NextStart::Discard { .. } | NextStart::Recover(_) | NextStart::Unchanged => {
            return Err(BrokenRule("no survey leads to a recovery"));
        }
    };
    check(
        nodes(place).iter().any(|node| node.has_leader),
        "no node gives up its directory for a cluster without a leader",
    )
}

/// I28: checks the departure of a node for a cluster with these nodes, if that continues its own after a choice.
fn check_chosen_log(inputs: &Inputs, successor: &[&Profile]) -> Result<(), BrokenRule> {
    let own = &inputs.own;
    let Some(beginning) = successor.iter().find_map(|node| node.beginning()) else {
        return Ok(());
    };
    let kept = beginning.choice.as_ref().map(|choice| choice.kept);
    let chosen = kept.filter(|kept| Some(*kept) == own.description.cluster_id && own.has_writes);
    check(
        chosen.is_none_or(|chosen| own.last <= inputs.inherited_log(beginning.cluster_id, chosen)),
        "no node of the chosen cluster gives up a log that is longer than its successor's",
    )
}

/// I28: checks the departure of a node whose cluster an earlier attempt of a choice has made.
fn check_withdrawal(own: &Profile, successor: &[&Profile]) -> Result<(), BrokenRule> {
    let later = successor.iter().find_map(|node| node.finished_choice());
    check(
        later.is_some_and(|later| !later.attempt.earlier.is_empty()),
        "only a repeated choice replaces an attempt",
    )?;
    check(
        own.is_held && own.last.is_none_or(|last| last.index <= own.applied),
        "a node leaves an earlier attempt only when it knows all of its writes",
    )
}
