//! Collects the settings of several sources. A later source overrides an earlier one.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use concord_input::value::{Origin, clean, distance};

use super::environment::{self, Variable, variable_of};
use super::raw::Raw;
use super::values::Values;
use super::{log_filter, named_files, peers, s3, sections, table, written};
use crate::configuration::config::{Config, ConfigError, S3Config, Secret, SettingSource};
use crate::configuration::settings;

/// The source of each setting that was set.
#[derive(Clone, Debug, Default)]
pub struct Sources(BTreeMap<&'static str, SettingSource>);

impl Sources {
    /// Returns the source of a setting, if it was set.
    pub fn get(&self, key: &str) -> Option<&SettingSource> {
        self.0.get(key)
    }

    /// Returns the source of a value. The content of a file has the source of the setting that names the file.
    pub fn of_value(&self, key: &str) -> SettingSource {
        if key == "root_token" {
            return SettingSource::Environment(environment::ROOT_TOKEN.to_owned());
        }
        let place = self.get(key).or_else(|| self.get(&format!("{key}_file")));
        place.cloned().unwrap_or(SettingSource::Code)
    }

    /// Returns whether a setting comes from a configuration file.
    fn has_file(&self) -> bool {
        self.0
            .values()
            .any(|source| matches!(source, SettingSource::File { .. }))
    }
}

/// The last valid value of each setting.
#[derive(Default)]
pub struct Layers {
    values: BTreeMap<&'static str, Raw>,
    sources: Sources,
    /// The warning about how a value is written.
    warnings: BTreeMap<&'static str, String>,
    /// The values of [`environment::CREDENTIALS`].
    credentials: BTreeMap<String, Secret>,
    /// The data directory, if these are the settings of its `concord.toml` for another process than the server.
    pub(super) directory: Option<PathBuf>,
}

/// Omits the values, because some are secrets.
impl fmt::Debug for Layers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.sources.fmt(f)
    }
}

impl Layers {
    /// Sets a setting.
    ///
    /// # Errors
    ///
    /// If the setting is unknown or the value is invalid. The earlier value then stays.
    pub fn set(&mut self, key: &str, raw: Raw, place: SettingSource) -> Result<(), ConfigError> {
        let Some(setting) = table::find(key) else {
            return Err(unknown(place, key, str::to_owned));
        };
        let invalid = |reason| ConfigError::invalid(key, reason).placed(|_| place.clone());
        let (raw, warning) = written::meant(key, raw, &place).map_err(invalid)?;
        // An empty variable counts as not set, because Compose passes `${NAME:-}` in this way.
        if matches!(place, SettingSource::Environment(_)) && raw == Raw::Text(String::new()) {
            return Ok(());
        }
        (setting.check)(&raw).map_err(invalid)?;
        self.warnings.remove(key);
        self.warnings
            .extend(warning.map(|warning| (setting.key, warning)));
        if peers::STARTS.contains(&key) && raw.boolean() != Ok(false) {
            self.replace_starts(&place);
        }
        self.values.insert(setting.key, raw);
        self.sources.0.insert(setting.key, place);
        Ok(())
    }

    /// Sets the setting of an environment variable. Ignores the variables of other programs and of the client.
    ///
    /// # Errors
    ///
    /// Those of [`Layers::set`].
    pub fn set_variable(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        // The first name of a file with variables may have its byte order mark.
        let name = clean(name, Origin::Other);
        let (place, cleaned) = (
            SettingSource::Environment(name.to_owned()),
            clean(value, Origin::Variable),
        );
        match environment::classify(name, value) {
            Variable::Setting(key) => return self.set(key, Raw::Text(value.to_owned()), place),
            Variable::Credential | Variable::Unknown if cleaned.is_empty() => {}
            Variable::Credential => drop(self.credentials.insert(name.to_owned(), Secret::new(cleaned))),
            Variable::Foreign => {}
            Variable::Unknown => return Err(unknown(place, name, variable_of)),
        }
        Ok(())
    }

    /// Removes the settings of [`peers::STARTS`] that come from another source, because a later source has priority:
    /// `--join` replaces the `peers.seeds` of the file.
    fn replace_starts(&mut self, place: &SettingSource) {
        for key in peers::STARTS {
            if self.sources.get(key).map(std::mem::discriminant) != Some(std::mem::discriminant(place)) {
                self.sources.0.remove(key);
                self.values.remove(key);
            }
        }
    }

    /// Returns the source of each setting.
    pub const fn sources(&self) -> &Sources {
        &self.sources
    }

