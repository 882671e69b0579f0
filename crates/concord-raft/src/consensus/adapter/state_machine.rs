//! The state machine as openraft uses it: applies committed entries, publishes views, and takes and installs
//! snapshots.
//!
//! ```text
//!   committed entries ──▶ decode ──▶ Machine::apply ──▶ publish one view ──▶ replies
//!                                     (a burst at a time)
//! ```
//!
//! A view is published before any reply of its burst, so a caller that has a reply also sees the effect of its
//! request. This module upholds I1 (order without gaps) and I16 (views never go back). If a committed entry cannot be
//! read, the node stops: the other nodes could read it, or will stop as well.

mod builder;
pub(crate) mod lone_entries;
pub(crate) mod recover;

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use concord_core::batch::Batch;
use concord_core::ids::{LogIndex, Term, Timestamp};
use concord_core::machine::{Machine, Meta};
use concord_core::version::{ClusterVersion, MachineVersion};
use futures::{Stream, StreamExt};
use openraft::storage::RaftStateMachine;
use openraft::storage::{ApplyResponder, EntryResponder};
use openraft::{OptionalSend, RaftSnapshotBuilder, Snapshot};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::builder::{Builders, Cut, SnapshotBuilder};
use self::lone_entries::LoneEntries;
use crate::blocking::Blocking;
use crate::consensus::adapter::apply_reader;
use crate::consensus::adapter::backlog::Backlog;
use crate::consensus::checksum::{self, Checksums};
use crate::consensus::interface::Publisher;
use crate::consensus::sole_voter::SoleVoter;
use crate::consensus::versions;
use crate::error::StopReason;
use crate::limits;
use crate::observe::{AppliedEntry, SnapshotTaken, Watching};
use crate::stats::NodeStats;
use crate::stop::Stop;
use crate::storage::identity::Identity;
use crate::storage::log::LogReader;
use crate::storage::old_views::{OldChunks, OldViews, Yields};
use crate::storage::removed_ids::{Record, RemovedIds};
use crate::storage::snapshot_store::{SnapshotFile, SnapshotStore};
use crate::storage::view_ages::WeakView;
use crate::storage_error::StorageError;
use crate::tasks;
use crate::types::{
    CommittedLeaderId, Entry, LogId, Membership, Payload, Replies, SnapshotMeta, StoredMembership, TypeConfig,
};

/// When the state machine next has something to expire. Written by apply, and read by the proposer.
#[derive(Debug, Default)]
pub(crate) struct Deadline(AtomicU64);

impl Deadline {
    fn set(&self, deadline: Option<Timestamp>) {
        // 0 means that nothing expires, because no deadline is at the epoch.
        self.0
            .store(deadline.map_or(0, |at| at.get().max(1)), Ordering::Release);
    }

    /// Returns the deadline according to the latest view.
    pub(crate) fn get(&self) -> Option<Timestamp> {
        match self.0.load(Ordering::Acquire) {
            0 => None,
            at => Some(Timestamp::new(at)),
        }
    }
}

/// The pause before work is retried that failed because the disk was full or too many files were open.
const RETRY: Duration = Duration::from_secs(2);
/// How long a large entry, or the release of the state, waits for readers. A slow one must not stop the node.
const READERS_END_WITHIN: Duration = Duration::from_secs(2);
/// How often it checks whether they have ended.
const READERS_LOOK: Duration = Duration::from_millis(5);

type Built = Snapshot<CommittedLeaderId, Membership, SnapshotFile>;

/// The parts shared by the adapter and its snapshot builders.
#[derive(Clone, Debug)]
pub(crate) struct Files {
    /// The snapshot files.
    pub(crate) store: SnapshotStore,
    /// The identity that the snapshots belong to.
    pub(crate) identity: Arc<Identity>,
    /// The host on which files are read and written.
    pub(crate) blocking: Blocking,
    /// Stops the node after a failure.
    pub(crate) stop: Stop,
    /// The newest machine version that this node supports.
    pub(crate) known: MachineVersion,
    /// The node's counters.
    pub(crate) stats: Arc<NodeStats>,
    /// Computes the checksum of the state at a marker.
    pub(crate) checksums: Checksums,
    /// Receives events, if an observer is configured.
    pub(crate) watching: Option<Arc<Watching>>,
}

impl Files {
    fn cluster_id(&self) -> u128 {
        self.identity.current().cluster_id.unwrap_or_default()
    }

