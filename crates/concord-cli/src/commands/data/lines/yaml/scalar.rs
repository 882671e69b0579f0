//! Gives a scalar its type by the core schema of YAML 1.2.
//!
//! A variable needs the spelling of a value, and a file needs its type. So a value without quotes is ambiguous if storing it
//! would change its spelling, or if YAML 1.1 gives it another type.

use granit_parser::{Event, ScalarStyle, Tag};
use serde_json::{Number, Value};

use super::spelling;

/// What `!!` stands for.
const CORE_PREFIX: &str = "tag:yaml.org,2002:";

pub(super) const UNKNOWN_TAG: &str = "this tag is unknown, or does not fit its value: remove it, or put a value that starts \
     with `!` in quotes";

/// Returns a tag as it is usually written, such as `!!str`.
pub(super) fn tag_name(tag: &Tag) -> String {
    let name = format!("{}{}", tag.handle(), tag.suffix());
    match name.strip_prefix(CORE_PREFIX) {
        Some(core) => format!("!!{core}"),
        None => name,
    }
}

/// Returns whether a key is `<<`, which merges mappings. In quotes it is an ordinary name.
pub(super) fn is_merge_key(key: &Event<'_>) -> bool {
    let Some(("<<", style)) = key.scalar() else {
        return false;
    };
    match key.tag() {
        Some(tag) => tag_name(tag) == "!!merge",
        None => matches!(style, ScalarStyle::Plain { .. }),
    }
}

/// What a scalar stands for as a value. As a name, it is always its text.
pub(super) enum Meaning {
    Text,
    /// Null, a boolean or a number.
    Value(Value),
    /// Says why programs differ, and how to write the value.
    Ambiguous(&'static Ambiguity),
}

pub(super) struct Ambiguity {
    pub(super) problem: &'static str,
    pub(super) remedy: &'static str,
}

const BOOLEAN: Ambiguity = Ambiguity {
    problem: "is a boolean in YAML 1.1, and text in YAML 1.2",
    remedy: "write `true` or `false`, put it in quotes if it is text",
};
const NUMBER: Ambiguity = Ambiguity {
    problem: "is a number for some programs, and would lose its type or its spelling",
    remedy: "put it in quotes if it is text, write a number in its plain form such as `420`, `0.5` or `1.0e+30`",
};

pub(super) fn meaning(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Meaning, &'static str> {
    let Some(tag) = tag else {
        return Ok(untagged(text, style));
    };
    // A tag asks for the type, so the number may change its form.
    let value = match tag_name(tag).as_str() {
        "!" | "!!str" => return Ok(Meaning::Text),
        "!!merge" if text == "<<" => return Ok(Meaning::Text),
        "!!null" => null(text),
        "!!bool" => boolean(text),
        "!!int" if is_old_octal(text) => return Ok(Meaning::Ambiguous(&NUMBER)),
        "!!int" => integer(text).map(Value::Number),
        "!!float" => float(text).map(Value::Number),
        _ => None,
    };
    value.map(Meaning::Value).ok_or(UNKNOWN_TAG)
}

/// Returns whether the file has no text for a scalar, as after `name:`.
pub(super) const fn is_omitted(style: ScalarStyle) -> bool {
    matches!(style, ScalarStyle::Plain { implicit: true, .. })
}

fn untagged(text: &str, style: ScalarStyle) -> Meaning {
    if !matches!(style, ScalarStyle::Plain { .. }) {
        return Meaning::Text;
    }
    if let Some(value) = null(text)
        .or_else(|| boolean(text))
        .or_else(|| unchanged_number(text))
    {
        return Meaning::Value(value);
    }
    if spelling::is_old_boolean(text) {
        return Meaning::Ambiguous(&BOOLEAN);
    }
    if spelling::is_number(text) {
        return Meaning::Ambiguous(&NUMBER);
    }
    Meaning::Text
}

/// YAML 1.1 reads `0644` as 420, and YAML 1.2 as 644.
fn is_old_octal(text: &str) -> bool {
    matches!(
        text.trim_start_matches(['+', '-']).as_bytes(),
        [b'0', b'0'..=b'9', ..]
    )
}

fn null(text: &str) -> Option<Value> {
    matches!(text, "" | "~" | "null" | "Null" | "NULL").then_some(Value::Null)
}

fn boolean(text: &str) -> Option<Value> {
    match text {
        "true" | "True" | "TRUE" => Some(Value::Bool(true)),
        "false" | "False" | "FALSE" => Some(Value::Bool(false)),
        _ => None,
    }
}

fn integer(text: &str) -> Option<Number> {
    let number = if let Some(digits) = text.strip_prefix("0x") {
        u64::from_str_radix(digits, 16).map(i128::from)
    } else if let Some(digits) = text.strip_prefix("0o") {
        u64::from_str_radix(digits, 8).map(i128::from)
    } else {
        text.parse::<i128>()
    };
    Number::from_i128(number.ok()?)
}

fn float(text: &str) -> Option<Number> {
    Number::from_f64(text.parse().ok()?)
}

/// Returns a number that Concord writes as `text` again, and that both versions of YAML read as a number.
fn unchanged_number(text: &str) -> Option<Value> {
    let number = integer(text).or_else(|| float(text))?;
    let json = number.to_string();
    if json == text && !text.contains('e') {
        return Some(Value::Number(number));
    }
    // The standard library begins to use an exponent one digit earlier than JSON, at 0.00001.
    let forms = [json, format!("{:?}", number.as_f64()?)];
    let is_unchanged = forms
        .iter()
        .any(|form| with_full_exponent(form).is_some_and(|yaml| yaml == text));
    is_unchanged.then_some(Value::Number(number))
}

/// Returns `1.0e+300` for `1e300`. YAML 1.1 needs the point and the sign, so programs write a float like that.
fn with_full_exponent(number: &str) -> Option<String> {
    let (digits, exponent) = number.split_once('e')?;
    let point = if digits.contains('.') { "" } else { ".0" };
    let sign = if exponent.starts_with(['+', '-']) { "" } else { "+" };
    Some(format!("{digits}{point}e{sign}{exponent}"))
}
