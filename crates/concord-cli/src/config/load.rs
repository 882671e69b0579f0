//! Combines the defaults with a file, the environment and flags.

use std::fmt::Write as _;
use std::path::PathBuf;

use concord_kv::Config;
use concord_kv::config::{ConfigError, RootToken, S3Config, SettingSource};
use concord_kv::interface::load::{self, Layers, Raw, Sources, Values};
use concord_kv::interface::{certificate_warnings, check_root_token};

/// Settings from flags, which override all other sources.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overrides(Vec<(String, String, Raw)>);

impl Overrides {
    /// Returns no settings.
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Sets `key` if the flag was given. `flag` is its name in messages (`--data-dir`).
    pub(crate) fn set(&mut self, flag: &str, key: &str, value: Option<impl ToString>) {
        if let Some(value) = value {
            self.0
                .push((flag.to_owned(), key.to_owned(), Raw::Text(value.to_string())));
        }
    }

    /// Sets a list if the flag was given at least once.
    pub(crate) fn set_list(&mut self, flag: &str, key: &str, values: &[impl ToString]) {
        if !values.is_empty() {
            let values = values.iter().map(ToString::to_string).collect();
            self.0.push((flag.to_owned(), key.to_owned(), Raw::List(values)));
        }
    }
}

/// Loads a configuration from several sources. Later sources override earlier ones: defaults, file, environment, flags.
#[derive(Clone, Debug, Default)]
pub struct Loader {
    defaults: Overrides,
    file: Option<PathBuf>,
    environment: Vec<(String, String)>,
    overrides: Overrides,
    /// Whether the certificate files are not read, because the start creates them.
    pub(crate) skips_certificates: bool,
    /// Whether the settings are those of `concord etcd`.
    pub(crate) is_etcd: bool,
}

/// A configuration with the source of each setting.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Loaded {
    /// The validated settings.
    pub values: Values,
    sources: Sources,
    warnings: Vec<String>,
}

impl Loader {
    /// Returns a loader with defaults only: the dev profile, with HTTP on 127.0.0.1:4000.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets other defaults, which every source overrides.
    #[must_use]
    pub(crate) fn defaults(mut self, defaults: Overrides) -> Self {
        self.defaults = defaults;
        self
    }

    /// Adds a file. It must exist.
    #[must_use]
    pub fn file(mut self, path: impl Into<PathBuf>) -> Self {
        self.file = Some(path.into());
        self
    }

    /// Adds the `CONCORD_*` variables among `variables`, which usually come from [`std::env::vars`].
    #[must_use]
    pub(crate) fn environment(mut self, variables: impl IntoIterator<Item = (String, String)>) -> Self {
        self.environment.extend(variables);
        self
    }

    /// Adds settings from flags.
    #[must_use]
    pub(crate) fn overrides(mut self, overrides: Overrides) -> Self {
        self.overrides.0.extend(overrides.0);
        self
    }

    /// Loads and validates the configuration.
    ///
    /// # Errors
    ///
    /// The first error, with the source of the setting. The node has not started.
    pub(crate) fn load(self) -> Result<Loaded, ConfigError> {
        let skips_certificates = self.skips_certificates;
        let is_etcd = self.is_etcd;
        let (layers, errors) = self.layers();
        match errors.into_iter().next() {
            Some(error) => Err(error),
            None => finish(&layers, skips_certificates, is_etcd),
        }
    }

    /// Loads and validates only the settings of the bucket.
    pub(crate) fn bucket(self) -> Result<Option<S3Config>, ConfigError> {
        let (layers, errors) = self.layers();
        if let Some(error) = errors.into_iter().next() {
            return Err(error);
        }
        let bucket = layers.build_bucket();
        bucket.map_err(|error| error.placed(|key| layers.sources().of_value(key)))
    }

    /// Loads and validates the configuration, and continues after an error.
    ///
    /// # Errors
    ///
    /// Every unknown setting, every invalid value and every file that cannot be read. If there is none, the first
    /// contradiction between settings.
    pub fn check(self) -> Result<Loaded, Vec<ConfigError>> {
        let (layers, mut errors) = self.layers();
        errors.extend(layers.unreadable_files());
        match errors.is_empty() {
            true => finish(&layers, false, false).map_err(|error| vec![error]),
            false => Err(errors),
        }
    }

    /// Reads all sources. Returns the valid settings, and the errors of the others.
    fn layers(self) -> (Layers, Vec<ConfigError>) {
        let (mut layers, mut errors) = (Layers::default(), Vec::new());
        for (name, key, raw) in self.defaults.0 {
            errors.extend(layers.set(&key, raw, SettingSource::Flag(name)).err());
        }
        if let Some(path) = &self.file {
            errors.extend(layers.set_file(path));
        }
        for (name, value) in self.environment {
            errors.extend(layers.set_variable(&name, &value).err());
        }
        for (flag, key, raw) in self.overrides.0 {
            errors.extend(layers.set(&key, raw, SettingSource::Flag(flag)).err());
        }
        (layers, errors)
    }
}

/// Returns the configuration of the node with its listeners, which check their own settings.
pub(crate) fn node_of(values: &Values) -> Config {
    values
        .clone()
        .into_node(concord_http::Http::from_values, concord_etcd::Etcd::new)
}

/// Returns a value as TOML.
pub(super) fn written(value: &Raw) -> String {
    value.written(|text| toml::Value::String(text.to_owned()).to_string())
}

/// Builds and validates the configuration.
fn finish(layers: &Layers, skips_certificates: bool, is_etcd: bool) -> Result<Loaded, ConfigError> {
    let sources = layers.sources();
    let loaded = layers.build().and_then(|mut values| {
        values.node.is_etcd = is_etcd;
        let warnings = layers.warnings(&values);
        let node = node_of(&values);
        if let Some(RootToken::Given(_)) = node.root_token {
            check_root_token(&node)?;
        }
        node.validate()?;
        // Checks the certificate files here, because the sources of the settings that name them are known.
        if !skips_certificates {
            certificate_warnings(&node)?;
        }
        Ok(Loaded {
            values,
            sources: sources.clone(),
            warnings,
        })
    });
    loaded.map_err(|error| error.placed(|key| sources.of_value(key)))
}

impl Loaded {
    /// Returns the source of a setting, if it was set.
    pub fn source(&self, key: &str) -> Option<&SettingSource> {
        self.sources.get(key)
    }

    /// Returns a sentence for each value that is used, but is probably not meant as it is written. Each names its source.
    /// [`Config::warnings`] has those about the meaning of settings.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns each setting that has a value, with the text of that value. Secrets are hidden.
    pub fn texts(&self) -> impl Iterator<Item = (&'static str, String)> {
        load::all().filter_map(move |setting| Some((setting.key, written(&setting.value(&self.values)?))))
    }

    /// Returns the whole configuration as TOML, with the source of each line. Secrets are hidden.
    pub(crate) fn show(&self) -> String {
        let mut text = String::new();
        let mut section = "";
        for (key, value) in self.texts() {
            let (table, name) = key.split_once('.').unwrap_or(("", key));
            if table != section {
                section = table;
                let _ = writeln!(text, "\n[{table}]");
            }
            let _ = writeln!(text, "{name} = {value} # {}", self.sources.of_value(key));
        }
        text
    }
}
