//! The senders of this node's spans and events.

use bytes::Bytes;
use concord_core::reply::Reply;
use tokio::time::Instant;

use super::{Service, number};
use crate::error::Error;
use crate::observability::telemetry::Telemetry;
use crate::observability::trace::Traces;

impl Service {
    /// Returns the sender of this node's spans.
    pub const fn traces(&self) -> &Traces {
        &self.traces
    }

    /// Returns the sender of this node's events.
    pub(crate) const fn telemetry(&self) -> &Telemetry {
        &self.telemetry
    }

    /// Returns the number of open watches on this node.
    pub(crate) fn count_watches(&self) -> usize {
        self.watches.count()
    }

    /// Proposes a request and waits for its reply. If the request is traced, the proposal contains the ids of its
    /// trace.
    pub(super) async fn propose_traced(&self, request: Bytes, deadline: Instant) -> Result<Reply, Error> {
        let Some(mut span) = self.traces.child("concord.propose") else {
            return Ok(self.node.propose(request, deadline).await?);
        };
        span.set("concord.request.bytes", number(request.len()));
        let request = match span.context() {
            Some(context) => context.wrap(&request),
            None => request,
        };
        let proposed = self.node.propose(request, deadline).await.map_err(Error::from);
        span.finish_with(&proposed);
        proposed
    }
}
