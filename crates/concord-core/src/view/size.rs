//! Reads of the store's size and of its limit.

use alloc::sync::Arc;

use super::ReadView;
use crate::ids::{NodeId, Revision, Timestamp};
use crate::state::State;
use crate::store::size::{counted, margin};

/// The most changes that one search for a revision to compact visits.
const COMPACTION_VISITS_MAX: usize = 50_000;

/// The counted size of the store, and its limit.
///
/// The counted size estimates memory: each key, value, index entry, lease and change counts with its length, a quarter
/// more, and 32 bytes. It is the same on all replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreSize {
    /// The size of keys, values, indexes, leases, subscriptions and the policy. At the limit, new data is rejected.
    pub data_bytes: u64,
    /// The part of `data_bytes` that indexes take.
    pub index_bytes: u64,
    /// The size of the history. It is compacted when it and the data exceed the limit by an eighth.
    pub history_bytes: u64,
    /// The limit in force. `None`: none is configured, and no voter has reported its capacity.
    pub limit_bytes: Option<u64>,
    /// The voter whose memory decides the limit. `None` if an operator has configured the limit, or there is none.
    pub limited_by: Option<NodeId>,
}

impl StoreSize {
    /// Returns whether the store rejects new data.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.limit_bytes.is_some_and(|limit| self.data_bytes >= limit)
    }

    /// Returns whether the data has reached four fifths of the limit.
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        self.limit_bytes
            .is_some_and(|limit| self.data_bytes >= limit - limit / 5)
    }
}

impl ReadView {
    /// Returns the counted size of the store, and its limit.
    #[must_use]
    pub fn size(&self) -> StoreSize {
        let (state, limit) = (&self.state, &self.state.limit);
        let smallest = limit.smallest().filter(|_| limit.configured.is_none());
        StoreSize {
            data_bytes: state.data_bytes(),
            index_bytes: state.index_bytes(),
            history_bytes: state.counted_history_bytes(),
            limit_bytes: limit.bytes,
            limited_by: smallest.map(|(node, _)| node),
        }
    }

    /// Returns the capacities that voters have reported: see [`crate::settings::LimitChange::Capacity`].
    pub fn capacities(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.state
            .limit
            .capacities
            .iter()
            .map(|(node, bytes)| (*node, *bytes))
    }

    /// Returns the voters that have reported a full disk: see [`crate::settings::DiskReport::Voter`].
    #[doc(hidden)]
    pub fn full_disks(&self) -> impl Iterator<Item = (NodeId, u64)> {
        let full = self.state.limit.disks.full.iter();
        full.map(|(node, room_bytes)| (*node, *room_bytes))
    }

    /// Returns when the history was compacted because of full disks, if it still begins where that has left it.
    #[doc(hidden)]
    #[must_use]
    pub fn compacted_for_disks_at(&self) -> Option<Timestamp> {
        let (revision, at) = self.state.limit.disks.compaction?;
        (revision == self.state.compact_revision).then_some(at)
    }

    /// Returns the revision to compact, so that history takes no more than it would under a limit of `limit_bytes`.
    /// `None`: it does not, or an earlier compaction is still freeing memory. The result may free too little.
    #[doc(hidden)]
    #[must_use]
    pub fn compaction_within(&self, limit_bytes: u64) -> Option<Revision> {
        let state = &self.state;
        let limit = state.with_room_before_fall(limit_bytes);
        let room = limit.saturating_sub(state.data_bytes()) + margin(limit);
        // Watchers may not have read the newest revision yet.
        self.compaction_before(room, state.revision)
    }

    /// Does the same for a history of at most `history_bytes`. The result can be the newest revision.
    #[doc(hidden)]
    #[must_use]
    pub fn compaction_to(&self, history_bytes: u64) -> Option<Revision> {
        self.compaction_before(history_bytes, self.state.revision.next())
    }

    fn compaction_before(&self, history_bytes: u64, kept: Revision) -> Option<Revision> {
        let state = &self.state;
        let mut excess = state.counted_history_bytes().saturating_sub(history_bytes);
        if excess == 0 || state.changes.first()?.0.revision < state.compact_revision {
            return None;
        }
        let mut last = None;
        for change in self
            .changes(state.compact_revision)
            .ok()?
            .take(COMPACTION_VISITS_MAX)
        {
            if excess == 0 || change.revision() == kept {
                break;
            }
            let replaced = change
                .previous()
                .map_or(0, |record| record.stored().bytes().len());
            excess = excess.saturating_sub(counted(change.key().len() + replaced, 1));
            last = Some(change.revision());
        }
        last
    }

    /// Returns whether a compaction is still freeing memory.
    #[doc(hidden)]
    #[must_use]
    pub fn is_compacting(&self) -> bool {
        let oldest = self.state.changes.first();
        oldest.is_some_and(|(place, _)| !self.state.keeps_change(place))
    }

    /// Returns a view with the position, the settings and the policy of this one, and nothing else.
    pub(crate) fn without_data(&self) -> Self {
        let state = &self.state;
        Self::new(Arc::new(State {
            has_data: false,
            applied: state.applied,
            revision: state.revision,
            // A watcher that has not read all changes gets an error.
            compact_revision: state.revision,
            now: state.now,
            version: state.version,
            settings: state.settings,
            limit: Arc::clone(&state.limit),
            membership_record: state.membership_record.clone(),
            policy: state.policy.clone(),
            policy_revision: state.policy_revision,
            policy_bytes: state.policy_bytes,
            namespaces: state.namespaces.clone(),
            total: state.total,
            packed: state.packed,
            ..State::empty()
        }))
    }
}
