//! The parameters of a builder's expressions. Each value is kept as the text of a constant.

use std::io;

use bytes::Bytes;
use concord_core::expr::{Expr, Expression, Literal, TimeCheck};
use concord_core::limits::TXN_EVALUATIONS_MAX;
use concord_core::txn::Keys;
use concord_query::expression::Parameters;
use serde::Serialize;
use serde_json::ser::{CompactFormatter, Formatter, Serializer};

use crate::concord::query::Step;
use crate::concord::text_times::{self, TimedSteps};
use crate::error::Error;
use crate::shape::RowType;

/// The values that names are bound to.
#[derive(Clone, Debug)]
pub(in crate::concord) struct Bindings {
    /// Names with their constants, or the error of the first value that serde could not write.
    constants: Result<Vec<(String, String)>, Error>,
    /// The integers that are bound as a `Time`.
    pub(in crate::concord) times: Vec<Literal>,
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
        if text_times::has_time::<V>()
            && let Ok(constant) = Parameters::new().parse(&String::from_utf8_lossy(&text))
        {
            self.times.extend(integers(constant.root()));
        }
    }

    /// Fails if a filter compares a `Time` with a field that the table stores as text.
    pub(in crate::concord) fn check_type<'a>(
        &self,
        filters: impl Iterator<Item = &'a str>,
    ) -> Result<(), Error> {
        let (Some(row), Ok(constants), [_, ..]) = (&self.row, &self.constants, self.times.as_slice()) else {
            return Ok(());
        };
        let mut parameters = Parameters::new();
        for (name, constant) in constants {
            parameters.bind(name, constant)?;
        }
        // The request itself reports an invalid filter, with the position of the error.
        let mut filters = filters.filter_map(|filter| parameters.parse(filter).ok());
        filters.try_for_each(|filter| text_times::check_type_for_filter(row, &filter, &self.times))
    }

    /// Returns the steps of a query with these bindings.
    pub(in crate::concord) fn after(self, mut steps: Vec<Step>) -> Result<TimedSteps, Error> {
        let constants = self.constants?.into_iter();
        steps.extend(constants.map(|(name, constant)| Step::Bind(name, constant)));
        let times = self.times;
        Ok(TimedSteps { steps, times })
    }
}

/// Returns the integers in a constant.
fn integers(constant: &Expr) -> Vec<Literal> {
    if let Expr::List(items) = constant {
        return items.iter().flat_map(integers).collect();
    }
    let Expr::Literal(integer @ Literal::Integer(_)) = constant else {
        return Vec::new();
    };
    vec![integer.clone()]
}

/// The only expression of a builder, with its parameters. Both can be given in any order.
#[derive(Clone, Debug, Default)]
pub(in crate::concord) struct Predicate {
    pub(in crate::concord) text: Option<String>,
    pub(in crate::concord) bindings: Bindings,
}

impl Predicate {
    /// Returns the check of the records if the expression has a `Time`. [`Predicate::parse`] returns any error.
    pub(in crate::concord) fn time_check(&self) -> Option<TimeCheck> {
        if self.bindings.times.is_empty() {
            return None;
        }
        TimeCheck::new(&self.clone().parse().ok()??, &self.bindings.times)
    }

    /// Returns the query that reads what a write evaluates this condition for, if the condition has a `Time`.
    pub(in crate::concord) fn checking_query(&self, keys: &Keys) -> Option<TimedSteps> {
        self.time_check()?;
        let keys = match keys {
            Keys::One(key) => {
                let key = Bytes::copy_from_slice(key.as_bytes());
                Step::Range(key.clone(), key)
            }
            Keys::Range(range) => Step::Within(range.clone()),
        };
        let steps = vec![
            keys,
            Step::Filter(self.text.clone()?),
            Step::Limit(TXN_EVALUATIONS_MAX),
        ];
        self.bindings.clone().after(steps).ok()
    }

    pub(in crate::concord) fn parse(self) -> Result<Option<Expression>, Error> {
        self.bindings.check_type(self.text.as_deref().into_iter())?;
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
