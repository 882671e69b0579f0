//! One watcher: a stream of the changes of its keys.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use concord_core::expr::TextTime;
use concord_core::ids::Revision;
use concord_core::view::{ReadView, ViewError};
use concord_query::watch::{self, Filter, Page, Position, WatchBatch};
use futures::Stream;
use tokio::time::{Instant, Sleep};

use super::access::WatchAccess;
use super::hub::{Hub, Registration};
use super::shared_filter::Span;
use super::slot::{Due, WatcherStatus};
use crate::error::{COMPACT_REVISION, Error, ErrorKind};
use crate::limits::{ANSWER_SMALL_BYTES, WATCH_EVENT_BYTES, WATCH_PAGE_BYTES, WATCH_SMALL_PAGE_BYTES};
use crate::memory::room::{self, Seat, Turn};

/// The options of a watcher.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The changes to report.
    pub filter: Filter,
    /// Whether an event has the record that it has replaced.
    pub with_previous: bool,
    /// The position after which the watch begins.
    pub after: Position,
    /// Sends a progress notification after this long without an event.
    pub progress: Option<Duration>,
    /// Whether the caller must have the right to read all watched keys.
    pub is_whole: bool,
}

/// Receives the changes of the watched keys in the order of their revisions, each exactly once: see
/// `Concord::watch`.
///
/// A stream of [`WatchBatch`]es, which ends after its first error. It holds at most one page of events, however far
/// behind it is. Dropping one of its futures loses no events.
pub struct Watcher {
    registration: Registration,
    plan: Plan,
    /// All changes up to this position were read. The matching ones are in `ready`.
    position: Position,
    /// The position after the last delivered batch.
    given: Position,
    /// The changes to read: up to the first revision. There are no matching changes from there to the second one.
    reading: Option<(Revision, Revision)>,
    ready: Ready,
    silence: Option<Pin<Box<Sleep>>>,
    access: WatchAccess,
    /// Whether the stream has ended with an error.
    is_over: bool,
    /// Whether the events are sent to a client, so that they count against the budget for memory.
    is_for_client: bool,
    /// The wait for the memory of the next page.
    turn: Option<Turn>,
}

impl Watcher {
    pub(crate) fn open(hub: &Hub, plan: Plan, access: WatchAccess) -> Result<Self, Error> {
        let mut registration = hub.open(plan.filter.clone(), plan.after)?;
        registration.wake_at(access.expires_at());
        let silence = plan.progress.map(|after| Box::pin(tokio::time::sleep(after)));
        Ok(Self {
            registration,
            position: plan.after,
            given: plan.after,
            plan,
            reading: None,
            ready: Ready::default(),
            silence,
            access,
            is_over: false,
            is_for_client: false,
            turn: None,
        })
    }

    /// Returns the position after all delivered events. Another watcher can continue from there with
    /// `Watch::after`.
    pub fn position(&self) -> Position {
        if self.ready.rest().is_empty() {
            self.position
        } else {
            self.given
        }
    }

    /// Returns a revision up to which this watcher has delivered all changes, or `None` if changes are pending that
    /// this node knows of: for interfaces. The revision can be less than that of the node for a moment: see
    /// [`Watcher::routed`].
    pub fn complete(&self) -> Option<Revision> {
        // All marks up to this revision were made before it was stored.
        let routed = self.registration.shared.routed();
        let is_idle = self.reading.is_none() && self.ready.rest().is_empty();
        (is_idle && !self.registration.slot.has_changes(routed)).then_some(routed)
    }

    /// Returns the position after which this watcher began. The node may not have reached it yet. For interfaces.
    pub fn start(&self) -> Position {
        self.plan.after
    }

    /// Waits until all watchers of this node know whether they have changes up to this revision, which the node must
    /// have applied: for interfaces. The future does not borrow the watcher. It never ends if the node stops first.
    pub fn routed(&self, revision: Revision) -> impl Future<Output = ()> + Send + use<> {
        let shared = Arc::clone(&self.registration.shared);
        async move { shared.wait_until_routed(revision).await }
    }

    /// Lets this watcher wait for memory before it reads large events: for interfaces that send them to a client. The
    /// interface must count each large answer before it yields to another task.
    pub fn send_to_client(&mut self) {
        self.is_for_client = true;
    }

    /// Whether this watcher has events that wait for memory: for interfaces.
    pub fn waits_for_memory(&self) -> bool {
        self.turn.is_some()
    }

    /// Returns the status of this watcher, for operators.
    pub fn status(&self) -> WatcherStatus {
        let Registration { shared, slot, .. } = &self.registration;
        slot.status(shared.routed(), shared.latest())
    }

    /// Returns the number of events in memory.
    #[cfg(feature = "testing")]
    pub fn held(&self) -> usize {
        self.ready.rest().iter().map(|batch| batch.events.len()).sum()
    }

