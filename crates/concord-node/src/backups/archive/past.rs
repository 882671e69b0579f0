//! Reads the past from the archive, by rebuilding an earlier store. This answers what the index cannot.
//!
//! A node rebuilds one store at a time, within its memory budget. It keeps the last one for a minute, because a
//! preview, the change itself and the pages of an export all need the same.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use concord_core::Store;
use concord_core::ids::{Revision, Timestamp};
use concord_core::limits::SCAN_PAGE_BYTES;
use concord_core::machine::Machine as _;
use concord_core::view::{Direction, HistoryRequest, ReadView, Version};
use concord_raft::archive::{Archive, Base, Catalog, Point, Replay};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

use super::{Earlier, Past, Purpose};
use crate::error::{Error, ErrorKind};
use crate::memory::budget::Reserved;

/// How long a read waits for the archive to get a recent change.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between two listings while the first base is written.
const BASE_PAUSE: Duration = Duration::from_millis(50);
/// How long a replay waits for memory that other work has.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(2);
/// The name of this work in errors of the budget.
const WORK: &str = "the replay of the archive";
/// How long an unused state stays in memory.
const REBUILT_KEPT_FOR: Duration = Duration::from_secs(60);

/// A version of a key, with the time of its write if that is known.
pub(super) type Dated = (Version, Option<Timestamp>);

/// What a replay works with.
struct Source<'a> {
    archive: &'a Archive,
    catalog: Catalog,
    past: Past,
}

impl Past {
    /// Waits until the archive has this revision and a base, for at most ten seconds. Does not wait for an archive
    /// that cannot be written.
    pub async fn wait_for(&self, revision: Revision) {
        drop(self.catalog_with(revision).await);
    }

    /// Returns the oldest revision that the archive has, and its time.
    ///
    /// # Errors
    ///
    /// `backup_failed` if the directory or bucket cannot be read.
    pub async fn oldest(&self) -> Result<Option<(Revision, Timestamp)>, Error> {
        let catalog = self.catalog_with(Revision::EMPTY).await?;
        Ok(catalog.oldest().map(|mark| (mark.revision, mark.at)))
    }

    /// Returns a store in which this revision and its changes can be read. It may have later revisions. Of the oldest
    /// revision, and of one that a restore made, the changes may be missing.
    ///
    /// # Errors
    ///
    /// `compacted`, with the oldest revision; `corrupt`, with the damaged or missing file; `overloaded` if the node
    /// lacks the memory; `backup_failed` if the directory or bucket cannot be read.
    pub async fn view_at(&self, revision: Revision) -> Result<ReadView, Error> {
        Ok(ReadView::clone(&*self.replayed(revision, Purpose::Read).await?))
    }

    /// Like [`Past::view_at`], but the state keeps its part of the memory budget.
    #[doc(hidden)]
    pub async fn replayed(&self, revision: Revision, purpose: Purpose) -> Result<Earlier, Error> {
        let is_useful = |view: &ReadView| view.compact_revision() < revision && revision <= view.revision();
        self.replay((revision, purpose), is_useful, move |source| {
            let point = Point::Revision(revision);
            let (series, base) = source.catalog.start_for(point)?;
            // A base of this very revision may have compacted its changes.
            let earlier = series.bases.iter().rfind(|base| base.mark.revision < revision);
            let is_whole =
                |earlier: &&Base| series.holes_after(earlier).iter().all(|hole| hole.0 >= base.mark);
            source.state(*earlier.filter(is_whole).unwrap_or(&base), point)
        })
        .await
    }

    /// Returns the revision that was current at a time.
    ///
    /// # Errors
    ///
    /// Those of [`Past::view_at`].
    pub async fn revision_at(&self, at: Timestamp) -> Result<Revision, Error> {
        self.replayed_revision(at, Purpose::Read).await
    }

