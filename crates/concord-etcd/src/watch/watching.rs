//! One watch of a stream: collects the events of its watcher into responses.
//!
//! A response has whole revisions. Only a revision that is too large for one message is divided, and its parts follow
//! each other without other responses between them, because clients put them together again.

use std::task::{Context, Poll, Waker};

use concord_core::ids::Revision;
use concord_kv::limits::ANSWER_SMALL_BYTES;
use concord_kv::watch::WatchBatch;
use concord_kv::{Error, Watcher};

use super::create::{End, Opened};
use super::record::event;
use crate::pb::mvccpb::{Event, KeyValue};

/// The size from which etcd divides a response, for clients that ask for it.
const FRAGMENT_BYTES: usize = 2 << 20;

/// The size from which a response is divided in any case.
const WHOLE_BYTES_MAX: usize = 64 << 20;

/// The size of an event without its keys and values.
const EVENT_BYTES: usize = 64;

/// A watch of a client.
#[derive(Debug)]
pub(super) struct Watching {
    pub(super) watcher: Watcher,
    pub(super) waker: Waker,
    /// Whether the client wants notifications of progress, and if so, whether it has received no event since the last
    /// one.
    pub(super) is_quiet: Option<bool>,
    /// Whether the client understands divided responses.
    takes_fragments: bool,
    /// Whether the last response was only a part of a revision, so that the client waits for the rest.
    is_divided: bool,
    collected: Collected,
    /// The error that ended the watcher, while events from before it are delivered.
    failure: Option<Error>,
}

/// Events for the next response.
#[derive(Debug, Default)]
pub(super) struct Collected {
    pub(super) events: Vec<Event>,
    /// The revision of the last event.
    pub(super) revision: Revision,
    /// Whether the last revision has more events.
    pub(super) is_partial: bool,
    /// The approximate size of the events.
    pub(super) bytes: usize,
}

impl Watching {
    pub(super) fn new(mut opened: Opened, waker: Waker, wants_progress: bool, takes_fragments: bool) -> Self {
        opened.watcher.send_to_client();
        let mut collected = Collected::default();
        opened.first.into_iter().for_each(|event| collected.push(event));
        Self {
            watcher: opened.watcher,
            waker,
            is_quiet: wants_progress.then_some(true),
            takes_fragments,
            is_divided: false,
            collected,
            failure: None,
        }
    }

    /// Returns the events of the next response. The watch wakes itself if there may be more.
    pub(super) fn poll(&mut self) -> Poll<Result<Collected, End>> {
        let waker = self.waker.clone();
        let mut context = Context::from_waker(&waker);
        while !self.is_full() {
            let next = match self.failure.take() {
                Some(error) => Poll::Ready(Some(Err(error))),
                None => {
                    let holds_part = self.collected.is_partial && !self.collected.events.is_empty();
                    self.watcher.poll_batch(&mut context, !holds_part)
                }
            };
            match next {
                Poll::Ready(Some(Ok(batch))) => self.collected.add(batch),
                Poll::Ready(Some(Err(error))) => {
                    if !self.is_deliverable() {
                        return Poll::Ready(Err(error.into()));
                    }
                    self.failure = Some(error);
                    waker.wake_by_ref();
                    return Poll::Ready(Ok(self.take()));
                }
                // A watcher ends only with an error, after which this watch is removed.
                Poll::Ready(None) => return Poll::Pending,
                Poll::Pending => {
                    // The rest of a revision may have no events for this watch.
                    let next = self.watcher.position().next_revision();
                    self.collected.is_partial = next <= self.collected.revision;
                    if self.is_deliverable() {
                        return Poll::Ready(Ok(self.take()));
                    }
                    return Poll::Pending;
                }
            }
        }
        waker.wake_by_ref();
        Poll::Ready(Ok(self.take()))
    }

    /// Returns the revision up to which the client has all events, or `None` if events are pending.
    pub(super) fn complete(&self) -> Option<Revision> {
        let is_idle = self.collected.events.is_empty() && self.failure.is_none();
        self.watcher.complete().filter(|_| is_idle)
    }

    /// Returns whether the watch starts after the revision that follows this one. The client takes a notification as its
    /// new position, so it would go back.
    pub(super) fn is_ahead_of(&self, revision: Revision) -> bool {
        self.watcher.start().revision() > revision
    }

    fn is_full(&self) -> bool {
        let limit = match (self.collected.is_partial, self.takes_fragments) {
            (false, _) => ANSWER_SMALL_BYTES,
            (true, true) => FRAGMENT_BYTES,
            (true, false) => WHOLE_BYTES_MAX,
        };
        self.collected.bytes >= limit
    }

    fn take(&mut self) -> Collected {
        if let Some(is_quiet) = &mut self.is_quiet {
            *is_quiet = false;
        }
        let taken = if self.takes_fragments {
            self.collected.split()
        } else {
            self.collected.take()
        };
        self.is_divided = taken.is_partial;
        taken
    }

    /// Whether the collected events end with a whole revision. The last part of a divided revision may have no events.
    fn is_deliverable(&self) -> bool {
        !self.collected.is_partial && (self.is_divided || !self.collected.events.is_empty())
    }
}

impl Collected {
    fn add(&mut self, batch: WatchBatch) {
        self.revision = batch.revision;
        self.is_partial = !batch.is_complete();
        self.events.reserve(batch.events.len());
        let events = batch.events.into_iter().map(event);
        events.for_each(|event| self.push(event));
    }

    fn push(&mut self, event: Event) {
        self.bytes += size_bytes(&event);
        self.events.push(event);
    }

    /// Takes all events. Keeps their revision, because more of its events may follow.
    fn take(&mut self) -> Self {
        Self {
            events: std::mem::take(&mut self.events),
            bytes: std::mem::take(&mut self.bytes),
            ..*self
        }
    }

    /// Takes the first events, as many as etcd puts into one part of a response.
    fn split(&mut self) -> Self {
        let (mut bytes, mut count) = (0, 0);
        for event in &self.events {
            let size = size_bytes(event);
            if count > 0 && bytes + size > FRAGMENT_BYTES {
                break;
            }
            (bytes, count) = (bytes + size, count + 1);
        }
        if count == self.events.len() {
            return self.take();
        }
        let rest = self.events.split_off(count);
        self.bytes -= bytes;
        Self {
            events: std::mem::replace(&mut self.events, rest),
            revision: self.revision,
            is_partial: true,
            bytes,
        }
    }
}

/// Returns the approximate size of an event in a message.
fn size_bytes(event: &Event) -> usize {
    let size = |record: &Option<KeyValue>| {
        record
            .as_ref()
            .map_or(0, |record| record.key.len() + record.value.len())
    };
    EVENT_BYTES + size(&event.kv) + size(&event.prev_kv)
}
