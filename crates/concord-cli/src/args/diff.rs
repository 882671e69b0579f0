//! The arguments of `concord diff`.

use clap::{Args, ValueHint};

use super::{ClientArgs, InputArgs};

const SIDES: &str = "\
OLD and NEW are each one of:
  now, 113, 10m, 2026-11-22T05:49:09Z    this cluster: now, at a revision, or at a time
  prod@now, prod@113, prod@10m           the same of the cluster of a context
  http://b:4000, http://b:4000@113       the same of the cluster at a URL, without a token
  export.jsonl, ./113, -                 a file that `import` reads, or standard input

--format and the other options for files apply to each file, except to one named *.jsonl beside another file.
With --format file, a side can be a folder, and the changed lines of each file are shown.

Exit codes: 0 no difference, 1 differences, 2 or more an error.";

#[derive(Debug, Args)]
#[command(after_help = SIDES)]
pub(crate) struct DiffArgs {
    /// The old side: a revision, a time, another cluster or a file.
    #[arg(value_hint = ValueHint::FilePath)]
    pub(crate) old: String,
    /// The new side.
    #[arg(default_value = "now", value_hint = ValueHint::FilePath)]
    pub(crate) new: String,
    /// Only keys with this prefix. For the token of a tenant, the default is its namespace.
    #[arg(long, value_name = "TEXT")]
    pub(crate) prefix: Option<String>,
    /// The prefix that these keys have on the new side, if it is another one.
    #[arg(long, value_name = "TEXT")]
    pub(crate) to_prefix: Option<String>,
    /// Print keys without their values.
    #[arg(long)]
    pub(crate) keys_only: bool,
    /// Also compare keys that are attached to a lease, such as locks and registrations.
    #[arg(long)]
    pub(crate) with_leases: bool,
    /// Compare the keys that the token may read, and count the others as absent. Without this option, the command fails
    /// unless it may read all of them.
    #[arg(long)]
    pub(crate) partial: bool,
    #[command(flatten)]
    pub(crate) read: InputArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}
