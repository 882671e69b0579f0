//! The table of the flags of etcd 3.5 and 3.6, and what Concord does with each.

use std::fmt::Write as _;

/// What Concord does with a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// It is honoured, as these settings. `translate` does that.
    Honoured(&'static str),
    /// It is ignored with a line in the log, for this reason.
    Ignored(&'static str),
    /// It is refused for this reason, unless it has one of these values, which say what Concord does anyway.
    Refused(&'static [&'static str], &'static str),
}

use self::Effect::{Honoured, Ignored, Refused};

/// The flags, separated by spaces. One that ends with `=` takes a value, and the others are true or false. One that
/// begins with `+` also exists with the prefix `experimental-`.
const TABLE: &[(&str, Effect)] = &[
    (
        "config-file=",
        Honoured("the flags in this YAML file; other flags and ETCD_* variables then have no effect"),
    ),
    ("name=", Honoured("etcd.name")),
    ("data-dir=", Honoured("data_dir; NAME.etcd if not set")),
    (
        "wal-dir=",
        Honoured("the place of etcd's log for its adoption; Concord keeps its own log in data_dir"),
    ),
    (
        "listen-client-urls= listen-client-http-urls=",
        Honoured("etcd.listen_urls"),
    ),
    ("advertise-client-urls=", Honoured("etcd.client_urls")),
    ("listen-metrics-urls=", Honoured("etcd.metrics_urls")),
    ("listen-peer-urls=", Honoured("peers.listen, peers.listen_also")),
    (
        "initial-advertise-peer-urls=",
        Honoured("peers.advertise, etcd.peer_urls; with data, the stored URLs apply"),
    ),
    ("initial-cluster= initial-cluster-state=", Honoured("peers.seeds")),
    ("initial-cluster-token=", Honoured("node_id of a new member")),
    (
        "force-new-cluster",
        Honoured("`concord recover` before the start, unless the node is the only member"),
    ),
    ("heartbeat-interval=", Honoured("timing.heartbeat")),
    (
        "election-timeout=",
        Honoured("timing.election_max, and about its half as timing.election_min"),
    ),
    ("snapshot-count=", Honoured("snapshot.after_entries")),
    (
        "+snapshot-catchup-entries=",
        Honoured("snapshot.log_entries_kept"),
    ),
    (
        "auto-compaction-mode= auto-compaction-retention=",
        Honoured("cluster.keep_history; all if not set"),
    ),
    (
        "quota-backend-bytes=",
        Honoured("its double as cluster.store_bytes_max, as far as the memory allows"),
    ),
    ("max-request-bytes=", Honoured("etcd.request_bytes_max")),
    ("max-txn-ops=", Honoured("etcd.txn_operations_max")),
    (
        "+watch-progress-notify-interval=",
        Honoured("etcd.watch_progress"),
    ),
    ("auth-token-ttl=", Honoured("etcd.token_ttl")),
    ("cert-file=", Honoured("http.tls.certificate")),
    ("key-file=", Honoured("http.tls.key")),
    ("trusted-ca-file=", Honoured("http.tls.client_ca")),
    ("client-cert-auth", Honoured("auth.certificates")),
    (
        "cipher-suites= tls-min-version=",
        Honoured("http.tls.cipher_suites; peers always use TLS 1.3"),
    ),
    ("peer-cert-file=", Honoured("peers.tls.certificate")),
    ("peer-key-file=", Honoured("peers.tls.key")),
    (
        "peer-trusted-ca-file= peer-client-cert-auth",
        Honoured("peers.tls.ca; peers with TLS always need certificates"),
    ),
    ("peer-cert-allowed-cn=", Honoured("peers.tls.allowed_names")),
    ("peer-cert-allowed-hostname=", Honoured("peers.tls.allowed_hosts")),
    (
        "peer-client-cert-file= peer-client-key-file=",
        Honoured("peers.tls.outgoing_certificate, peers.tls.outgoing_key"),
    ),
    (
        "+peer-skip-client-san-verification",
        Honoured("peers.tls.check_source = false"),
    ),
    (
        "client-crl-file= peer-crl-file=",
        Honoured("http.tls.revocations, peers.tls.revocations"),
    ),
    (
        "client-cert-allowed-cn= client-cert-allowed-hostname=",
        Honoured("http.tls.allowed_names, http.tls.allowed_hosts"),
    ),
    (
        "auto-tls peer-auto-tls self-signed-cert-validity=",
        Honoured("a self-signed certificate in DATA-DIR/fixtures, unless a flag names a certificate"),
    ),
    (
        "auth-token=",
        Honoured("with jwt, its ttl as etcd.token_ttl; Concord issues its own tokens"),
    ),
    ("enable-grpc-gateway", Honoured("etcd.gateway")),
    ("metrics=", Honoured("etcd.metrics_durations, if it is extensive")),
    ("log-level=", Honoured("logging.filter")),
    ("log-format=", Honoured("logging.format")),
    (
        "+warning-unary-request-duration=",
        Honoured("logging.slow_request"),
    ),
    (
        "max-snapshots= max-wals= backend-bbolt-freelist-type= backend-batch-interval= backend-batch-limit= \
         +bootstrap-defrag-threshold-megabytes= +compaction-batch-limit= +compaction-sleep-interval= +memory-mlock \
         experimental-txn-mode-write-with-shared-buffer experimental-stop-grpc-service-on-defrag \
         experimental-backend-bbolt-freelist-type= +warning-apply-duration=",
        Ignored("it tunes the storage of etcd"),
    ),
    (
        "experimental-initial-corrupt-check +corrupt-check-time= experimental-compact-hash-check-enabled \
         +compact-hash-check-time=",
        Ignored("Concord verifies the checksums of its files whenever it reads them"),
    ),
    (
        "initial-election-tick-advance pre-vote strict-reconfig-check +max-learners= raft-read-timeout= \
         raft-write-timeout= +downgrade-check-time=",
        Ignored("it tunes the replication of etcd"),
    ),
    (
        "feature-gates= experimental-enable-lease-checkpoint experimental-enable-lease-checkpoint-persist",
        Ignored("it selects internals of etcd"),
    ),
    (
        "grpc-keepalive-min-time= grpc-keepalive-interval= grpc-keepalive-timeout= max-concurrent-streams= \
         socket-reuse-port socket-reuse-address",
        Ignored("Concord has its own limits and options for connections"),
    ),
    (
        "enable-v2 experimental-enable-v2v3= v2-deprecation=",
        Ignored("Concord serves only the API v3, so clients of the API v2 fail; Patroni needs `etcd3`"),
    ),
    (
        "debug log-output= log-package-levels= logger= log-outputs= enable-log-rotation log-rotation-config-json=",
        Ignored("Concord writes its log to standard error"),
    ),
    ("enable-pprof", Ignored("Concord has no profiles of Go")),
    (
        "unsafe-no-fsync",
        Ignored("Concord always syncs a write before it acknowledges it"),
    ),
    (
        "+enable-distributed-tracing +distributed-tracing-address= +distributed-tracing-service-name= \
         +distributed-tracing-instance-id= +distributed-tracing-sampling-rate=",
        Ignored("Concord sends traces by HTTP, not by gRPC: set CONCORD_TRACES_EXPORTER"),
    ),
    (
        "client-cert-file= client-key-file=",
        Ignored("etcd needs it to connect to itself, and Concord makes no such connection"),
    ),
    (
        "discovery-fallback= discovery-proxy= discovery-srv-name= discovery-dial-timeout= \
         discovery-request-timeout= discovery-keepalive-time= discovery-keepalive-timeout= \
         discovery-insecure-transport discovery-insecure-skip-tls-verify discovery-cert= discovery-key= \
         discovery-cacert= discovery-user= discovery-password= proxy-failure-wait= proxy-refresh-interval= \
         proxy-dial-timeout= proxy-write-timeout= proxy-read-timeout=",
        Ignored("it has an effect only with discovery or the proxy"),
    ),
    (
        "discovery= discovery-srv= discovery-token= discovery-endpoints=",
        Refused(
            &[],
            "Concord does not use the discovery of etcd: list the members in --initial-cluster",
        ),
    ),
    (
        "proxy=",
        Refused(
            &["off"],
            "Concord has no proxy for the API v2: give clients the URLs of the members",
        ),
    ),
    (
        "tls-max-version=",
        Refused(&["TLS1.3"], "Concord always offers TLS 1.3: remove the flag"),
    ),
    (
        "cors=",
        Refused(
            &["*"],
            "Concord rejects the requests of all web pages at this port: remove the flag",
        ),
    ),
    (
        "host-whitelist=",
        Refused(
            &["*"],
            "Concord does not check the header Host, but rejects all web pages: remove the flag",
        ),
    ),
    ("bcrypt-cost=", Honoured("auth.bcrypt_cost")),
];

const EXPERIMENTAL: &str = "experimental-";

/// One flag.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flag {
    /// The name without dashes. Of two names, it is the one without `experimental-`.
    pub(super) name: &'static str,
    pub(super) takes_value: bool,
    has_experimental_name: bool,
    pub(super) effect: Effect,
}

