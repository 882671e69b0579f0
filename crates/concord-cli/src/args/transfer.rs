//! The arguments of `concord export` and `concord import`.

mod export;

use std::path::PathBuf;

use clap::{Args, ValueEnum, ValueHint};

pub(crate) use self::export::ExportArgs;
use super::ClientArgs;
use crate::error::CliError;

/// How the records of a file are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum InputFormat {
    /// Records as JSON.
    Json,
    /// One JSON object. Each field is a key.
    Object,
    /// A table whose first line names the columns `key` and `value`.
    Csv,
    /// Such a table with tabs and with the quotes of CSV, as spreadsheets write it.
    TsvQuoted,
    /// Such a table with tabs and with escapes such as \n, as PostgreSQL, MySQL and jq write it.
    TsvEscaped,
    /// Such a table with tabs, in which quotes and backslashes are text, as SQLite writes it.
    TsvPlain,
    /// Lines of NAME=VALUE, as in a .env file.
    Env,
    /// Such lines with the quoting of a shell, as `printf %q` writes them.
    EnvShell,
    /// Such lines with escapes in single quotes, as python-dotenv writes them.
    EnvPython,
    /// TOML. `host` in the table `db` is the key `db/host`.
    Toml,
}

/// How a file is read.
#[derive(Debug, Default, Args)]
pub(crate) struct InputArgs {
    /// The format of the file. Without it, names that end in .csv, .tsv, .env and .toml give the format, and all other
    /// input is JSON. A line that programs read in different ways is then an error.
    #[arg(long, value_enum)]
    pub(crate) format: Option<InputFormat>,
    /// In a table: leave out the column with this name. Can be repeated.
    #[arg(long, value_name = "NAME")]
    pub(crate) skip_column: Vec<String>,
    /// In a table: remove spaces around cells, except within quotes.
    #[arg(long)]
    pub(crate) trim: bool,
    /// In a .env file: store ${NAME} as it is written.
    #[arg(long)]
    pub(crate) keep_variables: bool,
}

impl InputArgs {
    /// Rejects an option that has no effect on this format.
    pub(crate) fn check(&self, format: InputFormat) -> Result<(), CliError> {
        use InputFormat::{Csv, Env, EnvPython, EnvShell, TsvEscaped, TsvPlain, TsvQuoted};

        let is_for_table = self.trim || !self.skip_column.is_empty();
        let message = if is_for_table && ![Csv, TsvQuoted, TsvEscaped, TsvPlain].contains(&format) {
            "--trim and --skip-column are for tables: give the format with --format"
        } else if self.keep_variables && ![Env, EnvShell, EnvPython].contains(&format) {
            "--keep-variables is for .env files: give the format with --format"
        } else {
            return Ok(());
        };
        Err(CliError::Usage(message.to_owned()))
    }
}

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
