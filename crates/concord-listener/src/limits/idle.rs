//! Time limits for an idle connection between two requests, and for the next request head.
//!
//! The HTTP library has a single limit for both, from the end of a response to the end of the next head. It uses a
//! timer for this limit. The timer here knows whether a part of the next head has arrived.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::rt::{Sleep, Timer};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use crate::connection::progress::Progress;

/// The limits for the time between two requests of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Between {
    pub(crate) progress: Progress,
    /// The time limit for a head after its first byte.
    pub(crate) head_timeout: Duration,
    /// The time limit until a head starts.
    pub(crate) idle_timeout: Duration,
    /// The permits for new connections. If none is left, an idle connection has only the time limit of a head.
    pub(crate) permits: Arc<Semaphore>,
}

impl Between {
    /// Returns the timer for the HTTP library.
    pub(crate) fn into_timer(self) -> impl Timer + Send + Sync + 'static {
        let timer = Mutex::new(Box::pin(sleep(self.first_look())));
        Waits(Arc::new(Shared { between: self, timer }))
    }

    fn first_look(&self) -> Duration {
        self.head_timeout.min(self.idle_timeout)
    }
}

/// The waits of one connection, which follow each other.
#[derive(Debug)]
struct Waits(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    between: Between,
    /// One timer for all waits. It may end earlier than the current wait needs, so most requests do not change it. A timer
    /// for each request would take the lock of all timers twice.
    timer: Mutex<Pin<Box<tokio::time::Sleep>>>,
}

impl Timer for Waits {
    fn sleep(&self, _: Duration) -> Pin<Box<dyn Sleep>> {
        let (between, since) = (&self.0.between, Instant::now());
        Box::pin(Wait {
            shared: Arc::clone(&self.0),
            since,
            reads: between.progress.reads(),
            has_begun: false,
            look_at: after(since, between.first_look()),
        })
    }

    fn sleep_until(&self, _: std::time::Instant) -> Pin<Box<dyn Sleep>> {
        self.sleep(Duration::ZERO)
    }
}

/// Adds a time limit, which the settings allow to be longer than the clock can count.
fn after(start: Instant, limit: Duration) -> Instant {
    const YEAR: Duration = Duration::from_secs(365 * 24 * 3_600);
    start + limit.min(YEAR)
}

/// Completes when the time limit is over. The library polls it whenever it has received a part of a head.
#[derive(Debug)]
struct Wait {
    shared: Arc<Shared>,
    since: Instant,
    /// The number of reads of the connection at the start of the wait.
    reads: u64,
    has_begun: bool,
    /// When the limits are checked next.
    look_at: Instant,
}

impl Sleep for Wait {}

impl Future for Wait {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        let Between {
            progress,
            head_timeout,
            idle_timeout,
            permits,
        } = &this.shared.between;
        if !this.has_begun && progress.reads() != this.reads {
            this.has_begun = true;
            this.look_at = after(Instant::now(), *head_timeout);
        }
        let mut timer = this.shared.timer.lock();
        if timer.deadline() > this.look_at {
            timer.as_mut().reset(this.look_at);
        }
        while timer.as_mut().poll(context).is_ready() {
            if timer.deadline() == this.look_at {
                let left = idle_timeout.saturating_sub(this.since.elapsed());
                if this.has_begun || left.is_zero() || permits.available_permits() == 0 {
                    return Poll::Ready(());
                }
                this.look_at = after(Instant::now(), left.min(*head_timeout));
            }
            timer.as_mut().reset(this.look_at);
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: Duration = Duration::from_secs(10);
    const IDLE: Duration = Duration::from_secs(120);

    fn between(permits: usize) -> Between {
        Between {
            progress: Progress::default(),
            head_timeout: HEAD,
            idle_timeout: IDLE,
            permits: Arc::new(Semaphore::new(permits)),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_unused_connection_has_less_time_when_others_wait() {
        for (permits, time) in [(1, IDLE), (0, HEAD)] {
            let began = Instant::now();
            between(permits).into_timer().sleep(Duration::ZERO).await;
            assert_eq!(began.elapsed(), time, "{permits} left");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_wait_of_a_connection_has_its_whole_time() {
        let timer = between(0).into_timer();
        for earlier in [HEAD / 2, 3 * HEAD] {
            assert!(futures::poll!(timer.sleep(Duration::ZERO)).is_pending());
            tokio::time::advance(earlier).await;
            let began = Instant::now();
            timer.sleep(Duration::ZERO).await;
            assert_eq!(began.elapsed(), HEAD);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_head_that_has_begun_must_end_in_its_own_time() {
        let between = between(1);
        let mut wait = between.clone().into_timer().sleep(Duration::ZERO);
        tokio::time::advance(IDLE / 2).await;
        assert!(futures::poll!(&mut wait).is_pending());
        between.progress.read();
        let began = Instant::now();
        wait.await;
        assert_eq!(began.elapsed(), HEAD);
    }
}
