//! All actions, and the permissions that each of them needs.
//!
//! Each part of a request states where it needs a permission ([`Place`]): at a key, over a range, or in the
//! cluster. A request that does not name its keys needs its permission at every key.
//!
//! Each *field* that reads or binds needs its own permission. For example, a put that returns the previous
//! record also needs `read` (compare CVE-2026-44283 of etcd).

mod phrase;

use concord_core::reply::RequestPart;
use concord_core::undo::Undo;
use concord_core::{Command, CommandKind, Filter, Key, KeyRange, KeyTest, Keys, Operation, Txn};

use crate::permission::{Permission, Permissions};
use crate::rights::Place;

const NOTHING: Permissions = Permissions::of(&[]);
const READ: Permissions = Permissions::of(&[Permission::Read]);
const WRITE: Permissions = Permissions::of(&[Permission::Write]);
const DELETE: Permissions = Permissions::of(&[Permission::Delete]);
const ADMIN: Permissions = Permissions::of(&[Permission::Admin]);

macro_rules! actions {
    ($($kind:ident)+) => {
        /// The kind of a request. Matches on it are exhaustive on purpose.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Action {
            $(#[doc = concat!("The command of the kind [`CommandKind::", stringify!($kind), "`].")] $kind,)+
            /// Reads data or status.
            Read(ReadAction),
            /// Changes the cluster itself.
            Admin(AdminAction),
        }

        impl Action {
            /// All actions.
            pub const ALL: [Self; 47] = [
                $(Self::$kind,)+
                Self::Read(ReadAction::Get),
                Self::Read(ReadAction::Scan),
                Self::Read(ReadAction::Lookup),
                Self::Read(ReadAction::Query),
                Self::Read(ReadAction::Explain),
                Self::Read(ReadAction::ListIndexes),
                Self::Read(ReadAction::History),
                Self::Read(ReadAction::Lease),
                Self::Read(ReadAction::Watch),
                Self::Read(ReadAction::Subscriptions),
                Self::Read(ReadAction::ListSubscriptions),
                Self::Read(ReadAction::ListWatches),
                Self::Read(ReadAction::Status),
                Self::Read(ReadAction::Settings),
                Self::Read(ReadAction::Audit),
                Self::Read(ReadAction::Policy),
                Self::Read(ReadAction::Usage),
                Self::Read(ReadAction::Hold),
                Self::Read(ReadAction::Whoami),
                Self::Admin(AdminAction::ChangeMembers),
                Self::Admin(AdminAction::TransferLeadership),
                Self::Admin(AdminAction::Snapshot),
                Self::Admin(AdminAction::Backup),
                Self::Admin(AdminAction::Restore),
            ];

            const fn of(kind: CommandKind) -> Self {
                match kind {
                    $(CommandKind::$kind => Self::$kind,)+
                    CommandKind::Restore => Self::Admin(AdminAction::Restore),
                }
            }

            /// Returns the stable name of the action in audit lines.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => CommandKind::$kind.name(),)+
                    Self::Read(read) => read.name(),
                    Self::Admin(admin) => admin.name(),
                }
            }

            /// Returns the stable name of the action in metrics, traces and events.
            #[must_use]
            pub const fn metric_name(self) -> &'static str {
                match self {
                    $(Self::$kind => CommandKind::$kind.metric_name(),)+
                    Self::Read(_) | Self::Admin(_) => self.name(),
                }
            }

            /// Returns what the action does, as a verb with its object.
            pub(crate) const fn phrase(self) -> &'static str {
                match self {
                    $(Self::$kind => CommandKind::$kind.phrase(),)+
                    Self::Read(read) => read.phrase(),
                    Self::Admin(admin) => admin.phrase(),
                }
            }
        }
    };
}

actions! {
    Put Delete Touch Increment Compact Configure CreateIndex DropIndex Reindex CreateSubscription
    DeleteSubscription AckSubscription ResetSubscription PutMany DeleteMany DeleteWhere TouchMany Txn
    LeaseGrant LeaseKeepAlive LeaseRevoke EditPolicy Undo
}

