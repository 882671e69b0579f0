//! Requests that etcd answers, although a transaction of the store cannot.

use std::time::Duration;

use axum::body::Body;
use concord_audit::AuditConfig;
use concord_core::limits::TXN_KEYS_MAX;
use concord_core::{Key, Lifetime, MachineVersion, PutItem};
use concord_kv::access::{Permission, Permissions};
use prost::Message as _;
use tokio::time::Instant;
use tonic::Code;

use super::*;
use crate::limits::TXN_LEVELS_MAX;
use crate::pb::etcdserverpb::compare::{CompareTarget, TargetUnion};
use crate::pb::etcdserverpb::request_op::Request as Op;
use crate::pb::etcdserverpb::{Compare, RequestOp, response_op};
use crate::services::Services;

fn put(key: &'static str) -> Op {
    Op::RequestPut(PutRequest {
        key: key.into(),
        ..Default::default()
    })
}

fn always(operations: impl IntoIterator<Item = Op>) -> TxnRequest {
    let success = operations.into_iter().map(|request| RequestOp {
        request: Some(request),
    });
    TxnRequest {
        success: success.collect(),
        ..Default::default()
    }
}

#[tokio::test]
async fn the_options_of_a_range_apply_before_the_limit_of_a_transaction_with_writes() {
    let server = Server::start().await;
    for number in 0..20 {
        server.put(format!("k{number:02}"), vec![b'x'; 1_000_000]).await;
    }
    let range = |limit, count_only, keys_only| {
        Op::RequestRange(RangeRequest {
            limit,
            count_only,
            keys_only,
            ..everything()
        })
    };
    let request = always([
        range(1, false, false),
        put("a"),
        range(0, true, false),
        put("z"),
        range(0, false, true),
    ]);
    let done = server.txn(request).await.unwrap();
    let found = done.responses.iter().filter_map(|answer| {
        let Some(response_op::Response::ResponseRange(found)) = &answer.response else {
            return None;
        };
        Some((found.count, found.kvs.len(), found.more))
    });
    assert_eq!(
        found.collect::<Vec<_>>(),
        [(20, 1, true), (21, 0, false), (22, 22, false)]
    );

    let refused = server.txn(always([put("b"), range(0, false, false)])).await;
    assert_eq!(refused.unwrap_err().code(), Code::ResourceExhausted);
    assert!(!server.db.exists("b").await.unwrap().data);
}

#[tokio::test]
async fn a_delete_of_a_range_has_more_keys_than_a_transaction() {
    let (mut config, timeout, fourth) = (
        Config::temporary(),
        Duration::from_secs(60),
        MachineVersion::FOURTH,
    );
    config.request_timeout = timeout;
    let Server { db, kv } = Server::with(config).await;
    assert!(
        db.service()
            .node()
            .supports(fourth, Instant::now() + timeout)
            .await
    );
    for first in (0..=TXN_KEYS_MAX).step_by(500) {
        let item = |number| PutItem {
            key: Key::new(format!("{number:06}")).unwrap(),
            value: value_of(Bytes::new()).into(),
            lifetime: Lifetime::Forever,
        };
        let items = (first..first + 500).map(item).collect();
        db.perform(Command::PutMany { items }, timeout).await.unwrap();
    }
    let before = db.revision();
    let delete = DeleteRangeRequest {
        key: "000001".into(),
        range_end: "100400".into(),
        prev_kv: false,
    };
    for deleted in [100_399, 0] {
        let done = kv.delete_range(by_anyone(delete.clone())).await.unwrap();
        assert_eq!(
            (done.into_inner().deleted, db.revision()),
            (deleted, before.next())
        );
        assert_eq!(kv.node.peek(concord_core::ReadView::len), 101);
    }
}