/// Returns all flags.
pub(super) fn all() -> impl Iterator<Item = Flag> {
    TABLE.iter().flat_map(|(names, effect)| {
        names.split(' ').map(|word| Flag {
            name: word.trim_matches(['+', '=']),
            takes_value: word.ends_with('='),
            has_experimental_name: word.starts_with('+'),
            effect: *effect,
        })
    })
}

/// Returns the flag with this name, which has no dashes at its start.
pub(super) fn find(name: &str) -> Option<Flag> {
    let short = name.strip_prefix(EXPERIMENTAL);
    all().find(|flag| flag.name == name || (flag.has_experimental_name && short == Some(flag.name)))
}

const USAGE: &str = "\
Runs a node of Concord with the command line of etcd 3.5 or 3.6.

Usage: concord etcd [FLAGS]
       etcd [FLAGS]          if etcd is a link to this program
       etcd --check [FLAGS]  lists the obstacles to a move from etcd, and changes nothing
       etcd --version | --help

The variable ETCD_DATA_DIR stands for --data-dir, and so on. CONCORD_* variables set what etcd has no flag for.
`concord config reference` describes the settings that are named below.
";

/// Returns the text of `--help`.
pub(super) fn help() -> String {
    let mut text = USAGE.to_owned();
    for (names, effect) in TABLE {
        text.push('\n');
        // Writing to a string cannot fail.
        for word in names.split(' ') {
            let word = word.replace('+', "[experimental-]").replace('=', " VALUE");
            let _ = writeln!(text, "  --{word}");
        }
        let _ = match effect {
            Honoured(setting) => writeln!(text, "      honoured: {setting}"),
            Ignored(reason) => writeln!(text, "      ignored: {reason}"),
            Refused([], reason) => writeln!(text, "      refused: {reason}"),
            Refused(values, reason) => {
                writeln!(text, "      refused unless {}: {reason}", values.join(" or "))
            }
        };
    }
    text
}
