//! Chooses the access that visits the fewest records.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;

use bytes::Bytes;

use super::spans::{self, Spans};
use super::{Access, IndexAccess, Plan};
use crate::expr::{Binary, Expr, Literal, Unary, Variable};
use crate::filter::{Filter, KeyTest};
use crate::index::{Extractor, Fill, Index, PathStep, Strays, VALUES_END, VALUES_START, scope};
use crate::key::KeyRange;
use crate::limits::{PLAN_ACCESSES_MAX, PLAN_COUNT_MAX};
use crate::record::RecordRef;
use crate::state::State;
use crate::value::ValueFormat;
use crate::view::ReadView;

impl ReadView {
    /// Returns where a delete by filter looks for its records.
    #[must_use]
    pub fn plan(&self, filter: &Filter) -> Plan {
        plan(self.state(), filter)
    }

    /// Returns an access to all entries of an index that has the values of this extractor and covers all these keys. A
    /// record with several values has an entry for each of them; a record without a value has none.
    #[must_use]
    pub fn in_order_of(&self, extractor: &Extractor, keys: &KeyRange) -> Option<Access> {
        let usable = self
            .state()
            .indexes
            .iter()
            .rev()
            .filter(|index| is_usable(self.state(), index, keys) && has_values_of(index, extractor));
        let fit = |index: &&Index| {
            (
                index.definition.extractor() == extractor,
                index.definition.prefix().len(),
            )
        };
        Some(Access::Index(IndexAccess {
            definition: Arc::clone(&usable.max_by_key(fit)?.definition),
            spans: Spans::one(VALUES_START.to_vec(), VALUES_END.to_vec()),
            strays: Strays::LeftOut,
            keys: KeyRange::all(),
            leading: Some(Vec::new()),
        }))
    }

    /// Returns the sort key of a record as the index of an access knows it. An index that was built before machine version
    /// 6 finds no value behind a byte order mark.
    #[doc(hidden)]
    #[must_use]
    pub fn sort_key_in(&self, access: &Access, extractor: &Extractor, record: &RecordRef<'_>) -> Vec<u8> {
        if let Access::Index(access) = access
            && record.stored().format() == ValueFormat::Text
            && super::walk::find(self.state(), access).is_some_and(|index| index.overlooks(&scope(record)))
        {
            return Vec::new();
        }
        extractor.sort_key(record, self.arithmetic())
    }

    /// Returns whether the index of an access shows that every record under its prefix has a sort key now.
    #[doc(hidden)]
    #[must_use]
    pub fn sorts_all(&self, access: &Access, extractor: &Extractor) -> bool {
        let Access::Index(access) = access else {
            return false;
        };
        let state = self.state();
        super::walk::find(state, access).is_some_and(|index| {
            index.definition.extractor() == extractor
                && index.valued == state.live.count(index.range().bounds())
        })
    }

    /// Returns each access that finds all records of a filter: first the keys, then the indexes, each with the
    /// conjuncts of the predicate that it answers, from 0.
    #[must_use]
    pub fn accesses(&self, filter: &Filter) -> Vec<(Access, Vec<usize>)> {
        let conjuncts = filter
            .predicate()
            .map_or(Vec::new(), |predicate| conjuncts(predicate.root()));
        let range = key_range(filter, &conjuncts);
        if range.is_empty() {
            return alloc::vec![(Access::Nothing, Vec::new())];
        }
        let by_index = by_index(self.state(), &range, &conjuncts).map(|(_, (access, used))| {
            let keys = range.clone();
            (Access::Index(IndexAccess { keys, ..access }), used)
        });
        core::iter::once((Access::Keys(range.clone()), Vec::new()))
            .chain(by_index)
            .collect()
    }
}

