//! Scans: a range of keys in either direction, in pages, at one revision.

mod count;
mod tenants;

use alloc::vec::Vec;
use core::ops::{Bound, ControlFlow};

use super::filter::{KeyFilter, filter_in, pieces};
use super::past::{self, Step};
use super::{ReadView, ViewError, check_page_limit};
use crate::codec::reader::Reader;
use crate::codec::writer;
use crate::crc32c;
use crate::ids::Revision;
use crate::key::{Key, KeyRange};
use crate::limits::{SCAN_PAGE_BYTES, SCAN_PAGE_RECORDS_MAX, SCAN_PAGE_VISITS_MAX};
use crate::record::{Record, RecordRef};
use crate::state::VersionCell;
use crate::tree;
use crate::value::CorruptValue;

/// The order of a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Smallest key first.
    Ascending,
    /// Greatest key first.
    Descending,
}

impl Direction {
    /// Returns the other direction.
    #[must_use]
    pub const fn reversed(self) -> Self {
        match self {
            Self::Ascending => Self::Descending,
            Self::Descending => Self::Ascending,
        }
    }
}

/// What a scan returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanOutput {
    /// Records with their values.
    Records,
    /// Records with empty values.
    Keys,
    /// Only the total number of records. The limit and pages do not apply.
    Count,
}

/// A request for one page of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanRequest {
    /// The range of keys to scan.
    pub range: KeyRange,
    /// The order of the keys.
    pub direction: Direction,
    /// The number of records on the page, 1 to [`SCAN_PAGE_RECORDS_MAX`].
    pub limit: usize,
    /// Continues at [`ScanPage::next`] of the previous page, at the revision of that page.
    pub after: Option<ScanPosition>,
    /// The revision to read at; `None` means that of the view. Later pages ignore this field.
    pub revision: Option<Revision>,
    /// What the page contains.
    pub output: ScanOutput,
}

impl ScanRequest {
    /// Creates a request for the first page of a range: records in ascending order, on a page of maximum
    /// size.
    #[must_use]
    pub const fn new(range: KeyRange) -> Self {
        Self {
            range,
            direction: Direction::Ascending,
            limit: SCAN_PAGE_RECORDS_MAX,
            after: None,
            revision: None,
            output: ScanOutput::Records,
        }
    }
}

/// The position of a scan: after a key, at a revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanPosition {
    key: Key,
    revision: Revision,
}

/// The version of a position's byte form.
const POSITION_VERSION: u8 = 1;

impl ScanPosition {
    /// Creates a position after `key` at `revision`.
    #[must_use]
    pub const fn new(key: Key, revision: Revision) -> Self {
        Self { key, revision }
    }

    /// Returns the key after which the scan continues.
    #[must_use]
    pub const fn key(&self) -> &Key {
        &self.key
    }

    /// Returns the revision that the scan reads at.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        self.revision
    }

    /// Encodes the position for a cursor, with a checksum. The checksum detects accidental changes, not
    /// deliberate ones. A position reveals nothing that a scan would not.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.key.as_bytes().len().saturating_add(16));
        out.push(POSITION_VERSION);
        writer::number(self.revision.get(), &mut out);
        out.extend_from_slice(self.key.as_bytes());
        crc32c::seal(out)
    }

    /// Decodes a position.
    ///
    /// # Errors
    ///
    /// [`ViewError::InvalidPosition`] if the bytes were changed or do not come from [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, ViewError> {
        let body = crc32c::open(bytes).ok_or(ViewError::InvalidPosition)?;
        let mut reader = Reader::new(body);
        match (reader.u8(), reader.number()) {
            (Ok(POSITION_VERSION), Ok(revision)) => {
                let key = Key::long_copy_of(reader.rest()).map_err(|_| ViewError::InvalidPosition)?;
                Ok(Self {
                    key,
                    revision: Revision::new(revision),
                })
            }
            (_, _) => Err(ViewError::InvalidPosition),
        }
    }
}

/// One page of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanPage {
    /// The revision of the read; the same on all pages of a scan.
    pub revision: Revision,
    /// The records in the requested order.
    pub records: Vec<Record>,
    /// The number of records on the page or, with [`ScanOutput::Count`], in the whole range.
    pub count: u64,
    /// The position of the next page; `None` on the last page. A page can be short or even empty without
    /// being the last one.
    pub next: Option<ScanPosition>,
}

impl ReadView {
    /// Returns one page of a scan. All pages read the same revision, so a scan is a consistent picture (I11).
    ///
    /// # Errors
    ///
    /// If the limit is out of range, the revision is compacted or does not exist yet, or a compressed value
    /// is corrupt.
    pub fn scan(&self, request: &ScanRequest) -> Result<ScanPage, ViewError> {
        self.scan_shown(request, None)
    }

