//! The settings while they are read.

use std::time::Duration;

use concord_core::ids::NodeId;

use crate::config::audit::AuditDraft;
use crate::config::gossip::GossipDraft;
use crate::config::s3::S3Draft;
use crate::config::traces::TracesDraft;
use crate::config::{AuthMode, LogFormat, Profile, Secret};

/// The combined settings of all sources. `None`: not set.
#[derive(Debug, Default)]
pub(in crate::config) struct Draft {
    pub(in crate::config) profile: Option<Profile>,
    pub(in crate::config) data_dir: Option<String>,
    pub(in crate::config) node_id: Option<NodeId>,
    pub(in crate::config) auth: Option<AuthMode>,
    pub(in crate::config) root_token_file: Option<String>,
    pub(in crate::config) auth_recover_root: Option<bool>,
    pub(in crate::config) auth_certificates: Option<bool>,
    pub(in crate::config) request_timeout: Option<Duration>,
    pub(in crate::config) http_enabled: Option<bool>,
    pub(in crate::config) http_listen: Option<String>,
    pub(in crate::config) http_plaintext: Option<bool>,
    pub(in crate::config) http_connections_max: Option<u64>,
    pub(in crate::config) http_header_timeout: Option<Duration>,
    pub(in crate::config) http_idle_timeout: Option<Duration>,
    pub(in crate::config) http_drain: Option<Duration>,
    pub(in crate::config) http_body_bytes_max: Option<u64>,
    pub(in crate::config) http_in_flight_bytes_max: Option<u64>,
    pub(in crate::config) http_allowed_hosts: Option<Vec<String>>,
    pub(in crate::config) http_allowed_origins: Option<Vec<String>>,
    pub(in crate::config) http_docs: Option<bool>,
    pub(in crate::config) http_console: Option<bool>,
    pub(in crate::config) http_tls_certificate: Option<String>,
    pub(in crate::config) http_tls_key: Option<String>,
    pub(in crate::config) http_tls_client_ca: Option<String>,
    pub(in crate::config) etcd_listen: Option<String>,
    pub(in crate::config) etcd_advertise: Option<String>,
    pub(in crate::config) etcd_token_ttl: Option<Duration>,
    pub(in crate::config) metrics_listen: Option<String>,
    pub(in crate::config) metrics_public: Option<bool>,
    pub(in crate::config) peers_listen: Option<String>,
    pub(in crate::config) peers_advertise: Option<String>,
    pub(in crate::config) peers_seeds: Option<Vec<String>>,
    pub(in crate::config) peers_join: Option<String>,
    pub(in crate::config) peers_wait: Option<bool>,
    pub(in crate::config) peers_discover: Option<bool>,
    pub(in crate::config) gossip: GossipDraft,
    pub(in crate::config) peers_secret: Option<Secret>,
    pub(in crate::config) peers_secret_file: Option<String>,
    pub(in crate::config) peers_plaintext: Option<bool>,
    pub(in crate::config) peers_tls_certificate: Option<String>,
    pub(in crate::config) peers_tls_key: Option<String>,
    pub(in crate::config) peers_tls_ca: Option<String>,
    pub(in crate::config) tls_reload_interval: Option<Duration>,
    pub(in crate::config) value_bytes_max: Option<u64>,
    pub(in crate::config) watches_max: Option<u64>,
    pub(in crate::config) compression_enabled: Option<bool>,
    pub(in crate::config) compression_threshold_bytes: Option<u64>,
    pub(in crate::config) compression_level: Option<i32>,
    pub(in crate::config) heartbeat: Option<Duration>,
    pub(in crate::config) election_min: Option<Duration>,
    pub(in crate::config) election_max: Option<Duration>,
    pub(in crate::config) segment_bytes: Option<u64>,
    pub(in crate::config) snapshot_after_entries: Option<u64>,
    pub(in crate::config) snapshot_after_bytes: Option<u64>,
    pub(in crate::config) log_entries_kept: Option<u64>,
    pub(in crate::config) log_bytes_kept: Option<u64>,
    pub(in crate::config) backup_dir: Option<String>,
    pub(in crate::config) s3: S3Draft,
    pub(in crate::config) backup_interval: Option<Duration>,
    pub(in crate::config) backup_keep_count: Option<u64>,
    pub(in crate::config) backup_keep_days: Option<u64>,
    pub(in crate::config) log_format: Option<LogFormat>,
    pub(in crate::config) log_filter: Option<String>,
    pub(in crate::config) slow_request: Option<Duration>,
    pub(in crate::config) remove_dead_after: Option<Duration>,
    pub(in crate::config) replace_damaged: Option<bool>,
    pub(in crate::config) audit: AuditDraft,
    pub(in crate::config) traces: TracesDraft,
}
