//! Lets watchers share large values that they have decompressed, whatever their filters and rights. Otherwise one write
//! would take its size again for each watcher that waits for its client.

use std::collections::VecDeque;

use concord_core::Value;
use concord_query::watch::Page;
use parking_lot::Mutex;

use crate::limits::{ANSWER_SMALL_BYTES, VALUE_BYTES_MAX};

/// The values that were decompressed last, the newest at the end.
#[derive(Debug, Default)]
pub(super) struct SharedValues(Mutex<VecDeque<Value>>);

impl SharedValues {
    /// Replaces the large values of a page by equal ones that other watchers hold.
    pub(super) fn share(&self, page: &mut Page) {
        if page.bytes <= ANSWER_SMALL_BYTES {
            return;
        }
        for event in page.batches.iter_mut().flat_map(|batch| &mut batch.events) {
            for record in event.record.iter_mut().chain(&mut event.previous) {
                self.share_value(&mut record.value);
            }
        }
    }

    fn share_value(&self, value: &mut Value) {
        // A value that was not compressed is shared with the store.
        if value.bytes().len() <= ANSWER_SMALL_BYTES || !value.bytes().is_unique() {
            return;
        }
        let mut kept = self.0.lock();
        kept.retain(|other| !other.bytes().is_unique());
        if let Some(equal) = kept.iter().find(|other| **other == *value) {
            *value = equal.clone();
            return;
        }
        // An event has at most two values.
        while kept.len() > 1 && kept.iter().map(|other| other.bytes().len()).sum::<usize>() > VALUE_BYTES_MAX
        {
            kept.pop_front();
        }
        kept.push_back(value.clone());
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_share_their_memory_while_a_watcher_holds_them() {
        let shared = SharedValues::default();
        let read = |byte: u8| {
            let mut value = Value::binary(vec![byte; 2 * ANSWER_SMALL_BYTES]);
            shared.share_value(&mut value);
            value.into_bytes()
        };
        let values = [1, 2, 1].map(read);
        assert!(values[0].as_ptr() == values[2].as_ptr() && values[0] != values[1]);
        drop(values);
        drop(read(3));
        assert_eq!(shared.0.lock().len(), 1);
    }
}
