//! Extracts the values of records, and encodes them in an order-preserving form.
//!
//! | value | bytes |
//! | --- | --- |
//! | false, true | 1, 2 |
//! | number | 3, the nearest float with its bits in order (8), the difference to it plus 2^15 (2) |
//! | string | 4, the bytes with each 0 as 0 255, then 0 0, or 0 1 if it was truncated |
//! | bytes | 5, then like a string |
//! | tuple | 16, the number of fields, then the value of each, or 0 for null |
//!
//! No encoded value is a prefix of another, so a key can follow it. Rounding to the nearest float keeps the
//! order of integers, and the difference is less than 2^11. Equal numbers are equal bytes.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::Range;

use super::{Extractor, Index, PathStep, lower};
use crate::document::Integer;
use crate::expr::{Arithmetic, Datum, EvaluationError, Literal, Meter, Scope};
use crate::ids::Timestamp;
use crate::limits::{INDEX_ENTRIES_PER_RECORD_MAX, INDEX_VALUE_BYTES_MAX};
use crate::record::RecordRef;
use crate::value::ValueFormat;
use crate::version::MachineVersion;

/// A field of a tuple that has no value.
pub(crate) const NULL: u8 = 0;
const FALSE: u8 = 1;
const TRUE: u8 = 2;
const NUMBER: u8 = 3;
pub(crate) const STRING: u8 = 4;
const BYTES: u8 = 5;
pub(super) const TUPLE: u8 = 16;

/// The number of bytes to keep of a string that is encoded whole.
pub(super) const WHOLE: usize = usize::MAX;

/// The cost of an index entry in evaluation steps.
const STEPS_A_VALUE: u64 = 16;

/// Creates the scope in which all indexes read a record, so that its value is decompressed only once. It has
/// no clock, because no extractor may depend on time.
pub(crate) fn scope<'a>(record: &RecordRef<'a>) -> Scope<'a> {
    Scope::of(record, Timestamp::new(0))
}

/// The entry of a record whose value is an object. It follows all values. An object has names, but no order.
const OBJECT: u8 = 0xf0;
/// The entry of a record of which not all values are indexed. It follows those of objects.
pub(super) const PARTLY_KNOWN: u8 = 0xf1;
/// The entry of a record whose values are all indexed, but do not tell its place in a query: it has several tuples, or
/// is too large for a query's steps.
pub(super) const IRREGULAR: u8 = 0xf2;

/// Entries, in key order, of records that can have a value without an index entry. A lookup ignores them; a
/// query that must find all records visits them too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strays {
    /// Records with more values than an index stores, or whose extraction took too many steps, and
    /// irregular ones.
    PartlyKnown,
    /// The same, and records whose value is an object, because it can contain a name.
    PartlyKnownAndObjects,
    /// No such entries. The caller finds the other records in another way.
    LeftOut,
}

impl Strays {
    /// Returns the start of these entries.
    pub(crate) const fn start(self) -> [u8; 1] {
        match self {
            Self::PartlyKnown => [PARTLY_KNOWN],
            Self::PartlyKnownAndObjects => [OBJECT],
            Self::LeftOut => [u8::MAX],
        }
    }
}

/// The start of all values.
pub(crate) const VALUES_START: [u8; 1] = [FALSE];

/// The end of all values.
pub(crate) const VALUES_END: [u8; 1] = [OBJECT];

/// Returns whether an entry contains a value.
pub(crate) fn is_value(entry: &[u8]) -> bool {
    entry.first().is_some_and(|kind| *kind < OBJECT)
}

/// Returns whether a record has a value, and no entry for [`Strays`].
pub(crate) fn is_valued(values: &BTreeSet<Vec<u8>>) -> bool {
    values.last().is_some_and(|last| is_value(last))
}

/// Which values an extractor collects.
#[derive(Clone, Copy, Default)]
pub(super) enum Detail<'a> {
    /// All values, as entries have them.
    #[default]
    Entries,
    /// The whole values that are cut to this one.
    WholeOf(&'a [u8]),
}

