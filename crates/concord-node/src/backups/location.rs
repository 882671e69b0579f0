//! Where a node keeps its backups, and how many it has made.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use concord_core::Store;
use concord_core::ids::Timestamp;
use concord_raft::Node;
use concord_raft::backup::BackupRepository;
use concord_raft::os::OsClock;
use concord_raft::ports::Clock;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::backups::archive::{Past, Plan};
use crate::backups::restricted::Restricted;
use crate::configuration::settings::run_mode::RunMode;
use crate::configuration::settings::{BackupConfig, ConfigError, S3Config};
use crate::error::Error;
use crate::memory::budget::Budget;
use crate::requests::compression::blocking;
use crate::surroundings::Surroundings;

/// The default directory of backups, inside the data directory.
pub(crate) const DIRECTORY: &str = "backups";

/// The location of a node's backups, and the results of its backup runs.
#[derive(Debug)]
pub struct BackupPlace {
    pub(crate) repository: BackupRepository,
    /// A local directory for received backups that wait to be restored.
    arriving: PathBuf,
    /// The directory for them in the data directory, where plain files do no harm.
    private: PathBuf,
    interval: Option<std::time::Duration>,
    /// The number of backups that are kept after each new one.
    pub(super) keep_count: Option<usize>,
    /// The days for which they are kept.
    pub(super) keep_days: Option<u64>,
    /// Makes the schedule look at the backups now, once it runs. It drops the inner sender afterwards.
    pub(super) schedule: OnceLock<mpsc::Sender<oneshot::Sender<()>>>,
    pub(crate) counts: BackupCounts,
    pub(crate) is_bucket: bool,
    /// Whether the backups are inside the data directory.
    pub(crate) is_inside: bool,
    /// Whether the backups are on the file system of the data directory.
    pub(super) shares_disk: bool,
    /// Why the schedule has skipped the backup that is due.
    pub(crate) skipped: Mutex<Option<String>>,
    /// The file from which the next start reads the keys. `None` also for a pipe, which can be read only once.
    pub(crate) key_file: Option<PathBuf>,
    /// The key of the program, if this process stands in for it and cannot use its backups.
    unreached_key_id: Option<String>,
    archive: Option<Past>,
    /// The budget that counts the uploads to a bucket. It is known once the node runs.
    budget: Arc<OnceLock<Budget>>,
    /// The wall clock, by which people name the time of a restore.
    pub(crate) clock: Arc<dyn Clock>,
}

impl BackupPlace {
    /// Opens the configured location. This sends no request to a bucket yet.
    pub(crate) fn open(
        data_dir: &Path,
        config: &BackupConfig,
        around: &dyn Surroundings,
    ) -> Result<Self, ConfigError> {
        let beside = data_dir.join(DIRECTORY);
        let (shares_disk, is_inside) = Plan::placement(config, data_dir, around);
        let budget = Arc::default();
        let (repository, arriving) = match &config.s3 {
            Some(s3) => (s3.backups_within(&budget)?, beside.clone()),
            None => {
                let directory = config.dir.clone().unwrap_or_else(|| beside.clone());
                let repository = match is_inside {
                    true => BackupRepository::inside(data_dir, &directory, around.backup_disk()),
                    false => BackupRepository::directory(&directory, around.backup_disk()),
                };
                (repository, directory)
            }
        };
        let keys = config.encryption_keys()?;
        if let Some(key_id) = keys.ids().first() {
            tracing::info!(%key_id, "new backups and files of the archive are encrypted");
        }
        Ok(Self {
            repository: repository.with_keys(keys),
            arriving,
            private: beside,
            interval: config.interval,
            keep_count: config.keep_count,
            keep_days: config.keep_days,
            schedule: OnceLock::new(),
            counts: BackupCounts::default(),
            is_bucket: config.s3.is_some(),
            is_inside,
            shares_disk,
            skipped: Mutex::default(),
            key_file: config.encryption_key_file.clone().filter(|file| file.is_file()),
            unreached_key_id: None,
            archive: None,
            budget,
            clock: around.clock(),
        })
    }

    /// Keeps a reader from changing the location, and a stand-in from using another one than the program.
    pub(crate) fn restricted(self, run_mode: &RunMode) -> Self {
        if !run_mode.only_reads && run_mode.backups_gap.is_none() {
            return self;
        }
        let restricted = Restricted {
            target: Arc::clone(self.repository.plain_target()),
            gap: run_mode.backups_gap.clone(),
        };
        Self {
            repository: BackupRepository::new(Arc::new(restricted)).with_keys(self.repository.keys().clone()),
            unreached_key_id: run_mode.key_id.clone(),
            ..self
        }
    }

