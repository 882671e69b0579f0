//! Stores a program's own types as documents, with serde.
//!
//! [`Doc`] converts such a type where a value is expected. [`ToDoc`] converts a value back.
//!
//! ```
//! use concord_value::{Doc, IntoValue as _, ToDoc as _};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Job {
//!     state: String,
//! }
//!
//! let value = Doc(Job { state: "queued".to_owned() }).into_value()?;
//! let job: Job = value.to_doc()?;
//! assert_eq!(job.state, "queued");
//! # Ok::<(), concord_value::UnfitValue>(())
//! ```

pub(crate) mod direct;
mod verbatim;

use concord_core::document::Document;
use concord_core::record::Record;
use concord_core::value::{Value, ValueFormat};
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::convert::{IntoValue, UnfitValue};
use crate::json::{PackedJson, document_to_json, packed_from_json};
use crate::pack::{Rules, pack};

/// Any serializable type, stored as a document: `db.put("job:1", Doc(&job))`. Can be used wherever a value is expected:
/// in transactions, bulk writes, guards, registrations and elections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Doc<T>(pub T);

impl<T: Serialize> IntoValue for Doc<T> {
    /// Fails if the data has an integer beyond 64 bits or too many levels. A float that is not finite becomes null, as
    /// in JSON.
    fn into_value(self) -> Result<Value, UnfitValue> {
        Ok(Value::new(ValueFormat::Document, pack(&self.0, Rules::Json)?)?)
    }
}

/// Converts a value to a type of the program.
pub trait ToDoc: sealed::Sealed {
    /// Returns the document as a `T`.
    ///
    /// # Errors
    ///
    /// If the value is not a document, or does not match `T`.
    fn to_doc<T: DeserializeOwned>(&self) -> Result<T, UnfitValue>;

    /// Returns a document or text as a `T`. A type that expects a string gets text unchanged. For any other
    /// type, text is read as JSON, and if that does not fit, as a string. So the text `5` gives the number 5 or the
    /// string "5".
    ///
    /// # Errors
    ///
    /// If the value is binary, or does not match `T`. The error names the field, and the key of a record:
    /// `job:2: inner.n: expected u32`.
    fn parse<T: DeserializeOwned>(&self) -> Result<T, UnfitValue>;
}

impl ToDoc for Value {
    fn to_doc<T: DeserializeOwned>(&self) -> Result<T, UnfitValue> {
        read_stored(self.format(), self.bytes())
    }

    fn parse<T: DeserializeOwned>(&self) -> Result<T, UnfitValue> {
        self.as_text().map_or_else(|| self.to_doc(), read_text)
    }
}

impl ToDoc for Record {
    fn to_doc<T: DeserializeOwned>(&self) -> Result<T, UnfitValue> {
        self.value.to_doc().map_err(|error| error.of_key(&self.key))
    }

    fn parse<T: DeserializeOwned>(&self) -> Result<T, UnfitValue> {
        self.value.parse().map_err(|error| error.of_key(&self.key))
    }
}

mod sealed {
    /// Prevents other implementations of [`super::ToDoc`], so that it can gain methods.
    pub trait Sealed {}
    impl Sealed for super::Value {}
    impl Sealed for super::Record {}
}

/// Converts the bytes of a value to a `T`, with the same results and errors as from its decoded document.
///
/// # Errors
///
/// If the value is not a document, or does not match `T`.
pub fn read_stored<T: DeserializeOwned>(format: ValueFormat, bytes: &[u8]) -> Result<T, UnfitValue> {
    if format != ValueFormat::Document {
        return read_document(format, None);
    }
    match direct::read(bytes) {
        Some(value) => Ok(value),
        // Without a tree, which can take a hundred times the memory of the bytes.
        None => match serde_json::to_string(&PackedJson::new(bytes)) {
            Ok(json) => read_json(&json),
            Err(_) => read_document(format, None),
        },
    }
}

/// Converts the content of a value to a `T`. `document` is present if the value is a document.
///
/// # Errors
///
/// If the value is not a document, or does not match `T`.
pub(crate) fn read_document<T: DeserializeOwned>(
    format: ValueFormat,
    document: Option<Document>,
) -> Result<T, UnfitValue> {
    let document =
        document.ok_or_else(|| invalid(format_args!("the value is not a document but {format}")))?;
    read_json(&document_to_json(&document))
}

fn read_json<T: DeserializeOwned>(json: &str) -> Result<T, UnfitValue> {
    serde_json::from_str(json).map_err(|error| misfit::<T>(json, &error))
}

/// Converts text to a `T`: see [`ToDoc::parse`].
///
/// # Errors
///
/// If the text matches `T` neither as JSON nor as a string.
pub fn read_text<T: DeserializeOwned>(text: &str) -> Result<T, UnfitValue> {
    if let Some(string) = verbatim::read(text) {
        return Ok(string);
    }
    let json = without_mark(text);
    serde_json::from_str(json).or_else(|as_json| {
        // With `arbitrary_precision`, the parser cannot give a fraction to a tagged enum or a flattened struct.
        if let Some(value) = packed_from_json(json).ok().and_then(|bytes| direct::read(&bytes)) {
            return Ok(value);
        }
        serde_json::from_value(text.into()).map_err(|as_string| {
            match serde_json::from_str::<IgnoredAny>(json) {
                Ok(_) => misfit::<T>(json, &as_json),
                Err(syntax) if json.trim_start().starts_with(['{', '[']) => {
                    invalid(format_args!("the text is not valid JSON: {syntax}"))
                }
                Err(_) => invalid(expectation(&as_string)),
            }
        })
    })
}

