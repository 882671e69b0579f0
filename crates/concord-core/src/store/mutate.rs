//! The only function that changes a record. It alone changes the content of the live tree, and it keeps the change log,
//! tombstones, expiry queue, usage and indexes consistent with it (D-DATA-1).

use alloc::vec::Vec;

use super::Store;
use crate::changelog::ChangeLog;
use crate::ids::{LeaseId, Timestamp};
use crate::key::namespace_of;
use crate::mutants::mutant;
use crate::record::RecordRef;
use crate::record::cell::{self, Header, Link, Place, StoredCell};
use crate::state::{State, VersionCell, change};
use crate::tree::{Cell, OwnedCell, Path};
use crate::value::StoredRef;
use crate::version::MachineVersion;
use crate::view::ChangeKind;

/// Buffers that are reused between mutations, to avoid allocations.
#[derive(Debug, Default)]
pub(super) struct Scratch {
    cell: Vec<u8>,
}

/// Larger buffers are released after the batch.
const SCRATCH_BYTES_KEPT: usize = 64 << 10;

impl Scratch {
    /// Releases the memory that an unusually large value needed.
    pub(super) fn trim(&mut self) {
        if self.cell.capacity() > SCRATCH_BYTES_KEPT {
            self.cell = Vec::new();
        }
    }
}

/// The new state of a key.
#[derive(Clone, Copy, Debug)]
pub(super) enum Mutation<'a> {
    /// The key has this record. `behind` is the live record that it replaces, if there is one.
    Put {
        header: Header,
        value: &'a [u8],
        behind: Option<&'a Behind>,
    },
    /// The key is removed, by this kind of change. It must exist.
    Remove { kind: ChangeKind },
}

/// The live record of a key, read by a request that may replace it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Current<'a> {
    pub(super) record: RecordRef<'a>,
    link: Link,
    path: Path,
}

impl Current<'_> {
    /// Returns what a mutation needs of the record. It then neither searches nor decodes the record again.
    #[inline]
    pub(super) fn behind(&self) -> Behind {
        Behind {
            outline: Outline::of(&self.record.header(), self.record.stored().bytes()),
            link: self.link,
            path: self.path,
        }
    }
}

/// The live record that a mutation replaces.
#[derive(Clone, Copy, Debug)]
pub(super) struct Behind {
    outline: Outline,
    link: Link,
    path: Path,
}

impl Behind {
    /// Returns the stored size of the value.
    pub(super) const fn value_bytes(&self) -> usize {
        self.outline.value_bytes
    }
}

/// The properties of an added or removed record that the derived data depends on.
#[derive(Clone, Copy, Debug)]
struct Outline {
    expires_at: Option<Timestamp>,
    lease: Option<LeaseId>,
    value_bytes: usize,
    /// The size after decompression, if the value is compressed.
    unpacked_bytes: Option<usize>,
}

impl Outline {
    #[inline]
    fn of(header: &Header, value: &[u8]) -> Self {
        let unpacked_bytes = || StoredRef::new(header.format, true, value).raw_len();
        Self {
            expires_at: header.expires_at,
            lease: header.lease,
            value_bytes: value.len(),
            unpacked_bytes: header.is_packed.then(unpacked_bytes),
        }
    }
}

impl Store {
    /// Reads the live record of a key before a mutation.
    #[inline]
    pub(super) fn current<'a>(&'a self, key: &'a [u8]) -> Option<Current<'a>> {
        // I17: expired keys were removed when the clock advanced, so every key that is present is live.
        let (cell, path) = self.state.live.locate(key)?;
        let (record, link) = RecordRef::with_link(key, VersionCell::alone(cell))?;
        Some(Current { record, link, path })
    }

