//! Kubernetes API servers on the etcd API, while the leaders of the cluster are killed.
//!
//! ```text
//!   API server ──┬── writers ────── transactions, leases, lists in pages ──┐
//!     (three)    ├── watch cache ── a list, then a watch after it ─────────┼──▶ three nodes, whose leader is killed
//!                └── compactor ──── the transaction on `compact_rev_key` ──┘
//! ```
//!
//! Method: the writers record each request with its answer, and the caches record each change. At the end,
//! [`replay`] applies the changes to a map and compares the map with all answers.
//!
//! `CONCORD_KUBE_KILLS=100 cargo xtask test server cluster::kube` kills more leaders.

mod cache;
mod client;
mod compactor;
#[path = "../../../concord-etcd/src/pb.rs"]
mod pb;
mod replay;
mod writer;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use self::cache::{Cache, Follower, Span};
use self::client::{Client, below};
use self::compactor::Compactor;
use self::writer::{Evidence, Read, Writer};
use crate::cluster::alone;
use crate::process::{Cluster, Node, PATIENCE, eventually, free_address};

/// How many leaders are killed without a setting.
const KILLS: u32 = 2;
const NODES: u64 = 3;
const SERVERS: usize = 3;
/// The writers of each server.
const WRITERS: usize = 2;
/// The revisions that must follow a kill before the next step.
const PROGRESS: i64 = 100;
/// Everything that Kubernetes stores, except the key of the compactors.
const REGISTRY: &str = "/registry/";
const EVENTS: &str = "/registry/events/";

/// Claim: the API servers lose no write (I5), their caches miss no change and see none twice (I7), and no object expires
/// before its time (I25).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_servers_work_through_the_loss_of_leaders() {
    let _alone = alone().await;
    let kills = std::env::var("CONCORD_KUBE_KILLS").map_or(KILLS, |kills| kills.parse().unwrap());
    let mut cluster = Cluster::of(NODES);
    let serve_etcd = |node: &Node| {
        let address = free_address();
        node.settings(&format!("[etcd]\nlisten = \"{address}\"\n"));
        address
    };
    let addresses: Vec<SocketAddr> = cluster.nodes.iter().map(serve_etcd).collect();
    cluster.start_all();
    cluster.ready().await;

    let servers = Servers::start(&addresses).await;
    for kill in 0..kills {
        let leader = cluster.leader().await;
        cluster.node(leader).kill();
        // Every other node returns at once, perhaps before the others have noticed.
        if kill % 2 == 0 {
            servers.client.progress(PROGRESS).await;
        }
        cluster.node(leader).start();
        servers.client.progress(PROGRESS).await;
        cluster.ready().await;
    }
    servers.until_a_cache_was_outdated().await;
    servers.finish().await;
}

/// The running API servers.
struct Servers {
    client: Client,
    caches: Vec<Arc<Cache>>,
    /// Stops the writers.
    stop: Arc<AtomicBool>,
    /// The revision at which the caches are complete, once it is known.
    last: watch::Sender<Option<i64>>,
    writers: Vec<JoinHandle<Evidence>>,
    followers: Vec<JoinHandle<Vec<Span>>>,
    compactors: JoinSet<()>,
}

impl Servers {
    async fn start(nodes: &[SocketAddr]) -> Self {
        let newest = Arc::new(watch::Sender::new(0));
        let compacted = Arc::new(watch::Sender::new(0));
        let mut servers = Self {
            client: Client::new(nodes, 0, &newest),
            caches: (0..SERVERS).map(|_| Arc::default()).collect(),
            stop: Arc::default(),
            last: watch::Sender::new(None),
            writers: Vec::new(),
            followers: Vec::new(),
            compactors: JoinSet::new(),
        };
        for (server, cache) in servers.caches.iter().enumerate() {
            let client = Client::new(nodes, server, &newest);
            // The first server is suspended again and again, for longer than the history is kept.
            let suspended = (server == 0).then(|| compacted.subscribe());
            let last = servers.last.subscribe();
            let follower = Follower::start(client, Arc::clone(cache), suspended, last).await;
            servers.followers.push(tokio::spawn(follower.run()));
        }
        for (server, cache) in servers.caches.iter().enumerate() {
            let client = Client::new(nodes, server, &newest);
            for writer in 0..WRITERS {
                let name = server * WRITERS + writer;
                let writer = Writer::new(name, client.clone(), Arc::clone(cache));
                let writer = writer.run(Arc::clone(&servers.stop));
                servers.writers.push(tokio::spawn(writer));
            }
            let compactor = Compactor::new(client, servers.caches[1..].to_vec(), Arc::clone(&compacted));
            servers.compactors.spawn(compactor.run());
        }
        servers
    }

    /// Waits until the suspended server has found its next change compacted, and has listed all objects again.
    async fn until_a_cache_was_outdated(&self) {
        let mut lists = self.caches[0].lists();
        let listed = timeout(PATIENCE, lists.wait_for(|lists| *lists > 1)).await;
        assert!(
            listed.is_ok(),
            "not within {PATIENCE:?}: a cache behind a compaction"
        );
    }

    /// Stops the servers, and compares everything that they have seen.
    async fn finish(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let mut evidence = Evidence::default();
        for writer in self.writers {
            evidence.add(writer.await.unwrap());
        }
        self.compactors.shutdown().await;
        let events = below(EVENTS);
        let client = &mut self.client;
        eventually("all events of Kubernetes expire", async || {
            client.list(&events).await.1.is_empty().then_some(())
        })
        .await;
        for _ in 0..NODES {
            let keys = below(REGISTRY);
            let (revision, found) = self.client.list(&keys).await;
            evidence.reads.push(Read {
                revision,
                keys,
                found,
            });
            self.client.move_on().await;
        }
        let last = evidence.reads.iter().map(|read| read.revision).max().unwrap();
        let compactions = compactor::count(&mut self.client, last).await;
        self.last.send_replace(Some(last));
        let mut caches = Vec::new();
        for follower in self.followers {
            caches.push(follower.await.unwrap());
        }
        replay::compare(&caches, evidence, last, compactions);
    }
}
