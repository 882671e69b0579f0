//! Cases about transactions.

use std::time::Duration;

use concord_kv::txn::{StepResult, Transacted, Transaction, between, key, prefix};
use concord_kv::{Record, Revision};
use concord_server::Concord;
use serde_json::{Value as Json, json};

use crate::api_suite::cases::{keys, put, refusal, shown};

/// Returns the results of the steps, with records as their values alone.
fn results(done: &Transacted) -> Json {
    let values = |records: &[Record]| -> Json { records.iter().map(|record| shown(&record.value)).collect() };
    let result = |result: &StepResult| match result {
        StepResult::Got { records, more } => json!({"got": values(records), "more": more}),
        StepResult::Put { previous } => json!({"replaced": values(previous.as_slice())}),
        StepResult::Deleted { count, previous } => json!({"deleted": values(previous), "count": count}),
        StepResult::NotFound => json!("not found"),
        StepResult::Transacted(nested) => json!({"succeeded": nested.succeeded, "nested": results(nested)}),
        StepResult::Touched { .. } | _ => json!("touched"),
    };
    done.results.iter().map(result).collect()
}

pub(crate) async fn one_branch_is_performed_at_one_revision(db: &Concord, other: &Concord) {
    let (first, minute) = (put(db, "txn:a", 1).await, Duration::from_secs(60));
    let nested = Transaction::new()
        .when(key("txn:a").version().is(1))
        .then(key("txn:wrong").put("x"))
        .otherwise(between("txn:b", "txn:c").delete().return_previous());
    let txn = db
        .txn()
        .when(key("txn:a").exists())
        .when(key("txn:b").is_absent())
        .then(key("txn:b").put(json!({"b": 2})).ttl(minute))
        .then(key("txn:a").put("one").return_previous())
        .then(prefix("txn:").get())
        .then(key("txn:none").touch(minute))
        .then(nested)
        .otherwise(key("txn:wrong").put("x"));
    let done = txn.await.unwrap();
    let expected = json!([
        {"replaced": []},
        {"replaced": [1]},
        {"got": ["one", {"b": 2}], "more": false},
        "not found",
        {"succeeded": false, "nested": [{"deleted": [{"b": 2}], "count": 1}]},
    ]);
    assert_eq!(results(&done), expected, "reads see the writes before them");
    assert_eq!((done.succeeded, done.revision), (true, first.next()));
    assert_eq!(keys(&other.scan().await.unwrap().records), ["txn:a"]);

    let read = other
        .txn()
        .when(key("txn:a").is_absent())
        .otherwise(prefix("txn:").get_first(0));
    let read = read.await.unwrap();
    assert_eq!(results(&read), json!([{"got": [], "more": true}]));
    assert_eq!(
        (read.succeeded, read.revision),
        (false, done.revision),
        "reading is no revision"
    );
}

pub(crate) async fn every_compare_can_decide(db: &Concord, other: &Concord) {
    let revision = put(db, "cmp", json!({"n": 5})).await;
    put(db, "cmp:text", "m").await;
    for (condition, holds) in [
        (key("cmp").mod_revision().is(revision), true),
        (key("cmp").mod_revision().is_less_than(revision), false),
        (
            key("cmp").create_revision().is_greater_than(Revision::new(1)),
            true,
        ),
        (key("cmp").version().is_not(2), true),
        (key("cmp").value().is(json!({"n": 5})), true),
        (key("cmp").value().is(json!({"n": 5.0})), false),
        (key("cmp").holds("value.n > 4"), true),
        (key("cmp").holds("value.none > 4"), false),
        (key("cmp").exists(), true),
        (key("cmp").is_absent(), false),
        (prefix("cmp").version().is(1), true),
    ] {
        let done = other.txn().when(condition.clone()).await.unwrap();
        assert_eq!(done.succeeded, holds, "{condition:?}");
    }
}

pub(crate) async fn a_transaction_names_the_part_that_is_wrong(db: &Concord, _: &Concord) {
    let before = put(db, "before", 0).await;
    let txn = || db.txn().then(key("a").put("x")).otherwise(key("a").get());
    for (transaction, code, part, place) in [
        (
            txn().when(key("a").exists()).when(key("").exists()),
            "invalid_key",
            "compare",
            1,
        ),
        (
            txn().when(key("a").holds("value >")),
            "invalid_request",
            "compare",
            0,
        ),
        (
            txn().then(key("b").put("x").ttl(Duration::MAX)),
            "invalid_ttl",
            "success",
            1,
        ),
        (
            txn().otherwise(key("a").touch(Duration::ZERO)),
            "invalid_ttl",
            "failure",
            1,
        ),
    ] {
        let error = refusal(transaction.await);
        assert_eq!(
            (error.code(), error.number(part)),
            (code, Some(place)),
            "{error:?}"
        );
    }
    assert_eq!(put(db, "after", 0).await, before.next(), "nothing was written");
}

/// D-REC-2: transfers that run at the same time, each by a transaction over both accounts.
pub(crate) async fn money_is_neither_lost_nor_made(db: &Concord, other: &Concord) {
    db.put_many(["a", "b", "c"].map(|account| (account, 100)))
        .await
        .unwrap();
    tokio::join!(
        transfer(db, "a", "b", 30),
        transfer(other, "b", "c", 50),
        transfer(db, "c", "a", 70),
        transfer(other, "a", "c", 90),
        transfer(db, "b", "a", 10),
    );
    let accounts = db.get_many(["a", "b", "c"]).await.unwrap();
    let balances = accounts
        .iter()
        .flatten()
        .map(|entry| entry.to_doc::<u64>().unwrap());
    assert_eq!(balances.sum::<u64>(), 300);
}

/// Moves money if there is enough. Retries if another transfer changed an account.
async fn transfer(db: &Concord, from: &str, to: &str, amount: i64) {
    let read = async |account: &str| {
        let found = db.get(account).await.unwrap().into_inner().unwrap();
        (
            found.to_doc::<i64>().unwrap(),
            key(account).mod_revision().is(found.mod_revision()),
        )
    };
    loop {
        let ((source, is_source_same), (target, is_target_same)) = (read(from).await, read(to).await);
        let txn = db.txn().when(is_source_same).when(is_target_same);
        let txn = txn
            .then(key(from).put(source - amount))
            .then(key(to).put(target + amount));
        if source < amount || txn.await.unwrap().succeeded {
            return;
        }
    }
}