    /// Changes one key at the open revision. A request changes each key at most once.
    pub(super) fn mutate(&mut self, key: &[u8], mutation: Mutation<'_>) {
        let place = Place {
            revision: self.state.revision,
            order: self.next_order,
        };
        self.next_order = self.next_order.saturating_add(1);
        self.batch_changes = self.batch_changes.saturating_add(1);
        if !self.state.indexes.is_empty() {
            let after = match &mutation {
                Mutation::Put { header, value, .. } => Some((*header, *value)),
                Mutation::Remove { .. } => None,
            };
            self.update_indexes(key, after);
        }
        match &mutation {
            Mutation::Put {
                header,
                value,
                behind,
            } => {
                debug_assert_eq!(
                    header.mod_revision, place.revision,
                    "a version bears the open revision"
                );
                match behind {
                    Some(behind) => self.overwrite(place, key, header, value, behind),
                    None => self.create(place, key, header, value),
                }
                self.repacker.note_added(self.scratch.cell.len());
                let replaced = behind.map(|behind| &behind.outline);
                self.follow_up(key, Some(&Outline::of(header, value)), replaced);
            }
            Mutation::Remove { kind } => self.leave_tombstone(place, key, *kind),
        }
    }

    /// Stores the record of a key that has none.
    fn create(&mut self, place: Place, key: &[u8], header: &Header, value: &[u8]) {
        // A key that is created again links to the tombstone of its removal.
        let tombstone = self.take_tombstone(key);
        let behind = tombstone.as_deref().map(cell::stored);
        let link = self.link(place, behind.as_ref().map(StoredCell::link));
        self.scratch.cell.clear();
        cell::encode(header, &link, value, &mut self.scratch.cell);
        let existed = self.state.live.set(key, &self.scratch.cell);
        debug_assert!(!existed, "a request passes the record that it replaces");
        self.log_change(place, ChangeKind::Put, key, tombstone.as_deref());
    }