    /// Returns the next batch of the current page.
    fn take_ready(&mut self) -> Option<WatchBatch> {
        let batch = self.ready.next()?;
        self.given = batch.position;
        self.registration.slot.delivered(batch.position);
        self.restart_silence();
        Some(batch)
    }

    fn restart_silence(&mut self) {
        // An interval beyond the range of the clock never ends, so its timer needs no new start.
        let next = self
            .plan
            .progress
            .and_then(|after| Instant::now().checked_add(after));
        if let (Some(silence), Some(next)) = (&mut self.silence, next) {
            silence.as_mut().reset(next);
        }
    }

    /// Reads the next page of pending changes. While answers lack memory, only small and whole revisions do not wait.
    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        (upto, routed): (Revision, Revision),
        may_wait: bool,
    ) -> Poll<Result<(), Error>> {
        let granted = match self.turn.as_mut().filter(|_| may_wait) {
            Some(turn) => Some(ready!(turn.poll(context))),
            None => None,
        };
        self.turn = None;
        let is_scarce = self.is_for_client && may_wait && granted.is_none() && room::is_scarce();
        let is_small = is_scarce || (self.is_for_client && !room::has_room_for_page());
        let latest = self.registration.shared.views().load();
        // Events are authorized by the view that they are read from (compare CVE-2024-23944 of ZooKeeper).
        self.access.renew(&latest.view)?;
        let page = self
            .page(&latest.view, upto, is_small)
            .map_err(|error| behind(self.position, error))?;
        check_times(&page)?;
        let is_whole = page.batches.last().is_none_or(WatchBatch::is_complete);
        if is_scarce && (page.bytes > ANSWER_SMALL_BYTES || !is_whole) {
            self.turn = Some(Turn::new(page.bytes.max(WATCH_PAGE_BYTES)));
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let (page, memory) = match self.is_for_client {
            true => within_memory(page),
            false => (page, None),
        };
        let events = page.batches.iter().map(|batch| batch.events.len()).sum();
        self.registration.slot.count(events, page.bytes);
        self.position = self.position.max(page.position);
        // The previous page is empty here: the next one is read only after all of its batches were delivered.
        self.ready = Ready {
            page: Some(page),
            given: 0,
            _memory: memory,
        };
        if self.position >= Position::behind(upto) {
            self.reading = None;
            self.position = self.position.max(Position::behind(routed));
        }
        Poll::Ready(Ok(()))
    }

    fn page(&self, view: &ReadView, upto: Revision, is_small: bool) -> Result<Arc<Page>, ViewError> {
        let (plan, after) = (&self.plan, self.position);
        // The caller may have joined a tenant after the watch began.
        if after.next_revision() <= self.access.past_begins() {
            watch::check(&view.since(self.access.past_begins()), after)?;
        }
        let span = Span {
            after,
            upto,
            with_previous: plan.with_previous,
            is_small,
        };
        if let Some(shown) = self.access.filter() {
            let (limits, span) = (span.limits(), (after, upto));
            let page = watch::read_shown(view, &plan.filter, Some(shown), plan.with_previous, span, limits)?;
            return Ok(self.registration.shared.pages().share(page));
        }
        let Registration { shared, slot, .. } = &self.registration;
        shared
            .pages()
            .read(view, (&slot.shared_filter, &plan.filter), span)
    }

    /// Authorizes the watch again if the policy has changed or the token may have expired. Events that were read but
    /// not delivered are then read again with the new rights.
    fn check_access(&mut self, context: &mut Context<'_>) -> Result<(), Error> {
        if !self.access.is_restricted() {
            return Ok(());
        }
        let latest = self.registration.shared.views().load();
        let has_moved = self.access.renew(&latest.view)?;
        self.access.poll_end(&latest.view, context)?;
        self.registration.wake_at(self.access.expires_at());
        if has_moved && !self.ready.rest().is_empty() {
            let upto = self.position.revision();
            self.reading = self.reading.or(Some((upto, upto)));
            self.ready = Ready::default();
            self.position = self.given;
        }
        Ok(())
    }

    /// Whether there are changes to read now.
    fn look(&mut self, context: &Context<'_>) -> Result<bool, Error> {
        let routed = self.registration.shared.routed();
        match self.registration.slot.take(routed, context.waker()) {
            Due::Between(first, last) => {
                // There are no matching changes between the current position and `first`.
                self.position = self.position.max(Position::before(first));
                self.reading = Some((last, routed));
                Ok(true)
            }
            Due::Nothing => {
                self.position = self.position.max(Position::behind(routed));
                Ok(false)
            }
            Due::Closed => Err(self.registration.shared.reason()),
        }
    }

    fn poll_progress(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<WatchBatch, Error>>> {
        let Some(silence) = &mut self.silence else {
            return Poll::Pending;
        };
        if silence.as_mut().poll(context).is_pending() {
            return Poll::Pending;
        }
        self.restart_silence();
        self.given = self.position;
        Poll::Ready(Some(Ok(WatchBatch {
            revision: self.position.revision(),
            events: Vec::new(),
            position: self.position,
            orders: Vec::new(),
        })))
    }
}

/// Fails at a change in which the filter meets a time in text, once the events before it are delivered.
fn check_times(page: &Page) -> Result<(), Error> {
    let (Some(found), []) = (&page.text_time, page.batches.as_slice()) else {
        return Ok(());
    };
    let revision = page.position.next_revision();
    Err(TextTime::refusal(&format!("{found} at revision {revision}")))
}

/// Reserves the memory of the batches that wait behind the first one. Without it, the page ends after that batch.
fn within_memory(page: Arc<Page>) -> (Arc<Page>, Option<Seat>) {
    let Some((first, rest)) = page.batches.split_first() else {
        return (page, None);
    };
    let size = |batch: &WatchBatch| batch.size_bytes() + batch.events.len() * WATCH_EVENT_BYTES;
    let bytes: usize = page.batches.iter().map(size).sum();
    if rest.is_empty() || bytes <= 2 * WATCH_SMALL_PAGE_BYTES {
        return (page, None);
    }
    if let Some(memory) = room::keep_page(bytes) {
        return (page, Some(memory));
    }
    let shortened = Page {
        batches: vec![first.clone()],
        position: first.position,
        bytes: first.size_bytes(),
        text_time: None,
    };
    (Arc::new(shortened), None)
}

/// The current page, and the number of its delivered batches.
#[derive(Default)]
struct Ready {
    page: Option<Arc<Page>>,
    given: usize,
    _memory: Option<Seat>,
}

impl Ready {
    fn rest(&self) -> &[WatchBatch] {
        let page = self.page.as_ref();
        page.and_then(|page| page.batches.get(self.given..))
            .unwrap_or_default()
    }

    fn next(&mut self) -> Option<WatchBatch> {
        let batch = self.rest().first()?.clone();
        self.given = self.given.saturating_add(1);
        if self.rest().is_empty() {
            // An idle watcher holds no page.
            *self = Self::default();
        }
        Some(batch)
    }
}

impl Stream for Watcher {
    type Item = Result<WatchBatch, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_batch(context, true)
    }
}

