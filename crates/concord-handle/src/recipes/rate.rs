//! The rate limiter: a token bucket that all processes share, based on the replicated clock.
//!
//! The bucket regains one permit at each *tick*, a multiple of the rate's period. Its whole state is `full_at`, the
//! tick at which it is full again. Taking `n` permits at tick `now` sets `full_at` to `max(full_at, now) + n`. This
//! is allowed if the result is at most `now + burst`. An absent key is a full bucket. Therefore the key expires at
//! `full_at`, and an unused limiter takes no space.
//!
//! ```text
//!   in one transaction, of which at most one step happens:
//!     mid < full_at <= hi   ? put hi + n      each step is for states that others may have
//!     ...                                     left behind since this node looked, so that
//!     full_at <= lo         ? put lo + n      taking permits needs no second round
//!     absent                ? put lo + n
//! ```
//!
//! The steps run from the greatest value to the smallest, so that the result of one step never matches a later one.
//! Each step is for one state, unless an attempt has shown that the state moves further during one round. A step for
//! several states takes the permits from the emptiest of them, so it never grants too many.
//!
//! A request with a write id follows the replies of its first attempt. It therefore also writes where it would decide
//! alone: a transaction without steps records a denial, and one with an empty step the end of a grant.

mod stagger;
#[cfg(test)]
mod tests;

use std::time::Duration;

use concord_core::ids::{Revision, Timestamp};
use tokio::time::Instant;

use super::name::{Kind, Place};
use crate::concord::Concord;
use crate::concord::retried::has_write_id;
use crate::error::{Error, ErrorKind};
use crate::limits::{RATE_CLOCK_LAG_MAX, RATE_STEPS_MAX, RECIPE_RETRY_PAUSE};
use crate::txn::{StepResult, Transacted, Transaction, key};

/// The number of attempts that a call makes however long they take.
const ATTEMPTS_MIN: u32 = 4;

/// # Rate limiters
impl Concord {
    /// Returns a rate limiter with this name, which all processes share.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
    /// use std::time::Duration;
    /// use concord_kv::recipes::{Decision, Rate};
    ///
    /// let minute = Duration::from_secs(60);
    /// let limiter = db.rate_limiter("login:ada", Rate::new(10, minute)?);
    /// match limiter.try_acquire(1).await? {
    ///     Decision::Granted { .. } => println!("come in"),
    ///     Decision::Denied { retry_after } => println!("try again in {retry_after:?}"),
    /// }
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Limiters with the same name but different periods are independent.
    pub fn rate_limiter(&self, name: impl Into<String>, rate: Rate) -> RateLimiter {
        RateLimiter {
            concord: self.clone(),
            place: Place::new(Kind::RateLimiter, name),
            rate,
            staggers: false,
        }
    }
}

/// The number of permits per period, and the maximum burst.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    period_us: u64,
    burst: u64,
}

impl Rate {
    /// Allows `permits` in each period `per` on average, and at most that many at once.
    ///
    /// # Errors
    ///
    /// `invalid_request` if `permits` or `per` is 0, or for more than a million permits per second.
    pub fn new(permits: u32, per: Duration) -> Result<Self, Error> {
        let per_us = u64::try_from(per.as_micros()).unwrap_or(u64::MAX);
        // Rounded up, so that the limiter never grants more than requested.
        let period_us = per_us.checked_add(u64::from(permits).saturating_sub(1));
        let period_us = period_us.and_then(|sum| sum.checked_div(u64::from(permits)));
        match period_us {
            Some(period_us) if period_us > 0 && per_us >= u64::from(permits) => Ok(Self {
                period_us,
                burst: u64::from(permits),
            }),
            Some(_) | None => {
                let message = "a rate needs at least one permit and a period, and allows at most a million \
                               permits per second";
                Err(Error::invalid_request(message))
            }
        }
    }

    /// Sets how many permits are available at once after an idle time. The minimum is 1.
    #[must_use]
    pub fn burst(mut self, permits: u32) -> Self {
        self.burst = u64::from(permits.max(1));
        self
    }

    /// Returns the tick at this time.
    fn tick(self, now: Timestamp) -> u64 {
        micros(now) / self.period_us
    }

    /// Returns the number of whole ticks in this time.
    fn whole_ticks(self, time: Duration) -> u64 {
        u64::try_from(time.as_micros()).unwrap_or(u64::MAX) / self.period_us
    }

