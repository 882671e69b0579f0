//! Drafts: what each key will contain after a request with several writes.
//!
//! Every condition and limit is checked while the draft is created, against the state as the draft leaves it.
//! Only a draft without a rejection is committed, so a rejection changes nothing (I3). A key changes at most
//! once at a revision, to its final content.

use alloc::collections::{BTreeMap, btree_map};
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::iter::Peekable;
use core::ops::Bound;

use bytes::Bytes;

use super::Store;
use super::kv::Ends;
use super::mutate::Mutation;
use super::size::Write;
use crate::command::{Lifetime, PutItem};
use crate::ids::{LeaseId, Revision};
use crate::key::{Key, KeyRange};
use crate::record::RecordRef;
use crate::record::cell::Header;
use crate::reply::{Rejection, TouchOutcome};
use crate::state::VersionCell;
use crate::tree;
use crate::value::StoredValue;
use crate::version::MachineVersion;
use crate::view::ChangeKind;

/// The planned content of each key that a request writes.
#[derive(Debug, Default)]
pub(super) struct Draft {
    /// The keys in the order of their first write.
    staged: Vec<(Key, Staged)>,
    /// The position of each key in `staged`.
    places: BTreeMap<Key, usize>,
    /// For each lease, the number of keys that the draft attaches minus the number that it detaches.
    attached: BTreeMap<LeaseId, i64>,
}

/// The planned content of one key.
#[derive(Debug)]
enum Staged {
    Record {
        header: Header,
        value: Bytes,
        made: Made,
    },
    Absent,
    /// Created and deleted again, which is not a change.
    Gone,
}

/// How a drafted record was produced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Made {
    /// By a put.
    Written,
    /// Only by touches.
    Touched,
    /// By touches that together leave the live record unchanged.
    Unchanged,
}

impl Draft {
    fn attached(&mut self, lease: LeaseId) -> &mut i64 {
        self.attached.entry(lease).or_default()
    }

    /// Returns each changed key with the size of its new value and its lease, or `None` if the key is deleted.
    pub(super) fn outcome(&self) -> impl Iterator<Item = (&Key, Option<(usize, Option<LeaseId>)>)> {
        self.changes().map(|(key, staged)| match staged {
            Staged::Record { header, value, .. } => (key, Some((value.len(), header.lease))),
            Staged::Absent | Staged::Gone => (key, None),
        })
    }

    /// Returns the keys that change, in the order of their first write.
    fn changes(&self) -> impl Iterator<Item = &(Key, Staged)> + Clone {
        self.staged.iter().filter(|(_, staged)| match staged {
            Staged::Record { made, .. } => *made != Made::Unchanged,
            Staged::Absent => true,
            Staged::Gone => false,
        })
    }

    fn get(&self, key: &[u8]) -> Option<&Staged> {
        let (_, staged) = self.staged.get(*self.places.get(key)?)?;
        Some(staged)
    }

    /// Returns each changed key with its new record.
    fn writes(&self) -> impl Iterator<Item = Write<'_>> + Clone {
        let sorted = self.places.values().filter_map(|place| self.staged.get(*place));
        sorted.map(|(key, staged)| match staged {
            Staged::Record { header, value, .. } => (key.as_bytes(), Some((*header, value.as_ref()))),
            Staged::Absent | Staged::Gone => (key.as_bytes(), None),
        })
    }

    /// Returns whether the draft contains nothing but touches for this key.
    fn is_touched(&self, key: &Key) -> bool {
        match self.get(key.as_bytes()) {
            Some(Staged::Record { made, .. }) => *made != Made::Written,
            Some(Staged::Absent | Staged::Gone) => false,
            None => true,
        }
    }

    fn stage(&mut self, key: &Key, staged: Staged) {
        let place = *self.places.entry(key.clone()).or_insert(self.staged.len());
        match self.staged.get_mut(place) {
            Some((_, earlier)) => *earlier = staged,
            None => self.staged.push((key.clone(), staged)),
        }
    }
}

/// The live and the drafted records of a range, merged. See [`Store::drafted_range`].
pub(super) struct DraftedRange<'a> {
    live: Peekable<tree::Range<'a>>,
    places: Peekable<btree_map::Range<'a, Key, usize>>,
    staged: &'a [(Key, Staged)],
}

