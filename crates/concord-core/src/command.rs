//! The requests that change the store, in the form in which the log keeps them permanently.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::expr::Expression;
use crate::filter::Filter;
use crate::ids::{LeaseId, Millis, Revision};
use crate::index::{IndexDefinition, IndexName};
use crate::key::Key;
use crate::policy::PolicyChange;
use crate::restore::{RestoreId, RestoreStep};
use crate::settings::Settings;
use crate::subscription::SubscriptionName;
use crate::txn::Txn;
use crate::txn::extension::Extension;
use crate::undo::Undo;
use crate::value::{StoredRef, StoredValue, Value};

/// A change of the store. A [`Request`](crate::request::Request) adds for whom and how often it applies.
///
/// Log rule: variants and their codes are only added, never reordered, reused or hidden behind a feature; see
/// `docs/internals/log-format.md`. The enum is deliberately exhaustive: a new variant does not compile until all code
/// that authorizes commands handles it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Stores `value` under `key`.
    Put {
        /// The key to write.
        key: Key,
        /// The value, compressed or not.
        value: StoredValue,
        /// The new lifetime of the key. It replaces any earlier one.
        lifetime: Lifetime,
        /// If set, the write applies only if the stored record meets this condition.
        condition: Option<Condition>,
        /// Whether the reply contains the record that was replaced.
        return_previous: bool,
    },
    /// Deletes `key`. If the key is absent, the request succeeds and changes nothing.
    Delete {
        /// The key to delete.
        key: Key,
        /// If set, the key is deleted only if the stored record meets this condition.
        condition: Option<Condition>,
        /// Whether the reply contains the record that was deleted.
        return_previous: bool,
    },
    /// Replaces the lifetime of `key`, which must exist. A different lifetime is a write of the same value,
    /// with a new revision, version and event. The same lifetime changes nothing.
    Touch {
        /// An existing key.
        key: Key,
        /// The new lifetime, counted from now.
        lifetime: Lifetime,
    },
    /// Adds `delta` to the 64-bit number under `key`. An absent key counts as 0 and becomes a document
    /// integer. A decimal number in a `text` value stays text, and a document integer stays a document.
    Increment {
        /// The key of the number.
        key: Key,
        /// The amount to add; may be negative.
        delta: i64,
        /// `Some` replaces the lifetime of the key; `None` keeps it.
        ttl: Option<Millis>,
    },
    /// Deletes the history up to and including `revision`. Reads at `revision` still work.
    Compact {
        /// The oldest revision that stays readable.
        revision: Revision,
    },
    /// Replaces the settings that the state machine uses. Creates no revision.
    Configure(Settings),
    /// Creates an index of all values written from now on. Creates no revision.
    CreateIndex {
        /// The definition, with a name that no other index has.
        definition: Arc<IndexDefinition>,
        /// Whether the index is also filled with the existing records, in small steps.
        fill: bool,
    },
    /// Drops an index. Creates no revision.
    DropIndex {
        /// An existing index.
        name: IndexName,
    },
    /// Empties an index and fills it again with all records, in small steps. Creates no revision.
    Reindex {
        /// An existing index.
        name: IndexName,
    },
    /// Stores all items at one revision, or none: one invalid item rejects the whole request. If several
    /// items have the same key, the last one wins.
    PutMany {
        /// At most [`crate::limits::BATCH_ITEMS_MAX`].
        items: Vec<PutItem>,
    },
    /// Deletes all keys at one revision. Absent keys are ignored.
    DeleteMany {
        /// At most [`crate::limits::BATCH_ITEMS_MAX`].
        keys: Vec<Key>,
    },
    /// Replaces the lifetimes of all keys at one revision, or of none. Absent keys are ignored, and the reply
    /// lists them. If several items have the same key, the last one wins.
    TouchMany {
        /// At most [`crate::limits::BATCH_ITEMS_MAX`].
        items: Vec<TouchItem>,
    },
    /// Evaluates compares, then performs one of two lists of operations, at one revision.
    Txn(Txn),
    /// Creates a lease that expires if no client renews it within `ttl`.
    LeaseGrant {
        /// The id of the new lease. 0 lets the state machine choose one.
        lease: LeaseId,
        /// How long the lease lasts after this request and after each renewal.
        ttl: Millis,
    },
    /// Renews a lease: it lasts for its TTL from now on.
    LeaseKeepAlive {
        /// An existing lease.
        lease: LeaseId,
    },
    /// Deletes all keys whose records match a filter, at one revision, or none of them.
    DeleteWhere {
        /// Selects the records to delete.
        filter: Filter,
        /// Deletes at most this many keys, the first ones in key order. `None` deletes all matching keys, or
        /// none if there are more than [`crate::limits::DELETE_WHERE_KEYS_MAX`].
        limit: Option<u64>,
    },
    /// Creates a subscription: a named position in the change log. Creates no revision.
    CreateSubscription {
        /// A name that no other subscription has.
        name: SubscriptionName,
        /// The filter that selects its changes, as encoded by `concord-query`.
        filter: Bytes,
        /// The subscription starts after this revision; `None` means after the current one.
        after: Option<Revision>,
    },
    /// Deletes a subscription. Creates no revision.
    DeleteSubscription {
        /// An existing subscription.
        name: SubscriptionName,
    },
    /// Records that the consumers of a subscription have processed all changes up to a revision. The position
    /// never moves back. Creates no revision.
    AckSubscription {
        /// An existing subscription.
        name: SubscriptionName,
        /// The last processed revision.
        upto: Revision,
    },
    /// Moves a subscription to a new position, earlier or later than the current one. Creates no revision.
    ResetSubscription {
        /// An existing subscription.
        name: SubscriptionName,
        /// The subscription continues after this revision; `None` means after the current one.
        after: Option<Revision>,
    },
    /// Revokes a lease and deletes its keys at one revision.
    LeaseRevoke {
        /// An existing lease.
        lease: LeaseId,
    },
    /// Changes the policy. Creates no revision of the keys.
    EditPolicy(PolicyChange),
    /// Performs one step of restoring a backup: see [`crate::restore`]. A successful restore creates one
    /// revision, at its end.
    Restore {
        /// The restore that this step belongs to.
        restore: RestoreId,
        /// The step to perform.
        step: RestoreStep,
    },
    /// Gives keys an earlier state, at one revision: see [`crate::undo`]. Only a node plans this command.
    Undo(Box<Undo>),
}

