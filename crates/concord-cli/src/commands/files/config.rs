//! `concord config`: checks and shows the configuration of a node, without starting it.

use concord_kv::config::{ConfigError, SettingSource};
use concord_kv::interface::load::Values;
use concord_kv::interface::{certificate_warnings, check_root_token};
use tracing_subscriber::EnvFilter;

use crate::args::{ConfigArgs, ConfigCommand, Output, StartArgs};
use crate::config::{Loaded, loader, node_of, reference};
use crate::error::CliError;
use crate::output::Out;

/// `concord config ...`
pub(crate) fn run(command: &ConfigCommand) -> Result<(), CliError> {
    let mut out = Out::new(Output::Table);
    match command {
        ConfigCommand::Check(args) => {
            let loaded = check(args)?;
            let node = node_of(&loaded.values);
            for warning in loaded.warnings().iter().chain(&node.warnings()) {
                out.line(format!("warning: {warning}"))?;
            }
            for warning in certificate_warnings(&node)? {
                out.line(format!("warning: {warning}"))?;
            }
            out.line("the configuration is valid")?;
        }
        ConfigCommand::Show(args) => out.bytes(loader(&flags_of(args)).load()?.show().as_bytes())?,
        ConfigCommand::Reference => out.bytes(reference().as_bytes())?,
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
    let filter = EnvFilter::try_new(&loaded.values.logging.filter);
    let filter = filter.map_err(|error| ConfigError::invalid("logging.filter", error.to_string()));
    let wrong = [
        filter.err(),
        check_root_token(&node_of(&loaded.values)).err(),
        shared_address(&loaded.values),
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
fn shared_address(config: &Values) -> Option<ConfigError> {
    let http = config.http().map(|http| ("http.listen", &http.listen));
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
