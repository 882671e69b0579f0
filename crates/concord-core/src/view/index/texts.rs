//! Finds the times that an index has as text, for a read that compares a field with a time in microseconds.
//!
//! Text follows all numbers, so such a read would pass over these entries, or return all of them. The search seeks past each
//! word, so its cost does not depend on the number of records that have `"never"` in the field. Only a text that is cut needs
//! its record.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::{Bound, ControlFlow};

use super::{AMONG_TEXTS, IndexPage, IndexPosition, IndexRequest, Past, key_of, newest};
use crate::expr::{Literal, TextTime, is_time_text};
use crate::ids::Revision;
use crate::index::{Extractor, Index, STRING, is_cut, owned, scope, tuple, value_len};
use crate::limits::{
    INDEX_ENTRIES_BETWEEN_LOOKS, INDEX_VALUE_BYTES_MAX, SCAN_PAGE_BYTES, SCAN_PAGE_RECORDS_MAX,
};
use crate::record::{Record, RecordRef};
use crate::state::State;
use crate::tree::prefix_end;
use crate::view::{KeyFilter, ReadView, ViewError, check_page_limit};

impl ReadView {
    /// Returns a visible record among the keys of a lookup that has a time as text where the lookup has a time. `times` has one
    /// bit for each field of the bounds, from the lowest. `is_over` returns whether the deadline has passed.
    ///
    /// # Errors
    ///
    /// Like [`ReadView::lookup`], with [`ViewError::TooManyOtherEntries`] and [`ViewError::IndexCalculates`].
    #[doc(hidden)]
    pub fn text_time_of_lookup(
        &self,
        request: &IndexRequest,
        times: u32,
        filter: Option<&dyn KeyFilter>,
        mut is_over: impl FnMut() -> bool,
    ) -> Result<Option<TextTime>, ViewError> {
        let revision = request.revision.unwrap_or(self.revision());
        let is_wanted = |key: &[u8]| is_shown(request, filter, key);
        for texts in self.texts_of(request, times, revision)? {
            let mut found = None;
            texts.walk(&[], &is_wanted, &mut is_over, |_, record| {
                found = Some(TextTime::of_extractor(texts.extractor, owned(record.key())));
                ControlFlow::Break(())
            })?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// Like [`ReadView::lookup_until`], but the records that [`ReadView::text_time_of_lookup`] looks for are part of the result.
    /// Those outside the bounds follow the last match, in either direction, so that they cannot crowd the matches out.
    ///
    /// # Errors
    ///
    /// Those of both methods.
    #[doc(hidden)]
    pub fn lookup_with_text_times(
        &self,
        request: &IndexRequest,
        times: u32,
        filter: Option<&dyn KeyFilter>,
        mut is_over: impl FnMut() -> bool,
    ) -> Result<IndexPage, ViewError> {
        check_page_limit(request.limit, SCAN_PAGE_RECORDS_MAX)?;
        let resumed = request.after.as_ref().map(IndexPosition::revision);
        let revision = resumed.or(request.revision).unwrap_or(self.revision());
        let all_texts = self.texts_of(request, times, revision)?;
        let after = request.after.as_ref().and_then(IndexPosition::among_texts);
        let page = match after {
            Some(_) => IndexPage {
                revision,
                records: Vec::new(),
                next: None,
            },
            None => self.lookup_until(request, filter, &mut is_over)?,
        };
        if page.next.is_some() {
            return Ok(page);
        }
        let after = after.unwrap_or_default();
        let definition = &self.ready_index(&request.name)?.definition;
        let (start, end) = request.bounds(definition)?.unwrap_or_default();
        let is_wanted = |key: &[u8]| is_shown(request, filter, key);
        // One more than the page can take tells that another page follows.
        let most = request.limit.saturating_sub(page.records.len()) + 1;
        let mut found = Vec::new();
        let mut walked = Ok(());
        for texts in &all_texts {
            walked = texts.walk(after, &is_wanted, &mut is_over, |entry, record| {
                if entry < start.as_slice() || entry >= end.as_slice() {
                    found.push((entry.to_vec(), record));
                }
                if found.len() >= most {
                    return ControlFlow::Break(());
                }
                ControlFlow::Continue(())
            });
            if walked.is_err() || found.len() >= most {
                break;
            }
        }
        let has_records = !page.records.is_empty() || !found.is_empty();
        let is_late = has_records && walked == Err(ViewError::TooManyOtherEntries);
        if !is_late {
            walked?;
        }
        extended(page, request.limit, after, found, is_late)
    }

    /// Returns the texts in the fields that a lookup compares with a time, in the order of their entries.
    fn texts_of(
        &self,
        request: &IndexRequest,
        times: u32,
        revision: Revision,
    ) -> Result<Vec<Texts<'_>>, ViewError> {
        let index = self.ready_index(&request.name)?;
        self.check_revision(revision)?;
        let mut all = Vec::new();
        for (number, extractor) in index.definition.time_fields(times) {
            if !extractor.keeps_text() {
                return Err(ViewError::IndexCalculates);
            }
            for leading in leading_values(index, request, number)? {
                all.push(Texts {
                    state: self.state(),
                    index,
                    extractor,
                    leading,
                    revision,
                });
            }
        }
        all.sort_by_cached_key(|texts| texts.first_of(STRING));
        Ok(all)
    }
}

fn is_shown(request: &IndexRequest, filter: Option<&dyn KeyFilter>, key: &[u8]) -> bool {
    request.keys.contains(key) && filter.is_none_or(|filter| filter.shows(key))
}

/// Adds as many of the entries that were found after a position as the page can take. `is_more`: the search was incomplete.
fn extended(
    mut page: IndexPage,
    limit: usize,
    after: &[u8],
    found: Vec<(Vec<u8>, RecordRef<'_>)>,
    mut is_more: bool,
) -> Result<IndexPage, ViewError> {
    let size = |record: &Record| record.key.as_bytes().len() + record.value.bytes().len();
    let mut bytes: usize = page.records.iter().map(size).sum();
    let mut last = after.to_vec();
    for (entry, record) in found {
        if page.records.len() >= limit || bytes >= SCAN_PAGE_BYTES {
            is_more = true;
            break;
        }
        let record = record.to_record()?;
        bytes += size(&record);
        page.records.push(record);
        last = entry;
    }
    if is_more {
        let entry = [AMONG_TEXTS, last.as_slice()].concat();
        let revision = page.revision;
        page.next = Some(IndexPosition { entry, revision });
    }
    Ok(page)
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
pub(crate) struct Texts<'a> {
    pub(crate) state: &'a State,
    pub(crate) index: &'a Index,
    pub(crate) extractor: &'a Extractor,
    /// The bytes of the entries before that field.
    pub(crate) leading: Vec<u8>,
    pub(crate) revision: Revision,
}

impl<'a> Texts<'a> {
    /// Calls `visit` with each entry after this one whose key is wanted and whose text is a time, in order, and with its record.
    pub(crate) fn walk(
        &self,
        after: &[u8],
        is_wanted: &dyn Fn(&[u8]) -> bool,
        is_over: &mut dyn FnMut() -> bool,
        mut visit: impl FnMut(&[u8], RecordRef<'a>) -> ControlFlow<()>,
    ) -> Result<(), ViewError> {
        let start = self.first_of(STRING).max([after, &[0]].concat());
        let end = self.first_of(STRING + 1);
        if start >= end {
            return Ok(());
        }
        let from = |start: &[u8]| {
            let bounds = (Bound::Included(start), Bound::Excluded(end.as_slice()));
            self.index.entries.range(bounds)
        };
        let mut past = None;
        if self.revision != self.state.revision {
            let bounds = (Bound::Included(start.as_slice()), Bound::Excluded(end.as_slice()));
            past = Some(Past::collect(self.state, self.index, &[bounds], self.revision)?);
        }
        let changed = past.iter().flat_map(|past| &past.entries);
        let mut changed = changed
            .filter(|(entry, record)| is_wanted(record.key()) && self.is_time(entry, record))
            .peekable();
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
            let Some(record) = key.and_then(|key| newest(self.state, key)) else {
                continue;
            };
            if !self.is_time(entry, &record) {
                // A long word has taken a read of its whole record.
                if is_over() {
                    return Err(ViewError::TooManyOtherEntries);
                }
                continue;
            }
            while let Some((earlier, record)) = changed.next_if(|(other, _)| other.as_slice() < entry) {
                if visit(earlier, *record).is_break() {
                    return Ok(());
                }
            }
            if visit(entry, record).is_break() {
                return Ok(());
            }
        }
        let _: ControlFlow<()> = changed.try_for_each(|(entry, record)| visit(entry, *record));
        Ok(())
    }

    /// Returns the start of the entries that have this kind of value in the field.
    fn first_of(&self, kind: u8) -> Vec<u8> {
        [self.leading.as_slice(), &[kind]].concat()
    }

    /// Returns the encoded text of an entry. The encoding adds no digit.
    fn text_of<'e>(&self, entry: &'e [u8]) -> Option<&'e [u8]> {
        let rest = entry.get(self.leading.len()..)?;
        rest.get(..value_len(rest)?)
    }

    /// Returns an entry up to the end of its text, if the entry itself shows that this is no time.
    fn word_of<'e>(&self, entry: &'e [u8]) -> Option<&'e [u8]> {
        let text = self.text_of(entry)?;
        if is_time_text(text) || is_cut(text) {
            return None;
        }
        entry.get(..self.leading.len() + text.len())
    }

    fn is_time(&self, entry: &[u8], record: &RecordRef<'_>) -> bool {
        let text = self.text_of(entry).unwrap_or_default();
        is_time_text(text) || is_cut(text) && self.extractor.has_time_text(&scope(record))
    }
}
