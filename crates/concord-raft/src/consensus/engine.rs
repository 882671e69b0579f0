//! A running Raft node with its state machine: the part of openraft that the rest of this crate uses.
//!
//! ```text
//!   proposer, read ──▶ Consensus ──┐
//!   membership, node ──────────────┼──▶ Engine ──▶ openraft ──▶ log · machine · network
//!   serve (peers) ─────────────────┘      │
//!                                         └──▶ leadership, views, address book, stop reason
//! ```

mod confirm;
mod eligibility;
mod reconcile;
pub(crate) mod recovery;
mod server_changes;
mod watcher;

pub(crate) use self::watcher::role_of;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use concord_core::batch::{Batch, Group};
use concord_core::ids::{LogIndex, NodeId, SessionId, Term, Timestamp};
use concord_core::machine::Machine;
use concord_core::version::ClusterVersion;
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::impls::OneshotResponder;
use openraft::metrics::{RaftMetrics, RaftServerMetrics};
use openraft::type_config::alias::{OneshotReceiverOf, WatchReceiverOf};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::confirm::Confirmer;
use crate::consensus::adapter::backlog::Backlog;
use crate::consensus::adapter::commit_pace::News;
use crate::consensus::adapter::copy_detector::CopyDetector;
use crate::consensus::adapter::network::AddressBook;
use crate::consensus::adapter::serve::Raft;
use crate::consensus::adapter::state_machine::Deadline;
use crate::consensus::adapter::state_machine::lone_entries::LoneEntries;
use crate::consensus::adapter::vote_sync::VoteSync;
use crate::consensus::checksum::Checksums;
use crate::consensus::interface::{
    AppendError, AppendOutcome, Consensus, FollowerState, Leadership, ReadIndexError, Views,
};
use crate::consensus::leader_contact::LeaderContact;
use crate::consensus::sole_voter::SoleVoter;
use crate::consensus::versions::Versions;
use crate::host::Host;
use crate::mutants::mutant;
use crate::observe::Watching;
use crate::phase::Lifecycle;
use crate::runtime::hide_library_events;
use crate::stats::NodeStats;
use crate::stop::Stop;
use crate::storage::identity::Identity;
use crate::storage::log::LogHandle;
use crate::storage::old_views::OldViews;
use crate::storage::removed_ids::{Record, RemovedIds};
use crate::storage::snapshot_store::SnapshotStore;
use crate::tasks::TaskGroup;
use crate::types::{CommittedLeaderId, EncodedBatch, StoredMembership, TypeConfig};

/// A running Raft node, shared by all parts that use it.
pub(crate) struct Engine<M: Machine> {
    pub(crate) node_id: NodeId,
    identity: Arc<Identity>,
    host: Host,
    pub(crate) raft: Raft<M>,
    pub(crate) book: Arc<AddressBook>,
    pub(crate) removed_ids: Arc<RemovedIds>,
    pub(crate) backlog: Arc<Backlog>,
    pub(crate) versions: Versions,
    pub(crate) stop: Stop,
    pub(crate) tasks: TaskGroup,
    pub(crate) news: Arc<News>,
    pub(crate) votes: VoteGate,
    pub(crate) vote_sync: Arc<VoteSync>,
    election_timer: parking_lot::Mutex<eligibility::ElectionTimer>,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) log: LogHandle,
    pub(crate) sole_voter: Arc<SoleVoter>,
    pub(crate) lone_entries: Arc<LoneEntries>,
    pub(crate) contact: LeaderContact,
    pub(crate) history: Arc<CopyDetector>,
    pub(crate) checksums: Checksums,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) old_views: Arc<OldViews<M::View>>,
    confirmer: Arc<Confirmer<M>>,
    views: Views<M::View>,
    deadline: Arc<Deadline>,
    pub(crate) stats: Arc<NodeStats>,
    watching: Option<Arc<Watching>>,
    leadership: watch::Sender<Leadership>,
    /// Updated with every entry.
    metrics: WatchReceiverOf<TypeConfig<M>, RaftMetrics<TypeConfig<M>>>,
    /// The vote and the membership. Updated a moment before `metrics`.
    server: WatchReceiverOf<TypeConfig<M>, RaftServerMetrics<TypeConfig<M>>>,
    /// Signals the changes of `server`. A task that it has woken may still find the previous state in `metrics`, so it
    /// must not decide by them.
    server_changes: watch::Receiver<()>,
}

