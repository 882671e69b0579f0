//! An open watch, on the node of this process or on a server.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use concord_core::options::ReadPlan;
use concord_core::subscription::SubscriptionName;
use concord_query::watch::{Filter, Position, WatchBatch, WatchEvent, WatcherStatus};
use futures::Stream;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};

use super::operation::Operation;
use super::unfinished::Deliveries;
use super::{Concord, by_backend, spans};
use crate::error::Error;

/// What a watch reports, and from where on.
#[derive(Clone, Debug)]
pub(super) struct WatchRequest {
    pub(super) source: Source,
    pub(super) with_previous: bool,
    pub(super) after: Option<Position>,
    pub(super) progress: Option<Duration>,
}

/// What selects the changes of a watch.
#[derive(Clone, Debug)]
pub(super) enum Source {
    Keys {
        filter: Filter,
        is_whole: bool,
        waits_for_start: bool,
    },
    Subscription(SubscriptionName),
}

/// Whether a server sends the order of each event within its revision. The node of this process always has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Orders {
    Sent,
    Omitted,
}

concord_core::wire_structs! {
    WatchRequest { source, with_previous, after, progress }
}

concord_core::wire_enums! {
    Source { 0 Keys { filter, is_whole, waits_for_start }, 1 Subscription(name) }
}

/// Receives the changes of the watched keys in the order of their revisions, each exactly once: see
/// [`Concord::watch`].
///
/// A stream of [`WatchBatch`]es, which ends after its first error. It holds at most one page of events, however far
/// behind it is. Dropping one of its futures loses no events. If its server fails, the watcher of a remote handle
/// continues on another one, and waits while none answers.
pub struct Watcher(Open, Option<Deliveries>);

#[cfg_attr(
    feature = "embedded",
    expect(clippy::large_enum_variant, reason = "a local watcher needs no box")
)]
enum Open {
    #[cfg(feature = "embedded")]
    Local(super::local::consumer::LocalWatcher),
    Remote(super::remote::RemoteWatcher),
}

/// Uses the watcher of either kind.
macro_rules! either {
    ($open:expr, $watcher:ident => $with:expr) => {
        match $open {
            #[cfg(feature = "embedded")]
            Open::Local($watcher) => $with,
            Open::Remote($watcher) => $with,
        }
    };
}

impl Watcher {
    pub(super) fn open(
        concord: &Concord,
        plan: ReadPlan,
        request: WatchRequest,
        orders: Orders,
    ) -> Operation<'_, Result<Self, Error>> {
        let opening = Operation::waiting(async move {
            let deliveries = match &request.source {
                Source::Subscription(name) => Some(concord.background().unfinished.deliveries(name.clone())),
                Source::Keys { .. } => None,
            };
            let open = by_backend! { concord.answering(),
                local => Open::Local(local.watch(plan, request).await?),
                remote => Open::Remote(remote.watch(plan, request, orders).await?),
            };
            Ok(Self(open, deliveries))
        });
        spans::around(spans::is_on().then_some("watch"), opening)
    }

    /// Returns the position after all delivered events. Another watcher can continue from there with
    /// [`Watch::after`](crate::watch::Watch::after).
    pub fn position(&self) -> Position {
        either!(&self.0, watcher => watcher.position())
    }

    /// Returns the position after which this watcher began. The node may not have reached it yet.
    pub fn start(&self) -> Position {
        either!(&self.0, watcher => watcher.start())
    }

    /// Returns the status of this watcher, for operators. On a remote handle, its id and its lag are 0.
    pub fn status(&self) -> WatcherStatus {
        either!(&self.0, watcher => watcher.status())
    }

    /// Returns the next batch, or `None` after an error. Dropping the future early loses no events.
    pub async fn next(&mut self) -> Option<Result<WatchBatch, Error>> {
        std::future::poll_fn(|context| self.poll_next_unpin(context)).await
    }

    /// Converts the watcher to a stream of single events, without progress notifications.
    pub fn events(self) -> impl Stream<Item = Result<WatchEvent, Error>> + Send {
        let deliveries = self.1.clone();
        let split = move |batch: WatchBatch| {
            let deliveries = deliveries.clone();
            // The program has a revision only with its last event.
            let last = batch.is_complete().then_some(batch.events.len());
            stream::iter((1..).zip(batch.events).map(move |(number, event)| {
                if let Some(deliveries) = &deliveries {
                    deliveries.note(event.revision, last == Some(number));
                }
                Ok(event)
            }))
        };
        self.map_ok(split).try_flatten()
    }
}

/// For interfaces: see the watcher of `concord-node`.
#[cfg(feature = "embedded")]
#[doc(hidden)]
impl Watcher {
    pub fn complete(&self) -> Option<concord_core::Revision> {
        self.local()?.complete()
    }

    pub fn routed(&self, revision: concord_core::Revision) -> impl Future<Output = ()> + Send + use<> {
        let routed = self.local().map(|watcher| watcher.routed(revision));
        async move {
            futures::future::OptionFuture::from(routed)
                .await
                .unwrap_or_default()
        }
    }

    pub fn waits_for_memory(&self) -> bool {
        self.local()
            .is_some_and(concord_node::watch::Watcher::waits_for_memory)
    }

    pub fn send_to_client(&mut self) {
        // All clients of an interface share its handle, which cannot know what each of them has processed.
        self.1 = None;
        match &mut self.0 {
            Open::Local(watcher) => watcher.send_to_client(),
            Open::Remote(_) => {}
        }
    }

    pub fn poll_batch(
        &mut self,
        context: &mut Context<'_>,
        may_wait: bool,
    ) -> Poll<Option<Result<WatchBatch, Error>>> {
        match &mut self.0 {
            Open::Local(watcher) => watcher.poll_batch(context, may_wait),
            Open::Remote(watcher) => watcher.poll_next_unpin(context),
        }
    }

    pub(crate) const fn local(&self) -> Option<&concord_node::watch::Watcher> {
        match &self.0 {
            Open::Local(watcher) => Some(watcher.of_node()),
            Open::Remote(_) => None,
        }
    }
}

impl Stream for Watcher {
    type Item = Result<WatchBatch, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let polled = either!(&mut self.0, watcher => watcher.poll_next_unpin(context));
        if let (Poll::Ready(Some(Ok(batch))), Some(deliveries)) = (&polled, &self.1) {
            deliveries.note(batch.revision, batch.is_complete());
        }
        polled
    }
}

impl fmt::Debug for Watcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        either!(&self.0, watcher => watcher.fmt(f))
    }
}
