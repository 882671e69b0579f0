//! Scheduled backups: the leader creates one when the newest backup is as old as the interval.
//!
//! The age of the cluster's newest backup in the directory or bucket decides, not the uptime of this process. Therefore
//! restarts and changes of the leader neither skip a backup nor create an extra one. A health check that finds the newest
//! backup deleted or damaged makes the schedule look again at once. It replaces such a backup at most once in each
//! interval, because a job may move every backup away.

use std::sync::atomic::Ordering;
use std::time::Duration;

use concord_core::ids::Timestamp;
use concord_raft::StopReason;
use concord_raft::backup::{BackupName, NewestBackup};
use concord_raft::os::OsClock;
use concord_raft::ports::Clock as _;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::{BackupInfo, Backups, space};
use crate::configuration::config::BackupConfig;
use crate::error::{Error, ErrorKind};
use crate::lifecycle::local::{LocalNode, WeakNode};
use crate::requests::compression::blocking;

/// How often a node checks whether it is the leader.
const LOOK: Duration = Duration::from_secs(1);
/// The pause after the first failure. It doubles after each further one.
const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(600);
/// How long a node that is about to stop waits for the list of its backups.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

/// Creates scheduled backups until the node stops.
pub(crate) fn schedule(concord: &LocalNode, config: &BackupConfig) {
    let only_reads = concord.service().node().only_reads();
    let Some(every) = config.interval.filter(|_| !only_reads) else {
        return;
    };
    let (ask, asked) = mpsc::channel(1);
    concord.service().backups().schedule.get_or_init(|| ask);
    // A weak reference: the schedule does not keep the node running.
    let node = concord.downgrade();
    let stopped = concord.service().node().stopped();
    tokio::spawn(run(Schedule::new(every), asked, node, stopped));
}

async fn run(
    mut schedule: Schedule,
    mut asked: mpsc::Receiver<oneshot::Sender<()>>,
    node: WeakNode,
    mut stopped: watch::Receiver<Option<StopReason>>,
) {
    loop {
        let waiter = tokio::select! {
            biased;
            _ = stopped.wait_for(Option::is_some) => return,
            Some(waiter) = asked.recv() => Some(waiter),
            () = tokio::time::sleep(schedule.until_look()) => None,
        };
        let Some(concord) = node.upgrade() else {
            return;
        };
        schedule.look(&concord).await;
        drop((concord, waiter));
    }
}

impl LocalNode {
    /// Reads the newest backup of this cluster, and records its time. The future does not keep the node running.
    pub(crate) fn find_newest_backup(&self) -> impl Future<Output = Result<NewestBackup, Error>> + use<> {
        let (weak, place, order) = (self.downgrade(), self.service().backups(), Ordering::Relaxed);
        let cluster_id = self.service().node().cluster_id();
        let repository = cluster_id.map(|cluster_id| place.repository.of_cluster(cluster_id));
        let before = place.counts.made_at_ms.load(order);
        async move {
            let Some(repository) = repository else {
                return Ok(NewestBackup::default());
            };
            let found = blocking(move || repository.newest_intact(OsClock.now())).await?;
            let made_at = found.as_ref().ok().and_then(|found| found.created_at);
            if let Some(node) = weak.upgrade() {
                let known = &node.service().backups().counts.made_at_ms;
                // A backup that was made meanwhile is newer.
                let _ = known.compare_exchange(before, made_at.map_or(0, Timestamp::get), order, order);
            }
            Ok(found?)
        }
    }

    /// Returns the header of the newest backup of this cluster that is not known to be damaged. As for the schedule,
    /// a file that a person has named does not count.
    pub(crate) async fn newest_listed_backup(&self) -> Result<Option<BackupInfo>, Error> {
        let repository = self.service().backups().repository.clone();
        let cluster_id = self.service().node().cluster_id();
        let listed = blocking(move || repository.list()).await??.into_iter();
        let readable = listed.filter_map(|it| Some((it.name, it.file.ok()?)));
        let generated = readable.filter(|(name, file)| *name == BackupName::of(file.header()));
        let backups = generated.map(|(name, file)| BackupInfo::new(name.as_str(), &file));
        let own = backups.filter(|backup| Some(backup.cluster_id) == cluster_id);
        Ok(own.max_by_key(|backup| backup.created_at))
    }

    /// Makes the scheduled backup that is due, or waits for the one in progress. If none is due, it reads only headers.
    pub(crate) async fn finish_backup(&self) {
        let backups = self.service().backups();
        let (Some(schedule), Some(every)) = (backups.schedule.get(), backups.interval()) else {
            return;
        };
        let Ok(listed) = tokio::time::timeout(LIST_TIMEOUT, self.newest_listed_backup()).await else {
            return;
        };
        let age = |backup: BackupInfo| Duration::from_millis(OsClock.now().since(backup.created_at).get());
        if listed.ok().flatten().is_none_or(|newest| age(newest) >= every) {
            let (waiter, looked) = oneshot::channel();
            drop(schedule.send(waiter).await);
            drop(looked.await);
        }
    }
}

