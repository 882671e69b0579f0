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
mod counters;
mod list;
mod lookup;
#[cfg(feature = "embedded")]
mod parts;
mod rate;
mod row;
mod state;
mod store;
#[cfg(test)]
mod tests;
mod update;

use std::fmt;
use std::time::Duration;

use concord_core::command::Lifetime;
use concord_core::ids::{LeaseId, Revision, Timestamp};
use concord_core::key::{Key, KeyRange};
use concord_core::options::{ReadConsistency, ReadPlan};
use concord_core::record::Record;
use concord_core::value::Value;
use concord_value::ToDoc as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

pub(crate) use self::attempts::{Attempts, Completion, Holder};
pub use self::list::TxList;
pub use self::lookup::TxLookup;
use self::state::{Change, State, exists_already, within};
#[cfg(feature = "embedded")]
pub(crate) use self::state::{only, too_many_parts};
pub(super) use self::update::Update;
use super::any::{id_text, parse_id};
use super::{Id, TakesId, encode};
use crate::concord::{Concord, Operation, request_memory, ttl_millis};
use crate::error::{Error, ErrorKind};
use crate::limits::TRANSACTION_PARTS_MAX;

/// A key with its encoded value, or with `None` for a delete.
pub(crate) type Edit = (Key, Option<Value>);

/// # More transactions
impl Concord {
    /// Does the same as [`Concord::transaction`] with another timeout, of at most 10 minutes. After it, a conflict or a
    /// spent rate ends the transaction. It is also the timeout of each request. It does not interrupt the closure.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::transaction`].
    pub async fn transaction_within<R, E: From<Error>>(
        &self,
        timeout: Duration,
        body: impl AsyncFnOnce(&Tx) -> Result<R, E> + Clone,
    ) -> Result<R, E> {
        let attempts = Attempts::new(self, timeout, None).waiting_for_rate();
        Ok(attempts.run(body).await?.value)
    }

    /// Does the same as [`Concord::transaction`], and also returns the revision of the commit.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::transaction`].
    pub async fn transaction_with_revision<R, E: From<Error>>(
        &self,
        body: impl AsyncFnOnce(&Tx) -> Result<R, E> + Clone,
    ) -> Result<Committed<R>, E> {
        let attempts = Attempts::new(self, self.request_timeout(), None).waiting_for_rate();
        attempts.run(body).await
    }

    /// Runs a transaction that is part of one of Concord's own operations. Like any request, it fails at once if the rate
    /// of its tenant is spent, so a server keeps no such request waiting.
    pub(crate) async fn inner_transaction<R>(
        &self,
        body: impl AsyncFnOnce(&Tx) -> Result<R, Error> + Clone,
    ) -> Result<R, Error> {
        let attempts = Attempts::new(self, self.request_timeout(), None);
        Ok(attempts.run(body).await?.value)
    }
}

/// The result of [`Concord::transaction_with_revision`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Committed<R> {
    /// The result of the closure.
    pub value: R,
    /// The revision of the writes. Without writes, it is that of the reads.
    pub revision: Revision,
}

/// When a row ends: see [`Tx::expiry`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Expiry {
    /// It has neither a deadline nor a lease.
    Never,
    /// It expires at this time of the cluster's clock.
    At(Timestamp),
    /// It expires this long after the commit, because of [`Tx::touch`].
    After(Duration),
    /// It ends with this lease.
    Lease(LeaseId),
}

/// One attempt of a transaction: see [`Concord::transaction`].
///
/// Reads show one revision, and the writes of this attempt. Writes stay in memory until the commit. A table gives only
/// its prefix and its types: all requests use the handle that runs the transaction. A table or a queue of
/// another store gives `invalid_request`.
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
    /// Until then, a read waits for the rate of its tenant. `None`: it does not wait.
    rate_deadline: Option<Instant>,
    state: Mutex<State>,
    /// The handles of tables whose store is not known yet.
    unchecked: Mutex<Vec<Concord>>,
}

