//! The difference between this node's wall clock and the replicated clock.

use concord_core::{ReadView, Timestamp};

use super::Service;

/// The difference from which Concord warns, in milliseconds.
const FAR_MS: i64 = 1_000;

impl Service {
    /// Returns the current time by the cluster's clock. A view has the time of its last entry, which can be old.
    pub fn present(&self, view: &ReadView) -> Timestamp {
        self.authorizer.present(view)
    }

    /// Returns the wall clock of this node.
    pub fn wall_clock(&self) -> Timestamp {
        self.authorizer.wall_clock()
    }

    fn clock_ahead_ms(&self) -> i64 {
        let view = &self.views.load().view;
        let (present, wall) = (self.authorizer.present(view), self.authorizer.wall_clock());
        let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        signed(wall.since(present).get()) - signed(present.since(wall).get())
    }

    /// Returns how far the wall clock is ahead, in seconds. Negative if it is behind.
    pub(crate) fn clock_ahead_seconds(&self) -> f64 {
        self.clock_ahead_ms() as f64 / 1_000.0
    }

    /// Returns a warning for operators, if the difference is large.
    pub(crate) fn clock_warning(&self) -> Option<String> {
        warning(self.clock_ahead_ms())
    }
}

fn warning(ahead_ms: i64) -> Option<String> {
    if ahead_ms.abs() <= FAR_MS {
        return None;
    }
    let (seconds, side) = (
        ahead_ms.abs() / 1_000,
        if ahead_ms > 0 { "ahead of" } else { "behind" },
    );
    Some(format!(
        "the wall clock of this node is {seconds} s {side} the cluster's clock: check the wall clocks of all nodes"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_far_off_is_a_warning() {
        assert_eq!(warning(-1_000), None);
        assert!(warning(3_600_400).unwrap().contains("3600 s ahead of"));
        assert!(warning(-2_000).unwrap().contains("2 s behind"));
    }
}
