//! The limits that are settings.

use super::*;
use crate::limits::RequestLimits;
use crate::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::pb::etcdserverpb::request_op::Request as Op;
use crate::pb::etcdserverpb::{Compare, RequestOp};

async fn with_raised_limits() -> Server {
    let mut server = Server::start().await;
    let limits = RequestLimits {
        key_bytes: 100_000,
        request_bytes: 4 << 20,
        operations: 1_000,
    };
    limits.check().unwrap();
    assert!(
        RequestLimits {
            key_bytes: 3 << 20,
            ..limits
        }
        .check()
        .is_err()
    );
    server.kv.node = server.kv.node.with_limits(limits);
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

    server.kv.node = server.kv.node.with_limits(RequestLimits::default());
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
