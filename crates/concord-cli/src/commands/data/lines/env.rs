//! Reads a .env file. Every value is text.
//!
//! The format has no standard. This reader expands only names that the file has set, and rejects or notes what programs
//! read in different ways. The libraries for the format replace `$word` in a password without an error (ADR 109).

mod value;

use concord_input::value::hidden_in;
use serde_json::json;

pub(super) use self::value::Dialect;
use self::value::Values;
use super::cost::settings_max;
use super::split::Found;

const BLANKS: [char; 2] = [' ', '\t'];

/// Returns the records of a text whose lines end with a line feed. Errors contain no value, which may be a secret.
pub(super) fn records(text: &str, dialect: Dialect, keep_variables: bool) -> Result<Vec<Found>, String> {
    // A list that doubles would need its memory three times.
    let mut records = Vec::with_capacity(settings_max(text.as_bytes()));
    let (mut rest, mut line) = (text, 1);
    let mut values = Values::new(dialect, keep_variables);
    while !rest.is_empty() {
        // A byte order mark stands inside the text if `cat` has joined files.
        let start = rest.trim_start_matches([' ', '\t', '\u{feff}']);
        let after = if is_end(start) {
            first_line(start).1
        } else {
            let (key, after) = name(start).map_err(|reason| format!("line {line}: {reason}"))?;
            let (value, after) = values
                .read(after)
                .map_err(|reason| format!("line {line}: `{key:.80}`: {reason}"))?;
            let record = Found::converted(line, json!({ "key": key, "value": value }).to_string());
            let note = values.note.take();
            records.push(Found { note, ..record });
            // Some programs take the first value, and others the last.
            if let Some((first, _)) = values.earlier.insert(key, (line, value)) {
                return Err(format!(
                    "line {line}: `{key:.80}` is also set in line {first}: remove one"
                ));
            }
            after
        };
        line += rest.split_at(rest.len() - after.len()).0.matches('\n').count();
        rest = after;
    }
    Ok(records)
}

fn first_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Returns whether the rest of the line is empty or a comment.
fn is_end(text: &str) -> bool {
    matches!(
        text.trim_start_matches(BLANKS).chars().next(),
        None | Some('\n' | '#')
    )
}

/// Returns the name of an assignment, and the text after its `=`.
fn name(text: &str) -> Result<(&str, &str), String> {
    let Some((left, _)) = first_line(text).0.split_once('=') else {
        return Err(
            "expected NAME=VALUE: put a value of several lines in quotes, and read a file with sections \
                    with --format toml"
                .to_owned(),
        );
    };
    let name = left.trim_end_matches(BLANKS);
    let exported = name
        .strip_prefix("export")
        .filter(|rest| rest.starts_with(BLANKS));
    let name = exported.unwrap_or(name).trim_start_matches(BLANKS);
    let is_allowed = |c: char| c.is_alphanumeric() || "_-./:".contains(c);
    if name.is_empty() || !name.chars().all(is_allowed) {
        let hidden = hidden_in(name)
            .map(|found| format!(", but has {found}"))
            .unwrap_or_default();
        return Err(format!("a name consists of letters, digits and `_-./:`{hidden}"));
    }
    Ok((name, text.split_at(left.len() + 1).1))
}
