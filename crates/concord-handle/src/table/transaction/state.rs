//! What one attempt has read and wants to write, and the request that commits it. Nothing here waits.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use concord_core::command::{Command, Condition, Lifetime, PutItem, TouchItem};
use concord_core::ids::{LeaseId, Revision};
use concord_core::key::{Key, KeyRange};
use concord_core::mutant;
use concord_core::record::Record;
use concord_core::request::Request;
use concord_core::txn::extension::{Extension, LookupCheck};
use concord_core::txn::{Compare, Keys, Operation, Operator, Test, Txn};
use concord_core::value::Value;

use super::counters::overflow;
use super::parse;
use crate::error::{Error, ErrorKind};
use crate::limits::{TRANSACTION_PARTS_MAX, TRANSACTION_READS_MAX};
use crate::range_set::RangeSet;

#[derive(Default)]
pub(super) struct State {
    /// The revision of all reads, from the first one on.
    pub(super) revision: Option<Revision>,
    /// The stored records at that revision; `None` for an absent key.
    pub(super) reads: BTreeMap<Key, Option<Record>>,
    /// The keys that exist at that revision, and whose records were not needed.
    pub(super) present: BTreeSet<Key>,
    /// The ranges whose records are all in `reads`.
    pub(super) ranges: RangeSet,
    /// What the commit has to check of lookups and counts.
    pub(super) lookups: Vec<LookupCheck>,
    counts: Vec<(KeyRange, u64)>,
    pub(super) writes: BTreeMap<Key, Write>,
    /// The keys of the states of enqueued jobs, by the keys of their values. The id of a job does not lead to its state.
    pub(super) job_states: BTreeMap<Key, Key>,
    /// Whether a read has failed because the revision was compacted. The attempt is then repeated.
    pub(super) is_compacted: bool,
    /// Whether the closure has found that a row has changed since that revision. The attempt is then repeated too.
    pub(super) is_outdated: bool,
    /// An exceeded limit, or an add that is impossible. The attempt fails even if the closure ignores this error.
    failure: Option<Error>,
}

/// The combined effect of all writes to one key.
#[derive(Default)]
pub(super) struct Write {
    pub(super) change: Change,
    /// `None` keeps the stored lifetime.
    pub(super) lifetime: Option<Lifetime>,
    /// Whether the key was inserted without a read.
    pub(super) must_be_new: bool,
}

#[derive(Default)]
pub(super) enum Change {
    #[default]
    OnlyLifetime,
    Put(Value),
    /// Only while the key is unread. A read turns it into a put.
    Add(i64),
    Delete,
}

impl Write {
    pub(super) fn lease(&self) -> Option<LeaseId> {
        let Some(Lifetime::Lease(lease)) = self.lifetime else {
            return None;
        };
        Some(lease)
    }
}

impl Change {
    pub(super) const fn is_add(&self) -> bool {
        matches!(self, Self::Add(_))
    }
}

impl State {
    /// Returns the value of a key as the closure sees it, or `None` if that needs a read.
    pub(super) fn visible(&self, key: &Key) -> Option<Option<Value>> {
        match (
            self.writes.get(key).map(|write| &write.change),
            self.reads.get(key),
        ) {
            (Some(Change::Put(value)), _) => Some(Some(value.clone())),
            (Some(Change::Delete), _) => Some(None),
            (_, read) => read.map(|record| record.as_ref().map(|record| record.value.clone())),
        }
    }

    /// Returns whether the attempt puts or deletes a key.
    pub(super) fn replaces(&self, key: &Key) -> bool {
        let change = self.writes.get(key).map(|write| &write.change);
        matches!(change, Some(Change::Put(_) | Change::Delete))
    }

    pub(super) fn pending_add(&self, key: &Key) -> Option<i64> {
        let Change::Add(amount) = self.writes.get(key)?.change else {
            return None;
        };
        Some(amount)
    }

    pub(super) fn observe(&mut self, key: Key, record: Option<Record>) -> Result<(), Error> {
        self.check_reads(self.reads.len() + usize::from(!self.reads.contains_key(&key)))?;
        if let Some(amount) = self.pending_add(&key) {
            let value = sum(&key, record.as_ref().map(|record| &record.value), amount);
            let value = value.inspect_err(|error| self.failure = Some(error.clone()))?;
            self.write(key.clone(), |write| write.change = Change::Put(value))?;
        }
        self.reads.insert(key, record);
        Ok(())
    }

    pub(super) fn check_reads(&mut self, count: usize) -> Result<(), Error> {
        if count > TRANSACTION_READS_MAX {
            return Err(self
                .failure
                .insert(too_large("rows to read", TRANSACTION_READS_MAX))
                .clone());
        }
        Ok(())
    }

