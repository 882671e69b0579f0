//! `concord.toml` in a data directory. `concord serve` has no other settings, because any client may be its starter.

use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use concord_http::HttpConfig;
use concord_kv::Config;
use concord_kv::config::RootToken;
use concord_kv::interface::directory::{SettingsFile, settings_id};
use concord_kv::interface::load::Values;

use super::load::{Loaded, Loader, Overrides, node_of};
use crate::error::CliError;

/// The settings of `concord serve`.
#[derive(Debug)]
pub struct DirectorySettings {
    /// The file as it was loaded.
    pub loaded: Loaded,
    /// Those of the store.
    pub config: Config,
    /// The limits of the socket.
    pub http: HttpConfig,
}

impl DirectorySettings {
    /// Reads the file of a directory, if it has one. That directory must be the working directory.
    pub fn load(path: &Path) -> Result<Self, CliError> {
        // First, so that an edit during the load counts as a later one.
        let id = settings_id(path);
        let loaded = load(path)?;
        let mut values = loaded.values.clone();
        // The socket replaces the HTTP listener.
        let http = values.clients.take().expect("`load` enables HTTP");
        let mut config = node_of(&values).shared();
        anchor(&mut config, path);
        config.is_on_demand = true;
        // Even an empty file is a declaration.
        config.is_declared = id.is_some();
        config.settings_file = id.map(|id| Arc::new(SettingsFile::new(config.clone(), id, true)));
        config.root_token.get_or_insert(RootToken::Saved);
        Ok(Self { loaded, config, http })
    }

    /// Returns the setting `metrics.listen`.
    pub fn metrics_address(&self) -> Option<&str> {
        self.loaded.values.metrics_listen.as_deref()
    }
}

fn load(path: &Path) -> Result<Loaded, CliError> {
    let mut flags = Overrides::new();
    // The real path need not be text.
    flags.set("DIR", "data_dir", Some("."));
    flags.set("serve", "http.enabled", Some(true));
    let (mut loader, file) = (Loader::new().overrides(flags), path.join(SettingsFile::NAME));
    if file.symlink_metadata().is_ok() {
        loader = loader.file(&file);
    }
    let mut loaded = loader.load()?;
    path.clone_into(&mut loaded.values.node.data_dir);
    let config = &loaded.values;
    let unsupported = [
        ("http.listen", loaded.source("http.listen").is_some()),
        ("http.tls", config.http().is_some_and(|http| http.tls.is_some())),
        ("etcd", config.etcd.is_some()),
        ("peers", config.node.peers.is_some()),
        ("cluster.from_archive", config.node.from_archive),
    ];
    match unsupported.into_iter().find(|(_, is_set)| *is_set) {
        None => Ok(loaded),
        Some((setting, _)) => Err(CliError::Request {
            code: "invalid_config",
            message: format!(
                "{} sets `{setting}`, but `concord serve` opens no port for clients and joins no cluster: remove the \
                 setting, or run `concord start`",
                file.display()
            ),
        }),
    }
}

/// Makes the paths of the file independent of the working directory.
fn anchor(config: &mut Config, directory: &Path) {
    let of_audit = config
        .audit
        .iter_mut()
        .flat_map(|audit| [&mut audit.dir, &mut audit.secret_file]);
    let of_backups = [&mut config.backup.dir, &mut config.backup.encryption_key_file];
    for path in of_audit.chain(of_backups).flatten() {
        // The directory has no links in its path, so its parents are exact.
        let ups = path
            .components()
            .take_while(|part| *part == Component::ParentDir)
            .count();
        let base = directory.ancestors().take(ups + 1).last().unwrap_or(directory);
        *path = base
            .join(path.components().skip(ups).collect::<PathBuf>())
            .components()
            .collect();
    }
}

/// Reads the file for another process than the server. No other thread may use the working directory meanwhile.
pub(crate) fn settings_file(directory: &Path) -> Result<Option<SettingsFile>, CliError> {
    if directory.join(SettingsFile::NAME).symlink_metadata().is_err() {
        return Ok(None);
    }
    let failed = |error| CliError::io(format!("cannot enter {}", directory.display()), error);
    let (before, path) = (std::env::current_dir(), directory.canonicalize().map_err(failed)?);
    // The loader reads the files that the settings name.
    std::env::set_current_dir(&path).map_err(failed)?;
    let loaded = DirectorySettings::load(&path);
    // A directory that this user cannot enter again has not resolved any relative path before either.
    drop(before.and_then(std::env::set_current_dir));
    let file = match loaded {
        Ok(settings) => settings.config.settings_file,
        // Such a file belongs to `concord start`, and declares nothing to other processes.
        Err(_) if is_of_start(&path) => None,
        Err(error) => return Err(error),
    };
    Ok(file.map(|file| SettingsFile::new(file.config.clone(), file.id.clone(), false)))
}

/// Returns whether the file has settings that only `concord start` can use.
fn is_of_start(directory: &Path) -> bool {
    let text = concord_input::text::TextFile::read(&directory.join(SettingsFile::NAME));
    let table = text
        .ok()
        .and_then(|file| toml::from_str::<toml::Table>(&file.text).ok());
    table.is_some_and(|table| {
        let has = |section: &str, key: &str| table.get(section).is_some_and(|it| it.get(key).is_some());
        ["peers", "etcd"]
            .iter()
            .any(|section| table.contains_key(*section))
            || has("http", "listen")
            || has("http", "tls")
            || has("cluster", "from_archive")
    })
}

/// I34: lets `concord start` continue what the file in its directory declares. `own` is the file of its own settings.
pub(crate) fn add_to_start(config: &mut Values, own: Option<&Path>) {
    let path = config.node.data_dir.join(SettingsFile::NAME);
    let Some(id) = settings_id(&config.node.data_dir) else {
        return;
    };
    let is_own = own.is_some_and(|own| own.canonicalize().ok() == path.canonicalize().ok());
    let file = match is_own {
        true => Ok(Some(SettingsFile::new(node_of(config), id, true))),
        false => settings_file(&config.node.data_dir),
    };
    match file {
        Ok(Some(file)) => config.node.settings_file = Some(Arc::new(file)),
        Ok(None) => {}
        Err(error) => tracing::warn!(%error, "the present {} does not apply", path.display()),
    }
}
