//! Real nodes with their files, and the steps that sabotages and promises share.

use std::path::PathBuf;
use std::process::Output;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use concord_checks::random::Random;
use concord_remote::http::Request;
use serde_json::Value;

use super::Checked;
use crate::process::{Cluster, Node, PATIENCE, concord, ready, run, succeeded};

/// The pause between two attempts. Each health check makes all nodes work.
const PAUSE: Duration = Duration::from_millis(200);

/// Repeats an attempt until it succeeds, or the time is up.
pub(super) async fn within(time: Duration, mut attempt: impl AsyncFnMut() -> bool) -> bool {
    let deadline = Instant::now() + time;
    while !attempt().await {
        if Instant::now() >= deadline {
            return false;
        }
        // tidy-allow(sleep): other processes are watched, and they send no event.
        tokio::time::sleep(PAUSE).await;
    }
    true
}

/// Returns a text that no other call returns.
pub(super) fn unique() -> String {
    static LAST: AtomicU64 = AtomicU64::new(0);
    format!("k{}", LAST.fetch_add(1, Ordering::Relaxed))
}

/// Returns a put of bytes that cannot be compressed.
pub(super) fn put(key: &str, size_bytes: usize) -> Request {
    let mut random = Random::new(1);
    let value: Vec<u8> = (0..size_bytes / 8)
        .flat_map(|_| random.bits().to_le_bytes())
        .collect();
    Request::put(format!("/api/v1/kv/{key}")).body("application/octet-stream", value.into())
}

pub(super) struct Scene {
    pub(super) cluster: Cluster,
    /// The node that checks the health.
    pub(super) asked: u64,
}

impl Checked for Scene {
    async fn findings(&self) -> Vec<Value> {
        let client = self.node(self.asked).client().with_timeout(PATIENCE);
        let answer = client.send(&Request::get("/api/v1/cluster/health")).await;
        let health: Value = answer.and_then(|answer| answer.data()).unwrap_or_default();
        health["findings"].as_array().cloned().unwrap_or_default()
    }
}

impl Scene {
    /// Returns nodes that are not started.
    pub(super) fn of(count: u64) -> Self {
        let cluster = Cluster::of(count);
        Self { cluster, asked: 1 }
    }

    /// Starts all nodes, each with the settings for its id.
    pub(super) async fn start(mut self, settings: impl Fn(&Self, u64) -> String) -> Self {
        for node in &self.cluster.nodes {
            node.settings(&settings(&self, node.id));
        }
        self.cluster.start_all();
        self.cluster.ready().await;
        self
    }

    pub(super) fn node(&self, id: u64) -> &Node {
        self.cluster.nodes.iter().find(|node| node.id == id).unwrap()
    }

    /// Returns a path beside the data directories.
    pub(super) fn path(&self, name: &str) -> String {
        let path: PathBuf = self.node(1).root.join(name);
        path.to_str().unwrap().to_owned()
    }

    /// Kills a node if it runs, and starts it.
    pub(super) fn restart(&mut self, id: u64) {
        let node = self.cluster.node(id);
        if node.is_running() {
            node.kill();
        }
        node.start();
    }

    pub(super) async fn restart_with(&mut self, id: u64, settings: &str) {
        self.node(id).settings(settings);
        self.restart(id);
        ready(self.node(id)).await;
    }

    /// Returns whether a node accepts a request within a time.
    pub(super) async fn accepts(&self, id: u64, request: &Request, time: Duration) -> bool {
        let client = self.node(id).client();
        let client = client.with_timeout(time.min(client.timeout()));
        within(time, async || client.send(request).await.is_ok()).await
    }

    pub(super) async fn writes(&self, id: u64, time: Duration) -> bool {
        self.accepts(id, &put(&unique(), 8), time).await
    }

    /// Returns whether a write through one node becomes visible in the own state of another one.
    pub(super) async fn replicates(&self, from: u64, to: u64, time: Duration) -> bool {
        let key = unique();
        let read = Request::get(format!("/api/v1/kv/{key}")).query("consistency", Some("eventual"));
        self.accepts(from, &put(&key, 8), time).await && self.accepts(to, &read, time).await
    }

    /// Runs a command against the asked node.
    pub(super) fn run(&self, words: &[&str]) -> Output {
        run(self.node(self.asked), words)
    }

    #[track_caller]
    pub(super) fn ok(&self, words: &[&str]) -> String {
        succeeded(self.run(words)).unwrap()
    }

    /// Returns whether a backup or an archive can be restored to a new data directory.
    pub(super) fn restores(&self, source: &str) -> bool {
        let words = ["backup", "restore", source, "--data-dir", &self.path(&unique())];
        concord().args(words).output().unwrap().status.success()
    }
}
