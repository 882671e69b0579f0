//! The arguments of `concord cluster`.

use clap::{Args, Subcommand};
use concord_input::size;

use super::{ClientArgs, IdempotencyArgs, positive_duration};

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Add a running node that belongs to no cluster, as a learner.
    Add {
        /// The node's peer address.
        address: String,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Promote a learner that has caught up to a voter.
    Promote(MemberArgs),
    /// Remove a member from the cluster permanently. Its id cannot be used again.
    Remove(MemberArgs),
    /// Replace a member by a learner, which becomes a voter, in one step.
    Replace {
        /// The id of the member to remove.
        leaving: u64,
        /// The id of the learner that takes its place.
        joining: u64,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Remove the node at the endpoint from the cluster, and stop it. A standby gets its vote, if there is one.
    Leave(ClientArgs),
    /// Show the number of voters and how many failures the cluster survives, or set the number.
    Voters {
        /// The number of voters that the leader keeps. With `all`, every member votes.
        #[arg(value_parser = ["3", "5", "7", "all"])]
        number: Option<String>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Transfer leadership to another voter.
    Transfer {
        /// The id of the new leader. Without it, the cluster chooses one.
        node_id: Option<u64>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Take a snapshot now. Waits for it for up to ten minutes.
    Snapshot(ClientArgs),
    /// Compact history before a revision.
    Compact {
        /// The oldest revision to keep.
        revision: u64,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Show the size of the store and its limit, or set the limit.
    Limit {
        /// The new limit, for example 512MiB or 2GiB. With `auto`, the limit follows the memory of the voters.
        #[arg(value_name = "SIZE", value_parser = bound_of_size)]
        limit: Option<Bound>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Show or change the replicated settings of the cluster.
    #[command(args_conflicts_with_subcommands = true)]
    Settings {
        #[command(subcommand)]
        change: Option<SettingsCommand>,
        #[command(flatten)]
        client: ClientArgs,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum SettingsCommand {
    /// Change the given settings. All others stay the same.
    Set(Box<SettingsArgs>),
}

/// New settings.
#[derive(Debug, Args)]
#[group(skip)]
#[command(group = clap::ArgGroup::new("changes").required(true).multiple(true)
    .args(["value_bytes_max", "keep", "keep_revisions", "keep_bytes"]))]
pub(crate) struct SettingsArgs {
    /// The maximum size of a value in bytes.
    #[arg(long, value_name = "BYTES")]
    pub(crate) value_bytes_max: Option<u64>,
    /// How long history is kept, for example 1h. `none` removes the limit.
    #[arg(long, value_name = "TIME", value_parser = bound_of_time)]
    pub(crate) keep: Option<Bound>,
    /// How many revisions of history are kept. `none` removes the limit.
    #[arg(long, value_name = "N", value_parser = bound)]
    pub(crate) keep_revisions: Option<Bound>,
    /// How many bytes of history are kept. `none` removes the limit.
    #[arg(long, value_name = "BYTES", value_parser = bound)]
    pub(crate) keep_bytes: Option<Bound>,
    #[command(flatten)]
    pub(crate) idempotency: IdempotencyArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

/// A limit, or `none`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bound(pub(crate) Option<u64>);

fn bound(text: &str) -> Result<Bound, String> {
    match text {
        "none" => Ok(Bound(None)),
        number => number
            .parse()
            .map(|number| Bound(Some(number)))
            .map_err(|_| "must be a whole number or `none`".to_owned()),
    }
}

fn bound_of_size(text: &str) -> Result<Bound, String> {
    if text == "auto" {
        return Ok(Bound(None));
    }
    let bytes = size::parse(text)
        .ok_or("must be `auto`, or a whole number of bytes, KiB, MiB, GiB or TiB, such as 512MiB")?;
    Ok(Bound(Some(bytes)))
}

fn bound_of_time(text: &str) -> Result<Bound, String> {
    match text {
        "none" => Ok(Bound(None)),
        time => {
            let millis = u64::try_from(positive_duration(time)?.as_millis());
            Ok(Bound(Some(millis.unwrap_or(u64::MAX))))
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct MemberArgs {
    /// The id of the node.
    pub(crate) node_id: u64,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}
