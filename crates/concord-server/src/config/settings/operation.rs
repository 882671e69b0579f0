//! The second part of the table of settings: audit log, traces, backups, logging and the care of the cluster.

use super::words::{choose, history, length, set, shown_history, text};
use super::{NOT_SHOWN, Setting};
use crate::config::s3::CredentialsName;
use crate::config::traces::ExporterName;
use crate::config::{
    AuditFailure, AuditKeyMode, AuditSync, LogFormat, S3Config, S3Credentials, Secret, TraceExporter,
    log_filter,
};

pub(super) static SETTINGS: &[Setting] = &[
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
        key: "backup.continuous",
        about: "copy committed changes to an archive in the directory or bucket within about a second; set it on every node",
        read: |draft, raw| set(&mut draft.backup_continuous, raw.boolean()),
        show: |config| Some(config.backup.continuous.to_string()),
    },
    Setting {
        key: "backup.archive_keep",
        about: "how far back the archive reaches; seven days if not set",
        read: |draft, raw| set(&mut draft.backup_archive_keep, raw.duration()),
        show: |config| config.backup.archive_keep.map(length),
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
        read: |draft, raw| {
            set(
                &mut draft.log_filter,
                raw.text().and_then(|text| log_filter::parse(&text)),
            )
        },
        show: |config| Some(text(&config.logging.filter)),
    },
    Setting {
        key: "logging.slow_request",
        about: "log and count requests that take at least this long, without their keys and values; off if not set",
        read: |draft, raw| set(&mut draft.slow_request, raw.duration()),
        show: |config| config.slow_request.map(length),
    },
    Setting {
        key: "cluster.keep_history",
        about: "history that this node sets for the cluster when it leads: a length of time, a number as `1000 revisions`, or `all` until a client compacts it; no change if not set",
        read: |draft, raw| set(&mut draft.keep_history, history(raw)),
        show: |config| config.keep_history.map(shown_history),
    },
    Setting {
        key: "cluster.store_bytes_max",
        about: "limit of the store that this node sets for the cluster when it leads; no change if not set",
        read: |draft, raw| {
            let is_enough = |bytes: &u64| *bytes >= concord_core::limits::STORE_BYTES_MIN;
            let bytes = Some(raw.bytes()?).filter(is_enough);
            set(
                &mut draft.store_bytes_max,
                bytes.ok_or_else(|| "must be at least 1 MiB".to_owned()),
            )
        },
        show: |config| config.store_bytes_max.map(|bytes| bytes.to_string()),
    },
    Setting {
        key: "cluster.remove_dead_after",
        about: "the leader removes a member that was silent for this long, one at a time and only if the quorum allows it; never if not set",
        read: |draft, raw| set(&mut draft.remove_dead_after, raw.duration()),
        show: |config| config.remove_dead_after.map(length),
    },
    Setting {
        key: "cluster.replace_damaged",
        about: "repair a damaged, outdated or empty data directory: rewrite files that have lost nothing, or keep them in the subdirectory damaged and get all data from the cluster, under the same node id",
        read: |draft, raw| set(&mut draft.replace_damaged, raw.boolean()),
        show: |config| Some(config.replace_damaged.to_string()),
    },
];

/// Returns a placeholder for an access key, so that neither part of it is shown.
fn shown_key(s3: &S3Config) -> Option<String> {
    matches!(s3.credentials, S3Credentials::Keys { .. }).then(|| text("(hidden)"))
}
