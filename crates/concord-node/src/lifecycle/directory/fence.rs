//! A disk that writes only while its node has recently seen that no other view has taken the directory over.
//!
//! Another view takes over after three seconds without an answer (`presence`). The node may only have been paused.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use concord_core::ids::Timestamp;
use concord_raft::os::OsClock;
use concord_raft::ports::{Clock as _, Disk, DiskFile, DiskLock, OpenMode};

use super::presence::{self, Finding, Presence};

/// For how long a look allows writes.
const LOOK_LASTS_MS: u64 = 1_000;
/// How long a late answer takes to reach another view, and the result to come back.
const LATE_ANSWER_PAUSE: Duration = Duration::from_secs(2);

/// The right of a node to write its directory.
#[derive(Debug, Default)]
pub(super) struct Fence {
    /// Empty until the node has the lock of the directory.
    pub(super) presence: OnceLock<Presence>,
    /// The uptime of the machine at the last look, in milliseconds. It includes sleep.
    looked_at_ms: AtomicU64,
    /// Whether the last look has found the sign of this node.
    had_sign: AtomicBool,
    /// Whether this node has removed its sign itself.
    has_left: AtomicBool,
    is_lost: AtomicBool,
    /// Whether users delete the directory without stopping the node, because they have not started it.
    may_outlive_directory: bool,
}

impl Fence {
    pub(super) fn new(may_outlive_directory: bool) -> Self {
        Self {
            may_outlive_directory,
            ..Self::default()
        }
    }

    /// Checks that a path does not lead into a new directory of the same name. Open files stay in the old one.
    fn check_directory(&self) -> io::Result<()> {
        let Some(presence) = self.presence.get() else {
            return Ok(());
        };
        if !presence.is_replaced() {
            return Ok(());
        }
        let reason = "the data directory was deleted or replaced";
        if self.may_outlive_directory {
            return Err(io::Error::other(reason));
        }
        // Any other node treats the files of another store like its own missing ones, and continues when those are back.
        match presence.has_path() {
            true => Err(io::Error::new(io::ErrorKind::NotFound, reason)),
            false => Ok(()),
        }
    }

    /// Looks at the sign of this node, and answers other views. Blocks.
    pub(super) fn look(&self) -> Finding {
        let Some(presence) = self.presence.get() else {
            return Finding::Missing;
        };
        let had_sign = self.had_sign.load(SeqCst);
        let mut began = uptime_ms();
        let mut finding = presence.look();
        let is_late = self.is_look_due();
        if finding == Finding::Asked && is_late {
            // tidy-allow(sleep): the other view may be taking over at this moment, and gives no other sign
            std::thread::sleep(LATE_ANSWER_PAUSE);
            began = uptime_ms();
            finding = presence.look();
        }
        let has_sign = matches!(finding, Finding::Unchanged | Finding::Asked);
        // During a pause, another view may have taken over, written, and removed its own sign again.
        let is_sign_gone = had_sign && !has_sign && !self.has_left.load(SeqCst);
        let may_have_run = is_sign_gone && is_late && presence.has_directory();
        if (finding == Finding::TakenOver || may_have_run) && !self.is_lost.swap(true, SeqCst) {
            tracing::error!(
                file = presence::NAME,
                "another process has taken the data directory over through another mount, so this node writes no more"
            );
        }
        self.had_sign.store(has_sign, SeqCst);
        self.looked_at_ms.fetch_max(began, SeqCst);
        if self.is_lost.load(SeqCst) {
            Finding::TakenOver
        } else {
            finding
        }
    }

    /// Removes the sign of a node that has stopped. Blocks.
    pub(super) fn leave(&self) {
        self.has_left.store(true, SeqCst);
        if let Some(presence) = self.presence.get() {
            presence.remove();
        }
    }

    fn is_look_due(&self) -> bool {
        uptime_ms().saturating_sub(self.looked_at_ms.load(SeqCst)) > LOOK_LASTS_MS
    }

