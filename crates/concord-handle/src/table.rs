//! Tables: the records of one type under one prefix. See [`Concord::table`].
//!
//! A table is only a view. The store has no schema, so other clients can write any value under the prefix.

mod rows;
#[cfg(test)]
mod tests;

use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::{LeaseId, Revision, Timestamp};
use concord_core::key::Key;
use concord_core::record::Record;
use concord_value::{Doc, ToDoc as _};
use futures::StreamExt as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

pub use self::rows::Rows;
use crate::concord::{Concord, Delete, EnsureIndex, IntoValue as _, Lookup, Put, Query, Scan, Write};
use crate::error::{Error, ErrorKind};
use crate::limits::UPDATE_PAUSE_MAX;

impl Concord {
    /// Returns the records with this prefix as a table of `T`. The key of a row is the prefix, followed by its id.
    ///
    /// ```no_run
    /// # async fn example(db: concord_kv::Concord) -> Result<(), concord_kv::Error> {
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Job {
    ///     state: String,
    ///     tries: u32,
    /// }
    ///
    /// let jobs = db.table::<Job>("job:");
    /// jobs.ensure_index("job-by-state", "$.state").await?;
    /// jobs.insert(7, &Job { state: "queued".to_owned(), tries: 0 }).await?;
    /// for job in jobs.lookup("job-by-state").equal("queued").limit(10).await? {
    ///     jobs.update(&job.id, |job| job.tries += 1).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn table<T>(&self, prefix: impl AsRef<str>) -> Table<T> {
        Table {
            concord: self.clone(),
            prefix: prefix.as_ref().into(),
            row: PhantomData,
        }
    }
}

/// The records of one type under one prefix: see [`Concord::table`].
///
/// It writes documents, and reads documents and text as [`ToDoc::parse`](crate::ToDoc::parse) does. A record that does
/// not fit `T` gives `invalid_value`, with its key and field.
pub struct Table<T> {
    concord: Concord,
    prefix: Arc<str>,
    row: PhantomData<fn() -> T>,
}

/// A record of a table or a mirror. Dereferences to its value.
#[derive(Clone, Debug, PartialEq, Eq)]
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
        let key = str::from_utf8(record.key.as_bytes()).ok();
        let Some(id) = key.and_then(|key| key.strip_prefix(prefix)) else {
            let message = format!("{}: the key is not text that starts with `{prefix}`", record.key);
            return Err(Error::new(ErrorKind::InvalidKey, message));
        };
        Ok(Self {
            id: id.to_owned(),
            value: record.parse()?,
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

impl<T> Table<T> {
    /// Returns the key of a row, for transactions and other operations of the handle.
    pub fn key(&self, id: impl Display) -> String {
        format!("{}{id}", self.prefix)
    }

    /// Deletes a row. Options and errors are those of [`Concord::delete`].
    pub fn delete(&self, id: impl Display) -> Write<'_, Delete> {
        self.concord.delete(self.key(id))
    }

    /// Does [`Concord::ensure_index`] for the prefix of this table. All tables share one set of index names.
    pub fn ensure_index(&self, name: impl AsRef<str>, extractor: &str) -> EnsureIndex<'_> {
        self.concord.ensure_index(name, extractor).prefix(&*self.prefix)
    }
}

impl<T: Serialize> Table<T> {
    /// Stores a row. Options and errors are those of [`Concord::put`].
    pub fn put(&self, id: impl Display, value: &T) -> Write<'_, Put> {
        self.concord.put_doc(self.key(id), value)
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
        self.read(&Key::new(self.key(id))?).await
    }

    async fn read(&self, key: &Key) -> Result<Option<Row<T>>, Error> {
        let found = self.concord.get(key).await?.data;
        let row = found.map(|entry| Row::read(&self.prefix, &entry.to_record(key.clone())));
        row.transpose()
    }

    /// Reads all rows in the order of their keys. Errors and consistency are those of [`Concord::scan`].
    pub fn list(&self) -> Rows<'_, T, Scan<'_>> {
        let scan = self.concord.scan().prefix(&*self.prefix);
        Rows::new(&self.prefix, scan, Scan::limit, |scan| scan.records().boxed())
    }

    /// Finds rows by their values. Errors and consistency are those of [`Concord::query`].
    pub fn query(&self) -> Rows<'_, T, Query<'_>> {
        let query = self.concord.query().prefix(&*self.prefix);
        Rows::new(&self.prefix, query, Query::limit, |query| query.records().boxed())
    }

    /// Reads rows through an index, without the records of other prefixes that it may contain. Errors and consistency
    /// are those of [`Concord::lookup`].
    pub fn lookup(&self, index: impl AsRef<str>) -> Rows<'_, T, Lookup<'_>> {
        let lookup = self.concord.lookup(index);
        Rows::new(&self.prefix, lookup, Lookup::limit, |lookup| {
            lookup.records().boxed()
        })
    }
}

impl<T: Serialize + DeserializeOwned> Table<T> {
    /// Reads a row, changes it, and writes it back unless another client has written it meanwhile. In that case it
    /// starts again, so `change` can run several times. Returns the new row, or `None` if the id does not exist.
    ///
    /// The row keeps its deadline and its lease. If `change` leaves the value as it is, nothing is written. Otherwise
    /// the record becomes the document of `T`, without fields that `T` does not have.
    ///
    /// # Errors
    ///
    /// - `timeout` if the conflicts continue for [`Concord::request_timeout`]. Nothing was written.
    /// - `outcome_unknown` if the last change may have been written, once. Read the row before you repeat the call.
    /// - Otherwise those of [`Table::get`] and [`Table::put`].
    pub async fn update(
        &self,
        id: impl Display,
        mut change: impl FnMut(&mut T),
    ) -> Result<Option<Row<T>>, Error> {
        let (key, began) = (Key::new(self.key(id))?, Instant::now());
        let mut pause_max = Duration::from_millis(1);
        loop {
            let Some(mut row) = self.read(&key).await? else {
                return Ok(None);
            };
            let before = Doc(&row.value).into_value()?;
            change(&mut row.value);
            let after = Doc(&row.value).into_value()?;
            if after == before {
                return Ok(Some(row));
            }
            let put = self.concord.put(&key, after).keep_ttl();
            match put.if_mod_revision(row.mod_revision).await {
                Ok(written) => {
                    (row.mod_revision, row.version) = (written.revision, row.version + 1);
                    return Ok(Some(row));
                }
                // I7: the handle applies its own retries once, so the conflict is never with this write.
                Err(error) if error.kind() != ErrorKind::ConditionFailed => return Err(error),
                Err(_) if began.elapsed() >= self.concord.request_timeout() => {
                    let message = format!("other clients keep changing {key}; nothing was written");
                    return Err(Error::new(ErrorKind::Timeout, message));
                }
                Err(_) => {}
            }
            // A random pause, so that the clients that have lost do not collide again.
            let [share] = self.concord.random()?;
            tokio::time::sleep(pause_max * share.into() / 256).await;
            pause_max = UPDATE_PAUSE_MAX.min(pause_max * 2);
        }
    }
}

impl<T> Clone for Table<T> {
    fn clone(&self) -> Self {
        self.concord.table(&self.prefix)
    }
}

impl<T> fmt::Debug for Table<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Table").field(&self.prefix).finish()
    }
}
