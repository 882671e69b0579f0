//! Cases about secondary indexes.

mod fields;

use std::time::Duration;

use concord_kv::index::{IndexProgress, IndexStatus, Lookup};
use concord_server::Concord;
use futures::TryStreamExt as _;
use serde_json::json;

pub(crate) use self::fields::{
    an_index_names_the_records_that_it_cannot_have, an_index_of_several_fields_finds_by_the_leading_ones,
};
use crate::api_suite::cases::{get, keys, put, refusal};
use crate::api_suite::patience::eventually;

/// Waits until an index is no longer being filled.
pub(crate) async fn filled(db: &Concord, name: &str) -> IndexStatus {
    eventually("the index is filled", async || {
        let status = db.index(name).await.unwrap().into_inner();
        (!matches!(status.progress, IndexProgress::Filling { .. })).then_some(status)
    })
    .await
}

pub(crate) async fn found(lookup: Lookup<'_>) -> String {
    keys(&lookup.await.unwrap().records).join(" ")
}

/// D-RAFT-7: an index has the same content on every node. D-DATA-9: lookups return no expired key.
pub(crate) async fn an_index_finds_existing_and_new_records(db: &Concord, other: &Concord) {
    let person = |mail: &str, tags: &[&str]| json!({"mail": mail, "tags": tags});
    put(db, "i:1", person("a", &["x", "y"])).await;
    put(db, "elsewhere", person("a", &["x"])).await;
    let before = put(db, "i:2", "no document").await;
    for (name, extractor) in [
        ("both", "value.mail + key"),
        ("mail", "$.mail"),
        ("tag", "$.tags[*]"),
    ] {
        let created = db.create_index(name, extractor).prefix("i:").await.unwrap();
        assert_eq!(created, before, "creating an index takes no revision");
        assert_eq!(filled(other, name).await.progress, IndexProgress::Ready);
    }
    let all = other.indexes().await.unwrap();
    let all = all
        .iter()
        .map(|index| format!("{} {}", index.definition.name(), index.entries));
    assert_eq!(all.collect::<Vec<_>>(), ["both 1", "mail 1", "tag 2"]);
    let under = |name: &str, value: &str| found(other.lookup(name).equal(value));
    put(db, "i:3", person("a", &["y"])).await;
    assert_eq!(under("mail", "a").await, "i:1 i:3");
    assert_eq!(under("tag", "y").await, "i:1 i:3");
    assert_eq!(under("both", "ai:3").await, "i:3");
    put(db, "i:1", person("b", &[])).await;
    db.delete("i:3").await.unwrap();
    db.put("i:4", person("a", &[]))
        .ttl(Duration::from_millis(30))
        .await
        .unwrap();
    eventually("it expires", async || {
        get(other, "i:4").await.is_none().then_some(())
    })
    .await;
    assert_eq!(under("mail", "a").await, "");
    db.reindex("mail").await.unwrap();
    filled(other, "mail").await;
    assert_eq!(under("mail", "b").await, "i:1");
    db.drop_index("mail").await.unwrap();
    assert_eq!(other.indexes().await.unwrap().len(), 2);
}

pub(crate) async fn lookups_by_range_are_in_the_order_of_values(db: &Concord, other: &Concord) {
    db.create_index("n", "$.n").await.unwrap();
    let values = [
        json!(10),
        json!(-3),
        json!(2.5),
        json!(2),
        json!("2"),
        json!(u64::MAX),
    ];
    let items = ["a", "b", "c", "d", "e", "f"]
        .into_iter()
        .zip(values.map(|n| json!({"n": n})));
    db.put_many(items).await.unwrap();
    filled(other, "n").await;
    let all = || other.lookup("n");
    for (lookup, expected) in [
        (all(), "b d c a f e"),
        (all().descending(), "e f a c d b"),
        (all().from(2).before(10), "d c"),
        (all().after(2).upto(10.0), "c a"),
        (all().upto(2), "b d"),
        (all().equal(u64::MAX), "f"),
        (all().from(11).before(9), ""),
    ] {
        assert_eq!(found(lookup).await, expected);
    }
}

pub(crate) async fn pages_of_a_lookup_show_one_revision(db: &Concord, other: &Concord) {
    db.create_index("page", "$.p").await.unwrap();
    filled(db, "page").await;
    let items = (0..6).map(|place| (place.to_string(), json!({"p": place % 2})));
    let revision = db.put_many(items).await.unwrap().revision;
    let mut page = db.lookup("page").limit(2).await.unwrap();
    let mut all = keys(&page.records);
    // Later writes do not affect the lookup that has begun.
    db.delete("4").await.unwrap();
    put(db, "3", json!({"p": 0})).await;
    while let Some(cursor) = page.cursor {
        page = other.lookup("page").limit(2).cursor(cursor).await.unwrap();
        assert_eq!(page.revision, revision);
        all.extend(keys(&page.records));
    }
    assert_eq!(all.join(" "), "0 2 4 1 3 5");
    assert_eq!(found(other.lookup("page").equal(0)).await, "0 2 3");
    assert_eq!(
        found(other.lookup("page").equal(0).revision(revision)).await,
        "0 2 4"
    );
}

pub(crate) async fn a_unique_index_refuses_the_second_writer(db: &Concord, other: &Concord) {
    let mail = || json!({"mail": "x"});
    db.create_index("one", "$.mail").unique().await.unwrap();
    filled(db, "one").await;
    let first = put(db, "a", mail()).await;
    assert_eq!(refusal(other.put("b", mail()).await).code(), "unique_violation");
    assert_eq!(
        put(db, "a", mail()).await,
        first.next(),
        "no conflict with its own value"
    );
    db.delete("a").await.unwrap();
    put(db, "b", mail()).await;
    db.drop_index("one").await.unwrap();
    put(db, "c", mail()).await;
    // Building the index fails if two records have the same value.
    db.create_index("one", "$.mail").unique().await.unwrap();
    let status = filled(other, "one").await;
    assert!(matches!(status.progress, IndexProgress::Failed { .. }) && status.entries == 0);
    assert_eq!(refusal(other.lookup("one").await).code(), "unique_violation");
}

pub(crate) async fn a_faulty_extractor_is_shown_with_its_place(db: &Concord, _: &Concord) {
    for (extractor, offset) in [("$.tags[0]", 6), ("value.a +", 9), ("$.größe b", 9)] {
        let error = refusal(db.create_index("i", extractor).await);
        assert_eq!(error.number("offset"), Some(offset), "{error}");
        assert!(error.message().contains(extractor), "{error}");
    }
}

/// An index created without existing keys contains later writes only, until a reindex. Streams read all pages of it.
pub(crate) async fn an_index_without_what_was_there_is_completed_by_a_reindex(db: &Concord, other: &Concord) {
    put(db, "old", json!({"a": 1})).await;
    db.create_index("i", "$.a").without_existing().await.unwrap();
    put(db, "new", json!({"a": 1})).await;
    assert_eq!(found(other.lookup("i").equal(1)).await, "new");
    assert!(matches!(
        filled(other, "i").await.progress,
        IndexProgress::WritesSince(_)
    ));
    db.reindex("i").await.unwrap();
    assert_eq!(filled(other, "i").await.progress, IndexProgress::Ready);
    let page = other.lookup("i").equal(1).keys_only().await.unwrap();
    assert!(page.records.iter().all(|record| record.value.bytes().is_empty()));
    let streamed = other.lookup("i").limit(1).revision(page.revision).records();
    let streamed: Vec<_> = streamed.try_collect().await.unwrap();
    assert_eq!([keys(&page.records), keys(&streamed)], [["new", "old"]; 2]);
}
