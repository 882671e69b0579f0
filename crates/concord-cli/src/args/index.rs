//! The arguments of `concord index`.

use clap::{Args, Subcommand};

use super::{ClientArgs, IdempotencyArgs, ReadArgs};

#[derive(Debug, Subcommand)]
pub(crate) enum IndexCommand {
    /// Create an index.
    Create(CreateIndexArgs),
    /// Delete an index.
    Drop {
        /// The name of the index.
        name: String,
        #[command(flatten)]
        idempotency: IdempotencyArgs,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// List the indexes with their build progress.
    List(ClientArgs),
    /// Show one index.
    Show {
        /// The name of the index.
        name: String,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Find records by a value or a range of values, in order.
    Lookup(LookupArgs),
    /// Rebuild an index from all records. A unique index that is ready is never emptied.
    Reindex {
        /// The name of the index.
        name: String,
        /// Wait until the index is complete. The command always waits for a unique index.
        #[arg(long)]
        wait: bool,
        #[command(flatten)]
        idempotency: IdempotencyArgs,
        #[command(flatten)]
        client: ClientArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CreateIndexArgs {
    /// The name of the index.
    pub(crate) name: String,
    /// The extractor of the values: a path such as `$.email` or `$.tags[*]`, or an expression.
    /// `lower($.email)` ignores the case of letters, and `($.org, $.name)` has several fields.
    pub(crate) extractor: String,
    /// Only index keys with this prefix.
    #[arg(long)]
    pub(crate) prefix: Option<String>,
    /// Reject writes that would give two records the same value. Without --no-fill, this implies --wait.
    #[arg(long)]
    pub(crate) unique: bool,
    /// Also index text values that contain JSON, as clients of etcd write them.
    #[arg(long)]
    pub(crate) parse_json: bool,
    /// Only index records that are written from now on. With --unique, the index accepts duplicates of older records.
    #[arg(long)]
    pub(crate) no_fill: bool,
    /// Wait until the index is complete.
    #[arg(long)]
    pub(crate) wait: bool,
    #[command(flatten)]
    pub(crate) idempotency: IdempotencyArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct LookupArgs {
    /// The name of the index.
    pub(crate) name: String,
    /// Only records with this value. It counts as a number or a boolean if it looks like one, otherwise as
    /// text.
    #[arg(allow_hyphen_values = true, conflicts_with_all = ["from", "after", "upto", "before"])]
    pub(crate) value: Option<String>,
    /// Only records with this value in the first field of the index. Repeat it for further leading fields. The value
    /// and the bounds then apply to the next field. Like them, it counts as a number or a boolean if it looks like one.
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    pub(crate) within: Vec<String>,
    /// Only values from this one on, included.
    #[arg(long, allow_hyphen_values = true, conflicts_with = "after")]
    pub(crate) from: Option<String>,
    /// Only values after this one.
    #[arg(long, allow_hyphen_values = true)]
    pub(crate) after: Option<String>,
    /// Only values up to this one, included.
    #[arg(long, allow_hyphen_values = true, conflicts_with = "before")]
    pub(crate) upto: Option<String>,
    /// Only values before this one.
    #[arg(long, allow_hyphen_values = true)]
    pub(crate) before: Option<String>,
    /// Treat all values as text.
    #[arg(long)]
    pub(crate) text: bool,
    /// Print one page with at most this number of records. With --all, the number per request.
    #[arg(long)]
    pub(crate) limit: Option<u32>,
    /// Print the greatest values first.
    #[arg(long)]
    pub(crate) reverse: bool,
    /// Print keys without their values.
    #[arg(long)]
    pub(crate) keys_only: bool,
    /// With --keys-only: end each key with a NUL instead of a line end, for `xargs -0`.
    #[arg(long, short = '0', requires = "keys_only")]
    pub(crate) null: bool,
    /// Print the page after that of an earlier lookup.
    #[arg(long)]
    pub(crate) cursor: Option<String>,
    /// Print all pages also with --limit or --cursor. They have the revision of the first.
    #[arg(long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}
