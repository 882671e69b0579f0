//! A node with the data that the cases name.
//!
//! | keys | in a large store |
//! | --- | --- |
//! | `row:` | 9,000 small documents in the index `n` |
//! | `long:` | 5,000 keys of 1,000 bytes on the lease 7 |
//! | `gone:` | 1,000 such keys that are deleted |
//! | `big:` | 8 values of 1 MiB, which are stored compressed |
//! | the queues `big` and `wide` | 64 jobs of 256 KiB, and 128 jobs of 60 KiB |

use std::collections::BTreeMap;
use std::time::Duration;

use concord_kv::access::{Permission, Permissions};
use concord_kv::interface::clients::{HostedOptions, HostedWorker};
use concord_kv::lease::LeaseId;
use concord_kv::txn::prefix;
use concord_kv::write::Item;
use concord_kv::{Concord, Config, Doc, Revision};
use serde_json::json;
use tempfile::TempDir;

use super::cases::Case;
use super::client::Request;

const HOUR: Duration = Duration::from_secs(3_600);
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Size {
    Small,
    Large,
}

pub(crate) struct Store {
    pub(crate) db: Concord,
    pub(crate) http: reqwest::Client,
    /// The last write of the data, which is that of a `long:` key.
    pub(crate) revision: Revision,
    names: BTreeMap<&'static str, String>,
    _dir: TempDir,
}