/// The kind of a read. Reads never enter the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReadAction {
    /// Reads one key, or several by name.
    Get,
    /// Reads a range of keys.
    Scan,
    /// Finds records by the values in an index.
    Lookup,
    /// Finds records by their keys and values.
    Query,
    /// Explains how a query would run. The answer shows how many records exist.
    Explain,
    /// Lists the indexes. The answer shows the prefixes and fields that others use.
    ListIndexes,
    /// Reads the versions of a key.
    History,
    /// Reads leases and the keys attached to them.
    Lease,
    /// Delivers changes of keys as they happen, with the records before and after. Concord authorizes the
    /// watcher again before each delivery.
    Watch,
    /// Reads a durable subscription by its name: its filter and the progress of its consumers.
    Subscriptions,
    /// Lists the durable subscriptions. The answer shows the keys that others subscribe to.
    ListSubscriptions,
    /// Lists the watches on a node. The answer shows the keys and prefixes that others watch.
    ListWatches,
    /// Reads the status of the cluster: roles, terms, lag, sizes. The answer shows no key.
    Status,
    /// Reads the replicated settings.
    Settings,
    /// Reads the audit log of a node: principals, actions and keys.
    Audit,
    /// Reads tokens, roles and ACLs, and explains the permissions of a token.
    Policy,
    /// Reads the usage and the quota of a namespace. The answer shows how many keys exist.
    Usage,
    /// Checks whether the caller may queue for a lock or a similar recipe, before anything is written.
    Hold,
    /// Reads the caller's own identity and permissions.
    Whoami,
}

/// A change of the cluster itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AdminAction {
    /// Adds, promotes, removes or replaces a member.
    ChangeMembers,
    /// Transfers leadership.
    TransferLeadership,
    /// Writes a snapshot now.
    Snapshot,
    /// Creates, lists, reads, checks and deletes backups. A backup contains all data.
    Backup,
    /// Replaces all data by the contents of a backup.
    Restore,
}

impl ReadAction {
    /// Returns the stable name of the read in audit lines.
    #[must_use]
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Scan => "scan",
            Self::Lookup => "lookup",
            Self::Query => "query",
            Self::Explain => "explain",
            Self::ListIndexes => "list_indexes",
            Self::History => "history",
            Self::Lease => "lease",
            Self::Watch => "watch",
            Self::Subscriptions => "subscription",
            Self::ListSubscriptions => "list_subscriptions",
            Self::ListWatches => "list_watches",
            Self::Status => "status",
            Self::Settings => "settings",
            Self::Audit => "audit",
            Self::Policy => "policy",
            Self::Usage => "usage",
            Self::Hold => "hold",
            Self::Whoami => "whoami",
        }
    }
}

impl AdminAction {
    /// Returns the stable name of the change in audit lines.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ChangeMembers => "change_members",
            Self::TransferLeadership => "transfer_leadership",
            Self::Snapshot => "snapshot",
            Self::Backup => "backup",
            Self::Restore => "restore",
        }
    }
}

