//! The arguments of `concord export` and `concord import`.

mod export;

use std::path::PathBuf;

use clap::{Args, ValueHint};

pub(crate) use self::export::ExportArgs;
use super::{ClientArgs, InputArgs};

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// A file with lines such as {"key":"a","value":1,"ttl":"30s"}, or `-` for standard input. Arrays, indented
    /// records, and the JSON of `scan`, `etcdctl get` and `consul kv export` work too. With --format file, any file
    /// or folder.
    #[arg(value_hint = ValueHint::AnyPath, required_unless_present = "etcd_snapshot")]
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
    /// Also delete the keys under the prefix that the file does not have. Keys with a lease stay. An input that is empty
    /// or incomplete is rejected. Changes of up to 1,000 keys and 4 MiB are one revision.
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
    /// Write nothing. List the keys that would be created, changed and deleted, and show a plan for --confirm; of a
    /// snapshot, count keys and leases.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Make exactly the writes of the dry run that showed this plan, as one revision. Otherwise exit with 5.
    #[arg(long, value_name = "PLAN", value_parser = plan, conflicts_with = "etcd_snapshot")]
    pub(crate) confirm: Option<u128>,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

fn plan(text: &str) -> Result<u128, &'static str> {
    match u128::from_str_radix(text, 16) {
        Ok(plan) if text.len() == 32 => Ok(plan),
        Ok(_) | Err(_) => {
            Err("a plan has 32 hexadecimal digits: copy it from the last line of `import --dry-run`")
        }
    }
}