    /// Returns the duration of this many ticks, rounded up to whole milliseconds.
    fn ticks(self, count: u64) -> Duration {
        Duration::from_millis(count.saturating_mul(self.period_us).div_ceil(1_000).max(1))
    }
}

fn micros(time: Timestamp) -> u64 {
    time.get().saturating_mul(1_000)
}

/// A rate limiter from which this process can take permits: see [`Concord::rate_limiter`].
#[derive(Clone, Debug)]
pub struct RateLimiter {
    concord: Concord,
    place: Result<Place, Error>,
    rate: Rate,
    staggers: bool,
}

/// The answer to a request for permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The permits were granted.
    Granted {
        /// The revision of the grant, which is greater than that of every earlier grant.
        token: Revision,
    },
    /// The permits were denied, and none were taken.
    Denied {
        /// How long until the permits are available, if no other client takes any. With [`RateLimiter::staggered`], the
        /// callers that were denied before come first.
        retry_after: Duration,
    },
}

impl Decision {
    /// Returns whether the permits were granted.
    pub const fn is_granted(&self) -> bool {
        matches!(self, Self::Granted { .. })
    }
}

/// The state of a bucket that this node knows.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    full_at: u64,
    now: Timestamp,
    revision: Revision,
    /// When its key was created, which is when the bucket was last full.
    created: Revision,
}

/// How far a bucket may move between a look and the attempt that follows it, in ticks.
#[derive(Clone, Copy, Debug, Default)]
struct Drift {
    full_at: u64,
    now: u64,
}

/// The result of one attempt to take permits.
enum Attempt {
    /// The permits were taken from a bucket that would have been full at the tick `from`.
    Taken { from: u64, at: Revision },
    /// The state of the bucket did not match any step.
    Missed { at: Revision },
    /// The request has a write id, and has recorded a denial.
    Denied,
    /// The request has a write id, and has recorded that it takes no further permits.
    Complete,
}

impl Attempt {
    /// Reads a reply. `from` returns the tick from which a step takes permits.
    fn of(done: &Transacted, from: impl FnOnce(usize) -> u64) -> Self {
        let is_done = |result: &StepResult| matches!(result, StepResult::Transacted(step) if step.succeeded);
        let at = done.revision;
        match (done.results.len(), done.results.iter().position(is_done)) {
            (0, _) => Self::Denied,
            (1, _) => Self::Complete,
            (_, Some(step)) => Self::Taken { from: from(step), at },
            (_, None) => Self::Missed { at },
        }
    }
}

impl RateLimiter {
    /// Takes `permits` permits, or none. A grant usually needs one round of consensus, and two for a distant client or
    /// after an idle time. A denial needs none: an embedded node decides from the state that it has applied, and a
    /// remote handle from one read.
    ///
    /// # Errors
    ///
    /// `invalid_request` for an invalid name, for 0 permits, or for more than the bucket holds; `invalid_value` if
    /// the key holds another type of value; otherwise those of [`Concord::put`]. After `outcome_unknown`, permits may
    /// be missing.
    pub async fn try_acquire(&self, permits: u32) -> Result<Decision, Error> {
        let permits = u64::from(permits);
        if permits == 0 || permits > self.rate.burst {
            let message = format!("{permits} permits requested, must be 1 to {}", self.rate.burst);
            return Err(Error::invalid_request(message));
        }
        let name = format!("{}{}us", self.place.clone()?.prefix(), self.rate.period_us);
        let mut charged_at = None;
        let decision = self.take(&name, permits, &mut charged_at).await;
        decision.map_err(|error| match charged_at.is_some() {
            true => {
                let message = format!("the permits were taken, but the grant is not confirmed: {error}");
                Error::new(ErrorKind::OutcomeUnknown, message)
            }
            false => error,
        })
    }

