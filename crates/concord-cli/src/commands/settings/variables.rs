//! Settings as environment variables, and those as a .env file.

use std::collections::BTreeMap;

use concord_input::value::hidden_in;
use concord_kv::Document;
use concord_value::document_to_json;

use super::setting::{Setting, wrong_key, wrong_value};
use crate::error::CliError;
use crate::os::RESERVED_VARIABLES;

/// The characters besides letters and digits that need no quotes in an assignment.
const PLAIN_MARKS: &str = "_-+=.,:/@%^?*![]{}";

/// The value of a variable, and the key that gives it.
pub(super) struct Variable {
    pub(super) key: String,
    pub(super) value: String,
}

/// Returns the variables by their names. A later layer wins.
pub(super) fn of_layers(layers: Vec<Vec<Setting>>) -> Result<BTreeMap<String, Variable>, CliError> {
    let mut all = BTreeMap::new();
    for layer in layers {
        all.append(&mut of_layer(layer)?);
    }
    if let Some(variable) = all.values().find(|variable| variable.value.contains('\0')) {
        let reason = "has a NUL character, which a variable cannot hold: store it as Base64";
        return Err(wrong_value(&variable.key, reason));
    }
    Ok(all)
}

fn of_layer(layer: Vec<Setting>) -> Result<BTreeMap<String, Variable>, CliError> {
    let mut variables: BTreeMap<String, Variable> = BTreeMap::new();
    for Setting { key, name, value } in layer {
        let name = name_of(&name);
        let refusal = |reason: &str| wrong_key(&key, &format!("gives the variable {name:.1024}, {reason}"));
        if RESERVED_VARIABLES.contains(&name.as_str()) {
            return Err(refusal("which belongs to the system: rename the key"));
        }
        if name.starts_with(|c: char| c.is_ascii_digit()) {
            return Err(refusal("which begins with a digit: rename the key"));
        }
        if let Some(other) = variables.get(&name) {
            return Err(refusal(&format!("and so does `{:.1024}`: rename one", other.key)));
        }
        let value = text_of(value);
        variables.insert(name, Variable { key, value });
    }
    Ok(variables)
}

fn name_of(rest: &str) -> String {
    let converted = |c: char| match c.is_ascii_alphanumeric() {
        true => c.to_ascii_uppercase(),
        false => '_',
    };
    rest.chars().map(converted).collect()
}

fn text_of(value: Document) -> String {
    match value {
        Document::Null => String::new(),
        Document::String(text) => text,
        Document::Bool(_)
        | Document::Integer(_)
        | Document::Float(_)
        | Document::Array(_)
        | Document::Object(_) => document_to_json(&value),
    }
}

/// Returns the text of a .env file.
pub(super) fn file_text(variables: &BTreeMap<String, Variable>) -> String {
    let mut text = String::new();
    for (name, variable) in variables {
        text.extend([name.as_str(), "=", quoted(&variable.value).as_str(), "\n"]);
    }
    text
}

/// Quotes a value for `sh`. Of the forms that it reads alike, this is the one that most other programs read too.
fn quoted(value: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || PLAIN_MARKS.contains(c);
    if value.chars().all(is_plain) && hidden_in(value).is_none() {
        return value.to_owned();
    }
    // In single quotes, python-dotenv takes a backslash as an escape before another one and before a quote.
    if !value.contains('\'') && !value.contains("\\\\") && !value.ends_with('\\') {
        return format!("'{value}'");
    }
    let mut text = String::from('"');
    for c in value.chars() {
        match c {
            '"' | '\\' | '$' | '`' => text.extend(['\\', c]),
            _ => text.push(c),
        }
    }
    text.push('"');
    text
}

#[cfg(test)]
mod tests {
    use super::super::setting::examples;
    use super::*;

    fn file(objects: &[&str]) -> Result<String, String> {
        let variables = of_layers(examples(objects)).map_err(|error| error.to_string())?;
        Ok(file_text(&variables))
    }

    #[test]
    fn a_later_prefix_wins_by_the_name_of_the_variable() {
        let shared = r#"{"db/host": "old", "größe": 1.5, "none": null, "tags": ["a"], "on": true}"#;
        assert_eq!(
            file(&[shared, r#"{"db.host": "new"}"#]).unwrap(),
            "DB_HOST=new\nGR__E=1.5\nNONE=\nON=true\nTAGS='[\"a\"]'\n"
        );
    }

    #[test]
    fn a_refusal_names_the_key_and_not_the_value() {
        for (object, key) in [
            (r#"{"path": "secret"}"#, "`0/path`"),
            (r#"{"Home": "secret"}"#, "`0/Home`"),
            (r#"{"2fa": "secret"}"#, "`0/2fa`"),
            (r#"{"a-b": "secret", "a/b": "secret"}"#, "`0/a-b`"),
            (r#"{"a": "secret\u0000"}"#, "`0/a`"),
        ] {
            let error = file(&[object]).unwrap_err();
            assert!(error.contains(key) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn a_value_has_quotes_only_where_it_needs_them() {
        for (value, written) in [
            ("postgres://é@db:5432/app?ssl=1", "postgres://é@db:5432/app?ssl=1"),
            ("~/a b", "'~/a b'"),
            ("$a\n\\b", "'$a\n\\b'"),
            ("it's \"$a\"", r#""it's \"\$a\"""#),
            ("`a\\", r#""\`a\\""#),
        ] {
            assert_eq!(quoted(value), written);
        }
    }
}
