//! The methods of a node for [checksums of the state](crate::consensus::checksum).

use concord_core::machine::Machine;
use tokio::sync::watch;

use super::Node;
use crate::consensus::checksum::{MARKER, StateChecksum};

impl<M: Machine> Node<M> {
    /// Makes all members compute the checksum of their state at one new entry. Returns `true` when this node has applied
    /// that entry, and `false` if it does not lead. Without a quorum it waits; drop the future to cancel it.
    pub async fn request_checksums(&self) -> bool {
        let engine = &self.inner.engine;
        match engine.leading_since() {
            Some(term) => engine.append_in(term, &MARKER).await.is_ok(),
            None => false,
        }
    }

    /// Returns a receiver of this node's latest checksum.
    pub fn checksum(&self) -> watch::Receiver<Option<StateChecksum>> {
        self.inner.engine.checksums.subscribe()
    }

    /// Stops the node because its state is wrong, and marks its directory so that no node starts with it. The files
    /// stay. [`crate::lifecycle::repair::set_aside`] lets the node return with the data of its cluster.
    pub async fn reject_state(&self, reason: String) {
        let engine = &self.inner.engine;
        engine.stop.set(engine.history.mark_outdated(reason).await);
    }
}
