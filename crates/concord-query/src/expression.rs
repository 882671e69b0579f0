//! Parses expressions in a CEL-like syntax into the trees of [`concord_core::expr`], whose documentation
//! defines their meaning.
//!
//! ```text
//! value.age >= 30 && value.role in ["admin", "owner"] && !has(value.left_at)
//! key.startsWith("user:") && (ttl == null || ttl > 60)
//! ```
//!
//! | | from loose to tight |
//! | --- | --- |
//! | `c ? a : b` | |
//! | `\|\|` | |
//! | `&&` | |
//! | `== != < <= > >= in` | |
//! | `+ -` | |
//! | `* / %` | |
//! | `! -` | |
//! | `a.b` `a["b"]` `a[0]` `a.f(b)` `has(a.b)` `size(a)` | |
//!
//! Functions: `size` and `has`. Methods: `startsWith`, `endsWith`, `contains` and `size`. Literals: `null`,
//! `true`, `42`, `-4.2e1`, `0xff`, `"text"`, `'text'`, `r"raw"`, `b"bytes"` with the escapes of CEL, and
//! `[1, 2]`. There are no macros over lists, no map literals, no conversions, and no `matches`.
//!
//! A value from outside the program belongs into a parameter, never into the text: see [`Parameters`].

mod lexer;
mod parameters;
mod parser;

#[cfg(test)]
mod tests;

use std::fmt;

use concord_core::Expression;
use concord_core::expr::InvalidExpression;
use concord_core::limits::EXPRESSION_TEXT_BYTES_MAX;

pub use self::parameters::Parameters;
use crate::limits::PARAMETER_BYTES_MAX;

/// Parses an expression without parameters.
///
/// # Errors
///
/// If the text is not a valid expression, with the position of the error.
pub fn parse(text: &str) -> Result<Expression, SyntaxError> {
    parse_with(text, &mut Parameters::new())
}

fn parse_with(text: &str, parameters: &mut Parameters) -> Result<Expression, SyntaxError> {
    if text.len() > EXPRESSION_TEXT_BYTES_MAX {
        return Err(SyntaxError::new(EXPRESSION_TEXT_BYTES_MAX, Fault::TooLong));
    }
    let root = parser::parse(text, parameters)?;
    Expression::new(root).map_err(|error| SyntaxError::new(0, Fault::Invalid(error)))
}

/// The error for text that is not a valid expression. Nothing was read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{fault} at byte {offset}")]
pub struct SyntaxError {
    offset: usize,
    fault: Fault,
}

/// The kind of a syntax error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
    #[error("expression is longer than {EXPRESSION_TEXT_BYTES_MAX} bytes")]
    TooLong,
    #[error("expression is nested too deeply")]
    TooDeep,
    #[error("{0}")]
    Invalid(InvalidExpression),
    #[error("expected {expected}, found {found}")]
    Unexpected { expected: &'static str, found: String },
    #[error("{0}")]
    Token(&'static str),
    #[error(
        "unknown name `{0}`, \
         known names are key, value, version, create_revision, mod_revision, ttl, ttl_ms, lease, json \
         and the bound parameters"
    )]
    UnknownName(String),
    #[error("the parameters take more than {PARAMETER_BYTES_MAX} bytes, counting each use")]
    ParametersTooLarge,
    #[error("unknown function `{0}`, known functions are size, has, startsWith, endsWith, contains")]
    UnknownFunction(String),
    #[error(
        "`matches` is not supported in expressions, whose meaning must never change; \
         filter by `pattern` instead"
    )]
    Matches,
}

impl SyntaxError {
    pub(crate) const fn new(offset: usize, fault: Fault) -> Self {
        Self { offset, fault }
    }

    pub(crate) fn shifted(self, bytes: usize) -> Self {
        Self::new(self.offset + bytes, self.fault)
    }

    /// Returns the byte offset of the error in the text.
    #[must_use]
    pub const fn offset(&self) -> usize {
        self.offset
    }

    /// Returns the line of `text` with the error, a caret below its position, and a description. Omits a text that is
    /// too long.
    #[must_use]
    pub fn explain<'a>(&'a self, text: &'a str) -> impl fmt::Display + 'a {
        Explained { error: self, text }
    }
}

struct Explained<'a> {
    error: &'a SyntaxError,
    text: &'a str,
}

impl fmt::Display for Explained<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.text.len() > EXPRESSION_TEXT_BYTES_MAX {
            return fmt::Display::fmt(&self.error.fault, f);
        }
        let before = self.text.get(..self.error.offset).unwrap_or(self.text);
        let start = before.rfind('\n').map_or(0, |at| at.saturating_add(1));
        let line = self.text.get(start..).unwrap_or_default();
        let line = line.lines().next().unwrap_or_default();
        let column = before.get(start..).unwrap_or_default().chars().count();
        writeln!(f, "{line}\n{:column$}^", "")?;
        fmt::Display::fmt(&self.error.fault, f)
    }
}
