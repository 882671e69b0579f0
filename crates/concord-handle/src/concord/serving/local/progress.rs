//! Withholds the progress notifications of an embedded watch while its node has no cluster.
//!
//! Such a node receives no changes, so a notification would make a stale feed look current. The watch stays open, because
//! the application has no other node to turn to. The interfaces end the watches of their clients instead.

use std::task::{Context, Poll, ready};

use concord_node::WeakNode;
use concord_node::watch::Watcher;
use concord_query::watch::WatchBatch;
use futures::{FutureExt as _, StreamExt as _};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use super::Local;
use crate::error::Error;

/// Passes the batches of a watcher on, but a progress notification only if the node has its cluster.
pub(super) struct ProgressCheck {
    node: WeakNode,
    /// Returns a notification if the leader answers. A task, so that a watcher which nobody polls keeps no node running.
    probe: Option<JoinHandle<Option<WatchBatch>>>,
    /// A watcher can be polled on any thread.
    runtime: Handle,
}

impl ProgressCheck {
    pub(super) fn new(local: &Local) -> Self {
        Self {
            node: local.downgrade(),
            probe: None,
            runtime: Handle::current(),
        }
    }

    pub(super) fn poll_next(
        &mut self,
        watcher: &mut Watcher,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<WatchBatch, Error>>> {
        while let Poll::Ready(next) = watcher.poll_next_unpin(context) {
            let passed = match next {
                Some(Ok(batch)) if batch.is_progress() => self.check(batch).map(|batch| Some(Ok(batch))),
                other => Some(other),
            };
            if let Some(passed) = passed {
                // The notification of a probe has an earlier position, so it must not follow.
                self.probe = None;
                return Poll::Ready(passed);
            }
        }
        let Some(probe) = &mut self.probe else {
            return Poll::Pending;
        };
        let confirmed = ready!(probe.poll_unpin(context));
        self.probe = None;
        match confirmed {
            Ok(Some(batch)) => Poll::Ready(Some(Ok(batch))),
            // The timer of the watcher wakes the task for the next attempt.
            Ok(None) | Err(_) => Poll::Pending,
        }
    }

    /// Returns the notification if it needs no probe.
    fn check(&mut self, progress: WatchBatch) -> Option<WatchBatch> {
        let local = Local(self.node.upgrade()?);
        if local.reason_to_ask_leader().is_none() {
            return Some(progress);
        }
        if self.probe.is_none() {
            let probe = async move { local.check_has_cluster().await.is_ok().then_some(progress) };
            self.probe = Some(self.runtime.spawn(probe));
        }
        None
    }
}
