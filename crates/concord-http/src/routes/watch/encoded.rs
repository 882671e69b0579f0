//! Lets the watchers that receive the same events share one encoding of them.
//!
//! Each thread keeps its last small batch. A watcher gets these bytes only if its own batch, which was read with its own
//! rights and options, is equal in all fields.

use std::cell::RefCell;

use bytes::Bytes;
use concord_query::watch::WatchBatch;

/// The largest encoding that a thread keeps.
const KEPT_BYTES_MAX: usize = 16 << 10;

thread_local! {
    static LAST: RefCell<Option<(WatchBatch, Bytes)>> = const { RefCell::new(None) };
}

/// Returns the result of `encode`, which must depend on nothing but the batch.
pub(super) fn shared(batch: WatchBatch, encode: fn(&WatchBatch) -> Bytes) -> Bytes {
    LAST.with_borrow_mut(|last| {
        if let Some((_, bytes)) = last.as_ref().filter(|(known, _)| *known == batch) {
            return bytes.clone();
        }
        let bytes = encode(&batch);
        *last = (bytes.len().max(batch.size_bytes()) <= KEPT_BYTES_MAX).then(|| (batch, bytes.clone()));
        bytes
    })
}

#[cfg(test)]
mod tests {
    use concord_core::view::ChangeKind;
    use concord_core::{Key, Revision};
    use concord_query::watch::{Position, WatchEvent};

    use super::*;

    fn encoded(keys: &[&'static str]) -> Bytes {
        let revision = Revision::new(7);
        let event = |key: &&'static str| WatchEvent {
            kind: ChangeKind::Delete,
            key: Key::new(*key).unwrap(),
            revision,
            record: None,
            previous: None,
        };
        let batch = WatchBatch {
            revision,
            events: keys.iter().map(event).collect(),
            position: Position::behind(revision),
            orders: Vec::new(),
        };
        shared(batch, |batch| format!("{batch:?}").into())
    }

    #[test]
    fn only_equal_and_small_batches_share_their_bytes() {
        let all = encoded(&["open", "secret"]);
        assert_eq!(encoded(&["open", "secret"]).as_ptr(), all.as_ptr());
        assert!(encoded(&["open"]).len() < all.len());
        assert!(encoded(&["open"; 1_000]).is_unique());
    }
}
