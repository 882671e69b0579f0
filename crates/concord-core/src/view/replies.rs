//! The replies that the store remembers under idempotency keys.

use super::ReadView;
use crate::idempotency::{IdempotencyKey, Remembered};
use crate::ids::Timestamp;
use crate::policy::PrincipalId;

/// A younger reply is never old, even if the store has no other one.
const OLD_REPLY_MS_MIN: u64 = 1_000;

impl ReadView {
    /// Returns the highest number in a series of idempotency keys that the store remembers for this sender, or else 0. Also
    /// returns whether that reply is old: the store has kept it for more than half as long as its oldest one.
    ///
    /// A key of the series begins with `series` and its number, in eight bytes and big endian. Number 0 may also be `first`.
    #[doc(hidden)]
    #[must_use]
    pub fn last_numbered_key(
        &self,
        sender: PrincipalId,
        series: &IdempotencyKey,
        first: &IdempotencyKey,
    ) -> (u64, bool) {
        let (replies, prefix) = (&self.state.idempotency, series.name(sender));
        let is_old = |cell: &[u8]| self.is_old_reply(Remembered::stored(cell).at);
        let Some((name, cell)) = replies.prefix(&prefix).next_back() else {
            let cell = replies.get(&first.name(sender));
            return (0, cell.is_some_and(|cell| is_old(&cell)));
        };
        let number = name.get(prefix.len()..).and_then(<[u8]>::first_chunk);
        (number.copied().map_or(0, u64::from_be_bytes), is_old(&cell))
    }

    fn is_old_reply(&self, at: Timestamp) -> bool {
        let age_ms = |at| self.state.now.since(at).get();
        let oldest_ms = self.state.oldest_reply.map_or(0, age_ms);
        age_ms(at) > OLD_REPLY_MS_MIN.max(oldest_ms / 2)
    }
}
