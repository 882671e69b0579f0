//! The metrics of the node under the names of etcd, in the text format of Prometheus.
//!
//! Dashboards and alerts for etcd can read them. Metrics of parts that this node does not have are missing.

mod text;

use std::sync::Arc;

use concord_core::view::ReadView;
use concord_kv::interface::Process;
use concord_kv::{Concord, Error};
use concord_listener::Traffic;
use concord_raft::{NodeStatus, Role};
use prometheus_client::metrics::MetricType;

use self::text::{Figure, Text};
use crate::calls::Calls;
use crate::cluster::Roll;
use crate::maintenance::stored_bytes;
use crate::node::Node;

/// The state of a node at the time of a scrape.
pub(crate) struct Reading {
    node: Node,
    concord: Concord,
    status: NodeStatus,
    view: ReadView,
    traffic: Arc<Traffic>,
}

impl Reading {
    /// Reads everything that needs no search.
    ///
    /// # Errors
    ///
    /// `forbidden` if the caller has no right to read the status.
    pub(crate) fn take(node: &Node, concord: &Concord, traffic: Arc<Traffic>) -> Result<Self, Error> {
        let (status, seen) = concord.service().status(concord.caller())?;
        Ok(Self {
            node: node.clone(),
            concord: concord.clone(),
            status,
            view: seen.view().clone(),
            traffic,
        })
    }

    /// Returns all metrics. Blocks for a moment, because the system lists the open files one by one.
    pub(crate) fn render(&self, calls: &Calls) -> String {
        let mut text = Text::default();
        self.server(&mut text);
        self.proposals(&mut text);
        self.store(&mut text);
        self.network(&mut text);
        write_calls(&mut text, calls);
        if self.node.config().metrics_durations {
            write_durations(&mut text, calls);
        }
        self.operations(&mut text, calls);
        self.process(&mut text);
        text.finish()
    }

    fn operations(&self, text: &mut Text, calls: &Calls) {
        let steps = self.node.txn_steps();
        for (name, method, in_transactions) in [
            ("etcd_mvcc_range_total", "Range", steps.ranges.get()),
            ("etcd_mvcc_put_total", "Put", steps.puts.get()),
            ("etcd_mvcc_delete_total", "DeleteRange", steps.deletes.get()),
            ("etcd_mvcc_txn_total", "Txn", 0),
        ] {
            let alone = calls
                .find(&format!("/etcdserverpb.KV/{method}"))
                .map_or(0, |method| method.succeeded());
            text.counter(
                name,
                "Operations for the clients of this member",
                alone + in_transactions,
            );
        }
    }

    fn server(&self, text: &mut Text) {
        let status = &self.status;
        let id = format!("{:x}", self.node.member_id());
        text.family(
            "etcd_server_id",
            MetricType::Gauge,
            "The id of this member, in hexadecimal; always 1",
        );
        text.labelled(&[("server_id", &id)], 1);
        text.family(
            "etcd_server_version",
            MetricType::Gauge,
            "The version of the API; always 1",
        );
        text.labelled(&[("server_version", self.node.version())], 1);
        let version = self.node.cluster_version();
        let version = version.strip_suffix(".0").unwrap_or_default();
        text.family(
            "etcd_cluster_version",
            MetricType::Gauge,
            "The version of the cluster; always 1",
        );
        text.labelled(&[("cluster_version", version)], 1);
        let is_learner = status.role == Role::Learner;
        for (name, about, is_so) in [
            (
                "etcd_server_has_leader",
                "1 if this member knows a leader",
                status.leader.is_some(),
            ),
            (
                "etcd_server_is_leader",
                "1 if this member is the leader",
                status.role == Role::Leader,
            ),
            (
                "etcd_server_is_learner",
                "1 if this member is a learner",
                is_learner,
            ),
        ] {
            text.gauge(name, about, u64::from(is_so));
        }
        let changes = self.concord.service().node().stats().leader_changes.get();
        let about = "Changes of the leader that this member has seen";
        text.counter("etcd_server_leader_changes_seen_total", about, changes);
    }

