//! Counts the size of the store, and keeps it within its limit.
//!
//! ```text
//!   0                                                limit      limit + margin
//!   | data: records, indexes, leases, policy ... | history ............ |
//! ```
//!
//! The size is an estimate of memory that depends only on the content of the state, so all replicas decide alike.
//! Once the data has reached the limit, requests that would add to it are rejected. The request that reaches the limit
//! may end within the margin. History uses what the data leaves, and is compacted beyond that. A delete therefore makes
//! room at once, and the margin keeps the newest changes for watchers of a full store. Locks, elections and services
//! have a small reserve beyond the limit. The index entries of a tenant leave room for others (ADR 14).

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::Store;
use super::mutate::bytes;
use super::restore::holders::is_holder;
use crate::command::Command;
use crate::index::scope;
use crate::key::namespace_of;
use crate::limits::{INDEX_ENTRIES_PER_RECORD_MAX, INDEX_VALUE_BYTES_MAX, RESERVE_TTL_MS_MAX};
use crate::namespace::NamespaceCell;
use crate::record::RecordRef;
use crate::record::cell::Header;
use crate::reply::{InvalidRequestReason, Quota, Rejection, Reply};
use crate::restore::{RestoreId, RestoreStep};
use crate::settings::{BeforeFall, DiskReport, LimitChange, StoreLimit};
use crate::state::State;
use crate::tenant_rows::is_key_of_recipe;
use crate::version::MachineVersion;

/// What an entry needs beside its bytes: its share of a leaf and of the nodes above it.
const ENTRY_BYTES: u64 = 32;
/// An allocator rounds a block up by at most this part of its size.
const ROUNDING_PART: u64 = 4;
/// The part of the limit that is the margin.
const MARGIN_PART: u64 = 8;
/// How far locks, elections and services may take the data beyond the margin.
const RESERVE_BYTES: u64 = 64 * 1_024;
/// With fewer leases and attached keys than this, the reserve is open however far the store exceeds its limit.
const RESERVE_ENTRIES: usize = 256;
/// The most that the writes of a request may add to the reserve.
const RESERVE_GROWTH_BYTES: u64 = 4 * 1_024;

/// A key, with the header and the value that a request gives it. `None`: the request deletes the key.
pub(super) type Write<'a> = (&'a [u8], Option<(Header, &'a [u8])>);

/// Returns the counted size of entries that have this length together.
#[inline]
pub(crate) fn counted(len: usize, entries: usize) -> u64 {
    let beside = bytes(entries).saturating_mul(ENTRY_BYTES);
    bytes(len)
        .saturating_add(bytes(len) / ROUNDING_PART)
        .saturating_add(beside)
}

/// Returns the margin above a limit.
pub(crate) const fn margin(limit: u64) -> u64 {
    limit / MARGIN_PART
}

/// Returns the counted size of a record, with the entry that its TTL or its lease needs.
#[inline]
fn record_bytes(key: &[u8], header: &Header, value: &[u8]) -> u64 {
    let len = key.len().saturating_add(value.len());
    if header.expires_at.is_some() || header.lease.is_some() {
        counted(len.saturating_add(key.len()), 3)
    } else {
        counted(len, 1)
    }
}

impl RecordRef<'_> {
    /// Returns the counted size of this record, without its index entries.
    pub(crate) fn counted_bytes(&self) -> u64 {
        record_bytes(self.key(), &self.header(), self.stored().bytes())
    }
}

/// Returns the size of the data at which the reserve ends.
const fn reserve_end(limit: u64) -> u64 {
    limit.saturating_add(margin(limit)).saturating_add(RESERVE_BYTES)
}

const fn full(limit: u64) -> Rejection {
    Rejection::QuotaExceeded {
        quota: Quota::StoreBytes,
        limit,
    }
}

impl State {
    /// Returns the counted size of the data, without index entries and deadlines.
    #[inline]
    fn tree_bytes(&self) -> u64 {
        let trees = [
            &self.live,
            &self.usage,
            &self.leases,
            &self.lease_keys,
            &self.subscriptions,
            &self.policy,
            &self.namespaces,
        ];
        let len = trees.iter().map(|tree| tree.bytes()).sum();
        counted(len, trees.iter().map(|tree| tree.len()).sum())
    }

