//! The metric families of peers, backups, the audit log and the process.

use std::sync::atomic::Ordering;

use super::samples::{
    each_certificate, each_direction, each_dropped_packet, each_refusal, each_span, known, number, one, only,
    put,
};
use super::{Family, Kind};

pub(super) static FAMILIES: &[Family] = &[
    Family {
        name: "health_level",
        kind: Kind::Gauge,
        labels: &["check"],
        about: "The result of each check of `concord health`: 0 ok, 1 warning, 2 degraded, 3 unavailable; renewed \
                every minute by the leader, or by a node that knows none",
        read: |from, out| {
            for (check, level) in from.concord.running().health_levels() {
                one(out, &[check], level.into());
            }
        },
    },
    Family {
        name: "log_lost",
        kind: Kind::Gauge,
        labels: &[],
        about: "1 while a file of the log is missing from the data directory, so that the node acknowledges no writes",
        read: |from, out| only(out, from.raft().has_lost_log().into()),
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
        name: "logins",
        kind: Kind::Counter,
        labels: &["result"],
        about: "Logins with a password on this node; result: ok, wrong_password or rejected",
        read: |from, out| {
            for (result, logins) in from.concord.service().logins() {
                one(out, &[result], logins);
            }
        },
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
        about: "Absent members that this node has removed or forgotten as the leader",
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
        about: "Unix time of the newest backup that this node has made, or has last found intact; 0 if there \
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
        name: "archive_lag_seconds",
        kind: Kind::Gauge,
        labels: &[],
        about: "Seconds for which the oldest change that the archive may lack has waited; 0 without `backup.continuous`",
        read: |from, out| {
            let archive = from.concord.service().backups().archive();
            put(
                out,
                &[],
                archive.map_or(0.0, |archive| archive.lag().as_secs_f64()),
            );
        },
    },
    Family {
        name: "archive_proven_revision",
        kind: Kind::Gauge,
        labels: &[],
        about: "The revision at which this node last proved the archive by a replay; 0 if it has no valid proof",
        read: |from, out| {
            let archive = from.concord.service().backups().archive();
            let proven = archive.and_then(|archive| archive.proven());
            only(out, proven.map_or(0, |(revision, _)| revision.get()));
        },
    },
    Family {
        name: "archive_unreplayed",
        kind: Kind::Gauge,
        labels: &[],
        about: "1 while this node has found the files of the archive intact, but lacks the memory for a proof",
        read: |from, out| {
            let archive = from.concord.service().backups().archive();
            only(
                out,
                archive.map_or(0, |archive| u64::from(archive.unreplayed().is_some())),
            );
        },
    },
    Family {
        name: "archive_damaged",
        kind: Kind::Gauge,
        labels: &[],
        about: "1 while this node knows that a restore of the newest state from the archive fails",
        read: |from, out| {
            let archive = from.concord.service().backups().archive();
            only(out, archive.map_or(0, |archive| u64::from(archive.is_damaged())));
        },
    },
    Family {
        name: "archive_bytes",
        kind: Kind::Gauge,
        labels: &[],
        about: "The size of the archive when this node last measured it",
        read: |from, out| {
            let archive = from.concord.service().backups().archive();
            only(out, archive.map_or(0, |archive| archive.bytes()));
        },
    },
    Family {
        name: "archive_gaps",
        kind: Kind::Counter,
        labels: &[],
        about: "Gaps and damaged or missing parts of the archive that this node has reported",
        read: |from, out| {
            let archive = from.concord.service().backups().archive();
            only(out, archive.map_or(0, |archive| archive.gaps()));
        },
    },
    Family {
        name: "archive_reads",
        kind: Kind::Counter,
        labels: &["source"],
        about: "Reads of compacted history; source: index, or replay if the index lacks changes",
        read: |from, out| {
            let archive = from.concord.service().backups().archive();
            let (indexed, replayed) = archive.map_or((0, 0), |archive| archive.reads());
            one(out, &["index"], indexed);
            one(out, &["replay"], replayed);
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
        name: "audit_missing_files",
        kind: Kind::Gauge,
        labels: &[],
        about: "Files of the audit log that another program has deleted, moved or truncated",
        read: |from, out| only(out, from.audit().missing_files),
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
        about: "Memory of the node: `limits.memory_bytes`, or what the process may use if that is less",
        read: |from, out| known(out, from.concord.service().budget().memory_bytes().map(number)),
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
