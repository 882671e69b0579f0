//! The task behind reads. It runs the rounds and tracks the waiting callers.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use concord_core::ids::{LogIndex, Revision};
use concord_core::machine::Machine;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, oneshot, watch};
use tokio::time::{Instant, timeout};

use super::age::{Age, Confirmed, Moment};
use super::{ReadError, message, millis};
use crate::consensus::interface::{Consensus, LeaderRef, Leadership, Published, ReadIndexError, Views};
use crate::consensus::request_queue;
use crate::deadline_timer::DeadlineTimer;
use crate::limits;
use crate::mutants::mutant;
use crate::ports::{Lane, PeerAddress, Transport};

/// How often deadlines are checked. A caller may learn this much later that its deadline has passed.
const SWEEP_INTERVAL: Duration = Duration::from_millis(20);
/// The first pause after a failed round. It doubles up to the maximum.
const RETRY_PAUSE_FIRST: Duration = Duration::from_millis(5);
const RETRY_PAUSE_LAST: Duration = Duration::from_millis(100);

/// The first thing that a waiter needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    /// A round, and then a view that has applied its read index.
    FreshView,
    /// A view that has reached the requested revision.
    AnyView,
    /// A round, whose read index is sent to another node.
    Index,
}

/// The destination of the answer.
pub(super) enum Reply<M: Machine> {
    /// A caller of this node, and its place among the waiting reads.
    View(
        oneshot::Sender<Result<Arc<Published<M::View>>, ReadError>>,
        OwnedSemaphorePermit,
    ),
    /// Another node.
    Index(oneshot::Sender<Result<LogIndex, ReadIndexError>>),
    /// No caller: the round only renews the age of the views.
    Nobody(#[expect(dead_code, reason = "held until the waiter ends")] OwnedSemaphorePermit),
}

/// A caller that waits for a view or a read index.
pub(super) struct Waiter<M: Machine> {
    pub(super) goal: Goal,
    pub(super) min_revision: Option<Revision>,
    pub(super) arrived_at: Instant,
    pub(super) deadline: Instant,
    pub(super) reply: Reply<M>,
}

impl<M: Machine> Waiter<M> {
    /// Returns a waiter that arrives now, for any revision.
    pub(super) fn new(goal: Goal, deadline: Instant, reply: Reply<M>) -> Self {
        Self {
            goal,
            min_revision: None,
            arrived_at: Instant::now(),
            deadline,
            reply,
        }
    }

    fn fail(self, now: Instant, error: impl FnOnce(u64) -> ReadError) {
        let waited = now.saturating_duration_since(self.arrived_at);
        // The send fails if the caller has stopped waiting.
        match self.reply {
            Reply::View(reply, _place) => {
                let _ = reply.send(Err(error(millis(waited))));
            }
            Reply::Index(reply) => {
                let _ = reply.send(Err(ReadIndexError::NoQuorum));
            }
            Reply::Nobody(_) => {}
        }
    }

