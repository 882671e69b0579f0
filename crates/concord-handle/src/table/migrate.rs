//! Rewrites all rows of a table, in batches, while other clients use it.
//!
//! Each batch reads the newest state, so compaction cannot overtake a long migration. It commits only if its rows are
//! unchanged. Otherwise each of them goes through [`Table::update`], which waits its turn among the writers of that row.

mod tenants;
#[cfg(test)]
mod tests;

use concord_core::command::{Command, Lifetime, PutItem};
use concord_core::key::KeyRange;
use concord_core::limits::{TXN_COMPARES_MAX, TXN_OPERATIONS_MAX};
use concord_core::options::{ReadConsistency, ReadPlan};
use concord_core::record::Record;
use concord_core::reply::Reply;
use concord_core::request::Request;
use concord_core::txn::{Compare, Keys, Operation, Operator, Test, Txn};
use concord_core::value::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::tenants::MigratedTenants;
use super::any::{id_text, parse_id};
use super::{Id, KeyedTable, Row, Table, encode};
use crate::concord::{Concord, Scan, unexpected_reply};
use crate::error::Error;

/// The rows of a batch. More would make conflicts with other writers likely.
const BATCH_ROWS_MAX: usize = 100;
const _: () = assert!(BATCH_ROWS_MAX <= TXN_COMPARES_MAX && BATCH_ROWS_MAX <= TXN_OPERATIONS_MAX);

/// A batch is committed when its values reach this size, so that it does not delay other writes.
const BATCH_BYTES: usize = 1 << 20;

/// The result of [`Table::migrate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Migrated {
    /// The number of rows that were read.
    pub read: u64,
    /// The number of those rows that needed a write.
    pub changed: u64,
}

impl<T: Serialize + DeserializeOwned> Table<T> {
    /// Does [`Table::update`] for each row, in batches, while other clients use the table. `change` gets the id and the
    /// row. Even if it does nothing, each row gets the defaults and the present names of `T`.
    ///
    /// Rows keep their deadlines, leases and unknown fields. A row that is already right is not written. The migration
    /// as a whole is not atomic, and may miss a row that another client writes meanwhile.
    ///
    /// To continue after an error or a crash, call it again. `change` then sees migrated rows too, and must leave them
    /// as they are.
    ///
    /// ```no_run
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct User { mail: String }
    /// # async fn example(users: concord_kv::Table<User>) -> Result<(), concord_kv::Error> {
    /// let done = users.migrate(|_, user| user.mail = user.mail.to_lowercase()).await?;
    /// println!("changed {} of {} rows", done.changed, done.read);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Those of [`Table::list`] and [`Table::update`]. The kind of an error describes only the step that has failed:
    /// earlier batches stay written, and the detail `changed` counts their rows. If one row is the cause, the detail
    /// `row` has its key.
    pub async fn migrate(&self, mut change: impl FnMut(&str, &mut T)) -> Result<Migrated, Error> {
        self.migrate_rows(|id: &String, row| change(id, row)).await
    }

    async fn migrate_rows<K: Id>(&self, change: impl FnMut(&K, &mut T)) -> Result<Migrated, Error> {
        let mut done = Migrated { read: 0, changed: 0 };
        match self.migrate_pages(change, &mut done).await {
            Ok(()) => Ok(done),
            Err(error) => Err(stopped(error, done.changed)),
        }
    }

    async fn migrate_pages<K: Id>(
        &self,
        mut change: impl FnMut(&K, &mut T),
        done: &mut Migrated,
    ) -> Result<(), Error> {
        let mut rest = present_keys(&self.concord, &self.prefix).await?;
        while !rest.is_empty() {
            let page = first_records(scan(&self.concord, &rest).limit(BATCH_ROWS_MAX)).await?;
            let Some(last) = page.last() else { break };
            rest = rest.intersection(&KeyRange::from(successor(last)));
            done.read += page.len() as u64;
            let mut records = page.iter();
            while records.len() > 0 {
                let batch = self.next_batch(&mut records, &mut change)?;
                if commit(&self.concord, &batch).await? {
                    done.changed += batch.len() as u64;
                    continue;
                }
                for (record, _) in batch {
                    let is_written = self.update_record(record, &mut change).await;
                    done.changed += u64::from(is_written.map_err(|error| of_row(error, record))?);
                }
            }
        }
        Ok(())
    }

