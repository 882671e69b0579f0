//! What a member knows about a restore from its archive.

use concord_core::Store;
use concord_core::machine::Machine as _;
use concord_core::wire_structs;

use crate::backups::archive::Past;
use crate::lifecycle::local::LocalNode;

/// The answer of one member.
#[derive(Clone, Debug, Default)]
pub(in crate::observability::inquiry) struct Recovery {
    /// The revision of its last proof, and the age of the proof in milliseconds.
    pub(super) proven: Option<(u64, u64)>,
    /// Whether it knows that a restore fails, or lacks many changes.
    pub(super) is_failing: bool,
    /// Risks, each with its advice.
    pub(super) risks: Vec<(String, String)>,
    /// How far the clock of the cluster is ahead of its own.
    pub(super) clock_ahead_ms: u64,
}

wire_structs! {
    Recovery { proven, is_failing, risks, clock_ahead_ms }
}

pub(in crate::observability::inquiry) fn recovery(node: &LocalNode) -> Recovery {
    let backups = node.service().backups();
    let (archive, state) = (backups.archive(), node.service().node().published());
    let proven = archive.and_then(Past::proven);
    Recovery {
        proven: proven
            .map(|(revision, age)| (revision.get(), u64::try_from(age.as_millis()).unwrap_or(u64::MAX))),
        is_failing: archive.is_some_and(Past::is_failing),
        risks: archive.map(Past::risks).unwrap_or_default(),
        clock_ahead_ms: Store::clock_of(&state.view)
            .get()
            .saturating_sub(backups.clock.now().get()),
    }
}
