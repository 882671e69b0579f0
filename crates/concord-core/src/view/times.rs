//! The times of revisions. From machine version 4 on, the first change of a revision has its time by the replicated
//! clock. These times never decrease (I2), and all revisions without one are older than those with one.

use super::ReadView;
use crate::ids::{Revision, Timestamp};
use crate::record::cell::Place;
use crate::state::change;

impl ReadView {
    /// Returns when a revision was written. `None` if it is compacted, or older than machine version 4.
    #[must_use]
    pub fn time_of(&self, revision: Revision) -> Option<Timestamp> {
        change::stored(self.state.changes.get(Place { revision, order: 0 })?).at
    }

    /// Returns the revision that was current at a time.
    ///
    /// # Errors
    ///
    /// The oldest time for which the view knows the revision, if `time` is before it.
    pub fn revision_at(&self, time: Timestamp) -> Result<Revision, Timestamp> {
        let undated = self.last_revision(|at| at.is_none());
        // A mark proves that its revision existed at its time.
        let marked = self.state.marks.iter().find(|mark| mark.revision >= undated);
        let known = [
            marked.map(|mark| mark.at),
            self.time_of(undated),
            self.time_of(undated.next()),
        ];
        let oldest = known.into_iter().flatten().min().unwrap_or(self.now());
        if time < oldest {
            return Err(oldest);
        }
        Ok(self.last_revision(|at| at.is_none_or(|at| at <= time)))
    }

    /// Returns the oldest revision that can be read.
    #[must_use]
    pub fn oldest_revision(&self) -> Revision {
        self.compact_revision().max(Revision::EMPTY)
    }

    /// Returns the last revision whose time passes a test, or the oldest one. All that pass come first.
    fn last_revision(&self, passes: impl Fn(Option<Timestamp>) -> bool) -> Revision {
        let (mut low, mut high) = (self.oldest_revision().get(), self.revision().get());
        while low < high {
            let middle = high - (high - low) / 2;
            if passes(self.time_of(Revision::new(middle))) {
                low = middle;
            } else {
                high = middle - 1;
            }
        }
        Revision::new(low)
    }
}