/// Removes the byte order mark, which editors of Windows put before a text.
pub(crate) fn without_mark(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

/// Names the field at which `json` does not fit. It reads the text again, so that a successful read tracks no path.
fn misfit<T: DeserializeOwned>(json: &str, error: &serde_json::Error) -> UnfitValue {
    let again = serde_path_to_error::deserialize::<_, T>(&mut serde_json::Deserializer::from_str(json));
    match again.err().filter(|found| found.path().iter().next().is_some()) {
        Some(found) => invalid(format_args!("{}: {}", found.path(), expectation(error))),
        None => invalid(expectation(error)),
    }
}

/// Returns the message without its position, which a document does not have, and without the value that was found,
/// which may be secret or large.
fn expectation(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let position = format!(" at line {} column {}", error.line(), error.column());
    let text = text.strip_suffix(&position).unwrap_or(&text);
    match text.rsplit_once(", expected ") {
        Some((found, expected)) if !found.starts_with("unknown field") => format!("expected {expected}"),
        _ => text.to_owned(),
    }
}

fn invalid(reason: impl std::fmt::Display) -> UnfitValue {
    UnfitValue::new(reason.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_reads_back_as_the_type_that_was_written() {
        let value = Doc(("a", 1_u64, [0.5])).into_value().unwrap();
        assert_eq!(
            value.to_doc::<(String, u64, [f64; 1])>().unwrap(),
            ("a".to_owned(), 1, [0.5])
        );
    }

    #[test]
    fn a_value_of_another_kind_or_shape_is_named() {
        let text = Value::text("a").to_doc::<String>().unwrap_err();
        assert!(text.to_string().contains("not a document but text"), "{text}");
        let shape = Doc("a").into_value().unwrap().to_doc::<u64>().unwrap_err();
        assert_eq!(shape.to_string(), "expected u64");
    }

    #[derive(Debug, PartialEq, serde::Deserialize)]
    struct Job {
        inner: Vec<Inner>,
    }

    #[derive(Debug, PartialEq, serde::Deserialize)]
    struct Inner {
        n: u32,
    }

    #[test]
    fn text_is_read_as_json_or_else_as_a_string() {
        assert_eq!(Value::text("5\n").parse(), Ok(5_u32));
        for (text, string) in [
            ("5", "5"),
            ("alice", "alice"),
            ("\"a\"", "\"a\""),
            ("\"a\\n\"", "\"a\\n\""),
            ("null", "null"),
            ("{", "{"),
            ("", ""),
            ("\u{feff}alice", "\u{feff}alice"),
        ] {
            assert_eq!(Value::text(text).parse(), Ok(string.to_owned()));
            assert_eq!(Value::text(text).parse(), Ok(Some(string.to_owned())));
        }
        assert_eq!(Value::text("null").parse(), Ok(None::<u32>));
        assert_eq!(Value::text("\"a\"").parse(), Ok('a'));
        let mut title: String = Value::text("\"Hamlet\"").parse().unwrap();
        let edited = crate::row::edited(&Value::text("\"Hamlet\""), &mut title, |title| title.push('!'));
        assert_eq!(edited.unwrap().unwrap().parse(), Ok("\"Hamlet\"!".to_owned()));
        assert_eq!(Value::text(r#"{"n": 1}"#).parse(), Ok(Inner { n: 1 }));
        assert_eq!(Value::text("\u{feff}{\"n\": 1}\r\n").parse(), Ok(Inner { n: 1 }));
        assert_eq!(Doc([1]).into_value().unwrap().parse(), Ok(Inner { n: 1 }));
    }

    #[test]
    fn an_error_names_the_field_and_not_the_value() {
        let reason = |value: Value| value.parse::<Job>().unwrap_err().to_string();
        for (json, expected) in [
            (
                r#"{"inner": [{"n": "secret, expected x"}]}"#,
                "inner[0].n: expected u32",
            ),
            (r#"{"inner": [{"n": -1}]}"#, "inner[0].n: expected u32"),
            (r#"{"inner": [{}]}"#, "inner[0]: missing field `n`"),
            ("true", "expected struct Job"),
        ] {
            assert_eq!(reason(Value::text(json)), expected);
            assert_eq!(
                reason(crate::document_from_json(json).unwrap().into_value().unwrap()),
                expected
            );
        }
        assert_eq!(reason(Value::text("secret")), "expected struct Job");
        assert!(reason(Value::text("{\"inner")).starts_with("the text is not valid JSON: "));
        assert_eq!(
            reason(Value::binary(vec![1])),
            "the value is not a document but binary"
        );
    }

    #[test]
    fn numbers_and_bools_are_documents() {
        fn same<T: IntoValue + DeserializeOwned + Copy + PartialEq + std::fmt::Debug>(value: T) {
            assert_eq!(value.into_value().unwrap().to_doc(), Ok(value));
        }
        same(u32::MAX);
        same(usize::MAX);
        same(i8::MIN);
        same(true);
        same(0.1_f32);
        // Literals without a type.
        same(5);
        same(0.1);
        assert_eq!(5_u8.into_value(), 5_i64.into_value());
        assert!(f64::NAN.into_value().is_err());
    }
}
