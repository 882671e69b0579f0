//! Waits when the rate of a tenant refuses a read, and repeats only that request.
//!
//! A command can need more requests than a tenant may send in a second. If it started again after a refusal, it would never end.

use std::time::Duration;

use concord_kv::interface::random;
use concord_kv::read::{Page, Scan};
use concord_kv::{Concord, Error, ErrorKind, Revision};
use futures::{Stream, stream};
use tokio::time::{Instant, sleep_until};

use crate::commands::options::Given as _;

/// The most that is added to the first pause. It doubles with each refusal, up to [`JITTER_MAX`].
const JITTER_MIN: Duration = Duration::from_millis(20);
const JITTER_MAX: Duration = Duration::from_secs(1);

/// How long each refused request is repeated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retry(Duration);

impl Retry {
    /// Gives each request the timeout of the handle.
    pub(crate) fn per_request(db: &Concord) -> Self {
        Self(db.request_timeout())
    }

    /// Sends a request until the rate admits it. Returns the refusal if the next attempt would be too late.
    pub(crate) async fn send<T, R>(self, request: impl Fn() -> R) -> Result<T, Error>
    where
        R: IntoFuture<Output = Result<T, Error>>,
    {
        let deadline = Instant::now() + self.0;
        let mut jitter = JITTER_MIN;
        loop {
            let refusal = match request().await {
                Err(error) if error.kind() == ErrorKind::RateLimited => error,
                outcome => return outcome,
            };
            let pause = Duration::from_millis(refusal.number("retry_after_ms").unwrap_or_default());
            let now = Instant::now();
            if pause >= deadline.saturating_duration_since(now) {
                return Err(refusal);
            }
            // All refused clients of a tenant get about the same time, at which only one of them passes.
            sleep_until(deadline.min(now + pause + random_part(jitter))).await;
            jitter = JITTER_MAX.min(jitter * 2);
        }
    }

    /// Returns the pages of a scan at a revision, or at the present one.
    pub(crate) fn pages(
        self,
        scan: Scan<'_>,
        revision: Option<Revision>,
    ) -> impl Stream<Item = Result<Page, Error>> {
        let first = scan.clone().given(revision, Scan::revision);
        stream::try_unfold(Some(first), move |request| {
            let scan = scan.clone();
            async move {
                let Some(request) = request else { return Ok(None) };
                let page = self.send(|| request.clone()).await?;
                // A cursor contains the revision of the first page.
                let next = page.cursor.clone().map(|cursor| scan.cursor(cursor));
                Ok(Some((page, next)))
            }
        })
    }
}

/// Returns a random time up to `whole`.
pub(crate) fn random_part(whole: Duration) -> Duration {
    let share = random::<1>().map_or(u8::MAX, |bytes| u8::from_le_bytes(*bytes));
    whole * u32::from(share) / u32::from(u8::MAX)
}
