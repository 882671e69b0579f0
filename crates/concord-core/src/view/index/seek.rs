//! Lets a lookup seek past the entries of other tables and of hidden ranges.
//!
//! The entries of one value are in the order of their keys, so those that a lookup can return lie in a few ranges. A seek costs
//! as much as several entries. So it is made only within a value that has many, and distinct values are passed one by one.

use alloc::vec::Vec;
use core::cell::OnceCell;

use super::LookupKeys;
use crate::index::value_len;
use crate::key::KeyRange;
use crate::tree::prefix_end;
use crate::view::{Direction, KeyFilter, pieces};

/// Only one of so many entries is examined, so a lookup that passes nothing pays little.
const ENTRIES_BETWEEN_SAMPLES: usize = 8;

/// Decides where a walk through the entries of an index continues.
pub(super) struct Seeker<'a> {
    keys: &'a LookupKeys,
    filter: Option<&'a dyn KeyFilter>,
    /// The ranges outside of which no key is returned, in ascending order. Short lookups never need them.
    wanted: OnceCell<Vec<KeyRange>>,
    entries: usize,
    sample: &'a [u8],
}

impl<'a> Seeker<'a> {
    /// Returns `None` if no range of keys is excluded.
    pub(super) fn new(keys: &'a LookupKeys, filter: Option<&'a dyn KeyFilter>) -> Option<Self> {
        if filter.is_none() && !matches!(keys, LookupKeys::Range(_)) {
            return None;
        }
        Some(Self {
            keys,
            filter,
            wanted: OnceCell::new(),
            entries: 0,
            sample: &[],
        })
    }

    /// Takes each entry of the walk. Returns a bound if nothing between the two is wanted: the new start, included, or in a
    /// descending walk the new end, excluded.
    #[inline]
    pub(super) fn after(&mut self, entry: &'a [u8], direction: Direction) -> Option<Vec<u8>> {
        self.entries += 1;
        if !self.entries.is_multiple_of(ENTRIES_BETWEEN_SAMPLES) {
            return None;
        }
        let before = core::mem::replace(&mut self.sample, entry);
        let (value, key) = entry.split_at_checked(value_len(entry)?)?;
        if !before.starts_with(value) {
            return None;
        }
        self.bound(value, key, direction)
    }

    fn bound(&self, value: &[u8], key: &[u8], direction: Direction) -> Option<Vec<u8>> {
        let wanted = self
            .wanted
            .get_or_init(|| pieces(&self.keys.range(), self.filter, Direction::Ascending));
        let ended = wanted.partition_point(|range| range.end().is_some_and(|end| end <= key));
        let (earlier, later) = wanted.split_at_checked(ended)?;
        if later.first().is_some_and(|range| range.contains(key)) {
            return None;
        }
        match direction {
            Direction::Ascending => match later.first() {
                Some(next) => Some([value, next.start()].concat()),
                None => prefix_end(value),
            },
            Direction::Descending => {
                let end = earlier.last().and_then(KeyRange::end);
                Some([value, end.unwrap_or_default()].concat())
            }
        }
    }
}
