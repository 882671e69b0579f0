//! The continuous archive of a running node: writes it, reports its state, and reads the past from it.
//!
//! ```text
//!   log ──> writer ──> parts ──┐
//!   view ──> upkeep ──> bases ─┴─> archive ─┬─> past: an earlier store, in memory
//!                                           └─> proof: the newest store, compared with the view
//!   history ──> index ──> some keys of the past, without a replay
//! ```
//!
//! No write waits for any of this. Not here: the files (`concord_raft::archive`), and authorization.

mod cut;
mod durable;
mod index;
mod maintenance;
mod past;
mod plan;
mod proof;
mod space;
mod status;
mod trial;
mod writer;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use concord_core::Store;
use concord_core::ids::Revision;
use concord_raft::Node;
use concord_raft::archive::{Archive, Catalog, Mark, Usage};
use concord_raft::backup::BackupRepository;
use concord_raft::blocking::standing_back;
use concord_raft::log::Host;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

#[doc(hidden)]
pub use self::index::{Earlier, Purpose, Scope};
pub(crate) use self::plan::Plan;
pub(crate) use self::space::state_file_bytes;
pub use self::status::ArchiveStatus;
pub(crate) use self::status::UNREPLAYED;
use crate::error::{Error, ErrorKind};
use crate::memory::budget::Budget;
use crate::requests::compression::blocking;
use crate::surroundings::Surroundings;

/// How long a shutdown waits for the last changes to reach the archive.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The archive of a node. Cloning is cheap. Its methods authorize nobody.
#[derive(Clone)]
pub struct Past(Arc<Shared>);

struct Shared {
    node: Node<Store>,
    budget: Budget,
    backups: BackupRepository,
    plan: Plan,
    host: Host,
    /// Known when the node belongs to a cluster.
    archive: OnceLock<Archive>,
    progress: watch::Sender<Progress>,
    /// Makes the writer work now, also on a follower.
    hurry: Notify,
    gaps: AtomicU64,
    is_finished: AtomicBool,
    /// The last state that was rebuilt, and its last use. The lock allows one replay at a time.
    rebuilt: Arc<tokio::sync::Mutex<Option<(Earlier, Instant)>>>,
    index: index::Index,
}

#[derive(Default)]
struct Progress {
    /// The last entry that the archive is known to have.
    end: Option<Mark>,
    /// The archive has all entries that this node had applied at this time.
    complete_at: Option<Instant>,
    /// Why the last attempt to write changes has failed.
    write_error: Option<String>,
    /// Whether a node that only reads has found the end of the archive, which then stays.
    is_final: bool,
    /// The series that this node writes has no base yet, so no restore can use it.
    lacks_base: bool,
    /// Whether the last upkeep has written its base, has merged the parts and has removed what has expired.
    is_tidy: bool,
    /// Why the last upkeep has failed.
    upkeep_error: Option<String>,
    /// The last gap or damage.
    incident: Option<(String, Instant)>,
    reported: BTreeSet<String>,
    /// The history of this cluster.
    history: Option<u64>,
    /// The number of all histories, on the node that does the upkeep, and on one that only reads.
    histories: usize,
    /// The revision up to which the history was compared with the log.
    confirmed: Option<Revision>,
    /// The upkeep has found parts of another writer. The writer must leave the history.
    is_forked: bool,
    proof: Option<Proof>,
    /// Why the last check has only read the files, when it has ended, and the time after which the next one is overdue.
    unreplayed: Option<(String, Instant, Duration)>,
    /// Why a restore of the newest state fails.
    damage: Option<String>,
    /// A damaged file was read since the last check.
    is_suspect: bool,
    usage: Usage,
    /// The size of the parts since `usage` was measured, before compression.
    added_bytes: u64,
    bytes_max: Option<u64>,
    is_full: bool,
    /// When states were last removed because the disk was short of space.
    shortened_at: Option<Instant>,
    /// The oldest revision of the archive, once the series that this node writes is known to have a base.
    restores_from: Option<Revision>,
    /// The archive of a cluster that has ended here before this one was formed, and its newest state.
    predecessor: Option<(std::path::PathBuf, Mark)>,
}

impl Progress {
    /// Returns whether a wait for the archive to grow is in vain.
    const fn is_stuck(&self) -> bool {
        self.write_error.is_some() || self.is_final
    }
}

/// A replay that gave the live state.
#[derive(Clone, Copy)]
struct Proof {
    mark: Mark,
    at: Instant,
    /// The time after which the next one is overdue.
    lasts: Duration,
}

impl Past {
    /// Archives the changes of a node until it stops.
    pub(crate) fn start(
        node: Node<Store>,
        budget: Budget,
        backups: BackupRepository,
        plan: Plan,
        around: &dyn Surroundings,
    ) -> Self {
        let past = Self(Arc::new(Shared {
            node,
            budget,
            backups,
            host: around.host(),
            archive: OnceLock::new(),
            progress: watch::Sender::new(Progress {
                complete_at: Some(Instant::now()),
                ..Progress::default()
            }),
            plan,
            hurry: Notify::new(),
            gaps: AtomicU64::new(0),
            is_finished: AtomicBool::new(false),
            rebuilt: Arc::default(),
            index: index::Index::new(plan.keep),
        }));
        past.start_index(plan.tick);
        tokio::spawn(writer::Writer::new(past.clone(), around).run());
        past
    }

