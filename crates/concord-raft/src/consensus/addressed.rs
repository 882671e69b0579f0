//! Addresses messages of consensus to one data directory.
//!
//! A member that returns without its data keeps its node id and its address. So these do not show which directory answers,
//! and the sender's membership may have another one (I13):
//!
//! | the sender's membership has | it sends | answered by |
//! | --- | --- | --- |
//! | generation 0 | the plain message | generation 0 only: a node that has returned refuses plain messages |
//! | a later generation | the message with that store id | that directory only |
//!
//! A call is wrapped. A stream begins with one additional message.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use concord_core::codec::DecodeError;
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::consensus::message::wire::{Reader, Writer};
use crate::consensus::message::{self, Body, Kind, Refusal};
use crate::generation;
use crate::limits;
use crate::ports::{Duplex, Lane, PeerAddress, PeerIdentity, Transport, TransportError};

/// A message for one data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Addressed {
    store_id: u128,
    /// Empty at the beginning of a stream.
    message: Bytes,
}

impl Body for Addressed {
    fn write(&self, out: &mut Writer) {
        out.u128(self.store_id);
        out.bytes(&self.message);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            store_id: reader.u128()?,
            message: reader.bytes(limits::SMALL_FILE_BYTES)?,
        })
    }
}

/// Returns a transport whose messages only the directory with this store id answers.
pub(crate) fn towards(transport: &Arc<dyn Transport>, store_id: u128) -> Arc<dyn Transport> {
    let transport = Arc::clone(transport);
    if generation::of(store_id) == 0 {
        return transport;
    }
    Arc::new(Towards { transport, store_id })
}

#[derive(Debug)]
struct Towards {
    transport: Arc<dyn Transport>,
    store_id: u128,
}

fn wrap(store_id: u128, message: Bytes) -> Bytes {
    message::encode(Kind::Addressed, &Addressed { store_id, message })
}

impl Transport for Towards {
    fn call(
        &self,
        peer: &PeerAddress,
        lane: Lane,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        self.transport
            .call(peer, lane, wrap(self.store_id, request), timeout)
    }

    fn open(&self, peer: &PeerAddress, lane: Lane) -> BoxFuture<'static, Result<Duplex, TransportError>> {
        let (opening, address) = (self.transport.open(peer, lane), peer.address.clone());
        let first = wrap(self.store_id, Bytes::new());
        async move {
            let duplex = opening.await?;
            let sent = duplex.sender.send(first).await;
            sent.map_err(|_| TransportError::Interrupted { address })?;
            Ok(duplex)
        }
        .boxed()
    }

    fn is_gone(&self, peer: &PeerAddress) -> BoxFuture<'static, bool> {
        self.transport.is_gone(peer)
    }
}

/// Returns the message in a call if it is meant for this node's directory.
pub(crate) fn take(own: &PeerIdentity, request: &Bytes) -> Result<Bytes, Refusal> {
    let is_plain = message::kind_of(request) != Ok(Kind::Addressed);
    if is_plain && generation::of(own.store_id) == 0 {
        return Ok(request.clone());
    }
    match message::decode::<Addressed>(request) {
        // I13: the sender would count the answer for the directory in its membership.
        Ok(addressed) if !is_plain && addressed.store_id == own.store_id => Ok(addressed.message),
        Ok(_) | Err(_) => Err(Refusal::for_now(format!(
            "the message is meant for another data directory of node {}",
            own.node_id
        ))),
    }
}

/// Rejects a stream that is not meant for this node's directory. A node of generation 0 has nothing to check: the
/// additional message is neither an append request nor a part of a snapshot, so it ends the stream.
pub(crate) async fn check_stream(own: &PeerIdentity, duplex: &mut Duplex) -> Result<(), Refusal> {
    if generation::of(own.store_id) == 0 {
        return Ok(());
    }
    let first = duplex.receiver.recv().await;
    take(own, &first.unwrap_or_default()).map(drop)
}

#[cfg(test)]
mod tests {
    use concord_core::ids::NodeId;

    use super::*;
    use crate::consensus::message::Empty;

    /// I13: whichever generation the sender knows, no other one answers.
    #[test]
    fn only_the_directory_in_the_senders_membership_takes_a_message() {
        let stores = [(5, 0), (6, 1), (7, 1), (8, 2)].map(|(id, number)| generation::store_id(id, number));
        let vote = message::encode(Kind::Vote, &Empty);
        for (meant, answering) in stores
            .iter()
            .flat_map(|meant| stores.map(|other| (*meant, other)))
        {
            let sent = match generation::of(meant) {
                0 => vote.clone(),
                _ => wrap(meant, vote.clone()),
            };
            let own = PeerIdentity {
                node_id: NodeId::new(2),
                store_id: answering,
                cluster_id: Some(1),
            };
            assert_eq!(take(&own, &sent).ok(), (meant == answering).then(|| vote.clone()));
        }
    }
}
