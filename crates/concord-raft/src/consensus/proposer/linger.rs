//! Lets callers that write in a loop share one sync (ADR 147).
//!
//! ```text
//!   without:  │ sync of A │ sync of B │ sync of A │     each caller waits for two syncs
//!   with:     │ sync of A, B │·│ sync of A, B │·│       · the requests of B linger until those of A are back
//! ```
//!
//! After an answer, waiting requests linger until as many new ones have arrived as were answered. A lone writer completes
//! that number itself, so it never waits. This only delays requests, and no invariant depends on it.

use std::time::Duration;

use tokio::time::Instant;

use super::pace::SKIPS_MAX;

/// Decides how many requests the next entry or group waits for.
#[derive(Debug, Default)]
pub(super) struct Linger {
    wait: Option<Wait>,
    /// The number of further answers that begin no wait.
    skips: u32,
    /// Grows with each useless wait, and shrinks with each useful one.
    backoff: u32,
}

#[derive(Clone, Copy, Debug)]
struct Wait {
    /// The requests that were waiting at the answer.
    before: usize,
    answered: usize,
    until: Instant,
    /// Whether any request has lingered.
    has_delayed: bool,
}

impl Linger {
    /// Records that requests are answered while others are `waiting`. Those may linger for `length`.
    pub(super) fn answered(&mut self, answered: usize, waiting: usize, length: Duration, now: Instant) {
        if let Some(wait) = self.wait.as_mut().filter(|wait| now < wait.until) {
            wait.answered += answered;
            return;
        }
        if answered == 0 || answered + waiting < 2 {
            return;
        }
        if self.skips > 0 {
            self.skips -= 1;
            return;
        }
        self.wait = Some(Wait {
            before: waiting,
            answered,
            until: now + length,
            has_delayed: false,
        });
    }

    /// Ends the wait if the callers have returned, or if its time is over.
    pub(super) fn update(&mut self, waiting: usize, now: Instant) {
        let Some(wait) = &mut self.wait else { return };
        let returned = waiting.saturating_sub(wait.before);
        if returned < wait.answered && now < wait.until {
            wait.has_delayed |= waiting > 0;
            return;
        }
        if returned * 2 > wait.answered {
            self.backoff /= 2;
        } else if wait.has_delayed {
            self.backoff = (self.backoff * 4).clamp(2, SKIPS_MAX);
            self.skips = self.backoff;
        }
        self.wait = None;
    }

    /// Ends the wait, because the requests were sent or have another destination.
    pub(super) fn end(&mut self) {
        self.wait = None;
    }

    /// Returns how many requests must wait before they are sent.
    pub(super) fn requests_wanted(&self) -> usize {
        self.wait.map_or(1, |wait| wait.before + wait.answered)
    }

    /// Returns when the wait ends at the latest.
    pub(super) fn until(&self) -> Option<Instant> {
        self.wait.map(|wait| wait.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNC: Duration = Duration::from_millis(3);

    #[test]
    fn only_several_callers_linger() {
        for (answered, waiting, wanted) in [(1, 0, 1), (0, 5, 1), (1, 1, 2), (4, 3, 7)] {
            let mut linger = Linger::default();
            linger.answered(answered, waiting, SYNC / 2, Instant::now());
            assert_eq!(linger.requests_wanted(), wanted);
        }
    }

    #[test]
    fn callers_that_do_not_return_make_waits_rare() {
        let mut linger = Linger::default();
        let mut now = Instant::now();
        let waits = (0..100).filter(|_| {
            linger.answered(4, 4, SYNC / 2, now);
            linger.update(4, now);
            let waits = linger.until().is_some();
            now += SYNC;
            linger.update(5, now);
            waits
        });
        assert_eq!(waits.collect::<Vec<_>>(), [0, 3, 12, 45, 78]);
    }
}
