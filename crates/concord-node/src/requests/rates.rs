//! Limits how often tenants read from this node.
//!
//! Writes are counted in the replicated state when they are applied. Reads do not enter the log, so the node that
//! serves them counts them. Each tenant has a bucket that holds the reads of one second and refills by this node's
//! clock. A tenant that reads from several nodes therefore has this limit on each of them. A full bucket is forgotten
//! once no `Meter` refers to it.

mod bucket;
pub(crate) mod shares;

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::Arc;

use concord_core::view::ReadView;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::bucket::{Bucket, NEVER_MS};
use super::quota_errors::rate_limited;
use crate::error::Error;
use crate::limits::READ_BUCKETS_SWEPT;
use crate::observability::metrics::Series;

tokio::task_local! {
    /// Present while the reads of a task count as one. Says whether that one has been counted.
    static IS_COUNTED: Cell<bool>;
}

/// Runs the work of one request, of whose reads only the first counts against the rate of a tenant.
#[doc(hidden)]
pub fn counted_once<F: Future>(work: F) -> impl Future<Output = F::Output> {
    IS_COUNTED.scope(Cell::new(false), work)
}

/// Runs work that the node does for requests that have been counted, so that its reads do not count.
#[doc(hidden)]
pub fn uncounted<F: Future>(work: F) -> impl Future<Output = F::Output> {
    IS_COUNTED.scope(Cell::new(true), work)
}

/// The limit and the counters of a tenant, so that a read need not look them up. A change of the quota is one of the
/// policy, so a meter is valid for one revision of the policy.
#[derive(Debug)]
pub(crate) struct Meter {
    /// `None`: the tenant has no rate.
    pub(crate) limit: Option<ReadLimit>,
    pub(crate) series: Series,
}

/// The rate of a tenant, and the bucket that all its tokens share.
#[derive(Debug)]
pub(crate) struct ReadLimit {
    max: u64,
    bucket: Arc<Bucket>,
}

#[derive(Debug)]
struct Buckets {
    of: HashMap<Box<[u8]>, Arc<Bucket>>,
    /// The number of buckets at which full ones are removed.
    swept_at: usize,
}

/// The read rates of all tenants on this node.
#[derive(Debug)]
pub(crate) struct ReadRates(Mutex<Buckets>);

/// The remaining requests of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance {
    /// The number of requests allowed each second, which is also the largest burst.
    pub limit: u64,
    /// The number of requests that are possible now, for both reads and writes.
    pub remaining: u64,
    /// The number of whole seconds until `limit` requests are possible again.
    pub reset_seconds: u64,
}

impl ReadRates {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(Buckets {
            of: HashMap::new(),
            swept_at: READ_BUCKETS_SWEPT,
        }))
    }

    /// Returns the limit of a tenant by the policy of a view, if it has one.
    pub(crate) fn limit_of(&self, tenant: &[u8], view: &ReadView) -> Option<ReadLimit> {
        let max = view.namespace(tenant).quota.max_ops_per_sec?;
        let bucket = self.bucket_of(tenant, Instant::now());
        Some(ReadLimit { max, bucket })
    }

    fn bucket_of(&self, tenant: &[u8], now: Instant) -> Arc<Bucket> {
        let mut buckets = self.0.lock();
        if let Some(bucket) = buckets.of.get(tenant) {
            return Arc::clone(bucket);
        }
        buckets.make_room(now);
        let bucket = Arc::new(Bucket::new(now));
        buckets.of.insert(tenant.into(), Arc::clone(&bucket));
        bucket
    }
}

impl Buckets {
    /// Removes unused buckets that are full, and so equal to new ones. This runs rarely.
    fn make_room(&mut self, now: Instant) {
        if self.of.len() < self.swept_at {
            return;
        }
        self.of
            .retain(|_, bucket| Arc::strong_count(bucket) > 1 || !bucket.is_full(now));
        self.swept_at = self.of.len().saturating_mul(2).max(READ_BUCKETS_SWEPT);
    }
}

impl ReadLimit {
    /// Counts a read of the tenant, or rejects it if the tenant is over its rate.
    #[inline]
    pub(crate) fn admit(&self, tenant: &[u8]) -> Result<(), Error> {
        // Outside such work, each read counts.
        let is_counted = IS_COUNTED.try_with(Cell::get).ok();
        if is_counted == Some(true) {
            return Ok(());
        }
        self.bucket
            .spend(self.max, Instant::now)
            .map_err(|wait_ms| rate_limited(tenant, wait_ms))?;
        if is_counted.is_some() {
            IS_COUNTED.with(|is_counted| is_counted.set(true));
        }
        Ok(())
    }

    /// Returns the remaining requests of a tenant that could make so many writes.
    pub(crate) fn allowance(&self, writes: Option<u64>) -> Allowance {
        let max = self.max;
        let reads = self.bucket.left(max, Instant::now());
        let remaining = reads.min(writes.unwrap_or(max));
        Allowance {
            limit: max,
            remaining,
            reset_seconds: match max {
                0 => NEVER_MS / 1_000,
                _ => u64::from(remaining < max),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn each_tenant_has_one_bucket_of_its_own() {
        let rates = ReadRates::new();
        let now = Instant::now();
        assert_eq!(rates.bucket_of(b"acme", now).spend(1, || now), Ok(()));
        assert_eq!(rates.bucket_of(b"acme", now).spend(1, || now), Err(1_000));
        assert_eq!(rates.bucket_of(b"other", now).spend(1, || now), Ok(()));
    }

    #[test]
    fn buckets_that_are_full_again_and_unused_are_forgotten() {
        let rates = ReadRates::new();
        let now = Instant::now();
        let later = now + Duration::from_secs(2);
        let used = rates.bucket_of(b"used", now);
        assert_eq!(rates.bucket_of(b"spent", later).spend(10, || later), Ok(()));
        for tenant in 2..READ_BUCKETS_SWEPT {
            assert_eq!(
                rates.bucket_of(&tenant.to_be_bytes(), now).spend(10, || now),
                Ok(())
            );
        }
        assert_eq!(rates.0.lock().of.len(), READ_BUCKETS_SWEPT);
        rates.bucket_of(b"late", later);
        assert_eq!(rates.0.lock().of.len(), 3);
        assert!(Arc::ptr_eq(&used, &rates.bucket_of(b"used", later)));
    }
}
