//! The rows for limits, consensus, the audit log, traces, backups, logging and the cluster.

use crate::configuration::config::{AuditFailure, AuditKeyMode, AuditSync, S3Credentials, TraceExporter};
use crate::configuration::load::raw::{CredentialsName, ExporterName, Raw};
use crate::configuration::load::shown::Shown;
use crate::configuration::load::values::{LogFormat, Values};

rows! {
    "limits.value_bytes_max": size => (node.value_bytes_max),
        "largest value that this node accepts; the limit of the cluster, 16 MiB, applies too";
    "limits.memory_bytes": bytes => (node.memory_bytes),
        "memory of this node, at least 128 MiB; the limit of the store and all budgets follow from it. If the system allows less, that counts";
    "limits.files_in_memory": boolean => (node.files_in_memory),
        "whether the files of the data directory take memory, as on Cloud Run; they then get at least half of it, and the limit of the store is lower";
    "limits.watches_max": count => (node.watches_max),
        "limit of open watches on this node; further ones are rejected with `overloaded`";

    "compression.enabled": boolean => (node.compression.enabled),
        "compress values, unless a write overrides it";
    "compression.threshold_bytes": size => (node.compression.threshold_bytes),
        "smallest size of a value that is compressed";
    "compression.level": level => (node.compression.level),
        "compression level, from 1 (fast) to 19 (small)";

    "timing.heartbeat": duration => (node.timing.heartbeat),
        "interval between the heartbeats of a leader";
    "timing.election_min": duration => (node.timing.election_min),
        "shortest random pause between two attempts to elect a leader; a round trip between two nodes must take less than half of it";
    "timing.election_max": duration => (node.timing.election_max),
        "longest random pause between two attempts to elect a leader, and the leader lease; if the leader's machine or network fails, writes wait slightly longer than this";

    "log.segment_bytes": bytes => (node.log.segment_bytes),
        "size at which the Raft log begins a new segment file; unless it is set, a segment has an eighth of the state, from 1 MiB up to the default";

    "snapshot.after_entries": integer => (node.snapshot.after_entries),
        "take a snapshot after this many new log entries; the number grows if the last snapshot is larger than `snapshot.after_bytes`";
    "snapshot.after_bytes": bytes => (node.snapshot.after_bytes),
        "take a snapshot when the new log entries reach this size, or the size of the last snapshot if that is larger; unless it is set, the size of the state applies, from 8 MiB up to the default";
    "snapshot.log_entries_kept": integer => (node.snapshot.log_entries_kept),
        "log entries to keep after a snapshot, for nodes that were briefly unavailable; unless this or `snapshot.log_bytes_kept` is set, a member keeps at most the size of its snapshot for them, and a node without peers nothing";
    "snapshot.log_bytes_kept": bytes => (node.snapshot.log_bytes_kept),
        "size limit of the log entries that are kept after a snapshot; the log may exceed it by one segment, and by twice the snapshot while a follower catches up";

    "audit.enabled": boolean, shown as |values| values.node.audit.is_some().shown(),
        "write an audit log";
    "audit.dir": path => (node.audit?.dir),
        "directory of the audit log";
    "audit.sync": choice<AuditSync> => (node.audit?.sync),
        "when lines are synced to disk. `async`: every `audit.sync_interval`. `batch`: at once. `strict`: before the request is answered";
    "audit.sync_interval": duration => (node.audit?.sync_interval),
        shown if |values| values.node.audit.iter().all(|audit| audit.sync == AuditSync::Async),
        "how often lines are synced to disk if `audit.sync` is `async`";
    "audit.on_failure": choice<AuditFailure> => (node.audit?.on_failure),
        "`allow` or `block` requests while audit lines cannot be written";
    "audit.log_reads": reads, shown as logged_reads,
        "`true`: also log reads and renewals of leases. Patterns such as `secrets/*`: also log the reads of these keys. Rejected ones are always logged";
    "audit.key_mode": choice<AuditKeyMode> => (node.audit?.key_mode),
        "`plain`: lines contain the keys. `hash`: lines contain only hashes of the keys";
    "audit.secret_file": path, shown as |values| values.node.audit.as_ref()?.secret.shown(),
        "file with the secret that seals lines and hashes keys, 16 bytes or more";
    "audit.rotate_bytes": bytes => (node.audit?.rotate_bytes),
        "size at which a new file begins; each day (UTC) also begins a new file";
    "audit.retention_days": integer => (node.audit?.retention_days),
        "how many days audit files are kept; 0: without limit";
    "audit.retention_bytes": bytes_or_none => (node.audit?.retention_bytes),
        "size limit of all audit files together; 0: no limit. On the disk of the data, the default is at most a quarter of that disk, unless `audit.on_failure` is `block`";
    "audit.queue_lines": count => (node.audit?.queue_lines),
        "limit of lines that wait to be written; further ones are lost, and counted";

    "traces.exporter": choice<ExporterName>, shown as exporter,
        "where the spans of traced requests go: `none`, `stdout` or `otlp`";
    "traces.endpoint": text, shown as collector,
        "URL of the collector, as http://host:port or https://host:port; spans are sent to its path `/v1/traces` by OTLP over HTTP";
    "traces.sample": part => (node.traces?.sample),
        "fraction of requests to trace, 0 to 1; applies to requests without a sampling decision";
    "traces.follow": boolean => (node.traces?.follow),
        "follow the sampling decision of the sender, if the header `traceparent` contains one";
    "traces.service": text => (node.traces?.service),
        "`service.name` of the spans";

    "backup.dir": path => (node.backup.dir),
        "directory of this node's backups";
    "backup.s3.url": text, shown as |values| values.node.backup.s3.as_ref()?.url().shown(),
        "bucket for backups, instead of a directory: s3://BUCKET or s3://BUCKET/PREFIX";
    "backup.s3.endpoint": text => (node.backup.s3?.endpoint),
        "URL of the S3 server, as https://host or https://host:port";
    "backup.s3.region": text => (node.backup.s3?.region),
        "region for the signatures of requests";
    "backup.s3.path_style": boolean => (node.backup.s3?.path_style),
        "name the bucket in the path of the URL, not in its host";
    "backup.s3.allow_http": boolean => (node.backup.s3?.allow_http),
        "accept an endpoint with http://; backups then cross the network unencrypted";
    "backup.s3.credentials": choice<CredentialsName>, shown as credentials,
        "`keys`: use an access key from the settings or the environment. `platform`: use the credentials of the machine, container or pod";
    "backup.s3.access_key_id": text, shown as access_key,
        "id of the access key";
    "backup.s3.secret_access_key": secret, shown as access_key,
        "the secret access key; `backup.s3.secret_access_key_file` is safer";
    "backup.s3.secret_access_key_file": path,
        "file with the secret access key";
    "backup.s3.session_token_file": path,
        "file with the session token of temporary access keys";
    "backup.encryption_key_file": path => (node.backup.encryption_key_file),
        "file with the keys that encrypt backups and the archive, one on each line; the first encrypts, and all decrypt. `concord backup new-key` makes one; set it on every node";
    "backup.encryption_key": secret => (node.backup.encryption_key),
        "the same keys, separated by commas, for a platform that passes secrets as variables; instead of `backup.encryption_key_file`";
    "backup.interval": duration_or_false => (node.backup.interval),
        "the leader creates a backup when the newest one is this old; `false` turns the schedule off";
    "backup.keep_count": count => (node.backup.keep_count),
        "after each new backup, keep only this many of the newest complete backups; with `backup.keep_days`, a backup stays only if it is within both limits";
    "backup.keep_days": integer => (node.backup.keep_days),
        "number of days to keep backups; the newest complete backup is always kept";
    "backup.continuous": boolean => (node.backup.continuous),
        "copy committed changes to an archive in the directory or bucket within about a second; set it on every node";
    "backup.archive_keep": duration => (node.backup.archive_keep),
        "how far back the archive reaches";
    "backup.archive_bytes_max": bytes => (node.backup.archive_bytes_max),
        "size limit of the archive; it removes its oldest states to stay below this";
    "backup.archive_interval": duration => (node.backup.archive_interval),
        "time between two writes to the archive, from 100ms to 1m";
    "backup.archive_check_interval": duration => (node.backup.archive_check_interval),
        "time between two checks that replay the archive and compare the result with the store";

    "logging.format": choice<LogFormat> => (logging.format),
        "format of the log lines: `human` or `json`";
    "logging.filter": log_filter => (logging.filter),
        "filter of the log lines, such as `info` or `concord_raft=debug,info`";
    "logging.slow_request": duration => (node.slow_request),
        "log and count requests that take at least this long, without their keys and values";

    "cluster.keep_history": history => (node.keep_history),
        "how much history the cluster keeps: a duration such as `1h`, a number such as `1000 revisions`, or `all` to keep it until a client compacts it. This node sets it for the cluster when it becomes the leader";
    "cluster.compaction_interval": duration => (node.compaction_interval),
        "if `cluster.keep_history` is a number of revisions, compact only this often";
    "cluster.store_within_memory": boolean => (node.store_within_memory),
        "if the limit of the store is too large for the memory of a voter, this node, as the leader, replaces it by the limit that follows the memory";
    "cluster.store_bytes_max": store_limit => (node.store_bytes_max),
        "limit of the store; this node sets it for the cluster when it becomes the leader";
    "cluster.voters": members => (node.voters),
        "number of voters that the leader maintains: 3, 5 or 7; the other members are standbys. A changed number takes effect when all voters run with it";
    "cluster.zone": text => (node.zone),
        "failure zone of this node, such as its rack; with `cluster.voters`, the leader spreads the voters over the zones";
    "cluster.name": text => (node.cluster_name),
        "name of the cluster; a node with a name lets only nodes with the same name join";
    "cluster.allow_new": boolean => (node.allow_new_cluster),
        "let nodes without data form a new, empty cluster; `true` allows that also beside backups. In production, set it to `false` after the first start: nodes that find no cluster then wait";
    "cluster.from_archive": boolean => (node.from_archive),
        "let a record in `backup.s3.url` or `backup.dir` decide who forms or continues the cluster, so that nodes need neither lasting disks nor seeds; implies `backup.continuous`";
    "cluster.takeover_after": duration => (node.takeover_after),
        "with `cluster.from_archive`, take a cluster over whose record has not changed for this long, and lose its last writes. The cluster then serves only while it can renew the record";
    "cluster.close_timeout": duration => (node.close_timeout),
        "with `cluster.from_archive`, how long the last voter tries to archive its log and to close the record when it stops";
    "cluster.remove_dead_after": duration => (node.remove_dead_after),
        "how long a member that does not vote may be silent before the leader forgets it. Without `cluster.voters`, the leader also removes voters that are silent for this long, one at a time and only if a quorum remains";
    "cluster.replace_damaged": boolean => (node.replace_damaged),
        "repair a damaged, outdated or empty data directory under the same node id. If no data is lost, the node rewrites its files. Otherwise it moves them to the subdirectory `damaged`, and gets all data from the cluster";
}