    /// Returns the chunks of a view, for a reader that apply waits for if the view keeps too much memory.
    fn chunks<M: Machine>(
        &self,
        all: &Arc<OldViews<M::View>>,
        work: &'static str,
        view: &M::View,
    ) -> OldChunks {
        all.read::<M>(work, view, Yields::Apply, self.store.plan_for(M::size_of(view)))
    }

    /// Runs disk work whose failure openraft treats as fatal. Temporary failures are retried, and so is work in a
    /// directory that was moved away.
    async fn persist<T, F>(&self, work: F) -> Result<T, io::Error>
    where
        T: Send + 'static,
        F: Fn() -> Result<T, StorageError> + Clone + Send + 'static,
    {
        loop {
            let passes =
                |error: &StorageError| error.passes() || (error.is_missing() && self.store.is_missing());
            match self.blocking.run(work.clone()).await {
                Err(error) if passes(&error) && self.stop.reason().is_none() => {
                    tracing::warn!(error = error.with_cause(), "a disk operation failed: retrying");
                    // Returns early if the node stops.
                    drop(tokio::time::timeout(RETRY, self.stop.stopped()).await);
                }
                done => return done.map_err(|error| self.failed(error)),
            }
        }
    }

    /// Reports the failure before openraft wraps it in its own error.
    fn failed(&self, error: StorageError) -> io::Error {
        let reason = error.with_cause();
        self.stop.set(match &error {
            StorageError::Version { .. }
            | StorageError::NewerMachine { .. }
            | StorageError::Unreadable { .. } => StopReason::TooOld { reason },
            StorageError::Corrupt { .. } | StorageError::Foreign { .. } => StopReason::Corrupt { reason },
            StorageError::Full { .. }
            | StorageError::Io { .. }
            | StorageError::Locked { .. }
            | StorageError::OtherNode { .. }
            | StorageError::OtherCluster { .. }
            | StorageError::NoReplica { .. }
            | StorageError::MissingKey { .. }
            | StorageError::HalfRecovered { .. }
            | StorageError::OfEtcd { .. }
            | StorageError::HalfRestored { .. }
            | StorageError::TooLarge { .. }
            | StorageError::Misuse { .. }
            | StorageError::Closed => StopReason::Storage { reason },
        });
        error.into()
    }

    fn report_snapshot(&self, last: Option<LogId>, file_bytes: u64, took: Option<Duration>) {
        if let Some(watching) = &self.watching {
            watching.observer.snapshot(&SnapshotTaken {
                index: LogIndex::new(last.map_or(0, |last| last.index)),
                file_bytes,
                took,
            });
        }
    }

    /// Returns the error for an entry in a newer format than this node supports. No leader creates one for a cluster
    /// with such a member.
    fn newer_entry(&self, index: u64) -> io::Error {
        let reason = format!(
            "entry {index} of the log has a newer format than this release supports: use the release of the \
             other members. Nothing was changed"
        );
        self.stop.set(StopReason::TooOld {
            reason: reason.clone(),
        });
        io::Error::new(io::ErrorKind::Unsupported, reason)
    }

    /// I24: an entry has raised the cluster to a newer machine version than this node supports. The node publishes no
    /// state that includes it and takes no snapshot of it, so a newer release can continue before that entry.
    fn too_old(&self, index: u64, needs: ClusterVersion) -> io::Error {
        let entry = format!("the cluster, from log entry {index} on,");
        let reason = crate::storage_error::too_old(&entry, needs, self.known);
        self.stop.set(StopReason::TooOld {
            reason: reason.clone(),
        });
        io::Error::new(io::ErrorKind::Unsupported, reason)
    }

    fn damaged(&self, reason: String) -> io::Error {
        self.stop.set(StopReason::Corrupt {
            reason: reason.clone(),
        });
        io::Error::new(io::ErrorKind::InvalidData, reason)
    }
}

/// The adapter between openraft and a state machine.
pub(crate) struct StateMachine<M: Machine> {
    /// Never locked. The mutex only makes this type `Sync`, which openraft requires and a state machine need not be.
    machine: Mutex<M>,
    /// The source of the entries, once the log is recovered.
    log: Option<LogReader>,
    applied: Option<LogId>,
    membership: StoredMembership,
    publisher: Publisher<M::View>,
    /// Lives as long as the published view.
    published: Option<WeakView>,
    deadline: Arc<Deadline>,
    removed_ids: Arc<RemovedIds>,
    sole_voter: Arc<SoleVoter>,
    backlog: Arc<Backlog>,
    builders: Builders<M::View>,
    lone_entries: Arc<LoneEntries>,
    old_views: Arc<OldViews<M::View>>,
    files: Files,
}

