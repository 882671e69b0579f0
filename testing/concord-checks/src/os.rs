//! What this process has used, as far as the operating system reports it.

use std::time::Duration;

#[cfg(unix)]
use rustix::time::{ClockId, clock_gettime};

#[cfg(windows)]
pub(crate) use self::process_time as thread_time;

/// Returns the most memory that this process has had, if the system says so.
pub(crate) fn peak_kib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    peak.split_whitespace().next()?.parse().ok()
}

/// Returns the processor time of this thread.
#[cfg(unix)]
pub(crate) fn thread_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// Returns the processor time of this process.
#[cfg(unix)]
pub(crate) fn process_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

/// Returns the time since the first call, in place of the processor time.
#[cfg(windows)]
pub(crate) fn process_time() -> Duration {
    static FIRST: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
    FIRST.get_or_init(std::time::Instant::now).elapsed()
}
