//! Gives each denied caller of a rate limiter a retry time of its own (ADR 130).
//!
//! A second key has the last tick that a caller was told. It reserves no permit, so callers that return late or never
//! cannot make the limiter exceed its rate. The key counts only until the bucket has been full again: those who were told
//! have then not come.

use std::time::Duration;

use concord_core::key::Key;
use concord_core::value::Value;

use super::{Bucket, RateLimiter, micros, text};
use crate::concord::write_id::with_write_id;
use crate::error::Error;

/// For how many ticks a full bucket keeps its key, so that a caller may be this late.
pub(super) const IDLE_TICKS: u64 = 2;

impl RateLimiter {
    /// Gives each denial a `retry_after` of its own, which follows that of the previous denial at the rate of the limiter.
    /// So callers that wait that long ask about twice each, however many they are. This suits jobs that
    /// [snooze](crate::jobs::Snooze).
    ///
    /// A denial then costs a write. It reserves no permit: a caller that returns can be denied again.
    #[must_use]
    pub fn staggered(mut self) -> Self {
        self.staggers = true;
        self
    }

    /// Returns how long a denied caller should wait, or zero if that cannot be stored.
    pub(super) async fn next_retry(&self, name: &str, bucket: Bucket, permits: u64) -> Duration {
        let rate = self.rate;
        let first_free = self
            .least(bucket)
            .saturating_add(permits)
            .saturating_sub(rate.burst);
        let (ticks, id) = (self.concord.table::<String>(name), "-next");
        let told = self.concord.inner_transaction(async |tx| {
            let key = Key::new(format!("{name}{id}"))?;
            tx.value(Ok(key.clone())).await?;
            let stored = tx.stored(&key).filter(|last| last.mod_revision > bucket.created);
            let last = stored.and_then(|last| last.value.as_text()?.parse::<u64>().ok());
            let tick = first_free.max(last.map_or(0, |last| last.saturating_add(permits)));
            tx.edit([(key, Some(Value::text(text(tick))))])?;
            tx.touch(&ticks, id, rate.ticks(tick.saturating_sub(rate.tick(bucket.now))))?;
            Ok::<_, Error>(tick)
        });
        // The time is only advice, so the denial stands without it. A retry of the request leaves one tick unused.
        let tick = with_write_id(None, told).await.unwrap_or(0);
        Duration::from_micros(
            tick.saturating_mul(rate.period_us)
                .saturating_sub(micros(bucket.now)),
        )
    }
}
