//! Transactions as closures: reads at one revision, buffered writes, and one commit that compares all that was read.
//!
//! ```text
//!   closure ── Tx ──> State: reads, ranges, writes ──> one request of compares and steps ──> committed
//!      ▲                                                        │ a compare is false
//!      └──────────────── Attempts: queue, pause, deadline <─────┘
//! ```
//!
//! If all compares hold, the closure would read the same at the commit, so the commit is its place in the serial order.
//! A closure without writes has its place at its first read, which is linearizable.

mod attempts;
mod list;
mod state;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use concord_core::command::Lifetime;
use concord_core::ids::{LeaseId, Revision};
use concord_core::key::Key;
use concord_core::options::{ReadConsistency, ReadPlan};
use concord_core::record::Record;
use concord_core::value::Value;
use concord_value::ToDoc as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use self::attempts::{Attempts, Holder};
pub use self::list::TxList;
use self::state::{Change, State, exists_already};
use super::{TakesId, encode};
use crate::concord::{Concord, Operation, ttl_millis};
use crate::error::{Error, ErrorKind};

/// # Transactions with another timeout
impl Concord {
    /// Does the same as [`Concord::transaction`] with another timeout, of at most 10 minutes. A conflict after it ends
    /// the transaction, and it is the timeout of each request. It does not interrupt the closure.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::transaction`].
    pub async fn transaction_within<R, E: From<Error>>(
        &self,
        timeout: Duration,
        body: impl AsyncFnOnce(&Tx) -> Result<R, E> + Clone,
    ) -> Result<R, E> {
        Attempts::new(self, timeout, None).run(body).await
    }
}

/// One attempt of a transaction: see [`Concord::transaction`].
///
/// Reads show one revision, and the writes of this attempt. Writes stay in memory until the commit. A table gives only
/// its prefix and its types: all requests use the handle that runs the transaction.
///
/// A row of another type does not compile:
///
/// ```compile_fail,E0308
/// # fn example(tx: &concord_kv::Tx, balances: concord_kv::Table<u64>) {
/// tx.put(&balances, "ada", &"text");
/// # }
/// ```
pub struct Tx {
    concord: Concord,
    timeout: Duration,
    state: Mutex<State>,
}

