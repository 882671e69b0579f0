//! Tables: the records of one type under one prefix. See [`Concord::table`].
//!
//! A table is only a view. The store has no schema, so other clients can write any value under the prefix.

mod any;
mod as_id;
pub mod base64;
mod counter;
mod cursor;
mod encode;
mod id;
mod keyed;
mod many;
mod migrate;
mod pages;
mod rows;
mod tenants;
#[cfg(test)]
mod tests;
mod time;
mod transaction;
mod watch;

use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::{LeaseId, Revision, Timestamp};
use concord_core::key::{Key, KeyRange};
use concord_core::options::{ReadConsistency, ReadPlan};
use concord_core::record::Record;
use concord_core::value::Value;
use concord_core::view::LookupKeys;
use concord_value::ToDoc as _;
use futures::StreamExt as _;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use self::any::parse_id;
pub use self::any::{AnyTable, TakesId};
pub use self::as_id::{AsId, IdPrefix};
pub use self::counter::Counter;
pub use self::cursor::RowCursor;
pub use self::id::Id;
pub use self::keyed::{KeyedRow, KeyedRows, KeyedTable};
pub use self::many::{Clear, Cleared};
pub use self::migrate::{Migrated, MigratedTenants};
pub use self::pages::{Listed, RowPage};
pub use self::rows::Rows;
pub use self::tenants::{
    EnsureTenantIndex, RowsOfTenants, TenantBatch, TenantEvent, TenantRow, TenantTable, TenantWatch,
    TenantWatcher,
};
pub use self::time::Time;
use self::transaction::Update;
pub(crate) use self::transaction::{Attempts, Completion, Edit, Holder};
pub use self::transaction::{Committed, Expiry, Tx, TxList, TxLookup};
#[cfg(feature = "embedded")]
pub(crate) use self::transaction::{only, too_many_parts};
pub use self::watch::{RowBatch, RowEvent, RowWatch, RowWatcher};
use crate::answer::Answer;
use crate::concord::{Concord, Delete, EnsureIndex, Lookup, Put, Query, Scan, Write};
use crate::error::Error;
use crate::shape::RowType;

/// The records of one type under one prefix: see [`Concord::table`].
///
/// It writes documents, and reads documents and text as [`ToDoc::parse`](crate::ToDoc::parse) does. A record that does
/// not fit `T` gives `invalid_value`, with its key and field.
pub struct Table<T> {
    concord: Concord,
    prefix: Arc<str>,
    plan: ReadPlan,
    row: PhantomData<fn() -> T>,
}

/// A record of a table or a mirror. Dereferences to its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Row<T> {
    /// The key without the prefix.
    pub id: String,
    /// The value.
    pub value: T,
    /// The revision at which the key was created.
    pub create_revision: Revision,
    /// The revision of the last write.
    pub mod_revision: Revision,
    /// The number of writes since the key was created; 1 for a new key.
    pub version: u64,
    /// When the key expires, by the cluster's clock, or `None` if it does not expire.
    pub expires_at: Option<Timestamp>,
    /// The lease to which the key is attached.
    pub lease: Option<LeaseId>,
}

impl<T: DeserializeOwned> Row<T> {
    /// Reads a record whose key starts with `prefix`.
    pub(crate) fn read(prefix: &str, record: &Record) -> Result<Self, Error> {
        Ok(Self {
            id: any::id_text(prefix, &record.key)?.to_owned(),
            value: record.parse().map_err(|error| rows::unreadable(record, error))?,
            create_revision: record.create_revision,
            mod_revision: record.mod_revision,
            version: record.version,
            expires_at: record.expires_at,
            lease: record.lease,
        })
    }
}

impl<T> Deref for Row<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

/// The options of reads, for all kinds of table.
macro_rules! read_levels {
    ($($plan:tt)+) => {
        /// Returns the table with this level for its reads, and for the start of a watch. Updates and transactions are
        /// always linearizable.
        #[must_use]
        pub fn consistency(&self, consistency: ReadConsistency) -> Self {
            let mut view = self.clone();
            view.$($plan)+.consistency = consistency;
            view
        }

        /// Returns the table with reads that need no quorum: see [`Get::eventual`](crate::read::Get::eventual).
        #[must_use]
        pub fn eventual(&self) -> Self {
            self.consistency(ReadConsistency::Eventual)
        }

        /// Returns the table with eventual reads that are at most this stale: see
        /// [`Get::max_staleness`](crate::read::Get::max_staleness).
        #[must_use]
        pub fn max_staleness(&self, bound: Duration) -> Self {
            let mut view = self.eventual();
            view.$($plan)+.max_staleness = Some(bound);
            view
        }

        /// Returns the table with reads that wait until the node has applied this revision.
        #[must_use]
        pub fn min_revision(&self, revision: Revision) -> Self {
            let mut view = self.clone();
            view.$($plan)+.min_revision = Some(revision);
            view
        }
    };
}
use read_levels;