/// The values that an extractor has found so far.
#[derive(Default)]
pub(super) struct Found<'a> {
    detail: Detail<'a>,
    pub(super) values: BTreeSet<Vec<u8>>,
    is_lower: bool,
    is_object: bool,
    is_more: bool,
    is_too_costly: bool,
    /// Whether the values took more steps than a query has.
    pub(super) is_irregular: bool,
}

impl Found<'_> {
    /// Returns whether these are all values of the record.
    pub(super) const fn is_whole(&self) -> bool {
        !self.is_more && !self.is_too_costly
    }

    /// Returns the values, followed by the entries for [`Strays`].
    pub(super) fn entries(mut self) -> BTreeSet<Vec<u8>> {
        for (is_set, entry) in [
            (self.is_object, OBJECT),
            (!self.is_whole(), PARTLY_KNOWN),
            (self.is_irregular, IRREGULAR),
        ] {
            if is_set {
                self.values.insert(alloc::vec![entry]);
            }
        }
        self.values
    }
}

impl Index {
    /// Returns the values of a record in its [`scope`], encoded and in order, followed by the entries for
    /// [`Strays`].
    pub(crate) fn values(&self, scope: &Scope<'_>) -> BTreeSet<Vec<u8>> {
        if self.has_old_arithmetic {
            return self.values_in(&scope.clone().with_arithmetic(Arithmetic::SameKind));
        }
        self.values_in(scope)
    }

    fn values_in(&self, scope: &Scope<'_>) -> BTreeSet<Vec<u8>> {
        let extractor = &self.definition.extractor;
        if self.is_exact {
            self.definition.values_of(scope)
        } else if self.overlooks(scope) {
            extractor.values(&scope.clone().in_version(MachineVersion::FIFTH))
        } else {
            extractor.values(scope)
        }
    }

    /// Returns whether a record is text that the index does not read as JSON because of its byte order mark.
    pub(crate) fn overlooks(&self, scope: &Scope<'_>) -> bool {
        !self.is_exact
            && scope.format() == ValueFormat::Text
            && self.definition.reads_json()
            && scope.is_marked()
    }

    /// Returns whether the index covers a record whatever its content is. This costs less than to find the values.
    pub(crate) fn surely_covers(&self, record: &RecordRef<'_>) -> bool {
        // A path finds at most one value for each byte.
        let is_path =
            !self.definition.has_fields() && !matches!(self.definition.extractor, Extractor::Expression(_));
        !self.is_exact || is_path && record.value_len() <= INDEX_ENTRIES_PER_RECORD_MAX
    }
}

impl Extractor {
    /// Returns the sort key of a record: the smallest of its indexed values, encoded. It is empty, and so
    /// comes first, if the record has no value. A long string is cut as in an entry.
    #[must_use]
    pub fn sort_key(&self, record: &RecordRef<'_>, arithmetic: Arithmetic) -> Vec<u8> {
        self.smallest(record, arithmetic, Detail::Entries)
            .unwrap_or_default()
    }

    /// Returns the whole value behind a sort key that is cut.
    pub(super) fn whole_sort_key(
        &self,
        cut: &[u8],
        record: &RecordRef<'_>,
        arithmetic: Arithmetic,
    ) -> Option<Vec<u8>> {
        self.smallest(record, arithmetic, Detail::WholeOf(cut))
    }

    fn smallest(
        &self,
        record: &RecordRef<'_>,
        arithmetic: Arithmetic,
        detail: Detail<'_>,
    ) -> Option<Vec<u8>> {
        let scope = scope(record).with_arithmetic(arithmetic);
        self.find(&scope, false, detail, Meter::new).values.pop_first()
    }

    fn values(&self, scope: &Scope<'_>) -> BTreeSet<Vec<u8>> {
        self.find(scope, false, Detail::Entries, Meter::new).entries()
    }

