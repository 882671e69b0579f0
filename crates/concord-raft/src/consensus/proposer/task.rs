//! The proposer task, which connects requests, groups, entries and replies.

mod batching;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use concord_core::batch::Batch;
use concord_core::ids::{SessionId, Timestamp};
use concord_core::machine::Machine;
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::entries::{self, Entries, Finished, Origin};
use super::fine_timer::FineTimer;
use super::forward::{self, ForwardedGroup};
use super::frame;
use super::linger::Linger;
use super::pace::Load;
use super::reach::Reach;
use super::session::{Pending, Session};
use super::time::{LeaderTime, Mark, Moment};
use crate::config::StartRules;
use crate::consensus::interface::{AppendError, Consensus, LeaderRef, Leadership, Views};
use crate::consensus::request_queue;
use crate::deadline_timer::DeadlineTimer;
use crate::mutants::mutant;
use crate::ports::{Clock, Duplex, Entropy, Lane, Ports, Transport, TransportError};
use crate::storage::identity;

/// How often deadlines are checked. A caller may learn this much later that its deadline has passed.
const SWEEP_INTERVAL: Duration = Duration::from_millis(20);
/// How often the task checks whether an entry is due, while a key, lease or token can expire.
const TICK_INTERVAL: Duration = Duration::from_millis(100);
/// How long the clock does not rest after a change of leader, or after a node has connected and may be catching up.
const AWAKE: Duration = Duration::from_secs(2);
/// The longest pause before the task checks again whether upkeep is due.
const UPKEEP_PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// The first pause after a leader rejected a group. It doubles up to the maximum.
const RETRY_PAUSE_FIRST: Duration = Duration::from_millis(5);
const RETRY_PAUSE_LAST: Duration = Duration::from_millis(200);
/// How long a stopping node waits for the answers to requests that it has sent.
const STOP_PATIENCE: Duration = Duration::from_secs(1);
/// The largest number of groups taken from the queue at once.
const TAKE_AT_ONCE: usize = 1_024;

/// The destination of groups.
enum Route {
    /// No leader is known, or the leader rejected a group. The task waits for `retry_at` or a change of leader.
    Nowhere { retry_at: Option<Instant> },
    /// This node leads, and waits for the entries of earlier leaders: see [`Consensus::inherited`].
    Inheriting(BoxFuture<'static, Duration>),
    /// This node leads, and proposes entries.
    Local,
    /// A stream to the leader is being opened.
    Connecting(BoxFuture<'static, Result<Duplex, TransportError>>),
    /// A stream to the leader is open.
    Connected(Link),
}

/// A stream to the leader.
struct Link {
    duplex: Duplex,
    /// A message that did not fit into the stream's buffer.
    outbox: Option<Bytes>,
}

/// The event that woke the task.
enum Event<M: Machine> {
    Stop,
    LeaderChanged,
    /// The entries of earlier leaders are applied. Contains the time since the last message of a leader.
    Inherited(Duration),
    Finished(Finished<M>),
    Opened(Result<Duplex, TransportError>),
    /// A message from the leader. `None` if the stream has ended.
    Received(Option<Bytes>),
    /// Whether the stream has room again (`true`) or has ended (`false`).
    Room(bool),
    Forwarded,
    Requests,
    Timer,
}

/// The requests of this node, and the groups of others.
type Queues<M> = (
    request_queue::Receiver<Pending<<M as Machine>::Reply>>,
    mpsc::Receiver<ForwardedGroup<M>>,
);

/// The state of the task.
pub(super) struct Task<M: Machine, C> {
    consensus: Arc<C>,
    transport: Arc<dyn Transport>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    requests: request_queue::Receiver<Pending<M::Reply>>,
    forwarded: mpsc::Receiver<ForwardedGroup<M>>,
    stop: watch::Receiver<bool>,
    leadership: watch::Receiver<Leadership>,
    /// The wait for `stop` and `leadership`. It is in a set, so that it is polled only when it was woken.
    change: FuturesUnordered<BoxFuture<'static, Event<M>>>,
    leader: Leadership,
    /// Whether this node leads and knows the clock that it continues.
    has_inherited: bool,
    /// Whether another node has led since the start.
    has_followed: bool,
    route: Route,
    reach: Arc<Reach>,
    retry_pause: Duration,
    session: Session<M>,
    entries: Entries<M>,
    linger: Linger,
    linger_timer: FineTimer,
    /// When the task last decided what to send.
    decided_at: Instant,
    views: Views<M::View>,
    started: Instant,
    time: LeaderTime,
    /// Whether this node proposes entries without requests.
    has_ticks: bool,
    request_buffer: Vec<Pending<M::Reply>>,
    forwarded_buffer: Vec<ForwardedGroup<M>>,
    last_entry_at: Instant,
    /// When the last group was sent to another leader.
    last_group_at: Instant,
    /// Set when another node opens a stream to this one.
    has_new_stream: Arc<AtomicBool>,
    awake_until: Instant,
    next_sweep_at: Instant,
    alarm: DeadlineTimer,
    /// When a stopping task ends, even if callers still wait.
    ends_at: Option<Instant>,
}

impl<M: Machine, C> fmt::Debug for Task<M, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Task")
            .field("leader", &self.leader)
            .field("session", &self.session)
            .finish_non_exhaustive()
    }
}

