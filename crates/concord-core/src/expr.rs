//! Expressions: conditions on a record, as data.
//!
//! Apply evaluates the condition of a write and the extractor of an index on every replica, also in later
//! versions. The log therefore contains neither code nor text, but a tree with a versioned byte form and a
//! frozen meaning (D-RAFT-2). `concord-query` parses the text form, which resembles CEL, and
//! [`Display`](core::fmt::Display) prints it.
//!
//! The meaning of expressions:
//!
//! - An expression reads one record: [`Variable`] lists the parts that it sees. Evaluation has no other
//!   input, always ends ([`EXPRESSION_STEPS_MAX`](crate::limits::EXPRESSION_STEPS_MAX)) and never panics.
//! - Text is never converted: `"1" == 1` is false, and `"1" < 1` is an error. Integers are exact
//!   from -2^63 to 2^64 - 1. Every result outside of that range is an error, and so is a float that is not
//!   finite. Integers and floats are compared by their exact values: `1 == 1.0`,
//!   `9007199254740993 != 9007199254740992.0`. [`Arithmetic`] says what `1 + 1.0` is.
//! - Missing is not null. The error [`EvaluationError::Missing`] results from a missing field, a field of a
//!   value that is not an object, and an item beyond the end of a list. `has(value.a.b)` turns this error
//!   into false, at whatever step something was missing.
//! - An error in an operand is the error of the operation, with two exceptions. `&&` and `||` may not need
//!   all their operands: one false makes `&&` false, and one true makes `||` true, whatever errors the others
//!   have and in whatever order. `c ? a : b` evaluates only the selected branch. Running out of steps always
//!   fails the whole expression.
//! - A predicate holds if its result is `true`. It does not hold for `false`, any other result, or an error.
//!
//! There is no `matches()`. The matches of a regular expression depend on tables that change with the version
//! of an engine, and replicas of different versions must decide alike.

mod codec;
mod datum;
mod display;
mod eval;
mod json;
mod times;

#[cfg(test)]
mod tests;

use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::cell::OnceCell;

use crate::document::{Finite, Integer};
use crate::ids::{LeaseId, Revision, Timestamp};
use crate::limits::{EXPRESSION_BYTES_MAX, EXPRESSION_DEPTH_MAX};
use crate::record::{Record, RecordRef};
use crate::value::{CorruptValue, StoredRef, ValueFormat};
use crate::version::MachineVersion;

pub(crate) use datum::{BYTES_A_STEP, Datum, Meter};
#[doc(hidden)]
pub use times::{TextTime, TimeCheck};
pub(crate) use times::{is_time_text, keeps_text};

/// The byte order mark, which editors of Windows put before a text.
const MARK: &[u8] = "\u{feff}".as_bytes();

/// An expression within the limits. Equal expressions have equal bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expression(Expr);

/// The tree of an expression. [`Expression::new`] checks it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expr {
    /// A constant.
    Literal(Literal),
    /// A property of the record.
    Variable(Variable),
    /// A list: `[a, b]`.
    List(Vec<Self>),
    /// A field by its name or an item by its position from 0: `of.name`, `of["name"]` or `of[3]`.
    Index(Box<Self>, Box<Self>),
    /// Whether the field or item exists: `has(of.name)`.
    Has(Box<Self>, Box<Self>),
    /// An operation on one operand: `!a`, `-a`, `size(a)`.
    Unary(Unary, Box<Self>),
    /// An operation on two operands.
    Binary(Binary, Box<Self>, Box<Self>),
    /// A conjunction of two or more operands: `a && b && c`.
    All(Vec<Self>),
    /// A disjunction of two or more operands: `a || b || c`.
    Any(Vec<Self>),
    /// A conditional: `condition ? then : otherwise`.
    Conditional(Box<[Self; 3]>),
}

/// A constant of an expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Literal {
    /// `null`
    Null,
    /// `true`, `false`
    Bool(bool),
    /// `42`
    Integer(Integer),
    /// `4.2`
    Float(Finite),
    /// `"text"`
    String(String),
    /// `b"bytes"`
    Bytes(Vec<u8>),
}

