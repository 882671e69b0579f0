//! Checks that a snapshot belongs to the history that is applied on this node.
//!
//! A leader whose log begins late sends a snapshot, which does not contain the history behind it. Before the snapshot
//! replaces the local state, the receiver asks the leader for the term of the last entry that is committed here.

use std::time::Duration;

use concord_core::codec::DecodeError;
use concord_core::machine::Machine;
use openraft::async_runtime::WatchReceiver;

use super::CopyDetector;
use crate::consensus::adapter::serve::Raft;
use crate::consensus::message::wire::{Reader, Writer};
use crate::consensus::message::{self, Body, Kind, Refusal};
use crate::ports::{Lane, PeerAddress, Transport};
use crate::types::log_id;

/// How long the leader may take to answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks for the term of the committed entry at a log index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TermOf(pub(crate) u64);

/// The answer to [`TermOf`]. `None` means that the term is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CommittedTerm(pub(crate) Option<u64>);

impl Body for TermOf {
    fn write(&self, out: &mut Writer) {
        out.u64(self.0);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let index = reader.u64()?;
        // Later releases may add fields at the end: the two members can have different releases.
        reader.skip_rest();
        Ok(Self(index))
    }
}

impl Body for CommittedTerm {
    fn write(&self, out: &mut Writer) {
        out.option(self.0.as_ref(), |out, term| out.u64(*term));
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let term = reader.option(Reader::u64)?;
        reader.skip_rest();
        Ok(Self(term))
    }
}

impl CopyDetector {
    /// Answers a member that is about to receive a snapshot from this node.
    pub(crate) fn answer(&self, asked: TermOf) -> CommittedTerm {
        CommittedTerm(self.terms.of(asked.0))
    }

    /// Stops the node if a leader is about to send a snapshot from a different history.
    pub(crate) async fn check_origin<M: Machine>(
        &self,
        raft: &Raft<M>,
        transport: &dyn Transport,
        leader: &PeerAddress,
    ) -> Result<(), Refusal> {
        let committed = raft.metrics().borrow_watched().local_committed;
        let Some(own) = committed.filter(|own| !crate::consensus::adopted::is_position(own)) else {
            return Ok(());
        };
        let request = message::encode(Kind::TermOf, &TermOf(own.index));
        let answer = match transport.call(leader, Lane::Forward, request, ASK_TIMEOUT).await {
            Ok(answer) => answer,
            // The leader may have moved, and only the snapshot tells this node its new address.
            Err(error) => {
                tracing::warn!(
                    %error,
                    "cannot compare the history of the leader's snapshot with the entries applied here"
                );
                return Ok(());
            }
        };
        match message::decode_answer::<CommittedTerm>(&answer) {
            Ok(Ok(CommittedTerm(Some(term)))) if term != own.leader_id.term => {
                let id = leader.node_id.map_or(0, |id| id.get());
                Err(self.diverged(id, own, log_id(term, own.index)))
            }
            Ok(Ok(CommittedTerm(_))) => Ok(()),
            Ok(Err(refusal)) => Err(refusal),
            Err(error) => Err(Refusal::for_good(error.to_string())),
        }
    }
}
