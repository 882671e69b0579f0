//! Reads the configuration file of etcd: the part of YAML that such files use, or JSON.
//!
//! A file has keys with scalars or lists, and sections of such keys. Anchors, tags, block scalars and deeper sections are
//! errors, so that no file is read with another meaning than etcd gives it.

use serde_json::Value;

/// The line of an error, and its reason.
type Wrong = (usize, &'static str);

/// A key with its value.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The name of the flag that the key stands for.
    pub(super) name: String,
    /// The value. Commas separate the items of a list.
    pub(super) text: String,
    pub(super) line: usize,
}

impl Entry {
    /// Returns the value as a flag has it. YAML has more words for booleans, and has durations in nanoseconds.
    pub(super) fn text_for(&self, takes_value: bool) -> String {
        let is_duration = self.name.ends_with("-notify-interval") || self.name.ends_with("-duration");
        match self.text.to_ascii_lowercase().as_str() {
            "yes" | "on" if !takes_value => "true".to_owned(),
            "no" | "off" if !takes_value => "false".to_owned(),
            number if is_duration && number.parse::<u64>().is_ok() => format!("{number}ns"),
            _ => self.text.clone(),
        }
    }
}

/// Returns the flag for a key of a section.
fn flag_of(section: &str, key: &str) -> String {
    match (section, key) {
        ("peer-transport-security", "allowed-cn" | "allowed-hostname") => format!("peer-cert-{key}"),
        ("client-transport-security", "allowed-cn" | "allowed-hostname") => format!("client-cert-{key}"),
        ("client-transport-security", "crl-file") => format!("client-{key}"),
        ("peer-transport-security", _) => format!("peer-{key}"),
        ("" | "client-transport-security" | "discovery-config", _) => key.to_owned(),
        _ => format!("{section}.{key}"),
    }
}

/// Returns the entries of a file, in their order.
pub(super) fn parse(text: &str) -> Result<Vec<Entry>, Wrong> {
    if text.trim_start().starts_with('{') {
        return json(text);
    }
    let lines = text
        .lines()
        .zip(1..)
        .map(|(line, number)| (without_comment(line), number));
    let mut lines = lines
        .filter(|(line, _)| !matches!(line.trim(), "" | "---" | "..."))
        .peekable();
    let mut entries = Vec::new();
    let indent_of = |line: &str| line.len() - line.trim_start().len();
    let top = lines.peek().map_or(0, |(line, _)| indent_of(line));
    // The section, and the indentation of its keys once it is known.
    let mut section: Option<(String, Option<usize>)> = None;
    while let Some((line, number)) = lines.next() {
        let wrong = |reason| (number, reason);
        let pair = line
            .trim()
            .split_once(": ")
            .or_else(|| Some((line.trim().strip_suffix(':')?, "")));
        let (key, value) = pair.ok_or(wrong("a line must have the form `key: value`"))?;
        let (key, mut value) = (scalar(key).map_err(wrong)?, value.trim().to_owned());
        let indent = indent_of(line);
        let name = match &mut section {
            _ if indent == top => {
                section = value.is_empty().then(|| (key.clone(), None));
                key
            }
            Some((section, inner)) if indent > top && inner.is_none_or(|inner| inner == indent) => {
                *inner = Some(indent);
                flag_of(section, &key)
            }
            Some(_) | None => return Err(wrong("the indentation of this line is wrong")),
        };
        let mut items = Vec::new();
        if value.starts_with('[') {
            while !value.ends_with(']') {
                value.push_str(lines.next().ok_or(wrong("the list has no `]`"))?.0.trim());
            }
            let inner = value.trim_matches(['[', ']']).split(',');
            items.extend(inner.map(scalar));
        } else if value.is_empty() {
            while let Some((item, _)) = lines.next_if(|(line, _)| line.trim_start().starts_with("- ")) {
                items.push(scalar(item.trim_start().trim_start_matches("- ")));
            }
        } else {
            items.push(scalar(&value));
        }
        let mut items = items.into_iter().collect::<Result<Vec<_>, _>>().map_err(wrong)?;
        items.retain(|item| !item.is_empty());
        entries.push(Entry {
            name,
            text: items.join(","),
            line: number,
        });
    }
    Ok(entries)
}

/// Removes a comment: a `#` at the start of a word, outside of quotes.
fn without_comment(line: &str) -> &str {
    let (mut quote, mut before) = (None, ' ');
    for (at, c) in line.char_indices() {
        match (quote, c) {
            (None, '#') if before.is_whitespace() => return line.get(..at).unwrap_or(line),
            (None, '"' | '\'') if before.is_whitespace() || matches!(before, '[' | ',' | '\'') => {
                quote = Some(c)
            }
            (Some(open), _) if open == c => quote = None,
            _ => {}
        }
        before = c;
    }
    line
}

fn scalar(written: &str) -> Result<String, &'static str> {
    const QUOTES: &str = "a value in quotes must end in its line, with nothing after it";
    let written = written.trim();
    match written.chars().next() {
        Some('"') => serde_json::from_str(written).map_err(|_| QUOTES),
        Some('\'') => {
            let inner = written
                .strip_prefix('\'')
                .and_then(|rest| rest.strip_suffix('\''));
            Ok(inner.ok_or(QUOTES)?.replace("''", "'"))
        }
        _ if matches!(written, "~" | "null" | "{}") => Ok(String::new()),
        Some('&' | '*' | '!' | '|' | '>' | '{' | '[' | '<') => {
            Err("this form of YAML is not supported: write a plain value, a value in quotes or a list")
        }
        _ => Ok(written.to_owned()),
    }
}

fn json(text: &str) -> Result<Vec<Entry>, Wrong> {
    fn flat(value: &Value) -> String {
        match value {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            Value::Array(items) => items.iter().map(flat).collect::<Vec<_>>().join(","),
            Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.to_string(),
        }
    }
    let top: serde_json::Map<String, Value> = serde_json::from_str(text)
        .map_err(|error| (error.line(), "a file that begins with `{` must be JSON"))?;
    let entry = |name, value| Entry {
        name,
        text: flat(value),
        line: 1,
    };
    let mut entries = Vec::new();
    for (key, value) in &top {
        match value.as_object() {
            Some(inner) => entries.extend(inner.iter().map(|(name, value)| entry(flag_of(key, name), value))),
            None => entries.push(entry(key.clone(), value)),
        }
    }
    Ok(entries)
}
