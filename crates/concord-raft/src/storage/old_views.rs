//! Bounds the memory of the views that snapshots, checksums and backups read while apply continues (ADR 94).
//!
//! ```text
//!   apply ── publishes ──▶ count what each view keeps ──▶ too much? ─┬─ its reader may be slow: take its view away
//!                                                                    └─ its reader is local: apply waits for it
//! ```
//!
//! A reader gets only the chunks of its view, so apply can free the view even while that reader waits for a disk or a
//! bucket. The reader then gets an error, and never an early end. Not here: the views of requests, which have a timeout,
//! and those that the owner of the node reserves memory for.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use concord_core::error::{Error, ErrorKind};
use concord_core::machine::{CountOldView, Machine};
use concord_core::memory::MemoryPlan;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::view_ages::ViewAges;
use crate::blocking::Blocking;

/// How long apply waits for local readers that read nothing. It then takes their views away.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(5);
/// How often it looks at their progress.
const PROGRESS_LOOK: Duration = Duration::from_millis(5);

/// What happens if a view keeps more memory than the node can spare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Yields {
    /// Apply waits for the reader. For work that the node needs, and whose speed depends only on its own machine.
    Apply,
    /// The reader fails. For work that may wait for a network.
    Reader,
}

/// The part of a view that its reader shares with apply.
struct Source {
    /// The subject of an error's sentence, such as "the backup".
    work: &'static str,
    /// `None`: the view was taken away.
    chunks: Mutex<Option<Box<dyn Iterator<Item = Bytes> + Send>>>,
    read_bytes: AtomicU64,
}

/// A view that is counted.
struct Counted<V> {
    source: Arc<Source>,
    yields: Yields,
    plan: MemoryPlan,
    whole_bytes: u64,
    count: CountOldView<V>,
    /// The last result of `count`.
    outdated_bytes: u64,
}

impl<V> Counted<V> {
    /// Returns the most that the view can still keep. The chunks free what they have passed.
    fn unread_bytes(&self) -> u64 {
        self.whole_bytes
            .saturating_sub(self.source.read_bytes.load(Relaxed))
    }

    fn kept_bytes(&self) -> u64 {
        self.outdated_bytes.min(self.unread_bytes())
    }
}

/// The counted views of one node.
struct Ledger<V> {
    /// Oldest first.
    views: Vec<Counted<V>>,
    /// The size of the present state.
    state_bytes: u64,
}

impl<V> Ledger<V> {
    fn of(&self, yields: Yields) -> impl Iterator<Item = &Counted<V>> {
        self.views.iter().filter(move |view| view.yields == yields)
    }

    fn sources(&self, yields: Yields) -> Vec<Arc<Source>> {
        self.of(yields).map(|view| Arc::clone(&view.source)).collect()
    }

    /// Returns the views whose readers must fail. Older views come first, because more of their work is done.
    fn outgrown(&self) -> Vec<Arc<Source>> {
        let (mut sum, mut outgrown) = (0, Vec::new());
        for view in self.of(Yields::Reader) {
            let (kept, plan) = (view.kept_bytes(), view.plan);
            if sum + kept <= plan.old_views_bytes(self.state_bytes) - plan.local_views_bytes() {
                sum += kept;
            } else {
                outgrown.push(Arc::clone(&view.source));
            }
        }
        outgrown
    }

    /// If apply must wait for the local readers, returns how much they have left to read.
    fn awaited_bytes(&self) -> Option<u64> {
        let plan = self.of(Yields::Apply).next()?.plan;
        let sum = |yields, bytes: fn(&Counted<V>) -> u64| self.of(yields).map(bytes).sum::<u64>();
        let room = (plan.old_views_bytes(self.state_bytes))
            .saturating_sub(sum(Yields::Reader, Counted::kept_bytes))
            .max(plan.local_views_bytes());
        let whole = sum(Yields::Apply, |view| view.whole_bytes);
        let unread = sum(Yields::Apply, Counted::unread_bytes);
        (sum(Yields::Apply, Counted::kept_bytes) > allowance(room, whole, unread)).then_some(unread)
    }
}

/// Returns what local readers may keep now. They get half of the room at once, and the other half as they read. So apply
/// slows down, and does not stop for the whole time of a snapshot.
fn allowance(room: u64, whole: u64, unread: u64) -> u64 {
    if unread <= room {
        return room;
    }
    let earned = u128::from(room / 2) * u128::from(whole - unread) / u128::from(whole - room);
    room / 2 + u64::try_from(earned).unwrap_or(0)
}

/// The old views of one node.
pub(crate) struct OldViews<V> {
    ledger: Mutex<Ledger<V>>,
    kept_bytes: watch::Sender<u64>,
    /// The ages of all old views, also of those that are not counted here.
    pub(crate) ages: ViewAges,
}

