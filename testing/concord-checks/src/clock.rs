//! The clock of a run. Checks compare it with the time that the store shows.

/// Returns the milliseconds since any fixed moment. The default clock stands still.
#[derive(Clone, Copy, Debug)]
pub struct Clock(fn() -> u64);

impl Clock {
    /// Creates a clock from a function.
    pub const fn new(now_ms: fn() -> u64) -> Self {
        Self(now_ms)
    }

    pub(crate) fn now_ms(self) -> u64 {
        (self.0)()
    }
}

impl Default for Clock {
    fn default() -> Self {
        Self(|| 0)
    }
}
