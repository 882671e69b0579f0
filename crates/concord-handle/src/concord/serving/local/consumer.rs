//! Moves the position of a subscription past the revisions that have no change for it, while a consumer is connected.
//!
//! Consumers acknowledge only the changes that they receive. Without this rule, compaction would overtake a quiet
//! subscription that has missed nothing. The node that serves the consumer applies it, so it holds for every interface.
//!
//! ```text
//!   acknowledged     last event                    the watcher has read everything
//!   ─────┼───────────────┼─────────── quiet ────────────────┤
//!        └ the history shows the first change in this part, and the position stops before it
//! ```

use std::ops::{Deref, DerefMut};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use concord_auth::Read;
use concord_core::command::Command;
use concord_core::ids::Revision;
use concord_core::options::CompressionMode;
use concord_core::subscription::Subscription;
use concord_core::view::ReadView;
use concord_node::authorizer::Caller;
use concord_node::service::AuthorizedView;
use concord_node::watch::Watcher;
use concord_node::{LocalNode, WeakNode};
use concord_query::watch::{self, Filter, PageLimits, Position, WatchBatch};
use futures::{FutureExt as _, Stream, StreamExt as _};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{Instant, Sleep};

use super::progress::ProgressCheck;
use crate::error::{Error, ErrorKind};

/// The shortest time between two moves of a position. Each one is a write.
const INTERVAL: Duration = Duration::from_secs(5);

/// What one move reads of the history.
const HISTORY: PageLimits = PageLimits {
    events: 1,
    bytes: 1,
    visits: 100_000,
};

/// A watcher on this node. Dereferences to the node's watcher.
pub(in crate::concord) struct LocalWatcher {
    watcher: Watcher,
    consumer: Option<Box<Consumer>>,
    progress: Option<Box<ProgressCheck>>,
}

/// The state of a watcher that consumes a subscription.
pub(super) struct Consumer {
    mover: Mover,
    /// The revision of the last event, or of the start. The watcher has found no change after it.
    quiet_after: Revision,
    timer: Pin<Box<Sleep>>,
    moving: Option<JoinHandle<Result<(), Error>>>,
    /// A watcher can be dropped on any thread.
    runtime: Handle,
}

/// Acknowledges revisions with the permissions of the consumer.
#[derive(Clone)]
struct Mover {
    node: WeakNode,
    caller: Caller,
    subscription: Subscription,
    filter: Filter,
}

impl Consumer {
    /// Returns `None` if the caller may not acknowledge.
    pub(super) fn new(
        node: &LocalNode,
        seen: &AuthorizedView,
        (subscription, filter): (Subscription, Filter),
        start: Position,
    ) -> Option<Box<Self>> {
        seen.permits(&ack(&subscription, subscription.acked)).ok()?;
        // Counted from the last move, because a long poll may end before a whole interval has passed.
        let age = Duration::from_millis(seen.view().now().since(subscription.acked_at).get());
        Some(Box::new(Self {
            mover: Mover {
                node: node.downgrade(),
                caller: node.caller().clone(),
                subscription,
                filter,
            },
            quiet_after: start.revision(),
            timer: Box::pin(tokio::time::sleep(INTERVAL.saturating_sub(age))),
            moving: None,
            runtime: Handle::current(),
        }))
    }

    /// Begins a move if one is due. The watcher has delivered all changes up to `upto`. Returns `false` if the consumer
    /// has lost a permission: its watcher may omit changes from then on.
    fn keep_up(&mut self, upto: Revision, context: &mut Context<'_>) -> bool {
        while self.timer.poll_unpin(context).is_ready() {
            self.timer.as_mut().reset(Instant::now() + INTERVAL);
            match self.moving.as_mut().map(|moving| moving.now_or_never()) {
                Some(None) => {}
                Some(Some(Ok(Err(error)))) if error.kind() == ErrorKind::Forbidden => return false,
                Some(Some(_)) | None => self.begin_move(upto, |_| upto),
            }
        }
        true
    }

    /// Begins a move if this node's view has the position before `limit`.
    fn begin_move(&mut self, upto: Revision, limit: impl FnOnce(&ReadView) -> Revision) {
        let node = self.mover.node.upgrade().filter(|node| {
            let latest = node.service().node().published();
            let acked = self.mover.acked(&latest.view);
            acked.is_some_and(|acked| acked < limit(&latest.view))
        });
        let (mover, quiet) = (&self.mover, (self.quiet_after, upto));
        self.moving = node.map(|node| self.runtime.spawn(mover.clone().run(node, quiet)));
    }
}

