//! The task of a mirror: it applies changes to a draft, and publishes the draft at the end of each revision.
//!
//! A watch alone cannot tell that its node has lost the cluster: it only stays silent. So the task also reads the
//! revision of the leader at intervals, and expects to have reached it at the next check. Only a revision that it has
//! reached makes it current, and only as of the time of the question: the process may have been paused since.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use concord_core::ids::Revision;
use concord_core::key::Key;
use concord_core::options::ReadConsistency;
use concord_core::record::Record;
use concord_core::value::Value;
use futures::stream::{self, Stream, StreamExt as _};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::map::Map;
use super::{Item, Mirror, OpenMirror, Proof, Snapshot, State, Status, is_too_large};
use crate::concord::background::{Backoff, is_history_lost};
use crate::concord::{carried, spans};
use crate::error::{Error, ErrorKind};
use crate::limits::{
    MIRROR_CHECK_INTERVAL, MIRROR_CHECK_JITTER_MAX, MIRROR_PROGRESS_INTERVAL, MIRROR_RECORD_BYTES,
    MIRROR_RETRY_PAUSE, MIRROR_TOO_LARGE_PAUSES,
};
use crate::table::Row;
use crate::watch::{WatchBatch, Watcher};

/// Reads the prefix, and starts the task.
pub(super) async fn start<T>(source: OpenMirror<T>) -> Result<Mirror<T>, Error>
where
    T: DeserializeOwned + Send + Sync + 'static,
{
    let began = tokio::time::Instant::now();
    let mut proof = Proof::now();
    let (consistency, status) = match source.starts_stale {
        true => {
            proof.age = source.concord.staleness().await?;
            (ReadConsistency::Eventual, unconfirmed())
        }
        false => (ReadConsistency::Leader, Status::Current),
    };
    let (draft, watcher) = loop {
        match source.load(0, consistency).await {
            Err(error) if is_history_lost(&error) && began.elapsed() < source.concord.request_timeout() => {}
            loaded => break loaded?,
        }
    };
    let first = State {
        snapshot: draft.snapshot.clone(),
        status,
        proof,
    };
    let state = Arc::new(ArcSwap::from_pointee(first));
    let (sender, signal) = watch::channel(());
    let mirror = Mirror {
        state: Arc::clone(&state),
        signal,
        seen: draft.snapshot.changes,
    };
    let publisher = Publisher { state, sender };
    tokio::spawn(spans::untraced(carried(async move {
        tokio::select! {
            biased;
            // A mirror without readers does no more work.
            () = publisher.sender.closed() => {}
            reason = source.run(&publisher, draft, watcher) => {
                source.concord.log_end("a mirror", &source.prefix, &reason);
                publisher.set_status(Status::Ended(reason));
            }
        }
    })));
    Ok(mirror)
}

/// The next state, which may contain a part of a revision.
struct Draft<T> {
    snapshot: Snapshot<T>,
    size_bytes: usize,
}

/// A revision of the leader, and the proof that a mirror has when it reaches that revision.
#[derive(Clone, Copy, Debug)]
struct Target {
    revision: Revision,
    proof: Proof,
}

impl<T: DeserializeOwned + Send + Sync> OpenMirror<T> {
    /// Follows the prefix, and returns why that has ended.
    async fn run(&self, publisher: &Publisher<T>, mut draft: Draft<T>, mut watcher: Watcher) -> Error {
        loop {
            let Err(mut error) = self.follow(publisher, draft, watcher).await;
            let mut pause = MIRROR_RETRY_PAUSE;
            let mut backoff = Backoff::new();
            let proof;
            ((draft, watcher), proof) = loop {
                if self.concord.is_passing(&error) || is_too_large(&error) {
                    self.concord.log_retry("a mirror", &error);
                } else if !is_history_lost(&error) {
                    return error;
                }
                let for_rate = backoff.pause(&self.concord, &error);
                // An outage does not make the values of a mirror above its limit readable again.
                if publisher.state.load().check().is_ok() {
                    publisher.set_status(Status::Stale(error));
                }
                tokio::time::sleep(pause + for_rate).await;
                pause = MIRROR_CHECK_INTERVAL.min(pause * 2);
                let changes = publisher.state.load().snapshot.changes;
                let proof = Proof::now();
                match self.load(changes + 1, ReadConsistency::Leader).await {
                    Ok(loaded) => break (loaded, proof),
                    Err(next) => error = next,
                }
                if is_too_large(&error) {
                    pause = pause.max(proof.asked_at.elapsed() * MIRROR_TOO_LARGE_PAUSES);
                }
            };
            publisher.publish(draft.snapshot.clone(), Status::Current, proof);
        }
    }

