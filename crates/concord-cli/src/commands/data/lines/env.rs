//! Reads a .env file. Every value is text.
//!
//! The format has no standard. This reader expands no variable, and rejects what programs read in different ways. The
//! libraries for the format replace `$word` in a password without an error (ADR 96).

use std::collections::BTreeMap;

use concord_input::value::hidden_in;
use serde_json::json;

use super::split::Found;

const BLANKS: [char; 2] = [' ', '\t'];

/// Returns the records of a text whose lines end with a line feed. Errors contain no value, which may be a secret.
pub(super) fn records(text: &str) -> Result<Vec<Found>, String> {
    let (mut records, mut rest, mut line) = (Vec::new(), text, 1);
    let mut lines_by_name = BTreeMap::new();
    while !rest.is_empty() {
        // A byte order mark stands inside the text if `cat` has joined files.
        let start = rest.trim_start_matches([' ', '\t', '\u{feff}']);
        let after = if is_end(start) {
            first_line(start).1
        } else {
            let (key, value, after) = assignment(start).map_err(|reason| format!("line {line}: {reason}"))?;
            // Some programs take the first value, and others the last.
            if let Some(first) = lines_by_name.insert(key, line) {
                return Err(format!(
                    "line {line}: `{key:.80}` is also set in line {first}: remove one"
                ));
            }
            records.push(Found::converted(
                line,
                json!({ "key": key, "value": value }).to_string(),
            ));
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

/// Returns the name, the value, and the lines after them.
fn assignment(text: &str) -> Result<(&str, String, &str), String> {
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
    let (value, after) =
        value(text.split_at(left.len() + 1).1).map_err(|reason| format!("`{name:.80}`: {reason}"))?;
    Ok((name, value, after))
}

/// Reads the text after `=`.
fn value(text: &str) -> Result<(String, &str), &'static str> {
    let start = text.trim_start_matches(BLANKS);
    let (value, after) = if let Some(inner) = start.strip_prefix('\'') {
        let (value, after) = inner.split_once('\'').ok_or(UNCLOSED)?;
        (value.to_owned(), after)
    } else if let Some(inner) = start.strip_prefix('"') {
        double_quoted(inner)?
    } else {
        let (line, after) = first_line(text);
        return Ok((unquoted(line)?.to_owned(), after));
    };
    match is_end(after) {
        true => Ok((value, first_line(after).1)),
        false => Err("text follows the closing quote: write a quote in a value as \\\" within double quotes"),
    }
}

const UNCLOSED: &str = "the closing quote is missing";
const VARIABLE: &str =
    "`${` refers to a variable, which is not expanded: write its value, or keep the text with single quotes";

fn unquoted(line: &str) -> Result<&str, &'static str> {
    let comment = [" #", "\t#"].iter().filter_map(|mark| line.find(mark)).min();
    let value = line
        .split_at(comment.unwrap_or(line.len()))
        .0
        .trim_matches(BLANKS);
    if value.contains("${") {
        return Err(VARIABLE);
    }
    if value.starts_with(['`', '“', '‘', '„']) {
        return Err("only \" and ' are quotes: use one of them around the value");
    }
    let ends: String = value.chars().take(1).chain(value.chars().next_back()).collect();
    if hidden_in(&ends).is_some() {
        return Err(
            "the value starts or ends with an invisible character: remove it, or put the value in quotes",
        );
    }
    Ok(value)
}

/// Reads up to the closing quote.
fn double_quoted(text: &str) -> Result<(String, &str), &'static str> {
    let (mut value, mut chars) = (String::new(), text.chars());
    loop {
        value.push(match chars.next().ok_or(UNCLOSED)? {
            '"' => return Ok((value, chars.as_str())),
            '$' if chars.as_str().starts_with('{') => return Err(VARIABLE),
            '\\' => match chars.next().ok_or(UNCLOSED)? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                same @ ('"' | '\'' | '\\' | '$') => same,
                _ => return Err("a backslash within double quotes starts no known escape: double it, or use single quotes"),
            },
            other => other,
        });
    }
}
