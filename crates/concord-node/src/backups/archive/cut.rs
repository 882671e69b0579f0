//! A state that the writer and the upkeep of the archive hold while they wait for a directory or a bucket.
//!
//! They hold no view, because clients may replace all its data meanwhile. The node can take these chunks away.

use concord_core::Store;
use concord_core::ids::Timestamp;
use concord_core::machine::Machine as _;
use concord_core::version::MachineVersion;
use concord_core::view::ReadView;
use concord_raft::archive::{LiveState, Mark, Replay};
use concord_raft::backup::BackupHeader;
use concord_raft::{Node, NodeStatus, Published};

use crate::backups::header::header_of;

/// What the archive needs of one state.
pub(super) struct Cut {
    pub(super) mark: Mark,
    pub(super) version: MachineVersion,
    /// The counted size of the state.
    pub(super) bytes: u64,
    /// The header of its base. The cluster and the term may not be known yet.
    pub(super) header: BackupHeader,
    pub(super) chunks: LiveState,
}

impl Cut {
    /// `started_at` stands in for the replicated clock before the first write.
    pub(super) fn of(
        node: &Node<Store>,
        status: &NodeStatus,
        state: &Published<ReadView>,
        started_at: Timestamp,
    ) -> Self {
        let mut mark = Mark::of::<Store>(state);
        if mark.at.get() == 0 {
            mark.at = started_at;
        }
        let bytes = Store::size_of(&state.view).unwrap_or_default();
        let mut header = header_of(0, status, state, mark.at);
        header
            .counts
            .push((Replay::<Store>::STATE_BYTES.to_owned(), bytes));
        Self {
            mark,
            version: Store::version_of(&state.view).version,
            bytes,
            header,
            chunks: LiveState::new(node.old_chunks("the archive", &state.view)),
        }
    }
}
