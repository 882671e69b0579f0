//! What a handle remembers of the indexes of its tables, to check rows and lookups without a request.

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};

use concord_core::index::IndexName;
use concord_core::key::{Key, KeyRange};
use concord_core::options::ReadPlan;
use concord_core::value::Value;
use concord_core::view::IndexRequest;
use concord_value::row::presence;
use parking_lot::RwLock;
use serde::Serialize;

use super::index_guard::{Guard, Written};
use super::index_value::Content;
use super::text_times::{Asker, PROBED_PARTS_MAX, Subject};
use super::{Concord, LookupPage, Operation};
use crate::error::{Error, ErrorKind};

/// The most facts of each kind that a handle remembers of indexes.
const COVERED_MAX: usize = 1_024;

#[derive(Default)]
pub(super) struct TableIndexes {
    /// Whether `guards` has an entry, so that most writes need no lock.
    has_guards: AtomicBool,
    guards: RwLock<BTreeMap<String, Guard>>,
    /// The indexes and prefixes for which a lookup without rows is no mistake.
    covered: RwLock<BTreeSet<(IndexName, String)>>,
    /// The fields that need no further search for times as text.
    probed: RwLock<Vec<(Subject, Asker)>>,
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

    /// Returns the page of a table's lookup, unless it has no row because the index is that of another table.
    pub(super) fn if_index_covers<'a>(
        &'a self,
        prefix: &str,
        index: IndexName,
        plan: ReadPlan,
        page: LookupPage,
    ) -> Operation<'a, Result<LookupPage, Error>> {
        let mut keys = page.records.iter().map(|record| record.key.as_bytes());
        if keys.any(|key| key.starts_with(prefix.as_bytes())) {
            return Operation::ready(Ok(page));
        }
        let (covered, pair) = (
            &self.background().table_indexes.covered,
            (index, prefix.to_owned()),
        );
        if covered.read().contains(&pair) {
            return Operation::ready(Ok(page));
        }
        Operation::waiting(async move {
            let mut request = IndexRequest::range(pair.0.clone(), Bound::Unbounded, Bound::Unbounded);
            request.limit = 1;
            match self
                .lookup_rows(plan, request, KeyRange::prefix(pair.1.clone()), None)
                .await
            {
                Err(error) if error.kind() == ErrorKind::NotFound => return Err(error),
                Err(error) if self.is_passing(&error) => return Ok(page),
                // A caller that may not read the whole table cannot find out.
                Ok(_) | Err(_) => {}
            }
            let mut covered = covered.write();
            if covered.len() >= COVERED_MAX {
                covered.clear();
            }
            covered.insert(pair);
            Ok(page)
        })
    }
}

impl TableIndexes {
    pub(super) fn is_probed(&self, subject: &Subject, asker: &Asker) -> bool {
        let probed = self.probed.read();
        let parts = probed
            .iter()
            .filter(|known| known.0.has_field_of(subject) && known.1 == *asker);
        (1..)
            .zip(parts)
            .any(|(count, known)| known.0 == *subject || count >= PROBED_PARTS_MAX)
    }

    pub(super) fn note_probed(&self, subject: Subject, asker: Asker) {
        let mut probed = self.probed.write();
        if probed.len() >= COVERED_MAX {
            probed.clear();
        }
        probed.push((subject, asker));
    }

    fn check_row(&self, row: &Written<'_>) -> Result<(), Error> {
        let guards = self.guards.read();
        guards
            .iter()
            .try_for_each(|(index, guard)| guard.check(index, row))
    }
}
