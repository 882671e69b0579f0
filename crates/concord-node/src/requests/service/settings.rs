//! Chooses the request for a change of some settings of the cluster.

use concord_core::request::Request;
use concord_core::settings::SettingsChange;
use concord_core::{Command, MachineVersion};
use tokio::time::Instant;

use super::{FRESH, Service};
use crate::error::Error;

impl Service {
    /// Returns the request for a change. Before machine version 10, it replaces all settings, and so can undo a concurrent
    /// change.
    ///
    /// # Errors
    ///
    /// Those of a `leader` read, before machine version 10.
    #[doc(hidden)]
    pub async fn settings_request(
        &self,
        change: SettingsChange,
        deadline: Instant,
    ) -> Result<Request, Error> {
        if !self.node.supports(MachineVersion::TENTH, deadline).await {
            // This node may not have applied the raise of the version yet.
            let fresh = self.node.read(FRESH, deadline).await?;
            if fresh.view.version().version < MachineVersion::TENTH {
                return Ok(Command::Configure(change.applied_to(fresh.view.settings())).into());
            }
        }
        Ok(change.into_request())
    }
}
