//! The index of the archive: the history of the store, continued into files that are sorted by key.
//!
//! ```text
//!   older ── file ── file ── file ── run ── run ── history in the store ── present
//!            in the archive          in memory
//! ```
//!
//! A read begins at the present and goes back, so it needs every change in between. It never guesses: without them, the
//! caller replays the archive (`super::past`). Not here: the format (`concord_raft::archive::index`), and authorization.

mod chain;
mod queries;
mod repair;
mod runs;
mod updater;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use concord_core::ids::{Revision, Timestamp};
use concord_core::key::{Key, KeyRange};
use concord_core::view::{Direction, HistoryRequest, ReadView, RevisionsPage};
use concord_raft::archive::{Archive, Catalog};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout};

use self::chain::{Chain, Failure};
use super::past::Dated;
use super::{Past, Progress};
use crate::error::Error;
use crate::memory::budget::Reserved;

/// The number of undos that read the index at once. As many other reads run beside them.
const READS_AT_ONCE: usize = 2;
/// How long the state of a range stays in memory, for the next page or batch.
const RANGE_KEPT_FOR: Duration = Duration::from_secs(10);
/// How long the index waits for the writer.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a read that can do without the archive waits for a listing. After a wait in vain, a tenth of it.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The keys that a read of the past needs.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Scope {
    /// These keys.
    Keys(Vec<Key>),
    /// The keys of these ranges, which are in order and do not overlap.
    Ranges(Vec<KeyRange>),
    /// The keys of this range that have changed after this revision, with those changes.
    Changed(KeyRange, Revision),
}

impl Scope {
    /// Returns the oldest revision that a read of this scope at `newest` needs.
    pub const fn oldest(&self, newest: Revision) -> Revision {
        match self {
            Self::Changed(_, after) => *after,
            Self::Keys(_) | Self::Ranges(_) => newest,
        }
    }
}

/// Why the past is read. An undo does not wait in the queue of other reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    /// To answer a client.
    Read,
    /// To plan a rollback or a revert.
    Undo,
}

/// A view of the past, with its part of the memory budget. Only the keys of its [`Scope`] may be read.
#[derive(Clone, Debug)]
pub struct Earlier {
    view: ReadView,
    _memory: Option<Arc<Mutex<Reserved>>>,
}

impl Earlier {
    pub(super) fn new(view: ReadView, memory: Arc<Mutex<Reserved>>) -> Self {
        Self {
            view,
            _memory: Some(memory),
        }
    }

    /// Returns this view without the history before a revision.
    #[must_use]
    pub fn since(self, oldest: Revision) -> Self {
        Self {
            view: self.view.since(oldest),
            ..self
        }
    }
}

impl From<ReadView> for Earlier {
    fn from(view: ReadView) -> Self {
        Self { view, _memory: None }
    }
}

impl Deref for Earlier {
    type Target = ReadView;

    fn deref(&self) -> &ReadView {
        &self.view
    }
}

/// What a node knows of the index.
pub(super) struct Index {
    keep: Duration,
    runs: Mutex<runs::Runs>,
    /// Tells of a complete run.
    sealed: Notify,
    /// Allows one writer of runs at a time.
    storing: Mutex<()>,
    reads: Arc<Semaphore>,
    undos: Arc<Semaphore>,
    /// The last state of ranges that was read, and its last use.
    kept: Mutex<Option<(Vec<KeyRange>, Earlier, Instant)>>,
    /// The oldest revision of the archive at the last listing, or 0.
    oldest: AtomicU64,
    /// Whether a client has used `oldest` since.
    wants_listing: AtomicBool,
    /// Whether the writer should compare the archive with the log now.
    wants_look: AtomicBool,
    /// Whether this node has missed changes since the last repair.
    may_have_hole: AtomicBool,
    /// The reads that the index has answered.
    answers: AtomicU64,
    /// The reads that have asked for a replay.
    pub(super) replays: AtomicU64,
    /// The reads that have learned which files there are.
    listings: AtomicU64,
    /// Whether a read has given up waiting for a listing, and none has come since.
    is_silent: AtomicBool,
    /// The last time that a replay has looked for, and its revision.
    pub(super) replayed_time: Mutex<Option<(Timestamp, Revision)>>,
    /// Replays for other purposes wait here, so that at most one is ahead of an undo.
    pub(super) replay_queue: tokio::sync::Mutex<()>,
}

