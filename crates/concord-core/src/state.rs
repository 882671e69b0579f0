//! The replicated state: what a view shows and a snapshot holds, and the byte forms of its keys.
//!
//! | tree | key | cell |
//! | --- | --- | --- |
//! | `live` | user key | its record |
//! | `tombstones` | user key | its tombstone, while the delete is still in the change log |
//! | `changes`, a [`ChangeLog`] | position: revision, order within it | kind, user key, the time if any, the previous version |
//! | `replaced` | position of a change | the previous version, if it is large |
//! | `sessions` | session; session, first sequence | header; remembered replies |
//! | `leases` | lease | TTL, deadline |
//! | `idempotency` | scope, idempotency key | time, fingerprint, reply |
//! | `write_ids` | position, random bytes, principal | time, reply |
//! | `subscriptions` | name | acknowledged revision, time, filter |
//! | `lease_keys` | lease; lease, user key | number of keys; nothing |
//! | `policy` | key of a record | the record |
//! | `namespaces` | namespace | quota, whether it is being emptied, token bucket of operations |
//! | `usage` | namespace | keys, bytes |
//! | `indexes`, the entries of each | value, user key | nothing |
//!
//! A restore in progress adds a state of its own (`staged`).
//!
//! The change log holds the history: each change contains the version that it replaced. A write therefore
//! costs one update of `live` and one append, and compaction removes changes from the other end. The versions
//! of a key form a chain, from its live record or tombstone through the changes that made them.
//! [`record::cell::Link`](crate::record::cell::Link) describes how a reader follows it.

mod held;

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::changelog::ChangeLog;
use crate::codec::DecodeError;
use crate::codec::reader::Reader;
use crate::codec::writer;
use crate::expr::Arithmetic;
use crate::ids::{LeaseId, LogIndex, Revision, Timestamp};
use crate::index::Index;
use crate::record::cell::{Place, stored};
use crate::restore::{PastRestore, Staged};
use crate::settings::{Settings, StoreLimit};
use crate::tree::{Cell, INLINE_CELL_BYTES, Tree};
use crate::version::ClusterVersion;
use crate::view::{ChangeKind, PackedUsage, SessionUsage, Usage};

/// All replicated state. A clone is O(1) and never changes (I15).
#[derive(Clone, Debug)]
pub(crate) struct State {
    pub(crate) live: Tree,
    pub(crate) tombstones: Tree,
    pub(crate) changes: ChangeLog,
    pub(crate) replaced: Tree,
    pub(crate) sessions: Tree,
    /// Derived from `sessions`, after the last batch.
    pub(crate) session_usage: SessionUsage,
    pub(crate) leases: Tree,
    pub(crate) idempotency: Tree,
    /// Derived from `idempotency`, after the last batch: the time of its oldest reply.
    pub(crate) oldest_reply: Option<Timestamp>,
    /// See `store::write_ids`.
    pub(crate) write_ids: Tree,
    pub(crate) subscriptions: Tree,
    /// The records that `concord-auth` stores here.
    pub(crate) policy: Tree,
    /// Increases with every change of the policy that can affect authorization.
    pub(crate) policy_revision: u64,
    /// Derived: the bytes of keys and records in `policy`.
    pub(crate) policy_bytes: u64,
    /// Only namespaces with a quota or another property: see [`crate::namespace`].
    pub(crate) namespaces: Tree,
    /// Derived from `namespaces`: the ones that are being emptied.
    pub(crate) emptying: Tree,
    /// Derived from `live`, kept by `store::mutate`: see [`crate::lease::attached`].
    pub(crate) lease_keys: Tree,
    /// Derived from `leases`: the number of leases of each tenant.
    pub(crate) tenant_leases: Tree,
    /// The last id that the state machine chose for a lease. It chooses no id twice.
    pub(crate) last_lease: LeaseId,
    /// Derived from `live`, kept by `store::usage`.
    pub(crate) usage: Tree,
    /// Ordered by name. The entries are derived from `live`.
    pub(crate) indexes: Arc<Vec<Index>>,
    /// Derived from `usage`: the sum of all namespaces.
    pub(crate) total: Usage,
    /// Derived from `live`: its compressed values.
    pub(crate) packed: PackedUsage,
    /// Derived: the bytes of keys and cells in `tombstones`, `changes` and `replaced`.
    pub(crate) history_bytes: u64,
    /// The last applied entry (I1).
    pub(crate) applied: LogIndex,
    pub(crate) revision: Revision,
    /// The oldest readable revision. Each batch removes some of the history that it made unreachable.
    pub(crate) compact_revision: Revision,
    /// The replicated clock (I2).
    pub(crate) now: Timestamp,
    pub(crate) settings: Settings,
    /// The limit of the store's size.
    pub(crate) limit: Arc<StoreLimit>,
    /// See [`Machine::membership_record`](crate::Machine::membership_record).
    pub(crate) membership_record: Bytes,
    /// Derived from the expiry queue, after the last batch: its counted size.
    pub(crate) expiry_bytes: u64,
    /// The first deadline of a key or lease after the last batch. Derived.
    pub(crate) first_deadline: Option<Timestamp>,
    /// False only in a view whose data was removed: see [`Machine::without_data`](crate::Machine::without_data).
    pub(crate) has_data: bool,
    /// The machine version by which the replicas apply entries (I24).
    pub(crate) version: ClusterVersion,
    /// The revisions that were current at certain times, oldest first; for compaction by age.
    pub(crate) marks: Arc<Vec<Mark>>,
    /// The latest restores, oldest first. Empty before machine version 5.
    pub(crate) restores: Arc<Vec<PastRestore>>,
    /// The restore in progress, whose data will replace this state.
    pub(crate) staged: Option<Arc<Staged>>,
    /// Not replicated: compacted changes that a reader on this node still needs.
    pub(crate) held: Arc<held::Held>,
    /// Not replicated: the size of all values that this node has copied to free pages. Older views keep the originals.
    pub(crate) repacked_bytes: u64,
}

