//! The store: Concord's state machine.
//!
//! ```text
//!   Batch ──> clock ──> expiry ──> requests ──> compaction ──> replies
//!                          │           │
//!                          └─────┬─────┘
//!                                v
//!                       mutate, the one primitive ──> live, history, changes, usage, expiry queue, indexes
//! ```
//!
//! A request that may change several keys is drafted first, and the draft is then committed at one revision.
//! Each request is checked completely before it changes anything. A rejection leaves no trace except its
//! reply, which the session remembers (I3). The work for a batch is bounded by the batch and the constants in
//! [`limits`](crate::limits); it does not grow with the number of keys.

mod bulk;
mod compact;
mod delete_where;
mod draft;
mod expiry;
mod idempotency;
mod index;
mod kv;
mod leases;
mod mutate;
mod namespaces;
mod policy;
mod repack;
mod restore;
mod sessions;
pub(crate) mod size;
mod subscriptions;
mod turn_back;
mod txn;
mod undo;
mod usage;
mod write_ids;

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use crate::batch::{Batch, Group};
use crate::codec::command::{effort, limit, membership, raise};
use crate::codec::{CommandError, DecodeError, SnapshotChunks, StoreRestorer};
use crate::command::{Command, Put};
use crate::ids::{LeaseId, Revision, Timestamp};
use crate::index::Index;
use crate::machine::{Machine, Meta};
use crate::mutants::mutant;
use crate::policy::{Caller, Guard};
use crate::reply::{Rejection, Reply};
use crate::request::{Idempotency, Request};
use crate::state::State;
use crate::trace::TraceContext;
use crate::version::{ClusterVersion, MachineVersion};
use crate::view::{ChangeKind, ReadView};

pub(crate) use expiry::ExpiryQueue;
pub(crate) use idempotency::{IdempotencyTable, age_key};
pub(crate) use index::derive_entries;
use index::index_entries;
pub(crate) use kv::stored_number;
use mutate::Scratch;
use repack::Repacker;
pub(crate) use restore::Staging;
pub(crate) use restore::holders::is_holder;
pub use restore::import::{Import, InvalidChange};
pub(crate) use restore::sequences::SEQUENCE;
pub(crate) use sessions::{SessionHeader, SessionTable, decode_replies, session_key_parts};
use usage::UsageDelta;
pub(crate) use usage::add as add_usage;
pub(crate) use write_ids::check_write_id;

/// The replicated key-value store. See the [module](self).
pub struct Store {
    state: State,
    /// Keys and leases by deadline. Derived from the live records and the leases.
    expiry: ExpiryQueue,
    /// Sessions by their last use. Derived from the session headers.
    sessions: SessionTable,
    /// Idempotency keys by age. Derived from the stored idempotency keys.
    idempotency: IdempotencyTable,
    /// Changes of usage that are not in the state yet. Empty between batches.
    usage_delta: UsageDelta,
    /// The position of the next change within its revision.
    next_order: u32,
    /// The number of changes made by the current batch.
    batch_changes: usize,
    scratch: Scratch,
    repacker: Repacker,
    /// When the leader proposed the current entry. During a mass expiry the clock is behind it.
    proposed_at: Timestamp,
    /// The principal of the current request; [`Caller::NOBODY`] between requests.
    caller: Caller,
    /// The staged data of a restore, while one is in progress.
    staging: Option<Staging>,
    /// The leases that may have lost their last key. It is empty between two batches.
    emptied_leases: Vec<LeaseId>,
}

impl Store {
    pub(crate) fn from_state(
        mut state: State,
        expiry: ExpiryQueue,
        sessions: SessionTable,
        idempotency: IdempotencyTable,
    ) -> Self {
        state.session_usage = sessions.usage();
        state.oldest_reply = idempotency.oldest_time();
        state.expiry_bytes = expiry.counted_bytes();
        state.first_deadline = expiry.first();
        Self {
            state,
            expiry,
            sessions,
            idempotency,
            usage_delta: UsageDelta::default(),
            next_order: 0,
            batch_changes: 0,
            scratch: Scratch::default(),
            repacker: Repacker::default(),
            proposed_at: Timestamp::new(0),
            caller: Caller::NOBODY,
            staging: None,
            emptied_leases: Vec::new(),
        }
    }