impl<M: Machine> Drop for StateMachine<M> {
    /// A state machine that panicked may be wrong, so the node must stop. openraft would only notice at the next
    /// entry.
    fn drop(&mut self) {
        self.files.checksums.cancel();
        if std::thread::panicking() {
            let reason = "the state machine panicked".to_owned();
            self.files.stop.set(StopReason::Defect { reason });
        }
    }
}

/// The decoded payload of an entry.
enum Decoded {
    Blank,
    Membership(Membership),
    Batch(Batch),
}

impl Decoded {
    fn from_entry(entry: Entry, files: &Files) -> Result<Self, io::Error> {
        Ok(match entry.payload {
            Payload::Blank => Self::Blank,
            Payload::Membership(membership) => Self::Membership(membership),
            Payload::Normal(batch) => Self::Batch(Batch::decode(batch.bytes()).map_err(|error| {
                let index = entry.log_id.index;
                if Batch::is_newer(batch.bytes()) {
                    return files.newer_entry(index);
                }
                files.damaged(format!("committed entry {index} cannot be read: {error}"))
            })?),
        })
    }

    fn requests(&self) -> usize {
        match self {
            Self::Blank | Self::Membership(_) => 0,
            Self::Batch(batch) => batch.groups.iter().map(|group| group.requests.len()).sum(),
        }
    }
}

/// The entries applied since the last publication, and the callers that wait for them.
struct Burst<M: Machine> {
    waiting: Vec<(ApplyResponder<TypeConfig<M>>, Replies<M>)>,
    /// The events for the observer, which are reported when the view is published.
    events: Vec<AppliedEntry>,
    entries: usize,
    bytes: usize,
    began: Option<Instant>,
}

impl<M: Machine> Burst<M> {
    const fn new() -> Self {
        Self {
            waiting: Vec::new(),
            events: Vec::new(),
            entries: 0,
            bytes: 0,
            began: None,
        }
    }

    const fn is_full(&self) -> bool {
        let bytes_max = if self.waiting.is_empty() {
            limits::APPLY_BURST_BYTES
        } else {
            limits::APPLY_BURST_AWAITED_BYTES
        };
        self.entries >= limits::APPLY_BURST_ENTRIES || self.bytes >= bytes_max
    }
}

impl<M: Machine> StateMachine<M> {
    /// Creates an empty state machine, which openraft recovers from the newest snapshot and the log.
    pub(crate) fn new(
        publisher: Publisher<M::View>,
        deadline: Arc<Deadline>,
        removed_ids: Arc<RemovedIds>,
        sole_voter: Arc<SoleVoter>,
        backlog: Arc<Backlog>,
        files: Files,
    ) -> Self {
        Self {
            machine: Mutex::new(M::empty()),
            log: None,
            applied: None,
            membership: StoredMembership::default(),
            publisher,
            published: None,
            deadline,
            removed_ids,
            sole_voter,
            backlog,
            builders: Builders::new(),
            lone_entries: Arc::default(),
            old_views: OldViews::new(),
            files,
        }
    }

    pub(crate) fn old_views(&self) -> Arc<OldViews<M::View>> {
        Arc::clone(&self.old_views)
    }

    pub(crate) fn lone_entries(&self) -> Arc<LoneEntries> {
        Arc::clone(&self.lone_entries)
    }

