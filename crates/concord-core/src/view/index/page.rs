//! Fills one page of a lookup: by the entries alone, or by the whole values where entries are cut.
//!
//! A position is always an entry, so no cursor carries a whole value. If the entry is in a group, the next page reads the
//! whole value from its record, and visits the group again. A page ends at a hidden entry of a group only before the first
//! visible one, so that no reader needs a hidden record.
//!
//! Only a position at a hidden key is certain to be sealed. So a page never ends at a visible key that the request excludes.

use alloc::borrow::ToOwned as _;
use alloc::vec::Vec;
use core::ops::{Bound, ControlFlow};

use super::{Bounds, IndexPage, IndexPosition, IndexRequest, LookupKeys, key_of, walk_among, within};
use crate::index::{Entries, Index, Sorter, Wanted, group_of, group_start, may_be_cut, value_len};
use crate::limits::{INDEX_ENTRIES_BETWEEN_LOOKS, SCAN_PAGE_BYTES, SCAN_PAGE_RECORDS_MAX};
use crate::record::RecordRef;
use crate::view::{Direction, KeyFilter, ReadView, ViewError, check_page_limit};

/// The most entries of other keys that a full page passes to find out whether it is the last one.
const OTHERS_AFTER_PAGE_MAX: usize = 100_000;

/// A page of a lookup while it is filled.
pub(super) struct Filling<'a> {
    view: &'a ReadView,
    index: &'a Index,
    request: &'a IndexRequest,
    filter: Option<&'a dyn KeyFilter>,
    /// Returns whether the deadline has passed.
    is_over: &'a mut dyn FnMut() -> bool,
    page: IndexPage,
    bytes: usize,
    hidden: usize,
    /// The number of passed entries whose keys the request excludes.
    others: usize,
    /// How many of them came after the page was full.
    others_after_page: usize,
    /// What a page that must be quick may still decompress.
    unpacked_bytes_left: Option<usize>,
    /// The entry of the last record, if the page can end there.
    last: Option<Vec<u8>>,
    failure: Option<ViewError>,
}

impl<'a> Filling<'a> {
    pub(super) fn new(
        view: &'a ReadView,
        request: &'a IndexRequest,
        filter: Option<&'a dyn KeyFilter>,
        is_over: &'a mut dyn FnMut() -> bool,
    ) -> Result<Self, ViewError> {
        check_page_limit(request.limit, SCAN_PAGE_RECORDS_MAX)?;
        let index = view.ready_index(&request.name)?;
        // The table `route:` shares only the rows of a tenant `route` with the index of `*:route:`, and would miss its others.
        if let (Some(rows), LookupKeys::Range(keys)) = (index.definition.tenant_rows(), &request.keys)
            && !rows.contains_range(keys)
        {
            return Err(ViewError::IndexOfOtherKeys);
        }
        let resumed = request.after.as_ref().map(|position| position.revision);
        let revision = resumed.or(request.revision).unwrap_or(view.revision());
        view.check_revision(revision)?;
        Ok(Self {
            view,
            index,
            request,
            filter,
            is_over,
            page: IndexPage {
                revision,
                records: Vec::new(),
                next: None,
            },
            bytes: 0,
            hidden: 0,
            others: 0,
            others_after_page: 0,
            unpacked_bytes_left: None,
            last: None,
            failure: None,
        })
    }

    /// Makes the page give up at a hidden key, after many other keys, and before it has decompressed more than this.
    pub(super) const fn briefly(mut self, unpacked_bytes_max: usize) -> Self {
        self.unpacked_bytes_left = Some(unpacked_bytes_max);
        self
    }

    /// Counts what a record takes to decompress. Returns whether that is too much.
    fn is_too_costly(&mut self, record: &RecordRef<'_>) -> bool {
        let Some(left) = self.unpacked_bytes_left else {
            return false;
        };
        if record.stored().is_packed() && !self.is_full() {
            self.unpacked_bytes_left = left.checked_sub(record.value_len());
        }
        self.unpacked_bytes_left.is_none()
    }

