//! Compressed values behave like others.

use concord_kv::Value;
use concord_kv::txn::key;
use concord_kv::write::IntoValue as _;
use concord_server::Concord;
use serde_json::{Value as Json, json};

use crate::api_suite::cases::{get, keys, refusal, shown};
use crate::api_suite::cluster::Cluster;
use crate::api_suite::keys::history;
use crate::api_suite::watches::take;
use crate::api_suite::wire::send;

/// The `compress` option of a write: not set, on, off.
const CHOICES: [Option<bool>; 3] = [None, Some(true), Some(false)];

fn long_document(n: u64) -> Json {
    let lines: Vec<Json> = (0..200).map(|n| json!({"line": n, "text": "the same"})).collect();
    json!({"n": n, "lines": lines})
}

/// D-DATA-2: no read returns compressed bytes.
pub(crate) async fn every_read_gives_back_what_was_put(db: &Concord, other: &Concord) {
    let text = Value::text("what is said again and again ".repeat(200));
    for value in [text, long_document(7).into_value().unwrap()] {
        for compress in CHOICES {
            let first = db
                .put("packed", value.clone())
                .compress(compress)
                .await
                .unwrap()
                .revision;
            let read = other
                .txn()
                .when(key("packed").value().is(value.clone()))
                .then(key("packed").get());
            let many = other.get_many(["none", "packed"]).await.unwrap();
            let mut found = vec![
                other.get("packed").await.unwrap().as_ref().unwrap().to_value(),
                many[1].as_ref().unwrap().to_value(),
                other.scan().await.unwrap().records.remove(0).value,
                read.await.unwrap().records(0)[0].value.clone(),
            ];
            let replaced = db.put("packed", "other").return_previous().await.unwrap();
            let past = other.get("packed").revision(first).await.unwrap();
            let mut watcher = other.watch().from_revision(first).with_previous().await.unwrap();
            let events = take(&mut watcher, 2).await;
            let records = [&replaced.previous, &events[0].record, &events[1].previous];
            found.extend(records.map(|record| record.clone().unwrap().value));
            found.push(past.as_ref().unwrap().to_value());
            assert_eq!(
                found.iter().position(|found| *found != value),
                None,
                "{compress:?}"
            );
            assert_eq!(history(other, "packed", 2).await[1], Some(shown(&value)));
        }
    }
}

/// D-DATA-13 for compressed values.
pub(crate) async fn conditions_and_filters_see_the_content(db: &Concord, other: &Concord) {
    let only = "value.n in [2, 4] || value.n == 5 && size(value.lines) == 200";
    let mut watcher = other.watch().prefix("f:").only_if(only).await.unwrap();
    for (n, compress) in (0..6).zip(CHOICES.into_iter().cycle()) {
        let (name, value) = (format!("f:{n}"), long_document(n));
        let items = [(name.as_str(), value.clone()), ("if", value.clone())];
        db.put_many(items).compress(compress).await.unwrap();
        let mut almost = value.clone();
        almost["lines"][199]["text"] = json!("the sama");
        let refused = refusal(db.put("if", 1).if_value(almost).await);
        assert_eq!(shown(&refused.current_record().unwrap().value), value);
        db.put("if", value.clone()).if_value(value).await.unwrap();
        db.delete("if").if_true("size(value.lines) == 200").await.unwrap();
    }
    let query = other.query().filter(only).order_by("$.n").descending();
    assert_eq!(keys(&query.pairs().await.unwrap().records), ["f:5", "f:4", "f:2"]);
    let events = take(&mut watcher, 3).await.into_iter();
    let values: Vec<_> = events.map(|event| shown(&event.record.unwrap().value)).collect();
    assert_eq!(values, [2, 4, 5].map(long_document));
    assert_eq!(db.query().filter(only).delete_where().await.unwrap().count, 3);

    db.put("count", format!("{:0>2000}", 41))
        .compress(true)
        .await
        .unwrap();
    assert_eq!(db.increment("count", 1).await.unwrap().value, 42);
    assert_eq!(get(other, "count").await, Some(json!("42")));
}

