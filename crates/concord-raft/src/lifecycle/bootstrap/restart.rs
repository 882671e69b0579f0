//! The phases in which a member serves no client.

use concord_core::machine::Machine;

use super::Formation;
use crate::error::StopReason;
use crate::lifecycle::decision::{Inputs, NextStart, Restart};
use crate::phase::{Freeze, Phase};

/// Returns whether a freeze began before a survey.
fn has_seen(inputs: &Inputs, freeze: &Freeze) -> bool {
    let is_older = |time| freeze.since.elapsed() >= time;
    inputs.frozen_for.is_some_and(is_older) && inputs.awaits_choice == freeze.is_for_choice
}

impl<M: Machine> Formation<M> {
    /// Enters a phase if `is_from` accepts the present one. Returns whether it has.
    pub(crate) fn switch_phase(&self, is_from: impl FnOnce(&Phase) -> bool, next: Phase) -> bool {
        let has_switched = self.engine.lifecycle.enter(is_from, next);
        self.engine.phase_changed();
        has_switched
    }

    /// Lets a member serve, unless its phase has changed since the survey.
    pub(crate) fn serve(&self, inputs: &Inputs) {
        let is_over = |phase: &Phase| match phase {
            Phase::Held { .. } | Phase::AwaitsRecord { .. } => true,
            Phase::Frozen(freeze) => has_seen(inputs, freeze),
            Phase::Outside
            | Phase::Entering
            | Phase::Joining
            | Phase::Member
            | Phase::Closing
            | Phase::Restarting(_) => false,
        };
        self.switch_phase(is_over, Phase::Member);
        self.engine.lifecycle.change(|state| state.has_served = true);
    }

    /// Keeps clients away from a member. A choice that has frozen it since the survey goes on.
    pub(crate) fn hold(&self, inputs: &Inputs, reason: String, other: Option<u128>) {
        let may_end = |phase: &Phase| {
            !matches!(phase, Phase::Closing | Phase::Restarting(_))
                && !matches!(phase, Phase::Frozen(freeze) if freeze.is_for_choice && !has_seen(inputs, freeze))
        };
        self.switch_phase(may_end, Phase::Held { reason, other });
    }

    /// Does the same until the cluster record names its log.
    pub(crate) fn hold_for_record(&self, reason: String) {
        let is_member =
            |phase: &Phase| !phase.is_outside() && !matches!(phase, Phase::Closing | Phase::Restarting(_));
        self.switch_phase(is_member, Phase::AwaitsRecord { reason });
    }

    /// Stops the node. Its shutdown prepares the directory for the next start.
    pub(crate) fn restart(&self, restart: Restart) {
        self.restart_from(
            |phase| !matches!(phase, Phase::Closing | Phase::Restarting(_)),
            restart,
        );
    }

    /// Does the same if `is_from` accepts the present phase. Returns whether it has.
    pub(crate) fn restart_from(&self, is_from: impl FnOnce(&Phase) -> bool, restart: Restart) -> bool {
        let (reason, is_usual) = (
            restart.reason.clone(),
            matches!(restart.next, NextStart::Epoch(_)),
        );
        let is_due =
            self.engine.stop.reason().is_none() && self.switch_phase(is_from, Phase::Restarting(restart));
        if is_due {
            if is_usual {
                tracing::info!("{reason}");
            } else {
                tracing::warn!(%reason, "this node stops");
            }
            self.engine.stop.set(StopReason::Restart { reason });
        }
        is_due
    }
}