/// Whether this node may vote.
///
/// By answering a heartbeat, a node promises not to elect another leader for the length of a leader lease. After a
/// restart it no longer knows when it last did so. It therefore waits for a whole lease before it votes or becomes a
/// candidate (I6). openraft would wait as well, but not for the check that this directory is no copy (I13).
#[derive(Debug, Default)]
pub(crate) struct VoteGate {
    withheld: AtomicBool,
    /// Whether [`Engine::wait_for_seat`] was called.
    waits_for_seat: AtomicBool,
    leases_over: Notify,
}

impl VoteGate {
    pub(crate) fn withhold(&self) {
        self.withheld.store(true, Ordering::Release);
    }

    pub(crate) fn open(&self) {
        self.withheld.store(false, Ordering::Release);
    }

    pub(crate) fn is_withheld(&self) -> bool {
        self.withheld.load(Ordering::Acquire)
    }

    /// Ends the wait for the leases that this node may have confirmed before its restart. The caller knows that the
    /// latest leader has ended.
    pub(crate) fn end_leases(&self) {
        self.leases_over.notify_one();
    }

    /// Waits until these leases have ended, at the latest until `end`.
    pub(crate) async fn leases_ended(&self, end: Instant) {
        // Both outcomes mean the same.
        let _ = tokio::time::timeout_at(end, self.leases_over.notified()).await;
    }
}

impl<M: Machine> Engine<M> {
    /// Returns whether the disk has no space for the next segment, or had none for the last snapshot.
    #[inline]
    pub(crate) fn is_disk_full(&self) -> bool {
        self.log.is_full() || self.snapshots.space_found_bytes().is_some()
    }

    /// Returns openraft's current metrics.
    pub(crate) fn metrics(&self) -> RaftMetrics<TypeConfig<M>> {
        // Clone immediately: a held guard could block openraft.
        self.metrics.borrow_watched().clone()
    }

    /// Returns the metrics of the vote and the membership. [`Engine::until_server`] waits for their changes.
    pub(crate) fn server_metrics(&self) -> RaftServerMetrics<TypeConfig<M>> {
        self.server.borrow_watched().clone()
    }

    /// Returns the current term.
    pub(crate) fn term(&self) -> Term {
        Term::new(self.metrics.borrow_watched().current_term)
    }

    /// Returns the machine version by which the entries in this node's view are applied.
    pub(crate) fn cluster_version(&self) -> ClusterVersion {
        self.views.peek(|published| M::version_of(&published.view))
    }

    /// Returns the membership record that this node has applied, if the cluster keeps one.
    pub(crate) fn record(&self) -> Option<Record> {
        Record::of::<M>(&self.views.load().view, self.identity.current().cluster_id?)
    }

    /// Returns for how long a member has not answered this leader. Zero if this node does not lead.
    pub(crate) fn silence_of(&self, metrics: &RaftMetrics<TypeConfig<M>>, id: u64) -> Duration {
        let heard = metrics.heartbeat.as_ref().and_then(|all| *all.get(&id)?);
        heard.map_or_else(|| self.contact.led(id), |at| openraft::Instant::elapsed(&*at))
    }

    /// Returns whether heartbeats show the silence of this member: it leads, or it has answered this leader.
    pub(crate) fn has_heartbeats_with(&self, id: u64) -> bool {
        let metrics = self.metrics();
        let heard = metrics.heartbeat.as_ref().and_then(|all| *all.get(&id)?);
        heard.is_some() || metrics.current_leader == Some(id)
    }

    /// Returns the effective membership, which may not be committed yet.
    pub(crate) fn membership(&self) -> Arc<StoredMembership> {
        Arc::clone(&self.server.borrow_watched().membership_config)
    }

    /// Returns the time since the last message from a leader or, if this node leads, from a quorum.
    pub(crate) fn silence(&self) -> Duration {
        let metrics = self.metrics();
        self.quorum_silence(&metrics)
            .unwrap_or_else(|| self.contact.silence())
    }