/// A property of a record that an expression can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Variable {
    /// The key: a string if it is valid UTF-8, otherwise bytes.
    Key,
    /// The value: the content of a document, a string or bytes, depending on the format.
    Value,
    /// The number of writes since the key was created.
    Version,
    /// The revision at which the key was created.
    CreateRevision,
    /// The revision of the last write.
    ModRevision,
    /// The whole seconds until the key expires, rounded up; null if it does not expire.
    Ttl,
    /// The milliseconds until the key expires; null if it does not expire.
    TtlMs,
    /// The id of the lease that the key is attached to; null without a lease.
    Lease,
    /// The value as JSON: a document, or the document that a text value contains. For any other value it is missing.
    /// From machine version 4. From version 6 on, the text can begin with a byte order mark.
    Json,
}

/// Operations on one operand.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unary {
    /// `!a` for a bool.
    Not,
    /// `-a` for a number.
    Negate,
    /// `size(a)`: the number of characters in a string, of bytes, items or fields.
    Size,
}

/// Operations on two operands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Binary {
    /// `a == b`; false for values of different kinds.
    Equal,
    /// `a != b`
    NotEqual,
    /// `a < b` for numbers, strings, bytes or bools; strings are compared bytewise.
    Less,
    /// `a <= b`
    LessOrEqual,
    /// `a > b`
    Greater,
    /// `a >= b`
    GreaterOrEqual,
    /// `a in b`: whether `a` is an item of a list or the name of a field.
    In,
    /// `a + b` for numbers, strings or bytes.
    Add,
    /// `a - b`
    Subtract,
    /// `a * b`
    Multiply,
    /// `a / b`; integer division rounds towards zero.
    Divide,
    /// `a % b` for integers; the result has the sign of `a`.
    Remainder,
    /// `a.startsWith(b)` for strings or bytes.
    StartsWith,
    /// `a.endsWith(b)` for strings or bytes.
    EndsWith,
    /// `a.contains(b)` for strings.
    Contains,
}

/// What `+`, `-`, `*` and `/` do with an integer and a float.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arithmetic {
    /// They fail. This is the rule before machine version 11.
    SameKind,
    /// They take the float that is nearest to the integer.
    Mixed,
}

impl Arithmetic {
    /// Returns the rule of a machine version.
    pub(crate) fn of(machine: MachineVersion) -> Self {
        if machine >= MachineVersion::ELEVENTH {
            Self::Mixed
        } else {
            Self::SameKind
        }
    }
}

/// Why a tree is not a valid expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidExpression {
    /// The tree has more than [`EXPRESSION_DEPTH_MAX`] levels.
    #[error("expression is deeper than {EXPRESSION_DEPTH_MAX} levels")]
    TooDeep,
    /// The encoded expression is longer than [`EXPRESSION_BYTES_MAX`].
    #[error("encoded expression is longer than {EXPRESSION_BYTES_MAX} bytes")]
    TooLarge,
    /// A conjunction or disjunction has fewer than two operands.
    #[error("&& and || need two operands")]
    TooFewOperands,
}

/// Why an evaluation failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EvaluationError {
    /// A field or an item does not exist.
    #[error("no such field or item")]
    Missing,
    /// The operation does not support operands of this kind.
    #[error("operation does not support values of this kind")]
    Kind,
    /// The result is out of range.
    #[error("number out of range")]
    Overflow,
    /// The divisor is zero.
    #[error("division by zero")]
    DivisionByZero,
    /// The evaluation took too many steps or concatenated too long a string.
    #[error("expression is too expensive to evaluate")]
    TooCostly,
    /// The compressed value is corrupt.
    #[error("stored value is damaged")]
    Corrupt,
}

/// The result of an evaluation. Owns its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evaluated {
    /// A single value.
    Scalar(Literal),
    /// A list.
    List(Vec<Self>),
    /// An object.
    Map(BTreeMap<String, Self>),
}

/// The record on which an expression is evaluated.
#[derive(Clone, Debug)]
pub struct Scope<'a> {
    key: &'a [u8],
    value: StoredRef<'a>,
    /// The decompressed value, once it was needed.
    unpacked: OnceCell<Result<Vec<u8>, CorruptValue>>,
    /// The document in a text value, once it was needed, and the steps that it took.
    parsed: OnceCell<(Result<Vec<u8>, EvaluationError>, u64)>,
    version: u64,
    create_revision: Revision,
    mod_revision: Revision,
    expires_at: Option<Timestamp>,
    lease: Option<LeaseId>,
    now: Timestamp,
    /// Whether JSON text can begin with [`MARK`].
    skips_mark: bool,
    arithmetic: Arithmetic,
}

