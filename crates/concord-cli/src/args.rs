//! The types of the command line, from which `concord --help` is generated.
//!
//! This module defines only arguments and their defaults. Each command is implemented in the file with its
//! name.

use std::convert::Infallible;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};
use concord_auth::TokenId;
use concord_core::limits::IDEMPOTENCY_KEY_BYTES_MAX;
use concord_query::duration;
use reqwest::header::HeaderValue;

mod access;
mod audit;
mod backup;
mod bench;
mod cert;
mod checks;
mod cluster;
mod context;
mod diff;
mod directory;
mod fitted;
mod groups;
mod hold;
mod index;
mod input;
mod key;
mod lease;
mod output_format;
mod params;
mod query;
mod queue;
mod settings;
mod shortened;
mod start;
mod subscription;
mod suggest;
mod tenant;
mod tls;
mod top;
mod transfer;
mod undo;
mod user;
mod watch;

pub(crate) use self::access::{AclCommand, CanIArgs, ExplainAccessArgs, RoleCommand, TakeArgs, TokenCommand};
pub(crate) use self::audit::{
    AuditCommand, AuditDirArgs, AuditExportArgs, AuditFilterArgs, AuditQueryArgs, AuditVerifyArgs,
};
pub(crate) use self::backup::{
    BackupCommand, CleanupArgs, CreateBackupArgs, DoctorArgs, EncryptionArgs, LocalArgs, RecoverArgs,
    RestoreArgs,
};
pub(crate) use self::bench::BenchArgs;
pub(crate) use self::cert::{
    CaArgs, CertArgs, CertCommand, CertOutArgs, ClientCertArgs, HttpsCertArgs, NodeCertArgs, SignerArgs,
};
pub(crate) use self::checks::{check_values, has_variable, without_empty_variables};
pub(crate) use self::cluster::{Bound, ClusterCommand, SettingsArgs, SettingsCommand};
pub(crate) use self::context::ContextCommand;
pub(crate) use self::diff::DiffArgs;
pub use self::directory::ServeArgs;
pub(crate) use self::directory::{AcceptMoveArgs, ConsoleArgs, DIR};
pub(crate) use self::fitted::fitted;
pub(crate) use self::hold::{
    CampaignArgs, DrainArgs, ElectionCommand, HoldArgs, LockArgs, RegisterArgs, RegistryCommand,
};
pub(crate) use self::index::{IndexCommand, LookupArgs};
pub(crate) use self::input::{InputArgs, InputFormat};
pub(crate) use self::key::{
    ConditionArgs, DeleteArgs, FormatArgs, GetArgs, HistoryArgs, IncrArgs, KeyArgs, PutArgs, PutManyArgs,
    ScanArgs, TouchArgs, TxnArgs,
};
pub(crate) use self::lease::{LeaseCommand, PageArgs};
pub(crate) use self::output_format::asks_for_json;
pub(crate) use self::params::ParamArgs;
pub(crate) use self::query::QueryArgs;
pub(crate) use self::queue::{AddJobArgs, DeadJobsArgs, QueueCommand};
pub(crate) use self::settings::{MirrorArgs, Prefix, RunArgs};
pub(crate) use self::shortened::shortened;
pub(crate) use self::start::{ConfigArgs, ConfigCommand, StartArgs};
pub(crate) use self::subscription::{ConsumeArgs, SubscriptionCommand};
pub(crate) use self::suggest::{suggest_command, suggest_separator};
pub(crate) use self::tenant::{CreateTenantArgs, ExportFormat, QuotaName, TenantCommand};
pub(crate) use self::tls::{TlsArgs, TlsBeforeArgs};
pub(crate) use self::top::TopArgs;
pub(crate) use self::transfer::{ExportArgs, ImportArgs};
pub(crate) use self::undo::{ChangesArgs, RevertArgs, RollbackArgs, UndoArgs};
pub(crate) use self::user::UserArgs;
pub(crate) use self::watch::{SelectionArgs, WatchArgs};