    /// Builds the configuration, and reads the files with secrets. The caller validates the result. Blocks.
    ///
    /// # Errors
    ///
    /// The first setting that is missing, contradicts another one or has no effect, without its source.
    pub fn build(&self) -> Result<Values, ConfigError> {
        let mut values = sections::create(self)?;
        self.store("", &mut values);
        if let (Some(etcd), Some(clients)) = (&mut values.etcd, &values.clients) {
            etcd.http = clients.clone();
        }
        values.node.note_named_sizes(|key| self.has(key));
        values.node.is_declared |= self.sources.has_file();
        let is_of_group = |key: &&str| key.starts_with("audit.") || key.starts_with("backup.");
        values.node.named_settings = Some(self.keys().filter(is_of_group).collect());
        values.node.access_key = s3::keys_of_environment(self, None).ok();
        Ok(values)
    }

    /// Builds and validates only the settings of the bucket. A command that reads backups starts no node, so no rule for
    /// a start may stop it. Blocks.
    ///
    /// # Errors
    ///
    /// The first of these settings that is missing or invalid, without its source.
    pub fn build_bucket(&self) -> Result<Option<S3Config>, ConfigError> {
        let mut values = Values::new(Config::dev());
        values.node.backup.s3 = s3::create(self)?;
        self.store("backup.s3.", &mut values);
        let bucket = values.node.backup.s3.take();
        bucket.as_ref().map(settings::s3::check).transpose()?;
        Ok(bucket)
    }

    /// Writes the settings with this prefix into their fields.
    fn store(&self, prefix: &str, values: &mut Values) {
        for setting in table::all().filter(|setting| setting.key.starts_with(prefix)) {
            if let Some(raw) = self.values.get(setting.key) {
                (setting.store)(values, raw);
            }
        }
    }

    /// Returns an error for each file that a setting names and that cannot be read. Blocks.
    pub fn unreadable_files(&self) -> Vec<ConfigError> {
        named_files::unreadable(self)
    }

    /// Returns a sentence for each value that is probably not meant as it is written. Each names its source.
    pub fn warnings(&self, values: &Values) -> Vec<String> {
        let odd = |secret: &Option<Secret>| written::odd_secret(secret.as_ref()?.expose(), Origin::Other);
        let (peers, audit) = (values.node.peers.as_ref(), values.node.audit.as_ref());
        let of_content = [
            ("peers.secret_file", peers.and_then(|peers| odd(&peers.secret))),
            (
                "peers.second_secret_file",
                peers.and_then(|peers| odd(&peers.second_secret)),
            ),
            ("audit.secret_file", audit.and_then(|audit| odd(&audit.secret))),
            (
                "backup.archive_keep",
                self.get("backup.archive_keep", |raw| Ok(raw.missing_unit()))
                    .flatten(),
            ),
            ("logging.filter", log_filter::warning(&values.logging.filter)),
        ];
        let of_content = of_content.into_iter().filter(|(key, _)| self.has(key));
        let of_content = of_content.filter_map(|(key, warning)| Some((key, warning?)));
        let all = self.warnings.clone().into_iter().chain(of_content);
        all.map(|(key, warning)| format!("{}: `{key}` {warning}", self.sources.of_value(key)))
            .collect()
    }

    /// Returns the value of a setting. `parse` is the parser of its row, which has accepted the value.
    pub(super) fn get<T>(&self, key: &str, parse: fn(&Raw) -> Result<T, String>) -> Option<T> {
        debug_assert!(table::find(key).is_some(), "`{key}` is no setting");
        parse(self.values.get(key)?).ok()
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.get(key, |_| Ok(())).is_some()
    }

    /// Returns the names of the settings that were set.
    pub(super) fn keys(&self) -> impl Iterator<Item = &'static str> {
        self.values.keys().copied()
    }

    pub(super) fn credential(&self, variable: &str) -> Option<&Secret> {
        self.credentials.get(variable)
    }

    /// Rejects every setting with this prefix, because it has no effect without the setting `cause`.
    pub(super) fn reject_unused(&self, prefix: &str, cause: &str) -> Result<(), ConfigError> {
        self.reject(prefix, "has no effect without", cause)
    }

    /// Rejects every setting with this prefix, except `cause`. `reason` stands between the two names.
    pub(super) fn reject(&self, prefix: &str, reason: &str, cause: &str) -> Result<(), ConfigError> {
        match self.keys().find(|key| key.starts_with(prefix) && *key != cause) {
            Some(key) => Err(ConfigError::contradiction(key, reason, cause)),
            None => Ok(()),
        }
    }

    /// Rejects two settings that exclude each other, if both are set.
    pub(super) fn reject_both(&self, key: &str, other: &str) -> Result<(), ConfigError> {
        if self.has(key) && self.has(other) {
            return Err(ConfigError::contradiction(key, "cannot be combined with", other));
        }
        Ok(())
    }
}

fn unknown(place: SettingSource, key: &str, name_of: fn(&str) -> String) -> ConfigError {
    let suggestion = table::all()
        .map(|setting| name_of(setting.key))
        .map(|name| (distance(&name, key), name))
        .min()
        .filter(|(edits, _)| *edits <= key.len() / 3)
        .map(|(_, name)| name);
    ConfigError::UnknownKey {
        place,
        key: key.to_owned(),
        suggestion,
    }
}