    fn is_over(&self, now: Instant) -> bool {
        self.deadline <= now
            || match &self.reply {
                Reply::View(reply, _) => reply.is_closed(),
                Reply::Index(reply) => reply.is_closed(),
                Reply::Nobody(_) => false,
            }
    }
}

/// A round in progress, and the waiters that it will answer.
struct Round<M: Machine> {
    index: BoxFuture<'static, Result<LogIndex, ReadIndexError>>,
    began: Moment,
    waiters: Vec<Waiter<M>>,
}

/// The event that woke the task.
enum Event {
    Stop,
    LeaderChanged,
    /// With the position of the round.
    RoundEnded(usize, Result<LogIndex, ReadIndexError>),
    Published,
    Waiters,
    Timer,
}

/// The state of the task.
pub(super) struct Task<M: Machine, C> {
    consensus: Arc<C>,
    transport: Arc<dyn Transport>,
    queue: request_queue::Receiver<Waiter<M>>,
    stop: watch::Receiver<bool>,
    leadership: watch::Receiver<Leadership>,
    leader: Leadership,
    /// Set when this leader shows that its release knows no request with a follower's state.
    is_leader_older: Arc<AtomicBool>,
    views: Views<M::View>,
    /// Waiters that arrived after the newest round began. The next round answers them.
    gathering: Vec<Waiter<M>>,
    /// The rounds in flight, oldest first.
    rounds: Vec<Round<M>>,
    /// From when the next round may begin beside the newest one.
    overlap_at: Instant,
    /// When the task next compares `overlap_at` with the time. It does not move with each round, which would reset a timer.
    look_at: Option<Instant>,
    age: Arc<Age>,
    /// The earliest start of the next round after a failure.
    retry_at: Option<Instant>,
    retry_pause: Duration,
    /// Waiters for this node to apply a log index, in the order in which the indexes arrived.
    settling: Vec<(Confirmed, Vec<Waiter<M>>)>,
    /// Waiters that need a revision only.
    early: Vec<Waiter<M>>,
    buffer: Vec<Waiter<M>>,
    next_sweep_at: Instant,
    alarm: DeadlineTimer,
}

impl<M: Machine, C: Consensus<M>> Task<M, C> {
    pub(super) fn new(
        consensus: Arc<C>,
        transport: Arc<dyn Transport>,
        age: Arc<Age>,
        queue: request_queue::Receiver<Waiter<M>>,
        stop: watch::Receiver<bool>,
    ) -> Self {
        let leadership = consensus.leadership();
        let leader = leadership.borrow().clone();
        let views = consensus.views();
        Self {
            consensus,
            transport,
            queue,
            stop,
            leadership,
            leader,
            is_leader_older: Arc::default(),
            views,
            gathering: Vec::new(),
            rounds: Vec::new(),
            overlap_at: Instant::now(),
            look_at: None,
            age,
            retry_at: None,
            retry_pause: RETRY_PAUSE_FIRST,
            settling: Vec::new(),
            early: Vec::new(),
            buffer: Vec::new(),
            next_sweep_at: Instant::now(),
            alarm: DeadlineTimer::default(),
        }
    }

    /// Runs until `stop` becomes true or consensus has stopped.
    pub(super) async fn run(mut self) {
        loop {
            self.take_waiters();
            let now = Instant::now();
            self.look_at_the_time(now);
            self.begin_round(now);
            match self.next_event(now).await {
                Event::Stop => break,
                Event::LeaderChanged => self.leader_changed(),
                Event::RoundEnded(_, Err(ReadIndexError::Stopped)) => break,
                Event::RoundEnded(position, Err(_)) => self.round_failed(position),
                Event::RoundEnded(position, Ok(index)) => {
                    let was_shared = self
                        .rounds
                        .get(position)
                        .is_some_and(|round| round.waiters.len() > 1);
                    self.round_ended(position, index);
                    if was_shared {
                        // A round costs as much as many reads. Those that have already arrived share the next one.
                        tokio::task::yield_now().await;
                    }
                }
                Event::Published => self.published(),
                Event::Waiters | Event::Timer => {}
            }
        }
        self.shut_down();
    }

    async fn next_event(&mut self, now: Instant) -> Event {
        let timer = self.next_timer(now);
        let waits_for_views = !self.settling.is_empty() || !self.early.is_empty();
        // While no round can begin, new waiters stay in the queue until another event wakes the task.
        let enough = if self.has_room(now) || mutant!("read-joins-an-earlier-round") {
            1
        } else {
            usize::MAX
        };
        tokio::select! {
            // Order of the branches: events that end a wait come before those that add one.
            biased;
            _ = self.stop.wait_for(|stop| *stop) => Event::Stop,
            changed = self.leadership.changed() => match changed {
                Ok(()) => Event::LeaderChanged,
                Err(_) => Event::Stop,
            },
            event = std::future::poll_fn(|context| poll_rounds(&mut self.rounds, context)) => event,
            more = self.views.changed(), if waits_for_views => if more { Event::Published } else { Event::Stop },
            is_open = self.queue.wait(enough) => if is_open { Event::Waiters } else { Event::Stop },
            () = self.alarm.at(timer) => Event::Timer,
        }
    }

    fn next_timer(&mut self, now: Instant) -> Option<Instant> {
        let overlap = (!self.rounds.is_empty() && now < self.overlap_at).then_some(self.overlap_at);
        self.look_at = self.look_at.filter(|at| now < *at).or(overlap);
        let waiting = !(self.rounds.is_empty()
            && self.gathering.is_empty()
            && self.settling.is_empty()
            && self.early.is_empty());
        let retry = self.retry_at.filter(|_| !self.gathering.is_empty());
        [waiting.then_some(self.next_sweep_at), retry, self.look_at]
            .into_iter()
            .flatten()
            .min()
    }

