//! The arguments of `concord rollback`, `concord revert` and `concord changes`.

use std::ops::RangeInclusive;

use clap::{ArgGroup, Args};
use concord_kv::Revision;
use concord_kv::undo::{PlanId, When};

use super::ClientArgs;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("state").required(true).args(["to_revision", "to"]))]
pub(crate) struct RollbackArgs {
    /// Roll back the keys with this prefix.
    #[arg(value_name = "PREFIX", conflicts_with = "prefix")]
    pub(crate) positional: Option<String>,
    /// The same as PREFIX.
    #[arg(long)]
    pub(crate) prefix: Option<String>,
    /// Accept a prefix that ends in a letter or digit, although `web` also covers the keys of `web-admin/`.
    #[arg(long, conflicts_with_all = ["key", "all"])]
    pub(crate) open_prefix: bool,
    /// Roll back this key.
    #[arg(long, conflicts_with_all = ["positional", "prefix", "all"])]
    pub(crate) key: Option<String>,
    /// Roll back all keys.
    #[arg(long)]
    pub(crate) all: bool,
    /// Restore the state at this revision.
    #[arg(long, value_name = "REVISION")]
    pub(crate) to_revision: Option<u64>,
    /// Restore the state at this time: 10m (ago), or 2026-11-22T05:49:09Z.
    #[arg(long, value_name = "TIME")]
    pub(crate) to: Option<When>,
    #[command(flatten)]
    pub(crate) undo: UndoArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RevertArgs {
    /// The revision of the request, as `concord changes` shows it, or FIRST..LAST with both ends included.
    #[arg(value_parser = revisions)]
    pub(crate) revision: RangeInclusive<Revision>,
    /// Only keys with this prefix.
    #[arg(value_name = "PREFIX", conflicts_with = "prefix")]
    pub(crate) positional: Option<String>,
    /// The same as PREFIX.
    #[arg(long)]
    pub(crate) prefix: Option<String>,
    /// With --yes, skip the keys that have changed since, and write the others. Otherwise exit with 5 for such a key.
    #[arg(long)]
    pub(crate) partial: bool,
    #[command(flatten)]
    pub(crate) undo: UndoArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

fn revisions(text: &str) -> Result<RangeInclusive<Revision>, &'static str> {
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    let number = |text: &str| {
        text.parse()
            .map(Revision::new)
            .map_err(|_| "write a revision, or FIRST..LAST such as 104..113")
    };
    Ok(number(first)?..=number(last)?)
}

/// The options of every undo.
#[derive(Debug, Args)]
pub(crate) struct UndoArgs {
    /// Only show what would be created, changed, deleted and skipped.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for a confirmation.
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Do not ask, and make exactly the writes of the dry run that showed this plan. Otherwise exit with 5.
    #[arg(long, value_name = "PLAN")]
    pub(crate) confirm: Option<PlanId>,
    /// Use several revisions if the writes do not fit into one. Other clients can then see a part of them.
    #[arg(long)]
    pub(crate) batches: bool,
    /// List at most this many written keys, and as many skipped ones [default: 20 on a terminal, otherwise all].
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<usize>,
}

#[derive(Debug, Args)]
pub(crate) struct ChangesArgs {
    /// Only keys with this prefix.
    #[arg(value_name = "PREFIX", conflicts_with = "prefix")]
    pub(crate) positional: Option<String>,
    /// The same as PREFIX.
    #[arg(long)]
    pub(crate) prefix: Option<String>,
    /// List the deleted and expired keys instead of revisions.
    #[arg(long, conflicts_with_all = ["before", "at"])]
    pub(crate) deleted: bool,
    /// The maximum number of revisions or keys.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) limit: u64,
    /// Only revisions before this one.
    #[arg(long, value_name = "REVISION", conflicts_with = "at")]
    pub(crate) before: Option<u64>,
    /// Only revisions up to this time: 3d (ago), or 2026-11-22T05:49:09Z.
    #[arg(long, value_name = "TIME")]
    pub(crate) at: Option<When>,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}
