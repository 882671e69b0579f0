//! Notices that a predicate compares a time in microseconds with a time that a record has as text.
//!
//! Text is neither less nor greater than a number, so a read would omit such a record in silence. Only reads use this check:
//! apply does not, and the meaning of an expression stays the same.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use super::eval::Run;
use super::{Binary, Datum, Expr, Expression, InvalidExpression, Literal, Meter, Scope, Unary, Variable};
use crate::document::Integer;
use crate::error::Error;
use crate::index::Extractor;
use crate::key::Key;

/// Returns whether a text counts as a time: it has a digit. Words such as `never` can share a field with times.
pub(crate) fn is_time_text(text: &[u8]) -> bool {
    text.iter().any(u8::is_ascii_digit)
}

/// A record that has a time as text, in a field that a read compares with a time in microseconds. Its text names
/// both.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{field}` of {key}")]
pub struct TextTime {
    field: String,
    key: Key,
}

impl TextTime {
    pub(crate) fn of_extractor(extractor: &Extractor, key: Key) -> Self {
        let field = format!("{extractor}");
        Self { field, key }
    }

    /// Returns the error of a request that compares a time with this field, which has text.
    #[must_use]
    pub fn refusal(field: &str) -> Error {
        Error::invalid_request(format!(
            "{field} is stored as text, which cannot be compared with a `Time`: store the field as `table::Time`"
        ))
    }
}

/// A predicate with the integers in it that are times.
#[derive(Clone, Debug)]
pub struct TimeCheck {
    predicate: Expr,
    times: BTreeSet<Integer>,
    /// The parts that the predicate compares with a time.
    fields: Vec<Expr>,
}

/// Whether a part of a predicate has the result that the predicate needs.
#[derive(Clone, Copy)]
enum Outcome<'a> {
    Yes,
    No,
    /// That depends on the time that this field has as text.
    DependsOn(&'a Expr),
}

impl TimeCheck {
    /// Returns the check of a predicate in which these constants are times; `None` if it compares no field with them.
    #[must_use]
    pub fn new(predicate: &Expression, times: &[Literal]) -> Option<Self> {
        let integers = times.iter().filter_map(|time| {
            let Literal::Integer(micros) = time else {
                return None;
            };
            Some(*micros)
        });
        let times: BTreeSet<Integer> = integers.collect();
        if times.is_empty() {
            return None;
        }
        let mut check = Self {
            predicate: predicate.root().clone(),
            times,
            fields: Vec::new(),
        };
        check.fields = check.fields_in(predicate.root()).into_iter().cloned().collect();
        (!check.fields.is_empty()).then_some(check)
    }

    /// Returns the predicate in the form `true ? predicate : [times]`. A watch and a subscription have nothing but their
    /// predicate to carry the times. The form has the same result, so a node that does not know it still selects the same changes.
    ///
    /// # Errors
    ///
    /// If it is too large or too deep.
    pub fn marked(&self) -> Result<Expression, InvalidExpression> {
        let always = Expr::Literal(Literal::Bool(true));
        let times = Expr::List(self.times.iter().copied().map(Expr::integer).collect());
        Expression::new(Expr::Conditional(Box::new([
            always,
            self.predicate.clone(),
            times,
        ])))
    }

    /// Returns the check that [`TimeCheck::marked`] has written; `None` for any other predicate.
    #[must_use]
    pub fn of_marked(marked: &Expression) -> Option<Self> {
        let Expr::Conditional(parts) = marked.root() else {
            return None;
        };
        let [Expr::Literal(Literal::Bool(true)), predicate, Expr::List(times)] = &**parts else {
            return None;
        };
        let times = times.iter().filter_map(|time| {
            let Expr::Literal(time) = time else { return None };
            Some(time.clone())
        });
        Self::new(&Expression(predicate.clone()), &times.collect::<Vec<_>>())
    }

    /// Returns the predicate as the caller has written it.
    #[must_use]
    pub fn into_predicate(self) -> Expression {
        Expression(self.predicate)
    }

    /// Returns the parts of a record that the predicate compares with a time.
    #[must_use]
    pub fn fields(&self) -> &[Expr] {
        &self.fields
    }

