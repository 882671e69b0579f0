//! The table of all metric families.

mod samples;

use std::sync::atomic::Ordering;

use concord_raft::stats::HistogramCounts;

use self::samples::{
    count, counts, each_certificate, each_direction, each_dropped_packet, each_end, each_error, each_kind,
    each_level, each_peer, each_quota, each_recipe, each_refusal, each_role, each_route, each_span,
    each_tenant, each_wait, each_write, known, number, of_http, one, only, put, times,
};
use super::http::HttpStats;
use super::reading::Reading;

/// A metric family: the series that share a name.
#[derive(Debug)]
pub struct Family {
    /// The name, without the prefix `concord_` and, for a counter, without the suffix `_total`.
    pub name: &'static str,
    /// The type of the metric.
    pub kind: Kind,
    /// The labels of the series, in order.
    pub labels: &'static [&'static str],
    /// The help text.
    pub about: &'static str,
    read: fn(&Reading, &mut Vec<Sample>),
}

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A number that only grows until the node restarts.
    Counter,
    /// A number that can grow and shrink.
    Gauge,
    /// A distribution of values.
    Histogram,
}

/// The value of one series at the time of a scrape.
#[derive(Debug)]
pub(super) struct Sample {
    pub(super) labels: Vec<String>,
    pub(super) value: Figure,
}

/// The value of a series.
#[derive(Debug)]
pub(super) enum Figure {
    Number(f64),
    /// A histogram, and the factor for its bounds and its sum.
    Counts(HistogramCounts, f64),
}

/// Returns all metric families, in the order in which they are served.
pub fn families() -> &'static [Family] {
    FAMILIES
}

impl Family {
    /// Returns the name that is served and that queries use, such as `concord_keys` or `concord_reads_total`.
    #[must_use]
    pub fn full_name(&self) -> String {
        let suffix = if self.kind == Kind::Counter { "_total" } else { "" };
        format!("concord_{}{suffix}", self.name)
    }

    pub(super) fn read(&self, from: &Reading) -> Vec<Sample> {
        let mut out = Vec::new();
        (self.read)(from, &mut out);
        out
    }
}

