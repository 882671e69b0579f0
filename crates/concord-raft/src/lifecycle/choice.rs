//! Keeps the cluster that an operator has chosen, and ends the others (ADR 120).
//!
//! ```text
//!   any node:      survey ─▶ compare ─▶ freeze the nodes of all clusters ─▶ tell the newest log of the chosen one
//!   that node:     recovers its cluster, above the revisions of all, and records the choice
//!   the others:    find that record in their surveys ─▶ set their files aside ─▶ join
//! ```
//!
//! The recovery is the only step that changes a file. Before it, a freeze ends by itself or passes to a later attempt. After
//! it, the nodes need no command.

use concord_core::clusters::ClusterChoice;
use concord_core::machine::Machine;

use super::bootstrap::Formation;
use super::decision::Inputs;
use super::decision::comparison::{Comparison, Work};
use super::membership::Members;
use super::recovery::{self, Attempt, refused};
use crate::consensus::message::recovery::{Notice, RecoveryStep};
use crate::error::MembershipError;
use crate::limits::CALLERS_MAX;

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
        shown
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
    let kept = match comparison.work(&inputs, keep).map_err(unchanged)? {
        Work::Begun(kept) => return Ok(kept),
        Work::Recover(kept) => kept,
    };
    comparison.check_plan(kept, confirmed).map_err(unchanged)?;
    // A later attempt has a higher id, so it can finish the work of one that was killed.
    let id = u128::from(formation.clock.now().get()) << 64 | formation.draw() >> 64;
    let attempt = Attempt { formation, id };
    let chosen = comparison.side(kept).into_iter().flat_map(|side| &side.nodes);
    let addresses = chosen
        .map(|node| node.address.clone())
        .take(CALLERS_MAX)
        .collect();
    let freeze = RecoveryStep::FreezeForChoice(Notice { addresses });
    let choosing = async {
        let mut frozen = comparison.clone();
        for side in &mut frozen.sides {
            side.nodes = attempt.freeze(&side.nodes, &freeze).await?;
        }
        frozen.check_plan(kept, confirmed).map_err(unchanged)?;
        let side = frozen
            .side(kept)
            .expect("the comparison has the cluster that it has named");
        let survivor = side.survivor().map_err(unchanged)?;
        attempt
            .finish(survivor, RecoveryStep::Continue(frozen.choice(kept)))
            .await
    };
    let outcome = choosing.await;
    let nodes = comparison.sides.iter().flat_map(|side| &side.nodes);
    attempt.cancel_if_refused(nodes, outcome).await.map(|()| kept)
}
