//! The arguments of `concord watch`.

use clap::Args;

use super::{ClientArgs, LevelArgs, ParamArgs};

#[derive(Debug, Args)]
pub(crate) struct WatchArgs {
    /// Only keys with this prefix. Without any selection, all keys.
    #[arg(value_name = "PREFIX", conflicts_with_all = ["key", "prefix", "start", "end", "glob", "pattern"])]
    pub(crate) positional: Option<String>,
    #[command(flatten)]
    pub(crate) selection: SelectionArgs,
    /// Only changes for which this expression is true, for example 'value.price > 100'. A record that stops
    /// matching is not reported, and neither is its later deletion.
    #[arg(long = "where", value_name = "EXPRESSION")]
    pub(crate) only_where: Option<String>,
    /// Also print the previous record.
    #[arg(long)]
    pub(crate) previous: bool,
    /// Start with this revision, if history still contains it. Without it, start with the next change.
    #[arg(long, value_name = "REVISION")]
    pub(crate) from_revision: Option<u64>,
    /// First print each present record as a `put`. The changes follow without a gap.
    #[arg(long, conflicts_with_all = ["from_revision", "only_where", "events"])]
    pub(crate) initial: bool,
    /// Stop after this number of events.
    #[arg(long)]
    pub(crate) limit: Option<u64>,
    #[command(flatten)]
    pub(crate) level: LevelArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

/// Selects the changes of a watch or a subscription.
#[derive(Debug, Args)]
pub(crate) struct SelectionArgs {
    /// Only this key.
    #[arg(long, conflicts_with_all = ["prefix", "start", "end", "glob", "pattern"])]
    pub(crate) key: Option<String>,
    /// Only keys with this prefix.
    #[arg(long, conflicts_with_all = ["start", "end", "glob", "pattern"])]
    pub(crate) prefix: Option<String>,
    /// Only keys from this one on, included.
    #[arg(long, conflicts_with_all = ["glob", "pattern"])]
    pub(crate) start: Option<String>,
    /// Only keys before this one.
    #[arg(long, conflicts_with_all = ["glob", "pattern"])]
    pub(crate) end: Option<String>,
    /// Only keys that match this glob: `*` matches any characters, `?` one character, and `\` escapes the
    /// next one.
    #[arg(long, conflicts_with = "pattern")]
    pub(crate) glob: Option<String>,
    /// Only keys that contain a match of this regular expression.
    #[arg(long)]
    pub(crate) pattern: Option<String>,
    /// Only these kinds of change, comma-separated: put, delete, expire.
    #[arg(long, value_name = "KINDS")]
    pub(crate) events: Option<String>,
    #[command(flatten)]
    pub(crate) params: ParamArgs,
}