    /// Returns the counted size of all index entries.
    #[inline]
    pub(crate) fn index_bytes(&self) -> u64 {
        let entries = self.indexes.iter().map(|index| &index.entries);
        entries.map(|tree| counted(tree.bytes(), tree.len())).sum()
    }

    /// Returns the counted size of the data after the last batch.
    pub(crate) fn data_bytes(&self) -> u64 {
        self.tree_bytes() + self.index_bytes() + self.expiry_bytes
    }

    /// Returns the counted size of the history.
    pub(crate) fn counted_history_bytes(&self) -> u64 {
        let entries = self.changes.len() + self.tombstones.len() + self.replaced.len();
        counted(usize::try_from(self.history_bytes).unwrap_or(usize::MAX), entries)
    }

    /// Returns the capacity that a new voter needs. A node about as large as the smallest voter always has it, so that
    /// the voters of a full store can be replaced.
    pub(crate) fn capacity_needed(&self) -> u64 {
        let smallest = self.limit.smallest().map(|(_, bytes)| bytes - margin(bytes));
        self.data_bytes().min(smallest.unwrap_or(u64::MAX))
    }

    /// Returns the limit by which history is compacted.
    #[inline]
    fn history_limit(&self) -> Option<u64> {
        Some(self.with_room_before_fall(self.limit.bytes?))
    }

    /// Raises a limit for the history to what the store held when its limit fell, while that history exists.
    #[inline]
    pub(crate) fn with_room_before_fall(&self, limit: u64) -> u64 {
        let before = self.limit.before_fall;
        if self.compact_revision.get() < before.revision {
            limit.max(before.bytes)
        } else {
            limit
        }
    }

    /// Returns the counted size of the data that a restore has received. Its index entries and deadlines are left
    /// out, because a replica that has loaded a snapshot derives them earlier than the others.
    pub(crate) fn staged_bytes(&self) -> u64 {
        let staged = self.staged.as_ref().map(|staged| &staged.state);
        staged.map_or(0, |state| state.tree_bytes() + state.counted_history_bytes())
    }
}

impl Store {
    /// Returns the counted size of the data, also within a batch.
    #[inline]
    fn data_bytes(&self) -> u64 {
        self.state.tree_bytes() + self.state.index_bytes() + self.expiry.counted_bytes()
    }

    pub(super) fn change_limit(&mut self, change: LimitChange) -> Result<Reply, Rejection> {
        let reason = InvalidRequestReason::SettingOutOfRange;
        let changed = StoreLimit::clone(&self.state.limit).changed(change);
        let mut changed = changed.ok_or(Rejection::InvalidRequest { reason })?;
        let falls = changed.bytes.unwrap_or(u64::MAX) < self.state.limit.bytes.unwrap_or(u64::MAX);
        if matches!(change, LimitChange::Configure(_)) {
            changed.before_fall = BeforeFall::default();
        } else if falls && self.state.version.version >= MachineVersion::FIFTH {
            let held = self.data_bytes() + self.state.counted_history_bytes();
            changed.before_fall = BeforeFall {
                revision: self.state.revision.get(),
                bytes: held.min(self.state.history_limit().unwrap_or(u64::MAX)),
            };
        }
        self.state.limit = Arc::new(changed);
        Ok(Reply::Configured {
            revision: self.state.revision,
        })
    }

    pub(super) fn record_disk(&mut self, report: DiskReport) -> Result<Reply, Rejection> {
        if !Arc::make_mut(&mut self.state.limit)
            .disks
            .record(report, self.state.now)
        {
            let reason = InvalidRequestReason::SettingOutOfRange;
            return Err(Rejection::InvalidRequest { reason });
        }
        Ok(Reply::Configured {
            revision: self.state.revision,
        })
    }

    /// Returns how much the data may grow until it reaches the limit.
    pub(super) fn room_bytes(&self) -> u64 {
        let limit = self.state.limit.bytes;
        limit.map_or(u64::MAX, |limit| limit.saturating_sub(self.data_bytes()))
    }

    /// Returns whether a full store can still take a lock. The program that would empty it may need one.
    fn has_reserve(&self, limit: u64) -> bool {
        let state = &self.state;
        let end = reserve_end(limit);
        state.version.version >= MachineVersion::SIXTH
            && (self.data_bytes() < end || state.leases.len() + state.lease_keys.len() < RESERVE_ENTRIES)
    }

