//! Keeps the cluster that an operator has chosen, and ends the others (ADR 126).
//!
//! ```text
//!   any node:      survey ─▶ compare ─▶ the nodes of all clusters freeze, and record that ─▶ tell the newest log of the chosen one
//!   that node:     recovers its cluster, above the revisions of all, and records the choice
//!   the others:    find that record in their surveys ─▶ set their files aside ─▶ join
//! ```
//!
//! I28: no timer and no restart ends the freeze, because a silent survivor may have written the successor. A successor ends it,
//! and so does an attempt that has certainly failed. A later attempt takes it over.

use concord_core::clusters::ClusterChoice;
use concord_core::machine::Machine;

use super::bootstrap::Formation;
use super::decision::Inputs;
use super::decision::comparison::{Comparison, Work};
use super::membership::Members;
use super::recovery::{self, Attempt, refused};
use crate::consensus::message::recovery::RecoveryStep;
use crate::error::MembershipError;

/// The clusters that a node has found.
#[doc(hidden)]
#[derive(Debug)]
pub struct ChoicePlan {
    inputs: Inputs,
    comparison: Comparison,
}

impl ChoicePlan {
    /// Returns what an operator is shown.
    pub fn shown(&self) -> ClusterChoice {
        let mut shown = ClusterChoice::default();
        shown.clusters = self.comparison.summaries();
        shown.warnings = self.comparison.warnings();
        shown.warnings.extend(self.comparison.unfinished());
        shown.warnings.extend(self.inputs.check_no_old_peer().err());
        shown
    }

    /// Returns what an operator must know after this choice: the warnings, and the nodes that have no vote.
    pub fn warnings_after(&self, keep: u128, confirmed: Option<&str>) -> Vec<String> {
        let mut warnings = self.comparison.warnings();
        warnings.extend(self.comparison.without_vote(&self.inputs, keep, confirmed));
        warnings
    }

    /// Returns whether any of the clusters lets only clients with a token in.
    pub fn requires_tokens(&self) -> bool {
        self.comparison.requires_tokens()
    }
}

/// See [`Node::plan_choice`](crate::Node::plan_choice).
pub(crate) async fn plan<M: Machine>(
    formation: &Formation<M>,
    members: &Members<M>,
) -> Result<ChoicePlan, MembershipError> {
    let inputs = recovery::survey_everyone(formation, members).await;
    let comparison = Comparison::of(&inputs);
    // Two histories under a cluster record can have the same id, so the comparison would show them as one cluster.
    let held = formation
        .engine
        .lifecycle
        .held()
        .filter(|_| inputs.rules.from_archive);
    match held.filter(|_| comparison.sides.len() < 2) {
        Some(reason) => Err(refused(format!(
            "the command cannot choose under cluster.from_archive. This node waits: {reason}"
        ))),
        None => Ok(ChoicePlan { inputs, comparison }),
    }
}

/// See [`Node::choose`](crate::Node::choose).
pub(crate) async fn carry_out<M: Machine>(
    formation: &Formation<M>,
    ChoicePlan { inputs, comparison }: ChoicePlan,
    keep: u128,
    confirmed: Option<&str>,
) -> Result<u128, MembershipError> {
    let unchanged = |reason: String| refused(format!("{reason}. Nothing was changed"));
    let kept = match comparison.work(&inputs, keep, confirmed).map_err(unchanged)? {
        Work::Begun(kept) => return Ok(kept),
        Work::Recover(kept) => kept,
    };
    comparison.check_plan(kept, confirmed).map_err(unchanged)?;
    let proposed_id = u128::from(formation.clock.now().get()) << 64 | formation.draw() >> 64;
    let recorded = comparison.attempt(kept, proposed_id);
    let (id, has_majority) = (recorded.id, recorded.has_majority);
    let (attempt, freeze) = (Attempt { formation, id }, RecoveryStep::RecordChoice(recorded));
    let choosing = async {
        let mut frozen = comparison.clone();
        for side in &mut frozen.sides {
            side.nodes = attempt.freeze(&side.nodes, &freeze).await?;
        }
        frozen.check_plan(kept, confirmed).map_err(unchanged)?;
        let side = frozen
            .side(kept)
            .expect("the comparison has the cluster that it has named");
        if has_majority && !side.has_majority() {
            return Err(unchanged(
                "the voters of the chosen cluster have just changed: try again".to_owned(),
            ));
        }
        side.check_can_follow().map_err(unchanged)?;
        let survivor = side.survivor().map_err(unchanged)?;
        attempt
            .finish(survivor, RecoveryStep::Continue(frozen.choice(kept)))
            .await
    };
    let outcome = choosing.await;
    let nodes = comparison.sides.iter().flat_map(|side| &side.nodes);
    attempt.cancel_if_refused(nodes, outcome).await.map(|()| kept)
}
