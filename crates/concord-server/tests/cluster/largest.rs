//! No permitted request kills a node: the largest one of each command, on three nodes with 512 MiB and a store that
//! just fits twice. A new command does not compile without a case.
//!
//! The requests are the largest in bytes. Ranges have 10,000 keys, because a build without optimization needs minutes
//! for a million.

#![cfg(target_os = "linux")]

use std::time::{Duration, Instant};

use bytes::Bytes;
use concord_core::{CommandKind, LeaseId, Revision, Settings, Value};
use concord_kv::access::{Permission, Permissions};
use concord_kv::txn::{key, prefix};
use concord_kv::write::Item;
use concord_kv::{Concord, ErrorKind, RemoteConfig};
use concord_remote::http::{Client, Request};
use futures::future::join_all;

use crate::cluster::alone;
use crate::process::{Cluster, eventually, run, status, succeeded};

const MIB: usize = 1 << 20;
const MEMORY_MIB: u64 = 512;
/// The size of a store that fits twice.
const COPYABLE: u64 = 128 << 20;
/// 500 values of this size are the largest write beside this store.
const ITEM_BYTES: usize = 20 * MIB / 500 - 80;
const HOUR: Duration = Duration::from_secs(3_600);
const TIMEOUT: Duration = Duration::from_secs(120);

struct Full {
    cluster: Cluster,
    /// A handle for each node, that of the leader first.
    all: Vec<Concord>,
    http: Client,
    lease: LeaseId,
}

fn value(byte: u8, bytes: usize) -> Value {
    Value::binary(vec![byte; bytes])
}

fn keys(prefix: &str) -> impl Iterator<Item = String> {
    (0..500).map(move |number| format!("{prefix}{number:03}"))
}

async fn put_many(db: &Concord, prefix: &str, byte: u8, bytes: usize) -> Revision {
    let items = keys(prefix).map(|key| (key, value(byte, bytes)));
    db.put_many(items).compress(false).await.unwrap();
    db.get(format!("{prefix}000")).await.unwrap().revision
}

async fn put_largest(db: &Concord) {
    db.put("large", value(1, 16 * MIB))
        .compress(false)
        .return_previous()
        .await
        .unwrap();
}

