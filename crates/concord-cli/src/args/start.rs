//! The arguments of `concord start` and `concord config`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueHint};

/// `concord config ...`
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Report all errors in a configuration, with their lines.
    Check(Box<ConfigArgs>),
    /// Print the effective value of every setting. Secrets are hidden.
    Show(Box<ConfigArgs>),
    /// Print a reference of all settings as Markdown.
    Reference,
}

/// The configuration that `concord config` reads.
#[derive(Clone, Debug, Args)]
pub(crate) struct ConfigArgs {
    /// The TOML file with the settings. It takes precedence over --config.
    #[arg(value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub(crate) file: Option<PathBuf>,
    /// The flags of `concord start`.
    #[command(flatten)]
    pub(crate) start: StartArgs,
}

/// Settings of a node on the command line. They take precedence over the environment and the file. All values
/// are text here: the configuration validates them, and names the flag in its errors.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct StartArgs {
    /// A TOML file with settings.
    #[arg(long, env = "CONCORD_CONFIG", value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub(crate) config: Option<PathBuf>,
    /// A set of defaults: dev (open and readable) or prod (everything closed unless configured).
    #[arg(long)]
    pub(crate) profile: Option<String>,
    /// The data directory of the node [default: ./data].
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub(crate) data_dir: Option<String>,
    /// The id of this node in its cluster, from 1. It is stored with the data.
    #[arg(long, value_name = "N")]
    pub(crate) node_id: Option<String>,
    /// The address of the HTTP listener. Port 0 selects a free port [default: 127.0.0.1:4000].
    #[arg(long, value_name = "ADDR")]
    pub(crate) http: Option<String>,
    /// The address of the listener for clients of etcd [default: none].
    #[arg(long, value_name = "ADDR")]
    pub(crate) etcd: Option<String>,
    /// The address for connections between nodes [default: none, a cluster of one node].
    #[arg(long, value_name = "ADDR")]
    pub(crate) peer: Option<String>,
    /// The address at which the other nodes reach this one, if it differs from the listener.
    #[arg(long, value_name = "ADDR")]
    pub(crate) advertise: Option<String>,
    /// The peer addresses of all nodes that form the cluster, including this one.
    #[arg(long, value_delimiter = ',', value_name = "A,B,C", conflicts_with = "join")]
    pub(crate) seeds: Vec<String>,
    /// The peer address of a member of the cluster to join.
    #[arg(long, value_name = "ADDR")]
    pub(crate) join: Option<String>,
    /// The address for gossip (UDP), by which nodes can find this cluster [default: none].
    #[arg(long, value_name = "ADDR")]
    pub(crate) gossip: Option<String>,
    /// The gossip addresses (UDP) of other nodes.
    #[arg(long, value_delimiter = ',', value_name = "A,B,C")]
    pub(crate) gossip_seeds: Vec<String>,
    /// Join the cluster of a member that gossip finds.
    #[arg(long, conflicts_with_all = ["join", "seeds"])]
    pub(crate) discover: bool,
    /// Join as a read replica, which serves clients but never votes.
    #[arg(long)]
    pub(crate) replica: bool,
    /// Find other nodes by a DNS name in --seeds, or else by multicast. N new nodes form a cluster, and later ones join it.
    #[arg(long, value_name = "N", conflicts_with_all = ["join", "discover"])]
    pub(crate) expect: Option<String>,
    /// A file with the secret that the nodes of the cluster share.
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub(crate) cluster_secret_file: Option<String>,
    /// Compress values (true) or not (false), unless a write overrides it [default: true].
    #[arg(long, value_name = "BOOL")]
    pub(crate) compression: Option<String>,
    /// The log format: for people (human) or for programs (json).
    #[arg(long, value_name = "FORMAT")]
    pub(crate) log_format: Option<String>,
    /// The log filter, for example `info` or `concord_raft=debug,info`.
    #[arg(long, value_name = "FILTER")]
    pub(crate) log: Option<String>,
}