    /// Finds the values for an index that rejects what it cannot cover, and so must not give up early.
    pub(super) fn find_exactly<'d>(
        &self,
        scope: &Scope<'_>,
        is_lower: bool,
        detail: Detail<'d>,
    ) -> Found<'d> {
        let found = self.find(scope, is_lower, detail, Meter::new);
        if !found.is_too_costly || found.is_more {
            return found;
        }
        match scope.format() {
            // A large field can lie before the wanted one.
            ValueFormat::Document => Found {
                is_irregular: true,
                ..self.find(scope, is_lower, detail, Meter::extended)
            },
            ValueFormat::Text if self.reads_json() && !scope.begins_like_json() => Found::default(),
            ValueFormat::Text | ValueFormat::Binary => found,
        }
    }

    fn find<'d>(
        &self,
        scope: &Scope<'_>,
        is_lower: bool,
        detail: Detail<'d>,
        new_meter: fn() -> Meter,
    ) -> Found<'d> {
        let mut found = Found {
            detail,
            is_lower,
            ..Found::default()
        };
        let mut meter = new_meter();
        let outcome = match self {
            Self::Expression(expression) => expression
                .datum_within(scope, new_meter())
                .and_then(|result| scalars(&result, &mut meter, &mut found)),
            Self::Path(_) if scope.format() != ValueFormat::Document => Ok(()),
            Self::Path(steps) | Self::JsonPath(steps) => scope
                .json(&mut meter)
                .and_then(|content| Datum::packed(content, &mut meter))
                .and_then(|document| follow(&document, steps, &mut meter, &mut found)),
        };
        // Which values were found before an extractor failed depends on its evaluation order, so none of them
        // counts.
        match outcome {
            Ok(()) => found,
            Err(EvaluationError::TooCostly) => Found {
                is_too_costly: true,
                is_more: found.is_more,
                ..Found::default()
            },
            Err(_) => Found::default(),
        }
    }
}

/// Collects the values at the end of a path.
fn follow(
    datum: &Datum<'_>,
    steps: &[PathStep],
    meter: &mut Meter,
    found: &mut Found<'_>,
) -> Result<(), EvaluationError> {
    match (steps.split_first(), datum) {
        (None, datum) => scalars(datum, meter, found),
        (Some((PathStep::Field(name), rest)), Datum::Map(fields)) => match fields.get(name, meter) {
            Ok(field) => follow(&field, rest, meter, found),
            Err(EvaluationError::Missing) => Ok(()),
            Err(error) => Err(error),
        },
        (Some((PathStep::Each, rest)), Datum::List(items)) => items.each(meter, |item, meter| {
            follow(item, rest, meter, found)?;
            Ok(true)
        }),
        (Some((PathStep::Each, [])), Datum::Map(_)) => {
            found.is_object = true;
            Ok(())
        }
        (Some(_), _) => Ok(()),
    }
}

/// Collects an indexable value, or the indexable items of a list.
fn scalars(datum: &Datum<'_>, meter: &mut Meter, found: &mut Found<'_>) -> Result<(), EvaluationError> {
    match datum {
        Datum::List(items) => items.each(meter, |item, meter| insert(item, meter, found).map(|()| true)),
        Datum::Map(_) => {
            found.is_object = true;
            Ok(())
        }
        Datum::Null
        | Datum::Bool(_)
        | Datum::Integer(_)
        | Datum::Float(_)
        | Datum::String(_)
        | Datum::Bytes(_) => insert(datum, meter, found),
    }
}

fn insert(datum: &Datum<'_>, meter: &mut Meter, found: &mut Found<'_>) -> Result<(), EvaluationError> {
    // An entry costs more than visiting an item, so that huge lists are not indexed.
    meter.charge(STEPS_A_VALUE)?;
    let Some(value) = encode_in_case(datum, found.is_lower, INDEX_VALUE_BYTES_MAX) else {
        return Ok(());
    };
    if let Detail::WholeOf(cut) = found.detail {
        if value == cut {
            found.values.extend(encode_in_case(datum, found.is_lower, WHOLE));
        }
        return Ok(());
    }
    found.values.insert(value);
    if found.values.len() > INDEX_ENTRIES_PER_RECORD_MAX {
        // The smallest values are kept, so that the result does not depend on their positions.
        found.values.pop_last();
        found.is_more = true;
    }
    Ok(())
}

