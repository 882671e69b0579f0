//! Maintains indexes: creates, drops and fills them, and updates them as records change.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;

use bytes::Bytes;

use super::Store;
use super::size::counted;
use crate::expr::Scope;
use crate::ids::Revision;
use crate::index::{Fill, Index, IndexDefinition, IndexName, is_valued, owned, scope};
use crate::key::Key;
use crate::limits::{
    INDEX_FILL_BYTES_PER_BATCH, INDEX_FILL_KEYS_PER_BATCH, INDEXES_MAX, RESTORE_INDEX_BYTES_PER_STEP,
    RESTORE_INDEX_KEYS_PER_STEP,
};
use crate::mutants::mutant;
use crate::record::RecordRef;
use crate::record::cell::Header;
use crate::reply::{InvalidRequestReason, Rejection, Reply};
use crate::restore::Indexed;
use crate::state::{State, VersionCell};
use crate::tree::Tree;
use crate::version::MachineVersion;

/// The entries that a change of one record removes from and adds to an index.
struct Edit {
    place: usize,
    removed: Vec<Vec<u8>>,
    added: Vec<Vec<u8>>,
    was_valued: bool,
    is_valued: bool,
}

impl Store {
    pub(super) fn create_index(
        &mut self,
        definition: Arc<IndexDefinition>,
        fills: bool,
    ) -> Result<Reply, Rejection> {
        let place = match self.index_place(definition.name()) {
            Ok(_) => return Err(Rejection::IndexExists),
            Err(place) => place,
        };
        if self.state.indexes.len() >= INDEXES_MAX {
            return Err(Rejection::InvalidRequest {
                reason: InvalidRequestReason::TooManyIndexes,
            });
        }
        let index = Index::new(definition, self.state.revision, fills, self.state.version.version);
        Arc::make_mut(&mut self.state.indexes).insert(place, index);
        Ok(self.index_changed())
    }

    pub(super) fn drop_index(&mut self, name: &IndexName) -> Result<Reply, Rejection> {
        let place = self.index_place(name).map_err(|_| Rejection::IndexNotFound)?;
        Arc::make_mut(&mut self.state.indexes).remove(place);
        Ok(self.index_changed())
    }

    /// Empties an index and starts to fill it with all records.
    pub(super) fn reindex(&mut self, name: &IndexName) -> Result<Reply, Rejection> {
        let place = self.index_place(name).map_err(|_| Rejection::IndexNotFound)?;
        if self.keeps_index(name) {
            return Ok(self.index_changed());
        }
        let found = self.state.indexes.get(place);
        if found.is_some_and(|index| self.must_stay_complete(index)) {
            let reason = InvalidRequestReason::OutdatedUniqueIndex;
            return Err(Rejection::InvalidRequest { reason });
        }
        let (since, machine) = (self.state.revision, self.state.version.version);
        if let Some(index) = Arc::make_mut(&mut self.state.indexes).get_mut(place) {
            *index = Index::new(Arc::clone(&index.definition), since, true, machine);
        }
        Ok(self.index_changed())
    }

    /// Returns whether a reindex leaves this index as it is. A ready, exact index would get the same entries again
    /// (I20). In a store with less room than these, writes could take their room meanwhile, and the index would fail.
    pub(super) fn keeps_index(&self, name: &IndexName) -> bool {
        let found = self.index_place(name).ok();
        let index = found.and_then(|found| self.state.indexes.get(found));
        self.state.version.version >= MachineVersion::SEVENTH
            && index.is_some_and(|index| {
                let bytes = counted(index.entries.bytes(), index.entries.len());
                let is_current = index.is_exact && !index.is_outdated(self.state.arithmetic());
                let is_at_risk = self.must_stay_complete(index) || self.room_bytes() <= bytes;
                is_current && index.fill == Fill::Complete && is_at_risk
            })
    }

    /// Returns whether a reindex must not empty this index. A unique index would accept duplicates until it is complete
    /// again, fail on them, and then reject nothing.
    fn must_stay_complete(&self, index: &Index) -> bool {
        self.state.version.version >= MachineVersion::ELEVENTH
            && index.definition.is_unique()
            && index.fill == Fill::Complete
    }

    fn index_changed(&self) -> Reply {
        Reply::IndexChanged {
            revision: self.state.revision,
        }
    }

    fn index_place(&self, name: &IndexName) -> Result<usize, usize> {
        let indexes = &self.state.indexes;
        indexes.binary_search_by(|index| index.definition.name().cmp(name))
    }

