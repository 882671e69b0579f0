//! What the answers of the servers have shown: their cluster and its newest revision.

use std::sync::atomic::{AtomicU64, Ordering};

use concord_core::Revision;
use concord_core::error::{CURRENT_REVISION, Error, ErrorKind};
use parking_lot::Mutex;
use tokio::sync::watch;

/// The cluster behind the endpoints, as far as its answers show it.
#[derive(Default)]
pub(crate) struct Observed {
    id: Mutex<Option<u128>>,
    /// How often the id has changed.
    changes: watch::Sender<u64>,
    revision: AtomicU64,
}

impl Observed {
    pub(crate) fn revision(&self) -> Revision {
        Revision::new(self.revision.load(Ordering::Relaxed))
    }

    /// Records the revision of a server. Concurrent calls only read, as long as it does not change.
    pub(crate) fn saw(&self, revision: Revision) {
        if self.revision() < revision {
            self.revision.fetch_max(revision.get(), Ordering::Relaxed);
        }
    }

    /// Records the cluster of a response, before its answers are delivered. Returns whether it is another one.
    pub(crate) fn saw_cluster(&self, id: u128, revision: Revision) -> bool {
        let mut known = self.id.lock();
        let Some(before) = known.replace(id).filter(|before| *before != id) else {
            return false;
        };
        self.revision.store(revision.get(), Ordering::Relaxed);
        self.changes.send_modify(|changes| *changes += 1);
        drop(known);
        tracing::warn!("the endpoints now answer for cluster {id:032x}, not for cluster {before:032x}");
        true
    }

    pub(crate) fn cluster_id(&self) -> Option<u128> {
        *self.id.lock()
    }

    pub(crate) fn changes(&self) -> u64 {
        *self.changes.borrow()
    }

    /// Completes when the cluster has changed more often than `changes`.
    pub(crate) async fn changed(&self, changes: u64) -> Error {
        // The sender is a part of `self`, so the wait cannot fail.
        drop(self.changes.subscribe().wait_for(|now| *now != changes).await);
        self.other_cluster()
    }

    pub(crate) fn other_cluster(&self) -> Error {
        let message = "another cluster now answers at the endpoints: read the current state, then watch the \
                       changes after its revision";
        Error::new(ErrorKind::FutureRevision, message)
            .with("reason", "other_cluster".to_owned())
            .with(CURRENT_REVISION, self.revision().get())
            .at_revision(self.revision())
    }
}
