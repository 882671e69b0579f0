//! What an operator is told before and after a choice, besides the table of the clusters.

use super::{Comparison, Side};
use crate::lifecycle::decision::Inputs;
use crate::lifecycle::decision::chosen::Fate;
use crate::lifecycle::decision::survivor::Participant;

/// The most nodes that one warning names.
const NAMED_MAX: usize = 16;

fn names(nodes: &[&Participant]) -> String {
    let name = |node: &&Participant| {
        format!(
            "node {} at {}",
            node.profile.description.node.node_id, node.address
        )
    };
    let mut names: Vec<String> = nodes.iter().take(NAMED_MAX).map(name).collect();
    if nodes.len() > NAMED_MAX {
        names.push(format!("{} more", nodes.len() - NAMED_MAX));
    }
    names.join(", ")
}

impl Side {
    fn silence(&self) -> Option<String> {
        let (id, missing) = (self.id, Vec::from_iter(self.missing_voters()).join(", "));
        if self.nodes.is_empty() {
            Some(format!(
                "no node of cluster {id:032x} answers. If it is only cut off, it may still serve clients"
            ))
        } else if !self.has_majority() {
            Some(format!(
                "most voters of cluster {id:032x} do not answer: {missing}. They may have later writes, which this cluster \
                 lacks even if you choose it. If they are only cut off, they may still serve clients"
            ))
        } else {
            None
        }
    }
}

impl Comparison {
    /// Returns what an operator should know before a choice.
    pub(crate) fn warnings(&self) -> Vec<String> {
        if self.sides.len() < 2 {
            return Vec::new();
        }
        let mut warnings: Vec<String> = self.sides.iter().filter_map(Side::silence).collect();
        warnings.extend(self.naming(
            "these nodes have cluster.replace_damaged = false, so they join no cluster after a choice",
            |_, node| !node.profile.choice.may_join,
        ));
        let id_of = |node: &Participant| node.profile.description.node.node_id;
        let shares_id = |side: &Side, node: &Participant| {
            let others = self.sides.iter().filter(|other| other.id != side.id);
            others
                .flat_map(|other| &other.nodes)
                .any(|other| id_of(other) == id_of(node))
        };
        warnings.extend(self.naming(
            "of two nodes with one id, only one can join after a choice. Stop the one that you give up",
            shares_id,
        ));
        warnings
    }

    /// Returns how to finish a choice that has begun, if there is one.
    pub(crate) fn unfinished(&self) -> Option<String> {
        let latest = self
            .sides
            .iter()
            .flat_map(Side::begun)
            .max_by_key(|attempt| attempt.id)?;
        let only = self
            .sides
            .first()
            .filter(|_| self.sides.len() == 1)
            .map(|side| side.id);
        let keep = only.or_else(|| latest.clusters.first().copied());
        let keep = keep.map_or_else(|| "CLUSTER".to_owned(), |keep| format!("{keep:032x}"));
        let what = format!(
            "a choice has not finished. Repeat it with `concord cluster choose --keep {keep} --yes`. Until then, these nodes \
             serve no client"
        );
        self.naming(&what, |_, node| node.profile.choice.begun.is_some())
    }

    /// Names the nodes that have no vote after the choice of a cluster, and says how to remove them.
    pub(crate) fn without_vote(
        &self,
        inputs: &Inputs,
        keep: u128,
        confirmed: Option<&str>,
    ) -> Option<String> {
        let kept = self.find(inputs, keep, confirmed).ok()?;
        let is_finished = self.has_ended_all(inputs, kept);
        let lacks_vote = |side: &Side, node: &Participant| {
            let may_vote = side.id == kept.id
                || (is_finished && inputs.fate(kept.id, side.id).is_some_and(Fate::may_vote));
            node.profile.choice.was_given_up || !may_vote
        };
        let nodes = self.naming("these nodes were given up, and join without a vote", lacks_vote)?;
        Some(format!(
            "{nodes}. To remove one, stop it, and run `concord cluster remove ID`. To give it a vote, run `concord cluster \
             promote ID`, or see \"What the choice does\" in docs/operations/two-clusters.md"
        ))
    }

    /// Adds the selected nodes to a text. `None`: there are none.
    fn naming(&self, what: &str, selects: impl Fn(&Side, &Participant) -> bool) -> Option<String> {
        let mut nodes = Vec::new();
        for side in &self.sides {
            nodes.extend(side.nodes.iter().filter(|node| selects(side, node)));
        }
        (!nodes.is_empty()).then(|| format!("{what}: {}", names(&nodes)))
    }
}
