//! The arguments of `concord query`.

use clap::Args;

use super::{ClientArgs, ParamArgs, ReadArgs};

#[derive(Debug, Args)]
pub(crate) struct QueryArgs {
    /// Only records for which this expression is true, for example 'value.age >= 30'.
    #[arg(value_name = "EXPRESSION")]
    pub(crate) filter: Option<String>,
    /// Only keys with this prefix.
    #[arg(long, help_heading = "Keys")]
    pub(crate) prefix: Option<String>,
    /// Only keys with this suffix.
    #[arg(long, help_heading = "Keys")]
    pub(crate) suffix: Option<String>,
    /// Only keys that contain this text.
    #[arg(long, value_name = "TEXT", help_heading = "Keys")]
    pub(crate) contains: Option<String>,
    /// Only keys that match this glob: `*` matches any characters, `?` one character, and `\` escapes the
    /// next one.
    #[arg(long, help_heading = "Keys")]
    pub(crate) glob: Option<String>,
    /// Only keys that contain a match of this regular expression.
    #[arg(long, value_name = "REGEX", help_heading = "Keys")]
    pub(crate) pattern: Option<String>,
    /// Only keys from this one on, included.
    #[arg(long, help_heading = "Keys")]
    pub(crate) start: Option<String>,
    /// Only keys before this one.
    #[arg(long, help_heading = "Keys")]
    pub(crate) end: Option<String>,
    /// Only keys between two keys, both included.
    #[arg(long, num_args = 2, value_names = ["FIRST", "LAST"], help_heading = "Keys")]
    pub(crate) range: Vec<String>,
    /// Order by a path such as '$.age' or an expression, instead of by key.
    #[arg(long, value_name = "PATH")]
    pub(crate) order_by: Option<String>,
    /// Print the greatest first.
    #[arg(long)]
    pub(crate) reverse: bool,
    /// Skip this number of matching records.
    #[arg(long)]
    pub(crate) offset: Option<u64>,
    /// Print one page with at most this number of records. With --all, the number per request. With --delete,
    /// the number of keys to delete.
    #[arg(long)]
    pub(crate) limit: Option<u32>,
    /// Print a field instead of the value, as NAME=EXPRESSION or an expression. Can be repeated.
    #[arg(long, value_name = "FIELD")]
    pub(crate) select: Vec<String>,
    /// The maximum number of records that one request scans. Without --all, the command sends only one.
    #[arg(long, value_name = "N")]
    pub(crate) max_scanned: Option<u64>,
    /// Print keys without their values.
    #[arg(long, group = "verb")]
    pub(crate) keys_only: bool,
    /// With --keys-only: end each key with a NUL instead of a line end, for `xargs -0`.
    #[arg(long, short = '0', requires = "keys_only")]
    pub(crate) null: bool,
    /// Print the number of matching records. It takes as many requests as it needs, or one with --max-scanned.
    #[arg(long, group = "verb")]
    pub(crate) count: bool,
    /// Delete all matching records at one revision. Without any filter, this requires --all.
    #[arg(long, group = "verb")]
    pub(crate) delete: bool,
    /// With --delete: repeat the request until no record matches, for any number of keys. Each request deletes up to
    /// --limit keys [default: 10000] at a revision of its own.
    #[arg(long, requires = "delete")]
    pub(crate) repeat: bool,
    /// With --delete: accept a prefix that ends in a letter or digit, although `web` also covers the keys of `web-admin/`.
    #[arg(long, requires = "delete")]
    pub(crate) open_prefix: bool,
    /// Print how the query would run.
    #[arg(long, group = "verb")]
    pub(crate) explain: bool,
    /// Print the page after that of an earlier query.
    #[arg(long, conflicts_with_all = ["delete", "explain"])]
    pub(crate) cursor: Option<String>,
    /// Print all pages also with --limit, --cursor or --max-scanned. They have the revision of the first. With --delete
    /// and without a filter: delete every key.
    #[arg(long, conflicts_with = "explain")]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
    #[command(flatten)]
    pub(crate) params: ParamArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}
