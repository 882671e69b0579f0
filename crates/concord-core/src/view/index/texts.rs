//! Finds the times that an index has as text, for a read that compares a field with a time in microseconds.
//!
//! Text follows all numbers, so such a read would pass over these entries, or return all of them. The search seeks past each
//! word, so its cost does not depend on the number of records that have `"never"` in the field.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::{Bound, ControlFlow};

use super::{IndexRequest, Past, key_of, newest};
use crate::expr::{Literal, TextTime, is_time_text};
use crate::ids::Revision;
use crate::index::{Index, STRING, owned, tuple, value_len};
use crate::limits::{INDEX_ENTRIES_BETWEEN_LOOKS, INDEX_VALUE_BYTES_MAX};
use crate::record::RecordRef;
use crate::state::State;
use crate::tree::prefix_end;
use crate::view::{KeyFilter, ReadView, ViewError};

impl ReadView {
    /// Returns a visible record among the keys of a lookup that has a time as text where the lookup has a time. `times` has one
    /// bit for each field of the bounds, from the lowest. `is_over` returns whether the deadline has passed.
    ///
    /// # Errors
    ///
    /// Like [`ReadView::lookup`], and [`ViewError::TooManyOtherEntries`].
    #[doc(hidden)]
    pub fn text_time_of_lookup(
        &self,
        request: &IndexRequest,
        times: u32,
        filter: Option<&dyn KeyFilter>,
        mut is_over: impl FnMut() -> bool,
    ) -> Result<Option<TextTime>, ViewError> {
        let index = self.ready_index(&request.name)?;
        let revision = request.revision.unwrap_or(self.revision());
        self.check_revision(revision)?;
        let is_shown =
            |key: &[u8]| request.keys.contains(key) && filter.is_none_or(|filter| filter.shows(key));
        for (number, extractor) in index.definition.extractors().enumerate() {
            if (times >> number) & 1 == 0 {
                continue;
            }
            for leading in leading_values(index, request, number)? {
                let mut found = None;
                let texts = Texts {
                    state: self.state(),
                    index,
                    leading: &leading,
                    revision,
                };
                texts.walk(&is_shown, &mut is_over, |record| {
                    found = Some(TextTime::of_extractor(extractor, owned(record.key())));
                    ControlFlow::Break(())
                })?;
                if found.is_some() {
                    return Ok(found);
                }
            }
        }
        Ok(None)
    }
}

/// Returns the encoded fields before the one with this number, for each bound that has it. Entries are ordered field by field, so
/// a bound is compared with the field only in entries that begin so.
fn leading_values(index: &Index, request: &IndexRequest, number: usize) -> Result<Vec<Vec<u8>>, ViewError> {
    let mut all = Vec::new();
    for bound in [&request.from, &request.to] {
        let mut fields = index.definition.fields_of_bound(bound);
        if fields.len() <= number {
            continue;
        }
        fields.truncate(number);
        fields.push(Literal::String(String::new()));
        let least_text = Bound::Included(tuple(&fields));
        let entries = index
            .definition
            .bounds(&least_text, &Bound::Unbounded, INDEX_VALUE_BYTES_MAX)?;
        let leading = entries.and_then(|(start, _)| Some(start.strip_suffix(&[STRING, 0, 0])?.to_vec()));
        all.extend(leading);
    }
    all.dedup();
    Ok(all)
}

/// The entries of an index that have text in one field.
pub(crate) struct Texts<'a, 'l> {
    pub(crate) state: &'a State,
    pub(crate) index: &'a Index,
    /// The bytes of the entries before that field.
    pub(crate) leading: &'l [u8],
    pub(crate) revision: Revision,
}

impl<'a> Texts<'a, '_> {
    /// Calls `visit` with the record of each entry whose key is wanted and whose text is a time.
    pub(crate) fn walk(
        &self,
        is_wanted: &dyn Fn(&[u8]) -> bool,
        is_over: &mut dyn FnMut() -> bool,
        mut visit: impl FnMut(RecordRef<'a>) -> ControlFlow<()>,
    ) -> Result<(), ViewError> {
        let start = [self.leading, &[STRING]].concat();
        let end = [self.leading, &[STRING + 1]].concat();
        let from = |start: &[u8]| {
            let bounds = (Bound::Included(start), Bound::Excluded(end.as_slice()));
            self.index.entries.range(bounds)
        };
        let mut past = None;
        if self.revision != self.state.revision {
            let bounds = (Bound::Included(start.as_slice()), Bound::Excluded(end.as_slice()));
            past = Some(Past::collect(self.state, self.index, &[bounds], self.revision)?);
        }
        for (entry, record) in past.iter().flat_map(|past| &past.entries) {
            if self.word_of(entry).is_none() && is_wanted(record.key()) && visit(*record).is_break() {
                return Ok(());
            }
        }
        let is_unchanged = |key: &[u8]| past.as_ref().is_none_or(|past| !past.changed.contains(key));
        let mut entries = from(&start);
        let mut passed = 0_usize;
        while let Some((entry, _)) = entries.next() {
            passed += 1;
            if passed.is_multiple_of(INDEX_ENTRIES_BETWEEN_LOOKS) && is_over() {
                return Err(ViewError::TooManyOtherEntries);
            }
            if let Some(behind) = self.word_of(entry).and_then(prefix_end) {
                entries = from(&behind);
                continue;
            }
            let key = key_of(entry).filter(|key| is_wanted(key) && is_unchanged(key));
            let record = key.and_then(|key| newest(self.state, key));
            if record.is_some_and(|record| visit(record).is_break()) {
                break;
            }
        }
        Ok(())
    }

    /// Returns an entry up to the end of its text, unless that is a time. The encoding of a text adds no digit.
    fn word_of<'e>(&self, entry: &'e [u8]) -> Option<&'e [u8]> {
        let rest = entry.get(self.leading.len()..)?;
        let text = rest.get(..value_len(rest)?)?;
        if is_time_text(text) {
            return None;
        }
        entry.get(..self.leading.len() + text.len())
    }
}
