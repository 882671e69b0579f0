//! What a watcher has received so far.

use std::time::Duration;

use concord_core::ids::Revision;

/// The status of one watcher, for operators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WatcherStatus {
    /// The number of the watcher on this node, unique while it is open.
    pub id: u64,
    /// The watched keys, as text.
    pub selector: String,
    /// The time since the watcher was opened.
    pub open_for: Duration,
    /// The number of events that the watcher has received.
    pub events: u64,
    /// The size of their keys and values, in bytes.
    pub bytes: u64,
    /// The revision up to which the watcher has received all changes.
    pub revision: Revision,
    /// The number of revisions that the watcher is behind; 0 if no changes are pending.
    pub lag: u64,
}
