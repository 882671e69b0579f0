//! Walks the keys as they were at an older revision. Merges live records and tombstones, and follows each
//! back to the version in force at that revision.

use core::cmp::Ordering;
use core::ops::{Bound, ControlFlow};

use super::scan::Direction;
use crate::ids::Revision;
use crate::key::KeyRange;
use crate::record::RecordRef;
use crate::state::{State, VersionCell};
use crate::tree;

/// What a walk found for one key.
pub(crate) enum Step<'a> {
    /// The key existed at that revision.
    Record(RecordRef<'a>),
    /// The key did not exist.
    Absent(&'a [u8]),
}

/// Calls `visit`, in order, for each key within `bounds` that exists or has a tombstone. `visit` gets the
/// state of the key at `revision`.
pub(crate) fn walk<'a>(
    state: &'a State,
    bounds: (Bound<&[u8]>, Bound<&[u8]>),
    direction: Direction,
    revision: Revision,
    visit: impl FnMut(Step<'a>) -> ControlFlow<()>,
) {
    let _ = steps(state, bounds, direction, revision).try_for_each(visit);
}

/// Returns the records that a range had at a revision, in ascending order.
pub(crate) fn records<'a>(
    state: &'a State,
    range: &KeyRange,
    revision: Revision,
) -> impl Iterator<Item = RecordRef<'a>> + use<'a> {
    steps(state, range.bounds(), Direction::Ascending, revision).filter_map(|step| match step {
        Step::Record(record) => Some(record),
        Step::Absent(_) => None,
    })
}

/// Returns what [`walk`] visits.
pub(super) fn steps<'a>(
    state: &'a State,
    bounds: (Bound<&[u8]>, Bound<&[u8]>),
    direction: Direction,
    revision: Revision,
) -> impl Iterator<Item = Step<'a>> + use<'a> {
    let mut live = Ordered {
        range: state.live.range(bounds),
        direction,
    }
    .peekable();
    let mut tombstones = Ordered {
        range: state.tombstones.range(bounds),
        direction,
    }
    .peekable();
    core::iter::from_fn(move || {
        // A key has either a live record or a tombstone, never both.
        let is_live_first = match (live.peek(), tombstones.peek()) {
            (None, None) => return None,
            (Some(_), None) => true,
            (None, Some(_)) => false,
            (Some((live, _)), Some((tombstone, _))) => match direction {
                Direction::Ascending => live.cmp(tombstone) == Ordering::Less,
                Direction::Descending => live.cmp(tombstone) == Ordering::Greater,
            },
        };
        let (key, newest) = if is_live_first {
            live.next()
        } else {
            tombstones.next()
        }?;
        let then = state.in_force(Some(newest), revision);
        Some(
            then.and_then(|version| RecordRef::new(key, version))
                .map_or(Step::Absent(key), Step::Record),
        )
    })
}

/// The newest versions of the keys, in either direction.
struct Ordered<'a> {
    range: tree::Range<'a>,
    direction: Direction,
}

impl<'a> Iterator for Ordered<'a> {
    type Item = (&'a [u8], VersionCell<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let (key, cell) = match self.direction {
            Direction::Ascending => self.range.next(),
            Direction::Descending => self.range.next_back(),
        }?;
        Some((key, VersionCell::alone(cell)))
    }
}
