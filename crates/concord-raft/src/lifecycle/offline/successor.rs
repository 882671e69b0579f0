//! Replaces the cluster in a data directory by its successor: for both kinds of recovery, and for each new epoch (ADR 105).

use std::path::Path;
use std::sync::Arc;

use concord_core::ids::{NodeId, Revision, Timestamp};
use concord_core::machine::Machine;
use concord_core::restore::unused_revision;

use super::replace_state::Exchange;
use super::{Forced, new_cluster};
use crate::cluster_id::{self, Origin};
use crate::ports::{Disk, Entropy};
use crate::storage_error::StorageError;
use crate::types::LogId;

/// How a cluster follows the former one.
#[derive(Clone, Copy, Debug)]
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
    },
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
    /// `mark` gets the new store id, before the new state becomes that of the directory.
    pub(super) fn write(
        mut self,
        (root, disk): (&Path, &Arc<dyn Disk>),
        now: Timestamp,
        entropy: &dyn Entropy,
        mark: impl FnOnce(u128) -> Result<(), StorageError>,
    ) -> Result<Forced, StorageError> {
        if let Succession::Recovery { least_revision, .. } = self.succession {
            if let Some(least) = least_revision {
                let known = M::revision_of(&self.machine.view());
                self.machine.skip_revisions(
                    unused_revision(known, now)
                        .max(least)
                        .get()
                        .saturating_sub(known.get()),
                );
            }
            super::take_over(&mut self.machine, now);
        }
        let identity = new_cluster::draw(Some(self.node_id), entropy, |random| match self.succession {
            Succession::Continuation(same) => same,
            Succession::Recovery {
                former: Some(former),
                origin,
                ..
            } => cluster_id::recovered(former, origin, now, random),
            Succession::Recovery { former: None, .. } => cluster_id::new(Origin::Restored, now, random),
        });
        let exchange = Exchange { root, disk: &**disk };
        new_cluster::write_state::<M>(
            &exchange.prepare()?,
            disk,
            &identity,
            self.applied,
            &self.machine.view(),
        )?;
        mark(identity.store_id)?;
        exchange.commit(&identity)?;
        let saved = exchange.finish(now)?;
        Ok(Forced { identity, saved })
    }
}
