//! Scans of a table of all tenants, in ascending order.
//!
//! A scan visits the rows, and at most two other keys of each namespace: its first key, and the first one after the table.
//! From each of them it seeks. Only a key that consists of the letters of a tenant id allows no seek.

use core::ops::Bound;

use super::{Direction, PageBuilder, ScanPage, ScanRequest};
use crate::key::KeyRange;
use crate::limits::SCAN_PAGE_RECORDS_MAX;
use crate::record::RecordRef;
use crate::tenant_rows::TenantRows;
use crate::view::past::{self, Step};
use crate::view::{KeyFilter, ReadView, ViewError, check_page_limit, filter_in, pieces};

/// A page asks for the time after this many keys that are no rows.
const KEYS_BETWEEN_CHECKS: usize = 1024;

impl ReadView {
    /// Like [`ReadView::scan_shown`] in ascending order, but returns only the rows of a table of all tenants.
    /// [`ScanPage::next`] never has another key. So a page cannot end among other keys: it is `None` if `is_over` returns
    /// true there.
    ///
    /// # Errors
    ///
    /// Like [`ReadView::scan`].
    pub fn scan_tenant_rows(
        &self,
        request: &ScanRequest,
        rows: &TenantRows,
        filter: Option<&dyn KeyFilter>,
        mut is_over: impl FnMut() -> bool,
    ) -> Result<Option<ScanPage>, ViewError> {
        check_page_limit(request.limit, SCAN_PAGE_RECORDS_MAX)?;
        let request = &ScanRequest {
            direction: Direction::Ascending,
            ..request.clone()
        };
        let resumed = request.after.as_ref().map(|position| position.revision);
        let revision = resumed.or(request.revision).unwrap_or(self.revision());
        self.check_revision(revision)?;

        let mut page = PageBuilder::new(request, revision, usize::MAX);
        let mut others = 0_usize;
        for piece in pieces(&request.range, filter, Direction::Ascending) {
            page.filter = filter_in(filter, &piece);
            let (start, end) = request.remaining(&piece);
            // The present needs no tombstones.
            let steps: &mut dyn Iterator<Item = Option<Step<'_>>> = if revision == self.revision() {
                &mut seeking(rows, start, |start| {
                    self.records_within((start, end), Direction::Ascending)
                        .map(Step::Record)
                })
            } else {
                &mut seeking(rows, start, |start| {
                    past::steps(self.state(), (start, end), Direction::Ascending, revision)
                })
            };
            for step in steps {
                let Some(step) = step else {
                    others += 1;
                    if others.is_multiple_of(KEYS_BETWEEN_CHECKS) && is_over() {
                        return Ok(None);
                    }
                    continue;
                };
                if page.visit(step).is_break() {
                    return page.finish().map(Some);
                }
            }
        }
        page.finish().map(Some)
    }

    /// Returns the rows of a table of all tenants within a range, at the revision of the view. An item is `None` for each
    /// other key that was visited, so that the caller can pause or give up.
    pub fn tenant_records<'a>(
        &'a self,
        rows: &'a TenantRows,
        range: &'a KeyRange,
    ) -> impl Iterator<Item = Option<RecordRef<'a>>> + Send + use<'a> {
        let (start, end) = range.bounds();
        seeking(rows, start, move |start| {
            self.records_within((start, end), Direction::Ascending)
        })
    }
}

/// What a scan finds at a key.
trait Visited<'a> {
    fn visited_key(&self) -> &'a [u8];
}

impl<'a> Visited<'a> for RecordRef<'a> {
    fn visited_key(&self) -> &'a [u8] {
        self.key()
    }
}

impl<'a> Visited<'a> for Step<'a> {
    fn visited_key(&self) -> &'a [u8] {
        match self {
            Self::Record(record) => record.key(),
            Self::Absent(key) => key,
        }
    }
}

/// Returns the rows from `start` on, and `None` for each other visited key. `open` returns all keys from a bound on.
fn seeking<'a, I, F>(rows: &'a TenantRows, start: Bound<&[u8]>, open: F) -> Seeking<'a, I, F>
where
    F: Fn(Bound<&[u8]>) -> I,
{
    Seeking {
        rows,
        keys: open(start),
        open,
        table: None,
    }
}

struct Seeking<'a, I, F> {
    rows: &'a TenantRows,
    keys: I,
    open: F,
    /// The tenant and the prefix of the last row. A key that begins with them needs no other test.
    table: Option<&'a [u8]>,
}

impl<'a, I, F> Iterator for Seeking<'a, I, F>
where
    I: Iterator<Item: Visited<'a>>,
    F: Fn(Bound<&[u8]>) -> I,
{
    type Item = Option<I::Item>;

    fn next(&mut self) -> Option<Self::Item> {
        let found = self.keys.next()?;
        let key = found.visited_key();
        if self.table.is_some_and(|table| key.starts_with(table)) {
            return Some(Some(found));
        }
        if let Some((_, id)) = self.rows.split(key) {
            self.table = key.strip_suffix(id);
            return Some(Some(found));
        }
        let next = self.rows.seek_after(key)?;
        let is_adjacent = next.strip_suffix(b"\0") == Some(key);
        if !is_adjacent {
            self.keys = (self.open)(Bound::Included(next.as_slice()));
        }
        Some(None)
    }
}
