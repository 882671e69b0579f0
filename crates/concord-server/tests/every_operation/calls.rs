//! The calls of the remote handle that can have a large effect.
//!
//! A server answers a call with the code of an embedded handle. So they run on that handle, as the request of a client.
//! A remote handle in this process would add its own copies of the answer.

use concord_kv::interface::room;
use concord_kv::lease::LeaseId;
use concord_kv::table::Time;
use concord_kv::txn::prefix;
use concord_kv::{Error, Revision};

use super::client::Answer;
use super::store::Store;
use crate::operations;

pub(crate) const LARGE: [&str; 24] = [
    "get",
    "exists",
    "ttl",
    "get_many",
    "history",
    "scan",
    "scan_tenant_rows",
    "query",
    "lookup",
    "lookup_rows",
    "lookup_among",
    "query_with_times",
    "lease",
    "leases",
    "changes",
    "removed",
    "locate_job",
    "watch",
    "preview_undo",
    "preview_revert_range",
    "write",
    "undo",
    "revert_range",
    "revert_part",
];

/// Returns the committed bytes of each form of a call.
pub(crate) fn committed(name: &str) -> impl Iterator<Item = Vec<u8>> {
    operations::calls().filter_map(move |(known, bytes)| (known == name).then_some(bytes))
}

pub(crate) async fn make(store: &Store, name: &str) -> Answer {
    let (made, _reserved) = room::scope(call(store, name)).await;
    Answer {
        is_ok: made.is_ok(),
        bytes: 0,
        text: format!("{made:?}"),
    }
}

async fn call(store: &Store, name: &str) -> Result<(), Error> {
    let (db, revision) = (&store.db, store.revision);
    let revert = || {
        db.revert_range(Revision::new(revision.get() - 1)..=revision)
            .prefix("long:")
    };
    match name {
        "get" => db.get("big:0").await.map(drop),
        "exists" => db.exists("big:0").await.map(drop),
        "ttl" => db.ttl("big:0").await.map(drop),
        "get_many" => db.get_many(["big:0"; 8]).await.map(drop),
        "history" => db.history("big:0").await.map(drop),
        "scan" => db
            .scan()
            .prefix("long:")
            .keys_only()
            .limit(10_000)
            .await
            .map(drop),
        "scan_tenant_rows" => {
            let rows = db.tenant_table::<serde::de::IgnoredAny>("0")?;
            rows.list().limit(10_000).page().await.map(drop)
        }
        "query" => db.query().prefix("big:").await.map(drop),
        "lookup" => db.lookup("n").from(0).limit(10_000).await.map(drop),
        "lookup_rows" => {
            let rows = db.table::<serde::de::IgnoredAny>("row:");
            let found = db.transaction(async |tx| tx.lookup(&rows, "n").from(0).limit(1_000).await);
            found.await.map(drop)
        }
        "lookup_among" => {
            let rows = db.table::<serde::de::IgnoredAny>("row:");
            let lookup = rows.lookup("n").from(Time::from_micros(0));
            lookup.limit(10_000).page().await.map(drop)
        }
        "query_with_times" => {
            let query = db
                .query()
                .prefix("big:")
                .filter("key != \"\" || value.n >= start");
            query.bind("start", Time::from_micros(0)).await.map(drop)
        }
        "lease" => db.lease_info(LeaseId::new(7)).limit(10_000).await.map(drop),
        "leases" => db.leases().limit(10_000).await.map(drop),
        "changes" => db.changes("long:").limit(1_000).await.map(drop),
        "removed" => db.removed("gone:").limit(1_000).await.map(drop),
        "locate_job" => db.queue::<()>("big").get("0").await.map(drop),
        "watch" => {
            let mut watcher = db.watch().prefix("big:").from_revision(Revision::new(2)).await?;
            watcher.send_to_client();
            watcher.next().await.unwrap().map(drop)
        }
        "preview_undo" => db.rollback("long:", Revision::EMPTY).dry_run().await.map(drop),
        "preview_revert_range" => revert().dry_run().await.map(drop),
        "write" => db
            .txn()
            .then(prefix("big:").delete().return_previous())
            .await
            .map(drop),
        "undo" => db.rollback("big:", revision).await.map(drop),
        "revert_part" => db.revert(db.revision()).partial().await.map(drop),
        "revert_range" => db
            .revert_range(revision.next()..=db.revision())
            .prefix("row:")
            .await
            .map(drop),
        _ => panic!("add the call `{name}`"),
    }
}