fn fresh_session(entropy: &dyn Entropy) -> SessionId {
    if mutant!("nodes-share-a-session") {
        return SessionId::new(1);
    }
    SessionId::new(identity::random_id(entropy))
}

impl<M: Machine, C: Consensus<M>> Task<M, C> {
    pub(super) fn new(
        consensus: Arc<C>,
        ports: &Ports,
        rules: &StartRules,
        (requests, forwarded): Queues<M>,
        reach: Arc<Reach>,
        has_new_stream: Arc<AtomicBool>,
        stop: watch::Receiver<bool>,
    ) -> Self {
        let leadership = consensus.leadership();
        let now = Instant::now();
        let views = consensus.views();
        let linger_timer = FineTimer::new(consensus.host());
        Self {
            consensus,
            transport: Arc::clone(&ports.transport),
            clock: Arc::clone(&ports.clock),
            entropy: Arc::clone(&ports.entropy),
            requests,
            forwarded,
            stop,
            leadership,
            change: FuturesUnordered::new(),
            leader: Leadership::default(),
            has_inherited: false,
            has_followed: false,
            route: Route::Nowhere { retry_at: None },
            reach,
            retry_pause: RETRY_PAUSE_FIRST,
            session: Session::new(fresh_session(&*ports.entropy)),
            entries: Entries::new(),
            linger: Linger::default(),
            linger_timer,
            decided_at: now,
            views,
            started: now,
            time: LeaderTime::new(rules.counts_downtime, rules.clock_ahead),
            has_ticks: !rules.only_reads,
            request_buffer: Vec::new(),
            forwarded_buffer: Vec::with_capacity(TAKE_AT_ONCE),
            last_entry_at: now,
            last_group_at: now,
            has_new_stream,
            awake_until: now,
            next_sweep_at: now,
            alarm: DeadlineTimer::default(),
            ends_at: None,
        }
    }

    /// Runs until `stop` becomes true or consensus has stopped. After `stop`, it first completes the requests that it
    /// has sent, because their outcome would otherwise be unknown.
    pub(super) async fn run(mut self) {
        self.leader_changed();
        loop {
            self.gather().await;
            self.look_at_the_time();
            if self.has_finished() || self.pump().await.is_err() {
                break;
            }
            match self.next_event().await {
                Event::Stop if self.ends_at.is_none() => self.begin_stop(),
                Event::Stop => break,
                Event::LeaderChanged => self.leader_changed(),
                Event::Inherited(silence) => self.begin_to_lead(silence),
                Event::Finished(finished) => {
                    if self.entry_finished(finished).is_err() {
                        break;
                    }
                }
                Event::Opened(opened) => self.stream_opened(opened),
                Event::Received(message) => self.message_received(message),
                Event::Room(true) => self.send_outbox(),
                Event::Room(false) => self.route_failed(),
                Event::Forwarded => self.groups_arrived(),
                Event::Requests | Event::Timer => {}
            }
        }
        self.shut_down();
    }

