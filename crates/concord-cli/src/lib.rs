//! Internal to Concord: install `concord-server` to get the program `concord`. Implements its command line: a client of
//! a running cluster, and tools for the files of a node.
//!
//! Most commands ask a running node, or the store of a directory (D-OPS-3). The exceptions are `context`, `cert`,
//! `audit` with files, and the commands that work on files: `recover`, `doctor`, `backup verify` and
//! `backup restore`. This crate also reads the settings of a node, but does not run one: [`main`] returns `start`, `serve`
//! and `etcd` to `concord-server`, as a [`NodeCommand`]. For commands, flags and exit codes see `docs/reference/cli.md`.

mod args;
mod credentials;
mod input;
mod node_settings;
mod os;
mod temporary_file;

mod directory;
mod error;
mod escape;
mod outage;
mod output;
mod request_target;
mod session;

mod config;
mod etcd;
mod node;

mod commands;
mod run;

pub use self::args::{Output, ServeArgs};
pub use self::config::{DirectorySettings, Loaded, Loader};
pub use self::error::{CliError, Exit};
pub use self::escape::shown;
pub use self::etcd::EtcdCommand;
pub use self::node::{NodeCommand, StartCommand};
pub use self::output::Out;
pub use self::run::{main, print_error};
