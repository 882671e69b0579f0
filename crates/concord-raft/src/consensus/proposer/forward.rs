//! The forward stream: receives groups from another node's proposer and returns the replies in order.
//!
//! The stream ends as soon as this node is no longer the leader. The other node keeps its requests, finds the new
//! leader and sends them again there.

use std::fmt;

use bytes::Bytes;
use concord_core::batch::Group;
use concord_core::machine::Machine;
use tokio::sync::mpsc;

use super::frame;
use crate::consensus::message::{self, Empty, Refusal};
use crate::limits;
use crate::ports::Duplex;

/// The replies to one forwarded group. `None` means that this stream will not deliver any.
pub(super) type ForwardedReplies<M> = Option<Vec<<M as Machine>::Reply>>;

/// A group from another node, waiting for its place in an entry.
pub(super) struct ForwardedGroup<M: Machine> {
    pub(super) group: Group,
    /// The total size of its requests.
    pub(super) request_bytes: usize,
    /// Receives the outcomes of one stream's groups, in the order of the groups.
    pub(super) replies: mpsc::UnboundedSender<ForwardedReplies<M>>,
}

impl<M: Machine> fmt::Debug for ForwardedGroup<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} forwarded requests", self.group.requests.len())
    }
}

/// Serves one stream until it ends. See [`super::Proposer::serve`].
pub(super) async fn serve<M: Machine>(task: mpsc::Sender<ForwardedGroup<M>>, duplex: Duplex) {
    let Duplex { sender, mut receiver } = duplex;
    // The channel itself is unbounded. It holds one message for each group in flight, and their number is limited.
    let (replies_in, mut replies) = mpsc::unbounded_channel::<ForwardedReplies<M>>();
    let mut in_flight = 0_usize;
    loop {
        tokio::select! {
            biased;
            // Answers first: they complete work in progress and make room for more.
            outcome = replies.recv() => {
                let Some(Some(outcome)) = outcome else { return };
                in_flight = in_flight.saturating_sub(1);
                for message in frame::encode_replies::<M>(&outcome) {
                    if sender.send(message).await.is_err() {
                        return;
                    }
                }
            }
            // The task has ended and drops its groups.
            () = task.closed() => return,
            message = receiver.recv(), if in_flight < limits::FORWARDED_GROUPS_PER_PEER_MAX => {
                let Some(message) = message else { return };
                let Some(group) = admit(message, &replies_in) else { return };
                if task.send(group).await.is_err() {
                    return;
                }
                in_flight += 1;
            }
        }
    }
}

fn admit<M: Machine>(
    message: Bytes,
    replies: &mpsc::UnboundedSender<ForwardedReplies<M>>,
) -> Option<ForwardedGroup<M>> {
    match frame::decode_group(message) {
        Ok(group) => Some(ForwardedGroup {
            request_bytes: group.requests.iter().map(Bytes::len).sum(),
            group,
            replies: replies.clone(),
        }),
        Err(error) => {
            tracing::warn!(%error, "forward stream closed");
            None
        }
    }
}

/// Returns why the leader's node rejects groups from this node, if the message contains a refusal instead of replies.
pub(super) fn refusal(message: &Bytes) -> Option<Refusal> {
    message::decode_answer::<Empty>(message).ok()?.err()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::fake::{Tally, TallyReply};

    #[test]
    fn a_refusal_is_no_damaged_message() {
        let refused = Refusal::for_good("node 4 was removed");
        let message = message::encode_answer::<Empty>(&Err(refused.clone()));
        assert_eq!(refusal(&message), Some(refused));
        let replies = frame::encode_replies::<Tally>(&[TallyReply::Stale]);
        assert_eq!(replies.iter().find_map(refusal), None);
    }
}