    async fn next_event(&mut self) -> Event<M> {
        if self.change.is_empty() {
            self.change.push(self.next_change());
        }
        let timer = self.next_timer();
        let enough = self.enough_requests();
        let lingers_until = self.lingers_until();
        let forwarded_room = self.entries.room().min(TAKE_AT_ONCE);
        let is_stopping = self.ends_at.is_some();
        let (inheriting, opening, link) = match &mut self.route {
            Route::Nowhere { .. } | Route::Local => (None, None, None),
            Route::Inheriting(inheriting) => (Some(inheriting), None, None),
            Route::Connecting(opening) => (None, Some(opening), None),
            Route::Connected(link) => (None, None, Some(link)),
        };
        let (sender, receiver) = match link {
            Some(Link {
                duplex: Duplex { sender, receiver },
                outbox,
            }) => (outbox.is_some().then_some(sender), Some(receiver)),
            None => (None, None),
        };
        // Order of the branches: events that end a state come before events within it, and events that complete work
        // come before those that start new work.
        tokio::select! {
            biased;
            Some(change) = self.change.next() => change,
            silence = optional(inheriting, |inheriting| inheriting) => Event::Inherited(silence),
            finished = self.entries.finished() => Event::Finished(finished),
            message = optional(receiver, |receiver| receiver.recv()) => Event::Received(message),
            permit = optional(sender, |sender| sender.reserve()) => Event::Room(permit.is_ok()),
            opened = optional(opening, |opening| opening) => Event::Opened(opened),
            taken = self.forwarded.recv_many(&mut self.forwarded_buffer, forwarded_room), if forwarded_room > 0 => match taken {
                0 => Event::Stop,
                _ => Event::Forwarded,
            },
            is_open = self.requests.wait(enough), if !is_stopping => if is_open { Event::Requests } else { Event::Stop },
            () = optional(lingers_until, |at| self.linger_timer.at(at)) => Event::Timer,
            () = self.alarm.at_the_latest(timer) => Event::Timer,
        }
    }

