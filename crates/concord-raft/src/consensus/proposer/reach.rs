//! Whether this node can send requests to the leader.
//!
//! A node may hear a leader that it cannot reach, for example behind a firewall. The proposer keeps a stream to the
//! leader open, also without requests, and opens it again whenever it ends. Its failures therefore show the problem
//! without any further messages.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::ports::TransportError;

/// The state of the way to the leader.
#[derive(Debug, Default)]
pub(super) struct Reach {
    /// The attempts to reach the leader since there was last a stream to it. `None`: there is one, or none is needed.
    attempts: Mutex<Option<Attempts>>,
    /// Since when groups on the stream have waited without any answer.
    unanswered: Mutex<Option<Instant>>,
}

#[derive(Debug)]
struct Attempts {
    since: Instant,
    error: Option<TransportError>,
}

impl Reach {
    /// Records that the proposer opens a stream to the leader.
    pub(super) fn begin(&self) {
        self.attempts.lock().get_or_insert_with(|| Attempts {
            since: Instant::now(),
            error: None,
        });
    }

    /// Records that the proposer could not open a stream.
    pub(super) fn fail(&self, error: TransportError) {
        if let Some(attempts) = &mut *self.attempts.lock() {
            attempts.error = Some(error);
        }
    }

    /// Records that there is a stream, or that the leader has changed.
    pub(super) fn end(&self) {
        *self.attempts.lock() = None;
    }

    /// Records that a group was sent.
    pub(super) fn sent(&self, now: Instant) {
        self.unanswered.lock().get_or_insert(now);
    }

    /// Records an answer or the end of the stream, and whether groups still wait.
    pub(super) fn answered(&self, groups_wait: bool) {
        *self.unanswered.lock() = groups_wait.then(Instant::now);
    }

    /// Returns for how long groups have waited without any answer.
    pub(super) fn unanswered_for(&self) -> Duration {
        self.unanswered
            .lock()
            .map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Returns the last error if all attempts have failed for at least this long.
    pub(super) fn failure(&self, least: Duration) -> Option<TransportError> {
        let attempts = self.attempts.lock();
        let failing = attempts
            .as_ref()
            .filter(|attempts| attempts.since.elapsed() >= least);
        failing.and_then(|attempts| attempts.error.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn refused(n: u64) -> TransportError {
        TransportError::Timeout {
            address: "node-1:1".to_owned(),
            waited_ms: n,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_attempts_that_fail_for_long_count() {
        let reach = Reach::default();
        reach.begin();
        tokio::time::advance(SECOND * 2).await;
        assert_eq!(reach.failure(SECOND), None, "the first attempt may still succeed");
        reach.fail(refused(1));
        assert_eq!(reach.failure(SECOND), Some(refused(1)));
        reach.begin();
        reach.fail(refused(2));
        assert_eq!(reach.failure(SECOND), Some(refused(2)), "since the first attempt");
        reach.end();
        assert_eq!(reach.failure(Duration::ZERO), None);
        reach.begin();
        reach.fail(refused(3));
        assert_eq!(reach.failure(SECOND), None, "a short interruption");
    }
}
