//! The arguments of `concord export`.

use clap::Args;
use concord_kv::undo::When;

use crate::args::ClientArgs;

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// Only keys with this prefix. For the token of a tenant, the default is its namespace.
    #[arg(value_name = "PREFIX", conflicts_with = "prefix")]
    pub(crate) positional: Option<String>,
    /// The same as PREFIX.
    #[arg(long)]
    pub(crate) prefix: Option<String>,
    /// Read the state at this revision.
    #[arg(long)]
    pub(crate) revision: Option<u64>,
    /// Read the state at this time: 10m (ago), or 2026-11-22T05:49:09Z.
    #[arg(long, value_name = "TIME", conflicts_with = "revision")]
    pub(crate) at: Option<When>,
    /// Include keys that are attached to a lease, such as locks and registrations. They can be imported only
    /// while the lease exists.
    #[arg(long)]
    pub(crate) with_leases: bool,
    /// Export the keys that the token may read. Without this option, the command fails unless it may read all of them.
    #[arg(long)]
    pub(crate) partial: bool,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}