    /// Takes records until a batch is full. Returns those that need a write, with their new values.
    fn next_batch<'a, K: Id>(
        &self,
        records: &mut std::slice::Iter<'a, Record>,
        mut change: impl FnMut(&K, &mut T),
    ) -> Result<Vec<(&'a Record, Value)>, Error> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some(record) = records.next()
        {
            let value = self.migrated(record, &mut change);
            if let Some(value) = value.map_err(|error| of_row(error, record))? {
                bytes += value.bytes().len();
                batch.push((record, value));
            }
        }
        Ok(batch)
    }

    fn migrated<K: Id>(
        &self,
        record: &Record,
        change: impl FnOnce(&K, &mut T),
    ) -> Result<Option<Value>, Error> {
        let mut row = Row::read(&self.prefix, record)?;
        let id = parse_id(&self.prefix, &row.id)?;
        let value = encode::migrated(&record.value, &mut row.value, |row| change(&id, row));
        let value = value.map_err(|error| error.of_key(&record.key))?;
        if let Some(value) = &value {
            self.concord.check_row(&record.key, value, &row.value)?;
        }
        Ok(value)
    }

    /// Returns whether the row still needed a write.
    async fn update_record<K: Id>(
        &self,
        record: &Record,
        mut change: impl FnMut(&K, &mut T),
    ) -> Result<bool, Error> {
        let text = id_text(&self.prefix, &record.key)?;
        let id = parse_id(&self.prefix, text)?;
        let updated = self.updated(text, move |row| change(&id, row)).await?;
        Ok(updated.is_some_and(|(_, is_written)| is_written))
    }
}

impl<K: Id, T: Serialize + DeserializeOwned> KeyedTable<K, T> {
    /// Changes all rows in batches: see [`Table::migrate`], also for the errors.
    pub async fn migrate(&self, change: impl FnMut(&K, &mut T)) -> Result<Migrated, Error> {
        self.table.migrate_rows(change).await
    }
}

/// A stale read could find a row migrated that is not, so the level of the table does not apply.
fn scan<'a>(concord: &'a Concord, range: &KeyRange) -> Scan<'a> {
    let plan = ReadPlan::new(ReadConsistency::Leader, concord.request_timeout());
    concord.scan().within(range.clone()).plan(plan)
}

/// Returns the range up to the last key that exists now, so that writers that append cannot prolong the migration.
async fn present_keys(concord: &Concord, prefix: &str) -> Result<KeyRange, Error> {
    let all = KeyRange::prefix(prefix.to_owned());
    let last = first_records(scan(concord, &all).descending().keys_only().limit(1)).await?;
    let end = last.first().map(successor).unwrap_or_default();
    Ok(all.intersection(&KeyRange::between("", end)))
}

/// Returns the first page that is not empty, or no records at the end of the scan.
async fn first_records(scan: Scan<'_>) -> Result<Vec<Record>, Error> {
    let mut page = scan.clone().await?;
    while let Some(cursor) = page.cursor.take().filter(|_| page.records.is_empty()) {
        page = scan.clone().cursor(cursor).await?;
    }
    Ok(page.records)
}

fn successor(record: &Record) -> Vec<u8> {
    [record.key.as_bytes(), &[0]].concat()
}

/// Writes the new values if their records are unchanged. Returns `false` if the rows must be written one by one: after a
/// conflict, and after a rejection, whose row is then known.
async fn commit(concord: &Concord, batch: &[(&Record, Value)]) -> Result<bool, Error> {
    if batch.is_empty() {
        return Ok(true);
    }
    let unchanged = |(record, _): &(&Record, Value)| Compare {
        keys: Keys::One(record.key.clone()),
        test: Test::ModRevision(Operator::Equal, record.mod_revision),
    };
    let put = |(record, value): &(&Record, Value)| Operation::Put {
        item: PutItem {
            key: record.key.clone(),
            value: value.clone().into(),
            lifetime: Lifetime::Forever,
        },
        return_previous: false,
    };
    let mut request = Request::from(Command::Txn(Txn {
        compares: batch.iter().map(unchanged).collect(),
        success: batch.iter().map(put).collect(),
        failure: Vec::new(),
        extension: None,
    }));
    // Set only if it matters, because it needs a newer machine version.
    request.keeps_lifetime = batch
        .iter()
        .any(|(record, _)| record.expires_at.is_some() || record.lease.is_some());
    match concord.send(request, concord.request_timeout()).await {
        Ok(Reply::Txn { outcome, .. }) => Ok(outcome.succeeded),
        Ok(_) => Err(unexpected_reply()),
        Err(error) if error.may_have_written() || error.kind().is_retryable() => Err(error),
        Err(_) => Ok(false),
    }
}

/// Returns the error of a migration that has changed so many rows before.
fn stopped(error: Error, changed: u64) -> Error {
    let cause = error.message();
    let message = format!("the migration has changed {changed} rows, and its next step has failed: {cause}");
    let error = error.with_message(message).with("changed", changed);
    if changed > 0 { error.after_write() } else { error }
}

/// Names the row at which the migration has stopped. The detail `key` of a rejection can name another one, and stays.
fn of_row(error: Error, record: &Record) -> Error {
    let start = format!("{}: ", record.key);
    let message = format!("{start}{}", error.message().trim_start_matches(&start));
    error.with_message(message).with("row", record.key.to_string())
}