    fn proposals(&self, text: &mut Text) {
        let status = &self.status;
        let service = self.concord.service();
        let about = "The log index of the last committed entry";
        text.gauge(
            "etcd_server_proposals_committed_total",
            about,
            status.commit_index.get(),
        );
        let about = "The log index of the last applied entry";
        text.gauge(
            "etcd_server_proposals_applied_total",
            about,
            status.applied_index.get(),
        );
        let (waiting, _) = service.node().waiting_requests();
        text.gauge(
            "etcd_server_proposals_pending",
            "Writes that wait for an answer",
            waiting,
        );
        let mut failed = 0;
        service.requests().each_write(|_, result, counts| {
            if matches!(result, "failed" | "unknown") {
                failed += counts.count();
            }
        });
        text.counter("etcd_server_proposals_failed_total", "Writes that failed", failed);
        let syncs = service.node().log_stats().sync_micros.counts();
        let about = "Time that the disk takes to make log records durable";
        text.seconds("etcd_disk_wal_fsync_duration_seconds", about, syncs);
        let applies = service.node().stats().apply_micros.counts();
        let about = "Time to apply entries to the state, which is in memory";
        text.seconds("etcd_disk_backend_commit_duration_seconds", about, applies);
    }

    fn store(&self, text: &mut Text) {
        let statistics = self.view.statistics();
        let bytes = stored_bytes(&statistics);
        text.gauge(
            "etcd_mvcc_db_total_size_in_bytes",
            "The counted size of the data, without the history",
            bytes,
        );
        let about = "The same, because no space in between is unused";
        text.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", about, bytes);
        if let Some(limit) = statistics.size.limit_bytes {
            text.gauge(
                "etcd_server_quota_backend_bytes",
                "The limit of the store's size",
                limit,
            );
        }
        text.gauge("etcd_debugging_mvcc_keys_total", "Keys", statistics.usage.keys);
        let revision = self.view.revision().get();
        text.gauge(
            "etcd_debugging_mvcc_current_revision",
            "The newest revision",
            revision,
        );
        let compacted = self.view.compact_revision().get();
        let about = "The revision up to which the history is compacted";
        text.gauge("etcd_debugging_mvcc_compact_revision", about, compacted);
        let watchers = self.concord.service().open_watches().len();
        text.gauge(
            "etcd_debugging_mvcc_watcher_total",
            "Open watches",
            watchers as u64,
        );
    }

    fn network(&self, text: &mut Text) {
        let about = "Bytes received from clients on this port";
        let received = self.traffic.received.get();
        text.counter("etcd_network_client_grpc_received_bytes_total", about, received);
        let about = "Bytes sent to clients on this port";
        text.counter(
            "etcd_network_client_grpc_sent_bytes_total",
            about,
            self.traffic.sent.get(),
        );
        let peers = self.concord.running().peer_stats();
        if peers.is_empty() {
            return;
        }
        let (name, about) = (
            "etcd_network_peer_round_trip_time_seconds",
            "Time until another member answers",
        );
        text.family(name, MetricType::Histogram, about);
        let roll = Roll::of(&self.node);
        for (peer, times) in self.concord.service().node().round_trips() {
            text.labelled(&[("To", &format!("{:x}", roll.id_of(peer.get())))], times);
        }
        let about = "Periodic requests that another member has not answered";
        text.family(
            "etcd_network_peer_sent_failures_total",
            MetricType::Counter,
            about,
        );
        for (peer, count) in self.concord.service().node().unanswered_requests() {
            text.labelled(&[("To", &format!("{:x}", roll.id_of(peer.get())))], count);
        }
        let received: u64 = peers.iter().map(|(_, stats)| stats.bytes_received).sum();
        let about = "Bytes received from the other members";
        text.counter("etcd_network_peer_received_bytes_total", about, received);
        let sent: u64 = peers.iter().map(|(_, stats)| stats.bytes_sent).sum();
        text.counter(
            "etcd_network_peer_sent_bytes_total",
            "Bytes sent to the other members",
            sent,
        );
    }

    fn process(&self, text: &mut Text) {
        let process = Process::look(self.concord.running().data_dir());
        for (name, about, value) in [
            (
                "process_resident_memory_bytes",
                "Resident memory",
                process.resident_bytes,
            ),
            (
                "process_open_fds",
                "Open files and connections",
                process.open_files,
            ),
            (
                "process_max_fds",
                "The limit of open files and connections",
                process.open_files_max,
            ),
        ] {
            if let Some(value) = value {
                text.gauge(name, about, value);
            }
        }
        if let Some(seconds) = process.cpu_seconds {
            text.counter(
                "process_cpu_seconds_total",
                "Processor time since the start",
                Figure::Seconds(seconds),
            );
        }
        let started = self.concord.running().started_at();
        if let Ok(since) = started.duration_since(std::time::UNIX_EPOCH) {
            let about = "The time of the start, in seconds since 1970";
            text.gauge(
                "process_start_time_seconds",
                about,
                Figure::Seconds(since.as_secs_f64()),
            );
        }
    }
}