    /// Adds a restore that is in progress.
    pub(crate) fn with_staging(mut self, staging: Option<Staging>) -> Self {
        self.staging = staging;
        self
    }

    pub(crate) const fn staging(&self) -> Option<&Staging> {
        self.staging.as_ref()
    }

    /// Returns the reply that a request would get if it were applied next to this view, at this time. The
    /// view does not change: writes go to a copy that shares everything else with it.
    ///
    /// Use this to find a rejection before the request costs a log entry. Keys and leases that would expire
    /// by that time still exist, as they do in the view.
    #[must_use]
    pub fn foresee(view: &ReadView, request: &Bytes, now: Timestamp) -> Reply {
        let mut copy = Self::from_state(
            view.state().clone(),
            ExpiryQueue::default(),
            SessionTable::default(),
            IdempotencyTable::default(),
        );
        copy.state.now = copy.state.now.max(now);
        copy.request(request)
    }

    /// Returns whether the latest revision has changed this key. Unlike a view, this costs only one search.
    #[must_use]
    pub fn has_just_changed(&self, key: &[u8]) -> bool {
        let newest = self.state.newest(key);
        newest
            .is_some_and(|newest| crate::record::cell::stored(newest.bytes).revision() == self.state.revision)
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    pub(crate) fn expiry(&self) -> &ExpiryQueue {
        &self.expiry
    }

    pub(crate) fn idempotency(&self) -> &IdempotencyTable {
        &self.idempotency
    }

    pub(crate) fn sessions(&self) -> &SessionTable {
        &self.sessions
    }

    /// Checks and performs one encoded request. A trace context does not affect the result.
    fn request(&mut self, request: &Bytes) -> Reply {
        let reply = match TraceContext::take_off(request) {
            Ok(None) => self.perhaps_guarded(request),
            Ok(Some((_, request))) => self.perhaps_guarded(&request),
            Err(error) => Reply::Rejected(error.into()),
        };
        self.end_emptied_leases();
        reply
    }

    /// Performs a request, under its guard if it has one.
    fn perhaps_guarded(&mut self, request: &Bytes) -> Reply {
        match Guard::take_off(request) {
            Ok(None) => self.plain_request(request),
            Ok(Some((guard, request))) => self.guarded(&guard, &request),
            Err(error) => Reply::Rejected(error.into()),
        }
    }

    fn plain_request(&mut self, request: &Bytes) -> Reply {
        // Decoding checks keys and values again, whatever the interfaces have accepted (D-DATA-3).
        if let Some(put) = Put::decode(request) {
            let outcome = match &put {
                Ok(put) => self.put(put),
                Err(error) => Err(error.clone().into()),
            };
            return outcome.unwrap_or_else(Reply::Rejected);
        }
        // I24: only what the machine version of the state supports is decoded.
        let outcome = match Request::decode_inner(request, self.state.version.version) {
            Ok(decoded) => Ok(match decoded.idempotency.clone() {
                None => self.perform(decoded),
                Some(Idempotency::Key(key)) => self.once(&key, request, decoded),
                Some(Idempotency::Id(id)) => self.at_most_once(id, decoded),
            }),
            Err(CommandError::Unsupported { version, code }) => self.other_request(request, version, code),
            Err(error) => Err(error.into()),
        };
        outcome.unwrap_or_else(Reply::Rejected)
    }

    /// Performs a request that is not a [`Command`].
    fn other_request(&mut self, request: &Bytes, version: u8, code: u8) -> Result<Reply, Rejection> {
        if self.state.version.version >= MachineVersion::FOURTH
            && let Some(change) = limit::decode(request).map_err(CommandError::from)?
        {
            return self.change_limit(change);
        }
        if self.state.version.version >= MachineVersion::FIFTH
            && let Some(record) = membership::decode(request).map_err(CommandError::from)?
        {
            self.state.membership_record = record;
            return Ok(Reply::Configured {
                revision: self.state.revision,
            });
        }
        if self.state.version.version >= MachineVersion::TENTH
            && let Some(report) = limit::decode_disk(request).map_err(CommandError::from)?
        {
            return self.record_disk(report);
        }
        self.perhaps_raised(request, version, code)
    }

    /// Raises the machine version. The request for it is not a command: only leaders create it. The state
    /// also takes over a version that this program does not support, and the node then stops: see
    /// [`Machine::version`].
    fn perhaps_raised(&mut self, request: &Bytes, version: u8, code: u8) -> Result<Reply, Rejection> {
        let Some(to) = raise::decode(request).map_err(CommandError::from)? else {
            return Err(Rejection::Unsupported { version, code });
        };
        if to.version > self.state.version.version {
            self.state.version = to;
        }
        Ok(Reply::Configured {
            revision: self.state.revision,
        })
    }

    /// Performs the command of a request that is not a retry.
    fn perform(&mut self, request: Request) -> Reply {
        let outcome = self.command(request);
        outcome.unwrap_or_else(Reply::Rejected)
    }

    fn command(&mut self, request: Request) -> Result<Reply, Rejection> {
        let (command, keeps_lifetime) = (request.command, request.keeps_lifetime);
        self.check_room_for(&command)?;
        match command {
            Command::Put {
                key,
                value,
                lifetime,
                condition,
                return_previous,
            } => self.put(&Put {
                key: key.as_bytes(),
                value: value.as_ref(),
                lifetime,
                keeps_lifetime,
                condition,
                return_previous,
            }),
            Command::Delete {
                key,
                condition,
                return_previous,
            } => self.delete(&key, condition.as_ref(), return_previous),
            Command::Touch { key, lifetime } => self.touch(&key, lifetime),
            Command::Increment { key, delta, ttl } => self.increment(&key, delta, ttl),
            Command::Compact { revision } => self.compact(revision),
            Command::Configure(settings) => self.configure(settings, request.scope.as_deref()),
            Command::CreateIndex { definition, fill } => self.create_index(definition, fill),
            Command::DropIndex { name } => self.drop_index(&name),
            Command::Reindex { name } => self.reindex(&name),
            Command::CreateSubscription { name, filter, after } => {
                self.create_subscription(&name, &filter, after)
            }
            Command::DeleteSubscription { name } => self.delete_subscription(&name),
            Command::AckSubscription { name, upto } => self.ack_subscription(&name, upto),
            Command::ResetSubscription { name, after } => self.reset_subscription(&name, after),
            Command::PutMany { items } => self.put_many(&items),
            Command::DeleteMany { keys } => self.delete_many(&keys),
            Command::TouchMany { items } => self.touch_many(&items),
            Command::DeleteWhere { filter, limit } => self.delete_where(&filter, limit),
            Command::Txn(txn) => self.txn(&txn, keeps_lifetime),
            Command::LeaseGrant { lease, ttl } => self.lease_grant(lease, ttl),
            Command::LeaseKeepAlive { lease } => self.lease_keep_alive(lease),
            Command::LeaseRevoke { lease } => self.lease_revoke(lease),
            Command::EditPolicy(change) => self.edit_policy(&change),
            Command::Restore { restore, step } => self.restore_within_memory(restore, step),
            Command::Undo(undo) => self.undo(&undo),
        }
    }

    /// Returns whether the batch continues the replicated clock after the cluster was stopped.
    fn resumes(&self, batch: &Batch) -> bool {
        let is_marked = batch.groups.first().is_some_and(Group::is_resumption);
        is_marked && self.state.version.version >= MachineVersion::THIRD
    }

    /// Returns the time from which a new lifetime counts (I25).
    ///
    /// If more has expired than one batch may delete, the clock is late, after a long stop by hours. A lifetime
    /// that counted from this clock would end as soon as the clock has caught up.
    fn present(&self) -> Timestamp {
        if self.state.version.version >= MachineVersion::THIRD {
            self.proposed_at.max(self.state.now)
        } else {
            self.state.now
        }
    }

    /// Advances the replicated clock and removes everything that has expired, in one revision.
    fn advance_clock(&mut self, proposed_at: Timestamp) {
        // I2: a leader with a slow clock does not turn time back.
        let wanted = if mutant!("clock-runs-back") {
            proposed_at
        } else {
            proposed_at.max(self.state.now)
        };
        let due = self.expiry.due(wanted);
        self.state.now = due.now;
        let mut keys = due.keys;
        for &lease in &due.leases {
            if !mutant!("lease-ends-without-its-keys") {
                keys.extend(self.keys_on(lease));
            }
        }
        if !keys.is_empty() {
            self.open_revision();
        }
        for key in keys {
            self.remove_key(&key, ChangeKind::Expire);
        }
        // I19: a lease ends together with its keys, all of which are deleted by now.
        for lease in due.leases {
            self.end_lease(lease);
        }
    }

    /// Starts a revision for a request that is about to change something.
    fn open_revision(&mut self) -> Revision {
        self.state.revision = self.state.revision.next();
        self.next_order = 0;
        self.state.revision
    }
}

impl Machine for Store {
    type Reply = Reply;
    type View = ReadView;
    type SnapshotChunks = SnapshotChunks;
    type Restorer = StoreRestorer;
    const NEWEST: MachineVersion = MachineVersion::NEWEST;

