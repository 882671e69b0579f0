//! The table of facts about each command, for the code that names, counts, admits or records commands.
//!
//! Not here: what a command does (`store`), its bytes (`codec`), and the permissions that it needs (`concord-auth`).

use alloc::string::ToString as _;
use alloc::vec::Vec;

use crate::command::{Command, Lifetime};
use crate::error::Detail;
use crate::ids::Millis;
use crate::index::IndexName;
use crate::key::Key;
use crate::policy::PolicyChange;
use crate::restore::RestoreStep;
use crate::subscription::SubscriptionName;
use crate::txn::{Operation, Txn};
use crate::undo::Target;

macro_rules! kinds {
    ($($kind:ident $name:literal $metric:literal $phrase:literal)+) => {
        /// The kind of a command.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum CommandKind {
            $(#[doc = concat!("A request to ", $phrase, ".")] $kind,)+
        }

        impl CommandKind {
            /// All kinds. The place of each is `kind as usize`.
            pub const ALL: &[Self] = &[$(Self::$kind),+];

            /// Returns the stable name in the audit log.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$kind => $name,)+ }
            }

            /// Returns the stable name in metrics, traces and events. For a new kind it equals [`CommandKind::name`].
            #[must_use]
            pub const fn metric_name(self) -> &'static str {
                match self { $(Self::$kind => $metric,)+ }
            }

            /// Returns a verb with its object, for messages such as `joe may not delete a key`.
            #[must_use]
            pub const fn phrase(self) -> &'static str {
                match self { $(Self::$kind => $phrase,)+ }
            }
        }
    };
}

kinds! {
    Put                "put"                 "put"                 "write a key"
    Delete             "delete"              "delete"              "delete a key"
    Touch              "touch"               "touch"               "set the ttl of a key"
    Increment          "increment"           "increment"           "increment a key"
    PutMany            "put_many"            "put_many"            "write these keys"
    DeleteMany         "delete_many"         "delete_many"         "delete these keys"
    TouchMany          "touch_many"          "touch_many"          "set the ttl of these keys"
    Txn                "txn"                 "txn"                 "run this transaction"
    DeleteWhere        "delete_where"        "delete_where"        "delete keys by a filter"
    LeaseGrant         "lease_grant"         "lease_grant"         "grant a lease"
    LeaseKeepAlive     "lease_keep_alive"    "lease_keep_alive"    "renew a lease"
    LeaseRevoke        "lease_revoke"        "lease_revoke"        "revoke a lease"
    CreateIndex        "create_index"        "index_create"        "create an index"
    DropIndex          "drop_index"          "index_drop"          "delete an index"
    Reindex            "reindex"             "index_reindex"       "rebuild an index"
    CreateSubscription "create_subscription" "subscription_create" "create a subscription"
    DeleteSubscription "delete_subscription" "subscription_delete" "delete a subscription"
    AckSubscription    "ack_subscription"    "subscription_ack"    "acknowledge changes of a subscription"
    ResetSubscription  "reset_subscription"  "subscription_reset"  "reset a subscription"
    Compact            "compact"             "compact"             "compact the history"
    Configure          "configure"           "configure"           "change the settings of the cluster"
    EditPolicy         "edit_policy"         "policy_edit"         "change tokens, roles, acls or tenants"
    Restore            "restore"             "restore"             "restore a backup"
    Undo               "undo"                "undo"                "undo changes of these keys"
}

/// The facts about one command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Facts<'a> {
    /// The kind, which has the names.
    pub kind: CommandKind,
    /// What it does with the space on a disk.
    pub space: Space,
    /// The thing that it may not find, or not find as it requires.
    pub subject: Option<Subject<'a>>,
    /// What events report about it.
    pub shape: Shape,
    /// Whether only a node may make it. Of these commands, only an undo takes an idempotency key.
    pub is_internal: bool,
}

/// What a command does with the space on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Space {
    /// It deletes data, or allows it to be deleted earlier.
    Frees,
    /// It keeps a lease or a key alive.
    Renews,
    /// It stores a login, or another record that the node keeps beside the policy.
    LogsIn,
    /// It adds data.
    Adds,
}