impl Mover {
    /// Returns the stored position, unless the subscription was deleted or replaced.
    fn acked(&self, view: &ReadView) -> Option<Revision> {
        let (own, stored) = (&self.subscription, view.subscription(&self.subscription.name)?);
        (stored.created_at == own.created_at && stored.filter == own.filter).then_some(stored.acked)
    }

    /// Moves the position as far as no change lies before it. There is none after `after` and up to `upto`.
    async fn run(self, node: LocalNode, (after, upto): (Revision, Revision)) -> Result<(), Error> {
        let node = node.on_behalf_of(self.caller.clone());
        let seen = node.view((), |()| Read::Subscriptions, &node.read_plan()).await?;
        let Some(acked) = self.acked(seen.view()) else {
            return Ok(());
        };
        seen.permits(&ack(&self.subscription, upto))?;
        // Events are not acknowledged, or the consumer has resumed after a position of its own.
        let mut next = after.next();
        if acked < after {
            let (filter, start) = (self.filter, Position::behind(acked));
            let search = seen.search(tokio::time::Instant::now() + node.read_plan().timeout);
            let read = move || watch::read(seen.view(), &filter, false, start, after, HISTORY);
            let page = node.running().searching(search, read).await??;
            let first = page.batches.first();
            next = first.map_or(page.position.next_revision(), |batch| batch.revision);
        }
        let target = match next > after {
            true => upto,
            false => Position::before(next).revision(),
        };
        if target > acked {
            let command = ack(&self.subscription, target);
            let timeout = node.request_timeout();
            node.perform(command, CompressionMode::Configured, timeout)
                .await?;
        }
        Ok(())
    }
}

fn ack(subscription: &Subscription, upto: Revision) -> Command {
    let name = subscription.name.clone();
    Command::AckSubscription { name, upto }
}

impl LocalWatcher {
    pub(super) const fn new(
        watcher: Watcher,
        consumer: Option<Box<Consumer>>,
        progress: Option<Box<ProgressCheck>>,
    ) -> Self {
        Self {
            watcher,
            consumer,
            progress,
        }
    }

    /// Makes it the watcher of an interface, which itself ends the watch if the node has no cluster.
    pub(in crate::concord) fn send_to_client(&mut self) {
        self.progress = None;
        self.watcher.send_to_client();
    }

    pub(in crate::concord) const fn of_node(&self) -> &Watcher {
        &self.watcher
    }
}

impl Stream for LocalWatcher {
    type Item = Result<WatchBatch, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let polled = match &mut this.progress {
            Some(check) => check.poll_next(&mut this.watcher, context),
            None => this.watcher.poll_next_unpin(context),
        };
        let Some(consumer) = &mut this.consumer else {
            return polled;
        };
        let continues = match &polled {
            Poll::Ready(Some(Ok(batch))) => {
                if !batch.is_progress() {
                    consumer.quiet_after = batch.revision;
                }
                true
            }
            Poll::Ready(Some(Err(_)) | None) => false,
            Poll::Pending => {
                let complete = this.watcher.complete();
                complete.is_none_or(|upto| consumer.keep_up(upto, context))
            }
        };
        if !continues {
            this.consumer = None;
        }
        polled
    }
}

/// Saves a position that compaction has overtaken since the last move. Any other position stays: a program may reset
/// the subscription next, and a late move would skip changes that it wants again. A reset cannot go back before the
/// compaction, so this move cannot.
impl Drop for LocalWatcher {
    fn drop(&mut self) {
        if let Some(consumer) = &mut self.consumer {
            let read = Position::before(self.watcher.position().next_revision()).revision();
            let upto = self.watcher.complete().unwrap_or(read);
            consumer.begin_move(upto, ReadView::compact_revision);
        }
    }
}

impl Deref for LocalWatcher {
    type Target = Watcher;

    fn deref(&self) -> &Watcher {
        &self.watcher
    }
}

impl DerefMut for LocalWatcher {
    fn deref_mut(&mut self) -> &mut Watcher {
        &mut self.watcher
    }
}