impl Store {
    pub(crate) async fn start(size: Size) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let node = Config::at(dir.path()).request_timeout(TIMEOUT);
        let config = concord_server::Config::from(node)
            .http("127.0.0.1:0")
            .etcd("127.0.0.1:0");
        let db = Concord::open(config).await.unwrap();
        let revision = load(&db, size).await;
        let trust = concord_net::tls::Trust::Authorities(Vec::new());
        let tls = concord_net::tls::client_config(trust, None).unwrap();
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .no_proxy();
        Self {
            db,
            http: http.timeout(TIMEOUT).build().unwrap(),
            revision,
            names: [("{revision}", revision.to_string()), ("{long}", "q".repeat(500))].into(),
            _dir: dir,
        }
    }

    pub(crate) fn filled(&self, text: &str) -> String {
        let replace = |text: String, (name, value): (&&str, &String)| text.replace(name, value);
        self.names.iter().fold(text.to_owned(), replace)
    }

    pub(crate) async fn write_id(&self) -> String {
        format!("{}-{:032x}", self.db.write_position().await.unwrap().unwrap(), 1)
    }

    /// Creates the small objects that a case needs, unless they exist.
    pub(crate) async fn prepare(&mut self, case: &Case) {
        let (db, read) = (self.db.clone(), Permissions::of(&[Permission::Read]));
        drop(db.lease_grant(HOUR).id(LeaseId::new(8)).await);
        match case.target.split(['/', '?']).next().unwrap() {
            "queues" => self.prepare_jobs(case).await,
            "locks" => self.hold(r#"post locks/l {"lease":8}"#).await,
            "elections" => self.hold(r#"post elections/e {"lease":8,"value":"v"}"#).await,
            "election" => {
                self.send(r#"Campaign election/campaign {"name":"ZQ==","lease":8}"#)
                    .await
            }
            "services" => {
                self.send(r#"put services/s/instances/j {"lease":8,"value":"v","state":"failing"}"#)
                    .await;
                self.hold(r#"put services/s/instances/i {"lease":8,"value":"v"}"#)
                    .await
            }
            "indexes" => drop(db.ensure_index("small", "$.n").prefix("none:").await),
            "subscriptions" => {
                self.send(r#"post subscriptions {"name":"s","prefix":"big:","from_revision":2}"#)
                    .await
            }
            "tenants" => drop(db.tenants().create("t").await),
            "tokens" => drop(db.create_token().name("t").role("viewer").await),
            "roles" | "acls" => {
                drop(db.create_role("unused", read).await);
                drop(db.create_role("r", read).await);
                for pattern in ["a*", "c*"] {
                    db.set_acl("r", pattern, read).await.unwrap();
                }
            }
            "backups" if case.target.contains("{backup}") && !self.names.contains_key("{backup}") => {
                let made = Request::of(&Case::parse("x post backups"), self)
                    .send(self, None)
                    .await;
                let made: serde_json::Value = serde_json::from_str(&made.text).unwrap();
                self.names
                    .insert("{backup}", made["data"]["name"].as_str().unwrap().to_owned());
            }
            _ => {}
        }
    }

    async fn prepare_jobs(&mut self, case: &Case) {
        let (db, mut options) = (&self.db, HostedOptions::default());
        options.ttl = Some(HOUR);
        db.txn().then(prefix("@queue:q#").delete()).await.unwrap();
        let (worker, _) = HostedWorker::start(db, "q", options).await.unwrap();
        for id in ["dead", "running"] {
            db.queue::<u32>("q").enqueue(&1).id(id).await.unwrap();
            let claim = worker.claim(1, TIMEOUT).await.unwrap().remove(0).claim;
            match id {
                "dead" => worker.give_up(&claim, "e".to_owned()).await.unwrap(),
                _ => drop(self.names.insert("{claim}", claim.to_string())),
            }
        }
        self.names.insert("{worker}", worker.id());
        if case.target.contains("{wide_worker}") {
            let (worker, _) = HostedWorker::start(db, "wide", options).await.unwrap();
            self.names.insert("{wide_worker}", worker.id());
        }
        self.send(r#"put queues/q/schedules/s {"value":2,"every":"36500d"}"#)
            .await;
    }

    /// Acquires a name, and notes its token.
    async fn hold(&mut self, line: &str) {
        let request = Request::of(&Case::parse(&format!("x {line}")), self);
        let held: serde_json::Value = serde_json::from_str(&request.send(self, None).await.text).unwrap();
        self.names.insert("{fence}", held["data"]["token"].to_string());
    }

    async fn send(&self, line: &str) {
        Request::of(&Case::parse(&format!("x {line}")), self)
            .send(self, None)
            .await;
    }

    /// Deletes all keys, leases, indexes and subscriptions, and the history.
    pub(crate) async fn erase(&self) {
        let db = &self.db;
        for (lease, _) in db.leases().await.unwrap().data {
            db.lease_revoke(lease.id).await.unwrap();
        }
        db.txn().then(prefix("").delete()).await.unwrap();
        for name in ["n", "i", "small"] {
            drop(db.drop_index(name).await);
        }
        for name in ["s", "other"] {
            drop(db.delete_subscription(name).await);
        }
        drop(db.compact(db.revision()).await);
    }
}

async fn put_all(db: &Concord, items: impl Iterator<Item = Item>) {
    let mut items = items.peekable();
    while items.peek().is_some() {
        db.put_many(items.by_ref().take(500)).await.unwrap();
    }
}

/// Returns the revision of its last write.
async fn load(db: &Concord, size: Size) -> Revision {
    let scaled = |large: usize| if size == Size::Large { large } else { 2 };
    for n in 0..8 {
        db.put(format!("big:{n}"), "x".repeat(scaled(1 << 20)))
            .await
            .unwrap();
    }
    db.ensure_index("n", "$.n").prefix("row:").await.unwrap();
    let row = |n| Item::new(format!("row:{n}"), Doc(json!({"n": n, "text": "x".repeat(80)})));
    put_all(db, (0..scaled(9_000)).map(row)).await;
    put_all(
        db,
        (0..scaled(1_000)).map(|n| Item::new(format!("gone:{n:0995}"), "v")),
    )
    .await;
    db.txn().then(prefix("gone:").delete()).await.unwrap();
    for (name, jobs, bytes) in [("big", 64, 256 << 10), ("wide", 128, 60 << 10)] {
        let (queue, value) = (db.queue::<String>(name), "x".repeat(scaled(bytes)));
        for id in 0..scaled(jobs) {
            queue.enqueue(&value).id(id).await.unwrap();
        }
    }
    let lease = db.lease_grant(HOUR).id(LeaseId::new(7)).await.unwrap().id;
    put_all(
        db,
        (0..scaled(5_000)).map(|n| Item::new(format!("long:{n:0995}"), "v").lease(lease)),
    )
    .await;
    db.revision()
}