    /// Returns whether an extractor is an expression that reads one of these fields.
    pub(crate) fn is_read_by(&self, extractor: &Extractor) -> bool {
        let Extractor::Expression(expression) = extractor else {
            return false;
        };
        has_part(expression.root(), &|part| self.fields.contains(part))
    }

    /// Returns whether the entries of this extractor show each time in text that the check looks for in it.
    #[must_use]
    pub fn can_check(&self, extractor: &Extractor) -> bool {
        extractor.keeps_text() || !self.is_read_by(extractor)
    }

    /// Returns whether a time in text can make the predicate true. Only a test of equality has a result for it.
    #[must_use]
    pub fn can_hold_for_text(&self) -> bool {
        has_part(&self.predicate, &|part| {
            matches!(
                part,
                Expr::Binary(Binary::Equal | Binary::NotEqual | Binary::In, ..)
            ) && !self.fields_in(part).is_empty()
        })
    }

    /// Returns the field of a record on whose time in text the result of the predicate depends. A record that the other
    /// conditions decide has none. Adds the steps taken to `work`.
    #[must_use]
    pub fn text_time(&self, scope: &Scope<'_>, work: &mut u64) -> Option<TextTime> {
        let mut run = Run::new(scope);
        let has_text = self.fields.iter().any(|field| has_time_text(&mut run, field));
        *work = work.saturating_add(run.meter.spent());
        if !has_text {
            return None;
        }
        let mut run = Run::new(scope);
        let outcome = self.outcome(&mut run, &self.predicate, true);
        *work = work.saturating_add(run.meter.spent());
        let Outcome::DependsOn(field) = outcome else {
            return None;
        };
        Some(TextTime {
            field: format!("{}", Expression(field.clone())),
            key: crate::index::owned(scope.key),
        })
    }

    /// Returns whether an expression has the result `wanted`.
    fn outcome<'a>(&self, run: &mut Run<'a>, expr: &'a Expr, wanted: bool) -> Outcome<'a> {
        if let Expr::Unary(Unary::Not, operand) = expr {
            return self.outcome(run, operand, !wanted);
        }
        if let Expr::All(parts) | Expr::Any(parts) = expr {
            let needs_all = matches!(expr, Expr::All(_)) == wanted;
            let mut result = if needs_all { Outcome::Yes } else { Outcome::No };
            for part in parts {
                match self.outcome(run, part, wanted) {
                    Outcome::No if needs_all => return Outcome::No,
                    Outcome::Yes if !needs_all => return Outcome::Yes,
                    open @ Outcome::DependsOn(_) => result = open,
                    Outcome::Yes | Outcome::No => {}
                }
            }
            return result;
        }
        if let Expr::Conditional(parts) = expr {
            let [condition, then, otherwise] = &**parts;
            if let Some(field) = self.text_field(run, condition) {
                return Outcome::DependsOn(field);
            }
            let Ok(Datum::Bool(holds)) = run.expr(condition) else {
                return Outcome::No;
            };
            return self.outcome(run, if holds { then } else { otherwise }, wanted);
        }
        if let Some(field) = self.text_field(run, expr) {
            return Outcome::DependsOn(field);
        }
        if matches!(run.expr(expr), Ok(Datum::Bool(result)) if result == wanted) {
            return Outcome::Yes;
        }
        Outcome::No
    }

    fn text_field<'a>(&self, run: &mut Run<'a>, expr: &'a Expr) -> Option<&'a Expr> {
        let mut fields = self.fields_in(expr).into_iter();
        fields.find(|&field| has_time_text(run, field))
    }

    /// Returns the fields in an expression that are one operand of an operation, while the other one is a time. Beside a field
    /// that is known to have times, any number is a time too, as in `value.due > 0 && value.due < now`.
    fn fields_in<'a>(&self, expr: &'a Expr) -> Vec<&'a Expr> {
        let inner = operands(expr).into_iter();
        let mut fields: Vec<&Expr> = inner.flat_map(|operand| self.fields_in(operand)).collect();
        if let Expr::Binary(_, left, right) = expr {
            for (one, other) in [(left, right), (right, left)] {
                let own = terms(one).into_iter().filter(|term| is_field(term));
                let other = terms(other);
                if other.iter().any(|term| self.is_time(term)) {
                    fields.extend(own);
                } else if other.into_iter().any(is_number) {
                    fields.extend(own.filter(|field| self.fields.contains(field)));
                }
            }
        }
        fields.dedup();
        fields
    }

    fn is_time(&self, term: &Expr) -> bool {
        if let Expr::Conditional(parts) = term {
            let mut branches = parts.iter().skip(1).flat_map(terms);
            return branches.any(|term| self.is_time(term));
        }
        matches!(term, Expr::Literal(Literal::Integer(micros)) if self.times.contains(micros))
    }
}

