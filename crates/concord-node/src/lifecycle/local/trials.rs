//! Runs each trial of the health check once at a time, and keeps its result. `inquiry/health/trials.rs` has the trials.

use std::time::Duration;

use bytes::Bytes;
use concord_core::wire::Wire;
use concord_raft::tasks::spawn_alone;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

/// The shortest time between two runs of a trial, however many callers ask.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// For how long the result of a trial counts that takes longer than its callers wait.
const SLOW_RESULT_LASTS: Duration = Duration::from_secs(120);

/// The trials of one node.
#[derive(Debug, Default)]
pub(crate) struct TrialRuns {
    pub(crate) commit: Runs,
    pub(crate) connections: Runs,
    pub(crate) files: Runs,
    pub(crate) certificates: Runs,
    pub(crate) backups: Runs,
    pub(crate) keys: Runs,
    pub(crate) key_file: Runs,
    pub(crate) archive: Runs,
    pub(crate) record: Runs,
    pub(crate) overdue: Runs,
    /// The highest level of each check, from 0 for `ok`, while this node checks the cluster regularly.
    pub(crate) levels: Mutex<Vec<(&'static str, u8)>>,
}

/// The runs of one trial. A disk or a bucket that hangs therefore holds one thread, however often it is checked.
#[derive(Debug, Default)]
pub(crate) struct Runs(watch::Sender<State>);

#[derive(Debug, Default)]
struct State {
    is_running: bool,
    last: Option<Run>,
}

#[derive(Clone, Debug)]
struct Run {
    began: Instant,
    ended: Instant,
    is_passed: bool,
    /// The result, as it is sent to other members.
    result: Bytes,
}

impl Runs {
    /// Returns the result of `trial`, or of the run in progress. A run that has passed less than `reuse` ago is not
    /// repeated. `None`: there is no result after `wait`. The trial then continues.
    pub(crate) async fn run<T: Wire + Send + 'static>(
        &self,
        (reuse, wait): (Duration, Duration),
        trial: impl Future<Output = Result<T, String>> + Send + 'static,
    ) -> Option<Result<T, String>> {
        let mut state = self.0.subscribe();
        let last = state.borrow().last.clone();
        if let Some(last) = last
            .as_ref()
            .filter(|last| last.is_passed && last.ended.elapsed() < reuse)
        {
            return Wire::from_wire(&last.result).ok();
        }
        if self
            .0
            .send_if_modified(|state| !std::mem::replace(&mut state.is_running, true))
        {
            let (state, earliest) = (self.0.clone(), last.as_ref().map(|last| last.began + PAUSE_MIN));
            spawn_alone(async move {
                if let Some(earliest) = earliest {
                    sleep_until(earliest).await;
                }
                let (began, result) = (Instant::now(), trial.await);
                let last = Some(Run {
                    began,
                    ended: Instant::now(),
                    is_passed: result.is_ok(),
                    result: result.to_wire(),
                });
                state.send_replace(State {
                    is_running: false,
                    last,
                });
            });
        }
        let previous = last.as_ref().map(|last| last.began);
        let next = state.wait_for(|state| state.last.as_ref().map(|last| last.began) != previous);
        let run = match timeout(wait, next).await {
            Ok(state) => state.ok()?.last.clone(),
            Err(_) => last
                .filter(|last| last.ended - last.began >= wait && last.ended.elapsed() < SLOW_RESULT_LASTS),
        };
        Wire::from_wire(&run?.result).ok()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn callers_share_a_run_and_get_an_old_result_only_of_a_slow_trial() {
        let (runs, count) = (Runs::default(), Arc::new(AtomicU64::new(0)));
        let run = async |reuse_s, takes_s| {
            let count = Arc::clone(&count);
            let trial = async move {
                let number = count.fetch_add(1, Ordering::Relaxed) + 1;
                sleep(Duration::from_secs(takes_s)).await;
                Ok(number)
            };
            let times = (Duration::from_secs(reuse_s), Duration::from_secs(2));
            runs.run(times, trial).await.map(Result::unwrap)
        };
        assert_eq!(futures::join!(run(0, 1), run(0, 1)), (Some(1), Some(1)));
        assert_eq!([run(60, 1).await, run(0, 1).await], [Some(1), Some(2)]);
        assert_eq!([run(0, 5).await, run(0, 5).await], [None, None]);
        assert_eq!([run(0, 5).await, run(0, 5).await], [Some(3), Some(3)]);
        assert_eq!(count.load(Ordering::Relaxed), 4);
    }
}