    /// Replaces the record of a key. The old record is copied into the change log directly from its place in the tree.
    fn overwrite(&mut self, place: Place, key: &[u8], header: &Header, value: &[u8], behind: &Behind) {
        let link = self.link(place, Some(&behind.link));
        self.scratch.cell.clear();
        cell::encode(header, &link, value, &mut self.scratch.cell);
        let at = self.time_for(place);
        let State {
            live,
            changes,
            replaced: apart,
            ..
        } = &mut self.state;
        let keep = |old: Cell<'_>| {
            if State::is_kept_apart(&old) {
                apart.set_cell(&change::key(place), old);
            }
            append(changes, (place, at), ChangeKind::Put, key, Some(&old))
        };
        let grown = live.replace_at(behind.path, key, &self.scratch.cell, keep);
        debug_assert!(grown.is_some(), "the replaced record is live");
        self.grow_history(grown.unwrap_or(0));
    }

    /// Replaces the record of a key by a tombstone.
    fn leave_tombstone(&mut self, place: Place, key: &[u8], kind: ChangeKind) {
        let old = self.state.live.remove(key);
        let behind = old.as_deref().map(cell::stored);
        let link = self.link(place, behind.as_ref().map(StoredCell::link));
        let replaced = behind.as_ref().map(outline);
        self.scratch.cell.clear();
        cell::encode_tombstone(kind, &link, &mut self.scratch.cell);
        self.state.tombstones.set(key, &self.scratch.cell);
        self.grow_history(key.len() + self.scratch.cell.len());
        self.log_change(place, kind, key, old.as_deref());
        if let Some(version) = old.filter(|version| State::is_kept_apart(version)) {
            self.state.replaced.insert_owned(&change::key(place), version);
        }
        self.follow_up(key, None, replaced.as_ref());
    }

    /// Returns the link of the version that is created at `place`.
    fn link(&self, place: Place, behind: Option<&Link>) -> Link {
        // Compacted versions are never read. The chain therefore starts again after them and stays short.
        match behind.filter(|behind| behind.place.revision > self.state.compact_revision) {
            Some(behind) => Link::following(behind, place),
            None => Link::first(place),
        }
    }

    /// Removes and returns the tombstone of a key.
    pub(super) fn take_tombstone(&mut self, key: &[u8]) -> Option<OwnedCell> {
        if self.state.tombstones.is_empty() {
            return None;
        }
        let tombstone = self.state.tombstones.remove(key)?;
        self.shrink_history(key.len() + tombstone.len());
        Some(tombstone)
    }

    /// Appends to the change log, together with the replaced version (I11: kept until compaction). The caller
    /// must put a version that is stored apart into `replaced`.
    fn log_change(&mut self, place: Place, kind: ChangeKind, key: &[u8], before: Option<&[u8]>) {
        let at = self.time_for(place);
        let grown = append(&mut self.state.changes, (place, at), kind, key, before);
        self.grow_history(grown);
    }

    /// Returns the time that the change at `place` keeps. The changes of an import come from no entry, and have none.
    fn time_for(&self, place: Place) -> Option<Timestamp> {
        let has_times = self.state.version.version >= MachineVersion::FOURTH
            || mutant!("replica-applies-by-its-own-release");
        let keeps_times = has_times && self.proposed_at.get() > 0;
        (place.order == 0 && keeps_times).then_some(self.state.now)
    }

    fn grow_history(&mut self, len: usize) {
        self.state.history_bytes = self.state.history_bytes.saturating_add(bytes(len));
    }

    pub(super) fn shrink_history(&mut self, len: usize) {
        self.state.history_bytes = self.state.history_bytes.saturating_sub(bytes(len));
    }

    /// Updates the data that is derived from live records: expiry queue, keys of leases, and usage.
    fn follow_up(&mut self, key: &[u8], written: Option<&Outline>, replaced: Option<&Outline>) {
        let deadline_before = replaced.and_then(|replaced| replaced.expires_at);
        let deadline = written.and_then(|written| written.expires_at);
        if deadline_before != deadline {
            if let Some(deadline) = deadline_before
                && !mutant!("old-deadline-ends-the-new-record")
            {
                self.expiry.remove(deadline, key);
            }
            if let Some(deadline) = deadline {
                self.expiry.insert(deadline, key);
            }
        }

        let lease_before = replaced.and_then(|replaced| replaced.lease);
        let lease = written.and_then(|written| written.lease);
        if lease_before != lease {
            self.follow_lease(key, lease_before, lease);
        }

        // I10: usage follows from the actual change, never from what a caller states.
        let keys = i64::from(written.is_some()) - i64::from(replaced.is_some());
        let size = |value_bytes: usize| signed(key.len().saturating_add(value_bytes));
        let after = written.map_or(0, |written| size(written.value_bytes));
        let before = match replaced {
            Some(_) if mutant!("usage-counts-old-values") => 0,
            Some(replaced) => size(replaced.value_bytes),
            None => 0,
        };
        if keys != 0 || after != before {
            self.count_usage(namespace_of(key), keys, after.saturating_sub(before));
        }
        if let Some(gone) = replaced
            && let Some(unpacked_bytes) = gone.unpacked_bytes
        {
            self.state.packed.remove(gone.value_bytes, unpacked_bytes);
        }
        if let Some(come) = written
            && let Some(unpacked_bytes) = come.unpacked_bytes
        {
            self.state.packed.add(come.value_bytes, unpacked_bytes);
        }
    }
}

/// Appends a change. Returns the number of bytes by which the history grows.
fn append(
    changes: &mut ChangeLog,
    (place, at): (Place, Option<Timestamp>),
    kind: ChangeKind,
    key: &[u8],
    before: Option<&[u8]>,
) -> usize {
    let (before, apart) = match before {
        None => (change::Before::Nothing, 0),
        Some(version) if State::is_kept_apart(version) => {
            (change::Before::Apart, change::key(place).len() + version.len())
        }
        Some(version) => (change::Before::Here(version), 0),
    };
    let entry = change::Entry {
        kind,
        key,
        at,
        before,
    };
    changes.push(place, |out| change::encode(entry, out)) + apart
}

fn outline(cell: &StoredCell<'_>) -> Outline {
    match cell {
        StoredCell::Record { header, value, .. } => Outline::of(header, value),
        StoredCell::Tombstone { .. } => unreachable!("the live tree holds records only; a restore checks it"),
    }
}

/// Converts a length to the type of the counters.
pub(super) fn bytes(len: usize) -> u64 {
    u64::try_from(len).unwrap_or(u64::MAX)
}

pub(super) fn signed(len: usize) -> i64 {
    i64::try_from(len).unwrap_or(i64::MAX)
}
