//! Settings as environment variables, and those as a .env file.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use concord_input::value::hidden_in;
use concord_kv::Document;
use concord_value::document_to_json;

use super::setting::{self, Origin, Setting, also_folder, wrong_key, wrong_value};
use super::tree::{Folder, Node};
use crate::commands::data::lines::is_one_segment;
use crate::error::CliError;
use crate::os::RESERVED_VARIABLES;

/// The characters besides letters and digits that need no quotes in an assignment.
const PLAIN_MARKS: &str = "_-+=.,:/@%^?*![]{}";
/// The most bytes that the members of mappings add. Each repeats the name of its mapping, so they can be much
/// larger than the document.
const MEMBER_BYTES_MAX: usize = 16 << 20;

/// The value of a variable, and the key that gives it.
#[derive(Clone)]
pub(super) struct Variable {
    pub(super) key: Rc<str>,
    pub(super) value: Rc<str>,
}

/// A setting with its value as text.
struct Text {
    /// The key without its prefix.
    name: String,
    /// The variable that every setting has.
    capitals: String,
    layer: usize,
    variable: Variable,
}

impl Text {
    fn new(name: String, Origin { key, layer }: Origin, value: &Document) -> Self {
        let value = match value {
            Document::Null => "".into(),
            Document::String(text) => text.as_str().into(),
            Document::Bool(_)
            | Document::Integer(_)
            | Document::Float(_)
            | Document::Array(_)
            | Document::Object(_) => document_to_json(value).into(),
        };
        let variable = Variable { key, value };
        let converted = |c: char| match c.is_ascii_alphanumeric() {
            true => c.to_ascii_uppercase(),
            false => '_',
        };
        let mut capitals = String::with_capacity(name.len());
        capitals.extend(name.chars().map(converted));
        Self {
            name,
            capitals,
            layer,
            variable,
        }
    }
}

/// Returns the variables with their names, each name once. A later layer wins.
pub(super) fn of_settings(settings: Vec<Setting>) -> Result<Vec<(String, Variable)>, CliError> {
    let (mappings, others) = divided(setting::without_replaced(settings));
    check_folders(&others, &mappings)?;
    let mut texts = Members::of(mappings)?;
    texts.reserve_exact(others.len());
    for setting in others.into_iter().filter(|setting| !setting.is_empty_mapping()) {
        texts.push(Text::new(setting.name, setting.origin, &setting.value));
    }
    for text in &texts {
        check_capitals(text)?;
    }
    texts.sort_by(|one, other| {
        one.capitals
            .cmp(&other.capitals)
            .then(one.layer.cmp(&other.layer))
    });
    let mut all = Vec::with_capacity(2 * texts.len());
    let mut spellings = Vec::new();
    for group in texts.chunk_by(|one, other| one.capitals == other.capitals) {
        for of_layer in group.chunk_by(|one, other| one.layer == other.layer) {
            set_spellings(&mut spellings, of_layer)?;
        }
        all.append(&mut spellings);
    }
    if let Some((_, variable)) = all.iter().find(|(_, variable)| variable.value.contains('\0')) {
        let reason = "has a NUL character, which a variable cannot hold: store it as Base64";
        return Err(wrong_value(&variable.key, reason));
    }
    Ok(all)
}

/// Returns the names of the folders around a setting.
fn folders_of(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('/').map(|(end, _)| name.split_at(end).0)
}

/// Separates the unsplit mappings, with all settings at and below their names, from the others.
fn divided(settings: Vec<Setting>) -> (Vec<Setting>, Vec<Setting>) {
    let unsplit = settings.iter().filter(|setting| setting.is_unsplit_mapping());
    let names: BTreeSet<String> = unsplit.map(|setting| setting.name.clone()).collect();
    if names.is_empty() {
        return (Vec::new(), settings);
    }
    settings.into_iter().partition(|setting| {
        names.contains(&setting.name) || folders_of(&setting.name).any(|folder| names.contains(folder))
    })
}

