//! Cases about conditions and bulk requests.

use std::time::Duration;

use concord_kv::Revision;
use concord_kv::write::{Conditional, Item, Write};
use concord_server::Concord;
use serde_json::json;

use crate::api_suite::cases::{get, put, refusal, shown, ttl};
use crate::api_suite::patience::eventually;

/// Returns writes with conditions that are false for the number 1 in its first version.
fn failing<'a, K: Conditional>(write: impl Fn() -> Write<'a, K>, written: Revision) -> [Write<'a, K>; 7] {
    [
        write().if_absent(),
        write().if_value(2),
        write().if_value(json!(1.0)),
        write().if_value("1"),
        write().if_mod_revision(written.next()),
        write().if_version(2),
        write().if_true("value > 1"),
    ]
}

pub(crate) async fn conditions_decide_whether_a_write_happens(db: &Concord, other: &Concord) {
    let set = |value: i32| db.put("cond", value);
    // D-DATA-13: absent is a condition of its own.
    let first = set(1).if_absent().await.unwrap().revision;
    let deletes = failing(|| db.delete("cond"), first);
    for (put, delete) in failing(|| set(0), first).into_iter().zip(deletes) {
        for refused in [refusal(put.await), refusal(delete.await)] {
            assert_eq!(refused.code(), "condition_failed");
            let current = refused.current_record().unwrap();
            assert_eq!((shown(&current.value), current.mod_revision), (json!(1), first));
        }
    }
    assert_eq!(
        get(other, "cond").await,
        Some(json!(1)),
        "nothing was written (I3)"
    );

    assert_eq!(set(2).if_present().await.unwrap().revision, first.next());
    let third = set(3).if_value(2).await.unwrap().revision;
    set(4).if_mod_revision(third).await.unwrap();
    set(5).if_version(4).await.unwrap();
    assert!(db.delete("cond").if_true("value == 5").await.unwrap().existed);
    for put in [
        set(0).if_present(),
        set(0).if_value(5),
        set(0).if_mod_revision(first),
        set(0).if_version(1),
    ] {
        let refused = refusal(put.await);
        assert_eq!(
            (refused.code(), refused.current_record()),
            ("condition_failed", None)
        );
    }
}

/// D-DATA-4
pub(crate) async fn expired_keys_are_absent_to_conditions(db: &Concord, other: &Concord) {
    db.put("fleeting", 1)
        .ttl(Duration::from_millis(20))
        .await
        .unwrap();
    eventually("it is absent", async || {
        db.put("fleeting", 2).if_absent().await.ok()
    })
    .await;
    let found = other.get("fleeting").await.unwrap().into_inner().unwrap();
    assert_eq!(found.version(), 1, "a new key, not the old one revived");
}

pub(crate) async fn a_bulk_request_is_one_revision(db: &Concord, other: &Concord) {
    let (before, long) = (put(db, "before", 0).await, Duration::from_secs(100));
    let items = [
        Item::new("a", "old"),
        Item::new("b", json!([1])).ttl(long),
        Item::new("a", "new"),
    ];
    let written = db.put_many(items).await.unwrap().revision;
    assert_eq!(written, before.next());
    let found = other.get_many(["b", "none", "a"]).await.unwrap();
    let found = found.iter().map(|entry| {
        let entry = entry.as_ref()?;
        Some((shown(&entry.to_value()), entry.mod_revision(), entry.version()))
    });
    let expected = [
        Some((json!([1]), written, 1)),
        None,
        Some((json!("new"), written, 1)),
    ];
    assert_eq!(found.collect::<Vec<_>>(), expected, "later duplicates win");
    assert!(ttl(other, "b").await.is_some() && ttl(other, "a").await.is_none());

    // D-HTTP-2: a touch of a missing key is no error of the batch.
    let touched = db.touch_many([("a", long), ("none", long)]).await.unwrap();
    assert!(matches!(touched.expires_at[..], [Some(_), None]));
    assert_eq!(touched.revision, written.next());
    let persisted = db.persist_many(["b"]).await.unwrap().revision;
    assert!(ttl(other, "a").await.is_some() && ttl(other, "b").await.is_none());

    let deleted = db.delete_many(["a", "none", "b"]).await.unwrap();
    assert_eq!(
        (deleted.revision, deleted.existed),
        (persisted.next(), vec![true, false, true])
    );
    let none: [&str; 0] = [];
    for revision in [
        db.delete_many(["a"]).await.unwrap().revision,
        db.delete_many(none).await.unwrap().revision,
        db.persist_many(none).await.unwrap().revision,
        db.put_many(none.map(|key| (key, 1))).await.unwrap().revision,
    ] {
        assert_eq!(revision, deleted.revision, "nothing to do changes nothing");
    }
    assert!(other.get_many(none).await.unwrap().is_empty());
    let most = || (0..500).map(|number| format!("size:{number}"));
    let full = db.put_many(most().map(|key| (key, 1))).await.unwrap();
    assert_eq!(
        db.delete_many(most()).await.unwrap().revision,
        full.revision.next()
    );
}

/// D-DATA-3: every item is checked. One invalid item rejects the whole request.
pub(crate) async fn one_bad_item_refuses_all_and_is_named(db: &Concord, other: &Concord) {
    let before = put(db, "before", 0).await;
    let with = |bad: Item| db.put_many([Item::new("a", 1), bad]);
    let (long, second) = ("k".repeat(1_025), Duration::from_secs(1));
    for (refused, code) in [
        (refusal(with(Item::new("", 1)).await), "invalid_key"),
        (
            refusal(with(Item::new("b", 1).ttl(Duration::ZERO)).await),
            "invalid_ttl",
        ),
        (
            refusal(with(Item::new("b", 1).ttl(Duration::MAX)).await),
            "invalid_ttl",
        ),
        (refusal(db.delete_many(["before", ""]).await), "invalid_key"),
        (
            refusal(db.touch_many([("before", second), ("", second)]).await),
            "invalid_key",
        ),
        (
            refusal(db.touch_many([("before", second), ("b", Duration::ZERO)]).await),
            "invalid_ttl",
        ),
        (refusal(db.get_many(["a", &long]).await), "invalid_key"),
    ] {
        assert_eq!(
            (refused.code(), refused.number("item")),
            (code, Some(1)),
            "{refused}"
        );
    }
    assert_eq!(put(other, "after", 0).await, before.next());
}
