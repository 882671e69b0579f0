//! The write-ahead log: entries, votes, truncations and purges as records in one sequence of segment files with one
//! writer.
//!
//! The meaning of entries, the decision when to purge, and snapshots are not part of this module.
//!
//! ```text
//!   openraft ──> LogStore ── queue ──> Writer (one thread) ──> segment files
//!                   │ immediately          │ per round: write, sync once, then all callbacks
//!                   ▼                      ▼
//!                 State: newest entries, positions of the older ones <── LogReader (many)
//! ```
//!
//! - A caller that writes alone can use the writer itself, while the queue is empty: see `shared_writer.rs`.
//! - An entry can be read when `append` returns. It is acknowledged when it is durable (I12).
//! - After a failed write or sync, the log acknowledges nothing more. To continue, the log must be opened again,
//!   which reads what the disk really holds.
//! - While a segment is missing from the directory, requests wait as for a stalled disk.
//! - The vote is durable before `save_vote` returns (I13).
//! - Each segment begins with the vote, the purge position and the last log id. Older segments can therefore be
//!   deleted when their entries are purged.
//! - A torn tail is cut off; any other damage is an error (I18). The reasons are in `recover.rs`, the byte format is
//!   in `docs/internals/log-format.md`.

#[cfg(test)]
mod fuzz;
mod handover;
mod inspect;
mod inventory;
mod preallocator;
mod reader;
mod record;
mod recover;
mod scan;
mod segment;
mod shared_writer;
mod state;
mod store;
#[cfg(test)]
mod tests;
mod verify;
mod writer;

use std::future::poll_fn;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;

use futures::FutureExt as _;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

pub(crate) use handover::Handover;
pub(crate) use inspect::{Survey, survey};
pub(crate) use inventory::{Inventory, owner};
pub(crate) use reader::LogPieces;
pub use reader::LogReader;
pub use store::LogStore;

use crate::deadline_timer::DeadlineTimer;
pub use crate::host::Host;
use crate::limits;
use crate::os::WorkingDirectory;
use crate::ports::{Disk, DiskLock};
use crate::stats::LogStats;
use crate::storage_error::StorageError;
use crate::types::{LogId, LogPosition, Vote};
use preallocator::{Maker, Preallocator};
use shared_writer::{Router, SharedWriter};
use state::Shared;
use writer::{Request, Writer};

/// How long the writer waits for a request before it writes what can wait. The next request usually comes sooner, and
/// then one write stores both.
const REST_AFTER: Duration = Duration::from_millis(5);
/// How often a writer with requests checks whether its lost segments are back.
const LOST_PAUSE: Duration = Duration::from_millis(50);
/// How often a writer in a task checks whether a full disk has space again.
const SPACE_PAUSE: Duration = Duration::from_secs(1);

/// The settings for opening a log.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// The data directory that the log belongs to.
    pub store_id: u128,
    /// Whether the node belongs to a cluster. A missing log is then damage, because a vote would be lost with it
    /// (I13).
    pub expect_existing: bool,
    /// The size at which a segment is closed. A segment for one larger entry may exceed it.
    pub segment_bytes: u64,
    /// The size of the newest entries that stay in memory.
    pub tail_bytes: usize,
    /// Where the blocking work runs.
    pub host: Host,
}

impl LogOptions {
    /// Returns the production settings for the log of a data directory.
    pub const fn new(store_id: u128, segment_bytes: u64) -> Self {
        let tail_bytes = limits::LOG_TAIL_BYTES;
        Self {
            store_id,
            expect_existing: false,
            segment_bytes,
            tail_bytes,
            host: Host::Thread,
        }
    }
}

/// The condition of the log.
#[derive(Clone, Debug)]
pub enum LogHealth {
    /// The log accepts writes.
    Healthy,
    /// There is no space for the next segment. Records that fit into the current segment are still written, so
    /// deletes and compaction can continue. New data should be rejected. The log recovers by itself when space is
    /// available.
    DiskFull(StorageError),
    /// The log has failed, and acknowledges nothing until the process restarts (I12).
    Failed(StorageError),
}

