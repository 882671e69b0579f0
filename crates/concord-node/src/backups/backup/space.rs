//! Keeps scheduled backups out of the space that the store needs. No backup is deleted for space.
//!
//! Not here: the space of the archive (`archive::space`).

use concord_raft::StorageError;
use concord_raft::backup::BackupRepository;

use super::{Backups, KeepBackups};
use crate::backups::archive::state_file_bytes;
use crate::error::{Error, ErrorKind};
use crate::lifecycle::local::LocalNode;
use crate::requests::compression::blocking;

/// The sizes that decide whether one more backup may be written.
#[derive(Clone, Copy, Debug)]
struct Space {
    stored_bytes: u64,
    next_bytes: u64,
    free_bytes: u64,
}

impl Space {
    /// Returns `None` if the free space is unknown. Blocks.
    fn measure(repository: &BackupRepository, next_bytes: u64) -> Result<Option<Self>, StorageError> {
        let Some(free_bytes) = repository.plain_target().free_bytes() else {
            return Ok(None);
        };
        let files = repository
            .list()?
            .into_iter()
            .filter_map(|listed| listed.file.ok());
        Ok(Some(Self {
            stored_bytes: files.map(|file| file.file_bytes()).sum(),
            next_bytes,
            free_bytes,
        }))
    }

    /// Returns whether the backups, with the next one, take at most half of the space that is then free.
    const fn has_room(self) -> bool {
        self.stored_bytes.saturating_add(self.next_bytes)
            <= self.free_bytes.saturating_sub(self.next_bytes) / 2
    }
}

/// Fails if the next scheduled backup must be skipped, and notes the reason for the health check.
pub(super) async fn check_room(node: &LocalNode) -> Result<(), Error> {
    let location = node.service().backups();
    let mut reason = shortage(node).await?;
    if reason.is_some() {
        // The retention otherwise runs only after a backup, so no old one would ever make room.
        let keep = KeepBackups {
            count: location.keep_count,
            days: location.keep_days,
        };
        if !Backups::of(node).apply_retention(keep).await.is_empty() {
            reason = shortage(node).await?;
        }
    }
    location.skipped.lock().clone_from(&reason);
    let Some(reason) = reason else {
        return Ok(());
    };
    let message = format!("the backup is skipped: {reason}. {ADVICE}");
    Err(Error::new(ErrorKind::BackupFailed, message))
}

const ADVICE: &str = "Set backup.dir to another disk, or keep fewer backups with backup.keep_count";

/// Returns why the disk of the data has no room for another backup.
async fn shortage(node: &LocalNode) -> Result<Option<String>, Error> {
    let location = node.service().backups();
    if !location.shares_disk {
        return Ok(None);
    }
    let repository = location.repository.clone();
    let next_bytes = state_file_bytes(node.service().node());
    let space = blocking(move || Space::measure(&repository, next_bytes)).await??;
    let Some(space) = space.filter(|space| !space.has_room()) else {
        return Ok(None);
    };
    Ok(Some(format!(
        "with about {} KiB more, the {} KiB of backups would take over half of the free space on the disk of the data, \
         which is {} KiB",
        space.next_bytes.div_ceil(1_024),
        space.stored_bytes.div_ceil(1_024),
        space.free_bytes / 1_024
    )))
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::Path;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::{Duration, Instant};

    use concord_raft::ReadConsistency;
    use concord_raft::os::OsDisk;
    use concord_raft::ports::{Disk, DiskFile, DiskLock, OpenMode};

    use super::*;
    use crate::configuration::config::Config;
    use crate::observability::inquiry::health::HealthLevel;
    use crate::surroundings::Surroundings;

    /// The file system, with the free space that the test states.
    #[derive(Clone, Debug)]
    struct StatedSpace(Arc<AtomicU64>);

    impl Surroundings for StatedSpace {
        fn backup_disk(&self) -> Arc<dyn Disk> {
            Arc::new(self.clone())
        }
    }

    impl Disk for StatedSpace {
        fn create_dir_all(&self, path: &Path) -> io::Result<()> {
            OsDisk.create_dir_all(path)
        }

        fn list(&self, path: &Path) -> io::Result<Vec<String>> {
            OsDisk.list(path)
        }

        fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
            OsDisk.open(path, mode)
        }

        fn exists(&self, path: &Path) -> io::Result<bool> {
            OsDisk.exists(path)
        }

        fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
            OsDisk.rename(from, to)
        }

        fn rename_new(&self, from: &Path, to: &Path) -> io::Result<()> {
            OsDisk.rename_new(from, to)
        }

        fn remove(&self, path: &Path) -> io::Result<()> {
            OsDisk.remove(path)
        }

        fn sync_dir(&self, path: &Path) -> io::Result<()> {
            OsDisk.sync_dir(path)
        }

        fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
            OsDisk.lock(path)
        }

        fn free_bytes(&self, _path: &Path) -> Option<u64> {
            Some(self.0.load(Ordering::Relaxed))
        }
    }

    async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
        let began = Instant::now();
        while !holds().await {
            assert!(began.elapsed().as_secs() < 30, "{what}");
            // tidy-allow(sleep): the schedule gives no other sign
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn reports_skip(node: &LocalNode) -> bool {
        let findings = node.health().await.unwrap().findings;
        findings
            .iter()
            .any(|found| found.level == HealthLevel::Degraded && found.message.contains("skips"))
    }

    #[test]
    fn backups_take_at_most_half_of_the_space_that_they_leave() {
        let has_room = |stored_bytes, next_bytes, free_bytes| {
            let space = Space {
                stored_bytes,
                next_bytes,
                free_bytes,
            };
            space.has_room()
        };
        assert!(has_room(0, 10, 30) && has_room(20, 10, 70));
        assert!(!has_room(0, 10, 29) && !has_room(21, 10, 70) && !has_room(0, 10, 0));
    }

    #[tokio::test]
    async fn a_backup_without_room_is_skipped_and_reported_while_the_retention_runs() {
        let dir = tempfile::tempdir().unwrap();
        let disk = StatedSpace(Arc::new(AtomicU64::new(100)));
        let mut config = Config::at(dir.path());
        config.backup.interval = Some(Duration::from_secs(1));
        config.backup.keep_count = Some(2);
        let node = crate::open_with(config, Arc::new(disk.clone())).await.unwrap();
        let names = async || {
            let listed = Backups::of(&node).list().await.unwrap();
            Vec::from_iter(listed.into_iter().map(|backup| backup.name))
        };
        eventually("the node is ready", async || {
            node.service().node().status().is_ready()
        })
        .await;
        // These apply no retention themselves.
        let by_hand = Backups::of(&node).consistency(ReadConsistency::Eventual);
        let mut made = Vec::new();
        for _ in 0..3 {
            made.push(by_hand.create().await.unwrap().name);
        }
        made.remove(0);
        eventually("the retention runs", async || names().await == made).await;
        eventually("the health check fails", async || reports_skip(&node).await).await;
        assert_eq!(names().await, made);

        disk.0.store(1 << 30, Ordering::Relaxed);
        eventually("the schedule continues", async || names().await != made).await;
        assert!(!reports_skip(&node).await);
        node.shutdown().await.unwrap();
    }
}