    // I9: the result depends only on the entries, so all replicas are equal.
    async fn apply_entries<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig<M>>, io::Error>> + Unpin + OptionalSend,
    {
        let mut burst = Burst::new();
        // An entry can take long, and heartbeats must not wait for it. A lone write is short, and has no followers to wait.
        let mut may_stay = lone_entries::is_possible::<M>() && self.sole_voter.decides();
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            let bytes = crate::consensus::message::raft::payload_bytes(&entry);
            may_stay &= bytes <= limits::LONE_WRITE_BYTES_MAX;
            if !may_stay {
                tasks::leave().await;
            }
            if self.files.store.is_large_for_memory(bytes) {
                self.let_old_views_end(&mut burst).await;
            }
            if burst.entries == 0 && self.old_views.lack_room() {
                self.old_views.make_room(self.files.blocking).await;
            }
            burst.began.get_or_insert_with(Instant::now);
            burst.entries += 1;
            burst.bytes = burst.bytes.saturating_add(bytes);
            let log_id = entry.log_id;
            let decoded = self.read_entry(entry, responder.is_some(), &mut burst)?;
            let is_long = matches!(&decoded, Decoded::Batch(batch) if M::may_take_long(batch));
            let is_alone = self.lone_entries.count(burst.entries, decoded.requests());
            may_stay &= is_alone && !is_long && matches!(decoded, Decoded::Batch(_));
            if may_stay {
                self.lone_entries.wake_caller();
            } else {
                tasks::leave().await;
            }
            if let Decoded::Membership(next) = &decoded {
                self.note_leavers(next).await?;
            }
            let is_marker = matches!(&decoded, Decoded::Batch(batch) if checksum::is_marker(batch));
            let replies = match decoded {
                Decoded::Batch(batch) if is_long => self.apply_aside(log_id, batch).await?,
                Decoded::Blank | Decoded::Membership(_) | Decoded::Batch(_) => {
                    self.apply_decoded(log_id, decoded)?
                }
            };
            if is_marker {
                let view = self.machine.get_mut().view();
                let chunks = Box::new(self.files.chunks::<M>(&self.old_views, "the checksum", &view));
                self.files
                    .checksums
                    .begin(LogIndex::new(log_id.index), chunks, self.files.blocking);
            }
            burst
                .waiting
                .extend(responder.map(|responder| (responder, replies)));
            if burst.is_full() {
                self.publish(&mut burst);
                // Applying is pure computation. Yield, so that openraft can send heartbeats.
                tokio::task::yield_now().await;
            }
        }
        if burst.entries > 0 {
            self.publish(&mut burst);
        }
        if may_stay {
            tasks::rejoin().await;
        }
        Ok(())
    }

    fn read_entry(&self, entry: Entry, is_own: bool, burst: &mut Burst<M>) -> Result<Decoded, io::Error> {
        let log_id = entry.log_id;
        let decoded = Decoded::from_entry(entry, &self.files)?;
        if let (Some(watching), Decoded::Batch(batch)) = (&self.files.watching, &decoded) {
            burst.events.push(watching.entry::<M>(log_id, batch, is_own));
        }
        Ok(decoded)
    }

    fn apply_decoded(&mut self, log_id: LogId, decoded: Decoded) -> Result<Replies<M>, io::Error> {
        let meta = self.next(log_id)?;
        match decoded {
            Decoded::Blank => {}
            Decoded::Membership(membership) => self.adopt(StoredMembership::new(Some(log_id), membership))?,
            Decoded::Batch(batch) => {
                let replies = self.machine.get_mut().apply(meta, &batch);
                return self.end_batch(log_id, replies);
            }
        }
        self.applied = Some(log_id);
        Ok(Replies::new(Vec::new()))
    }

    /// Applies a batch outside the runtime. While one of its workers computes, the runtime may look at no socket and no
    /// timer, even if other workers are idle. The node would then miss heartbeats and answer no client.
    async fn apply_aside(&mut self, log_id: LogId, batch: Batch) -> Result<Replies<M>, io::Error> {
        let meta = self.next(log_id)?;
        let mut machine = std::mem::replace(self.machine.get_mut(), M::empty());
        let apply = move || (machine.apply(meta, &batch), machine);
        let (replies, machine) = self.files.blocking.run(apply).await;
        *self.machine.get_mut() = machine;
        self.end_batch(log_id, replies)
    }

    /// I1: checks that an entry is the next one. openraft guarantees this order. After a gap, this replica would differ
    /// (I9).
    fn next(&self, log_id: LogId) -> Result<Meta, io::Error> {
        let expected = self.applied.map_or(0, |applied| applied.index.saturating_add(1));
        if log_id.index != expected {
            let found = log_id.index;
            return Err(self.files.damaged(format!(
                "I1: entry {found} was to be applied, but the next one is {expected}"
            )));
        }
        Ok(Meta {
            index: LogIndex::new(log_id.index),
            term: Term::new(log_id.leader_id.term),
        })
    }

    /// Records that the machine has applied a batch.
    fn end_batch(&mut self, log_id: LogId, replies: Vec<M::Reply>) -> Result<Replies<M>, io::Error> {
        let machine = self.machine.get_mut();
        if let Some(needs) = versions::newer(machine, self.files.known) {
            return Err(self.files.too_old(log_id.index, needs));
        }
        if let Some(watching) = &self.files.watching {
            watching.observer.machine(machine);
        }
        self.applied = Some(log_id);
        Ok(Replies::new(replies))
    }

    /// Records that a snapshot file contains the present state.
    fn note_snapshot(&mut self, file_bytes: u64) {
        let index = self.applied.map_or(0, |applied| applied.index);
        let memory_bytes = M::size_of(&self.machine.get_mut().view());
        self.backlog
            .covered(self.backlog.bytes(), index, file_bytes, memory_bytes);
    }

    /// Rejects a snapshot of another cluster.
    fn check_owner(&self, snapshot: &SnapshotFile) -> Result<(), io::Error> {
        let (expected, found) = (self.files.cluster_id(), snapshot.header().cluster_id);
        if found == expected {
            return Ok(());
        }
        let file = snapshot.path().to_path_buf();
        Err(self.files.failed(StorageError::Foreign {
            file,
            found,
            expected,
        }))
    }

    fn record(&mut self) -> Record {
        Record::of::<M>(&self.machine.get_mut().view(), self.files.cluster_id()).unwrap_or_default()
    }

    /// Records durably which members are missing from a new membership. Waits if the disk is full. Afterwards
    /// [`Self::adopt`] has nothing left to write.
    async fn note_leavers(&mut self, next: &Membership) -> Result<(), io::Error> {
        let removed_ids = Arc::clone(&self.removed_ids);
        let (before, next) = (self.membership.clone(), next.clone());
        let record = self.record();
        let note = move || removed_ids.observe(before.membership(), &next, &record);
        self.files.persist(note).await
    }

    /// Adopts a membership and records durably which members it no longer contains.
    fn adopt(&mut self, membership: StoredMembership) -> Result<(), io::Error> {
        let record = self.record();
        self.removed_ids
            .observe(self.membership.membership(), membership.membership(), &record)
            .map_err(|error| self.files.failed(error))?;
        self.membership = membership;
        Ok(())
    }

    /// Frees the memory of the state, before a snapshot replaces it. Reads wait until then. If the snapshot cannot be
    /// loaded, the node stops, so no entry is applied to the empty machine.
    async fn release_state(&mut self) {
        let published = self.publisher.views().load();
        let Some(bare) = M::without_data(&published.view) else {
            return;
        };
        self.old_views.end_all(Yields::Reader, self.files.blocking).await;
        self.builders.release().await;
        self.files.checksums.release().await;
        tracing::info!(
            "releasing the current state to make room for a snapshot: reads wait until it is loaded"
        );
        let clock = M::clock_of(&bare);
        self.publisher.publish(bare, published.applied, clock);
        // The last reader of the view frees the memory, and the snapshot must not be loaded before.
        let deadline = Instant::now() + READERS_END_WITHIN;
        while Arc::strong_count(&published) > 1 && Instant::now() < deadline {
            tokio::time::sleep(READERS_LOOK).await;
        }
        let machine = std::mem::replace(self.machine.get_mut(), M::empty());
        self.files.blocking.run(move || drop((machine, published))).await;
    }

    /// Gives a snapshot and a checksum time to end. Their views would keep each value that large entries replace.
    async fn let_old_views_end(&mut self, burst: &mut Burst<M>) {
        if burst.entries > 0 {
            self.publish(burst);
        }
        let both = futures::future::join(self.builders.ended(), self.files.checksums.ended());
        drop(tokio::time::timeout(READERS_END_WITHIN, both).await);
    }

    /// Publishes a state for which no caller can wait: a snapshot, or the state recovered at the start.
    fn publish_recovered(&mut self) {
        self.publish(&mut Burst::new());
    }

    /// Publishes the applied entries and then answers the callers that wait for them.
    fn publish(&mut self, burst: &mut Burst<M>) {
        let applied = LogIndex::new(self.applied.map_or(0, |applied| applied.index));
        self.deadline.set(self.machine.get_mut().next_deadline());
        let view = self.machine.get_mut().view();
        let clock = M::clock_of(&view);
        let size_bytes = M::size_of(&view);
        self.files.store.note_state_bytes(size_bytes);
        self.old_views
            .count(&view, size_bytes.unwrap_or(0), burst.bytes as u64);
        let replaced = std::mem::replace(&mut self.published, M::downgrade_view(&view));
        self.publisher.publish(view, applied, clock);
        if let Some(replaced) = replaced {
            self.old_views.ages.track(replaced);
        }
        self.sole_voter.published(self.applied, &self.membership);
        for (responder, replies) in burst.waiting.drain(..) {
            responder.send(replies);
        }
        if let Some(watching) = &self.files.watching {
            for mut event in burst.events.drain(..) {
                event.applied.end = Instant::now();
                watching.observer.entry(&event);
            }
        }
        self.backlog
            .applied(applied.get(), burst.bytes as u64, size_bytes);
        if let Some(began) = burst.began.take() {
            let stats = &self.files.stats;
            stats.apply_micros.record_time(began.elapsed());
            stats.applied_entries.add(burst.entries as u64);
        }
        (burst.entries, burst.bytes) = (0, 0);
        if !self.builders.is_empty() {
            let cut = self.cut();
            self.builders.update(Some(&cut));
        }
    }

    fn cut(&mut self) -> Cut<M::View> {
        Cut {
            view: self.machine.get_mut().view(),
            meta: SnapshotMeta {
                last_log_id: self.applied,
                last_membership: self.membership.clone(),
            },
            covers: self.backlog.bytes(),
        }
    }

    fn builder(&mut self) -> SnapshotBuilder<M> {
        let (cut, backlog) = (self.cut(), Arc::clone(&self.backlog));
        let old_views = self.old_views();
        SnapshotBuilder::new(cut, &mut self.builders, old_views, backlog, self.files.clone())
    }
}

