//! The reason why a node has stopped: set once, visible to all of its parts.

use std::sync::Arc;

use tokio::sync::watch;

use crate::error::StopReason;

/// The reason why the node stopped, if it has. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Stop(Arc<watch::Sender<Option<StopReason>>>);

impl Stop {
    pub(crate) fn new() -> Self {
        Self(Arc::new(watch::Sender::new(None)))
    }

    /// Records the reason, unless there is one already: later reasons follow from the first. Only a defect prevents a restart.
    pub(crate) fn set(&self, reason: StopReason) {
        self.0.send_if_modified(|current| {
            let is_defect = matches!(reason, StopReason::Defect { .. });
            let first =
                current.is_none() || (is_defect && matches!(current, Some(StopReason::Restart { .. })));
            if first {
                // The runtime also ends when a program returns from `main`.
                let is_restart = matches!(reason, StopReason::Restart { .. });
                if !is_restart && !matches!(reason, StopReason::Shutdown | StopReason::RuntimeEnded) {
                    tracing::error!(%reason, "this node stops");
                }
                *current = Some(reason);
            }
            first
        });
    }

    /// Returns the reason, if the node has stopped.
    pub(crate) fn reason(&self) -> Option<StopReason> {
        self.0.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<StopReason>> {
        self.0.subscribe()
    }

    /// Waits until the node stops, and returns the reason.
    pub(crate) async fn stopped(&self) -> StopReason {
        let mut watch = self.subscribe();
        match watch.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or(StopReason::Shutdown),
            Err(_) => StopReason::Shutdown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_reason_stays() {
        let stop = Stop::new();
        assert_eq!(stop.reason(), None);
        stop.set(StopReason::Removed);
        stop.set(StopReason::Shutdown);
        assert_eq!(stop.reason(), Some(StopReason::Removed));
        assert_eq!(stop.stopped().await, StopReason::Removed);
    }
}