    fn look_at_the_time(&mut self, now: Instant) {
        if now >= self.next_sweep_at {
            self.sweep(now);
            self.next_sweep_at = now + SWEEP_INTERVAL;
        }
        if self.retry_at.is_some_and(|at| now >= at) {
            self.retry_at = None;
        }
    }

    fn leader_changed(&mut self) {
        let leader = self.leadership.borrow_and_update().clone();
        if leader == self.leader {
            return;
        }
        self.leader = leader;
        self.is_leader_older = Arc::default();
        self.retry_at = None;
        self.retry_pause = RETRY_PAUSE_FIRST;
        // An answer of the old leader would still be correct, but it may never arrive.
        // The next round begins later than these, so it is fresh enough for their waiters.
        let abandoned = self.rounds.drain(..).flat_map(|round| round.waiters);
        self.gathering.extend(abandoned);
        if self.leader.leader != Some(LeaderRef::Local) {
            self.turn_others_away();
        }
    }

    /// Rejects requests from other nodes while this node does not lead. Otherwise nodes could ask each other in a
    /// circle.
    fn turn_others_away(&mut self) {
        let (others, own): (Vec<_>, Vec<_>) = mem::take(&mut self.gathering)
            .into_iter()
            .partition(|waiter| waiter.goal == Goal::Index);
        self.gathering = own;
        refuse(others, ReadIndexError::NotLeader);
    }

    /// Returns whether another round may be in flight.
    fn has_room(&self, now: Instant) -> bool {
        self.rounds.is_empty() || now >= self.overlap_at && self.rounds.len() < limits::READ_ROUNDS_MAX
    }

    fn begin_round(&mut self, now: Instant) {
        if !self.has_room(now) || self.retry_at.is_some() || self.gathering.is_empty() {
            return;
        }
        let began = self.age.now();
        let index = match &self.leader.leader {
            None => return,
            Some(LeaderRef::Local) => local_round(self.consensus.read_index()),
            Some(LeaderRef::Remote(peer)) => self.remote_round(peer),
        };
        self.overlap_at = now + limits::READ_ROUND_GAP;
        self.rounds.push(Round {
            index,
            began,
            waiters: mem::take(&mut self.gathering),
        });
    }

    fn remote_round(&self, peer: &PeerAddress) -> BoxFuture<'static, Result<LogIndex, ReadIndexError>> {
        let is_leader_older = Arc::clone(&self.is_leader_older);
        let state = if is_leader_older.load(Ordering::Relaxed) {
            None
        } else {
            // I6: all waiters of this round have arrived before the state is read.
            self.consensus.follower_state()
        };
        let wait = limits::READ_ROUND_MAX;
        let request = message::Request { wait, state };
        let call = self.transport.call(peer, Lane::Forward, request.encode(), wait);
        async move {
            let answer = call.await.map_err(|error| {
                tracing::debug!(%error, "no read index from the leader");
                ReadIndexError::NoQuorum
            })?;
            if request.is_unknown_to(&answer) {
                is_leader_older.store(true, Ordering::Relaxed);
            }
            message::decode_answer(answer)
        }
        .boxed()
    }

    /// Ends a round, and those before it: it began after their waiters had arrived (I6).
    fn round_ended(&mut self, position: usize, index: LogIndex) {
        self.retry_pause = RETRY_PAUSE_FIRST;
        let Round {
            began, mut waiters, ..
        } = self.rounds.remove(position);
        waiters.extend(self.rounds.drain(..position).flat_map(|round| round.waiters));
        for waiter in waiters.extract_if(.., |waiter| waiter.goal == Goal::Index) {
            if let Reply::Index(reply) = waiter.reply {
                // The send fails if the caller has stopped waiting.
                let _ = reply.send(Ok(index));
            }
        }
        if !waiters.is_empty() {
            self.settling.push((Confirmed { began, index }, waiters));
            self.published();
        }
    }

    /// Moves the waiters of a round to the next one that begins.
    fn round_failed(&mut self, position: usize) {
        self.gathering.extend(self.rounds.remove(position).waiters);
        self.turn_others_away();
        if self.retry_at.is_none() {
            self.retry_at = Some(Instant::now() + self.retry_pause);
            self.retry_pause = (self.retry_pause * 2).min(RETRY_PAUSE_LAST);
        }
    }

