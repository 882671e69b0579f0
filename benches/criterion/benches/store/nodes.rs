//! The nodes that the benchmarks measure: in this process, with real files, and connected over loopback.

use std::time::{Duration, Instant};

use concord_criterion::fixture::VALUE_BYTES;
use concord_criterion::random::key_of;
use concord_kv::{Concord, Config, Doc, PeerConfig, Secret};
use tempfile::TempDir;

/// The number of plain keys.
pub(crate) const KEYS: usize = 100_000;
/// The number of keys in a bulk call.
pub(crate) const BULK: usize = 500;
/// The number of documents below `user:`.
pub(crate) const USERS: usize = 1_000;
/// The number of users in each team.
pub(crate) const TEAM_SIZE: usize = 10;

const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A cluster with its data.
pub(crate) struct Nodes {
    all: Vec<Concord>,
    /// A handle with the token of the tenant `acme`.
    pub(crate) tenant: Concord,
    _directory: TempDir,
}

#[derive(serde::Serialize)]
struct User {
    id: usize,
    team: usize,
}

/// A value repeats its key, so that a read can be checked without a second lookup.
pub(crate) fn value_of(key: &[u8; 32]) -> Vec<u8> {
    let mut value = key.repeat(VALUE_BYTES.div_ceil(key.len()));
    value.truncate(VALUE_BYTES);
    value
}

/// Returns one of the plain keys. They belong to the tenant, so that a token reads and writes the same data.
pub(crate) fn key(number: usize) -> [u8; 32] {
    let mut key = key_of(number % KEYS);
    key[..5].copy_from_slice(b"acme:");
    key
}

impl Nodes {
    pub(crate) async fn start(count: u64) -> Self {
        let root =
            std::env::var_os("CONCORD_BENCH_DIR").unwrap_or_else(|| env!("CARGO_TARGET_TMPDIR").into());
        let directory = tempfile::tempdir_in(root).expect("a directory");
        let mut all: Vec<Concord> = Vec::new();
        for id in 1..=count {
            let mut config = Config::at(directory.path().join(id.to_string())).node_id(id);
            if count > 1 {
                let peers = PeerConfig::new("127.0.0.1:0", Secret::new("a benchmark has no secrets to keep"));
                config = config.peers(match all.first().and_then(Concord::peer_address) {
                    Some(address) => peers.join(address),
                    None => peers,
                });
            }
            let db = Concord::open(config).await.expect("the node starts");
            db.wait_until_ready(START_TIMEOUT).await.expect("the node joins");
            all.push(db);
        }
        let first = all.first().expect("a cluster has a node");
        wait_for_votes(first).await;
        let tenant = create_tenant(first).await;
        load(first).await;
        for db in &all {
            // After this read, an `eventual` one finds all keys too.
            db.get(key(0)).await.expect("the node catches up");
        }
        Self {
            all,
            tenant,
            _directory: directory,
        }
    }

    pub(crate) fn leader(&self) -> &Concord {
        self.all.iter().find(|db| is_leader(db)).expect("a node leads")
    }

    pub(crate) fn follower(&self) -> &Concord {
        self.all.iter().find(|db| !is_leader(db)).expect("a node follows")
    }

    pub(crate) async fn stop(self) {
        for db in self.all.iter().rev() {
            db.shutdown().await.expect("the node stops");
        }
    }
}

fn is_leader(db: &Concord) -> bool {
    db.status().expect("the node runs").leader == Some(db.node_id())
}

/// A node joins as a learner, for which a write does not wait.
async fn wait_for_votes(db: &Concord) {
    let began = Instant::now();
    while !db
        .members()
        .await
        .expect("the cluster answers")
        .iter()
        .all(|member| member.voter)
    {
        assert!(began.elapsed() < START_TIMEOUT, "a node does not get its vote");
        db.put("started", true).await.expect("the cluster writes");
    }
}

async fn create_tenant(db: &Concord) -> Concord {
    // The quotas are checked, but never reached.
    let tenant = db
        .tenants()
        .create("acme")
        .max_keys(1_000_000)
        .max_ops_per_sec(100_000_000);
    tenant.await.expect("the tenant is new");
    let token = db
        .create_token()
        .role("tenant_acme")
        .await
        .expect("the role exists");
    db.as_principal(token.secret.expose())
}

async fn load(db: &Concord) {
    for first in (0..KEYS).step_by(BULK) {
        let items = (first..first + BULK).map(key).map(|key| (key, value_of(&key)));
        db.put_many(items).await.expect("the store has room");
    }
    for first in (0..USERS).step_by(BULK) {
        let user = |id| {
            (
                format!("user:{id}"),
                Doc(User {
                    id,
                    team: id / TEAM_SIZE,
                }),
            )
        };
        db.put_many((first..first + BULK).map(user))
            .await
            .expect("the store has room");
    }
    let index = db.ensure_index("user-by-id", "$.id").prefix("user:");
    index.await.expect("the index is built");
}