/// Returns the plan of a delete by filter. Its choice is frozen: the work that it takes decides whether the
/// delete is rejected. Queries choose among [`ReadView::accesses`].
pub(crate) fn plan(state: &State, filter: &Filter) -> Plan {
    let conjuncts = filter
        .predicate()
        .map_or(Vec::new(), |predicate| conjuncts(predicate.root()));
    let range = key_range(filter, &conjuncts);
    if range.is_empty() {
        return Plan {
            access: Access::Nothing,
            keys: range,
            conjuncts: Vec::new(),
            records: 0,
            is_more: false,
        };
    }
    let mut best: Option<(usize, Rank, Plan)> = None;
    let mut offer = |rank: Rank, plan: Plan| {
        if best
            .as_ref()
            .is_none_or(|(records, best, _)| (plan.records, rank) < (*records, *best))
        {
            best = Some((plan.records, rank, plan));
        }
    };
    for (index, (access, used)) in by_index(state, &range, &conjuncts) {
        let rank = if access.is_point() {
            Rank::Value
        } else {
            Rank::Values
        };
        let entries = access.spans.iter().flat_map(|(start, end)| {
            index
                .entries
                .range((Bound::Included(start), Bound::Excluded(end)))
        });
        let (records, is_more) = count(entries);
        offer(
            rank,
            Plan {
                access: Access::Index(access),
                keys: range.clone(),
                conjuncts: used,
                records,
                is_more,
            },
        );
    }
    // If an index can answer a query, the query never scans the whole store.
    if let Some((_, _, plan)) = best.take_if(|_| range == KeyRange::all()) {
        return plan;
    }
    let (records, is_more) = count(state.live.range(range.bounds()));
    let keys = Plan {
        access: Access::Keys(range.clone()),
        keys: range,
        conjuncts: Vec::new(),
        records,
        is_more,
    };
    match best {
        Some((counted, _, plan)) if counted <= records => plan,
        Some(_) | None => keys,
    }
}

/// Returns the accesses by index that contain all records of these conjuncts with keys in `range`, each with
/// the conjuncts that it answers.
fn by_index<'a>(
    state: &'a State,
    range: &'a KeyRange,
    conjuncts: &'a [&'a Expr],
) -> impl Iterator<Item = (&'a Index, (IndexAccess, Vec<usize>))> {
    let usable = state
        .indexes
        .iter()
        .filter(|index| is_usable(state, index, range));
    let found = usable.flat_map(|index| {
        accesses(index, conjuncts)
            .into_iter()
            .map(move |found| (index, found))
    });
    found.take(PLAN_ACCESSES_MAX)
}

/// Returns whether an index has the values that a query finds, for all of these keys.
fn is_usable(state: &State, index: &Index, keys: &KeyRange) -> bool {
    matches!(index.fill, Fill::Complete)
        && !index.is_outdated(state.arithmetic())
        && match index.definition.tenant_rows() {
            Some(rows) => rows.contains_range(keys),
            None => is_within(keys, index.definition.prefix()),
        }
}

/// The preference among accesses that visit the same number of records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Value,
    Values,
}

/// Counts entries up to [`PLAN_COUNT_MAX`]. Returns the count and whether there are more.
fn count(entries: impl Iterator) -> (usize, bool) {
    let counted = entries.take(PLAN_COUNT_MAX + 1).count();
    (counted.min(PLAN_COUNT_MAX), counted > PLAN_COUNT_MAX)
}

/// Returns the parts of a predicate that must all be true, in order.
#[must_use]
pub fn conjuncts(expr: &Expr) -> Vec<&Expr> {
    if let Expr::All(parts) = expr {
        return parts.iter().flat_map(conjuncts).collect();
    }
    alloc::vec![expr]
}

/// A comparison in the form `of operation literal`. The source may have the operands in either order.
pub(super) struct Comparison<'a> {
    pub(super) of: &'a Expr,
    pub(super) operation: Binary,
    pub(super) literal: Literal,
}

pub(super) fn comparison(expr: &Expr) -> Option<Comparison<'_>> {
    let Expr::Binary(operation, left, right) = expr else {
        return None;
    };
    if let Some(literal) = constant(right) {
        return Some(Comparison {
            of: left,
            operation: *operation,
            literal,
        });
    }
    let mirrored = match operation {
        Binary::Equal | Binary::In => *operation,
        Binary::Less => Binary::Greater,
        Binary::LessOrEqual => Binary::GreaterOrEqual,
        Binary::Greater => Binary::Less,
        Binary::GreaterOrEqual => Binary::LessOrEqual,
        Binary::NotEqual
        | Binary::Add
        | Binary::Subtract
        | Binary::Multiply
        | Binary::Divide
        | Binary::Remainder
        | Binary::StartsWith
        | Binary::EndsWith
        | Binary::Contains => return None,
    };
    Some(Comparison {
        of: right,
        operation: mirrored,
        literal: constant(left)?,
    })
}

