//! The calls that only queues of jobs make, and what replaces them on a server of release 0.6.

use std::pin::pin;

use concord_core::ids::Revision;
use concord_core::key::Key;
use concord_query::queue::{DEAD, QueueKeys, RUNNING, WAITING};
use futures::TryStreamExt as _;

use super::{Concord, call};
use crate::error::{Error, ErrorKind};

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
        match call::locate_job(self, plan, keys.name.to_string(), id.to_owned()).await {
            Err(error) if error.kind() == ErrorKind::Unsupported => self.scan_for_job(keys, id).await,
            located => located.map(|located| (located.data, located.revision)),
        }
    }

    async fn scan_for_job(&self, keys: &QueueKeys, id: &str) -> Result<(Option<Key>, Revision), Error> {
        let dead = Key::new(keys.of(DEAD, id))?;
        let found = self.exists(&dead).await?;
        if found.data {
            return Ok((Some(dead), found.revision));
        }
        for part in [RUNNING, WAITING] {
            let scan = self.scan().within(keys.range(part)).keys_only();
            let mut records = pin!(scan.revision(found.revision).records());
            while let Some(record) = records.try_next().await? {
                if keys.parse(part, record.key.as_bytes()).1 == id {
                    return Ok((Some(record.key), found.revision));
                }
            }
        }
        Ok((None, found.revision))
    }

    /// Returns the tenants with queues that the caller may read, whose ids have this prefix.
    pub(crate) async fn tenants_with_queues(&self, prefix: &str) -> Result<Vec<String>, Error> {
        match call::tenants_with_queues(self, self.read_plan(), prefix.to_owned()).await {
            Err(error) if error.kind() == ErrorKind::Unsupported => Ok(Vec::new()),
            tenants => tenants,
        }
    }
}
