//! Tables with typed ids. Each operation converts its id, and uses the table with text ids.

use std::fmt;
use std::future::IntoFuture;
use std::marker::PhantomData;
use std::ops::{Deref, RangeBounds};
use std::time::Duration;

use concord_core::ids::{LeaseId, Revision, Timestamp};
use concord_core::key::KeyRange;
use concord_core::options::ReadConsistency;
use futures::stream::{Stream, StreamExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::any::{id_range, parse_id};
use super::rows::{all_options, options};
use super::{AsId, Id, IdPrefix, Row, Rows, Table, read_levels};
use crate::concord::{Delete, EnsureIndex, IndexValue, Lookup, Operation, Put, Query, Scan, Write};
use crate::error::Error;

impl<T> Table<T> {
    /// Returns a table whose ids have the type `K`, and sort by their value: 2 comes before 10.
    ///
    /// Its keys differ from those of text ids (see [`Id`]), so use it for a new prefix.
    ///
    /// ```no_run
    /// # async fn example(db: concord_kv::Concord) -> Result<(), concord_kv::Error> {
    /// let events = db.table::<String>("event:").keyed::<u64>();
    /// events.insert(10, &"paid".to_owned()).await?;
    /// for event in events.range(2..).limit(100).await? {
    ///     println!("{}: {}", event.id, event.value);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn keyed<K: Id>(self) -> KeyedTable<K, T> {
        KeyedTable {
            table: self,
            id: PhantomData,
        }
    }
}

/// A table whose ids have the type `K`: see [`Table::keyed`].
///
/// A read of many rows gives `invalid_key` for a key under the prefix that is not an id of this type.
pub struct KeyedTable<K, T> {
    pub(super) table: Table<T>,
    id: PhantomData<fn() -> K>,
}

/// A record of a [`KeyedTable`]. Dereferences to its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct KeyedRow<K, T> {
    /// The id.
    pub id: K,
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

impl<K: Id, T> KeyedRow<K, T> {
    pub(super) fn new(prefix: &str, row: Row<T>) -> Result<Self, Error> {
        Ok(Self {
            id: parse_id(prefix, &row.id)?,
            value: row.value,
            create_revision: row.create_revision,
            mod_revision: row.mod_revision,
            version: row.version,
            expires_at: row.expires_at,
            lease: row.lease,
        })
    }
}

impl<K, T> Deref for KeyedRow<K, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<K: Id, T> KeyedTable<K, T> {
    pub(crate) const fn with_text_ids(&self) -> &Table<T> {
        &self.table
    }

    read_levels!(table.plan);

    /// Returns the key of a row.
    pub fn key<M>(&self, id: impl AsId<K, M>) -> String {
        self.table.key(id.id_text())
    }

    /// Deletes a row: see [`Table::delete`].
    pub fn delete<M>(&self, id: impl AsId<K, M>) -> Write<'_, Delete> {
        self.table.delete(id.id_text())
    }

    /// Creates a missing index: see [`Table::ensure_index`].
    pub fn ensure_index(&self, name: impl AsRef<str>, extractor: &str) -> EnsureIndex<'_> {
        self.table.ensure_index(name, extractor)
    }
}

impl<K: Id, T: DeserializeOwned> KeyedTable<K, T> {
    /// Reads a row: see [`Table::get`], also for the errors.
    pub async fn get<M>(&self, id: impl AsId<K, M>) -> Result<Option<KeyedRow<K, T>>, Error> {
        let id = id.id_text();
        self.typed(self.table.get(id).await?)
    }

    fn typed(&self, row: Option<Row<T>>) -> Result<Option<KeyedRow<K, T>>, Error> {
        row.map(|row| KeyedRow::new(&self.table.prefix, row)).transpose()
    }

    /// Reads all rows in the order of their ids: see [`Table::list`].
    pub fn list(&self) -> KeyedRows<'_, K, T, Scan<'_>> {
        KeyedRows(self.table.list(), PhantomData)
    }