impl Tx {
    /// Reads a row. The commit requires that it is unchanged, or still absent.
    ///
    /// # Errors
    ///
    /// Those of [`Table::get`](super::Table::get).
    // The future borrows neither the table nor the id, so that their types do not decide whether it is `Send`.
    pub fn get<'a, I, T: DeserializeOwned + 'a>(
        &'a self,
        table: &impl TakesId<I, Row = T>,
        id: I,
    ) -> Operation<'a, Result<Option<T>, Error>> {
        let found = self.value(Key::new(table.key_of(id)).map_err(Error::from));
        Operation::waiting(async move { found.await?.map(|(key, value)| parse(&key, &value)).transpose() })
    }

    /// Reads what this transaction sees of a key. This part is not generic, so that it is compiled once.
    fn value(&self, key: Result<Key, Error>) -> BoxFuture<'_, Result<Option<(Key, Value)>, Error>> {
        Box::pin(async move {
            let key = key?;
            let known = self.state.lock().visible(&key);
            let value = match known {
                Some(value) => value,
                None => self.read(&key).await?.map(|record| record.value),
            };
            Ok(value.map(|value| (key, value)))
        })
    }

    /// Writes a row, which keeps its deadline or lease. If this transaction has read the row, it also keeps the stored
    /// fields that `T` does not know.
    ///
    /// # Errors
    ///
    /// `invalid_key`; `invalid_value` if the row could not be read back; `batch_too_large`.
    pub fn put<I, T: Serialize + DeserializeOwned>(
        &self,
        table: &impl TakesId<I, Row = T>,
        id: I,
        row: &T,
    ) -> Result<(), Error> {
        let key = Key::new(table.key_of(id))?;
        let stored = self.state.lock().visible(&key).flatten();
        let value = value_of(&key, stored.as_ref(), row)?;
        self.store(key, value)
    }

    pub(super) fn store(&self, key: Key, value: Value) -> Result<(), Error> {
        self.state
            .lock()
            .write(key, |write| write.change = Change::Put(value))
    }

    /// Writes a new row.
    ///
    /// # Errors
    ///
    /// `condition_failed` if the id exists: here if the transaction has read or written the row, and otherwise from the
    /// commit. Also those of [`Tx::put`].
    pub fn insert<I, T: Serialize + DeserializeOwned>(
        &self,
        table: &impl TakesId<I, Row = T>,
        id: I,
        row: &T,
    ) -> Result<(), Error> {
        let key = Key::new(table.key_of(id))?;
        let value = value_of(&key, None, row)?;
        let mut state = self.state.lock();
        match state.visible(&key) {
            Some(Some(_)) => Err(exists_already(&key)),
            known => state.write(key, |write| {
                write.change = Change::Put(value);
                write.must_be_new |= known.is_none();
            }),
        }
    }

    /// Replaces a row like [`Table::put`](super::Table::put): without its unknown fields, its deadline and its lease.
    ///
    /// # Errors
    ///
    /// Those of [`Tx::put`].
    pub fn replace<I, T: Serialize + DeserializeOwned>(
        &self,
        table: &impl TakesId<I, Row = T>,
        id: I,
        row: &T,
    ) -> Result<(), Error> {
        let key = Key::new(table.key_of(id))?;
        let value = value_of(&key, None, row)?;
        self.overwrite(key, Change::Put(value))
    }

    /// Deletes a row, if it exists.
    ///
    /// # Errors
    ///
    /// `invalid_key`, `batch_too_large`.
    pub fn delete<I>(&self, table: &impl TakesId<I>, id: I) -> Result<(), Error> {
        self.overwrite(Key::new(table.key_of(id))?, Change::Delete)
    }

    fn overwrite(&self, key: Key, change: Change) -> Result<(), Error> {
        self.state.lock().write(key, |write| {
            (write.change, write.lifetime) = (change, Some(Lifetime::Forever))
        })
    }

    /// Gives a row a time to live, counted from the commit. Has no effect if the row does not exist then.
    ///
    /// # Errors
    ///
    /// `invalid_key`, `invalid_ttl`, `batch_too_large`.
    pub fn touch<I>(&self, table: &impl TakesId<I>, id: I, ttl: Duration) -> Result<(), Error> {
        self.set_lifetime(table.key_of(id), Lifetime::Ttl(ttl_millis(ttl)?))
    }

    /// Attaches a row to a lease. The commit fails with `lease_not_found` if the lease has ended.
    ///
    /// # Errors
    ///
    /// `invalid_key`, `batch_too_large`.
    pub fn attach<I>(&self, table: &impl TakesId<I>, id: I, lease: LeaseId) -> Result<(), Error> {
        self.set_lifetime(table.key_of(id), Lifetime::Lease(lease))
    }

    /// Removes the deadline or the lease of a row.
    ///
    /// # Errors
    ///
    /// `invalid_key`, `batch_too_large`.
    pub fn persist<I>(&self, table: &impl TakesId<I>, id: I) -> Result<(), Error> {
        self.set_lifetime(table.key_of(id), Lifetime::Forever)
    }

    fn set_lifetime(&self, key: String, lifetime: Lifetime) -> Result<(), Error> {
        self.state
            .lock()
            .write(Key::new(key)?, |write| write.lifetime = Some(lifetime))
    }

    /// Reads a stored record, and remembers it for the commit.
    pub(super) async fn read(&self, key: &Key) -> Result<Option<Record>, Error> {
        let read = |plan, revision: Option<Revision>| {
            let get = self.concord.get(key.clone()).plan(plan);
            revision
                .into_iter()
                .fold(get, |get, revision| get.revision(revision))
                .into_future()
        };
        let found = self.at_revision(read, |answer| answer.revision).await?;
        let record = found.data.map(|entry| entry.to_record(key.clone()));
        self.state.lock().observe(key.clone(), record.clone())?;
        Ok(record)
    }

    /// Does the same for many keys.
    async fn read_all(&self, keys: &[Key]) -> Result<(), Error> {
        for keys in keys.chunks(concord_core::limits::BATCH_ITEMS_MAX) {
            let read = |plan, revision: Option<Revision>| {
                let get = self.concord.get_many(keys).plan(plan);
                revision
                    .into_iter()
                    .fold(get, |get, revision| get.revision(revision))
                    .into_future()
            };
            let found = self.at_revision(read, |answer| answer.revision).await?;
            for (key, entry) in keys.iter().zip(found.data) {
                self.state
                    .lock()
                    .observe(key.clone(), entry.map(|entry| entry.to_record(key.clone())))?;
            }
        }
        Ok(())
    }

    /// Runs a read at the revision of the transaction. The first read asks the leader, and sets that revision.
    async fn at_revision<A, F: Future<Output = Result<A, Error>>>(
        &self,
        read: impl Fn(ReadPlan, Option<Revision>) -> F,
        revision_of: fn(&A) -> Revision,
    ) -> Result<A, Error> {
        loop {
            let revision = self.state.lock().revision;
            let level = revision.map_or(ReadConsistency::Leader, |_| ReadConsistency::Eventual);
            let mut plan = ReadPlan::new(level, self.timeout);
            plan.min_revision = revision;
            let answer = read(plan, revision).await;
            let mut state = self.state.lock();
            let answer =
                answer.inspect_err(|error| state.is_compacted |= error.kind() == ErrorKind::Compacted)?;
            // Of concurrent first reads, the first answer sets the revision, and the others may have to repeat.
            let shown = revision_of(&answer);
            if revision.is_some() || *state.revision.get_or_insert(shown) == shown {
                return Ok(answer);
            }
        }
    }
}

fn parse<T: DeserializeOwned>(key: &Key, value: &Value) -> Result<T, Error> {
    Ok(value.parse().map_err(|error| error.of_key(key))?)
}

fn value_of<T: Serialize + DeserializeOwned>(
    key: &Key,
    stored: Option<&Value>,
    row: &T,
) -> Result<Value, Error> {
    Ok(encode::changed(stored, row).map_err(|error| error.of_key(key))?)
}

impl fmt::Debug for Tx {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tx")
            .field("revision", &self.state.lock().revision)
            .finish_non_exhaustive()
    }
}