    /// Adds the entries as they are. Ends at a visible one for which `gives_up` returns true, and returns whether it has.
    pub(super) fn add_entries(&mut self, gives_up: impl Fn(&[u8]) -> bool) -> Result<bool, ViewError> {
        let Some(entries) = self.request.bounds(&self.index.definition)? else {
            return Ok(false);
        };
        let entries = self.request.keys.narrowed(entries);
        let bounds = self.rest_of(&entries, self.after())?;
        let mut has_given_up = false;
        self.walk(bounds, |filling, entry, record| {
            let Some(record) = record else {
                let is_brief = filling.unpacked_bytes_left.is_some();
                if is_brief && (filling.filter.is_some() || filling.others >= INDEX_ENTRIES_BETWEEN_LOOKS) {
                    has_given_up = true;
                    return ControlFlow::Break(());
                }
                return filling.skip(entry);
            };
            let is_hidden = filling.is_hidden(record.key());
            if is_hidden && filling.unpacked_bytes_left.is_none() {
                return filling.skip_hidden(entry);
            }
            if is_hidden || gives_up(entry) || filling.is_too_costly(&record) {
                has_given_up = true;
                return ControlFlow::Break(());
            }
            filling.push(entry, &record)
        })?;
        Ok(has_given_up)
    }

    /// Returns `None` if the page depends on a value that is cut.
    pub(super) fn by_short_entries(mut self) -> Result<Option<IndexPage>, ViewError> {
        let is_cut = |entry: &[u8]| group_of(entry, 0).is_some();
        if may_be_cut(&self.request.from) || may_be_cut(&self.request.to) || self.after().is_some_and(is_cut)
        {
            return Ok(None);
        }
        if self.add_entries(is_cut)? {
            return Ok(None);
        }
        self.finish().map(Some)
    }

    /// Selects and sorts by whole values.
    pub(super) fn by_whole_values(mut self) -> Result<IndexPage, ViewError> {
        let request = self.request;
        let wanted = Wanted::new(self.index, request)?;
        let Some(entries) = wanted.widened(request).bounds(&self.index.definition)? else {
            return Ok(self.page);
        };
        let mut bounds = self.rest_of(&entries, self.after())?;
        let mut sorter = Sorter::of_lookup(&wanted, request.direction, request.limit + 1);
        // The group whose entries are in the sorter.
        let mut open = self.resume(&wanted, &mut sorter)?;
        let restart = open.as_ref().map(|group| group_start(group, request.direction));
        match (&restart, request.direction) {
            (Some(start), Direction::Ascending) => bounds.0 = Bound::Included(start),
            (Some(end), Direction::Descending) => bounds.1 = Bound::Excluded(end),
            (None, _) => {}
        }
        self.walk(bounds, |filling, entry, record| {
            if open.take_if(|group| !entry.starts_with(group)).is_some() {
                filling.push_sorted(&mut sorter)?;
            }
            let Some(record) = record else {
                return match open {
                    Some(_) => filling.skip_other(),
                    None => filling.skip(entry),
                };
            };
            let is_hidden = filling.is_hidden(record.key());
            if is_hidden && open.is_none() {
                return filling.skip_hidden(entry);
            }
            if group_of(entry, 0).is_none() {
                return filling.push(entry, &record);
            }
            if (filling.is_over)() {
                filling.failure = Some(ViewError::TooManyLongValues);
                return ControlFlow::Break(());
            }
            let value = entry.strip_suffix(record.key()).unwrap_or_default();
            if is_hidden || !sorter.insert(value.to_vec(), record) {
                return ControlFlow::Continue(());
            }
            open = wanted.group(entry).map(<[u8]>::to_vec);
            // A full page only needs to know that another record follows.
            if open.is_none() || filling.is_full() {
                return filling.push_sorted(&mut sorter);
            }
            ControlFlow::Continue(())
        })?;
        if self.page.next.is_none() && self.failure.is_none() {
            let _: ControlFlow<()> = self.push_sorted(&mut sorter);
        }
        self.finish()
    }

    /// If the page before has ended at a record of a group, lets the sorter begin after it, and returns the group.
    fn resume(&self, wanted: &Wanted<'_>, sorter: &mut Sorter<'_>) -> Result<Option<Vec<u8>>, ViewError> {
        let entry = self.after().unwrap_or_default();
        let Some(group) = wanted.group(entry) else {
            return Ok(None);
        };
        let parts = value_len(entry).and_then(|len| entry.split_at_checked(len));
        let (value, key) = parts.ok_or(ViewError::InvalidPosition)?;
        // A caller can make up a position, and must learn nothing about a hidden record from it.
        if self.is_hidden(key) {
            return Ok(None);
        }
        let record = self.view.get_at(key, self.page.revision)?;
        let is_found = record.is_some_and(|record| sorter.start_after_record(value, &record));
        Ok(is_found.then(|| group.to_vec()))
    }

