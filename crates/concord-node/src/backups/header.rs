//! Describes a state in the header of its backup.

use concord_core::ids::Timestamp;
use concord_core::view::ReadView;
use concord_raft::backup::BackupHeader;
use concord_raft::{NodeStatus, Published};

/// Returns the header for a backup of this state. The status must not be older than the state.
pub(crate) fn header_of(
    cluster_id: u128,
    status: &NodeStatus,
    state: &Published<ReadView>,
    created_at: Timestamp,
) -> BackupHeader {
    BackupHeader {
        cluster_id,
        node_id: status.node_id,
        // The view may belong to an older term, but contains no entry of a later one.
        term: status.term,
        applied: state.applied,
        revision: state.view.revision(),
        created_at,
        product: env!("CARGO_PKG_VERSION").to_owned(),
        counts: counts(&state.view),
    }
}

/// Returns the number of items of each kind in a state, for the header of its backup.
pub fn counts(view: &ReadView) -> Vec<(String, u64)> {
    let number = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
    let statistics = view.statistics();
    let counts = [
        ("keys", statistics.usage.keys),
        ("bytes", statistics.usage.bytes),
        ("history_entries", number(statistics.history_entries)),
        ("leases", number(view.lease_count())),
        ("indexes", number(view.indexes().count())),
        ("subscriptions", number(view.subscriptions().count())),
    ];
    counts.map(|(name, count)| (name.to_owned(), count)).to_vec()
}
