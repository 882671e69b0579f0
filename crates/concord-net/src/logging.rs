//! Limits the log lines about misbehaving peers, so that they do not flood the log.

use concord_connect::tls::LogWindow;

use crate::stats::RefusalReason;

/// Allows one log line for each reason in each window, and counts the others. The windows grow while the problem
/// lasts.
#[derive(Debug, Default)]
pub(crate) struct LogLimiter([LogWindow; RefusalReason::ALL.len()]);

impl LogLimiter {
    /// Returns how many lines were withheld since the last one. `None`: no line may be written now.
    pub(crate) fn admit(&self, reason: RefusalReason) -> Option<u64> {
        self.0.get(reason.slot())?.admit()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::limits::{LOG_WINDOW, LOG_WINDOW_MAX};

    #[tokio::test(start_paused = true)]
    async fn flood_of_one_reason_is_counted_and_leaves_other_reasons_their_lines() {
        let limiter = LogLimiter::default();
        let written = (0..100)
            .filter(|_| limiter.admit(RefusalReason::Proof).is_some())
            .count();
        assert_eq!(written, 1);
        assert_eq!(limiter.admit(RefusalReason::Version), Some(0));
        tokio::time::advance(LOG_WINDOW).await;
        assert_eq!(limiter.admit(RefusalReason::Proof), Some(99));
    }

    /// A node with a wrong secret tries to connect three times a second, for a day.
    #[tokio::test(start_paused = true)]
    async fn trouble_that_lasts_is_told_at_growing_intervals() {
        let limiter = LogLimiter::default();
        let mut written = 0;
        for _ in 0..3 * 86_400 {
            written += usize::from(limiter.admit(RefusalReason::Proof).is_some());
            tokio::time::advance(Duration::from_millis(333)).await;
        }
        assert!((10..40).contains(&written), "{written} lines");
        // The problem ends, and then starts again.
        tokio::time::advance(LOG_WINDOW_MAX).await;
        limiter.admit(RefusalReason::Proof);
        tokio::time::advance(LOG_WINDOW_MAX).await;
        assert_eq!(limiter.admit(RefusalReason::Proof), Some(0));
        limiter.admit(RefusalReason::Proof);
        tokio::time::advance(LOG_WINDOW).await;
        assert_eq!(limiter.admit(RefusalReason::Proof), Some(1));
    }
}
