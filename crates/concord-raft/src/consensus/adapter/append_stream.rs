//! Replication over one long stream: several append requests are in flight, and answers arrive in order.
//!
//! ```text
//!   openraft ──requests──▶ session ──▶ link ═══ Lane::Append ═══▶ peer ──▶ its openraft
//!            ◀──answers───         ◀──      ◀═════════════════
//! ```
//!
//! openraft runs *sessions* over a link, one after the other. A refusal ends a session, and its remaining requests
//! become meaningless. Both sides distinguish sessions by a number, so the link outlives them.
//!
//! A request may take long on a slow link. Sending it again would only start from its first byte, so a session waits for
//! as long as `timeouts.rs` allows.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use futures::{Stream, StreamExt};
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::time::Instant;

use super::commit_pace::{News, Pace};
use super::network::{append_message, append_result, broken, unreachable};
use super::retention::Retention;
use super::timeouts::{Attempts, travel_time};
use crate::consensus::message::raft::{AppendAnswer, AppendOutcome};
use crate::deadline_timer::DeadlineTimer;
use crate::limits;
use crate::mutants::mutant;
use crate::ports::{Duplex, Lane, PeerAddress, Transport, TransportError};
use crate::types::{LogId, TypeConfig};

/// A connected peer that does not answer for this long is abandoned, after its requests have had time to travel. The
/// limit is generous, because the peer may have a slow disk. The transport itself detects dead connections.
const STALL: Duration = Duration::from_secs(10);
/// A wait for an answer is logged after this time.
const SLOW: Duration = Duration::from_secs(5);
/// How often a session checks a peer for which it waits.
const LOOK: Duration = Duration::from_secs(2);

/// An open append stream.
#[derive(Debug)]
pub(crate) struct AppendLink {
    duplex: Duplex,
    session: u64,
    broken: bool,
    /// The id of the peer.
    follower: u64,
    /// Includes the attempts on earlier links.
    attempts: Attempts,
    retention: Arc<Retention>,
}

/// Returns the link in `slot`. Opens a new one if there is no working link.
pub(crate) async fn connect<'a>(
    slot: &'a mut Option<AppendLink>,
    transport: &dyn Transport,
    peer: &PeerAddress,
    retention: &Arc<Retention>,
) -> Result<&'a mut AppendLink, TransportError> {
    let mut link = match slot.take() {
        Some(link) if !link.broken && !link.duplex.sender.is_closed() => link,
        old => {
            // This ends the old stream before the new one begins.
            let attempts = old.map(|link| link.attempts).unwrap_or_default();
            AppendLink {
                duplex: transport.open(peer, Lane::Append).await?,
                session: 0,
                broken: false,
                follower: peer.node_id.map_or(0, NodeId::get),
                attempts,
                retention: Arc::clone(retention),
            }
        }
    };
    link.session = link.session.wrapping_add(1);
    Ok(slot.insert(link))
}

struct Session<'a, S> {
    link: &'a mut AppendLink,
    input: S,
    input_ended: bool,
    over: bool,
    /// The encoded request that waits for a place in the stream.
    pending: Option<(Span, Bytes)>,
    /// Requests without an answer.
    in_flight: VecDeque<Span>,
    in_flight_bytes: usize,
    /// The time of the last answer, or of the first request after it.
    waiting_since: Instant,
    /// Whether this wait was logged.
    is_slow: bool,
    look_at: Instant,
    look: DeadlineTimer,
    pace: Pace,
    commit_due: DeadlineTimer,
}

/// The entries that a request covers. Kept after the request was encoded.
struct Span {
    bytes: usize,
    /// The entry before its first one.
    prev: Option<LogId>,
    /// The last entry of the request, or `prev` if it has none.
    last: Option<LogId>,
}

impl Span {
    fn of<M: Machine>(request: &AppendEntriesRequest<TypeConfig<M>>) -> Self {
        let last = request.entries.last().map(|entry| entry.log_id);
        Self {
            bytes: 0,
            prev: request.prev_log_id,
            last: last.or(request.prev_log_id),
        }
    }

    /// Returns the log index of its first entry, if it has entries.
    fn first_index(&self) -> Option<u64> {
        (self.last != self.prev).then(|| self.prev.map_or(0, |prev| prev.index.saturating_add(1)))
    }
}

