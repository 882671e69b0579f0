//! Reads JSON text as a document, for the variable `json`. The meaning is frozen, like that of all expressions.
//!
//! The text must be JSON (RFC 8259) that a document can hold exactly: no integer beyond 64 bits, no number beyond a
//! double, no repeated field, no half of a surrogate pair, and no more levels than a document may have. The canonical
//! bytes are written directly, because a tree would need many times the memory of the text.

use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::{EvaluationError, Meter};
use crate::document::{Document, Finite, encode};
use crate::limits::DOCUMENT_DEPTH_MAX;

/// The number of bytes of text that are parsed in one step.
const TEXT_BYTES_A_STEP: usize = 2;

/// Returns the canonical bytes of the document. Text that is not JSON is [`EvaluationError::Missing`].
pub(super) fn document(text: &[u8], meter: &mut Meter) -> Result<Vec<u8>, EvaluationError> {
    meter.charge(u64::try_from(text.len() / TEXT_BYTES_A_STEP).unwrap_or(u64::MAX))?;
    let rest = core::str::from_utf8(text).map_err(|_| EvaluationError::Missing)?;
    let (mut parser, mut out) = (
        Parser {
            rest,
            meter,
            error: EvaluationError::Missing,
        },
        Vec::new(),
    );
    let parsed = parser.value(DOCUMENT_DEPTH_MAX, &mut out);
    parser.space();
    parsed
        .filter(|()| parser.rest.is_empty())
        .map(|()| out)
        .ok_or(parser.error)
}

struct Parser<'a, 'm> {
    rest: &'a str,
    meter: &'m mut Meter,
    /// Why a method has returned `None`.
    error: EvaluationError,
}

