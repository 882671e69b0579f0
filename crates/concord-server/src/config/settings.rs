//! The table of all settings: name, meaning, parser and output of each.
//!
//! The file, the variables, `config show` and the documentation all use this table, so each of them has every setting.

mod draft;
mod operation;
mod words;

use std::sync::LazyLock;

pub(super) use self::draft::Draft;
use self::words::{choose, length, list, node_id, path, set, some, text};
use super::raw::Raw;
use super::{AuthMode, Config, HttpConfig, Profile, RootToken, Secret, Start, tls};

/// One setting.
#[derive(Clone, Copy)]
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
    static ALL: LazyLock<Vec<Setting>> = LazyLock::new(|| [SETTINGS, operation::SETTINGS].concat());
    &ALL
}

pub(super) fn find(key: &str) -> Option<&'static Setting> {
    all().iter().find(|setting| setting.key == key)
}

/// The settings of the node and its listeners.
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
        key: "auth.shared_leases",
        about: "as in etcd, every token except those of tenants can have leases, and can renew and attach keys to a lease of another if it may write all keys of that lease",
        read: |draft, raw| set(&mut draft.auth_shared_leases, raw.boolean()),
        show: |config| Some(config.shared_leases.to_string()),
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
        key: "http.in_flight_bytes_max",
        about: "memory for request bodies, large answers and clients without a token, on the HTTP and etcd ports together; if not set, a sixth of the memory that the process may use, from 32 MiB to 2 GiB",
        read: |draft, raw| set(&mut draft.http_in_flight_bytes_max, raw.bytes()),
        show: |config| Some(of_clients(config)?.in_flight_bytes_max?.to_string()),
    },
    Setting {
        key: "http.allowed_hosts",
        about: "host names by which clients may address this node, besides IP addresses and localhost; `*.example` stands for all names below example",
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
        key: "http.tls.cipher_suites",
        about: "IANA names of the cipher suites that clients may use with TLS 1.2, or none to require TLS 1.3; if not set, those with ECDHE and AES-GCM or ChaCha20, which are the only supported ones",
        read: |draft, raw| set(&mut draft.tls12_suites, raw.list().and_then(tls::suites)),
        show: |config| {
            let suites = of_clients(config)?.tls_rules.tls12_suites.as_ref()?;
            some(suites).or_else(|| Some(text("none")))
        },
    },
    Setting {
        key: "etcd.listen",
        about: "host:port of the listener for clients of etcd, such as 127.0.0.1:2379, with the certificates and limits of HTTP; if not set, the etcd API is off",
        read: |draft, raw| set(&mut draft.etcd_listen, raw.text()),
        show: |config| {
            let etcd = config.etcd.as_ref()?;
            etcd.listen_urls.is_empty().then(|| text(&etcd.listen))
        },
    },
    Setting {
        key: "etcd.advertise",
        about: "host:port at which clients of etcd reach this node, if it differs from etcd.listen",
        read: |draft, raw| set(&mut draft.etcd_advertise, raw.text()),
        show: |config| config.etcd.as_ref()?.advertise.as_deref().map(text),
    },
    Setting {
        key: "etcd.listen_urls",
        about: "URLs of listeners for clients of etcd, instead of etcd.listen: http://host:port or https://host:port; they share http.connections_max",
        read: |draft, raw| set(&mut draft.etcd_listen_urls, raw.list()),
        show: |config| some(&config.etcd.as_ref()?.listen_urls),
    },
    Setting {
        key: "etcd.client_urls",
        about: "URLs at which clients of etcd reach this node, instead of etcd.advertise",
        read: |draft, raw| set(&mut draft.etcd_client_urls, raw.list()),
        show: |config| some(&config.etcd.as_ref()?.client_urls),
    },
    Setting {
        key: "etcd.peer_urls",
        about: "peer URLs that the list of members of etcd shows for this node; if not set, that of its address for peers",
        read: |draft, raw| set(&mut draft.etcd_peer_urls, raw.list()),
        show: |config| some(&config.etcd.as_ref()?.peer_urls),
    },
    Setting {
        key: "etcd.name",
        about: "name that the list of members of etcd shows for this node",
        read: |draft, raw| set(&mut draft.etcd_name, raw.text()),
        show: |config| config.etcd.as_ref()?.name.as_deref().map(text),
    },
    Setting {
        key: "etcd.members_public",
        about: "show the list of members of etcd to clients without a token",
        read: |draft, raw| set(&mut draft.etcd_members_public, raw.boolean()),
        show: |config| Some(config.etcd.as_ref()?.members_public.to_string()),
    },
    Setting {
        key: "etcd.version",
        about: "version of etcd that the node reports",
        read: |draft, raw| set(&mut draft.etcd_version, raw.text()),
        show: |config| Some(text(&config.etcd.as_ref()?.version)),
    },
    Setting {
        key: "etcd.metrics_urls",
        about: "URLs of further listeners for only /health, /livez, /readyz, /version and /metrics of the etcd API",
        read: |draft, raw| set(&mut draft.etcd_metrics_urls, raw.list()),
        show: |config| some(&config.etcd.as_ref()?.metrics_urls),
    },
    Setting {
        key: "etcd.watch_progress",
        about: "how often a watch of etcd without events reports its progress, if its client wants that",
        read: |draft, raw| set(&mut draft.etcd_watch_progress, raw.duration()),
        show: |config| config.etcd.as_ref().map(|etcd| length(etcd.watch_progress)),
    },
    Setting {
        key: "etcd.key_bytes_max",
        about: "longest key that a client of etcd can write, at most 2 MiB",
        read: |draft, raw| set(&mut draft.etcd_key_bytes_max, raw.bytes()),
        show: |config| Some(config.etcd.as_ref()?.key_bytes_max.to_string()),
    },
    Setting {
        key: "etcd.request_bytes_max",
        about: "largest request of a client of etcd that changes data, at most 32 MiB",
        read: |draft, raw| set(&mut draft.etcd_request_bytes_max, raw.bytes()),
        show: |config| Some(config.etcd.as_ref()?.request_bytes_max.to_string()),
    },
    Setting {
        key: "etcd.txn_operations_max",
        about: "limit of the comparisons or operations in one list of a transaction of etcd",
        read: |draft, raw| set(&mut draft.etcd_txn_operations_max, raw.integer()),
        show: |config| Some(config.etcd.as_ref()?.txn_operations_max.to_string()),
    },
    Setting {
        key: "etcd.token_ttl",
        about: "how long a client of etcd stays logged in after it has sent its password",
        read: |draft, raw| set(&mut draft.etcd_token_ttl, raw.duration()),
        show: |config| config.etcd.as_ref().map(|etcd| length(etcd.token_ttl)),
    },
    Setting {
        key: "metrics.listen",
        about: "host:port of a listener for only /metrics, /health, /ready, /livez and /readyz, such as 127.0.0.1:9568; if not set, only the HTTP listener serves /metrics",
        read: |draft, raw| set(&mut draft.metrics_listen, raw.text()),
        show: |config| config.metrics_listen.as_deref().map(text),
    },
    Setting {
        key: "metrics.public",
        about: "serve /metrics at metrics.listen and at the listeners for etcd without a token; the metrics contain names of tenants, but no keys",
        read: |draft, raw| set(&mut draft.metrics_public, raw.boolean()),
        show: |config| {
            let has_effect = config.metrics_listen.is_some() || config.etcd.is_some();
            has_effect.then(|| config.metrics_public.to_string())
        },
    },
    Setting {
        key: "metrics.plaintext",
        about: "use no TLS at metrics.listen, for probes that have no client certificate",
        read: |draft, raw| set(&mut draft.metrics_plaintext, raw.boolean()),
        show: |config| {
            config
                .metrics_listen
                .as_ref()
                .map(|_| config.metrics_plaintext.to_string())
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
        key: "peers.learner",
        about: "after joining a cluster, stay a learner until an administrator promotes this node",
        read: |draft, raw| set(&mut draft.peers_learner, raw.boolean()),
        show: |config| Some(config.peers.as_ref()?.learner.to_string()),
    },
    Setting {
        key: "peers.replica",
        about: "join as a read replica, which serves clients but never votes; a data directory keeps this for life",
        read: |draft, raw| set(&mut draft.peers_replica, raw.boolean()),
        show: |config| Some(config.peers.as_ref()?.replica.to_string()),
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
        key: "peers.second_secret_file",
        about: "file with a secret that is accepted too, while the cluster changes its secret; it may be missing or empty",
        read: |draft, raw| set(&mut draft.peers_second_secret_file, raw.text()),
        // The configuration has only the content of this file.
        show: |_| None,
    },
    Setting {
        key: "peers.secret_required",
        about: "false: without a secret, only its certificate proves a peer; without TLS, every program that reaches peers.listen is accepted",
        read: |draft, raw| set(&mut draft.peers_secret_required, raw.boolean()),
        show: |config| Some(config.peers.as_ref()?.secret_required.to_string()),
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
        key: "peers.tls.node_ids",
        about: "false: a peer's certificate need not name a node, and every certificate of peers.tls.ca for both servers and clients is accepted; true if not set",
        read: |draft, raw| set(&mut draft.peers_tls_node_ids, raw.boolean()),
        show: |config| tls::of_peers(config).map(|rules| rules.node_ids.to_string()),
    },
    Setting {
        key: "peers.tls.allowed_names",
        about: "common names of which a peer's certificate must have one; any if not set",
        read: |draft, raw| set(&mut draft.peers_tls_allowed_names, raw.list()),
        show: |config| some(&tls::of_peers(config)?.allowed_names),
    },
    Setting {
        key: "peers.tls.allowed_hosts",
        about: "host names or addresses of which a peer's certificate must be valid for one; any if not set",
        read: |draft, raw| set(&mut draft.peers_tls_allowed_hosts, raw.list()),
        show: |config| some(&tls::of_peers(config)?.allowed_hosts),
    },
    Setting {
        key: "tls.private_keys",
        about: "false: accept a key file that other users can read; true if not set",
        read: |draft, raw| set(&mut draft.tls_private_keys, raw.boolean()),
        show: |config| tls::any_rules(config).map(|rules| rules.private_keys.to_string()),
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
        about: "take a snapshot when this many log entries follow the last one; the number grows with a snapshot that is larger than snapshot.after_bytes",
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
        about: "size limit of these entries; the log may exceed it by one segment, and by twice the snapshot while a follower catches up",
        read: |draft, raw| set(&mut draft.log_bytes_kept, raw.bytes()),
        show: |config| Some(config.snapshot.log_bytes_kept.to_string()),
    },
];

/// Returns the settings that the listeners for HTTP and for etcd share.
fn of_clients(config: &Config) -> Option<&HttpConfig> {
    config
        .http
        .as_ref()
        .or(config.etcd.as_ref().map(|etcd| &etcd.http))
}

/// The error for an invalid secret, which contains no part of it.
const NOT_SHOWN: &str = "must be text in quotes, not empty";