/// The next event in a session.
enum Event<R> {
    Answer(Option<Bytes>),
    /// There is room in the stream for the pending request.
    Room,
    Request(Option<R>),
    /// openraft may have a request that is worth sending.
    Due,
    Ended,
    /// It is time to check the peer.
    Look,
}

/// Runs one session: sends the requests from `input` and returns the peer's answers. It ends when `input` has ended
/// and all requests are answered, or after the first refusal or error.
pub(crate) fn session<'a, M, S>(
    link: &'a mut AppendLink,
    input: S,
    news: Arc<News>,
) -> impl Stream<Item = Result<AppendResult<TypeConfig<M>>, RPCError<TypeConfig<M>>>> + Send + 'a
where
    M: Machine,
    S: Stream<Item = AppendEntriesRequest<TypeConfig<M>>> + Send + Unpin + 'static,
{
    let now = Instant::now();
    let session = Session {
        link,
        input,
        input_ended: false,
        over: false,
        pending: None,
        in_flight: VecDeque::new(),
        in_flight_bytes: 0,
        waiting_since: now,
        is_slow: false,
        look_at: now + LOOK,
        look: DeadlineTimer::default(),
        pace: Pace::new(news),
        commit_due: DeadlineTimer::default(),
    };
    futures::stream::unfold(session, |mut session| async move {
        if session.over {
            return None;
        }
        match session.next::<M>().await? {
            Ok(answer) => {
                let result = append_result::<M>(answer.outcome);
                session.over = result.is_err();
                Some((Ok(result), session))
            }
            Err(error) => {
                session.over = true;
                session.fail(&error);
                Some((Err(error), session))
            }
        }
    })
}