/// A strongly consistent key-value store: the server, and a client for running clusters.
#[derive(Debug, Parser)]
#[command(name = "concord", version, arg_required_else_help = true, after_help = EXIT_CODES)]
#[command(mut_subcommands = directory::with_dir)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) before: BeforeArgs,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The flags of [`ClientArgs`], given before the command.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct BeforeArgs {
    /// The cluster to use, by its name in the contexts file.
    #[arg(long, value_name = "NAME", help_heading = "Connection")]
    pub(crate) context: Option<String>,
    /// The endpoints of the nodes, comma-separated.
    #[arg(long, value_delimiter = ',', help_heading = "Connection")]
    pub(crate) endpoints: Option<Vec<String>>,
    #[arg(long, value_name = "DIR", help = directory::DIR_HELP, help_heading = "Connection")]
    pub(crate) dir: Option<PathBuf>,
    /// The total time limit for the request, including retries.
    #[arg(long, value_parser = positive_duration, help_heading = "Connection")]
    pub(crate) timeout: Option<std::time::Duration>,
    /// The output format: for people, or for programs.
    #[arg(long, short, value_enum, help_heading = "Connection")]
    pub(crate) output: Option<Output>,
    #[command(flatten)]
    pub(crate) tls: TlsBeforeArgs,
    /// A file with the token to use.
    #[arg(long, value_name = "PATH", help_heading = "Connection")]
    pub(crate) token_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) login: UserArgs,
}

