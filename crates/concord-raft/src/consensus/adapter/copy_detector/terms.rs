//! Records the terms of committed entries in the file `terms`.
//!
//! For every term, each node records the first and the last entry that it saw committed. It writes the file when the
//! term changes. A term that is missing from the file is unknown and proves nothing. [`super::origin`] uses this
//! data.
//!
//! The write takes two syncs. Consensus waits only briefly for it: a new leader that stands still loses its quorum.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::blocking::Blocking;
use crate::codec::Decoder;
use crate::limits;
use crate::ports::Disk;
use crate::storage::identity::TERMS;
use crate::storage::small_file::{self, Kind};
use crate::storage_error::StorageError;
use crate::tasks::spawn_alone;
use crate::types::LogId;

const KIND: Kind = Kind {
    magic: *b"CNCRDtrm",
    version: 1,
    bytes_max: limits::SMALL_FILE_BYTES,
};
/// The number of terms kept. Older ones are dropped.
const TERMS_MAX: usize = 4_096;
/// How long consensus waits for a write of the file. After that, the write continues in the background.
const WAIT_MAX: Duration = Duration::from_millis(50);

/// Committed entries of one term. All entries from the first to the last belong to this term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Span {
    term: u64,
    first: u64,
    last: u64,
}

/// The terms of committed entries.
#[derive(Debug)]
pub(crate) struct Terms {
    spans: Mutex<Vec<Span>>,
    /// The newest content of the file, until a write begins with it.
    unwritten: Arc<Mutex<Option<Vec<u8>>>>,
    /// Locked during a write.
    writing: Arc<tokio::sync::Mutex<()>>,
    path: PathBuf,
    disk: Arc<dyn Disk>,
    blocking: Blocking,
}

fn read(disk: &dyn Disk, path: &Path) -> Result<Vec<Span>, StorageError> {
    match small_file::read(disk, path, KIND)? {
        Some(body) => decode(&body).map_err(|what| StorageError::corrupt(path, 0, what)),
        None => Ok(Vec::new()),
    }
}

/// Checks the file in a data directory.
pub(crate) fn check(disk: &dyn Disk, root: &Path) -> Result<(), StorageError> {
    read(disk, &root.join(TERMS)).map(drop)
}

impl Terms {
    /// Reads the terms from the data directory. Blocks. If the file is damaged, its terms are unknown, which proves
    /// nothing.
    pub(crate) fn open(root: &Path, disk: Arc<dyn Disk>, blocking: Blocking) -> Result<Self, StorageError> {
        let path = root.join(TERMS);
        let spans = match read(&*disk, &path) {
            Err(error @ StorageError::Corrupt { .. }) => {
                tracing::warn!(%error, "this node continues without the terms of earlier entries");
                Vec::new()
            }
            found => found?,
        };
        Ok(Self {
            spans: Mutex::new(spans),
            unwritten: Arc::default(),
            writing: Arc::default(),
            path,
            disk,
            blocking,
        })
    }

    /// Records a committed entry. Writes the file if the entry is the first of its term.
    pub(super) async fn note(&self, committed: LogId) {
        let Some(body) = self.add(committed) else { return };
        if self.unwritten.lock().replace(body).is_some() {
            // A write that has not begun takes this content.
            return;
        }
        let mut write = Box::pin(self.write());
        if tokio::time::timeout(WAIT_MAX, &mut write).await.is_err() {
            spawn_alone(write);
        }
    }

    /// Writes the newest content, after the write before it.
    fn write(&self) -> impl Future<Output = ()> + Send + use<> {
        let unwritten = Arc::clone(&self.unwritten);
        let writing = Arc::clone(&self.writing);
        let (disk, path, blocking) = (Arc::clone(&self.disk), self.path.clone(), self.blocking);
        async move {
            let _writing = writing.lock().await;
            let Some(body) = unwritten.lock().take() else {
                return;
            };
            let written = blocking.run(move || small_file::write(&*disk, &path, KIND, &body));
            if let Err(error) = written.await {
                // The file helps other members to detect a loss. Nothing else depends on it.
                tracing::warn!(%error, "cannot record the term of committed entries");
            }
        }
    }

    /// Waits for the writes in the background. The lock is fair, so they come first.
    pub(super) async fn written(&self) {
        drop(self.writing.lock().await);
    }

    /// Adds a committed entry. Returns the new content of the file if it must be written.
    fn add(&self, committed: LogId) -> Option<Vec<u8>> {
        let (term, index) = (committed.leader_id.term, committed.index);
        let mut spans = self.spans.lock();
        match spans.last_mut() {
            Some(span) if span.term == term => {
                span.last = span.last.max(index);
                return None;
            }
            Some(span) if span.term > term || span.last >= index => return None,
            Some(_) | None => {}
        }
        spans.push(Span {
            term,
            first: index,
            last: index,
        });
        let surplus = spans.len().saturating_sub(TERMS_MAX);
        spans.drain(..surplus);
        Some(encode(&spans))
    }

    /// Returns the term of a committed entry, if it is known.
    pub(super) fn of(&self, index: u64) -> Option<u64> {
        let spans = self.spans.lock();
        let after = spans.partition_point(|span| span.first <= index);
        let span = after.checked_sub(1).and_then(|at| spans.get(at))?;
        (index <= span.last).then_some(span.term)
    }
}

fn encode(spans: &[Span]) -> Vec<u8> {
    let numbers = spans.iter().flat_map(|span| [span.term, span.first, span.last]);
    numbers.flat_map(u64::to_le_bytes).collect()
}

fn decode(body: &[u8]) -> Result<Vec<Span>, &'static str> {
    let mut decoder = Decoder::new(body);
    let mut spans = Vec::new();
    for _ in 0..body.len() / 24 {
        spans.push(Span {
            term: decoder.u64()?,
            first: decoder.u64()?,
            last: decoder.u64()?,
        });
    }
    decoder.end()?;
    Ok(spans)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::log::Host;
    use crate::storage::sim_disk::SimDisk;
    use crate::types::log_id;

    #[tokio::test]
    async fn terms_are_known_between_entries_that_were_seen_and_after_a_restart() {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let root = Path::new("/data");
        disk.create_dir_all(root).unwrap();
        let open = || Terms::open(root, Arc::clone(&disk), Blocking::new(Host::Task)).unwrap();
        let terms = open();
        for (term, index) in [(1, 0), (1, 40), (3, 45), (3, 90), (4, 91)] {
            terms.note(log_id(term, index)).await;
        }
        assert_eq!(
            [0, 40, 45, 90, 91].map(|index| terms.of(index)),
            [1, 1, 3, 3, 4].map(Some)
        );
        assert_eq!([41, 44, 92].map(|index| terms.of(index)), [None; 3], "not seen");
        let terms = open();
        assert_eq!(
            [0, 40, 90, 91].map(|index| terms.of(index)),
            [1, 1, 3, 4].map(Some)
        );
    }
    #[tokio::test]
    async fn a_damaged_file_means_that_earlier_terms_are_unknown() {
        let disk = SimDisk::new(1);
        let root = Path::new("/data");
        disk.create_dir_all(root).unwrap();
        let open = || Terms::open(root, Arc::new(disk.clone()), Blocking::new(Host::Task)).unwrap();
        open().note(log_id(1, 0)).await;
        assert!(disk.flip(&root.join(TERMS), 20, 1));
        assert!(check(&disk, root).is_err());
        let terms = open();
        assert_eq!(terms.of(0), None);
        terms.note(log_id(2, 5)).await;
        check(&disk, root).unwrap();
    }
}