    fn check(&self) -> io::Result<()> {
        if self.is_look_due() {
            self.look();
        }
        match self.is_lost.load(SeqCst) {
            false => Ok(()),
            true => Err(io::Error::other(format!(
                "another process has taken the directory over through another mount while this one did not answer: see {}",
                presence::NAME
            ))),
        }
    }
}

fn uptime_ms() -> u64 {
    let uptime = OsClock.uptime().unwrap_or_default();
    u64::try_from(uptime.as_millis()).unwrap_or(u64::MAX)
}

#[derive(Debug)]
pub(super) struct FencedDisk {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) fence: Arc<Fence>,
}

impl Disk for FencedDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.fence.check_directory()?;
        self.disk.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.disk.list(path)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        if mode == OpenMode::Read {
            return self.disk.open(path, mode);
        }
        self.fence.check()?;
        self.fence.check_directory()?;
        Ok(Box::new(FencedFile {
            file: self.disk.open(path, mode)?,
            fence: Arc::clone(&self.fence),
        }))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.disk.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.fence.check()?;
        self.fence.check_directory()?;
        self.disk.rename(from, to)
    }

    fn rename_new(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.fence.check()?;
        self.fence.check_directory()?;
        self.disk.rename_new(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.fence.check()?;
        self.fence.check_directory()?;
        self.disk.remove(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.fence.check_directory()?;
        self.disk.lock(path)
    }

    fn free_bytes(&self, path: &Path) -> Option<u64> {
        self.disk.free_bytes(path)
    }

    fn drop_cached(&self, path: &Path) {
        self.disk.drop_cached(path);
    }

    fn overwrite_in_place(&self, directory: &Path) {
        self.disk.overwrite_in_place(directory);
    }
}

#[derive(Debug)]
struct FencedFile {
    file: Box<dyn DiskFile>,
    fence: Arc<Fence>,
}

impl DiskFile for FencedFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.fence.check()?;
        self.file.write_all_at(bytes, offset)
    }

    /// I5: a write is acknowledged after its sync. The other view must not have read the log before that.
    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()?;
        self.fence.check()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.fence.check()?;
        self.file.set_len(len)
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        self.file.is_at(path)
    }

    fn is_deleted(&self) -> bool {
        self.file.is_deleted()
    }

    fn written_at(&self) -> Option<Timestamp> {
        self.file.written_at()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_look_after_the_stop_reports_no_takeover() {
        let root = tempfile::tempdir().unwrap();
        std::fs::write(root.path().join("identity"), "").unwrap();
        let fence = Fence::default();
        fence
            .presence
            .get_or_init(|| Presence::create(root.path(), false).unwrap());
        assert_eq!(fence.look(), Finding::Unchanged);
        fence.leave();
        fence.looked_at_ms.store(0, SeqCst);
        assert_eq!(fence.look(), Finding::Missing);
    }

    #[test]
    fn a_sign_that_has_gone_during_a_pause_ends_all_writes() {
        for (was_paused, is_emptied, may_write) in
            [(false, false, true), (true, true, true), (true, false, false)]
        {
            let root = tempfile::tempdir().unwrap();
            std::fs::write(root.path().join("identity"), "").unwrap();
            let fence = Fence::default();
            fence
                .presence
                .get_or_init(|| Presence::create(root.path(), false).unwrap());
            assert_eq!(fence.look(), Finding::Unchanged);
            std::fs::remove_file(root.path().join(presence::NAME)).unwrap();
            if is_emptied {
                std::fs::remove_file(root.path().join("identity")).unwrap();
            }
            fence
                .looked_at_ms
                .store(if was_paused { 0 } else { u64::MAX }, SeqCst);
            fence.look();
            assert_eq!(fence.check().is_ok(), may_write, "{was_paused} {is_emptied}");
        }
    }
}
