//! Gives a scalar its type by the core schema of YAML 1.2, except that a number stays text if storing it would change it.

use saphyr_parser::{Event, ScalarStyle, Tag};
use serde_json::{Number, Value};

/// What `!!` stands for.
const CORE_PREFIX: &str = "tag:yaml.org,2002:";

pub(super) const UNKNOWN_TAG: &str = "this tag is unknown, or does not fit its value: remove it, or put a value that starts \
     with `!` in quotes";

/// Returns a tag as it is usually written, such as `!!str`.
pub(super) fn tag_name(tag: &Tag) -> String {
    let name = format!("{}{}", tag.handle, tag.suffix);
    match name.strip_prefix(CORE_PREFIX) {
        Some(core) => format!("!!{core}"),
        None => name,
    }
}

/// Returns whether a key is `<<`, which merges mappings. In quotes it is an ordinary name.
pub(super) fn is_merge_key(key: &Event<'_>) -> bool {
    let Event::Scalar(text, style, _, tag) = key else {
        return false;
    };
    if &**text != "<<" {
        return false;
    }
    match tag.as_deref() {
        Some(tag) => tag_name(tag) == "!!merge",
        None => *style == ScalarStyle::Plain,
    }
}

/// Returns the null, boolean or number that a scalar stands for, or `None` for text.
pub(super) fn typed(
    text: &str,
    style: ScalarStyle,
    tag: Option<&Tag>,
) -> Result<Option<Value>, &'static str> {
    let Some(tag) = tag else {
        if style != ScalarStyle::Plain {
            return Ok(None);
        }
        return Ok(null(text)
            .or_else(|| boolean(text))
            .or_else(|| unchanged_number(text)));
    };
    // A tag asks for the type, so the number may change its form.
    let value = match tag_name(tag).as_str() {
        "!" | "!!str" => return Ok(None),
        "!!merge" if text == "<<" => return Ok(None),
        "!!null" => null(text),
        "!!bool" => boolean(text),
        "!!int" => integer(text).map(Value::Number),
        "!!float" => float(text).map(Value::Number),
        _ => None,
    };
    value.map(Some).ok_or(UNKNOWN_TAG)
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

/// Returns a number that Concord writes as `text` again, in JSON or in YAML.
fn unchanged_number(text: &str) -> Option<Value> {
    let number = integer(text).or_else(|| float(text))?;
    let json = number.to_string();
    if json == text {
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
