//! Exact conversion between documents and JSON.
//!
//! A JSON integer becomes a document integer or is rejected, never a float. A fraction becomes the nearest double, as
//! usual. An object with a repeated field is rejected, because readers would disagree on which value counts.

mod number;
mod packed;
mod read;
mod write;

pub(crate) use self::packed::unchecked_json;
pub use self::packed::{PackedJson, packed_from_json};
pub use self::read::InvalidJson;
pub use self::write::JsonDocument;

use concord_core::document::Document;

/// Parses a JSON value.
///
/// # Errors
///
/// If the text is not valid JSON, or has an integer beyond 64 bits, a number beyond the range of a double, a repeated
/// field, or more levels than a document may have.
///
/// ```
/// use concord_value::{document_from_json, document_to_json};
///
/// let document = document_from_json(r#"{"b": 18446744073709551615, "a": 0.1}"#)?;
/// assert_eq!(document_to_json(&document), r#"{"a":0.1,"b":18446744073709551615}"#);
/// assert!(document_from_json("18446744073709551616").is_err());
/// # Ok::<(), concord_value::InvalidJson>(())
/// ```
pub fn document_from_json(text: &str) -> Result<Document, InvalidJson> {
    read::document(text)
}

/// Converts a parsed JSON value to a document.
///
/// # Errors
///
/// Those of [`document_from_json`], except for integers beyond 64 bits, which the parser has already converted to
/// floats.
pub fn document_from_value(value: &serde_json::Value) -> Result<Document, InvalidJson> {
    read::tree(value)
}

/// Returns the JSON text of a document, without spaces and with fields in the order of their names.
pub fn document_to_json(document: &Document) -> String {
    // Documents have only text keys and finite numbers, so JSON can represent all of them.
    serde_json::to_string(&JsonDocument(document)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trip(text: &str) -> String {
        document_to_json(&document_from_json(text).unwrap())
    }

    #[test]
    fn a_value_is_displayed_as_text_as_json_or_with_escapes() {
        use concord_core::Value;

        assert_eq!(Value::text("a \"b\"").to_string(), "a \"b\"");
        assert_eq!(Value::binary(&b"a\xff"[..]).to_string(), "a\\xff");
        for json in ["5", "{}", r#"{"a\"":[1.0,-2,null,true,[]],"b":"é'\\\n\u0001"}"#] {
            let value = Value::document(&document_from_json(json).unwrap()).unwrap();
            assert_eq!(value.to_string(), round_trip(json));
        }
    }

    #[test]
    fn integers_stay_exact_to_their_last_digit() {
        for text in [
            "0",
            "-1",
            "9007199254740993",
            "9223372036854775807",
            "-9223372036854775808",
            "18446744073709551615",
        ] {
            assert_eq!(round_trip(text), text);
        }
    }

    #[test]
    fn integers_beyond_64_bits_are_refused_wherever_they_are() {
        for text in [
            "18446744073709551616",
            "-9223372036854775809",
            "[1, {\"a\": 100000000000000000000}]",
            "1234567890123456789012345678901234567890",
        ] {
            let error = document_from_json(text).unwrap_err().to_string();
            assert!(error.contains("does not fit 64 bits"), "{text}: {error}");
        }
        // Digits inside a string are not numbers, even after an escaped quote.
        assert_eq!(
            round_trip(r#""a\"18446744073709551616""#),
            r#""a\"18446744073709551616""#
        );
    }

    #[test]
    fn fractions_are_the_nearest_double() {
        for text in [
            "0.1",
            "1.0",
            "-2.5",
            "1e300",
            "5e-324",
            "0.30000000000000004",
            "1.7976931348623157e308",
        ] {
            let Document::Float(found) = document_from_json(text).unwrap() else {
                panic!("{text} is a float")
            };
            assert_eq!(found.get(), text.parse::<f64>().unwrap(), "{text}");
        }
        assert_eq!(round_trip("1.0"), "1.0");
        // A fraction with the digits of a large integer is still a fraction.
        assert!(document_from_json("18446744073709551616.0").is_ok());
        assert!(document_from_json("100000000000000000000e1").is_ok());
    }

    #[test]
    fn stored_values_are_the_same_with_any_feature_of_serde_json() {
        use crate::{Doc, IntoValue as _};

        let text = r#"{"price": 9.50, "list": [1e2, -0, -7, 18446744073709551615], "a": 1E-2}"#;
        let expected = r#"{"a":0.01,"list":[100.0,0.0,-7,18446744073709551615],"price":9.5}"#;
        let parsed: serde_json::Value = serde_json::from_str(text).unwrap();
        assert_eq!(round_trip(text), expected);
        let bytes = packed_from_json(text).unwrap();
        for value in [Doc(&parsed).into_value(), parsed.into_value()] {
            assert_eq!(**value.unwrap().bytes(), *bytes);
        }
        assert_eq!(serde_json::to_string(&PackedJson::new(&bytes)).unwrap(), expected);

        // An object that looks like the form of such a number stays an object.
        let object = r#"{"$serde_json::private::Number":"9.50"}"#;
        assert_eq!(round_trip(object), object);
        assert_eq!(
            unchecked_json(&packed_from_json(object).unwrap()).unwrap(),
            object
        );
    }

    #[test]
    fn everything_else_is_refused() {
        for text in [
            "",
            "nul",
            "1e400",
            "-1e400",
            "{\"a\":1,\"a\":2}",
            "[1,]",
            "{a:1}",
            "NaN",
            "01",
            "1 2",
            "\"\\ud800\"",
            "'a'",
        ] {
            assert!(document_from_json(text).is_err(), "{text}");
        }
        let deep = format!("{}{}", "[".repeat(200), "]".repeat(200));
        assert!(document_from_json(&deep).is_err());
    }

    #[test]
    fn trees_keep_their_shape_and_sort_their_fields() {
        assert_eq!(
            round_trip(r#" {"z": [null, true, "\u00e9\n"], "a": {"": -1.5}} "#),
            r#"{"a":{"":-1.5},"z":[null,true,"é\n"]}"#
        );
    }
}
