//! The metric families of consensus, the log and snapshots.

use super::samples::{count, counts, each_kind, each_peer, each_role, known, number, one, only, put, times};
use super::{Family, Kind};

fn takeover(status: &concord_raft::NodeStatus) -> Option<concord_raft::TakeoverStatus> {
    status.epoch.as_ref()?.takeover
}

pub(super) static FAMILIES: &[Family] = &[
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
        about: "Members by kind: voter, learner or replica",
        read: |from, out| each_kind(from, out),
    },
    Family {
        name: "failures_tolerated",
        kind: Kind::Gauge,
        labels: &[],
        about: "Voters that may still fail at once before the quorum is lost, by those that answer this node",
        read: |from, out| only(out, from.status.failures_tolerated() as u64),
    },
    Family {
        name: "other_clusters",
        kind: Kind::Gauge,
        labels: &[],
        about: "Other clusters that this node has found under its seeds, or at the addresses of its members",
        read: |from, out| only(out, from.status.other_clusters.len() as u64),
    },
    Family {
        name: "epoch",
        kind: Kind::Gauge,
        labels: &[],
        about: "The epoch in the cluster record, as this node has last seen it; 0 without `cluster.from_archive`",
        read: |from, out| only(out, from.status.epoch.as_ref().map_or(0, |epoch| epoch.epoch)),
    },
    Family {
        name: "cluster_record_failing",
        kind: Kind::Gauge,
        labels: &[],
        about: "1 if the last request of this node for the cluster record has failed",
        read: |from, out| {
            only(
                out,
                u64::from(
                    from.status
                        .epoch
                        .as_ref()
                        .is_some_and(|epoch| epoch.error.is_some()),
                ),
            )
        },
    },
    Family {
        name: "takeover_timestamp_seconds",
        kind: Kind::Gauge,
        labels: &[],
        about: "When the last takeover has happened; 0 if none has",
        read: |from, out| {
            only(
                out,
                takeover(&from.status).map_or(0, |takeover| takeover.at.get() / 1_000),
            )
        },
    },
    Family {
        name: "takeover_revision",
        kind: Kind::Gauge,
        labels: &[],
        about: "The revision from which the last takeover has continued",
        read: |from, out| {
            only(
                out,
                takeover(&from.status).map_or(0, |takeover| takeover.revision.get()),
            )
        },
    },
    Family {
        name: "takeover_state_timestamp_seconds",
        kind: Kind::Gauge,
        labels: &[],
        about: "The time of the state from which the last takeover has continued",
        read: |from, out| {
            only(
                out,
                takeover(&from.status).map_or(0, |takeover| takeover.state_at.get() / 1_000),
            )
        },
    },
    Family {
        name: "quorum_lost",
        kind: Kind::Gauge,
        labels: &[],
        about: "1 if this node has found no quorum of its cluster for over a minute",
        read: |from, out| only(out, u64::from(from.status.quorum_lost)),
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
        name: "oldest_view_age_seconds",
        kind: Kind::Gauge,
        labels: &[],
        about: "How long a read, a snapshot or a backup has kept an outdated state in memory; 0 if none does",
        read: |from, out| {
            let age = from.raft().oldest_view_age().unwrap_or_default();
            known(out, Some(age.as_secs_f64()))
        },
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
        name: "state_comparison_age_seconds",
        kind: Kind::Gauge,
        labels: &[],
        about: "The time since this node compared its state with the other members",
        read: |from, out| {
            known(
                out,
                from.concord
                    .running()
                    .latest_comparison()
                    .map(|(age, _)| age.as_secs_f64()),
            )
        },
    },
    Family {
        name: "state_differing_members",
        kind: Kind::Gauge,
        labels: &[],
        about: "Members whose state differed in the latest comparison",
        read: |from, out| {
            only(
                out,
                from.concord
                    .running()
                    .latest_comparison()
                    .map_or(0, |(_, differing)| count(differing)),
            )
        },
    },
    Family {
        name: "disk_full",
        kind: Kind::Gauge,
        labels: &[],
        about: "1 if the disk has no space for more log records",
        read: |from, out| only(out, u64::from(from.status.disk_full)),
    },
];
