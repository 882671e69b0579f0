//! Loads `concord.toml` of a data directory, for a process that has its own settings from elsewhere.
//!
//! The file applies as it does to `concord serve`: no variable overrides it, and its paths are relative to the directory.

use std::path::Path;

use super::file::{self, Line};
use super::layers::Layers;
use super::raw::Raw;
use crate::configuration::config::{AuditKeyMode, Config, ConfigError, SettingSource};

/// Returns the settings in `text`, which is that of the file `path`. `None` if only `concord start` can use them. `directory`
/// has no links in its path. Blocks.
pub(crate) fn of_directory(directory: &Path, path: &Path, text: &str) -> Result<Option<Config>, ConfigError> {
    let lines = file::parse(path, text)?;
    if lines.iter().any(is_of_start) {
        return Ok(None);
    }
    let mut layers = Layers::default();
    layers.directory = Some(directory.to_owned());
    for line in lines {
        layers.set(&line.key, line.raw, line.source)?;
    }
    // The real path need not be text.
    layers.set("data_dir", Raw::Text(".".to_owned()), SettingSource::Code)?;
    layers.set("http.enabled", Raw::Bool(true), SettingSource::Code)?;
    let checked = layers.build().and_then(|values| {
        let mut config = values.node.shared();
        config.resolve_paths_in(directory);
        check(config.clone()).map(|()| config)
    });
    checked
        .map(Some)
        .map_err(|error| error.placed(|key| layers.sources().of_value(key)))
}

fn check(mut config: Config) -> Result<(), ConfigError> {
    // This process may lack the secret. That is no mistake of the file, and must not end its backups.
    if let Some(audit) = config.audit.as_mut().filter(|audit| audit.secret_file.is_some()) {
        audit.key_mode = AuditKeyMode::Plain;
    }
    config.validate()
}

/// Returns whether a setting opens a port for clients or joins a cluster.
fn is_of_start(line: &Line) -> bool {
    let prefixes = ["peers.", "etcd.", "http.listen", "http.tls."];
    prefixes.iter().any(|prefix| line.key.starts_with(prefix))
        || (line.key == "cluster.from_archive" && line.raw.boolean() == Ok(true))
}
