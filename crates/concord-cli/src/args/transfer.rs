//! The arguments of `concord export` and `concord import`.

mod export;

use std::path::PathBuf;

use clap::{Args, ValueHint};

pub(crate) use self::export::ExportArgs;
use super::ClientArgs;

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// A file with lines such as {"key":"a","value":1,"ttl":"30s"}, or `-` for standard input. Arrays, indented
    /// records, and the JSON of `scan`, `etcdctl get` and `consul kv export` work too.
    #[arg(value_hint = ValueHint::FilePath, required_unless_present = "etcd_snapshot")]
    pub(crate) file: Option<PathBuf>,
    /// Start with this line. A failed import prints the line to continue from.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) from_line: usize,
    /// Write the keys and leases of an etcd snapshot, of a copy of the file `member/snap/db`, or of the data directory of a
    /// stopped etcd. An empty cluster also gets the revisions, the history, users and roles. `-` is standard input.
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with_all = ["file", "from_line"])]
    pub(crate) etcd_snapshot: Option<PathBuf>,
    /// Only keys of the snapshot with this prefix.
    #[arg(
        long,
        value_name = "TEXT",
        requires = "etcd_snapshot",
        conflicts_with = "file"
    )]
    pub(crate) prefix: Option<String>,
    /// Leave out keys that HTTP cannot write: those that are not text, or too long.
    #[arg(long, requires = "etcd_snapshot", conflicts_with = "file")]
    pub(crate) skip_invalid: bool,
    /// Only check the snapshot, and count its keys and leases.
    #[arg(long, requires = "etcd_snapshot", conflicts_with = "file")]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}
