//! Internal to Concord: install `concord-server` to get the program `concord`. Implements its command line: a client of
//! a running cluster, and tools for the files of a node.
//!
//! Most commands send HTTP requests to a running node (D-OPS-3). The exceptions are `context`, `cert`,
//! `audit` with files, and the commands that work on files: `recover`, `doctor`, `backup verify` and
//! `backup restore`. The surrounding program provides the commands that need the settings of a node
//! ([`NodeCommands`]): `concord-server` adds `start` and `config`. For commands, flags and exit codes see
//! `docs/reference/cli.md`.

mod args;
mod credentials;
mod input;
mod node;
mod node_settings;
mod os;
mod temporary_file;

mod directory;
mod error;
mod escape;
mod outage;
mod output;
mod session;

mod commands;
mod run;

pub use self::args::Output;
pub use self::args::{ConfigArgs, ConfigCommand, StartArgs};
pub use self::error::{CliError, Exit};
pub use self::escape::shown;
pub use self::node::NodeCommands;
pub use self::output::Out;
pub use self::run::main;
#[doc(hidden)]
pub use self::{args::ServeArgs, node::provide_serve, node::provide_settings_file};
