//! Indexes of several fields, or in lower case: their entries, and the entries that a lookup asks for.
//!
//! The value of an entry is [`TUPLE`], the number of fields, and one encoded value for each field. A field without a
//! value is [`NULL`], which precedes all values, so that a lookup by the fields before it finds the record. No encoded
//! value is a prefix of another, so entries are ordered field by field.
//!
//! The bounds of a lookup are single constants in the released interfaces and calls. A tuple therefore travels inside
//! a constant: see [`tuple()`].

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Bound;

use super::extract::{
    Detail, IRREGULAR, NULL, PARTLY_KNOWN, TUPLE, WHOLE, encode, encode_field, encode_field_upto, is_cut,
};
use super::{Extractor, IndexDefinition, VALUES_END, VALUES_START};
use crate::codec::reader::Reader;
use crate::expr::{Datum, Literal, Scope};
use crate::limits::INDEX_ENTRIES_PER_RECORD_MAX;
use crate::tree::prefix_end;
use crate::view::ViewError;

/// The start of the bytes that stand for a tuple. The encoded constants of its fields follow.
const MARK: &[u8] = b"\xff\x00concord tuple\x01";

/// A field of an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexField {
    pub(crate) extractor: Extractor,
    pub(crate) is_lower: bool,
}

impl IndexField {
    /// Creates a field with the values that an extractor finds.
    #[must_use]
    pub const fn new(extractor: Extractor) -> Self {
        Self {
            extractor,
            is_lower: false,
        }
    }

    /// Converts strings to lower case, in records and in lookups, by the simple mapping of Unicode 17.0.
    #[must_use]
    pub const fn lower(mut self) -> Self {
        self.is_lower = true;
        self
    }
}

impl fmt::Display for IndexField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_lower {
            write!(f, "lower({})", self.extractor)
        } else {
            self.extractor.fmt(f)
        }
    }
}

/// Returns the constant that stands for the leading fields of an index, in the bounds of an
/// [`IndexRequest`](crate::view::IndexRequest). A field that is itself such a constant adds all of its fields.
#[must_use]
pub fn tuple(fields: &[Literal]) -> Literal {
    let mut bytes = MARK.to_vec();
    for field in fields {
        match encoded_fields(field) {
            Some(several) => bytes.extend_from_slice(several),
            None => field.encode(&mut bytes),
        }
    }
    Literal::Bytes(bytes)
}

/// Returns the constant that looks up these bytes, even if they begin like a [`tuple()`].
#[must_use]
pub fn literal_of_bytes(value: &[u8]) -> Literal {
    let literal = Literal::Bytes(value.to_vec());
    if !value.starts_with(MARK) {
        return literal;
    }
    let mut wrapped = MARK.to_vec();
    literal.encode(&mut wrapped);
    Literal::Bytes(wrapped)
}

fn encoded_fields(literal: &Literal) -> Option<&[u8]> {
    let Literal::Bytes(bytes) = literal else {
        return None;
    };
    bytes.strip_prefix(MARK)
}

/// Returns the fields of a tuple, and one more than `most` at most. `None`: the constant is a single value.
#[must_use]
pub fn fields_of(literal: &Literal, most: usize) -> Option<Vec<Literal>> {
    let (mut reader, mut fields) = (Reader::new(encoded_fields(literal)?), Vec::new());
    while reader.left() > 0 && fields.len() <= most {
        fields.push(Literal::decode(&mut reader).ok()?);
    }
    Some(fields)
}

/// The entries of a lookup: the first bound is included, the second excluded. They can be crossed.
pub(crate) type Entries = (Vec<u8>, Vec<u8>);

impl IndexDefinition {
    /// Returns the bytes with which all values of the index begin.
    pub(crate) fn header(&self) -> Vec<u8> {
        match u8::try_from(self.fields.len()) {
            Ok(count @ 1..) => alloc::vec![TUPLE, count],
            Ok(0) | Err(_) => Vec::new(),
        }
    }