const EXIT_CODES: &str = "\
Exit codes: 0 done, 1 failed, 2 wrong usage, 3 not found, 4 invalid request, 5 condition failed, \
6 denied, 7 unavailable (nothing written), 8 outcome unknown, 9 over a limit, 10 storage.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node. Without flags: one node, ./data, HTTP on 127.0.0.1:4000.
    Start(Box<StartArgs>),
    /// Run a node with the flags and the data directory of etcd. `concord etcd --help` lists the flags.
    Etcd,
    /// Show the status of a node and its cluster.
    Status(ClientArgs),
    /// Whether a node can serve: it has a leader and has caught up. Exits with 7 if not.
    Ready(ReadyArgs),
    /// Check quorum, members, lag, memory, disks, certificates and backups, and say what to do. Exits with 1 if the
    /// cluster is degraded, and with 7 if it is unavailable.
    Health(ClientArgs),
    /// List the members of the cluster.
    Members(ClientArgs),
    /// Show a live picture of the cluster: leader, lag, throughput and latency.
    Top(TopArgs),
    /// Serve the web console for a data directory, on 127.0.0.1 and at a secret address, until stopped.
    Console(ConsoleArgs),
    /// Serve HTTP on the Unix socket DIR/http.sock, in the background, until no client is left. Exits with 0 as soon as a
    /// process serves it.
    Serve(ServeArgs),
    /// Record that a data directory was moved and is no copy, so that it continues its backups, archive and audit log.
    /// Also accepts a new folder at its backup.dir.
    AcceptMove(AcceptMoveArgs),
    /// Measure the speed of the cluster from here: many callers read and write, and each answer is checked.
    /// Deletes its keys afterwards.
    Bench(BenchArgs),
    /// Read keys.
    Get(GetArgs),
    /// Write a key.
    Put(PutArgs),
    /// Write many keys at one revision, or none of them: one JSON object a line.
    PutMany(PutManyArgs),
    /// Print records as lines of JSON, all at one revision, in the format that `import` reads.
    Export(ExportArgs),
    /// Write any number of records from lines of JSON.
    Import(ImportArgs),
    /// Compare keys between two revisions, times, clusters or export files.
    Diff(DiffArgs),
    /// Compare, then run one of two lists of steps, all at one revision.
    Txn(TxnArgs),
    /// Delete one key, several, or all with a prefix, at one revision.
    Delete(DeleteArgs),
    /// Set or remove the TTL of keys.
    Touch(TouchArgs),
    /// Add to an integer atomically.
    Incr(IncrArgs),
    /// List keys in order.
    Scan(ScanArgs),
    /// Show the remaining TTL of a key.
    Ttl(KeyArgs),
    /// List the versions of a key that history still contains.
    History(HistoryArgs),
    /// List the recent revisions of keys, with their times and authors.
    Changes(ChangesArgs),
    /// Return keys to their state at a revision or a time, as one new revision.
    Rollback(Box<RollbackArgs>),
    /// Undo one revision, or the range FIRST..LAST. If a key has changed since, it needs a confirmation or --partial.
    Revert(Box<RevertArgs>),
    /// Print changes of keys as they happen, until stopped.
    Watch(Box<WatchArgs>),
    /// Start a program with the keys under some prefixes as environment variables.
    Run(Box<RunArgs>),
    /// Keep a file current: one value, the keys under some prefixes, or the instances of a service. Run a command after each change.
    Mirror(Box<MirrorArgs>),
    /// Manage leases. When a lease expires, its keys are deleted.
    #[command(subcommand)]
    Lease(LeaseCommand),
    /// Find, count or delete records by their keys and values.
    Query(Box<QueryArgs>),
    /// Manage secondary indexes, and find records by their values.
    #[command(subcommand)]
    Index(IndexCommand),
    /// Run a command while holding a lock, and stop it if the lock is lost. `lock list` shows holders and waiters.
    Lock(Box<LockArgs>),
    /// Campaign in an election, or show its leader.
    #[command(subcommand)]
    Election(ElectionCommand),
    /// Register an instance of a service while this command runs, or find or drain instances.
    #[command(subcommand)]
    Registry(RegistryCommand),
    /// Show and pause queues, and list, add, cancel or retry their jobs.
    #[command(subcommand)]
    Queue(QueueCommand),
    /// Manage durable subscriptions: named positions in the change log that the cluster stores.
    #[command(subcommand)]
    Subscription(SubscriptionCommand),
    #[command(flatten)]
    Policy(PolicyCommand),
    /// Show the principal of the current token and its permissions.
    Whoami(ClientArgs),
    /// Check whether the current token allows an action at a key.
    CanI(CanIArgs),
    /// Explain the permissions of a token at a key.
    ExplainAccess(ExplainAccessArgs),
    /// Show or change the cluster: members, leadership, snapshots, compaction, access.
    #[command(subcommand)]
    Cluster(UnderCluster),
    /// Search the audit log, or verify that it is unchanged.
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Create certificates for TLS: for an authority, nodes and clients, or a self-signed one for development.
    Cert(CertArgs),
    /// Manage backups. Each contains all replicated data at one revision.
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Create a new cluster of one node from a survivor, after a permanent loss of the quorum.
    Recover(RecoverArgs),
    /// Check a data directory: verify every checksum and explain the contents. Changes nothing.
    Doctor(DoctorArgs),
    /// Check or print the configuration of a node, without starting it.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Manage contexts: named clusters and how to reach them. They are stored in the file that
    /// CONCORD_CONTEXTS names, or in concord/contexts.toml in your configuration directory (~/.config).
    #[command(subcommand)]
    Context(ContextCommand),
    /// Print a completion script for a shell.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Print the manual page, for `man`.
    Man {
        /// Write the pages of all commands into this directory instead.
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
}

/// The commands for the policy. They work with and without the word `cluster` before them.
#[derive(Debug, Subcommand)]
pub(crate) enum PolicyCommand {
    /// Manage tokens, by which callers authenticate.
    #[command(subcommand)]
    Token(TokenCommand),
    /// Manage roles: named sets of permissions for tokens.
    #[command(subcommand)]
    Role(RoleCommand),
    /// Manage ACLs, which narrow a role to some keys.
    #[command(subcommand)]
    Acl(AclCommand),
    /// Manage tenants: their namespaces, quotas and usage.
    #[command(subcommand)]
    Tenant(TenantCommand),
}

