//! Parses the extractors of indexes: a path such as `$.email`, `$.tags[*]` or `$.items[*].sku`, or an
//! [expression](crate::expression).
//!
//! Names in paths consist of letters, digits, `_` and `-`. Any other name is written in brackets and quotes:
//! `$["first name"]`. [`Extractor`] prints a path with plain names in the same form.

mod fields;

use concord_core::index::{Extractor, PathStep};
use concord_core::limits::INDEX_PATH_STEPS_MAX;

pub use self::fields::parse_fields;
use crate::expression::{Parameters, SyntaxError};

/// The number of characters that a description of an error shows of a path.
const SHOWN_CHARS: usize = 200;

/// The error for text that is not a valid extractor. Nothing was read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidExtractor {
    /// The text starts like a path or like several fields, but is not valid.
    #[error("{what} at byte {offset}")]
    Path {
        /// The description of the error.
        what: &'static str,
        /// The byte offset of the error.
        offset: usize,
    },
    /// The text is not a valid expression.
    #[error("{0}")]
    Expression(#[from] SyntaxError),
}

impl InvalidExtractor {
    /// Returns the byte offset of the error in the text.
    #[must_use]
    pub const fn offset(&self) -> usize {
        match self {
            Self::Path { offset, .. } => *offset,
            Self::Expression(error) => error.offset(),
        }
    }

    /// Returns the error for a text that has `bytes` more bytes at its start.
    fn shifted(self, bytes: usize) -> Self {
        match self {
            Self::Path { what, offset } => Self::Path {
                what,
                offset: offset + bytes,
            },
            Self::Expression(error) => Self::Expression(error.shifted(bytes)),
        }
    }

    /// Returns the line of `text` with the error, a caret below its position, and a description.
    #[must_use]
    pub fn explain(&self, text: &str) -> String {
        match self {
            Self::Expression(error) => error.explain(text).to_string(),
            Self::Path { what, offset } => {
                let before = text.get(..*offset).unwrap_or(text);
                let column = before.chars().count();
                if column > SHOWN_CHARS {
                    return format!("{text:.SHOWN_CHARS$}\n{self}");
                }
                format!("{text:.SHOWN_CHARS$}\n{:column$}^\n{what}", "")
            }
        }
    }
}

/// Parses an extractor. Text that starts with `$` is a path.
///
/// # Errors
///
/// If the text is not a valid extractor, with the position of the error.
pub fn parse(text: &str) -> Result<Extractor, InvalidExtractor> {
    parse_with(text, &mut Parameters::new())
}

pub(crate) fn parse_with(text: &str, parameters: &mut Parameters) -> Result<Extractor, InvalidExtractor> {
    match text.strip_prefix('$') {
        Some(steps) => path(text, steps).map(Extractor::Path),
        None => Ok(Extractor::Expression(parameters.parse(text)?)),
    }
}

fn path(text: &str, mut rest: &str) -> Result<Vec<PathStep>, InvalidExtractor> {
    let mut steps = Vec::new();
    while !rest.is_empty() {
        let fault = |what| InvalidExtractor::Path {
            what,
            offset: text.len().saturating_sub(rest.len()),
        };
        if steps.len() == INDEX_PATH_STEPS_MAX {
            return Err(fault("path has more than 32 steps"));
        }
        if let Some(behind) = rest.strip_prefix("[*]") {
            steps.push(PathStep::Each);
            rest = behind;
        } else if let Some(behind) = rest.strip_prefix("[\"") {
            let (name, behind) = behind
                .split_once("\"]")
                .ok_or_else(|| fault("unterminated name"))?;
            if name.contains(['"', '\\']) {
                return Err(fault("name contains a quote or a backslash"));
            }
            steps.push(PathStep::Field(name.to_owned()));
            rest = behind;
        } else if let Some(behind) = rest.strip_prefix('.') {
            let end = behind
                .find(|letter: char| !(letter.is_alphanumeric() || letter == '_' || letter == '-'))
                .unwrap_or(behind.len());
            let (name, behind) = behind
                .split_at_checked(end)
                .filter(|(name, _)| !name.is_empty())
                .ok_or_else(|| fault("expected a name"))?;
            steps.push(PathStep::Field(name.to_owned()));
            rest = behind;
        } else {
            return Err(fault("expected `.name`, `[\"name\"]` or `[*]`"));
        }
    }
    Ok(steps)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(name: &str) -> PathStep {
        PathStep::Field(name.to_owned())
    }

    #[test]
    fn paths_are_read_and_written() {
        for (text, steps) in [
            ("$", vec![]),
            ("$.email", vec![field("email")]),
            ("$.address.city", vec![field("address"), field("city")]),
            ("$.tags[*]", vec![field("tags"), PathStep::Each]),
            (
                "$[*].first-name[*]",
                vec![PathStep::Each, field("first-name"), PathStep::Each],
            ),
            ("$.größe_2", vec![field("größe_2")]),
        ] {
            let extractor = parse(text).unwrap();
            assert_eq!(extractor.to_string(), text);
            assert_eq!(extractor, Extractor::Path(steps));
        }
        let quoted = parse("$[\"first name\"][\"a]\"].b").unwrap();
        let steps = vec![field("first name"), field("a]"), field("b")];
        assert_eq!(quoted, Extractor::Path(steps));
        assert_eq!(quoted.to_string(), "$[\"first name\"][\"a]\"].b");
    }

    #[test]
    fn what_is_no_path_is_an_expression() {
        let extractor = parse("value.first + value.last").unwrap();
        assert!(matches!(extractor, Extractor::Expression(_)));
        assert_eq!(extractor.to_string(), "value.first + value.last");
        assert!(matches!(parse("value."), Err(InvalidExtractor::Expression(_))));
    }

    /// The column of a fault in a long text does not fit into the width of a format.
    #[test]
    fn a_fault_in_a_long_path_is_described_in_a_short_text() {
        let name = "a".repeat(70_000);
        for (text, end) in [
            (format!("$.{name}!"), "[\"name\"]` or `[*]` at byte 70002"),
            (format!("$.{name}[\"b"), "unterminated name at byte 70002"),
            (
                "$.a".to_owned() + &".a".repeat(40_000),
                "^\npath has more than 32 steps",
            ),
        ] {
            let explained = parse(&text).unwrap_err().explain(&text);
            assert!(explained.ends_with(end) && explained.len() < 400, "{explained}");
        }
        assert!(parse(&("$".to_owned() + &".a".repeat(INDEX_PATH_STEPS_MAX))).is_ok());
    }

    #[test]
    fn faults_of_paths_name_their_place() {
        for (text, offset) in [
            ("$email", 1),
            ("$.a..b", 3),
            ("$.a.", 3),
            ("$.tags[0]", 6),
            ("$.tags[*", 6),
            ("$[\"a", 1),
            ("$[\"a\\\"]", 1),
            ("$.a b", 3),
        ] {
            let error = parse(text).unwrap_err();
            assert!(
                matches!(error, InvalidExtractor::Path { offset: found, .. } if found == offset),
                "{text}: {error:?}"
            );
        }
    }
}
