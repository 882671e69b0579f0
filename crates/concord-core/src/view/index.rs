//! Lookups in secondary indexes: by value or range of values, in order, at one revision.

mod keys;
mod page;
mod seek;
mod texts;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::ops::{Bound, ControlFlow};

use super::{Direction, KeyFilter, ReadView, ViewError};
use crate::codec::reader::Reader;
use crate::codec::writer;
use crate::crc32c;
use crate::expr::Literal;
use crate::ids::Revision;
use crate::index::{Entries, Fill, Index, IndexDefinition, IndexName, IndexStatus, scope, tuple};
use crate::limits::{INDEX_PAST_CHANGES_MAX, INDEX_VALUE_BYTES_MAX, SCAN_PAGE_RECORDS_MAX};
use crate::record::cell::Place;
use crate::record::{Record, RecordRef};
use crate::state::{State, VersionCell, change};
use crate::tree;

pub use keys::LookupKeys;
use page::Filling;
use seek::Seeker;
pub(crate) use texts::Texts;

/// A request for one page of an index lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexRequest {
    /// An existing index.
    pub name: IndexName,
    /// The lower bound of the values. For several fields, it is the first one or a [`tuple()`] of the leading ones.
    pub from: Bound<Literal>,
    /// The upper bound of the values.
    pub to: Bound<Literal>,
    /// The order of the values, and of the keys that share a value.
    pub direction: Direction,
    /// The number of records on the page, 1 to [`SCAN_PAGE_RECORDS_MAX`].
    pub limit: usize,
    /// Continues at [`IndexPage::next`] of the previous page, at the revision of that page.
    pub after: Option<IndexPosition>,
    /// The revision to read at; `None` means that of the view. Later pages ignore this field.
    pub revision: Option<Revision>,
    /// The keys whose records the lookup returns. They apply before the limit.
    pub keys: LookupKeys,
}

/// The position of a lookup: after an index entry, at a revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexPosition {
    entry: Vec<u8>,
    revision: Revision,
}

/// The version of a position's byte form.
const POSITION_VERSION: u8 = 1;

/// Precedes the entry of a position that is past the matches of its lookup, among the times in text. No entry begins so.
const AMONG_TEXTS: &[u8] = &[u8::MAX];

impl IndexPosition {
    /// Returns the revision that the lookup reads at.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the key of the entry; `None` if the position was made up.
    #[must_use]
    pub fn key(&self) -> Option<&[u8]> {
        key_of(self.among_texts().unwrap_or(&self.entry))
    }

    /// Returns the entry if the position is one of [`ReadView::lookup_with_text_times`] after the last match.
    fn among_texts(&self) -> Option<&[u8]> {
        self.entry.strip_prefix(AMONG_TEXTS)
    }

    /// Encodes the position for a cursor, with a checksum. The checksum detects accidental changes, not
    /// deliberate ones. A position reveals nothing that a lookup would not.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.entry.len().saturating_add(16));
        out.push(POSITION_VERSION);
        writer::number(self.revision.get(), &mut out);
        out.extend_from_slice(&self.entry);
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
            (Ok(POSITION_VERSION), Ok(revision)) => Ok(Self {
                entry: reader.rest().to_vec(),
                revision: Revision::new(revision),
            }),
            (_, _) => Err(ViewError::InvalidPosition),
        }
    }
}

/// One page of an index lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexPage {
    /// The revision of the read; the same on all pages of a lookup.
    pub revision: Revision,
    /// The records in order of their values. A record with several values in the range appears once for each
    /// of them. Values that share an entry, because they are long and begin alike, count as the smallest one.
    pub records: Vec<Record>,
    /// The position of the next page; `None` on the last page.
    pub next: Option<IndexPosition>,
}

impl IndexRequest {
    /// Creates a request for all records with one value, in key order.
    #[must_use]
    pub fn equal(name: IndexName, value: Literal) -> Self {
        Self::range(name, Bound::Included(value.clone()), Bound::Included(value))
    }

    /// Creates a request for all records with a value within bounds, in order of values.
    #[must_use]
    pub const fn range(name: IndexName, from: Bound<Literal>, to: Bound<Literal>) -> Self {
        Self {
            name,
            from,
            to,
            direction: Direction::Ascending,
            limit: SCAN_PAGE_RECORDS_MAX,
            after: None,
            revision: None,
            keys: LookupKeys::All,
        }
    }

