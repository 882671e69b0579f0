//! Names the record for which an index has rejected a write, if the caller may read its key.

use bytes::Bytes;
use concord_core::reply::Rejection;
use concord_core::request::Request;
use tokio::time::Instant;

use super::{FRESH, Service};
use crate::error::Error;
use crate::requests::authorizer::Caller;

impl Service {
    /// Returns the error for a request that an index has rejected. Without a current view it names no key.
    pub(super) async fn refused_by_index(
        &self,
        caller: &Caller,
        request: Bytes,
        rejection: Rejection,
        deadline: Instant,
    ) -> Error {
        // The leader can answer before this node has applied the record that is in the way.
        let fresh = self.node.read(FRESH, deadline).await.ok();
        let named = fresh.and_then(|fresh| {
            let principal = self.authorizer.principal(caller, &fresh.view).ok()?;
            let shows =
                |key: &[u8]| concord_auth::authorize(&principal, concord_auth::Read::Get(key)).is_ok();
            let command = Request::decode(&request).ok()?.command;
            fresh.view.name_obstacle(&command, &rejection, shows)
        });
        named.unwrap_or_else(|| rejection.into())
    }
}
