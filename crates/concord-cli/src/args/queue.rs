//! The arguments of `concord queue`.

use clap::{Args, Subcommand};

use super::ClientArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum QueueCommand {
    /// List the first 1,000 queues with the numbers of their jobs, workers and schedules.
    List {
        /// Only queues whose names have this prefix. `ID#` selects those of a tenant.
        #[arg(long)]
        prefix: Option<String>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// List the dead jobs of a queue with their errors. The JSON output also has their values.
    Dead {
        /// The name of the queue.
        queue: String,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Make dead jobs due at once, with all of their attempts.
    Retry(DeadJobsArgs),
    /// Delete dead jobs.
    Delete(DeadJobsArgs),
}

#[derive(Debug, Args)]
pub(crate) struct DeadJobsArgs {
    /// The name of the queue.
    pub(crate) queue: String,
    /// The id of the job.
    #[arg(required_unless_present = "all")]
    pub(crate) id: Option<String>,
    /// All dead jobs of the queue.
    #[arg(long, conflicts_with = "id")]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

impl QueueCommand {
    pub(crate) fn client_args(&self) -> &ClientArgs {
        match self {
            Self::List { client, .. } | Self::Dead { client, .. } => client,
            Self::Retry(args) | Self::Delete(args) => &args.client,
        }
    }
}
