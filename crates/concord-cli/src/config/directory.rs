//! `concord.toml` in a data directory. `concord serve` has no other settings, because any client may be its starter.

use std::path::Path;

use concord_http::HttpConfig;
use concord_kv::Config;
use concord_kv::config::RootToken;
use concord_kv::interface::directory::{SETTINGS_FILE, settings_id};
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
        config.resolve_paths_in(path);
        config.is_on_demand = true;
        // Even an empty file is a declaration.
        config.is_declared = id.is_some();
        config.settings_id = id;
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
    let (mut loader, file) = (Loader::new().overrides(flags), path.join(SETTINGS_FILE));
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

/// Notes if `own`, the settings file of `concord start`, is `concord.toml` of its data directory.
pub(crate) fn note_own_file(values: &mut Values, own: &Path) {
    let data_dir = &values.node.data_dir;
    if own.canonicalize().ok() == data_dir.join(SETTINGS_FILE).canonicalize().ok() {
        values.node.settings_id = settings_id(data_dir);
    }
}
