//! The lock service.

#[cfg(test)]
mod tests;
mod turn;

use concord_core::Value;
use tonic::codec::CompressionEncoding;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::error::{EtcdError, status};
use crate::node::Node;
use crate::pb::v3lockpb::lock_server::{Lock, LockServer};
use crate::pb::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

pub(crate) use self::turn::{Turn, keys_of, lease_of, look, permit, remove, unknown};

/// Adds the service.
pub(crate) fn add(routes: Routes, node: &Node) -> Routes {
    let service = LockServer::new(Service { node: node.clone() });
    routes.add_service(service.accept_compressed(CompressionEncoding::Gzip))
}

struct Service {
    node: Node,
}

impl Lock for Service {
    async fn lock(&self, request: Request<LockRequest>) -> Result<Response<LockResponse>, Status> {
        let concord = self.node.of(request.extensions());
        let LockRequest { name, lease } = request.into_inner();
        let turn = Turn::take(concord, name, lease, Value::text("")).await;
        let mut turn = turn.map_err(|error| unknown(&error))?;
        let held = turn.wait().await.map_err(|error| unknown(&error))?;
        turn.keep();
        let held = held.ok_or_else(|| Status::unknown("mutex: session is expired"))?;
        Ok(Response::new(LockResponse {
            header: Some(self.node.header(held)),
            key: turn.key.clone().into_bytes(),
        }))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> Result<Response<UnlockResponse>, Status> {
        let concord = self.node.of(request.extensions());
        let key = request.into_inner().key;
        if key.is_empty() {
            return Err(unknown(&EtcdError::EmptyKey.into()));
        }
        let deleted = concord.delete(key).await;
        deleted.map_err(|error| unknown(&status(&error)))?;
        Ok(Response::new(UnlockResponse {
            header: Some(self.node.header(concord.revision())),
        }))
    }
}