impl<'a> Parser<'a, '_> {
    fn space(&mut self) {
        self.rest = self.rest.trim_start_matches([' ', '\t', '\n', '\r']);
    }

    fn accept(&mut self, word: &str) -> bool {
        self.rest
            .strip_prefix(word)
            .map(|rest| self.rest = rest)
            .is_some()
    }

    /// Reads a sign after any white space.
    fn sign(&mut self, sign: &str) -> Option<()> {
        self.space();
        self.accept(sign).then_some(())
    }

    fn take(&mut self, length: usize) -> Option<&'a str> {
        let taken;
        (taken, self.rest) = self.rest.split_at_checked(length)?;
        Some(taken)
    }

    fn value(&mut self, depth: usize, out: &mut Vec<u8>) -> Option<()> {
        self.space();
        let start = out.len();
        if self.accept("[") {
            let (depth, mut head) = (depth.checked_sub(1)?, Vec::new());
            let count = self.each("]", |parser| parser.value(depth, out))?;
            encode::counted(count, encode::ARRAY, &mut head).ok()?;
            out.splice(start..start, head);
        } else if self.accept("{") {
            self.object(depth.checked_sub(1)?, out)?;
        } else if self.accept("\"") {
            return encode::string(&self.string()?, out).ok();
        } else {
            return encode::document(&self.scalar()?, 0, out).ok();
        }
        // Each level copies its content once.
        let charged = self.meter.charge_bytes(out.len().saturating_sub(start));
        charged.map_err(|error| self.error = error).ok()
    }

    /// Reads items that commas separate, and the closing sign. Returns their number.
    fn each(&mut self, end: &str, mut item: impl FnMut(&mut Self) -> Option<()>) -> Option<usize> {
        let mut count = 0;
        while self.sign(end).is_none() {
            if count > 0 {
                self.sign(",")?;
            }
            item(self)?;
            count += 1;
        }
        Some(count)
    }

    fn object(&mut self, depth: usize, out: &mut Vec<u8>) -> Option<()> {
        let (mut fields, mut values) = (BTreeMap::new(), Vec::new());
        let count = self.each("}", |parser| {
            parser.sign("\"")?;
            let (name, start) = (parser.string()?, values.len());
            parser.sign(":")?;
            parser.value(depth, &mut values)?;
            fields.insert(name, start..values.len()).is_none().then_some(())
        })?;
        encode::counted(count, encode::MAP, out).ok()?;
        for (name, value) in fields {
            encode::string(&name, out).ok()?;
            out.extend_from_slice(values.get(value)?);
        }
        Some(())
    }

    /// Reads a string after its opening quote.
    fn string(&mut self) -> Option<Cow<'a, str>> {
        let mut text = String::new();
        loop {
            let plain = self.take(
                self.rest
                    .bytes()
                    .position(|byte| matches!(byte, b'"' | b'\\' | ..b' '))?,
            )?;
            if self.accept("\"") {
                return Some(if text.is_empty() {
                    plain.into()
                } else {
                    (text + plain).into()
                });
            }
            text.push_str(plain);
            text.push(match self.take(2)? {
                "\\\"" => '"',
                "\\\\" => '\\',
                "\\/" => '/',
                "\\b" => '\u{8}',
                "\\f" => '\u{c}',
                "\\n" => '\n',
                "\\r" => '\r',
                "\\t" => '\t',
                "\\u" => self.code_point()?,
                _ => return None,
            });
        }
    }

    fn code_point(&mut self) -> Option<char> {
        let first = self.code_unit()?;
        if let Some(whole) = char::from_u32(first.into()) {
            return Some(whole);
        }
        self.accept("\\u").then_some(())?;
        char::decode_utf16([first, self.code_unit()?]).next()?.ok()
    }

    fn code_unit(&mut self) -> Option<u16> {
        let digits = self.take(4).filter(|digits| !digits.starts_with('+'))?;
        u16::from_str_radix(digits, 16).ok()
    }

    fn scalar(&mut self) -> Option<Document> {
        for (word, document) in [
            ("null", Document::Null),
            ("true", Document::Bool(true)),
            ("false", Document::Bool(false)),
        ] {
            if self.accept(word) {
                return Some(document);
            }
        }
        let start = self.rest;
        let is_negative = self.accept("-");
        if !self.accept("0") {
            self.digits()?;
        }
        let whole = self.rest.len();
        if self.accept(".") {
            self.digits()?;
        }
        if self.accept("e") || self.accept("E") {
            let _has_sign = self.accept("+") || self.accept("-");
            self.digits()?;
        }
        let number = start.get(..start.len().saturating_sub(self.rest.len()))?;
        if self.rest.len() < whole || number == "-0" {
            // IEEE 754 defines the nearest double.
            Finite::new(number.parse().ok()?).map(Document::Float)
        } else if is_negative {
            number.parse::<i64>().ok().map(Document::integer)
        } else {
            number.parse::<u64>().ok().map(Document::integer)
        }
    }

    fn digits(&mut self) -> Option<()> {
        let count = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        self.take(count).filter(|digits| !digits.is_empty()).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    fn parsed(text: &str) -> Result<Document, EvaluationError> {
        document(text.as_bytes(), &mut Meter::new()).map(|bytes| Document::decode(&bytes).unwrap())
    }

    #[test]
    fn json_becomes_a_canonical_document() {
        let float = |number| Document::Float(Finite::new(number).unwrap());
        let items = [
            Document::Null,
            Document::integer(i64::MIN),
            Document::integer(u64::MAX),
            float(0.0),
            float(-150.0),
        ];
        let fields = [
            ("", Document::String("é😀/\n".into())),
            ("z", Document::Array(items.into())),
        ];
        let text = r#" {"z" : [null, -9223372036854775808,18446744073709551615 ,-0, -1.5E+2], "":"\u00e9\ud83d\ude00\/\n"} "#;
        assert_eq!(
            parsed(text),
            Ok(Document::Object(
                fields.map(|(name, it)| (name.into(), it)).into()
            ))
        );
    }

    #[test]
    fn other_text_is_missing() {
        let texts = r#"|nul|01|-|1.|.5|1e|+1|1 2|1e400|18446744073709551616|[1,]|[,1]|[1|{"a":1,"\u0061":2}|{a:1}|{"a"}|"\ud800"|"\udc00\ud800"|"\u+123"|"\x"|"a|"\é""#;
        for text in texts.split('|').chain(["\"\n\"", "\"\t\"\""]) {
            assert_eq!(parsed(text), Err(EvaluationError::Missing), "{text}");
        }
    }

    #[test]
    fn depth_and_work_are_bounded() {
        let nested = |levels, inner: &str| format!("{}{inner}{}", "[".repeat(levels), "]".repeat(levels));
        let string = |bytes| format!("\"{}\"", "x".repeat(bytes));
        assert!(parsed(&nested(DOCUMENT_DEPTH_MAX, "")).is_ok());
        assert_eq!(
            parsed(&nested(DOCUMENT_DEPTH_MAX + 1, "")),
            Err(EvaluationError::Missing)
        );
        assert!(parsed(&nested(3, &string(3 << 19))).is_ok());
        assert_eq!(parsed(&string(2 << 20)), Err(EvaluationError::TooCostly));
        assert_eq!(
            parsed(&nested(100, &string(1 << 20))),
            Err(EvaluationError::TooCostly)
        );
    }
}
