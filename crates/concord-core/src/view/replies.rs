//! The replies that the store remembers under idempotency keys.

use bytes::Bytes;

use super::ReadView;
use crate::idempotency::{IdempotencyKey, Remembered};
use crate::policy::PrincipalId;
use crate::reply::Reply;

/// A younger reply is never old, even if the store has no other one.
const OLD_REPLY_MS_MIN: u64 = 1_000;

impl ReadView {
    /// Finds the greatest remembered idempotency key of a sender that begins with `prefix`. Returns the rest of that key.
    #[doc(hidden)]
    #[must_use]
    pub fn last_idempotency_key(&self, sender: PrincipalId, prefix: &IdempotencyKey) -> Option<&[u8]> {
        let prefix = prefix.name(sender);
        let (name, _) = self.state.idempotency.prefix(&prefix).next_back()?;
        name.get(prefix.len()..)
    }

    /// Returns the reply that a sender has got under an idempotency key, and whether it is old: the store has kept it for more
    /// than half as long as its oldest reply.
    #[doc(hidden)]
    #[must_use]
    pub fn remembered_reply(&self, sender: PrincipalId, key: &IdempotencyKey) -> Option<(Reply, bool)> {
        let cell = self.state.idempotency.get(&key.name(sender))?;
        let Remembered { at, reply, .. } = Remembered::stored(&cell);
        let age_ms = |at| self.state.now.since(at).get();
        let oldest_ms = self.state.oldest_reply.map_or(0, age_ms);
        let is_old = age_ms(at) > OLD_REPLY_MS_MIN.max(oldest_ms / 2);
        Some((Reply::decode(&Bytes::copy_from_slice(reply)).ok()?, is_old))
    }
}
