//! Two stores with the same tokens, revisions and visible keys.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use concord_core::Revision;
use concord_kv::backup::RestoreOptions;
use concord_kv::config::{AuditConfig, RootToken};
use concord_kv::lease::LeaseId;
use concord_kv::{Concord, Config, Secret};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use crate::api_suite::access::EDIT;
use crate::api_suite::access::paths::root;
use crate::api_suite::cluster::{ROOT, with_http};
use crate::api_suite::patience::PATIENCE;

/// The tenant `a` sees the first three, and the role `mixed` the others.
const VISIBLE: [&str; 6] = ["a:1", "a:2", "a:3", "u:1:p", "u:2:p", "u:3:p"];
/// Hidden keys lie before, between and after the visible ones.
const PLACES: [&str; 7] = ["0", "a", "b:", "u:1:", "u:2:q", "u:4:", "z"];
const PATTERNS: [&str; 5] = [
    "u:*:p",
    "rate-limiter:own*",
    "lock:own*",
    "election:own*",
    "service:own*",
];
/// The lease of the first token. Those of the other tokens follow.
pub(super) const LEASE: u64 = 70;

/// What a request asks about.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Probe {
    pub(super) key: String,
    pub(super) prefix: String,
    pub(super) revision: Revision,
    /// The name of a lock, an election or a service.
    pub(super) name: &'static str,
    /// A value of the indexed field.
    pub(super) n: u8,
}

/// The directory that both stores are copies of, so that they share ids, secrets and the key that seals cursors.
pub(super) struct Origin {
    dir: TempDir,
    /// The secrets of a token that may do everything with keys, of a tenant, and of a token with patterns.
    pub(super) tokens: Vec<String>,
    /// The address in requests that add a member.
    pub(super) peer: TcpListener,
}

fn config(dir: &Path) -> Config {
    Config::at(dir)
        .with_auth()
        .root_token(RootToken::Given(Secret::new(ROOT)))
}

fn copy_all(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            copy_all(&entry.path(), &to.join(entry.file_name()));
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

impl Origin {
    pub(super) async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let db = Concord::open(config(&dir.path().join("origin"))).await.unwrap();
        db.wait_until_ready(PATIENCE).await.unwrap();
        db.tenants()
            .create("a")
            .max_ops_per_sec(1_000_000_u64)
            .await
            .unwrap();
        db.create_role_at("mixed", EDIT, &PATTERNS).await.unwrap();
        db.create_index("n", "$.n").json().await.unwrap();
        let mut tokens = Vec::new();
        for (lease, role) in (LEASE..).zip(["editor", "tenant_a", "mixed"]) {
            let token = db.create_token().role(role).await.unwrap();
            let own = db.as_principal(token.secret.expose());
            own.lease_grant(Duration::from_secs(3_600))
                .id(LeaseId::new(lease))
                .await
                .unwrap();
            tokens.push(token.secret.expose().to_owned());
        }
        // A first use is recorded in the background, and each copy would do that at another moment.
        let mut looks = tokio::time::interval(Duration::from_millis(50));
        let recorded = async {
            for own in tokens.iter().map(|token| db.as_principal(token.as_str())) {
                while own.whoami().await.unwrap().token.unwrap().last_used_day.is_none() {
                    looks.tick().await;
                }
            }
        };
        tokio::time::timeout(PATIENCE, recorded).await.unwrap();
        db.shutdown().await.unwrap();
        Self {
            dir,
            tokens,
            peer: TcpListener::bind("127.0.0.1:0").unwrap(),
        }
    }

    pub(super) async fn copy(&self, side: u8, shares_leases: bool) -> Store {
        let dir = self.dir.path().join(side.to_string());
        copy_all(&self.dir.path().join("origin"), &dir);
        let mut config = config(&dir).audit(AuditConfig::new()).request_timeout(PATIENCE);
        config.shared_leases = shares_leases;
        config.backup.continuous = true;
        let db = Concord::open(with_http(config).etcd("127.0.0.1:0"))
            .await
            .unwrap();
        db.wait_until_ready(PATIENCE).await.unwrap();
        let tenant = db.as_principal(self.tokens[1].as_str());
        Store {
            db,
            tenant,
            dir,
            side,
        }
    }
}

pub(super) struct Store {
    pub(super) db: Concord,
    /// The handle with the token of the tenant.
    tenant: Concord,
    dir: PathBuf,
    side: u8,
}

/// Returns a number that depends only on the arguments.
fn random(seed: u64, about: &[u8]) -> usize {
    Sha256::digest([&seed.to_be_bytes()[..], about].concat())[0].into()
}

/// Returns the name that a hidden key has in one store. The other store has no key with this name.
fn hidden(seed: u64, side: u8, slot: u8) -> String {
    format!(
        "{}h{side}{slot:x}",
        PLACES[random(seed, &[side, slot]) % PLACES.len()]
    )
}

