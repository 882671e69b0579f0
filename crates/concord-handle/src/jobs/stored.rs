//! The state of a job, as it is stored. `concord_query::queue` has the keys.
//!
//! A job has two keys. One holds its value. The other one holds its state, and moves. Waiting and running jobs have keys
//! of the same length, so a move adds nothing to a full store.

use std::any::Any;
use std::time::{Duration, SystemTime};

use concord_core::ids::{Revision, Timestamp};
use concord_core::key::Key;
use concord_core::record::Record;
use concord_core::value::{Value, ValueFormat};
pub(super) use concord_query::queue::QueueKeys as Keys;
use concord_query::queue::{DEAD, STOPPED, WORKER};
use concord_value::{ToDoc as _, UnfitValue};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use crate::limits::JOB_ID_BYTES_MAX;
pub(super) use crate::queue_name::keys_of;
use crate::txn::{StepResult, Transacted, Transaction, key};

/// The version of the stored states and schedules. During a deploy, workers of the last release read them too.
pub(super) const FORMAT: u32 = 1;

/// The due time of work that needs no clock.
pub(super) const NOW: Timestamp = Timestamp::new(0);
/// The due time of no work.
pub(super) const NEVER: Timestamp = Timestamp::new(u64::MAX);

/// Returns the key of the worker with this lease. A full store takes a key that ends with its lease, as it does for locks.
pub(super) fn worker_key(keys: &Keys, lease: u64) -> String {
    keys.of(WORKER, &format!("{lease:016x}"))
}

/// Returns the key that tells a worker that its claim of this revision was cancelled.
pub(super) fn stopped_key(keys: &Keys, lease: u64, claim: Revision, id: &str) -> String {
    keys.numbered(STOPPED, lease, &format!("{:016x}#{id}", claim.get()))
}

/// `failed_at` and `limit_ms` are `None` if they are not stored at all, and `Some(None)` if they are null.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) format: u32,
    /// When the job was first due.
    pub(super) due: Timestamp,
    pub(super) attempts: u32,
    /// The attempts that have ended with the loss of their worker.
    pub(super) crashes: u32,
    pub(super) error: String,
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    pub(super) failed_at: Option<Option<Timestamp>>,
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    pub(super) limit_ms: Option<Option<u64>>,
    /// The most suspects that may run on its worker, with itself. `None`: one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) group: Option<u32>,
}

fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(field: D) -> Result<Option<T>, D::Error> {
    T::deserialize(field).map(Some)
}

impl State {
    /// Has all fields, because a worker of release 0.6 writes them all, and its claim must fit into a full store.
    pub(super) fn new(due: Timestamp, limit_ms: Option<u64>) -> Self {
        Self {
            format: FORMAT,
            due,
            failed_at: Some(None),
            limit_ms: Some(limit_ms),
            ..Self::default()
        }
    }

    /// Returns the same state in fewer bytes.
    pub(super) fn without_nulls(mut self) -> Self {
        self.failed_at.take_if(|time| time.is_none());
        self.limit_ms.take_if(|limit| limit.is_none());
        self
    }

    /// Returns whether the job may have caused the loss of a worker.
    pub(super) const fn is_suspect(&self) -> bool {
        self.crashes > 0
    }

    /// Returns the size of the largest group in which a suspect may run, and `None` for any other job.
    pub(super) fn group_size(&self) -> Option<u32> {
        self.is_suspect().then(|| self.group.unwrap_or(1).max(1))
    }
}

/// The state of a job, and where it is stored.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) key: Key,
    pub(super) revision: Revision,
    /// The number in the key: see [`Keys::numbered`].
    pub(super) number: u64,
    pub(super) id: String,
    pub(super) state: State,
}

impl Entry {
    pub(super) fn of(keys: &Keys, part: &str, record: &Record) -> Self {
        let key = record.key.as_bytes();
        let (number, id) = match part {
            DEAD => (
                0,
                String::from_utf8_lossy(keys.rest(DEAD, key).unwrap_or_default()),
            ),
            _ => {
                let (number, id) = keys.parse(part, key);
                (number, cut(id, JOB_ID_BYTES_MAX).into())
            }
        };
        Self {
            key: record.key.clone(),
            revision: record.mod_revision,
            number,
            id: id.into_owned(),
            state: record.parse().unwrap_or_default(),
        }
    }

    /// Returns a transaction that deletes this entry, and does nothing if another client was faster.
    pub(super) fn removal(&self) -> Transaction {
        let is_unchanged = key(&self.key).mod_revision().is(self.revision);
        Transaction::new()
            .when(is_unchanged)
            .then(key(&self.key).delete())
    }

    /// Returns a transaction that changes the state under the same key, with the same condition.
    pub(super) fn rewritten(&self, state: &State) -> Transaction {
        let is_unchanged = key(&self.key).mod_revision().is(self.revision);
        Transaction::new()
            .when(is_unchanged)
            .then(key(&self.key).put_doc(state))
    }

    pub(super) fn moved(&self, to: &str, state: &State) -> Transaction {
        self.removal().then(key(to).put_doc(state))
    }
}

/// Reads the value of a job. A binary one, which other languages can enqueue, fits only `Vec<u8>`.
pub(super) fn typed<T: DeserializeOwned + 'static>(value: &Value) -> Result<T, UnfitValue> {
    if value.format() == ValueFormat::Binary {
        let bytes: Box<dyn Any> = Box::new(value.bytes().to_vec());
        if let Ok(bytes) = bytes.downcast() {
            return Ok(*bytes);
        }
    }
    value.parse()
}

pub(super) fn cut(text: &str, bytes_max: usize) -> &str {
    text.get(..text.floor_char_boundary(bytes_max))
        .unwrap_or_default()
}

/// Rounds up, so that nothing is early.
pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// Returns whether the nested transaction at this position has succeeded.
pub(super) fn succeeded(done: &Transacted, at: usize) -> bool {
    matches!(done.results.get(at), Some(StepResult::Transacted(nested)) if nested.succeeded)
}

pub(super) fn system_time(time: Timestamp) -> SystemTime {
    let time = SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(time.get()));
    time.unwrap_or(SystemTime::UNIX_EPOCH)
}