/// Observes the log independently of openraft.
#[derive(Clone, Debug)]
pub struct LogHandle {
    shared: Arc<Shared>,
    health: watch::Receiver<LogHealth>,
    closed: watch::Receiver<()>,
    /// Weak, because the writer ends with [`LogStore`].
    queue: mpsc::WeakSender<Request>,
    router: Arc<Router>,
    writer: Weak<SharedWriter>,
    /// Wakes the writer. It is set when the writer starts.
    waker: Arc<OnceLock<Waker>>,
}

impl LogHandle {
    /// Returns the condition of the log and its future changes.
    pub fn health(&self) -> watch::Receiver<LogHealth> {
        self.health.clone()
    }

    /// Returns whether there is no space for the next segment: see [`LogHealth::DiskFull`]. Takes no lock.
    pub(crate) fn is_full(&self) -> bool {
        self.shared.is_full()
    }

    /// Returns whether the writer waits for space. Only other files can then give it some.
    pub(crate) fn is_blocked(&self) -> bool {
        self.blocked_at_free_bytes().is_some()
    }

    /// Returns the free space at the last attempt of a writer that waits for space.
    pub(crate) fn blocked_at_free_bytes(&self) -> Option<u64> {
        *self.shared.blocked_at_free_bytes.lock()
    }

    /// Calls `measure` while no segment is being created or removed. Blocks.
    pub(crate) fn with_stable_files<T>(&self, measure: impl FnOnce() -> T) -> T {
        let _stable = self.shared.changing_files.lock();
        measure()
    }

    /// Checks that all segments are still in the directory: see [`LogHandle::loss`]. Blocks.
    pub(crate) fn find_segments(&self) -> Result<(), StorageError> {
        self.shared.find_segments()
    }

    /// Returns whether the log has a relative path, and the working directory has changed.
    pub(crate) fn has_left_working_directory(&self) -> bool {
        self.shared.has_left_working_directory()
    }

    /// Returns a segment that was missing at the last check. The log acknowledges nothing until it is back.
    #[inline]
    pub(crate) fn loss(&self) -> Option<PathBuf> {
        self.shared.loss()
    }

    /// Fails the requests that wait for a lost segment or for space, so that consensus can stop.
    pub(crate) fn abandon_waiting(&self) {
        self.shared.note_stopping();
        if self.is_blocked() {
            self.shared.close();
        }
    }

    /// Returns whether a read of entries has found damage.
    pub(crate) fn has_found_damage(&self) -> bool {
        self.shared.has_damage.load(std::sync::atomic::Ordering::Acquire)
    }

    /// Returns the place of the last entry, also if it was purged or the log is closed.
    pub(crate) fn last(&self) -> Option<LogPosition> {
        self.shared.state.lock().carried.last.map(LogPosition::from)
    }

    /// Returns the latest vote and the last entry, if the log has had both.
    pub(crate) fn vote_and_last(&self) -> Option<(Vote, LogId)> {
        let carried = &self.shared.state.lock().carried;
        carried.vote.zip(carried.last)
    }

    /// Returns the log index of the last entry, also if it was purged.
    pub(crate) fn last_index(&self) -> Option<u64> {
        self.shared.state.lock().carried.last.map(|last| last.index)
    }

    /// Returns how long the disk has taken so far for the current write.
    pub(crate) fn busy_for(&self) -> Duration {
        self.shared.busy_for()
    }

    /// Returns how long a write with its sync takes at present. A single slow one does not count.
    pub(crate) fn sync_time(&self) -> Duration {
        self.shared.sync_time()
    }

    /// Reads everything that was written, and returns the first part that cannot be read. Blocks.
    pub(crate) fn verify(&self) -> Result<(), verify::Unreadable> {
        self.shared.verify()
    }

    /// Ends this segment if entries are still written to it, so that it can be deleted when they are purged. Returns the
    /// last of its entries.
    pub(crate) async fn end_segment(&self, number: u64) -> Option<u64> {
        if let Some(queue) = self.queue.upgrade() {
            let (done, ended) = oneshot::channel();
            let sent = self
                .router
                .send(&queue, Request::EndSegment { number, done })
                .await;
            drop(queue);
            if sent.is_ok() {
                // It is dropped when the segment has ended.
                let _ = ended.await;
            }
        }
        let state = self.shared.state.lock();
        state.segments.get(&number).and_then(|kept| kept.last_index)
    }

