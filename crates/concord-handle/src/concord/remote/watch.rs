//! A watch on a server, which continues on another one behind the last batch that has arrived.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use concord_core::mutant;
use concord_core::options::ReadPlan;
use concord_core::wire::Wire as _;
use concord_query::watch::{Position, WatchBatch, WatcherStatus};
use concord_remote::{Answers, Calls, Effect};
use futures::stream::{self, BoxStream, Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Remote, decode};
use crate::concord::background::Backoff;
use crate::concord::call::{ORDERED_WATCH, WATCH};
use crate::concord::watcher::{Orders, Source, WatchRequest};
use crate::concord::{Backend, Concord};
use crate::error::{Error, ErrorKind};
use crate::limits::{
    REMOTE_WATCH_HEARTBEAT, REMOTE_WATCH_PAUSE, REMOTE_WATCH_SILENCE_MAX, REQUEST_TIMEOUT_MAX,
};

/// The batches of a watch, without the heartbeats that the caller has not asked for.
pub(in crate::concord) struct RemoteWatcher {
    /// In a mutex only so that a watcher is `Sync`.
    batches: Mutex<BoxStream<'static, Result<WatchBatch, Error>>>,
    start: Position,
    position: Position,
    progress: Option<Duration>,
    opened_at: Instant,
    delivered_at: Instant,
    status: WatcherStatus,
}

/// A watch and its current connection.
struct Following {
    concord: Concord,
    calls: Calls,
    /// Tells the cluster to which the position of the request belongs.
    cluster_changes: u64,
    plan: ReadPlan,
    request: WatchRequest,
    orders: Orders,
    /// The answers of the connection, and whether its batches have orders.
    answers: Option<(Answers, Orders)>,
}

impl Remote {
    pub(in crate::concord) async fn watch(
        &self,
        plan: ReadPlan,
        request: WatchRequest,
        orders: Orders,
    ) -> Result<RemoteWatcher, Error> {
        let mut status = WatcherStatus::default();
        status.selector = match &request.source {
            Source::Keys { filter, .. } => filter.selector.to_string(),
            Source::Subscription(name) => format!("subscription {name}"),
        };
        let progress = request.progress;
        let mut following = Following {
            concord: Concord(Backend::Remote(self.clone())),
            calls: self.calls.clone(),
            cluster_changes: self.calls.cluster_changes(),
            plan,
            request,
            orders,
            answers: None,
        };
        let mut start = following.open().await;
        // A watch without a position can begin in the cluster that it has just discovered.
        if following.request.after.is_none() && following.cluster_changes != self.calls.cluster_changes() {
            following.cluster_changes = self.calls.cluster_changes();
            start = following.open().await;
        }
        let start = start?;
        let batches = stream::try_unfold(following, |mut following| async move {
            Ok(Some((following.next().await?, following)))
        });
        Ok(RemoteWatcher {
            batches: Mutex::new(batches.boxed()),
            start,
            position: start,
            progress,
            opened_at: Instant::now(),
            delivered_at: Instant::now(),
            status,
        })
    }
}

impl Following {
    /// Opens the watch on a server, and returns the position after which it begins.
    async fn open(&mut self) -> Result<Position, Error> {
        let opened = self.open_with(self.orders).await;
        let is_unknown = opened
            .as_ref()
            .is_err_and(|error| error.kind() == ErrorKind::Unsupported);
        if is_unknown && self.orders == Orders::Sent {
            // The owner of a shared directory may have an older release than its guest.
            return self.open_with(Orders::Omitted).await;
        }
        opened
    }

    async fn open_with(&mut self, orders: Orders) -> Result<Position, Error> {
        let number = match orders {
            Orders::Sent => ORDERED_WATCH,
            Orders::Omitted => WATCH,
        };
        let plan = (
            self.plan.consistency,
            (self.plan.min_revision, self.plan.max_staleness),
        );
        let call = (number, (plan, self.request.clone())).to_wire();
        let (start, answers) = self.calls.open(call, self.plan.timeout).await?;
        self.calls.check_cluster(self.cluster_changes)?;
        let start = decode(&start, Effect::Reads)?;
        self.request.after = Some(start);
        self.answers = Some((answers, orders));
        Ok(start)
    }

