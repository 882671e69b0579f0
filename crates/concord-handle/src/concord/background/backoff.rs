//! Pauses after the rate of a tenant has refused a request.
//!
//! All refused clients of a tenant are told about the same time, at which only one of them passes. So each adds a random
//! part, which grows with each refusal.

use std::time::Duration;

use concord_core::error::RETRY_AFTER_MS;
use tokio::time::{Instant, sleep};

use crate::concord::Concord;
use crate::error::{Error, ErrorKind};

/// The bounds of the random part, for a request that is repeated until it passes.
const JITTER_MIN: Duration = Duration::from_millis(20);
const JITTER_MAX: Duration = Duration::from_secs(1);

/// The refusals of one request so far.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    /// The most that is added to the next pause.
    jitter: Duration,
    jitter_max: Duration,
}

impl Backoff {
    pub(crate) const fn new() -> Self {
        Self::between(JITTER_MIN, JITTER_MAX)
    }

    pub(crate) const fn between(jitter: Duration, jitter_max: Duration) -> Self {
        Self { jitter, jitter_max }
    }

    /// Returns the pause after a failure. It is zero unless the rate has caused that.
    pub(crate) fn pause(&mut self, db: &Concord, failure: &Error) -> Duration {
        if failure.kind() != ErrorKind::RateLimited {
            return Duration::ZERO;
        }
        let share = db.random().map_or(u8::MAX, u8::from_le_bytes);
        let random_part = self.jitter * u32::from(share) / u32::from(u8::MAX);
        self.jitter = self.jitter_max.min(self.jitter * 2);
        Duration::from_millis(failure.number(RETRY_AFTER_MS).unwrap_or_default()) + random_part
    }
}

impl Concord {
    /// Repeats a read while the rate refuses it, for up to the timeout of the handle.
    pub(crate) async fn read_within_rate<T, R>(&self, read: impl Fn() -> R) -> Result<T, Error>
    where
        R: IntoFuture<Output = Result<T, Error>>,
    {
        let deadline = Instant::now() + self.request_timeout();
        self.read_within_rate_until(deadline, move || read().into_future())
            .await
    }

    /// Repeats a read, or a write with conditions, while the rate refuses it, and the pause ends before the deadline.
    pub(crate) async fn read_within_rate_until<T, F>(
        &self,
        deadline: Instant,
        read: impl Fn() -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut backoff = Backoff::new();
        loop {
            let refusal = match read().await {
                Err(error) if error.kind() == ErrorKind::RateLimited => error,
                outcome => return outcome,
            };
            let pause = backoff.pause(self, &refusal);
            if Instant::now() + pause >= deadline {
                return Err(refusal);
            }
            sleep(pause).await;
        }
    }
}
