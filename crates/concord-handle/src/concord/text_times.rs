//! Refuses to compare a [`Time`](crate::table::Time) with a time that is stored as text. A `Time` is a number, so such a comparison would find
//! all rows or none.
//!
//! A filter names its field, so the type of the table decides. A lookup only names an index, whose definition the caller may
//! not be allowed to read, so the entries of the index decide. `index_guard.rs` knows earlier, for an index that this handle
//! has ensured.

use std::any::type_name;
use std::ops::Bound;

use concord_core::expr::{Binary, Expr, Literal};
use concord_core::index::{Extractor, IndexName, fields_of, tuple};
use concord_core::limits::INDEX_FIELDS_MAX;
use concord_core::options::ReadPlan;
use concord_core::view::IndexRequest;

use super::ensure_index::path_of;
use super::index_value::Content;
use super::{Concord, call};
use crate::error::Error;
use crate::shape::{Form, RowType};

/// The constant that stands for a `Time` in the filter that [`check_filter`] gets.
pub(super) const TIME_CONSTANT: &str = r#"b"table::Time""#;
const TIME_BYTES: &[u8] = b"table::Time";
/// The entries that a probe reads. Some can belong to other tables.
const PROBE_ENTRIES: usize = 16;

/// Returns whether a type is a `Time`, or has one in a tuple, list or option. Serde shows only its number.
pub(super) fn has_time<V: ?Sized>() -> bool {
    type_name::<V>().contains(concat!(env!("CARGO_CRATE_NAME"), "::table::time::Time"))
}

/// Rejects a filter that compares [`TIME_CONSTANT`] with a field that the type stores as text.
pub(super) fn check_filter(filter: &Expr, row: &RowType) -> Result<(), Error> {
    if let Expr::Binary(_, left, right) = filter {
        for (field, other) in [(left, right), (right, left)] {
            let Some(path) = path_of(field) else { continue };
            let found = row.at(&path);
            if found.form == Form::Scalar && found.is_text && is_of_time(other) {
                return Err(refusal(&format!("`{}`", Extractor::Path(path))));
            }
        }
    }
    operands(filter)
        .into_iter()
        .try_for_each(|operand| check_filter(operand, row))
}

/// Returns whether an operand is a time, a list with one, or a time with an offset.
fn is_of_time(operand: &Expr) -> bool {
    if let Expr::List(_) | Expr::Binary(Binary::Add | Binary::Subtract, ..) = operand {
        return operands(operand).into_iter().any(is_of_time);
    }
    matches!(operand, Expr::Literal(Literal::Bytes(bytes)) if bytes == TIME_BYTES)
}

fn operands(expression: &Expr) -> Vec<&Expr> {
    match expression {
        Expr::Literal(_) | Expr::Variable(_) => Vec::new(),
        Expr::List(parts) | Expr::All(parts) | Expr::Any(parts) => parts.iter().collect(),
        Expr::Unary(_, operand) => vec![operand],
        Expr::Index(left, right) | Expr::Has(left, right) | Expr::Binary(_, left, right) => vec![left, right],
        Expr::Conditional(parts) => parts.iter().collect(),
    }
}

pub(super) fn refusal(field: &str) -> Error {
    Error::invalid_request(format!(
        "{field} is stored as text, which cannot be compared with a `Time`: store the field as `table::Time`"
    ))
}

/// The fields of an index that a lookup compares with a `Time`.
#[derive(Debug)]
pub(crate) struct TimeFields {
    index: IndexName,
    /// The values of the lookup, from the first field on.
    values: Vec<Literal>,
    content: Content,
}

impl TimeFields {
    /// Returns `None` for a lookup without a `Time`. `leading` has the values before the bounds of the request.
    pub(super) fn of(
        request: &IndexRequest,
        leading: [&Option<Literal>; 2],
        content: Content,
    ) -> Option<Self> {
        if !content.has_time() {
            return None;
        }
        let mut values: Vec<Literal> = leading.into_iter().flatten().cloned().collect();
        let bound = [&request.from, &request.to]
            .into_iter()
            .find_map(|bound| match bound {
                Bound::Included(value) | Bound::Excluded(value) => Some(value.clone()),
                Bound::Unbounded => None,
            });
        values.extend(bound);
        Some(Self {
            index: request.name.clone(),
            values: fields_of(&tuple(&values), INDEX_FIELDS_MAX)?,
            content,
        })
    }

    /// Fails if a row below `prefix` has text that begins with a digit in one of the fields. Other text is no time, and
    /// can share a field with times, as `"never"` does.
    ///
    /// `has_rows` says whether the lookup has found any. Without such text, they prove that the field has numbers, and the
    /// handle does not ask again.
    pub(crate) async fn check(
        self,
        concord: &Concord,
        plan: ReadPlan,
        prefix: &str,
        has_rows: bool,
    ) -> Result<(), Error> {
        let known = &concord.background().table_indexes;
        for (position, before) in (0_u32..).zip(0..self.values.len()) {
            if !self.content.is_time(position) || known.has_numbers(&self.index, position) {
                continue;
            }
            let page = call::lookup(concord, plan, self.probe(before), None, true).await?;
            let mut keys = page.records.iter().map(|record| &record.key);
            if let Some(key) = keys.find(|key| key.as_bytes().starts_with(prefix.as_bytes())) {
                let field = format!("index {}: field {} of {key}", self.index, position + 1);
                return Err(refusal(&field).with("index", self.index.to_string()));
            }
            if has_rows && page.records.is_empty() {
                known.note_numbers(self.index.clone(), position);
            }
        }
        Ok(())
    }

    /// Returns the lookup of text that begins with a digit, in the field after this many values.
    fn probe(&self, before: usize) -> IndexRequest {
        let from = Bound::Included(Literal::String("0".to_owned()));
        let to = Bound::Excluded(Literal::String(":".to_owned()));
        let request = IndexRequest {
            limit: PROBE_ENTRIES,
            ..IndexRequest::range(self.index.clone(), from, to)
        };
        match self.values.get(..before).unwrap_or_default() {
            [] => request,
            leading => request.within(&tuple(leading)),
        }
    }
}
