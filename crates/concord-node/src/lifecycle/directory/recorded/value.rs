//! A group of settings as a list of names and values, so that one rule can compare the groups of all sources.

use std::time::Duration;

use super::{Folder, Location};

/// The settings of the backups, or those of the audit log.
pub(in crate::lifecycle::directory) trait Group: Clone {
    /// Its name in messages.
    const NAME: &'static str;
    /// How the names of its settings begin.
    const PREFIX: &'static str;

    /// Returns each setting whose value is not the default. Credentials are no settings of a group.
    fn settings(&self) -> Vec<Setting>;

    /// Returns its folder or bucket, if that is outside the data directory.
    fn location(&self) -> Option<Location>;

    /// Returns whether a start with these settings cannot also have this one.
    fn excludes(&self, setting: &str) -> bool;

    /// Takes the present path and id of each folder, key or secret that a start repeats.
    fn refresh(&mut self, start: &Self, repeated: &[&str]);

    /// Takes what an earlier owner has seen at the paths of these settings. This process may see something else, or nothing.
    fn remember(&mut self, earlier: &Self);

    /// Returns whether both have the same settings.
    fn is_same(&self, other: &Self) -> bool {
        let others = other.settings();
        let settings = self.settings();
        settings.len() == others.len() && settings.iter().all(|setting| setting.is_among(&others))
    }
}

/// A setting whose value is not the default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::lifecycle::directory) struct Setting {
    /// Its name, with dots. A key or a secret has the name of the setting for its file.
    pub(in crate::lifecycle::directory) name: &'static str,
    pub(in crate::lifecycle::directory) value: Value,
}

/// The value of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::lifecycle::directory) enum Value {
    True,
    Number(u64),
    Millis(u64),
    Text(String),
    /// A word, and its variant in Rust.
    Choice(&'static str, &'static str),
    Folder(Folder),
    /// A key or a secret. Its id is unknown if its file cannot be read.
    Secret {
        id: Option<String>,
        file: Option<String>,
    },
}

impl Setting {
    /// Returns the settings that have a value.
    pub(super) fn all(values: impl IntoIterator<Item = (&'static str, Option<Value>)>) -> Vec<Self> {
        let with_value = |(name, value): (_, Option<Value>)| Some(Self { name, value: value? });
        values.into_iter().filter_map(with_value).collect()
    }

    /// Returns whether one of these settings has the same name and value.
    pub(in crate::lifecycle::directory) fn is_among(&self, settings: &[Self]) -> bool {
        let is_same = |other: &Self| other.name == self.name && other.value.is_same(&self.value);
        settings.iter().any(is_same)
    }
}

impl Value {
    pub(super) fn of_secret(id: Option<&String>, file: Option<&String>) -> Option<Self> {
        id.or(file).map(|_| Self::Secret {
            id: id.cloned(),
            file: file.cloned(),
        })
    }

    fn is_same(&self, other: &Self) -> bool {
        if let (Self::Folder(one), Self::Folder(other)) = (self, other) {
            return one.is_same(other);
        }
        if let (
            Self::Secret { id, file },
            Self::Secret {
                id: other_id,
                file: other_file,
            },
        ) = (self, other)
        {
            return (id.is_some() && id == other_id) || (file.is_some() && file == other_file);
        }
        self == other
    }

    /// Returns the value as a user writes it. It has no secret.
    pub(in crate::lifecycle::directory) fn text(&self) -> String {
        match self {
            Self::True => "true".to_owned(),
            Self::Number(number) => number.to_string(),
            Self::Millis(millis) => concord_query::duration::format(Duration::from_millis(*millis)),
            Self::Text(text) => text.clone(),
            Self::Choice(word, _) => (*word).to_owned(),
            Self::Folder(folder) => folder.path.clone(),
            Self::Secret { file: Some(file), .. } => file.clone(),
            Self::Secret { id, file: None } => {
                format!("<the one with the id {}>", id.as_deref().unwrap_or_default())
            }
        }
    }
}