    pub(super) async fn replayed_revision(&self, at: Timestamp, purpose: Purpose) -> Result<Revision, Error> {
        let now = self.0.node.published().view.now();
        let revision = self.0.node.published().view.revision();
        let rebuild = move |source: &Source<'_>| {
            if source.catalog.newest().is_some_and(|end| end.at <= at) {
                // Changes that the archive still lacks may be earlier than this time.
                source.catalog.start_for(Point::Revision(revision))?;
            }
            let state = source.state(source.catalog.start_for(Point::Time(at))?.1, Point::Time(at))?;
            *source.past.0.index.replayed_time.lock() = (at < now).then_some((at, state.revision()));
            Ok(state)
        };
        let is_useful = |view: &ReadView| *self.0.index.replayed_time.lock() == Some((at, view.revision()));
        Ok(self
            .replay((revision, purpose), is_useful, rebuild)
            .await?
            .revision())
    }

    /// Calls `visit` with the store directly after each revision that follows `after`, in order. Ends when `visit`
    /// returns `false`, at a gap, or at the end of the archive. Returns `state`.
    ///
    /// # Errors
    ///
    /// Those of [`Past::view_at`].
    pub async fn each_revision<S: Send + 'static>(
        &self,
        after: Revision,
        mut state: S,
        mut visit: impl FnMut(&mut S, &ReadView) -> bool + Send + 'static,
    ) -> Result<S, Error> {
        let revision = self.0.node.published().view.revision();
        self.scan(revision, move |source| {
            let mut replay = source.load(source.catalog.start_for(Point::Revision(after))?.1)?;
            replay.run(&source.catalog, None, &mut |store, revision| {
                revision <= after || visit(&mut state, &store.view())
            })?;
            Ok(state)
        })
        .await
    }

    /// Returns a page of the versions of a key that are older than `before`, with their times. An empty page is the
    /// last one. The history begins with the first base after the last gap.
    ///
    /// # Errors
    ///
    /// Those of [`Past::view_at`], except `compacted`.
    pub async fn versions(&self, request: &HistoryRequest, before: Revision) -> Result<Vec<Dated>, Error> {
        let (request, newest) = (request.clone(), self.0.node.published().view.revision());
        let last = Revision::new(before.get().saturating_sub(1)).min(newest);
        self.scan(last, move |source| {
            let bases = match source.catalog.start_for(Point::Revision(last)) {
                Err(error) if error.kind() == ErrorKind::Compacted => return Ok(Vec::new()),
                start => &start?.0.bases,
            };
            let cursor = request.after.map(Revision::get);
            let (after, upto) = match request.direction {
                Direction::Ascending => (cursor.unwrap_or(0), last.get()),
                Direction::Descending => (0, cursor.unwrap_or(u64::MAX).saturating_sub(1).min(last.get())),
            };
            // The revisions of one base end at the next base. The first base also has versions from before it.
            let starts = bases.iter().skip(1).map(|base| base.mark.revision.get());
            let ends = starts.clone().chain([u64::MAX]);
            let spans = bases.iter().zip([0].into_iter().chain(starts).zip(ends));
            let spans = spans.map(|(base, (start, end))| (*base, start.max(after), end.min(upto)));
            let mut spans: Vec<_> = spans.filter(|(_, after, upto)| after < upto).collect();
            if request.direction == Direction::Descending {
                spans.reverse();
            }
            let mut page = Vec::new();
            for (base, after, upto) in spans {
                let limit = request.limit.saturating_sub(page.len());
                let request = HistoryRequest {
                    limit,
                    ..request.clone()
                };
                let (found, is_cut) =
                    source.versions(base, &request, Revision::new(after), Revision::new(upto))?;
                page.extend(found);
                if is_cut || page.iter().map(bytes_of).sum::<usize>() >= SCAN_PAGE_BYTES {
                    break;
                }
            }
            Ok(page)
        })
        .await
    }

    /// Frees the kept states if nobody has asked for them for a while, or if other work needs their memory.
    pub(super) fn forget_unused_state(&self) {
        let is_wanted = self.0.budget.is_wanted();
        let rebuilt = self.0.rebuilt.try_lock().ok().and_then(|mut rebuilt| {
            rebuilt.take_if(|(_, used)| is_wanted || used.elapsed() >= REBUILT_KEPT_FOR)
        });
        let unused = (rebuilt, self.0.index.take_kept(is_wanted));
        if !matches!(unused, (None, None)) {
            let past = self.clone();
            let free = move |_: &_| {
                drop(unused);
                Ok(())
            };
            tokio::spawn(async move { past.work(free).await });
        }
    }

    async fn catalog_with(&self, revision: Revision) -> Result<Catalog, Error> {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        let revision = revision.min(self.0.node.published().view.revision());
        drop(tokio::time::timeout_at(deadline, self.reach(|end| end.revision >= revision)).await);
        loop {
            let past = self.clone();
            let catalog = self.work(move |archive| past.list(archive)).await?;
            let awaits_base = catalog
                .lineage()
                .last()
                .is_some_and(|series| series.bases.is_empty());
            if !awaits_base
                || self.error().is_some()
                || self.0.node.only_reads()
                || Instant::now() >= deadline
            {
                return Ok(catalog);
            }
            tokio::time::sleep(BASE_PAUSE).await;
        }
    }

    /// Waits until this replay may begin.
    async fn turn(&self, purpose: Purpose) -> OwnedMutexGuard<Option<(Earlier, Instant)>> {
        self.0.index.replays.fetch_add(1, Ordering::Relaxed);
        let _queue = match purpose {
            Purpose::Read => Some(self.0.index.replay_queue.lock().await),
            Purpose::Undo => None,
        };
        Arc::clone(&self.0.rebuilt).lock_owned().await
    }

    /// Returns the last rebuilt state if it is useful, or else rebuilds one. The work continues if the caller gives up,
    /// so that a second attempt finds its result.
    async fn replay(
        &self,
        (needed, purpose): (Revision, Purpose),
        is_useful: impl Fn(&ReadView) -> bool,
        rebuild: impl FnOnce(&Source<'_>) -> Result<Earlier, Error> + Send + 'static,
    ) -> Result<Earlier, Error> {
        let mut turn = self.turn(purpose).await;
        if let Some((view, used)) = turn.as_mut().filter(|(view, _)| is_useful(view)) {
            *used = Instant::now();
            return Ok(view.clone());
        }
        self.with_source(needed, turn.take(), move |source| {
            let view = rebuild(source)?;
            *turn = Some((view.clone(), Instant::now()));
            Ok(view)
        })
        .await
    }

    /// Runs a replay whose state is not kept.
    async fn scan<T: Send + 'static>(
        &self,
        needed: Revision,
        scan: impl FnOnce(&Source<'_>) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let mut turn = self.turn(Purpose::Read).await;
        self.with_source(needed, turn.take(), move |source| {
            let _turn = turn;
            scan(source)
        })
        .await
    }

    async fn with_source<T: Send + 'static>(
        &self,
        needed: Revision,
        last: Option<(Earlier, Instant)>,
        work: impl FnOnce(&Source<'_>) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (catalog, past) = (self.catalog_with(needed).await?, self.clone());
        let unused = (last, self.0.index.take_kept(true));
        self.work(move |_| {
            drop(unused);
            Ok(())
        })
        .await?;
        // Waiting makes work in the background release its memory. The replay reserves what it really needs.
        let likely = Store::size_of(&self.0.node.published().view)
            .unwrap_or_default()
            .min(self.0.budget.bytes_max());
        drop(
            self.0
                .budget
                .reserve(WORK, likely, Instant::now() + MEMORY_TIMEOUT)
                .await,
        );
        self.work(move |archive| {
            work(&Source {
                archive,
                catalog,
                past,
            })
        })
        .await
    }

    /// Loads a base. The replay keeps the reservation as large as its state.
    pub(super) fn load<'a>(
        &self,
        archive: &'a Archive,
        base: Base,
    ) -> Result<(Replay<'a, Store>, Arc<Mutex<Reserved>>), Error> {
        let memory = Arc::new(Mutex::new(self.0.budget.try_reserve(WORK, 0)?));
        let room = Arc::clone(&memory);
        Ok((
            Replay::within(archive, base, Box::new(move |bytes| room.lock().resize(bytes)))?,
            memory,
        ))
    }
}

