//! What processes have used of the processors, on Linux.

use std::fs;

/// The use of the processors by some processes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    /// The time in the program and in the kernel.
    pub seconds: f64,
    /// The context switches of the threads that still exist.
    pub switches: f64,
}

impl Usage {
    /// Returns what these processes have used so far. `None` if there is none, or the system does not tell.
    pub fn of(processes: &[u32]) -> Option<Self> {
        let each = processes.iter().map(|&id| {
            Some(Self {
                seconds: seconds(id)?,
                switches: switches(id)?,
            })
        });
        each.reduce(|sum, next| {
            sum.zip(next).map(|(sum, next)| Self {
                seconds: sum.seconds + next.seconds,
                switches: sum.switches + next.switches,
            })
        })?
    }

    /// Returns what was used after `before`.
    #[must_use]
    pub fn since(self, before: Self) -> Self {
        Self {
            seconds: self.seconds - before.seconds,
            switches: (self.switches - before.switches).max(0.0),
        }
    }
}

/// Processor time of this process so far.
pub fn cpu_seconds() -> Option<f64> {
    seconds(std::process::id())
}

fn seconds(process: u32) -> Option<f64> {
    // proc(5): user and system time are the 14th and 15th field, in hundredths of a second;
    // the second, in brackets, may hold spaces.
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let (_, fields) = stat.rsplit_once(") ")?;
    let ticks = fields.split(' ').skip(11).take(2);
    let ticks = ticks.map(|field| field.parse::<f64>().ok());
    Some(ticks.sum::<Option<f64>>()? / 100.0)
}

fn switches(process: u32) -> Option<f64> {
    let threads = fs::read_dir(format!("/proc/{process}/task")).ok()?.flatten();
    let statuses: String = threads
        .filter_map(|thread| fs::read_to_string(thread.path().join("status")).ok())
        .collect();
    let counts = statuses
        .lines()
        .filter_map(|line| line.split_once("voluntary_ctxt_switches:"));
    counts.map(|(_, count)| count.trim().parse::<f64>().ok()).sum()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn only_running_processes_have_a_usage() {
        // tidy-allow(sleep): causes a context switch.
        std::thread::sleep(std::time::Duration::from_millis(1));
        let own = std::process::id();
        assert!(Usage::of(&[own]).unwrap().switches >= 1.0);
        assert_eq!(Usage::of(&[]), None);
        assert_eq!(Usage::of(&[own, u32::MAX]), None);
    }
}
