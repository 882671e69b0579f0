//! Compares whole values where the entries of an index are cut.
//!
//! An entry has only the start of a long string. The entries that are equal up to the end of such a field form a *group*.
//! Groups are in the order of their whole values, but the entries within a group are not. A reader therefore visits a group
//! completely, finds each whole value in its record, and [sorts](super::Sorter) by that.
//!
//! A whole value is encoded like the value of an entry, without the cut. So both kinds can be compared with each other.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::Bound;

use super::extract::{Detail, WHOLE, fields_in, is_cut};
use super::{Entries, Index, scope};
use crate::expr::Literal;
use crate::limits::INDEX_VALUE_BYTES_MAX;
use crate::record::RecordRef;
use crate::tree::prefix_end;
use crate::view::{Direction, IndexRequest, ViewError};

/// The values that a lookup asks for.
#[derive(Debug)]
pub(crate) struct Wanted<'a> {
    index: &'a Index,
    /// The bounds of the whole values.
    values: Entries,
    /// The number of leading fields that have one value in all matches. They need no sorting, even if they are cut.
    fixed: usize,
}

impl<'a> Wanted<'a> {
    pub(crate) fn new(index: &'a Index, request: &IndexRequest) -> Result<Self, ViewError> {
        let definition = &index.definition;
        let values = definition.bounds(&request.from, &request.to, WHOLE)?;
        Ok(Self {
            index,
            values: values.unwrap_or_default(),
            fixed: definition.fixed_fields(&request.from, &request.to),
        })
    }

    /// Returns the request whose entries include those of all matches. It has each group completely, or not at all.
    pub(crate) fn widened(&self, request: &IndexRequest) -> IndexRequest {
        let definition = &self.index.definition;
        IndexRequest {
            from: definition.widened(&request.from, self.fixed),
            to: definition.widened(&request.to, self.fixed),
            ..request.clone()
        }
    }

    /// Returns the start that an entry shares with the others of its group. `None`: it needs no sorting.
    pub(crate) fn group<'e>(&self, entry: &'e [u8]) -> Option<&'e [u8]> {
        group_of(entry, self.fixed)
    }

    /// Returns the whole value behind an entry of a record, if the lookup asks for it. If several items of a list share the
    /// entry, this is the smallest one within the bounds.
    pub(crate) fn whole(&self, value: &[u8], record: &RecordRef<'_>) -> Option<Vec<u8>> {
        let definition = &self.index.definition;
        let scope = scope(record).with_arithmetic(self.index.arithmetic());
        let mut choices = alloc::vec![BTreeSet::from([definition.header()])];
        for (number, (extractor, field)) in definition.extractors().zip(fields_in(value)).enumerate() {
            let field = value.get(field)?;
            if !is_cut(field) {
                choices.push(BTreeSet::from([field.to_vec()]));
                continue;
            }
            let found = extractor.find_exactly(&scope, definition.is_lower(number), Detail::WholeOf(field));
            choices.push(found.values);
        }
        let (start, end) = &self.values;
        least(&choices, start).filter(|whole| whole < end)
    }
}

/// Returns the smallest value from `start` on that consists of one choice for each field.
fn least(fields: &[BTreeSet<Vec<u8>>], start: &[u8]) -> Option<Vec<u8>> {
    let Some((choices, later_fields)) = fields.split_first() else {
        return start.is_empty().then(Vec::new);
    };
    choices.iter().find_map(|choice| {
        let rest = match start.strip_prefix(choice.as_slice()) {
            Some(rest_of_start) => least(later_fields, rest_of_start)?,
            None if choice.as_slice() > start => least(later_fields, &[])?,
            None => return None,
        };
        Some([choice.as_slice(), &rest].concat())
    })
}

/// Returns an entry up to the end of its first cut field after the `fixed` ones. `None`: no such field is cut.
#[inline]
pub(crate) fn group_of(entry: &[u8], fixed: usize) -> Option<&[u8]> {
    if entry.len() <= INDEX_VALUE_BYTES_MAX {
        return None;
    }
    let mut fields = fields_in(entry).skip(fixed);
    let cut = fields.find(|field| entry.get(field.clone()).is_some_and(is_cut))?;
    entry.get(..cut.end)
}

/// Returns the bytes that a walk in this direction passes directly before a group. For a single field, this holds among
/// whole values too.
#[doc(hidden)]
#[must_use]
pub fn group_start(group: &[u8], direction: Direction) -> Vec<u8> {
    match direction {
        Direction::Ascending => group.to_vec(),
        Direction::Descending => {
            let without_terminator = group.get(..group.len().saturating_sub(2));
            without_terminator.and_then(prefix_end).unwrap_or_default()
        }
    }
}

/// Returns false if no field of a bound is cut. This costs less than to encode it.
pub(crate) fn may_be_cut(bound: &Bound<Literal>) -> bool {
    let len = match bound {
        Bound::Included(Literal::String(text)) | Bound::Excluded(Literal::String(text)) => text.len(),
        Bound::Included(Literal::Bytes(bytes)) | Bound::Excluded(Literal::Bytes(bytes)) => bytes.len(),
        Bound::Included(_) | Bound::Excluded(_) | Bound::Unbounded => 0,
    };
    // A letter can take more bytes in lower case.
    len > INDEX_VALUE_BYTES_MAX / 2
}
