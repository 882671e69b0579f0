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
    // None of these commands has `--output`.
    let print = |error| print_error(&error, false);
    let ended = match command {
        NodeCommand::Start(command, loaded) => start::run(&command.into(), *loaded).map_err(print),
        NodeCommand::Serve(args) => serve::run(&args).map_err(print),
        NodeCommand::Etcd(command, loaded) => start::run_as_etcd(&command.into(), *loaded)
            .map_err(|error| concord_cli::print_etcd_error(&error)),
    };
    ended.err().unwrap_or(ExitCode::SUCCESS)
}
