//! Tests of a session whose peer is simulated by the test.

use concord_core::store::Store;
use futures::stream::{BoxStream, PollNext, select_with_strategy};
use openraft::raft::AppendError;

use super::*;
use crate::consensus::message::raft::{AppendOutcome, AppendRequest};
use crate::consensus::message::{self, decode};
use crate::types::{EncodedBatch, Entry, LogId, Payload, Vote, log_id};

type Request = AppendEntriesRequest<TypeConfig<Store>>;
type Answer = Result<AppendResult<TypeConfig<Store>>, RPCError<TypeConfig<Store>>>;

/// The peer's side of a link.
struct Peer {
    requests: tokio::sync::mpsc::Receiver<Bytes>,
    answers: tokio::sync::mpsc::Sender<Bytes>,
}

impl Peer {
    fn next(&mut self) -> Option<AppendRequest> {
        self.requests.try_recv().ok().map(|bytes| decode(&bytes).unwrap())
    }

    fn answer(&self, session: u64, outcome: AppendOutcome) {
        let answer = message::encode_answer(&Ok(AppendAnswer { session, outcome }));
        self.answers.try_send(answer).unwrap();
    }
}

impl Peer {
    /// Waits for `count` requests.
    async fn take(&mut self, count: usize) {
        for _ in 0..count {
            self.requests.recv().await.expect("the link is open");
        }
    }
}

fn link(session: u64) -> (AppendLink, Peer) {
    let (sender, requests) = tokio::sync::mpsc::channel(64);
    let (answers, receiver) = tokio::sync::mpsc::channel(64);
    let duplex = Duplex { sender, receiver };
    (
        AppendLink {
            duplex,
            session,
            broken: false,
            follower: 2,
            attempts: Attempts::default(),
            retention: Arc::default(),
        },
        Peer { requests, answers },
    )
}

fn start<'a>(
    link: &'a mut AppendLink,
    input: impl Stream<Item = Request> + Send + Unpin + 'static,
) -> impl Stream<Item = Answer> + 'a {
    session::<Store, _>(link, input, Arc::default())
}

fn request(index: u64) -> Request {
    let entry = Entry {
        log_id: log_id(1, index),
        payload: Payload::Blank,
    };
    AppendEntriesRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: index.checked_sub(1).map(|prev| log_id(1, prev)),
        leader_commit: None,
        entries: vec![entry],
    }
}

fn requests(count: u64) -> BoxStream<'static, Request> {
    futures::stream::iter(0..count).map(request).boxed()
}

fn matched(index: u64) -> AppendOutcome {
    AppendOutcome::Matched(Some(log_id(1, index)))
}

/// Polls until nothing more happens without new input.
async fn settle<T>(stream: &mut (impl Stream<Item = T> + Unpin)) -> Option<Option<T>> {
    tokio::select! {
        biased;
        item = stream.next() => Some(item),
        () = tokio::time::sleep(Duration::from_millis(1)) => None,
    }
}

fn acked(item: Option<Answer>) -> Option<LogId> {
    item.expect("the session goes on")
        .expect("no error")
        .expect("no refusal")
}

#[tokio::test(start_paused = true)]
async fn the_number_of_requests_in_flight_is_limited() {
    let (mut link, mut peer) = link(1);
    let mut session = Box::pin(start(&mut link, requests(100)));
    assert!(settle(&mut session).await.is_none(), "nothing was answered");
    let sent = std::iter::from_fn(|| peer.next()).count();
    assert_eq!(sent, limits::APPEND_IN_FLIGHT);
    peer.answer(1, matched(0));
    assert_eq!(acked(session.next().await), Some(log_id(1, 0)));
    assert!(settle(&mut session).await.is_none());
    assert_eq!(
        std::iter::from_fn(|| peer.next()).count(),
        1,
        "an answer makes room for one"
    );
}

