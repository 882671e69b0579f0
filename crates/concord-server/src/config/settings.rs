//! The table of all settings: name, meaning, parser and output of each.
//!
//! The file, the variables, `config show` and the documentation all use this table, so each of them has every setting.

mod draft;
mod words;

pub(super) use self::draft::Draft;
use self::words::{choose, length, list, node_id, path, set, text};
use super::raw::Raw;
use super::s3::CredentialsName;
use super::tls;
use super::traces::ExporterName;
use super::{
    AuditFailure, AuditKeyMode, AuditSync, AuthMode, Config, HttpConfig, LogFormat, Profile, RootToken,
    S3Config, S3Credentials, Secret, Start, TraceExporter,
};

/// One setting.
pub(super) struct Setting {
    /// The name of the setting, with dots.
    pub(super) key: &'static str,
    /// The description of the setting.
    pub(super) about: &'static str,
    /// Parses the value into the draft. The error text completes "`key` ...".
    pub(super) read: fn(&mut Draft, &Raw) -> Result<(), String>,
    /// Returns the value as TOML. `None`: not set, and without a default.
    pub(super) show: fn(&Config) -> Option<String>,
}

/// Returns the names of all settings with their descriptions.
pub fn setting_names() -> impl Iterator<Item = (&'static str, &'static str)> {
    all().iter().map(|setting| (setting.key, setting.about))
}

pub(super) fn all() -> &'static [Setting] {
    SETTINGS
}

pub(super) fn find(key: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.key == key)
}