impl<'a> Scope<'a> {
    /// Creates a scope for a record in a view; `now` is the replicated clock.
    #[must_use]
    pub fn of(record: &RecordRef<'a>, now: Timestamp) -> Self {
        Self {
            key: record.key(),
            value: record.stored(),
            unpacked: OnceCell::new(),
            parsed: OnceCell::new(),
            version: record.version(),
            create_revision: record.create_revision(),
            mod_revision: record.mod_revision(),
            expires_at: record.expires_at(),
            lease: record.lease(),
            now,
            skips_mark: true,
            arithmetic: Arithmetic::Mixed,
        }
    }

    /// Creates a scope for a record without a view.
    #[must_use]
    pub fn of_record(record: &'a Record, now: Timestamp) -> Self {
        Self {
            key: record.key.as_bytes(),
            value: StoredRef::new(record.value.format(), false, record.value.bytes()),
            unpacked: OnceCell::new(),
            parsed: OnceCell::new(),
            version: record.version,
            create_revision: record.create_revision,
            mod_revision: record.mod_revision,
            expires_at: record.expires_at,
            lease: record.lease,
            now,
            skips_mark: true,
            arithmetic: Arithmetic::Mixed,
        }
    }

    /// I24: returns the scope in which expressions have the meaning of a machine version.
    pub(crate) fn in_version(mut self, machine: MachineVersion) -> Self {
        (self.skips_mark, self.parsed) = (machine >= MachineVersion::SIXTH, OnceCell::new());
        self.with_arithmetic(Arithmetic::of(machine))
    }

    /// Returns the scope with this rule instead of the newest one. A read takes
    /// [that of its view](crate::view::ReadView::arithmetic), so that it selects the same records as a write.
    #[must_use]
    pub const fn with_arithmetic(mut self, arithmetic: Arithmetic) -> Self {
        self.arithmetic = arithmetic;
        self
    }

    /// Returns whether the value begins with a byte order mark.
    pub(crate) fn is_marked(&self) -> bool {
        self.content().is_ok_and(|content| content.starts_with(MARK))
    }

    /// Returns whether a text can be JSON of any length: an object, a list or a string.
    pub(crate) fn begins_like_json(&self) -> bool {
        let text = self.unmarked().unwrap_or_default();
        matches!(text.trim_ascii_start().first(), Some(b'{' | b'[' | b'"'))
    }

    fn unmarked(&self) -> Result<&[u8], EvaluationError> {
        let text = self.content()?;
        Ok(text
            .strip_prefix(MARK)
            .filter(|_| self.skips_mark)
            .unwrap_or(text))
    }

    /// Returns the format of the value.
    pub(crate) const fn format(&self) -> ValueFormat {
        self.value.format()
    }

    /// Returns the bytes of the value. They are decompressed once for all evaluations in this scope.
    pub(crate) fn content(&self) -> Result<&[u8], EvaluationError> {
        if !self.value.is_packed() {
            return Ok(self.value.bytes());
        }
        let content = self
            .unpacked
            .get_or_init(|| self.value.content().map(Cow::into_owned));
        content.as_deref().map_err(|_| EvaluationError::Corrupt)
    }

    /// Returns the canonical bytes of [`Variable::Json`]. A text is parsed once for all evaluations in this scope.
    /// Each evaluation pays for it once, so that no result depends on an earlier evaluation.
    pub(crate) fn json(&self, meter: &mut Meter) -> Result<&[u8], EvaluationError> {
        match self.format() {
            ValueFormat::Document => self.content(),
            ValueFormat::Binary => Err(EvaluationError::Missing),
            ValueFormat::Text => {
                let text = self.unmarked()?;
                let (document, steps) = self.parsed.get_or_init(|| {
                    let mut own = Meter::new();
                    (json::document(text, &mut own), own.spent())
                });
                meter.charge_parsing(*steps)?;
                document.as_deref().map_err(|error| *error)
            }
        }
    }
}

impl Expression {
    /// Creates an expression from a tree.
    ///
    /// # Errors
    ///
    /// If the tree is too deep or too large, or if a conjunction or disjunction has fewer than two operands.
    pub fn new(root: Expr) -> Result<Self, InvalidExpression> {
        check(&root, EXPRESSION_DEPTH_MAX)?;
        let expression = Self(root);
        if expression.to_bytes().len() > EXPRESSION_BYTES_MAX {
            return Err(InvalidExpression::TooLarge);
        }
        Ok(expression)
    }

