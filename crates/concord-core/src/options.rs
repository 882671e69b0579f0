//! How a caller wants an operation to run: consistency, compression and timeouts. None of this is replicated.

use core::time::Duration;

use crate::ids::Revision;

/// The default timeout of an operation, on all interfaces.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest timeout that a caller may request.
pub const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// The timeout of a membership change, in which a learner may have to catch up first.
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// How often a node that waits until it is ready checks its state.
pub const READY_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The default number of records on a scan page.
pub const SCAN_PAGE_DEFAULT: usize = 1_000;

/// The shortest interval between two progress notifications of one watch.
pub const WATCH_PROGRESS_MIN: Duration = Duration::from_millis(100);

/// The freshness guarantee of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadConsistency {
    /// Linearizable. A quorum confirms the leader; concurrent reads share one confirmation.
    Strong,
    /// Linearizable. Currently the same as `Strong`.
    Leader,
    /// The state that this node has applied. It may be stale, but never goes back on one node. Works without a
    /// quorum.
    Eventual,
}

/// The requirements of a read.
#[derive(Clone, Copy, Debug)]
pub struct ReadPlan {
    /// The consistency level.
    pub consistency: ReadConsistency,
    /// The lowest revision that the node must have applied before it answers.
    pub min_revision: Option<Revision>,
    /// For an `Eventual` read: it shows every write that was acknowledged longer than this before it began, or fails.
    pub max_staleness: Option<Duration>,
    /// The timeout of the read.
    pub timeout: Duration,
}

impl ReadPlan {
    /// Returns the requirements of a read at any revision.
    pub const fn new(consistency: ReadConsistency, timeout: Duration) -> Self {
        Self {
            consistency,
            min_revision: None,
            max_staleness: None,
            timeout,
        }
    }

    /// Continues after a page that was read at `revision`. The node that served it had applied this revision, so this
    /// node must have applied it too.
    pub fn continue_at(&mut self, revision: Revision) {
        self.min_revision = self.min_revision.max(Some(revision));
    }
}

/// Whether the values of one write are compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionMode {
    /// According to the settings of the node.
    Configured,
    /// Compresses values of any size, if that makes them smaller.
    Forced,
    /// Stores the values uncompressed.
    Skipped,
}

impl From<Option<bool>> for CompressionMode {
    /// Converts the option of a request. `None` selects the settings of the node.
    fn from(compress: Option<bool>) -> Self {
        match compress {
            None => Self::Configured,
            Some(true) => Self::Forced,
            Some(false) => Self::Skipped,
        }
    }
}