    /// Returns whether a record is of a kind that the reserve takes.
    fn may_use_reserve(&self, key: &[u8], header: &Header, limit: u64) -> bool {
        if header.lease.is_some_and(|lease| is_holder(key, lease)) {
            return true;
        }
        if self.state.version.version < MachineVersion::TWELFTH {
            return false;
        }
        // A listed instance. Its state key ends with its lease, and so counts as a holder.
        if header.lease.is_some() {
            return is_key_of_recipe(key, "service");
        }
        // A drain mark has no lease, so `RESERVE_ENTRIES` would not bound it.
        is_key_of_recipe(key, "@service") && self.data_bytes() < reserve_end(limit)
    }

    /// Checks that the store can take the small object that a command creates, such as a lease.
    #[inline]
    pub(super) fn check_room_for(&self, command: &Command) -> Result<(), Rejection> {
        let may_use_reserve = if let Command::LeaseGrant { ttl, .. } = command {
            ttl.get() <= RESERVE_TTL_MS_MAX
        } else if matches!(command, Command::Reindex { name } if self.keeps_index(name)) {
            return Ok(());
        } else if let Command::CreateIndex { .. }
        | Command::Reindex { .. }
        | Command::CreateSubscription { .. } = command
        {
            false
        } else {
            return Ok(());
        };
        match self.state.limit.bytes {
            Some(limit) if self.data_bytes() >= limit && !(may_use_reserve && self.has_reserve(limit)) => {
                Err(full(limit))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Checks that the store has room for the writes of a request. A request that adds nothing is always accepted.
    #[inline]
    pub(super) fn check_size<'a>(
        &self,
        writes: impl Iterator<Item = Write<'a>> + Clone,
    ) -> Result<(), Rejection> {
        let Some(limit) = self.state.limit.bytes else {
            return Ok(());
        };
        let data = self.data_bytes();
        let at_most = |(key, after): Write<'_>| {
            after.map_or(0, |(header, value)| {
                record_bytes(key, &header, value).saturating_add(self.index_bytes_max(key))
            })
        };
        let added = writes.clone().map(at_most).fold(0, u64::saturating_add);
        if added > 0 && data.saturating_add(added) >= limit {
            self.check_growth(writes.clone(), data, limit)?;
        }
        if self.state.indexes.is_empty() || self.state.namespaces.is_empty() {
            return Ok(());
        }
        self.check_index_shares(writes, added, limit.saturating_sub(data))
    }

    /// I10: checks that the index entries of each tenant stay within its quota of bytes, or else leave as much room as they
    /// take. The writes add at most `added_max`.
    fn check_index_shares<'a>(
        &self,
        writes: impl Iterator<Item = Write<'a>>,
        added_max: u64,
        room: u64,
    ) -> Result<(), Rejection> {
        let is_roomy = self
            .state
            .index_bytes()
            .saturating_add(added_max.saturating_mul(2))
            <= room;
        if is_roomy || self.state.version.version < MachineVersion::SEVENTH {
            return Ok(());
        }
        let mut by_namespace: BTreeMap<&[u8], Vec<Write<'a>>> = BTreeMap::new();
        for write in writes {
            by_namespace.entry(namespace_of(write.0)).or_default().push(write);
        }
        for (namespace, writes) in by_namespace {
            let cell = self.state.namespaces.get(namespace);
            let Some(limit) = cell.and_then(|cell| NamespaceCell::stored(&cell).quota.max_storage_bytes)
            else {
                continue;
            };
            let indexes = self.state.indexes.iter();
            let held: u64 = indexes.map(|index| index.bytes_of(namespace)).sum();
            let fits = |growth: u64| {
                growth == 0 || held.saturating_add(growth) <= limit.max(room.saturating_sub(growth))
            };
            if !fits(added_max) && !fits(self.index_growth(&writes)) {
                let quota = Quota::NamespaceBytes;
                return Err(Rejection::QuotaExceeded { quota, limit });
            }
        }
        Ok(())
    }

