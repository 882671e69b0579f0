//! The seam between the builders and what answers them: every operation besides writes and watches.
//!
//! Each row of the table has the number of the call on the wire, its [`Kind`], its arguments, its answer, and what a
//! node does for it. A number is never used again, and a row never changes after a release: other arguments, or another
//! field in an answer, need a new row. So a new operation off the hot path belongs to the table in `admin.rs`.
//!
//! Numbers 0 and 1 are [`WRITE`] and [`WATCH`]. A new write command needs no row. Calls 8, 11, 12, 70 and 91 were removed.
//! Each row has its bytes in `call/released.txt`.

mod table;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use concord_auth::policy::RoleInfo;
use concord_auth::{Permission, Permissions, TokenId};
use concord_core::expr::Literal;
use concord_core::ids::{LeaseId, LogIndex, NodeId, Revision, Timestamp};
use concord_core::index::{IndexDefinition, IndexName, IndexStatus};
use concord_core::key::{Key, KeyRange};
use concord_core::namespace::SharedQuota;
use concord_core::options::ReadPlan;
use concord_core::restore::PastRestore;
use concord_core::settings::Settings;
use concord_core::subscription::SubscriptionName;
use concord_core::tenant_rows::TenantRows;
use concord_core::txn::extension::IndexRules;
use concord_core::undo::Report;
use concord_core::view::{
    HistoryRequest, IndexRequest, LookupKeys, RemovedPage, RevisionsPage, ScanRequest, StoreSize,
};
use concord_core::wire::Wire;
use concord_query::query::{Explanation, Output, QueryCursor, QueryResult};
use concord_query::when::When;
use concord_query::{Cursor, IndexCursor};

use self::table::calls;
use super::access::{self, Insists, IssuedToken, Narrowed, TokenDetails, TokenRequest, Whoami};
use super::query::Step;
use super::scan::ScanKind;
use super::tenants::{Quota, QuotaChange, Tenant};
#[cfg(feature = "embedded")]
use super::undo::UndoMode;
use super::undo::{Point, UndoRequest};
use super::{
    Concord, HistoryEntries, LeaseInfo, Leased, LookupPage, Operation, Page, SubscriptionInfo, by_backend,
};
use crate::answer::{Answer, Entry, Remaining};
use crate::cluster::{ClusterChoice, ClusterRecovery, Member};
use crate::error::Error;
use crate::queue_status::QueueStatus;

/// The number of a write: its compression, then the request as the log has it, without a trace context or a guard.
pub(super) const WRITE: u64 = 0;
/// The number of a watch: its plan, then its request. The answers are its start, then its batches.
pub(super) const WATCH: u64 = 1;
/// The number of the row `snapshot`.
const SNAPSHOT: u64 = 66;

/// The number of a numbered operation of administration: its plan, its number, then its fields.
pub(super) const REPORT: u64 = 120;
/// The number of a `get` that asks for a stamp: its plan, its key and its needs. It is no row, because no port answers it.
#[cfg(feature = "embedded")]
pub(super) const STAMPED_GET: u64 = 121;
/// The number of a named operation of administration: its plan, its name, then its request as JSON.
pub(super) const NAMED: u64 = 122;
/// The number of a watch of a table. It is like [`WATCH`], but each batch is followed by the orders of its events.
pub(super) const ORDERED_WATCH: u64 = 123;

/// What a call does, which decides whether a remote handle may send it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// It changes nothing.
    Reads,
    /// It changes the policy, once for the idempotency key in front of its arguments.
    Keyed,
    /// It changes the cluster, or many keys. It may take long, and is not sent again if its outcome is unknown.
    Change,
}

/// Returns the timeout of a call that may take longer than the others of its kind. A snapshot takes as long as the disk needs
/// for the whole store.
const fn own_timeout(number: u64) -> Option<Duration> {
    if number == SNAPSHOT {
        Some(concord_core::options::REQUEST_TIMEOUT_MAX)
    } else {
        None
    }
}

/// The words with which every release begins its error for a call that it cannot decode. They are part of the format.
#[cfg(feature = "embedded")]
pub(super) const MALFORMED: &str = "the call is malformed";

/// The room that the encoding of a call or an answer begins with. Most need no more.
pub(super) const USUAL_BYTES: usize = 256;