static FAMILIES: &[Family] = &[
    Family {
        name: "build_info",
        kind: Kind::Gauge,
        labels: &["version"],
        about: "The version of the node; always 1",
        read: |_, out| one(out, &[env!("CARGO_PKG_VERSION")], 1),
    },
    Family {
        name: "machine_version",
        kind: Kind::Gauge,
        labels: &[],
        about: "The machine version with which the cluster applies entries",
        read: |from, out| only(out, u64::from(from.status.machine.version.get())),
    },
    Family {
        name: "machine_version_known",
        kind: Kind::Gauge,
        labels: &[],
        about: "The newest machine version that this node supports",
        read: |from, out| only(out, u64::from(from.status.machine_known.get())),
    },
    Family {
        name: "machine_held_back",
        kind: Kind::Gauge,
        labels: &[],
        about: "Members that keep the cluster from the newest machine version: they run an older release or \
                do not respond",
        read: |from, out| only(out, count(from.status.held_back_by.len())),
    },
    Family {
        name: "ready",
        kind: Kind::Gauge,
        labels: &[],
        about: "1 if the node is ready, as `/ready` reports",
        read: |from, out| only(out, u64::from(from.is_ready)),
    },
    Family {
        name: "clock_ahead_seconds",
        kind: Kind::Gauge,
        labels: &[],
        about: "Seconds that the wall clock of this node is ahead of the cluster's clock; negative if it is \
                behind",
        read: |from, out| put(out, &[], from.concord.service().clock_ahead_seconds()),
    },
    Family {
        name: "raft_role",
        kind: Kind::Gauge,
        labels: &["role"],
        about: "1 for the current role of the node: outside, learner, follower, candidate, leader or stopped",
        read: |from, out| each_role(from, out),
    },
    Family {
        name: "raft_term",
        kind: Kind::Gauge,
        labels: &[],
        about: "The current term",
        read: |from, out| only(out, from.status.term.get()),
    },
    Family {
        name: "raft_has_leader",
        kind: Kind::Gauge,
        labels: &[],
        about: "1 if the node has recently heard from a leader, or is the leader and reaches a majority",
        read: |from, out| only(out, u64::from(from.status.leader.is_some())),
    },
    Family {
        name: "raft_leader_changes",
        kind: Kind::Counter,
        labels: &[],
        about: "Changes of the leader that this node has seen",
        read: |from, out| only(out, from.node().leader_changes.get()),
    },
    Family {
        name: "raft_last_index",
        kind: Kind::Gauge,
        labels: &[],
        about: "The log index of the last entry in the log",
        read: |from, out| only(out, from.status.last_index.get()),
    },
    Family {
        name: "raft_commit_index",
        kind: Kind::Gauge,
        labels: &[],
        about: "The log index of the last entry that is known to be committed",
        read: |from, out| only(out, from.status.commit_index.get()),
    },
    Family {
        name: "raft_applied_index",
        kind: Kind::Gauge,
        labels: &[],
        about: "The log index of the last applied entry",
        read: |from, out| only(out, from.status.applied_index.get()),
    },
    Family {
        name: "raft_snapshot_index",
        kind: Kind::Gauge,
        labels: &[],
        about: "The log index of the last entry in the newest snapshot",
        read: |from, out| only(out, from.status.snapshot_index.get()),
    },
    Family {
        name: "raft_purged_index",
        kind: Kind::Gauge,
        labels: &[],
        about: "The log index of the last purged entry",
        read: |from, out| only(out, from.status.purged_index.get()),
    },
    Family {
        name: "raft_members",
        kind: Kind::Gauge,
        labels: &["kind"],
        about: "Members by kind: voter or learner",
        read: |from, out| each_kind(from, out),
    },
    Family {
        name: "raft_peer_lag_entries",
        kind: Kind::Gauge,
        labels: &["peer"],
        about: "Log entries that a member is behind; reported by the leader, for members that have responded \
                to it",
        read: |from, out| each_peer(from, out, |member| member.lag_entries.map(number)),
    },
    Family {
        name: "raft_peer_silent_seconds",
        kind: Kind::Gauge,
        labels: &["peer"],
        about: "Seconds since a member last responded to the leader, or since the leader was elected; \
                reported by the leader",
        read: |from, out| {
            each_peer(from, out, |member| {
                member.silent_ms.map(|ms| number(ms) / 1_000.0)
            })
        },
    },
    Family {
        name: "raft_entry_seconds",
        kind: Kind::Histogram,
        labels: &[],
        about: "Time from the proposal of an entry until it is applied, on the leader",
        read: |from, out| times(out, &[], from.node().entry_micros.counts()),
    },
    Family {
        name: "raft_entry_requests",
        kind: Kind::Histogram,
        labels: &[],
        about: "Requests in an entry, on the leader",
        read: |from, out| counts(out, &[], from.node().requests_an_entry.counts()),
    },
    Family {
        name: "apply_seconds",
        kind: Kind::Histogram,
        labels: &[],
        about: "Time to apply consecutive entries and make them visible to reads",
        read: |from, out| times(out, &[], from.node().apply_micros.counts()),
    },
    Family {
        name: "apply_entries",
        kind: Kind::Counter,
        labels: &[],
        about: "Entries applied",
        read: |from, out| only(out, from.node().applied_entries.get()),
    },
    Family {
        name: "log_sync_seconds",
        kind: Kind::Histogram,
        labels: &[],
        about: "Time that the disk takes to make log records durable",
        read: |from, out| times(out, &[], from.log().sync_micros.counts()),
    },
    Family {
        name: "log_sync_entries",
        kind: Kind::Histogram,
        labels: &[],
        about: "Entries that one sync of the log makes durable",
        read: |from, out| counts(out, &[], from.log().entries_a_sync.counts()),
    },
    Family {
        name: "log_written_bytes",
        kind: Kind::Counter,
        labels: &[],
        about: "Bytes written to the log",
        read: |from, out| only(out, from.log().written_bytes.get()),
    },
    Family {
        name: "log_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Bytes of log records on disk",
        read: |from, out| only(out, from.raft().log_bytes()),
    },
    Family {
        name: "snapshot_seconds",
        kind: Kind::Histogram,
        labels: &[],
        about: "Time to write a snapshot",
        read: |from, out| times(out, &[], from.node().snapshot_micros.counts()),
    },
    Family {
        name: "snapshot_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "The size of the newest snapshot",
        read: |from, out| only(out, from.raft().snapshot_bytes().0),
    },
    Family {
        name: "snapshot_backlog_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Bytes of entries applied since the newest snapshot: what a restart replays",
        read: |from, out| only(out, from.raft().snapshot_bytes().1),
    },
    Family {
        name: "snapshots_installed",
        kind: Kind::Counter,
        labels: &[],
        about: "Snapshots received from a leader and installed",
        read: |from, out| only(out, from.node().snapshots_installed.get()),
    },
    Family {
        name: "damaged_files",
        kind: Kind::Counter,
        labels: &[],
        about: "Files that this node found damaged while it ran, and replaced",
        read: |from, out| only(out, from.node().damaged_files.get()),
    },
    Family {
        name: "disk_full",
        kind: Kind::Gauge,
        labels: &[],
        about: "1 if the disk has no space for more log records",
        read: |from, out| only(out, u64::from(from.status.disk_full)),
    },
    Family {
        name: "proposals_waiting",
        kind: Kind::Gauge,
        labels: &[],
        about: "Requests of this node that wait for an answer",
        read: |from, out| only(out, from.raft().waiting_requests().0),
    },
    Family {
        name: "proposals_waiting_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Bytes of the requests of this node that wait for an answer",
        read: |from, out| only(out, from.raft().waiting_requests().1),
    },
    Family {
        name: "write_seconds",
        kind: Kind::Histogram,
        labels: &["operation", "result"],
        about: "Duration of the writes that this node received; result: ok, refused, failed, unknown",
        read: |from, out| each_write(from, out),
    },
    Family {
        name: "reads",
        kind: Kind::Counter,
        labels: &["consistency"],
        about: "Reads that this node served: strong, leader, eventual",
        read: |from, out| each_level(from, out),
    },
    Family {
        name: "read_wait_seconds",
        kind: Kind::Histogram,
        labels: &["consistency"],
        about: "Time that reads waited for their view; reads that did not wait are not counted",
        read: |from, out| each_wait(from, out),
    },
    Family {
        name: "errors",
        kind: Kind::Counter,
        labels: &["operation", "code"],
        about: "Requests that ended with an error, by error code",
        read: |from, out| each_error(from, out),
    },
    Family {
        name: "http_requests",
        kind: Kind::Counter,
        labels: &["route", "method", "status"],
        about: "HTTP requests by route, or _other if no route matches; status: 2xx, 3xx, 4xx, 5xx, or gone \
                if the client disconnected before the response",
        read: |from, out| each_end(from, out),
    },
    Family {
        name: "http_request_seconds",
        kind: Kind::Histogram,
        labels: &["route", "method"],
        about: "Time from the head of an HTTP request to the head of its response",
        read: |from, out| each_route(from, out),
    },
    Family {
        name: "http_requests_in_flight",
        kind: Kind::Gauge,
        labels: &[],
        about: "HTTP requests whose response has not begun",
        read: |from, out| of_http(from, out, HttpStats::in_flight),
    },
    Family {
        name: "http_connections",
        kind: Kind::Gauge,
        labels: &[],
        about: "Open HTTP connections",
        read: |from, out| of_http(from, out, HttpStats::connections),
    },
    Family {
        name: "http_connections_max",
        kind: Kind::Gauge,
        labels: &[],
        about: "Most HTTP connections that this node serves at a time; further ones wait",
        read: |from, out| of_http(from, out, HttpStats::connections_max),
    },
    Family {
        name: "http_received_bytes",
        kind: Kind::Counter,
        labels: &[],
        about: "Bytes received over HTTP connections: heads and bodies, without TLS",
        read: |from, out| of_http(from, out, HttpStats::received_bytes),
    },
    Family {
        name: "http_sent_bytes",
        kind: Kind::Counter,
        labels: &[],
        about: "Bytes sent over HTTP connections: heads and bodies, without TLS",
        read: |from, out| of_http(from, out, HttpStats::sent_bytes),
    },
    Family {
        name: "revision",
        kind: Kind::Gauge,
        labels: &[],
        about: "The newest revision that this node has applied",
        read: |from, out| only(out, from.view.revision().get()),
    },
    Family {
        name: "compact_revision",
        kind: Kind::Gauge,
        labels: &[],
        about: "The revision up to which the history is compacted",
        read: |from, out| only(out, from.view.compact_revision().get()),
    },
    Family {
        name: "keys",
        kind: Kind::Gauge,
        labels: &[],
        about: "Keys",
        read: |from, out| only(out, from.statistics.usage.keys),
    },
    Family {
        name: "stored_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Bytes of keys and values as stored",
        read: |from, out| only(out, from.statistics.usage.bytes),
    },
    Family {
        name: "raw_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Bytes of keys and values before compression",
        read: |from, out| only(out, from.statistics.raw_bytes()),
    },
    Family {
        name: "compressed_values",
        kind: Kind::Gauge,
        labels: &[],
        about: "Values that are stored compressed",
        read: |from, out| only(out, from.statistics.packed.values),
    },
    Family {
        name: "history_entries",
        kind: Kind::Gauge,
        labels: &[],
        about: "Changes in the history",
        read: |from, out| only(out, count(from.statistics.history_entries)),
    },
    Family {
        name: "history_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Bytes of changes, replaced versions and tombstones",
        read: |from, out| only(out, from.statistics.history_bytes),
    },
    Family {
        name: "store_data_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Counted size of keys, values, indexes and leases, which the limit of the store applies to",
        read: |from, out| only(out, from.statistics.size.data_bytes),
    },
    Family {
        name: "store_history_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Counted size of the history, which is compacted to make room for data",
        read: |from, out| only(out, from.statistics.size.history_bytes),
    },
    Family {
        name: "store_limit_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Limit of the store, at which it rejects new data",
        read: |from, out| known(out, from.statistics.size.limit_bytes.map(number)),
    },
    Family {
        name: "leases",
        kind: Kind::Gauge,
        labels: &[],
        about: "Active leases",
        read: |from, out| only(out, count(from.view.lease_count())),
    },
    Family {
        name: "sessions",
        kind: Kind::Gauge,
        labels: &[],
        about: "Sessions of nodes, by which a retried request applies only once",
        read: |from, out| only(out, count(from.view.sessions().count)),
    },
    Family {
        name: "session_reply_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Bytes of the replies that are stored with sessions",
        read: |from, out| only(out, from.view.sessions().reply_bytes),
    },
    Family {
        name: "recipe_keys",
        kind: Kind::Gauge,
        labels: &["kind"],
        about: "Keys of clients that hold or wait for locks, elections, services and so on, without those of \
                tenants",
        read: |from, out| each_recipe(from, out),
    },
    Family {
        name: "indexes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Indexes",
        read: |from, out| only(out, count(from.view.indexes().count())),
    },
    Family {
        name: "index_entries",
        kind: Kind::Gauge,
        labels: &[],
        about: "Entries of all indexes together",
        read: |from, out| only(out, count(from.view.indexes().map(|index| index.entries).sum())),
    },
    Family {
        name: "subscriptions",
        kind: Kind::Gauge,
        labels: &[],
        about: "Durable subscriptions",
        read: |from, out| only(out, count(from.view.subscriptions().count())),
    },
    Family {
        name: "watches",
        kind: Kind::Gauge,
        labels: &[],
        about: "Watches open on this node",
        read: |from, out| only(out, count(from.watchers.len())),
    },
    Family {
        name: "watch_lag_revisions",
        kind: Kind::Gauge,
        labels: &[],
        about: "Revisions that the slowest watch is behind",
        read: |from, out| {
            only(
                out,
                from.watchers.iter().map(|watcher| watcher.lag).max().unwrap_or(0),
            )
        },
    },
    Family {
        name: "tenants",
        kind: Kind::Gauge,
        labels: &[],
        about: "Tenants",
        read: |from, out| only(out, from.tenants.count),
    },
    Family {
        name: "tenant_keys",
        kind: Kind::Gauge,
        labels: &["tenant"],
        about: "Keys of the 50 tenants that store most, all others as _other",
        read: |from, out| each_tenant(from, out, |usage| usage.keys),
    },
    Family {
        name: "tenant_stored_bytes",
        kind: Kind::Gauge,
        labels: &["tenant"],
        about: "Bytes of keys and values of the 50 tenants that store most, all others as _other",
        read: |from, out| each_tenant(from, out, |usage| usage.bytes),
    },
    Family {
        name: "tenant_max_keys",
        kind: Kind::Gauge,
        labels: &["tenant"],
        about: "Maximum number of keys of the 50 tenants that store most, if it is limited",
        read: |from, out| each_quota(from, out, |quota| quota.max_keys),
    },
    Family {
        name: "tenant_max_stored_bytes",
        kind: Kind::Gauge,
        labels: &["tenant"],
        about: "Maximum bytes of keys and values of the 50 tenants that store most, if they are limited",
        read: |from, out| each_quota(from, out, |quota| quota.max_storage_bytes),
    },
    Family {
        name: "tenant_requests",
        kind: Kind::Counter,
        labels: &["tenant", "result"],
        about: "Authorized requests of the first 50 tenants that sent any, all others as _other; result: ok, \
                quota_exceeded, rate_limited, error",
        read: |from, out| {
            from.tenant_requests()
                .each(|tenant, result, count| one(out, &[tenant, result], count));
        },
    },
    Family {
        name: "peer_connections",
        kind: Kind::Gauge,
        labels: &["direction"],
        about: "Connections with other nodes: in or out",
        read: |from, out| each_direction(from, out, |stats| stats.open),
    },
    Family {
        name: "peer_received_bytes",
        kind: Kind::Counter,
        labels: &["direction"],
        about: "Bytes received from other nodes",
        read: |from, out| each_direction(from, out, |stats| stats.bytes_received),
    },
    Family {
        name: "peer_sent_bytes",
        kind: Kind::Counter,
        labels: &["direction"],
        about: "Bytes sent to other nodes",
        read: |from, out| each_direction(from, out, |stats| stats.bytes_sent),
    },
    Family {
        name: "peer_refused",
        kind: Kind::Counter,
        labels: &["direction", "reason"],
        about: "Connections with other nodes that were rejected or dropped",
        read: |from, out| each_refusal(from, out),
    },
    Family {
        name: "gossip_contacts",
        kind: Kind::Gauge,
        labels: &[],
        about: "Nodes that have responded by gossip in the last 30 seconds; missing if gossip is off",
        read: |from, out| {
            if let Some(stats) = &from.gossip {
                only(out, stats.contacts);
            }
        },
    },
    Family {
        name: "gossip_packets",
        kind: Kind::Counter,
        labels: &["direction"],
        about: "Gossip packets, including those that were dropped",
        read: |from, out| {
            if let Some(stats) = &from.gossip {
                one(out, &["in"], stats.received);
                one(out, &["out"], stats.sent);
            }
        },
    },
    Family {
        name: "gossip_dropped",
        kind: Kind::Counter,
        labels: &["reason"],
        about: "Gossip packets that were dropped; reason: size, malformed, version, proof (another secret), \
                cluster, unasked (late or replayed), flood",
        read: |from, out| each_dropped_packet(from, out),
    },
    Family {
        name: "trace_spans",
        kind: Kind::Counter,
        labels: &["result"],
        about: "Spans of traced requests: exported, dropped (the queue was full) or failed (the collector \
                did not accept them)",
        read: |from, out| each_span(from, out),
    },
    Family {
        name: "slow_requests",
        kind: Kind::Counter,
        labels: &[],
        about: "Requests that took at least as long as `logging.slow_request`",
        read: |from, out| only(out, from.concord.service().slow().count()),
    },
    Family {
        name: "members_removed",
        kind: Kind::Counter,
        labels: &[],
        about: "Members that this node has removed automatically: see `cluster.remove_dead_after`",
        read: |from, out| only(out, from.concord.service().removals().count()),
    },
    Family {
        name: "backups",
        kind: Kind::Counter,
        labels: &["result"],
        about: "Backups of this node, on request or by schedule; result: made, failed",
        read: |from, out| {
            let counts = from.concord.service().backups().counts();
            for (result, count) in [("made", &counts.made), ("failed", &counts.failed)] {
                one(out, &[result], count.load(Ordering::Relaxed));
            }
        },
    },
    Family {
        name: "backup_made_timestamp_seconds",
        kind: Kind::Gauge,
        labels: &[],
        about: "Unix time of the newest backup that this node has made or, as the leader, found; 0 if there \
                is none",
        read: |from, out| {
            let made_at = &from.concord.service().backups().counts().made_at_ms;
            put(out, &[], number(made_at.load(Ordering::Relaxed)) / 1_000.0);
        },
    },
    Family {
        name: "backup_interval_seconds",
        kind: Kind::Gauge,
        labels: &[],
        about: "Seconds between two scheduled backups of the leader; 0 without a schedule",
        read: |from, out| {
            let every = from.concord.service().backups().interval().unwrap_or_default();
            put(out, &[], every.as_secs_f64());
        },
    },
    Family {
        name: "audit_lines",
        kind: Kind::Counter,
        labels: &[],
        about: "Lines written to the audit log",
        read: |from, out| only(out, from.audit().lines),
    },
    Family {
        name: "audit_written_bytes",
        kind: Kind::Counter,
        labels: &[],
        about: "Bytes written to the audit log",
        read: |from, out| only(out, from.audit().bytes),
    },
    Family {
        name: "audit_lost",
        kind: Kind::Counter,
        labels: &[],
        about: "Audit lines that could not be written and are lost",
        read: |from, out| only(out, from.audit().lost),
    },
    Family {
        name: "audit_failing",
        kind: Kind::Gauge,
        labels: &[],
        about: "1 if the audit log cannot be written",
        read: |from, out| only(out, u64::from(from.audit().failure.is_some())),
    },
    Family {
        name: "certificate_expiry_timestamp_seconds",
        kind: Kind::Gauge,
        labels: &["listener", "role"],
        about: "When a certificate in use expires, in seconds since 1970; role: certificate or ca",
        read: |from, out| each_certificate(from, out),
    },
    Family {
        name: "memory_resident_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Memory that the process uses",
        read: |from, out| known(out, from.process.resident_bytes.map(number)),
    },
    Family {
        name: "memory_limit_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Memory that the process may use",
        read: |from, out| known(out, from.process.memory_limit_bytes.map(number)),
    },
    Family {
        name: "cpu_seconds",
        kind: Kind::Counter,
        labels: &[],
        about: "Processor time that the process has used",
        read: |from, out| known(out, from.process.cpu_seconds),
    },
    Family {
        name: "open_files",
        kind: Kind::Gauge,
        labels: &[],
        about: "Files and connections that the process has open",
        read: |from, out| known(out, from.process.open_files.map(number)),
    },
    Family {
        name: "open_files_max",
        kind: Kind::Gauge,
        labels: &[],
        about: "Maximum number of files and connections that the process can have open",
        read: |from, out| known(out, from.process.open_files_max.map(number)),
    },
    Family {
        name: "start_timestamp_seconds",
        kind: Kind::Gauge,
        labels: &[],
        about: "When the node was started, in seconds since 1970",
        read: |from, out| put(out, &[], from.started()),
    },
    Family {
        name: "disk_free_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "Free space for this process on the disk of the data directory",
        read: |from, out| known(out, from.process.disk_free_bytes.map(number)),
    },
];
