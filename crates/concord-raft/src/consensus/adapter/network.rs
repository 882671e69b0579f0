//! Connects this node's Raft to its peers, with one [`PeerClient`] for each peer and purpose.
//!
//! ```text
//!   openraft asks for        lane       how
//!   heartbeat, vote, ...     Control    one request each
//!   replication              Append     a stream of requests and answers, pipelined
//!   snapshot                 Snapshot   a stream for each snapshot
//! ```
//!
//! Each new connection looks up the peer's id in the [`AddressBook`]. A member that has moved is therefore found at
//! its new address.

mod address_book;

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2, Snapshot};

use super::append_stream::{self, AppendLink};
use super::backlog::Backlog;
use super::commit_pace::News;
use super::retention::Retention;
use super::snapshot_stream::Transfers;
use super::vote_sync::{IN_ELECTION, VoteSync};
use crate::blocking::Blocking;
use crate::config::NodeConfig;
use crate::consensus::message::raft::{
    AppendAnswer, AppendOutcome, AppendRequest, TransferAnswer, TransferRequest, VoteAnswer,
    VoteRequest as VoteMessage,
};
use crate::consensus::message::{self, Body, Kind};
use crate::mutants::mutant;
use crate::ports::{Lane, PeerAddress, Transport, TransportError};
use crate::storage::snapshot_store::SnapshotFile;
use crate::types::{CommittedLeaderId, Membership, Peer, TypeConfig, Vote};

pub(crate) use address_book::AddressBook;

/// How long the answer to a vote request may take. The voter first syncs its vote, perhaps behind other writes. The wait
/// delays no further election, and openraft ignores the answers of earlier ones.
const VOTE_TIMEOUT: Duration = Duration::from_secs(30);

/// Creates a client for each peer that openraft names.
#[derive(Debug)]
pub(crate) struct Network<M> {
    transport: Arc<dyn Transport>,
    book: Arc<AddressBook>,
    news: Arc<News>,
    retention: Arc<Retention>,
    vote_sync: Arc<VoteSync>,
    blocking: Blocking,
    /// How long the answer to a heartbeat may take. openraft proposes less than one interval. On a slow network all answers
    /// would then come too late, and a working leader would lose leadership.
    heartbeat_timeout: Duration,
    machine: PhantomData<fn() -> M>,
}

impl<M> Network<M> {
    pub(crate) fn new(
        transport: &Arc<dyn Transport>,
        book: &Arc<AddressBook>,
        news: &Arc<News>,
        backlog: &Backlog,
        vote_sync: &Arc<VoteSync>,
        config: &NodeConfig,
    ) -> Self {
        Self {
            transport: Arc::clone(transport),
            book: Arc::clone(book),
            news: Arc::clone(news),
            retention: Arc::clone(backlog.retention()),
            vote_sync: Arc::clone(vote_sync),
            blocking: Blocking::new(config.host),
            heartbeat_timeout: config.timing.election_min * 3 / 5,
            machine: PhantomData,
        }
    }

    fn client(&self, target: u64, peer: &Peer, lane: Lane) -> PeerClient<M> {
        PeerClient {
            target,
            known: peer.clone(),
            lane,
            transport: crate::consensus::addressed::towards(&self.transport, peer.store_id),
            book: Arc::clone(&self.book),
            news: Arc::clone(&self.news),
            retention: Arc::clone(&self.retention),
            vote_sync: Arc::clone(&self.vote_sync),
            blocking: self.blocking,
            heartbeat_timeout: self.heartbeat_timeout,
            link: None,
            transfers: Transfers::default(),
            machine: PhantomData,
        }
    }
}

impl<M: Machine> RaftNetworkFactory<TypeConfig<M>> for Network<M> {
    type Network = PeerClient<M>;

    async fn new_client(&mut self, target: u64, node: &Peer) -> PeerClient<M> {
        self.client(target, node, Lane::Append)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Peer) -> PeerClient<M> {
        self.client(target, node, Lane::Control)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Peer) -> PeerClient<M> {
        self.client(target, node, Lane::Snapshot)
    }
}