impl Source<'_> {
    fn load(&self, base: Base) -> Result<Replay<'_, Store>, Error> {
        Ok(self.past.load(self.archive, base)?.0)
    }

    fn state(&self, base: Base, point: Point) -> Result<Earlier, Error> {
        let (mut replay, memory) = self.past.load(self.archive, base)?;
        replay.run_to(&self.catalog, point)?;
        Ok(Earlier::new(replay.view(), memory))
    }

    /// Returns the first versions of a key in the direction of the request, and whether there may be more.
    fn versions(
        &self,
        base: Base,
        request: &HistoryRequest,
        after: Revision,
        upto: Revision,
    ) -> Result<(VecDeque<Dated>, bool), Error> {
        let mut replay = self.load(base)?;
        let is_ascending = request.direction == Direction::Ascending;
        let (mut found, mut is_cut, mut failure) = (VecDeque::new(), false, None);
        if after < base.mark.revision {
            let after = Some(if is_ascending { after } else { upto.next() });
            let page = replay.view().history(&HistoryRequest {
                after,
                ..request.clone()
            })?;
            let versions = page
                .versions
                .into_iter()
                .filter(|version| version.revision() <= upto);
            found.extend(versions.map(|version| (version, None)));
            is_cut = page.next.is_some();
        }
        let mut bytes: usize = found.iter().map(bytes_of).sum();
        let newest = HistoryRequest {
            limit: 1,
            ..HistoryRequest::new(request.key.clone())
        };
        if upto > base.mark.revision && !(is_ascending && (is_cut || found.len() >= request.limit)) {
            replay.run(&self.catalog, None, &mut |store, revision| {
                if after < revision && revision <= upto && store.has_just_changed(request.key.as_bytes()) {
                    let view = store.view();
                    let page = view.history(&newest).map_err(|error| failure = Some(error));
                    for version in page.into_iter().flat_map(|page| page.versions) {
                        let version = (version, Some(view.now()));
                        bytes += bytes_of(&version);
                        match is_ascending {
                            true => found.push_back(version),
                            false => found.push_front(version),
                        }
                    }
                    is_cut |= found.len() >= request.limit || bytes >= SCAN_PAGE_BYTES;
                    // The oldest versions make room for newer ones.
                    while !is_ascending
                        && found.len() > 1
                        && (found.len() > request.limit || bytes > SCAN_PAGE_BYTES)
                    {
                        bytes -= found.pop_back().as_ref().map_or(0, bytes_of);
                    }
                }
                revision < upto && !(is_ascending && is_cut)
            })?;
        }
        let is_cut = is_cut || found.len() >= request.limit;
        failure.map_or(Ok((found, is_cut)), |error| Err(error.into()))
    }
}

fn bytes_of((version, _): &Dated) -> usize {
    match version {
        Version::Record(record) => record.bytes().len(),
        Version::Removed { .. } => 0,
    }
}
