//! Loads the configuration of a node from file, environment and flags, without starting a node.

use concord_cli::{CliError, ConfigArgs, ConfigCommand, Out, Output, StartArgs};
use concord_kv::interface::{certificate_warnings, check_root_token};
use tracing_subscriber::EnvFilter;

use crate::{Config, Loaded, Loader, Overrides};
use concord_kv::config::{ConfigError, SettingSource};

/// `concord config ...`
pub(super) fn run(command: &ConfigCommand) -> Result<(), CliError> {
    let mut out = Out::new(Output::Table);
    match command {
        ConfigCommand::Check(args) => {
            let loaded = check(args)?;
            for warning in loaded.warnings().iter().chain(&loaded.config.warnings()) {
                out.line(format!("warning: {warning}"))?;
            }
            for warning in certificate_warnings(&loaded.config.clone().into())? {
                out.line(format!("warning: {warning}"))?;
            }
            out.line("the configuration is valid")?;
        }
        ConfigCommand::Show(args) => out.bytes(load(&flags_of(args))?.show().as_bytes())?,
        ConfigCommand::Reference => out.bytes(crate::config::reference().as_bytes())?,
    }
    out.flush()
}

/// Returns the flags of a start with this file.
fn flags_of(args: &ConfigArgs) -> StartArgs {
    let mut flags = args.start.clone();
    flags.config = args.file.clone().or(flags.config);
    flags
}

/// Reports all errors of the configuration, including those that otherwise appear only when a node starts.
fn check(args: &ConfigArgs) -> Result<Loaded, CliError> {
    let loaded = loader(&flags_of(args)).check().map_err(all)?;
    let filter = EnvFilter::try_new(&loaded.config.logging.filter);
    let filter = filter.map_err(|error| ConfigError::invalid("logging.filter", error.to_string()));
    let wrong = [
        filter.err(),
        check_root_token(&loaded.config.clone().into()).err(),
        shared_address(&loaded.config),
    ];
    let place_of = |key: &str| loaded.source(key).cloned().unwrap_or(SettingSource::Code);
    let wrong: Vec<ConfigError> = wrong
        .into_iter()
        .flatten()
        .map(|error| error.placed(place_of))
        .collect();
    if wrong.is_empty() {
        return Ok(loaded);
    }
    Err(all(wrong))
}

/// Reports two listeners with the same address.
fn shared_address(config: &Config) -> Option<ConfigError> {
    let http = config.http.as_ref().map(|http| ("http.listen", &http.listen));
    let metrics = config
        .metrics_listen
        .as_ref()
        .map(|listen| ("metrics.listen", listen));
    let etcd = config.etcd.as_ref().map(|etcd| ("etcd.listen", &etcd.listen));
    let pairs = [(metrics, http), (etcd, http), (etcd, metrics)];
    pairs.into_iter().find_map(|(one, other)| {
        let ((setting, address), (other, taken)) = (one?, other?);
        // Port 0 selects a different port for each listener.
        let is_shared = address == taken && !address.ends_with(":0");
        is_shared.then(|| ConfigError::contradiction(setting, "is the same address as", other))
    })
}

/// Combines several errors to one, with a line for each.
fn all(errors: Vec<ConfigError>) -> CliError {
    let lines = errors.into_iter().map(|error| CliError::from(error).to_string());
    CliError::Request {
        code: "invalid_config",
        message: lines.collect::<Vec<_>>().join("\n"),
    }
}

/// Loads the configuration. Flags override the environment, which overrides the file.
pub(super) fn load(args: &StartArgs) -> Result<Loaded, CliError> {
    Ok(loader(args).load()?)
}

fn loader(args: &StartArgs) -> Loader {
    let mut flags = Overrides::new();
    flags.set("--profile", "profile", args.profile.as_deref());
    flags.set("--data-dir", "data_dir", args.data_dir.as_deref());
    flags.set("--node-id", "node_id", args.node_id.as_deref());
    flags.set("--http", "http.listen", args.http.as_deref());
    flags.set("--etcd", "etcd.listen", args.etcd.as_deref());
    flags.set("--peer", "peers.listen", args.peer.as_deref());
    flags.set("--advertise", "peers.advertise", args.advertise.as_deref());
    flags.set_list("--seeds", "peers.seeds", &args.seeds);
    flags.set("--join", "peers.join", args.join.as_deref());
    flags.set("--gossip", "peers.gossip.listen", args.gossip.as_deref());
    flags.set_list("--gossip-seeds", "peers.gossip.seeds", &args.gossip_seeds);
    flags.set("--expect", "peers.expect", args.expect.as_deref());
    flags.set("--discover", "peers.discover", args.discover.then_some("true"));
    flags.set("--replica", "peers.replica", args.replica.then_some("true"));
    flags.set(
        "--cluster-secret-file",
        "peers.secret_file",
        args.cluster_secret_file.as_deref(),
    );
    flags.set(
        "--compression",
        "compression.enabled",
        args.compression.as_deref(),
    );
    flags.set("--log-format", "logging.format", args.log_format.as_deref());
    flags.set("--log", "logging.filter", args.log.as_deref());
    let loader = Loader::new().environment(environment()).overrides(flags);
    match &args.config {
        Some(path) => loader.file(path),
        None => loader,
    }
}

/// Returns the variables that may be settings. A value that is not UTF-8 is kept, so that it is rejected instead of
/// ignored.
pub(super) fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_string_lossy().into_owned())))
}