/// Logs an error only if the backup itself has failed. The leader of a cluster that stops as a whole loses its quorum first.
fn log_failure(error: &Error, retry_in: Duration) {
    if error.kind() == ErrorKind::ShuttingDown {
        tracing::debug!("the shutdown has interrupted a scheduled backup");
    } else if matches!(error.kind(), ErrorKind::NoQuorum | ErrorKind::NotReady) {
        tracing::warn!(%error, ?retry_in, "a scheduled backup waits for a quorum");
    } else {
        tracing::error!(%error, ?retry_in, "a scheduled backup failed");
    }
}

struct Schedule {
    every: Duration,
    /// When to check the backups next.
    due: Instant,
    /// The number of consecutive failures.
    failures: u32,
    /// The time of the backup from which `due` was calculated.
    newest: Option<Timestamp>,
    /// Whether the next backup replaces one that was lost before its interval had ended.
    is_replacing: bool,
    /// When the last such replacement began.
    replaced_at: Option<Instant>,
}

impl Schedule {
    fn new(every: Duration) -> Self {
        Self {
            every,
            due: Instant::now(),
            failures: 0,
            newest: None,
            is_replacing: false,
            replaced_at: None,
        }
    }

    /// A leader wakes up when a backup is due, any other node to find out whether it has become the leader.
    fn until_look(&self) -> Duration {
        let (look, left) = (
            LOOK.min(self.every),
            self.due.saturating_duration_since(Instant::now()),
        );
        if left.is_zero() { look } else { look.min(left) }
    }

    async fn look(&mut self, concord: &LocalNode) {
        // One backup of the cluster is enough, and the leader has the most recent state.
        let status = concord.service().node().status();
        if status.leader != Some(status.node_id) {
            // A node that becomes the leader checks the backups immediately.
            self.due = Instant::now();
            *concord.service().backups().skipped.lock() = None;
            return;
        }
        let is_lost = concord.service().backups().counts().newest() < self.newest;
        if Instant::now() < self.due && !is_lost {
            return;
        }
        match self.perform(concord).await {
            Ok(next) => {
                *concord.service().backups().skipped.lock() = None;
                self.failures = 0;
                self.due = Instant::now() + next;
            }
            Err(error) => {
                let pause = self.pause();
                log_failure(&error, pause);
                self.due = Instant::now() + pause;
            }
        }
    }

    /// Creates a backup if one is due. Returns the time until the next check.
    async fn perform(&mut self, concord: &LocalNode) -> Result<Duration, Error> {
        let (began, known) = (Instant::now(), self.newest.take());
        self.is_replacing |= known.is_some_and(|known| !self.left(known, OsClock.now()).is_zero());
        let newest = match concord.find_newest_backup().await {
            Ok(newest) => newest.created_at,
            Err(error) => {
                Backups::report(concord, &Err(error.clone()), began);
                return Err(error);
            }
        };
        if newest < known {
            tracing::warn!("the newest backup was deleted, moved or is damaged");
        }
        if let Some(newest) = newest {
            let left = self.left(newest, OsClock.now());
            if !left.is_zero() {
                (self.newest, self.is_replacing) = (Some(newest), false);
                return Ok(left);
            }
        }
        let left = self
            .replaced_at
            .and_then(|at| self.every.checked_sub(at.elapsed()));
        if let Some(left) = left {
            tracing::warn!(next_in = ?left, "a lost backup is replaced only once in each interval");
            self.is_replacing = false;
            return Ok(left);
        }
        if let Err(error) = space::check_room(concord).await {
            Backups::report(concord, &Err(error.clone()), began);
            return Err(error);
        }
        let made = Backups::of(concord).create().await?;
        tracing::info!(name = made.name, revision = %made.revision, "created a scheduled backup");
        self.newest = Some(made.created_at);
        self.replaced_at = std::mem::take(&mut self.is_replacing).then_some(began);
        Ok(self.left(made.created_at, OsClock.now()))
    }

    /// Returns the time until the next backup. It counts from the beginning of the last one, so that backups that take
    /// long do not become rarer.
    fn left(&self, made_at: Timestamp, now: Timestamp) -> Duration {
        self.every
            .saturating_sub(Duration::from_millis(now.since(made_at).get()))
    }

    /// Returns the pause before the next attempt. The first one is short, because a server may only be restarting.
    fn pause(&mut self) -> Duration {
        let pause = RETRY_MIN.saturating_mul(1 << self.failures.min(16));
        self.failures = self.failures.saturating_add(1);
        pause.min(RETRY_MAX).min(self.every)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_duration_of_a_backup_does_not_delay_the_next_one() {
        let schedule = Schedule::new(Duration::from_secs(8));
        let left = |now| {
            schedule
                .left(Timestamp::new(10_000), Timestamp::new(now))
                .as_secs()
        };
        assert_eq!([10_000, 13_000, 18_000, 30_000].map(left), [8, 5, 0, 0]);
    }

    #[test]
    fn a_failed_backup_is_tried_again_soon_and_then_less_and_less_often() {
        let pauses = |every: u64| {
            let mut schedule = Schedule::new(Duration::from_secs(every));
            [(); 9].map(|()| schedule.pause().as_secs())
        };
        assert_eq!(pauses(86_400), [5, 10, 20, 40, 80, 160, 320, 600, 600]);
        assert_eq!(pauses(8), [5, 8, 8, 8, 8, 8, 8, 8, 8]);
    }
}
