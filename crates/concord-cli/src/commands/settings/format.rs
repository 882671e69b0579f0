//! The formats of the file of `mirror`. The same settings always give the same text.

use std::path::Path;

use concord_kv::Document;
use concord_value::JsonDocument;

use super::setting::{self, Setting, wrong_value};
use super::tree::Folder;
use super::{variables, yaml};
use crate::error::CliError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Json,
    Toml,
    Yaml,
    Env,
}

impl Format {
    /// Returns the format that the name of a file gives.
    pub(super) fn of(path: &Path) -> Result<Self, CliError> {
        let name = path.file_name().unwrap_or_default();
        let name = name.to_string_lossy().to_ascii_lowercase();
        match name.rsplit_once('.').map(|(_, end)| end) {
            Some("json") => Ok(Self::Json),
            Some("toml") => Ok(Self::Toml),
            Some("yaml" | "yml") => Ok(Self::Yaml),
            Some("env") => Ok(Self::Env),
            Some(_) if name.starts_with(".env.") => Ok(Self::Env),
            Some(_) | None => Err(CliError::Usage(format!(
                "the name {} gives no format: end it with .json, .toml, .yaml, .yml or .env, or write one value with --key",
                path.display()
            ))),
        }
    }

    /// Returns the content of the file. A later layer wins.
    pub(super) fn text(self, settings: Vec<Setting>) -> Result<String, CliError> {
        match self {
            Self::Json => json_text(&nested(settings)?.into_document()),
            Self::Toml => toml_text(nested(settings)?),
            Self::Yaml => Ok(yaml::file_text(&nested(settings)?.into_document())),
            Self::Env => Ok(variables::file_text(variables::of_settings(settings)?)),
        }
    }
}

fn nested(settings: Vec<Setting>) -> Result<Folder, CliError> {
    let root = Folder::of(setting::without_replaced(settings))?;
    root.check_dotted_names()?;
    Ok(root)
}

fn json_text(root: &Document) -> Result<String, CliError> {
    let text = serde_json::to_string_pretty(&JsonDocument(root)).map_err(|_| unwritable("JSON"))?;
    Ok(text + "\n")
}

fn toml_text(root: Folder) -> Result<String, CliError> {
    root.check_values(&|key, value| {
        let Some(part) = unfit_for_toml(value) else {
            return Ok(());
        };
        let reason = format!("has {part}, which TOML cannot hold: change it, or use JSON or YAML");
        Err(wrong_value(key, &reason))
    })?;
    toml::to_string(&JsonDocument(&root.into_document())).map_err(|_| unwritable("TOML"))
}

/// Describes the first part of a value that TOML cannot hold.
fn unfit_for_toml(value: &Document) -> Option<&'static str> {
    match value {
        Document::Null => Some("a null"),
        Document::Integer(number) if number.as_i64().is_none() => Some("an integer of 2^63 or more"),
        Document::Array(items) => items.iter().find_map(unfit_for_toml),
        Document::Object(fields) => fields.values().find_map(unfit_for_toml),
        Document::Bool(_) | Document::Integer(_) | Document::Float(_) | Document::String(_) => None,
    }
}

/// The message of the library is left out, because it may quote a value.
fn unwritable(format: &str) -> CliError {
    CliError::request(
        "invalid_value",
        format!("the settings cannot be written as {format}"),
    )
}

#[cfg(test)]
mod tests {
    use super::super::setting::examples;
    use super::*;

    #[test]
    fn the_name_gives_the_format() {
        for (name, format) in [
            ("a/b.JSON", Some(Format::Json)),
            ("b.toml", Some(Format::Toml)),
            ("b.yml", Some(Format::Yaml)),
            (".env.yaml", Some(Format::Yaml)),
            (".env", Some(Format::Env)),
            (".env.prod", Some(Format::Env)),
            ("a.json/env", None),
            ("nginx.conf", None),
            ("", None),
        ] {
            assert_eq!(Format::of(Path::new(name)).ok(), format, "{name}");
        }
    }

    #[test]
    fn toml_refuses_null_and_large_integers_unless_a_later_prefix_replaces_them() {
        for object in [r#"{"a": [{"b": null}]}"#, r#"{"a": 9223372036854775808}"#] {
            let error = Format::Toml.text(examples(&[object])).unwrap_err().to_string();
            assert!(error.contains("`0/a`") && !error.contains("922"), "{error}");
            let replaced = Format::Toml.text(examples(&[object, r#"{"a": 1}"#]));
            assert_eq!(replaced.unwrap(), "a = 1\n");
        }
    }
}