impl<M: Machine> RaftStateMachine<TypeConfig<M>> for StateMachine<M> {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder<M>;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, stubs: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig<M>>, io::Error>> + Unpin + OptionalSend,
    {
        let log = self
            .log
            .clone()
            .expect("the log is recovered before openraft runs");
        self.apply_entries(pin!(apply_reader::read(log, stubs))).await
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<SnapshotBuilder<M>> {
        Some(self.builder())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder<M> {
        self.builder()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        self.check_owner(&snapshot)?;
        let (file_bytes, blocking, known) = (snapshot.file_bytes(), self.files.blocking, self.files.known);
        let restored = match snapshot.take_machine() {
            Some(machine) => machine,
            None => {
                if !self.files.store.has_memory_for_two() {
                    self.release_state().await;
                }
                let restore = move || recover::restore::<M>(&snapshot, blocking.host(), known);
                self.files.persist(restore).await?
            }
        };
        let replaced = std::mem::replace(self.machine.get_mut(), restored);
        self.files.blocking.drop_later(replaced);
        self.applied = meta.last_log_id;
        self.note_leavers(meta.last_membership.membership()).await?;
        self.adopt(meta.last_membership.clone())?;
        self.publish_recovered();
        self.files.stats.snapshots_installed.add(1);
        self.files.report_snapshot(self.applied, file_bytes, None);
        self.note_snapshot(file_bytes);
        let store = self.files.store.clone();
        self.files
            .persist(move || store.keep_newest(limits::SNAPSHOTS_KEPT))
            .await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Built>, io::Error> {
        if self.files.store.is_damaged() {
            self.backlog.demand();
        }
        let store = self.files.store.clone();
        let newest = move || match store.newest() {
            Err(error @ StorageError::Corrupt { .. }) => Ok(Err(error)),
            newest => newest.map(Ok),
        };
        match self.files.persist(newest).await? {
            Ok(newest) => Ok(newest.map(with_meta)),
            // openraft treats a missing snapshot as fatal. This node already has all the data that the snapshot
            // contained.
            Err(error) => {
                tracing::error!(%error, "the newest snapshot is damaged: this node takes a new one");
                self.builder().build_snapshot().await.map(Some)
            }
        }
    }
}

/// Converts a snapshot for openraft.
pub(crate) fn with_meta(file: SnapshotFile) -> Built {
    let header = file.header();
    let meta = SnapshotMeta {
        last_log_id: header.last_log_id,
        last_membership: header.membership.clone(),
    };
    Snapshot { meta, snapshot: file }
}

#[cfg(test)]
mod tests;
