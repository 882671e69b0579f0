//! Reads single settings of a node. The others are left alone, because they may name files that exist only on the node.

use std::io;
use std::path::{Path, PathBuf};

use concord_core::ids::NodeId;
use concord_input::text::TextFile;
use concord_input::value::{Origin, clean};
use concord_kv::Secret;
use concord_kv::config::{BackupConfig, ConfigError};
use zeroize::Zeroizing;

use crate::args::Output;
use crate::error::CliError;
use crate::output::Out;

const NODE_ID: &str = "node_id";
const SETTING: &str = "backup.encryption_key_file";
const VARIABLE: &str = "CONCORD_BACKUP_ENCRYPTION_KEY_FILE";
const TEXT_SETTING: &str = "backup.encryption_key";
const TEXT_VARIABLE: &str = "CONCORD_BACKUP_ENCRYPTION_KEY";

/// Returns the settings in a file.
fn read(config: &Path) -> io::Result<toml::Table> {
    // The whole error would quote the line, which can have a secret.
    toml::from_str(&TextFile::read(config)?.text).map_err(|error| io::Error::other(error.message()))
}

/// Returns the id that a node would have with this file and the current environment.
pub(crate) fn node_id(config: Option<&Path>) -> Result<Option<NodeId>, CliError> {
    let variable = std::env::var("CONCORD_NODE_ID").unwrap_or_default();
    let written = match (clean(&variable, Origin::Variable), config) {
        ("", None) => return Ok(None),
        ("", Some(config)) => {
            let unread =
                |error| CliError::io(format!("cannot read node_id from {}", config.display()), error);
            match read(config).map_err(unread)?.remove(NODE_ID) {
                None => return Ok(None),
                Some(toml::Value::String(text)) => text,
                Some(other) => other.as_integer().unwrap_or_default().to_string(),
            }
        }
        (text, _) => text.to_owned(),
    };
    let id = written.trim().parse().ok().filter(|id| *id > 0);
    let invalid = || ConfigError::invalid(NODE_ID, "must be a number of 1 or more");
    Ok(Some(NodeId::new(id.ok_or_else(invalid)?)))
}

/// Returns where the keys of backups are: in `file`, or else by the variables, or else by the settings in `config`.
pub(crate) fn backup_keys(file: Option<PathBuf>, config: Option<&Path>) -> Result<BackupConfig, CliError> {
    let mut backup = BackupConfig::default();
    backup.encryption_key_file = file;
    if backup.encryption_key_file.is_none() {
        backup.encryption_key_file = path_in(&std::env::var(VARIABLE).unwrap_or_default(), Origin::Variable)?;
        let text = Zeroizing::new(std::env::var(TEXT_VARIABLE).unwrap_or_default());
        let text = concord_input::value::clean(&text, Origin::Variable);
        backup.encryption_key = (!text.is_empty()).then(|| Secret::new(text));
    }
    if let Some(config) = config.filter(|_| backup == BackupConfig::default()) {
        read_key_settings(config, &mut backup)?;
    }
    Ok(backup)
}

/// Returns the path that a value means, as a node reads it. `None` if the value is empty.
fn path_in(written: &str, origin: Origin) -> Result<Option<PathBuf>, ConfigError> {
    let resolved = concord_input::path::resolve(written, origin);
    let path = resolved
        .map_err(|error| ConfigError::invalid(SETTING, error.to_string()))?
        .path;
    Ok((!path.is_empty()).then(|| path.into()))
}

fn read_key_settings(config: &Path, backup: &mut BackupConfig) -> Result<(), CliError> {
    let settings = match read(config) {
        Ok(settings) => settings,
        // A plain backup in a file needs no settings.
        Err(error) => {
            let warning = format!(
                "warning: cannot look for a key file in {}: {error}",
                config.display()
            );
            return Out::new(Output::default()).hint(&warning);
        }
    };
    let text = |setting: &'static str, what: &str| {
        let nested = || settings.get("backup")?.get(setting.trim_start_matches("backup."));
        let invalid = || ConfigError::invalid(setting, format!("must be {what} in quotes"));
        let value = settings.get(setting).or_else(nested);
        value.map(|value| value.as_str().ok_or_else(invalid)).transpose()
    };
    backup.encryption_key_file = path_in(text(SETTING, "a path")?.unwrap_or_default(), Origin::Other)?;
    backup.encryption_key = text(TEXT_SETTING, "text")?.map(Secret::new);
    Ok(())
}