    /// The position moves only with a batch that is returned, so that no change is missed or repeated.
    async fn next(&mut self) -> Result<WatchBatch, Error> {
        let mut silence = REMOTE_WATCH_SILENCE_MAX;
        // Another server has the same changes, so the first retry does not wait.
        let mut pause = Duration::ZERO;
        let mut backoff = Backoff::new();
        loop {
            let began = Instant::now();
            let failure = match &mut self.answers {
                Some((answers, orders)) => match answers.next(silence).await {
                    Ok(answer) => {
                        let batch = batch_of(&answer, *orders)?;
                        if mutant!("resumed-watch-repeats-a-batch") && !batch.events.is_empty() {
                            self.request.after = Some(Position::before(batch.revision));
                            return Ok(batch);
                        }
                        self.request.after = Some(batch.position);
                        return Ok(batch);
                    }
                    Err(failure) => failure,
                },
                None => match self.open().await {
                    Ok(_) => continue,
                    Err(failure) => failure,
                },
            };
            if mutant!("resumed-watch-starts-at-the-present") {
                self.request.after = None;
            }
            // A large batch on a slow network looks like silence. It gets more time, so that it arrives in the end.
            if self.answers.take().is_some() && began.elapsed() >= silence {
                silence = (silence * 2).min(REQUEST_TIMEOUT_MAX);
            }
            pause += backoff.pause(&self.concord, &failure);
            self.concord.retry_after("a watch", failure, pause).await?;
            pause = REMOTE_WATCH_PAUSE;
        }
    }
}

fn batch_of(answer: &Bytes, orders: Orders) -> Result<WatchBatch, Error> {
    match orders {
        Orders::Omitted => decode(answer, Effect::Reads),
        Orders::Sent => {
            let (batch, orders): (WatchBatch, Vec<u32>) = decode(answer, Effect::Reads)?;
            Ok(WatchBatch { orders, ..batch })
        }
    }
}

impl RemoteWatcher {
    pub(in crate::concord) const fn position(&self) -> Position {
        self.position
    }

    pub(in crate::concord) const fn start(&self) -> Position {
        self.start
    }

    pub(in crate::concord) fn status(&self) -> WatcherStatus {
        let mut status = self.status.clone();
        status.open_for = self.opened_at.elapsed();
        status.revision = self.position.revision();
        status
    }

    /// Returns whether the caller has asked for a batch without events now.
    fn is_progress_due(&self) -> bool {
        let is_due = |interval| interval <= REMOTE_WATCH_HEARTBEAT || self.delivered_at.elapsed() >= interval;
        self.progress.is_some_and(is_due)
    }

    fn note(&mut self, batch: &WatchBatch) {
        for event in &batch.events {
            let values = event
                .record
                .iter()
                .chain(&event.previous)
                .map(|record| record.value.bytes().len());
            let bytes = values.sum::<usize>() + event.key.as_bytes().len();
            self.status.events += 1;
            self.status.bytes += u64::try_from(bytes).unwrap_or_default();
        }
        self.delivered_at = Instant::now();
    }
}

impl Stream for RemoteWatcher {
    type Item = Result<WatchBatch, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            let batch = match ready!(self.batches.get_mut().poll_next_unpin(context)) {
                Some(Ok(batch)) => batch,
                ended => return Poll::Ready(ended),
            };
            self.position = batch.position;
            if !batch.events.is_empty() || self.is_progress_due() {
                self.note(&batch);
                return Poll::Ready(Some(Ok(batch)));
            }
        }
    }
}

impl fmt::Debug for RemoteWatcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watcher")
            .field("selector", &self.status.selector)
            .field("position", &self.position)
            .finish_non_exhaustive()
    }
}