    /// Returns how long ago a quorum last confirmed or elected this node, while it leads. A leader that is the only
    /// voter is its own quorum; openraft's metrics then show the time of the last change, not the present.
    pub(crate) fn quorum_silence(&self, metrics: &RaftMetrics<TypeConfig<M>>) -> Option<Duration> {
        if metrics.state != openraft::ServerState::Leader {
            return None;
        }
        let mut voters = metrics.membership_config.membership().voter_ids();
        if voters.all(|voter| voter == self.node_id.get()) {
            return Some(Duration::ZERO);
        }
        let acknowledged = metrics.last_quorum_acked.as_ref();
        let silence = acknowledged.map(|at| openraft::Instant::elapsed(&**at));
        Some(silence.unwrap_or_else(|| self.contact.led_for()))
    }

    /// Waits until openraft's metrics satisfy a condition, or the node stops.
    pub(crate) async fn until(&self, condition: impl Fn(&RaftMetrics<TypeConfig<M>>) -> bool) -> bool {
        let mut metrics = self.metrics.clone();
        loop {
            if condition(&metrics.borrow_watched()) {
                return true;
            }
            if metrics.changed().await.is_err() {
                return false;
            }
        }
    }
}

impl<M: Machine> Engine<M> {
    /// Like [`Engine::until`], for conditions on votes and memberships. Entries do not wake this wait, so it is
    /// cheap.
    pub(crate) async fn until_server(
        &self,
        condition: impl Fn(&RaftServerMetrics<TypeConfig<M>>) -> bool,
    ) -> bool {
        let found = self.find_in_server(|metrics| condition(metrics).then_some(()));
        found.await.is_some()
    }

    /// Does the same, and returns a value from the metrics that met the condition.
    pub(crate) async fn find_in_server<T>(
        &self,
        find: impl Fn(&RaftServerMetrics<TypeConfig<M>>) -> Option<T>,
    ) -> Option<T> {
        let mut changes = self.server_changes.clone();
        loop {
            if let Some(found) = find(&self.server.borrow_watched()) {
                return Some(found);
            }
            changes.changed().await.ok()?;
        }
    }
}

impl<M: Machine> Consensus<M> for Engine<M> {
    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    fn append(&self, batch: Batch) -> BoxFuture<'_, Result<AppendOutcome<M>, AppendError>> {
        async move {
            if self.stop.reason().is_some() {
                return Err(AppendError::Stopped);
            }
            // I5: a recovery has compared this log with others, so a later entry would be in no successor.
            if self.is_frozen() {
                return Err(AppendError::NotLeader);
            }
            let began = Instant::now();
            // An entry that only advances the clock has no requests.
            let requests: usize = batch.groups.iter().map(|group| group.requests.len()).sum();
            let mut bytes = Vec::new();
            batch.encode(&mut bytes);
            let (responder, answer) = OneshotResponder::new_pair();
            let entry = EncodedBatch::new(bytes.into());
            let queued = hide_library_events(self.raft.client_write_ff(entry, Some(responder))).await;
            queued.map_err(|_| AppendError::Stopped)?;
            let stats = Arc::clone(&self.stats);
            let finished = async move {
                let replies = outcome::<M>(answer).await?;
                if requests > 0 {
                    stats.requests_an_entry.record(requests as u64);
                    stats.entry_micros.record_time(began.elapsed());
                }
                Ok(replies)
            };
            Ok(finished.boxed())
        }
        .boxed()
    }

    fn read_index(&self) -> BoxFuture<'static, Result<LogIndex, ReadIndexError>> {
        if mutant!("leader-confirms-itself") {
            let index = self.metrics().last_applied.map_or(0, |id| id.index);
            return async move { Ok(LogIndex::new(index)) }.boxed();
        }
        self.tasks.scope(Arc::clone(&self.confirmer).read_index()).boxed()
    }

    fn follower_state(&self) -> Option<FollowerState> {
        // Such a node answers no heartbeat either.
        if self.stop.reason().is_some() || self.is_frozen() {
            return None;
        }
        // I13: a copy of a member's directory can call the leader, but only the member gets its heartbeats.
        if !self.history.is_confirmed() {
            return None;
        }
        // I6: the log has a vote before any peer learns of it. openraft's metrics may show it later.
        let (vote, last) = self.log.vote_and_last()?;
        Some(FollowerState {
            term: Term::new(vote.leader_id.term),
            store_id: self.identity.current().store_id,
            last,
        })
    }

    fn read_index_for(&self, follower: NodeId, state: FollowerState) -> BoxFuture<'_, Option<LogIndex>> {
        self.tasks
            .scope(self.confirmer.read_index_for(follower, state))
            .boxed()
    }

    fn inherited(&self, term: Term) -> BoxFuture<'_, Duration> {
        async move {
            let is_of_term = |applied: crate::types::LogId| applied.leader_id.term >= term.get();
            if !self
                .until(|metrics| metrics.last_applied.is_some_and(is_of_term))
                .await
            {
                std::future::pending::<()>().await;
            }
            self.contact.silence()
        }
        .boxed()
    }

    fn views(&self) -> Views<M::View> {
        self.views.clone()
    }

    fn sole_voter(&self) -> Arc<SoleVoter> {
        Arc::clone(&self.sole_voter)
    }

    fn next_deadline(&self) -> Option<Timestamp> {
        // I28: nothing expires in a cluster that has stopped for good, so that its data stays as it was.
        self.deadline.get().filter(|_| !self.lifecycle.is_held_for_good())
    }

    fn sync_time(&self) -> Duration {
        self.log.sync_time()
    }

    fn host(&self) -> Host {
        self.host
    }
}

