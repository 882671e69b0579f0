//! The watch service: one stream carries many watches.
//!
//! ```text
//!   requests ──▶ Responses ──▶ responses      one task for each stream, which is that of its connection
//!                   │ polls only what was woken
//!                   ├── Watch: the events of one Watcher, whole revisions at a time
//!                   ├── Watch ...
//!                   └── Progress, Leadership
//! ```
//!
//! Nothing is queued for a client that does not read: its stream is not polled, and its changes stay in the history.

mod body;
mod create;
mod history;
mod leadership;
mod progress;
mod record;
mod responses;
mod sources;
#[cfg(test)]
mod tests;
mod watching;

use concord_listener::MayPause;
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use tonic::codec::CompressionEncoding;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use self::body::Messages;
use self::create::cancel_reason;
use self::responses::Responses;
use crate::credentials::has_only_certificate;
use crate::error::EtcdError;
use crate::kv::large::{Large, with_body};
use crate::node::Node;
use crate::pb::etcdserverpb::watch_server::{Watch, WatchServer};
use crate::pb::etcdserverpb::{WatchRequest, WatchResponse};

pub(crate) use self::history::History;
pub(crate) use self::leadership::{Leadership, until};

/// Adds the service.
pub(crate) fn add(routes: Routes, node: &Node) -> Routes {
    let service = WatchServer::new(Service { node: node.clone() });
    routes.add_service(Large(service.accept_compressed(CompressionEncoding::Gzip)))
}

struct Service {
    node: Node,
}

impl Watch for Service {
    type WatchStream = BoxStream<'static, Result<WatchResponse, Status>>;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let end = self.node.leadership().stream_end(request.metadata())?;
        let concord = self.node.of(request.extensions());
        // A certificate that names no user is a user without rights. Its client has no token to renew.
        let unknown = has_only_certificate(request.metadata().as_ref(), request.extensions())
            .then(|| cancel_reason(&EtcdError::InvalidAuthToken.into()));
        let responses =
            Responses::new(&self.node, concord, request.into_inner(), end).map_ok(move |mut answer| {
                if unknown.as_ref() == Some(&answer.cancel_reason) {
                    answer.cancel_reason = cancel_reason(&EtcdError::PermissionDenied.into());
                }
                answer
            });
        let unused: Self::WatchStream = Box::pin(futures::stream::empty());
        let mut response = with_body(
            unused,
            tonic::body::Body::new(Messages(Some(Box::pin(responses)))),
        );
        // While a program handles events, it may read no further ones. Its other requests need the same connection.
        response.extensions_mut().insert(MayPause);
        Ok(response)
    }
}
