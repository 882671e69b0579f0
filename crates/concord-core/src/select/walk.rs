//! Walks the candidates of an access.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::{Bound, ControlFlow};

use super::{Access, IndexAccess};
use crate::ids::Revision;
use crate::index::{Index, Strays};
use crate::key::KeyRange;
use crate::record::RecordRef;
use crate::state::{State, VersionCell};
use crate::view::{
    Direction, KeyFilter, ReadView, Step, ViewError, key_of_entry, past, pieces, walk_entries,
};

/// How to walk the candidates.
#[derive(Clone, Copy, Debug)]
pub struct Walk<'p> {
    /// The order of the walk.
    pub direction: Direction,
    /// The revision at which the records are read.
    pub revision: Revision,
    /// Only candidates after this value and key. The value is empty in walks by key.
    pub after: Option<(&'p [u8], &'p [u8])>,
}

/// A record that may match.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a, 'v> {
    /// The key.
    pub key: &'v [u8],
    /// The encoded value by which the index finds the record; empty in walks by key.
    pub value: &'v [u8],
    /// The record; `None` if the key did not exist at that revision.
    pub record: Option<RecordRef<'a>>,
}

/// Counts the candidates of an access: one item for each of them.
pub type Steps<'a> = Box<dyn Iterator<Item = ()> + 'a>;

impl ReadView {
    /// Returns one item for each candidate of an access in the current state. This costs much less than to
    /// read the records.
    pub fn steps(&self, access: &Access) -> Steps<'_> {
        Box::new(self.cells(access).map(|_| ()))
    }

    /// Like [`ReadView::steps`], but only for the keys that a filter shows. If the filter gives up skipping the
    /// others, the steps never end.
    #[doc(hidden)]
    pub fn steps_shown<'a>(&'a self, access: &Access, filter: Option<&'a dyn KeyFilter>) -> Steps<'a> {
        let Some(filter) = filter else {
            return self.steps(access);
        };
        let mut keys: Box<dyn Iterator<Item = &'a [u8]> + 'a> = match access {
            Access::Keys(range) => {
                let pieces = pieces(range, Some(filter), Direction::Ascending).into_iter();
                Box::new(pieces.flat_map(move |piece| self.cells(&Access::Keys(piece))))
            }
            Access::Nothing | Access::Index(_) => Box::new(self.cells(access).filter_map(key_of_entry)),
        };
        let (mut hidden, mut is_endless) = (0_usize, false);
        Box::new(core::iter::from_fn(move || {
            while !is_endless && !filter.shows(keys.next()?) {
                hidden += 1;
                is_endless = filter.ends_page(hidden);
            }
            Some(())
        }))
    }

    /// Returns the keys or the index entries of an access in the current state.
    fn cells<'a>(&'a self, access: &Access) -> Box<dyn Iterator<Item = &'a [u8]> + 'a> {
        let state = self.state();
        match access {
            Access::Nothing => Box::new(core::iter::empty()),
            Access::Keys(range) => Box::new(state.live.range(range.bounds()).map(|(key, _)| key)),
            Access::Index(access) => {
                let Some(index) = find(state, access) else {
                    return Box::new(core::iter::empty());
                };
                let start = access.strays.start();
                let strays = index.entries.range((Bound::Included(&start), Bound::Unbounded));
                let spans = access.narrowed().unwrap_or_else(|| access.spans.clone());
                let entries = spans.into_iter().flat_map(|(start, end)| {
                    let bounds = (Bound::Included(&start[..]), Bound::Excluded(&end[..]));
                    index.entries.range(bounds)
                });
                Box::new(strays.chain(entries).map(|(entry, _)| entry))
            }
        }
    }

    /// Calls `visit` once for each candidate of an access, in the order of keys, or of the index and then of
    /// keys. Returns whether this order holds: records that the index contains only in part come first,
    /// without order.
    ///
    /// # Errors
    ///
    /// If the revision is compacted, does not exist yet, or lies too many changes back for an index.
    pub fn candidates<'a>(
        &'a self,
        access: &Access,
        walk: Walk<'_>,
        visit: impl FnMut(Candidate<'a, '_>) -> ControlFlow<()>,
    ) -> Result<(), ViewError> {
        self.check_revision(walk.revision)?;
        candidates(self.state(), access, walk, visit)
    }

    /// Returns whether the candidates that a filter shows come in order. They do not if the index contains some of them
    /// only in part.
    ///
    /// # Errors
    ///
    /// Like [`ReadView::candidates`].
    #[doc(hidden)]
    pub fn is_in_order(
        &self,
        access: &Access,
        revision: Revision,
        filter: Option<&dyn KeyFilter>,
    ) -> Result<bool, ViewError> {
        self.check_revision(revision)?;
        let Access::Index(access) = access else {
            return Ok(true);
        };
        are_strays(self.state(), access, revision, filter).map(|are_some| !are_some)
    }
}

/// Returns whether the index contains some records only in part, in the current state.
pub(crate) fn has_strays(state: &State, access: &IndexAccess) -> bool {
    are_strays(state, access, state.revision, None) != Ok(false)
}

fn are_strays(
    state: &State,
    access: &IndexAccess,
    revision: Revision,
    filter: Option<&dyn KeyFilter>,
) -> Result<bool, ViewError> {
    let index = find(state, access).ok_or(ViewError::IndexNotFound)?;
    let (mut are_some, mut hidden) = (false, 0_usize);
    walk_strays(state, index, access.strays, revision, |key, _| {
        hidden += 1;
        if filter.is_some_and(|filter| !filter.shows(key) && !filter.ends_page(hidden)) {
            return ControlFlow::Continue(());
        }
        are_some = true;
        ControlFlow::Break(())
    })?;
    Ok(are_some)
}