    /// Returns the tree.
    #[must_use]
    pub const fn root(&self) -> &Expr {
        &self.0
    }

    /// Evaluates the expression on a record.
    ///
    /// # Errors
    ///
    /// If the evaluation fails. The error is as deterministic as a result.
    pub fn evaluate(&self, scope: &Scope<'_>) -> Result<Evaluated, EvaluationError> {
        self.datum(scope)?
            .to_evaluated()
            .ok_or(EvaluationError::TooCostly)
    }

    /// Returns the result as the bytes of a document, without a tree. `None` if it is an error or contains bytes.
    #[doc(hidden)]
    #[must_use]
    pub fn evaluate_packed(&self, scope: &Scope<'_>) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        self.datum(scope).ok()?.append(&mut Meter::new(), &mut out).ok()?;
        Some(out)
    }

    /// Returns whether the result for the record is `true`.
    #[must_use]
    pub fn holds(&self, scope: &Scope<'_>) -> bool {
        matches!(self.datum(scope), Ok(Datum::Bool(true)))
    }

    /// Returns whether the result for the record is `true`. Adds the steps taken to `work`.
    #[must_use]
    pub fn holds_within(&self, scope: &Scope<'_>, work: &mut u64) -> bool {
        let (outcome, steps) = eval::evaluate_counting(&self.0, scope);
        *work = work.saturating_add(steps);
        matches!(outcome, Ok(Datum::Bool(true)))
    }

    /// Returns the result, which borrows from the expression and the record where possible.
    pub(crate) fn datum<'a>(&'a self, scope: &'a Scope<'a>) -> Result<Datum<'a>, EvaluationError> {
        self.datum_within(scope, Meter::new())
    }

    pub(crate) fn datum_within<'a>(
        &'a self,
        scope: &'a Scope<'a>,
        meter: Meter,
    ) -> Result<Datum<'a>, EvaluationError> {
        eval::evaluate(&self.0, scope, meter)
    }

    /// Returns whether the expression reads `variable`.
    #[must_use]
    pub fn reads(&self, variable: Variable) -> bool {
        self.0.reads(variable)
    }

    /// Returns whether the expression uses `value` itself, and not only its fields or items.
    #[must_use]
    pub fn reads_whole_value(&self) -> bool {
        self.0.reads_whole_value()
    }

    /// Returns the expression with `json` in place of `value`. Its size and depth stay the same.
    #[must_use]
    pub fn reading_json(mut self) -> Self {
        self.0.read_json();
        self
    }
}

impl Expr {
    /// Creates an integer constant.
    pub fn integer(value: impl Into<Integer>) -> Self {
        Self::Literal(Literal::Integer(value.into()))
    }

    /// Creates a string constant.
    pub fn string(text: impl Into<String>) -> Self {
        Self::Literal(Literal::String(text.into()))
    }

    /// Creates an access to a field: `self.name`.
    #[must_use]
    pub fn field(self, name: impl Into<String>) -> Self {
        Self::Index(Box::new(self), Box::new(Self::string(name)))
    }

    /// Creates an operation on this and another operand.
    #[must_use]
    pub fn with(self, operation: Binary, other: Self) -> Self {
        Self::Binary(operation, Box::new(self), Box::new(other))
    }

    fn reads_whole_value(&self) -> bool {
        match self {
            Self::Variable(found) => *found == Variable::Value,
            Self::Literal(_) => false,
            Self::List(parts) | Self::All(parts) | Self::Any(parts) => {
                parts.iter().any(Self::reads_whole_value)
            }
            Self::Index(of, at) | Self::Has(of, at) => {
                !matches!(**of, Self::Variable(_)) && of.reads_whole_value() || at.reads_whole_value()
            }
            Self::Binary(_, left, right) => left.reads_whole_value() || right.reads_whole_value(),
            Self::Unary(_, operand) => operand.reads_whole_value(),
            Self::Conditional(parts) => parts.iter().any(Self::reads_whole_value),
        }
    }