/// The threshold for compression, the option that overrides it, and the statistics.
#[tokio::test]
async fn statistics_contain_compressed_values() {
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    let packed = || db.statistics().unwrap().packed.values;
    let text = "abc ".repeat(256);
    db.put("auto", text.as_str()).await.unwrap();
    assert_eq!(packed(), 1, "1,024 bytes");
    db.put("short", &text[1..]).await.unwrap();
    assert_eq!(packed(), 1, "one byte less than the threshold");
    db.put("forced", &text[..200]).compress(true).await.unwrap();
    assert_eq!(packed(), 2, "D-DATA-11: what is forced has no threshold");
    db.put("skipped", text.as_str()).compress(false).await.unwrap();
    assert_eq!(packed(), 2);
    let noise: Vec<u8> = (0..4_000_u32)
        .map(|n| {
            (n.wrapping_mul(2_654_435_761) >> 13).to_be_bytes()[3]
                ^ (n.wrapping_mul(97) >> 5).to_be_bytes()[3]
        })
        .collect();
    db.put("noise", noise.as_slice()).await.unwrap();
    assert_eq!(db.get("noise").await.unwrap().as_ref().unwrap().bytes(), noise);

    let statistics = db.statistics().unwrap();
    assert!(statistics.usage.bytes < statistics.raw_bytes());
    let status = send(&cluster.url(0), "GET", "/api/v1/status", "", b"")
        .await
        .json();
    let storage = &status["data"]["storage"];
    assert_eq!(storage["bytes"], statistics.usage.bytes);
    assert_eq!(storage["raw_bytes"], statistics.raw_bytes());
    assert_eq!(storage["compressed_values"], statistics.packed.values);
    assert_eq!(storage["compressed_bytes"], statistics.packed.stored_bytes);
    assert_eq!(storage["compressed_raw_bytes"], statistics.packed.raw_bytes);
    for name in ["auto", "forced", "noise"] {
        db.delete(name).await.unwrap();
    }
    let left = db.statistics().unwrap();
    assert_eq!((left.packed.values, left.packed.raw_bytes), (0, 0));
    assert_eq!(left.usage.bytes, left.raw_bytes());
    cluster.stop().await;
}

/// The size limit applies to the uncompressed value, and raw reads return its exact bytes.
#[tokio::test]
async fn large_values_keep_their_limit_and_their_bytes() {
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    let refused = db.put("big", vec![0; (16 << 20) + 1]).await.unwrap_err();
    assert_eq!(refused.code(), "value_too_large", "however small it would be");
    let big = vec![b'x'; 16 << 20];
    db.put("big", big.clone()).await.unwrap();
    assert!(db.statistics().unwrap().usage.bytes < 64 << 10);
    let accept = "accept: application/octet-stream";
    let raw = send(&cluster.url(0), "GET", "/api/v1/kv/big", accept, b"").await;
    assert!(raw.body == big, "16 MiB");
    // The request is small, but its answer would exceed the limit for decompressed bytes.
    let keys = ["big"; 5];
    let refused = db.get_many(keys).await.unwrap_err();
    assert_eq!(refused.code(), "batch_too_large");
    assert_eq!(db.get_many(&keys[..4]).await.unwrap().iter().flatten().count(), 4);
    let page = db.scan().prefix("big").await.unwrap();
    assert_eq!(page.records[0].value.bytes().len(), big.len());
    let replaced = db.put("big", "small").return_previous().await.unwrap();
    assert_eq!(replaced.previous.unwrap().value.bytes().len(), big.len());
    cluster.stop().await;
}

/// A retry with the same idempotency key is the same request, even if its value is compressed differently.
pub(crate) async fn a_retry_may_be_compressed_another_way(db: &Concord, _: &Concord) {
    let text = "again ".repeat(500);
    let mut revisions = Vec::new();
    for compress in CHOICES {
        let put = db.put("once", text.as_str()).compress(compress);
        revisions.push(put.idempotency_key("the same").await.unwrap().revision);
    }
    assert!(revisions.iter().all(|revision| *revision == revisions[0]));
    let other = db.put("once", text + "!").idempotency_key("the same").await;
    assert_eq!(other.unwrap_err().code(), "idempotency_conflict");
}