impl<M: Machine> Engine<M> {
    /// Returns the term in which this node leads, if it does.
    pub(crate) fn leading_since(&self) -> Option<CommittedLeaderId> {
        let leader = self.raft.as_leader().ok()?;
        Some(leader.to_committed_leader_id())
    }

    /// Appends a request in a new session if this node still leads in the same term, and returns the reply.
    pub(crate) async fn request_in(
        &self,
        term: CommittedLeaderId,
        session: SessionId,
        request: Bytes,
    ) -> Result<Vec<M::Reply>, AppendError> {
        let group = |opens: bool, requests: Vec<Bytes>| Group {
            session,
            opens,
            acked_below: 1,
            first_sequence: 1,
            requests,
        };
        let batch = Batch {
            // A timestamp of 0 leaves the replicated clock unchanged.
            proposed_at: Timestamp::new(0),
            groups: vec![group(true, Vec::new()), group(false, vec![request])],
        };
        self.append_in(term, &batch).await
    }

    /// Appends a batch if this node still leads in the same term, and returns the replies.
    pub(crate) async fn append_in(
        &self,
        term: CommittedLeaderId,
        batch: &Batch,
    ) -> Result<Vec<M::Reply>, AppendError> {
        let mut bytes = Vec::new();
        batch.encode(&mut bytes);
        let (responder, answer) = OneshotResponder::new_pair();
        let write = self.raft.write(EncodedBatch::new(bytes.into()));
        let write = async move { write.responder(responder).with_leader(term).await };
        let queued = hide_library_events(write).await;
        queued.map_err(|_| AppendError::Stopped)?;
        outcome::<M>(answer).await
    }
}

type WriteResult<M> = openraft::raft::ClientWriteResult<TypeConfig<M>>;

async fn outcome<M: Machine>(
    answer: OneshotReceiverOf<TypeConfig<M>, WriteResult<M>>,
) -> Result<Vec<M::Reply>, AppendError> {
    match answer.await {
        // I5: an entry applied here was committed, so it is durable on a majority.
        Ok(Ok(response)) => Ok(response.data.into_inner()),
        Ok(Err(ClientWriteError::ForwardToLeader(_))) => Err(AppendError::NotLeader),
        // A batch entry has no membership and no preconditions. The remaining cause is a discarded entry, whose
        // commit status is unknown.
        Ok(Err(_)) => Err(AppendError::Unknown),
        // openraft stopped while it held the entry.
        Err(_) => Err(AppendError::Stopped),
    }
}
