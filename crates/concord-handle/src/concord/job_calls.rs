//! The calls that only queues of jobs make.

use concord_core::ids::Revision;
use concord_core::key::Key;
use concord_query::queue::QueueKeys;

use super::{Concord, call};
use crate::error::Error;
use crate::queue_status::QueueStatus;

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

    /// Returns a page of the queues with this prefix that the caller may read, after the queue with the name `after`.
    pub(crate) async fn queue_statuses(
        &self,
        prefix: &str,
        after: Option<String>,
    ) -> Result<Vec<QueueStatus>, Error> {
        let now = self.clock().await?.at;
        call::queue_statuses(self, self.read_plan(), prefix.to_owned(), after, now).await
    }

    pub(crate) async fn queue_status(&self, keys: &QueueKeys) -> Result<QueueStatus, Error> {
        let now = self.clock().await?.at;
        call::queue_status(self, self.read_plan(), keys.name.to_string(), now).await
    }
}
