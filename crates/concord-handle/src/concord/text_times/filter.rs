//! Checks the fields that an expression compares with a `Time`: in a query, a watch, or the condition of a write.
//!
//! The evaluation cannot notice the mistake, because an index passes over the text when it answers the comparison. So before
//! a request that selects records, the handle asks for such text with a query of its own. No read precedes the write of one
//! key: the record in the error of a false condition shows the text.

use bytes::Bytes;
use concord_core::expr::{Binary, Expr, Expression, Literal, Scope, Variable};
use concord_core::ids::Timestamp;
use concord_core::index::Extractor;
use concord_core::key::Key;
use concord_core::options::ReadPlan;
use concord_query::query::{Output, QueryResult};
use concord_query::watch::Selector;

use super::{Declared, Subject, probe_once, refusal, verdict};
use crate::concord::ensure_index::path_of;
use crate::concord::query::Step;
use crate::concord::{Concord, Operation, call};
use crate::error::{Error, ErrorKind};
use crate::shape::RowType;

/// The constant that stands for a `Time` in the filters that [`compared_fields`] gets.
pub(in crate::concord) const TIME_CONSTANT: &str = r#"b"table::Time""#;
const TIME_BYTES: &[u8] = b"table::Time";
/// The most records that a probe reads.
const PROBE_RECORDS_MAX: u64 = 10_000;
/// A probe that has read this many records is not repeated, even if none of them had a time.
const COSTLY_RECORDS_MIN: u64 = 1_000;

/// A field that a condition compares with a `Time`, and in which stored records may have text.
#[derive(Clone, Debug)]
pub struct ComparedField {
    field: Expr,
    /// The conditions without a `Time` that a record must also meet. Text in other records does no harm.
    others: Vec<Expr>,
    /// Whether the type of the table has no text there. Only rows from before a change of the type can have some.
    is_typed: bool,
}

/// The steps of a query that select the records on which an expression is evaluated.
#[derive(Clone, Debug)]
pub struct Rows(Vec<Step>);

impl Rows {
    pub(in crate::concord) fn of_selector(selector: &Selector) -> Self {
        let step = match selector {
            Selector::Key(key) => {
                let key = Bytes::copy_from_slice(key.as_bytes());
                Step::Range(key.clone(), key)
            }
            Selector::Prefix(prefix) => Step::Prefix(prefix.clone()),
            Selector::Range(range) => Step::Within(range.clone()),
            Selector::Glob(glob) => Step::Glob(String::from_utf8_lossy(glob.source()).into_owned()),
            Selector::Pattern(pattern) => Step::Pattern(pattern.text().to_owned()),
        };
        Self(vec![step])
    }

    pub(in crate::concord) fn of_query(steps: &[Step]) -> Self {
        let selects = |step: &&Step| match step {
            Step::Prefix(_)
            | Step::Suffix(_)
            | Step::Contains(_)
            | Step::Glob(_)
            | Step::Pattern(_)
            | Step::Range(..)
            | Step::Within(_)
            | Step::ReadJson(_) => true,
            Step::Filter(_)
            | Step::OrderBy(_)
            | Step::Descending
            | Step::Offset(_)
            | Step::Limit(_)
            | Step::Select(..)
            | Step::MaxScanned(_)
            | Step::Bind(..) => false,
        };
        Self(steps.iter().filter(selects).cloned().collect())
    }
}

/// Returns the fields that filters compare with [`TIME_CONSTANT`] for every record. Fails if the type stores one as text.
///
/// A comparison within `||` or `?:` is left out, because the expression may treat text in another branch.
pub(in crate::concord) fn compared_fields(
    filters: &[Expression],
    row: Option<&RowType>,
) -> Result<Vec<ComparedField>, Error> {
    let declared = |field: &Expr| Declared::at(row, path_of(field).as_deref());
    let conditions = filters.iter().flat_map(|filter| conjuncts(filter.root()));
    let (with_time, others): (Vec<&Expr>, Vec<&Expr>) = conditions.partition(|part| mentions_time(part));
    let mut anywhere = with_time.iter().copied().flat_map(all_fields_beside_time);
    if let Some(field) = anywhere.find(|field| declared(field) == Declared::Text) {
        return Err(refusal(&name_of(field)));
    }
    let mut compared: Vec<ComparedField> = Vec::new();
    for field in with_time.iter().copied().flat_map(certain_fields_beside_time) {
        if compared.iter().all(|known| known.field != *field) {
            compared.push(ComparedField {
                field: field.clone(),
                others: others.iter().copied().cloned().collect(),
                is_typed: declared(field) == Declared::NoText,
            });
        }
    }
    Ok(compared)
}

