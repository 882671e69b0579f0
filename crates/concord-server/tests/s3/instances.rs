//! Processes with `cluster.from_archive`, on their second day: other settings, other keys, copies, and a bucket that fails
//! (I27, I28).

mod bad_starts;

use std::collections::BTreeMap;
use std::process::{Command, Output};

use concord_launch::Signal;

use crate::process::{Cluster, Node, concord, eventually, ready, retry, run, status, succeeded};
use crate::s3::URL;
use crate::s3::server::{Fault, KEY_ID, REGION, SECRET_KEY, Server};

const KEYS: [&str; 2] = [
    "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=",
    "BBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBA=",
];

/// Instances, and the settings with which the next ones start.
struct Fleet {
    cluster: Cluster,
    server: Server,
    settings: BTreeMap<&'static str, String>,
}

/// Returns the variables that lead to a bucket of this server.
pub(super) fn access(server: &Server) -> BTreeMap<&'static str, String> {
    let fixed = [
        ("CONCORD_BACKUP_S3_ALLOW_HTTP", "true"),
        ("AWS_REGION", REGION),
        ("AWS_ACCESS_KEY_ID", KEY_ID),
        ("AWS_SECRET_ACCESS_KEY", SECRET_KEY),
    ];
    let fixed = fixed.into_iter().map(|(name, value)| (name, value.to_owned()));
    fixed
        .chain([("CONCORD_BACKUP_S3_ENDPOINT", server.endpoint())])
        .collect()
}

