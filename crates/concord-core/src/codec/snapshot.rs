//! The byte form of snapshots: all replicated state as a stream of chunks.
//!
//! ```text
//! chunk:    version  number  item...        items never span chunks
//! items:    HEAD  LIVE*  TOMBSTONE*  CHANGE*  REPLACED*  SESSION*  LEASE*  INDEX*  IDEMPOTENCY*
//!           SUBSCRIPTION*  POLICY*  NAMESPACE*  STAGED*  WRITE_ID*  END
//! ```
//!
//! The items of a section are in key order, so equal states are equal bytes (I4), whatever the internal
//! structure of the trees. Derived data (usage, expiry queue, sizes) is not included and is computed again.
//! Version 1 has no leases, and version 2 no machine version. Both can still be read. Version 2 is written as
//! long as the cluster's machine version supports no other. The code that stores the chunks adds checksums
//! and compression.

mod restore;

use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Bound;

use bytes::Bytes;

pub use restore::StoreRestorer;

use super::writer;
use crate::limits::SNAPSHOT_CHUNK_BYTES;
use crate::restore::{PastRestore, Staged};
use crate::state::{State, change};
use crate::tree::{Drain, Tree};
use crate::version::MachineVersion;

/// Begins with the machine version, as all later formats must.
const VERSION: u8 = 3;
/// The format for machine versions that do not keep their version in the state.
const VERSION_2: u8 = 2;
/// The format without leases.
const VERSION_1: u8 = 1;

const HEAD: u8 = 1;
const LIVE: u8 = 2;
const TOMBSTONE: u8 = 3;
const CHANGE: u8 = 4;
const REPLACED: u8 = 5;
const SESSION: u8 = 6;
const END: u8 = 7;
const LEASE: u8 = 8;
const INDEX: u8 = 32;
const IDEMPOTENCY: u8 = 9;
const SUBSCRIPTION: u8 = 48;
const POLICY: u8 = 56;
const NAMESPACE: u8 = 57;
const STAGED: u8 = 64;
const WRITE_ID: u8 = 76;

/// An iterator over the chunks of a snapshot. Each is encoded when it is requested.
#[derive(Debug)]
pub struct SnapshotChunks {
    /// The state without its live records.
    state: State,
    /// The live records that are not written yet.
    live: Drain,
    /// The number of all live records.
    live_len: usize,
    number: u64,
    stage: Stage,
    /// The last written key of the current section.
    last: Option<Vec<u8>>,
    /// Whether the snapshot ends without an end item, because its state is still incomplete.
    is_partial: bool,
    /// The chunks of the staged data and the number of the next one, once the head of the restore is written.
    staged: Option<(u64, Box<Self>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Head,
    Section(Section),
    End,
    Done,
}

/// The parts of the state that consist of keys and cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Section {
    Live,
    Tombstones,
    Changes,
    Replaced,
    Sessions,
    Leases,
    Indexes,
    Idempotency,
    Subscriptions,
    Policy,
    Namespaces,
    Staged,
    WriteIds,
}

impl Section {
    /// In the order of the snapshot.
    const ALL: [Self; 13] = [
        Self::Live,
        Self::Tombstones,
        Self::Changes,
        Self::Replaced,
        Self::Sessions,
        Self::Leases,
        Self::Indexes,
        Self::Idempotency,
        Self::Subscriptions,
        Self::Policy,
        Self::Namespaces,
        Self::Staged,
        Self::WriteIds,
    ];
    /// The number of sections whose count the end item always contains, even if it is 0.
    const COUNT_ALWAYS: usize = 8;
    /// The number of sections in version 1.
    const COUNT_1: usize = 5;

    const fn tag(self) -> u8 {
        match self {
            Self::Live => LIVE,
            Self::Tombstones => TOMBSTONE,
            Self::Changes => CHANGE,
            Self::Replaced => REPLACED,
            Self::Sessions => SESSION,
            Self::Leases => LEASE,
            Self::Indexes => INDEX,
            Self::Idempotency => IDEMPOTENCY,
            Self::Subscriptions => SUBSCRIPTION,
            Self::Policy => POLICY,
            Self::Namespaces => NAMESPACE,
            Self::Staged => STAGED,
            Self::WriteIds => WRITE_ID,
        }
    }

    const fn from_tag(tag: u8) -> Option<Self> {
        match tag {
            LIVE => Some(Self::Live),
            TOMBSTONE => Some(Self::Tombstones),
            CHANGE => Some(Self::Changes),
            REPLACED => Some(Self::Replaced),
            SESSION => Some(Self::Sessions),
            LEASE => Some(Self::Leases),
            INDEX => Some(Self::Indexes),
            IDEMPOTENCY => Some(Self::Idempotency),
            SUBSCRIPTION => Some(Self::Subscriptions),
            POLICY => Some(Self::Policy),
            NAMESPACE => Some(Self::Namespaces),
            STAGED => Some(Self::Staged),
            WRITE_ID => Some(Self::WriteIds),
            _ => None,
        }
    }

