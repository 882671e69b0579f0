//! What the commit of a closure needs beyond compares and steps, from machine version 6 on.
//!
//! Only the outermost transaction of a request can have one. Not here: how apply checks it (`store/txn/checks.rs`).

use alloc::vec::Vec;

use bytes::Bytes;

use crate::codec::DecodeError;
use crate::expr::Arithmetic;
use crate::idempotency::fingerprint;
use crate::ids::{LeaseId, Millis, Revision};
use crate::index::{Index, IndexDefinition, IndexName, Sorter, Wanted, group_of, is_value, scope};
use crate::key::{Key, KeyRange};
use crate::record::cell::Header;
use crate::record::{Record, RecordRef};
use crate::tree::{Tree, prefix_end};
use crate::view::{Direction, IndexRequest, ReadView, ViewError};

/// The further conditions and writes of a transaction. A condition that does not hold acts like a false compare.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Extension {
    /// The revision at which the lookups have read.
    pub revision: Revision,
    /// The lookups that must have no new match.
    pub lookups: Vec<LookupCheck>,
    /// Ranges, each with the number of keys that it must have.
    pub counts: Vec<(KeyRange, u64)>,
    /// The keys whose puts add their integer to the stored one, in ascending order.
    pub adds: Vec<Key>,
    /// A lease to grant before the steps run, from machine version 10 on. The reply has one more result then: a touch with
    /// the deadline of the lease.
    pub new_lease: Option<NewLease>,
}

/// A lease that a transaction grants for its keys. It ends with its last key, and at once if the transaction attaches none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewLease {
    pub(crate) id: LeaseId,
    pub(crate) ttl: Millis,
}

impl NewLease {
    /// Returns the time to live.
    #[must_use]
    pub const fn ttl(self) -> Millis {
        self.ttl
    }
}

/// The condition that a lookup has no new match. The transaction must also compare each record that it has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LookupCheck {
    pub(crate) index: IndexName,
    /// Tells whether the index was replaced or rebuilt.
    pub(crate) fingerprint: u128,
    /// Records with other keys do not count.
    pub(crate) keys: KeyRange,
    /// The part of the index that was read.
    pub(crate) entries: KeyRange,
    /// The number of entries that it had.
    pub(crate) found: u64,
}

impl Extension {
    /// Creates an extension from its parts, which the fields describe.
    #[must_use]
    pub const fn new(
        revision: Revision,
        lookups: Vec<LookupCheck>,
        counts: Vec<(KeyRange, u64)>,
        adds: Vec<Key>,
    ) -> Self {
        Self {
            revision,
            lookups,
            counts,
            adds,
            new_lease: None,
        }
    }

    /// Creates an extension that only grants a lease.
    #[must_use]
    pub fn granting(id: LeaseId, ttl: Millis) -> Self {
        Self {
            new_lease: Some(NewLease { id, ttl }),
            ..Self::new(Revision::EMPTY, Vec::new(), Vec::new(), Vec::new())
        }
    }

    /// Returns the number of its conditions.
    #[must_use]
    pub fn conditions(&self) -> usize {
        self.lookups.len().saturating_add(self.counts.len())
    }

    /// Returns the ranges of keys on which its conditions depend.
    pub fn ranges(&self) -> impl Iterator<Item = &KeyRange> {
        let counted = self.counts.iter().map(|(range, _)| range);
        self.lookups.iter().map(LookupCheck::keys).chain(counted)
    }
}

impl LookupCheck {
    /// Returns the keys among which the lookup has searched.
    #[must_use]
    pub const fn keys(&self) -> &KeyRange {
        &self.keys
    }
}

/// An index without its entries. With it, a handle finds the entries of records that it has not written yet.
#[derive(Clone, Debug)]
pub struct IndexRules(Index);

impl ReadView {
    /// Returns the rules of an index that can contain some of these keys. Its prefix then reveals no other key.
    #[doc(hidden)]
    #[must_use]
    pub fn index_rules(&self, name: &IndexName, keys: &KeyRange) -> Option<IndexRules> {
        let mut indexes = self.state().indexes.iter();
        let index = indexes.find(|index| index.definition.name() == name && index.reaches(keys))?;
        Some(IndexRules(Index {
            entries: Tree::new(),
            ..index.clone()
        }))
    }
}

impl Index {
    pub(crate) fn reaches(&self, keys: &KeyRange) -> bool {
        match self.definition.tenant_rows() {
            Some(rows) => rows.reaches(keys),
            None => !self.range().intersection(keys).is_empty(),
        }
    }

    pub(crate) fn fingerprint(&self) -> u128 {
        fingerprint(&self.to_bytes())
    }

    fn to_bytes(&self) -> Bytes {
        let mut out = Vec::new();
        self.encode_for_handles(&mut out);
        out.into()
    }

    /// Returns the entries of a record that lie in `part`.
    pub(crate) fn entries_in(&self, record: &RecordRef<'_>, part: &KeyRange) -> Vec<Vec<u8>> {
        if !self.covers(record.key(), record.mod_revision()) {
            return Vec::new();
        }
        let values = self.values(&scope(record)).into_iter();
        let entries = values
            .filter(|value| is_value(value))
            .map(|value| [&value, record.key()].concat());
        entries.filter(|entry| part.contains(entry)).collect()
    }
}