static SETTINGS: &[Setting] = &[
    Setting {
        key: "profile",
        about: "dev or prod: selects the defaults",
        read: |draft, raw| {
            choose(
                &mut draft.profile,
                raw,
                &[("dev", Profile::Dev), ("prod", Profile::Prod)],
            )
        },
        show: |config| {
            Some(text(match config.profile {
                Profile::Dev => "dev",
                Profile::Prod | _ => "prod",
            }))
        },
    },
    Setting {
        key: "data_dir",
        about: "directory of the log, snapshots and identity",
        read: |draft, raw| set(&mut draft.data_dir, raw.text()),
        show: |config| Some(text(&config.data_dir.to_string_lossy())),
    },
    Setting {
        key: "node_id",
        about: "id of this node, 1 or more; chosen at random on the first start if not set",
        read: |draft, raw| set(&mut draft.node_id, raw.integer().and_then(node_id)),
        show: |config| config.node_id.map(|id| id.to_string()),
    },
    Setting {
        key: "request_timeout",
        about: "time limit of an operation that sets none itself",
        read: |draft, raw| set(&mut draft.request_timeout, raw.duration()),
        show: |config| Some(length(config.request_timeout)),
    },
    Setting {
        key: "auth.mode",
        about: "on: each request needs a token, which determines its permissions; off: every client that reaches a listener may do everything, unless the cluster requires tokens (prod: on)",
        read: |draft, raw| {
            let modes = [("on", AuthMode::On), ("off", AuthMode::Off)];
            choose(&mut draft.auth, raw, &modes)
        },
        show: |config| {
            Some(text(match config.auth {
                AuthMode::On => "on",
                AuthMode::Off | _ => "off",
            }))
        },
    },
    Setting {
        key: "auth.root_token_file",
        about: "file with the root token; the first start reads it, or creates it if it does not exist",
        read: |draft, raw| set(&mut draft.root_token_file, raw.text()),
        show: |config| match &config.root_token {
            Some(RootToken::File(path)) => Some(text(&path.to_string_lossy())),
            Some(RootToken::Given(_)) | None => None,
        },
    },
    Setting {
        key: "auth.recover_root",
        about: "make the root token an administrator at the start, although there are others: for one start, after all credentials were lost",
        read: |draft, raw| set(&mut draft.auth_recover_root, raw.boolean()),
        show: |config| Some(config.recover_root.to_string()),
    },
    Setting {
        key: "auth.certificates",
        about: "authenticate a client without a token by its certificate: the common name is the name of its token; needs http.tls.client_ca",
        read: |draft, raw| set(&mut draft.auth_certificates, raw.boolean()),
        show: |config| Some(config.auth_by_certificate.to_string()),
    },
    Setting {
        key: "http.enabled",
        about: "serve HTTP",
        read: |draft, raw| set(&mut draft.http_enabled, raw.boolean()),
        show: |config| Some(config.http.is_some().to_string()),
    },
    Setting {
        key: "http.listen",
        about: "host:port of the HTTP listener",
        read: |draft, raw| set(&mut draft.http_listen, raw.text()),
        show: |config| config.http.as_ref().map(|http| text(&http.listen)),
    },
    Setting {
        key: "http.plaintext",
        about: "prod: accept plaintext HTTP from other machines",
        read: |draft, raw| set(&mut draft.http_plaintext, raw.boolean()),
        show: |config| of_clients(config).map(|http| http.plaintext.to_string()),
    },
    Setting {
        key: "http.connections_max",
        about: "limit of open HTTP connections; lower if the limit of open files is low",
        read: |draft, raw| set(&mut draft.http_connections_max, raw.integer()),
        show: |config| of_clients(config).map(|http| http.connections_max.to_string()),
    },
    Setting {
        key: "http.header_timeout",
        about: "time limit for a client to send a request head, and for the TLS handshake before it",
        read: |draft, raw| set(&mut draft.http_header_timeout, raw.duration()),
        show: |config| of_clients(config).map(|http| length(http.header_timeout)),
    },
    Setting {
        key: "http.idle_timeout",
        about: "how long an HTTP/1 connection may stay open without a request; set it above the idle timeout of a load balancer in front",
        read: |draft, raw| set(&mut draft.http_idle_timeout, raw.duration()),
        show: |config| of_clients(config).map(|http| length(http.idle_timeout)),
    },
    Setting {
        key: "http.drain",
        about: "how long a node continues to serve after a stop was requested, while /ready reports that it is stopping; at most 5m; not at all if not set",
        read: |draft, raw| set(&mut draft.http_drain, raw.duration()),
        show: |config| of_clients(config)?.drain.map(length),
    },
    Setting {
        key: "http.body_bytes_max",
        about: "largest request body",
        read: |draft, raw| set(&mut draft.http_body_bytes_max, raw.bytes()),
        show: |config| config.http.as_ref().map(|http| http.body_bytes_max.to_string()),
    },
    Setting {
        key: "http.allowed_hosts",
        about: "host names by which clients may address this node, besides IP addresses and localhost",
        read: |draft, raw| set(&mut draft.http_allowed_hosts, raw.list()),
        show: |config| {
            config
                .http
                .as_ref()?
                .allowed_hosts
                .as_ref()
                .map(|hosts| list(hosts))
        },
    },
    Setting {
        key: "http.allowed_origins",
        about: "origins whose web pages may use this node (CORS), such as `https://app.example`",
        read: |draft, raw| set(&mut draft.http_allowed_origins, raw.list()),
        show: |config| {
            let origins = &config.http.as_ref()?.allowed_origins;
            (!origins.is_empty()).then(|| list(origins))
        },
    },
    Setting {
        key: "http.docs",
        about: "serve the Swagger UI at /docs",
        read: |draft, raw| set(&mut draft.http_docs, raw.boolean()),
        show: |config| config.http.as_ref().map(|http| http.docs.to_string()),
    },
    Setting {
        key: "http.console",
        about: "serve the web console at /console",
        read: |draft, raw| set(&mut draft.http_console, raw.boolean()),
        show: |config| config.http.as_ref().map(|http| http.console.to_string()),
    },
    Setting {
        key: "http.tls.certificate",
        about: "PEM file with the certificate of the HTTP listener, followed by its chain; if set, the listener accepts only HTTPS",
        read: |draft, raw| set(&mut draft.http_tls_certificate, raw.text()),
        show: |config| path(&of_clients(config)?.tls.as_ref()?.certificate),
    },
    Setting {
        key: "http.tls.key",
        about: "PEM file with the private key of that certificate",
        read: |draft, raw| set(&mut draft.http_tls_key, raw.text()),
        show: |config| path(&of_clients(config)?.tls.as_ref()?.key),
    },
    Setting {
        key: "http.tls.client_ca",
        about: "PEM file with certificate authorities; each client must present a certificate that one of them issued",
        read: |draft, raw| set(&mut draft.http_tls_client_ca, raw.text()),
        show: |config| path(of_clients(config)?.tls.as_ref()?.ca.as_ref()?),
    },
    Setting {
        key: "etcd.listen",
        about: "host:port of the listener for clients of etcd, such as 127.0.0.1:2379, with the certificates and limits of HTTP; if not set, the etcd API is off",
        read: |draft, raw| set(&mut draft.etcd_listen, raw.text()),
        show: |config| config.etcd.as_ref().map(|etcd| text(&etcd.listen)),
    },
    Setting {
        key: "etcd.advertise",
        about: "host:port at which clients of etcd reach this node, if it differs from etcd.listen",
        read: |draft, raw| set(&mut draft.etcd_advertise, raw.text()),
        show: |config| config.etcd.as_ref()?.advertise.as_deref().map(text),
    },
    Setting {
        key: "etcd.token_ttl",
        about: "how long a client of etcd stays logged in after it has sent its password",
        read: |draft, raw| set(&mut draft.etcd_token_ttl, raw.duration()),
        show: |config| config.etcd.as_ref().map(|etcd| length(etcd.token_ttl)),
    },
    Setting {
        key: "metrics.listen",
        about: "host:port of a listener for /metrics only, such as 127.0.0.1:9568; if not set, only the HTTP listener serves /metrics",
        read: |draft, raw| set(&mut draft.metrics_listen, raw.text()),
        show: |config| config.metrics_listen.as_deref().map(text),
    },
    Setting {
        key: "metrics.public",
        about: "serve /metrics at metrics.listen without a token; the metrics contain names of tenants, but no keys",
        read: |draft, raw| set(&mut draft.metrics_public, raw.boolean()),
        show: |config| {
            config.metrics_listen.as_ref()?;
            Some(config.metrics_public.to_string())
        },
    },
    Setting {
        key: "peers.listen",
        about: "host:port of the listener for other nodes; if not set, the node is a cluster of one",
        read: |draft, raw| set(&mut draft.peers_listen, raw.text()),
        show: |config| config.peers.as_ref().map(|peers| text(&peers.listen)),
    },
    Setting {
        key: "peers.advertise",
        about: "host:port at which other nodes reach this one, if it differs from peers.listen",
        read: |draft, raw| set(&mut draft.peers_advertise, raw.text()),
        show: |config| config.peers.as_ref()?.advertise.as_deref().map(text),
    },
    Setting {
        key: "peers.seeds",
        about: "peer addresses of the nodes that form the cluster; the same list on each node",
        read: |draft, raw| set(&mut draft.peers_seeds, raw.list()),
        show: |config| match &config.peers.as_ref()?.start {
            Start::Seeds(seeds) => Some(list(seeds)),
            Start::Alone | Start::Join(_) | Start::Wait | Start::Discover => None,
        },
    },
    Setting {
        key: "peers.join",
        about: "peer address of a member whose cluster this node asks to join",
        read: |draft, raw| set(&mut draft.peers_join, raw.text()),
        show: |config| match &config.peers.as_ref()?.start {
            Start::Join(address) => Some(text(address)),
            Start::Alone | Start::Seeds(_) | Start::Wait | Start::Discover => None,
        },
    },
    Setting {
        key: "peers.wait",
        about: "wait until an administrator adds this node to a cluster",
        read: |draft, raw| set(&mut draft.peers_wait, raw.boolean()),
        show: |config| (config.peers.as_ref()?.start == Start::Wait).then(|| "true".to_owned()),
    },
    Setting {
        key: "peers.discover",
        about: "join the cluster of a member that gossip finds",
        read: |draft, raw| set(&mut draft.peers_discover, raw.boolean()),
        show: |config| {
            let peers = config.peers.as_ref()?;
            (peers.start == Start::Discover && peers.expected_members().is_none()).then(|| "true".to_owned())
        },
    },
    Setting {
        key: "peers.expect",
        about: "number of first members of a cluster whose nodes find each other by multicast; later nodes join it",
        read: |draft, raw| set(&mut draft.gossip.expect, super::gossip::members(raw)),
        show: |config| Some(config.peers.as_ref()?.expected_members()?.to_string()),
    },
    Setting {
        key: "peers.multicast_group",
        about: "IPv4 address and UDP port of the group for peers.expect; if not set, 239.255.41.1:4199",
        read: |draft, raw| set(&mut draft.gossip.group, super::gossip::group(raw)),
        show: |config| {
            let gossip = config.peers.as_ref()?.gossip.as_ref()?;
            gossip.expect.map(|_| text(&gossip.group.to_string()))
        },
    },
    Setting {
        key: "peers.gossip.listen",
        about: "host:port (UDP) for gossip, by which nodes find a cluster; if not set, gossip is off",
        read: |draft, raw| set(&mut draft.gossip.listen, raw.text()),
        show: |config| Some(text(&config.peers.as_ref()?.gossip.as_ref()?.listen)),
    },
    Setting {
        key: "peers.gossip.seeds",
        about: "host:port (UDP) of other nodes with gossip; a host name stands for all of its addresses",
        read: |draft, raw| set(&mut draft.gossip.seeds, raw.list()),
        show: |config| Some(list(&config.peers.as_ref()?.gossip.as_ref()?.seeds)),
    },
    Setting {
        key: "peers.secret",
        about: "secret that only the nodes of the cluster share, 16 bytes or more",
        read: |draft, raw| {
            set(
                &mut draft.peers_secret,
                raw.text().map(Secret::new).map_err(|_| NOT_SHOWN.to_owned()),
            )
        },
        show: |config| config.peers.as_ref()?.secret.as_ref().map(|_| text("(hidden)")),
    },
    Setting {
        key: "peers.secret_file",
        about: "file with the secret, instead of peers.secret",
        read: |draft, raw| set(&mut draft.peers_secret_file, raw.text()),
        // The content of this file is shown as `peers.secret`.
        show: |_| None,
    },
    Setting {
        key: "peers.plaintext",
        about: "prod: accept plaintext peers from other machines",
        read: |draft, raw| set(&mut draft.peers_plaintext, raw.boolean()),
        show: |config| config.peers.as_ref().map(|peers| peers.plaintext.to_string()),
    },
    Setting {
        key: "peers.tls.certificate",
        about: "PEM file with this node's certificate, followed by its chain; if set, peers must use mutual TLS",
        read: |draft, raw| set(&mut draft.peers_tls_certificate, raw.text()),
        show: |config| path(&config.peers.as_ref()?.tls.as_ref()?.certificate),
    },
    Setting {
        key: "peers.tls.key",
        about: "PEM file with the private key of that certificate",
        read: |draft, raw| set(&mut draft.peers_tls_key, raw.text()),
        show: |config| path(&config.peers.as_ref()?.tls.as_ref()?.key),
    },
    Setting {
        key: "peers.tls.ca",
        about: "PEM file with the authorities that issue the certificates of the other nodes",
        read: |draft, raw| set(&mut draft.peers_tls_ca, raw.text()),
        show: |config| path(config.peers.as_ref()?.tls.as_ref()?.ca.as_ref()?),
    },
    Setting {
        key: "tls.reload_interval",
        about: "how often the node checks the certificate files and loads new ones; 10s if not set",
        read: |draft, raw| set(&mut draft.tls_reload_interval, raw.duration()),
        show: |config| tls::is_used(config).then(|| length(config.tls_reload_interval)),
    },
    Setting {
        key: "limits.value_bytes_max",
        about: "largest value that this node accepts; the limit of the cluster, 16 MiB, applies too",
        read: |draft, raw| set(&mut draft.value_bytes_max, raw.bytes()),
        show: |config| Some(config.value_bytes_max.to_string()),
    },
    Setting {
        key: "limits.watches_max",
        about: "limit of open watches on this node; further ones are rejected as overloaded",
        read: |draft, raw| set(&mut draft.watches_max, raw.integer()),
        show: |config| Some(config.watches_max.to_string()),
    },
    Setting {
        key: "compression.enabled",
        about: "compress values, unless a write overrides it",
        read: |draft, raw| set(&mut draft.compression_enabled, raw.boolean()),
        show: |config| Some(config.compression.enabled.to_string()),
    },
    Setting {
        key: "compression.threshold_bytes",
        about: "smallest size of a value that is compressed",
        read: |draft, raw| set(&mut draft.compression_threshold_bytes, raw.bytes()),
        show: |config| Some(config.compression.threshold_bytes.to_string()),
    },
    Setting {
        key: "compression.level",
        about: "compression level, from 1 (fast) to 19 (small)",
        read: |draft, raw| {
            let level = raw
                .integer()
                .map(|level| i32::try_from(level).unwrap_or(i32::MAX));
            set(&mut draft.compression_level, level)
        },
        show: |config| Some(config.compression.level.to_string()),
    },
    Setting {
        key: "timing.heartbeat",
        about: "interval between the heartbeats of a leader",
        read: |draft, raw| set(&mut draft.heartbeat, raw.duration()),
        show: |config| Some(length(config.timing.heartbeat)),
    },
    Setting {
        key: "timing.election_min",
        about: "shortest random pause between two attempts to elect a leader; a round trip between two nodes must take less than half of it",
        read: |draft, raw| set(&mut draft.election_min, raw.duration()),
        show: |config| Some(length(config.timing.election_min)),
    },
    Setting {
        key: "timing.election_max",
        about: "longest such pause, and the lease of a leader: if its machine or network fails, writes wait slightly longer than this",
        read: |draft, raw| set(&mut draft.election_max, raw.duration()),
        show: |config| Some(length(config.timing.election_max)),
    },
    Setting {
        key: "log.segment_bytes",
        about: "size at which the Raft log begins a new segment file",
        read: |draft, raw| set(&mut draft.segment_bytes, raw.bytes()),
        show: |config| Some(config.log.segment_bytes.to_string()),
    },
    Setting {
        key: "snapshot.after_entries",
        about: "take a snapshot when this many log entries follow the last one",
        read: |draft, raw| set(&mut draft.snapshot_after_entries, raw.integer()),
        show: |config| Some(config.snapshot.after_entries.to_string()),
    },
    Setting {
        key: "snapshot.after_bytes",
        about: "also take one when the entries since the last one have this size, or the size of the last one if that is larger",
        read: |draft, raw| set(&mut draft.snapshot_after_bytes, raw.bytes()),
        show: |config| Some(config.snapshot.after_bytes.to_string()),
    },
    Setting {
        key: "snapshot.log_entries_kept",
        about: "log entries to keep after a snapshot, for nodes that were briefly unavailable",
        read: |draft, raw| set(&mut draft.log_entries_kept, raw.integer()),
        show: |config| Some(config.snapshot.log_entries_kept.to_string()),
    },
    Setting {
        key: "snapshot.log_bytes_kept",
        about: "size limit of these entries; the log may exceed it by one segment",
        read: |draft, raw| set(&mut draft.log_bytes_kept, raw.bytes()),
        show: |config| Some(config.snapshot.log_bytes_kept.to_string()),
    },
    Setting {
        key: "audit.enabled",
        about: "write an audit log (prod: true)",
        read: |draft, raw| set(&mut draft.audit.enabled, raw.boolean()),
        show: |config| Some(config.audit.is_some().to_string()),
    },
    Setting {
        key: "audit.dir",
        about: "directory of the audit log; audit in the data directory if not set",
        read: |draft, raw| set(&mut draft.audit.dir, raw.text()),
        show: |config| {
            config
                .audit
                .as_ref()?
                .dir
                .as_ref()
                .map(|dir| text(&dir.to_string_lossy()))
        },
    },
    Setting {
        key: "audit.sync",
        about: "async: sync lines to disk every audit.sync_interval; batch: at once; strict: before the request is answered",
        read: |draft, raw| {
            choose(
                &mut draft.audit.sync,
                raw,
                &[
                    ("async", AuditSync::Async),
                    ("batch", AuditSync::Batch),
                    ("strict", AuditSync::Strict),
                ],
            )
        },
        show: |config| {
            config.audit.as_ref().map(|audit| {
                text(match audit.sync {
                    AuditSync::Async => "async",
                    AuditSync::Batch => "batch",
                    AuditSync::Strict => "strict",
                })
            })
        },
    },
    Setting {
        key: "audit.sync_interval",
        about: "how often lines are synced to disk if audit.sync is async",
        read: |draft, raw| set(&mut draft.audit.sync_interval, raw.duration()),
        show: |config| {
            config
                .audit
                .as_ref()
                .filter(|audit| audit.sync == AuditSync::Async)
                .map(|audit| length(audit.sync_interval))
        },
    },
    Setting {
        key: "audit.on_failure",
        about: "allow or block requests while audit lines cannot be written",
        read: |draft, raw| {
            choose(
                &mut draft.audit.on_failure,
                raw,
                &[("allow", AuditFailure::Allow), ("block", AuditFailure::Block)],
            )
        },
        show: |config| {
            config.audit.as_ref().map(|audit| {
                text(match audit.on_failure {
                    AuditFailure::Allow => "allow",
                    AuditFailure::Block => "block",
                })
            })
        },
    },
    Setting {
        key: "audit.log_reads",
        about: "also log reads; rejected reads are always logged",
        read: |draft, raw| set(&mut draft.audit.log_reads, raw.boolean()),
        show: |config| config.audit.as_ref().map(|audit| audit.log_reads.to_string()),
    },
    Setting {
        key: "audit.key_mode",
        about: "plain or hash: how lines contain keys",
        read: |draft, raw| {
            choose(
                &mut draft.audit.key_mode,
                raw,
                &[("plain", AuditKeyMode::Plain), ("hash", AuditKeyMode::Hash)],
            )
        },
        show: |config| {
            config.audit.as_ref().map(|audit| {
                text(match audit.key_mode {
                    AuditKeyMode::Plain => "plain",
                    AuditKeyMode::Hash => "hash",
                })
            })
        },
    },
    Setting {
        key: "audit.secret_file",
        about: "file with the secret that seals lines and hashes keys, 16 bytes or more",
        read: |draft, raw| set(&mut draft.audit.secret_file, raw.text()),
        show: |config| config.audit.as_ref()?.secret.as_ref().map(|_| text("(hidden)")),
    },
    Setting {
        key: "audit.rotate_bytes",
        about: "size at which a new file begins; each day (UTC) also begins a new file",
        read: |draft, raw| set(&mut draft.audit.rotate_bytes, raw.bytes()),
        show: |config| config.audit.as_ref().map(|audit| audit.rotate_bytes.to_string()),
    },
    Setting {
        key: "audit.retention_days",
        about: "how many days audit files are kept; 0: without limit",
        read: |draft, raw| set(&mut draft.audit.retention_days, raw.integer()),
        show: |config| {
            config
                .audit
                .as_ref()
                .map(|audit| audit.retention_days.to_string())
        },
    },
    Setting {
        key: "audit.retention_bytes",
        about: "size limit of all audit files together; 0: no limit",
        read: |draft, raw| set(&mut draft.audit.retention_bytes, raw.bytes_or_none()),
        show: |config| {
            config
                .audit
                .as_ref()
                .map(|audit| audit.retention_bytes.to_string())
        },
    },
    Setting {
        key: "audit.queue_lines",
        about: "limit of lines that wait to be written; further ones are lost, and counted",
        read: |draft, raw| set(&mut draft.audit.queue_lines, raw.integer()),
        show: |config| config.audit.as_ref().map(|audit| audit.queue_lines.to_string()),
    },
    Setting {
        key: "traces.exporter",
        about: "none, stdout or otlp: where spans of traced requests go",
        read: |draft, raw| choose(&mut draft.traces.exporter, raw, &ExporterName::ALL),
        show: |config| {
            Some(text(
                match config.traces.as_ref().map(|traces| &traces.exporter) {
                    Some(TraceExporter::Stdout) => "stdout",
                    Some(TraceExporter::Otlp { .. }) => "otlp",
                    // Only an embedding program can set a sink, so there is no name for it.
                    Some(TraceExporter::Sink(_) | _) | None => "none",
                },
            ))
        },
    },
    Setting {
        key: "traces.endpoint",
        about: "the collector, as http://host:port or https://host:port; spans are sent to its path /v1/traces by OTLP over HTTP",
        read: |draft, raw| set(&mut draft.traces.endpoint, raw.text()),
        show: |config| match &config.traces.as_ref()?.exporter {
            TraceExporter::Otlp { endpoint } => Some(text(endpoint)),
            TraceExporter::Stdout | TraceExporter::Sink(_) | _ => None,
        },
    },
    Setting {
        key: "traces.sample",
        about: "fraction of requests to trace, 0 to 1; applies to requests without a sampling decision",
        read: |draft, raw| set(&mut draft.traces.sample, raw.part()),
        show: |config| config.traces.as_ref().map(|traces| traces.sample.to_string()),
    },
    Setting {
        key: "traces.follow",
        about: "follow the sampling decision of the sender, if the header traceparent contains one",
        read: |draft, raw| set(&mut draft.traces.follow, raw.boolean()),
        show: |config| config.traces.as_ref().map(|traces| traces.follow.to_string()),
    },
    Setting {
        key: "traces.service",
        about: "service.name of the spans",
        read: |draft, raw| set(&mut draft.traces.service, raw.text()),
        show: |config| config.traces.as_ref().map(|traces| text(&traces.service)),
    },
    Setting {
        key: "backup.dir",
        about: "directory of this node's backups; `backups` in the data directory if not set",
        read: |draft, raw| set(&mut draft.backup_dir, raw.text()),
        show: |config| Some(text(&config.backup.dir.as_ref()?.to_string_lossy())),
    },
    Setting {
        key: "backup.s3.url",
        about: "bucket for backups, instead of a directory: s3://BUCKET or s3://BUCKET/PREFIX; needs a program built with the feature s3",
        read: |draft, raw| set(&mut draft.s3.url, raw.text()),
        show: |config| config.backup.s3.as_ref().map(|s3| text(&s3.url())),
    },
    Setting {
        key: "backup.s3.endpoint",
        about: "the server, as https://host or https://host:port; if not set, that of Amazon for the region",
        read: |draft, raw| set(&mut draft.s3.endpoint, raw.text()),
        show: |config| config.backup.s3.as_ref()?.endpoint.as_ref().map(|url| text(url)),
    },
    Setting {
        key: "backup.s3.region",
        about: "region for the signatures of requests; AWS_REGION, AWS_DEFAULT_REGION or us-east-1 if not set",
        read: |draft, raw| set(&mut draft.s3.region, raw.text()),
        show: |config| config.backup.s3.as_ref().map(|s3| text(&s3.region)),
    },
    Setting {
        key: "backup.s3.path_style",
        about: "name the bucket in the path, not in the host; if not set: true with an endpoint or a dot in the bucket's name",
        read: |draft, raw| set(&mut draft.s3.path_style, raw.boolean()),
        show: |config| config.backup.s3.as_ref().map(|s3| s3.path_style.to_string()),
    },
    Setting {
        key: "backup.s3.allow_http",
        about: "accept an endpoint with http://; backups then cross the network unencrypted",
        read: |draft, raw| set(&mut draft.s3.allow_http, raw.boolean()),
        show: |config| config.backup.s3.as_ref().map(|s3| s3.allow_http.to_string()),
    },
    Setting {
        key: "backup.s3.credentials",
        about: "keys: those set here, or else AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN; platform: the credentials of the machine, container or pod",
        read: |draft, raw| choose(&mut draft.s3.credentials, raw, &CredentialsName::ALL),
        show: |config| {
            Some(text(match config.backup.s3.as_ref()?.credentials {
                S3Credentials::Keys { .. } => "keys",
                S3Credentials::Platform | _ => "platform",
            }))
        },
    },
    Setting {
        key: "backup.s3.access_key_id",
        about: "id of the access key",
        read: |draft, raw| set(&mut draft.s3.access_key_id, raw.text()),
        show: |config| shown_key(config.backup.s3.as_ref()?),
    },
    Setting {
        key: "backup.s3.secret_access_key",
        about: "the secret access key; a file is safer",
        read: |draft, raw| {
            set(
                &mut draft.s3.secret_access_key,
                raw.text().map(Secret::new).map_err(|_| NOT_SHOWN.to_owned()),
            )
        },
        show: |config| shown_key(config.backup.s3.as_ref()?),
    },
    Setting {
        key: "backup.s3.secret_access_key_file",
        about: "file with the secret access key",
        read: |draft, raw| set(&mut draft.s3.secret_access_key_file, raw.text()),
        // The content of this file is part of the key.
        show: |_| None,
    },
    Setting {
        key: "backup.s3.session_token_file",
        about: "file with the session token of temporary access keys",
        read: |draft, raw| set(&mut draft.s3.session_token_file, raw.text()),
        show: |_| None,
    },
    Setting {
        key: "backup.interval",
        about: "the leader creates a backup when the newest one is this old; never if not set",
        read: |draft, raw| set(&mut draft.backup_interval, raw.duration()),
        show: |config| config.backup.interval.map(length),
    },
    Setting {
        key: "backup.keep_count",
        about: "number of newest complete backups to keep after each scheduled one; with keep_days, a backup must meet both conditions",
        read: |draft, raw| set(&mut draft.backup_keep_count, raw.integer()),
        show: |config| config.backup.keep_count.map(|count| count.to_string()),
    },
    Setting {
        key: "backup.keep_days",
        about: "number of days to keep backups; the newest complete backup is always kept",
        read: |draft, raw| set(&mut draft.backup_keep_days, raw.integer()),
        show: |config| config.backup.keep_days.map(|days| days.to_string()),
    },
    Setting {
        key: "logging.format",
        about: "log format: human or json",
        read: |draft, raw| {
            choose(
                &mut draft.log_format,
                raw,
                &[("human", LogFormat::Human), ("json", LogFormat::Json)],
            )
        },
        show: |config| {
            Some(text(match config.logging.format {
                LogFormat::Human => "human",
                LogFormat::Json => "json",
            }))
        },
    },
    Setting {
        key: "logging.filter",
        about: "filter of the log lines, such as info or concord_raft=debug,info",
        read: |draft, raw| set(&mut draft.log_filter, raw.text()),
        show: |config| Some(text(&config.logging.filter)),
    },
    Setting {
        key: "logging.slow_request",
        about: "log and count requests that take at least this long, without their keys and values; off if not set",
        read: |draft, raw| set(&mut draft.slow_request, raw.duration()),
        show: |config| config.slow_request.map(length),
    },
    Setting {
        key: "cluster.remove_dead_after",
        about: "the leader removes a member that was silent for this long, one at a time and only if the quorum allows it; never if not set",
        read: |draft, raw| set(&mut draft.remove_dead_after, raw.duration()),
        show: |config| config.remove_dead_after.map(length),
    },
    Setting {
        key: "cluster.replace_damaged",
        about: "if the data of this node is damaged, keep it in the subdirectory damaged, and return to the cluster as a new member; not with a fixed node_id",
        read: |draft, raw| set(&mut draft.replace_damaged, raw.boolean()),
        show: |config| Some(config.replace_damaged.to_string()),
    },
];

/// Returns the settings that the listeners for HTTP and for etcd share.
fn of_clients(config: &Config) -> Option<&HttpConfig> {
    config
        .http
        .as_ref()
        .or(config.etcd.as_ref().map(|etcd| &etcd.http))
}

/// Returns a placeholder for an access key, so that neither part of it is shown.
fn shown_key(s3: &S3Config) -> Option<String> {
    matches!(s3.credentials, S3Credentials::Keys { .. }).then(|| text("(hidden)"))
}

/// The error for an invalid secret, which contains no part of it.
const NOT_SHOWN: &str = "must be text in quotes, not empty";