    /// Calls `append`, and syncs its entry in the calling thread: see [`SharedWriter::write_in_caller`].
    pub(crate) fn write_in_caller(&self, append: &mut dyn FnMut()) -> bool {
        let writer = self.writer.upgrade();
        writer.is_some_and(|writer| writer.write_in_caller(append))
    }

    /// Wakes the log's thread for a request that is about to come. If the thread finds none, it sleeps again.
    pub(crate) fn wake_writer(&self) {
        if let Some(waker) = self.waker.get() {
            waker.wake_by_ref();
        }
    }

    /// Sets how many bytes of the disk must stay free when a segment is created in advance. A snapshot needs this
    /// space to free the log.
    pub(crate) fn keep_free(&self, bytes: u64) {
        self.shared.keep_free(bytes);
    }

    /// Sets the size of the next segments. [`LogOptions::segment_bytes`] limits it.
    pub(crate) fn aim_at(&self, segment_bytes: u64) {
        self.shared.aim_at(segment_bytes);
    }

    /// Returns the size of the next segments.
    #[inline]
    pub(crate) fn aim_bytes(&self) -> u64 {
        self.shared.aim_bytes()
    }

    /// Asks the writer to replace the current and the next segment, if they are far larger than new ones. Returns whether
    /// there is such a segment. It does not wait, so the caller repeats it until the result is `false`.
    pub(crate) fn replace_large_segments(&self) -> bool {
        let largest_bytes = self.shared.used().of.max(self.shared.ready_bytes());
        let is_large = self.shared.is_large(largest_bytes);
        if let Some(queue) = self.queue.upgrade().filter(|_| is_large) {
            drop(self.router.send(&queue, Request::Shrink).now_or_never());
        }
        is_large
    }

    /// Makes a writer in a task try again to create the next segment. It has no thread that would do so.
    pub(crate) fn retry_segment(&self) {
        if let Some(queue) = self.queue.upgrade() {
            drop(self.router.send(&queue, Request::Committed).now_or_never());
        }
    }

    /// Returns the size of all segment files.
    pub(crate) fn files_bytes(&self) -> u64 {
        let state = self.shared.state.lock();
        let in_use: u64 = state.segments.values().map(|kept| kept.segment.bytes).sum();
        in_use + self.shared.ready_bytes()
    }

    /// Returns the size of the segment files that would remain after a purge up to this entry.
    pub(crate) fn uncovered_bytes(&self, upto: u64) -> u64 {
        self.shared.state.lock().uncovered_bytes(upto) + self.shared.ready_bytes()
    }

    /// Does the same as [`LogHandle::purgeable`], but the files that are kept have at most `files_bytes`.
    pub(crate) fn purgeable_beyond(&self, upto: u64, files_bytes: u64) -> Option<u64> {
        self.shared.state.lock().purgeable_beyond(upto, files_bytes)
    }

    /// Reads entries in pieces of bounded size. Blocks.
    pub(crate) fn pieces_blocking(&self, range: std::ops::Range<u64>) -> LogPieces {
        LogReader::new(Arc::clone(&self.shared), Host::Task).pieces_blocking(range)
    }

    /// Returns the counters of the log.
    pub(crate) fn stats(&self) -> &LogStats {
        &self.shared.stats
    }

    /// Returns the size of the records on disk.
    pub(crate) fn kept_bytes(&self) -> u64 {
        self.shared.state.lock().kept_bytes()
    }

    /// Returns the last entry that can be purged. Only segments that end at or before entry `upto` are considered,
    /// and the newest `kept_bytes` of them are kept.
    pub(crate) fn purgeable(&self, upto: u64, kept_bytes: u64) -> Option<u64> {
        self.shared.state.lock().purgeable(upto, kept_bytes)
    }

    /// Keeps the data directory locked until the writer has ended. The writer has a thread of its own, which may still
    /// write when the runtime of the node and all its tasks are gone. Another node would then read an unfinished log.
    pub(crate) fn hold(&self, lock: Arc<dyn DiskLock>) {
        *self.shared.lock.lock() = Some(lock);
    }

