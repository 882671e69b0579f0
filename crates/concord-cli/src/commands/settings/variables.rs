//! Settings as environment variables, and those as a .env file.

use std::collections::BTreeMap;

use concord_input::value::hidden_in;
use concord_kv::Document;
use concord_value::document_to_json;

use super::setting::{Setting, wrong_key, wrong_value};
use super::shape::{self, FolderValue};
use crate::commands::data::lines::is_one_segment;
use crate::error::CliError;
use crate::os::RESERVED_VARIABLES;

/// The characters besides letters and digits that need no quotes in an assignment.
const PLAIN_MARKS: &str = "_-+=.,:/@%^?*![]{}";
/// The most bytes that the members of mappings add to a prefix. Each repeats the name of its mapping, so they can be much
/// larger than the document.
const MEMBER_BYTES_MAX: usize = 16 << 20;

/// The value of a variable, and the key that gives it.
pub(super) struct Variable {
    pub(super) key: String,
    pub(super) value: String,
}

/// Returns the variables by their names. A later layer wins.
pub(super) fn of_layers(layers: Vec<Vec<Setting>>) -> Result<BTreeMap<String, Variable>, CliError> {
    shape::check(&layers, FolderValue::Text)?;
    let mut all = BTreeMap::new();
    for mut layer in layers {
        let members = Members::of(&layer)?;
        layer.extend(members);
        all.append(&mut of_layer(layer)?);
    }
    if let Some(variable) = all.values().find(|variable| variable.value.contains('\0')) {
        let reason = "has a NUL character, which a variable cannot hold: store it as Base64";
        return Err(wrong_value(&variable.key, reason));
    }
    Ok(all)
}

/// The settings that unsplit mappings would have given without their names that are empty or have a `/`. So adding such a name
/// to a file takes no variable away.
#[derive(Default)]
struct Members {
    settings: Vec<Setting>,
    size_bytes: usize,
}

impl Members {
    fn of(layer: &[Setting]) -> Result<Vec<Setting>, CliError> {
        let mut members = Self::default();
        for Setting { key, name, value } in layer {
            if let Document::Object(fields) = value
                && shape::is_unsplit(fields)
            {
                members.add(key, name, fields)?;
            }
        }
        Ok(members.settings)
    }

    /// A document has a limited depth.
    fn add(
        &mut self,
        outer_key: &str,
        outer_name: &str,
        fields: &BTreeMap<String, Document>,
    ) -> Result<(), CliError> {
        for (field, value) in fields.iter().filter(|(field, _)| is_one_segment(field)) {
            let key = format!("{outer_key}/{field}");
            let name = format!("{outer_name}/{field}");
            self.count(&key, key.len())?;
            if let Document::Object(inner) = value {
                self.add(&key, &name, inner)?;
                if !shape::is_unsplit(inner) {
                    continue;
                }
            }
            let text = text_of(value.clone());
            self.count(&key, text.len())?;
            let value = Document::String(text);
            self.settings.push(Setting { key, name, value });
        }
        Ok(())
    }

    fn count(&mut self, key: &str, size_bytes: usize) -> Result<(), CliError> {
        self.size_bytes += size_bytes;
        if self.size_bytes > MEMBER_BYTES_MAX {
            let message = format!(
                "with `{key:.1024}`, the variables from within mappings take more than {} MiB: deliver the settings as JSON, \
                 TOML or YAML",
                MEMBER_BYTES_MAX >> 20
            );
            return Err(CliError::request("value_too_large", message));
        }
        Ok(())
    }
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
    fn a_name_with_a_slash_takes_no_variable_from_its_mapping() {
        let whole = r#"{"db": {"host": "new", "k.io/x": 1, "pool": {"max": 2}}, "plain": {"a": 1}}"#;
        let text = file(&[r#"{"db.host": "old"}"#, whole]).unwrap();
        let expected = [
            r#"DB='{"host":"new","k.io/x":1,"pool":{"max":2}}'"#,
            "DB_HOST=new",
            "DB_POOL_MAX=2",
            r#"PLAIN='{"a":1}'"#,
        ];
        assert_eq!(text.lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn the_variables_from_within_mappings_have_a_limit() {
        let name = "n".repeat(MEMBER_BYTES_MAX / 100);
        let fields: Vec<String> = (0..100).map(|number| format!(r#""m{number}": 1"#)).collect();
        let object = format!(r#"{{"db": {{"/": 1, "{name}": {{{}}}}}}}"#, fields.join(","));
        assert!(file(&[&object]).unwrap_err().contains("more than 16 MiB"));
    }

    #[test]
    fn a_refusal_names_the_key_and_not_the_value() {
        for (object, key) in [
            (r#"{"path": "secret"}"#, "`0/path`"),
            (r#"{"Home": "secret"}"#, "`0/Home`"),
            (r#"{"2fa": "secret"}"#, "`0/2fa`"),
            (r#"{"a-b": "secret", "a/b": "secret"}"#, "`0/a-b`"),
            (r#"{"a": "secret\u0000"}"#, "`0/a`"),
            (r#"{"a": {"/": 1, "b": "secret"}, "a-b": "secret"}"#, "`0/a/b`"),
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
