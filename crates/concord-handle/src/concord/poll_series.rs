//! The idempotency keys of a series of polls, and how a node finds the present poll in its replica.
//!
//! All keys begin with the digest of the request and the number of their poll, so the greatest one belongs to the last poll.
//! Not here: the writes under these keys (`recipes::client`).

use concord_core::ids::Revision;
use concord_core::policy::PrincipalId;
use concord_core::reply::Reply;
use concord_core::view::ReadView;
use concord_core::{IdempotencyKey, OperationResult};

const EXIT: &[u8] = b"leave";

/// A series of polls, by the digest of its request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Series(pub(crate) [u8; 32]);

impl Series {
    /// Returns the key of the write that enters the queue.
    pub(crate) fn entry_key(self, number: u64) -> Vec<u8> {
        [self.0.as_slice(), &number.to_be_bytes()].concat()
    }

    /// Returns the key of the write that leaves the queue.
    pub(crate) fn exit_key(self, number: u64, token: Revision) -> Vec<u8> {
        [&self.entry_key(number), EXIT, &token.get().to_be_bytes()].concat()
    }

    /// Returns the key of the write that records the refusal of a poll. That poll is over, so the key has the next number.
    pub(crate) fn report_key(self, number: u64) -> Vec<u8> {
        [self.entry_key(number.saturating_add(1)).as_slice(), b"report"].concat()
    }

    /// Returns the number at which a request begins, and whether the store has an old reply for it. `first` is the entry key
    /// of poll 0. It may be the client's own key, whose reply may belong to another request.
    ///
    /// A key is used only after all earlier ones have failed, so any used key is a correct start. Repeating a poll counts against
    /// the rate of a tenant, so one that is known to be over is skipped.
    pub(crate) fn position(self, view: &ReadView, sender: PrincipalId, first: &[u8]) -> (u64, bool) {
        let key = |bytes: &[u8]| IdempotencyKey::new(bytes.to_vec()).ok();
        let reply = |sender, bytes: &[u8]| view.remembered_reply(sender, &key(bytes)?);
        let last = key(&self.0).and_then(|prefix| view.last_idempotency_key(sender, &prefix));
        let (number, rest) = match last.and_then(<[u8]>::split_first_chunk) {
            Some((number, rest)) => (u64::from_be_bytes(*number), rest),
            None => (0, &[][..]),
        };
        let entry = match number {
            0 => reply(sender, first),
            _ => reply(sender, &self.entry_key(number)),
        };
        let token = match &entry {
            Some((Reply::Txn { revision, outcome }, _)) if outcome.succeeded => Some(*revision),
            // The store may have forgotten the entry, but not the exit.
            Some(_) | None => rest.strip_prefix(EXIT).and_then(token_of),
        };
        // The node writes for a caller whose rate is spent.
        let node = PrincipalId::NOBODY;
        let is_over = match token {
            Some(token) => [sender, node].into_iter().any(|sender| {
                reply(sender, &self.exit_key(number, token)).is_some_and(|(exit, _)| has_deleted(&exit))
            }),
            None => reply(node, &self.report_key(number)).is_some(),
        };
        match is_over {
            true => (number.saturating_add(1), false),
            false => (number, entry.is_some_and(|(_, is_old)| is_old)),
        }
    }
}

fn token_of(bytes: &[u8]) -> Option<Revision> {
    Some(Revision::new(u64::from_be_bytes(bytes.try_into().ok()?)))
}

fn has_deleted(exit: &Reply) -> bool {
    matches!(exit, Reply::Txn { outcome, .. }
        if matches!(outcome.results.first(), Some(OperationResult::Txn(delete)) if delete.succeeded))
}