    fn empty() -> Self {
        Self::from_state(
            State::empty(),
            ExpiryQueue::default(),
            SessionTable::default(),
            IdempotencyTable::default(),
        )
    }

    /// # Panics
    ///
    /// If `meta.index` is not after the last applied one (I1). The log reader is then faulty, and continuing
    /// would make this replica differ from the others.
    fn apply(&mut self, meta: Meta, batch: &Batch) -> Vec<Reply> {
        self.apply_while(meta, batch, |_, _| true)
    }

    fn apply_while(
        &mut self,
        meta: Meta,
        batch: &Batch,
        mut proceed: impl FnMut(&Self, Revision) -> bool,
    ) -> Vec<Reply> {
        assert!(meta.index > self.state.applied, "I1: entries apply in log order");
        self.state.applied = meta.index;
        self.batch_changes = 0;
        self.proposed_at = batch.proposed_at;
        if self.resumes(batch) {
            // I19: done before the clock advances. Otherwise leases would expire that no client could renew.
            self.resume_leases();
        }
        let expires_last = mutant!("keys-expire-after-the-requests");
        if !expires_last {
            self.advance_clock(batch.proposed_at);
        }
        self.mark_time();
        self.forget_idle_sessions();
        self.forget_old_names();
        self.forget_some_writes();
        self.forget_idle_restore();
        let mut replies = Vec::with_capacity(batch.groups.iter().map(|group| group.requests.len()).sum());
        for group in &batch.groups {
            self.apply_group(group, &mut replies, &mut proceed);
        }
        if expires_last {
            self.advance_clock(batch.proposed_at);
        }
        self.fill_some_indexes();
        if proceed(self, self.state.revision) {
            self.empty_some_namespaces();
        }
        self.end_emptied_leases();
        if proceed(self, self.state.revision) {
            self.compact_some();
            self.repack_some();
        }
        self.flush_usage();
        self.state.session_usage = self.sessions.usage();
        self.state.oldest_reply = self.idempotency.oldest_time();
        self.state.expiry_bytes = self.expiry.counted_bytes();
        self.state.first_deadline = self.expiry.first();
        self.scratch.trim();
        replies
    }