    /// Restricts the request to records with these leading fields: a value or a [`tuple()`]. Its bounds so far apply to
    /// the fields that follow.
    #[must_use]
    pub fn within(mut self, leading: &Literal) -> Self {
        let joined = |value: Literal| tuple(&[leading.clone(), value]);
        self.from = match (self.from, &self.to) {
            (Bound::Unbounded, Bound::Unbounded) => Bound::Included(leading.clone()),
            // The least value. Null precedes it, but is not less than any value.
            (Bound::Unbounded, _) => Bound::Included(joined(Literal::Bool(false))),
            (from, _) => from.map(joined),
        };
        self.to = match self.to {
            Bound::Unbounded => Bound::Included(leading.clone()),
            to @ (Bound::Included(_) | Bound::Excluded(_)) => to.map(joined),
        };
        self
    }

    /// Returns the first requested entry of an index and the one after the last; `None` if no entry can match.
    ///
    /// # Errors
    ///
    /// [`ViewError::IndexFieldCount`] if a bound has more fields than the index.
    pub(crate) fn bounds(&self, definition: &IndexDefinition) -> Result<Option<Entries>, ViewError> {
        definition.bounds(&self.from, &self.to, INDEX_VALUE_BYTES_MAX)
    }
}

impl ReadView {
    /// Returns the status of all indexes, in order of their names.
    pub fn indexes(&self) -> impl Iterator<Item = IndexStatus> {
        self.state().indexes.iter().map(Index::status)
    }

    /// Returns the status of an index, if it exists.
    #[must_use]
    pub fn index(&self, name: &IndexName) -> Option<IndexStatus> {
        self.find_index(name).map(Index::status)
    }

    pub(super) fn find_index(&self, name: &IndexName) -> Option<&Index> {
        let indexes = &self.state().indexes;
        let place = indexes.binary_search_by(|index| index.definition.name().cmp(name));
        indexes.get(place.ok()?)
    }

    /// Returns one page of a lookup. All pages read the same revision (I11). Expired keys never appear,
    /// because their index entries are removed with them (D-DATA-9).
    ///
    /// # Errors
    ///
    /// If the index does not exist, is not filled yet or has failed; if the limit is out of range; if the
    /// revision is compacted, does not exist yet or lies more than [`INDEX_PAST_CHANGES_MAX`] changes back;
    /// or if a compressed value is corrupt.
    pub fn lookup(&self, request: &IndexRequest) -> Result<IndexPage, ViewError> {
        self.lookup_shown(request, None)
    }

    /// Like [`ReadView::lookup`], but returns only keys that the filter shows. [`IndexPage::next`] can
    /// contain a hidden key.
    ///
    /// # Errors
    ///
    /// Like [`ReadView::lookup`].
    pub fn lookup_shown(
        &self,
        request: &IndexRequest,
        filter: Option<&dyn KeyFilter>,
    ) -> Result<IndexPage, ViewError> {
        self.lookup_until(request, filter, || false)
    }

    /// Like [`ReadView::lookup_shown`], with a deadline for the comparison of long values, and for passing the entries of
    /// other keys than those of the request. `is_over` returns whether it has passed.
    ///
    /// # Errors
    ///
    /// Like [`ReadView::lookup`], with [`ViewError::TooManyLongValues`] and [`ViewError::TooManyOtherEntries`].
    pub fn lookup_until(
        &self,
        request: &IndexRequest,
        filter: Option<&dyn KeyFilter>,
        mut is_over: impl FnMut() -> bool,
    ) -> Result<IndexPage, ViewError> {
        if let Some(page) = Filling::new(self, request, filter, &mut is_over)?.by_short_entries()? {
            return Ok(page);
        }
        Filling::new(self, request, filter, &mut is_over)?.by_whole_values()
    }

    /// Like [`ReadView::lookup_shown`], but returns `None` if it can take long: if it has to compare long values, meets a
    /// hidden key or many other keys than those of the request, or would decompress more than `unpacked_bytes_max`.
    ///
    /// # Errors
    ///
    /// Like [`ReadView::lookup`].
    #[doc(hidden)]
    pub fn lookup_short(
        &self,
        request: &IndexRequest,
        filter: Option<&dyn KeyFilter>,
        unpacked_bytes_max: usize,
    ) -> Result<Option<IndexPage>, ViewError> {
        let mut is_over = || false;
        let filling = Filling::new(self, request, filter, &mut is_over)?;
        filling.briefly(unpacked_bytes_max).by_short_entries()
    }