    /// Closes the segment files. A deleted file keeps its space while it is open, and clones of this handle can live for
    /// long. The writer must have ended. Only the entries in memory can be read afterwards.
    pub(crate) fn close_files(&self) {
        let segments = std::mem::take(&mut self.shared.state.lock().segments);
        drop(segments);
    }

    /// Waits until the writer has ended. It ends after [`LogStore`] is dropped, when all accepted records are
    /// durable.
    pub async fn closed(&mut self) {
        while self.closed.changed().await.is_ok() {}
    }
}

/// Opens the log in `directory`, creates it if it does not exist, and recovers its content. Blocks. With
/// [`Host::Task`] it must be called inside the runtime.
///
/// # Errors
///
/// Returns [`StorageError::Corrupt`] with file and offset for any damage except a torn tail (I18); nothing was
/// changed in that case. Other errors are [`StorageError::Version`], [`StorageError::Foreign`], [`StorageError::Io`]
/// and [`StorageError::Full`].
pub fn open(
    directory: &Path,
    options: LogOptions,
    disk: Arc<dyn Disk>,
) -> Result<(LogStore, LogHandle), StorageError> {
    let aim_bytes = options.segment_bytes;
    open_for_node(directory, &options, disk, aim_bytes, Handover::new(None, None))
}

/// Opens the log like [`open`], and passes its committed entries on meanwhile. The next segment gets `aim_bytes`.
pub(crate) fn open_for_node(
    directory: &Path,
    options: &LogOptions,
    disk: Arc<dyn Disk>,
    aim_bytes: u64,
    handover: Handover<'_>,
) -> Result<(LogStore, LogHandle), StorageError> {
    let segment_limits = limits::LOG_SEGMENT_BYTES_MIN..=limits::LOG_SEGMENT_BYTES_MAX;
    if !segment_limits.contains(&options.segment_bytes) {
        return Err(StorageError::Misuse {
            what: format!("segments of {} bytes", options.segment_bytes),
        });
    }
    disk.create_dir_all(directory)
        .map_err(|e| StorageError::io("create directory", directory, 0, e))?;
    disk.overwrite_in_place(directory);
    let beginning = LogOptions {
        segment_bytes: options.segment_bytes.min(segment::FIRST_BYTES),
        ..options.clone()
    };
    let mut recovered = recover::recover_with(&disk, directory, &beginning, handover)?;
    recover::repair(&*disk, directory, &recovered)?;
    let state = std::mem::take(&mut recovered.state);
    let mut shared = Shared::new(state);
    shared.working_directory = directory.is_relative().then(WorkingDirectory::current);
    let shared = Arc::new(shared);
    let maker = Maker::new(
        Arc::clone(&disk),
        directory.to_path_buf(),
        options,
        Arc::clone(&shared),
    );
    shared.aim_at(aim_bytes);
    let preallocator = Preallocator::start(options.host, maker, recovered.ready.take())?;
    let writer = Writer::start(recovered, Arc::clone(&shared), preallocator)?;

    let (queue, requests) = mpsc::channel(limits::LOG_QUEUE_REQUESTS);
    let (alive, closed) = watch::channel(());
    let health = shared.health();
    let weak_queue = queue.downgrade();
    let end = WriterEnd {
        shared: Arc::clone(&shared),
        _alive: alive,
    };
    let router = Arc::new(Router::default());
    let writer = Arc::new(SharedWriter::new(writer, Arc::clone(&router), disk));
    let weak_writer = Arc::downgrade(&writer);
    let waker = run_writer(options.host, directory, writer, requests, end)?;
    let reader = LogReader::new(Arc::clone(&shared), options.host);
    Ok((
        LogStore {
            reader,
            queue,
            router: Arc::clone(&router),
            ticket: 0,
        },
        LogHandle {
            shared,
            health,
            closed,
            queue: weak_queue,
            router,
            writer: weak_writer,
            waker,
        },
    ))
}

/// Reports the end of the writer when it is dropped.
struct WriterEnd {
    shared: Arc<Shared>,
    _alive: watch::Sender<()>,
}

impl Drop for WriterEnd {
    fn drop(&mut self) {
        // Before `_alive` is dropped, because a task that waits for the end can then open the directory again.
        self.shared.lock.lock().take();
    }
}