#[tokio::test]
async fn a_range_whose_end_is_present_but_empty_has_no_end() {
    let server = Server::start().await;
    for key in ["a", "b", "c"] {
        server.put(key, "").await;
    }
    for (encoded, count) in [(&b"\x0a\x01b"[..], 1), (b"\x0a\x01b\x12\0", 2)] {
        let found = server.range(RangeRequest::decode(encoded).unwrap()).await;
        assert_eq!(found.unwrap().count, count);
    }
    for (revision, is_valid) in [(0, true), (2, true), (0, false)] {
        let request = by_anyone(CompactionRequest {
            revision,
            physical: false,
        });
        assert_eq!(server.kv.compact(request).await.is_ok(), is_valid);
    }
}

#[tokio::test]
async fn a_transaction_with_too_many_levels_is_an_invalid_argument() {
    let server = Server::start().await;
    let node = &server.kv.node;
    let services = Services::new(add(Routes::default(), node).into_axum_router()).with_node(node);
    for (levels, code) in [
        (TXN_LEVELS_MAX, None),
        (TXN_LEVELS_MAX + 1, Some(Code::InvalidArgument)),
    ] {
        let txn = (1..levels).fold(always([put("k")]), |inner, _| always([Op::RequestTxn(inner)]));
        let length = u32::try_from(txn.encoded_len()).unwrap().to_be_bytes();
        let body = Body::from([&[0], &length[..], &txn.encode_to_vec()].concat());
        let request = axum::http::Request::post("/etcdserverpb.KV/Txn").body(body);
        let answer = services.call(request.unwrap()).await;
        let found = Status::from_header_map(answer.headers());
        assert_eq!(found.as_ref().map(Status::code), code, "{found:?}");
    }
}

#[tokio::test]
async fn a_nested_transaction_that_only_writes_needs_no_permission_to_read() {
    let Server { db, kv } = Server::with(Config::temporary().with_auth()).await;
    let write = Permissions::of(&[Permission::Write]);
    db.create_role("writer", write).await.unwrap();
    db.set_acl("writer", "a:*", write).await.unwrap();
    let token = db.create_token().role("writer").await.unwrap();
    for (key, is_allowed) in [("a:1", true), ("b:1", false)] {
        let mut request = Request::new(always([Op::RequestTxn(always([put(key)]))]));
        request
            .extensions_mut()
            .insert(Caller::showing(token.secret.expose()));
        assert_eq!(kv.txn(request).await.is_ok(), is_allowed, "{key}");
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_audit_log_has_the_branch_and_the_numbers_of_changed_keys() {
    let server = Server::with(Config::temporary().audit(AuditConfig::new())).await;
    let delete = DeleteRangeRequest {
        key: "a".into(),
        range_end: "c".into(),
        ..Default::default()
    };
    // The store evaluates the first compare. A view decides the second one.
    for (target, given) in [
        (CompareTarget::Version, TargetUnion::Version(7)),
        (CompareTarget::Value, TargetUnion::Value("other".into())),
    ] {
        server.txn(always([put("a"), put("b")])).await.unwrap();
        let compare = Compare {
            key: "a".into(),
            target: target.into(),
            target_union: Some(given),
            ..Default::default()
        };
        let request = TxnRequest {
            compare: vec![compare],
            success: Vec::new(),
            failure: always([Op::RequestDeleteRange(delete.clone()), put("z")]).success,
        };
        server.txn(request).await.unwrap();
    }
    let facts = async |operation: &str| {
        let lines = server
            .db
            .audit()
            .query()
            .operation(operation)
            .await
            .unwrap()
            .lines;
        let facts =
            |line: &String| serde_json::from_str::<serde_json::Value>(line).unwrap()["metadata"].clone();
        lines.iter().rev().map(facts).collect::<Vec<_>>()
    };
    let written = serde_json::json!({"branch": "success", "written": 2, "deleted": 0});
    let deleted = serde_json::json!({"conditional": 1, "branch": "failure", "written": 1, "deleted": 2});
    assert_eq!(
        facts("txn").await,
        [&written, &deleted, &written, &deleted].map(Clone::clone)
    );
    assert_eq!(facts("delete").await, [deleted.clone(), deleted]);
    server.db.shutdown().await.unwrap();
}