/// The commands after the word `cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum UnderCluster {
    /// Show the status of a node and its cluster.
    Status(ClientArgs),
    /// List the members of the cluster.
    Members(ClientArgs),
    /// Remove all members permanently, except read replicas and those at these peer addresses. Run it before you stop
    /// their nodes.
    Keep {
        /// The peer addresses of the members that stay, as `concord members` shows them.
        #[arg(required = true)]
        addresses: Vec<String>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Recover a cluster that has lost its quorum for good, from the newest log among its running nodes.
    ///
    /// Without --yes, it only shows what may be lost. It is refused while a quorum answers. The other nodes join the
    /// recovered cluster by themselves. If no node runs, use `concord recover`.
    Recover {
        /// Perform the recovery. Writes that reached only the missing voters are lost.
        #[arg(long)]
        yes: bool,
        /// The node whose log the plan keeps. The recovery is refused if that has changed. Without it, the recovery is
        /// refused if a silent node is known to have a newer log.
        #[arg(long, value_name = "NODE", requires = "yes")]
        survivor: Option<u64>,
        /// Give up the writes that the archive or a read replica has, and that node lacks. Without it, such writes make the
        /// recovery fail.
        #[arg(long, requires = "yes")]
        discard_newer: bool,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Compare the clusters of a deployment that has more than one, and keep one of them.
    ///
    /// Without --keep, it shows their data, and asks on a terminal. The chosen cluster continues above the revisions of all.
    /// The nodes of the others keep their files in `given-up-ID`, and join it without a vote. If it is interrupted, no node
    /// serves until you run it again.
    Choose {
        /// The id of the cluster to keep.
        #[arg(long, value_name = "CLUSTER", requires = "yes")]
        keep: Option<String>,
        /// The plan that was shown for that cluster. The choice is refused if its facts have changed.
        #[arg(long, requires = "keep")]
        plan: Option<String>,
        /// Give up the writes of the other clusters.
        #[arg(long, requires = "keep")]
        yes: bool,
        #[command(flatten)]
        client: ClientArgs,
    },
    #[command(flatten)]
    Change(ClusterCommand),
    #[command(flatten)]
    Policy(PolicyCommand),
}

/// How a client reaches the cluster, and how it prints results.
#[derive(Clone, Debug, Args)]
pub(crate) struct ClientArgs {
    /// The cluster to use, by its name in the contexts file: see `concord context --help`.
    #[arg(
        long,
        env = "CONCORD_CONTEXT",
        value_name = "NAME",
        help_heading = "Connection"
    )]
    pub(crate) context: Option<String>,
    /// The endpoints of the nodes, comma-separated. If a node does not answer, the next one is tried.
    #[arg(
        long,
        env = "CONCORD_ENDPOINTS",
        value_delimiter = ',',
        default_value = "127.0.0.1:4000",
        help_heading = "Connection"
    )]
    pub(crate) endpoints: Vec<String>,
    /// The data directory to use instead: see `directory::with_dir`.
    #[arg(skip)]
    pub(crate) dir: Option<PathBuf>,
    /// The total time limit for the request, including retries, for example 500ms, 10s, 1m.
    #[arg(
        long,
        env = "CONCORD_TIMEOUT",
        default_value = "10s",
        value_parser = positive_duration,
        help_heading = "Connection"
    )]
    pub(crate) timeout: std::time::Duration,
    /// The output format: for people, or for programs.
    #[arg(
        long,
        short,
        env = "CONCORD_OUTPUT",
        value_enum,
        default_value_t,
        help_heading = "Connection"
    )]
    pub(crate) output: Output,
    #[command(flatten)]
    pub(crate) tls: TlsArgs,
    /// A file with the token to use. Without it, the token in the variable `CONCORD_TOKEN` is used. A command with no
    /// token, user or client certificate reads the file that `CONCORD_TOKEN_FILE` names. There is no flag for the token
    /// itself, because other users could see it in the list of processes.
    #[arg(long, value_name = "PATH", help_heading = "Connection")]
    pub(crate) token_file: Option<PathBuf>,
    /// Whether `CONCORD_TOKEN_FILE` belongs to the cluster of this command.
    #[arg(skip)]
    pub(crate) may_use_token_file_variable: bool,
    /// The context whose token or password the command does not send, because it has other endpoints.
    #[arg(skip)]
    pub(crate) withheld_context: Option<String>,
    #[command(flatten)]
    pub(crate) login: Box<UserArgs>,
}

