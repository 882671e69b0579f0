//! Finishes the work that a short run would otherwise begin and abandon each time (I37).
//!
//! Not here: deciding what is due. Snapshots, the archive and the schedule of backups each do that themselves.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};

use super::LocalNode;
use crate::requests::authorizer::Caller;

/// How long overdue work may delay the end of a process.
const OVERDUE_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the lines of the audit log may take to reach the disk.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(2);

impl LocalNode {
    /// Returns when the backup, the base, the merge and the snapshot that are due exist, and the archive and the audit
    /// log have all writes so far. Work that fails is left to the next run.
    #[doc(hidden)]
    #[inline(never)]
    pub fn finish_overdue(&self) -> BoxFuture<'static, ()> {
        let node = self.on_behalf_of(Caller::Embedder);
        async move {
            node.finish_files().await;
            node.service().audit().probe(AUDIT_TIMEOUT).await;
        }
        .boxed()
    }

    /// Says that another process continues at once. The stop then leaves overdue work to that process.
    #[doc(hidden)]
    pub fn leave_overdue(&self) {
        self.running().finishes_overdue.store(false, Ordering::Relaxed);
    }

    /// I37: the first step of the stop of a node that may have run only for a moment.
    pub(super) async fn finish_before_stop(&self) {
        if self.running().finishes_overdue.swap(false, Ordering::Relaxed) {
            self.on_behalf_of(Caller::Embedder).finish_files().boxed().await;
        }
    }

    async fn finish_files(&self) {
        let (backups, node) = (self.service().backups(), self.service().node());
        // The members of a cluster run for long, and others replace one that stops.
        if node.only_reads() || node.status().members.len() != 1 || node.is_waiting() {
            return;
        }
        let work = async {
            self.finish_backup().await;
            if let Some(archive) = backups.archive().filter(|_| node.may_archive()) {
                archive.finish_upkeep(backups.is_bucket).await;
            }
            // Last, because the log keeps what the archive lacks.
            node.finish_snapshot().boxed().await;
        };
        let mut stopped = node.stopped();
        tokio::select! {
            biased;
            // A node that has failed does no further work.
            () = stopped.wait_for(Option::is_some).map(drop) => {}
            _ = tokio::time::timeout(OVERDUE_TIMEOUT, work) => {}
        }
    }
}
