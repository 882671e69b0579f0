//! What a handle remembers of the indexes of its tables, to check rows and lookups without a request.

use std::any::type_name;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use concord_core::key::Key;
use concord_core::value::Value;
use concord_value::row::presence;
use parking_lot::RwLock;
use serde::Serialize;

use super::Concord;
use super::index_guard::{Guard, Written};
use super::index_value::Content;
use crate::error::Error;

#[derive(Default)]
pub(super) struct TableIndexes {
    /// Whether `guards` has an entry, so that most writes need no lock.
    has_guards: AtomicBool,
    guards: RwLock<BTreeMap<String, Guard>>,
}

impl Concord {
    /// Sets what [`Concord::check_row`] checks for an index.
    pub(super) fn guard_index(&self, index: &str, guard: Guard) {
        let known = &self.background().table_indexes;
        let mut guards = known.guards.write();
        match guard.is_empty() {
            true => guards.remove(index),
            false => guards.insert(index.to_owned(), guard),
        };
        known.has_guards.store(!guards.is_empty(), Ordering::Release);
    }

    /// Rejects a row that a unique index of its table would ignore. `value` is its stored form.
    #[inline]
    pub(crate) fn check_row<T: Serialize>(&self, key: &Key, value: &Value, row: &T) -> Result<(), Error> {
        let known = &self.background().table_indexes;
        if !known.has_guards.load(Ordering::Acquire) {
            return Ok(());
        }
        known.check_row(&Written {
            key,
            value,
            type_name: type_name::<T>(),
            presence: &|path| presence(row, path),
        })
    }

    /// Rejects a lookup with a `Time` for a field that the type of its table stores as text.
    pub(super) fn check_times(&self, index: &str, values: Content) -> Result<(), Error> {
        if !values.has_time() {
            return Ok(());
        }
        let guards = self.background().table_indexes.guards.read();
        guards
            .get(index)
            .map_or(Ok(()), |guard| guard.check_times(index, values))
    }
}

impl TableIndexes {
    fn check_row(&self, row: &Written<'_>) -> Result<(), Error> {
        let guards = self.guards.read();
        guards
            .iter()
            .try_for_each(|(index, guard)| guard.check(index, row))
    }
}