    /// Makes attempts until there is a decision. Sets `charged_at` when one of them has taken permits.
    async fn take(
        &self,
        name: &str,
        mut missing: u64,
        charged_at: &mut Option<Revision>,
    ) -> Result<Decision, Error> {
        let deadline = Instant::now() + self.concord.request_timeout();
        let (mut bucket, mut drift) = match self.look(name, None).await {
            // I33: an earlier attempt may have got its permits before the key was overwritten.
            Err(error) if error.kind() == ErrorKind::InvalidValue && has_write_id() => {
                let first = self.conclude(false, charged_at, Duration::ZERO).await?;
                return Some(first).filter(Decision::is_granted).ok_or(error);
            }
            bucket => (bucket?, Drift::default()),
        };
        let mut attempts = 0_u32;
        let mut last_round = Duration::ZERO;
        loop {
            if let Some(retry_after) = self.denies(bucket, missing) {
                return Box::pin(self.deny(name, (bucket, missing), charged_at, retry_after)).await;
            }
            if attempts >= ATTEMPTS_MIN && Instant::now() >= deadline {
                let message = "other clients were faster at every attempt";
                return Err(Error::new(ErrorKind::Timeout, message));
            }
            attempts = attempts.saturating_add(1);
            let began = Instant::now();
            let (from, at) = match self.attempt(name, bucket, missing, drift).await? {
                Attempt::Taken { from, at } => (from, at),
                Attempt::Denied => return Ok(decision(None, Duration::ZERO)),
                Attempt::Complete => return Ok(decision(*charged_at, Duration::ZERO)),
                // Other clients were faster. The next attempt allows for twice what has happened during this one.
                Attempt::Missed { at } => {
                    let fresh = self.look(name, Some(at)).await?;
                    let moved = fresh.full_at.saturating_sub(self.least(bucket));
                    drift = Drift {
                        full_at: drift.full_at.max(moved.saturating_mul(2)),
                        now: self.rate.whole_ticks(began.elapsed() * 2),
                    };
                    bucket = fresh;
                    last_round = began.elapsed();
                    continue;
                }
            };
            *charged_at = Some(at);
            if has_write_id() && at <= bucket.revision {
                // This is the reply to an earlier attempt of the request.
                return self.conclude(true, charged_at, Duration::ZERO).await;
            }
            let fresh = self.look(name, Some(at)).await?;
            // The clock may stand still until the next write, and a round may stall. Such an attempt has taken permits that
            // the bucket has regained since. A round that is only as slow as the last one is not repeated, because a distant
            // client would never finish.
            let idle = self.rate.tick(fresh.now).saturating_sub(from);
            let lag = Duration::from_millis(fresh.now.since(bucket.now).get());
            if idle > 0 && lag > last_round + Duration::from_millis(RATE_CLOCK_LAG_MAX) {
                missing = missing.min(idle);
                bucket = fresh;
                last_round = began.elapsed();
                continue;
            }
            // A step that has allowed for the drift of the clock may have taken permits that are not yet due.
            let taken_from = Bucket {
                full_at: from,
                now: fresh.now.max(bucket.now),
                ..fresh
            };
            if let Some(until_due) = self.denies(taken_from, missing) {
                tokio::time::sleep(until_due).await;
            }
            return Ok(Decision::Granted { token: at });
        }
    }

    async fn deny(
        &self,
        name: &str,
        (bucket, permits): (Bucket, u64),
        charged_at: &mut Option<Revision>,
        mut retry_after: Duration,
    ) -> Result<Decision, Error> {
        // The clock of a node that is cut off stands still. It would deny permits that the others can grant.
        self.concord.check_has_cluster().await?;
        if has_write_id()
            && let granted @ Decision::Granted { .. } = self.conclude(false, charged_at, retry_after).await?
        {
            return Ok(granted);
        }
        if self.staggers {
            retry_after = retry_after.max(self.next_retry(name, bucket, permits).await);
        }
        Ok(Decision::Denied { retry_after })
    }

    /// Records the decision of a request with a write id, unless the replies of an earlier attempt lead to another one.
    async fn conclude(
        &self,
        mut is_granted: bool,
        charged_at: &mut Option<Revision>,
        retry_after: Duration,
    ) -> Result<Decision, Error> {
        loop {
            let record = match is_granted {
                true => self.concord.txn().then(Transaction::new()),
                false => self.concord.txn(),
            };
            match Attempt::of(&record.await?, |_| 0) {
                Attempt::Taken { at, .. } => (is_granted, *charged_at) = (true, Some(at)),
                Attempt::Missed { .. } => {}
                Attempt::Denied => return Ok(decision(None, retry_after)),
                Attempt::Complete => return Ok(decision(*charged_at, retry_after)),
            }
        }
    }