impl IndexRules {
    pub(crate) fn to_bytes(&self) -> Bytes {
        self.0.to_bytes()
    }

    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        Index::decode(bytes).map(Self)
    }

    /// Returns the definition of the index.
    #[must_use]
    pub fn definition(&self) -> &IndexDefinition {
        &self.0.definition
    }

    /// Returns whether the index calculates. Its rule is not among the bytes of these rules: see [`Self::with_arithmetic`].
    #[must_use]
    pub fn has_arithmetic(&self) -> bool {
        self.0.definition.has_arithmetic()
    }

    /// Returns the rule by which the index calculates.
    #[must_use]
    pub const fn arithmetic(&self) -> Arithmetic {
        self.0.arithmetic()
    }

    /// Returns these rules with the rule by which the index calculates.
    #[must_use]
    pub fn with_arithmetic(mut self, arithmetic: Arithmetic) -> Self {
        self.0.has_old_arithmetic = arithmetic == Arithmetic::SameKind;
        self
    }

    /// Returns what a lookup selects in this index.
    ///
    /// # Errors
    ///
    /// If its bounds do not fit the index.
    pub fn select(&self, request: &IndexRequest) -> Result<Selection<'_>, ViewError> {
        let wanted = Wanted::new(&self.0, request)?;
        let request = wanted.widened(request);
        let (start, end) = request.bounds(&self.0.definition)?.unwrap_or_default();
        Ok(Selection {
            index: &self.0,
            wanted,
            request,
            part: KeyRange::between(start, end),
        })
    }

    /// Returns the condition that a part of the index has no more than the `found` entries for these keys.
    #[must_use]
    pub fn check(&self, keys: KeyRange, entries: KeyRange, found: u64) -> LookupCheck {
        LookupCheck {
            index: self.0.definition.name().clone(),
            fingerprint: self.0.fingerprint(),
            keys,
            entries,
            found,
        }
    }
}

impl PartialEq for IndexRules {
    fn eq(&self, other: &Self) -> bool {
        self.0.to_bytes() == other.0.to_bytes()
    }
}

/// The entries of a lookup in a transaction. If entries are cut, they include some whose whole values do not match.
#[derive(Debug)]
pub struct Selection<'a> {
    index: &'a Index,
    wanted: Wanted<'a>,
    request: IndexRequest,
    part: KeyRange,
}

impl Selection<'_> {
    /// Returns the request that reads these entries.
    #[must_use]
    pub const fn request(&self) -> &IndexRequest {
        &self.request
    }

    /// Returns the entries of a record in this selection, in the order in which the request reads them.
    #[must_use]
    pub fn entries(&self, record: &Record) -> Vec<Vec<u8>> {
        let mut entries = self.index.entries_in(&staged(record), &self.part);
        if self.request.direction == Direction::Descending {
            entries.reverse();
        }
        entries
    }

    /// Returns whether the lookup asks for the whole value behind an entry of a record.
    #[must_use]
    pub fn matches(&self, entry: &[u8], record: &Record) -> bool {
        group_of(entry, 0).is_none() || self.wanted.whole(entry, &staged(record)).is_some()
    }

    /// Returns whether the order of two entries depends on their whole values.
    #[must_use]
    pub fn are_tied(&self, entry: &[u8], other: &[u8]) -> bool {
        self.wanted
            .group(entry)
            .is_some_and(|group| other.starts_with(group))
    }

    /// Returns the keys of the first `limit` matches among these entries, and the part of the index that they depend on.
    pub fn first<'r>(
        &self,
        entries: impl Iterator<Item = (&'r [u8], &'r Record)>,
        limit: usize,
    ) -> (Vec<Vec<u8>>, KeyRange) {
        let mut sorter = Sorter::of_lookup(&self.wanted, self.request.direction, limit);
        for (entry, record) in entries {
            let value = entry.strip_suffix(record.key.as_bytes()).unwrap_or_default();
            sorter.insert(value.to_vec(), staged(record));
        }
        let mut keys = Vec::new();
        let mut part = self.part.clone();
        while let Some((value, record)) = sorter.pop() {
            keys.push(record.key().to_vec());
            if keys.len() == limit {
                part = part.intersection(&self.upto(&[&value, record.key()].concat()));
            }
        }
        (keys, part)
    }

    /// Returns the entries up to this one in the order of the request, and all that are tied with it.
    fn upto(&self, entry: &[u8]) -> KeyRange {
        let group = self.wanted.group(entry);
        match self.request.direction {
            Direction::Ascending => {
                let end = group.and_then(prefix_end);
                KeyRange::between("", end.unwrap_or_else(|| [entry, &[0]].concat()))
            }
            Direction::Descending => KeyRange::from(group.unwrap_or(entry).to_vec()),
        }
    }
}

fn staged(record: &Record) -> RecordRef<'_> {
    let header = Header {
        format: record.value.format(),
        is_packed: false,
        create_revision: record.create_revision,
        mod_revision: record.mod_revision,
        version: record.version,
        expires_at: record.expires_at,
        lease: record.lease,
    };
    RecordRef::staged(record.key.as_bytes(), header, record.bytes())
}
