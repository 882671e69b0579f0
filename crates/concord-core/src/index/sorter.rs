//! Sorts records by their whole values and then by their keys, and keeps only the first ones.
//!
//! A whole value can be as long as its record. So only [`KEPT_BYTES_MAX`] of them stay in memory, and a comparison reads the
//! others from their records again. Not here: what a group is ([`whole`](super::whole)).

use alloc::borrow::Cow;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cmp::Ordering;

use super::Extractor;
use super::whole::{Wanted, group_of};
use crate::expr::Arithmetic;
use crate::record::RecordRef;
use crate::view::Direction;

/// The most bytes of whole values that a sorter keeps.
const KEPT_BYTES_MAX: usize = 8 << 20;

/// The first records in the order of a query or a lookup.
#[derive(Debug)]
pub struct Sorter<'a> {
    source: Source<'a>,
    direction: Direction,
    most: usize,
    /// Only records after this whole value and key count.
    after: Option<(Vec<u8>, Vec<u8>)>,
    items: BTreeSet<Item<'a>>,
    kept_bytes: usize,
}

/// Where whole values come from.
#[derive(Clone, Copy, Debug)]
enum Source<'a> {
    /// The order is that of keys, and all values are empty.
    Keys,
    Order(&'a Extractor, Arithmetic),
    Lookup(&'a Wanted<'a>),
}

#[derive(Debug)]
struct Item<'a> {
    /// The value as an index entry has it.
    value: Vec<u8>,
    /// The length of its group, if it has one.
    group_len: Option<usize>,
    whole: Option<Vec<u8>>,
    record: RecordRef<'a>,
    source: Source<'a>,
}

impl<'a> Sorter<'a> {
    /// Creates a sorter that keeps `most` records, in the order of an extractor's sort keys, or else of their keys.
    #[must_use]
    pub fn new(
        order: Option<&'a Extractor>,
        arithmetic: Arithmetic,
        direction: Direction,
        most: usize,
    ) -> Self {
        let source = order.map_or(Source::Keys, |order| Source::Order(order, arithmetic));
        Self::of(source, direction, most)
    }

    /// Creates a sorter for entries. It drops those whose whole values the lookup does not ask for.
    pub(crate) const fn of_lookup(wanted: &'a Wanted<'a>, direction: Direction, most: usize) -> Self {
        Self::of(Source::Lookup(wanted), direction, most)
    }

    const fn of(source: Source<'a>, direction: Direction, most: usize) -> Self {
        Self {
            source,
            direction,
            most,
            after: None,
            items: BTreeSet::new(),
            kept_bytes: 0,
        }
    }

    /// Accepts only records after a position whose value is not cut.
    pub fn start_after(&mut self, value: Vec<u8>, key: Vec<u8>) {
        self.after = Some((value, key));
    }

    /// Accepts only records after one whose value is cut. Returns false if the record does not have that value.
    pub fn start_after_record(&mut self, value: &[u8], record: &RecordRef<'_>) -> bool {
        let whole = self.source.whole(value, record);
        self.after = whole.map(|whole| (whole, record.key().to_vec()));
        self.after.is_some()
    }

    /// Adds a record with its sort key, or with the value of its entry. Returns whether it counts, even if it is not kept.
    pub fn insert(&mut self, value: Vec<u8>, record: RecordRef<'a>) -> bool {
        let mut whole = None;
        if group_of(&value, 0).is_some() {
            whole = self.source.whole(&value, &record);
            if whole.is_none() {
                return false;
            }
        }
        if !self.is_after_start(whole.as_ref().unwrap_or(&value), record.key()) {
            return false;
        }
        let whole = whole.filter(|whole| self.kept_bytes + whole.len() <= KEPT_BYTES_MAX);
        self.kept_bytes += whole.as_ref().map_or(0, Vec::len);
        self.items.insert(Item {
            group_len: self.source.group(&value).map(<[u8]>::len),
            value,
            whole,
            record,
            source: self.source,
        });
        if self.items.len() > self.most {
            self.remove_first(self.direction.reversed());
        }
        true
    }

    /// Removes the first record, and returns it with the value that it was added with.
    pub fn pop(&mut self) -> Option<(Vec<u8>, RecordRef<'a>)> {
        let item = self.remove_first(self.direction)?;
        Some((item.value, item.record))
    }

    fn remove_first(&mut self, direction: Direction) -> Option<Item<'a>> {
        let item = match direction {
            Direction::Ascending => self.items.pop_first(),
            Direction::Descending => self.items.pop_last(),
        }?;
        self.kept_bytes -= item.whole.as_ref().map_or(0, Vec::len);
        Some(item)
    }

    fn is_after_start(&self, whole: &[u8], key: &[u8]) -> bool {
        let Some((start_value, start_key)) = &self.after else {
            return true;
        };
        let start = (start_value.as_slice(), start_key.as_slice());
        match self.direction {
            Direction::Ascending => (whole, key) > start,
            Direction::Descending => (whole, key) < start,
        }
    }
}

impl Source<'_> {
    fn whole(self, value: &[u8], record: &RecordRef<'_>) -> Option<Vec<u8>> {
        match self {
            Self::Keys => None,
            Self::Order(extractor, arithmetic) => extractor.whole_sort_key(value, record, arithmetic),
            Self::Lookup(wanted) => wanted.whole(value, record),
        }
    }

    fn group(self, value: &[u8]) -> Option<&[u8]> {
        match self {
            Self::Keys | Self::Order(..) => group_of(value, 0),
            Self::Lookup(wanted) => wanted.group(value),
        }
    }
}

impl Item<'_> {
    fn group(&self) -> Option<&[u8]> {
        self.value.get(..self.group_len?)
    }

    fn whole(&self) -> Cow<'_, [u8]> {
        match &self.whole {
            Some(whole) => Cow::Borrowed(whole),
            None => Cow::Owned(self.source.whole(&self.value, &self.record).unwrap_or_default()),
        }
    }
}

impl Ord for Item<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_value = match self.group() {
            Some(group) if other.group() == Some(group) => self.whole().cmp(&other.whole()),
            Some(_) | None => self.value.cmp(&other.value),
        };
        by_value.then_with(|| self.record.key().cmp(other.record.key()))
    }
}

impl PartialOrd for Item<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Item<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Item<'_> {}
