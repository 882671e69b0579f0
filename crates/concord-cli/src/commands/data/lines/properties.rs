//! Reads a .properties file by the rules of Java's `Properties.load`. Dots split a name, and every value is text.
//!
//! Unlike Java, it rejects a name that is repeated or missing, half of a surrogate pair, a file that ends within a
//! setting, and what keys cannot keep. The crate `java-properties` is not used, because it rejects all surrogate pairs and replaces invalid bytes.

use serde_json::Value;

use super::settings::{Parsed, SEPARATOR, Settings, refusal};

const BLANKS: [char; 3] = [' ', '\t', '\u{c}'];
const SEPARATORS: [char; 2] = ['=', ':'];
/// Comments for Java. For Spring Boot, the settings behind them usually belong to one profile.
const DOCUMENT_SEPARATORS: [&str; 2] = ["#---", "!---"];

/// Returns the records of a text whose lines end with a line feed. Errors contain no value, which may be a secret.
pub(super) fn records(text: &str) -> Result<Parsed, String> {
    let mut settings = Settings::default();
    // The lines of the current setting, and the number of the first one.
    let mut joined = String::new();
    let mut start = 1;
    let mut has_settings = false;
    // The line that has ended a document with settings.
    let mut separator = None;
    for (number, line) in (1_usize..).zip(text.lines()) {
        // A byte order mark stands inside the text if `cat` has joined files.
        let line = line.trim_start_matches('\u{feff}');
        let is_separator = DOCUMENT_SEPARATORS.contains(&line.trim_end_matches(BLANKS));
        let line = line.trim_start_matches(BLANKS);
        if joined.is_empty() {
            if is_separator && has_settings {
                separator = Some(number);
            }
            if line.is_empty() || line.starts_with(['#', '!']) {
                continue;
            }
            if let Some(separator) = separator {
                let problem = format!(
                    "for Spring, a second document starts here, with `{:.80}`",
                    split(line).0
                );
                let remedy = "put each one into a file of its own, remove this line if it is only a comment";
                return Err(refusal(separator, &problem, remedy));
            }
            has_settings = true;
            start = number;
        }
        joined.push_str(line);
        if is_continued(line) {
            joined.pop();
            continue;
        }
        add(&mut settings, start, &joined)?;
        joined.clear();
    }
    if !joined.is_empty() {
        return Err(format!(
            "line {start}: a backslash continues this setting, but the file ends: check that it is complete, and write \
             `\\\\` for a backslash"
        ));
    }
    Ok(settings.finish())
}

/// Returns whether a line ends with a backslash that is not itself escaped.
fn is_continued(line: &str) -> bool {
    let backslashes = line.len() - line.trim_end_matches('\\').len();
    backslashes % 2 == 1
}

fn add(settings: &mut Settings, line: usize, setting: &str) -> Result<(), String> {
    let (name, value) = split(setting);
    if name.is_empty() {
        return Err(format!("line {line}: the name before `=` or `:` is missing"));
    }
    let name = unescaped(name).map_err(|reason| format!("line {line}: the name {reason}"))?;
    if name.contains(SEPARATOR) {
        let problem = format!("the name `{name:.80}` has a `/`, which would become a dot for a program");
        return Err(refusal(
            line,
            &problem,
            "write the setting in YAML or nested JSON",
        ));
    }
    if name.ends_with('.') && value.is_empty() {
        let problem =
            format!("`{name:.80}` ends with a dot and has no value, so its key would stand for a folder");
        return Err(refusal(line, &problem, "remove the setting"));
    }
    let key = settings.key(line, "", &name.replace('.', SEPARATOR))?;
    let value = unescaped(value).map_err(|reason| format!("line {line}: `{key:.80}` {reason}"))?;
    settings.add(line, key, Value::String(value))
}

/// Returns the name and the value with their escapes. Blanks at the end belong to the value.
fn split(setting: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = setting.find(|c: char| {
        let is_end = !is_escaped && (BLANKS.contains(&c) || SEPARATORS.contains(&c));
        is_escaped = !is_escaped && c == '\\';
        is_end
    });
    let (name, rest) = setting.split_at(end.unwrap_or(setting.len()));
    let rest = rest.trim_start_matches(BLANKS);
    let value = rest.strip_prefix(SEPARATORS).unwrap_or(rest);
    (name, value.trim_start_matches(BLANKS))
}

/// Replaces the escapes. The text goes through UTF-16, because two `\u` escapes can be one character.
fn unescaped(text: &str) -> Result<String, &'static str> {
    const NO_DIGITS: &str = r"has `\u` without four hexadecimal digits: write `\\` for a backslash";
    const HALF_PAIR: &str = r"has a `\u` escape that is half of a surrogate pair: add the other half";
    let mut units: Vec<u16> = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((plain, escape)) = rest.split_once('\\') {
        units.extend(plain.encode_utf16());
        let mut chars = escape.chars();
        let letter = chars.next();
        rest = chars.as_str();
        match letter {
            Some('u') => {
                let (digits, after) = rest.split_at_checked(4).ok_or(NO_DIGITS)?;
                units.push(code_unit(digits).ok_or(NO_DIGITS)?);
                rest = after;
            }
            Some('t') => units.push(u16::from(b'\t')),
            Some('n') => units.push(u16::from(b'\n')),
            Some('r') => units.push(u16::from(b'\r')),
            Some('f') => units.push(0x0c),
            Some(other) => units.extend_from_slice(other.encode_utf16(&mut [0; 2])),
            None => {}
        }
    }
    units.extend(rest.encode_utf16());
    String::from_utf16(&units).map_err(|_| HALF_PAIR)
}

fn code_unit(digits: &str) -> Option<u16> {
    // The standard library accepts a sign, and Java does not.
    if digits.starts_with('+') {
        return None;
    }
    u16::from_str_radix(digits, 16).ok()
}