impl<T> Table<T> {
    pub(crate) fn new(concord: &Concord, prefix: impl AsRef<str>) -> Self {
        Self {
            concord: concord.clone(),
            prefix: prefix.as_ref().into(),
            plan: concord.read_plan(),
            row: PhantomData,
        }
    }

    pub(crate) const fn concord(&self) -> &Concord {
        &self.concord
    }

    read_levels!(plan);

    /// Returns the key of a row, for transactions and other operations of the handle.
    pub fn key(&self, id: impl Display) -> String {
        rows::key(&self.prefix, id)
    }

    /// Deletes a row. Options and errors are those of [`Concord::delete`].
    pub fn delete(&self, id: impl Display) -> Write<'_, Delete> {
        self.concord.delete(self.key(id))
    }

    /// Does [`Concord::ensure_index`] for the prefix of this table. All tables share one set of index names.
    ///
    /// **Prefer [`Table::ensure_typed_index`]**, which finds mistakes at once. This method accepts any `T`, so only the
    /// writes of this handle show them. With a unique index, a write fails with `invalid_value` if the path misspells a
    /// field of the struct `T`, or leads to an object. Any other missing field causes a warning.
    ///
    /// A new index also covers rows that are JSON text. An existing index that covers only documents is accepted with a
    /// warning in the log, unless you add [`EnsureIndex::json`].
    pub fn ensure_index(&self, name: impl AsRef<str>, extractor: &str) -> EnsureIndex<'_> {
        self.concord
            .ensure_index(name, extractor)
            .prefix(&*self.prefix)
            .preferring_json()
            .of_type(RowType::opaque::<T>())
    }
}

impl<T: Serialize> Table<T> {
    /// Stores a row, and replaces any stored one with all of its fields. [`Table::update`] keeps unknown fields.
    ///
    /// Options and errors are those of [`Concord::put`], with `invalid_value` for a float that is not finite.
    pub fn put(&self, id: impl Display, value: &T) -> Write<'_, Put> {
        self.concord
            .put(self.key(id), encode::Replacement(value))
            .of_row(value)
    }

    /// Stores a new row. Fails with `condition_failed` if the id exists. Otherwise as [`Table::put`].
    pub fn insert(&self, id: impl Display, value: &T) -> Write<'_, Put> {
        self.put(id, value).if_absent()
    }
}