/// Sends requests to one peer for one purpose.
#[derive(Debug)]
pub(crate) struct PeerClient<M> {
    target: u64,
    /// The address when this client was created. The address book takes precedence once it contains the peer.
    known: Peer,
    lane: Lane,
    transport: Arc<dyn Transport>,
    book: Arc<AddressBook>,
    news: Arc<News>,
    retention: Arc<Retention>,
    vote_sync: Arc<VoteSync>,
    blocking: Blocking,
    heartbeat_timeout: Duration,
    /// The open append stream, which is reused by later sessions.
    link: Option<AppendLink>,
    transfers: Transfers,
    machine: PhantomData<fn() -> M>,
}

type Rpc<M, T> = Result<T, RPCError<TypeConfig<M>>>;

/// Converts a failure to reach a peer. The result is always `Unreachable`, because only that makes openraft back off.
pub(crate) fn unreachable<M: Machine>(error: impl ToString) -> RPCError<TypeConfig<M>> {
    RPCError::Unreachable(Unreachable::from_string(error))
}

/// Converts an invalid answer or a broken connection. openraft may retry immediately.
pub(crate) fn broken<M: Machine>(error: impl ToString) -> RPCError<TypeConfig<M>> {
    RPCError::Network(NetworkError::from_string(error))
}

impl<M: Machine> PeerClient<M> {
    fn address(&self) -> PeerAddress {
        let peer = self.book.get(self.target);
        PeerAddress {
            node_id: Some(NodeId::new(self.target)),
            address: peer.map_or_else(|| self.known.address.clone(), |peer| peer.address),
        }
    }

    /// Sends one request on the control lane, regardless of the client's purpose, because these requests are small.
    fn call<T: Body>(
        &self,
        request: Bytes,
        timeout: Duration,
    ) -> impl Future<Output = Rpc<M, T>> + Send + use<M, T> {
        let answer = self
            .transport
            .call(&self.address(), Lane::Control, request, timeout);
        async move {
            let answer = answer.await.map_err(|error| match error {
                TransportError::Interrupted { .. } => broken::<M>(error),
                TransportError::Unreachable { .. }
                | TransportError::Refused { .. }
                | TransportError::Timeout { .. }
                | TransportError::TooLarge { .. } => unreachable::<M>(error),
            })?;
            match message::decode_answer::<T>(&answer) {
                Ok(Ok(body)) => Ok(body),
                Ok(Err(refusal)) => Err(unreachable::<M>(refusal)),
                Err(error) => Err(broken::<M>(error)),
            }
        }
    }

    fn heartbeat(
        &self,
        request: AppendEntriesRequest<TypeConfig<M>>,
    ) -> impl Future<Output = Rpc<M, AppendResult<TypeConfig<M>>>> + Send + use<M> {
        let answer = self.call::<AppendAnswer>(append_message(0, request).encode(), self.heartbeat_timeout);
        async move { Ok(append_result::<M>(answer.await?.outcome)) }
    }

    async fn ask_vote(
        &self,
        kind: Kind,
        request: VoteRequest<TypeConfig<M>>,
        timeout: Duration,
    ) -> Rpc<M, VoteResponse<TypeConfig<M>>> {
        let request = VoteMessage {
            vote: request.vote,
            last: request.last_log_id,
            transfer: request.leadership_transfer_from.is_some(),
        };
        let answer: VoteAnswer = self.call(message::encode(kind, &request), timeout).await?;
        Ok(VoteResponse::new(answer.vote, answer.last, answer.granted))
    }
}

/// Encodes an append request.
pub(crate) fn append_message<M: Machine>(
    session: u64,
    request: AppendEntriesRequest<TypeConfig<M>>,
) -> AppendRequest {
    AppendRequest {
        session,
        vote: request.vote,
        prev: request.prev_log_id,
        commit: request.leader_commit,
        entries: request.entries,
    }
}

/// Converts an answer for openraft.
pub(crate) fn append_result<M: Machine>(outcome: AppendOutcome) -> AppendResult<TypeConfig<M>> {
    match outcome {
        AppendOutcome::Matched(matched) => Ok(matched),
        AppendOutcome::Conflict(at) => Err(AppendError::Conflict {
            log_id: at,
            hint: None,
        }),
        AppendOutcome::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
    }
}

