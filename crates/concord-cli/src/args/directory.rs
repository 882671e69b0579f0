//! The option `--dir`, and the arguments of the commands for a data directory.

use std::path::PathBuf;

use clap::{Arg, Args, Command, ValueHint, value_parser};

use super::positive_duration;

/// The id of `--dir` after a client command.
pub(crate) const DIR: &str = "shared_dir";
pub(super) const DIR_HELP: &str = "Use this data directory instead of a server. The command goes to its `concord serve`, or to \
                                   a program that has it open as `shared`";

#[derive(Debug, Args)]
pub(crate) struct ConsoleArgs {
    /// The data directory.
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub(crate) dir: Option<PathBuf>,
    /// The port on 127.0.0.1. 0 selects a free one.
    #[arg(long, default_value_t = 0)]
    pub(crate) port: u16,
    /// The time limit of each request to the program.
    #[arg(long, default_value = "10s", value_parser = positive_duration)]
    pub(crate) timeout: std::time::Duration,
    /// A file with a token, whose permissions the console gets. Without it and `CONCORD_TOKEN`, it has all.
    #[arg(long, value_name = "PATH")]
    pub(crate) token_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct AcceptMoveArgs {
    /// The data directory, at its present path.
    #[arg(value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub(crate) directory: PathBuf,
}

/// The arguments of `concord serve`.
#[derive(Debug, Args)]
#[non_exhaustive]
pub struct ServeArgs {
    /// The data directory. It is created if it does not exist.
    #[arg(value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub directory: PathBuf,
    /// How long the server continues after its last connection has ended.
    #[arg(long, default_value = "10s", value_parser = positive_duration)]
    pub idle: std::time::Duration,
    /// Serve in this process, and log to standard error.
    #[arg(long)]
    pub foreground: bool,
    /// Serve in this process until it is stopped, for a service manager. From then on, no client starts a server.
    #[arg(long, conflicts_with_all = ["idle", "foreground", "detached"])]
    pub service: bool,
    /// Stop the running server, after its overdue work. Clients keep their locks, and start a server when they need one.
    #[arg(long, conflicts_with_all = ["idle", "foreground", "detached", "service", "restart"])]
    pub stop: bool,
    /// Restart the server with the installed program and the present concord.toml, and upgrade the store. Clients keep
    /// their locks. A mistake leaves the running server alone.
    #[arg(long, conflicts_with = "service")]
    pub restart: bool,
    /// This process is the detached server.
    #[arg(long, hide = true, conflicts_with = "foreground")]
    pub detached: bool,
    /// A command with `--dir` starts the server, and may end it.
    #[arg(long, hide = true)]
    #[doc(hidden)]
    pub for_command: bool,
}

/// Adds `--dir` to each client command. It is no field of `ClientArgs`, because `audit` has its own.
pub(super) fn with_dir(command: Command) -> Command {
    let has = |long| command.get_arguments().any(|arg| arg.get_long() == Some(long));
    let dir = (has("endpoints") && !has("dir")).then(|| {
        let arg = Arg::new(DIR).long("dir").value_name("DIR").help(DIR_HELP);
        let arg = arg
            .value_parser(value_parser!(PathBuf))
            .value_hint(ValueHint::DirPath);
        arg.help_heading("Connection")
    });
    command.args(dir).mut_subcommands(with_dir)
}
