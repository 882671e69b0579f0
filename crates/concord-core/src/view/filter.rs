//! Filters that hide keys from a reader, for example because of missing rights.
//!
//! This module does not know the reason. A filter applies before every limit: hidden keys do not count
//! towards a page. They influence a page in one way only: it ends early if skipping them takes too long.

use alloc::vec::Vec;
use core::fmt;

use super::Direction;
use crate::key::KeyRange;
use crate::limits::HIDDEN_KEYS_MAX;

/// Decides which keys a reader may see.
pub trait KeyFilter: fmt::Debug + Send + Sync {
    /// Returns whether the reader may see this key.
    fn shows(&self, key: &[u8]) -> bool;

    /// Returns whether the reader may see every key of a range, whether it exists or not. The answer must not depend on
    /// the stored keys. `false` is always safe, but a read then asks about each key.
    fn shows_all(&self, _range: &KeyRange) -> bool {
        false
    }

    /// Returns the ranges outside of which all keys are hidden. They are in order and do not touch each
    /// other. A scan seeks from one to the next.
    fn ranges(&self) -> &[KeyRange];

    /// Returns whether a page ends after it has skipped this many hidden keys. It is asked once for each of them.
    ///
    /// The default is a fixed number, from which a reader can learn how many hidden keys lie in a range. A filter
    /// that has a clock should decide by time.
    fn ends_page(&self, hidden: usize) -> bool {
        hidden >= HIDDEN_KEYS_MAX
    }
}

/// Returns the filter that a read of a range needs: none if the reader may see all of it.
pub fn filter_in<'f>(filter: Option<&'f dyn KeyFilter>, range: &KeyRange) -> Option<&'f dyn KeyFilter> {
    filter.filter(|filter| !filter.shows_all(range))
}

/// Returns the parts of a range that may contain visible keys, in the order of a scan.
pub fn pieces(range: &KeyRange, filter: Option<&dyn KeyFilter>, direction: Direction) -> Vec<KeyRange> {
    let Some(filter) = filter else {
        return Vec::from([range.clone()]);
    };
    let within = range
        .overlapping(filter.ranges())
        .map(|shown| shown.intersection(range));
    let mut pieces: Vec<KeyRange> = within.filter(|piece| !piece.is_empty()).collect();
    if direction == Direction::Descending {
        pieces.reverse();
    }
    pieces
}