    /// Checks that every index can cover the writes, and that none of them uses a value that a unique index already has
    /// for another record. Keys for which `is_rewritten` returns true are ignored, because the same request writes or
    /// deletes them.
    pub(super) fn check_unique<'a>(
        &self,
        writes: impl Iterator<Item = (&'a [u8], Header, &'a [u8])>,
        is_rewritten: impl Fn(&[u8]) -> bool,
    ) -> Result<(), Rejection> {
        match self.obstacle(writes, is_rewritten) {
            None => Ok(()),
            Some((_, Fill::TooLarge { .. })) => Err(Rejection::INDEX_RECORD_TOO_LARGE),
            Some((index, _)) => Err(Rejection::UniqueViolation { index }),
        }
    }

    /// Returns the first index that cannot have these writes, and how it would fail with them.
    pub(super) fn obstacle<'a>(
        &self,
        writes: impl Iterator<Item = (&'a [u8], Header, &'a [u8])>,
        is_rewritten: impl Fn(&[u8]) -> bool,
    ) -> Option<(IndexName, Fill)> {
        let indexes = &self.state.indexes;
        if !indexes
            .iter()
            .any(|index| index.is_exact || index.definition.is_unique())
        {
            return None;
        }
        let machine = self.state.version.version;
        let mut taken = BTreeMap::new();
        for (key, header, value) in writes {
            let record = RecordRef::staged(key, header, value);
            let scope = scope(&record);
            for (place, index) in indexes.iter().enumerate() {
                let is_harmless = || !index.definition.is_unique() && index.surely_covers(&record);
                if !index.covers(key, header.mod_revision) || is_harmless() {
                    continue;
                }
                let (name, values) = (index.definition.name(), index.values(&scope));
                if index.refuses(&values) {
                    return Some((name.clone(), Fill::TooLarge { at: owned(key) }));
                }
                let Some(rivals) = index.rivals(key, machine) else {
                    continue;
                };
                for value in index.unique_values(values) {
                    let stored = index.holder(&value, key, machine, &is_rewritten);
                    if let Some(holder) = stored.or_else(|| taken.insert((place, rivals, value), key)) {
                        return Some((name.clone(), index.duplicate(key, holder)));
                    }
                }
            }
        }
        None
    }

    /// Checks one write against the quota of its namespace, the limit of the store and all unique indexes.
    pub(super) fn check_write(
        &mut self,
        key: &[u8],
        header: Header,
        value: &[u8],
        before: Option<usize>,
    ) -> Result<(), Rejection> {
        self.check_quota(key, before, value.len(), header.lease)?;
        self.check_size([(key, Some((header, value)))].into_iter())?;
        self.check_unique([(key, header, value)].into_iter(), |_| false)
    }

    /// I20: updates the index entries of a key that is about to contain `after`, or to be deleted.
    pub(super) fn update_indexes(&mut self, key: &[u8], after: Option<(Header, &[u8])>) {
        let State { live, indexes, .. } = &mut self.state;
        let before = live
            .get(key)
            .and_then(|cell| RecordRef::new(key, VersionCell::alone(cell)));
        let after = after.map(|(header, value)| RecordRef::staged(key, header, value));
        let before = before.map(|record| (record.mod_revision(), scope(&record)));
        let after = after.map(|record| (record.mod_revision(), scope(&record)));
        let mut edits = Vec::new();
        for (place, index) in indexes.iter().enumerate() {
            let values = |record: &Option<(Revision, Scope<'_>)>| match record {
                Some((revision, scope)) if index.covers(key, *revision) => index.values(scope),
                Some(_) | None => BTreeSet::new(),
            };
            let (mut before, after) = (values(&before), values(&after));
            if mutant!("index-keeps-old-values") {
                before.clear();
            }
            if before != after {
                edits.push(Edit {
                    place,
                    removed: before.difference(&after).cloned().collect(),
                    added: after.difference(&before).cloned().collect(),
                    was_valued: is_valued(&before),
                    is_valued: is_valued(&after),
                });
            }
        }
        if edits.is_empty() {
            return;
        }
        let indexes = Arc::make_mut(indexes);
        for edit in edits {
            let Some(index) = indexes.get_mut(edit.place) else {
                continue;
            };
            index.valued =
                (index.valued + usize::from(edit.is_valued)).saturating_sub(edit.was_valued.into());
            index.edit(key, edit.removed, edit.added);
        }
    }

    /// Continues to fill indexes, by the same amount on every replica.
    pub(super) fn fill_some_indexes(&mut self) {
        let (mut keys, mut bytes) = (INDEX_FILL_KEYS_PER_BATCH, INDEX_FILL_BYTES_PER_BATCH);
        if !self.is_filling_indexes() {
            return;
        }
        let machine = self.state.version.version;
        for place in 0..self.state.indexes.len() {
            // An index that fails leaves its room to the next one.
            let room = self.room_bytes();
            let State { live, indexes, .. } = &mut self.state;
            if let Some(index) = Arc::make_mut(indexes).get_mut(place) {
                fill(index, live, machine, &mut keys, &mut bytes, room);
            }
        }
    }

    pub(super) fn is_filling_indexes(&self) -> bool {
        self.state.indexes.iter().any(Index::is_filling)
    }
}