impl Fleet {
    async fn new(settings: &[(&'static str, &str)]) -> Self {
        let server = Server::start().await;
        let mut fleet = Self {
            cluster: Cluster::of(8),
            settings: access(&server),
            server,
        };
        fleet.set(&[
            ("CONCORD_BACKUP_S3_URL", URL),
            ("CONCORD_CLUSTER_FROM_ARCHIVE", "true"),
            ("CONCORD_PEERS_SECRET", "a secret for tests only"),
            ("CONCORD_LOG_SEGMENT_BYTES", "1MiB"),
        ]);
        fleet.set(settings);
        fleet
    }

    fn set(&mut self, settings: &[(&'static str, &str)]) {
        self.settings
            .extend(settings.iter().map(|(name, value)| (*name, (*value).to_owned())));
    }

    fn node(&self, id: u64) -> &Node {
        self.cluster.nodes.iter().find(|node| node.id == id).unwrap()
    }

    fn command(&self) -> Command {
        let mut command = concord();
        command.envs(&self.settings).env_remove("AWS_SESSION_TOKEN");
        command
    }

    fn start(&mut self, ids: &[u64]) {
        for id in ids {
            self.start_at(*id, self.node(*id).peer);
        }
    }

    fn start_at(&mut self, id: u64, peer: std::net::SocketAddr) {
        let (mut command, node) = (self.command(), self.cluster.node(id));
        command.args([
            "start",
            "--http",
            &node.http.to_string(),
            "--peer",
            &peer.to_string(),
        ]);
        command
            .args(["--node-id", &id.to_string(), "--data-dir"])
            .arg(node.data_dir());
        node.start_as(command);
    }

    async fn start_ready(&mut self, ids: &[u64]) {
        self.start(ids);
        for id in ids {
            ready(self.node(*id)).await;
        }
    }

    async fn await_voters(&self, id: u64, count: u64) {
        let has_them = async || {
            let status = status(&self.node(id).client()).await.ok()?;
            let voters = status.pointer("/voters/count")?.as_u64()?;
            (voters == count && status.get("changing_members")? == false).then_some(())
        };
        eventually("the voters", has_them).await;
    }

    async fn stop(&mut self, ids: &[u64]) {
        ids.iter().for_each(|id| self.node(*id).terminate());
        for id in ids {
            assert!(self.cluster.node(*id).exited().await.success(), "node {id}");
        }
    }

    /// Waits until a node is not ready for this reason.
    async fn says(&self, id: u64, text: &str) {
        let says = async || {
            let status = status(&self.node(id).client())
                .await
                .map_err(|error| error.to_string())?;
            let reason = status.get("reason").map(ToString::to_string).unwrap_or_default();
            reason.contains(text).then_some(()).ok_or(reason)
        };
        retry(&format!("node {id} says {text:?}"), says).await;
    }

    /// Writes a key, and returns its revision.
    async fn put(&self, id: u64, key: &str) -> u64 {
        let put = async || succeeded(run(self.node(id), &["put", key, "kept", "--output", "json"]));
        let answer: serde_json::Value = serde_json::from_str(&retry("a write", put).await).unwrap();
        answer.get("revision").unwrap().as_u64().unwrap()
    }

    async fn has(&self, id: u64, key: &str) {
        let value = retry(key, async || succeeded(run(self.node(id), &["get", key]))).await;
        assert_eq!(value, "kept\n");
    }

    fn continue_with(&self, flags: &[&str]) -> Output {
        self.command()
            .args(["backup", "continue", URL])
            .args(flags)
            .output()
            .unwrap()
    }

    fn copy_bucket(&self) -> BTreeMap<String, bytes::Bytes> {
        self.server.state().objects.clone()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_setting_off_and_on_again_undoes_no_write() {
    let mut fleet = Fleet::new(&[]).await;
    fleet.start_ready(&[1]).await;
    fleet.start_ready(&[2, 3]).await;
    fleet.put(1, "before").await;
    for (continuous, key) in [("false", "first"), ("true", "second")] {
        fleet.stop(&[2, 3]).await;
        fleet.stop(&[1]).await;
        fleet.set(&[
            ("CONCORD_CLUSTER_FROM_ARCHIVE", "false"),
            ("CONCORD_BACKUP_CONTINUOUS", continuous),
        ]);
        fleet.start_ready(&[1, 2, 3]).await;
        fleet.put(1, key).await;
        fleet.has(2, key).await;
        fleet.stop(&[1, 2, 3]).await;
        fleet.set(&[
            ("CONCORD_CLUSTER_FROM_ARCHIVE", "true"),
            ("CONCORD_BACKUP_CONTINUOUS", "true"),
        ]);
        if continuous == "true" {
            fleet.start(&[4]);
            fleet.says(4, "it has run without cluster.from_archive").await;
            fleet.cluster.node(4).kill();
        }
        let before = fleet.server.keys();
        fleet.start(&[2]);
        let has_opened = async || {
            fleet
                .server
                .keys()
                .into_iter()
                .find(|key| key.ends_with(".record") && !before.contains(key))
        };
        eventually("the node opens the record", has_opened).await;
        fleet.start_ready(&[1, 3]).await;
        fleet.has(2, key).await;
    }
    fleet.stop(&[1, 2, 3]).await;
    fleet.start_ready(&[5]).await;
    for key in ["before", "first", "second"] {
        fleet.has(5, key).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_instances_find_each_other_at_new_addresses() {
    let mut fleet = Fleet::new(&[]).await;
    fleet.start_ready(&[1, 2, 3]).await;
    fleet.await_voters(1, 3).await;
    fleet.put(1, "before").await;
    for id in 1..=3 {
        fleet.cluster.node(id).kill();
    }
    for id in 1..=3 {
        fleet.start_at(id, crate::process::free_address());
    }
    for id in 1..=3 {
        fleet.has(id, "before").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_with_writes_that_no_record_knows_waits_beside_a_later_epoch() {
    let mut fleet = Fleet::new(&[]).await;
    fleet.start_ready(&[1]).await;
    fleet.put(1, "before").await;
    fleet.stop(&[1]).await;
    fleet.set(&[("CONCORD_CLUSTER_FROM_ARCHIVE", "false")]);
    fleet.start_ready(&[1]).await;
    fleet.put(1, "between").await;
    fleet.stop(&[1]).await;
    fleet.set(&[("CONCORD_CLUSTER_FROM_ARCHIVE", "true")]);
    fleet.start_ready(&[2]).await;
    fleet.start(&[1]);
    fleet.says(1, "has run without cluster.from_archive").await;
    let refused = run(fleet.node(1), &["cluster", "choose"]);
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("Two histories"),
        "{refused:?}"
    );
    fleet.stop(&[1, 2]).await;
    fleet.set(&[("CONCORD_CLUSTER_FROM_ARCHIVE", "false")]);
    fleet.start_ready(&[1]).await;
    fleet.has(1, "between").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_with_a_wrong_key_is_not_ready_and_a_new_prefix_keeps_the_data() {
    let [old, new] = KEYS;
    let mut fleet = Fleet::new(&[("CONCORD_BACKUP_ENCRYPTION_KEY", old)]).await;
    fleet.start_ready(&[1]).await;
    let before = fleet.put(1, "k").await;
    fleet.stop(&[1]).await;
    fleet.start_ready(&[2]).await;
    fleet.set(&[("CONCORD_BACKUP_ENCRYPTION_KEY", new)]);
    fleet.start(&[3]);
    fleet.says(3, "is encrypted with the key").await;
    // It gets no vote, so the last instance with the right key closes the record.
    fleet.stop(&[2]).await;
    assert!(fleet.node(2).log().contains("closed the cluster record"));
    fleet.stop(&[3]).await;
    fleet.set(&[("CONCORD_BACKUP_ENCRYPTION_KEY", old)]);
    fleet.start_ready(&[2]).await;
    fleet.set(&[("CONCORD_BACKUP_ENCRYPTION_KEY", new)]);

    let seed = fleet.node(2).peer.to_string();
    fleet.set(&[
        ("CONCORD_BACKUP_S3_URL", "s3://backups/moved"),
        ("CONCORD_PEERS_SEEDS", &seed),
        ("CONCORD_CLUSTER_VOTERS", "3"),
        ("CONCORD_CLUSTER_ALLOW_NEW", "false"),
    ]);
    fleet.start_ready(&[4]).await;
    fleet.start_ready(&[5]).await;
    fleet.stop(&[2]).await;
    fleet.stop(&[4, 5]).await;
    fleet.settings.remove("CONCORD_PEERS_SEEDS");
    fleet.start_ready(&[6]).await;
    fleet.has(6, "k").await;
    assert_eq!(fleet.put(6, "later").await, before + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_deployment_neither_joins_through_a_copy_nor_continues_the_store() {
    let mut fleet = Fleet::new(&[("CONCORD_CLUSTER_NAME", "production")]).await;
    fleet.start_ready(&[1]).await;
    fleet.put(1, "k").await;
    let copy = Server::start().await;
    copy.state().objects = fleet.copy_bucket();
    fleet.set(&[("CONCORD_BACKUP_S3_ENDPOINT", &copy.endpoint())]);
    fleet.start(&[2]);
    fleet.says(2, "may be a copy").await;
    fleet.cluster.node(2).kill();
    fleet.stop(&[1]).await;

    fleet.set(&[
        ("CONCORD_BACKUP_S3_ENDPOINT", &fleet.server.endpoint()),
        ("CONCORD_CLUSTER_NAME", "staging"),
    ]);
    fleet.start(&[3]);
    fleet.says(3, "belongs to the cluster.name").await;
    fleet.set(&[("CONCORD_CLUSTER_NAME", "production")]);
    fleet.start_ready(&[4]).await;
    fleet.has(4, "k").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_continues_from_a_closed_record_with_a_missing_part_or_from_an_older_copy() {
    let mut fleet = Fleet::new(&[
        ("CONCORD_TIMING_ELECTION_MIN", "300ms"),
        ("CONCORD_TIMING_ELECTION_MAX", "500ms"),
    ])
    .await;
    fleet.start_ready(&[1]).await;
    fleet.put(1, "k").await;
    fleet.stop(&[1]).await;
    let older = fleet.copy_bucket();
    fleet.start_ready(&[2]).await;
    let issued = fleet.put(2, "lost").await;
    fleet.stop(&[2]).await;
    // A stop during a merge leaves the last write in two parts.
    let has_write = |key: &str| key.ends_with(".changes") && key.contains(&format!("-r{issued}-"));
    fleet.server.state().objects.retain(|key, _| !has_write(key));
    fleet.start(&[3]);
    fleet.says(3, "concord backup continue").await;
    assert_eq!(fleet.continue_with(&[]).status.code(), Some(2));
    succeeded(fleet.continue_with(&["--yes"])).unwrap();
    ready(fleet.node(3)).await;
    let issued = issued.max(fleet.put(3, "later").await);
    assert!(issued > 1_000_000);
    fleet.stop(&[3]).await;
    // The directory that has the lost write begins the next epoch.
    fleet.start_ready(&[2]).await;
    let named = status(&fleet.node(2).client()).await.unwrap().to_string();
    assert!(named.contains("earlier-epoch-"), "{named}");
    fleet.stop(&[2]).await;

    fleet.server.state().objects = older;
    assert!(
        succeeded(fleet.continue_with(&["--yes"]))
            .unwrap()
            .contains("--older-copy")
    );
    succeeded(fleet.continue_with(&["--older-copy", "--yes"])).unwrap();
    let again = succeeded(fleet.continue_with(&["--older-copy", "--yes"])).unwrap();
    assert!(
        again.contains("done already") && !again.contains("add --older-copy"),
        "{again}"
    );
    fleet.start_ready(&[4]).await;
    fleet.has(4, "k").await;
    assert!(fleet.put(4, "last").await > issued);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_stop_outlasts_a_failing_bucket_and_a_request_without_an_answer() {
    // Without its repetition, a request without an answer would outlast this time.
    let mut fleet = Fleet::new(&[
        ("CONCORD_CLUSTER_CLOSE_TIMEOUT", "14s"),
        ("CONCORD_BACKUP_ARCHIVE_INTERVAL", "1m"),
    ])
    .await;
    for (id, ending) in [(1, ".changes"), (2, ".record")] {
        fleet.start_ready(&[id]).await;
        fleet.put(id, ending).await;
        fleet.server.fail(Fault::Swallow(["PUT", ending]));
        fleet.stop(&[id]).await;
        assert_eq!(fleet.server.state().fault, None);
    }
    fleet.settings.remove("CONCORD_CLUSTER_CLOSE_TIMEOUT");
    fleet.start_ready(&[3]).await;
    fleet.server.fail(Fault::Refuse("SlowDown"));
    fleet.put(3, "during").await;
    fleet.node(3).terminate();
    let began = std::time::Instant::now();
    let has_retried = async || {
        (fleet.node(3).log().contains("trying again for") && began.elapsed().as_secs() >= 12).then_some(())
    };
    eventually("the stop goes on", has_retried).await;
    fleet.server.fail(None);
    assert!(fleet.cluster.node(3).exited().await.success());
    fleet.start_ready(&[4]).await;
    for key in [".changes", ".record", "during"] {
        fleet.has(4, key).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_the_bucket_hands_over() {
    let mut fleet = Fleet::new(&[("CONCORD_CLUSTER_TAKEOVER_AFTER", "10s")]).await;
    let mut links = Vec::new();
    for id in 1..=3 {
        let link = fleet.server.second_address().await;
        fleet.set(&[("CONCORD_BACKUP_S3_ENDPOINT", &link.endpoint())]);
        fleet.start_ready(&[id]).await;
        links.push((id, link));
    }
    fleet.await_voters(1, 3).await;
    let (leader, before) = (fleet.cluster.leader().await, fleet.put(1, "before").await);
    links.iter().find(|(id, _)| *id == leader).unwrap().1.cut_off();
    let has_moved = async || {
        fleet
            .node(leader)
            .log()
            .contains("transferred leadership")
            .then_some(())
    };
    eventually("the leader hands over", has_moved).await;
    fleet.set(&[("CONCORD_BACKUP_S3_ENDPOINT", &fleet.server.endpoint())]);
    fleet.start_ready(&[4]).await;
    assert_eq!(fleet.put(leader, "after").await, before + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_request_after_a_pause_waits_for_the_renewal() {
    read_after_a_pause(None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_request_after_a_pause_waits_although_the_pause_has_cut_off_a_renewal() {
    read_after_a_pause(Some(Fault::Swallow(["PUT", ".record"]))).await;
}

/// Pauses the only node when the fault has hit it, and sends a request before the node continues.
async fn read_after_a_pause(fault: Option<Fault>) {
    let mut fleet = Fleet::new(&[("CONCORD_CLUSTER_TAKEOVER_AFTER", "10s")]).await;
    fleet.start_ready(&[1]).await;
    fleet.put(1, "k").await;
    fleet.server.fail(fault);
    let has_hit = async || fleet.server.state().fault.is_none().then_some(());
    eventually("the fault hits", has_hit).await;
    fleet.node(1).signal(Signal::STOP);
    // tidy-allow(sleep): the fault is this pause, which outlasts the lease
    tokio::time::sleep(std::time::Duration::from_secs(8)).await;
    let mut request = std::net::TcpStream::connect(fleet.node(1).http).unwrap();
    let text = b"GET /api/v1/kv/k HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    std::io::Write::write_all(&mut request, text).unwrap();
    fleet.node(1).signal(Signal::CONT);
    let answer = std::io::read_to_string(request).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
}
