//! The errors of a tenant name the key or name that would work, and a quota with its tenant.

use std::time::Duration;

use concord_kv::{Concord, Config, Error, ErrorKind};

const MINUTE: Duration = Duration::from_secs(60);

/// Returns a node, and a handle of its tenant `acme`.
#[expect(clippy::unwrap_used, reason = "helpers of tests fail by panicking")]
async fn start() -> (Concord, Concord) {
    let db = Concord::open(Config::temporary()).await.unwrap();
    db.tenants().create("acme").await.unwrap();
    let token = db.create_token().role("tenant_acme").await.unwrap();
    let acme = db.as_principal(token.secret.expose());
    (db, acme)
}

#[track_caller]
fn check(error: Option<Error>, kind: ErrorKind, text: &str) {
    let error = error.expect(text);
    assert!(
        error.kind() == kind && error.message().contains(text),
        "{text}: {error:?}"
    );
}

#[tokio::test]
async fn a_forgotten_prefix_gets_the_key_or_name_that_works() {
    let (db, acme) = start().await;
    for (error, remedy) in [
        (acme.put("mode", 1).await.err(), "use the key `acme:mode`"),
        (acme.put("acme#mode", 1).await.err(), "use the key `acme:mode`"),
        (
            acme.lock("acme:deploy").try_acquire().await.err(),
            "use the name `acme#deploy`",
        ),
        (acme.get("a\nb").await.err(), "use the key `acme:a\\nb`"),
        (
            acme.put_many([("acme:a", 1), ("b", 2)]).await.err(),
            "use the key `acme:b`",
        ),
        (
            acme.put("service:web", 1).await.err(),
            "or the key `acme:service:web`",
        ),
        (acme.table::<u8>("user:").clear().await.err(), "`acme:user:`"),
        (acme.watch().prefix("user:").await.err(), "begin with `acme:`"),
        (
            acme.queue::<u8>("mail").enqueue(&1).await.err(),
            "use the name `acme#mail`",
        ),
        (
            acme.registry().register("web", "a", "b").await.err(),
            "use the name `acme#web`",
        ),
        (
            acme.registry().instances("web").await.err(),
            "use the name `acme#web`",
        ),
        (
            acme.lock("deploy").try_acquire().await.err(),
            "use the name `acme#deploy`",
        ),
        (
            acme.lock("other#deploy").try_acquire().await.err(),
            "use the name `acme#deploy`",
        ),
        (acme.sequence("ids").next().await.err(), "use the name `acme#ids`"),
    ] {
        check(error, ErrorKind::Forbidden, remedy);
    }
    acme.queue::<u8>("acme#mail").enqueue(&1).await.unwrap();

    // No prefix gives a tenant this permission.
    let denied = acme.create_token().await.unwrap_err();
    assert!(!denied.message().contains("acme:"), "{denied}");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_full_tenant_is_named_to_every_writer() {
    let (db, acme) = start().await;
    db.tenants().create("other").await.unwrap();
    db.tenants()
        .update("acme")
        .max_keys(1)
        .max_storage_bytes(50)
        .await
        .unwrap();
    acme.put("acme:a", 1).await.unwrap();
    let keys = "tenant `acme` would exceed its quota max_keys of 1";
    let bytes = "tenant `acme` would exceed its quota max_storage_bytes of 50";
    for writer in [&acme, &db] {
        for (error, quota) in [
            (writer.put("acme:b", 1).await.err(), keys),
            (writer.put("acme:b", 1).idempotency_key("once").await.err(), keys),
            (writer.increment("acme:b", 1).await.err(), keys),
            (writer.queue::<u8>("acme#mail").enqueue(&1).await.err(), keys),
            (writer.put("acme:a", "x".repeat(60)).await.err(), bytes),
        ] {
            check(error, ErrorKind::QuotaExceeded, quota);
        }
    }
    let both = db.put_many([("other:a", 1), ("acme:b", 1)]).await;
    check(both.err(), ErrorKind::QuotaExceeded, keys);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_quotas_of_leases_watches_and_requests_name_their_tenant() {
    let (db, acme) = start().await;
    db.tenants()
        .update("acme")
        .max_leases(1)
        .max_watches_per_node(1)
        .await
        .unwrap();
    acme.lease_grant(MINUTE).await.unwrap();
    let leases = "`acme` would exceed its quota max_leases of 1";
    check(
        acme.lease_grant(MINUTE).await.err(),
        ErrorKind::QuotaExceeded,
        leases,
    );

    let _open = acme.watch().prefix("acme:").await.unwrap();
    check(
        acme.watch().prefix("acme:").await.err(),
        ErrorKind::Overloaded,
        "tenant `acme`",
    );

    db.tenants().update("acme").max_ops_per_sec(1).await.unwrap();
    let mut write = None;
    let mut read = None;
    for _ in 0..20 {
        write = write.or(acme.put("acme:a", 1).await.err());
        read = read.or(acme.get("acme:a").await.err());
    }
    for error in [write, read] {
        check(
            error,
            ErrorKind::RateLimited,
            "`acme` has exceeded its quota max_ops_per_sec",
        );
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_id_of_a_listed_tenant_is_an_argument_of_the_other_calls() {
    let (db, _) = start().await;
    db.tenants().create("globex").await.unwrap();
    let tenants = db.tenants().list().await.unwrap();
    assert_eq!(tenants.len(), 2);
    assert_eq!(db.tenants().page(Some("acme")).await.unwrap(), tenants[1..]);
    for tenant in &tenants {
        assert_eq!(db.tenants().get(&tenant.id).await.unwrap().id, tenant.id);
        db.tenants().delete(&tenant.id).await.unwrap();
    }
    assert!(db.tenants().list().await.unwrap().is_empty());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn no_tenant_can_have_the_prefix_that_the_manual_gives_to_an_application() {
    let (db, _) = start().await;
    let refusal = db.tenants().create("_app").await.err();
    check(refusal, ErrorKind::InvalidRequest, "tenant id");
    db.shutdown().await.unwrap();
}

#[test]
fn a_bad_revision_or_position_of_a_client_is_an_invalid_request() {
    let revision = "x".parse::<concord_kv::Revision>().map_err(Error::from);
    check(revision.err(), ErrorKind::InvalidRequest, "a revision must be");
    let position = "7.".parse::<concord_kv::watch::Position>().map_err(Error::from);
    check(position.err(), ErrorKind::InvalidRequest, "a position must be");
}
