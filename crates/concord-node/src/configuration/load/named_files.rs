//! The files that settings name: reads those with secrets, and reports those that cannot be read.

use std::fs::File;
use std::io;
use std::path::Path;

use concord_input::secret;
use zeroize::Zeroizing;

use super::layers::Layers;
use super::raw::Raw;
use super::{table, written};
use crate::backups::key_file;
use crate::configuration::config::{ConfigError, Secret};

/// The first start creates the file with the root token, and a second secret exists only while the secret changes.
const OPTIONAL: [&str; 2] = ["auth.root_token_file", "peers.second_secret_file"];

/// Returns an error for each file that cannot be read.
pub(super) fn unreadable(layers: &Layers) -> Vec<ConfigError> {
    let keys = table::all().map(|setting| setting.key);
    let errors = keys.filter(|key| written::is_file(key)).filter_map(|key| {
        let path = layers.get(key, Raw::text)?;
        if key == key_file::SETTING {
            let error = key_file::read(Path::new(&path)).err()?;
            return Some(error.placed(|key| layers.sources().of_value(key)));
        }
        let error = File::open(&path).err()?;
        if OPTIONAL.contains(&key) && error.kind() == io::ErrorKind::NotFound {
            return None;
        }
        let error = ConfigError::invalid(key, format!("cannot be used: cannot read {path}: {error}"));
        Some(error.placed(|key| layers.sources().of_value(key)))
    });
    errors.collect()
}

/// Reads a shared secret from the file that this setting names.
pub(super) fn shared_secret(layers: &Layers, key: &str) -> Result<Option<Secret>, ConfigError> {
    in_file(layers, key, secret::read_shared)
}

/// Reads a credential from the file that this setting names.
pub(super) fn credential(layers: &Layers, key: &str) -> Result<Option<Secret>, ConfigError> {
    in_file(layers, key, secret::read_credential)
}

fn in_file(
    layers: &Layers,
    key: &str,
    read: fn(&Path) -> io::Result<Zeroizing<String>>,
) -> Result<Option<Secret>, ConfigError> {
    let Some(path) = layers.get(key, Raw::path) else {
        return Ok(None);
    };
    let text = match layers.directory.as_ref().map(|directory| directory.join(&path)) {
        None => read(&path),
        // Many processes load that file, and a pipe can be read only once.
        Some(found) if found.exists() && !found.is_file() => Err(io::Error::other("it is no regular file")),
        Some(found) => read(&found),
    };
    let text = text.map_err(|source| ConfigError::Unreadable { path, source })?;
    Ok(Some(Secret::new(text.as_str())))
}
