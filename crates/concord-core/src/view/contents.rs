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

    /// Returns a hash of the policy's revision, and of the names of indexes and subscriptions. Nodes compare it, so it must
    /// stay the same in later releases.
    pub(crate) fn definitions(&self) -> u64 {
        let indexes = self
            .state
            .indexes
            .iter()
            .map(|index| index.definition.name().as_str().as_bytes());
        let subscriptions = self.state.subscriptions.iter().map(|(name, _)| name);
        let bytes = indexes
            .chain([b"".as_slice()])
            .chain(subscriptions)
            .flat_map(|name| name.iter().chain(&[0]));
        // FNV-1a.
        let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        let start = self
            .policy_revision()
            .to_be_bytes()
            .iter()
            .fold(0xcbf2_9ce4_8422_2325, mix);
        bytes.fold(start, mix)
    }

    /// Returns `false` also if the history lacks the revision. Expiry shares no revision with a request.
    fn is_expiry(&self, revision: Revision) -> bool {
        let first = self.state.changes.get(Place { revision, order: 0 });
        first.is_some_and(|cell| change::stored(cell).kind == ChangeKind::Expire)
    }
}