    fn may_take_long(batch: &Batch) -> bool {
        effort::may_take_long(batch)
    }

    fn view(&self) -> ReadView {
        ReadView::new(Arc::new(self.state.clone()))
    }

    /// Also `Some` while a restore is in progress, and while compaction, an index or a namespace has work
    /// left, so that the work completes on an idle store.
    fn next_deadline(&self) -> Option<Timestamp> {
        if self.is_compaction_behind() || self.is_filling_indexes() || self.is_emptying_namespaces() {
            return Some(self.state.now);
        }
        let ends = [self.expiry.first(), self.restore_ends_at()];
        ends.into_iter().flatten().min()
    }

    fn next_upkeep(view: &ReadView) -> Option<Timestamp> {
        compact::ages_at(view.state())
    }

    /// Queries cannot use an index that is being filled, and clients cannot write to a namespace that is being emptied.
    fn has_urgent_work(view: &ReadView) -> bool {
        let state = view.state();
        !state.emptying.is_empty() || state.indexes.iter().any(Index::is_filling)
    }

    fn clock_of(view: &ReadView) -> Timestamp {
        view.now()
    }

    fn revision_of(view: &ReadView) -> Revision {
        view.revision()
    }

    fn size_of(view: &ReadView) -> Option<u64> {
        Some(view.whole_bytes())
    }

