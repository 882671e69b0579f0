//! How long a node waits for a slow peer, and which failed attempts it logs.
//!
//! A sender cannot see whether its bytes move, because they wait in the buffers of two systems and of the network. The
//! receiver can, so the transport ends a stream on which nothing arrives. The limits here only end a wait for a peer
//! that has everything and does not answer. They grow with the unanswered bytes, so that no working link reaches them.

use std::time::Duration;

use tokio::time::Instant;

use crate::mutants::mutant;

/// How long attempts must fail before they are logged. The start and the stop of a peer are shorter.
const QUIET: Duration = Duration::from_secs(5);
/// The shortest time between two lines about the same series of attempts.
const REPEAT: Duration = Duration::from_secs(30);

/// Returns how long these bytes may travel: a millisecond each. Heartbeats alone need a faster link.
pub(super) fn travel_time(bytes: u64) -> Duration {
    if mutant!("time-limit-ignores-moving-bytes") {
        return Duration::ZERO;
    }
    Duration::from_millis(bytes)
}

/// The failed attempts to send something to one peer, since the last success.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    failed: u64,
    /// From when the next failure is logged.
    log_from: Option<Instant>,
}

impl Attempts {
    /// Records the failure of an attempt that began at `began`. Returns the number of failures if this one is to be
    /// logged.
    pub(super) fn fail(&mut self, began: Instant) -> Option<u64> {
        self.failed = self.failed.saturating_add(1);
        let now = Instant::now();
        let log_from = self.log_from.get_or_insert(began + QUIET);
        (now >= *log_from).then(|| {
            *log_from = now + REPEAT;
            self.failed
        })
    }

    pub(super) const fn has_failed(&self) -> bool {
        self.failed > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn failures_are_logged_when_they_last_and_then_rarely() {
        let mut attempts = Attempts::default();
        let mut logged = Vec::new();
        for _ in 0..70 {
            let began = Instant::now();
            tokio::time::advance(Duration::from_secs(1)).await;
            logged.extend(attempts.fail(began));
        }
        assert_eq!(logged, [5, 35, 65]);
    }
}
