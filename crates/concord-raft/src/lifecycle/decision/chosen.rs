//! What a finished choice means for the nodes of the clusters that it has ended (I28, ADR 126).
//!
//! This is no rank: it only reads what an operator has decided. `member` acts on it, and `comparison` shows it.

#[cfg(test)]
mod tests;

use super::Inputs;
use super::inputs::has_own_writes;
use crate::consensus::message::choice::FinishedChoice;
use crate::consensus::message::profile::Profile;
use crate::mutants::mutant;
use crate::phase::next_start::Choice;
use crate::types::LogPosition;

/// What a choice has done to a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// The successor continues its log.
    Kept,
    GivenUp,
    /// An earlier attempt has made it, and the operator has chosen again without it. `is_kept`: the same cluster both times.
    EarlierAttempt {
        is_kept: bool,
    },
}

impl Fate {
    /// Returns whether the nodes of the cluster may ask for a vote in the successor.
    pub(super) const fn may_vote(self) -> bool {
        matches!(self, Self::Kept | Self::EarlierAttempt { is_kept: true })
    }
}

impl Inputs {
    /// Returns the choice that has made a cluster.
    pub(super) fn choice_of(&self, cluster_id: u128) -> Option<&Choice> {
        self.nodes_of(cluster_id)
            .find_map(|(_, node)| node.beginning()?.choice.as_ref())
    }

    /// Returns the attempt that has made a cluster. A choice from release 0.7.0 has none on record.
    pub(crate) fn finished_choice(&self, cluster_id: u128) -> Option<&FinishedChoice> {
        self.nodes_of(cluster_id)
            .find_map(|(_, node)| node.finished_choice())
    }

    /// Returns whether the cluster that a choice has made has changed keys, tokens or other definitions since.
    fn has_own_writes(&self, cluster_id: u128) -> bool {
        let nodes = self.profiles_of(cluster_id);
        let began_with = self
            .finished_choice(cluster_id)
            .map(|finished| finished.definitions);
        let has_changed = |node: &Profile| {
            node.has_writes && began_with.is_some_and(|before| node.choice.definitions != before)
        };
        nodes.clone().any(has_changed) || has_own_writes(nodes)
    }

    /// Returns `None` if no choice has put `successor` in the place of the cluster `ended`.
    pub(super) fn fate(&self, successor: u128, ended: u128) -> Option<Fate> {
        let choice = self.choice_of(successor)?;
        if choice.kept == ended && !mutant!("chosen-cluster-gives-up-a-longer-log") {
            return Some(Fate::Kept);
        }
        if choice.ends(ended) {
            return Some(Fate::GivenUp);
        }
        let (later, earlier) = (self.finished_choice(successor)?, self.finished_choice(ended)?);
        let kept_earlier = self.choice_of(ended)?.kept;
        let is_replaced = later.attempt.earlier.contains(&earlier.attempt.id) && choice.ends(kept_earlier);
        // A minority may only have been cut off from a choice that has finished. It must not stop the cluster in use.
        let may_stop = later.attempt.has_majority || !self.has_own_writes(ended);
        (is_replaced && may_stop).then_some(Fate::EarlierAttempt {
            is_kept: kept_earlier == choice.kept,
        })
    }

    /// Returns whether an operator has put one cluster in the place of another.
    pub(super) fn is_chosen_over(&self, successor: u128, ended: u128) -> bool {
        self.fate(successor, ended).is_some()
    }

    /// Returns up to where a cluster has the log of the one from which it was recovered, if a node that answers knows that.
    pub(crate) fn inherited_log(&self, successor: u128, former: u128) -> Option<LogPosition> {
        let mut nodes = self.nodes_of(successor);
        let recovered = nodes.find_map(|(_, node)| node.recovered_from);
        let chosen = || {
            let is_kept = self.choice_of(successor)?.kept == former;
            Some(self.finished_choice(successor).filter(|_| is_kept)?.last)
        };
        let recovered = recovered.filter(|from| from.cluster_id == former);
        recovered.map(|from| from.last).or_else(chosen)
    }

    /// Returns whether a node may have acknowledged writes that a successor lacks, and that its choice has not given up.
    pub(super) fn has_more_than(&self, node: &Profile, successor: u128) -> bool {
        let ended = node.description.cluster_id.unwrap_or_default();
        match self.fate(successor, ended) {
            None | Some(Fate::GivenUp) => false,
            Some(Fate::Kept) => self
                .inherited_log(successor, ended)
                .is_some_and(|inherited| node.last > Some(inherited)),
            Some(Fate::EarlierAttempt { is_kept }) => {
                let attempts = self.finished_choice(successor).zip(self.finished_choice(ended));
                // I5: the newest log of a majority has every acknowledged write. Further entries were never committed.
                let has_all = attempts
                    .is_some_and(|(later, earlier)| later.attempt.has_majority || earlier.last <= later.last);
                self.has_own_writes(ended) || (is_kept && !has_all)
            }
        }
    }
}