/// Returns the length of the value in an entry. The rest of the entry is the key.
pub(crate) fn value_len(entry: &[u8]) -> Option<usize> {
    match *entry.first()? {
        NULL | FALSE | TRUE | OBJECT | PARTLY_KNOWN | IRREGULAR => Some(1),
        TUPLE => field_ends(entry).last()?,
        NUMBER => Some(11),
        _ => {
            let mut pairs = entry.windows(2).skip(1).enumerate();
            let end = pairs.find(|(_, pair)| matches!(pair, [0, 0 | 1]));
            // The position, plus the kind before it and the two terminator bytes.
            end.map(|(place, _)| place.saturating_add(3))
        }
    }
}

/// Returns where each field of a tuple ends; `None` from the first one that is incomplete.
fn field_ends(tuple: &[u8]) -> impl Iterator<Item = Option<usize>> {
    let mut end = Some(2_usize);
    (0..tuple.get(1).copied().unwrap_or_default()).map(move |_| {
        end = end.and_then(|start| Some(start + value_len(tuple.get(start..)?)?));
        end
    })
}

/// Returns where the fields of an entry are. A value that is no tuple is one field.
pub(super) fn fields_in(entry: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let (mut start, count) = match entry {
        [TUPLE, count, ..] => (2, *count),
        _ => (0, 1),
    };
    (0..count).map_while(move |_| {
        let field = start..start + value_len(entry.get(start..)?)?;
        start = field.end;
        Some(field)
    })
}

/// Returns whether a value is a tuple with a field that is null.
pub(super) fn has_null(value: &[u8]) -> bool {
    let mut starts = core::iter::once(2).chain(field_ends(value).flatten());
    value.first() == Some(&TUPLE) && starts.any(|start| value.get(start) == Some(&NULL))
}

/// Returns the bounds of all values of the same kind as a constant.
pub(crate) fn kind_bounds(encoded: &[u8]) -> Option<([u8; 1], [u8; 1])> {
    Some(match *encoded.first()? {
        FALSE | TRUE => ([FALSE], [NUMBER]),
        kind => ([kind], [kind.checked_add(1)?]),
    })
}

/// Returns whether the encoded value was truncated, so that other values have the same bytes.
#[must_use]
pub fn is_cut(encoded: &[u8]) -> bool {
    matches!(encoded.first(), Some(&(STRING | BYTES))) && encoded.last() == Some(&1)
}

/// Encodes a constant for a lookup; `None` if no index can contain it.
pub(crate) fn encode_literal(literal: &Literal) -> Option<Vec<u8>> {
    encode(&Datum::literal(literal), INDEX_VALUE_BYTES_MAX)
}

/// Encodes a constant as a field of a tuple.
pub(crate) fn encode_field(literal: &Literal, is_lower: bool) -> Vec<u8> {
    encode_field_upto(literal, is_lower, INDEX_VALUE_BYTES_MAX)
}

/// Encodes a constant as a field of a tuple, with at most `bytes_max` bytes of a string.
pub(super) fn encode_field_upto(literal: &Literal, is_lower: bool, bytes_max: usize) -> Vec<u8> {
    encode_in_case(&Datum::literal(literal), is_lower, bytes_max).unwrap_or_else(|| alloc::vec![NULL])
}

fn encode_in_case(datum: &Datum<'_>, is_lower: bool, bytes_max: usize) -> Option<Vec<u8>> {
    if let (Datum::String(text), true) = (datum, is_lower) {
        return Some(string(
            STRING,
            lower::start_of(text, bytes_max).as_bytes(),
            bytes_max,
        ));
    }
    encode(datum, bytes_max)
}

