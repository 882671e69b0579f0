//! The arguments of `concord run` and `concord mirror`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, ValueHint};

use super::ClientArgs;

/// The keys that are the settings of a program.
#[derive(Debug, Args)]
pub(crate) struct PrefixArgs {
    /// The prefix of the settings, with its separator, such as prod/web/. Can be repeated: a later prefix wins.
    #[arg(long = "prefix", value_name = "TEXT", required = true)]
    pub(crate) prefixes: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    pub(crate) keys: PrefixArgs,
    /// Keep the last settings in this private file, and use them if the cluster is unavailable.
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub(crate) cache: Option<PathBuf>,
    /// The command with its arguments, after `--`. It gets the key PREFIX + db/host as the variable DB_HOST.
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct MirrorArgs {
    /// The file. Its name gives the format: .json, .toml, .yaml, .yml or .env.
    #[arg(value_hint = ValueHint::FilePath)]
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) keys: PrefixArgs,
    /// Exit after one attempt, with 7 if the cluster is unavailable.
    #[arg(long)]
    pub(crate) once: bool,
    /// A command with its arguments, after `--`. It runs at the start and after each change of the file, without a
    /// shell.
    #[arg(last = true)]
    pub(crate) command: Vec<OsString>,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}