    /// Like [`ReadView::scan`], but returns only keys that the filter shows. [`ScanPage::next`] can contain a
    /// hidden key.
    ///
    /// # Errors
    ///
    /// Like [`ReadView::scan`].
    pub fn scan_shown(
        &self,
        request: &ScanRequest,
        filter: Option<&dyn KeyFilter>,
    ) -> Result<ScanPage, ViewError> {
        self.fill_page(request, filter, usize::MAX)?.finish()
    }

    /// Like [`ReadView::scan`], but returns `None` before it has decompressed more than `unpacked_bytes_max`.
    ///
    /// # Errors
    ///
    /// Like [`ReadView::scan`].
    #[doc(hidden)]
    pub fn scan_short(
        &self,
        request: &ScanRequest,
        unpacked_bytes_max: usize,
    ) -> Result<Option<ScanPage>, ViewError> {
        let page = self.fill_page(request, None, unpacked_bytes_max)?;
        if page.has_given_up() {
            return Ok(None);
        }
        page.finish().map(Some)
    }

    fn fill_page<'f>(
        &self,
        request: &ScanRequest,
        filter: Option<&'f dyn KeyFilter>,
        unpacked_bytes_max: usize,
    ) -> Result<PageBuilder<'f>, ViewError> {
        check_page_limit(request.limit, SCAN_PAGE_RECORDS_MAX)?;
        let resumed = request.after.as_ref().map(|position| position.revision);
        let revision = resumed.or(request.revision).unwrap_or(self.revision());
        self.check_revision(revision)?;

        let mut page = PageBuilder::new(request, revision, unpacked_bytes_max);
        for piece in pieces(&request.range, filter, request.direction) {
            if page.more || page.damage.is_some() || page.has_given_up() {
                break;
            }
            let bounds = request.remaining(&piece);
            if is_crossed(bounds) {
                continue;
            }
            page.filter = filter_in(filter, &piece);
            self.scan_piece(bounds, request.direction, revision, &mut page);
        }
        Ok(page)
    }

    fn scan_piece(
        &self,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
        direction: Direction,
        revision: Revision,
        page: &mut PageBuilder<'_>,
    ) {
        if page.output == ScanOutput::Count
            && page.filter.is_none()
            && let Some(count) = self.count_within(bounds, revision, usize::MAX)
        {
            page.count += count as u64;
        } else if revision == self.revision() {
            for record in self.records_within(bounds, direction) {
                if page.visit(Step::Record(record)).is_break() {
                    break;
                }
            }
        } else {
            past::walk(self.state(), bounds, direction, revision, |step| page.visit(step));
        }
    }

    /// Returns the records of a range at the revision of the view. Allocates nothing.
    #[must_use]
    pub fn records<'a>(&'a self, range: &'a KeyRange, direction: Direction) -> Records<'a> {
        self.records_within(range.bounds(), direction)
    }

    /// Returns the records of a range that a filter shows, in ascending order. It passes any number of hidden keys.
    #[doc(hidden)]
    pub fn records_shown<'a>(
        &'a self,
        range: &KeyRange,
        filter: Option<&'a dyn KeyFilter>,
    ) -> impl Iterator<Item = RecordRef<'a>> + use<'a> {
        let pieces = pieces(range, filter, Direction::Ascending).into_iter();
        pieces.filter(|piece| !piece.is_empty()).flat_map(move |piece| {
            let filter = filter_in(filter, &piece);
            let records = self.records_within(piece.bounds(), Direction::Ascending);
            records.filter(move |record| filter.is_none_or(|filter| filter.shows(record.key())))
        })
    }

    fn records_within<'a>(
        &'a self,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
        direction: Direction,
    ) -> Records<'a> {
        Records {
            range: self.state().live.range(bounds),
            direction,
        }
    }
}

impl ScanRequest {
    /// Returns the rest of a part of the range after the position.
    fn remaining<'a>(&'a self, piece: &'a KeyRange) -> (Bound<&'a [u8]>, Bound<&'a [u8]>) {
        let (start, end) = piece.bounds();
        let Some(position) = &self.after else {
            return (start, end);
        };
        let key = position.key.as_bytes();
        // A position outside the range must not widen it.
        match self.direction {
            Direction::Ascending if key >= piece.start() => (Bound::Excluded(key), end),
            Direction::Descending if piece.end().is_none_or(|end| key < end) => (start, Bound::Excluded(key)),
            Direction::Ascending | Direction::Descending => (start, end),
        }
    }
}

/// An iterator over records in key order. See [`ReadView::records`].
#[derive(Clone, Debug)]
pub struct Records<'a> {
    range: tree::Range<'a>,
    direction: Direction,
}

impl<'a> Iterator for Records<'a> {
    type Item = RecordRef<'a>;

    fn next(&mut self) -> Option<RecordRef<'a>> {
        let (key, cell) = match self.direction {
            Direction::Ascending => self.range.next(),
            Direction::Descending => self.range.next_back(),
        }?;
        RecordRef::new(key, VersionCell::alone(cell))
    }
}

