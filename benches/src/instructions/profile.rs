//! Reads the counts from a profile of Callgrind.
//!
//! Polls, wake-ups and allocations are calls of functions that no optimization inlines: those of a vtable, or of C.

/// The function by which tokio polls a task. The tasks of a task group count as one.
const POLL: &str = "tokio::runtime::task::raw::poll";
/// The functions in the wakers of tokio's tasks, and of the tasks in a set or a task group.
const WAKES: [&str; 4] = [
    "tokio::runtime::task::waker::wake_by_val",
    "tokio::runtime::task::waker::wake_by_ref",
    "::wake_arc_raw",
    "::wake_by_ref_arc_raw",
];
/// The functions of the system's allocator. Those of mimalloc have `mi_` before these names, and maybe `_aligned` after.
const ALLOCATIONS: [&str; 5] = ["malloc", "calloc", "zalloc", "realloc", "posix_memalign"];

/// What processes have done.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    instructions: u64,
    polls: u64,
    wake_ups: u64,
    allocations: u64,
    system_calls: u64,
}

impl Counts {
    /// Adds a profile without compressed names, whose first events are instructions and system calls.
    pub(super) fn add(&mut self, profile: &str) -> Result<(), String> {
        let totals = profile.lines().find_map(|line| line.strip_prefix("totals: "));
        let mut totals = totals.ok_or("the profile has no totals")?.split(' ');
        self.instructions += number(totals.next())?;
        self.system_calls += number(totals.next())?;
        let (mut caller, mut callee) = ("", "");
        for (key, value) in profile.lines().filter_map(|line| line.split_once('=')) {
            match key {
                "fn" => caller = value,
                "cfn" => callee = value,
                "calls" => self.add_calls(caller, callee, number(value.split(' ').next())?),
                _ => {}
            }
        }
        Ok(())
    }

    fn add_calls(&mut self, caller: &str, callee: &str, calls: u64) {
        if callee == POLL {
            self.polls += calls;
        } else if WAKES.iter().any(|wake| callee.ends_with(wake)) {
            self.wake_ups += calls;
        } else if allocates(callee) && !allocates(caller) {
            self.allocations += calls;
        }
    }

    /// Returns the cells of a table's row, for one of so many operations.
    pub(super) fn cells(&self, operations: u64) -> String {
        let rare = [self.polls, self.wake_ups, self.allocations, self.system_calls];
        let rare = rare.map(|count| format!("{:.1}", count as f64 / operations as f64));
        format!("{} | {}", self.instructions / operations, rare.join(" | "))
    }
}

fn allocates(function: &str) -> bool {
    let name = function.trim_start_matches("mi_").trim_end_matches("_aligned");
    ALLOCATIONS.contains(&name)
}

fn number(word: Option<&str>) -> Result<u64, String> {
    let parsed = word.and_then(|word| word.parse().ok());
    parsed.ok_or_else(|| {
        format!(
            "the profile has `{}` in place of a count",
            word.unwrap_or_default()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROFILE: &str = "\
events: Ir sysCount sysTime
fn=main
cfn=tokio::runtime::task::raw::poll
calls=3 0
0 700
cfn=mi_malloc_aligned
calls=8 0
0 100
cfn=realloc
calls=2 0
0 100
cfn=futures_task::waker::wake_arc_raw
calls=5 0
0 100
fn=realloc
cfn=malloc
calls=1 0
0 50
totals: 1000 7 12
";

    #[test]
    fn profiles_add_up_and_an_allocation_counts_once() {
        let mut counts = Counts::default();
        counts.add(PROFILE).unwrap();
        counts.add(PROFILE).unwrap();
        assert_eq!(counts.cells(4), "500 | 1.5 | 2.5 | 5.0 | 3.5");
    }

    #[test]
    fn an_incomplete_profile_is_an_error() {
        for (profile, error) in [("fn=main\n", "no totals"), ("totals: many 1\n", "`many`")] {
            assert!(Counts::default().add(profile).unwrap_err().contains(error));
        }
    }
}
