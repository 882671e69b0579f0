//! What a table of all tenants does with bad input, and with rows that fail. The suite of the server compares it with a model.

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::*;
use crate::Config;
use crate::tests::link::remote_without;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Route {
    host: String,
}

fn route(host: &str) -> Route {
    Route {
        host: host.to_owned(),
    }
}

/// Returns a store with these rows: tenant, id and host.
async fn start(rows: &[(&str, &str, &str)]) -> (Concord, TenantTable<Route>) {
    let db = Concord::open(Config::temporary()).await.unwrap();
    let routes = db.tenant_table("route:").unwrap();
    for (tenant, id, host) in rows {
        routes
            .tenant(tenant)
            .unwrap()
            .put(id, &route(host))
            .await
            .unwrap();
    }
    (db, routes)
}

fn detail(error: &Error, name: &str) -> String {
    error
        .details()
        .find(|found| found.0 == name)
        .unwrap()
        .1
        .to_string()
}

#[track_caller]
fn assert_refused(error: &Error, kind: ErrorKind, named: &str) {
    assert_eq!(error.kind(), kind, "{error}");
    assert!(error.message().contains(named), "{error}");
}

#[tokio::test]
async fn invalid_tenant_ids_and_tables_of_recipes_are_refused_by_name() {
    let (db, routes) = start(&[]).await;
    let longest = "x".repeat(concord_auth::policy::TENANT_ID_BYTES_MAX);
    let too_long = format!("{longest}x");
    for id in [
        "",
        "a:b",
        "a b",
        "_app",
        "@queue",
        "lock",
        "a#b",
        "*",
        too_long.as_str(),
    ] {
        assert_refused(
            &routes.tenant(id).unwrap_err(),
            ErrorKind::InvalidRequest,
            &format!("{id:?}"),
        );
    }
    for prefix in ["", "lock:", "service:web:", "@queue:", "@service:"] {
        let refused = db.tenant_table::<Route>(prefix).unwrap_err();
        assert_refused(&refused, ErrorKind::InvalidRequest, &format!("{prefix:?}"));
    }
    // The rule of the state machine has its own copy of the valid ids.
    let letters = (0..=u8::MAX).map(char::from);
    let ids = letters.flat_map(|letter| [format!("{letter}a"), format!("a{letter}")]);
    let reserved = concord_auth::policy::RESERVED_TENANT_IDS.map(str::to_owned);
    for id in ids.chain(reserved).chain([longest, too_long]) {
        let is_row = routes.rows.contains(format!("{id}:route:1").as_bytes());
        assert_eq!(is_row, routes.tenant(&id).is_ok(), "{id:?}");
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn cursor_of_another_table_is_refused_by_the_table_of_all_tenants() {
    let (db, routes) = start(&[("a", "1", "x"), ("a", "2", "y"), ("b", "1", "z")]).await;
    routes.ensure_typed_index("host", "$.host").await.unwrap();
    let own = routes.tenant("a").unwrap();
    let users = db.tenant_table::<Route>("user:").unwrap();
    let of_list = routes.list().limit(1).page().await.unwrap().cursor;
    let of_lookup = routes.lookup("host").limit(1).page().await.unwrap().cursor;
    let of_own_list = own.list().limit(1).page().await.unwrap().cursor;
    let of_own_lookup = own.lookup("host").limit(1).page().await.unwrap().cursor;
    for refused in [
        users.list().cursor(of_list.clone()).page().await.err(),
        own.list().cursor(of_list.clone()).page().await.err(),
        routes.list().cursor(of_own_list).page().await.err(),
        routes.list().cursor(of_lookup.clone()).page().await.err(),
        routes.lookup("host").cursor(of_list).page().await.err(),
        routes.lookup("host").cursor(of_own_lookup).page().await.err(),
        own.lookup("host").cursor(of_lookup).page().await.err(),
    ] {
        assert_refused(&refused.unwrap(), ErrorKind::InvalidRequest, "cursor");
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn one_index_serves_all_tenants_and_each_of_them() {
    let (db, routes) = start(&[("a", "1", "x"), ("b", "1", "x")]).await;
    let ensure = || routes.ensure_typed_index("host", "$.host");
    ensure().unique_per_tenant().await.unwrap();
    assert_eq!(ensure().unique_per_tenant().await.unwrap().entries, 2);
    let other = ensure().unique_across_tenants().await.unwrap_err();
    assert_refused(
        &other,
        ErrorKind::AlreadyExists,
        "unique per tenant on `$.host` of the keys `*:route:*`",
    );
    let misspelled = routes.ensure_typed_index("other", "$.hots").await.unwrap_err();
    assert_refused(&misspelled, ErrorKind::InvalidRequest, "$.hots");

    let own = routes.tenant("b").unwrap();
    let found = db.transaction(async |tx| tx.lookup(&own, "host").equal("x").await);
    assert_eq!(found.await.unwrap().len(), 1);
    assert_eq!(own.query().filter("value.host == 'x'").await.unwrap().len(), 1);
    let users = db.table::<Route>("b:user:");
    assert_eq!(
        users.lookup("host").await.unwrap_err().kind(),
        ErrorKind::NotFound
    );

    // Such an index would silently omit the rows of other tenants.
    own.ensure_typed_index("of-b", "$.host").await.unwrap();
    assert_refused(
        &routes.lookup("of-b").await.unwrap_err(),
        ErrorKind::NotFound,
        "of-b",
    );
    let of_older_node = remote_without(&db, 42).tenant_table::<Route>("route:").unwrap();
    let refused = of_older_node.lookup("of-b").await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Unsupported);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn row_that_does_not_fit_has_its_error_in_a_lookup_of_all_tenants() {
    let (db, routes) = start(&[("b", "1", "x")]).await;
    routes.ensure_typed_index("host", "$.host").await.unwrap();
    db.put_doc("a:route:1", &json!({"host": 7})).await.unwrap();
    let rows = routes.lookup("host").await.unwrap();
    let error = rows[0].as_ref().unwrap_err();
    assert_eq!((error.text("tenant"), error.text("id")), (Some("a"), Some("1")));
    assert_eq!(rows[1].as_ref().unwrap().tenant, "b");
    let tenants = std::collections::HashSet::from([rows[1].as_ref().unwrap().tenant.clone()]);
    assert!(tenants.contains("b"));
    assert_eq!(json!(rows[1].as_ref().unwrap())["tenant"], "b");
    let page = routes.tenant("b").unwrap().list().page().await.unwrap();
    assert_eq!(json!(page)["rows"][0]["value"]["host"], "x");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn rejected_row_stops_the_migration_of_no_other_tenant() {
    let (db, routes) = start(&[("a", "1", "x"), ("a", "2", "X"), ("b", "1", "Y"), ("c", "1", "X")]).await;
    let index = routes.ensure_typed_index("host", "$.host");
    index.unique_per_tenant().await.unwrap();
    db.tenants()
        .create("b")
        .adopt_keys()
        .max_storage_bytes(1_u64)
        .await
        .unwrap();
    let migration =
        routes.migrate(|_, _, route| route.host = format!("{}.example", route.host.to_lowercase()));
    let done = migration.await.unwrap();
    assert_eq!((done.read, done.changed, done.failed), (4, 2, 2));
    let errors = done
        .errors
        .iter()
        .map(|error| (error.kind(), detail(error, "tenant"), detail(error, "row")));
    assert_eq!(
        errors.collect::<Vec<_>>(),
        [
            (ErrorKind::UniqueViolation, "a".to_owned(), "a:route:2".to_owned()),
            (ErrorKind::QuotaExceeded, "b".to_owned(), "b:route:1".to_owned()),
        ]
    );
    let hosts = routes
        .list()
        .await
        .unwrap()
        .into_iter()
        .map(|row| row.unwrap().value.host);
    assert_eq!(hosts.collect::<Vec<_>>(), ["x.example", "X", "Y", "x.example"]);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn many_errors_of_one_tenant_hide_none_of_another() {
    let (db, routes) = start(&[("c", "1", "X")]).await;
    let unfit = (0..250)
        .map(|id| format!("a:route:{id}"))
        .chain(["b:route:1".to_owned()]);
    db.put_many(unfit.map(|key| (key, "text"))).await.unwrap();
    let done = routes
        .migrate(|_, _, route| route.host.make_ascii_lowercase())
        .await
        .unwrap();
    assert_eq!(
        (done.read, done.changed, done.failed, done.errors.len()),
        (252, 1, 251, 101)
    );
    assert_eq!(detail(&done.errors[100], "tenant"), "b");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn job_that_copies_its_row_is_no_duplicate() {
    let (db, routes) = start(&[]).await;
    // The index of all tenants waits for machine version 12.
    routes.ensure_typed_index("shared", "$.host").await.unwrap();
    db.ensure_index("host", "$.host").unique().await.unwrap();
    let own = routes.tenant("a").unwrap();
    let queues = [db.queue::<Route>("outbox"), db.queue::<Route>("a#outbox")];
    let commit = db.transaction(async |tx| {
        tx.put(&own, "1", &route("x"))?;
        for queue in &queues {
            tx.enqueue(queue, &route("x")).await?;
        }
        Ok::<_, Error>(())
    });
    commit.await.unwrap();
    let refused = own.put("2", &route("x")).await.unwrap_err();
    assert_refused(&refused, ErrorKind::UniqueViolation, "a:route:1");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_index_of_all_tenants_refuses_a_table_that_it_does_not_cover() {
    let (db, routes) = start(&[("acme", "a", "x"), ("route", "a", "x")]).await;
    routes.ensure_typed_index("host", "$.host").await.unwrap();
    for prefix in ["route:", "acme:", "acme:other:"] {
        let table = db.table::<Route>(prefix);
        table.put("b", &route("x")).await.unwrap();
        let in_tx = db.transaction(async |tx| tx.lookup(&table, "host").equal("x").await);
        let errors = [
            in_tx.await.unwrap_err(),
            table.lookup("host").equal("x").await.unwrap_err(),
        ];
        for error in &errors {
            assert_refused(error, ErrorKind::NotFound, "covers this table");
        }
    }
    let own = db.table::<Route>("acme:route:");
    assert_eq!(own.lookup("host").equal("x").await.unwrap().len(), 1);
    db.shutdown().await.unwrap();
}