pub(super) fn constant(expr: &Expr) -> Option<Literal> {
    if let Expr::Literal(literal) = expr {
        return Some(literal.clone());
    }
    let Expr::Unary(Unary::Negate, operand) = expr else {
        return None;
    };
    let Expr::Literal(literal) = operand.as_ref() else {
        return None;
    };
    literal.negated()
}

/// Returns the range of keys that can match.
fn key_range(filter: &Filter, conjuncts: &[&Expr]) -> KeyRange {
    let mut range = filter.range().clone();
    for test in filter.tests() {
        if let KeyTest::Glob(glob) = test {
            range = range.intersection(&KeyRange::prefix(glob.literal_prefix().clone()));
        }
    }
    for conjunct in conjuncts {
        let compared = comparison(conjunct).and_then(|comparison| keys_of(&comparison));
        if let Some(keys) = compared.or_else(|| keys_among(conjunct)) {
            range = range.intersection(&keys);
        }
    }
    range
}

/// Returns the range of keys for which a comparison can be true.
fn keys_of(comparison: &Comparison<'_>) -> Option<KeyRange> {
    if *comparison.of != Expr::Variable(Variable::Key) {
        return None;
    }
    let text = key_text(&comparison.literal)?;
    Some(match comparison.operation {
        Binary::StartsWith => KeyRange::prefix(text),
        Binary::Equal => {
            let end = behind(&text);
            KeyRange::between(text, end)
        }
        Binary::Less => KeyRange::between(Bytes::new(), text),
        Binary::LessOrEqual => KeyRange::between(Bytes::new(), behind(&text)),
        Binary::Greater => KeyRange::from(behind(&text)),
        Binary::GreaterOrEqual => KeyRange::from(text),
        Binary::NotEqual
        | Binary::In
        | Binary::Add
        | Binary::Subtract
        | Binary::Multiply
        | Binary::Divide
        | Binary::Remainder
        | Binary::EndsWith
        | Binary::Contains => return None,
    })
}

/// Returns the range from the first to the last key of the list in `key in [..]`.
fn keys_among(conjunct: &Expr) -> Option<KeyRange> {
    let Expr::Binary(Binary::In, item, list) = conjunct else {
        return None;
    };
    let (Expr::Variable(Variable::Key), Expr::List(items)) = (item.as_ref(), list.as_ref()) else {
        return None;
    };
    let mut ends: Option<(Bytes, Bytes)> = None;
    for item in items {
        let text = key_text(&constant(item)?)?;
        ends = Some(match ends {
            None => (text.clone(), text),
            Some((first, last)) => (first.min(text.clone()), last.max(text)),
        });
    }
    let (first, last) = ends?;
    Some(KeyRange::between(first, behind(&last)))
}

/// Returns the key that a constant represents. Constants of other kinds, such as numbers, are not keys, and
/// keys have no order relative to them.
fn key_text(literal: &Literal) -> Option<Bytes> {
    match literal {
        Literal::String(text) => Some(Bytes::copy_from_slice(text.as_bytes())),
        Literal::Bytes(bytes) => Some(Bytes::copy_from_slice(bytes)),
        Literal::Null | Literal::Bool(_) | Literal::Integer(_) | Literal::Float(_) => None,
    }
}

/// Returns the first key after this one.
fn behind(text: &[u8]) -> Vec<u8> {
    let mut behind = text.to_vec();
    behind.push(0);
    behind
}

/// Returns whether all keys of a range start with `prefix`.
fn is_within(range: &KeyRange, prefix: &[u8]) -> bool {
    let covered = KeyRange::prefix(Bytes::copy_from_slice(prefix));
    range.intersection(&covered) == *range
}