impl Store {
    pub(super) fn url(&self) -> String {
        format!("http://{}", self.db.http_address().unwrap())
    }

    /// Returns the last audit line of a refusal. A query for each refusal would take most of the test's time.
    pub(super) async fn newest_refusal(&self) -> Option<String> {
        self.db.service().audit().flush().await;
        fs::read_dir(self.dir.join("audit")).unwrap().find_map(|file| {
            let text = fs::read_to_string(file.unwrap().path()).ok()?;
            text.lines()
                .rfind(|line| line.contains(r#""result":"forbidden""#))
                .map(str::to_owned)
        })
    }

    /// Writes visible and hidden keys in one revision.
    async fn write(&self, seed: u64, visible: &[&str], slots: std::ops::Range<u8>) -> Revision {
        let step = self.db.revision().get().to_le_bytes()[0];
        let visible = visible.iter().map(|key| (*key).to_owned());
        let keys = visible.chain(slots.map(|slot| hidden(seed, self.side, slot)));
        let put = |key: String| {
            let n = random(seed, &[key.as_bytes(), &[step]].concat()) % 4;
            json!({"key": key, "value": {"n": n, "of": key, "step": step}})
        };
        let body = json!({"operations": keys.map(put).collect::<Vec<_>>()});
        root(&self.url(), "POST", "/kv/bulk", &body.to_string()).await;
        self.db.revision()
    }

    /// Writes hidden keys with leases, and holds hidden locks, elections and services.
    async fn hold(&self, seed: u64) {
        let (url, name) = (self.url(), format!("other{}", self.side));
        for (slot, lease) in (12..15).zip(LEASE..) {
            self.db
                .put(hidden(seed, self.side, slot), "v")
                .lease(LeaseId::new(lease))
                .await
                .unwrap();
        }
        let (bare, valued) = (
            json!({"lease": LEASE}).to_string(),
            json!({"lease": LEASE, "value": name}).to_string(),
        );
        root(&url, "POST", &format!("/locks/{name}"), &bare).await;
        root(&url, "POST", &format!("/elections/{name}"), &valued).await;
        root(&url, "PUT", &format!("/services/{name}/instances/i"), &valued).await;
        self.db
            .put(format!("@queue:{name}#dead#{LEASE}"), "v")
            .await
            .unwrap();
    }

    /// Lets another tenant with the id `a` write, and then restores the first one. Returns the revision of that write.
    async fn lend_tenant(&self, seed: u64) -> Revision {
        let (db, past) = (&self.db, self.db.node().unwrap().past().unwrap());
        past.wait_for(self.write(seed, &VISIBLE, 0..0).await).await;
        let backup = db.backups().create().await.unwrap();
        db.tenants().delete("a").await.unwrap();
        db.tenants().create("a").adopt_keys().await.unwrap();
        let own = format!("a:h{}", self.side);
        db.put_many([("a:1", own.as_str()), (own.as_str(), "v")])
            .await
            .unwrap();
        let lent = db.revision();
        db.backups()
            .restore(
                &backup.name,
                RestoreOptions {
                    policy: concord_kv::backup::RestoredPolicy::Backup,
                    other_cluster: false,
                },
            )
            .await
            .unwrap();
        // The lease has ended with its tenant.
        let grant = self.tenant.lease_grant(Duration::from_secs(3_600));
        grant.id(LeaseId::new(LEASE + 1)).await.unwrap();
        lent
    }

    pub(super) async fn write_history(&self, seed: u64, is_archived: bool) -> Vec<Probe> {
        let past = self.db.node().unwrap().past().unwrap();
        let lent = self.lend_tenant(seed).await;
        past.wait_for(self.write(seed, &VISIBLE, 0..12).await).await;
        self.hold(seed).await;
        let mixed = self.write(seed, &VISIBLE, 2..6).await;
        let visible = self.write(seed, &["u:1:p"], 0..0).await;
        let unseen = self.write(seed, &[], 0..2).await;
        let doomed = ["a:3".to_owned(), hidden(seed, self.side, 11)];
        self.db.delete_many(doomed).await.unwrap();
        let newest = self.write(seed, &["a:2", "u:2:p"], 5..9).await;
        if is_archived {
            past.wait_for(newest).await;
            self.db.compact(newest).await.unwrap();
        }
        // Only memory lists removed keys.
        self.db.delete(hidden(seed, self.side, 10)).await.unwrap();
        let probe = |key: &str, prefix: &str, revision, name, n| Probe {
            key: key.to_owned(),
            prefix: prefix.to_owned(),
            revision,
            name,
            n,
        };
        let guess = hidden(seed, 0, 0);
        vec![
            probe("a:1", "a:", mixed, "a:own", 0),
            probe("a:1", "a:", lent, "a:own", 0),
            probe("u:1:p", "u:", visible, "own", 1),
            probe(&guess, &guess, unseen, "other0", 2),
            probe(&hidden(seed, 1, 2), "", mixed, "other1", 3),
        ]
    }
}
