//! Keeps a snapshot current with one watch for each prefix. A change costs no request.
//!
//! Separate watches arrive at different times. So a change waits until every watch has passed its revision, which an idle watch
//! reports at intervals. The snapshot is thus always the state of one revision.

use std::collections::VecDeque;
use std::future::pending;
use std::time::Duration;

use concord_kv::watch::WatchBatch;
use concord_kv::{Concord, Error, ErrorKind, Key, Revision, Value};
use futures::StreamExt as _;
use futures::stream::{self, LocalBoxStream, SelectAll};
use tokio::time::{Instant, sleep_until};

use super::source::{SETTINGS_BYTES_MAX, Snapshot, Source, bytes_of};
use crate::commands::data::rate::Retry;
use crate::error::CliError;

/// How often an idle watch reports its revision, and so how long a change of another prefix waits at most.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// Why a wait has ended.
pub(super) enum Wake {
    /// The snapshot has changed.
    Changed,
    /// The time has come.
    Due,
    /// The snapshot must be read again, as after a restore or a loss of rights.
    Ended,
}

/// A write or a removal that other watches have not passed yet.
struct Change {
    revision: Revision,
    key: Key,
    value: Option<Value>,
}

/// What the watch of one layer has delivered.
struct Feed {
    /// It has delivered all changes up to this revision.
    reached: Revision,
    waiting: VecDeque<Change>,
}

pub(super) struct Follower {
    snapshot: Snapshot,
    /// Tells the cluster that the snapshot is from.
    cluster_changes: u64,
    /// One for each layer whose watch is open.
    feeds: Vec<Feed>,
    /// The batches of all watches with their layers. `None`: a watch has ended.
    batches: SelectAll<LocalBoxStream<'static, Option<(usize, WatchBatch)>>>,
    /// The size of all waiting changes.
    waiting_bytes: usize,
}

impl Follower {
    pub(super) fn new(db: &Concord, snapshot: Snapshot) -> Self {
        Self {
            snapshot,
            cluster_changes: db.cluster_changes(),
            feeds: Vec::new(),
            batches: SelectAll::new(),
            waiting_bytes: 0,
        }
    }

    pub(super) const fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Opens the watches that are not open yet. Returns `false` if the history does not continue the snapshot.
    pub(super) async fn open(&mut self, db: &Concord, source: &Source) -> Result<bool, CliError> {
        match self.open_all(db, source).await {
            Ok(()) => Ok(true),
            Err(error) if matches!(error.kind(), ErrorKind::Compacted | ErrorKind::FutureRevision) => {
                Ok(false)
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn open_all(&mut self, db: &Concord, source: &Source) -> Result<(), Error> {
        let reached = self.snapshot.revision;
        for (number, layer) in self.snapshot.layers.iter().enumerate().skip(self.feeds.len()) {
            let mut watch = match source {
                Source::Prefixes(_) => db.watch().prefix(&layer.prefix.text),
                Source::Key(key) => db.watch().key(key.as_bytes()),
            };
            if self.snapshot.layers.len() > 1 {
                watch = watch.progress(PROGRESS_INTERVAL);
            }
            // Without `whole`, a key that the token may no longer read would keep its old value.
            let watch = watch.whole().from_revision(reached.next());
            let watcher = Retry::per_request(db).send(|| watch.clone()).await?;
            let batches = watcher.map(move |batch| Some((number, batch.ok()?)));
            self.batches
                .push(batches.chain(stream::iter([None])).boxed_local());
            let waiting = VecDeque::new();
            self.feeds.push(Feed { reached, waiting });
        }
        db.check_cluster(self.cluster_changes)
    }

    /// Waits for a change, and collects further ones until `not_before`. Without a change, it waits until `due`.
    pub(super) async fn wait(&mut self, not_before: Instant, due: Option<Instant>) -> Wake {
        let mut wake = Wake::Due;
        let mut until = due;
        loop {
            let next = tokio::select! {
                biased;
                // A stream of changes must not delay the file.
                () = reaches(until) => return wake,
                next = self.batches.next() => next.flatten(),
            };
            let Some((layer, batch)) = next else {
                return Wake::Ended;
            };
            self.add(layer, &batch);
            let has_changed = self.advance();
            // The next read reports settings that are too large.
            if self.waiting_bytes > SETTINGS_BYTES_MAX || (has_changed && self.snapshot.is_too_large()) {
                return Wake::Ended;
            }
            if has_changed {
                wake = Wake::Changed;
                until = Some(not_before);
            }
        }
    }

    fn add(&mut self, layer: usize, batch: &WatchBatch) {
        let Some(feed) = self.feeds.get_mut(layer) else {
            return;
        };
        for event in &batch.events {
            // Copies, because a key and its value share the memory of their whole batch.
            let key = Key::copy_of(event.key.as_bytes()).unwrap_or_else(|_| event.key.clone());
            let value = event.record.as_ref().map(|record| copy_of(&record.value));
            self.waiting_bytes += bytes_of(&key, value.as_ref());
            let revision = event.revision;
            feed.waiting.push_back(Change { revision, key, value });
        }
        if batch.is_complete() {
            feed.reached = batch.position.revision();
        }
    }

    /// Applies the changes that all watches have passed. Returns whether there were any.
    fn advance(&mut self) -> bool {
        let Some(reached) = self.feeds.iter().map(|feed| feed.reached).min() else {
            return false;
        };
        let mut has_changed = false;
        for (feed, layer) in self.feeds.iter_mut().zip(&mut self.snapshot.layers) {
            while let Some(Change { revision, key, value }) =
                feed.waiting.pop_front_if(|change| change.revision <= reached)
            {
                self.waiting_bytes -= bytes_of(&key, value.as_ref());
                self.snapshot.revision = self.snapshot.revision.max(revision);
                match value {
                    Some(value) => layer.records.insert(key, value),
                    None => layer.records.remove(&key),
                };
                has_changed = true;
            }
        }
        has_changed
    }
}

/// Waits until a time. Without one, it never returns.
pub(super) async fn reaches(time: Option<Instant>) {
    match time {
        Some(time) if time <= Instant::now() => {}
        Some(time) => sleep_until(time).await,
        None => pending().await,
    }
}

fn copy_of(value: &Value) -> Value {
    Value::new(value.format(), value.bytes().to_vec()).unwrap_or_else(|_| value.clone())
}