    /// Answers all waiters that the latest view satisfies.
    fn published(&mut self) {
        let latest = self.views.load();
        if !M::has_data(&latest.view) {
            // The node is loading a snapshot. All reads wait for its view.
            return;
        }
        for (round, waiters) in mem::take(&mut self.settling) {
            if latest.applied >= round.index || mutant!("read-does-not-wait-for-apply") {
                self.age.applied(round);
                self.early.extend(waiters);
            } else {
                self.settling.push((round, waiters));
            }
        }
        let revision = M::revision_of(&latest.view);
        let is_met = |waiter: &mut Waiter<M>| waiter.min_revision.is_none_or(|least| revision >= least);
        for waiter in self.early.extract_if(.., is_met) {
            if let Reply::View(reply, _place) = waiter.reply {
                // The send fails if the caller has stopped waiting.
                let _ = reply.send(Ok(Arc::clone(&latest)));
            }
        }
    }

    fn take_waiters(&mut self) {
        self.queue.take(&mut self.buffer);
        let leads = self.leader.leader == Some(LeaderRef::Local);
        let mut any_view = false;
        let mut refused = Vec::new();
        for waiter in self.buffer.drain(..) {
            match waiter.goal {
                Goal::FreshView => match self.rounds.last_mut() {
                    Some(round) if mutant!("read-joins-an-earlier-round") => round.waiters.push(waiter),
                    Some(_) | None => self.gathering.push(waiter),
                },
                Goal::Index if leads => self.gathering.push(waiter),
                Goal::Index => refused.push(waiter),
                Goal::AnyView => {
                    self.early.push(waiter);
                    any_view = true;
                }
            }
        }
        refuse(refused, ReadIndexError::NotLeader);
        if any_view {
            // The view may have been published since these waiters checked.
            self.published();
        }
    }

    fn sweep(&mut self, now: Instant) {
        let led = self.leader.leader.is_some();
        let unconfirmed = |waited_ms| {
            if led {
                ReadError::NoQuorum { waited_ms }
            } else {
                ReadError::NotReady { waited_ms }
            }
        };
        for round in &mut self.rounds {
            fail_overdue(&mut round.waiters, now, unconfirmed);
        }
        fail_overdue(&mut self.gathering, now, unconfirmed);
        for (_, waiters) in &mut self.settling {
            fail_overdue(waiters, now, |waited_ms| ReadError::Timeout { waited_ms });
        }
        self.settling.retain(|(_, waiters)| !waiters.is_empty());
        fail_overdue(&mut self.early, now, |waited_ms| ReadError::Timeout { waited_ms });
    }

    fn shut_down(mut self) {
        self.queue.close();
        self.queue.take(&mut self.buffer);
        let now = Instant::now();
        let in_round = self.rounds.into_iter().flat_map(|round| round.waiters);
        let settling = self.settling.into_iter().flat_map(|(_, waiters)| waiters);
        for waiter in in_round
            .chain(settling)
            .chain(self.gathering)
            .chain(self.early)
            .chain(self.buffer)
        {
            waiter.fail(now, |_| ReadError::ShuttingDown);
        }
    }
}

fn poll_rounds<M: Machine>(rounds: &mut [Round<M>], context: &mut Context<'_>) -> Poll<Event> {
    for (position, round) in rounds.iter_mut().enumerate() {
        if let Poll::Ready(outcome) = round.index.poll_unpin(context) {
            return Poll::Ready(Event::RoundEnded(position, outcome));
        }
    }
    Poll::Pending
}

fn refuse<M: Machine>(waiters: Vec<Waiter<M>>, error: ReadIndexError) {
    for waiter in waiters {
        if let Reply::Index(reply) = waiter.reply {
            // The send fails if the caller has stopped waiting.
            let _ = reply.send(Err(error));
        }
    }
}

fn fail_overdue<M: Machine>(
    waiters: &mut Vec<Waiter<M>>,
    now: Instant,
    error: impl Fn(u64) -> ReadError + Copy,
) {
    for waiter in waiters.extract_if(.., |waiter| waiter.is_over(now)) {
        waiter.fail(now, error);
    }
}

fn local_round(
    index: BoxFuture<'static, Result<LogIndex, ReadIndexError>>,
) -> BoxFuture<'static, Result<LogIndex, ReadIndexError>> {
    async move {
        timeout(limits::READ_ROUND_MAX, index)
            .await
            .unwrap_or(Err(ReadIndexError::NoQuorum))
    }
    .boxed()
}
