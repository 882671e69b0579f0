//! The calls that only queues of jobs make.

use concord_core::ids::Revision;
use concord_core::key::Key;
use concord_query::queue::QueueKeys;

use super::{Concord, call};
use crate::error::Error;

impl Concord {
    /// Returns the key that has the state of a job, and the revision at which it has, which is not before `since`. The job
    /// can move before the caller reads that key.
    pub(crate) async fn locate_job(
        &self,
        keys: &QueueKeys,
        id: &str,
        since: Option<Revision>,
    ) -> Result<(Option<Key>, Revision), Error> {
        let mut plan = self.read_plan();
        plan.min_revision = plan.min_revision.max(since);
        let located = call::locate_job(self, plan, keys.name.to_string(), id.to_owned()).await?;
        Ok((located.data, located.revision))
    }

    /// Returns the tenants with queues that the caller may read, whose ids have this prefix.
    pub(crate) async fn tenants_with_queues(&self, prefix: &str) -> Result<Vec<String>, Error> {
        call::tenants_with_queues(self, self.read_plan(), prefix.to_owned()).await
    }
}
