//! The tasks in which the engine answers the calls of one connection, or serves its stream.

use concord_raft::tasks;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The tasks of one connection. They outlast the connection, because their effects may matter, but not the listener.
#[derive(Debug)]
pub(crate) struct Work {
    tasks: TaskTracker,
    cancel: CancellationToken,
}

impl Work {
    /// `listener` is cancelled when the listener stops.
    pub(crate) fn new(listener: &CancellationToken) -> Self {
        Self {
            tasks: TaskTracker::new(),
            cancel: listener.clone(),
        }
    }

    /// Starts a task, in the same task group as the connection.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let cancel = self.cancel.clone();
        tasks::spawn(self.tasks.track_future(async move {
            tokio::select! {
                biased; // the engine must not mistake the end of the listener for that of its peer
                () = cancel.cancelled() => {}
                () = task => {}
            }
        }));
    }

    /// Waits until all tasks have ended.
    pub(crate) async fn finish(self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}