pub(super) fn encode(datum: &Datum<'_>, bytes_max: usize) -> Option<Vec<u8>> {
    Some(match datum {
        Datum::Bool(false) => alloc::vec![FALSE],
        Datum::Bool(true) => alloc::vec![TRUE],
        Datum::Integer(value) => {
            let nearest = nearest_float(*value);
            #[expect(
                clippy::cast_possible_truncation,
                reason = "the nearest float of a 64-bit integer is whole and fits 128 bits"
            )]
            let lacking = value.wide() - nearest as i128;
            number(nearest, i32::try_from(lacking).unwrap_or_default())
        }
        Datum::Float(value) => number(value.get(), 0),
        Datum::String(text) => string(STRING, text.as_bytes(), bytes_max),
        Datum::Bytes(bytes) => string(BYTES, bytes, bytes_max),
        Datum::Null | Datum::List(_) | Datum::Map(_) => return None,
    })
}

fn nearest_float(value: Integer) -> f64 {
    value.wide() as f64
}

fn number(nearest: f64, lacking: i32) -> Vec<u8> {
    const SIGN: u64 = 1 << 63;
    let bits = nearest.to_bits();
    // The bits of negative floats grow as the numbers get smaller, so they are inverted.
    let ordered = if bits & SIGN == 0 { bits | SIGN } else { !bits };
    let mut out = Vec::with_capacity(11);
    out.push(NUMBER);
    out.extend_from_slice(&ordered.to_be_bytes());
    let lacking = u16::try_from(lacking.saturating_add(1 << 15)).unwrap_or_default();
    out.extend_from_slice(&lacking.to_be_bytes());
    out
}

fn string(kind: u8, bytes: &[u8], bytes_max: usize) -> Vec<u8> {
    let kept = bytes.get(..bytes_max).unwrap_or(bytes);
    let mut out = Vec::with_capacity(kept.len().saturating_add(3));
    out.push(kind);
    for &byte in kept {
        out.push(byte);
        if byte == 0 {
            out.push(u8::MAX);
        }
    }
    out.extend_from_slice(&[0, u8::from(kept.len() < bytes.len())]);
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::Finite;
    use alloc::string::String;

    fn encoded(literal: &Literal) -> Vec<u8> {
        encode_literal(literal).unwrap()
    }

    fn int(value: impl Into<Integer>) -> Literal {
        Literal::Integer(value.into())
    }

    fn float(value: f64) -> Literal {
        Literal::Float(Finite::new(value).unwrap())
    }

    #[test]
    fn bytes_are_in_the_order_of_values() {
        let text = |text: &str| Literal::String(text.into());
        let ascending = [
            Literal::Bool(false),
            Literal::Bool(true),
            float(-1e300),
            int(i64::MIN),
            int(i64::MIN + 1),
            int(-1_i64),
            float(-0.5),
            int(0_i64),
            float(5e-324),
            float(0.5),
            int(1_i64),
            int(9_007_199_254_740_992_i64),
            int(9_007_199_254_740_993_i64),
            int(9_007_199_254_740_994_i64),
            int(i64::MAX),
            int(u64::MAX - 2_000),
            int(u64::MAX),
            float(18_446_744_073_709_551_616.0),
            float(1e300),
            text(""),
            text("\0"),
            text("\0a"),
            text("a"),
            text("a\0"),
            text("a\0b"),
            text("aa"),
            text("b"),
            Literal::Bytes(alloc::vec![]),
            Literal::Bytes(alloc::vec![0]),
            Literal::Bytes(alloc::vec![255]),
        ];
        for pair in ascending.windows(2) {
            let (less, greater) = (encoded(&pair[0]), encoded(&pair[1]));
            assert!(less < greater, "{pair:?}");
            assert!(!greater.starts_with(&less), "{pair:?}");
        }
        assert_eq!(encoded(&int(30_i64)), encoded(&float(30.0)));
        assert_eq!(encode_literal(&Literal::Null), None);
    }

    #[test]
    fn long_strings_are_known_by_their_start() {
        let long = |more: &str| {
            let text: String = "x".repeat(INDEX_VALUE_BYTES_MAX);
            encoded(&Literal::String(text + more))
        };
        assert!(long("") < long("a"));
        assert_eq!(long("a"), long("b"));
        assert!(long("z") < encoded(&Literal::String("y".into())));
    }
}
