//! The error of a start that changes a value without stating its whole group. It has the lines to add, and no secret.

use std::path::Path;

use crate::configuration::load::variable_of;
use crate::lifecycle::directory::recorded::{Setting, Source, Value};

/// What a start lacks for each group.
#[derive(Debug)]
pub(in crate::lifecycle::directory) struct Refused(pub(super) Vec<Omission>);

#[derive(Debug)]
pub(super) struct Omission {
    /// The name of the group.
    pub(super) group: &'static str,
    pub(super) source: Source,
    pub(super) changed: Vec<&'static str>,
    pub(super) missing: Vec<Setting>,
}

/// The form in which a start has its settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::lifecycle::directory) enum Form {
    Variables,
    Rust,
}

impl Refused {
    /// Returns the reason, which ends with one line for each missing setting.
    pub(in crate::lifecycle::directory) fn reason(&self, form: Form, data_dir: &Path) -> String {
        let causes: Vec<String> = self.0.iter().map(|omission| omission.cause(form)).collect();
        let declared = match form {
            Form::Variables => "CONCORD_DECLARED=true",
            Form::Rust => "`Config::declared()`",
        };
        let mut reason = format!(
            "this start {}. Remove the change, or drop the omitted settings with {declared}, or add these lines:",
            causes.join(". It also ")
        );
        for setting in self.0.iter().flat_map(|omission| &omission.missing) {
            reason += "\n";
            reason += &match form {
                Form::Variables => as_variable(setting, data_dir),
                Form::Rust => as_rust(setting, data_dir),
            };
        }
        reason
    }
}

impl Omission {
    fn cause(&self, form: Form) -> String {
        let name = |setting: &&str| match form {
            Form::Variables => variable_of(setting),
            Form::Rust => (*setting).to_owned(),
        };
        let changed: Vec<String> = self.changed.iter().map(name).collect();
        let source = match self.source {
            Source::Start => "an earlier start has stated",
            Source::File => "concord.toml states",
        };
        format!(
            "changes {}, but omits other settings that {source} for {}",
            changed.join(", "),
            self.group
        )
    }
}

/// A folder inside the data directory is recorded with a relative path, which a start would resolve elsewhere.
fn text_of(value: &Value, data_dir: &Path) -> String {
    if let Value::Folder(folder) = value {
        return data_dir.join(&folder.path).display().to_string();
    }
    value.text()
}

fn as_variable(Setting { name, value }: &Setting, data_dir: &Path) -> String {
    let text = text_of(value, data_dir);
    if let Value::Secret { file: None, .. } = value {
        // Only a key has a variable for its text.
        return format!("{}={text}", variable_of(name).replace("_KEY_FILE", "_KEY"));
    }
    let is_plain = |c: char| c.is_alphanumeric() || "/._-:@+,".contains(c);
    match text.chars().all(is_plain) {
        true => format!("{}={text}", variable_of(name)),
        false => format!("{}='{}'", variable_of(name), text.replace('\'', r"'\''")),
    }
}

/// `config` is the `Config` of the start, `audit` its `AuditConfig`, and `s3` its `S3Config`.
fn as_rust(Setting { name, value }: &Setting, data_dir: &Path) -> String {
    let text = text_of(value, data_dir);
    let has_key_file = matches!(value, Value::Secret { file: Some(_), .. });
    match *name {
        "backup.s3.url" => return format!("let mut s3 = S3Config::new({text:?}, credentials)?;"),
        "backup.encryption_key_file" if !has_key_file => {
            return format!("config.backup.encryption_key = Some(Secret::new({text:?}));");
        }
        "audit.log_reads" if *value != Value::True => {
            let patterns = Vec::from_iter(text.split(','));
            return format!("audit.log_reads_of = {patterns:?}.map(String::from).into();");
        }
        "audit.secret_file" if has_key_file => {
            return format!("audit.secret = Some(Secret::new(\"<the secret in {text}>\"));");
        }
        "audit.secret_file" => return format!("audit.secret = Some(Secret::new({text:?}));"),
        _ => {}
    }
    let written = match value {
        Value::True | Value::Number(_) => text,
        Value::Millis(millis) if millis.is_multiple_of(1_000) => {
            format!("Duration::from_secs({})", millis / 1_000)
        }
        Value::Millis(millis) => format!("Duration::from_millis({millis})"),
        Value::Choice(_, variant) => (*variant).to_owned(),
        Value::Text(_) | Value::Folder(_) | Value::Secret { .. } => format!("{text:?}.into()"),
    };
    let (field, is_optional) = match name.strip_prefix("backup.s3.") {
        Some(field) => (format!("s3.{field}"), field == "endpoint"),
        None if name.starts_with("backup.") => (format!("config.{name}"), *value != Value::True),
        None => ((*name).to_owned(), *name == "audit.dir"),
    };
    match is_optional {
        true => format!("{field} = Some({written});"),
        false => format!("{field} = {written};"),
    }
}