impl Full {
    async fn start() -> Self {
        let mut cluster = Cluster::of(3);
        for node in &mut cluster.nodes {
            node.settings("[timing]\nelection_min = \"3s\"\nelection_max = \"6s\"\n");
            // `RLIMIT_DATA` would count addresses, which the plan does not bound. `assert_alive` checks the memory in use.
            let mut limited = node.command();
            limited.env("CONCORD_LIMITS_MEMORY_BYTES", format!("{MEMORY_MIB}MiB"));
            limited.env("CONCORD_REQUEST_TIMEOUT", "120s");
            node.start_as(limited);
        }
        cluster.ready().await;
        let leader = cluster.leader().await;
        cluster.nodes.sort_by_key(|node| node.id != leader);
        let urls: Vec<_> = cluster
            .nodes
            .iter()
            .map(|node| format!("http://{}", node.http))
            .collect();
        let all: Vec<_> = urls
            .iter()
            .map(|url| Concord::connect_with(RemoteConfig::new([url]).timeout(TIMEOUT)).unwrap())
            .collect();
        let http = Client::new([urls[0].clone()], TIMEOUT).unwrap();
        let lease = all[0].lease_grant(HOUR).await.unwrap().id;
        let full = Self {
            cluster,
            all,
            http,
            lease,
        };
        eventually("the limit", async || {
            (full.size("limit_bytes").await >> 20 == 192).then_some(())
        })
        .await;
        put_largest(&full.all[0]).await;
        for prefix in ["many/a/", "rest/a/", "rest/b/"] {
            put_many(&full.all[0], prefix, 0, ITEM_BYTES).await;
        }
        put_many(&full.all[0], "many/b/", 0, 8_000).await;
        // The tree of this document would take 400 MiB, and the JSON of this text is six times as long.
        let document = format!(r#"{{"value":[{}0]}}"#, r#"{"":0},"#.repeat(650_000));
        for (key, media_type, body) in [
            ("document", "application/json", document),
            ("text", "text/plain", "\u{1}".repeat(5 * MIB)),
        ] {
            let put = Request::put(format!("/api/v1/kv/{key}")).query("compress", Some(false));
            full.http
                .send(&put.body(media_type, Bytes::from(body)).timed())
                .await
                .unwrap();
        }
        full
    }

    async fn size(&self, name: &str) -> u64 {
        status(&self.http).await.unwrap()["storage"]["size"][name]
            .as_u64()
            .unwrap_or(0)
    }

    async fn fill_lease(&self) {
        for part in 0..20 {
            let prefix = format!("small/{part}/");
            let items = keys(&prefix).map(|key| Item::new(key, "v").lease(self.lease));
            self.all[0].put_many(items).await.unwrap();
        }
    }

    /// Sends the largest request of a kind, and leaves the store as full as it was.
    async fn send(&self, kind: CommandKind) {
        let (db, name) = (&self.all[0], "n".repeat(255));
        match kind {
            CommandKind::Put => {
                // Several rounds, so that some of them meet a snapshot.
                for _ in 0..3 {
                    join_all(self.all.iter().map(put_largest)).await;
                }
            }
            CommandKind::Delete => {
                self.all[1].delete("large").return_previous().await.unwrap();
                put_largest(db).await;
            }
            CommandKind::Touch => _ = db.touch("large", HOUR).await.unwrap(),
            CommandKind::Increment => _ = db.increment("document", 1).await.unwrap_err(),
            CommandKind::PutMany => {
                join_all(self.all.iter().map(|db| put_many(db, "many/a/", 1, ITEM_BYTES))).await;
                let items = keys("many/a/").map(|key| (key, value(2, 63 * MIB / 500)));
                let refused = db.put_many(items).compress(false).await.unwrap_err();
                assert!(refused.message().contains("smallest node allows"), "{refused}");
            }
            CommandKind::DeleteMany => {
                db.delete_many(keys("many/a/")).await.unwrap();
                put_many(db, "many/a/", 1, ITEM_BYTES).await;
            }
            CommandKind::TouchMany => {
                let keys = keys("many/a/").skip(2).chain(["large".into(), "text".into()]);
                db.touch_many(keys.map(|key| (key, 2 * HOUR))).await.unwrap();
            }
            CommandKind::Txn => self.transact().await,
            CommandKind::DeleteWhere => {
                self.fill_lease().await;
                db.query().prefix("small/").delete_where().await.unwrap();
            }
            CommandKind::LeaseGrant => _ = db.lease_grant(HOUR).await.unwrap(),
            CommandKind::LeaseKeepAlive => {
                self.fill_lease().await;
                db.lease_keep_alive(self.lease).await.unwrap();
            }
            CommandKind::LeaseRevoke => _ = db.lease_revoke(self.lease).await.unwrap(),
            CommandKind::CreateIndex => _ = db.ensure_index(&name, "value").await.unwrap(),
            CommandKind::DropIndex => _ = db.drop_index(&name).await.unwrap(),
            CommandKind::Reindex => {
                db.create_index(&name, "value").await.unwrap();
                db.reindex(&name).await.unwrap();
                db.ensure_index(&name, "value").await.unwrap();
                db.drop_index(&name).await.unwrap();
            }
            CommandKind::CreateSubscription => {
                for name in [name.as_str(), "kept"] {
                    db.create_subscription(name, db.watch().prefix("k".repeat(1_024)))
                        .await
                        .unwrap();
                }
            }
            CommandKind::DeleteSubscription => _ = db.delete_subscription(&name).await.unwrap(),
            CommandKind::AckSubscription => _ = db.ack("kept", db.revision()).await.unwrap(),
            CommandKind::ResetSubscription => _ = db.reset_subscription("kept").await.unwrap(),
            CommandKind::Compact => _ = db.compact(db.revision()).await.unwrap(),
            CommandKind::Configure => _ = db.configure(Settings::INITIAL).await.unwrap(),
            CommandKind::EditPolicy => self.edit_policy().await,
            CommandKind::Restore => self.restore(),
            CommandKind::Undo => self.undo().await,
        }
    }

    async fn transact(&self) {
        let db = &self.all[0];
        let read = || self.all[1].txn().then(prefix("many/a/").get_first(400));
        let write = read().then(key("large").put(value(3, 16 * MIB)));
        write
            .then(key("text").put("\u{1}".repeat(3 * MIB)))
            .compress(false)
            .await
            .unwrap();
        // Small requests with large replies.
        let reads = (0..4).map(|_| async { read().then(key("mark").put("x")).await.map(drop) });
        assert!(join_all(reads).await.iter().any(Result::is_ok));
        db.put("text", "\u{1}".repeat(5 * MIB))
            .compress(false)
            .await
            .unwrap();
    }

    async fn edit_policy(&self) {
        let patterns: Vec<_> = (0..1_000).map(|number| format!("{number:01000}*")).collect();
        self.all[0]
            .create_role_at("wide", Permissions::of(&[Permission::Read]), &patterns)
            .await
            .unwrap();
    }

    fn restore(&self) {
        let node = &self.cluster.nodes[0];
        let file = node.data_dir().with_extension("backup");
        let file = file.to_str().unwrap();
        succeeded(run(node, &["backup", "create", "--to", file, "--timeout", "2m"])).unwrap();
        succeeded(run(node, &["backup", "restore", file, "--timeout", "2m"])).unwrap();
    }

    async fn undo(&self) {
        let db = &self.all[0];
        let mistake = put_many(db, "many/a/", 7, ITEM_BYTES).await;
        let good = db.revert(mistake).await.unwrap().revision;
        put_many(db, "many/a/", 8, ITEM_BYTES).await;
        let last = put_many(db, "many/b/", 8, 8_000).await;
        let refused = db.rollback("many/", good).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::BatchTooLarge);
        assert!(refused.message().contains("MiB would fit"), "{refused}");
        assert_eq!(db.get("mark").await.unwrap().revision, last);
        let mut next = db.rollback("many/", good).batch(None).await.unwrap().next;
        while next.is_some() {
            next = db.rollback("many/", good).batch(next).await.unwrap().next;
        }
        // The batches have compacted the history that they restored.
        assert_eq!(
            db.get("mark").revision(good).await.unwrap_err().kind(),
            ErrorKind::Compacted
        );
        assert_eq!(db.get("many/b/499").await.unwrap().data.unwrap().bytes()[0], 0);
    }

