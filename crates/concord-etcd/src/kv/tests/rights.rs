//! Callers with limited permissions, and values that other interfaces have written.

use concord_kv::access::{Permission, Permissions};
use concord_kv::document::document_from_json;

use super::*;
use crate::error::EtcdError;
use crate::pb::etcdserverpb::compare::TargetUnion;
use crate::pb::etcdserverpb::request_op::Request as Op;
use crate::pb::etcdserverpb::{Compare, RequestOp};

fn one(key: &'static str) -> RangeRequest {
    RangeRequest {
        key: key.into(),
        ..Default::default()
    }
}

fn prefix(prefix: &'static str, end: &'static str) -> RangeRequest {
    RangeRequest {
        range_end: Some(end.into()),
        ..one(prefix)
    }
}

#[tokio::test]
async fn a_range_is_denied_if_one_of_its_keys_may_not_be_read() {
    let db = Concord::open(Config::temporary().with_auth()).await.unwrap();
    for key in ["a:1", "a:2", "b:1"] {
        db.put(key, "1").await.unwrap();
    }
    let read = Permissions::of(&[Permission::Read]);
    db.create_role("reader", read).await.unwrap();
    db.set_acl("reader", "a:*", read).await.unwrap();
    let token = db.create_token().role("reader").await.unwrap();
    let caller = Caller::showing(token.secret.expose());
    let kv = Service {
        node: Node::new(db.clone()),
    };
    let by = |caller: &Caller, message: RangeRequest| {
        let mut request = Request::new(message);
        request.extensions_mut().insert(caller.clone());
        request
    };
    let count = async |request| {
        kv.range(by(&caller, request))
            .await
            .map(|answer| answer.into_inner().count)
    };
    assert_eq!(count(prefix("a:", "a;")).await.unwrap(), 2);
    assert_eq!(count(one("a:1")).await.unwrap(), 1);
    let denied = Status::from(EtcdError::PermissionDenied);
    for request in [one("b:1"), prefix("a:", "b;"), prefix("b:", "b;"), everything()] {
        let refused = count(request).await.unwrap_err();
        assert_eq!(
            (refused.code(), refused.message()),
            (denied.code(), denied.message())
        );
    }
    let refused = kv.range(by(&Caller::Nobody, one("a:1"))).await.unwrap_err();
    assert_eq!(refused.message(), EtcdError::InvalidAuthToken.message());
    let refused = kv.range(Request::new(one("a:1"))).await.unwrap_err();
    assert_eq!(refused.message(), EtcdError::InvalidAuthToken.message());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_transaction_needs_the_permissions_for_both_branches() {
    let db = Concord::open(Config::temporary().with_auth()).await.unwrap();
    let kv = Service {
        node: Node::new(db.clone()),
    };
    let caller_with = async |role: &'static str, permissions: &[Permission]| {
        let permissions = Permissions::of(permissions);
        db.create_role(role, permissions).await.unwrap();
        db.set_acl(role, "a:*", permissions).await.unwrap();
        let token = db.create_token().role(role).await.unwrap();
        Caller::showing(token.secret.expose())
    };
    let reader = caller_with("reader", &[Permission::Read]).await;
    let read = |request| RequestOp {
        request: Some(Op::RequestRange(request)),
    };
    for (operation, is_allowed) in [(read(one("a:1")), true), (read(one("b:1")), false)] {
        let mut request = Request::new(TxnRequest {
            failure: vec![operation],
            ..Default::default()
        });
        request.extensions_mut().insert(reader.clone());
        assert_eq!(kv.txn(request).await.is_ok(), is_allowed);
    }

    // The same holds for writes, also if a view decides which branch is performed.
    let writer = caller_with("writer", &[Permission::Read, Permission::Write]).await;
    let put = |key: &'static str| RequestOp {
        request: Some(Op::RequestPut(PutRequest {
            key: key.into(),
            ..Default::default()
        })),
    };
    let nested = RequestOp {
        request: Some(Op::RequestTxn(TxnRequest::default())),
    };
    for (key, is_allowed) in [("a:2", true), ("b:1", false)] {
        let mut request = Request::new(TxnRequest {
            success: vec![nested.clone(), put("a:1")],
            failure: vec![put(key)],
            ..Default::default()
        });
        request.extensions_mut().insert(writer.clone());
        assert_eq!(kv.txn(request).await.is_ok(), is_allowed, "{key}");
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_value_of_another_format_is_compared_as_it_is_read() {
    let server = Server::start().await;
    let document = document_from_json(r#"{"size": 1.5, "name": ["x"]}"#).unwrap();
    server.db.put("document", document).await.unwrap();
    server.db.put("binary", &b"text"[..]).await.unwrap();
    let found = server.range(everything()).await.unwrap();
    let values: Vec<_> = found.kvs.iter().map(|kv| &kv.value[..]).collect();
    assert_eq!(values, [&b"text"[..], br#"{"name":["x"],"size":1.5}"#]);
    let cases = [
        ("document", 0, r#"{"name": ["x"], "size": 1.5}"#, true),
        ("document", 0, r#"{"name": ["y"], "size": 1.5}"#, false),
        ("document", 3, r#"{"size":1.5,"name":["x"]}"#, false),
        ("document", 3, "text", true),
        ("binary", 0, "text", true),
        ("binary", 3, "text", false),
        ("binary", 2, "zebra", true),
    ];
    for (key, result, value, holds) in cases {
        // With a write, the store decides; without one, a view does.
        for success in [
            vec![],
            vec![RequestOp {
                request: Some(Op::RequestPut(PutRequest {
                    key: "other".into(),
                    ..Default::default()
                })),
            }],
        ] {
            let compare = Compare {
                key: key.into(),
                target: 3,
                result,
                target_union: Some(TargetUnion::Value(value.into())),
                ..Default::default()
            };
            let request = TxnRequest {
                compare: vec![compare],
                success,
                failure: vec![],
            };
            assert_eq!(
                server.txn(request).await.unwrap().succeeded,
                holds,
                "{key} {result} {value}"
            );
        }
    }
}

#[tokio::test]
async fn a_put_that_ignores_the_lease_keeps_a_time_to_live() {
    let server = Server::start().await;
    let hour = std::time::Duration::from_secs(3_600);
    server.db.put("k", "1").ttl(hour).await.unwrap();
    let request = PutRequest {
        key: "k".into(),
        value: "2".into(),
        ignore_lease: true,
        ..Default::default()
    };
    server.kv.put(by_anyone(request)).await.unwrap();
    let left = server
        .db
        .ttl("k")
        .await
        .unwrap()
        .data
        .and_then(|left| left.duration());
    assert!(
        left.is_some_and(|left| left > hour / 2 && left <= hour),
        "{left:?}"
    );
    server.put("k", "3").await;
    let left = server.db.ttl("k").await.unwrap().data.unwrap();
    assert_eq!(left.duration(), None);
}