    const fn next(self) -> Stage {
        match self {
            Self::Live => Stage::Section(Self::Tombstones),
            Self::Tombstones => Stage::Section(Self::Changes),
            Self::Changes => Stage::Section(Self::Replaced),
            Self::Replaced => Stage::Section(Self::Sessions),
            Self::Sessions => Stage::Section(Self::Leases),
            Self::Leases => Stage::Section(Self::Indexes),
            Self::Indexes => Stage::Section(Self::Idempotency),
            Self::Idempotency => Stage::Section(Self::Subscriptions),
            Self::Subscriptions => Stage::Section(Self::Policy),
            Self::Policy => Stage::Section(Self::Namespaces),
            Self::Namespaces => Stage::Section(Self::Staged),
            Self::Staged => Stage::Section(Self::WriteIds),
            Self::WriteIds => Stage::End,
        }
    }

    /// Returns the number of items in the section.
    fn len(self, state: &State) -> usize {
        match self {
            Self::Live => state.live.len(),
            Self::Tombstones => state.tombstones.len(),
            Self::Changes => state.changes.len(),
            Self::Replaced => state.replaced.len(),
            Self::Sessions => state.sessions.len(),
            Self::Leases => state.leases.len(),
            Self::Indexes => state.indexes.len(),
            Self::Idempotency => state.idempotency.len(),
            Self::Subscriptions => state.subscriptions.len(),
            // The policy revision is an item of its own, once there is one.
            Self::Policy => (state.policy.len()).saturating_add(usize::from(state.policy_revision > 0)),
            Self::Namespaces => state.namespaces.len(),
            // The staged data counts as one, however many items it takes.
            Self::Staged => usize::from(state.staged.is_some()),
            Self::WriteIds => state.write_ids.len(),
        }
    }
}

impl SnapshotChunks {
    pub(crate) fn new(mut state: State) -> Self {
        let live = core::mem::take(&mut state.live);
        Self {
            state,
            live_len: live.len(),
            live: live.drain(),
            number: 0,
            stage: Stage::Head,
            last: None,
            is_partial: false,
            staged: None,
        }
    }

    /// Returns the data restored so far, in chunks from which a restore can continue.
    fn of_staged(staged: &Staged) -> Self {
        Self {
            is_partial: staged.indexed.is_none(),
            stage: if staged.chunks == 0 {
                Stage::Done
            } else {
                Stage::Head
            },
            ..Self::new(staged.state.clone())
        }
    }

    /// Appends the staged data: its head under an empty key, then its chunks under their numbers.
    fn staged(&mut self, out: &mut Vec<u8>) {
        let Some(staged) = &self.state.staged else {
            self.stage = Section::Staged.next();
            return;
        };
        let (number, chunks) = self.staged.get_or_insert_with(|| {
            out.push(STAGED);
            writer::bytes(&[], out);
            writer::bytes(&staged.encode_head(), out);
            (0, Box::new(Self::of_staged(staged)))
        });
        while out.len() < SNAPSHOT_CHUNK_BYTES {
            let Some(chunk) = chunks.next() else {
                self.stage = Section::Staged.next();
                return;
            };
            out.push(STAGED);
            writer::bytes(&number.to_be_bytes(), out);
            writer::bytes(&chunk, out);
            *number = number.saturating_add(1);
        }
    }

    /// Appends items of a section until the section is complete or the chunk is full.
    fn section(&mut self, section: Section, out: &mut Vec<u8>) {
        if section == Section::Staged {
            self.staged(out);
            return;
        }
        let state = &self.state;
        let last = self.last.as_deref();
        self.last = match section {
            Section::Live => live_items(&mut self.live, out),
            Section::Tombstones => items(section, behind(&state.tombstones, last), out),
            Section::Changes => {
                let behind = match last {
                    Some(last) => state.changes.after(change::stored_key(last)),
                    None => state.changes.iter(),
                };
                items(
                    section,
                    behind.map(|(place, cell)| (change::key(place), cell)),
                    out,
                )
            }
            Section::Replaced => items(section, behind(&state.replaced, last), out),
            Section::Sessions => items(section, behind(&state.sessions, last), out),
            Section::Leases => items(section, behind(&state.leases, last), out),
            Section::Indexes => {
                let indexes = state.indexes.iter().map(|index| {
                    let mut cell = Vec::new();
                    index.encode(&mut cell);
                    (index.definition.name().as_str().as_bytes(), cell)
                });
                items(
                    section,
                    indexes.filter(|(name, _)| last.is_none_or(|last| *name > last)),
                    out,
                )
            }
            Section::Idempotency => items(section, behind(&state.idempotency, last), out),
            Section::Subscriptions => items(section, behind(&state.subscriptions, last), out),
            Section::Policy => items(section, policy(state, last), out),
            Section::Namespaces => items(section, behind(&state.namespaces, last), out),
            Section::WriteIds => items(section, behind(&state.write_ids, last), out),
            Section::Staged => None,
        };
        if self.last.is_none() {
            self.stage = section.next();
        }
    }
}