    /// Archives the changes so far, before a shutdown. Does not wait for a place that fails.
    pub(crate) async fn flush(&self) {
        let applied = self.0.node.published().applied;
        let runs = self.0.node.stopped().borrow().is_none();
        if self.archive().is_ok() && !self.0.node.only_reads() && (runs || !self.0.plan.has_record) {
            let reached = async {
                self.reach(|end| end.index >= applied).await;
                self.flush_index().await;
                // A base of the next start would not restore the states before it.
                let is_over = |progress: &Progress| {
                    !progress.lacks_base || progress.is_stuck() || progress.upkeep_error.is_some()
                };
                drop(self.0.progress.subscribe().wait_for(is_over).await);
            };
            drop(tokio::time::timeout(FLUSH_TIMEOUT, reached).await);
        }
    }

    /// Archives the changes so far, and waits for a base and a merge that are due. It does not wait for a proof, nor for
    /// a bucket that does not answer.
    pub(crate) async fn finish_upkeep(&self, is_bucket: bool) {
        let applied = self.0.node.published().applied;
        let reached = self.reach(|end| end.index >= applied);
        if !is_bucket {
            reached.await;
        } else if tokio::time::timeout(FLUSH_TIMEOUT, reached).await.is_err() {
            return;
        }
        let is_over = |progress: &Progress| {
            progress.is_tidy || progress.is_stuck() || progress.is_forked || progress.upkeep_error.is_some()
        };
        drop(self.0.progress.subscribe().wait_for(is_over).await);
    }

    /// Archives the last changes. The caller then cancels the requests to the place, so later errors are not logged.
    pub(crate) async fn finish(&self) {
        self.flush().await;
        self.0.is_finished.store(true, Ordering::Release);
    }

    /// Waits until the end of the archive meets a condition, or it cannot be written.
    async fn reach(&self, is_far_enough: impl Fn(Mark) -> bool + Sync) {
        let mut progress = self.0.progress.subscribe();
        let is_over = |progress: &Progress| progress.end.is_some_and(&is_far_enough) || progress.is_stuck();
        if !is_over(&progress.borrow()) {
            self.0.hurry.notify_one();
            drop(progress.wait_for(is_over).await);
        }
    }

    fn error(&self) -> Option<String> {
        let progress = self.0.progress.borrow();
        progress
            .write_error
            .clone()
            .or_else(|| progress.upkeep_error.clone())
    }

    fn read<T>(&self, read: impl FnOnce(&Progress) -> T) -> T {
        read(&self.0.progress.borrow())
    }

    fn update(&self, update: impl FnOnce(&mut Progress)) {
        self.0.progress.send_modify(update);
    }

    /// Returns the history of this node, and the revision up to which it was compared with the log. `None` also while
    /// the archive is full.
    fn confirmed(&self) -> Option<(u64, Revision)> {
        self.read(|progress| {
            progress
                .history
                .zip(progress.confirmed)
                .filter(|_| !progress.is_full)
        })
    }

    /// Lists the archive as this node must read it: with its own history, which need not be the last one. Blocks.
    fn own_catalog(&self, archive: &Archive) -> Result<Catalog, Error> {
        let catalog = archive.catalog()?;
        match self.read(|progress| progress.history) {
            Some(history) => Ok(catalog.of_history(history)),
            None if catalog.tips().count() <= 1 => Ok(catalog),
            None => Err(Error::new(
                ErrorKind::NotReady,
                "this node does not know yet which history of the archive is its own",
            )),
        }
    }

    /// Records the result of an attempt. Logs only the first failure, and the first success after it.
    fn note(&self, error: Option<&Error>, field: fn(&mut Progress) -> &mut Option<String>) {
        let has_ended =
            self.0.is_finished.load(Ordering::Acquire) || self.0.node.stopped().borrow().is_some();
        if error.is_some_and(|error| error.kind() == ErrorKind::ShuttingDown) {
            return;
        }
        self.0.progress.send_modify(|progress| {
            let before = std::mem::replace(field(progress), error.map(ToString::to_string));
            match (before, error) {
                (None, Some(error)) if !has_ended => {
                    tracing::error!(%error, "cannot write the archive: trying again");
                }
                (Some(_), None) => tracing::info!("the archive is written again"),
                (None, _) | (Some(_), Some(_)) => {}
            }
        });
    }

    fn archive(&self) -> Result<&Archive, Error> {
        if let Some(archive) = self.0.archive.get() {
            return Ok(archive);
        }
        let outside = || Error::new(ErrorKind::NotReady, "this node belongs to no cluster yet");
        let cluster_id = self.0.node.status().cluster_id.ok_or_else(outside)?;
        Ok(self
            .0
            .archive
            .get_or_init(|| Archive::of(&self.0.backups, cluster_id)))
    }

    /// Runs blocking work on the archive, at low priority.
    async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Archive) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let archive = self.archive()?.clone();
        let done = match self.0.host {
            Host::Task => work(&archive),
            Host::Thread => blocking(move || standing_back(|| work(&archive))).await?,
        };
        if let Some(error) = done
            .as_ref()
            .err()
            .filter(|error| error.kind() == ErrorKind::Corrupt)
        {
            self.suspect(error.message());
        }
        done
    }
}

impl fmt::Debug for Past {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let location = self.0.backups.location();
        f.debug_struct("Past")
            .field("location", &location)
            .finish_non_exhaustive()
    }
}