impl<'a> Iterator for DraftedRange<'a> {
    type Item = RecordRef<'a>;

    fn next(&mut self) -> Option<RecordRef<'a>> {
        loop {
            let order = match (self.live.peek(), self.places.peek()) {
                (Some((live, _)), Some((staged, _))) => (*live).cmp(staged.as_bytes()),
                (Some(_), None) => Ordering::Less,
                (None, _) => Ordering::Greater,
            };
            if order.is_lt() {
                let (key, cell) = self.live.next()?;
                return RecordRef::new(key, VersionCell::alone(cell));
            }
            if order.is_eq() {
                self.live.next();
            }
            match self.staged.get(*self.places.next()?.1)? {
                (key, Staged::Record { header, value, .. }) => {
                    return Some(RecordRef::staged(key.as_bytes(), *header, value));
                }
                (_, Staged::Absent | Staged::Gone) => {}
            }
        }
    }
}

impl Store {
    /// Returns the record of a key as the draft leaves it.
    pub(super) fn drafted<'a>(&'a self, draft: &'a Draft, key: &'a Key) -> Option<RecordRef<'a>> {
        match draft.get(key.as_bytes()) {
            Some(Staged::Record { header, value, .. }) => {
                Some(RecordRef::staged(key.as_bytes(), *header, value))
            }
            Some(Staged::Absent | Staged::Gone) => None,
            None => self.live(key),
        }
    }

    /// Returns the records of a range as the draft leaves them, in order.
    pub(super) fn drafted_range<'a>(&'a self, draft: &'a Draft, range: &'a KeyRange) -> DraftedRange<'a> {
        let bounds = if range.is_empty() {
            // The map panics if the start of a range is after its end.
            (Bound::Included(range.start()), Bound::Excluded(range.start()))
        } else {
            range.bounds()
        };
        DraftedRange {
            live: self.state.live.range(bounds).peekable(),
            places: draft.places.range::<[u8], _>(bounds).peekable(),
            staged: &draft.staged,
        }
    }

    /// Drafts the move of a key from one lease to another.
    fn draft_lease(
        &self,
        draft: &mut Draft,
        before: Option<LeaseId>,
        after: Option<LeaseId>,
    ) -> Result<(), Rejection> {
        if before == after {
            return Ok(());
        }
        if let Some(lease) = after {
            let drafted = draft.attached(lease);
            self.check_room(lease, *drafted)?;
            *drafted = drafted.saturating_add(1);
        }
        if let Some(lease) = before {
            let drafted = draft.attached(lease);
            *drafted = drafted.saturating_sub(1);
        }
        Ok(())
    }

    /// Drafts a put.
    pub(super) fn draft_put(&self, draft: &mut Draft, item: &PutItem) -> Result<(), Rejection> {
        let PutItem { key, value, lifetime } = item;
        self.check_value(value.as_ref())?;
        self.draft_record(draft, key, value, self.lifetime(*lifetime)?)
    }

    /// Drafts a put whose value and lifetime are checked.
    pub(super) fn draft_record(
        &self,
        draft: &mut Draft,
        key: &Key,
        value: &StoredValue,
        (expires_at, lease): Ends,
    ) -> Result<(), Rejection> {
        let revision = self.state.revision.next();
        let current = self.drafted(draft, key);
        let lease_before = current.and_then(|current| current.lease());
        let header = match current {
            // A second write in the same request does not increase the version, because both share one
            // revision.
            Some(current) if current.mod_revision() == revision => current.header(),
            Some(current) => Header {
                version: current.version().saturating_add(1),
                ..current.header()
            },
            None => Header {
                format: value.format(),
                is_packed: value.is_packed(),
                create_revision: revision,
                mod_revision: revision,
                version: 1,
                expires_at,
                lease,
            },
        };
        let header = Header {
            format: value.format(),
            is_packed: value.is_packed(),
            mod_revision: revision,
            expires_at,
            lease,
            ..header
        };
        let value = value.bytes().clone();
        self.draft_lease(draft, lease_before, lease)?;
        let staged = Staged::Record {
            header,
            value,
            made: Made::Written,
        };
        draft.stage(key, staged);
        Ok(())
    }

    /// Drafts a delete. Returns whether the key existed.
    pub(super) fn draft_delete(&self, draft: &mut Draft, key: &Key) -> bool {
        let Some(current) = self.drafted(draft, key) else {
            return false;
        };
        if let Some(lease) = current.lease() {
            let drafted = draft.attached(lease);
            *drafted = drafted.saturating_sub(1);
        }
        let is_live = draft.get(key.as_bytes()).is_none() || self.state.live.contains_key(key.as_bytes());
        draft.stage(key, if is_live { Staged::Absent } else { Staged::Gone });
        true
    }

    /// Drafts a touch.
    pub(super) fn draft_touch(
        &self,
        draft: &mut Draft,
        key: &Key,
        lifetime: Lifetime,
    ) -> Result<TouchOutcome, Rejection> {
        let wanted = self.wanted(lifetime)?;
        let Some(current) = self.drafted(draft, key) else {
            return Ok(TouchOutcome::NotFound);
        };
        if (current.expires_at(), current.lease()) == wanted {
            return Ok(TouchOutcome::Touched { expires_at: wanted.0 });
        }
        let is_touched = draft.is_touched(key);
        let (value, lease_before) = (current.to_stored_value().bytes().clone(), current.lease());
        if let Some(header) = self.header_with(key, wanted).filter(|_| is_touched) {
            self.draft_lease(draft, lease_before, wanted.1)?;
            let made = Made::Unchanged;
            draft.stage(key, Staged::Record { header, value, made });
            return Ok(TouchOutcome::Touched { expires_at: wanted.0 });
        }
        let (expires_at, lease): Ends = self.placed(wanted);
        let (header, revision) = (current.header(), self.state.revision.next());
        let is_first = header.mod_revision != revision;
        let header = Header {
            mod_revision: revision,
            version: header.version.saturating_add(u64::from(is_first)),
            expires_at,
            lease,
            ..header
        };
        self.draft_lease(draft, lease_before, lease)?;
        let made = if is_touched { Made::Touched } else { Made::Written };
        draft.stage(key, Staged::Record { header, value, made });
        Ok(TouchOutcome::Touched { expires_at })
    }

    /// Returns the header of the live record if it has this lifetime. A touch that restores the lifetime then
    /// leaves no change. Before machine version 3 it left one.
    fn header_with(&self, key: &Key, ends: Ends) -> Option<Header> {
        if self.state.version.version < MachineVersion::THIRD {
            return None;
        }
        let record = self.live(key)?;
        ((record.expires_at(), record.lease()) == ends).then(|| record.header())
    }

    /// Commits a draft at one revision, or at none if it changes nothing. Returns the revision that is then
    /// current. Unique indexes are checked on the final state, so keys of one draft may exchange their
    /// values.
    pub(super) fn commit(&mut self, draft: &Draft) -> Result<Revision, Rejection> {
        if draft.changes().next().is_none() {
            return Ok(self.state.revision);
        }
        self.check_quota_draft(draft)?;
        self.check_size(draft.writes())?;
        self.check_unique_draft(draft)?;
        let revision = self.open_revision();
        for (key, staged) in draft.changes() {
            match staged {
                Staged::Record { header, value, .. } => {
                    let behind = self.current(key.as_bytes()).map(|current| current.behind());
                    self.mutate(
                        key.as_bytes(),
                        Mutation::Put {
                            header: *header,
                            value,
                            behind: behind.as_ref(),
                        },
                    );
                }
                Staged::Absent | Staged::Gone => self.mutate(
                    key.as_bytes(),
                    Mutation::Remove {
                        kind: ChangeKind::Delete,
                    },
                ),
            }
        }
        Ok(revision)
    }

    fn check_unique_draft(&self, draft: &Draft) -> Result<(), Rejection> {
        let writes = draft.changes().filter_map(|(key, staged)| match staged {
            Staged::Record { header, value, .. } => Some((key.as_bytes(), *header, value.as_ref())),
            Staged::Absent | Staged::Gone => None,
        });
        let is_written = |key: &[u8]| {
            let staged = draft.get(key);
            staged.is_some_and(|staged| {
                !matches!(
                    staged,
                    Staged::Record {
                        made: Made::Unchanged,
                        ..
                    }
                )
            })
        };
        self.check_unique(writes, is_written)
    }
}