/// Returns whether a field is a time in text, or a list with one.
fn has_time_text<'a>(run: &mut Run<'a>, field: &'a Expr) -> bool {
    let Ok(value) = run.expr(field) else {
        return false;
    };
    let Datum::List(items) = &value else {
        return is_time_string(&value, &mut run.meter);
    };
    let mut found = false;
    let visited = items.each(&mut run.meter, |item, meter| {
        found = is_time_string(item, meter);
        Ok(!found)
    });
    visited.is_ok() && found
}

fn is_time_string(value: &Datum<'_>, meter: &mut Meter) -> bool {
    let Datum::String(text) = value else {
        return false;
    };
    meter.charge_bytes(text.len()).is_ok() && is_time_text(text.as_bytes())
}

/// Returns the items of a list, the terms of a calculation, or else the operand itself.
fn terms(operand: &Expr) -> Vec<&Expr> {
    if let Expr::List(_)
    | Expr::Unary(Unary::Negate, _)
    | Expr::Binary(
        Binary::Add | Binary::Subtract | Binary::Multiply | Binary::Divide | Binary::Remainder,
        ..,
    ) = operand
    {
        return operands(operand).into_iter().flat_map(terms).collect();
    }
    // Such a choice fails for text, so only its fields show the text.
    if matches!(operand, Expr::Conditional(_)) && !keeps_text(operand) {
        return results(operand).into_iter().flat_map(terms).collect();
    }
    vec![operand]
}

/// Returns whether an expression only selects among fields, so that a text in one of them becomes its result. A calculation
/// fails for text instead, and so does a condition that compares the selected field with a number.
pub(crate) fn keeps_text(expr: &Expr) -> bool {
    let mut fields = results(expr);
    fields.retain(|result| has_part(result, &|part| matches!(part, Expr::Variable(_))));
    let fails_for_text = |part: &Expr| {
        matches!(part, Expr::Unary(..) | Expr::Binary(..))
            && !matches!(part, Expr::Binary(Binary::Equal | Binary::NotEqual, ..))
            && operands(part).iter().any(|operand| fields.contains(operand))
    };
    let is_stored = |field: &&Expr| matches!(field, Expr::Index(..) | Expr::Variable(_));
    fields.iter().all(is_stored) && !has_part(expr, &fails_for_text)
}

/// Returns the items of a list, the branches of a choice, or else the expression itself.
fn results(expr: &Expr) -> Vec<&Expr> {
    if let Expr::List(items) = expr {
        return items.iter().flat_map(results).collect();
    }
    if let Expr::Conditional(parts) = expr {
        return parts.iter().skip(1).flat_map(results).collect();
    }
    vec![expr]
}

fn has_part(expr: &Expr, is_wanted: &dyn Fn(&Expr) -> bool) -> bool {
    is_wanted(expr) || operands(expr).into_iter().any(|part| has_part(part, is_wanted))
}

const fn is_number(term: &Expr) -> bool {
    matches!(term, Expr::Literal(Literal::Integer(_) | Literal::Float(_)))
}

const fn is_field(term: &Expr) -> bool {
    matches!(
        term,
        Expr::Index(..) | Expr::Conditional(_) | Expr::Variable(Variable::Value | Variable::Json)
    )
}

fn operands(expr: &Expr) -> Vec<&Expr> {
    match expr {
        Expr::Literal(_) | Expr::Variable(_) => Vec::new(),
        Expr::List(parts) | Expr::All(parts) | Expr::Any(parts) => parts.iter().collect(),
        Expr::Unary(_, operand) => vec![operand],
        Expr::Index(left, right) | Expr::Has(left, right) | Expr::Binary(_, left, right) => vec![left, right],
        Expr::Conditional(parts) => parts.iter().collect(),
    }
}
