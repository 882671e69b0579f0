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

    /// Returns the parts of a record that the predicate compares with a time.
    #[must_use]
    pub fn fields(&self) -> &[Expr] {
        &self.fields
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

    /// Returns a predicate that holds for the records of this one, and for those that have a [`TextTime`].
    ///
    /// # Errors
    ///
    /// If it is too large or too deep.
    pub fn widened(&self) -> Result<Expression, InvalidExpression> {
        Expression::new(self.widen(&self.predicate, true))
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

    /// Returns the condition that the [outcome](Self::outcome) of an expression is not `No`.
    fn widen(&self, expr: &Expr, wanted: bool) -> Expr {
        if let Expr::Unary(Unary::Not, operand) = expr {
            return self.widen(operand, !wanted);
        }
        if let Expr::All(parts) | Expr::Any(parts) = expr {
            let parts = parts.iter().map(|part| self.widen(part, wanted)).collect();
            let needs_all = matches!(expr, Expr::All(_)) == wanted;
            return if needs_all {
                Expr::All(parts)
            } else {
                Expr::Any(parts)
            };
        }
        if let Expr::Conditional(parts) = expr {
            let [condition, then, otherwise] = &**parts;
            let parts = [
                condition.clone(),
                self.widen(then, wanted),
                self.widen(otherwise, wanted),
            ];
            return self.or_time_text(Expr::Conditional(Box::new(parts)), condition);
        }
        if wanted {
            return self.or_time_text(expr.clone(), expr);
        }
        self.or_time_text(Expr::Unary(Unary::Not, Box::new(expr.clone())), expr)
    }

    /// Returns the condition that `condition` holds, or that a field which `compared` compares with a time has a digit.
    fn or_time_text(&self, condition: Expr, compared: &Expr) -> Expr {
        let fields = self.fields_in(compared);
        if fields.is_empty() {
            return condition;
        }
        let mut parts = vec![condition];
        for field in fields {
            let contains = |digit: char| field.clone().with(Binary::Contains, Expr::string(digit));
            parts.extend(('0'..='9').map(contains));
        }
        Expr::Any(parts)
    }

    /// Returns the fields in an expression that are one operand of an operation, while the other one is a time.
    fn fields_in<'a>(&self, expr: &'a Expr) -> Vec<&'a Expr> {
        let inner = operands(expr).into_iter();
        let mut fields: Vec<&Expr> = inner.flat_map(|operand| self.fields_in(operand)).collect();
        if let Expr::Binary(_, left, right) = expr {
            for (one, other) in [(left, right), (right, left)] {
                if terms(other).into_iter().any(|term| self.is_time(term)) {
                    fields.extend(terms(one).into_iter().filter(|term| is_field(term)));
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
    | Expr::Binary(Binary::Add | Binary::Subtract | Binary::Multiply | Binary::Divide, ..) = operand
    {
        return operands(operand).into_iter().flat_map(terms).collect();
    }
    vec![operand]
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