    /// Returns whether the result can depend on the rule of [`Arithmetic`]. Snapshots depend on this answer, so it is frozen.
    pub(crate) fn has_arithmetic(&self) -> bool {
        match self {
            Self::Variable(_) | Self::Literal(_) => false,
            Self::List(parts) | Self::All(parts) | Self::Any(parts) => parts.iter().any(Self::has_arithmetic),
            Self::Binary(Binary::Add | Binary::Subtract | Binary::Multiply | Binary::Divide, ..)
                if !self.is_text() =>
            {
                true
            }
            Self::Index(left, right) | Self::Has(left, right) | Self::Binary(_, left, right) => {
                left.has_arithmetic() || right.has_arithmetic()
            }
            Self::Unary(_, operand) => operand.has_arithmetic(),
            Self::Conditional(parts) => parts.iter().any(Self::has_arithmetic),
        }
    }

    /// Returns true if a result is a string or bytes, whatever the record contains.
    fn is_text(&self) -> bool {
        if let Self::Binary(Binary::Add, left, right) = self {
            return left.is_text() || right.is_text();
        }
        matches!(
            self,
            Self::Literal(Literal::String(_) | Literal::Bytes(_)) | Self::Variable(Variable::Key)
        )
    }

    fn read_json(&mut self) {
        match self {
            Self::Variable(variable @ Variable::Value) => *variable = Variable::Json,
            Self::Variable(_) | Self::Literal(_) => {}
            Self::List(parts) | Self::All(parts) | Self::Any(parts) => {
                parts.iter_mut().for_each(Self::read_json)
            }
            Self::Index(left, right) | Self::Has(left, right) | Self::Binary(_, left, right) => {
                left.read_json();
                right.read_json();
            }
            Self::Unary(_, operand) => operand.read_json(),
            Self::Conditional(parts) => parts.iter_mut().for_each(Self::read_json),
        }
    }

    fn reads(&self, variable: Variable) -> bool {
        match self {
            Self::Variable(found) => *found == variable,
            Self::Literal(_) => false,
            Self::List(parts) | Self::All(parts) | Self::Any(parts) => {
                parts.iter().any(|part| part.reads(variable))
            }
            Self::Index(left, right) | Self::Has(left, right) | Self::Binary(_, left, right) => {
                left.reads(variable) || right.reads(variable)
            }
            Self::Unary(_, operand) => operand.reads(variable),
            Self::Conditional(parts) => parts.iter().any(|part| part.reads(variable)),
        }
    }
}

impl Literal {
    /// Returns the number with the opposite sign.
    pub(crate) fn negated(&self) -> Option<Self> {
        match self {
            Self::Integer(value) => {
                let negated = value.wide().checked_neg().and_then(Integer::from_wide);
                negated.map(Self::Integer)
            }
            Self::Float(value) => Finite::new(-value.get()).map(Self::Float),
            Self::Null | Self::Bool(_) | Self::String(_) | Self::Bytes(_) => None,
        }
    }
}

impl Variable {
    /// All variables.
    pub const ALL: [Self; 9] = [
        Self::Key,
        Self::Value,
        Self::Version,
        Self::CreateRevision,
        Self::ModRevision,
        Self::Ttl,
        Self::TtlMs,
        Self::Lease,
        Self::Json,
    ];

    /// Returns the name of the variable in expressions.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
            Self::Version => "version",
            Self::CreateRevision => "create_revision",
            Self::ModRevision => "mod_revision",
            Self::Ttl => "ttl",
            Self::TtlMs => "ttl_ms",
            Self::Lease => "lease",
            Self::Json => "json",
        }
    }
}

/// Checks that no part is deeper than `depth` levels, and that every part is valid.
fn check(expr: &Expr, depth: usize) -> Result<(), InvalidExpression> {
    let depth = depth.checked_sub(1).ok_or(InvalidExpression::TooDeep)?;
    let all = |parts: &[Expr]| parts.iter().try_for_each(|part| check(part, depth));
    match expr {
        Expr::Literal(_) | Expr::Variable(_) => Ok(()),
        Expr::List(parts) => all(parts),
        Expr::All(parts) | Expr::Any(parts) if parts.len() < 2 => Err(InvalidExpression::TooFewOperands),
        Expr::All(parts) | Expr::Any(parts) => all(parts),
        Expr::Index(left, right) | Expr::Has(left, right) | Expr::Binary(_, left, right) => {
            check(left, depth)?;
            check(right, depth)
        }
        Expr::Unary(_, operand) => check(operand, depth),
        Expr::Conditional(parts) => all(parts.as_slice()),
    }
}
