//! Reads the numbers of queues from one view of a node. Keys that the caller may not read do not count.
//!
//! Not here: authorization, and the choice of a thread.

use std::time::Duration;

use concord_core::ids::Timestamp;
use concord_core::key::KeyRange;
use concord_core::view::{KeyFilter, ReadView, ScanOutput, ScanRequest, ViewError, filter_in};
use concord_node::metrics::tenants_with_queues;
use concord_query::queue::{self, DEAD, PAUSED, QueueKeys, RUNNING, SCHEDULE, WAITING, WORKER};
use concord_value::ToDoc as _;
use serde::Deserialize;
use tokio::time::Instant;

use crate::error::{Error, ErrorKind};
use crate::limits::QUEUES_LISTED_MAX;
use crate::queue_name::{keys_of, split_name};
use crate::queue_status::{QueueStatus, SCHEDULES_READ_MAX, is_overdue};

/// The part of a stored schedule that says whether it is late.
#[derive(Deserialize)]
struct NextTick {
    next: Timestamp,
}

/// Returns the keys of the queues with this prefix. A prefix without a tenant also selects tenants, whose keys lie elsewhere.
pub(super) fn range_of_prefix(prefix: &str) -> Result<KeyRange, Error> {
    let (tenant, bare) = split_name(prefix)?;
    Ok(KeyRange::prefix(queue::root(tenant) + bare))
}

/// Returns the keys of one queue.
pub(super) fn range_of_queue(name: &str) -> Result<KeyRange, Error> {
    Ok(keys_of(name)?.range(""))
}

/// The queues of a view, as one caller sees them at one time.
#[derive(Clone, Copy)]
pub(super) struct Figures<'a> {
    pub(super) view: &'a ReadView,
    pub(super) filter: Option<&'a dyn KeyFilter>,
    pub(super) now: Timestamp,
}

impl Figures<'_> {
    /// Returns the next queues with a prefix after the one with the name `after`. Those of tenants come last. Only the last
    /// page has fewer than [`QUEUES_LISTED_MAX`].
    pub(super) fn page(
        self,
        prefix: &str,
        after: Option<&str>,
        deadline: Instant,
    ) -> Result<Vec<QueueStatus>, Error> {
        let mut found = Vec::new();
        for (tenant, mut range) in self.ranges(prefix, after)? {
            let root = queue::root(tenant.as_deref());
            while let Some(first) = self.first_key(&range) {
                if Instant::now() >= deadline {
                    let message = "the queues were not read within the timeout: list fewer with a prefix";
                    return Err(Error::new(ErrorKind::Timeout, message));
                }
                let (bare, rest) = queue::split_first(&root, &first);
                range = range.intersection(&rest);
                let name = match (&tenant, bare) {
                    (_, None) => continue,
                    (None, Some(bare)) => bare.to_owned(),
                    (Some(tenant), Some(bare)) => format!("{tenant}#{bare}"),
                };
                // Any client can write a key that begins like those of a queue.
                let Ok(keys) = keys_of(&name) else { continue };
                found.push(self.of_keys(&keys)?);
                if found.len() == QUEUES_LISTED_MAX {
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }

    /// Returns the numbers of one queue.
    pub(super) fn of_queue(self, name: &str) -> Result<QueueStatus, Error> {
        Ok(self.of_keys(&keys_of(name)?)?)
    }

    /// Returns the keys that a page can read, in order, each range with its tenant.
    fn ranges(self, prefix: &str, after: Option<&str>) -> Result<Vec<(Option<String>, KeyRange)>, Error> {
        let (tenant, _) = split_name(prefix)?;
        let mut ranges = vec![(tenant.map(str::to_owned), range_of_prefix(prefix)?)];
        if tenant.is_none() {
            for id in tenants_with_queues(self.view, prefix) {
                let range = KeyRange::prefix(queue::root(Some(&id)));
                ranges.push((Some(id), range));
            }
        }
        let Some(after) = after else { return Ok(ranges) };
        let (last_tenant, last) = split_name(after)?;
        ranges.retain(|(tenant, _)| tenant.as_deref() >= last_tenant);
        if let Some((tenant, range)) = ranges.first_mut()
            && tenant.as_deref() == last_tenant
        {
            // `$` follows directly after the `#` that ends a name.
            *range = range.intersection(&KeyRange::from(format!("{}{last}$", queue::root(last_tenant))));
        }
        Ok(ranges)
    }

    fn of_keys(mut self, keys: &QueueKeys) -> Result<QueueStatus, ViewError> {
        self.filter = filter_in(self.filter, &keys.range(""));
        let waiting = self.count(keys.range(WAITING))?;
        let delayed = self.count(keys.delayed(self.now))?;
        let mut oldest = self.now;
        for range in [keys.at_once(), keys.timed()] {
            if let Some(first) = self.first_key(&range) {
                oldest = oldest.min(Timestamp::new(keys.parse(WAITING, &first).0));
            }
        }
        let mut status = QueueStatus {
            name: keys.name.to_string(),
            waiting,
            due: waiting.saturating_sub(delayed),
            delayed,
            running: self.count(keys.range(RUNNING))?,
            dead: self.count(keys.range(DEAD))?,
            workers: self.count(keys.range(WORKER))?,
            schedules: 0,
            overdue_schedules: 0,
            oldest_due: Duration::from_millis(self.now.since(oldest).get()),
            is_paused: self.count(keys.range(PAUSED))? > 0,
        };
        let schedules = self.view.records_shown(&keys.range(SCHEDULE), self.filter);
        for record in schedules.take(SCHEDULES_READ_MAX) {
            let tick = record.to_record()?.parse::<NextTick>();
            status.schedules += 1;
            status.overdue_schedules +=
                u64::from(tick.ok().is_none_or(|tick| is_overdue(tick.next, self.now)));
        }
        Ok(status)
    }

    fn count(self, range: KeyRange) -> Result<u64, ViewError> {
        let mut request = ScanRequest::new(range);
        request.output = ScanOutput::Count;
        Ok(self.view.scan_shown(&request, self.filter)?.count)
    }

    fn first_key(self, range: &KeyRange) -> Option<Vec<u8>> {
        let first = self.view.records_shown(range, self.filter).next()?;
        Some(first.key().to_vec())
    }
}