/// The idempotency key of a write.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct IdempotencyArgs {
    /// The idempotency key. Requests with the same key are applied once, even by several runs of this
    /// command. Without it, each run uses its own key.
    #[arg(long, value_name = "KEY", value_parser = idempotency_key)]
    pub(crate) idempotency_key: Option<HeaderValue>,
}

fn idempotency_key(text: &str) -> Result<HeaderValue, String> {
    let key =
        HeaderValue::from_bytes(text.as_bytes()).map_err(|_| "must have no control characters".to_owned())?;
    if (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&text.len()) {
        Ok(key)
    } else {
        Err(format!("must be 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes"))
    }
}

/// The output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Tables and plain values.
    #[default]
    Table,
    /// One JSON value.
    Json,
}

/// The consistency of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Consistency {
    /// Linearizable.
    Strong,
    /// Linearizable: the default.
    Leader,
    /// The state that the node has applied. It may be stale.
    Eventual,
}

impl Consistency {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Strong => "strong",
            Self::Leader => "leader",
            Self::Eventual => "eventual",
        }
    }
}

/// Options of reads.
#[derive(Clone, Debug, Args)]
pub(crate) struct ReadArgs {
    /// The consistency of the read. The default of the node is `leader`.
    #[arg(long, value_enum)]
    pub(crate) consistency: Option<Consistency>,
    /// Read the state at this revision instead of the current one.
    #[arg(long)]
    pub(crate) revision: Option<u64>,
    /// Read the state at this time: 10m (ago), or 2026-11-22T05:49:09Z.
    #[arg(long, value_name = "TIME", conflicts_with = "revision")]
    pub(crate) at: Option<concord_kv::undo::When>,
    /// Wait until the node has applied this revision.
    #[arg(long)]
    pub(crate) min_revision: Option<u64>,
    /// Read the state of the node if it is not staler than this, for example 2s. Otherwise the read fails.
    #[arg(long, value_parser = any_duration)]
    pub(crate) max_staleness: Option<std::time::Duration>,
}

/// The level of a read that has no revision of its own.
#[derive(Clone, Debug, Args)]
pub(crate) struct LevelArgs {
    /// The consistency of the read. The default is `leader`. `eventual` also works without a quorum.
    #[arg(long, value_enum)]
    pub(crate) consistency: Option<Consistency>,
    /// Read the state of the node if it is not staler than this, for example 2s. Otherwise the read fails.
    #[arg(long, value_parser = any_duration)]
    pub(crate) max_staleness: Option<std::time::Duration>,
}

#[derive(Debug, Args)]
pub(crate) struct ReadyArgs {
    /// Retry for up to this time while the node is not ready, for example 30s.
    #[arg(long, value_parser = any_duration)]
    pub(crate) wait: Option<std::time::Duration>,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

/// Replaces a secret by its id, which leads to the same token. So the secret is never sent in a URL.
fn token_reference(text: &str) -> Result<String, Infallible> {
    Ok(TokenId::of_secret(text).map_or_else(|| text.to_owned(), |id| id.to_string()))
}

fn any_duration(text: &str) -> Result<std::time::Duration, String> {
    duration::parse(text).ok_or_else(|| "must be a duration such as 500ms, 10s, 1m".to_owned())
}

fn positive_duration(text: &str) -> Result<std::time::Duration, String> {
    duration::parse(text)
        .filter(|length| !length.is_zero())
        .ok_or_else(|| "must be a length of time such as 500ms, 10s or 1m".to_owned())
}

#[cfg(test)]
mod tests;
