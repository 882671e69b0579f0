//! The arguments of `concord backup`, `concord recover` and `concord doctor`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use concord_query::when::When;

use super::{ClientArgs, Consistency, Output};

/// The most revisions that one command skips. Revisions then stay exact in clients that read numbers as 64-bit floats.
const SKIPPED_MAX: u64 = 1_000_000_000_000;

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Create a backup in the directory or bucket of the node, or in a local file with `--to`.
    Create(CreateBackupArgs),
    /// List the backups in the directory or bucket of each node in `--endpoints`.
    List(ClientArgs),
    /// Read a complete backup or a continuous archive, and verify every byte. Needs no cluster.
    Verify {
        /// The backup: a file, or s3://BUCKET/PREFIX/NAME. Or an archive: its directory, or s3://BUCKET/PREFIX.
        file: PathBuf,
        /// Also rebuild the state, and compare that of an archive with the checksums of the live store. Needs memory
        /// for one store.
        #[arg(long)]
        replay: bool,
        /// The settings of a node (TOML), for access to a bucket and for the key file.
        #[arg(long, value_name = "FILE", env = "CONCORD_CONFIG")]
        config: Option<PathBuf>,
        #[command(flatten)]
        keys: EncryptionArgs,
        #[command(flatten)]
        local: LocalArgs,
    },
    /// Restore a backup into the running cluster, at one revision. With `--data-dir`, create a data directory
    /// instead. Its node starts as a new cluster of one node.
    Restore(RestoreArgs),
    /// Let instances with cluster.from_archive continue from the archive, after all have ended without an orderly stop.
    /// Needs no cluster.
    Continue {
        /// The archive location: its directory, or s3://BUCKET/PREFIX.
        place: PathBuf,
        /// Declare the former instances lost. Without it, the command only shows what may be lost.
        #[arg(long)]
        yes: bool,
        /// The location is an older copy. Instances then skip revisions even after an orderly stop, so that no fencing token
        /// of the original repeats.
        #[arg(long)]
        older_copy: bool,
        /// The settings of a node (TOML), for access to a bucket and for the key file.
        #[arg(long, value_name = "FILE", env = "CONCORD_CONFIG")]
        config: Option<PathBuf>,
        #[command(flatten)]
        keys: EncryptionArgs,
        #[command(flatten)]
        local: LocalArgs,
    },
    /// Delete old backups of the cluster from the directory or bucket of the node. With both limits, a backup must
    /// satisfy both to be kept. The newest complete backup is always kept.
    Cleanup(CleanupArgs),
    /// Create a file with a new key for the setting `backup.encryption_key_file`. Needs no cluster.
    NewKey {
        /// The file. It must not exist. Only its owner can read it.
        file: PathBuf,
        #[command(flatten)]
        local: LocalArgs,
    },
}

/// The keys of a command that reads or writes a backup itself.
#[derive(Clone, Debug, Args)]
pub(crate) struct EncryptionArgs {
    /// The file with the keys of encrypted backups. Without it, the variable CONCORD_BACKUP_ENCRYPTION_KEY_FILE names
    /// the file, or CONCORD_BACKUP_ENCRYPTION_KEY has the keys.
    #[arg(long, value_name = "FILE")]
    pub(crate) encryption_key_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("encrypted").arg("encryption_key_file").requires("to"))]