    /// Like [`ReadView::lookup_until`], but selects and orders by the entries, even if they are cut. A transaction needs this,
    /// because its commit counts entries.
    ///
    /// # Errors
    ///
    /// Like [`ReadView::lookup`].
    #[doc(hidden)]
    pub fn lookup_entries(
        &self,
        request: &IndexRequest,
        filter: Option<&dyn KeyFilter>,
        mut is_over: impl FnMut() -> bool,
    ) -> Result<IndexPage, ViewError> {
        let mut filling = Filling::new(self, request, filter, &mut is_over)?;
        filling.add_entries(|_| false)?;
        filling.finish()
    }

    /// Returns the indexes that were built before their arithmetic mixed integers and floats. Queries do not use them.
    pub fn outdated_indexes(&self) -> impl Iterator<Item = &IndexName> {
        let indexes = self.state().indexes.iter();
        let outdated = indexes.filter(|index| index.is_outdated(self.arithmetic()));
        outdated.map(|index| index.definition.name())
    }

    /// Returns an index that is ready for lookups.
    fn ready_index(&self, name: &IndexName) -> Result<&Index, ViewError> {
        let index = self.find_index(name).ok_or(ViewError::IndexNotFound)?;
        match index.fill {
            Fill::Upto { .. } => Err(ViewError::IndexNotReady),
            Fill::Failed { .. } => Err(ViewError::IndexFailed),
            Fill::NoRoom { .. } => Err(ViewError::IndexLacksRoom),
            Fill::TooLarge { .. } => Err(ViewError::IndexRecordTooLarge),
            Fill::NotAsked | Fill::Complete => Ok(index),
        }
    }
}

/// The bounds of a part of an index.
type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// Calls `visit` for each entry of an index as it was at a revision, in order, with its record. `parts` must
/// be in ascending order and must not overlap.
pub(crate) fn walk<'a>(
    state: &'a State,
    index: &'a Index,
    parts: &[Bounds<'_>],
    direction: Direction,
    revision: Revision,
    mut visit: impl FnMut(&[u8], RecordRef<'a>) -> ControlFlow<()>,
) -> Result<(), ViewError> {
    let visit = |entry: &[u8], record: Option<RecordRef<'a>>| {
        record.map_or(ControlFlow::Continue(()), |record| visit(entry, record))
    };
    walk_among(
        state,
        index,
        (parts, &LookupKeys::All, None),
        direction,
        revision,
        visit,
    )
}

