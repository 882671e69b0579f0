//! Tells a supervisor whether this node works or hangs, so that it can restart a process that hangs.
//!
//! Only what a restart repairs counts. A node works while it has no leader or no majority, and while it waits for a disk
//! that does not complete a write. An entry that takes long to apply would take as long after a restart.

use std::pin::pin;
use std::time::Duration;

use concord_core::machine::Machine;

use super::Node;
use super::stalled_disk::STALLED_AFTER;

/// The interval between two checks of the disk while consensus does not answer.
const LOOK: Duration = Duration::from_secs(1);

impl<M: Machine> Node<M> {
    /// Returns `true` as soon as consensus has handled a message, and `false` if the node has stopped. Does not return
    /// while the node hangs.
    pub async fn is_working(&self) -> bool {
        let engine = &self.inner.engine;
        let raft = engine.raft.clone();
        let answer = engine
            .tasks
            .scope(async move { raft.with_raft_state(|_| ()).await.is_ok() });
        is_working(answer, || self.inner.log.busy_for() >= STALLED_AFTER).await
    }
}

/// Consensus waits for the disk when it stores a vote, so it may not answer while the disk is stalled.
async fn is_working(answer: impl Future<Output = bool>, is_disk_stalled: impl Fn() -> bool) -> bool {
    let mut answer = pin!(answer);
    loop {
        tokio::select! {
            biased;
            is_working = &mut answer => return is_working,
            () = tokio::time::sleep(LOOK) => if is_disk_stalled() { return true },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::timeout;

    use super::*;

    const LONG: Duration = Duration::from_secs(3_600);

    #[tokio::test(start_paused = true)]
    async fn a_node_hangs_if_consensus_does_not_answer_and_the_disk_works() {
        assert!(timeout(LONG, is_working(pending(), || false)).await.is_err());
        assert_eq!(timeout(LONG, is_working(pending(), || true)).await, Ok(true));
        for answer in [true, false] {
            let is_working = is_working(ready(answer), || false);
            assert_eq!(timeout(LONG, is_working).await, Ok(answer));
        }
    }
}