impl Index {
    pub(super) fn new(keep: Duration) -> Self {
        Self {
            keep,
            runs: Mutex::default(),
            sealed: Notify::new(),
            storing: Mutex::default(),
            reads: Arc::new(Semaphore::new(READS_AT_ONCE)),
            undos: Arc::new(Semaphore::new(READS_AT_ONCE)),
            kept: Mutex::default(),
            oldest: AtomicU64::new(0),
            wants_listing: AtomicBool::new(true),
            wants_look: AtomicBool::new(false),
            may_have_hole: AtomicBool::new(true),
            answers: AtomicU64::new(0),
            replays: AtomicU64::new(0),
            listings: AtomicU64::new(0),
            is_silent: AtomicBool::new(false),
            replayed_time: Mutex::default(),
            replay_queue: tokio::sync::Mutex::default(),
        }
    }

    /// Returns whether the archive need no longer keep what happened at a time.
    fn is_too_old(&self, time: Option<Timestamp>, now: Timestamp) -> bool {
        time.is_none_or(|time| Duration::from_millis(now.since(time).get()) > self.keep)
    }

    pub(super) fn wish_to_look(&self) {
        self.wants_look.store(true, Relaxed);
    }

    pub(super) fn take_wish_to_look(&self) -> bool {
        self.wants_look.swap(false, Relaxed)
    }

    /// Returns the kept state, if it has these ranges at this revision.
    fn kept(&self, scope: &Scope, revision: Revision) -> Option<Earlier> {
        let (mut kept, Scope::Ranges(wanted)) = (self.kept.lock(), scope) else {
            return None;
        };
        let (ranges, state, used) = kept.as_mut()?;
        let has = |wanted: &KeyRange| ranges.iter().any(|range| range.intersection(wanted) == *wanted);
        (state.revision() == revision && wanted.iter().all(has)).then(|| {
            *used = Instant::now();
            state.clone()
        })
    }

    /// Removes the kept state if it is unused, or if its memory is wanted.
    pub(super) fn take_kept(&self, is_wanted: bool) -> Option<Earlier> {
        let unused = self
            .kept
            .lock()
            .take_if(|(_, _, used)| is_wanted || used.elapsed() >= RANGE_KEPT_FOR);
        unused.map(|(_, state, _)| state)
    }
}

/// These reads continue the history of `present`. Their errors are those of [`Past::view_at`].
#[doc(hidden)]
impl Past {
    /// Returns the numbers of reads that the index has answered, and of those that needed a replay.
    pub fn reads(&self) -> (u64, u64) {
        (
            self.0.index.answers.load(Relaxed),
            self.0.index.replays.load(Relaxed),
        )
    }

    /// Returns a revision before which the archive has none. Does not wait for the archive.
    pub fn known_oldest(&self) -> Revision {
        self.0.index.wants_listing.store(true, Relaxed);
        Revision::new(self.0.index.oldest.load(Relaxed)).max(Revision::EMPTY)
    }

    /// Ends if the archive does not answer a read that begins now.
    pub async fn silence(&self) {
        let index = &self.0.index;
        let before = index.listings.load(Relaxed);
        tokio::time::sleep(SILENCE_MAX / if index.is_silent.load(Relaxed) { 10 } else { 1 }).await;
        if index.listings.load(Relaxed) != before {
            std::future::pending::<()>().await;
        }
        index.is_silent.store(true, Relaxed);
    }

