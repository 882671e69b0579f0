//! Checks of the running replicas: I4, I8, I9, I16.

use std::collections::BTreeMap;

use concord_checks::watches::Watches;
use concord_checks::{indexes, leases};
use concord_core::ids::{LogIndex, NodeId, Term};
use concord_core::{Machine as _, ReadView, Store};
use concord_raft::Published;
use concord_raft::status::{NodeStatus, Role};

use super::restores;
use crate::trace;

/// The observations of all replicas so far.
#[derive(Debug, Default)]
pub(crate) struct Replicas {
    leaders: BTreeMap<Term, NodeId>,
    /// The latest applied index of each incarnation of each node.
    applied: BTreeMap<(usize, u64), LogIndex>,
    /// By the last batch in a state: the hash of its snapshot, and the first node that had it.
    states: BTreeMap<LogIndex, (u64, usize)>,
    /// States of different nodes that were compared.
    pub(crate) compared: u64,
    /// Indexes that were compared with all records.
    pub(crate) indexes_compared: u64,
    /// Whether backups are restored, and the number of views that showed one.
    pub(crate) has_restores: bool,
    pub(crate) backups_seen: u64,
    /// The watchers of the replicas.
    pub(crate) watches: Watches,
}

impl Replicas {
    pub(crate) fn new(watches: Watches, has_restores: bool) -> Self {
        watches.with(|observed| observed.has_restores = has_restores);
        Self {
            watches,
            has_restores,
            ..Self::default()
        }
    }

    /// Checks one replica.
    pub(crate) fn look(
        &mut self,
        seat: usize,
        incarnation: u64,
        status: &NodeStatus,
        published: &Published<ReadView>,
    ) -> Result<(), String> {
        if status.role == Role::Leader {
            let leader = *self.leaders.entry(status.term).or_insert(status.node_id);
            if leader != status.node_id {
                return Err(format!(
                    "I8: nodes {leader} and {} lead term {}",
                    status.node_id, status.term
                ));
            }
        }
        let before = self.applied.insert((seat, incarnation), published.applied);
        if before.is_some_and(|before| before > published.applied) {
            return Err(format!(
                "I16: node {seat} had published {before:?}, now {}",
                published.applied
            ));
        }
        // A replica also changes without a batch, when it installs a snapshot.
        self.watches.look(seat, &published.view)?;
        leases::look(&published.view)?;
        if self.has_restores {
            self.backups_seen += u64::from(restores::look(&published.view)?);
        }
        self.indexes_compared += u64::from(indexes::look(&published.view)?);
        let state = fingerprint(&published.view);
        let (other, owner) = *self
            .states
            .entry(published.view.applied())
            .or_insert((state, seat));
        if owner != seat {
            self.compared += 1;
        }
        if other != state {
            return Err(format!(
                "I9: nodes {owner} and {seat} differ after batch {}: {other:x} and {state:x}",
                published.view.applied()
            ));
        }
        Ok(())
    }

    /// Returns the number of terms with a leader.
    pub(crate) fn terms_led(&self) -> usize {
        self.leaders.len()
    }
}

/// Returns a hash of the snapshot's bytes (I4: equal states have equal bytes).
pub(crate) fn fingerprint(view: &ReadView) -> u64 {
    Store::snapshot(view).fold(trace::START, |hash, chunk| trace::mix(hash, &chunk))
}