    pub(super) fn add(&mut self, key: Key, amount: i64) -> Result<(), Error> {
        let change = match self.visible(&key) {
            Some(value) => Change::Put(sum(&key, value.as_ref(), amount)?),
            None => {
                let total = amount.checked_add(self.pending_add(&key).unwrap_or(0));
                Change::Add(total.ok_or_else(|| overflow(&key))?)
            }
        };
        self.write(key, |write| write.change = change)
    }

    // Beyond the limit of parts, the commit fails. A closure without writes needs no checks.
    pub(super) fn add_lookup(&mut self, check: LookupCheck) {
        if self.lookups.len() <= TRANSACTION_PARTS_MAX {
            self.lookups.push(check);
        }
    }

    pub(super) fn add_count(&mut self, range: KeyRange, count: u64) {
        if self.counts.len() <= TRANSACTION_PARTS_MAX {
            self.counts.push((range, count));
        }
    }

    pub(super) fn write(&mut self, key: Key, edit: impl FnOnce(&mut Write)) -> Result<(), Error> {
        if self.writes.len() >= TRANSACTION_PARTS_MAX && !self.writes.contains_key(&key) {
            return Err(self.failure.insert(too_many_parts()).clone());
        }
        edit(self.writes.entry(key).or_default());
        Ok(())
    }

    /// Returns the selected keys that the attempt writes without having read them.
    pub(super) fn unread(&self, select: fn(&Write) -> bool) -> Vec<Key> {
        let unread = self
            .writes
            .iter()
            .filter(|(key, write)| select(write) && !self.reads.contains_key(*key));
        unread.map(|(key, _)| key.clone()).collect()
    }

    /// Returns the keys at which a write can cause a conflict.
    pub(super) fn read_keys(&self) -> RangeSet {
        let counted = self.counts.iter().map(|(range, _)| range);
        let searched = self.lookups.iter().map(LookupCheck::keys);
        let ranges = self.ranges.iter().chain(counted).chain(searched).cloned();
        let keys = self.reads.keys().chain(&self.present);
        ranges.chain(keys.map(only)).collect()
    }