/// Returns the parts of an index that contain all records of these conjuncts, each with the conjuncts that it
/// answers.
fn accesses(index: &Index, conjuncts: &[&Expr]) -> Vec<(IndexAccess, Vec<usize>)> {
    if index.definition.has_fields() {
        return Vec::from_iter(super::fields::access(&index.definition, conjuncts));
    }
    let extractor = index.definition.extractor();
    let access = |spans: Spans, strays: Strays| IndexAccess {
        definition: Arc::clone(&index.definition),
        spans,
        strays,
        keys: KeyRange::all(),
        leading: Some(Vec::new()),
    };
    let mut found = Vec::new();
    // These conditions test a single value, so they can be intersected. None of them is true for a list.
    let mut narrowing = Vec::new();
    let mut used = Vec::new();
    for (place, conjunct) in conjuncts.iter().enumerate() {
        if let Some((start, end)) = contained(conjunct, extractor) {
            let strays = Strays::PartlyKnownAndObjects;
            found.push((access(Spans::one(start, end), strays), alloc::vec![place]));
        } else if let Some(spans) = spans::of_condition(extractor, conjunct) {
            narrowing.push(spans);
            used.push(place);
        }
    }
    if let Some(spans) = spans::of_all(narrowing.into_iter()) {
        found.push((access(spans, Strays::PartlyKnown), used));
    }
    found
}

/// Returns the entries of all lists that contain a constant, for `constant in list`.
fn contained(conjunct: &Expr, extractor: &Extractor) -> Option<(Vec<u8>, Vec<u8>)> {
    let Expr::Binary(Binary::In, item, list) = conjunct else {
        return None;
    };
    if !finds(extractor, list) && !finds_items(extractor, list) {
        return None;
    }
    spans::point(item)
}

/// Returns whether an index has an entry for the sort key of each record that has one.
fn has_values_of(index: &Index, order: &Extractor) -> bool {
    let own = index.definition.extractor();
    !index.definition.has_fields()
        && match (own, order) {
            _ if own == order => true,
            (Extractor::JsonPath(own), Extractor::Path(steps)) => own == steps,
            // A path and an expression run out of steps at different points, and only an exact index goes on then.
            (_, Extractor::Expression(expression)) => index.is_exact && finds(own, expression.root()),
            (_, Extractor::Path(_) | Extractor::JsonPath(_)) => false,
        }
}

/// Returns whether an extractor finds the result of an expression.
pub(super) fn finds(extractor: &Extractor, expr: &Expr) -> bool {
    match extractor {
        Extractor::Expression(expression) => expression.root() == expr,
        // For a text or binary record, `value` has a result that a path without steps does not find.
        Extractor::Path(steps) | Extractor::JsonPath(steps) => {
            !steps.is_empty() && is_path(extractor, steps, expr)
        }
    }
}

/// Returns whether an extractor finds the items of the list that is the result of an expression.
pub(super) fn finds_items(extractor: &Extractor, expr: &Expr) -> bool {
    match extractor {
        Extractor::Expression(_) => false,
        Extractor::Path(steps) | Extractor::JsonPath(steps) => match steps.split_last() {
            Some((PathStep::Each, fields)) => is_path(extractor, fields, expr),
            Some((PathStep::Field(_), _)) | None => false,
        },
    }
}

/// Returns whether an expression is `value` followed by exactly these fields. An index that reads JSON also finds the
/// fields of `json`, which equal those of `value` in a document.
fn is_path(extractor: &Extractor, steps: &[PathStep], expr: &Expr) -> bool {
    match (steps.split_last(), expr) {
        (None, Expr::Variable(Variable::Json)) => matches!(extractor, Extractor::JsonPath(_)),
        (None, expr) => *expr == Expr::Variable(Variable::Value),
        (Some((PathStep::Field(name), fields)), Expr::Index(of, at)) => {
            matches!(at.as_ref(), Expr::Literal(Literal::String(found)) if found == name)
                && is_path(extractor, fields, of)
        }
        (Some(_), _) => false,
    }
}
