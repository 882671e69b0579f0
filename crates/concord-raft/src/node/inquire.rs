//! The methods of a node for [inquiries](crate::consensus::inquiry).

use std::time::Duration;

use bytes::Bytes;
use concord_core::machine::Machine;

use super::Node;
use crate::consensus::inquiry::{self, InquiryError, Responder};
use crate::consensus::interface::{Consensus as _, LeaderRef};
use crate::ports::PeerAddress;
use crate::status::MemberStatus;

impl<M: Machine> Node<M> {
    /// Sets the function that answers the questions of other members. Only the first call has an effect.
    pub fn answer_inquiries(&self, responder: Responder) {
        self.inner.server.responder.get_or_init(|| responder);
    }

    /// Returns whether this node takes itself for the leader. This is cheaper than [`Node::status`].
    #[doc(hidden)]
    pub fn leads(&self) -> bool {
        self.inner.engine.leadership().borrow().leader == Some(LeaderRef::Local)
    }

    /// Asks another member a question. It needs no leader.
    ///
    /// # Errors
    ///
    /// Why the member gave no answer.
    pub async fn inquire(
        &self,
        member: &MemberStatus,
        question: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, InquiryError> {
        let peer = PeerAddress {
            node_id: Some(member.node_id),
            address: member.address.clone(),
        };
        inquiry::ask(&**self.inner.members.transport(), &peer, question, timeout).await
    }
}
