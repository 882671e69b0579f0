//! Tells how current the state of a node is, and ends the waits of clients when their node has lost its cluster.
//!
//! Such a node receives no changes. Its silence must not tell a client that nothing has changed.

use std::time::Duration;

use concord_core::options::{ReadConsistency, ReadPlan};

use super::{Concord, by_backend, call};
use crate::error::Error;
use crate::limits::{CUT_OFF_WAIT_INTERVAL, OBSERVER_SEARCH_TIMEOUT};

/// # Reads without a quorum
impl Concord {
    /// Returns about how long ago the node was last known to have every write. So this is the age of an `eventual` read.
    ///
    /// It needs no quorum. In a working cluster, it is about a second or less. A node that has not reached a leader since its
    /// start reports the time since the last entry that it has applied, by its wall clock.
    ///
    /// # Errors
    ///
    /// `unauthorized`. A remote handle also has the errors of its connection.
    pub async fn staleness(&self) -> Result<Duration, Error> {
        call::staleness(self).await
    }

    /// Sends a read that needs a quorum and a valid token, but no permission. It counts for no quota.
    #[doc(hidden)]
    pub async fn check_answers(&self, timeout: Duration) -> Result<(), Error> {
        let plan = ReadPlan::new(ReadConsistency::Leader, timeout);
        call::write_position(self, plan).await.map(drop)
    }

    /// Directs the next `eventual` reads of a remote handle to a node that has a cluster, if one answers soon.
    #[doc(hidden)]
    pub async fn prefer_node_with_cluster(&self) {
        if self.is_remote() {
            // The handle first asks the node that has answered last. The read itself reports any error that matters.
            drop(
                self.check_answers(self.request_timeout().min(OBSERVER_SEARCH_TIMEOUT))
                    .await,
            );
        }
    }

    /// Fails with `not_ready` if the node has lost its cluster. Call it before you tell a client that nothing has changed.
    #[doc(hidden)]
    pub async fn check_has_cluster(&self) -> Result<(), Error> {
        by_backend! { self.answering(),
            local => local.check_has_cluster().await,
            // The server checks the reads and the watches of a remote handle.
            _ => Ok(()),
        }
    }

    /// Returns `false` if the node of this process knows that a request would only wait for its timeout.
    pub(crate) fn may_reach_cluster(&self) -> bool {
        by_backend!(self.answering(), local => local.check_not_cut_off().is_ok(), _ => true)
    }

    /// Returns whether the node of this process answers an `eventual` read now.
    pub(crate) fn answers_from_own_data(&self) -> bool {
        by_backend! { self.answering(),
            local => {
                let plan = ReadPlan::new(ReadConsistency::Eventual, Duration::ZERO);
                local.service().node().peek_now(&plan, |_| Some(())).is_some()
            },
            _ => false,
        }
    }

    /// Waits on behalf of a client. Fails with `not_ready` if the node loses its cluster first.
    #[doc(hidden)]
    pub async fn unless_cut_off<T>(&self, wait: impl Future<Output = T>) -> Result<T, Error> {
        let cut_off = async {
            loop {
                tokio::time::sleep(CUT_OFF_WAIT_INTERVAL).await;
                // Boxed, so that a request is small while it waits.
                if let Err(error) = Box::pin(self.check_has_cluster()).await {
                    return error;
                }
            }
        };
        tokio::select! {
            biased;
            // A result that is ready counts.
            done = wait => Ok(done),
            error = cut_off => Err(error),
        }
    }
}
