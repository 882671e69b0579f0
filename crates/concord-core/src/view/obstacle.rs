//! Finds the records for which an index has rejected a write.
//!
//! A rejection is replicated and remembered, and apply does not know what a caller may read. So it names no key. The
//! node that answers looks the records up afterwards, in a current view.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::ToString as _;
use alloc::vec::Vec;

use super::ReadView;
use crate::command::Command;
use crate::error::Error;
use crate::index::{Index, IndexName, scope, too_large};
use crate::key::namespace_of;
use crate::record::RecordRef;
use crate::record::cell::Header;
use crate::reply::{Quota, Rejection};
use crate::txn::{Keys, Operation, Txn};
use crate::value::StoredValue;

/// The bytes of values after which a search examines no further value.
const EXAMINED_BYTES_MAX: usize = 16 << 20;

/// The last value that a command gives each key; `None` for a delete.
type Writes<'a> = BTreeMap<&'a [u8], Option<&'a StoredValue>>;

impl ReadView {
    /// Returns whether any index exists.
    #[doc(hidden)]
    #[must_use]
    pub fn has_indexes(&self) -> bool {
        !self.state().indexes.is_empty()
    }

    /// Returns the error of a command that an index has rejected, with the key of the record that is the cause. `None`
    /// if no such record exists any more, or if `shows` hides it.
    #[doc(hidden)]
    #[must_use]
    pub fn name_obstacle(
        &self,
        command: &Command,
        rejection: &Rejection,
        shows: impl Fn(&[u8]) -> bool,
    ) -> Option<Error> {
        let (writes, error) = (writes_of(command), Error::from(rejection.clone()));
        let (message, key, error) = if let Rejection::UniqueViolation { index } = rejection {
            let key = self.holder(index, &writes, shows)?;
            let text = error
                .message()
                .replacen("another key", &format!("key `{}`", key.escape_ascii()), 1);
            (text, key, error)
        } else {
            let (index, key) = self.large_record(&writes)?;
            let text = format!(
                "index `{index}` cannot cover key `{}`: it {}",
                key.escape_ascii(),
                too_large()
            );
            (text, key, error.with("index", index.to_string()))
        };
        let error = error.with_message(message);
        Some(match core::str::from_utf8(key) {
            Ok(key) => error.with("key", key.to_string()),
            Err(_) => error,
        })
    }

    /// Returns the error of a command that exceeds a quota of `limit` bytes, if only index entries can be the cause.
    #[doc(hidden)]
    #[must_use]
    pub fn name_index_quota(&self, command: &Command, limit: u64) -> Option<Error> {
        let mut written: BTreeMap<&[u8], u64> = BTreeMap::new();
        for (key, value) in writes_of(command) {
            let len = value.map_or(0, |value| key.len() + value.bytes().len());
            *written.entry(namespace_of(key)).or_default() += u64::try_from(len).ok()?;
        }
        written.retain(|namespace, _| self.namespace(namespace).quota.max_storage_bytes == Some(limit));
        let fits =
            |(namespace, bytes): (&&[u8], &u64)| self.usage(namespace).bytes.saturating_add(*bytes) <= limit;
        let quota = Quota::NamespaceBytes;
        (!written.is_empty() && written.iter().all(fits)).then(|| {
            Error::from(Rejection::QuotaExceeded { quota, limit }).with_message(format!(
                "the index entries of this namespace would exceed its quota of {limit} bytes, and take more than the \
                 store has free: write fewer indexed values, delete records, or have max_storage_bytes raised"
            ))
        })
    }

    /// Returns a stored record with a value of the writes, or else the first of two writes with the same value.
    fn holder<'a>(
        &'a self,
        name: &IndexName,
        writes: &Writes<'a>,
        shows: impl Fn(&[u8]) -> bool,
    ) -> Option<&'a [u8]> {
        let index = self.find_index(name)?;
        let machine = self.version().version;
        let (mut written, mut twin) = (BTreeMap::new(), None);
        for record in self.staged(writes).filter(|record| covers(index, record)) {
            let Some(rivals) = index.rivals(record.key(), machine) else {
                continue;
            };
            for value in index.unique_values(index.values(&scope(&record))) {
                let holder = index.holder(&value, record.key(), machine, |key| {
                    writes.contains_key(key) || !shows(key)
                });
                if holder.is_some() {
                    return holder;
                }
                twin = twin.or(written
                    .insert((rivals, value), record.key())
                    .filter(|key| shows(key)));
            }
        }
        twin
    }

    fn large_record<'a>(&'a self, writes: &Writes<'a>) -> Option<(&'a IndexName, &'a [u8])> {
        self.staged(writes).find_map(|record| {
            let (scope, mut indexes) = (scope(&record), self.state().indexes.iter());
            let index =
                indexes.find(|index| covers(index, &record) && index.refuses(&index.values(&scope)))?;
            Some((index.definition.name(), record.key()))
        })
    }

    /// Returns the records that the puts would create.
    fn staged<'a>(&self, writes: &Writes<'a>) -> impl Iterator<Item = RecordRef<'a>> {
        let (revision, mut examined) = (self.revision().next(), 0_usize);
        let puts = writes.iter().filter_map(|(key, value)| Some((*key, (*value)?)));
        puts.map_while(move |(key, value)| {
            let header = Header {
                format: value.format(),
                is_packed: value.is_packed(),
                create_revision: revision,
                mod_revision: revision,
                version: 1,
                expires_at: None,
                lease: None,
            };
            let is_examined = examined < EXAMINED_BYTES_MAX;
            examined = examined.saturating_add(value.raw_len());
            is_examined.then(|| RecordRef::staged(key, header, value.bytes()))
        })
    }
}

fn covers(index: &Index, record: &RecordRef<'_>) -> bool {
    index.covers(record.key(), record.mod_revision())
}

fn writes_of(command: &Command) -> Writes<'_> {
    let mut writes = Vec::new();
    if let Command::Put { key, value, .. } = command {
        writes.push((key.as_bytes(), Some(value)));
    } else if let Command::PutMany { items } = command {
        writes.extend(items.iter().map(|item| (item.key.as_bytes(), Some(&item.value))));
    } else if let Command::Txn(txn) = command {
        add_writes(txn, &mut writes);
    }
    writes.into_iter().collect()
}

/// The rejection does not say which branch has run, so both count. For a key in both, the success branch wins.
fn add_writes<'a>(txn: &'a Txn, writes: &mut Vec<(&'a [u8], Option<&'a StoredValue>)>) {
    for operation in txn.failure.iter().chain(&txn.success) {
        if let Operation::Put { item, .. } = operation {
            writes.push((item.key.as_bytes(), Some(&item.value)));
        } else if let Operation::Delete {
            keys: Keys::One(key), ..
        } = operation
        {
            writes.push((key.as_bytes(), None));
        } else if let Operation::Txn(nested) = operation {
            add_writes(nested, writes);
        }
    }
}