/// Only text may also be a folder, as a .properties file with `log.db` and `log.db.sql` needs.
fn check_folders(others: &[Setting], mappings: &[Setting]) -> Result<(), CliError> {
    let values: BTreeMap<&str, &Setting> = others
        .iter()
        .filter(|setting| !matches!(setting.value, Document::String(_)) && !setting.is_empty_mapping())
        .map(|setting| (setting.name.as_str(), setting))
        .collect();
    if values.is_empty() {
        return Ok(());
    }
    for below in others.iter().chain(mappings) {
        if let Some(folder) = folders_of(&below.name).find_map(|folder| values.get(folder)) {
            return Err(also_folder(&folder.origin.key, &below.origin.key));
        }
    }
    Ok(())
}

/// The settings of unsplit mappings, after all prefixes have merged. Each mapping gives itself as JSON, and also what it would
/// have given without its names that are empty or have a `/`. So adding such a name to a file takes no variable away.
#[derive(Default)]
struct Members {
    texts: Vec<Text>,
    size_bytes: usize,
}

impl Members {
    fn of(mappings: Vec<Setting>) -> Result<Vec<Text>, CliError> {
        let mut members = Self::default();
        members.add("", &Folder::of(mappings)?)?;
        Ok(members.texts)
    }

    /// The tree has a limited depth.
    fn add(&mut self, outer: &str, folder: &Folder) -> Result<(), CliError> {
        for (field, node) in folder.entries() {
            // Keys can have an empty name, and it counts unless a mapping is around it.
            if !is_one_segment(field) && !folder.is_of_keys() {
                continue;
            }
            let name = format!("{outer}{field}");
            match node {
                Node::Value(origin, value) => self.push(name, origin, value)?,
                Node::Folder(inner) => {
                    self.count(inner.origin(), name.len())?;
                    self.add(&format!("{name}/"), inner)?;
                    if !inner.is_of_keys() && !inner.entries().all(|(field, _)| is_one_segment(field)) {
                        self.push(name, inner.origin(), &inner.clone().into_document())?;
                    }
                }
            }
        }
        Ok(())
    }

    fn push(&mut self, name: String, origin: &Origin, value: &Document) -> Result<(), CliError> {
        let text = Text::new(name, origin.clone(), value);
        self.count(origin, text.name.len() + text.variable.value.len())?;
        self.texts.push(text);
        Ok(())
    }

    fn count(&mut self, origin: &Origin, size_bytes: usize) -> Result<(), CliError> {
        self.size_bytes += size_bytes;
        if self.size_bytes > MEMBER_BYTES_MAX {
            let message = format!(
                "with `{:.1024}`, the variables from within mappings take more than {} MiB: deliver the settings as JSON, \
                 TOML or YAML",
                origin.key,
                MEMBER_BYTES_MAX >> 20
            );
            return Err(CliError::request("value_too_large", message));
        }
        Ok(())
    }
}

fn check_capitals(text: &Text) -> Result<(), CliError> {
    if RESERVED_VARIABLES.contains(&text.capitals.as_str()) {
        return Err(refusal(text, "which belongs to the system: rename the key"));
    }
    if text.capitals.as_bytes().first().is_some_and(u8::is_ascii_digit) {
        return Err(refusal(text, "which begins with a digit: rename the key"));
    }
    Ok(())
}

fn refusal(text: &Text, reason: &str) -> CliError {
    let reason = format!("gives the variable {:.1024}, {reason}", text.capitals);
    wrong_key(&text.variable.key, &reason)
}

/// Applies the settings of one prefix that have the same name in capitals, such as `http_proxy` and `HTTP_PROXY`.
fn set_spellings(spellings: &mut Vec<(String, Variable)>, texts: &[Text]) -> Result<(), CliError> {
    let is_in_capitals = |text: &Text| text.name == text.capitals;
    let keeps_name = |text: &Text| text.name.eq_ignore_ascii_case(&text.capitals);
    let Some(main) = texts.iter().find(|text| is_in_capitals(text)).or(texts.first()) else {
        return Ok(());
    };
    if !spellings.is_empty() {
        let own: BTreeSet<&str> = texts.iter().map(|text| text.name.as_str()).collect();
        spellings.retain(|(name, _)| *name != main.capitals && !own.contains(name.as_str()));
    }
    // A program may read any spelling, so none keeps the value of an earlier prefix.
    for (_, variable) in spellings.iter_mut() {
        variable.clone_from(&main.variable);
    }
    spellings.push((main.capitals.clone(), main.variable.clone()));
    for text in texts.iter().filter(|text| !is_in_capitals(text)) {
        let is_kept = keeps_name(text);
        // One of the two values would reach no variable, or it would be a guess which one the capitals get.
        if text.name != main.name && !(is_kept && is_in_capitals(main)) {
            let reason = format!("and so does `{:.1024}`: rename one", main.variable.key);
            return Err(refusal(text, &reason));
        }
        if is_kept {
            spellings.push((text.name.clone(), text.variable.clone()));
        }
    }
    Ok(())
}

