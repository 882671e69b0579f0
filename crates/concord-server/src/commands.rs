//! The commands that need the settings of a node: `concord start` and `concord config`.

mod config;
mod start;

use std::path::Path;

use concord_cli::{CliError, NodeCommands};
use concord_kv::config::S3Config;

use crate::{Loader, Overrides};

/// Runs the command line of this process.
pub(crate) fn main() -> std::process::ExitCode {
    concord_cli::main(COMMANDS)
}

/// The commands that the command line delegates to this program.
const COMMANDS: NodeCommands = NodeCommands {
    start: start::run,
    config: config::run,
    bucket,
};

/// Returns how to access a bucket, according to the settings of a node in the file `config` and in the environment.
fn bucket(url: &str, config: Option<&Path>) -> Result<Option<S3Config>, CliError> {
    let mut flags = Overrides::new();
    flags.set("FILE", "backup.s3.url", Some(url));
    let mut loader = Loader::new().environment(config::environment()).overrides(flags);
    if let Some(path) = config {
        loader = loader.file(path);
    }
    Ok(loader.load()?.config.backup.s3.clone())
}