/// A named thing that a command requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject<'a> {
    /// A key.
    Key(&'a Key),
    /// An index.
    Index(&'a IndexName),
    /// A subscription.
    Subscription(&'a SubscriptionName),
}

/// The size and the options of a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shape {
    /// The number of keys that it lists. 0 if its keys depend on the state.
    pub items: usize,
    /// Whether it gives a key a TTL or a lease.
    pub has_ttl: bool,
    /// Whether it has a condition.
    pub has_condition: bool,
}

impl<'a> Facts<'a> {
    const fn new(kind: CommandKind, space: Space, is_internal: bool) -> Self {
        let shape = Shape {
            items: 0,
            has_ttl: false,
            has_condition: false,
        };
        Self {
            kind,
            space,
            subject: None,
            shape,
            is_internal,
        }
    }

    /// Returns whether it may change keys, leases, indexes, subscriptions or rights. Nodes compact the history, set their
    /// declared settings and note the use of tokens by themselves, and a holder repeats the renewal of its lease.
    pub(crate) const fn is_client_write(&self) -> bool {
        use CommandKind::{Compact, Configure, LeaseKeepAlive};
        !matches!(self.kind, Compact | Configure | LeaseKeepAlive) && !matches!(self.space, Space::LogsIn)
    }

    const fn about(mut self, subject: Subject<'a>) -> Self {
        self.subject = Some(subject);
        self
    }

    fn keys(mut self, mut lifetimes: impl ExactSizeIterator<Item = Lifetime>) -> Self {
        self.shape.items = lifetimes.len();
        self.shape.has_ttl = lifetimes.any(|lifetime| lifetime != Lifetime::Forever);
        self
    }

    fn key(self, lifetime: Lifetime) -> Self {
        self.keys(core::iter::once(lifetime))
    }

    fn condition(mut self, key: &'a Key, has_condition: bool) -> Self {
        self.shape.has_condition = has_condition;
        self.subject = has_condition.then_some(Subject::Key(key));
        self
    }
}

impl Command {
    /// Returns the facts about the command.
    #[must_use]
    #[rustfmt::skip]
    pub fn facts(&self) -> Facts<'_> {
        use CommandKind as Kind;
        use Space::{Adds, Frees, Renews};
        use Subject::{Index, Subscription};
        let public = |kind, space| Facts::new(kind, space, false);
        let internal = |kind, space| Facts::new(kind, space, true);
        match self {
            Self::Put { key, lifetime, condition, .. } =>
                public(Kind::Put, Adds).key(*lifetime).condition(key, condition.is_some()),
            Self::Delete { key, condition, .. } =>
                public(Kind::Delete, Frees).key(Lifetime::Forever).condition(key, condition.is_some()),
            Self::Touch { key, lifetime } => {
                let space = if matches!(lifetime, Lifetime::Ttl(_)) { Renews } else { Adds };
                public(Kind::Touch, space).key(*lifetime).about(Subject::Key(key))
            }
            Self::Increment { ttl, .. } => public(Kind::Increment, Adds).key((*ttl).into()),
            Self::PutMany { items } => public(Kind::PutMany, Adds).keys(items.iter().map(|item| item.lifetime)),
            Self::DeleteMany { keys } => public(Kind::DeleteMany, Frees).keys(keys.iter().map(|_| Lifetime::Forever)),
            Self::TouchMany { items } => public(Kind::TouchMany, Adds).keys(items.iter().map(|item| item.lifetime)),
            Self::Txn(txn) => Facts {
                shape: Shape { has_condition: true, ..Shape::default() },
                ..public(Kind::Txn, if only_deletes(txn) { Frees } else { Adds })
            },
            Self::DeleteWhere { .. } => public(Kind::DeleteWhere, Frees),
            Self::LeaseGrant { .. } => public(Kind::LeaseGrant, Adds),
            Self::LeaseKeepAlive { .. } => public(Kind::LeaseKeepAlive, Renews),
            Self::LeaseRevoke { .. } => public(Kind::LeaseRevoke, Frees),
            Self::CreateIndex { .. } => public(Kind::CreateIndex, Adds),
            Self::DropIndex { name } => public(Kind::DropIndex, Frees).about(Index(name)),
            Self::Reindex { name } => public(Kind::Reindex, Adds).about(Index(name)),
            Self::CreateSubscription { .. } => public(Kind::CreateSubscription, Adds),
            Self::DeleteSubscription { name } => public(Kind::DeleteSubscription, Frees).about(Subscription(name)),
            Self::AckSubscription { name, .. } => public(Kind::AckSubscription, Adds).about(Subscription(name)),
            Self::ResetSubscription { name, .. } => public(Kind::ResetSubscription, Adds).about(Subscription(name)),
            Self::Compact { .. } => public(Kind::Compact, Frees),
            Self::Configure(_) => public(Kind::Configure, Frees),
            Self::EditPolicy(change) => internal(Kind::EditPolicy, space_of(change)),
            // Aborting a restore deletes all data that it has brought.
            Self::Restore { step: RestoreStep::Abort, .. } => internal(Kind::Restore, Frees),
            Self::Restore { .. } => internal(Kind::Restore, Adds),
            Self::Undo(undo) => Facts {
                shape: Shape { items: undo.writes.len(), ..Shape::default() },
                ..internal(Kind::Undo, if undo.writes.iter().all(|it| it.earlier.is_none()) { Frees } else { Adds })
            },
        }
    }

    /// Returns the arguments that a line of the audit log shows. They contain neither keys nor values.
    #[must_use]
    pub fn details(&self) -> Vec<(&'static str, Detail)> {
        let number = |name, number: u64| (name, Detail::Number(number));
        let text = |name, text| (name, Detail::Text(text));
        let bound =
            |name, bound: Option<u64>| bound.map_or_else(|| text(name, "none".into()), |it| number(name, it));
        let flag = |name, is_set: bool| is_set.then(|| number(name, 1));
        let ends = |lifetime| match lifetime {
            Lifetime::Forever => None,
            Lifetime::Ttl(ttl) => Some(number("ttl_ms", ttl.get())),
            Lifetime::Lease(lease) => Some(number("lease", lease.get())),
        };
        let subscription = |name: &SubscriptionName| Some(text("subscription", name.to_string()));
        let two = match self {
            Self::Put {
                lifetime, condition, ..
            } => [ends(*lifetime), flag("conditional", condition.is_some())],
            Self::Delete { condition, .. } => [flag("conditional", condition.is_some()), None],
            Self::Touch { lifetime, .. } => [ends(*lifetime), None],
            Self::Increment { ttl, .. } => [ends((*ttl).into()), None],
            Self::Txn(txn) => [flag("conditional", !txn.compares.is_empty()), None],
            Self::DeleteWhere { limit, .. } => [limit.map(|limit| number("limit", limit)), None],
            Self::LeaseGrant { lease, ttl } => [ends(Lifetime::Lease(*lease)), ends(Lifetime::Ttl(*ttl))],
            Self::LeaseKeepAlive { lease } | Self::LeaseRevoke { lease } => {
                [ends(Lifetime::Lease(*lease)), None]
            }
            Self::CreateIndex { definition, .. } => {
                [Some(text("index", definition.name().to_string())), None]
            }
            Self::DropIndex { name } | Self::Reindex { name } => {
                [Some(text("index", name.to_string())), None]
            }
            Self::CreateSubscription { name, .. } | Self::DeleteSubscription { name } => {
                [subscription(name), None]
            }
            Self::AckSubscription { name, upto } => [subscription(name), Some(number("upto", upto.get()))],
            Self::ResetSubscription { name, after } => {
                [subscription(name), after.map(|it| number("after", it.get()))]
            }
            Self::Compact { revision } => [Some(number("compact_revision", revision.get())), None],
            Self::Undo(undo) => match undo.target {
                Target::Rollback(revision) => [Some(number("rollback_to", revision.get())), None],
                Target::Revert(revision) => [Some(number("revert", revision.get())), None],
            },
            Self::Configure(settings) => {
                return alloc::vec![
                    number("value_bytes_max", settings.value_bytes_max),
                    bound("keep_ms", settings.compaction.keep_ms.map(Millis::get)),
                    bound("keep_revisions", settings.compaction.keep_revisions),
                    bound("keep_bytes", settings.compaction.keep_bytes),
                ];
            }
            // The line shows the keys of these, and `concord-audit` reads the records of the policy.
            Self::PutMany { .. }
            | Self::DeleteMany { .. }
            | Self::TouchMany { .. }
            | Self::EditPolicy(_)
            | Self::Restore { .. } => [None, None],
        };
        two.into_iter().flatten().collect()
    }
}

fn space_of(change: &PolicyChange) -> Space {
    // Rights can always be revoked.
    if change.edits.iter().any(|edit| edit.record.is_none()) {
        Space::Frees
    } else if change.expected.is_none() {
        Space::LogsIn
    } else {
        Space::Adds
    }
}

/// Returns whether both branches of a transaction only delete keys.
fn only_deletes(txn: &Txn) -> bool {
    txn.success
        .iter()
        .chain(&txn.failure)
        .all(|operation| match operation {
            Operation::Get { .. } | Operation::Delete { .. } => true,
            Operation::Put { .. } | Operation::Touch(_) => false,
            Operation::Txn(inner) => only_deletes(inner),
        })
}
