//! Keeps sequences from going back in a restore into a running cluster. Their numbers may be in use elsewhere.

use super::record_in;
use crate::record::RecordRef;
use crate::state::{State, VersionCell};
use crate::store::Store;
use crate::store::kv::stored_number;

/// The beginning of the key of a sequence. For a tenant it follows the namespace.
pub(crate) const SEQUENCE: &[u8] = b"sequence:";

impl Store {
    /// Gives the restored state each sequence of the state `before` that has issued more numbers.
    pub(super) fn keep_sequences(&mut self, before: &State) {
        let of_tenants = before
            .usage
            .iter()
            .map(|(namespace, _)| [namespace, b":", SEQUENCE].concat());
        for prefix in core::iter::once(SEQUENCE.to_vec()).chain(of_tenants) {
            for (key, cell) in before.live.prefix(&prefix) {
                let Some(record) = RecordRef::new(key, VersionCell::alone(cell)) else {
                    continue;
                };
                let Ok(issued) = stored_number(&record) else {
                    continue;
                };
                let restored = record_in(&self.state, key).map_or(Ok(0), |record| stored_number(&record));
                if restored.is_ok_and(|restored| restored < issued) {
                    self.transplant(key, Some((record.header(), record.stored().bytes())));
                }
            }
        }
    }
}
