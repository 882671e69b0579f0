//! Remembers which endpoints have answered or failed, to choose the order in which to try them.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// No endpoint has answered yet.
const NONE_YET: usize = usize::MAX;

/// The state of the endpoints, shared by all clones of a client. It only affects the order of attempts, so stale values
/// do no harm.
#[derive(Debug)]
pub(crate) struct EndpointOrder {
    /// The index of the endpoint that has answered last.
    preferred: AtomicUsize,
    /// The endpoints that did not answer in time.
    silent: Vec<AtomicBool>,
}

impl EndpointOrder {
    pub(crate) fn of(endpoints: usize) -> Self {
        Self {
            preferred: AtomicUsize::new(NONE_YET),
            silent: (0..endpoints).map(|_| AtomicBool::default()).collect(),
        }
    }

    /// Whether any endpoint has answered.
    pub(crate) fn is_known(&self) -> bool {
        self.preferred.load(Ordering::Relaxed) != NONE_YET
    }

    /// Returns the endpoint that has answered last, unless it has fallen silent since.
    pub(crate) fn first(&self) -> Option<usize> {
        let at = self.preferred.load(Ordering::Relaxed);
        (!self.silent.get(at)?.load(Ordering::Relaxed)).then_some(at)
    }

    /// Returns the indexes of the endpoints in the order in which to try them.
    pub(crate) fn in_order(&self) -> Vec<usize> {
        let count = self.silent.len();
        let first = self.preferred.load(Ordering::Relaxed);
        let first = if first == NONE_YET { 0 } else { first };
        let mut places: Vec<usize> = (first..count).chain(0..first.min(count)).collect();
        let is_silent = |at: &usize| {
            self.silent
                .get(*at)
                .is_some_and(|silent| silent.load(Ordering::Relaxed))
        };
        places.sort_by_key(is_silent);
        places
    }

    /// Records that this endpoint has answered a request.
    pub(crate) fn answered(&self, at: usize) {
        // Concurrent calls only read, as long as nothing changes.
        if self.first() != Some(at) {
            self.preferred.store(at, Ordering::Relaxed);
            self.mark(at, false);
        }
    }

    /// Records that this endpoint was silent for so long that the client tried another one.
    pub(crate) fn fell_silent(&self, at: usize) {
        self.mark(at, true);
    }

    fn mark(&self, at: usize, is_silent: bool) {
        if let Some(silent) = self.silent.get(at) {
            silent.store(is_silent, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_that_answered_is_asked_first_and_the_silent_last() {
        let endpoint_order = EndpointOrder::of(4);
        assert_eq!(
            (endpoint_order.is_known(), endpoint_order.in_order()),
            (false, vec![0, 1, 2, 3])
        );
        endpoint_order.answered(2);
        assert_eq!(
            (endpoint_order.is_known(), endpoint_order.in_order()),
            (true, vec![2, 3, 0, 1])
        );
        endpoint_order.fell_silent(2);
        endpoint_order.fell_silent(0);
        assert_eq!(endpoint_order.in_order(), [3, 1, 2, 0]);
        endpoint_order.answered(0);
        assert_eq!(endpoint_order.in_order(), [0, 1, 3, 2]);
    }
}
