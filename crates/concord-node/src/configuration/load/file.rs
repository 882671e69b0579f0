//! Reads the settings of a TOML file, each with its line.

use std::path::Path;

use concord_input::text::TextFile;
use concord_input::value::hidden_in;
use toml::de::{DeTable, DeValue};

use super::layers::Layers;
use super::raw::Raw;
use super::table;
use crate::configuration::config::{ConfigError, SettingSource};

/// One setting in a file.
pub(super) struct Line {
    pub(super) key: String,
    pub(super) raw: Raw,
    pub(super) source: SettingSource,
}

impl Layers {
    /// Sets the valid settings of a file. Returns the errors of the others, or that of the file. Blocks.
    pub fn set_file(&mut self, path: &Path) -> Vec<ConfigError> {
        let unreadable = |source| ConfigError::Unreadable {
            path: path.to_owned(),
            source,
        };
        let file = TextFile::read(path).map_err(unreadable);
        match file.and_then(|file| parse(path, &file.text)) {
            Ok(lines) => {
                let set = |line: Line| self.set(&line.key, line.raw, line.source).err();
                lines.into_iter().filter_map(set).collect()
            }
            Err(error) => vec![error],
        }
    }
}

/// Returns the settings in the text of a file, in the order of their names.
pub(super) fn parse(path: &Path, text: &str) -> Result<Vec<Line>, ConfigError> {
    let table = DeTable::parse(text).map_err(|error| {
        let line = line_at(text, error.span().map_or(0, |span| span.start));
        let hidden = text.lines().nth(line - 1).and_then(hidden_in);
        let hidden = hidden.map(|name| format!("; the line has {name}"));
        ConfigError::Syntax {
            path: path.to_owned(),
            line,
            reason: format!("{}{}", error.message(), hidden.unwrap_or_default()),
        }
    })?;
    let mut lines = Vec::new();
    flatten(path, text, "", table.get_ref(), &mut lines);
    Ok(lines)
}

/// Returns whether there are settings below this name.
fn is_section(name: &str) -> bool {
    let mut keys = table::all().map(|setting| setting.key);
    keys.any(|key| key.strip_prefix(name).is_some_and(|rest| rest.starts_with('.')))
}

fn flatten(path: &Path, text: &str, prefix: &str, table: &DeTable<'_>, lines: &mut Vec<Line>) {
    for (name, value) in table {
        let key = if prefix.is_empty() {
            name.get_ref().to_string()
        } else {
            format!("{prefix}.{}", name.get_ref())
        };
        if let DeValue::Table(inner) = value.get_ref() {
            // All settings of a table may be comments. The name of an empty table must also be valid.
            if !inner.is_empty() || is_section(&key) {
                flatten(path, text, &key, inner, lines);
                continue;
            }
        }
        let source = SettingSource::File {
            path: path.to_owned(),
            line: line_at(text, name.span().start),
        };
        lines.push(Line {
            key,
            raw: raw(value.get_ref()),
            source,
        });
    }
}

fn raw(value: &DeValue<'_>) -> Raw {
    match value {
        DeValue::String(text) => Raw::Text(text.to_string()),
        // Only decimal numbers are accepted, because no setting needs another radix.
        DeValue::Integer(number) if number.radix() == 10 => Raw::Number(number.as_str().to_owned()),
        DeValue::Integer(_) => Raw::Other("a number that is not decimal"),
        DeValue::Float(number) => Raw::Number(number.as_str().to_owned()),
        DeValue::Boolean(flag) => Raw::Bool(*flag),
        DeValue::Array(items) => items
            .iter()
            .map(|item| item.get_ref().as_str().map(str::to_owned))
            .collect::<Option<Vec<_>>>()
            .map_or(Raw::Other("a list of other values"), Raw::List),
        DeValue::Datetime(_) => Raw::Other("a date"),
        DeValue::Table(_) => Raw::Other("a table"),
    }
}

fn line_at(text: &str, offset: usize) -> usize {
    1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
}
