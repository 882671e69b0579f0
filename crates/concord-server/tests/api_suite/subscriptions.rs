//! Durable subscriptions and the predicates of watches.

use concord_server::Concord;
use serde_json::json;

use crate::api_suite::cases::{put, refusal};
use crate::api_suite::cluster::Cluster;
use crate::api_suite::watches::{take, told};

/// D-EVT-3: each consumer receives all events after the acknowledged revision.
pub(crate) async fn consumers_go_on_behind_what_is_acknowledged(db: &Concord, other: &Concord) {
    let created = db.create_subscription("orders", db.watch().prefix("order:"));
    let began = created.await.unwrap().acked;
    let first = put(db, "order:1", 1).await;
    put(db, "other", 0).await;
    let second = put(db, "order:2", 2).await;
    let third = db.delete("order:1").await.unwrap().revision;
    let all = ["put order:1 1", "put order:2 2", "delete order:1 was 1"];
    let consumed =
        async |count| told(&take(&mut other.consume("orders").with_previous().await.unwrap(), count).await);
    assert_eq!(consumed(3).await, all);
    assert_eq!(consumed(3).await, all, "consumers do not share it out");
    let acked = other.subscription("orders").await.unwrap().acked;
    assert_eq!(acked, began, "nothing is acknowledged by itself");

    let ack = async |revision| db.ack("orders", revision).await.unwrap().acked;
    assert_eq!(ack(first).await, first);
    assert_eq!(consumed(2).await, all[1..], "at least once");
    assert_eq!(
        [ack(second).await, ack(first).await],
        [second; 2],
        "it only leads on"
    );
    assert_eq!(consumed(1).await, all[2..]);
    ack(third).await;
    let info = &other.subscriptions().await.unwrap()[0];
    assert_eq!((info.name.as_str(), info.acked, info.lag), ("orders", third, 0));

    let reset = db.reset_subscription("orders").from_revision(first);
    assert_eq!(reset.await.unwrap().acked.next(), first);
    assert_eq!(consumed(3).await, all);
    assert_eq!(db.reset_subscription("orders").await.unwrap().acked, third);
    db.delete_subscription("orders").await.unwrap();
    assert!(other.subscriptions().await.unwrap().is_empty());
}

pub(crate) async fn predicates_let_through_what_they_are_true_of(db: &Concord, other: &Concord) {
    let dear = || other.watch().only_if("value.price > 100");
    let mut watcher = dear().await.unwrap();
    for (key, price) in [("a", 50), ("b", 150), ("a", 101), ("b", 1)] {
        put(db, key, json!({ "price": price })).await;
    }
    put(db, "none", "no price").await;
    db.delete("b").await.unwrap();
    db.delete("a").await.unwrap();
    let last = put(db, "c", json!({"price": 200})).await;
    // The predicate of a removal is about the record that was removed.
    let expected = [
        r#"put b {"price":150}"#,
        r#"put a {"price":101}"#,
        "delete a",
        r#"put c {"price":200}"#,
    ];
    assert_eq!(told(&take(&mut watcher, 4).await), expected);

    let created = other.create_subscription("dear", dear().from_revision(last));
    assert_eq!(created.await.unwrap().acked.next(), last);
    assert_eq!(
        told(&take(&mut db.consume("dear").await.unwrap(), 1).await),
        expected[3..]
    );
}

/// D-EVT-4: a subscription behind the compaction gets an error with the revision to reset it to.
pub(crate) async fn a_subscription_behind_compaction_can_be_reset(db: &Concord, other: &Concord) {
    db.create_subscription("slow", db.watch()).await.unwrap();
    put(db, "slow:1", 1).await;
    let kept = db.compact(put(db, "slow:2", 2).await).await.unwrap();
    let refused = refusal(other.consume("slow").await);
    assert_eq!(
        (refused.code(), refused.compact_revision()),
        ("compacted", Some(kept))
    );
    db.reset_subscription("slow")
        .from_revision(kept.next())
        .await
        .unwrap();
    let mut consumer = other.consume("slow").await.unwrap();
    put(db, "slow:3", 3).await;
    assert_eq!(told(&take(&mut consumer, 1).await), ["put slow:3 3"]);
}

/// The cluster stores the acknowledged revision: it survives a restart of the node that received it.
#[tokio::test]
async fn a_subscription_outlives_its_node() {
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0).clone();
    db.create_subscription("kept", db.watch().prefix("k"))
        .await
        .unwrap();
    let acked = db.put("k1", "1").await.unwrap().revision;
    db.put("k2", "2").await.unwrap();
    db.ack("kept", acked).await.unwrap();
    let dirs = cluster.stop().await;
    let config = concord_server::Config::at(dirs[0].path());
    let db = concord_server::Concord::open(config).await.unwrap();
    let mut consumer = db.consume("kept").eventual().min_revision(acked).await.unwrap();
    let batch = consumer.next().await.unwrap().unwrap();
    assert_eq!(batch.events[0].key.to_string(), "k2");
    db.shutdown().await.unwrap();
}