    fn contents_of(view: &ReadView) -> crate::clusters::Contents {
        view.contents()
    }

    fn definitions_of(view: &ReadView) -> u64 {
        view.definitions()
    }

    /// The requests of nodes about versions, members and disks are no commands.
    fn is_client_write(request: &Bytes) -> bool {
        Request::decode(request).is_ok_and(|request| request.command.facts().is_client_write())
    }

    fn count_old_view(view: &ReadView) -> Option<crate::machine::CountOldView<ReadView>> {
        Some(crate::view::OldViewCounter::of(view).boxed())
    }

    #[inline]
    fn downgrade_view(view: &ReadView) -> Option<alloc::sync::Weak<dyn Send + Sync>> {
        Some(view.downgrade())
    }

    fn without_data(view: &ReadView) -> Option<ReadView> {
        Some(view.without_data())
    }

    #[inline]
    fn has_data(view: &ReadView) -> bool {
        view.state().has_data
    }

    fn snapshot(view: &ReadView) -> SnapshotChunks {
        SnapshotChunks::new(view.state().clone())
    }

    /// Extends leases only. The deadline of a key is a point in time and stays.
    fn resume_at(&mut self, now: Timestamp) {
        self.prolong_leases(now.since(self.state.now));
    }

    fn turn_back(&mut self, to: Timestamp) {
        if to < self.state.now {
            self.take_clock_back(to);
        }
    }

    fn skip_revisions(&mut self, count: u64) {
        if count > 0 {
            self.continue_at(Revision::new(self.state.revision.get().saturating_add(count)));
        }
    }

    fn keeps_leases(view: &ReadView) -> bool {
        view.version().version >= MachineVersion::THIRD
    }

    fn restorer() -> StoreRestorer {
        StoreRestorer::new()
    }

    fn version(&self) -> ClusterVersion {
        self.state.version
    }

    fn version_of(view: &ReadView) -> ClusterVersion {
        view.version()
    }

    fn needs(request: &Bytes) -> MachineVersion {
        raise::needs(request)
    }

    fn raise(to: MachineVersion) -> Option<Bytes> {
        ClusterVersion::known(to).map(ClusterVersion::raise)
    }

    fn membership_record(view: &ReadView) -> Option<&[u8]> {
        let record: &[u8] = &view.state().membership_record;
        (view.version().version >= MachineVersion::FIFTH).then_some(record)
    }

    fn set_membership_record(record: &[u8]) -> Option<Bytes> {
        Some(membership::encode(record))
    }

    fn capacity_needed(view: &ReadView) -> u64 {
        view.state().capacity_needed()
    }

    fn trace_of(request: &Bytes) -> Option<TraceContext> {
        TraceContext::of(request)
    }

    fn is_session_expired(reply: &Reply) -> bool {
        matches!(reply, Reply::Rejected(Rejection::SessionExpired))
    }

    fn encode_reply(reply: &Reply, out: &mut Vec<u8>) {
        reply.encode(out);
    }

    fn decode_reply(bytes: &Bytes) -> Result<Reply, DecodeError> {
        Reply::decode(bytes)
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("applied", &self.state.applied)
            .field("revision", &self.state.revision)
            .field("keys", &self.state.live.len())
            .finish_non_exhaustive()
    }
}
