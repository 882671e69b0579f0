//! The settings of a server on demand. They come only from its directory, because any client may be its starter.

use std::path::Path;

use concord_cli::CliError;
use concord_http::HttpConfig;
use concord_kv::Config;

use crate::{Loaded, Loader, Overrides};

pub(super) const FILE: &str = "concord.toml";

/// Reads the file of a directory, if it has one. That directory must be the working directory.
pub(super) fn load(path: &Path) -> Result<Loaded, CliError> {
    let mut flags = Overrides::new();
    // The real path need not be text.
    flags.set("DIR", "data_dir", Some("."));
    flags.set("serve", "http.enabled", Some(true));
    let (mut loader, file) = (Loader::new().overrides(flags), path.join(FILE));
    if file.symlink_metadata().is_ok() {
        loader = loader.file(&file);
    }
    let mut loaded = loader.load()?;
    path.clone_into(&mut loaded.config.data_dir);
    let config = &loaded.config;
    let unsupported = [
        ("http.listen", loaded.place("http.listen").is_some()),
        (
            "http.tls",
            config.http.as_ref().is_some_and(|http| http.tls.is_some()),
        ),
        ("etcd", config.etcd.is_some()),
        ("metrics.listen", config.metrics_listen.is_some()),
        ("peers", config.peers.is_some()),
        ("cluster.from_archive", Config::from(config.clone()).from_archive),
    ];
    match unsupported.into_iter().find(|(_, is_set)| *is_set) {
        None => Ok(loaded),
        Some((setting, _)) => Err(CliError::Request {
            code: "invalid_config",
            message: format!(
                "{} sets `{setting}`, but `concord serve` opens no port and joins no cluster: remove the setting, or \
                 run `concord start`",
                file.display()
            ),
        }),
    }
}

/// Returns the settings of the store, and the limits of the socket.
pub(super) fn split(loaded: &Loaded) -> (Config, HttpConfig) {
    let mut config = loaded.config.clone();
    let http = config.http.take().expect("`load` enables HTTP");
    let mut config = Config::from(config).shared();
    config.is_on_demand = true;
    (config, http)
}
