//! The limits that are settings.

use axum::body::Body;
use concord_kv::config::EtcdConfig;
use prost::Message as _;

use super::*;
use crate::limits::RequestLimits;
use crate::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::pb::etcdserverpb::request_op::Request as Op;
use crate::pb::etcdserverpb::{Compare, RequestOp};
use crate::services::Services;

async fn with_raised_limits() -> Server {
    let mut server = Server::start().await;
    let mut config = EtcdConfig::new("");
    config.key_bytes_max = 3 << 20;
    assert!(RequestLimits::of(&config).check().is_err());
    (
        config.key_bytes_max,
        config.request_bytes_max,
        config.txn_operations_max,
    ) = (100_000, 6 << 20, 1_000);
    RequestLimits::of(&config).check().unwrap();
    server.kv.node = server.kv.node.with_config(&config);
    let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(60);
    assert!(
        server
            .db
            .service()
            .node()
            .supports(concord_core::MachineVersion::FOURTH, deadline)
            .await
    );
    server
}

fn long(bytes: usize) -> Bytes {
    vec![b'k'; bytes].into()
}

async fn count(server: &Server, key: Bytes) -> i64 {
    server
        .range(RangeRequest {
            key,
            ..Default::default()
        })
        .await
        .unwrap()
        .count
}

async fn delete(server: &Server, key: Bytes) -> i64 {
    let request = DeleteRangeRequest {
        key,
        prev_kv: true,
        ..Default::default()
    };
    message_of(server.kv.delete_range(by_anyone(request)).await.unwrap()).deleted
}

#[tokio::test]
async fn the_setting_limits_only_the_keys_that_are_written() {
    let mut server = with_raised_limits().await;
    server.put(long(100_000), long(3 << 20)).await;
    server.put("z", "").await;
    // The other interfaces list such a key and continue after it.
    let page = server.db.scan().limit(1).await.unwrap();
    assert_eq!(page.records[0].key.as_bytes().len(), 100_000);
    assert!(page.cursor.is_some());

    server.kv.node = server.kv.node.with_config(&EtcdConfig::new(""));
    let put = PutRequest {
        key: long(1_025),
        ..Default::default()
    };
    let refused = server.kv.put(by_anyone(put)).await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: key is 1025 bytes, limit is 1024");
    for (bytes, found) in [(1_025, 0), (100_000, 1)] {
        assert_eq!(count(&server, long(bytes)).await, found);
        assert_eq!(delete(&server, long(bytes)).await, found);
    }
    server.db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_transaction_has_as_many_operations_as_the_setting_allows() {
    let server = with_raised_limits().await;
    let txn = |count: usize, target: CompareTarget, given: TargetUnion| {
        let key = |number| Bytes::from(format!("k{number}"));
        let compare = |number| Compare {
            key: key(number),
            result: CompareResult::Equal.into(),
            target: target.into(),
            target_union: Some(given.clone()),
            ..Default::default()
        };
        let put = |number| RequestOp {
            request: Some(Op::RequestPut(PutRequest {
                key: key(number),
                value: "v".into(),
                ..Default::default()
            })),
        };
        server.txn(TxnRequest {
            compare: (0..count).map(compare).collect(),
            success: (0..count).map(put).collect(),
            failure: Vec::new(),
        })
    };
    // The store evaluates the first transaction itself. A view decides the second one.
    for (target, given) in [
        (CompareTarget::Version, TargetUnion::Version(0)),
        (CompareTarget::Value, TargetUnion::Value("v".into())),
    ] {
        let done = txn(1_000, target, given).await.unwrap();
        assert_eq!((done.succeeded, done.responses.len()), (true, 1_000));
    }
    let refused = txn(1_001, CompareTarget::Version, TargetUnion::Version(0))
        .await
        .unwrap_err();
    assert_eq!(
        refused.message(),
        "etcdserver: too many operations in txn request"
    );
    server.db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_message_can_be_as_large_as_the_setting_allows() {
    let server = with_raised_limits().await;
    let node = &server.kv.node;
    let services = Services::new(add(Routes::default(), node).into_axum_router()).with_node(node);
    for (bytes, code) in [(5 << 20, None), (6 << 20, Some("3")), (7 << 20, Some("8"))] {
        let put = PutRequest {
            key: "k".into(),
            value: long(bytes),
            ..Default::default()
        }
        .encode_to_vec();
        let prefix = [&[0][..], &u32::try_from(put.len()).unwrap().to_be_bytes()].concat();
        let parts = futures::stream::iter([prefix, put].map(Ok::<_, std::io::Error>));
        let request = axum::http::Request::post("/etcdserverpb.KV/Put").body(Body::from_stream(parts));
        let answer = services.call(request.unwrap()).await;
        let found = answer.headers().get(Status::GRPC_STATUS);
        assert_eq!(found.map(|code| code.to_str().unwrap()), code, "{bytes}");
    }
    assert_eq!(count(&server, "k".into()).await, 1);
    server.db.shutdown().await.unwrap();
}