/// Runs a request unless one of these fields has a time as text.
pub(in crate::concord) fn after_check<'a, T: Send + 'a>(
    concord: &'a Concord,
    plan: ReadPlan,
    fields: Vec<ComparedField>,
    rows: Rows,
    request: Operation<'a, Result<T, Error>>,
) -> Operation<'a, Result<T, Error>> {
    // This part is not generic, so that it is compiled once.
    fn check(
        concord: &Concord,
        plan: ReadPlan,
        fields: Vec<ComparedField>,
        rows: Rows,
    ) -> Operation<'_, Result<(), Error>> {
        Operation::waiting(verdict(plan, async move {
            for field in &fields {
                field.check(concord, plan, &rows.0).await?;
            }
            Ok(())
        }))
    }
    check(concord, plan, fields, rows).and_then(|checked| call::checked(checked, |()| request))
}

/// Returns the refusal if the condition of a write has failed on a time as text, and otherwise the error itself.
pub(in crate::concord) fn with_cause(error: Error, fields: &[ComparedField]) -> Error {
    let cause = fields.iter().find_map(|field| field.cause_of(&error));
    cause.unwrap_or(error)
}

impl ComparedField {
    /// Looks for text in any record first, because that answer also holds for queries with other conditions.
    async fn check(&self, concord: &Concord, plan: ReadPlan, keys: &[Step]) -> Result<(), Error> {
        let Some(texts) = steps(keys, self.is_time_text()) else {
            return Ok(());
        };
        let Some(matches) = steps(keys, self.is_mistaken()) else {
            return Ok(());
        };
        let (any_text, matching_text) = (subject(&texts), subject(&matches));
        let probe = async {
            let mut has_text = false;
            let find_text = async {
                let found = first(concord, plan, texts).await?;
                has_text = !found.records.is_empty();
                Ok(!has_text && self.is_settled(concord, plan, keys, found.scanned).await?)
            };
            probe_once(concord, any_text, find_text).await?;
            if has_text && let Some(record) = first(concord, plan, matches).await?.records.first() {
                return Err(self.refusal(&record.key));
            }
            Ok(has_text)
        };
        probe_once(concord, matching_text, probe).await
    }

    /// Returns whether a probe that has found no text in `scanned` records need not be repeated.
    async fn is_settled(
        &self,
        concord: &Concord,
        plan: ReadPlan,
        keys: &[Step],
        scanned: u64,
    ) -> Result<bool, Error> {
        if self.is_typed || scanned >= COSTLY_RECORDS_MIN {
            return Ok(true);
        }
        let is_number = self
            .field
            .clone()
            .with(Binary::GreaterOrEqual, Expr::integer(0_i64));
        let Some(numbers) = steps(keys, is_number) else {
            return Ok(true);
        };
        Ok(!first(concord, plan, numbers).await?.records.is_empty())
    }

    fn cause_of(&self, error: &Error) -> Option<Error> {
        if error.kind() != ErrorKind::ConditionFailed {
            return None;
        }
        let record = error.current_record()?;
        let is_mistaken = Expression::new(self.is_mistaken()).ok()?;
        let scope = Scope::of_record(record, Timestamp::new(0));
        is_mistaken.holds(&scope).then(|| self.refusal(&record.key))
    }

    /// Returns the condition that the field is text with a digit. An index of the field can answer its first part.
    fn is_time_text(&self) -> Expr {
        let is_text = self.field.clone().with(Binary::GreaterOrEqual, Expr::string(""));
        let contains = |digit: char| self.field.clone().with(Binary::Contains, Expr::string(digit));
        Expr::All(vec![is_text, Expr::Any(('0'..='9').map(contains).collect())])
    }