    fn after(&self) -> Option<&'a [u8]> {
        let position = self.request.after.as_ref()?;
        Some(&position.entry)
    }

    /// Returns the entries that follow a position.
    fn rest_of<'b>(
        &self,
        (start, end): &'b Entries,
        after: Option<&'b [u8]>,
    ) -> Result<Bounds<'b>, ViewError> {
        let start = Bound::Included(start.as_slice());
        let end = Bound::Excluded(end.as_slice());
        let Some(after) = after else {
            return Ok((start, end));
        };
        if !within(after, (start, end)) {
            return Err(ViewError::InvalidPosition);
        }
        Ok(match self.request.direction {
            Direction::Ascending => (Bound::Excluded(after), end),
            Direction::Descending => (start, Bound::Excluded(after)),
        })
    }

    fn walk(
        &mut self,
        bounds: Bounds<'_>,
        mut visit: impl FnMut(&mut Self, &[u8], Option<RecordRef<'a>>) -> ControlFlow<()>,
    ) -> Result<(), ViewError> {
        let request = self.request;
        walk_among(
            self.view.state(),
            self.index,
            (&[bounds], &request.keys, self.filter),
            request.direction,
            self.page.revision,
            |entry, record| visit(self, entry, record),
        )
    }

    fn is_hidden(&self, key: &[u8]) -> bool {
        self.filter.is_some_and(|filter| !filter.shows(key))
    }

    fn skip_hidden(&mut self, entry: &[u8]) -> ControlFlow<()> {
        self.hidden += 1;
        if !self.filter.is_some_and(|filter| filter.ends_page(self.hidden)) {
            return ControlFlow::Continue(());
        }
        self.end_at(Some(entry.to_vec()))
    }

    /// Passes an entry whose key the request excludes.
    fn skip(&mut self, entry: &[u8]) -> ControlFlow<()> {
        if self.filter.is_some() && key_of(entry).is_some_and(|key| self.is_hidden(key)) {
            return self.skip_hidden(entry);
        }
        self.skip_other()
    }

    /// Passes an entry that must not become the position. If that takes too long, the page ends at its last record.
    fn skip_other(&mut self) -> ControlFlow<()> {
        self.others += 1;
        self.others_after_page += usize::from(self.is_full());
        let is_late = self.others.is_multiple_of(INDEX_ENTRIES_BETWEEN_LOOKS) && (self.is_over)();
        if !is_late && self.others_after_page < OTHERS_AFTER_PAGE_MAX {
            return ControlFlow::Continue(());
        }
        let last = self.last.take();
        if last.is_none() {
            self.failure = Some(ViewError::TooManyOtherEntries);
        }
        self.end_at(last)
    }

    fn is_full(&self) -> bool {
        self.page.records.len() >= self.request.limit || self.bytes >= SCAN_PAGE_BYTES
    }

    #[inline]
    fn push(&mut self, entry: &[u8], record: &RecordRef<'_>) -> ControlFlow<()> {
        if self.is_full() {
            let last = self.last.take();
            return self.end_at(last);
        }
        self.bytes = self
            .bytes
            .saturating_add(record.key().len())
            .saturating_add(record.value_len());
        match record.to_record() {
            Ok(record) => self.page.records.push(record),
            Err(damage) => {
                self.failure = Some(damage.into());
                return ControlFlow::Break(());
            }
        }
        // A page of all keys needs the position of its last entry only when it is full.
        if self.is_full() || !matches!(self.request.keys, LookupKeys::All) {
            entry.clone_into(self.last.get_or_insert_default());
        }
        ControlFlow::Continue(())
    }

    fn push_sorted(&mut self, sorter: &mut Sorter<'_>) -> ControlFlow<()> {
        while let Some((mut entry, record)) = sorter.pop() {
            entry.extend_from_slice(record.key());
            self.push(&entry, &record)?;
        }
        ControlFlow::Continue(())
    }

    fn end_at(&mut self, entry: Option<Vec<u8>>) -> ControlFlow<()> {
        let revision = self.page.revision;
        self.page.next = entry.map(|entry| IndexPosition { entry, revision });
        ControlFlow::Break(())
    }

    pub(super) fn finish(self) -> Result<IndexPage, ViewError> {
        self.failure.map_or(Ok(self.page), Err)
    }
}