impl Watcher {
    /// Returns the next batch. `may_wait` is false for an interface that holds the first part of a revision: it must not
    /// wait for memory before it has the rest.
    pub fn poll_batch(
        &mut self,
        context: &mut Context<'_>,
        may_wait: bool,
    ) -> Poll<Option<Result<WatchBatch, Error>>> {
        let this = self;
        if this.is_over {
            return Poll::Ready(None);
        }
        if let Err(refused) = this.check_access(context) {
            this.is_over = true;
            this.access.record_end(&this.plan.filter.selector, &refused);
            return Poll::Ready(Some(Err(refused)));
        }
        if let Some(batch) = this.take_ready() {
            return Poll::Ready(Some(Ok(batch)));
        }
        let found = match this.reading {
            Some(_) => Ok(true),
            None => this.look(context),
        };
        let outcome = match (found, this.reading) {
            (Ok(true), Some(reading)) => ready!(this.poll_read(context, reading, may_wait)),
            (Ok(_), _) => return this.poll_progress(context),
            (Err(error), _) => Err(error),
        };
        if let Err(error) = outcome {
            this.is_over = true;
            this.access.record_end(&this.plan.filter.selector, &error);
            return Poll::Ready(Some(Err(error)));
        }
        match this.take_ready() {
            Some(batch) => Poll::Ready(Some(Ok(batch))),
            None => {
                // The page has no matching changes. Other tasks get a turn before the next page.
                context.waker().wake_by_ref();
                Poll::Pending
            }
        }
    }
}

impl fmt::Debug for Watcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watcher")
            .field("filter", &self.plan.filter)
            .field("position", &self.position())
            .finish_non_exhaustive()
    }
}

/// Returns the error for unreadable changes after `position`, with the revision from which a new watch can start.
pub fn behind(position: Position, error: ViewError) -> Error {
    let ViewError::Compacted { compact_revision } = error else {
        return error.into();
    };
    let restart = compact_revision.next();
    let message = format!(
        "changes up to revision {compact_revision} are compacted; revision {restart} is the first that remains"
    );
    Error::new(ErrorKind::Compacted, message)
        .with(COMPACT_REVISION, compact_revision.get())
        .with("position", position.to_string())
        .with("restart_revision", restart.get())
}
