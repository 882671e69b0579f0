//! The methods of a node for the choice of the voters.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use concord_core::machine::Machine;

use super::Node;
use crate::config::VoterSettings;
use crate::consensus::message::admin::MembershipChange;
use crate::error::{MembershipError, StartError};

/// Takes back the announcement of a stop when a node has failed to leave, or the caller has given up.
struct Leaving<'a, M: Machine>(&'a Node<M>);

impl<M: Machine> Drop for Leaving<'_, M> {
    fn drop(&mut self) {
        let mut own = self.0.inner.members.own.lock();
        own.stops = own.stops.saturating_sub(1);
    }
}

impl<M: Machine> Node<M> {
    /// Sets what this node states about the voters, and how it chooses them as the leader. Call it before
    /// [`Node::form`].
    ///
    /// # Errors
    ///
    /// Returns [`StartError::InvalidConfig`] with the name of the invalid setting.
    pub fn configure_voters(&self, settings: VoterSettings) -> Result<(), StartError> {
        settings.check().map_err(crate::config::broken_rule)?;
        self.inner.members.own.lock().settings = settings;
        Ok(())
    }

    /// Announces the size of a state that fits into the memory of this node. With less than
    /// [`Machine::capacity_needed`], the node gets no vote.
    pub fn announce_capacity(&self, bytes: Option<u64>) {
        self.inner.members.own.lock().capacity_bytes = bytes;
    }

    /// Announces the memory of this node. It decides whether the state stays in use while a snapshot is loaded. `None`,
    /// the default: all memory that the process may use.
    pub fn announce_memory(&self, bytes: Option<u64>) {
        self.inner.engine.snapshots.note_memory_bytes(bytes);
    }

    /// Announces that [`Node::shutdown`] will follow. The node gets no vote from now on, and a standby may take its own.
    pub fn announce_stop(&self) {
        let mut own = self.inner.members.own.lock();
        own.stops = own.stops.saturating_add(1);
    }

    /// Sets the number of voters for the whole cluster: 3, 5 or 7. With `None`, every member votes. The leader changes
    /// the voters afterwards.
    ///
    /// # Errors
    ///
    /// Returns [`MembershipError::Invalid`] for another number, and before machine version 5.
    pub async fn set_voters(&self, count: Option<u8>) -> Result<(), MembershipError> {
        if self.inner.engine.record().is_none() {
            let reason =
                "a number of voters needs machine version 5: upgrade or start all members".to_owned();
            return Err(MembershipError::Invalid { reason });
        }
        self.inner
            .members
            .change(MembershipChange::SetVoters(count))
            .await
    }

    /// Gives the vote of this node to a standby, if there is one, and removes the node from its cluster for good.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Node::remove`].
    pub async fn leave(&self) -> Result<(), MembershipError> {
        self.announce_stop();
        let _leaving = Leaving(self);
        self.inner.members.hand_vote_over().await;
        self.remove(self.inner.engine.node_id).await
    }

    /// Returns the counter of the absent members that this node has removed or forgotten as the leader.
    pub fn removals(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.inner.members.removals)
    }
}
