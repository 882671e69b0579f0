//! The status of an audit log, shared between its writer and its readers.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};

use super::body::Event;
use super::chain::Hash;
use super::files;
use super::queue::Queue;

/// The status of a node's audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuditStatus {
    /// Whether the audit log is enabled.
    pub enabled: bool,
    /// The number of lines written since the node started.
    pub lines: u64,
    /// The size of these lines in bytes.
    pub bytes: u64,
    /// The number of lines lost since the node started.
    pub lost: u64,
    /// Why lines cannot be written now. `None`: they can.
    pub failure: Option<String>,
    /// The number of the current file.
    pub file: u64,
    /// The number of the last line.
    pub last_seq: u64,
    /// The hash of the last line. Record it elsewhere together with the number, to detect a truncated log
    /// later.
    pub last_hash: String,
    /// The number of files that another program has deleted, moved or truncated since the node started, and that are
    /// not back. Searches lack their lines.
    pub missing_files: u64,
    /// A sentence that names the first of these files. `None`: no file is missing.
    pub missing: Option<String>,
}

/// The state that the writer thread shares with other threads.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) queue: Queue,
    /// For each open watch, the line with which a new file repeats it.
    pub(super) watches: Mutex<BTreeMap<u64, (Event, Vec<u8>)>>,
    lines: AtomicU64,
    bytes: AtomicU64,
    lost: AtomicU64,
    is_failing: AtomicBool,
    failure: Mutex<Option<String>>,
    /// The number of missing files, and the sentence about them.
    missing: Mutex<Option<(u64, String)>>,
    /// Whether the writer must check its files and write to the disk, even without new lines.
    wants_probe: AtomicBool,
    last: Mutex<Option<(u64, u64, Hash)>>,
    /// Held while files must not be removed.
    reading: Mutex<()>,
}

impl Shared {
    pub(super) fn new(lines_max: usize) -> Self {
        Self {
            queue: Queue::new(lines_max),
            watches: Mutex::default(),
            lines: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            lost: AtomicU64::new(0),
            is_failing: AtomicBool::new(false),
            failure: Mutex::default(),
            missing: Mutex::default(),
            wants_probe: AtomicBool::new(false),
            last: Mutex::default(),
            reading: Mutex::default(),
        }
    }

    // The counters are read separately and only displayed, so they need no memory ordering.
    pub(super) fn wrote(&self, seq: u64, hash: Hash, file: u64, bytes: usize) {
        let mut last = self.last.lock();
        let before = last.map_or(seq.saturating_sub(1), |(_, seq, _)| seq);
        self.lines
            .fetch_add(seq.saturating_sub(before), Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        *last = Some((file, seq, hash));
    }

    pub(super) fn lost_one(&self, reason: &str) {
        if self.lost.fetch_add(1, Ordering::Relaxed) == 0 {
            tracing::error!("lost an audit line: {reason}");
        }
    }

    pub(super) fn failed(&self, dir: &Path, error: &io::Error) {
        let mut failure = self.failure.lock();
        if failure.is_none() {
            tracing::error!(dir = %dir.display(), %error, "cannot write the audit log; retrying every second");
        }
        *failure = Some(format!("{}: {error}", dir.display()));
        self.is_failing.store(true, Ordering::Relaxed);
    }

    pub(super) fn recovered(&self) {
        if self.is_failing.swap(false, Ordering::Relaxed) {
            *self.failure.lock() = None;
            tracing::info!("the audit log can be written again");
        }
    }

    /// Records which finished files the directory lacks now.
    pub(super) fn set_missing(&self, dir: &Path, mut numbers: impl Iterator<Item = u64>) {
        let now = numbers.next().map(|first| {
            let (path, others) = (files::path_of(dir, first), numbers.count() as u64);
            let sentence = match others {
                0 => format!("{} is missing or truncated", path.display()),
                _ => format!("{} and {others} more are missing or truncated", path.display()),
            };
            (others + 1, sentence)
        });
        let before = std::mem::replace(&mut *self.missing.lock(), now.clone());
        match now {
            _ if now == before => {}
            Some((_, files)) => {
                tracing::error!(files, "the audit log lacks files; searches miss their lines")
            }
            None => tracing::info!("the audit log has all its files again"),
        }
    }

    // The lock of the queue orders this flag before the barrier that follows it.
    pub(super) fn ask_for_probe(&self) {
        self.wants_probe.store(true, Ordering::Relaxed);
    }

    pub(super) fn take_probe(&self) -> bool {
        self.wants_probe.swap(false, Ordering::Relaxed)
    }

    pub(super) fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    /// Locks the files for removal. Returns `None` if a reader needs all files at the moment.
    pub(super) fn begin_retention(&self) -> Option<MutexGuard<'_, ()>> {
        self.reading.try_lock()
    }

    pub(super) fn begin_reading(&self) -> MutexGuard<'_, ()> {
        self.reading.lock()
    }

    pub(super) fn status(&self) -> AuditStatus {
        let (file, last_seq, last_hash) = match *self.last.lock() {
            Some((file, seq, hash)) => (file, seq, hash.to_string()),
            None => (0, 0, String::new()),
        };
        let (missing_files, missing) = self.missing.lock().clone().unzip();
        AuditStatus {
            missing_files: missing_files.unwrap_or_default(),
            missing,
            enabled: true,
            lines: self.lines.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
            lost: self.lost.load(Ordering::Relaxed),
            failure: self.failure.lock().clone(),
            file,
            last_seq,
            last_hash,
        }
    }
}
