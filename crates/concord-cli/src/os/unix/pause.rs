//! Stops a job while the holder of its lock is stopped, and therefore renews no lease.
//!
//! Ctrl-Z reaches only the foreground process group, which `timeout` and `su` leave. SIGSTOP reaches only the holder.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use super::descendants::{Descendants, is_stopped};

/// No signal tells a process that its parent has stopped.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// `su` stops itself when it sees its child stopped, which can be just after the first round.
const CONTINUE_ROUNDS: u8 = 2;

/// Stops and continues all descendants with the holder.
pub(super) async fn follow(holder: Pid, job: Option<Descendants>) -> ! {
    let Some(job) = job else {
        std::future::pending::<!>().await
    };
    let (mut was_stopped, mut rounds_left) = (false, 0);
    loop {
        sleep(CHECK_INTERVAL).await;
        let is_holder_stopped = is_stopped(holder);
        // An editor gets one interval to restore the terminal. Errors are ignored, as in `Job::send`.
        if is_holder_stopped && was_stopped {
            let all = job.all().unwrap_or_default();
            for pid in all.into_iter().filter(|pid| !is_stopped(*pid)) {
                kill_process(pid, Signal::STOP).ok();
            }
            rounds_left = CONTINUE_ROUNDS;
        } else if !is_holder_stopped && rounds_left > 0 {
            let children_first = job.all().unwrap_or_default().into_iter().rev();
            for pid in children_first {
                kill_process(pid, Signal::CONT).ok();
            }
            rounds_left -= 1;
        }
        was_stopped = is_holder_stopped;
    }
}