/// Continues to fill an index until the budget of `keys` or `bytes` is used up. The index fails if its new
/// entries need more than `room`.
fn fill(
    index: &mut Index,
    live: &Tree,
    machine: MachineVersion,
    keys: &mut usize,
    bytes: &mut usize,
    mut room: u64,
) {
    let Fill::Upto { key: upto, visited } = &index.fill else {
        return;
    };
    let (mut upto, mut visited) = (upto.clone(), *visited);
    let range = index.range();
    let (start, end) = range.bounds();
    let start = match &upto {
        Some(upto) => Bound::Excluded(upto.as_bytes()),
        None => start,
    };
    let mut last: Option<&[u8]> = None;
    for (key, cell) in live.range((start, end)) {
        if *keys == 0 || *bytes == 0 {
            if let Some(last) = last {
                upto = Key::long_copy_of(last).ok();
            }
            index.fill = Fill::Upto { key: upto, visited };
            return;
        }
        *keys -= 1;
        *bytes = bytes.saturating_sub(cell.len());
        // A restored backup can contain any number.
        visited = visited.saturating_add(1);
        last = Some(key);
        if !index.definition.contains(key) {
            continue;
        }
        // Records written since the index was created have their entries already.
        let record = RecordRef::new(key, VersionCell::alone(cell));
        let Some(record) = record.filter(|record| record.mod_revision() <= index.since) else {
            continue;
        };
        if let Err(failure) = add(index, &record, machine, &mut room) {
            return index.fail(failure);
        }
    }
    index.fill = Fill::Complete;
}

/// Adds the entries of an existing record to an index that is being filled.
fn add(
    index: &mut Index,
    record: &RecordRef<'_>,
    machine: MachineVersion,
    room: &mut u64,
) -> Result<(), Fill> {
    let (key, values) = (record.key(), index.values(&scope(record)));
    if index.refuses(&values) {
        return Err(Fill::TooLarge { at: owned(key) });
    }
    index.valued += usize::from(is_valued(&values));
    for value in &values {
        if index.must_be_unique(value)
            && let Some(holder) = index.holder(value, key, machine, |_| false)
        {
            return Err(index.duplicate(key, holder));
        }
        let left = room.checked_sub(counted(value.len() + key.len(), 1));
        *room = left.ok_or_else(|| Fill::NoRoom { at: owned(key) })?;
    }
    index.edit(key, [], values);
    Ok(())
}

/// Builds the entries of all indexes of a snapshot from its records.
pub(crate) fn derive_entries(state: &mut State) {
    let State { live, indexes, .. } = state;
    if indexes.is_empty() {
        return;
    }
    for index in Arc::make_mut(indexes) {
        let (mut keys, mut bytes) = (usize::MAX, usize::MAX);
        derive(index, live, &mut None, &mut keys, &mut bytes);
    }
}

/// Builds more of these entries. Returns whether all are complete.
pub(super) fn index_entries(state: &mut State, indexed: &mut Indexed) -> bool {
    let (mut keys, mut bytes) = (RESTORE_INDEX_KEYS_PER_STEP, RESTORE_INDEX_BYTES_PER_STEP);
    let State { live, indexes, .. } = state;
    if indexed.indexes >= indexes.len() {
        return true;
    }
    for index in Arc::make_mut(indexes).iter_mut().skip(indexed.indexes) {
        if !derive(index, live, &mut indexed.upto, &mut keys, &mut bytes) {
            return false;
        }
        *indexed = Indexed {
            indexes: indexed.indexes.saturating_add(1),
            upto: None,
        };
    }
    true
}

/// Builds the entries of the keys after `upto`, until the budget of `keys` or `bytes` is used up. Returns
/// whether the index is complete.
fn derive(
    index: &mut Index,
    live: &Tree,
    upto: &mut Option<Bytes>,
    keys: &mut usize,
    bytes: &mut usize,
) -> bool {
    let range = index.range();
    let (start, end) = range.bounds();
    let before = upto.clone();
    let start = match &before {
        Some(before) => Bound::Excluded(before.as_ref()),
        None => start,
    };
    let mut last: Option<&[u8]> = None;
    for (key, cell) in live.range((start, end)) {
        if *keys == 0 || *bytes == 0 {
            *upto = last.map(Bytes::copy_from_slice).or(before);
            return false;
        }
        *keys -= 1;
        *bytes = bytes.saturating_sub(cell.len());
        last = Some(key);
        let record = RecordRef::new(key, VersionCell::alone(cell));
        let Some(record) = record.filter(|record| index.covers(key, record.mod_revision())) else {
            continue;
        };
        let values = index.values(&scope(&record));
        index.valued += usize::from(is_valued(&values));
        index.edit(key, [], values);
    }
    true
}