impl<S> Session<'_, S> {
    /// Returns the next answer. Meanwhile it sends as many requests as the limits allow.
    async fn next<M>(&mut self) -> Option<Result<AppendAnswer, RPCError<TypeConfig<M>>>>
    where
        M: Machine,
        S: Stream<Item = AppendEntriesRequest<TypeConfig<M>>> + Send + Unpin,
    {
        loop {
            if self.input_ended && self.pending.is_none() && self.in_flight.is_empty() {
                return None;
            }
            match self.event::<M>().await {
                Event::Answer(answer) => {
                    let result = self.take_answer::<M>(answer);
                    if result.is_some() {
                        return result;
                    }
                }
                Event::Room => {
                    if let Some((span, bytes)) = self.pending.take() {
                        let last = span.last;
                        self.send(span, bytes);
                        if mutant!("sent-entries-count-as-stored") {
                            let (session, outcome) = (self.link.session, AppendOutcome::Matched(last));
                            return Some(Ok(AppendAnswer { session, outcome }));
                        }
                    }
                }
                Event::Request(Some(request)) => {
                    let now = Instant::now();
                    if self.in_flight.is_empty() {
                        self.waiting_since = now;
                    }
                    if let Some(last) = request.entries.last() {
                        self.pace.sent(last.log_id.index.saturating_add(1), now);
                    }
                    let span = Span::of::<M>(&request);
                    self.pending = Some((span, append_message(self.link.session, request).encode()));
                }
                Event::Request(None) => self.input_ended = true,
                Event::Due => {}
                Event::Ended => return Some(Err(unreachable::<M>("append stream ended"))),
                Event::Look => {
                    if let Err(reason) = self.check_peer() {
                        return Some(Err(unreachable::<M>(reason)));
                    }
                }
            }
        }
    }

    async fn event<M>(&mut self) -> Event<AppendEntriesRequest<TypeConfig<M>>>
    where
        M: Machine,
        S: Stream<Item = AppendEntriesRequest<TypeConfig<M>>> + Send + Unpin,
    {
        let sends = self.pending.is_some();
        let waits = sends || !self.in_flight.is_empty();
        let paused_until = self.pace.waits_until();
        let takes = paused_until.is_none() && self.may_take();
        let Duplex { sender, receiver } = &mut self.link.duplex;
        tokio::select! {
            biased;
            // Answers first: they free places, and a refusal makes sending pointless.
            answer = receiver.recv() => Event::Answer(answer),
            // No other task sends here, so the place is still free when it is used.
            permit = sender.reserve(), if sends => match permit {
                Ok(_) => Event::Room,
                Err(_) => Event::Ended,
            },
            request = self.input.next(), if takes => Event::Request(request),
            () = self.pace.news(), if paused_until.is_some() => Event::Due,
            () = self.commit_due.at(paused_until) => Event::Due,
            () = self.look.at(waits.then_some(self.look_at)) => Event::Look,
        }
    }

    fn send(&mut self, span: Span, bytes: Bytes) {
        let span = Span {
            bytes: bytes.len(),
            ..span
        };
        self.in_flight_bytes = self.in_flight_bytes.saturating_add(span.bytes);
        // Count the request as unanswered even if sending fails: answers that arrived earlier may still be read.
        self.in_flight.push_back(span);
        // A failure appears later as the end of the stream.
        let _ = self.link.duplex.sender.try_send(bytes);
    }

    /// Returns why the session must end, if the peer is too slow. Logs a long wait.
    fn check_peer(&mut self) -> Result<(), String> {
        let now = Instant::now();
        self.look_at = now + LOOK;
        let (follower, waited) = (self.link.follower, now.duration_since(self.waiting_since));
        let needed = self.in_flight.iter().find_map(Span::first_index);
        if needed.is_some_and(|index| self.link.retention.is_given_up(index)) {
            tracing::warn!(
                "cannot keep more of the log for node {follower}: it gets a snapshot. Its link or its disk is too \
                 slow for the writes, or the disk of this node is full"
            );
            return Err("the peer needs entries that must be purged".to_owned());
        }
        let size_bytes = self.in_flight_bytes as u64;
        if waited >= STALL + travel_time(size_bytes) {
            return Err(format!("no answer for {} s", waited.as_secs()));
        }
        if waited >= SLOW && !self.is_slow && !self.link.attempts.has_failed() {
            self.is_slow = true;
            tracing::warn!(
                size_bytes,
                "node {follower} has not confirmed entries for {} s: its link or its disk is slow. The transfer continues",
                waited.as_secs()
            );
        }
        Ok(())
    }

    /// Records that the peer has answered a request.
    fn note_answer(&mut self, answered: &Span) {
        let now = Instant::now();
        if std::mem::take(&mut self.is_slow) {
            let (follower, waited) = (self.link.follower, now.duration_since(self.waiting_since));
            tracing::info!("node {follower} confirmed entries after {} s", waited.as_secs());
        }
        if answered.first_index().is_some() {
            self.link.attempts = Attempts::default();
        }
        self.waiting_since = now;
    }

    /// Ends the link after an error. openraft sends the unanswered entries again.
    fn fail(&mut self, error: &impl std::fmt::Display) {
        self.link.broken = true;
        if self.in_flight.iter().any(|span| span.first_index().is_some())
            && let Some(attempts) = self.link.attempts.fail(self.waiting_since)
        {
            let (follower, size_bytes) = (self.link.follower, self.in_flight_bytes);
            tracing::warn!(%error, attempts, size_bytes, "cannot send entries to node {follower}: sending them again");
        }
    }

    fn may_take(&self) -> bool {
        // One request of any size may always be in flight.
        let room = self.in_flight.is_empty()
            || (self.in_flight.len() < limits::APPEND_IN_FLIGHT
                && self.in_flight_bytes < limits::APPEND_IN_FLIGHT_BYTES);
        room && self.pending.is_none() && !self.input_ended
    }

    /// Returns `None` for an answer to an earlier session.
    fn take_answer<M: Machine>(
        &mut self,
        answer: Option<Bytes>,
    ) -> Option<Result<AppendAnswer, RPCError<TypeConfig<M>>>> {
        let Some(bytes) = answer else {
            return Some(Err(unreachable::<M>("append stream ended")));
        };
        let answer = match crate::consensus::message::decode_answer::<AppendAnswer>(&bytes) {
            Ok(Ok(answer)) => answer,
            Ok(Err(refusal)) => return Some(Err(unreachable::<M>(refusal))),
            Err(error) => return Some(Err(broken::<M>(error))),
        };
        if answer.session != self.link.session {
            return None;
        }
        let Some(answered) = self.in_flight.pop_front() else {
            return Some(Err(broken::<M>("answer without a request")));
        };
        self.in_flight_bytes = self.in_flight_bytes.saturating_sub(answered.bytes);
        self.note_answer(&answered);
        Some(Ok(answer))
    }
}

#[cfg(test)]
mod tests;