    fn is_mistaken(&self) -> Expr {
        let is_time_text = self.is_time_text();
        let parts = conjuncts(&is_time_text).into_iter().chain(&self.others);
        Expr::All(parts.cloned().collect())
    }

    fn refusal(&self, key: &Key) -> Error {
        refusal(&format!("{} of {key}", name_of(&self.field)))
    }
}

/// Returns the steps of a probe for the first of these keys that meets a condition; `None` if the condition is too large.
fn steps(keys: &[Step], condition: Expr) -> Option<Vec<Step>> {
    let filter = Step::Filter(Expression::new(condition).ok()?.to_string());
    let mut steps = keys.to_vec();
    steps.extend([filter, Step::Limit(1), Step::MaxScanned(PROBE_RECORDS_MAX)]);
    Some(steps)
}

fn subject(steps: &[Step]) -> Subject {
    let is_range = |step: &Step| matches!(step, Step::Range(..) | Step::Within(_));
    let (ranges, others): (Vec<Step>, Vec<Step>) = steps.iter().cloned().partition(is_range);
    Subject::Filter(call::encoded(&others), call::encoded(&ranges))
}

fn first(concord: &Concord, plan: ReadPlan, steps: Vec<Step>) -> Operation<'_, Result<QueryResult, Error>> {
    call::query(concord, plan, steps, Output::Keys, None, None)
}

fn name_of(field: &Expr) -> String {
    if let Some(path) = path_of(field) {
        return format!("`{}`", Extractor::Path(path));
    }
    Expression::new(field.clone()).map_or_else(|_| "a field".to_owned(), |field| format!("`{field}`"))
}

fn conjuncts(filter: &Expr) -> Vec<&Expr> {
    let Expr::All(parts) = filter else {
        return vec![filter];
    };
    parts.iter().flat_map(conjuncts).collect()
}

/// Returns the [`fields_beside_time`] of an expression and of all its parts.
fn all_fields_beside_time(expression: &Expr) -> Vec<&Expr> {
    let inner = operands(expression).into_iter().flat_map(all_fields_beside_time);
    inner.chain(fields_beside_time(expression)).collect()
}

/// Returns the [`fields_beside_time`] of an expression and of those parts that are evaluated for every record.
fn certain_fields_beside_time(expression: &Expr) -> Vec<&Expr> {
    let (Expr::Unary(..) | Expr::Binary(..)) = expression else {
        return Vec::new();
    };
    let inner = operands(expression)
        .into_iter()
        .flat_map(certain_fields_beside_time);
    inner.chain(fields_beside_time(expression)).collect()
}

/// Returns the fields that are one operand of an operation, while the other one is a time.
fn fields_beside_time(expression: &Expr) -> Vec<&Expr> {
    let mut fields = Vec::new();
    if let Expr::Binary(_, left, right) = expression {
        for (one, other) in [(left, right), (right, left)] {
            if terms(other).into_iter().any(is_time) {
                fields.extend(terms(one).into_iter().filter(|term| is_field(term)));
            }
        }
    }
    fields
}

/// Returns the items of a list, the terms of a sum, or else the operand itself.
fn terms(operand: &Expr) -> Vec<&Expr> {
    if let Expr::List(_) | Expr::Binary(Binary::Add | Binary::Subtract, ..) = operand {
        return operands(operand).into_iter().flat_map(terms).collect();
    }
    vec![operand]
}

fn is_field(term: &Expr) -> bool {
    matches!(
        term,
        Expr::Index(..) | Expr::Variable(Variable::Value | Variable::Json)
    ) && !mentions_time(term)
}

fn is_time(term: &Expr) -> bool {
    matches!(term, Expr::Literal(Literal::Bytes(bytes)) if bytes == TIME_BYTES)
}

fn mentions_time(expression: &Expr) -> bool {
    is_time(expression) || operands(expression).into_iter().any(mentions_time)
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