    /// Returns the encoded values of a record by the newest rules, in order. The entries for queries follow them.
    #[must_use]
    pub(crate) fn values_of(&self, scope: &Scope<'_>) -> BTreeSet<Vec<u8>> {
        if self.fields.is_empty() {
            return self
                .extractor
                .find_exactly(scope, false, Detail::Entries)
                .entries();
        }
        let (mut tuples, mut has_value, mut is_irregular) = (alloc::vec![self.header()], false, false);
        for field in &self.fields {
            let mut found = field
                .extractor
                .find_exactly(scope, field.is_lower, Detail::Entries);
            if !found.is_whole() || tuples.len() * found.values.len() > INDEX_ENTRIES_PER_RECORD_MAX {
                return [alloc::vec![PARTLY_KNOWN]].into();
            }
            has_value |= !found.values.is_empty();
            is_irregular |= found.is_irregular || found.values.len() > 1;
            if found.values.is_empty() {
                found.values.insert(alloc::vec![NULL]);
            }
            let mut longer = Vec::with_capacity(tuples.len() * found.values.len());
            for start in &tuples {
                longer.extend(found.values.iter().map(|value| [&start[..], value].concat()));
            }
            tuples = longer;
        }
        tuples.retain(|_| has_value);
        tuples.extend(is_irregular.then(|| alloc::vec![IRREGULAR]));
        tuples.into_iter().collect()
    }

    /// Returns the entries between the bounds of a lookup; `None` if no entry can match. Strings are cut after `bytes_max`.
    pub(crate) fn bounds(
        &self,
        from: &Bound<Literal>,
        to: &Bound<Literal>,
        bytes_max: usize,
    ) -> Result<Option<Entries>, ViewError> {
        // Further fields and the key follow a value. A bound therefore lies before or after all of its entries.
        let behind = |value: Option<Vec<u8>>| value.and_then(|value| prefix_end(&value));
        let start = match (from, to) {
            (Bound::Unbounded, Bound::Unbounded) => Some(Vec::new()),
            // Null is not less than a value.
            (Bound::Unbounded, _) => Some([&self.header()[..], &VALUES_START].concat()),
            (Bound::Included(value), _) => self.encode_bound(value, bytes_max)?,
            (Bound::Excluded(value), _) => behind(self.encode_bound(value, bytes_max)?),
        };
        let end = match to {
            Bound::Unbounded => Some(VALUES_END.to_vec()),
            Bound::Included(value) => behind(self.encode_bound(value, bytes_max)?),
            Bound::Excluded(value) => self.encode_bound(value, bytes_max)?,
        };
        Ok(start.zip(end))
    }

    /// Returns the start of all entries with these leading fields; `None` if the index cannot contain them.
    fn encode_bound(&self, bound: &Literal, bytes_max: usize) -> Result<Option<Vec<u8>>, ViewError> {
        let fields = self.fields.len().max(1);
        let several = fields_of(bound, fields);
        let given = several.as_deref().unwrap_or(core::slice::from_ref(bound));
        if !(1..=fields).contains(&given.len()) {
            return Err(ViewError::IndexFieldCount { fields });
        }
        if self.fields.is_empty() {
            return Ok(given
                .first()
                .and_then(|value| encode(&Datum::literal(value), bytes_max)));
        }
        let mut encoded = self.header();
        for (value, field) in given.iter().zip(&self.fields) {
            encoded.extend(encode_field_upto(value, field.is_lower, bytes_max));
        }
        Ok(Some(encoded))
    }

    /// Returns the number of leading fields for which both bounds have the same whole value.
    pub(super) fn fixed_fields(&self, from: &Bound<Literal>, to: &Bound<Literal>) -> usize {
        let whole = |number, field| encode_field_upto(field, self.is_lower(number), WHOLE);
        let from = self.fields_of_bound(from);
        let to = self.fields_of_bound(to);
        let pairs = from.iter().zip(&to).enumerate();
        pairs
            .take_while(|(number, (from, to))| whole(*number, from) == whole(*number, to))
            .count()
    }

    /// If a field of a bound after the `fixed` ones is cut, returns the bound that includes all entries with that start.
    pub(super) fn widened(&self, bound: &Bound<Literal>, fixed: usize) -> Bound<Literal> {
        let mut leading = MARK.to_vec();
        for (number, field) in self.fields_of_bound(bound).iter().enumerate() {
            field.encode(&mut leading);
            if number >= fixed && is_cut(&encode_field(field, self.is_lower(number))) {
                return Bound::Included(Literal::Bytes(leading));
            }
        }
        bound.clone()
    }

    pub(crate) fn fields_of_bound(&self, bound: &Bound<Literal>) -> Vec<Literal> {
        let (Bound::Included(bound) | Bound::Excluded(bound)) = bound else {
            return Vec::new();
        };
        fields_of(bound, self.fields.len().max(1)).unwrap_or_else(|| alloc::vec![bound.clone()])
    }
}
