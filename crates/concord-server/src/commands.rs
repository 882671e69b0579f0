//! The commands that run a node: `concord start`, `concord serve` and `concord etcd`. `concord-cli` reads their settings.

mod serve;
mod start;

use std::ops::ControlFlow;
use std::process::ExitCode;

use concord_cli::{NodeCommand, print_error};

/// Runs the command line of this process.
pub(crate) fn main() -> ExitCode {
    let has_etcd = cfg!(feature = "etcd");
    let command = match concord_cli::main(has_etcd) {
        ControlFlow::Continue(command) => command,
        ControlFlow::Break(code) => return code,
    };
    let ended = match command {
        NodeCommand::Start(command, loaded) => start::run(&command.into(), *loaded),
        NodeCommand::Serve(args) => serve::run(&args),
        NodeCommand::Etcd(command, loaded) => start::run_as_etcd(&command.into(), *loaded),
    };
    // None of these commands has `--output`.
    ended.map_or_else(|error| print_error(&error, false), |()| ExitCode::SUCCESS)
}
