//! Passes Raft messages from peers to this node's Raft. All input comes from peers. It is decoded, limited, and
//! compared with the proven sender before openraft sees it.

use std::sync::Arc;

use bytes::Bytes;
use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use concord_core::version::MachineVersion;
use futures::StreamExt;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    VoteRequest as RaftVoteRequest,
};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::copy_detector::CopyDetector;
use super::state_machine::recover::restore;
use super::state_machine::{StateMachine, with_meta};
use crate::blocking::Blocking;
use crate::consensus::message::raft::{
    AppendAnswer, AppendOutcome, AppendRequest, SnapshotAnswer, SnapshotBegin, SnapshotChunk, TransferAnswer,
    TransferRequest, VoteAnswer, VoteRequest,
};
use crate::consensus::message::{self, Kind, Refusal};
use crate::limits;
use crate::mutants::mutant;
use crate::ports::Duplex;
use crate::status::SnapshotProgress;
use crate::storage::snapshot_store::{SnapshotFile, SnapshotReceiver, SnapshotStore};
use crate::tasks::TaskGroup;
use crate::types::{TypeConfig, Vote};

/// openraft with the types of a state machine.
pub(crate) type Raft<M> = openraft::Raft<TypeConfig<M>, StateMachine<M>>;

fn stopped(error: impl std::fmt::Display) -> Refusal {
    Refusal::for_now(format!("this node has stopped: {error}"))
}

/// Checks the sender: only the leader or candidate that a message names may send it.
fn check_sender(peer: NodeId, vote: &Vote) -> Result<(), Refusal> {
    if vote.leader_id.voted_for == peer.get() {
        return Ok(());
    }
    let claimed = vote.leader_id.voted_for;
    Err(Refusal::for_good(format!(
        "node {peer} sent a message in the name of node {claimed}"
    )))
}

fn raft_request<M: Machine>(request: AppendRequest) -> AppendEntriesRequest<TypeConfig<M>> {
    AppendEntriesRequest {
        vote: request.vote,
        prev_log_id: request.prev,
        leader_commit: request.commit,
        entries: request.entries,
    }
}

fn outcome<M: Machine>(result: AppendResult<TypeConfig<M>>) -> AppendOutcome {
    match result {
        Ok(matched) => AppendOutcome::Matched(matched),
        Err(AppendError::Conflict { log_id: at, hint: _ }) => AppendOutcome::Conflict(at),
        Err(AppendError::HigherVote(vote)) => AppendOutcome::HigherVote(vote),
    }
}

/// Handles a heartbeat.
pub(crate) async fn append<M: Machine>(
    raft: &Raft<M>,
    history: &CopyDetector,
    peer: NodeId,
    request: AppendRequest,
) -> Result<AppendAnswer, Refusal> {
    check_sender(peer, &request.vote)?;
    history.check_entries(raft, &request)?;
    let (session, acknowledged) = (request.session, request.prev);
    let input = Box::pin(futures::stream::iter([raft_request::<M>(request)]));
    let mut answers = std::pin::pin!(raft.stream_append(input));
    match answers.next().await {
        Some(Ok(result)) => {
            let outcome = outcome::<M>(result);
            history.check_heartbeat(peer, acknowledged, &outcome).await?;
            Ok(AppendAnswer { session, outcome })
        }
        Some(Err(error)) => Err(stopped(error)),
        None => Err(stopped("no answer")),
    }
}

/// Handles a vote request. With `pre`, it only answers how this node would vote.
pub(crate) async fn vote<M: Machine>(
    raft: &Raft<M>,
    peer: NodeId,
    request: VoteRequest,
    pre: bool,
) -> Result<VoteAnswer, Refusal> {
    check_sender(peer, &request.vote)?;
    let last = if mutant!("short-log-can-win-an-election") {
        request.last.max(raft.data_metrics().borrow_watched().last_log)
    } else {
        request.last
    };
    let mut question = RaftVoteRequest::new(request.vote, last);
    // The message does not name the leader that allowed the transfer. If this node follows a later one, it rejects the
    // candidate because of its term.
    question.leadership_transfer_from = request
        .transfer
        .then(|| raft.server_metrics().borrow_watched().vote);
    let answer = if pre {
        raft.pre_vote(question).await
    } else {
        raft.vote(question).await
    };
    let answer = answer.map_err(stopped)?;
    if mutant!("every-candidate-gets-the-vote") {
        return Ok(VoteAnswer {
            vote: request.vote,
            granted: true,
            last: answer.last_log_id,
        });
    }
    Ok(VoteAnswer {
        vote: answer.vote,
        granted: answer.vote_granted,
        last: answer.last_log_id,
    })
}