impl<T: DeserializeOwned> Table<T> {
    /// Reads a row.
    ///
    /// # Errors
    ///
    /// `invalid_value` if the record does not fit `T`; otherwise those of [`Concord::get`].
    pub async fn get(&self, id: impl Display) -> Result<Option<Row<T>>, Error> {
        let mut key = self.key(id);
        // A loop of gets lets other tasks run. This comes before the row exists, because `T` need not be `Send`.
        tokio::task::coop::consume_budget().await;
        let reading = {
            let mut row = None;
            let get = self.concord.get(&key).plan(self.plan).only_record();
            let Some(reading) = get.unless_taken(|record| {
                row = Row::<T>::of_document(String::new(), record);
                row.is_some()
            }) else {
                key.drain(..self.prefix.len());
                return Ok(row.map(|row| Row { id: key, ..row }));
            };
            reading
        };
        let answer = reading.await;
        // Matched in place, because each `?`, `map` and `transpose` would copy the answer or the row.
        match answer {
            Ok(Answer {
                data: Some(ref entry),
                ..
            }) => Row::of_entry(&self.prefix, key, entry),
            Ok(Answer { data: None, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads all rows in the order of their keys. Errors and consistency are those of [`Concord::scan`].
    pub fn list(&self) -> Rows<'_, T, Scan<'_>> {
        let scan = self.concord.scan().prefix(&*self.prefix).plan(self.plan);
        let mut rows = Rows::new(&self.prefix, scan, Scan::limit, |scan| scan.records().boxed());
        rows.as_scan = |scan| Some(scan);
        rows
    }

    /// Finds rows by their values, also those that are JSON text. Errors and consistency are those of
    /// [`Concord::query`].
    pub fn query(&self) -> Rows<'_, T, Query<'_>> {
        let query = self
            .concord
            .query()
            .prefix(&*self.prefix)
            .plan(self.plan)
            .of_rows(RowType::read_by::<T>(), may_be_string::<T>());
        Rows::new(&self.prefix, query, Query::limit, |query| query.records().boxed())
    }

    /// Reads rows through an index. If that also has records of other prefixes, the node passes over them.
    ///
    /// Errors and consistency are those of [`Concord::lookup`], with `not_found` if the index has only keys of other prefixes,
    /// `timeout` if the node finds no row among the others in time, and `invalid_request` for a value that is bytes.
    pub fn lookup(&self, index: impl AsRef<str>) -> Rows<'_, T, Lookup<'_>> {
        let keys = LookupKeys::Range(KeyRange::prefix(self.prefix.as_bytes().to_vec()));
        let lookup = self
            .concord
            .lookup(index)
            .plan(self.plan)
            .of_rows(keys, RowType::read_by::<T>());
        Rows::new(&self.prefix, lookup, Lookup::limit, |lookup| {
            lookup.records().boxed()
        })
    }
}

/// Returns whether plain text can be a row of this type.
fn may_be_string<T: DeserializeOwned>() -> bool {
    !serde_json::from_str::<T>(r#""""#).is_err_and(|error| error.to_string().starts_with("invalid type"))
}

impl<T: Serialize + DeserializeOwned> Table<T> {
    /// Does [`Table::ensure_index`], and first checks the index against `T`.
    ///
    /// | the path leads to | result |
    /// | --- | --- |
    /// | no field of `T` | `invalid_request` |
    /// | a struct, a map, an enum with data, a `SystemTime`, a time in parts, or bytes | `invalid_request` |
    /// | a time of `jiff` or `chrono`, whose text is not in the order of time | warning |
    /// | a tuple or an array, whose items count one by one | warning |
    /// | a field with an `alias` that the index does not read | `invalid_request` if a stored row has that name, and otherwise a warning |
    ///
    /// For such an alias, the call reads the whole table. Afterwards, a lookup of a table through this handle fails with
    /// `invalid_request` if it has a [`Time`] for a field that `T` stores as text.
    ///
    /// A path that `T` only writes is accepted. So is one that stored rows have, with a warning.
    /// [`EnsureIndex::unchecked`] skips all checks.
    ///
    /// This handle also samples the rows that it writes. It warns once for an indexed field that is a time of day or a
    /// decimal as text, or that `skip_serializing_if` omits. Where serde does not show the form of a field, the checks
    /// of [`Table::ensure_index`] apply.
    pub fn ensure_typed_index(&self, name: impl AsRef<str>, extractor: &str) -> EnsureIndex<'_> {
        self.ensure_index(name, extractor).of_type(RowType::of::<T>())
    }

    /// Reads a row, changes it, and writes it back unless another client has written it meanwhile. In that case it
    /// starts again, so `change` can run several times. Returns the new row, or `None` if the id does not exist.
    ///
    /// The row keeps its deadline, its lease, and the fields that `T` does not read. If the stored row is already the
    /// result, nothing is written. To refuse a change, or to change several rows, use [`Concord::transaction`].
    ///
    /// Concurrent updates of one handle share a sync of the log, and each has its own revision. For that, `change` can
    /// get the result of an update that has not committed yet. If that value is not stored, `change` runs again.
    ///
    /// # Errors
    ///
    /// - `timeout` if the conflicts continue for [`Concord::request_timeout`]. Nothing was written.
    /// - `outcome_unknown` if the last change may have been written, once. Read the row before you repeat the call.
    /// - Otherwise those of [`Table::get`] and [`Table::put`].
    pub async fn update(
        &self,
        id: impl Display,
        change: impl FnMut(&mut T),
    ) -> Result<Option<Row<T>>, Error> {
        Ok(self.updated(id, change).await?.map(|(row, _)| row))
    }

    /// Does [`Table::update`]. Also returns whether the row needed a write.
    async fn updated(
        &self,
        id: impl Display,
        mut change: impl FnMut(&mut T),
    ) -> Result<Option<(Row<T>, bool)>, Error> {
        let mut update = Update::new(&self.concord, Key::new(self.key(id))?);
        while let Some(record) = update.next().await? {
            // An error counts only if the row has really had this value.
            let (row, value) = match self.changed(&record, &mut change) {
                Ok((row, value)) => (Ok(row), value),
                Err(error) => (Err(error), None),
            };
            let writes = value.is_some();
            if let Some(stored) = update.commit(record, value).await? {
                let row = Row {
                    create_revision: stored.create_revision,
                    mod_revision: stored.mod_revision,
                    version: stored.version,
                    expires_at: stored.expires_at,
                    lease: stored.lease,
                    ..row?
                };
                return Ok(Some((row, writes)));
            }
        }
        Ok(None)
    }

    /// Changes a row. Also returns the value to store, unless nothing has to be written.
    fn changed(
        &self,
        record: &Record,
        change: impl FnOnce(&mut T),
    ) -> Result<(Row<T>, Option<Value>), Error> {
        let mut row = Row::read(&self.prefix, record)?;
        let value = encode::edited(&record.value, &mut row.value, change);
        let value = value.map_err(|error| error.of_key(&record.key))?;
        if let Some(value) = &value {
            self.concord.check_row(&record.key, value, &row.value)?;
        }
        Ok((row, value))
    }
}

impl<T> Clone for Table<T> {
    fn clone(&self) -> Self {
        Self {
            concord: self.concord.clone(),
            prefix: Arc::clone(&self.prefix),
            ..*self
        }
    }
}

impl<T> fmt::Debug for Table<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Table").field(&self.prefix).finish()
    }
}
