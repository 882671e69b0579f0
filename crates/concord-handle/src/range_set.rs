//! A set of keys, as ranges that neither overlap nor touch.

use std::collections::BTreeMap;
use std::ops::Bound;

use concord_core::key::KeyRange;

/// The ranges by their starts.
#[derive(Debug, Default)]
pub(crate) struct RangeSet(BTreeMap<Vec<u8>, KeyRange>);

impl RangeSet {
    /// Adds a range, and merges it with those that it overlaps or touches.
    pub(crate) fn insert(&mut self, mut range: KeyRange) {
        if range.is_empty() {
            return;
        }
        let upto_end = range.end().map_or(Bound::Unbounded, Bound::Included);
        let near = self.0.range::<[u8], _>((Bound::Unbounded, upto_end)).rev();
        let merged: Vec<KeyRange> = near
            .map(|(_, other)| other.clone())
            .take_while(|other| other.end().is_none_or(|end| end >= range.start()))
            .collect();
        for other in merged {
            self.0.remove(other.start());
            let start = range.start().min(other.start()).to_vec();
            range = match range.end().zip(other.end()) {
                Some((one, other)) => KeyRange::between(start, one.max(other).to_vec()),
                None => KeyRange::from(start),
            };
        }
        self.0.insert(range.start().to_vec(), range);
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &KeyRange> {
        self.0.values()
    }

    /// Returns the range that contains a key.
    pub(crate) fn around(&self, key: &[u8]) -> Option<&KeyRange> {
        self.last(Bound::Included(key))
            .filter(|range| range.contains(key))
    }

    /// Returns the last part of the set that lies in `range`.
    pub(crate) fn last_in(&self, range: &KeyRange) -> Option<KeyRange> {
        let last = self.last(range.end().map_or(Bound::Unbounded, Bound::Excluded))?;
        Some(last.intersection(range)).filter(|part| !part.is_empty())
    }

    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.iter().any(|range| other.last_in(range).is_some())
    }

    fn last(&self, start: Bound<&[u8]>) -> Option<&KeyRange> {
        let mut before = self.0.range::<[u8], _>((Bound::Unbounded, start));
        before.next_back().map(|(_, range)| range)
    }
}

impl FromIterator<KeyRange> for RangeSet {
    fn from_iter<I: IntoIterator<Item = KeyRange>>(ranges: I) -> Self {
        let mut set = Self::default();
        ranges.into_iter().for_each(|range| set.insert(range));
        set
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn range((start, end): (u8, u8)) -> KeyRange {
        match end {
            9 => KeyRange::from(vec![start]),
            _ => KeyRange::between(vec![start], vec![end]),
        }
    }

    proptest! {
        #[test]
        fn it_has_the_keys_of_its_ranges_in_the_fewest_parts(
            bounds in prop::collection::vec((0..9_u8, 0..10_u8), 0..6),
            asked in (0..9_u8, 0..10_u8),
        ) {
            let (ranges, asked): (Vec<_>, _) = (bounds.into_iter().map(range).collect(), range(asked));
            let set: RangeSet = ranges.iter().cloned().collect();
            let has = |key: u8| ranges.iter().any(|range| range.contains(&[key]));
            prop_assert!((0..10).all(|key| set.around(&[key]).is_some() == has(key)));
            let starts = (0..10).filter(|key| has(*key) && (*key == 0 || !has(key - 1)));
            prop_assert_eq!(set.iter().count(), starts.count());
            let overlaps = (0..10).any(|key| has(key) && asked.contains(&[key]));
            prop_assert_eq!(set.last_in(&asked).is_some(), overlaps);
        }
    }
}
