//! Requests for a read index that go to a former leader.
//!
//! A node's reads learn of a new leader through a task, which a busy machine can delay. Tasks take no simulated time, so the
//! network imitates that delay.

use std::time::Duration;

use bytes::Bytes;
use concord_raft::ports::{Lane, TransportError};
use futures::FutureExt;
use futures::future::BoxFuture;

use super::{Attached, Network, address_of};

/// The version and the kind of a request for a read index with the state of its sender.
const READ_REQUEST: [u8; 2] = [1, 0x44];
/// A leader that needs no other voter answers within this time.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(5);

impl Network {
    /// Sends all such requests to this node, also over blocked links, until the network heals.
    pub(crate) fn misdirect_reads(&self, to: usize) {
        self.with(|net| net.reads_go_to = Some(to));
    }

    /// Makes a call, if it is one that goes to the former leader.
    pub(super) fn misdirected_call(
        &self,
        from: usize,
        request: &Bytes,
    ) -> Option<BoxFuture<'static, Result<Bytes, TransportError>>> {
        let to = self.with(|net| net.reads_go_to)?;
        if from == to || !request.starts_with(&READ_REQUEST) {
            return None;
        }
        let identity = self.attached(from)?.inbound.identity();
        let Attached { inbound, handle } = self.attached(to)?;
        self.with(|net| net.trace.mark("read index asked of a former leader"));
        let answer = handle.spawn(inbound.call(identity, Lane::Forward, request.clone()));
        let call = tokio::time::timeout(ANSWER_TIMEOUT, answer).map(move |outcome| match outcome {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(_)) | Err(_) => Err(TransportError::Interrupted {
                address: address_of(to),
            }),
        });
        Some(call.boxed())
    }
}
