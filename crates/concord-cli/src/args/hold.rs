//! The arguments of `concord lock`, `election` and `registry`.

use clap::{Args, Subcommand};

use super::{ClientArgs, LevelArgs, any_duration, positive_duration};

/// How a lock or a leadership is held.
#[derive(Clone, Debug, Args)]
pub(crate) struct HoldArgs {
    /// How long after a crash of this process others can take over, for example 30s.
    #[arg(long, default_value = "10s")]
    pub(crate) ttl: String,
    /// Wait up to this time, for example 5m or 0s. Without it, wait without limit.
    #[arg(long, value_parser = any_duration)]
    pub(crate) wait: Option<std::time::Duration>,
    /// How long the command and its processes may take to exit after SIGTERM, before they are killed. That applies
    /// after the loss, and to processes that outlast the command after a signal. Without it, they get 5s, but only a
    /// twentieth of the TTL if the lease cannot be renewed: the next holder must not start beside them.
    #[arg(long, value_parser = any_duration)]
    pub(crate) grace: Option<std::time::Duration>,
}

#[derive(Debug, Args)]
pub(crate) struct LockArgs {
    /// The name of the lock. The word `list` without a command lists all locks, with their holders and waiters.
    pub(crate) name: String,
    /// With `list`: only locks whose names start with this prefix. ID# selects those of a tenant.
    #[arg(long, conflicts_with = "command")]
    pub(crate) prefix: Option<String>,
    /// A text about the holder that others can read. Without it, the id of this process and the name of this machine.
    #[arg(long)]
    pub(crate) owner: Option<String>,
    #[command(flatten)]
    pub(crate) hold: HoldArgs,
    /// The command with its arguments, after `--`. The variable CONCORD_LOCK_TOKEN contains the fencing
    /// token.
    #[arg(last = true)]
    pub(crate) command: Vec<std::ffi::OsString>,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct CampaignArgs {
    /// The name of the election.
    pub(crate) name: String,
    /// A text about the leader that others can read, for example its address.
    pub(crate) value: String,
    #[command(flatten)]
    pub(crate) hold: HoldArgs,
    /// A command to run while leading, after `--`. Without it, leads until interrupted. The variable
    /// CONCORD_ELECTION_TOKEN contains the fencing token.
    #[arg(last = true)]
    pub(crate) command: Vec<std::ffi::OsString>,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ElectionCommand {
    /// Campaign in an election, wait for the leadership, and lead.
    Campaign(Box<CampaignArgs>),
    /// Print the current leader and each later one, until stopped.
    Observe {
        /// The name of the election.
        name: String,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Print the current leader.
    Leader {
        /// The name of the election.
        name: String,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// List the elections that have a leader.
    List {
        #[command(flatten)]
        client: ClientArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct RegisterArgs {
    /// The name of the service.
    pub(crate) service: String,
    /// The name of the instance. It is unique within the service.
    pub(crate) instance: String,
    /// A text about the instance that others can read, for example its address.
    pub(crate) value: String,
    /// How long the instance stays registered after a crash of this process, for example 30s.
    #[arg(long, default_value = "10s")]
    pub(crate) ttl: String,
    /// How long the command and its processes may take to exit after SIGTERM, before they are killed. That applies
    /// after a removal of the instance, and to processes that outlast the command after a signal. Without it, 5s.
    #[arg(long, value_parser = any_duration, requires = "command")]
    pub(crate) grace: Option<std::time::Duration>,
    /// List the instance only while this address answers: `http://HOST:PORT/PATH` with a status from 200 to 299, or
    /// `tcp://HOST:PORT`, which notices no hang. Up to three redirects to the same host and port are followed. Three
    /// failures in a row unlist the instance until the next success, and `list --states` shows their cause.
    #[arg(long, value_name = "URL")]
    pub(crate) check: Option<String>,
    /// The time from the start of one check to the start of the next.
    #[arg(long, default_value = "1s", value_parser = positive_duration, requires = "check")]
    pub(crate) check_interval: std::time::Duration,
    /// How long a check may take before it fails.
    #[arg(long, default_value = "5s", value_parser = positive_duration, requires = "check")]
    pub(crate) check_timeout: std::time::Duration,
    /// A command with its arguments, after `--`. The instance is listed while it runs. At a signal to end, the instance
    /// is deregistered first. SIGHUP only goes to the command.
    #[arg(last = true)]
    pub(crate) command: Vec<std::ffi::OsString>,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// The name of the service.
    pub(crate) service: String,
    /// The name of the instance.
    pub(crate) instance: String,
    /// A text for other operators, of up to 1,024 bytes. It is added to the reason of an earlier drain.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
    /// Let the instance return after this time, for example 2h. Without it, it stays drained until `undrain`.
    /// Of two drains, the longer one counts.
    #[arg(long)]
    pub(crate) ttl: Option<String>,
    /// Drain the instance even if no other instance serves.
    #[arg(long)]
    pub(crate) allow_last: bool,
    /// How long to wait until the instance has left the list. After that the command fails, and the mark stays.
    #[arg(long, default_value = "30s", value_parser = any_duration)]
    pub(crate) wait: std::time::Duration,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RegistryCommand {
    /// Register an instance until interrupted, or while a command runs.
    Register(Box<RegisterArgs>),
    /// Take an instance out of the list, and let its process run. A mark keeps it out, also after a restart.
    Drain(Box<DrainArgs>),
    /// Remove the mark of a drained instance. It returns to the list unless its check fails.
    Undrain {
        /// The name of the service.
        service: String,
        /// The name of the instance.
        instance: String,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// List the instances of a service that serve. Without a service, count the instances of each by their states.
    List {
        /// The name of the service.
        service: Option<String>,
        /// Only services whose names start with this prefix. ID# selects those of a tenant.
        #[arg(long, conflicts_with = "service")]
        prefix: Option<String>,
        /// List all instances of the service with their states, also those that fail or are drained.
        #[arg(long, requires = "service", conflicts_with = "prefix")]
        states: bool,
        #[command(flatten)]
        level: LevelArgs,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Print the instances of a service, and again after changes, until stopped.
    Watch {
        /// The name of the service.
        service: String,
        #[command(flatten)]
        level: LevelArgs,
        #[command(flatten)]
        client: ClientArgs,
    },
}