impl Iterator for SnapshotChunks {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if self.stage == Stage::Done {
            return None;
        }
        let expected = self.live_len.saturating_mul(64).saturating_add(1024);
        let mut out = Vec::with_capacity(SNAPSHOT_CHUNK_BYTES.min(expected));
        out.push(version(&self.state));
        writer::number(self.number, &mut out);
        self.number += 1;
        while out.len() < SNAPSHOT_CHUNK_BYTES && self.stage != Stage::Done {
            match self.stage {
                Stage::Head => {
                    head(&self.state, &mut out);
                    self.stage = Stage::Section(Section::Live);
                }
                Stage::Section(section) => self.section(section, &mut out),
                Stage::End => {
                    if !self.is_partial {
                        end(&self.state, self.live_len, &mut out);
                    }
                    self.stage = Stage::Done;
                }
                Stage::Done => {}
            }
        }
        Some(Bytes::from(out))
    }
}

/// Returns the revision of the policy under an empty key, and then its records.
fn policy<'a>(state: &'a State, last: Option<&[u8]>) -> impl Iterator<Item = (&'a [u8], Cow<'a, [u8]>)> {
    let has_revision = last.is_none() && state.policy_revision > 0;
    let revision = has_revision.then(|| {
        let mut revision = Vec::with_capacity(2);
        writer::number(state.policy_revision, &mut revision);
        ([].as_slice(), Cow::Owned(revision))
    });
    let records = behind(&state.policy, last).map(|(key, record)| (key, Cow::Borrowed(record)));
    revision.into_iter().chain(records)
}

/// Returns the items of a tree after `last`.
fn behind<'a>(tree: &'a Tree, last: Option<&[u8]>) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
    let start = last.map_or(Bound::Unbounded, Bound::Excluded);
    let range = tree.range((start, Bound::Unbounded));
    range.map(|(key, cell)| (key, cell.as_bytes()))
}

/// Appends items until there are no more or the chunk is full. If it is full, returns the key of the last
/// item.
fn items<K: AsRef<[u8]>, C: AsRef<[u8]>>(
    section: Section,
    items: impl Iterator<Item = (K, C)>,
    out: &mut Vec<u8>,
) -> Option<Vec<u8>> {
    for (key, cell) in items {
        if item(section, key.as_ref(), cell.as_ref(), out) {
            return Some(key.as_ref().to_vec());
        }
    }
    None
}

/// Like [`items`], for the live records.
fn live_items(live: &mut Drain, out: &mut Vec<u8>) -> Option<Vec<u8>> {
    loop {
        let (key, cell) = live.next()?;
        if item(Section::Live, key, cell, out) {
            return Some(key.to_vec());
        }
    }
}

/// Appends an item. Returns whether the chunk is full.
fn item(section: Section, key: &[u8], cell: &[u8], out: &mut Vec<u8>) -> bool {
    out.push(section.tag());
    writer::bytes(key, out);
    writer::bytes(cell, out);
    out.len() >= SNAPSHOT_CHUNK_BYTES
}

/// I24: returns the format that a machine of the state's version writes and reads.
fn version(state: &State) -> u8 {
    if state.version.version < MachineVersion::KEEPS_VERSION {
        VERSION_2
    } else {
        VERSION
    }
}

/// Appends the parts of the state that are not trees.
fn head(state: &State, out: &mut Vec<u8>) {
    out.push(HEAD);
    if version(state) == VERSION {
        state.version.encode(out);
    }
    writer::number(state.applied.get(), out);
    writer::number(state.revision.get(), out);
    writer::number(state.compact_revision.get(), out);
    writer::number(state.now.get(), out);
    writer::number(state.last_lease.get(), out);
    state.settings.encode(out);
    writer::count(state.marks.len(), out);
    for mark in state.marks.iter() {
        writer::number(mark.at.get(), out);
        writer::number(mark.revision.get(), out);
    }
    if state.version.version >= MachineVersion::FOURTH {
        state.limit.encode(out);
    }
    if state.version.version >= MachineVersion::FIFTH {
        state.limit.before_fall.encode(out);
        writer::bytes(&state.membership_record, out);
        PastRestore::encode_all(&state.restores, out);
    }
    if state.version.version >= MachineVersion::TENTH {
        state.limit.disks.encode(out);
    }
}

/// Appends the number of items in each section.
fn end(state: &State, live_len: usize, out: &mut Vec<u8>) {
    let len = |section: Section| {
        if section == Section::Live {
            live_len
        } else {
            section.len(state)
        }
    };
    out.push(END);
    // Later sections are counted only from the first one that has items on. Without such items, a snapshot
    // keeps its earlier form.
    let mut count = Section::COUNT_ALWAYS;
    for (place, section) in Section::ALL.into_iter().enumerate() {
        if len(section) > 0 {
            count = count.max(place.saturating_add(1));
        }
    }
    writer::count(count, out);
    for section in Section::ALL.into_iter().take(count) {
        writer::count(len(section), out);
    }
}
