//! The arguments of `concord export`.

use clap::Args;

use crate::args::ClientArgs;

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// Only keys with this prefix.
    pub(crate) prefix: Option<String>,
    /// Read the state at this revision.
    #[arg(long)]
    pub(crate) revision: Option<u64>,
    /// Include keys that are attached to a lease, such as locks and registrations. They can be imported only
    /// while the lease exists.
    #[arg(long)]
    pub(crate) with_leases: bool,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}