#[tokio::test(start_paused = true)]
async fn a_session_ends_when_all_is_answered_and_the_link_stays() {
    let (mut link, mut peer) = link(1);
    let answering = async {
        for index in 0..3 {
            peer.take(1).await;
            peer.answer(1, matched(index));
        }
    };
    let session = start(&mut link, requests(3)).collect::<Vec<_>>();
    let (answers, ()) = tokio::join!(session, answering);
    assert_eq!(answers.len(), 3);
    assert!(!link.broken);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_ends_the_session_and_its_late_answers_are_ignored() {
    let (mut slot, mut peer) = link(1);
    let answering = async {
        peer.take(3).await;
        peer.answer(1, AppendOutcome::Conflict(log_id(1, 4)));
        // The peer was still working on the rest of the first session.
        peer.answer(1, matched(90));
        peer.answer(1, matched(91));
    };
    let session = start(&mut slot, requests(3)).collect::<Vec<_>>();
    let (first, ()) = tokio::join!(session, answering);
    assert!(
        matches!(first.as_slice(), [Ok(Err(AppendError::Conflict { .. }))]),
        "{first:?}"
    );
    slot.session = 2;
    let answering = async {
        peer.take(1).await;
        peer.answer(2, matched(0));
    };
    let session = start(&mut slot, requests(1)).collect::<Vec<_>>();
    let (second, ()) = tokio::join!(session, answering);
    assert!(
        matches!(second.as_slice(), [Ok(Ok(Some(id)))] if *id == log_id(1, 0)),
        "{second:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_answer_without_a_request_breaks_the_link() {
    let (mut link, peer) = link(1);
    peer.answer(1, matched(0));
    peer.answer(1, matched(1));
    let pending = futures::stream::iter([request(0)]).chain(futures::stream::pending());
    let mut session = Box::pin(start(&mut link, pending));
    // The first answer may be read before its request was sent, which is also an error.
    let mut failed = false;
    while let Some(answer) = session.next().await {
        failed |= answer.is_err();
    }
    drop(session);
    assert!(failed && link.broken);
}

#[tokio::test(start_paused = true)]
async fn a_silent_peer_breaks_the_link() {
    let (mut link, _peer) = link(1);
    let began = Instant::now();
    let answers: Vec<_> = start(&mut link, requests(1)).collect().await;
    assert!(
        matches!(answers.as_slice(), [Err(RPCError::Unreachable(_))]),
        "{answers:?}"
    );
    assert!(began.elapsed() >= STALL);
    assert!(link.broken);
}

/// Returns a request with one entry of a megabyte.
fn large_request(index: u64) -> BoxStream<'static, Request> {
    let mut request = request(index);
    request.entries[0].payload = Payload::Normal(EncodedBatch::new(vec![0; 1_000_000].into()));
    futures::stream::iter([request]).boxed()
}

#[tokio::test(start_paused = true)]
async fn a_large_request_has_time_to_travel() {
    let (mut link, peer) = link(1);
    let mut session = Box::pin(start(&mut link, large_request(1)));
    let waited = tokio::time::timeout(STALL * 90, session.next()).await;
    assert!(waited.is_err(), "{waited:?}");
    peer.answer(1, matched(1));
    assert_eq!(acked(session.next().await), Some(log_id(1, 1)));
}

#[tokio::test(start_paused = true)]
async fn a_slow_peer_does_not_prevent_a_purge_that_is_overdue() {
    let (mut link, _peer) = link(1);
    let retention = Arc::clone(&link.retention);
    let mut session = Box::pin(start(&mut link, large_request(7)));
    retention.give_up(6);
    assert!(tokio::time::timeout(STALL, session.next()).await.is_err());
    retention.give_up(7);
    let ended = tokio::time::timeout(STALL, session.next()).await;
    assert!(
        matches!(ended, Ok(Some(Err(RPCError::Unreachable(_))))),
        "{ended:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_idle_session_has_no_timeout() {
    let (mut link, _peer) = link(1);
    let mut session = Box::pin(start(&mut link, futures::stream::pending::<Request>().boxed()));
    let waited = tokio::time::timeout(STALL * 10, session.next()).await;
    assert!(waited.is_err(), "{waited:?}");
}

/// Returns a request that only carries the commit index. It ends where `request(index)` ends.
fn request_without_entries(index: u64) -> Request {
    AppendEntriesRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: Some(log_id(1, index)),
        leader_commit: Some(log_id(1, index)),
        entries: Vec::new(),
    }
}

/// A leader whose log and commit index the test changes. Like openraft, it prefers entries to the commit index.
struct Leader {
    news: Arc<News>,
    entries: futures::channel::mpsc::UnboundedSender<Request>,
    commits: futures::channel::mpsc::UnboundedSender<Request>,
    peer: Peer,
    last: u64,
}

impl Leader {
    fn start() -> Self {
        let (mut link, peer) = link(1);
        let news = Arc::new(News::default());
        let (entries, appended) = futures::channel::mpsc::unbounded();
        let (commits, committed) = futures::channel::mpsc::unbounded();
        let input = select_with_strategy(appended, committed, |(): &mut ()| PollNext::Left);
        let shared = Arc::clone(&news);
        tokio::spawn(async move { session::<Store, _>(&mut link, input, shared).count().await });
        Self {
            news,
            entries,
            commits,
            peer,
            last: 0,
        }
    }

    /// Appends entries one after the other. The peer receives and answers each at once.
    async fn append(&mut self, count: u64) {
        for _ in 0..count {
            self.last += 1;
            self.entries.unbounded_send(request(self.last)).unwrap();
            self.news.appended(self.last + 1);
            assert_eq!(self.received().await, (1, Duration::ZERO));
        }
    }

    fn commit(&self) {
        let request = request_without_entries(self.last);
        self.commits.unbounded_send(request).unwrap();
    }

    /// Answers the next request. Returns the number of its entries, and how long the peer has waited for it.
    async fn received(&mut self) -> (usize, Duration) {
        let began = Instant::now();
        let request: AppendRequest = decode(&self.peer.requests.recv().await.unwrap()).unwrap();
        self.peer.answer(1, matched(self.last));
        (request.entries.len(), began.elapsed())
    }
}

#[tokio::test(start_paused = true)]
async fn the_commit_index_waits_only_while_entries_follow_each_other_closely() {
    let mut leader = Leader::start();
    for (entries, delay_ms) in [(3, 0), (30, 2), (3, 0)] {
        leader.append(entries).await;
        leader.commit();
        assert_eq!(leader.received().await, (0, Duration::from_millis(delay_ms)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_entry_goes_before_a_waiting_commit_index() {
    let mut leader = Leader::start();
    leader.append(30).await;
    leader.commit();
    tokio::time::sleep(Duration::from_millis(1)).await;
    leader.append(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_read_of_a_follower_does_not_wait_for_the_commit_index() {
    let mut leader = Leader::start();
    leader.append(30).await;
    leader.commit();
    tokio::time::sleep(Duration::from_millis(1)).await;
    leader.news.follower_reads();
    assert_eq!(leader.received().await, (0, Duration::ZERO));
}
