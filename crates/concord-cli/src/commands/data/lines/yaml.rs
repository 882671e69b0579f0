//! Makes records of the settings in a YAML file. Mappings are split like the tables of TOML, and a list is one value.
//!
//! `granit-parser` reads the syntax, [`tree`] resolves aliases and merge keys, and [`scalar`] gives each value its type.
//! Errors contain no value, which may be a secret. That includes tags and aliases, because a password can look like them.

mod scalar;
mod spelling;
mod tree;

use serde_json::Value;

use self::scalar::Meaning;
use self::tree::{Content, Field};
use super::settings::{Parsed, SEPARATOR, Settings, is_split};

/// Returns a record for each value outside of lists. A mapping is one value too, if it is empty or keys cannot keep its names.
pub(super) fn records(text: &str) -> Result<Parsed, String> {
    let Some((root, line)) = tree::load(text)? else {
        return Ok(Settings::default().finish());
    };
    let mut settings = Settings::default();
    match &root.content {
        Content::Mapping(fields) => add(&mut settings, "", line, fields)?,
        Content::Scalar(_, Meaning::Value(Value::Null)) => {}
        Content::Scalar(..) | Content::List(_) => {
            return Err(format!(
                "line {line}: the file must be a mapping, with lines such as `name: value`, and not a list or a single value"
            ));
        }
    }
    Ok(settings.finish_tree())
}

/// Adds the fields of a mapping that starts in `first_line`. The tree has a limited depth.
fn add(settings: &mut Settings, prefix: &str, first_line: usize, fields: &[Field]) -> Result<(), String> {
    for field in fields {
        // A field from an earlier line came through an alias, and counts for the line that uses it.
        let line = field.line.max(first_line);
        let key = settings.member_key(line, prefix, &field.name)?;
        if let Content::Mapping(inner) = &field.value.content
            && is_split(inner.iter().map(|field| field.name.as_str()))
        {
            add(settings, &format!("{key}{SEPARATOR}"), line, inner)?;
            continue;
        }
        let value = serde_json::to_string(&*field.value).map_err(|error| format!("line {line}: {error}"))?;
        settings.add(line, key, value)?;
    }
    Ok(())
}
