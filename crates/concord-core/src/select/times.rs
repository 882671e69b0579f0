//! Finds a time in text among the records that an access by index passes over, because it asks for numbers.

use core::ops::ControlFlow;

use super::plan::{finds, finds_items};
use super::{IndexAccess, walk};
use crate::expr::TimeCheck;
use crate::ids::Revision;
use crate::index::value_len;
use crate::record::RecordRef;
use crate::view::{KeyFilter, ReadView, Texts, ViewError};

impl ReadView {
    /// Calls `visit` with each visible record among the keys of an access that has a time as text in an indexed field which
    /// the check compares with a time, and the leading values of the access. `is_over` returns whether the deadline has passed.
    ///
    /// # Errors
    ///
    /// Like [`ReadView::candidates`], and [`ViewError::TooManyOtherEntries`].
    #[doc(hidden)]
    pub fn text_time_candidates<'a>(
        &'a self,
        (access, revision): (&IndexAccess, Revision),
        check: &TimeCheck,
        filter: Option<&dyn KeyFilter>,
        is_over: &mut dyn FnMut() -> bool,
        mut visit: impl FnMut(RecordRef<'a>) -> ControlFlow<()>,
    ) -> Result<(), ViewError> {
        self.check_revision(revision)?;
        let index = walk::find(self.state(), access).ok_or(ViewError::IndexNotFound)?;
        // All spans have the same leading values.
        let Some((start, _)) = access.spans.iter().next() else {
            return Ok(());
        };
        let is_shown =
            |key: &[u8]| access.keys.contains(key) && filter.is_none_or(|filter| filter.shows(key));
        let mut offset = access.definition.header().len();
        for extractor in index.definition.extractors() {
            // The access passes over no entry because of a field that it does not restrict.
            let Some((leading, rest @ [_, ..])) = start.split_at_checked(offset) else {
                break;
            };
            let mut compared = check.fields().iter();
            if check.is_read_by(extractor)
                || compared.any(|field| finds(extractor, field) || finds_items(extractor, field))
            {
                let texts = Texts {
                    state: self.state(),
                    index,
                    extractor,
                    leading: leading.to_vec(),
                    revision,
                };
                texts.walk(&[], &is_shown, is_over, |_, record| visit(record))?;
            }
            let Some(len) = value_len(rest) else { break };
            offset += len;
        }
        Ok(())
    }
}