/// Returns the text of a .env file.
pub(super) fn file_text(mut variables: Vec<(String, Variable)>) -> String {
    variables.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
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
        let variables = of_settings(examples(objects)).map_err(|error| error.to_string())?;
        Ok(file_text(variables))
    }

    #[test]
    fn a_later_prefix_wins_by_the_name_of_the_variable() {
        let shared = r#"{"db/host": "old", "größe": 1.5, "none": null, "tags": ["a"], "on": true}"#;
        assert_eq!(
            file(&[shared, r#"{"db.host": "new"}"#]).unwrap(),
            "DB_HOST=new\nGR__E=1.5\nNONE=\nON=true\nTAGS='[\"a\"]'\nnone=\non=true\ntags='[\"a\"]'\n"
        );
    }

    #[test]
    fn a_name_with_a_slash_takes_no_variable_from_its_mapping() {
        let whole = r#"{"DB": {"host": "new", "k.io/x": 1, "pool": {"max": 2}}, "PLAIN": {"a": 1}}"#;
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
    fn a_valid_name_is_kept_and_a_later_prefix_sets_every_spelling() {
        let both = r#"{"HTTP_PROXY": 1, "http_proxy": 2}"#;
        for (objects, expected) in [
            (
                &[r#"{"TF_VAR_region": 1}"#][..],
                "TF_VAR_REGION=1\nTF_VAR_region=1\n",
            ),
            (&[both], "HTTP_PROXY=1\nhttp_proxy=2\n"),
            (&[both, r#"{"HTTP_PROXY": 3}"#], "HTTP_PROXY=3\nhttp_proxy=3\n"),
            (&[both, r#"{"http_proxy": 3}"#], "HTTP_PROXY=3\nhttp_proxy=3\n"),
            (&[both, r#"{"http/proxy": 3}"#], "HTTP_PROXY=3\nhttp_proxy=3\n"),
            (
                &[r#"{"Http_Proxy": 3}"#, both],
                "HTTP_PROXY=1\nHttp_Proxy=1\nhttp_proxy=2\n",
            ),
        ] {
            assert_eq!(file(objects).unwrap(), expected, "{objects:?}");
        }
    }

    #[test]
    fn mappings_merge_and_an_empty_one_gives_no_variable() {
        let unsplit = r#"{"DB": {"host": "a", "k.io/x": 1, "tls": {}}}"#;
        let merged = "DB='{\"host\":\"b\",\"k.io/x\":1,\"tls\":{}}'\nDB_HOST=b\n";
        for (objects, expected) in [
            (&[r#"{"path": {}, "a": {}, "a/b": 1}"#][..], "A_B=1\n"),
            (&[r#"{"A": 1}"#, r#"{"A": {}}"#], ""),
            (&[r#"{"A": {}}"#, r#"{"A": 1}"#], "A=1\n"),
            (&[r#"{"A": "text", "A/b": 1}"#], "A=text\nA_B=1\n"),
            (&[unsplit, r#"{"DB/host": "b"}"#], merged),
            (
                &[r#"{"DB/host": "b"}"#, r#"{"DB": {"k.io/x": 1, "tls": {}}}"#],
                merged,
            ),
        ] {
            assert_eq!(file(objects).unwrap(), expected, "{objects:?}");
        }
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
            (r#"{"a": {"/": 1, "b": "secret"}, "a-b": "secret"}"#, "`0/a-b`"),
            (r#"{"A_B": "secret", "a/b": "secret"}"#, "`0/a/b`"),
            (r#"{"Ab": "secret", "ab": "secret"}"#, "`0/Ab`"),
            (r#"{"a": 1, "a/b": "secret"}"#, "`0/a/b`"),
            (r#"{"a": {"b": 1}, "a/c": "secret"}"#, "`0/a/c`"),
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