impl<V: 'static> OldViews<V> {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            ledger: Mutex::new(Ledger {
                views: Vec::new(),
                state_bytes: 0,
            }),
            kept_bytes: watch::Sender::new(0),
            ages: ViewAges::default(),
        })
    }

    /// Returns a receiver of the memory that only these views keep.
    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.kept_bytes.subscribe()
    }

    /// Returns the chunks of a view. Counts the view if there is a plan, and if the machine can count.
    pub(crate) fn read<M: Machine<View = V>>(
        self: &Arc<Self>,
        work: &'static str,
        view: &V,
        yields: Yields,
        plan: Option<MemoryPlan>,
    ) -> OldChunks {
        // The chunks keep the data without the view, so a token that ends with them stands for it.
        let token = Arc::new(());
        self.ages.track(Arc::<()>::downgrade(&token));
        let chunks = M::snapshot(view).inspect(move |_| {
            let _kept = &token;
        });
        let source = Arc::new(Source {
            work,
            chunks: Mutex::new(Some(Box::new(chunks))),
            read_bytes: AtomicU64::new(0),
        });
        let mut end: Option<Box<dyn FnOnce() + Send + Sync>> = None;
        if let (Some(plan), Some(whole_bytes), Some(count)) =
            (plan, M::size_of(view), M::count_old_view(view))
        {
            self.ledger.lock().views.push(Counted {
                source: Arc::clone(&source),
                yields,
                plan,
                whole_bytes,
                count,
                outdated_bytes: 0,
            });
            let (all, source) = (Arc::clone(self), Arc::clone(&source));
            end = Some(Box::new(move || all.forget(&[source])));
        }
        OldChunks {
            source: Some(source),
            end,
        }
    }

    /// Counts what the entries since the last call have replaced. `written_bytes` is their size.
    pub(crate) fn count(&self, latest: &V, state_bytes: u64, written_bytes: u64) {
        let mut ledger = self.ledger.lock();
        ledger.state_bytes = state_bytes;
        if ledger.views.is_empty() {
            return;
        }
        for view in &mut ledger.views {
            view.outdated_bytes = (view.count)(latest, written_bytes);
        }
        self.announce(&ledger);
    }

    /// Returns whether apply must call [`Self::make_room`] before the next entry.
    pub(crate) fn lack_room(&self) -> bool {
        let ledger = self.ledger.lock();
        !ledger.outgrown().is_empty() || ledger.awaited_bytes().is_some()
    }

    /// Takes views away and waits for local readers, until the others fit.
    pub(crate) async fn make_room(&self, blocking: Blocking) {
        let outgrown = self.ledger.lock().outgrown();
        self.take_away(outgrown, blocking).await;
        let mut progress = (u64::MAX, Instant::now());
        loop {
            let Some(unread) = self.ledger.lock().awaited_bytes() else {
                return;
            };
            if unread != progress.0 {
                progress = (unread, Instant::now());
            }
            if progress.1.elapsed() >= STALL_MAX {
                return self.end_all(Yields::Apply, blocking).await;
            }
            sleep(PROGRESS_LOOK).await;
        }
    }

    /// Takes all counted views of one kind away.
    pub(crate) async fn end_all(&self, yields: Yields, blocking: Blocking) {
        let sources = self.ledger.lock().sources(yields);
        self.take_away(sources, blocking).await;
    }

    async fn take_away(&self, sources: Vec<Arc<Source>>, blocking: Blocking) {
        if sources.is_empty() {
            return;
        }
        let free = move || {
            for source in &sources {
                drop(source.chunks.lock().take());
            }
            sources
        };
        self.forget(&blocking.run(free).await);
    }

    fn forget(&self, sources: &[Arc<Source>]) {
        let mut ledger = self.ledger.lock();
        let is_named = |view: &Counted<V>| sources.iter().any(|source| Arc::ptr_eq(source, &view.source));
        ledger.views.retain(|view| !is_named(view));
        self.announce(&ledger);
    }

    fn announce(&self, ledger: &Ledger<V>) {
        let sum = ledger.views.iter().map(Counted::kept_bytes).sum();
        self.kept_bytes
            .send_if_modified(|bytes| std::mem::replace(bytes, sum) != sum);
    }
}

/// The snapshot chunks of a view. If clients replace so much data that the view no longer fits into memory, all further
/// items are the error `overloaded`.
pub struct OldChunks {
    /// `None` after the last chunk.
    source: Option<Arc<Source>>,
    /// Ends the counting.
    end: Option<Box<dyn FnOnce() + Send + Sync>>,
}

impl OldChunks {
    fn release(&mut self) {
        // The memory is counted until it is free.
        if let Some(source) = self.source.take() {
            drop(source.chunks.lock().take());
        }
        if let Some(end) = self.end.take() {
            end();
        }
    }
}

impl Iterator for OldChunks {
    type Item = Result<Bytes, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let source = self.source.as_ref()?;
        let next = source.chunks.lock().as_mut().map(Iterator::next);
        match next {
            Some(Some(chunk)) => {
                source.read_bytes.fetch_add(chunk.len() as u64, Relaxed);
                Some(Ok(chunk))
            }
            Some(None) => {
                self.release();
                None
            }
            None => {
                let message = format!(
                    "{} must keep more replaced data than this node can spare memory for: try again while clients \
                     write less, delete data, or give the node more memory",
                    source.work
                );
                Some(Err(Error::new(ErrorKind::Overloaded, message)))
            }
        }
    }
}

impl Drop for OldChunks {
    fn drop(&mut self) {
        self.release();
    }
}

impl fmt::Debug for OldChunks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OldChunks").finish_non_exhaustive()
    }
}