impl Tx {
    /// Reads a row. The commit requires that it is unchanged, or still absent. [`Tx::row`] also returns its revisions.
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
        let found = self.value(self.key_in(table, id));
        Operation::waiting(async move { found.await?.map(|(key, value)| parse(&key, &value)).transpose() })
    }

    /// Reads what this transaction sees of a key. This part is not generic, so that it is compiled once.
    pub(crate) fn value(
        &self,
        key: Result<Key, Error>,
    ) -> BoxFuture<'_, Result<Option<(Key, Value)>, Error>> {
        Box::pin(async move {
            let key = key?;
            if self.state.lock().visible(&key).is_none() {
                self.read(&key).await?;
            }
            // The read has turned an add into a put.
            let value = self.state.lock().visible(&key).flatten();
            Ok(value.map(|value| (key, value)))
        })
    }

    /// Returns whether this transaction sees a key, without reading its value. The commit requires only that.
    pub(crate) async fn has(&self, key: Key) -> Result<bool, Error> {
        {
            let state = self.state.lock();
            if let Some(value) = state.visible(&key) {
                return Ok(value.is_some());
            }
            if state.present.contains(&key) || state.pending_add(&key).is_some() {
                return Ok(true);
            }
        }
        let read = |plan, revision: Option<Revision>| {
            let exists = self.concord.exists(key.clone()).plan(plan);
            revision
                .into_iter()
                .fold(exists, |exists, revision| exists.revision(revision))
                .into_future()
        };
        let exists = self.at_revision(read, |answer| answer.revision).await?.data;
        let mut state = self.state.lock();
        if exists {
            let count = state.reads.len() + state.present.len() + 1;
            state.check_reads(count)?;
            state.present.insert(key);
        } else {
            state.observe(key, None)?;
        }
        Ok(exists)
    }

    /// Returns the revision of the reads, after the first one.
    pub(crate) fn revision(&self) -> Option<Revision> {
        self.state.lock().revision
    }

    /// Reads the deadline or the lease of a row, or returns `None` if the row does not exist. For the commit, this counts
    /// as [`Tx::get`].
    ///
    /// # Errors
    ///
    /// Those of [`Concord::get`].
    pub fn expiry<I>(&self, table: &impl TakesId<I>, id: I) -> Operation<'_, Result<Option<Expiry>, Error>> {
        self.expiry_of(self.key_in(table, id))
    }

    fn expiry_of(&self, key: Result<Key, Error>) -> Operation<'_, Result<Option<Expiry>, Error>> {
        Operation::waiting(async move {
            let key = key?;
            if !self.state.lock().reads.contains_key(&key) {
                self.read(&key).await?;
            }
            let state = self.state.lock();
            let stored = state.reads.get(&key).and_then(Option::as_ref);
            let stored = stored.and_then(|record| {
                record
                    .lease
                    .map(Expiry::Lease)
                    .or(record.expires_at.map(Expiry::At))
            });
            let expiry = match state.writes.get(&key).and_then(|write| write.lifetime) {
                None => stored.unwrap_or(Expiry::Never),
                Some(Lifetime::Forever) => Expiry::Never,
                Some(Lifetime::Ttl(ttl)) => Expiry::After(Duration::from_millis(ttl.get())),
                Some(Lifetime::Lease(lease)) => Expiry::Lease(lease),
            };
            Ok(state.visible(&key).flatten().map(|_| expiry))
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
        let key = self.key_in(table, id)?;
        let stored = self.state.lock().visible(&key).flatten();
        let value = self.value_of(&key, stored.as_ref(), row)?;
        self.store(key, value)
    }

    pub(crate) fn store(&self, key: Key, value: Value) -> Result<(), Error> {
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
        let key = self.key_in(table, id)?;
        let value = self.value_of(&key, None, row)?;
        let mut state = self.state.lock();
        match state.visible(&key) {
            Some(Some(_)) => Err(exists_already(&key)),
            None if state.pending_add(&key).is_some() => Err(exists_already(&key)),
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
        let key = self.key_in(table, id)?;
        let value = self.value_of(&key, None, row)?;
        self.overwrite(key, Change::Put(value))
    }

    /// Deletes a row, if it exists.
    ///
    /// # Errors
    ///
    /// `invalid_key`, `batch_too_large`.
    pub fn delete<I>(&self, table: &impl TakesId<I>, id: I) -> Result<(), Error> {
        self.overwrite(self.key_in(table, id)?, Change::Delete)
    }

    /// Replaces and deletes records.
    pub(crate) fn edit(&self, edits: impl IntoIterator<Item = Edit>) -> Result<(), Error> {
        for (key, value) in edits {
            self.overwrite(key, value.map_or(Change::Delete, Change::Put))?;
        }
        Ok(())
    }

    /// Returns whether this attempt cannot commit, because its revision is compacted or outdated.
    pub(crate) fn must_repeat(&self) -> bool {
        let state = self.state.lock();
        state.is_compacted || state.is_outdated
    }

    /// Takes note of the key at which this attempt puts the state of a job. `job` is the key of its value.
    pub(crate) fn note_job_state(&self, job: Key, key: Key) {
        let mut state = self.state.lock();
        // Beyond this limit, the attempt fails.
        if state.job_states.len() <= TRANSACTION_PARTS_MAX {
            state.job_states.insert(job, key);
        }
    }

    /// Returns that key, unless this attempt has deleted it since.
    pub(crate) fn job_state(&self, job: &Key) -> Option<Key> {
        let state = self.state.lock();
        let key = state.job_states.get(job)?;
        matches!(state.writes.get(key)?.change, Change::Put(_)).then(|| key.clone())
    }

    /// Returns the stored record of a key that this attempt has read.
    pub(crate) fn stored(&self, key: &Key) -> Option<Record> {
        self.state.lock().reads.get(key)?.clone()
    }

    /// Makes this attempt a conflict, whatever the closure returns: it has learned that its revision is outdated.
    pub(crate) fn conflict(&self) -> Error {
        self.state.lock().is_outdated = true;
        Error::new(
            ErrorKind::ConditionFailed,
            "the transaction has a conflict, and runs again",
        )
    }

    /// Returns the handle that runs the transaction.
    pub(crate) const fn concord(&self) -> &Concord {
        &self.concord
    }

    fn value_of<T: Serialize + DeserializeOwned>(
        &self,
        key: &Key,
        stored: Option<&Value>,
        row: &T,
    ) -> Result<Value, Error> {
        let value = encode::changed(stored, row).map_err(|error| error.of_key(key))?;
        self.concord.check_row(key, &value, row)?;
        Ok(value)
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
        self.set_lifetime(self.key_in(table, id)?, Lifetime::Ttl(ttl_millis(ttl)?))
    }

    /// Attaches a row to a lease. The commit fails with `lease_not_found` if the lease has ended.
    ///
    /// # Errors
    ///
    /// `invalid_key`, `batch_too_large`.
    pub fn attach<I>(&self, table: &impl TakesId<I>, id: I, lease: LeaseId) -> Result<(), Error> {
        self.set_lifetime(self.key_in(table, id)?, Lifetime::Lease(lease))
    }

    /// Removes the deadline or the lease of a row.
    ///
    /// # Errors
    ///
    /// `invalid_key`, `batch_too_large`.
    pub fn persist<I>(&self, table: &impl TakesId<I>, id: I) -> Result<(), Error> {
        self.set_lifetime(self.key_in(table, id)?, Lifetime::Forever)
    }

    fn set_lifetime(&self, key: Key, lifetime: Lifetime) -> Result<(), Error> {
        self.state
            .lock()
            .write(key, |write| write.lifetime = Some(lifetime))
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
        request_memory::keep(record.as_ref().map_or(0, |record| record.bytes().len())).await?;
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

    /// Reads the stored rows of a range that have one of the selected changes.
    async fn read_written(&self, range: &KeyRange, select: fn(&Change) -> bool) -> Result<(), Error> {
        let unread: Vec<Key> = {
            let state = self.state.lock();
            let written = within(&state.writes, range).filter(|(_, write)| select(&write.change));
            written
                .map(|(key, _)| key)
                .filter(|key| !state.reads.contains_key(*key))
                .cloned()
                .collect()
        };
        self.read_all(&unread).await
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
            let answer = self.within_rate(|| read(plan, revision)).await;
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

/// Converts the result of a list or a lookup.
fn typed_rows<'a, K: Id + 'a, T: DeserializeOwned + 'a>(
    prefix: String,
    rows: Operation<'a, Result<Vec<(Key, Value)>, Error>>,
) -> Operation<'a, Result<Vec<(K, T)>, Error>> {
    Operation::waiting(async move {
        let rows = rows.await?;
        let id = |key| parse_id(&prefix, id_text(&prefix, key)?);
        rows.iter()
            .map(|(key, value)| Ok((id(key)?, parse(key, value)?)))
            .collect()
    })
}

impl fmt::Debug for Tx {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tx")
            .field("revision", &self.state.lock().revision)
            .finish_non_exhaustive()
    }
}