    /// Starts the continuous archive of a node, if the settings ask for one.
    pub(crate) fn archiving(
        self,
        node: &Node<Store>,
        budget: &Budget,
        plan: Option<Plan>,
        around: &dyn Surroundings,
    ) -> Self {
        self.budget.get_or_init(|| budget.clone());
        let start = |plan: Plan| {
            Past::start(
                node.clone(),
                budget.clone(),
                self.repository.clone(),
                plan,
                around,
            )
        };
        let archive = plan.map(start);
        if let Some(archive) = &archive {
            node.start_from_archive(self.repository.clone(), archive.last_upload());
        }
        Self { archive, ..self }
    }

    /// Returns the continuous archive, if the node has one.
    pub(crate) const fn archive(&self) -> Option<&Past> {
        self.archive.as_ref()
    }

    /// Archives the last changes, and ends all waits for a disk or a bucket.
    pub(crate) async fn close(&self) {
        self.finish_archive().await;
        self.end_waits();
    }

    pub(crate) async fn finish_archive(&self) {
        if let Some(archive) = &self.archive {
            archive.finish().await;
        }
    }

    pub(crate) fn end_waits(&self) {
        self.repository.close();
    }

    /// Returns the id of the key that encrypts new files, if there is one.
    pub fn key_id(&self) -> Option<String> {
        let own = self.repository.keys().ids().first().map(ToString::to_string);
        own.or_else(|| self.unreached_key_id.clone())
    }

    /// Returns the data directory and the location of the backups, as messages name them.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.private
            .parent()
            .into_iter()
            .chain([self.repository.location()])
    }

    /// Returns the interval of scheduled backups, if there is a schedule.
    pub(crate) const fn interval(&self) -> Option<std::time::Duration> {
        self.interval
    }

    /// Returns the directory for a received backup. That is plain, so it must not wait beside encrypted ones.
    pub(crate) async fn arriving(&self) -> Result<&Path, Error> {
        let repository = self.repository.clone();
        let is_plain = move || repository.keys().is_empty() && repository.check_keys().is_ok();
        match self.arriving != self.private && blocking(is_plain).await? {
            true => Ok(&self.arriving),
            false => Ok(&self.private),
        }
    }

    /// Returns how many backups this node has made.
    pub(crate) const fn counts(&self) -> &BackupCounts {
        &self.counts
    }
}

impl S3Config {
    /// Returns the stored backups, for programs without a running node: to verify them or to restore one to a data
    /// directory. Its methods block, so do not call them in an async task. This sends no request to a bucket yet.
    /// For encrypted backups, pass [`BackupConfig::encryption_keys`] to [`BackupRepository::with_keys`].
    ///
    /// # Errors
    ///
    /// The error in the configuration. This includes a bucket in a program without the feature `s3`.
    pub fn backups(&self) -> Result<BackupRepository, ConfigError> {
        self.backups_within(&Arc::default())
    }

    #[cfg(feature = "s3")]
    fn backups_within(&self, budget: &Arc<OnceLock<Budget>>) -> Result<BackupRepository, ConfigError> {
        let bucket = crate::backups::s3::Bucket::open(self, Arc::clone(budget))?;
        Ok(BackupRepository::new(Arc::new(bucket)))
    }

    #[cfg(not(feature = "s3"))]
    fn backups_within(&self, _: &Arc<OnceLock<Budget>>) -> Result<BackupRepository, ConfigError> {
        Err(crate::configuration::settings::s3::no_s3())
    }
}

/// The results of the backup runs of this node.
#[derive(Debug, Default)]
pub(crate) struct BackupCounts {
    /// The number of successful backups.
    pub made: AtomicU64,
    /// The number of failed backups.
    pub failed: AtomicU64,
    /// When the newest backup of this cluster was created that this node has made, or has last found intact. 0 if there
    /// is none.
    pub made_at_ms: AtomicU64,
}

impl BackupCounts {
    pub(crate) fn newest(&self) -> Option<Timestamp> {
        let made_at = self.made_at_ms.load(Ordering::Relaxed);
        (made_at > 0).then(|| Timestamp::new(made_at))
    }

    pub(crate) fn count<T>(&self, made: &Result<T, Error>) {
        match made {
            Ok(_) => {
                self.made.fetch_add(1, Ordering::Relaxed);
                self.made_at_ms.fetch_max(OsClock.now().get(), Ordering::Relaxed);
            }
            Err(_) => {
                self.failed.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}
