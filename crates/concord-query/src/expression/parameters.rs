//! Parameters: names that stand for constants. The parser puts the constant in the place of the name, so the tree
//! contains only literals, and no value can change the structure of an expression.

use concord_core::Expression;
use concord_core::error::Error;
use concord_core::expr::{Expr, Variable};
use concord_core::limits::EXPRESSION_BYTES_MAX;

use super::{Fault, SyntaxError, parser};
use crate::limits::{PARAMETER_BYTES_MAX, PARAMETER_NAME_BYTES_MAX, PARAMETERS_MAX};

/// The parameters of one request.
#[derive(Clone, Debug, Default)]
pub struct Parameters {
    bound: Vec<Parameter>,
    /// The encoded bytes of the values, once for the binding and once for each use.
    bytes: usize,
}

#[derive(Clone, Debug)]
struct Parameter {
    name: String,
    value: Expr,
    bytes: usize,
    is_used: bool,
}

impl Parameters {
    /// Returns an empty set.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            bound: Vec::new(),
            bytes: 0,
        }
    }

    /// Binds a name to a constant, which is written as in an expression. JSON without objects is such a constant.
    ///
    /// # Errors
    ///
    /// `invalid_request` with the name in `parameter`, if the name is invalid, reserved or already bound, if the text
    /// is not a constant, or if a limit is exceeded.
    pub fn bind(&mut self, name: &str, constant: &str) -> Result<(), Error> {
        let invalid = |reason: &str| Err(Self::invalid(name, reason));
        let is_part = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        if !(1..=PARAMETER_NAME_BYTES_MAX).contains(&name.len())
            || !name.bytes().all(is_part)
            || name.starts_with(|first: char| first.is_ascii_digit())
        {
            return invalid(&format!(
                "needs a name of 1 to {PARAMETER_NAME_BYTES_MAX} letters, digits or `_` that starts with no digit"
            ));
        }
        if Variable::ALL.iter().any(|it| it.name() == name)
            || matches!(name, "null" | "true" | "false" | "in")
        {
            return invalid("would hide a variable or a keyword: choose another name");
        }
        if self.bound.iter().any(|parameter| parameter.name == name) {
            return invalid("is bound twice");
        }
        if self.bound.len() >= PARAMETERS_MAX {
            return invalid(&format!("is one too many: the limit is {PARAMETERS_MAX}"));
        }
        let too_large =
            format!("is too large or too deep: an expression has at most {EXPRESSION_BYTES_MAX} bytes");
        if constant.len() > PARAMETER_BYTES_MAX {
            return invalid(&too_large);
        }
        let Some(value) = parser::parse(constant, &mut Self::new()).ok().filter(is_constant) else {
            return invalid("must be null, a bool, a number of 64 bits, text, bytes or a list of these");
        };
        let Ok(bytes) = Expression::new(value.clone()).map(|value| value.to_bytes().len()) else {
            return invalid(&too_large);
        };
        self.count(bytes)
            .map_err(|fault| Self::invalid(name, &format!("is too large: {fault}")))?;
        let name = name.to_owned();
        self.bound.push(Parameter {
            name,
            value,
            bytes,
            is_used: false,
        });
        Ok(())
    }

    /// Returns the error for a parameter. It never shows the value.
    pub fn invalid(name: &str, reason: &str) -> Error {
        let name = format!("{name:.PARAMETER_NAME_BYTES_MAX$}");
        Error::invalid_request(format!("parameter `{name}` {reason}")).with("parameter", name)
    }

    fn count(&mut self, bytes: usize) -> Result<(), Fault> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > PARAMETER_BYTES_MAX {
            return Err(Fault::ParametersTooLarge);
        }
        Ok(())
    }

    /// Returns the value of a name, and notes that it is used.
    pub(super) fn value(&mut self, name: String) -> Result<Expr, Fault> {
        let parameter = self.bound.iter_mut().find(|parameter| parameter.name == name);
        let parameter = parameter.ok_or(Fault::UnknownName(name))?;
        parameter.is_used = true;
        let (value, bytes) = (parameter.value.clone(), parameter.bytes);
        self.count(bytes).map(|()| value)
    }

    /// Parses an expression that may use the parameters.
    ///
    /// # Errors
    ///
    /// If the text is not a valid expression, with the position of the error.
    pub fn parse(&mut self, text: &str) -> Result<Expression, SyntaxError> {
        super::parse_with(text, self)
    }

    /// Checks that the expressions have used every parameter. An unused one is usually a condition that is missing.
    ///
    /// # Errors
    ///
    /// `invalid_request` with the name in `parameter`.
    pub fn finish(self) -> Result<(), Error> {
        let unused = self.bound.iter().find(|parameter| !parameter.is_used);
        unused.map_or(Ok(()), |unused| {
            Err(Self::invalid(&unused.name, "is not used by any expression"))
        })
    }

    /// Parses the only expression of a request, if it has one, and finishes.
    ///
    /// # Errors
    ///
    /// `invalid_request` if the expression is invalid or a parameter is not used.
    pub fn predicate(mut self, text: Option<&str>) -> Result<Option<Expression>, Error> {
        let parsed = text.map(|text| {
            let invalid = |error: SyntaxError| format!("invalid expression:\n{}", error.explain(text));
            self.parse(text).map_err(invalid).map_err(Error::invalid_request)
        });
        let parsed = parsed.transpose()?;
        self.finish().map(|()| parsed)
    }
}