pub(crate) struct CreateBackupArgs {
    /// Write the backup to this file on this machine. It replaces only a backup or an empty file. The file is
    /// encrypted only if this command has a key file. If the cluster encrypts its backups, it needs one, or --plain.
    #[arg(long, value_name = "FILE")]
    pub(crate) to: Option<PathBuf>,
    /// Do not encrypt the file of --to, even if the cluster encrypts its backups or a variable names a key.
    #[arg(long, requires = "to", conflicts_with = "encryption_key_file")]
    pub(crate) plain: bool,
    /// `eventual` works without a quorum, and may lack the latest acknowledged writes.
    #[arg(long, value_enum)]
    pub(crate) consistency: Option<Consistency>,
    #[command(flatten)]
    pub(crate) keys: EncryptionArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct RestoreArgs {
    /// The backup: a file, or s3://BUCKET/PREFIX/NAME. Or a continuous archive: its directory, or s3://BUCKET/PREFIX.
    pub(crate) file: PathBuf,
    /// Restore an archive only up to this revision.
    #[arg(long, value_name = "N", conflicts_with_all = ["to", "on_node"])]
    pub(crate) to_revision: Option<u64>,
    /// Restore an archive only up to this time: 10m for ten minutes ago, or a timestamp with its time zone.
    #[arg(long, value_name = "TIME", conflicts_with = "on_node")]
    pub(crate) to: Option<When>,
    /// The history to restore. Required if the archive has several. `backup verify` lists them.
    #[arg(long, value_name = "N", conflicts_with = "on_node")]
    pub(crate) history: Option<u64>,
    /// The settings of a node (TOML), for access to a bucket, for the key file and for the id of the new node.
    #[arg(long, value_name = "FILE", env = "CONCORD_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    /// Create this data directory instead of using a cluster. It must be new, empty, or left by a refused first start.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["on_node", "keep_policy", "restore_policy", "other_cluster"])]
    pub(crate) data_dir: Option<PathBuf>,
    /// The id of the new node. Without it, the setting node_id applies, or else the id is random.
    #[arg(long, requires = "data_dir", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) node_id: Option<u64>,
    /// Skip only this number of revisions. By default the new cluster skips all that clients may know, so that fencing
    /// tokens keep their order. 0 keeps the revision and the history: use it only for a copy without the old clients.
    #[arg(long, value_name = "N", requires = "data_dir", value_parser = clap::value_parser!(u64).range(..=SKIPPED_MAX))]
    pub(crate) skip_revisions: Option<u64>,
    /// FILE is the name of a backup in the directory or bucket of the node. The node uses its own keys.
    #[arg(long, conflicts_with = "encryption_key_file")]
    pub(crate) on_node: bool,
    /// Keep the current tokens, roles, tenants and quotas. This is the default, except in an unused cluster, if a tenant
    /// would get the keys of another, or if only the backup requires tokens.
    #[arg(long)]
    pub(crate) keep_policy: bool,
    /// Replace the tokens, roles, tenants and quotas by those of the backup. Tokens that were revoked since become valid.
    #[arg(long, conflicts_with = "keep_policy")]
    pub(crate) restore_policy: bool,
    /// Accept a backup of another cluster.
    #[arg(long)]
    pub(crate) other_cluster: bool,
    /// Do not ask for confirmation before current data is replaced. Only a terminal is asked.
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) keys: EncryptionArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
#[group(skip)]
#[command(group = clap::ArgGroup::new("bounds").required(true).multiple(true)
    .args(["keep_count", "keep_days"]))]
pub(crate) struct CleanupArgs {
    /// Delete all but this number of the newest backups.
    #[arg(long, value_name = "N")]
    pub(crate) keep_count: Option<u64>,
    /// Delete backups that are older than this number of days.
    #[arg(long, value_name = "DAYS")]
    pub(crate) keep_days: Option<u64>,
    /// Only print what would be deleted.
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

/// Output options of a command that sends no requests.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct LocalArgs {
    /// The output format: for people, or for programs.
    #[arg(long, short, env = "CONCORD_OUTPUT", value_enum, default_value_t)]
    pub(crate) output: Output,
}

#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// The data directory of the surviving node. The node must be stopped. While nodes run, use `concord cluster recover`.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: PathBuf,
    /// Create a new cluster of one node. Required, to prevent accidents.
    #[arg(long, required = true)]
    pub(crate) force_new_cluster: bool,
    /// If the directory is damaged, keep the data before the damage, and lose all later writes.
    #[arg(long)]
    pub(crate) up_to_damage: bool,
    /// Skip only this number of revisions. By default the new cluster skips all that clients may know, so that fencing
    /// tokens keep their order. 0 keeps the revision and the history: use it only for a copy without the old clients.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(..=SKIPPED_MAX))]
    pub(crate) skip_revisions: Option<u64>,
    /// Perform the recovery. Without it, the command only shows what it would do and what would be lost.
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) local: LocalArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// The data directory.
    pub(crate) data_dir: PathBuf,
    #[command(flatten)]
    pub(crate) keys: EncryptionArgs,
    #[command(flatten)]
    pub(crate) local: LocalArgs,
}

impl BackupCommand {
    /// Returns the connection options. `None` if the command sends no requests.
    pub(crate) const fn client_args(&self) -> Option<&ClientArgs> {
        match self {
            Self::Create(args) => Some(&args.client),
            Self::List(client) => Some(client),
            Self::Cleanup(args) => Some(&args.client),
            Self::Restore(args) if args.data_dir.is_none() => Some(&args.client),
            Self::Verify { .. } | Self::Continue { .. } | Self::NewKey { .. } | Self::Restore(_) => None,
        }
    }
}
