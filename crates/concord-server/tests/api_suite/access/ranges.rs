//! Reads of a range in which the token may read no key: a scan is refused, and a listing is empty.

use concord_kv::access::{Permission, Permissions};
use concord_kv::{Concord, RemoteConfig};
use serde_json::json;

use super::paths::{ask, root};
use crate::api_suite::cluster::Cluster;

/// Returns a token that may read the keys below `app/mail/`.
async fn reader(cluster: &Cluster) -> String {
    let db = cluster.node(0);
    let read = Permissions::of(&[Permission::Read]);
    db.create_role("mail", read).await.unwrap();
    db.set_acl("mail", "app/mail/*", read).await.unwrap();
    let token = db.create_token().role("mail").await.unwrap();
    token.secret.expose().to_owned()
}

fn handles(cluster: &Cluster, token: &str) -> [Concord; 2] {
    let remote = Concord::connect_with(RemoteConfig::new([cluster.url(0)]).token(token));
    [cluster.node(0).as_principal(token), remote.unwrap()]
}

#[tokio::test]
async fn only_the_rights_decide_whether_a_scan_a_count_or_a_query_is_forbidden() {
    let cluster = Cluster::start_with_auth(1).await;
    let (url, token) = (&cluster.url(0), &reader(&cluster).await);
    cluster.node(0).put("app/billing/rate", "7").await.unwrap();
    for (prefix, is_forbidden) in [
        ("app/billing/", true),
        ("app/empty/", true),
        ("service:billing/", true),
        ("@queue:", true),
        ("@queue:mail#waiting#", true),
        ("acme:@queue:mail#waiting#", true),
        ("app/mail/", false),
        ("app/mail/none/", false),
        ("app/", false),
        ("", false),
    ] {
        let query = json!({"prefix": prefix}).to_string();
        let escaped = prefix.replace('#', "%23");
        for (method, target, body) in [
            ("GET", format!("/kv?prefix={escaped}"), ""),
            ("GET", format!("/kv?prefix={escaped}&count_only"), ""),
            ("GET", format!("/kv?prefix={escaped}&keys_only"), ""),
            ("POST", "/query".to_owned(), query.as_str()),
        ] {
            let status = ask(url, token, method, &target, body).await.status;
            assert_eq!(status, if is_forbidden { 403 } else { 200 }, "{target} {body}");
        }
        for db in handles(&cluster, token) {
            let errors = [
                db.scan().prefix(prefix).await.err(),
                db.scan().prefix(prefix).count().await.err(),
                db.scan().prefix(prefix).keys_only().await.err(),
                db.query().prefix(prefix).await.err(),
                db.table::<String>(prefix).count().await.err(),
            ];
            let codes = errors.map(|error| error.map(|error| error.code()));
            assert_eq!(codes, [is_forbidden.then_some("forbidden"); 5], "{prefix}");
        }
    }
    let from_locks = ask(url, token, "GET", "/kv?start=lock:&keys_only", "").await;
    assert_eq!(from_locks.status, 403);
    // A client that calculates its bounds can arrive at an empty range.
    let empty = ask(url, token, "GET", "/kv?start=app/mail/b&end=app/mail/b", "").await;
    assert_eq!(empty.status, 200);
    cluster.stop().await;
}

#[tokio::test]
async fn a_listing_without_any_right_in_its_range_is_empty() {
    let cluster = Cluster::start_with_auth(1).await;
    let (url, token) = (&cluster.url(0), &reader(&cluster).await);
    root(url, "POST", "/locks/l", r#"{"ttl":600}"#).await;
    root(url, "POST", "/elections/e", r#"{"ttl":600,"value":1}"#).await;
    root(url, "PUT", "/services/s/instances/i", r#"{"ttl":600,"value":1}"#).await;
    root(url, "POST", "/queues/q/jobs", r#"{"value":1}"#).await;
    for (target, field) in [
        ("/locks", "names"),
        ("/locks?prefix=acme%23", "names"),
        ("/locks?all=true", "names"),
        ("/elections", "names"),
        ("/services", "services"),
        ("/services?prefix=acme%23", "services"),
        ("/queues", "queues"),
        ("/queues?prefix=acme%23", "queues"),
        ("/queues/q/jobs", "jobs"),
        ("/browse?prefix=lock:", "items"),
        ("/deleted?prefix=lock:", "keys"),
        ("/changes?prefix=lock:", "changes"),
    ] {
        let reply = ask(url, token, "GET", target, "").await;
        assert_eq!(
            reply.json()["data"][field],
            json!([]),
            "{target}: {}",
            reply.json()
        );
    }
    for db in handles(&cluster, token) {
        assert!(db.queues("").await.unwrap().is_empty());
        let queue = db.queue::<()>("q");
        assert_eq!(queue.status().await.unwrap().waiting, 0);
        assert!(queue.schedules().await.unwrap().is_empty());
        assert!(db.registry().services().await.unwrap().is_empty());
    }
    cluster.stop().await;
}

#[tokio::test]
async fn only_a_time_in_text_that_the_token_may_read_fails_a_lookup() {
    let cluster = Cluster::start_with_auth(1).await;
    let db = cluster.node(0);
    let read = Permissions::of(&[Permission::Read]);
    db.create_role("open", read).await.unwrap();
    db.set_acl("open", "job:*:open", read).await.unwrap();
    let token = db.create_token().role("open").await.unwrap();
    db.ensure_index("due", "$.due").await.unwrap();
    let now = concord_kv::table::Time::from_micros(1);
    for (key, due, is_refused) in [
        ("job:a:open", "never", false),
        ("job:b:hidden", "Jan 5, 2027", false),
        ("job:c:open", "Jan 6, 2027", true),
    ] {
        db.put_doc(key, &json!({"due": due})).await.unwrap();
        for reader in handles(&cluster, token.secret.expose()) {
            let query = reader.query().filter("value.due < now").bind("now", now);
            for error in [reader.lookup("due").before(now).await.err(), query.await.err()] {
                let names_key = error.map(|error| error.message().contains(key));
                assert_eq!(names_key, is_refused.then_some(true), "{key}");
            }
        }
    }
    cluster.stop().await;
}

#[tokio::test]
async fn the_check_of_a_limited_token_does_not_count_for_another_caller() {
    let cluster = Cluster::start_with_auth(1).await;
    let db = cluster.node(0);
    let read = Permissions::of(&[Permission::Read]);
    db.create_role("open", read).await.unwrap();
    db.set_acl("open", "job:a*", read).await.unwrap();
    let token = db.create_token().role("open").await.unwrap();
    db.put_doc("job:a", &json!({"due": 0})).await.unwrap();
    db.put_doc("job:b", &json!({"due": "Jan 5, 2027"})).await.unwrap();
    let now = concord_kv::table::Time::from_micros(1);
    let limited = db.as_principal(token.secret.expose());
    for (caller, is_refused) in [(&limited, false), (db, true)] {
        let query = caller.query().filter("value.due < now").bind("now", now);
        assert_eq!(query.await.is_err(), is_refused);
    }
    cluster.stop().await;
}
