//! Cases about indexes of several fields, and about the records that an index rejects.

use concord_kv::access::{Permission, Permissions};
use concord_kv::backup::RestoreOptions;
use concord_kv::index::IndexValue;
use concord_server::Concord;
use serde_json::json;

use super::found;
use crate::api_suite::access::confined;
use crate::api_suite::cases::{put, refusal};
use crate::api_suite::cluster::Cluster;

#[derive(serde::Serialize)]
enum State {
    Queued,
    Done,
    Running { since: u32 },
}

pub(crate) async fn an_index_of_several_fields_finds_by_the_leading_ones(db: &Concord, other: &Concord) {
    let fields = "($.state, lower($.owner), $.due)";
    let jobs = [
        ("a", State::Queued, "Ada", 30),
        ("b", State::Queued, "ADA", 10),
        ("c", State::Done, "ada", 20),
    ];
    for (key, state, owner, due) in jobs {
        put(db, key, json!({"state": state, "owner": owner, "due": due})).await;
    }
    put(db, "d", json!({"state": "Queued", "owner": "ada"})).await;
    db.ensure_index("due", fields).unique().await.unwrap();
    assert_eq!(
        other.index("due").await.unwrap().definition.extractor_text(),
        fields
    );
    let all = || other.lookup("due");
    for (lookup, expected) in [
        (all().within(State::Queued), "d b a"),
        (all().equal(IndexValue::of(State::Done)), "c"),
        (all().equal(("Queued", "aDa", 30_u16)), "a"),
        (all().equal(("Queued", "ada", None::<u8>)), "d"),
        (all().before(30_usize).within((State::Queued, "ada")), "b"),
        (
            all()
                .within(State::Queued)
                .within("ada")
                .from(10_i128)
                .descending(),
            "a b",
        ),
    ] {
        assert_eq!(found(lookup).await, expected);
    }
    assert_eq!(
        all()
            .within(State::Queued)
            .limit(1)
            .all()
            .await
            .unwrap()
            .records
            .len(),
        3
    );
    for lookup in [
        all().within((1, 2, 3)).equal(4),
        all().equal(u128::MAX),
        all().within(State::Running { since: 1 }),
    ] {
        assert_eq!(refusal(lookup.await).code(), "invalid_request");
    }
    let another = refusal(
        other
            .ensure_index("due", "($.state, $.owner, $.due)")
            .unique()
            .await,
    );
    assert!(
        another.code() == "already_exists" && another.message().contains(fields),
        "{another}"
    );
}

pub(crate) async fn an_index_names_the_records_that_it_cannot_have(db: &Concord, other: &Concord) {
    let ids = |range: std::ops::Range<u32>| json!({"ids": Vec::from_iter(range)});
    db.put_many([("a", ids(0..2)), ("b", ids(1..3))]).await.unwrap();
    let ensure = || other.ensure_index("ids", "$.ids[*]").unique();
    for is_first in [true, false] {
        let failed = ensure().await.unwrap_err();
        assert_eq!(failed.code(), "unique_violation");
        assert!(failed.may_have_written() || !is_first, "the failed index stays");
        assert!(failed.message().contains("b repeats a value of a"), "{failed}");
    }
    db.delete("b").await.unwrap();
    ensure().await.unwrap();
    for (items, code, key) in [
        (vec![("c", ids(1..2))], "unique_violation", "key `a`"),
        (
            vec![("a", ids(5..6)), ("c", ids(0..1)), ("d", ids(0..1))],
            "unique_violation",
            "key `c`",
        ),
        (
            vec![("c", ids(5..6)), ("d", ids(10..1_011))],
            "batch_too_large",
            "key `d`",
        ),
    ] {
        let error = refusal(other.put_many(items).await);
        assert_eq!(error.code(), code);
        assert!(
            error.message().contains(key) && error.message().contains("index `ids`"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn errors_of_indexes_name_only_keys_that_the_caller_may_read() {
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    let mail = |mail: &str| json!({"mail": mail});
    db.put_many([("secret:1", mail("x")), ("own:1", mail("y"))])
        .await
        .unwrap();
    db.ensure_index("mail", "lower($.mail)").unique().await.unwrap();
    let writer = confined(db, "writer", &["own:*"]).await;
    let hidden = refusal(writer.put("own:2", mail("X")).await);
    assert!(
        hidden.code() == "unique_violation" && !format!("{hidden:?}").contains("secret"),
        "{hidden:?}"
    );
    let shown = refusal(writer.put("own:2", mail("Y")).await);
    assert!(format!("{shown:?}").contains(r#"key=Text("own:1")"#), "{shown:?}");

    let admin = Permissions::of(&[Permission::Admin]);
    let token = db.create_token().permissions(admin).await.unwrap();
    let admin = db.as_principal(token.secret.expose());
    let failed = admin
        .ensure_index("same", "has(value.mail)")
        .unique()
        .await
        .unwrap_err();
    assert_eq!(failed.code(), "unique_violation");
    let seen = format!("{failed:?} {:?}", admin.indexes().await.unwrap());
    assert!(!seen.contains("secret") && !seen.contains("own:"), "{seen}");
    cluster.stop().await;
}

#[tokio::test]
async fn a_backup_restores_an_index_of_several_fields() {
    let cluster = Cluster::start(1).await;
    let (db, row) = (cluster.node(0), |name: &str| json!({"org": 1, "name": name}));
    put(db, "a", row("Ada")).await;
    db.ensure_index("name", "($.org, lower($.name))")
        .unique()
        .await
        .unwrap();
    let backup = db.backups().create().await.unwrap();
    db.drop_index("name").await.unwrap();
    db.backups()
        .restore(&backup.name, RestoreOptions::default())
        .await
        .unwrap();
    assert_eq!(found(db.lookup("name").equal((1, "ADA"))).await, "a");
    assert_eq!(refusal(db.put("b", row("ada")).await).code(), "unique_violation");
    cluster.stop().await;
}