    /// Returns some keys as they were at a revision.
    pub async fn state(
        &self,
        present: &ReadView,
        scope: Scope,
        revision: Revision,
        purpose: Purpose,
    ) -> Result<Earlier, Error> {
        if let Some(kept) = self.0.index.kept(&scope, revision) {
            return Ok(kept);
        }
        let oldest = scope.oldest(revision);
        // The time of the oldest revision is in its own changes.
        let after = Revision::new(oldest.get().saturating_sub(1)).max(Revision::EMPTY);
        // The result is kept here, so that a caller who has given up finds it at the next attempt.
        let read = move |chain: &Chain<'_>| {
            let Scope::Ranges(ranges) = &scope else {
                return chain.state(&scope, oldest, revision);
            };
            let index = &chain.past.0.index;
            drop(index.take_kept(true));
            let state = chain.state(&scope, oldest, revision)?;
            *index.kept.lock() = Some((ranges.clone(), state.clone(), Instant::now()));
            Ok(state)
        };
        match self
            .indexed(present, (after, revision), purpose, Box::new(read))
            .await?
        {
            Some(state) => Ok(state),
            None => self.replayed(revision, purpose).await,
        }
    }

    /// Returns the revision that was current at a time before the history of `present`.
    pub async fn revision_before(
        &self,
        present: &ReadView,
        at: Timestamp,
        purpose: Purpose,
    ) -> Result<Revision, Error> {
        let read = Box::new(move |chain: &Chain<'_>| chain.revision_at(at));
        match self
            .indexed(present, (Revision::EMPTY, Revision::EMPTY), purpose, read)
            .await?
        {
            Some(revision) => Ok(revision),
            None => self.replayed_revision(at, purpose).await,
        }
    }

    /// Returns a page of the versions of a key up to the oldest revision of `present`.
    pub async fn history(&self, present: &ReadView, request: &HistoryRequest) -> Result<Vec<Dated>, Error> {
        let (asked, mut rest) = (request.clone(), request.clone());
        let oldest = request
            .after
            .filter(|_| request.direction == Direction::Ascending)
            .unwrap_or(Revision::EMPTY);
        let read = Box::new(move |chain: &Chain<'_>| chain.versions(&asked));
        let found = self
            .indexed(present, (oldest, Revision::EMPTY), Purpose::Read, read)
            .await?;
        let (mut versions, unread) = found.unwrap_or((Vec::new(), Some(present.compact_revision())));
        if let Some(upto) = unread {
            rest.limit -= versions.len();
            versions.extend(self.versions(&rest, upto.next()).await?);
        }
        Ok(versions)
    }

    /// Returns a page of the revisions after `after` that changed a key which these ranges have and `shows` accepts.
    /// `None`: the index lacks `upto`.
    pub async fn revisions(
        &self,
        present: &ReadView,
        (ranges, shows): (Vec<KeyRange>, impl Fn(&[u8]) -> bool + Send + 'static),
        (after, upto): (Revision, Revision),
        limit: usize,
    ) -> Result<Option<RevisionsPage>, Error> {
        let span = (after.max(Revision::EMPTY), upto);
        let read = Box::new(move |chain: &Chain<'_>| chain.revisions(&ranges, &shows, span, limit));
        self.indexed(present, span, Purpose::Read, read).await
    }
}

type Query<T> = Box<dyn FnOnce(&Chain<'_>) -> Result<T, Failure> + Send>;

impl Past {
    /// Runs a query about the changes after `oldest`, up to `newest` or the compaction. `None`: the index lacks some.
    async fn indexed<T: Send + 'static>(
        &self,
        present: &ReadView,
        (oldest, newest): (Revision, Revision),
        purpose: Purpose,
        query: Query<T>,
    ) -> Result<Option<T>, Error> {
        let in_memory = self
            .0
            .index
            .runs
            .lock()
            .first_before(present.first_row())
            .begun_revision();
        if oldest < in_memory {
            self.confirm(in_memory).await;
        }
        let lane = match purpose {
            Purpose::Read => &self.0.index.reads,
            Purpose::Undo => &self.0.index.undos,
        };
        let (turn, past, present) = (
            Arc::clone(lane).acquire_owned().await,
            self.clone(),
            present.clone(),
        );
        self.work(move |archive| {
            let _turn = turn;
            let chain = Chain::new(&past, archive, &present, oldest, newest)?;
            past.0.index.listings.fetch_add(1, Relaxed);
            match query(&chain) {
                Ok(answer) => {
                    past.0.index.answers.fetch_add(1, Relaxed);
                    Ok(Some(answer))
                }
                Err(Failure::Incomplete) => Ok(None),
                Err(Failure::Other(error)) => Err(error),
            }
        })
        .await
    }

    /// Waits until the archive is known to have this node's own changes up to a revision, or cannot be written.
    async fn confirm(&self, revision: Revision) {
        let is_over = |progress: &Progress| progress.confirmed >= Some(revision) || progress.is_stuck();
        let confirming = async {
            while !self.read(is_over) {
                self.reach(|end| end.revision >= revision).await;
                self.0.index.wish_to_look();
                self.0.hurry.notify_one();
                drop(
                    timeout(
                        CONFIRM_TIMEOUT / 20,
                        self.0.progress.subscribe().wait_for(is_over),
                    )
                    .await,
                );
            }
        };
        drop(timeout(CONFIRM_TIMEOUT, confirming).await);
    }

    /// Lists the archive, and remembers its oldest revision. Blocks.
    pub(super) fn list(&self, archive: &Archive) -> Result<Catalog, Error> {
        let catalog = self.own_catalog(archive)?;
        self.0.index.is_silent.store(false, Relaxed);
        if let Some(oldest) = catalog.oldest() {
            self.0.index.oldest.store(oldest.revision.get(), Relaxed);
            self.0.index.wants_listing.store(false, Relaxed);
        }
        Ok(catalog)
    }
}
