//! Tests of the service on a node of its own. They call the methods that gRPC calls.

mod differences;
mod large;
mod limits;
mod model;
mod property;
mod race;
mod rights;

use bytes::Bytes;
use concord_core::ids::Millis;
use concord_core::{Command, LeaseId};
use concord_kv::interface::Caller;
use concord_kv::{Concord, Config};
use tonic::{Request, Response, Status};

use super::large::message_of;
use super::*;
use crate::pb::mvccpb::KeyValue;
use crate::testing::by_anyone;

struct Server {
    db: Concord,
    kv: Service,
}

impl Server {
    async fn start() -> Self {
        Self::with(Config::temporary()).await
    }

    async fn with(config: Config) -> Self {
        let db = Concord::open(config).await.unwrap();
        let node = Node::new(db.clone());
        Self {
            db,
            kv: Service { node },
        }
    }

    async fn grant(&self, lease: i64) {
        let command = Command::LeaseGrant {
            lease: LeaseId::new(lease.cast_unsigned()),
            ttl: Millis::new(600_000),
        };
        self.db.perform(command, self.db.request_timeout()).await.unwrap();
    }

    async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        self.kv.range(by_anyone(request)).await.map(message_of)
    }

    async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> PutResponse {
        let request = PutRequest {
            key: key.into(),
            value: value.into(),
            ..Default::default()
        };
        self.kv.put(by_anyone(request)).await.unwrap().into_inner()
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Status> {
        self.kv.txn(by_anyone(request)).await.map(message_of)
    }
}

/// Returns a request for all keys.
fn everything() -> RangeRequest {
    RangeRequest {
        key: "\0".into(),
        range_end: Some("\0".into()),
        ..Default::default()
    }
}