/// Like [`walk`], but the entries of other keys come without their records, which take most of the time to find. Many of them, and
/// of the entries that the filter hides, do not come at all.
fn walk_among<'a>(
    state: &'a State,
    index: &'a Index,
    (parts, keys, filter): (&[Bounds<'_>], &LookupKeys, Option<&dyn KeyFilter>),
    direction: Direction,
    revision: Revision,
    mut visit: impl FnMut(&[u8], Option<RecordRef<'a>>) -> ControlFlow<()>,
) -> Result<(), ViewError> {
    let record_of = |entry: &'a [u8]| newest(state, key_of(entry).filter(|key| keys.contains(key))?);
    let mut present = Ordered {
        index,
        parts: parts.iter(),
        part: None,
        direction,
        seeker: Seeker::new(keys, filter),
    };
    if revision == state.revision {
        for entry in present {
            if visit(entry, record_of(entry)).is_break() {
                break;
            }
        }
        return Ok(());
    }
    let past = Past::collect(state, index, parts, revision)?;
    // Keys that have changed since come from `past`, all others from the current index.
    let mut unchanged = core::iter::from_fn(|| {
        present.find(|entry| key_of(entry).is_some_and(|key| !past.changed.contains(key)))
    })
    .peekable();
    let mut changed = past.entries(direction).peekable();
    loop {
        let is_unchanged_first = match (unchanged.peek(), changed.peek()) {
            (None, None) => return Ok(()),
            (Some(_), None) => true,
            (None, Some(_)) => false,
            (Some(unchanged), Some((changed, _))) => match direction {
                Direction::Ascending => unchanged.cmp(changed) == Ordering::Less,
                Direction::Descending => unchanged.cmp(changed) == Ordering::Greater,
            },
        };
        let flow = if is_unchanged_first {
            let entry = unchanged.next().unwrap_or_default();
            visit(entry, record_of(entry))
        } else {
            let found = changed.next();
            found.map_or(ControlFlow::Continue(()), |(entry, record)| {
                visit(entry, keys.contains(record.key()).then_some(record))
            })
        };
        if flow.is_break() {
            return Ok(());
        }
    }
}

/// The keys that have changed since a revision, and their entries as they were then.
struct Past<'a> {
    changed: BTreeSet<&'a [u8]>,
    entries: BTreeMap<Vec<u8>, RecordRef<'a>>,
}

impl<'a> Past<'a> {
    fn collect(
        state: &'a State,
        index: &Index,
        parts: &[Bounds<'_>],
        revision: Revision,
    ) -> Result<Self, ViewError> {
        let behind = Place {
            revision,
            order: u32::MAX,
        };
        let mut past = Self {
            changed: BTreeSet::new(),
            entries: BTreeMap::new(),
        };
        for (count, (_, cell)) in state.changes.after(behind).enumerate() {
            if count >= INDEX_PAST_CHANGES_MAX {
                return Err(ViewError::TooManyChanges { revision });
            }
            let key = change::stored(cell).key;
            if !key.starts_with(index.definition.prefix()) || !past.changed.insert(key) {
                continue;
            }
            let then = state.in_force(state.newest(key), revision);
            let record = then.and_then(|version| RecordRef::new(key, version));
            let Some(record) = record.filter(|record| index.covers(key, record.mod_revision())) else {
                continue;
            };
            for mut entry in index.values(&scope(&record)) {
                entry.extend_from_slice(key);
                if is_in(&entry, parts) {
                    past.entries.insert(entry, record);
                }
            }
        }
        Ok(past)
    }

    fn entries(&self, direction: Direction) -> impl Iterator<Item = (&[u8], RecordRef<'a>)> {
        let mut entries = self.entries.iter();
        core::iter::from_fn(move || {
            let (entry, record) = match direction {
                Direction::Ascending => entries.next(),
                Direction::Descending => entries.next_back(),
            }?;
            Some((entry.as_slice(), *record))
        })
    }
}

/// The entries of several parts, in either direction.
struct Ordered<'a, 'p> {
    index: &'a Index,
    parts: core::slice::Iter<'p, Bounds<'p>>,
    /// The bounds of the current part, and its remaining entries.
    part: Option<(Bounds<'p>, tree::Range<'a>)>,
    direction: Direction,
    seeker: Option<Seeker<'p>>,
}

impl<'a: 'p, 'p> Iterator for Ordered<'a, 'p> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let index = self.index;
        loop {
            if let Some(((start, end), range)) = &mut self.part
                && let Some((entry, _)) = match self.direction {
                    Direction::Ascending => range.next(),
                    Direction::Descending => range.next_back(),
                }
            {
                if let Some(seeker) = &mut self.seeker
                    && let Some(bound) = seeker.after(entry, self.direction)
                {
                    *range = index.entries.range(match self.direction {
                        Direction::Ascending => (Bound::Included(bound.as_slice()), *end),
                        Direction::Descending => (*start, Bound::Excluded(bound.as_slice())),
                    });
                }
                return Some(entry);
            }
            let bounds = *match self.direction {
                Direction::Ascending => self.parts.next(),
                Direction::Descending => self.parts.next_back(),
            }?;
            self.part = Some((bounds, index.entries.range(bounds)));
        }
    }
}

/// Returns whether a position lies within one of these parts, which are in ascending order.
fn is_in(at: &[u8], parts: &[Bounds<'_>]) -> bool {
    let begun = parts.partition_point(|(start, _)| within(at, (*start, Bound::Unbounded)));
    parts
        .get(..begun)
        .and_then(<[_]>::last)
        .is_some_and(|part| within(at, *part))
}

/// Returns the live record of a key.
fn newest<'a>(state: &'a State, key: &'a [u8]) -> Option<RecordRef<'a>> {
    let cell = state.live.get(key)?;
    RecordRef::new(key, VersionCell::alone(cell))
}

/// Returns whether a position lies within the requested bounds.
fn within(at: &[u8], (start, end): Bounds<'_>) -> bool {
    let is_after = match start {
        Bound::Included(start) => at >= start,
        Bound::Excluded(start) => at > start,
        Bound::Unbounded => true,
    };
    let is_before = match end {
        Bound::Included(end) => at <= end,
        Bound::Excluded(end) => at < end,
        Bound::Unbounded => true,
    };
    is_after && is_before
}

/// Returns the key at the end of an index entry.
pub(crate) fn key_of(entry: &[u8]) -> Option<&[u8]> {
    entry.get(crate::index::value_len(entry)?..)
}
