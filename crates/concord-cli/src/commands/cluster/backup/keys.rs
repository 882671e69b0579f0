//! The keys of encrypted backups: finds those of a command, and makes a new one.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use concord_input::value::Origin;
use concord_kv::Secret;
use concord_kv::config::{BackupConfig, ConfigError};
use concord_raft::backup::EncryptionKeys;
use concord_raft::os::BackupDisk;
use concord_raft::ports::Disk as _;
use serde_json::json;
use zeroize::Zeroizing;

use crate::args::{EncryptionArgs, Output};
use crate::error::CliError;
use crate::output::Out;
use crate::{input, os};

const SETTING: &str = "backup.encryption_key_file";
const VARIABLE: &str = "CONCORD_BACKUP_ENCRYPTION_KEY_FILE";
const TEXT_SETTING: &str = "backup.encryption_key";
const TEXT_VARIABLE: &str = "CONCORD_BACKUP_ENCRYPTION_KEY";

/// Reads the keys that the flag names, or else the variables, or else the settings of a node in `config`.
pub(crate) fn of(args: &EncryptionArgs, config: Option<&Path>) -> Result<EncryptionKeys, CliError> {
    let mut backup = BackupConfig::default();
    backup.encryption_key_file.clone_from(&args.encryption_key_file);
    if backup.encryption_key_file.is_none() {
        backup.encryption_key_file = path_in(&std::env::var(VARIABLE).unwrap_or_default(), Origin::Variable)?;
        let text = Zeroizing::new(std::env::var(TEXT_VARIABLE).unwrap_or_default());
        let text = concord_input::value::clean(&text, Origin::Variable);
        backup.encryption_key = (!text.is_empty()).then(|| Secret::new(text));
    }
    if let Some(config) = config.filter(|_| backup == BackupConfig::default()) {
        read_settings(config, &mut backup)?;
    }
    Ok(backup.encryption_keys()?)
}

/// Returns the path that a value means, as a node reads it. `None` if the value is empty.
fn path_in(written: &str, origin: Origin) -> Result<Option<PathBuf>, ConfigError> {
    let resolved = concord_input::path::resolve(written, origin);
    let path = resolved
        .map_err(|error| ConfigError::invalid(SETTING, error.to_string()))?
        .path;
    Ok((!path.is_empty()).then(|| path.into()))
}

fn read_settings(config: &Path, backup: &mut BackupConfig) -> Result<(), CliError> {
    let settings = match super::settings::read(config) {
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

/// `concord backup new-key FILE`
pub(super) fn create(path: &Path, output: Output) -> Result<(), CliError> {
    if input::is_standard(path) {
        let message = "name a file for the key: this command never prints a key";
        return Err(CliError::Usage(message.to_owned()));
    }
    let failed = |error: io::Error| match error.kind() == io::ErrorKind::AlreadyExists {
        true => CliError::Request {
            code: "already_exists",
            message: format!(
                "{} exists, and backups may need its keys: name another file",
                path.display()
            ),
        },
        false => CliError::io(format!("cannot write {}", path.display()), error),
    };
    let mut key = Zeroizing::new([0; EncryptionKeys::KEY_BYTES]);
    getrandom::fill(&mut *key).map_err(|error| failed(io::Error::other(error.to_string())))?;
    write(path, &Zeroizing::new(STANDARD.encode(key.as_slice()))).map_err(failed)?;
    let ids = EncryptionKeys::new(std::slice::from_ref(&*key)).ids();
    let id: String = ids.iter().map(ToString::to_string).collect();
    let mut out = Out::new(output);
    if output == Output::Json {
        out.json(&json!({ "file": path.to_string_lossy(), "key_id": id }))?;
    } else {
        out.line(format!("created {} with the key {id}", path.display()))?;
        out.hint("keep a copy apart from the backups: without the key, they cannot be restored")?;
    }
    out.flush()
}

/// Creates a private file with one line, durably.
fn write(path: &Path, line: &str) -> io::Result<()> {
    let mut file = os::create_new(path, 0o600)?;
    let written = writeln!(file, "{line}").and_then(|()| BackupDisk::sync(&file));
    written.inspect_err(|_| drop(fs::remove_file(path)))?;
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    BackupDisk::default().sync_dir(parent.unwrap_or(Path::new(".")))
}
