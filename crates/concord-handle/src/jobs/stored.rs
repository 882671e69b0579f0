//! The keys of a queue, and the state of a job.
//!
//! A job has two keys. One holds its value, and never changes. The other one holds its state, and moves. Waiting and
//! running jobs have keys of the same length, so a move adds nothing to a full store.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use concord_auth::policy::TenantId;
use concord_core::ids::{Revision, Timestamp};
use concord_core::key::Key;
use concord_core::record::Record;
use concord_value::ToDoc as _;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::limits::JOB_ID_BYTES_MAX;
use crate::recipes::name::check_name;
use crate::txn::{Transaction, key};

/// The version of the stored states and schedules.
pub(super) const FORMAT: u32 = 1;

// The parts of a queue. One watch covers the last three, because they are neighbours.
pub(super) const DEAD: &str = "dead#";
pub(super) const JOB: &str = "job#";
pub(super) const RUNNING: &str = "running#";
pub(super) const SCHEDULE: &str = "schedule#";
pub(super) const WAITING: &str = "waiting#";
pub(super) const WORKER: &str = "worker#";

/// Splits a name into the start of all queues of its tenant, and the name there. No tenant's id begins with `@`.
pub(super) fn root_of(name: &str) -> Result<(String, &str), Error> {
    Ok(match name.split_once('#') {
        Some((tenant, bare)) => (format!("{}:@queue:", TenantId::new(tenant)?), bare),
        None => ("@queue:".to_owned(), name),
    })
}

#[derive(Clone, Debug)]
pub(super) struct Keys {
    pub(super) name: Arc<str>,
    prefix: Arc<str>,
}

impl Keys {
    pub(super) fn new(name: &str) -> Result<Self, Error> {
        let (root, bare) = root_of(name)?;
        check_name(bare)?;
        let (name, prefix) = (name.into(), format!("{root}{bare}#").into());
        Ok(Self { name, prefix })
    }

    pub(super) fn of(&self, part: &str, rest: &str) -> String {
        [&self.prefix, part, rest].concat()
    }

    /// Returns the key of a waiting job with its due time, or of a running job with the lease of its worker.
    pub(super) fn numbered(&self, part: &str, number: u64, id: &str) -> String {
        format!("{}{part}{number:016x}#{id}", self.prefix)
    }

    /// Returns the rest of a key of this part.
    pub(super) fn rest<'a>(&self, part: &str, key: &'a Key) -> Option<&'a [u8]> {
        key.as_bytes()
            .strip_prefix(self.prefix.as_bytes())?
            .strip_prefix(part.as_bytes())
    }

    /// Returns the number and the id in the key of a job. A key that was written by hand gives a job that dies, and blocks
    /// no other.
    pub(super) fn parse<'a>(&self, part: &str, record: &'a Record) -> (u64, &'a str) {
        let rest = str::from_utf8(self.rest(part, &record.key).unwrap_or_default()).unwrap_or_default();
        let numbered = rest.split_once('#').filter(|(number, _)| number.len() == 16);
        let numbered = numbered.and_then(|(number, id)| Some((u64::from_str_radix(number, 16).ok()?, id)));
        numbered.unwrap_or((0, rest))
    }

    pub(super) fn entry(&self, part: &str, record: &Record) -> Entry {
        let (number, id) = self.parse(part, record);
        Entry {
            key: record.key.clone(),
            revision: record.mod_revision,
            number,
            id: cut(id, JOB_ID_BYTES_MAX).to_owned(),
            state: record.parse().unwrap_or_default(),
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) format: u32,
    /// When the job was first due.
    pub(super) due: Timestamp,
    pub(super) attempts: u32,
    /// The attempts that have ended with the loss of their worker.
    pub(super) crashes: u32,
    pub(super) error: String,
    pub(super) failed_at: Option<Timestamp>,
    pub(super) limit_ms: Option<u64>,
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
    /// Returns a transaction that deletes this entry, and does nothing if another client was faster.
    pub(super) fn removal(&self) -> Transaction {
        let is_unchanged = key(&self.key).mod_revision().is(self.revision);
        Transaction::new()
            .when(is_unchanged)
            .then(key(&self.key).delete())
    }

    pub(super) fn moved(&self, to: &str, state: &State) -> Transaction {
        self.removal().then(key(to).put_doc(state))
    }
}

pub(super) fn cut(text: &str, bytes_max: usize) -> &str {
    text.get(..text.floor_char_boundary(bytes_max))
        .unwrap_or_default()
}

/// Rounds up, so that nothing is early.
pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

pub(super) fn later(time: Timestamp, by: Duration) -> Timestamp {
    Timestamp::new(time.get().saturating_add(millis(by)))
}

pub(super) fn system_time(time: Timestamp) -> SystemTime {
    let time = SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(time.get()));
    time.unwrap_or(SystemTime::UNIX_EPOCH)
}
