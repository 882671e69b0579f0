//! The arguments of `concord export` and `concord import`.

mod export;

use std::path::PathBuf;

use clap::{Args, ValueHint};

pub(crate) use self::export::ExportArgs;
use super::{ClientArgs, InputArgs};

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// A file with lines such as {"key":"a","value":1,"ttl":"30s"}, or `-` for standard input. Arrays, indented
    /// records, and the JSON of `scan`, `etcdctl get` and `consul kv export` work too.
    #[arg(value_hint = ValueHint::FilePath, required_unless_present = "etcd_snapshot")]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) read: InputArgs,
    /// Start with this line. A failed import prints the line to continue from.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) from_line: usize,
    /// Write the keys and leases of an etcd snapshot, of a copy of the file `member/snap/db`, or of the data directory of a
    /// stopped etcd. An empty cluster also gets the revisions, the history, users and roles. `-` is standard input.
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, conflicts_with_all = ["file", "from_line", "format", "skip_column", "trim", "keep_variables"])]
    pub(crate) etcd_snapshot: Option<PathBuf>,
    /// Only keys with this prefix.
    #[arg(long, value_name = "TEXT")]
    pub(crate) prefix: Option<String>,
    /// Write the keys under this prefix. It replaces that of --prefix, or else goes before each key.
    #[arg(long, value_name = "TEXT", conflicts_with = "etcd_snapshot")]
    pub(crate) to_prefix: Option<String>,
    /// Write only keys that do not exist.
    #[arg(long, conflicts_with = "etcd_snapshot")]
    pub(crate) if_absent: bool,
    /// At the end, delete the keys under the prefix that the file does not have. Keys with a lease stay. An input that
    /// is empty or incomplete is rejected.
    #[arg(long, conflicts_with_all = ["etcd_snapshot", "from_line"])]
    pub(crate) prune: bool,
    /// With --prune and without a prefix: confirm that it applies to every key.
    #[arg(long, requires = "prune")]
    pub(crate) all: bool,
    /// With --prune: accept a prefix that ends in a letter or digit, although `web` also covers the keys of `web-admin/`.
    #[arg(long, requires = "prune")]
    pub(crate) open_prefix: bool,
    /// Leave out the records that have a lease, as `export` does.
    #[arg(long, conflicts_with = "etcd_snapshot")]
    pub(crate) skip_leased: bool,
    /// Let an answer of etcd in which no record has a value, as with --keys-only, empty the values of its keys.
    #[arg(long, conflicts_with = "etcd_snapshot")]
    pub(crate) empty_values: bool,
    /// Leave out keys of the snapshot that are too long for HTTP.
    #[arg(long, requires = "etcd_snapshot", conflicts_with = "file")]
    pub(crate) skip_invalid: bool,
    /// Fail, and write nothing, if the keys of the snapshot would get new revisions. Kubernetes needs this.
    #[arg(long, requires = "etcd_snapshot", conflicts_with_all = ["file", "prefix", "skip_invalid", "dry_run"])]
    pub(crate) keep_revisions: bool,
    /// Write nothing. List the keys that would be created, changed and deleted; of a snapshot, count keys and leases.
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}