/// A point of replicated time with the revision that was current then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) at: Timestamp,
    pub(crate) revision: Revision,
}

/// A version of a key in place: in a cell of its own, or within a change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VersionCell<'a> {
    pub(crate) bytes: &'a [u8],
    /// The cell, if it contains only this version.
    pub(crate) alone: Option<Cell<'a>>,
}

impl<'a> VersionCell<'a> {
    pub(crate) const fn alone(cell: Cell<'a>) -> Self {
        Self {
            bytes: cell.as_bytes(),
            alone: Some(cell),
        }
    }
}

impl State {
    /// Returns the rule by which expressions calculate in this machine version.
    pub(crate) fn arithmetic(&self) -> Arithmetic {
        Arithmetic::of(self.version.version)
    }

    pub(crate) fn empty() -> Self {
        Self {
            live: Tree::new(),
            tombstones: Tree::new(),
            changes: ChangeLog::default(),
            replaced: Tree::new(),
            sessions: Tree::new(),
            session_usage: SessionUsage::default(),
            leases: Tree::new(),
            idempotency: Tree::new(),
            oldest_reply: None,
            write_ids: Tree::new(),
            subscriptions: Tree::new(),
            policy: Tree::new(),
            policy_revision: 0,
            policy_bytes: 0,
            namespaces: Tree::new(),
            emptying: Tree::new(),
            lease_keys: Tree::new(),
            tenant_leases: Tree::new(),
            last_lease: LeaseId::new(0),
            usage: Tree::new(),
            indexes: Arc::default(),
            total: Usage::default(),
            packed: PackedUsage::default(),
            history_bytes: 0,
            applied: LogIndex::new(0),
            revision: Revision::EMPTY,
            compact_revision: Revision::new(0),
            now: Timestamp::new(0),
            settings: Settings::INITIAL,
            limit: Arc::default(),
            membership_record: Bytes::new(),
            expiry_bytes: 0,
            first_deadline: None,
            has_data: true,
            version: ClusterVersion::BASE,
            marks: Arc::new(Vec::new()),
            restores: Arc::default(),
            staged: None,
            held: Arc::default(),
            repacked_bytes: 0,
        }
    }

    /// Returns the newest version of a key.
    pub(crate) fn newest(&self, key: &[u8]) -> Option<VersionCell<'_>> {
        self.live
            .get(key)
            .or_else(|| self.tombstones.get(key))
            .map(VersionCell::alone)
    }

    /// Returns the version in force at `revision`, following the chain from `newest` back (I11).
    pub(crate) fn in_force<'a>(
        &'a self,
        newest: Option<VersionCell<'a>>,
        revision: Revision,
    ) -> Option<VersionCell<'a>> {
        let mut version = newest?;
        loop {
            let read = stored(version.bytes);
            if read.revision() <= revision {
                return Some(version);
            }
            // Every change after a readable revision is still in the change log, so the chain reaches that
            // far.
            version = self.before(read.link().towards(revision))?;
        }
    }

    /// Returns the version that the change at `place` replaced.
    pub(crate) fn before(&self, place: Place) -> Option<VersionCell<'_>> {
        let cell = self.changes.get(place)?;
        self.version_before(place, change::stored(cell))
    }

    /// Returns the version that a change replaced.
    pub(crate) fn version_before<'a>(
        &'a self,
        place: Place,
        entry: change::Entry<'a>,
    ) -> Option<VersionCell<'a>> {
        match entry.before {
            change::Before::Nothing => None,
            change::Before::Here(bytes) => Some(VersionCell { bytes, alone: None }),
            change::Before::Apart => self.replaced.get(&change::key(place)).map(VersionCell::alone),
        }
    }

    /// Returns whether a replaced version is stored in `replaced`. Within the change log a large version
    /// would be copied, and would slow down reads of its neighbours.
    pub(crate) const fn is_kept_apart(version: &[u8]) -> bool {
        version.len() > INLINE_CELL_BYTES
    }
}