    /// Reads the state, and opens a watch directly behind it. The rate of a tenant repeats only the request that it refuses.
    async fn load(&self, changes: u64, consistency: ReadConsistency) -> Result<(Draft<T>, Watcher), Error> {
        let snapshot = Snapshot {
            prefix: self.prefix.as_str().into(),
            items: Map::new(),
            revision: Revision::EMPTY,
            changes,
        };
        let mut draft = Draft {
            snapshot,
            size_bytes: 0,
        };
        let cluster_changes = self.concord.cluster_changes();
        let scan = self.concord.scan().prefix(&self.prefix).consistency(consistency);
        let mut next = Some(scan);
        while let Some(scan) = next {
            let page = self.concord.read_within_rate(|| scan.clone()).await;
            // Checked first, because another cluster rejects the cursor as invalid.
            self.concord.check_cluster(cluster_changes)?;
            let page = page?;
            draft.snapshot.revision = page.revision;
            for record in &page.records {
                self.set(&mut draft, &record.key, Some(record));
            }
            self.check_size(&draft)?;
            next = page.cursor.map(|cursor| scan.behind(cursor));
        }
        // Without `whole`, a key that the caller may no longer read would keep its old value.
        let watch = self.concord.watch().prefix(&self.prefix).whole();
        let watch = watch.from_revision(draft.snapshot.revision.next());
        let watch = watch.progress(MIRROR_PROGRESS_INTERVAL);
        let watcher = self.concord.read_within_rate(|| watch.clone()).await?;
        self.concord.check_cluster(cluster_changes)?;
        Ok((draft, watcher))
    }

    /// Applies the changes of one watch until it fails.
    async fn follow(
        &self,
        publisher: &Publisher<T>,
        mut draft: Draft<T>,
        mut watcher: Watcher,
    ) -> Result<std::convert::Infallible, Error> {
        let mut checks = pin!(self.checks(publisher.time_to_next_check()));
        // The answer to the last check, until the mirror has reached it.
        let mut target: Option<Target> = None;
        // The position of the watch at that check.
        let mut checked = watcher.position();
        loop {
            tokio::select! {
                biased;
                // Checks are rare, and a stream of changes must not delay them.
                Some(check) = checks.next() => {
                    match (&check, target) {
                        (Err(error), _) if !self.concord.is_passing(error) => return Err(error.clone()),
                        (Err(error), _) => {
                            self.concord.log_retry("a mirror", error);
                            publisher.set_status(Status::Stale(error.clone()));
                        }
                        (Ok(next), _) if next.revision < checked.revision() => return Err(went_back(next.revision)),
                        (Ok(_), Some(missed)) => {
                            let message = format!("the mirror has not reached revision {} yet", missed.revision);
                            let behind = Error::new(ErrorKind::NotReady, message);
                            // The server of the watch may have lost the cluster, which another server can reach.
                            if watcher.position() == checked {
                                return Err(behind);
                            }
                            publisher.set_status(Status::Stale(behind));
                        }
                        (Ok(_), None) => {}
                    }
                    target = check.ok();
                    checked = watcher.position();
                }
                batch = watcher.next() => {
                    let batch = batch.unwrap_or_else(|| Err(stopped()))?;
                    self.apply(&mut draft, &batch)?;
                    if batch.is_complete() {
                        draft.snapshot.revision = batch.position.revision();
                        publisher.set_snapshot(draft.snapshot.clone());
                    }
                }
            }
            if let Some(reached) = target.take_if(|target| draft.snapshot.revision >= target.revision) {
                publisher.confirm(reached.proof);
            }
        }
    }

    /// Asks the leader at intervals. They grow while the rate refuses that, so that the tenant's other requests pass.
    fn checks(&self, first_pause: Duration) -> impl Stream<Item = Result<Target, Error>> {
        const FIRST: Backoff = Backoff::between(MIRROR_CHECK_INTERVAL, MIRROR_CHECK_JITTER_MAX);
        stream::unfold((first_pause, FIRST), move |(pause, mut backoff)| async move {
            let check = self.ask_leader(pause).await;
            let mut pause = MIRROR_CHECK_INTERVAL;
            match &check {
                Ok(_) => backoff = FIRST,
                Err(error) => pause += backoff.pause(&self.concord, error),
            }
            Some((check, (pause, backoff)))
        })
    }