/// Handles a transfer of leadership to this node or to another one. The target waits for its log at least until `deadline`.
pub(crate) async fn transfer<M: Machine>(
    raft: &Raft<M>,
    peer: NodeId,
    request: TransferRequest,
    deadline: Instant,
) -> Result<TransferAnswer, Refusal> {
    check_sender(peer, &request.from)?;
    loop {
        let request = TransferLeaderRequest::new(request.from, request.to, request.last);
        return Ok(
            match raft.handle_transfer_leader(request).await.map_err(stopped)? {
                Ok(()) => TransferAnswer::Accepted,
                Err(TransferLeaderError::VoteChanged { actual, .. }) => TransferAnswer::VoteChanged(actual),
                // openraft has waited for one election timeout, which a slow sync outlasts.
                Err(TransferLeaderError::LogNotFlushed { .. }) if Instant::now() < deadline => continue,
                Err(TransferLeaderError::LogNotFlushed { actual, .. }) => TransferAnswer::Behind(actual),
            },
        );
    }
}

/// Serves a leader's append stream until it ends. `heard` is called at each request.
pub(crate) async fn append_stream<M: Machine>(
    raft: Raft<M>,
    history: Arc<CopyDetector>,
    peer: NodeId,
    mut duplex: Duplex,
    tasks: &TaskGroup,
    heard: impl Fn(),
) {
    let mut current: Option<(u64, mpsc::Sender<AppendRequest>)> = None;
    while let Some(bytes) = duplex.receiver.recv().await {
        let request = match take_append(&raft, &history, peer, &bytes) {
            Ok(request) => request,
            Err(refusal) => {
                let answer = message::encode_answer::<AppendAnswer>(&Err(refusal));
                // The stream ends in any case. If the sender is gone, it needs no reason.
                drop(duplex.sender.send(answer).await);
                return;
            }
        };
        heard();
        let queue = match &current {
            Some((session, queue)) if *session == request.session => queue.clone(),
            _ => {
                let (queue, requests) = mpsc::channel(limits::APPEND_IN_FLIGHT);
                let (history, answers) = (Arc::clone(&history), duplex.sender.clone());
                let session = answer_session(raft.clone(), history, request.session, requests, answers);
                tasks.spawn(session);
                current = Some((request.session, queue.clone()));
                queue
            }
        };
        // After a refusal the session accepts no more requests, and the sender starts a new one.
        drop(queue.send(request).await);
    }
}

fn take_append<M: Machine>(
    raft: &Raft<M>,
    history: &CopyDetector,
    peer: NodeId,
    bytes: &Bytes,
) -> Result<AppendRequest, Refusal> {
    let kind = message::kind_of(bytes).map_err(|error| Refusal::for_good(error.to_string()))?;
    if kind != Kind::Append {
        return Err(Refusal::for_good("not an append request"));
    }
    let request: AppendRequest =
        message::decode(bytes).map_err(|error| Refusal::for_good(error.to_string()))?;
    check_sender(peer, &request.vote)?;
    history.check_entries(raft, &request)?;
    Ok(request)
}

async fn answer_session<M: Machine>(
    raft: Raft<M>,
    history: Arc<CopyDetector>,
    session: u64,
    requests: mpsc::Receiver<AppendRequest>,
    answers: mpsc::Sender<Bytes>,
) {
    let input = futures::stream::unfold(requests, |mut requests| async move {
        let request = requests.recv().await?;
        Some((raft_request::<M>(request), requests))
    });
    let mut results = std::pin::pin!(raft.stream_append(input));
    while let Some(result) = results.next().await {
        let outcome = result.map(outcome::<M>).map_err(stopped);
        let answer = outcome.and_then(|outcome| {
            history.check_conflict(&outcome)?;
            Ok(AppendAnswer { session, outcome })
        });
        let is_sent = answers.send(message::encode_answer(&answer)).await.is_ok();
        if !is_sent || answer.is_err() {
            return;
        }
    }
}

/// Receives snapshots, one at a time.
#[derive(Debug)]
pub(crate) struct SnapshotInbox {
    store: SnapshotStore,
    history: Arc<CopyDetector>,
    blocking: Blocking,
    progress: Mutex<Option<SnapshotProgress>>,
}

impl SnapshotInbox {
    pub(crate) fn new(store: SnapshotStore, history: Arc<CopyDetector>, blocking: Blocking) -> Self {
        Self {
            store,
            history,
            blocking,
            progress: Mutex::new(None),
        }
    }

    /// Returns the snapshots of this node.
    pub(crate) const fn store(&self) -> &SnapshotStore {
        &self.store
    }

    /// Returns the progress of the snapshot that is being received.
    pub(crate) fn progress(&self) -> Option<SnapshotProgress> {
        *self.progress.lock()
    }

    /// Serves a snapshot stream until the snapshot is installed or the stream ends.
    pub(crate) async fn serve<M: Machine>(
        self: Arc<Self>,
        raft: Raft<M>,
        peer: NodeId,
        cluster_id: u128,
        known: MachineVersion,
        mut duplex: Duplex,
    ) {
        let answer = self.receive(&raft, peer, cluster_id, known, &mut duplex).await;
        match &answer {
            Ok(_) => tracing::info!(%peer, "received a snapshot from the leader"),
            Err(refusal) => tracing::warn!(%peer, %refusal, "cannot install a snapshot from a peer"),
        }
        // The send fails if the sender has already closed the stream.
        drop(duplex.sender.send(message::encode_answer(&answer)).await);
    }