/// Runs the writer, and returns its waker. `end` is dropped when the writer has ended.
fn run_writer(
    host: Host,
    directory: &Path,
    writer: Arc<SharedWriter>,
    queue: mpsc::Receiver<Request>,
    end: WriterEnd,
) -> Result<Arc<OnceLock<Waker>>, StorageError> {
    let waker = Arc::new(OnceLock::new());
    let own_waker = Arc::clone(&waker);
    let run = async move {
        let current = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        own_waker.get_or_init(|| current);
        write_requests(host, &end.shared, writer, queue).await;
        drop(end);
    };
    if host == Host::Task {
        tokio::spawn(run);
        return Ok(waker);
    }
    let failed = |error| StorageError::io("start a thread for", directory, 0, error);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    let runtime = runtime.map_err(failed)?;
    std::thread::Builder::new()
        .name("concord-log".to_owned())
        .spawn(move || runtime.block_on(run))
        .map_err(failed)?;
    Ok(waker)
}

/// Gives the writer all requests that have arrived, until the queue is closed.
async fn write_requests(
    host: Host,
    shared: &Shared,
    writer: Arc<SharedWriter>,
    mut queue: mpsc::Receiver<Request>,
) {
    let mut requests = Vec::with_capacity(limits::LOG_QUEUE_REQUESTS);
    let mut rest = DeadlineTimer::default();
    loop {
        let next = queue.recv_many(&mut requests, limits::LOG_QUEUE_REQUESTS);
        let soon = match host {
            Host::Thread => before_rest(next, &mut rest).await,
            // The runtime of the caller may have no timers.
            Host::Task => next.now_or_never(),
        };
        let is_closed = match soon {
            Some(received) => received == 0,
            None if !writer.rest() => continue,
            // A round without requests gives these answers.
            None if writer.owes_answers() => false,
            None => queue.recv_many(&mut requests, limits::LOG_QUEUE_REQUESTS).await == 0,
        };
        if is_closed {
            return writer.finish();
        }
        if host == Host::Task {
            let is_synced =
                |request: &Request| !matches!(request, Request::Committed | Request::Truncate { .. });
            let syncs = requests.iter().any(is_synced);
            wait_for_simulated_disk(shared, writer.disk(), syncs).await;
            // A thread would block until the disk has space.
            while !writer.has_space_for(&requests) && !shared.is_closing() {
                tokio::time::sleep(SPACE_PAUSE).await;
                writer.retry_segment();
            }
        }
        wait_for_lost_segments(shared).await;
        let gather = |requests: &mut Vec<Request>| {
            let room = limits::LOG_QUEUE_REQUESTS - requests.len();
            requests.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(room));
        };
        if !writer.drain(&mut requests, gather) {
            return;
        }
    }
}

/// I12: waits while the next start would not find what is written now. The log fails if it is closed meanwhile.
async fn wait_for_lost_segments(shared: &Shared) {
    while let Err(missing) = shared.check_segments() {
        if shared.is_closing() {
            return shared.fail(missing);
        }
        shared.note_busy(true);
        tokio::time::sleep(LOST_PAUSE).await;
        // After an error, the segment still counts as lost.
        drop(shared.find_segments());
    }
}

/// Waits for as long as a simulated disk would block the writer. Such a disk cannot block the runtime.
async fn wait_for_simulated_disk(shared: &Shared, disk: &dyn Disk, syncs: bool) {
    shared.note_busy(true);
    while disk.is_stalled() {
        tokio::time::sleep(REST_AFTER).await;
    }
    let delay = disk.sync_delay();
    if syncs && !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
}

/// Waits for the next requests, for at most [`REST_AFTER`].
///
/// The last answers may have run tasks of consensus. Those that have yielded must not wait for the next sync, so the
/// runtime of this thread always gets to wake them first.
async fn before_rest(next: impl Future<Output = usize>, timer: &mut DeadlineTimer) -> Option<usize> {
    let mut has_waited = false;
    let rest = async {
        has_waited = true;
        timer.at(Some(Instant::now() + REST_AFTER)).await;
    };
    let received = tokio::select! {
        biased; // a request makes the rest unnecessary
        received = next => Some(received),
        () = rest => None,
    };
    if !has_waited {
        tokio::task::yield_now().await;
    }
    received
}