impl<M: Machine> RaftNetworkV2<TypeConfig<M>> for PeerClient<M> {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig<M>>,
        _option: RPCOption,
    ) -> Rpc<M, AppendResult<TypeConfig<M>>> {
        self.heartbeat(request).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Rpc<M, BoxStream<'s, Rpc<M, AppendResult<TypeConfig<M>>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig<M>>> + OptionalSend + Unpin + 'static,
    {
        // Without a request, the stream ends without an answer, and openraft backs off.
        let (book, id, store_id) = (Arc::clone(&self.book), self.target, self.known.store_id);
        let input = input.take_while(move |request| {
            std::future::ready(!book.is_suspended(id, store_id, request.vote.leader_id.term))
        });
        if self.lane != Lane::Append {
            // Heartbeats are single requests, so there is nothing to pipeline.
            let answers = input.then(move |request| self.heartbeat(request));
            return async move { Ok(answers.boxed()) }.boxed();
        }
        async move {
            let address = self.address();
            let link = append_stream::connect(&mut self.link, &*self.transport, &address, &self.retention)
                .await
                .map_err(unreachable::<M>)?;
            Ok(append_stream::session::<M, _>(link, input, Arc::clone(&self.news)).boxed())
        }
        .boxed()
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<CommittedLeaderId, Membership, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig<M>>, StreamingError<TypeConfig<M>>> {
        if self
            .book
            .is_suspended(self.target, self.known.store_id, vote.leader_id.term)
        {
            let reason = "this leader remembers the lost directory of the member".to_owned();
            let address = self.address().address;
            return Err(unreachable::<M>(TransportError::Unreachable { address, reason }).into());
        }
        let Snapshot { meta, snapshot: file } = snapshot;
        let upto = meta.last_log_id.map_or(0, |last| last.index);
        let transfer = self.retention.begin(self.target, upto, file.file_bytes());
        // Checksums and encryption of a whole snapshot would delay the entries for other peers.
        crate::tasks::leave().await;
        let address = self.address();
        let sending = self
            .transfers
            .send(&*self.transport, &address, self.blocking, vote, meta, file);
        tokio::select! {
            biased;
            // Handle cancellation first: the receiver then sees the stream end and drops the data.
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sending => match sent {
                Ok(vote) => {
                    transfer.installed();
                    Ok(SnapshotResponse::new(vote))
                }
                Err(error) => Err(StreamingError::from(unreachable::<M>(error))),
            },
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig<M>>,
        option: RPCOption,
    ) -> Rpc<M, VoteResponse<TypeConfig<M>>> {
        if mutant!("late-vote-is-dropped") {
            return self.ask_vote(Kind::Vote, request, option.soft_ttl()).await;
        }
        let timeout = VOTE_TIMEOUT.max(option.soft_ttl());
        self.ask_vote(Kind::Vote, request, timeout).await
    }

    // The default implementation grants every pre-vote without asking, which would defeat its purpose.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig<M>>,
        option: RPCOption,
    ) -> Rpc<M, VoteResponse<TypeConfig<M>>> {
        if self.vote_sync.blocks_pre_votes() {
            return Err(unreachable::<M>(IN_ELECTION));
        }
        self.ask_vote(Kind::PreVote, request, option.soft_ttl()).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig<M>>,
        option: RPCOption,
    ) -> Rpc<M, TransferLeaderResponse<TypeConfig<M>>> {
        let message = TransferRequest {
            from: *request.from_leader(),
            to: *request.to_node_id(),
            last: request.last_log_id().copied(),
        };
        let bytes = message::encode(Kind::Transfer, &message);
        let answer: TransferAnswer = self.call(bytes, option.soft_ttl()).await?;
        Ok(match answer {
            TransferAnswer::Accepted => Ok(()),
            TransferAnswer::VoteChanged(actual) => Err(TransferLeaderError::VoteChanged {
                expected: message.from,
                actual,
            }),
            TransferAnswer::Behind(actual) => Err(TransferLeaderError::LogNotFlushed {
                expected: message.last,
                actual,
            }),
        })
    }

    fn backoff(&self) -> Option<Backoff> {
        // The transport has its own back-off between connection attempts. This one only prevents a busy loop while
        // the transport fails immediately.
        let first = [50, 100, 200, 400].into_iter();
        let delays = first.chain(std::iter::repeat(500)).map(Duration::from_millis);
        Some(Backoff::new(delays))
    }
}
