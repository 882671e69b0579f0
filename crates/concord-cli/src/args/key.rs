//! The arguments of commands about keys.

use std::path::PathBuf;

use clap::{Args, ValueHint};

use super::{ClientArgs, IdempotencyArgs, InputArgs, ParamArgs, ReadArgs};

#[derive(Debug, Args)]
pub(crate) struct KeyArgs {
    /// The key.
    pub(crate) key: String,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    /// One key, or up to 500 that are read at one revision.
    #[arg(required = true)]
    pub(crate) keys: Vec<String>,
    /// Write the bytes of the value unchanged, without a line end. Only for a single key.
    #[arg(long, conflicts_with = "output")]
    pub(crate) raw: bool,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct PutArgs {
    /// The key.
    pub(crate) key: String,
    /// The value, or `-` to read it from standard input.
    #[arg(
        required_unless_present = "file",
        conflicts_with = "file",
        allow_hyphen_values = true
    )]
    pub(crate) value: Option<String>,
    /// Read the value from a file.
    #[arg(long, value_hint = ValueHint::FilePath)]
    pub(crate) file: Option<PathBuf>,
    /// Delete the key after this time, for example 30s, 5m, or a number of seconds.
    #[arg(long, allow_hyphen_values = true)]
    pub(crate) ttl: Option<String>,
    /// Attach the key to this lease. It is deleted when the lease ends.
    #[arg(long, value_name = "ID", conflicts_with = "ttl")]
    pub(crate) lease: Option<u64>,
    /// Compress the value whatever its size (true), or store it uncompressed (false)
    /// [default: the node decides].
    #[arg(long, value_name = "BOOL")]
    pub(crate) compress: Option<bool>,
    #[command(flatten)]
    pub(crate) format: FormatArgs,
    #[command(flatten)]
    pub(crate) only: ConditionArgs,
    #[command(flatten)]
    pub(crate) params: ParamArgs,
    #[command(flatten)]
    pub(crate) idempotency: IdempotencyArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

/// The condition of a write. If it does not hold, nothing is written and the command exits with 5.
#[derive(Clone, Debug, Args)]
#[group(multiple = false)]
pub(crate) struct ConditionArgs {
    /// Only if the key does not exist.
    #[arg(long, help_heading = "Condition")]
    pub(crate) if_absent: bool,
    /// Only if the key exists.
    #[arg(long, help_heading = "Condition")]
    pub(crate) if_present: bool,
    /// Only if the value of the key is this text.
    #[arg(
        long,
        value_name = "TEXT",
        allow_hyphen_values = true,
        help_heading = "Condition"
    )]
    pub(crate) if_value: Option<String>,
    /// Only if the value of the key is this JSON document.
    #[arg(
        long,
        value_name = "JSON",
        allow_hyphen_values = true,
        help_heading = "Condition"
    )]
    pub(crate) if_json: Option<String>,
    /// Only if this expression is true for the record, for example 'value.age >= 30'.
    #[arg(long, value_name = "EXPRESSION", help_heading = "Condition")]
    pub(crate) if_true: Option<String>,
    /// Only if the key was last written at this revision.
    #[arg(long, value_name = "REVISION", help_heading = "Condition")]
    pub(crate) if_mod_revision: Option<u64>,
    /// Only if the key has this version: the number of writes since its creation.
    #[arg(long, value_name = "N", help_heading = "Condition")]
    pub(crate) if_version: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct TxnArgs {
    /// The transaction as JSON, `{"compare":[..],"success":[..],"failure":[..]}`: a file, or `-` for
    /// standard input. Without `failure`, a failed compare gives the exit code 5.
    #[arg(long, value_hint = ValueHint::FilePath)]
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) idempotency: IdempotencyArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct PutManyArgs {
    /// A file with up to 500 lines such as {"key":"a","value":1,"ttl":"30s"}, or `-` for standard input.
    /// `ttl` and `format` are optional.
    #[arg(value_hint = ValueHint::FilePath)]
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) read: InputArgs,
    #[command(flatten)]
    pub(crate) idempotency: IdempotencyArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

