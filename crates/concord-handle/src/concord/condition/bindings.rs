//! The parameters of a builder's expressions. Each value is kept as the text of a constant.

use std::io;

use concord_core::expr::Expression;
use concord_query::expression::Parameters;
use serde::Serialize;
use serde_json::ser::{CompactFormatter, Formatter, Serializer};

use crate::concord::text_times::{self, ComparedField};
use crate::error::Error;
use crate::shape::RowType;

/// The values that names are bound to.
#[derive(Clone, Debug)]
pub(in crate::concord) struct Bindings {
    /// Names with their constants, or the error of the first value that serde could not write.
    constants: Result<Vec<(String, String)>, Error>,
    /// The names whose value is a `Time`.
    times: Vec<String>,
    /// The type of the rows, if the expressions are those of a table.
    pub(in crate::concord) row: Option<RowType>,
}

impl Default for Bindings {
    fn default() -> Self {
        Self {
            constants: Ok(Vec::new()),
            times: Vec::new(),
            row: None,
        }
    }
}

impl Bindings {
    pub(in crate::concord) fn bind<V: Serialize>(&mut self, name: &str, value: &V) {
        let Ok(bound) = &mut self.constants else { return };
        let mut text = Vec::new();
        match value.serialize(&mut Serializer::with_formatter(&mut text, Constant)) {
            Ok(()) => bound.push((name.to_owned(), String::from_utf8_lossy(&text).into_owned())),
            Err(error) => {
                self.constants = Err(Parameters::invalid(name, &format!("cannot be written: {error}")));
            }
        }
        if text_times::has_time::<V>() {
            self.times.push(name.to_owned());
        }
    }

    /// Returns the fields that filters compare with a `Time`, for a check of the stored rows. Fails for a field that
    /// the table stores as text.
    pub(in crate::concord) fn compared_fields<'a>(
        &self,
        filters: impl Iterator<Item = &'a str>,
    ) -> Result<Vec<ComparedField>, Error> {
        let (Ok(constants), [_, ..]) = (&self.constants, self.times.as_slice()) else {
            return Ok(Vec::new());
        };
        let mut parameters = Parameters::new();
        for (name, constant) in constants {
            match self.times.contains(name) {
                true => parameters.bind(name, text_times::TIME_CONSTANT)?,
                false => parameters.bind(name, constant)?,
            }
        }
        // The request itself reports an invalid filter, with the position of the error.
        let filters: Vec<_> = filters
            .filter_map(|filter| parameters.parse(filter).ok())
            .collect();
        text_times::compared_fields(&filters, self.row.as_ref())
    }

    pub(in crate::concord) fn into_constants(self) -> Result<Vec<(String, String)>, Error> {
        self.constants
    }
}

/// The only expression of a builder, with its parameters. Both can be given in any order.
#[derive(Clone, Debug, Default)]
pub(in crate::concord) struct Predicate {
    pub(in crate::concord) text: Option<String>,
    pub(in crate::concord) bindings: Bindings,
}

impl Predicate {
    /// See [`Bindings::compared_fields`]. [`Predicate::parse`] returns its error.
    pub(in crate::concord) fn compared_fields(&self) -> Vec<ComparedField> {
        let filters = self.text.as_deref().into_iter();
        self.bindings.compared_fields(filters).unwrap_or_default()
    }

    pub(in crate::concord) fn parse(self) -> Result<Option<Expression>, Error> {
        self.bindings.compared_fields(self.text.as_deref().into_iter())?;
        let mut parameters = Parameters::new();
        for (name, constant) in self.bindings.constants? {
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
