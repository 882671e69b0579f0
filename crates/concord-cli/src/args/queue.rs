//! The arguments of `concord queue`.

use clap::{Args, Subcommand};

use super::{ClientArgs, any_duration};

#[derive(Debug, Subcommand)]
pub(crate) enum QueueCommand {
    /// List all queues with the numbers of their jobs, workers and schedules.
    List {
        /// Only queues whose names have this prefix. `ID#` selects those of a tenant.
        #[arg(long)]
        prefix: Option<String>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// List the first jobs of a queue that are in one state. The JSON output also has their values.
    Jobs {
        #[command(flatten)]
        args: QueueArgs,
        /// The state of the jobs.
        #[arg(long, default_value = "waiting", value_parser = ["waiting", "running", "dead"])]
        state: String,
        /// All jobs in that state, instead of the first 100.
        #[arg(long)]
        all: bool,
    },
    /// Show a job: its state, attempts, due time, last error and value.
    Show(JobArgs),
    /// Add a job.
    Add(AddJobArgs),
    /// Cancel a job in any state. A running job can no longer complete.
    Cancel(JobArgs),
    /// Delete the waiting and the dead jobs of a queue. Running jobs continue, and schedules stay.
    ///
    /// Without --yes, it only counts them.
    Clear {
        #[command(flatten)]
        args: QueueArgs,
        /// Only the jobs in this state.
        #[arg(long, value_parser = ["waiting", "dead"])]
        state: Option<String>,
        /// Delete the jobs.
        #[arg(long)]
        yes: bool,
    },
    /// Keep the workers of a queue from starting jobs. Running jobs continue.
    Pause(QueueArgs),
    /// End the pause of a queue.
    Resume(QueueArgs),
    /// List the schedules of a queue with their next ticks.
    Schedules(QueueArgs),
    /// Delete a schedule. Its jobs stay.
    Unschedule {
        #[command(flatten)]
        args: QueueArgs,
        /// The name of the schedule.
        name: String,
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
pub(crate) struct QueueArgs {
    /// The name of the queue.
    pub(crate) queue: String,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct JobArgs {
    /// The name of the queue.
    pub(crate) queue: String,
    /// The id of the job.
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct AddJobArgs {
    /// The name of the queue.
    pub(crate) queue: String,
    /// The value of the job as JSON, for example '{"to": "ada"}' or '"text"'.
    #[arg(allow_negative_numbers = true)]
    pub(crate) value: String,
    /// The id of the job. Nothing is added while a job has it.
    #[arg(long)]
    pub(crate) id: Option<String>,
    /// Make the job due after this time, for example 10m.
    #[arg(long, value_parser = any_duration, value_name = "TIME")]
    pub(crate) after: Option<std::time::Duration>,
    /// Replace a waiting job with this id.
    #[arg(long, requires = "id")]
    pub(crate) replace: bool,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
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
            Self::Jobs { args, .. }
            | Self::Clear { args, .. }
            | Self::Pause(args)
            | Self::Resume(args)
            | Self::Schedules(args)
            | Self::Unschedule { args, .. } => &args.client,
            Self::Show(args) | Self::Cancel(args) => &args.client,
            Self::Add(args) => &args.client,
            Self::Retry(args) | Self::Delete(args) => &args.client,
        }
    }
}
