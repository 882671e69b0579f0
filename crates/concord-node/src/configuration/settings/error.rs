//! Errors of a configuration.

use std::fmt;
use std::io;
use std::path::PathBuf;

use concord_core::ids::NodeId;

/// The source of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SettingSource {
    /// A line of a configuration file.
    File {
        /// The file.
        path: PathBuf,
        /// The line, counted from 1.
        line: usize,
    },
    /// The environment variable of this name.
    Environment(String),
    /// The command-line flag of this name.
    Flag(String),
    /// The code of the embedding application, or a default.
    Code,
}

impl fmt::Display for SettingSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
            Self::Environment(name) => f.write_str(name),
            Self::Flag(flag) => f.write_str(flag),
            Self::Code => f.write_str("default"),
        }
    }
}

/// Why a configuration was rejected. The node has not started or written anything.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// A file is not valid TOML.
    #[error("{}:{line}: {reason}", path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// The line, counted from 1.
        line: usize,
        /// The error at that line.
        reason: String,
    },
    /// There is no setting of this name.
    #[error("{}there is no setting `{key}`{}", before(place), hint(suggestion.as_deref()))]
    UnknownKey {
        /// The source of the setting.
        place: SettingSource,
        /// The name of the setting, with dots.
        key: String,
        /// A valid setting with a similar name, if there is one.
        suggestion: Option<String>,
    },
    /// A setting has an invalid value.
    #[error("{}`{key}` {reason}", before(place))]
    Invalid {
        /// The source of the setting.
        place: SettingSource,
        /// The name of the setting, with dots.
        key: String,
        /// Why the value is invalid.
        reason: String,
    },
    /// Two settings contradict each other, or one has no effect because of the other.
    #[error("{}`{key}` {reason} `{other}`{}", before(place), behind(place, other_place))]
    Contradiction {
        /// The source of the first setting.
        place: Box<SettingSource>,
        /// The name of the first setting.
        key: String,
        /// The contradiction, as text that stands between the two names.
        reason: String,
        /// The name of the second setting.
        other: String,
        /// The source of the second setting.
        other_place: Box<SettingSource>,
    },
    /// A required setting is missing.
    #[error("`{key}` must be set: {reason}")]
    Missing {
        /// The name of the setting, with dots.
        key: String,
        /// Why the setting is required, and how to make it.
        reason: String,
    },
}

/// The kind of a configuration error. Stable, unlike the message text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigErrorKind {
    /// A file cannot be read.
    Unreadable,
    /// A file is not valid TOML.
    Syntax,
    /// There is no setting of this name.
    UnknownKey,
    /// A setting has an invalid value.
    Invalid,
    /// Two settings contradict each other.
    Contradiction,
    /// A required setting is missing.
    Missing,
}

impl ConfigError {
    /// Returns the kind of this error.
    pub fn kind(&self) -> ConfigErrorKind {
        match self {
            Self::Unreadable { .. } => ConfigErrorKind::Unreadable,
            Self::Syntax { .. } => ConfigErrorKind::Syntax,
            Self::UnknownKey { .. } => ConfigErrorKind::UnknownKey,
            Self::Invalid { .. } => ConfigErrorKind::Invalid,
            Self::Contradiction { .. } => ConfigErrorKind::Contradiction,
            Self::Missing { .. } => ConfigErrorKind::Missing,
        }
    }

    /// Returns an error for an invalid value. `reason` follows the name of the setting in the message.
    pub fn invalid(key: &str, reason: impl Into<String>) -> Self {
        Self::Invalid {
            place: SettingSource::Code,
            key: key.to_owned(),
            reason: reason.into(),
        }
    }

    /// Returns an error for two settings that contradict each other. `reason` stands between their names in the
    /// message.
    pub fn contradiction(key: &str, reason: &str, other: &str) -> Self {
        Self::Contradiction {
            place: Box::new(SettingSource::Code),
            key: key.to_owned(),
            reason: reason.to_owned(),
            other: other.to_owned(),
            other_place: Box::new(SettingSource::Code),
        }
    }

    pub(crate) fn unfit_secret() -> Self {
        Self::invalid("peers.secret", "cannot be used as a secret")
    }

    pub(crate) fn foreign_certificate(named: NodeId, own: NodeId) -> Self {
        let reason = format!("belongs to node {named}, but this is node {own}");
        Self::invalid("peers.tls.certificate", reason)
    }

    /// Returns an error for a missing setting. `reason` says why it is required and how to make it.
    pub fn missing(key: &str, reason: impl Into<String>) -> Self {
        Self::Missing {
            key: key.to_owned(),
            reason: reason.into(),
        }
    }

    /// Adds the sources of the settings that the error names.
    pub fn placed(mut self, place_of: impl Fn(&str) -> SettingSource) -> Self {
        match &mut self {
            Self::Invalid { place, key, .. } => *place = place_of(key),
            Self::Contradiction {
                place,
                key,
                other,
                other_place,
                ..
            } => {
                **place = place_of(key);
                **other_place = place_of(other);
            }
            Self::Unreadable { .. }
            | Self::Syntax { .. }
            | Self::UnknownKey { .. }
            | Self::Missing { .. } => {}
        }
        self
    }
}

/// Returns the source as a prefix. `SettingSource::Code` gives none, because a program knows its own settings.
fn before(place: &SettingSource) -> String {
    match place {
        SettingSource::Code => String::new(),
        SettingSource::File { .. } | SettingSource::Environment(_) | SettingSource::Flag(_) => {
            format!("{place}: ")
        }
    }
}

/// Returns the source of the second setting. If only the first one has a source, the second is reported as `default`.
fn behind(place: &SettingSource, other: &SettingSource) -> String {
    match (place, other) {
        (SettingSource::Code, SettingSource::Code) => String::new(),
        _ => format!(" ({other})"),
    }
}

fn hint(suggestion: Option<&str>) -> String {
    suggestion
        .map(|name| format!("; did you mean `{name}`?"))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_that_a_program_has_made_has_no_place() {
        let short = ConfigError::invalid("peers.secret", "must be 16 bytes or more");
        assert_eq!(short.to_string(), "`peers.secret` must be 16 bytes or more");
        let placed = short.placed(|_| SettingSource::Flag("--secret".to_owned()));
        assert_eq!(
            placed.to_string(),
            "--secret: `peers.secret` must be 16 bytes or more"
        );
        let small = || ConfigError::contradiction("a", "must be at least", "b");
        assert_eq!(small().to_string(), "`a` must be at least `b`");
        let placed = small().placed(|key| match key {
            "a" => SettingSource::Environment("CONCORD_A".to_owned()),
            _ => SettingSource::Code,
        });
        assert_eq!(
            placed.to_string(),
            "CONCORD_A: `a` must be at least `b` (default)"
        );
    }
}
