//! Operations on many rows of either kind of table: counts, reads by ids, and the deletion of all rows.

use std::fmt::Display;

use concord_core::command::Command;
use concord_core::ids::Revision;
use concord_core::key::{Key, KeyRange};
use concord_core::limits::BATCH_ITEMS_MAX;
use concord_core::options::ReadPlan;
use concord_core::record::Record;
use concord_core::reply::{Reply, RequestPart};
use concord_core::txn::{self, Keys, OperationResult, Txn};
use concord_query::queue;
use serde::de::DeserializeOwned;

use super::{AsId, Id, KeyedRow, KeyedRows, KeyedTable, Row, Rows, Table};
use crate::concord::{Concord, Operation, Query, Scan, Write, WriteKind};
use crate::error::Error;
use crate::recipe_name::Kind;

/// One row or `None` for each id.
type Found<R> = Result<Vec<Option<R>>, Error>;

impl<T> Table<T> {
    /// Deletes all rows at one revision: every key with the prefix of the table. Indexes remain.
    ///
    /// It fails with `invalid_request` if the prefix ends in a letter or digit, or overlaps that of recipes or queues.
    /// Other errors are those of [`Concord::delete`], with `forbidden` unless the caller may delete every such key, and
    /// `batch_too_large` above a million rows. [`Query::delete_where`] deletes a larger table in steps.
    pub fn clear(&self) -> Write<'_, Clear> {
        self.concord.draft(Clear(own_keys(self.key(""))))
    }
}

/// Returns the keys with the prefix of a table, unless some of them may belong to something else.
fn own_keys(prefix: String) -> Result<KeyRange, Error> {
    let refusal = |problem: String| {
        Error::invalid_request(format!(
            "the prefix `{prefix}` of this table {problem}. Nothing was deleted: give the table a prefix of its own that \
             ends in a separator such as `:`, or delete the whole range with the step `txn::prefix(..).delete()`"
        ))
    };
    if prefix.ends_with(char::is_alphanumeric) {
        return Err(refusal(format!(
            "ends in a letter or digit, so `clear` would also delete a table such as `{prefix}_item:`"
        )));
    }
    let mut roots = Kind::ALL.into_iter().map(Kind::root).chain([queue::ROOT]);
    if let Some(root) = roots.find(|root| root.starts_with(&prefix) || prefix.starts_with(*root)) {
        return Err(refusal(format!(
            "overlaps `{root}`, so `clear` would delete the keys of recipes or queues"
        )));
    }
    Ok(KeyRange::prefix(prefix))
}

impl<T: DeserializeOwned> Table<T> {
    /// Returns the number of rows. It reads no values, so it also counts records that do not fit `T`.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::scan`].
    pub async fn count(&self) -> Result<u64, Error> {
        self.list().count().await
    }

    /// Reads any number of rows at one revision, in the order of `ids`. An id that does not exist gives `None`.
    ///
    /// Errors are those of [`Table::get`].
    pub fn get_many(&self, ids: impl IntoIterator<Item = impl Display>) -> Operation<'_, Found<Row<T>>> {
        self.read_many(ids.into_iter().map(|id| self.key(id)).collect(), |_, row| Ok(row))
    }

    fn read_many<'a, R: 'a>(
        &'a self,
        keys: Vec<String>,
        finish: fn(&str, Row<T>) -> Result<R, Error>,
    ) -> Operation<'a, Found<R>> {
        Operation::waiting(async move {
            let records = records(&self.concord, self.plan, keys).await?;
            let row = |record: Record| finish(&self.prefix, Row::read(&self.prefix, &record)?);
            let rows = records.into_iter().map(|record| record.map(row).transpose());
            rows.collect()
        })
    }
}

/// Reads the keys in batches. Each later batch shows the revision of the first one.
async fn records(concord: &Concord, plan: ReadPlan, keys: Vec<String>) -> Found<Record> {
    let key =
        |(place, key)| Key::new(key).map_err(|error| Error::from(error).in_part(RequestPart::Item, place));
    let keys = keys.into_iter().enumerate().map(key);
    let keys: Vec<Key> = keys.collect::<Result<_, _>>()?;
    let (mut records, mut revision) = (Vec::with_capacity(keys.len()), None);
    for keys in keys.chunks(BATCH_ITEMS_MAX) {
        let get = concord.get_many(keys);
        let found = match revision {
            None => get.plan(plan).await?,
            Some(revision) => get.eventual().min_revision(revision).revision(revision).await?,
        };
        revision = Some(found.revision);
        for (key, entry) in keys.iter().zip(found.data) {
            records.push(entry.map(|entry| entry.to_record(key.clone())));
        }
    }
    Ok(records)
}

impl<K: Id, T> KeyedTable<K, T> {
    /// Deletes all rows at one revision: see [`Table::clear`].
    pub fn clear(&self) -> Write<'_, Clear> {
        self.table.clear()
    }
}

impl<K: Id, T: DeserializeOwned> KeyedTable<K, T> {
    /// Returns the number of rows: see [`Table::count`], also for the errors.
    pub async fn count(&self) -> Result<u64, Error> {
        self.table.count().await
    }

    /// Reads any number of rows at one revision: see [`Table::get_many`].
    pub fn get_many<M>(
        &self,
        ids: impl IntoIterator<Item = impl AsId<K, M>>,
    ) -> Operation<'_, Found<KeyedRow<K, T>>> {
        let keys = ids.into_iter().map(|id| self.table.key(id.id_text())).collect();
        self.table.read_many(keys, KeyedRow::new)
    }
}

/// The counts of reads, for both kinds of table.
macro_rules! counts {
    ($($read:ident: $count:expr),+) => {$(
        impl<T: DeserializeOwned> Rows<'_, T, $read<'_>> {
            /// Returns the number of rows instead of the rows, including records that do not fit `T`.
            ///
            /// # Errors
            ///
            #[doc = concat!("Those of [`", stringify!($read), "::count`].")]
            pub async fn count(self) -> Result<u64, Error> {
                let (read, limit) = self.into_read();
                let count = read.count().await.map($count)?;
                Ok(limit.and_then(|limit| u64::try_from(limit).ok()).map_or(count, |limit| limit.min(count)))
            }
        }

        impl<K: Id, T: DeserializeOwned> KeyedRows<'_, K, T, $read<'_>> {
            /// Returns the number of rows instead of the rows, including records that do not fit the table.
            ///
            /// # Errors
            ///
            #[doc = concat!("Those of [`", stringify!($read), "::count`].")]
            pub async fn count(self) -> Result<u64, Error> {
                self.0.count().await
            }
        }
    )+};
}
counts!(Scan: |page| page.count, Query: |answer| answer.data);

/// The options of [`Table::clear`].
#[derive(Debug)]
pub struct Clear(Result<KeyRange, Error>);

/// The answer to [`Table::clear`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cleared {
    /// The revision of the deletions, or the current revision if the table was empty.
    pub revision: Revision,
    /// The number of deleted rows.
    pub count: u64,
}

impl WriteKind for Clear {
    type Answer = Cleared;

    fn command(self) -> Result<Command, Error> {
        let delete = txn::Operation::Delete {
            keys: Keys::Range(self.0?),
            return_previous: false,
        };
        Ok(Command::Txn(Txn {
            success: vec![delete],
            ..Txn::default()
        }))
    }

    fn answer(reply: Reply) -> Option<Cleared> {
        let Reply::Txn { revision, outcome } = reply else {
            return None;
        };
        let &OperationResult::Deleted { count, .. } = outcome.results.first()? else {
            return None;
        };
        Some(Cleared { revision, count })
    }
}
