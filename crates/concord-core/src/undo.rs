//! Rollback and revert: ordinary writes that give keys an earlier state, at one new revision.
//!
//! ```text
//!   view of now ─┐                     ┌─▶ Report: what changes, what is skipped
//!                ├─▶ rule ─▶ plan ─────┤
//!   view of then ┘                     └─▶ Undo ─▶ log ─▶ apply: checks the changes since the plan, and writes
//! ```
//!
//! A node plans, because the past may be in an archive that apply cannot read. Planning and apply decide by one rule.
//! Not here: rights, the archive and retries (`concord-node`).

mod plan;
pub(crate) mod rule;

use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

#[doc(hidden)]
pub use self::plan::{Extent, KEY_WEIGHT_BYTES};
pub use self::plan::{Planned, Planner};
use crate::error::Error;
use crate::ids::{LeaseId, Revision, Timestamp};
use crate::key::{Key, KeyRange};
use crate::value::StoredValue;
use crate::{wire_as, wire_enums, wire_structs};

/// What is undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// All changes after this revision.
    Rollback(Revision),
    /// The changes of this revision, except those of keys that have changed again.
    Revert(Revision),
}

impl Target {
    /// Returns the revision whose records are restored.
    #[must_use]
    pub const fn restored(self) -> Revision {
        match self {
            Self::Rollback(revision) => revision,
            Self::Revert(revision) => Revision::new(revision.get().saturating_sub(1)),
        }
    }

    /// Returns the revision that the caller has named.
    #[must_use]
    pub const fn named(self) -> Revision {
        match self {
            Self::Rollback(revision) | Self::Revert(revision) => revision,
        }
    }
}

/// The command that applies a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undo {
    /// What is undone.
    pub target: Target,
    /// The keys that the plan covers.
    pub range: KeyRange,
    /// The revision that the plan was made for.
    pub planned_at: Revision,
    /// Whether a rollback also undoes the changes in the range after `planned_at`. Otherwise such a change rejects it.
    pub includes_later: bool,
    /// The keys to write, in ascending order.
    pub writes: Vec<UndoWrite>,
}

/// One write of an [`Undo`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UndoWrite {
    /// The key.
    pub key: Key,
    /// Its earlier content. `None`: the key is deleted.
    pub earlier: Option<Earlier>,
}

/// The earlier content of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Earlier {
    /// The value, as it was stored.
    pub value: StoredValue,
    /// Its deadline.
    pub expires_at: Option<Timestamp>,
    /// Its lease.
    pub lease: Option<LeaseId>,
}

/// What an undo does with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The key is absent, and is created.
    Create,
    /// The key gets another value or lifetime.
    Change,
    /// The key is deleted.
    Delete,
}

impl Action {
    /// Returns the name that all interfaces use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Change => "change",
            Self::Delete => "delete",
        }
    }
}

/// Why an undo leaves a key as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Skip {
    /// The key has changed after the reverted revision, and does not have its earlier content.
    ChangedLater,
    /// The key is or was a place in the queue of a lock or an election.
    Lock,
    /// The key is attached to a lease now, and was not attached to it then.
    Leased,
    /// The earlier lease has ended, or the caller may not use it.
    LeaseEnded,
    /// The earlier deadline has passed.
    Expired,
    /// A sequence would issue numbers again.
    Sequence,
}

impl Skip {
    /// Returns the name that all interfaces use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ChangedLater => "changed_later",
            Self::Lock => "lock",
            Self::Leased => "leased",
            Self::LeaseEnded => "lease_ended",
            Self::Expired => "expired",
            Self::Sequence => "sequence",
        }
    }
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ChangedLater => "it has changed since",
            Self::Lock => "it belongs to a lock or an election",
            Self::Leased => "a client has attached it to a lease since",
            Self::LeaseEnded => "its lease has ended, or belongs to another token",
            Self::Expired => "its time to live has ended",
            Self::Sequence => "a sequence never goes back",
        })
    }
}

/// The numbers of keys that a revision writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Keys that were absent.
    pub created: u64,
    /// Keys with another value or lifetime.
    pub changed: u64,
    /// Keys that are deleted.
    pub deleted: u64,
}

impl Counts {
    pub(crate) const fn add(&mut self, action: Action) {
        let count = match action {
            Action::Create => &mut self.created,
            Action::Change => &mut self.changed,
            Action::Delete => &mut self.deleted,
        };
        *count = count.saturating_add(1);
    }

    /// Returns the number of all written keys.
    #[must_use]
    pub const fn total(self) -> u64 {
        self.created
            .saturating_add(self.changed)
            .saturating_add(self.deleted)
    }
}

/// A checksum of the writes of a plan, of the versions that they replace, and of the keys that it skips because they have
/// changed since. Its text has 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlanId(u64);

impl fmt::Display for PlanId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for PlanId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let number = u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16);
        let message = "a plan is the 16 hexadecimal digits that a dry run shows";
        number.map(Self).ok_or_else(|| Error::invalid_request(message))
    }
}

/// What an undo has done, or would do.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The revision of the writes, or the current one if nothing was written.
    pub revision: Revision,
    /// The revision whose records are restored.
    pub to_revision: Revision,
    /// When `to_revision` was written, if that is known.
    pub to_time: Option<Timestamp>,
    /// The numbers of written keys.
    pub counts: Counts,
    /// The first keys that the plan writes, in order.
    pub keys: Vec<(Key, Action)>,
    /// The number of keys that differ, but stay as they are.
    pub skipped: u64,
    /// The first of these keys, in order.
    pub skipped_keys: Vec<(Key, Skip)>,
    /// Identifies the writes, so that a later request can insist on the same ones.
    pub plan: PlanId,
    /// Whether the writes exceed the limits of one revision, and need batches.
    pub is_too_large: bool,
    /// The key at which the next batch begins, if this is a batch and not the last one.
    pub next: Option<Key>,
}

wire_as! {
    PlanId as u64: |id| id.0, |raw| Some(PlanId(raw));
}

wire_structs! {
    Counts { created, changed, deleted }
    Report { revision, to_revision, to_time, counts, keys, skipped, skipped_keys, plan, is_too_large, next }
}

wire_enums! {
    Target { 0 Rollback(revision), 1 Revert(revision) }
    Action { 0 Create, 1 Change, 2 Delete }
    Skip { 0 ChangedLater, 1 Lock, 2 Leased, 3 LeaseEnded, 4 Expired, 5 Sequence }
}