fn write_calls(text: &mut Text, calls: &Calls) {
    text.family(
        "grpc_server_started_total",
        MetricType::Counter,
        "Calls that have begun",
    );
    for method in calls.all() {
        let labels = [
            ("grpc_method", method.name.as_str()),
            ("grpc_service", &method.service),
            ("grpc_type", method.kind()),
        ];
        text.labelled(&labels, method.started());
    }
    text.family(
        "grpc_server_handled_total",
        MetricType::Counter,
        "Calls that have ended, by their result",
    );
    for method in calls.all() {
        for (code, count) in method.ended() {
            let labels = [
                ("grpc_code", code),
                ("grpc_method", &method.name),
                ("grpc_service", &method.service),
                ("grpc_type", method.kind()),
            ];
            text.labelled(&labels, count);
        }
    }
}

fn write_durations(text: &mut Text, calls: &Calls) {
    text.family(
        "grpc_server_handling_seconds",
        MetricType::Histogram,
        "Time from the start of a call to its end",
    );
    for method in calls.all().filter(|method| method.started() > 0) {
        let labels = [
            ("grpc_method", method.name.as_str()),
            ("grpc_service", &method.service),
            ("grpc_type", method.kind()),
        ];
        text.labelled(&labels, method.micros.counts());
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use concord_kv::{Config, PeerConfig, Secret};
    use concord_raft::stats::Histogram;

    use super::*;

    #[tokio::test]
    async fn a_leader_reports_its_commits_and_the_round_trips_to_each_member() {
        let peers = || PeerConfig::new("127.0.0.1:0", Secret::new("a secret of tests in one process"));
        let leader = Concord::open(Config::temporary().peers(peers())).await.unwrap();
        let other = Concord::open(Config::temporary().peers(peers().wait()))
            .await
            .unwrap();
        let id = leader.add_learner(&other.peer_address().unwrap()).await.unwrap();
        let names = [
            "etcd_disk_backend_commit_duration_seconds_count ".to_owned(),
            format!(
                "etcd_network_peer_round_trip_time_seconds_count{{To=\"{:x}\"}} ",
                id.get()
            ),
        ];
        let (node, calls) = (Node::new(leader.clone()), Calls::new());
        let are_counted = |names: &[String]| {
            let text = Reading::take(&node, &leader, Arc::default())
                .unwrap()
                .render(&calls);
            let count = |name| text.lines().find_map(|line| line.strip_prefix(name));
            names
                .iter()
                .all(|name| count(name).is_some_and(|count| count != "0"))
        };
        let writes = async {
            while !are_counted(&names) {
                leader.put("k", "v").await.unwrap();
            }
        };
        tokio::time::timeout(Duration::from_secs(60), writes)
            .await
            .unwrap();
        other.shutdown().await.unwrap();
        let name = format!("etcd_network_peer_sent_failures_total{{To=\"{:x}\"}} ", id.get());
        let failures = async {
            let mut looks = tokio::time::interval(Duration::from_millis(200));
            while !are_counted(std::slice::from_ref(&name)) {
                looks.tick().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), failures)
            .await
            .unwrap();
        leader.shutdown().await.unwrap();
    }

    #[test]
    fn the_text_has_the_format_of_etcd() {
        let histogram = Histogram::default();
        for micros in [1, 1, 5_000] {
            histogram.record_time(Duration::from_micros(micros));
        }
        let mut text = Text::default();
        text.seconds("a_seconds", "Times", histogram.counts());
        text.counter("b_total", "Things", 7);
        let text = text.finish();
        for line in [
            "a_seconds_bucket{le=\"+Inf\"} 3",
            "a_seconds_sum 0.005002",
            "a_seconds_count 3",
        ] {
            assert!(text.lines().any(|found| found == line), "{text}");
        }
        assert!(text.ends_with("# TYPE b_total counter\nb_total 7\n"), "{text}");
    }
}