/// The type of the value. Without a flag: text if it is valid UTF-8, otherwise binary.
#[derive(Clone, Copy, Debug, Args)]
#[group(multiple = false)]
pub(crate) struct FormatArgs {
    /// The value is a JSON document.
    #[arg(long)]
    pub(crate) json: bool,
    /// The value is text.
    #[arg(long)]
    pub(crate) text: bool,
    /// The value is bytes.
    #[arg(long)]
    pub(crate) binary: bool,
}

#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    /// One key, or up to 500 that are deleted at one revision.
    #[arg(required_unless_present = "prefix")]
    pub(crate) keys: Vec<String>,
    /// Delete all keys with this prefix, at one revision. It must not be empty.
    #[arg(long, conflicts_with = "keys")]
    pub(crate) prefix: Option<String>,
    /// With --prefix: accept a prefix that ends in a letter or digit, although `web` also covers the keys of `web-admin/`.
    #[arg(long, requires = "prefix", conflicts_with = "keys")]
    pub(crate) open_prefix: bool,
    /// With --prefix: only count the keys.
    #[arg(long, requires = "prefix", conflicts_with = "keys")]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) only: ConditionArgs,
    #[command(flatten)]
    pub(crate) params: ParamArgs,
    #[command(flatten)]
    pub(crate) idempotency: IdempotencyArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct TouchArgs {
    /// One key, or up to 500 that are changed at one revision.
    #[arg(required = true)]
    pub(crate) keys: Vec<String>,
    /// The new TTL, for example 30s. Without it, the keys no longer expire.
    #[arg(long, allow_hyphen_values = true)]
    pub(crate) ttl: Option<String>,
    #[command(flatten)]
    pub(crate) idempotency: IdempotencyArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct IncrArgs {
    /// The key. If it does not exist, it counts as 0.
    pub(crate) key: String,
    /// The number to add. It can be negative.
    #[arg(long, default_value_t = 1, allow_hyphen_values = true)]
    pub(crate) by: i64,
    /// Set a new TTL, for example 30s or 5m. Without it, the key keeps its TTL.
    #[arg(long, allow_hyphen_values = true)]
    pub(crate) ttl: Option<String>,
    #[command(flatten)]
    pub(crate) idempotency: IdempotencyArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ScanArgs {
    /// Only keys with this prefix.
    #[arg(value_name = "PREFIX", conflicts_with_all = ["prefix", "start", "end"])]
    pub(crate) positional: Option<String>,
    /// Only keys with this prefix.
    #[arg(long, conflicts_with_all = ["start", "end"])]
    pub(crate) prefix: Option<String>,
    /// Only keys from this one on, included.
    #[arg(long)]
    pub(crate) start: Option<String>,
    /// Only keys before this one.
    #[arg(long)]
    pub(crate) end: Option<String>,
    /// Print one page with at most this number of keys. With --all, the number per request.
    #[arg(long)]
    pub(crate) limit: Option<u32>,
    /// Print the last key first.
    #[arg(long)]
    pub(crate) reverse: bool,
    /// Print keys without their values.
    #[arg(long)]
    pub(crate) keys_only: bool,
    /// With --keys-only: end each key with a NUL instead of a line end, for `xargs -0`.
    #[arg(long, short = '0', requires = "keys_only")]
    pub(crate) null: bool,
    /// Print the page after that of an earlier scan.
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

#[derive(Debug, Args)]
pub(crate) struct HistoryArgs {
    /// The key.
    pub(crate) key: String,
    /// The maximum number of versions.
    #[arg(long)]
    pub(crate) limit: Option<u32>,
    /// Only versions before this revision.
    #[arg(long, value_name = "REVISION")]
    pub(crate) before: Option<u64>,
    /// Show when and by whom each version was written, also if the output is not a terminal.
    #[arg(long, short)]
    pub(crate) long: bool,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}