    /// Waits until `permits` permits are granted. This is not fair: the first client that asks again after a refill
    /// gets them.
    ///
    /// # Errors
    ///
    /// Those of [`RateLimiter::try_acquire`]. Temporary errors are retried.
    pub async fn acquire(&self, permits: u32) -> Result<Revision, Error> {
        loop {
            match self.try_acquire(permits).await {
                Ok(Decision::Granted { token }) => return Ok(token),
                Ok(Decision::Denied { retry_after }) => {
                    tokio::time::sleep(retry_after.max(Duration::from_millis(1))).await;
                }
                Err(error) if self.concord.is_passing(&error) && !error.may_have_written() => {
                    tokio::time::sleep(RECIPE_RETRY_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Does the same as [`RateLimiter::acquire`] for up to this time. Returns `None` if the permits were not granted
    /// in time.
    ///
    /// # Errors
    ///
    /// Those of [`RateLimiter::try_acquire`].
    pub async fn acquire_within(&self, patience: Duration, permits: u32) -> Result<Option<Revision>, Error> {
        super::guard::within(patience, self.acquire(permits)).await
    }

    async fn look(&self, name: &str, since: Option<Revision>) -> Result<Bucket, Error> {
        let get = self.concord.get(name).uncached();
        let found = match since {
            Some(revision) => get.eventual().min_revision(revision).await?,
            // The clock of a server that is cut off stands still. It would deny permits that the others can grant.
            None if self.concord.is_remote() => get.await?,
            // A retry must see what its first attempt has written.
            None if has_write_id() => get.await?,
            None => get.eventual().await?,
        };
        let full_at = match found.as_ref() {
            None => Some(0),
            Some(entry) => entry.text().and_then(|text| text.parse().ok()),
        };
        let Some(full_at) = full_at else {
            let message = format!("`{name}` does not contain the state of a rate limiter");
            return Err(Error::new(ErrorKind::InvalidValue, message));
        };
        Ok(Bucket {
            full_at,
            now: found.now,
            revision: found.revision,
            created: found
                .as_ref()
                .map_or(Revision::EMPTY, |entry| entry.create_revision()),
        })
    }

    /// Returns how long to wait for this many permits, or `None` if they are available.
    fn denies(&self, bucket: Bucket, permits: u64) -> Option<Duration> {
        let now = self.rate.tick(bucket.now);
        let after = self.least(bucket).saturating_add(permits);
        let wanted = after.checked_sub(self.rate.burst).filter(|tick| *tick > now)?;
        let until_us = wanted.saturating_mul(self.rate.period_us);
        Some(Duration::from_micros(until_us.saturating_sub(micros(bucket.now))))
    }

    /// Returns the earliest tick from which permits can be taken.
    fn least(&self, bucket: Bucket) -> u64 {
        bucket.full_at.max(self.rate.tick(bucket.now))
    }

    async fn attempt(
        &self,
        name: &str,
        bucket: Bucket,
        permits: u64,
        drift: Drift,
    ) -> Result<Attempt, Error> {
        let rate = self.rate;
        let (now, least) = (rate.tick(bucket.now), self.least(bucket));
        let put = |from: u64| {
            let full_at = from.saturating_add(permits);
            let kept = if self.staggers { stagger::IDLE_TICKS } else { 0 };
            let ttl = rate.ticks(full_at.saturating_sub(now).saturating_add(kept));
            key(name).put(text(full_at)).ttl(ttl)
        };
        // Above `most`, the bucket has too few permits left when the attempt arrives.
        let arrival = now.saturating_add(drift.now);
        let most = arrival.saturating_add(rate.burst).saturating_sub(permits);
        let stride = drift
            .full_at
            .min(most.saturating_sub(least))
            .div_ceil(RATE_STEPS_MAX)
            .max(1);
        let from = |step: u64| least.saturating_add(step.saturating_mul(stride)).min(most);
        let mut froms: Vec<u64> = (0..=RATE_STEPS_MAX).rev().map(from).collect();
        froms.dedup();
        let mut txn = self.concord.txn();
        for (place, from) in froms.iter().enumerate() {
            let stored = || key(name).value();
            let mut step = Transaction::new().when(stored().is_less_than(text(from.saturating_add(1))));
            if let Some(below) = froms.get(place + 1) {
                step = step.when(stored().is_greater_than(text(*below)));
            }
            txn = txn.then(step.then(put(*from)));
        }
        txn = txn.then(Transaction::new().when(key(name).is_absent()).then(put(least)));
        Ok(Attempt::of(&txn.await?, |step| {
            froms.get(step).copied().unwrap_or(least)
        }))
    }
}

fn decision(token: Option<Revision>, retry_after: Duration) -> Decision {
    token.map_or(Decision::Denied { retry_after }, |token| Decision::Granted {
        token,
    })
}

/// Returns the stored form of a tick. These texts sort in the same order as their numbers.
fn text(tick: u64) -> String {
    format!("{tick:020}")
}
