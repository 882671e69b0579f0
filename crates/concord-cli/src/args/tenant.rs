//! The arguments of `concord tenant`.

use clap::{Args, Subcommand, ValueEnum};

use super::ClientArgs;
use concord_kv::tenants::Limit;

#[derive(Debug, Subcommand)]
pub(crate) enum TenantCommand {
    /// Create a tenant with its namespace ID:*, its role `tenant_ID` and its quotas.
    Create(CreateTenantArgs),
    /// List tenants with their quotas and usage.
    List(ClientArgs),
    /// Show one tenant.
    Show(NamedTenantArgs),
    /// Change the given quotas of a tenant. All others stay the same.
    Update(UpdateTenantArgs),
    /// Change one quota of a tenant.
    Quota {
        /// The id of the tenant.
        id: String,
        /// The quota to change.
        #[arg(value_enum)]
        quota: QuotaName,
        /// The new limit: a number or `unlimited`.
        #[arg(value_name = "N", allow_negative_numbers = true)]
        limit: Limit,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Delete a tenant with its role and quotas. Its keys stay unless --delete-keys is given.
    Delete(DeleteTenantArgs),
    /// Show the usage and quotas of a tenant. A tenant may read its own.
    Usage(NamedTenantArgs),
    /// Print the usage of all tenants at one revision, one line each, for example for billing.
    Export {
        /// The format of the lines. With --output json, they are always JSON.
        #[arg(long, value_enum, default_value_t)]
        format: ExportFormat,
        #[command(flatten)]
        client: ClientArgs,
    },
}

/// The format of an export.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(crate) enum ExportFormat {
    /// One JSON object per line.
    #[default]
    Jsonl,
    /// Comma-separated values, with a header line.
    Csv,
}

/// A quota of a tenant.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum QuotaName {
    #[value(name = "max_keys", alias = "max-keys")]
    Keys,
    #[value(name = "max_storage_bytes", aliases = ["max-storage-bytes", "max_storage", "max-storage"])]
    StorageBytes,
    #[value(name = "max_ops_per_sec", aliases = ["max-ops-per-sec", "max_ops", "max-ops"])]
    OpsPerSec,
    #[value(name = "max_leases", alias = "max-leases")]
    Leases,
    #[value(name = "max_watches_per_node", aliases = ["max-watches-per-node", "max_watches", "max-watches"])]
    WatchesPerNode,
}

impl QuotaName {
    /// Returns the field of the quota in requests.
    pub(crate) const fn field(self) -> &'static str {
        match self {
            Self::Keys => "max_keys",
            Self::StorageBytes => "max_storage_bytes",
            Self::OpsPerSec => "max_ops_per_sec",
            Self::Leases => "max_leases",
            Self::WatchesPerNode => "max_watches_per_node",
        }
    }
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct QuotaArgs {
    /// The maximum number of keys: a number or `unlimited`.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub(crate) max_keys: Option<Limit>,
    /// The maximum size of all keys and stored values in bytes: a number or `unlimited`.
    #[arg(
        long,
        value_name = "N",
        allow_negative_numbers = true,
        visible_alias = "max-storage"
    )]
    pub(crate) max_storage_bytes: Option<Limit>,
    /// The maximum number of requests per second of all its tokens together: a number or `unlimited`.
    #[arg(
        long,
        value_name = "N",
        allow_negative_numbers = true,
        visible_alias = "max-ops"
    )]
    pub(crate) max_ops_per_sec: Option<Limit>,
    /// The maximum number of leases: a number or `unlimited`. Until it is set, it is the maximum number of keys,
    /// but at least 1,000 and at most 500,000.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub(crate) max_leases: Option<Limit>,
    /// The maximum number of open watches on each node: a number or `unlimited`. Until it is set, the tenant can
    /// open a watch while it has fewer than are free on the node.
    #[arg(
        long,
        value_name = "N",
        allow_negative_numbers = true,
        visible_alias = "max-watches"
    )]
    pub(crate) max_watches_per_node: Option<Limit>,
}

#[derive(Debug, Args)]
pub(crate) struct CreateTenantArgs {
    /// The id of the tenant. All of its keys start with the id and a colon.
    pub(crate) id: String,
    /// The display name: any text [default: the id].
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// The pattern of the tenant's keys. It must be ID:*, which is also the default.
    #[arg(long, value_name = "PATTERN")]
    pub(crate) namespace: Option<String>,
    /// Give the tenant the keys that already start with its id and a colon. Without it, such keys prevent its creation.
    #[arg(long)]
    pub(crate) adopt_keys: bool,
    #[command(flatten)]
    pub(crate) quota: QuotaArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct UpdateTenantArgs {
    /// The id of the tenant.
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) quota: QuotaArgs,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DeleteTenantArgs {
    /// The id of the tenant.
    pub(crate) id: String,
    /// Also delete the keys of the tenant.
    #[arg(long)]
    pub(crate) delete_keys: bool,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct NamedTenantArgs {
    /// The id of the tenant.
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}
