//! The KV service: reads, writes, transactions and compaction.

mod direct;
pub(crate) mod large;
mod query;
mod range;
mod select;
mod stream;
mod txn;
mod value;
mod write;

use tonic::codec::CompressionEncoding;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

pub(crate) use self::direct::Direct;
use self::large::Large;
pub(crate) use self::range::plan;
pub(crate) use self::value::{key_value, value_of};
pub(crate) use self::write::{submit, unexpected};
use crate::node::Node;
use crate::pb::etcdserverpb::kv_server::{Kv, KvServer};
use crate::pb::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};

/// Adds the service.
pub(crate) fn add(routes: Routes, node: &Node) -> Routes {
    // A compressed message is measured again when it is unpacked.
    let service = KvServer::new(Service { node: node.clone() })
        .max_decoding_message_size(2 * node.limits().message_bytes());
    routes.add_service(Large(service.accept_compressed(CompressionEncoding::Gzip)))
}

#[derive(Clone, Debug)]
struct Service {
    node: Node,
}

impl Kv for Service {
    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let concord = self.node.of(request.extensions());
        range::range(&self.node, &concord, request.into_inner()).await
    }

    type RangeStreamStream = stream::Parts;

    async fn range_stream(&self, request: Request<RangeRequest>) -> Result<Response<stream::Parts>, Status> {
        let concord = self.node.of(request.extensions());
        stream::range_stream(&self.node, concord, request.into_inner()).map(Response::new)
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        let concord = self.node.of(request.extensions());
        write::put(&self.node, &concord, request.into_inner()).await
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        let concord = self.node.of(request.extensions());
        write::delete_range(&self.node, &concord, request.into_inner()).await
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        let concord = self.node.of(request.extensions());
        txn::txn(&self.node, &concord, request.into_inner()).await
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        let concord = self.node.of(request.extensions());
        write::compact(&self.node, &concord, request.into_inner()).await
    }
}

#[cfg(test)]
mod tests;