fn exporter(values: &Values) -> Option<Raw> {
    match values.node.traces.as_ref().map(|traces| &traces.exporter) {
        Some(TraceExporter::Stdout) => ExporterName::Stdout.shown(),
        Some(TraceExporter::Otlp { .. }) => ExporterName::Otlp.shown(),
        // Only code can set a sink, so there is no name for it.
        Some(TraceExporter::Sink(_)) | None => ExporterName::None.shown(),
    }
}

fn collector(values: &Values) -> Option<Raw> {
    match &values.node.traces.as_ref()?.exporter {
        TraceExporter::Otlp { endpoint } => endpoint.shown(),
        TraceExporter::Stdout | TraceExporter::Sink(_) => None,
    }
}

fn credentials(values: &Values) -> Option<Raw> {
    match values.node.backup.s3.as_ref()?.credentials {
        S3Credentials::Keys { .. } => CredentialsName::Keys.shown(),
        S3Credentials::Platform => CredentialsName::Platform.shown(),
    }
}

/// Returns the placeholder of a secret for both parts of an access key.
fn access_key(values: &Values) -> Option<Raw> {
    match &values.node.backup.s3.as_ref()?.credentials {
        S3Credentials::Keys { secret, .. } => secret.shown(),
        S3Credentials::Platform => None,
    }
}

fn logged_reads(values: &Values) -> Option<Raw> {
    let audit = values.node.audit.as_ref()?;
    if audit.log_reads || audit.log_reads_of.is_empty() {
        return audit.log_reads.shown();
    }
    audit.log_reads_of.shown()
}