    async fn receive<M: Machine>(
        &self,
        raft: &Raft<M>,
        peer: NodeId,
        cluster_id: u128,
        known: MachineVersion,
        duplex: &mut Duplex,
    ) -> Result<SnapshotAnswer, Refusal> {
        let first = next(duplex).await?;
        if message::kind_of(&first).map_err(malformed)? != Kind::SnapshotBegin {
            return Err(Refusal::for_good(
                "the snapshot stream does not start with the description of the snapshot",
            ));
        }
        let begin: SnapshotBegin = message::decode(&first).map_err(malformed)?;
        check_sender(peer, &begin.vote)?;
        self.history.check_snapshot(raft, &begin)?;
        let _busy = Busy::enter(self, begin.total_bytes)?;
        tracing::info!(%peer, size_bytes = begin.total_bytes, "receiving a snapshot from the leader");
        let file = self.receive_file(&begin, cluster_id, duplex).await?;
        if with_meta(file.clone()).meta != begin.meta {
            return Err(Refusal::for_good("the snapshot does not match its description"));
        }
        if self.store.has_memory_for_two() {
            self.read::<M>(&file, known).await;
        }
        let installed = raft.install_full_snapshot(begin.vote, with_meta(file)).await;
        Ok(SnapshotAnswer {
            vote: installed.map_err(stopped)?.vote,
        })
    }

    /// Restores the state machine from a snapshot before it is installed. openraft accepts no votes and no entries
    /// during an installation, so that step should be short. If a file cannot be read, the installation reports the
    /// error.
    async fn read<M: Machine>(&self, file: &SnapshotFile, known: MachineVersion) {
        let (source, blocking) = (file.clone(), self.blocking);
        let restore = move || restore::<M>(&source, blocking.host(), known);
        if let Ok(machine) = blocking.run(restore).await {
            file.keep_machine(machine);
        }
    }

    async fn receive_file(
        &self,
        begin: &SnapshotBegin,
        cluster_id: u128,
        duplex: &mut Duplex,
    ) -> Result<SnapshotFile, Refusal> {
        let store = self.store.clone();
        let mut draft = self
            .blocking
            .run(move || store.receive())
            .await
            .map_err(|error| self.refusal(&error))?;
        loop {
            let bytes = next(duplex).await?;
            let kind = message::kind_of(&bytes).map_err(malformed)?;
            if kind == Kind::SnapshotEnd {
                break;
            }
            if kind != Kind::SnapshotChunk {
                return Err(Refusal::for_good("not a part of a snapshot"));
            }
            let chunk: SnapshotChunk = message::decode(&bytes).map_err(malformed)?;
            draft = self.append(draft, chunk, begin.total_bytes).await?;
        }
        if draft.received_bytes() != begin.total_bytes {
            return Err(Refusal::for_now("the snapshot ended early"));
        }
        self.blocking
            .run(move || draft.finish(cluster_id))
            .await
            .map_err(|error| self.refusal(&error))
    }

    async fn append(
        &self,
        mut draft: SnapshotReceiver,
        chunk: SnapshotChunk,
        total_bytes: u64,
    ) -> Result<SnapshotReceiver, Refusal> {
        let size = u64::try_from(chunk.0.len()).unwrap_or(u64::MAX);
        if draft.received_bytes().saturating_add(size) > total_bytes {
            return Err(Refusal::for_good("the snapshot is larger than announced"));
        }
        let draft = self
            .blocking
            .run(move || draft.write(&chunk.0).map(|()| draft))
            .await
            .map_err(|error| self.refusal(&error))?;
        *self.progress.lock() = Some(SnapshotProgress {
            received_bytes: draft.received_bytes(),
            total_bytes,
        });
        Ok(draft)
    }

    /// A full or failing disk does not stop the node while it receives a snapshot. The leader retries, and the node's data
    /// is unchanged.
    fn refusal(&self, error: &crate::storage_error::StorageError) -> Refusal {
        self.store.note_failure(error);
        Refusal::for_now(error.to_string())
    }
}

/// Marks the inbox as busy until dropped.
struct Busy<'a>(&'a SnapshotInbox);

impl<'a> Busy<'a> {
    fn enter(inbox: &'a SnapshotInbox, total_bytes: u64) -> Result<Self, Refusal> {
        let mut progress = inbox.progress.lock();
        if progress.is_some() {
            return Err(Refusal::for_now("this node is already receiving a snapshot"));
        }
        *progress = Some(SnapshotProgress {
            received_bytes: 0,
            total_bytes,
        });
        Ok(Self(inbox))
    }
}

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        *self.0.progress.lock() = None;
    }
}

async fn next(duplex: &mut Duplex) -> Result<Bytes, Refusal> {
    match duplex.receiver.recv().await {
        Some(bytes) => Ok(bytes),
        None => Err(Refusal::for_now("the snapshot stream ended")),
    }
}

fn malformed(error: concord_core::codec::DecodeError) -> Refusal {
    Refusal::for_good(error.to_string())
}