    /// Returns a wait for the stop, or for a leader that the task has not seen.
    fn next_change(&self) -> BoxFuture<'static, Event<M>> {
        let (mut stop, mut leadership) = (self.stop.clone(), self.leadership.clone());
        let is_stopping = self.ends_at.is_some();
        Box::pin(async move {
            tokio::select! {
                biased; // a stop ends every route
                _ = stop.wait_for(|stop| *stop), if !is_stopping => Event::Stop,
                changed = leadership.changed() => match changed {
                    Ok(()) => Event::LeaderChanged,
                    Err(_) => Event::Stop,
                },
            }
        })
    }

    /// Returns when the task must wake if no event occurs.
    fn next_timer(&self) -> Option<Instant> {
        let sweep = self.session.has_callers().then_some(self.next_sweep_at);
        let route = match &self.route {
            Route::Nowhere { retry_at } => *retry_at,
            Route::Local if self.entries.has_in_flight() => self.second_entry_at(),
            // An entry without requests would take the sync that the returning callers need.
            Route::Local => self.linger.until().or_else(|| self.next_tick_at()),
            Route::Inheriting(_) | Route::Connecting(_) | Route::Connected(_) => None,
        };
        [sweep, route, self.lingers_until()].into_iter().flatten().min()
    }

    /// Returns when an entry without requests is due, for the replicated clock or for work of the state machine.
    fn next_tick_at(&self) -> Option<Instant> {
        if self.entries.has_in_flight() || !self.has_ticks {
            return None;
        }
        let soon = self.last_entry_at + TICK_INTERVAL;
        let uptime = self.uptime();
        let deadline = self.consensus.next_deadline();
        let has_stood = self.time.has_stood(uptime, self.clock.now());
        if !has_stood && deadline.is_some_and(|deadline| self.may_rest(uptime, deadline)) {
            // Uptime includes a sleep of the machine, and timers do not. So the task checks again soon.
            let now = Instant::now();
            return Some(if soon > now { soon } else { now + TICK_INTERVAL });
        }
        if deadline.is_some() || has_stood {
            // Requests do not wait for this work: it has one entry in flight, and none while there are others.
            let is_urgent = self.views.peek(|latest| M::has_urgent_work(&latest.view));
            return Some(if is_urgent { self.last_entry_at } else { soon });
        }
        let upkeep = self.views.peek(|latest| M::next_upkeep(&latest.view))?;
        let left = upkeep.since(self.time.present(uptime));
        match Duration::from_millis(left.get()) {
            Duration::ZERO => Some(soon),
            left => Some(soon.max(Instant::now() + left.min(UPKEEP_PAUSE_MAX))),
        }
    }

    /// Returns whether the clock may rest. It may not if a node lacks a recent timestamp from which it could continue as
    /// the leader, or if upkeep is due.
    fn may_rest(&self, uptime: Duration, deadline: Timestamp) -> bool {
        let has_upkeep = || {
            let upkeep = self.views.peek(|latest| M::next_upkeep(&latest.view));
            upkeep.is_some_and(|upkeep| upkeep <= self.time.present(uptime))
        };
        self.time.may_rest(uptime, deadline) && Instant::now() >= self.awake_until && !has_upkeep()
    }

    fn look_at_the_time(&mut self) {
        if self.has_new_stream.swap(false, Ordering::Relaxed) {
            self.awake_until = Instant::now() + AWAKE;
        }
        let now = Instant::now();
        if now >= self.next_sweep_at {
            self.session.sweep(now, self.leader.leader.is_some());
            self.next_sweep_at = now + SWEEP_INTERVAL;
        }
        if matches!(self.route, Route::Nowhere { retry_at: Some(retry_at) } if now >= retry_at) {
            self.choose_route();
        }
        self.decided_at = now;
        self.linger.update(self.waiting(), now);
    }

    fn leader_changed(&mut self) {
        let now_leading = self.leadership.borrow_and_update().clone();
        if now_leading == self.leader {
            return;
        }
        let was_led = self.leader.leader.is_some();
        self.time.observe(self.moment().shown, was_led);
        self.leader = now_leading;
        self.time.end();
        self.has_inherited = false;
        self.leave_route();
        self.reach.end();
        self.retry_pause = RETRY_PAUSE_FIRST;
        self.has_followed |= matches!(self.leader.leader, Some(LeaderRef::Remote(_)));
        let is_first = self.leader.leader == Some(LeaderRef::Local) && !self.has_followed;
        if is_first && self.time.finds_a_stop(self.uptime(), self.clock.now()) {
            // The first entry after a stop has the time of the wall clock, so it need not wait for older ones.
            self.begin_to_lead(Duration::ZERO);
        } else {
            self.choose_route();
        }
    }

    fn choose_route(&mut self) {
        self.route = match &self.leader.leader {
            None => Route::Nowhere { retry_at: None },
            Some(LeaderRef::Local) if self.has_inherited => Route::Local,
            Some(LeaderRef::Local) => {
                let (consensus, term) = (Arc::clone(&self.consensus), self.leader.term);
                Route::Inheriting(async move { consensus.inherited(term).await }.boxed())
            }
            Some(LeaderRef::Remote(peer)) => {
                self.reach.begin();
                Route::Connecting(self.transport.open(peer, Lane::Forward))
            }
        };
    }

    /// Starts to propose entries, this long after the last message of another leader.
    fn begin_to_lead(&mut self, silence: Duration) {
        let Moment { uptime, shown, .. } = self.moment();
        self.time.begin(shown, uptime.saturating_sub(silence));
        self.has_inherited = true;
        self.awake_until = Instant::now() + AWAKE;
        self.choose_route();
    }

    fn uptime(&self) -> Duration {
        self.clock.uptime().unwrap_or_else(|| self.started.elapsed())
    }

    fn moment(&self) -> Moment {
        let (at, keeps_leases) = self
            .views
            .peek(|latest| (M::clock_of(&latest.view), M::keeps_leases(&latest.view)));
        let age = self.views.clock_age();
        let uptime = self.uptime();
        Moment {
            uptime,
            wall: self.clock.now(),
            shown: Mark {
                at,
                uptime: uptime.saturating_sub(age),
            },
            keeps_leases,
            deadline: self
                .consensus
                .next_deadline()
                .filter(|_| !self.clock.is_skipping()),
        }
    }

    /// Leaves the current route. Its unanswered requests are sent again later.
    fn leave_route(&mut self) {
        self.entries.abandon();
        self.linger.end();
        self.session.reset(Instant::now());
        self.reach.answered(false);
        self.route = Route::Nowhere { retry_at: None };
    }

    /// Handles a leader that rejected a group or cannot be reached any more.
    fn route_failed(&mut self) {
        self.leave_route();
        self.route = Route::Nowhere {
            retry_at: Some(Instant::now() + self.retry_pause),
        };
        self.retry_pause = (self.retry_pause * 2).min(RETRY_PAUSE_LAST);
    }

    /// Sends everything that can be sent now.
    async fn pump(&mut self) -> Result<(), Stopped> {
        match self.route {
            Route::Nowhere { .. } | Route::Inheriting(_) | Route::Connecting(_) => Ok(()),
            Route::Local => self.propose_entries().await,
            Route::Connected(_) => {
                self.send_groups();
                Ok(())
            }
        }
    }

    async fn propose_entries(&mut self) -> Result<(), Stopped> {
        // The entry that opens the session would advance the replicated clock too.
        if !self.has_ticks && !self.session.has_callers() {
            return Ok(());
        }
        let now = self.decided_at;
        while self.waiting() >= self.entry_requests_wanted() {
            let stamp = self.time.stamp(self.moment());
            let entropy = &*self.entropy;
            let built = self
                .entries
                .build(&mut self.session, stamp, now, || fresh_session(entropy));
            if built.groups.is_empty() {
                self.time.not_written();
                break;
            }
            if !self.append(built.batch, built.groups).await? {
                return Ok(());
            }
        }
        if self.linger.until().is_none() && self.next_tick_at().is_some_and(|at| now >= at) {
            let stamp = self.time.stamp(self.moment());
            self.append(stamp.batch(), Vec::new()).await?;
        }
        Ok(())
    }

    /// Proposes one entry. Returns `false` if the route was left.
    async fn append(&mut self, batch: Batch, groups: Vec<(Origin<M>, usize)>) -> Result<bool, Stopped> {
        self.last_entry_at = Instant::now();
        self.linger.end();
        let bytes = batch.encoded_len_max();
        let appended = self.consensus.append(batch).await;
        match appended {
            Ok(outcome) => {
                self.entries.begun(groups, bytes, outcome, self.decided_at);
                Ok(true)
            }
            Err(error) => {
                if error == AppendError::NotLeader && entries::has_local(&groups) {
                    self.session.take_back_newest();
                }
                entries::close(groups);
                self.entry_failed(error).map(|()| false)
            }
        }
    }

    fn entry_finished(&mut self, finished: Finished<M>) -> Result<(), Stopped> {
        let replies = match finished.outcome {
            Ok(replies) => replies,
            Err(error) => {
                if error == AppendError::NotLeader && entries::has_local(&finished.groups) {
                    self.session.take_back_oldest();
                }
                entries::close(finished.groups);
                return self.entry_failed(error);
            }
        };
        self.retry_pause = RETRY_PAUSE_FIRST;
        self.time.applied();
        let now = Instant::now();
        self.entries.note_sync_time(self.consensus.sync_time());
        self.expect_callers(replies.len(), &self.entries.load(), now);
        let mut replies = replies.into_iter();
        for (origin, requests) in finished.groups {
            let group = replies.by_ref().take(requests);
            match origin {
                Origin::Local => {
                    let taken = self
                        .session
                        .answer(group, now)
                        .and_then(|()| self.session.end_group());
                    // The state machine must return one reply for each request.
                    debug_assert!(taken.is_ok(), "replies match the requests");
                }
                Origin::Forwarded(stream) => {
                    // If the stream has ended, the other proposer sends the group again.
                    let _ = stream.send(Some(group.collect()));
                }
            }
        }
        Ok(())
    }

    fn entry_failed(&mut self, error: AppendError) -> Result<(), Stopped> {
        match error {
            AppendError::NotLeader | AppendError::Unknown => {
                self.time.not_written();
                self.route_failed();
                Ok(())
            }
            AppendError::Stopped => Err(Stopped),
        }
    }

    fn stream_opened(&mut self, opened: Result<Duplex, TransportError>) {
        match opened {
            Ok(duplex) => {
                self.reach.end();
                self.route = Route::Connected(Link { duplex, outbox: None });
            }
            Err(error) => {
                tracing::debug!(%error, "no forward stream to the leader");
                self.reach.fail(error);
                self.route_failed();
            }
        }
    }

    fn send_groups(&mut self) {
        let now = Instant::now();
        while let Some(mut budget) = self.next_group_budget(now)
            && let Route::Connected(link) = &mut self.route
        {
            if link.outbox.is_some() {
                return;
            }
            let entropy = &*self.entropy;
            let Some(group) = self
                .session
                .next_group(&mut budget, now, || fresh_session(entropy))
            else {
                return;
            };
            link.outbox = Some(frame::encode_group(&group));
            self.reach.sent(now);
            self.last_group_at = now;
            self.linger.end();
            self.send_outbox();
        }
    }

    fn send_outbox(&mut self) {
        let Route::Connected(link) = &mut self.route else {
            return;
        };
        let Some(message) = link.outbox.take() else { return };
        match link.duplex.sender.try_send(message) {
            Ok(()) => {}
            Err(TrySendError::Full(message)) => link.outbox = Some(message),
            Err(TrySendError::Closed(_)) => self.route_failed(),
        }
    }

    fn message_received(&mut self, message: Option<Bytes>) {
        let Some(message) = message else {
            self.route_failed();
            return;
        };
        match frame::decode_replies::<M>(message.clone()) {
            Ok((replies, complete)) => {
                let now = Instant::now();
                let load = Load::of_follower(self.consensus.sync_time());
                self.expect_callers(replies.len(), &load, now);
                let mut taken = self.session.answer(replies, now);
                if complete && taken.is_ok() {
                    taken = self.session.end_group();
                }
                self.reach.answered(self.session.groups_in_flight() > 0);
                self.retry_pause = RETRY_PAUSE_FIRST;
                if taken.is_err() {
                    tracing::warn!("the leader's replies do not match the requests");
                    self.route_failed();
                }
            }
            Err(error) => {
                // The leader repeats this refusal until this node detects its removal and logs it itself. `debug` is
                // therefore sufficient.
                match forward::refusal(&message) {
                    Some(refusal) => {
                        tracing::debug!(%refusal, "the leader rejects requests from this node")
                    }
                    None => tracing::warn!(%error, "forward stream to the leader closed"),
                }
                self.route_failed();
            }
        }
    }

    fn groups_arrived(&mut self) {
        let leads = matches!(self.route, Route::Inheriting(_) | Route::Local);
        for group in self.forwarded_buffer.drain(..) {
            if leads {
                self.entries.enqueue(group);
            } else {
                // The send fails if the stream has already ended.
                let _ = group.replies.send(None);
            }
        }
    }

    /// Accepts no more requests, and rejects those that were not sent.
    fn begin_stop(&mut self) {
        let now = Instant::now();
        self.ends_at = Some(now + STOP_PATIENCE);
        // The wait may still include `stop`.
        self.change.clear();
        self.close_queue();
        self.session.reject_unsent();
    }

    /// Whether the task is stopping and no caller waits any more, or not for much longer.
    fn has_finished(&self) -> bool {
        self.ends_at
            .is_some_and(|at| !self.session.has_callers() || Instant::now() >= at)
    }

    /// Closes the queue, so that later callers get an error immediately, and takes the rest of it.
    fn close_queue(&mut self) {
        self.requests.close();
        self.take_requests();
    }

    fn shut_down(mut self) {
        self.close_queue();
        self.entries.abandon();
        self.session.shut_down(Instant::now());
    }
}

/// The error that consensus has stopped on this node.
struct Stopped;

/// Waits for the value's future, or for ever if there is no value.
async fn optional<T, F: IntoFuture>(maybe: Option<T>, wait: impl FnOnce(T) -> F) -> F::Output {
    match maybe {
        Some(there) => wait(there).await,
        None => std::future::pending().await,
    }
}
