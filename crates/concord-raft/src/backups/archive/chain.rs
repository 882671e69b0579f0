//! Finds out whether parts belong together (ADR 80).
//!
//! A copy of a node has the same ids as the original, and writes other entries at the same log indexes. Each part names
//! the entry before it by a checksum. So parts of two such writers either overlap with different entries, which is a
//! *fork*, or one does not follow the other.

use bytes::Bytes;
use concord_core::ids::LogIndex;

use super::part::Content;
use super::read_ahead::ReadAhead;
use super::{Archive, Catalog, Part, Series, is_gone};
use crate::consensus::checksum::checksum;
use crate::consensus::committed_entry::CommittedEntry;
use crate::storage_error::StorageError;

pub(super) const UNLINKED: &str =
    "it does not follow the part before it, as when a copy of a node wrote one of them";

/// Identifies a log entry. Its batch has random session ids and a time, so it also stands for the entries before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    pub(super) index: LogIndex,
    pub(super) checksum: u64,
}

impl Link {
    /// Returns the link to an entry.
    pub fn to(entry: &CommittedEntry) -> Self {
        let term = Bytes::copy_from_slice(&entry.term.get().to_le_bytes());
        Self {
            index: entry.index,
            checksum: checksum([term, entry.batch.clone()].into_iter()),
        }
    }

    /// Returns the log index of the entry.
    pub const fn index(self) -> LogIndex {
        self.index
    }

    /// Returns whether both are known, and differ.
    pub(super) fn conflict(one: Option<Self>, other: Option<Self>) -> bool {
        one.zip(other).is_some_and(|(one, other)| one != other)
    }
}

/// What a part says about the log: all entries with a batch after `after`, up to its end.
pub(super) struct Outline {
    part: Part,
    pub(super) after: LogIndex,
    links: Vec<Link>,
}

impl Outline {
    fn of(part: &Part, content: Result<Content, StorageError>) -> Result<Option<Self>, StorageError> {
        let content = match content {
            Err(StorageError::Corrupt { .. }) => return Ok(None),
            content => content?,
        };
        let before = |link: Link| LogIndex::new(link.index.get().saturating_sub(1));
        Ok(Some(Self {
            part: *part,
            after: content.previous.map_or(part.after, before),
            links: content
                .previous
                .into_iter()
                .chain(content.entries.iter().map(Link::to))
                .collect(),
        }))
    }

    pub(super) fn between(&self, after: LogIndex, upto: LogIndex) -> &[Link] {
        let count = |index| self.links.partition_point(|link| link.index <= index);
        self.links.get(count(after)..count(upto)).unwrap_or_default()
    }

    fn agrees(&self, other: &Self) -> bool {
        let after = self.after.max(other.after);
        let upto = self.part.end.index.min(other.part.end.index);
        self.between(after, upto) == other.between(after, upto)
    }
}

impl Archive {
    /// Returns the log index after which the parts of a series contradict each other. Reads only parts that overlap.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Version`] or [`StorageError::Io`].
    pub fn fork(&self, series: &Series) -> Result<Option<LogIndex>, StorageError> {
        let neighbours = series
            .parts
            .iter()
            .copied()
            .zip(series.parts.iter().copied().skip(1));
        let contained = series.contained.iter().map(|(part, whole)| (*whole, *part));
        let mut pairs: Vec<_> = neighbours.chain(contained).collect();
        pairs.retain(|(one, next)| next.after < one.end.index.min(next.end.index));
        pairs.sort_unstable();
        // The second part of a pair is usually the first of the next one.
        let mut order: Vec<Part> = Vec::new();
        for group in pairs.chunk_by(|one, next| one.0 == next.0) {
            order.extend(
                group
                    .first()
                    .map(|(one, _)| one)
                    .into_iter()
                    .chain(group.iter().map(|(_, other)| other)),
            );
        }
        order.dedup();
        let (mut order, mut ahead) = (order.iter(), ReadAhead::default());
        let mut read = |part: &Part| {
            order.next();
            match ahead.read(self, part, order.clone()) {
                // A merge has compared it.
                Err(error) if is_gone(&error) => Ok(None),
                content => Outline::of(part, content),
            }
        };
        let mut last: Option<(Part, Option<Outline>)> = None;
        for group in pairs.chunk_by(|one, next| one.0 == next.0) {
            let Some((first, _)) = group.first() else { continue };
            let one = match last.take() {
                Some((part, outline)) if part == *first => outline,
                Some(_) | None => read(first)?,
            };
            for (_, part) in group {
                let other = read(part)?;
                if one
                    .as_ref()
                    .zip(other.as_ref())
                    .is_some_and(|(one, other)| !one.agrees(other))
                {
                    return Ok(Some(first.after));
                }
                last = Some((*part, other));
            }
        }
        Ok(None)
    }