    /// Reads the rows whose ids are in this range, in order.
    pub fn range(&self, ids: impl RangeBounds<K>) -> KeyedRows<'_, K, T, Scan<'_>> {
        self.list()
            .with(|scan| scan.within(id_range(&self.table.prefix, &ids)))
    }

    /// Finds rows by their values: see [`Table::query`].
    pub fn query(&self) -> KeyedRows<'_, K, T, Query<'_>> {
        KeyedRows(self.table.query(), PhantomData)
    }

    /// Reads rows through an index: see [`Table::lookup`].
    pub fn lookup(&self, index: impl AsRef<str>) -> KeyedRows<'_, K, T, Lookup<'_>> {
        KeyedRows(self.table.lookup(index), PhantomData)
    }

    /// Reads the rows whose ids have this first part, in order: `starting_with("ada")`. For triples it also takes the first two
    /// parts: `starting_with(("ada", 2026))`.
    pub fn starting_with<M>(&self, leading: impl IdPrefix<K, M>) -> KeyedRows<'_, K, T, Scan<'_>> {
        let range = KeyRange::prefix(self.table.key(leading.leading_text()));
        self.list().with(|scan| scan.within(range))
    }
}

impl<K: Id, T: Serialize + DeserializeOwned> KeyedTable<K, T> {
    /// Creates a missing index, after a check against `T`: see [`Table::ensure_typed_index`].
    pub fn ensure_typed_index(&self, name: impl AsRef<str>, extractor: &str) -> EnsureIndex<'_> {
        self.table.ensure_typed_index(name, extractor)
    }

    /// Stores a row, and replaces any stored one: see [`Table::put`].
    pub fn put<M>(&self, id: impl AsId<K, M>, value: &T) -> Write<'_, Put> {
        self.table
            .concord
            .put(self.key::<M>(id), super::encode::Readable(value))
            .of_row(value)
    }

    /// Stores a new row: see [`Table::insert`].
    pub fn insert<M>(&self, id: impl AsId<K, M>, value: &T) -> Write<'_, Put> {
        self.put::<M>(id, value).if_absent()
    }

    /// Changes a row atomically: see [`Table::update`], also for the errors.
    pub async fn update<M>(
        &self,
        id: impl AsId<K, M>,
        change: impl FnMut(&mut T),
    ) -> Result<Option<KeyedRow<K, T>>, Error> {
        let id = id.id_text();
        self.typed(self.table.update(id, change).await?)
    }
}

impl<K, T> Clone for KeyedTable<K, T> {
    fn clone(&self) -> Self {
        Self {
            table: self.table.clone(),
            id: PhantomData,
        }
    }
}

impl<K, T> fmt::Debug for KeyedTable<K, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeyedTable").field(&self.table.prefix).finish()
    }
}

/// A read of many rows of a [`KeyedTable`]: see [`Rows`].
#[derive(Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct KeyedRows<'a, K, T, R>(pub(super) Rows<'a, T, R>, PhantomData<fn() -> K>);

impl<'a, K: Id, T: DeserializeOwned, R> KeyedRows<'a, K, T, R> {
    /// Returns at most this many rows in total.
    pub fn limit(self, limit: usize) -> Self {
        Self(self.0.limit(limit), PhantomData)
    }

    /// Sets other options of the read: see [`Rows::with`].
    pub fn with(self, options: impl FnOnce(R) -> R) -> Self {
        Self(self.0.with(options), PhantomData)
    }

    /// Returns a stream of the rows: see [`Rows::stream`].
    pub fn stream(self) -> impl Stream<Item = Result<KeyedRow<K, T>, Error>> + Send + use<'a, K, T, R> {
        let prefix = self.0.prefix;
        self.0.stream().map(move |row| KeyedRow::new(prefix, row?))
    }
}

all_options!(KeyedRows K);

impl<'a, K: Id + Send + 'a, T: DeserializeOwned + Send + 'a, R: 'a> IntoFuture for KeyedRows<'a, K, T, R> {
    type Output = Result<Vec<KeyedRow<K, T>>, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let prefix = self.0.prefix;
        self.0.all(move |row| KeyedRow::new(prefix, row))
    }
}
