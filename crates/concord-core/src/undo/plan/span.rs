//! Plans the revert of several revisions, or of a restore, from the states before and after them.
//!
//! The change log cannot serve here: a restore has no changes.

use super::{Draft, Extent, Planned, Planner};
use crate::error::Error;
use crate::ids::Revision;
use crate::policy::Caller;
use crate::record::RecordRef;
use crate::record::cell::stored;
use crate::view::{ReadView, past};

impl Planner<'_> {
    /// Plans the revert of all revisions from that of the target up to `last`, which `after` can read. Visits each key
    /// of the range, all of which the caller must be able to read.
    ///
    /// # Errors
    ///
    /// `compacted` or `future_revision` if a view lacks its revision.
    #[doc(hidden)]
    pub fn plan_upto(
        &self,
        after: &ReadView,
        last: Revision,
        bytes_max: usize,
    ) -> Result<(Planned, Extent), Error> {
        after.check_revision(last)?;
        self.then.check_revision(self.target.restored())?;
        let caller = self.guard.map_or(Caller::NOBODY, Caller::of);
        let mut draft = Draft::new(self, &caller, bytes_max);
        let mut before = past::records(self.then.state(), self.range, self.target.restored()).peekable();
        let mut after = past::records(after.state(), self.range, last).peekable();
        while let Some(key) = before
            .peek()
            .into_iter()
            .chain(after.peek())
            .map(RecordRef::key)
            .min()
        {
            let then = before.next_if(|record| record.key() == key);
            let left = after.next_if(|record| record.key() == key);
            if draft.present.decide(key, left, then) == Ok(None) {
                continue;
            }
            let flow = match self.is_as_left(key, left, last) {
                true => draft.visit(key, self.now.get(key), then),
                false => draft.visit_changed(key, then),
            };
            if flow.is_break() {
                break;
            }
        }
        Ok(draft.finish())
    }

    /// Returns whether a key is still as revision `last` left it.
    fn is_as_left(&self, key: &[u8], left: Option<RecordRef<'_>>, last: Revision) -> bool {
        let written = |record: Option<RecordRef<'_>>| record.map(|record| record.mod_revision());
        let newest = self.now.state().newest(key);
        written(self.now.get(key)) == written(left)
            && newest.is_none_or(|it| stored(it.bytes).revision() <= last)
    }
}
