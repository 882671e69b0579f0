//! Replaces the cluster in a data directory by its successor: for both kinds of recovery, and for each new epoch (ADR 126).

use std::path::Path;
use std::sync::Arc;

use concord_core::ids::{NodeId, Revision, Timestamp};
use concord_core::machine::Machine;
use concord_core::restore::unused_revision;

use super::replace_state::Exchange;
use super::{Forced, OfflineError, new_cluster};
use crate::cluster_id::{self, Lineage, Origin};
use crate::consensus::message::inventory::Beginning;
use crate::lifecycle::assertions::{self, BrokenRule};
use crate::lifecycle::bootstrap::markers;
use crate::phase::next_start::Choice;
use crate::ports::{Disk, Entropy, PeerIdentity};
use crate::storage_error::StorageError;
use crate::types::LogId;

/// How a cluster follows the former one.
#[derive(Clone, Debug)]
pub(super) enum Succession {
    /// It is the same cluster, with all of its writes. The state stays as it is, so that the archive continues.
    Continuation(u128),
    /// It may lack the last writes of the former cluster, so it gets a new id.
    Recovery {
        /// `None`: damage has destroyed the id.
        former: Option<u128>,
        origin: Origin,
        /// I26: it begins with an unused revision, and at least with this one. `None`: it keeps the revision of its state.
        least_revision: Option<Revision>,
        /// It also replaces the clusters that an operator has given up.
        choice: Option<Choice>,
    },
}

impl Succession {
    fn cluster_id(&self, now: Timestamp, random: u128) -> u128 {
        match self {
            Self::Continuation(same) => *same,
            Self::Recovery {
                former: Some(former),
                origin,
                choice,
                ..
            } => {
                // An id counts recoveries. With the highest count of its family, it replaces all of these clusters in every release.
                let family = choice.iter().flat_map(|choice| &choice.given_up);
                let later = family.filter(|id| cluster_id::replaces(**id, *former));
                let latest = later.max_by_key(|id| Lineage::of(**id).recoveries);
                cluster_id::recovered(*latest.unwrap_or(former), *origin, now, random)
            }
            Self::Recovery { former: None, .. } => cluster_id::new(Origin::Restored, now, random),
        }
    }

    /// Returns the revision at which a state with this one continues.
    fn revision(&self, known: Revision, now: Timestamp) -> Revision {
        let Self::Recovery {
            least_revision: Some(least),
            choice,
            ..
        } = self
        else {
            return known;
        };
        let issued = choice.as_ref().map_or(known, |choice| choice.issued.max(known));
        unused_revision(issued, now).max(*least)
    }

    /// I32: checks the cluster that follows a state with the revision `known`. `skips`: its machine can skip revisions.
    fn check(
        &self,
        known: Revision,
        cluster_id: u128,
        revision: Revision,
        skips: bool,
    ) -> Result<(), BrokenRule> {
        assertions::check(
            revision >= known,
            "a successor's revision is no lower than its survivor's",
        )?;
        match self {
            Self::Continuation(same) => assertions::check(
                cluster_id == *same && revision == known,
                "a continued cluster keeps its id and its revision",
            ),
            Self::Recovery {
                former,
                least_revision,
                choice,
                ..
            } => {
                assertions::check(Some(cluster_id) != *former, "a recovered cluster has a new id")?;
                assertions::check(
                    !skips || least_revision.is_none_or(|least| revision > known && revision >= least),
                    "a recovered cluster skips the revisions that may be lost",
                )?;
                assertions::check(
                    !skips || choice.as_ref().is_none_or(|choice| revision > choice.issued),
                    "a chosen cluster continues above the revisions of the others",
                )
            }
        }
    }
}

/// The cluster that a directory gets. Its node is the only member.
pub(super) struct Successor<M> {
    pub(super) succession: Succession,
    pub(super) machine: M,
    /// The log continues after this entry.
    pub(super) applied: LogId,
    pub(super) node_id: NodeId,
}

impl<M: Machine> Successor<M> {
    /// Writes the cluster, and keeps the former files. Blocks.
    ///
    /// `mark` gets the new identity, before the new state becomes that of the directory.
    pub(super) fn write(
        mut self,
        (root, disk): (&Path, &Arc<dyn Disk>),
        now: Timestamp,
        entropy: &dyn Entropy,
        mark: impl FnOnce(&PeerIdentity) -> Result<(), StorageError>,
    ) -> Result<Forced, OfflineError> {
        let known = M::revision_of(&self.machine.view());
        if matches!(self.succession, Succession::Recovery { .. }) {
            let first = self.succession.revision(known, now);
            self.machine
                .skip_revisions(first.get().saturating_sub(known.get()));
            super::take_over(&mut self.machine, now);
        }
        let identity = new_cluster::draw(Some(self.node_id), entropy, |random| {
            self.succession.cluster_id(now, random)
        });
        let cluster_id = identity.cluster_id.unwrap_or_default();
        let revision = M::revision_of(&self.machine.view());
        self.succession
            .check(known, cluster_id, revision, can_skip_revisions::<M>())
            .map_err(|BrokenRule(rule)| OfflineError::BrokenRule { rule })?;
        let exchange = Exchange { root, disk: &**disk };
        new_cluster::write_state::<M>(
            &exchange.prepare()?,
            disk,
            &identity,
            self.applied,
            &self.machine.view(),
        )?;
        mark(&identity)?;
        if let Succession::Recovery { choice, .. } = self.succession {
            let beginning = Beginning {
                cluster_id,
                revision,
                choice,
            };
            markers::write_beginning(&**disk, root, identity.store_id, &beginning)?;
        }
        exchange.commit(&identity)?;
        let saved = exchange.finish(now)?;
        Ok(Forced { identity, saved })
    }
}

/// Returns whether a machine implements [`Machine::skip_revisions`].
fn can_skip_revisions<M: Machine>() -> bool {
    let mut machine = M::empty();
    let first = M::revision_of(&machine.view());
    machine.skip_revisions(1);
    M::revision_of(&machine.view()) > first
}

#[cfg(test)]
mod tests {
    use super::*;

    /// I32.
    #[test]
    fn a_successor_below_its_survivor_or_below_a_given_up_cluster_breaks_a_rule() {
        let now = Timestamp::new(1_700_000_000_000);
        let kept = cluster_id::new(Origin::Formed, now, 1);
        let recovered = |former| cluster_id::recovered(former, Origin::RecoveredOnline, now, 2);
        let other = recovered(recovered(kept));
        // The clock of the other cluster was ahead.
        let issued = Revision::new(now.get() * 2_000);
        let known = Revision::new(7);
        let succession = Succession::Recovery {
            former: Some(kept),
            origin: Origin::RecoveredOnline,
            least_revision: Some(known),
            choice: Some(Choice {
                kept,
                given_up: vec![other],
                issued,
            }),
        };
        let id = succession.cluster_id(now, 3);
        assert!(cluster_id::replaces(id, kept) && cluster_id::replaces(id, other));
        let first = succession.revision(known, now);
        assert_eq!(succession.check(known, id, first, true), Ok(()));
        for (id, revision) in [(kept, first), (id, issued), (id, known), (id, Revision::new(6))] {
            assert!(succession.check(known, id, revision, true).is_err(), "{revision}");
        }
        assert!(
            Succession::Continuation(kept)
                .check(known, kept, first, true)
                .is_err()
        );
    }
}
