//! The commands that need the settings of a node: `concord start`, `concord serve`, `concord etcd` and `concord config`.

mod config;
#[cfg(feature = "etcd")]
mod etcd;
mod serve;
mod start;

use std::ffi::OsString;
use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;

use concord_cli::{CliError, NodeCommands};
use concord_kv::config::S3Config;

use crate::{Loader, Overrides};

/// Runs the command line of this process.
pub(crate) fn main() -> ExitCode {
    // The flags of etcd have the forms of Go, which the parser of the other commands does not read.
    let Some(arguments) = of_etcd(std::env::args_os()) else {
        concord_cli::provide_serve(serve::run);
        concord_cli::provide_settings_file(serve::settings::read);
        return concord_cli::main(COMMANDS);
    };
    let Err(error) = etcd::run(arguments) else {
        return ExitCode::SUCCESS;
    };
    let (text, code) = error.report(false);
    if !text.is_empty() {
        // If standard error is closed, the exit code still reports the failure.
        let _ = writeln!(std::io::stderr(), "{text}");
    }
    code
}

/// Returns the arguments for etcd, if the program has this name or this command.
fn of_etcd(mut arguments: impl Iterator<Item = OsString>) -> Option<Vec<OsString>> {
    let has_name = Path::new(&arguments.next()?)
        .file_name()
        .is_some_and(|name| name == "etcd" || name == "etcd.exe");
    (has_name || arguments.next()? == "etcd").then(|| arguments.collect())
}

#[cfg(not(feature = "etcd"))]
mod etcd {
    use super::{CliError, OsString};

    pub(super) fn run(_: Vec<OsString>) -> Result<(), CliError> {
        Err(CliError::Usage(
            "this program was built without the feature `etcd`".to_owned(),
        ))
    }
}

/// The commands that the command line delegates to this program.
const COMMANDS: NodeCommands = NodeCommands {
    start: start::run,
    config: config::run,
    bucket,
};

/// Returns how to access a bucket, according to the settings of a node in the file `config` and in the environment.
fn bucket(url: &str, config: Option<&Path>) -> Result<Option<S3Config>, CliError> {
    let load = |skipped: &[&str]| {
        let mut flags = Overrides::new();
        flags.set("FILE", "backup.s3.url", Some(url));
        let is_needed = |name: &str| !skipped.iter().any(|section| name.starts_with(section));
        let variables: Vec<_> = config::environment()
            .filter(|(name, _)| is_needed(name))
            .collect();
        let mut loader = Loader::new().environment(variables).overrides(flags);
        if let Some(path) = config {
            loader = loader.file(path);
        }
        loader.load()
    };
    // The variables may be only those that all instances share, which lack an address.
    let loaded = match load(&[]) {
        Err(_) if config.is_none() => load(&["CONCORD_PEERS_", "CONCORD_CLUSTER_"]),
        loaded => loaded,
    };
    Ok(loaded?.config.backup.s3.clone())
}