impl Command {
    /// Returns the extension of a transaction. `None` for other commands.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn extension(&self) -> Option<&Extension> {
        let Self::Txn(txn) = self else {
            return None;
        };
        txn.extension.as_deref()
    }
}

/// One item of [`Command::PutMany`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutItem {
    /// The key to write.
    pub key: Key,
    /// The value, compressed or not.
    pub value: StoredValue,
    /// The new lifetime of the key. It replaces any earlier one.
    pub lifetime: Lifetime,
}

/// One item of [`Command::TouchMany`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TouchItem {
    /// The key to change. It may be absent.
    pub key: Key,
    /// The new lifetime, counted from now.
    pub lifetime: Lifetime,
}

/// How long a key exists. A key has exactly one lifetime, so a TTL and a lease exclude each other (D-V3-7):
/// setting one removes the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// Until the key is deleted.
    Forever,
    /// For this time, counted from the replicated time of the entry.
    Ttl(Millis),
    /// As long as this lease, which must exist.
    Lease(LeaseId),
}

impl From<Option<Millis>> for Lifetime {
    /// Returns the lifetime for a TTL, or [`Lifetime::Forever`] for `None`.
    fn from(ttl: Option<Millis>) -> Self {
        ttl.map_or(Self::Forever, Self::Ttl)
    }
}

/// A condition that the stored record must meet for a write to apply. The state machine evaluates it on the
/// state that the write changes. An expired key counts as absent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The key does not exist.
    Absent,
    /// The key exists.
    Present,
    /// The value equals this one: same format, same bytes (D-DATA-13).
    ValueIs(Value),
    /// The last write of the key was at this revision.
    ModRevisionIs(Revision),
    /// The key has this version: the number of writes since its creation.
    VersionIs(u64),
    /// The expression is true for the record. It counts as false if there is no record or if its evaluation
    /// fails.
    Predicate(Expression),
}

/// A [`Command::Put`] that borrows its key and value from the request. Puts are the most frequent requests, and in this
/// form they change no reference counts.
#[derive(Debug)]
pub(crate) struct Put<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) value: StoredRef<'a>,
    pub(crate) lifetime: Lifetime,
    pub(crate) keeps_lifetime: bool,
    pub(crate) condition: Option<Condition>,
    pub(crate) return_previous: bool,
}