    /// Returns the error that the attempt has whatever other clients do.
    pub(super) fn check(&self) -> Result<(), Error> {
        for (key, write) in &self.writes {
            if write.must_be_new && matches!(self.reads.get(key), Some(Some(_))) {
                return Err(exists_already(key));
            }
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Returns the commit, with the compare of a guard.
    pub(super) fn request(&self, fence: Option<Compare>) -> Result<Request, Error> {
        // Set only if it can matter, because it needs a newer machine version.
        let keeps_lifetime = self
            .writes
            .iter()
            .any(|(key, write)| write.lifetime.is_none() && self.may_expire(key, write));
        let txn = Txn {
            compares: self.compares(fence)?,
            success: self.operations(keeps_lifetime),
            failure: Vec::new(),
            extension: self.extension(),
        };
        let conditions = txn.compares.len() + txn.extension.as_deref().map_or(0, Extension::conditions);
        if conditions + txn.success.len() > TRANSACTION_PARTS_MAX {
            return Err(too_many_parts());
        }
        let put = conditional_put(&txn).filter(|_| txn.extension.is_none());
        let mut request = Request::from(put.unwrap_or(Command::Txn(txn)));
        request.keeps_lifetime = keeps_lifetime;
        request.admit_long_lists();
        Ok(request)
    }

    /// Returns `None` if the commit needs no extension, and so no machine version 6.
    fn extension(&self) -> Option<Box<Extension>> {
        let extension = Extension::new(
            self.revision.unwrap_or(Revision::EMPTY),
            self.lookups.clone(),
            self.counts.clone(),
            self.unread(|write| write.change.is_add()),
        );
        (extension.conditions() > 0 || !extension.adds.is_empty()).then(|| Box::new(extension))
    }

    /// Returns whether the stored record can have a deadline or a lease when the commit succeeds.
    fn may_expire(&self, key: &Key, write: &Write) -> bool {
        match self.reads.get(key) {
            Some(Some(record)) => record.expires_at.is_some() || record.lease.is_some(),
            Some(None) => false,
            None => !write.must_be_new,
        }
    }

    pub(super) fn compares(&self, fence: Option<Compare>) -> Result<Vec<Compare>, Error> {
        let absent = |keys| Compare {
            keys,
            test: Test::Exists(false),
        };
        let mut compares = Vec::from_iter(fence);
        for (key, record) in &self.reads {
            if mutant!("transaction-compares-only-written-rows") && !self.writes.contains_key(key) {
                continue;
            }
            let unchanged = |record: &Record| Test::ModRevision(Operator::Equal, record.mod_revision);
            let test = record.as_ref().map_or(Test::Exists(false), unchanged);
            compares.push(Compare {
                keys: Keys::One(key.clone()),
                test,
            });
        }
        let present = self.present.iter().filter(|key| !self.reads.contains_key(*key));
        compares.extend(present.map(|key| Compare {
            keys: Keys::One(key.clone()),
            test: Test::Exists(true),
        }));
        compares.extend(
            self.unread(|write| write.must_be_new)
                .into_iter()
                .map(Keys::One)
                .map(absent),
        );
        for range in self
            .ranges
            .iter()
            .filter(|_| !mutant!("transaction-ignores-phantoms"))
        {
            if compares.len() > TRANSACTION_PARTS_MAX {
                return Err(too_many_parts());
            }
            compares.extend(self.gaps(range).into_iter().map(Keys::Range).map(absent));
        }
        Ok(compares)
    }

    /// Returns the parts of a range between the keys that were read. One compare of the revisions in the whole range
    /// would miss a row that a restore brings back with its old revision.
    fn gaps(&self, range: &KeyRange) -> Vec<KeyRange> {
        let (mut gaps, mut start) = (Vec::new(), range.start().to_vec());
        for (key, _) in within(&self.reads, range) {
            gaps.push(KeyRange::between(start, key.clone().into_bytes()));
            start = successor(key);
        }
        gaps.push(KeyRange::from(start).intersection(range));
        gaps.retain(|gap| !gap.is_empty());
        gaps
    }

    fn operations(&self, keeps_lifetime: bool) -> Vec<Operation> {
        let (mut operations, return_previous) = (Vec::with_capacity(self.writes.len()), false);
        for (key, write) in &self.writes {
            let lifetime = write.lifetime.unwrap_or(Lifetime::Forever);
            let touch = || {
                Operation::Touch(TouchItem {
                    key: key.clone(),
                    lifetime,
                })
            };
            let value = match &write.change {
                Change::OnlyLifetime => {
                    operations.push(touch());
                    continue;
                }
                Change::Delete => {
                    let keys = Keys::One(key.clone());
                    operations.push(Operation::Delete {
                        keys,
                        return_previous,
                    });
                    continue;
                }
                Change::Put(value) => value.clone(),
                Change::Add(amount) => Value::integer(*amount),
            };
            let item = PutItem {
                key: key.clone(),
                value: value.into(),
                lifetime,
            };
            operations.push(Operation::Put {
                item,
                return_previous,
            });
            // The option of the request applies to all of its puts.
            if keeps_lifetime && write.lifetime == Some(Lifetime::Forever) && self.may_expire(key, write) {
                operations.push(touch());
            }
        }
        operations
    }
}

/// Returns a row plus an amount. An absent row counts as 0.
fn sum(key: &Key, row: Option<&Value>, amount: i64) -> Result<Value, Error> {
    let number: i64 = row.map_or(Ok(0), |value| parse(key, value))?;
    Ok(Value::integer(
        number.checked_add(amount).ok_or_else(|| overflow(key))?,
    ))
}

/// Returns the change of a single row as a put, which costs less, and keeps a lifetime from machine version 4 on.
fn conditional_put(txn: &Txn) -> Option<Command> {
    let ([compare], [Operation::Put { item, .. }]) = (txn.compares.as_slice(), txn.success.as_slice()) else {
        return None;
    };
    let (Keys::One(key), Test::ModRevision(Operator::Equal, revision)) = (&compare.keys, &compare.test)
    else {
        return None;
    };
    (*key == item.key).then(|| Command::Put {
        key: key.clone(),
        value: item.value.clone(),
        lifetime: item.lifetime,
        condition: Some(Condition::ModRevisionIs(*revision)),
        return_previous: false,
    })
}

pub(super) fn within<'a, V>(
    map: &'a BTreeMap<Key, V>,
    range: &'a KeyRange,
) -> impl Iterator<Item = (&'a Key, &'a V)> {
    let from_start = map.range::<[u8], _>((Bound::Included(range.start()), Bound::Unbounded));
    from_start.take_while(|(key, _)| range.contains(key.as_bytes()))
}

/// Returns the first key after this one.
pub(super) fn successor(key: &Key) -> Vec<u8> {
    [key.as_bytes(), &[0]].concat()
}

/// Returns the range that has only this key.
pub(crate) fn only(key: &Key) -> KeyRange {
    KeyRange::between(key.clone().into_bytes(), successor(key))
}

pub(super) fn exists_already(key: &Key) -> Error {
    let message = format!("cannot insert {key}: the row exists; nothing was written");
    Error::new(ErrorKind::ConditionFailed, message).with("key", key.to_string())
}

pub(crate) fn too_many_parts() -> Error {
    too_large("compares and writes", TRANSACTION_PARTS_MAX)
}

fn too_large(what: &str, limit: usize) -> Error {
    let message =
        format!("the transaction has too many {what}, limit is {limit}: divide it; nothing was written");
    Error::new(ErrorKind::BatchTooLarge, message).with("limit", limit as u64)
}
