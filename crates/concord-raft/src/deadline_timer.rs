//! A timer for a task that waits for the same deadline many times.
//!
//! A new timer for each wait would take the lock of the runtime's timers twice, and could wake another thread.

use std::pin::Pin;

use tokio::time::{Instant, Sleep, sleep_until};

/// One timer, which is changed only when the deadline changes.
#[derive(Debug, Default)]
pub(crate) struct DeadlineTimer(Option<Pin<Box<Sleep>>>);

impl DeadlineTimer {
    /// Waits until `deadline`, or for ever if there is none. Cancel safe.
    pub(crate) async fn at(&mut self, deadline: Option<Instant>) {
        let Some(deadline) = deadline else {
            return std::future::pending().await;
        };
        let sleep = self.0.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        if sleep.deadline() != deadline {
            sleep.as_mut().reset(deadline);
        }
        sleep.await;
    }

    /// Like [`Self::at`], but may end at the earlier deadline of a call before. So a task that alternates between a near
    /// and a far deadline does not set the timer each time.
    pub(crate) async fn at_the_latest(&mut self, deadline: Option<Instant>) {
        let running = self.0.as_ref().filter(|sleep| !sleep.is_elapsed());
        let earliest = |deadline| running.map_or(deadline, |sleep| sleep.deadline().min(deadline));
        let deadline = deadline.map(earliest);
        self.at(deadline).await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_alarm_follows_its_newest_deadline() {
        let began = Instant::now();
        let after = |seconds| Some(began + Duration::from_secs(seconds));
        let mut alarm = DeadlineTimer::default();
        assert!(alarm.at(after(9)).now_or_never().is_none());
        for seconds in [2, 2, 5] {
            alarm.at(after(seconds)).await;
            assert_eq!(Some(Instant::now()), after(seconds));
        }
        assert!(alarm.at(None).now_or_never().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_near_deadline_is_kept_until_it_has_passed() {
        let began = Instant::now();
        let after = |seconds| Some(began + Duration::from_secs(seconds));
        let mut alarm = DeadlineTimer::default();
        for seconds in [9, 1, 9] {
            assert!(alarm.at_the_latest(after(seconds)).now_or_never().is_none());
        }
        for seconds in [1, 9] {
            alarm.at_the_latest(after(9)).await;
            assert_eq!(Some(Instant::now()), after(seconds));
        }
    }
}
