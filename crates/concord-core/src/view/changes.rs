//! Reads of the change log: all changes after a revision, in order.

use bytes::Bytes;

use super::{ReadView, ViewError};
use crate::changelog;
use crate::expr::Arithmetic;
use crate::ids::Revision;
use crate::key::Key;
use crate::mutants::mutant;
use crate::record::RecordRef;
use crate::record::cell::Place;
use crate::state::{State, change};

/// The kind of a change to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ChangeKind {
    /// The key was written.
    Put,
    /// A request deleted the key.
    Delete,
    /// The key or its lease expired.
    Expire,
}

impl ChangeKind {
    pub(crate) const fn code(self) -> u8 {
        match self {
            Self::Put => 1,
            Self::Delete => 2,
            Self::Expire => 3,
        }
    }

    pub(crate) const fn from_code(code: u8) -> Option<Self> {
        match code {
            1 => Some(Self::Put),
            2 => Some(Self::Delete),
            3 => Some(Self::Expire),
            _ => None,
        }
    }

    /// Returns whether the key is absent after the change.
    #[must_use]
    pub const fn is_removal(self) -> bool {
        match self {
            Self::Put => false,
            Self::Delete | Self::Expire => true,
        }
    }

    /// Returns the name that all interfaces use: `put`, `delete` or `expire`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Delete => "delete",
            Self::Expire => "expire",
        }
    }
}

/// One change of one key. Its records are read only when they are requested.
#[derive(Clone, Copy)]
pub struct Change<'a> {
    state: &'a State,
    place: Place,
    entry: change::Entry<'a>,
}

impl<'a> Change<'a> {
    /// Returns the revision of the change. All changes of one request share it.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.place.revision
    }

    /// Returns the position of the change within its revision, from 0.
    #[must_use]
    pub fn order(&self) -> u32 {
        self.place.order
    }

    /// Returns the rule by which a filter of this change calculates: that of its view.
    #[must_use]
    pub fn arithmetic(&self) -> Arithmetic {
        self.state.arithmetic()
    }

    /// Returns the kind of the change.
    #[must_use]
    pub fn kind(&self) -> ChangeKind {
        self.entry.kind
    }

    /// Returns the key.
    #[must_use]
    pub fn key(&self) -> &'a [u8] {
        self.entry.key
    }

    /// Returns an owned copy of the key.
    #[must_use]
    pub fn to_key(&self) -> Key {
        Key::trusted(Bytes::copy_from_slice(self.entry.key))
    }

    /// Returns the record that was written; `None` if the key was deleted or expired.
    #[must_use]
    pub fn record(&self) -> Option<RecordRef<'a>> {
        match self.entry.kind {
            ChangeKind::Put => {
                let version = self
                    .state
                    .in_force(self.state.newest(self.entry.key), self.place.revision);
                RecordRef::new(self.entry.key, version?)
            }
            ChangeKind::Delete | ChangeKind::Expire => None,
        }
    }

    /// Returns the previous record; `None` if the key did not exist.
    #[must_use]
    pub fn previous(&self) -> Option<RecordRef<'a>> {
        RecordRef::new(self.entry.key, self.state.version_before(self.place, self.entry)?)
    }
}

impl core::fmt::Debug for Change<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Change")
            .field("place", &self.place)
            .field("kind", &self.entry.kind)
            .finish_non_exhaustive()
    }
}

/// An iterator over changes in order of revision. See [`ReadView::changes`].
#[derive(Clone, Debug)]
pub struct Changes<'a> {
    state: &'a State,
    changes: changelog::Iter<'a>,
}

impl<'a> Iterator for Changes<'a> {
    type Item = Change<'a>;

    fn next(&mut self) -> Option<Change<'a>> {
        let (place, cell) = self.changes.next()?;
        let entry = change::stored(cell);
        Some(Change {
            state: self.state,
            place,
            entry,
        })
    }
}

impl ReadView {
    /// Returns all changes after revision `after` that the view contains, ordered by revision and, within a
    /// revision, by application. A future revision gives no changes.
    ///
    /// # Errors
    ///
    /// If changes after `after` are compacted, because the changes in between are then no longer known.
    pub fn changes(&self, after: Revision) -> Result<Changes<'_>, ViewError> {
        let compact_revision = self.state.compact_revision;
        let is_one_before = after.next() == compact_revision;
        if after < compact_revision && !(is_one_before && mutant!("watch-misses-compaction-by-one")) {
            return Err(ViewError::Compacted { compact_revision });
        }
        Ok(self.changes_behind(Place {
            revision: after.max(compact_revision),
            order: u32::MAX,
        }))
    }

    /// Returns the changes of `revision` after the one at position `order`, then those of all later
    /// revisions. Use this to continue after stopping within a revision.
    ///
    /// # Errors
    ///
    /// If the rest of `revision` is compacted.
    pub fn changes_within(&self, revision: Revision, order: u32) -> Result<Changes<'_>, ViewError> {
        let compact_revision = self.state.compact_revision;
        if revision <= compact_revision {
            return Err(ViewError::Compacted { compact_revision });
        }
        let is_repeated = mutant!("watch-repeats-an-event");
        let order = order.saturating_sub(u32::from(is_repeated));
        Ok(self.changes_behind(Place { revision, order }))
    }

    /// Returns the changes of the compaction revision itself, or `None` if some of them are no longer known. Their
    /// previous records are compacted, and can be missing.
    #[must_use]
    pub fn changes_at_compaction(&self) -> Option<impl Iterator<Item = Change<'_>>> {
        let revision = self.state.compact_revision;
        let changes = self.changes_behind(Place {
            revision: Revision::new(revision.get().saturating_sub(1)),
            order: u32::MAX,
        });
        // Compaction removes the changes of a revision in their order. A restore has a revision without changes.
        let first = changes.clone().next().map(|change| change.place);
        let is_whole = revision <= Revision::EMPTY || first == Some(Place { revision, order: 0 });
        is_whole.then(|| changes.take_while(move |change| change.revision() == revision))
    }

    fn changes_behind(&self, place: Place) -> Changes<'_> {
        Changes {
            state: &self.state,
            changes: self.state.changes.after(place),
        }
    }
}