/// A read and the keys that it reads. Metadata counts as well as values: whether a key exists, its TTL, its
/// versions, the keys of a lease, the number of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Read<'a> {
    /// One key, now or in the past: its value, whether it exists, its remaining TTL.
    Get(&'a [u8]),
    /// Several keys. The read is denied if the caller may not read one of them.
    GetMany(&'a [Key]),
    /// The versions of a key.
    History(&'a [u8]),
    /// A range of keys. The answer omits keys that the caller may not read. It is denied if the caller may read none of them.
    Scan(&'a KeyRange),
    /// Keys and ranges of which the answer omits nothing. The read is denied if the caller may not read every key
    /// in them.
    Whole(&'a [Keys]),
    /// A lookup in the index of this name. The answer omits keys that the caller may not read.
    Lookup(&'a str),
    /// A query of keys in this range. It omits keys and is denied like a scan.
    Query(&'a KeyRange),
    /// The plan of a query of keys in this range. It counts the records that the query would read, so nothing
    /// can be omitted.
    Explain(&'a KeyRange),
    /// Changes of keys. The watch omits changes of keys that the caller may not read. It is denied if the caller may
    /// read none of its keys.
    Watch(Place<'a>),
    /// All changes of keys in this range. The watch is denied if the caller may not read every key in the range.
    WatchAll(&'a KeyRange),
    /// Changes of several keys. The watch is denied if the caller may not read one of them.
    WatchMany(&'a [Key]),
    /// Leases. A caller that may not read every key sees only its own leases, with the keys that it may read.
    Lease,
    /// The list of indexes.
    ListIndexes,
    /// One durable subscription by its name, with its filter.
    Subscriptions,
    /// The list of durable subscriptions.
    ListSubscriptions,
    /// The list of watches on a node.
    ListWatches,
    /// The status of the cluster.
    Status,
    /// The replicated settings.
    Settings,
    /// The audit log of a node.
    Audit,
    /// Tokens, roles and ACLs.
    Policy,
    /// The usage and the quota of the keys in this range. For a tenant this is its whole namespace.
    Usage(&'a KeyRange),
    /// Permission to queue for a lock or a similar recipe: the holder writes this key and deletes it again,
    /// so it needs all of these permissions.
    Hold(&'a [u8], Permissions),
    /// The caller's own identity.
    Whoami,
}

/// A request that can be authorized.
pub trait Request {
    /// Returns the kind of the request.
    fn action(&self) -> Action;

    /// Calls `ask` once for each part of the request, with the permissions that it needs and where it needs
    /// them.
    fn demands(&self, ask: &mut dyn FnMut(Place<'_>, Permissions));

    /// Returns the path to the part of the request that makes call number `asked_before` (from 0) in
    /// [`demands`](Request::demands). The outermost list comes first. The path is empty if the request is not
    /// a list.
    fn part(&self, _asked_before: usize) -> Vec<(RequestPart, usize)> {
        Vec::new()
    }

    /// Returns a range in which the caller must have the right to read at least one key, whether that key exists or not.
    #[doc(hidden)]
    fn needs_part_of(&self) -> Option<&KeyRange> {
        None
    }

    /// Returns the union of all permissions that the request needs.
    fn needs(&self) -> Permissions {
        let mut all = NOTHING;
        self.demands(&mut |_, needed| all = all.union(needed));
        all
    }
}

impl<T: Request> Request for &T {
    fn needs_part_of(&self) -> Option<&KeyRange> {
        (**self).needs_part_of()
    }

    fn action(&self) -> Action {
        (**self).action()
    }

    fn demands(&self, ask: &mut dyn FnMut(Place<'_>, Permissions)) {
        (**self).demands(ask);
    }

    fn part(&self, asked_before: usize) -> Vec<(RequestPart, usize)> {
        (**self).part(asked_before)
    }
}

impl Request for Command {
    fn action(&self) -> Action {
        Action::of(self.facts().kind)
    }

    fn demands(&self, ask: &mut dyn FnMut(Place<'_>, Permissions)) {
        match self {
            // A condition reads the stored record, and a failed condition returns it.
            Self::Put {
                key,
                condition,
                return_previous,
                ..
            } => ask(at(key), with_read(WRITE, *return_previous || condition.is_some())),
            Self::Delete {
                key,
                condition,
                return_previous,
            } => ask(
                at(key),
                with_read(DELETE, *return_previous || condition.is_some()),
            ),
            Self::Touch { key, .. } => ask(at(key), WRITE),
            // The answer contains the value.
            Self::Increment { key, .. } => ask(at(key), with_read(WRITE, true)),
            Self::PutMany { items } => at_each(items.iter().map(|item| &item.key), WRITE, ask),
            Self::TouchMany { items } => at_each(items.iter().map(|item| &item.key), WRITE, ask),
            Self::DeleteMany { keys } => at_each(keys.iter(), DELETE, ask),
            // A filter reads stored records, and the answer contains the number of matches.
            Self::DeleteWhere { filter, .. } => ask(Place::Range(&reach(filter)), with_read(DELETE, true)),
            Self::Undo(undo) => demands_of_undo(undo, ask),
            Self::Txn(txn) => demands_of_outermost(txn, ask),
            // A new lease has no keys. Any caller that may write at least one key may grant a lease.
            Self::LeaseGrant { .. } => ask(Place::Anywhere, WRITE),
            // The lease may hold keys of other callers. The state machine restricts callers with narrowed
            // rights to their own leases: see `Principal::guard`.
            Self::LeaseKeepAlive { .. } => ask(Place::Anywhere, WRITE),
            // Revoking a lease deletes its keys, and the answer contains their number.
            Self::LeaseRevoke { .. } => ask(Place::Anywhere, with_read(DELETE, true)),
            // Subscription names are shared by the whole cluster. A change can make other consumers miss
            // changes or receive them again.
            Self::CreateSubscription { .. }
            | Self::DeleteSubscription { .. }
            | Self::AckSubscription { .. }
            | Self::ResetSubscription { .. } => ask(Place::Cluster, with_read(WRITE, true)),
            // An index covers the keys of all callers, and a unique index reveals their values.
            Self::Compact { .. }
            | Self::Configure(_)
            | Self::CreateIndex { .. }
            | Self::DropIndex { .. }
            | Self::Reindex { .. }
            | Self::EditPolicy(_)
            | Self::Restore { .. } => ask(Place::Cluster, ADMIN),
        }
    }

    fn part(&self, asked_before: usize) -> Vec<(RequestPart, usize)> {
        if let Self::Txn(txn) = self {
            return part_of(txn, &mut { asked_before }).unwrap_or_default();
        }
        let is_list = matches!(
            self,
            Self::PutMany { .. } | Self::TouchMany { .. } | Self::DeleteMany { .. }
        );
        Vec::from_iter((is_list && self.facts().shape.items > 0).then_some((RequestPart::Item, asked_before)))
    }
}

/// No part of the envelope grants a right. The answer to a retry may be that of an earlier request, but only of an
/// identical one.
impl Request for concord_core::request::Request {
    fn action(&self) -> Action {
        self.command.action()
    }

    fn demands(&self, ask: &mut dyn FnMut(Place<'_>, Permissions)) {
        self.command.demands(ask);
    }

    fn part(&self, asked_before: usize) -> Vec<(RequestPart, usize)> {
        self.command.part(asked_before)
    }
}

impl Read<'_> {
    /// Returns the kind of the read.
    #[must_use]
    pub(crate) const fn kind(&self) -> ReadAction {
        match self {
            Self::Get(_) | Self::GetMany(_) => ReadAction::Get,
            Self::History(_) => ReadAction::History,
            Self::Scan(_) | Self::Whole(_) => ReadAction::Scan,
            Self::Lookup(_) => ReadAction::Lookup,
            Self::Query(_) => ReadAction::Query,
            Self::Explain(_) => ReadAction::Explain,
            Self::Watch(_) | Self::WatchAll(_) | Self::WatchMany(_) => ReadAction::Watch,
            Self::Lease => ReadAction::Lease,
            Self::ListIndexes => ReadAction::ListIndexes,
            Self::Subscriptions => ReadAction::Subscriptions,
            Self::ListSubscriptions => ReadAction::ListSubscriptions,
            Self::ListWatches => ReadAction::ListWatches,
            Self::Status => ReadAction::Status,
            Self::Settings => ReadAction::Settings,
            Self::Audit => ReadAction::Audit,
            Self::Policy => ReadAction::Policy,
            Self::Usage(_) => ReadAction::Usage,
            Self::Hold(..) => ReadAction::Hold,
            Self::Whoami => ReadAction::Whoami,
        }
    }
}

impl Request for Read<'_> {
    fn action(&self) -> Action {
        Action::Read(self.kind())
    }

    fn demands(&self, ask: &mut dyn FnMut(Place<'_>, Permissions)) {
        match self {
            Self::Get(key) | Self::History(key) => ask(Place::Key(key), READ),
            Self::GetMany(keys) | Self::WatchMany(keys) => at_each(keys.iter(), READ, ask),
            Self::Whole([]) => ask(Place::Anywhere, READ),
            Self::Whole(all) => all.iter().for_each(|keys| ask(within(keys), READ)),
            // A caller that may read all of these keys may also count them.
            Self::Usage(range) | Self::WatchAll(range) => ask(Place::Range(range), READ),
            // For a single key nothing can be filtered: without the right, the watcher would wait for ever.
            Self::Watch(Place::Key(key)) => ask(Place::Key(key), READ),
            // The answer is filtered by key, so the right to read any key is enough.
            Self::Scan(_) | Self::Lookup(_) | Self::Query(_) | Self::Watch(_) | Self::Lease => {
                ask(Place::Anywhere, READ);
            }
            // The answer is not filtered by keys.
            Self::Explain(_) | Self::Subscriptions | Self::Status => ask(Place::Cluster, READ),
            Self::ListIndexes
            | Self::ListSubscriptions
            | Self::ListWatches
            | Self::Settings
            | Self::Audit
            | Self::Policy => ask(Place::Cluster, ADMIN),
            Self::Hold(key, needs) => ask(Place::Key(key), *needs),
            // Every authenticated caller may read its own identity.
            Self::Whoami => {}
        }
    }

    /// A watch that can see no key would wait for ever, and such a scan or query would look as if there were no keys.
    fn needs_part_of(&self) -> Option<&KeyRange> {
        if let Self::Scan(range) | Self::Query(range) = self {
            // An empty range is empty for every caller.
            return (!range.is_empty()).then_some(range);
        }
        let Self::Watch(Place::Range(range)) = self else {
            return None;
        };
        Some(range)
    }

    fn part(&self, asked_before: usize) -> Vec<(RequestPart, usize)> {
        match self {
            Self::GetMany(keys) if !keys.is_empty() => vec![(RequestPart::Item, asked_before)],
            Self::Get(_)
            | Self::GetMany(_)
            | Self::History(_)
            | Self::Scan(_)
            | Self::Whole(_)
            | Self::Lookup(_)
            | Self::Query(_)
            | Self::Explain(_)
            | Self::Watch(_)
            | Self::WatchAll(_)
            | Self::WatchMany(_)
            | Self::Lease
            | Self::ListIndexes
            | Self::Subscriptions
            | Self::ListSubscriptions
            | Self::ListWatches
            | Self::Status
            | Self::Settings
            | Self::Audit
            | Self::Policy
            | Self::Usage(_)
            | Self::Hold(..)
            | Self::Whoami => Vec::new(),
        }
    }
}

impl Request for AdminAction {
    fn action(&self) -> Action {
        Action::Admin(*self)
    }

    fn demands(&self, ask: &mut dyn FnMut(Place<'_>, Permissions)) {
        match self {
            Self::ChangeMembers
            | Self::TransferLeadership
            | Self::Snapshot
            | Self::Backup
            | Self::Restore => {
                ask(Place::Cluster, ADMIN);
            }
        }
    }
}

/// Returns the smallest known range that contains all keys that a filter can match.
fn reach(filter: &Filter) -> KeyRange {
    let globs = filter.tests().iter().filter_map(|test| match test {
        KeyTest::Glob(glob) => Some(KeyRange::prefix(glob.literal_prefix().clone())),
        KeyTest::Suffix(_) | KeyTest::Contains(_) | KeyTest::Pattern(_) => None,
    });
    globs.fold(filter.range().clone(), |range, glob| range.intersection(&glob))
}

/// Asks for the permissions of a transaction that is not nested, and then for those of its extension.
fn demands_of_outermost(txn: &Txn, ask: &mut dyn FnMut(Place<'_>, Permissions)) {
    if is_empty(txn) {
        // The answer to an empty transaction still contains the revision.
        ask(Place::Anywhere, READ);
    } else {
        demands_of(txn, ask);
    }
    let Some(extension) = &txn.extension else {
        return;
    };
    extension
        .ranges()
        .for_each(|range| ask(Place::Range(range), READ));
    // Whether a sum overflows shows the stored number.
    extension.adds.iter().for_each(|key| ask(at(key), READ));
    if extension.new_lease.is_some() {
        ask(Place::Anywhere, WRITE);
    }
}

/// Asks for the permissions of both branches of a transaction, also of nested ones. The choice of the branch
/// reveals what the compares read (compare CVE-2026-33343 of etcd).
fn demands_of(txn: &Txn, ask: &mut dyn FnMut(Place<'_>, Permissions)) {
    for compare in &txn.compares {
        ask(within(&compare.keys), READ);
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            Operation::Get { keys, .. } => ask(within(keys), READ),
            Operation::Put {
                item,
                return_previous,
            } => ask(at(&item.key), with_read(WRITE, *return_previous)),
            // The number of deleted keys shows no more than to delete them one by one.
            Operation::Delete {
                keys,
                return_previous,
            } => ask(within(keys), with_read(DELETE, *return_previous)),
            Operation::Touch(item) => ask(at(&item.key), WRITE),
            Operation::Txn(inner) => demands_of(inner, ask),
        }
    }
}

/// Asks for the permissions of an undo's writes. Its report shows the keys, so it also reads them.
fn demands_of_undo(undo: &Undo, ask: &mut dyn FnMut(Place<'_>, Permissions)) {
    if undo.includes_later {
        // Apply chooses some of the keys.
        return ask(Place::Range(&undo.range), READ.union(WRITE).union(DELETE));
    }
    if undo.writes.is_empty() {
        ask(Place::Anywhere, READ);
    }
    for write in &undo.writes {
        let needed = if write.earlier.is_some() { WRITE } else { DELETE };
        ask(at(&write.key), with_read(needed, true));
    }
}

/// Returns the path to the part of a transaction that makes call number `asked_before`, in the order of
/// [`demands_of`].
fn part_of(txn: &Txn, asked_before: &mut usize) -> Option<Vec<(RequestPart, usize)>> {
    if *asked_before < txn.compares.len() {
        return Some(vec![(RequestPart::Compare, *asked_before)]);
    }
    *asked_before -= txn.compares.len();
    let branches = [
        (RequestPart::Success, &txn.success),
        (RequestPart::Failure, &txn.failure),
    ];
    for (branch, operations) in branches {
        for (place, operation) in operations.iter().enumerate() {
            if let Operation::Txn(inner) = operation {
                if let Some(mut path) = part_of(inner, asked_before) {
                    path.insert(0, (branch, place));
                    return Some(path);
                }
            } else if *asked_before == 0 {
                return Some(vec![(branch, place)]);
            } else {
                *asked_before -= 1;
            }
        }
    }
    None
}

/// Returns whether a transaction reads and changes nothing.
fn is_empty(txn: &Txn) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    txn.compares.is_empty()
        && operations.all(|operation| matches!(operation, Operation::Txn(inner) if is_empty(inner)))
}

/// Asks for the same permissions at each of these keys. An empty list still returns an answer, so it needs
/// these permissions at one key at least.
fn at_each<'a>(
    keys: impl ExactSizeIterator<Item = &'a Key>,
    needed: Permissions,
    ask: &mut dyn FnMut(Place<'_>, Permissions),
) {
    if keys.len() == 0 {
        ask(Place::Anywhere, needed);
    }
    for key in keys {
        ask(at(key), needed);
    }
}

fn at(key: &Key) -> Place<'_> {
    Place::Key(key.as_bytes())
}

fn within(keys: &Keys) -> Place<'_> {
    match keys {
        Keys::One(key) => Place::Key(key.as_bytes()),
        Keys::Range(range) => Place::Range(range),
    }
}

const fn with_read(needed: Permissions, reads: bool) -> Permissions {
    if reads { needed.union(READ) } else { needed }
}
