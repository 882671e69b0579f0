//! A wake-up within a fraction of a millisecond. The timers of tokio end up to two milliseconds late.
//!
//! A thread of the runtime's blocking pool sleeps until the deadline. The pool may be busy, so the caller also sets an
//! ordinary timer, and compares the time itself.

use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::host::Host;

/// Uses one thread at most.
#[derive(Debug)]
pub(super) struct FineTimer {
    host: Host,
    /// The deadline of the latest sleep.
    deadline: Option<Instant>,
    sleep: Option<JoinHandle<()>>,
}

impl FineTimer {
    pub(super) const fn new(host: Host) -> Self {
        Self {
            host,
            deadline: None,
            sleep: None,
        }
    }

    /// Ends once for each deadline, and never on a host without threads. Cancel safe.
    pub(super) async fn at(&mut self, deadline: Instant) {
        if self.host == Host::Thread && self.deadline != Some(deadline) {
            self.finish_sleep().await;
            // The clock of the runtime may be paused, so the thread uses that of the system.
            let end = std::time::Instant::now() + deadline.saturating_duration_since(Instant::now());
            // tidy-allow(sleep): the deadline is the event
            let sleep = move || std::thread::sleep(end.saturating_duration_since(std::time::Instant::now()));
            self.sleep = Some(tokio::task::spawn_blocking(sleep));
            self.deadline = Some(deadline);
        }
        if self.sleep.is_none() {
            return std::future::pending().await;
        }
        self.finish_sleep().await;
    }

    async fn finish_sleep(&mut self) {
        if let Some(sleep) = &mut self.sleep {
            // An error means that the runtime is shutting down.
            let _ = sleep.await;
            self.sleep = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn it_ends_once_for_each_deadline_without_a_timer_of_the_runtime() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            let mut timer = FineTimer::new(Host::Thread);
            for _ in 0..3 {
                let deadline = Instant::now() + Duration::from_micros(300);
                timer.at(deadline).await;
                assert!(Instant::now() >= deadline);
                assert!(timer.at(deadline).now_or_never().is_none());
            }
        });
    }
}