    /// Returns how much writes add to the counted size of the index entries.
    fn index_growth(&self, writes: &[Write<'_>]) -> u64 {
        let (mut removed, mut added) = (0_u64, 0_u64);
        for &(key, after) in writes {
            if let Some(current) = self.current(key) {
                removed = removed.saturating_add(self.entry_bytes(key, &current.record));
            }
            if let Some((header, value)) = after {
                added = added.saturating_add(self.entry_bytes(key, &RecordRef::staged(key, header, value)));
            }
        }
        added.saturating_sub(removed)
    }

    /// Returns an upper bound of the counted size of one record's index entries.
    #[inline]
    fn index_bytes_max(&self, key: &[u8]) -> u64 {
        if self.state.indexes.is_empty() {
            return 0;
        }
        // The encoding of a value at most doubles its length. The doubled number covers all markers.
        let indexes = self.state.indexes.iter();
        let fields: usize = indexes.map(|index| index.definition.fields().len().max(1)).sum();
        let entries = 2 * INDEX_ENTRIES_PER_RECORD_MAX * fields;
        counted(entries * (2 * INDEX_VALUE_BYTES_MAX + key.len()), entries)
    }

    /// Compares the records before and after a request that may reach the limit.
    #[cold]
    fn check_growth<'a>(
        &self,
        writes: impl Iterator<Item = Write<'a>>,
        data: u64,
        limit: u64,
    ) -> Result<(), Rejection> {
        let (mut removed, mut added, mut may_use_reserve) = (0_u64, 0_u64, true);
        for (key, after) in writes {
            if let Some(current) = self.current(key) {
                removed = removed.saturating_add(self.indexed_record_bytes(key, &current.record));
            }
            if let Some((header, value)) = after {
                may_use_reserve &= self.may_use_reserve(key, &header, limit);
                let record = RecordRef::staged(key, header, value);
                added = added.saturating_add(self.indexed_record_bytes(key, &record));
            }
        }
        let growth = added.saturating_sub(removed);
        let fits = data < limit && data.saturating_add(growth) <= limit.saturating_add(margin(limit));
        let is_reserved = || may_use_reserve && growth <= RESERVE_GROWTH_BYTES && self.has_reserve(limit);
        if growth == 0 || fits || is_reserved() {
            Ok(())
        } else {
            Err(full(limit))
        }
    }

    /// Returns the counted size of a record and of its index entries.
    fn indexed_record_bytes(&self, key: &[u8], record: &RecordRef<'_>) -> u64 {
        record_bytes(key, &record.header(), record.stored().bytes()) + self.entry_bytes(key, record)
    }

    /// Returns the counted size of the index entries of a record.
    fn entry_bytes(&self, key: &[u8], record: &RecordRef<'_>) -> u64 {
        let scope = scope(record);
        let indexes = self.state.indexes.iter();
        let values = indexes
            .filter(|index| index.covers(key, record.mod_revision()))
            .flat_map(|index| index.values(&scope));
        values.map(|value| counted(value.len() + key.len(), 1)).sum()
    }

    /// Returns whether the oldest change must be compacted because of the size of the history.
    #[inline]
    pub(super) fn is_history_too_large(&self) -> bool {
        let keep_bytes = self.state.settings.compaction.keep_bytes;
        if keep_bytes.is_some_and(|keep| self.state.history_bytes > keep) {
            return true;
        }
        self.state.history_limit().is_some_and(|limit| {
            let beyond_margin = self.state.counted_history_bytes().saturating_sub(margin(limit));
            beyond_margin > 0 && beyond_margin > limit.saturating_sub(self.data_bytes())
        })
    }

    /// Performs a step of a restore, if the voters can hold its data beside the current data.
    ///
    /// This bound suits voters that report a third of their memory. The restoring node checks that of the others. The
    /// restored data may exceed the limit: the store is then full. The limit and the membership record belong to the
    /// running nodes, so those of the backup do not replace them.
    pub(super) fn restore_within_memory(
        &mut self,
        restore: RestoreId,
        step: RestoreStep,
    ) -> Result<Reply, Rejection> {
        let limit = Arc::clone(&self.state.limit);
        if let (RestoreStep::Piece { .. }, Some(affordable)) = (&step, limit.affordable()) {
            let held = self.data_bytes() + self.state.counted_history_bytes() + self.state.staged_bytes();
            if held / 2 > affordable.saturating_add(margin(affordable)) {
                return Err(full(affordable));
            }
        }
        let record = self.state.membership_record.clone();
        let outcome = self.restore(restore, step);
        self.state.limit = limit;
        self.state.membership_record = record;
        outcome
    }
}
