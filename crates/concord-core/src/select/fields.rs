//! The access to an index of several fields: equal values for its leading fields, and any condition for the next one.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::IndexAccess;
use super::plan::{comparison, finds};
use super::spans::{self, Spans};
use crate::expr::{Binary, Expr};
use crate::index::{IndexDefinition, IndexField, Strays, encode_field};
use crate::key::KeyRange;
use crate::tree::prefix_end;

/// Returns the part of an index that contains all records of these conjuncts, with the conjuncts that it answers.
/// `None` if no conjunct restricts the first field.
pub(super) fn access(
    definition: &Arc<IndexDefinition>,
    conjuncts: &[&Expr],
) -> Option<(IndexAccess, Vec<usize>)> {
    let (mut leading, mut used) = (definition.header(), Vec::new());
    let mut fields = definition.fields().iter().peekable();
    let (spans, is_sorted) = loop {
        let (field, is_last) = (fields.next()?, fields.peek().is_none());
        let answered = conjuncts
            .iter()
            .enumerate()
            .filter_map(|(place, conjunct)| of_condition(field, conjunct).inspect(|_| used.push(place)));
        let found = spans::of_all(answered);
        if let Some(point) = found.as_ref().and_then(Spans::point).filter(|_| !is_last) {
            leading.extend_from_slice(point);
            continue;
        }
        let behind_leading = |value: Vec<u8>| [&leading[..], &value].concat();
        let spans = match found {
            Some(found) => {
                let each = found.into_iter();
                Spans::of(
                    each.map(|(start, end)| (behind_leading(start), behind_leading(end)))
                        .collect(),
                )
            }
            None if used.is_empty() => return None,
            None => Spans::one(leading.clone(), prefix_end(&leading)?),
        };
        break (spans, is_last && !field.is_lower);
    };
    used.sort_unstable();
    used.dedup();
    let access = IndexAccess {
        definition: Arc::clone(definition),
        spans,
        strays: Strays::PartlyKnown,
        keys: KeyRange::all(),
        leading: is_sorted.then_some(leading),
    };
    Some((access, used))
}

/// Returns the values of a field for which a condition can be true.
fn of_condition(field: &IndexField, condition: &Expr) -> Option<Spans> {
    if !field.is_lower {
        return spans::of_condition(&field.extractor, condition);
    }
    // Lower case keeps equal strings together, but changes their order.
    let equal = comparison(condition).filter(|found| found.operation == Binary::Equal)?;
    if !finds(&field.extractor, equal.of) {
        return None;
    }
    // The index omits records whose fields are all null.
    spans::point(&Expr::Literal(equal.literal.clone()))?;
    let value = encode_field(&equal.literal, true);
    let behind = prefix_end(&value)?;
    Some(Spans::one(value, behind))
}