pub(crate) fn candidates<'a>(
    state: &'a State,
    access: &Access,
    walk: Walk<'_>,
    visit: impl FnMut(Candidate<'a, '_>) -> ControlFlow<()>,
) -> Result<(), ViewError> {
    match access {
        Access::Nothing => Ok(()),
        Access::Keys(range) => {
            keys(state, range, walk, visit);
            Ok(())
        }
        Access::Index(access) => entries(state, access, walk, visit),
    }
}

fn keys<'a>(
    state: &'a State,
    range: &KeyRange,
    walk: Walk<'_>,
    mut visit: impl FnMut(Candidate<'a, '_>) -> ControlFlow<()>,
) {
    let (mut start, mut end) = range.bounds();
    if let Some((_, key)) = walk.after {
        // A position outside the range must not widen it.
        match walk.direction {
            Direction::Ascending if key >= range.start() => start = Bound::Excluded(key),
            Direction::Descending if range.end().is_none_or(|end| key < end) => end = Bound::Excluded(key),
            Direction::Ascending | Direction::Descending => {}
        }
    }
    let mut show = |key: &[u8], record| {
        visit(Candidate {
            key,
            value: &[],
            record,
        })
    };
    if is_crossed(start, end) {
        return;
    }
    if walk.revision != state.revision {
        past::walk(
            state,
            (start, end),
            walk.direction,
            walk.revision,
            |step| match step {
                Step::Record(record) => show(record.key(), Some(record)),
                Step::Absent(key) => show(key, None),
            },
        );
        return;
    }
    let mut live = state.live.range((start, end));
    loop {
        let next = match walk.direction {
            Direction::Ascending => live.next(),
            Direction::Descending => live.next_back(),
        };
        let Some((key, cell)) = next else { return };
        let record = RecordRef::new(key, VersionCell::alone(cell));
        if show(key, record).is_break() {
            return;
        }
    }
}

fn is_crossed(start: Bound<&[u8]>, end: Bound<&[u8]>) -> bool {
    match (start, end) {
        (Bound::Included(start) | Bound::Excluded(start), Bound::Included(end) | Bound::Excluded(end)) => {
            start > end
        }
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
    }
}

pub(super) fn find<'a>(state: &'a State, access: &IndexAccess) -> Option<&'a Index> {
    let place = state
        .indexes
        .binary_search_by(|index| index.definition.name().cmp(access.name()));
    state.indexes.get(place.ok()?)
}

fn entries<'a>(
    state: &'a State,
    access: &IndexAccess,
    walk: Walk<'_>,
    mut visit: impl FnMut(Candidate<'a, '_>) -> ControlFlow<()>,
) -> Result<(), ViewError> {
    let index = find(state, access).ok_or(ViewError::IndexNotFound)?;
    // A record that the index contains in part may also be found by its value. It is visited once.
    let mut strays = BTreeSet::new();
    let mut is_over = false;
    walk_strays(state, index, access.strays, walk.revision, |key, record| {
        if !strays.insert(key.to_vec()) {
            return ControlFlow::Continue(());
        }
        let flow = visit(Candidate {
            key,
            value: &[],
            record: Some(record),
        });
        is_over = flow.is_break();
        flow
    })?;
    let leading = access.leading.as_deref().unwrap_or_default();
    let after = walk.after.map(|(value, key)| match access.spans.point() {
        // In an access to a single value, all entries have that value and keys decide the order.
        Some(point) if value.is_empty() => [point, key].concat(),
        Some(_) | None => [leading, value, key].concat(),
    });
    let narrowed = access.narrowed();
    let rest: Vec<_> = narrowed
        .as_ref()
        .unwrap_or(&access.spans)
        .iter()
        .filter_map(|span| rest_of(span, walk.direction, after.as_deref()))
        .collect();
    if is_over || rest.is_empty() {
        return Ok(());
    }
    walk_entries(
        state,
        index,
        &rest,
        walk.direction,
        walk.revision,
        |entry, record| {
            let key = record.key();
            if strays.contains(key) {
                return ControlFlow::Continue(());
            }
            let value = entry
                .get(leading.len()..entry.len().saturating_sub(key.len()))
                .unwrap_or_default();
            visit(Candidate {
                key,
                value,
                record: Some(record),
            })
        },
    )
}

type Bounds<'s> = (Bound<&'s [u8]>, Bound<&'s [u8]>);

/// Returns the part of a span after a position.
fn rest_of<'s>(
    (start, end): (&'s [u8], &'s [u8]),
    direction: Direction,
    after: Option<&'s [u8]>,
) -> Option<Bounds<'s>> {
    let bounds = match (direction, after) {
        (Direction::Ascending, Some(after)) if after >= start => {
            (Bound::Excluded(after), Bound::Excluded(end))
        }
        (Direction::Descending, Some(after)) if after < end => {
            (Bound::Included(start), Bound::Excluded(after))
        }
        (Direction::Ascending | Direction::Descending, _) => (Bound::Included(start), Bound::Excluded(end)),
    };
    (!is_crossed(bounds.0, bounds.1)).then_some(bounds)
}

fn walk_strays<'a>(
    state: &'a State,
    index: &'a Index,
    strays: Strays,
    revision: Revision,
    mut visit: impl FnMut(&[u8], RecordRef<'a>) -> ControlFlow<()>,
) -> Result<(), ViewError> {
    let start = strays.start();
    let bounds = (Bound::Included(&start[..]), Bound::Unbounded);
    walk_entries(
        state,
        index,
        &[bounds],
        Direction::Ascending,
        revision,
        |_, record| visit(record.key(), record),
    )
}