    /// Returns the revision of the leader, after a pause.
    async fn ask_leader(&self, pause: Duration) -> Result<Target, Error> {
        tokio::time::sleep(pause).await;
        let proof = Proof::now();
        let scan = self.concord.scan().prefix(&self.prefix).keys_only().limit(1);
        let revision = scan.timeout(MIRROR_CHECK_INTERVAL).await?.revision;
        Ok(Target { revision, proof })
    }

    fn apply(&self, draft: &mut Draft<T>, batch: &WatchBatch) -> Result<(), Error> {
        draft.snapshot.changes += u64::from(!batch.is_progress());
        for event in &batch.events {
            self.set(draft, &event.key, event.record.as_ref());
        }
        self.check_size(draft)
    }

    fn set(&self, draft: &mut Draft<T>, key: &Key, record: Option<&Record>) {
        let item = record.map(|record| Item {
            row: Row::read(&self.prefix, record)
                .inspect_err(|error| tracing::warn!(%error, "a record does not fit the type of its mirror")),
            stored: copy_of(&record.value),
            size_bytes: key.as_bytes().len() + record.bytes().len() + MIRROR_RECORD_BYTES,
        });
        draft.size_bytes += item.as_ref().map_or(0, |item| item.size_bytes);
        // A copy, because the key may share the memory of a whole page.
        let id = key.as_bytes().get(self.prefix.len()..).unwrap_or_default();
        let previous = draft.snapshot.items.set(id.to_vec().into(), item.map(Arc::new));
        draft.size_bytes -= previous.map_or(0, |item| item.size_bytes);
    }

    fn check_size(&self, draft: &Draft<T>) -> Result<(), Error> {
        if draft.size_bytes <= self.bytes_max {
            return Ok(());
        }
        let message = format!(
            "the mirror of `{}` is larger than its limit of {} bytes: raise `bytes_max`, or use a table",
            self.prefix, self.bytes_max
        );
        Err(Error::new(ErrorKind::QuotaExceeded, message))
    }
}

/// Returns a value with memory of its own. The original may share that of a whole page.
fn copy_of(value: &Value) -> Value {
    Value::new(value.format(), value.bytes().to_vec()).unwrap_or_else(|_| value.clone())
}

fn went_back(leader: Revision) -> Error {
    let message =
        format!("the cluster is at the earlier revision {leader}: it was restored or is another cluster");
    Error::new(ErrorKind::FutureRevision, message)
}

fn unconfirmed() -> Status {
    let message = "the mirror has started from the state of its node, and no leader has confirmed that yet";
    Status::Stale(Error::new(ErrorKind::NotReady, message))
}

fn stopped() -> Error {
    Error::new(ErrorKind::ShuttingDown, "the task of the mirror has stopped")
}

/// The only writer of the state that readers see.
struct Publisher<T> {
    state: Arc<ArcSwap<State<T>>>,
    sender: watch::Sender<()>,
}

impl<T> Publisher<T> {
    fn publish(&self, snapshot: Snapshot<T>, status: Status, proof: Proof) {
        self.state.store(Arc::new(State {
            snapshot,
            status,
            proof,
        }));
        self.sender.send_replace(());
    }

    fn set_snapshot(&self, snapshot: Snapshot<T>) {
        let state = self.state.load_full();
        self.publish(snapshot, state.status.clone(), state.proof);
    }

    fn set_status(&self, status: Status) {
        let state = self.state.load_full();
        self.publish(state.snapshot.clone(), status, state.proof);
    }

    fn confirm(&self, proof: Proof) {
        self.publish(self.state.load_full().snapshot.clone(), Status::Current, proof);
    }

    /// A mirror that no leader has confirmed asks at once, and so does one whose read has taken long.
    fn time_to_next_check(&self) -> Duration {
        let state = self.state.load();
        match state.status {
            Status::Current => MIRROR_CHECK_INTERVAL.saturating_sub(state.proof.staleness()),
            Status::Stale(_) | Status::Ended(_) => Duration::ZERO,
        }
    }
}

/// Tells the readers if the runtime has dropped the task, or if the code of `T` has panicked.
impl<T> Drop for Publisher<T> {
    fn drop(&mut self) {
        if !matches!(self.state.load().status, Status::Ended(_)) {
            self.set_status(Status::Ended(stopped()));
        }
    }
}
