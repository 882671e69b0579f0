//! The two clocks of jobs: the wall clock of the leader for due times, and elapsed time for limits and pauses (ADR 130).
//!
//! Not here: the clock of lease holders (`lease/clock.rs`).

use std::time::{Duration, SystemTime};

use concord_core::ids::{Millis, Timestamp};
use concord_core::options::{ReadConsistency, ReadPlan};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Concord, by_backend, call};
use crate::error::Error;

/// How long a reading of the leader's clock dates new jobs.
const READING_AGE_MAX: Duration = Duration::from_secs(1);
/// How long [`Concord::now`] continues a reading.
const SHOWN_AGE_MAX: Duration = Duration::from_secs(60);
/// The shortest timeout of a reading, for a caller that has waited for another one.
const TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// What a handle knows of the leader's wall clock.
#[derive(Default)]
pub(super) struct LeaderClock {
    last: Mutex<Option<Reading>>,
    /// Concurrent callers share one request.
    asking: tokio::sync::Mutex<()>,
}

#[derive(Clone, Copy)]
struct Reading {
    time: Timestamp,
    asked: Instant,
    answered: Instant,
}

/// The present time of the leader's wall clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Now {
    /// The clock shows this time or a later one.
    pub(crate) at: Timestamp,
    /// How much later that can be.
    error: Duration,
}

impl Now {
    /// Returns a time that the clock reaches no earlier than after this delay.
    pub(crate) fn after(self, delay: Duration) -> Timestamp {
        // The clock counts whole milliseconds.
        let millis = delay.saturating_add(self.error).as_nanos().div_ceil(1_000_000) + 1;
        self.at
            .plus(Millis::new(u64::try_from(millis).unwrap_or(u64::MAX)))
    }
}

impl Reading {
    fn now(self) -> Now {
        Now {
            at: self.time.plus(whole_millis(self.answered.elapsed())),
            error: (self.answered - self.asked).min(READING_AGE_MAX) + Duration::from_millis(1),
        }
    }
}

fn whole_millis(time: Duration) -> Millis {
    Millis::new(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

/// # The clock
impl Concord {
    /// Returns the time by which jobs and schedules are due, in whole milliseconds: the wall clock of the leader. Does
    /// not wait or use the network.
    ///
    /// A handle reads that clock when it enqueues or waits for a job. If it has not done so for a minute, this returns
    /// the wall clock of this machine. The nodes of a test follow `testing::Cluster::advance`.
    pub fn now(&self) -> SystemTime {
        let read = || Some(self.reading_within(SHOWN_AGE_MAX)?.at);
        let time = self.leader_clock_here().or_else(read);
        SystemTime::UNIX_EPOCH + Duration::from_millis(time.unwrap_or_else(|| self.own_wall_clock()).get())
    }

    /// Returns a time that the leader's wall clock has shown during this call. Only this decides that something is due.
    pub(crate) async fn read_clock(&self) -> Result<Timestamp, Error> {
        match self.leader_clock_here() {
            Some(time) => Ok(time),
            None => Ok(self.ask_for_clock(self.request_timeout()).await?.time),
        }
    }

    /// Returns the leader's wall clock, from a reading that is at most a second old.
    pub(crate) async fn clock(&self) -> Result<Now, Error> {
        if let Some(at) = self.leader_clock_here() {
            let error = Duration::ZERO;
            return Ok(Now { at, error });
        }
        if let Some(now) = self.reading_within(READING_AGE_MAX) {
            return Ok(now);
        }
        let deadline = Instant::now() + self.request_timeout();
        let _asking = tokio::time::timeout_at(deadline, self.background().clock.asking.lock()).await;
        if let Some(now) = self.reading_within(READING_AGE_MAX) {
            return Ok(now);
        }
        let left = deadline.saturating_duration_since(Instant::now());
        Ok(self.ask_for_clock(left.max(TIMEOUT_MIN)).await?.now())
    }

    fn reading_within(&self, age_max: Duration) -> Option<Now> {
        let last = *self.background().clock.last.lock();
        last.filter(|last| last.asked.elapsed() < age_max)
            .map(Reading::now)
    }

    async fn ask_for_clock(&self, timeout: Duration) -> Result<Reading, Error> {
        let asked = Instant::now();
        let time = call::wall_clock(self, ReadPlan::new(ReadConsistency::Leader, timeout)).await?;
        let answered = Instant::now();
        let reading = Reading {
            time,
            asked,
            answered,
        };
        let mut last = self.background().clock.last.lock();
        // A slow answer must not set the clock back, because that would change the order of new jobs.
        let possible = time..=time.plus(whole_millis(answered - asked));
        let continued = last.map(|last| last.now().at).filter(|at| possible.contains(at));
        *last = Some(Reading {
            time: continued.unwrap_or(time),
            ..reading
        });
        Ok(reading)
    }

    /// Returns the leader's wall clock if that needs no request. The nodes of a test share one clock.
    fn leader_clock_here(&self) -> Option<Timestamp> {
        let is_here = by_backend! { self.answering(),
            local => local.service().node().leads() || self.test_advance().is_some(),
            _ => false,
        };
        // I31: the clock of a worker decides nothing.
        (is_here || concord_core::mutant!("job-is-due-by-the-clock-of-its-worker"))
            .then(|| self.own_wall_clock())
    }

    fn own_wall_clock(&self) -> Timestamp {
        by_backend! { self.answering(),
            local => local.service().wall_clock(),
            _ => Timestamp::new(whole_millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()).get()),
        }
    }

    /// Returns the time that a test has let pass, if this is one of its nodes.
    fn test_advance(&self) -> Option<Duration> {
        #[cfg(feature = "testing")]
        return Some(self.node().ok()?.test_clock().get()?.0.advanced());
        #[cfg(not(feature = "testing"))]
        return None;
    }

    /// Returns a point of elapsed time, which no wall clock changes.
    pub(crate) fn instant(&self) -> Instant {
        Instant::now() + self.test_advance().unwrap_or_default()
    }

    /// Waits until [`Concord::instant`] has reached this point.
    pub(crate) async fn sleep_until(&self, deadline: Instant) {
        #[cfg(feature = "testing")]
        if let (Some(_), Ok(node)) = (self.test_advance(), self.node()) {
            // The clock of a test jumps with an entry of the log.
            let mut views = node.service().node().views();
            while let Some(left) = deadline.checked_duration_since(self.instant())
                && tokio::time::timeout(left, views.changed()).await == Ok(true)
            {}
        }
        tokio::time::sleep(deadline.saturating_duration_since(self.instant())).await;
    }
}
