//! Finds where a client stands that polls for a lock with one idempotency key.

use bytes::Bytes;
use concord_core::options::ReadPlan;

use super::Local;
use crate::concord::poll_series::Series;
use crate::error::Error;

impl Local {
    /// See [`Series::position`].
    pub(in crate::concord) async fn poll_position(
        &self,
        plan: ReadPlan,
        digest: Bytes,
        first: Bytes,
    ) -> Result<(u64, bool), Error> {
        let service = self.service();
        // A replica that lags could name a key that the store has forgotten. This read counts for no rate.
        service.write_position(self.caller(), plan.timeout).await?;
        let digest = digest[..].try_into();
        let series = Series(
            digest
                .map_err(|_| Error::invalid_request("the digest of a series of polls must have 32 bytes"))?,
        );
        let view = &service.node().published().view;
        Ok(series.position(view, service.principal_id(self.caller(), view)?, &first))
    }
}