    /// Returns each history that can be restored, with its number. Both sides of a fork are histories: one that no
    /// node has continued gets the number of its files, or else the next free one.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Version`] or [`StorageError::Io`].
    pub fn histories(&self, catalog: &Catalog) -> Result<Vec<(u64, Catalog)>, StorageError> {
        let (mut all, mut free) = (Vec::new(), catalog.last_history() + 1..);
        for series in catalog.tips() {
            let (number, whole) = (series.id.history, catalog.clone().of_history(series.id.history));
            let Some(fork) = self.fork(series)? else {
                all.push((number, whole));
                continue;
            };
            let mut outlines = Vec::new();
            for part in series.all_parts().filter(|part| part.end.index > fork) {
                outlines.extend(self.outline(part)?);
            }
            outlines.sort_unstable_by_key(|outline| outline.part);
            let mut numbers = [number].into_iter().chain(&mut free);
            for side in sides(&outlines) {
                if !self.is_continued(catalog, side.iter().max_by_key(|one| one.part.end).copied())? {
                    let parts: Vec<_> = side.iter().map(|outline| outline.part).collect();
                    let side = whole.clone().of_side(series.id, fork, &parts);
                    all.extend(numbers.next().map(|number| (number, side)));
                }
            }
        }
        all.retain(|(_, catalog)| catalog.newest().is_some());
        all.sort_by_key(|(number, _)| *number);
        Ok(all)
    }

    /// Returns whether a later history has the entries of this part.
    fn is_continued(&self, catalog: &Catalog, last: Option<&Outline>) -> Result<bool, StorageError> {
        let Some((last, link)) = last.and_then(|last| Some((last, last.links.last()?))) else {
            return Ok(false);
        };
        let later = catalog
            .series()
            .iter()
            .filter(|series| series.id > last.part.series);
        for part in later.flat_map(|series| &series.parts) {
            let has_it = part.after < link.index && link.index <= part.end.index;
            if has_it && self.outline(part)?.is_some_and(|other| other.agrees(last)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns `None` for a damaged part, which says nothing.
    pub(super) fn outline(&self, part: &Part) -> Result<Option<Outline>, StorageError> {
        Outline::of(part, self.read_part(part))
    }
}

/// Divides parts, which are sorted by their start, into groups without a contradiction.
fn sides(outlines: &[Outline]) -> Vec<Vec<&Outline>> {
    let mut sides: Vec<Vec<&Outline>> = Vec::new();
    for next in outlines {
        let (mut is_placed, mut shared) = (false, Vec::new());
        for side in &mut sides {
            let agreeing = side.iter().copied().take_while(|one| one.agrees(next));
            let agreeing: Vec<_> = agreeing.collect();
            let reaches = side.iter().any(|one| one.part.end.index >= next.part.after);
            if agreeing.len() == side.len() && reaches {
                side.push(next);
                is_placed = true;
            } else if agreeing.len() > shared.len() {
                shared = agreeing;
            }
        }
        if !is_placed {
            shared.push(next);
            sides.push(shared);
        }
    }
    sides
}