/// Returns whether the bounds exclude every key.
fn is_crossed(bounds: (Bound<&[u8]>, Bound<&[u8]>)) -> bool {
    match bounds {
        (Bound::Included(start), Bound::Included(end)) => start > end,
        (Bound::Included(start) | Bound::Excluded(start), Bound::Included(end) | Bound::Excluded(end)) => {
            start >= end
        }
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
    }
}

/// Collects the records of a page until it is full.
struct PageBuilder<'f> {
    revision: Revision,
    /// The filter for the piece of the range that is being read.
    filter: Option<&'f dyn KeyFilter>,
    /// The number of keys that the filter has hidden.
    hidden: usize,
    output: ScanOutput,
    limit: usize,
    records: Vec<Record>,
    count: u64,
    bytes: usize,
    /// The size after decompression of the compressed values that the page needs so far.
    unpacked_bytes: usize,
    unpacked_bytes_max: usize,
    visits: usize,
    /// The last visited key.
    last: Option<Key>,
    /// Whether there is another page after `last`.
    more: bool,
    /// Set if a value is corrupt; the scan then fails.
    damage: Option<CorruptValue>,
}

impl PageBuilder<'_> {
    fn new(request: &ScanRequest, revision: Revision, unpacked_bytes_max: usize) -> Self {
        Self {
            revision,
            filter: None,
            hidden: 0,
            output: request.output,
            limit: request.limit,
            records: Vec::new(),
            count: 0,
            bytes: 0,
            unpacked_bytes: 0,
            unpacked_bytes_max,
            visits: 0,
            last: None,
            more: false,
            damage: None,
        }
    }

    fn visit(&mut self, step: Step<'_>) -> ControlFlow<()> {
        let key = match &step {
            Step::Record(record) => record.key(),
            Step::Absent(key) => key,
        };
        if self.filter.is_some_and(|filter| !filter.shows(key)) {
            return self.hide(key);
        }
        if matches!(self.output, ScanOutput::Count) {
            self.count += u64::from(matches!(step, Step::Record(_)));
            return ControlFlow::Continue(());
        }
        let full = self.records.len() >= self.limit || self.bytes >= SCAN_PAGE_BYTES;
        match step {
            // Only an existing record proves that there is another page; a key that was absent does not.
            Step::Record(_) if full => {
                self.more = true;
                return ControlFlow::Break(());
            }
            Step::Record(record) => {
                self.count_unpacked(&record)?;
                if let Err(damage) = self.push(record) {
                    self.damage = Some(damage);
                    return ControlFlow::Break(());
                }
            }
            Step::Absent(_) => {}
        }
        self.visits += 1;
        if self.visits >= SCAN_PAGE_VISITS_MAX {
            self.last = match step {
                Step::Record(_) => None,
                Step::Absent(key) => Key::long_copy_of(key).ok(),
            };
            self.more = true;
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    /// Counts what a record takes to decompress, and ends the scan if that is too much.
    fn count_unpacked(&mut self, record: &RecordRef<'_>) -> ControlFlow<()> {
        if self.output == ScanOutput::Records && record.stored().is_packed() {
            self.unpacked_bytes = self.unpacked_bytes.saturating_add(record.value_len());
        }
        if self.has_given_up() {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    const fn has_given_up(&self) -> bool {
        self.unpacked_bytes > self.unpacked_bytes_max
    }

    /// Skips a hidden key. A count has no pages, so it visits every key anyway.
    fn hide(&mut self, key: &[u8]) -> ControlFlow<()> {
        self.hidden += 1;
        if self.output == ScanOutput::Count
            || !self.filter.is_some_and(|filter| filter.ends_page(self.hidden))
        {
            return ControlFlow::Continue(());
        }
        self.last = Key::long_copy_of(key).ok();
        self.more = true;
        ControlFlow::Break(())
    }

    fn push(&mut self, record: RecordRef<'_>) -> Result<(), CorruptValue> {
        let (record, value_bytes) = match self.output {
            ScanOutput::Keys | ScanOutput::Count => (record.to_record_without_value(), 0),
            ScanOutput::Records => (record.to_record()?, record.value_len()),
        };
        self.bytes = self
            .bytes
            .saturating_add(record.key.as_bytes().len())
            .saturating_add(value_bytes);
        self.records.push(record);
        self.count += 1;
        Ok(())
    }

    fn finish(self) -> Result<ScanPage, ViewError> {
        let revision = self.revision;
        if let Some(damage) = self.damage {
            return Err(damage.into());
        }
        let last = self
            .last
            .or_else(|| self.records.last().map(|record| record.key.clone()));
        let next = last
            .filter(|_| self.more)
            .map(|key| ScanPosition::new(key, revision));
        Ok(ScanPage {
            revision,
            records: self.records,
            count: self.count,
            next,
        })
    }
}
