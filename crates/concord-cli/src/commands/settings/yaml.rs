//! Writes YAML that readers of the versions 1.1 and 1.2 read with the same types.
//!
//! Libraries quote by the rules of one version, and so write `no` or `1:30` as something that the other takes for a boolean
//! or a number. Here, all text has quotes.

use concord_kv::Document;
use concord_value::document_to_json;

/// YAML allows 1,024 characters in a name without `?` before it.
const SIMPLE_NAME_BYTES_MAX: usize = 1000;
/// The words that some reader does not take as text.
const TYPED_WORDS: [&str; 12] = [
    "y", "n", "yes", "no", "on", "off", "true", "false", "null", "inf", "infinity", "nan",
];

/// Returns the text of a file.
pub(super) fn file_text(root: &Document) -> String {
    let mut text = String::from("---");
    write_value(&mut text, root, 0);
    text
}

/// Writes a value after its `:` or `-`, up to the end of its last line.
fn write_value(text: &mut String, value: &Document, level: usize) {
    let indent = "  ".repeat(level);
    match value {
        Document::Object(fields) if !fields.is_empty() => {
            text.push('\n');
            for (name, field) in fields {
                let name = name_of(name);
                match name.len() <= SIMPLE_NAME_BYTES_MAX {
                    true => text.push_str(&format!("{indent}{name}:")),
                    false => text.push_str(&format!("{indent}? {name}\n{indent}:")),
                }
                write_value(text, field, level + 1);
            }
        }
        Document::Array(items) if !items.is_empty() => {
            text.push('\n');
            for item in items {
                text.push_str(&indent);
                text.push('-');
                write_value(text, item, level + 1);
            }
        }
        Document::String(string) => end_line(text, &quoted(string)),
        Document::Float(_) => end_line(text, &float(document_to_json(value))),
        Document::Null
        | Document::Bool(_)
        | Document::Integer(_)
        | Document::Array(_)
        | Document::Object(_) => {
            end_line(text, &document_to_json(value));
        }
    }
}

fn end_line(text: &mut String, scalar: &str) {
    text.extend([" ", scalar, "\n"]);
}

/// Converts a number of JSON. In YAML 1.1, an exponent needs a sign, and a point before it.
fn float(json: String) -> String {
    let Some((digits, exponent)) = json.split_once('e') else {
        return json;
    };
    let point = if digits.contains('.') { "" } else { ".0" };
    let sign = if exponent.starts_with(['+', '-']) { "" } else { "+" };
    format!("{digits}{point}e{sign}{exponent}")
}

fn name_of(name: &str) -> String {
    let is_plain = name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'))
        && !TYPED_WORDS.iter().any(|word| name.eq_ignore_ascii_case(word));
    if is_plain { name.to_owned() } else { quoted(name) }
}

fn quoted(string: &str) -> String {
    // YAML 1.1 takes the first two for line breaks, and no version allows the others everywhere.
    let is_special = |c: char| matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}');
    let mut text = String::from('"');
    for c in string.chars() {
        match c {
            '"' | '\\' => text.extend(['\\', c]),
            '\n' => text.push_str("\\n"),
            _ if c.is_control() || is_special(c) => text.push_str(&format!("\\u{:04x}", u32::from(c))),
            _ => text.push(c),
        }
    }
    text.push('"');
    text
}

#[cfg(test)]
mod tests {
    use concord_value::document_from_json;

    use super::*;

    fn yaml(json: &str) -> String {
        file_text(&document_from_json(json).unwrap())
    }

    #[test]
    fn text_has_quotes_and_so_have_names_that_look_like_other_types() {
        assert_eq!(
            yaml(r#"{"1": null, "<<": {}, "On": "no", "db": {"hosts": ["a\u0085\n", {"b": []}]}}"#),
            r#"---
"1": null
"<<": {}
"On": "no"
db:
  hosts:
    - "a\u0085\n"
    -
      b: []
"#
        );
    }

    #[test]
    fn a_float_has_a_point_and_its_exponent_a_sign() {
        assert_eq!(
            yaml("[1e3, 1e300, -1.5e-9]"),
            "---\n- 1000.0\n- 1.0e+300\n- -1.5e-9\n"
        );
    }

    #[test]
    fn a_long_name_has_a_question_mark() {
        let name = "a".repeat(1025);
        assert_eq!(
            yaml(&format!(r#"{{"{name}": 1}}"#)),
            format!("---\n? {name}\n: 1\n")
        );
    }
}
