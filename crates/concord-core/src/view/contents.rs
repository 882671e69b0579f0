//! The size of the data, and the last write of a client.

use super::{ChangeKind, ReadView};
use crate::clusters::Contents;
use crate::ids::Revision;
use crate::record::cell::Place;
use crate::state::change;

/// The most revisions of expiry that the search for the last write skips. The revision before them then counts as a write.
const EXPIRIES_SKIPPED_MAX: u64 = 10_000;

impl ReadView {
    pub(crate) fn contents(&self) -> Contents {
        let oldest = self.revision().get().saturating_sub(EXPIRIES_SKIPPED_MAX);
        let mut written = self.revision();
        while written.get() > oldest && self.is_expiry(written) {
            written = Revision::new(written.get() - 1);
        }
        let restore = self.restores().last().filter(|last| last.revision == written);
        let statistics = self.statistics();
        Contents {
            keys: statistics.usage.keys,
            bytes: statistics.raw_bytes(),
            written,
            written_at: self.time_of(written).or(restore.map(|restore| restore.time)),
        }
    }

    /// Returns `false` also if the history lacks the revision. Expiry shares no revision with a request.
    fn is_expiry(&self, revision: Revision) -> bool {
        let first = self.state.changes.get(Place { revision, order: 0 });
        first.is_some_and(|cell| change::stored(cell).kind == ChangeKind::Expire)
    }
}
