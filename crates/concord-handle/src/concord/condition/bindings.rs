//! The parameters of a builder's expressions. Each value is kept as the text of a constant.

use std::io;

use concord_core::expr::Expression;
use concord_query::expression::Parameters;
use serde::Serialize;
use serde_json::ser::{CompactFormatter, Formatter, Serializer};

use crate::error::Error;

/// Names with their constants, or the error of the first value that serde could not write.
#[derive(Clone, Debug)]
pub(in crate::concord) struct Bindings(Result<Vec<(String, String)>, Error>);

impl Default for Bindings {
    fn default() -> Self {
        Self(Ok(Vec::new()))
    }
}

impl Bindings {
    pub(in crate::concord) fn bind(&mut self, name: &str, value: &impl Serialize) {
        let Ok(bound) = &mut self.0 else { return };
        let mut text = Vec::new();
        match value.serialize(&mut Serializer::with_formatter(&mut text, Constant)) {
            Ok(()) => bound.push((name.to_owned(), String::from_utf8_lossy(&text).into_owned())),
            Err(error) => self.0 = Err(Parameters::invalid(name, &format!("cannot be written: {error}"))),
        }
    }

    pub(in crate::concord) fn into_constants(self) -> Result<Vec<(String, String)>, Error> {
        self.0
    }
}

/// The only expression of a builder, with its parameters. Both can be given in any order.
#[derive(Clone, Debug, Default)]
pub(in crate::concord) struct Predicate {
    pub(in crate::concord) text: Option<String>,
    pub(in crate::concord) bindings: Bindings,
}

impl Predicate {
    pub(in crate::concord) fn parse(self) -> Result<Option<Expression>, Error> {
        let mut parameters = Parameters::new();
        for (name, constant) in self.bindings.0? {
            parameters.bind(&name, &constant)?;
        }
        parameters.predicate(self.text.as_deref())
    }
}

/// Writes JSON, whose constants are those of expressions, and bytes as `b"..."`.
struct Constant;

impl Formatter for Constant {
    fn write_byte_array<W: io::Write + ?Sized>(&mut self, out: &mut W, bytes: &[u8]) -> io::Result<()> {
        write!(out, "b\"{}\"", bytes.escape_ascii())
    }

    /// Writes the number that a document stores for this one.
    fn write_f32<W: io::Write + ?Sized>(&mut self, out: &mut W, number: f32) -> io::Result<()> {
        CompactFormatter.write_f64(out, number.into())
    }
}
