//! The keys of encrypted backups: finds those of a command, and makes a new one.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use concord_input::value::Origin;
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

/// Reads the key file that the flag names, or else the variable, or else the settings of a node in `config`.
pub(crate) fn of(args: &EncryptionArgs, config: Option<&Path>) -> Result<EncryptionKeys, CliError> {
    let mut backup = BackupConfig::default();
    backup.encryption_key_file = match &args.encryption_key_file {
        Some(path) => Some(path.clone()),
        None => match path_in(&std::env::var(VARIABLE).unwrap_or_default(), Origin::Variable)? {
            Some(path) => Some(path),
            None => config.map(in_settings).transpose()?.flatten(),
        },
    };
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

fn in_settings(config: &Path) -> Result<Option<PathBuf>, CliError> {
    let settings = match super::settings::read(config) {
        Ok(settings) => settings,
        // A plain backup in a file needs no settings.
        Err(error) => {
            let warning = format!(
                "warning: cannot look for a key file in {}: {error}",
                config.display()
            );
            return Out::new(Output::default()).hint(&warning).map(|()| None);
        }
    };
    let nested = || settings.get("backup")?.get("encryption_key_file");
    match settings.get(SETTING).or_else(nested).map(toml::Value::as_str) {
        Some(Some(written)) => Ok(path_in(written, Origin::Other)?),
        Some(None) => Err(ConfigError::invalid(SETTING, "must be a path in quotes").into()),
        None => Ok(None),
    }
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
