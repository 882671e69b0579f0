//! Gives spans their times. The monotonic clock measures them, and the wall clock says when they were.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::span::Span;

/// A smaller difference between the clocks may be a pause between their readings. To follow it would move a child out of its
/// parent.
const STEP_MIN: Duration = Duration::from_millis(100);

/// One moment, read from both clocks.
#[derive(Clone, Copy, Debug)]
struct Reading {
    instant: Instant,
    since_1970: Duration,
}

impl Reading {
    fn now() -> Self {
        let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        Self {
            instant: Instant::now(),
            since_1970: since_1970.unwrap_or_default(),
        }
    }

    fn time_of(self, at: Instant) -> Duration {
        let after = at.saturating_duration_since(self.instant);
        let before = self.instant.saturating_duration_since(at);
        (self.since_1970 + after).saturating_sub(before)
    }
}

/// The wall clock, as of its last step.
#[derive(Debug)]
pub(super) struct WallClock(Mutex<Reading>);

impl WallClock {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Reading::now()))
    }

    /// Sets the start and the end of a span.
    pub(super) fn stamp(&self, span: &mut Span, time: Range<Instant>) {
        let reading = self.follow(Reading::now());
        let nanos = |at| u64::try_from(reading.time_of(at).as_nanos()).unwrap_or(u64::MAX);
        span.start_unix_nanos = nanos(time.start);
        span.end_unix_nanos = nanos(time.end.max(time.start));
    }

    /// Returns the reading to convert times with. It is `now` after a step of the clock, or a sleep of the machine.
    fn follow(&self, now: Reading) -> Reading {
        let mut last = self.0.lock();
        if last.time_of(now.instant).abs_diff(now.since_1970) >= STEP_MIN {
            *last = now;
        }
        *last
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observability::trace::SpanKind;

    #[test]
    fn spans_follow_a_step_of_the_clock_and_keep_their_length() {
        const STEP: Duration = Duration::from_hours(2);
        let began = Reading::now();
        for since_1970 in [began.since_1970 - STEP, began.since_1970 + STEP] {
            let clock = WallClock(Mutex::new(Reading { since_1970, ..began }));
            let mut span = Span::new("a".into(), SpanKind::Internal, 1, 1);
            clock.stamp(&mut span, began.instant..began.instant + Duration::from_millis(5));
            let start = Duration::from_nanos(span.start_unix_nanos);
            assert!(start.abs_diff(began.since_1970) < STEP / 100);
            assert_eq!(span.end_unix_nanos - span.start_unix_nanos, 5_000_000);
        }
    }
}