/// Keys and cells of the change log.
pub(crate) mod change {
    use super::{ChangeKind, DecodeError, Place, Reader, Revision, Timestamp, Vec, writer};

    const KIND_MASK: u8 = 0b11;
    const HERE: u8 = 0x04;
    const APART: u8 = 0x08;
    const DATED: u8 = 0x10;

    /// Encodes the key of a change: its revision, then its order within the revision.
    pub(crate) fn key(place: Place) -> [u8; 12] {
        let mut key = [0; 12];
        let (high, low) = key.split_at_mut(8);
        high.copy_from_slice(&place.revision.get().to_be_bytes());
        low.copy_from_slice(&place.order.to_be_bytes());
        key
    }

    pub(crate) fn decode_key(bytes: &[u8]) -> Result<Place, DecodeError> {
        let mut reader = Reader::new(bytes);
        let revision = Revision::new(u64::from_be_bytes(reader.array()?));
        let order = u32::from_be_bytes(reader.array()?);
        reader.end()?;
        Ok(Place { revision, order })
    }

    /// What a change did.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(crate) struct Entry<'a> {
        pub(crate) kind: ChangeKind,
        pub(crate) key: &'a [u8],
        /// The time of the revision: only in its first change, from machine version 4 on.
        pub(crate) at: Option<Timestamp>,
        pub(crate) before: Before<'a>,
    }

    /// The version that a change replaced: a record, or the tombstone of an earlier delete.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(crate) enum Before<'a> {
        /// There was no earlier version, or it is compacted.
        Nothing,
        /// The version itself.
        Here(&'a [u8]),
        /// The version is in `replaced`, under the same position.
        Apart,
    }

    pub(crate) fn encode(entry: Entry<'_>, out: &mut Vec<u8>) {
        let (flag, here): (u8, &[u8]) = match entry.before {
            Before::Nothing => (0, &[]),
            Before::Here(version) => (HERE, version),
            Before::Apart => (APART, &[]),
        };
        out.push(entry.kind.code() | flag | if entry.at.is_some() { DATED } else { 0 });
        writer::bytes(entry.key, out);
        if let Some(at) = entry.at {
            writer::number(at.get(), out);
        }
        out.extend_from_slice(here);
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Entry<'_>, DecodeError> {
        let mut reader = Reader::new(bytes);
        let flags = reader.u8()?;
        let kind =
            ChangeKind::from_code(flags & KIND_MASK).ok_or_else(|| reader.error("unknown kind of change"))?;
        let key = reader.bytes()?;
        let at = match flags & DATED {
            0 => None,
            _ => Some(Timestamp::new(reader.number()?)),
        };
        let before = match flags & !(KIND_MASK | DATED) {
            0 => Before::Nothing,
            HERE => Before::Here(reader.rest()),
            APART => Before::Apart,
            _ => return Err(reader.error("unknown change flags")),
        };
        reader.end()?;
        Ok(Entry {
            kind,
            key,
            at,
            before,
        })
    }

    /// Decodes an entry of the store.
    ///
    /// # Panics
    ///
    /// If it is corrupt: see [`crate::record::cell::stored`].
    pub(crate) fn stored(bytes: &[u8]) -> Entry<'_> {
        decode(bytes).expect("changes in the store are written by this module and checked on restore")
    }

    /// Decodes a key of the change log.
    ///
    /// # Panics
    ///
    /// Like [`stored`].
    pub(crate) fn stored_key(bytes: &[u8]) -> Place {
        decode_key(bytes).expect("changes in the store are written by this module and checked on restore")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_read_back() {
        for before in [
            change::Before::Nothing,
            change::Before::Here(b"cell"),
            change::Before::Apart,
        ] {
            let entry = change::Entry {
                kind: ChangeKind::Expire,
                key: b"k",
                at: (before != change::Before::Apart).then_some(Timestamp::new(300)),
                before,
            };
            let mut out = Vec::new();
            change::encode(entry, &mut out);
            assert_eq!(change::decode(&out), Ok(entry));
        }
        let place = Place {
            revision: Revision::new(7),
            order: 9,
        };
        assert_eq!(change::decode_key(&change::key(place)), Ok(place));
    }
}