/// Encodes a call or an answer.
pub(super) fn encoded(value: &impl Wire) -> Bytes {
    let mut out = Vec::with_capacity(USUAL_BYTES);
    value.write(&mut out);
    out.into()
}

/// Runs an operation if its argument is valid.
pub(super) fn checked<'a, A, T>(
    argument: Result<A, Error>,
    run: impl FnOnce(A) -> Operation<'a, Result<T, Error>>,
) -> Operation<'a, Result<T, Error>> {
    argument.map_or_else(|invalid| Operation::ready(Err(invalid)), run)
}

/// Turns an async call into an operation that owns its arguments.
#[cfg(feature = "embedded")]
macro_rules! later {
    ($call:expr) => {
        Operation::waiting(async move { $call.await })
    };
}

calls! { local:
    2 Reads get[plan](key: Key, revision: Option<Revision>) -> Answer<Option<Entry>>
        = local.or_archived((plan, [key.clone()], revision), local.get(plan, key, revision), |mut one| one.pop()?);
    3 Reads exists[plan](key: Key, revision: Option<Revision>) -> Answer<bool>
        = local.or_archived((plan, [key.clone()], revision), local.exists(plan, key, revision), |one| {
            one.iter().any(Option::is_some)
        });
    4 Reads ttl[plan](key: Key, revision: Option<Revision>) -> Answer<Option<Remaining>>
        = local.ttl(plan, key, revision);
    5 Reads get_many[plan](keys: Vec<Key>, revision: Option<Revision>) -> Answer<Vec<Option<Entry>>>
        = {
            let again = revision.map(|_| keys.clone()).unwrap_or_default();
            local.or_archived((plan, again, revision), local.get_many(plan, keys, revision), |all| all)
        };
    6 Reads history[plan](request: HistoryRequest, with_authors: bool) -> Answer<HistoryEntries>
        = later!(local.history_and_restores(plan, request, with_authors));
    7 Reads settings[plan]() -> Answer<Settings>
        = local.settings(plan);
    9 Reads query[plan](steps: Vec<Step>, output: Output, at: Option<Revision>, cursor: Option<QueryCursor>) -> QueryResult
        = later!(local.query(plan, &steps, &[], output, at, cursor));
    10 Reads explain[plan](steps: Vec<Step>) -> Answer<Explanation>
        = later!(local.explain(plan, &steps));
    13 Reads lookup[plan](request: IndexRequest, cursor: Option<IndexCursor>, keys_only: bool) -> LookupPage
        = local.lookup(plan, request, cursor, keys_only);
    14 Reads lease[plan](id: LeaseId, after: Option<Key>, limit: usize) -> Answer<LeaseInfo>
        = local.lease(plan, id, after, limit);
    15 Reads leases[plan](after: Option<LeaseId>, limit: usize) -> Answer<Vec<(Leased, u64)>>
        = local.leases(plan, after, limit);
    16 Reads subscription[plan](name: SubscriptionName) -> Answer<SubscriptionInfo>
        = local.subscription(plan, name);
    17 Reads subscriptions[plan]() -> Answer<Vec<SubscriptionInfo>>
        = local.subscriptions(plan);
    18 Reads write_position[plan]() -> Option<LogIndex>
        = later!(local.service().write_position(local.caller(), plan.timeout));
    19 Reads lookup_rows[plan](request: IndexRequest, keys: KeyRange, cursor: Option<IndexCursor>) -> (IndexRules, LookupPage)
        = later!(local.lookup_rows(plan, request, keys, cursor));

    20 Reads tokens(after: Option<TokenId>) -> Vec<TokenDetails>
        = later!(local.tokens(after));
    21 Reads token(token: String) -> TokenDetails
        = later!(local.token(&token));
    22 Keyed revoke_token(token: String, insists: Insists) -> Revision
        = later!(local.revoke_token(&token, insists));
    23 Keyed rotate_token(token: String, grace: Duration) -> IssuedToken
        = later!(local.rotate_token(&token, grace));
    24 Keyed grant_role(token: String, role: String) -> Revision
        = later!(local.grant_role(&token, &role));
    25 Keyed take_role(token: String, role: String, insists: Insists) -> Revision
        = later!(local.take_role(&token, &role, insists));
    26 Keyed create_role(role: String, permissions: Permissions, patterns: Vec<Bytes>) -> Revision
        = later!(local.create_role(&role, permissions, &patterns));
    27 Keyed update_role(role: String, permissions: Permissions) -> Revision
        = later!(local.update_role(&role, permissions));
    28 Keyed delete_role(role: String) -> Revision
        = later!(local.delete_role(&role));
    29 Reads role(role: String) -> RoleInfo
        = later!(local.role(&role));
    30 Reads roles(after: Option<String>) -> Vec<RoleInfo>
        = later!(local.roles(after.as_deref()));
    31 Keyed set_acl(role: String, pattern: Bytes, permissions: Permissions) -> Narrowed
        = later!(local.set_acl(&role, pattern, permissions));
    32 Keyed delete_acl(role: String, pattern: Bytes) -> Revision
        = later!(local.delete_acl(&role, pattern));
    33 Reads whoami() -> Whoami
        = later!(local.whoami());
    34 Reads can_i(permission: Permission, key: Bytes) -> bool
        = later!(local.can_i(permission, key));
    35 Reads check_hold(key: Key, needs: Permissions) -> ()
        = later!(local.check_hold(&key, needs));
    36 Reads explain_access(token: String, key: Bytes) -> access::Explanation
        = later!(local.explain_access(&token, key));
    37 Keyed create_token(request: TokenRequest) -> IssuedToken
        = later!(local.create_token(request));

    40 Reads indexes[plan](name: Option<IndexName>) -> Answer<Vec<IndexStatus>>
        = local.indexes_by_prefix(plan, name);
    41 Reads index_mixes_numbers[plan](name: IndexName, keys: KeyRange) -> bool
        = later!(local.index_mixes_numbers(plan, name, keys));
    42 Reads lookup_among[plan](request: IndexRequest, keys: LookupKeys, times: u32, cursor: Option<IndexCursor>, keys_only: bool)
        -> (LookupPage, Option<Arc<IndexDefinition>>)
        = local.lookup_among(plan, IndexRequest { keys, ..request }, times, cursor, keys_only);
    43 Reads query_with_times[plan](
        steps: Vec<Step>, times: Vec<Literal>, output: Output, at: Option<Revision>, cursor: Option<QueryCursor>
    ) -> QueryResult
        = later!(local.query(plan, &steps, &times, output, at, cursor));

    50 Reads tenant(id: String) -> Tenant
        = later!(local.tenant(&id));
    51 Reads tenants(after: Option<String>) -> Vec<Tenant>
        = later!(local.tenants(after.as_deref()));
    52 Reads tenant_report(id: String) -> Tenant
        = later!(local.tenant_report(&id));
    53 Keyed create_tenant(id: String, name: Option<String>, quota: Quota, shared: SharedQuota) -> Revision
        = later!(local.create_tenant(id, name, quota, shared, false));
    54 Keyed update_tenant(id: String, change: QuotaChange, shared: SharedQuota) -> Revision
        = later!(local.update_tenant(id, change, shared));
    55 Keyed delete_tenant(id: String, delete_keys: bool) -> Revision
        = later!(local.delete_tenant(id, delete_keys));
    56 Keyed create_adopting_tenant(id: String, name: Option<String>, quota: Quota, shared: SharedQuota) -> Revision
        = later!(local.create_tenant(id, name, quota, shared, true));

    60 Reads ready() -> ()
        = later!(local.wait_until_ready(Duration::ZERO));
    61 Change add_learner(address: String) -> NodeId
        = later!(local.add_learner(address));
    62 Change promote(member: u64) -> ()
        = later!(local.promote(member));
    63 Change remove_member(member: u64) -> ()
        = later!(local.remove_member(member));
    64 Change replace_member(leaving: u64, joining: u64) -> ()
        = later!(local.replace_member(leaving, joining));
    65 Change transfer_leadership(to: Option<u64>) -> ()
        = later!(local.transfer_leadership(to));
    66 Change snapshot() -> LogIndex
        = later!(local.snapshot());
    67 Change set_store_limit(bytes: Option<u64>) -> StoreSize
        = later!(local.set_store_limit(bytes));
    68 Reads members() -> Vec<Member>
        = Operation::ready(local.status().map(Member::all_of));
    69 Change set_voters(count: Option<u64>) -> ()
        = later!(local.set_voters(count.map(|count| u8::try_from(count).unwrap_or(u8::MAX))));
    79 Change recover_cluster_from(is_confirmed: bool, survivor: Option<NodeId>) -> ClusterRecovery
        = later!(async {
            let plan = local.recover_cluster_from(is_confirmed, survivor, false).await?;
            Ok(ClusterRecovery::of(plan, is_confirmed))
        });

    80 Reads revision_at[plan](when: When) -> Revision
        = later!(local.revision_at(plan, when));
    81 Reads changes[plan](range: KeyRange, upto: Option<Point>, limit: usize, authors: bool) -> Answer<RevisionsPage>
        = later!(local.changes_and_restores(plan, range, upto, limit, authors));
    82 Reads removed[plan](range: KeyRange, after: Option<Key>, limit: usize) -> Answer<RemovedPage>
        = later!(local.removed(plan, range, after, limit));
    83 Reads preview_undo[plan](request: UndoRequest) -> Report
        = later!(local.undo(plan, request, None, UndoMode::Preview));
    84 Change undo[plan](request: UndoRequest) -> Report
        = later!(local.undo(plan, request, None, UndoMode::Whole));
    85 Reads restores[plan]() -> Answer<Vec<PastRestore>>
        = local.restores(plan);
    86 Reads preview_revert_range[plan](request: UndoRequest, last: Revision) -> Report
        = later!(local.undo(plan, request, Some(last), UndoMode::Preview));
    87 Change revert_range[plan](request: UndoRequest, last: Revision) -> Report
        = later!(local.undo(plan, request, Some(last), UndoMode::Whole));
    88 Reads archived[plan](revision: Revision) -> ()
        = later!(local.archived(plan, revision));

    89 Reads wall_clock[plan]() -> Timestamp
        = later!(local.leader_wall_clock(plan.timeout));
    90 Reads locate_job[plan](queue: String, id: String) -> Answer<Option<Key>>
        = later!(local.locate_job(plan, queue, id));
    92 Reads tenants_with_services[plan](of_all: bool) -> Vec<String>
        = later!(local.tenants_with_services(plan, of_all));
    93 Reads staleness() -> Duration
        = later!(async {
            local.service().authenticate(local.caller(), local.request_timeout()).await?;
            local.service().staleness(local.caller())
        });
    #[cfg_attr(not(any(test, feature = "embedded")), expect(dead_code, reason = "only a guest sends it"))]
    94 Reads poll_position[plan](digest: Bytes, first: Bytes) -> (u64, bool)
        = later!(local.poll_position(plan, digest, first));
    95 Reads key_of_lease[plan](key: Key, lease: LeaseId) -> Answer<Option<(Revision, bool)>>
        = local.key_of_lease(plan, key, lease);
    96 Reads tenants_with_services_named[plan](prefix: String) -> Vec<String>
        = later!(local.tenants_with_services_named(plan, prefix));

    100 Reads scan[plan](request: ScanRequest, cursor: Option<Cursor>, kind: ScanKind) -> Page
        = later!(local.scan(plan, request, cursor, kind));
    101 Reads queue_statuses[plan](prefix: String, after: Option<String>, now: Timestamp) -> Vec<QueueStatus>
        = later!(local.queue_statuses(plan, prefix, after, now));
    102 Reads queue_status[plan](queue: String, now: Timestamp) -> QueueStatus
        = later!(local.queue_status(plan, queue, now));
    103 Change revert_part[plan](request: UndoRequest, last: Option<Revision>) -> Report
        = later!(local.undo(plan, request, last, UndoMode::Part));

    110 Reads scan_tenant_rows[plan](request: ScanRequest, rows: TenantRows, cursor: Option<Cursor>) -> Page
        = later!(local.scan_tenant_rows(plan, request, rows, cursor));
    111 Reads index_statuses[plan](name: Option<IndexName>) -> Answer<Vec<IndexStatus>>
        = local.indexes(plan, name);

    140 Change choose_cluster(keep: Option<String>, shown: Option<String>) -> ClusterChoice
        = later!(local.choose_cluster(keep, shown));
    141 Change recover_discarding_newer(survivor: Option<NodeId>) -> ClusterRecovery
        = later!(async {
            let plan = local.recover_cluster_from(true, survivor, true).await?;
            Ok(ClusterRecovery::of(plan, true))
        });
}