    /// The first batches of this undo would fit into the store, but not the last one.
    async fn undo_without_room(&self) {
        let db = &self.all[0];
        let good = db.get("mark").await.unwrap().revision;
        db.delete_many(keys("rest/a/").take(250)).await.unwrap();
        let data = self.size("data_bytes").await;
        db.set_store_limit(Some(data + (8 << 20))).await.unwrap();
        let refused = db.rollback("rest/", good).batch(None).await.unwrap_err();
        assert!(refused.message().contains("has room for 8 MiB"), "{refused}");
        assert_eq!(self.size("data_bytes").await, data);
    }

    async fn read(&self) {
        let db = &self.all[0];
        for key in ["document", "text"] {
            self.http
                .send(&Request::get(format!("/api/v1/kv/{key}")))
                .await
                .unwrap();
        }
        let refused = db.get_many(["large"; 500]).await.map(drop).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::BatchTooLarge);
        db.get_many(["large"; 4]).await.unwrap();
        db.query()
            .prefix("document")
            .select("all", "value")
            .await
            .unwrap();
        let list = format!(r#"{{"keys":[{}"k"]}}"#, r#""k","#.repeat(15 * MIB));
        let list = Request::post("/api/v1/kv/bulk/get").body("application/json", Bytes::from(list));
        let refused = self.http.send(&list).await.map(drop).unwrap_err().to_string();
        assert!(refused.contains("items and fields"), "{refused}");
    }

    /// Checks that every node has applied all writes, and has never used more than its memory.
    async fn assert_alive(&mut self, after: &str, began: Instant) {
        let mut peaks = Vec::new();
        for (node, db) in self.cluster.nodes.iter_mut().zip(&self.all) {
            assert!(node.ended().is_none(), "after {after}: {}", node.log());
            db.get("mark").await.unwrap();
            let status =
                std::fs::read_to_string(format!("/proc/{}/status", node.pid().as_raw_nonzero())).unwrap();
            let peak = status.split("VmHWM:").nth(1).unwrap().split_whitespace().next();
            peaks.push(peak.unwrap().parse::<u64>().unwrap() >> 10);
        }
        println!("{after}: {:.1?}, peaks of {peaks:?} MiB", began.elapsed());
        assert!(peaks.iter().all(|peak| *peak < MEMORY_MIB), "after {after}");
    }
}

#[tokio::test]
async fn the_largest_request_of_each_command_kills_no_node() {
    let _alone = alone().await;
    let mut full = Full::start().await;
    for kind in CommandKind::ALL {
        let (began, data) = (Instant::now(), full.size("data_bytes").await);
        assert!(data >= COPYABLE * 84 / 100, "{data} bytes before {kind:?}");
        Box::pin(full.send(*kind)).await;
        full.assert_alive(kind.name(), began).await;
    }
    let began = Instant::now();
    full.read().await;
    full.undo_without_room().await;
    full.assert_alive("reads", began).await;
}
