//! Observes a node for traces and events: the actions of consensus, and changes that no request causes.

use concord_core::ids::NodeId;
use concord_raft::{AppliedEntry, Observer, SnapshotTaken, Standing};

use super::{Event, Telemetry};
use crate::observability::trace::Traces;

/// Receives the reports of the consensus node.
#[derive(Debug)]
pub(crate) struct NodeObserver {
    pub(crate) node_id: NodeId,
    pub(crate) traces: Traces,
    pub(crate) telemetry: Telemetry,
}

impl Observer for NodeObserver {
    fn entry(&self, entry: &AppliedEntry) {
        self.traces.entry_applied(self.node_id, entry);
        self.telemetry.emit(|| Event::Applied {
            index: entry.index,
            term: entry.term,
            requests: entry.requests,
            is_own: entry.is_own,
            duration: entry.applied.end.saturating_duration_since(entry.applied.start),
        });
    }

    fn snapshot(&self, snapshot: &SnapshotTaken) {
        let SnapshotTaken {
            index,
            file_bytes,
            took,
        } = *snapshot;
        self.telemetry.emit(|| match took {
            Some(duration) => Event::SnapshotCreated {
                index,
                file_bytes,
                duration,
            },
            None => Event::SnapshotInstalled { index, file_bytes },
        });
    }

    fn standing(&self, standing: Standing) {
        let Standing { role, term, leader } = standing;
        self.telemetry.emit(|| Event::Standing { role, term, leader });
    }
}