fn is_constant(expr: &Expr) -> bool {
    matches!(expr, Expr::Literal(_)) || matches!(expr, Expr::List(items) if items.iter().all(is_constant))
}

#[cfg(test)]
mod tests {
    use concord_core::expr::Binary;
    use proptest::prelude::*;

    use super::*;

    fn parsed(text: &str, bound: &[(&str, &str)]) -> Result<Expression, String> {
        let mut parameters = Parameters::new();
        let parsed = bound
            .iter()
            .try_for_each(|(name, constant)| parameters.bind(name, constant));
        let parsed = parsed.and_then(|()| parameters.predicate(Some(text)));
        parsed
            .map(Option::unwrap)
            .map_err(|error| error.message().to_owned())
    }

    proptest! {
        #[test]
        fn any_text_stays_one_literal(text in r#"['"\\|&= a-z\PC]{0,20}"#) {
            let constant = Expression::new(Expr::string(&text)).unwrap().to_string();
            let expected = Expr::Variable(Variable::Value).field("owner").with(Binary::Equal, Expr::string(text));
            let parsed = parsed("value.owner == owner", &[("owner", &constant)]).unwrap();
            prop_assert_eq!(parsed.root(), &expected);
        }
    }

    #[test]
    fn errors_name_their_cause() {
        let large = format!("'{}'", "x".repeat(15_000));
        let too_large = format!("'{}'", "x".repeat(17_000));
        let names: Vec<_> = (0..=PARAMETERS_MAX).map(|number| format!("p{number}")).collect();
        let many: Vec<_> = names.iter().map(|name| (name.as_str(), "1")).collect();
        for (text, bound, cause) in [
            ("a == b", &[("a", "1")][..], "unknown name `b`"),
            ("true", &[("a", "1")], "parameter `a` is not used"),
            ("a", &[("a", "1"), ("a", "2")], "is bound twice"),
            ("key", &[("key", "1")], "would hide a variable"),
            ("true", &[("1a", "1")], "needs a name"),
            ("a", &[("a", "true || key")], "must be null"),
            ("a", &[("a", "[{\"b\":1}]")], "must be null"),
            ("a", &[("a", too_large.as_str())], "is too large"),
            ("[a, a, a, a]", &[("a", large.as_str())], "counting each use"),
            ("true", many.as_slice(), "the limit is 64"),
        ] {
            let error = parsed(text, bound).unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
