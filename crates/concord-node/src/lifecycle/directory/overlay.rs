//! A disk that reads the files of another one, and keeps all changes in memory. It takes no lock.
//!
//! Only pages that differ from the file take memory. So a new segment of the log, which is all zeros, takes none.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use concord_raft::ports::{Disk, DiskFile, DiskLock, OpenMode};
use parking_lot::Mutex;

const PAGE_BYTES: usize = 4 << 10;
/// The most changed pages of one file. They hold the repair of the largest torn write.
const PAGES_MAX: usize = (128 << 20) / PAGE_BYTES;

#[derive(Debug)]
pub(super) struct OverlayDisk {
    base: Arc<dyn Disk>,
    /// The files that were opened for writing. `None`: the file was removed.
    files: Mutex<BTreeMap<PathBuf, Option<OverlayFile>>>,
    folders: Mutex<BTreeSet<PathBuf>>,
}

impl OverlayDisk {
    pub(super) fn new(base: Arc<dyn Disk>) -> Self {
        Self {
            base,
            files: Mutex::default(),
            folders: Mutex::default(),
        }
    }

    /// Returns a file whose changes stay in memory.
    fn writable(&self, path: &Path) -> io::Result<OverlayFile> {
        let mut files = self.files.lock();
        if let Some(known) = files.get(path) {
            return known.clone().ok_or_else(|| io::ErrorKind::NotFound.into());
        }
        let base = self.base.open(path, OpenMode::Read)?;
        let len = base.len()?;
        let file = OverlayFile(Arc::new(Mutex::new(Content {
            base: Some(base),
            base_len: len,
            len,
            pages: BTreeMap::new(),
        })));
        files.insert(path.to_owned(), Some(file.clone()));
        Ok(file)
    }
}

impl Disk for OverlayDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.folders.lock().insert(path.to_owned());
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let mut names: BTreeSet<String> = match self.base.list(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.folders.lock().contains(path) => {
                BTreeSet::new()
            }
            listed => listed?.into_iter().collect(),
        };
        let files = self.files.lock();
        for (known, file) in files.iter().filter(|(known, _)| known.parent() == Some(path)) {
            let name = known
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned();
            match file {
                Some(_) => names.insert(name),
                None => names.remove(&name),
            };
        }
        Ok(names.into_iter().collect())
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        match mode {
            OpenMode::Read if !self.files.lock().contains_key(path) => self.base.open(path, mode),
            OpenMode::Read | OpenMode::Write => Ok(Box::new(self.writable(path)?)),
            OpenMode::Create if self.exists(path)? => Err(io::ErrorKind::AlreadyExists.into()),
            OpenMode::Create => {
                let file = OverlayFile::default();
                self.files.lock().insert(path.to_owned(), Some(file.clone()));
                Ok(Box::new(file))
            }
        }
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        match self.files.lock().get(path) {
            Some(file) => Ok(file.is_some()),
            None => Ok(self.folders.lock().contains(path) || self.base.exists(path)?),
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        if self.base.list(from).is_ok() {
            let reason = "a repair or a recovery was interrupted: start the program, which completes it";
            return Err(io::Error::new(io::ErrorKind::Unsupported, reason));
        }
        let file = self.writable(from)?;
        self.files
            .lock()
            .extend([(from.to_owned(), None), (to.to_owned(), Some(file))]);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        if !self.exists(path)? {
            return Err(io::ErrorKind::NotFound.into());
        }
        self.files.lock().insert(path.to_owned(), None);
        Ok(())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn lock(&self, _: &Path) -> io::Result<Box<dyn DiskLock>> {
        Ok(Box::new(NoLock))
    }
}

#[derive(Debug)]
struct NoLock;

impl DiskLock for NoLock {}

#[derive(Clone, Debug, Default)]
struct OverlayFile(Arc<Mutex<Content>>);

#[derive(Default)]
struct Content {
    base: Option<Box<dyn DiskFile>>,
    /// How much of `base` belongs to the file. Zeros follow.
    base_len: u64,
    len: u64,
    /// The changed pages, by their offset.
    pages: BTreeMap<u64, Vec<u8>>,
}

/// Omits the pages, which have data of users.
impl std::fmt::Debug for Content {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Content")
            .field("len", &self.len)
            .finish_non_exhaustive()
    }
}

/// Returns a length in a file as one in memory, or `most` if that is less.
fn at_most(length: u64, most: usize) -> usize {
    usize::try_from(length).map_or(most, |length| length.min(most))
}

const fn page_of(offset: u64) -> u64 {
    offset - offset % PAGE_BYTES as u64
}

impl Content {
    /// Fills the whole buffer, with zeros beyond the end of the file.
    fn fill(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let (in_base, _) = buffer.split_at_mut(at_most(self.base_len.saturating_sub(offset), buffer.len()));
        let read = match &self.base {
            Some(base) => base.read_at(in_base, offset)?,
            None => 0,
        };
        buffer.split_at_mut(read).1.fill(0);
        let end = offset.saturating_add(buffer.len() as u64);
        for (start, page) in self.pages.range(page_of(offset)..end) {
            let (_, source) = page.split_at(at_most(offset.saturating_sub(*start), page.len()));
            let (_, target) = buffer.split_at_mut(at_most(start.saturating_sub(offset), buffer.len()));
            let count = source.len().min(target.len());
            target
                .split_at_mut(count)
                .0
                .copy_from_slice(source.split_at(count).0);
        }
        Ok(())
    }

    fn write(&mut self, mut bytes: &[u8], mut offset: u64) -> io::Result<()> {
        self.len = self.len.max(offset.saturating_add(bytes.len() as u64));
        while !bytes.is_empty() {
            let start = page_of(offset);
            let mut page = vec![0; PAGE_BYTES];
            self.fill(&mut page, start)?;
            let (_, rest_of_page) = page.split_at_mut(at_most(offset - start, PAGE_BYTES));
            let (piece, rest) = bytes.split_at(bytes.len().min(rest_of_page.len()));
            let (target, _) = rest_of_page.split_at_mut(piece.len());
            // Another process may change the file later, so only bytes beyond it are certain to stay equal.
            let stays_equal = target == piece && (start >= self.base_len || piece.len() == PAGE_BYTES);
            target.copy_from_slice(piece);
            if !stays_equal {
                if self.pages.len() >= PAGES_MAX {
                    return Err(io::ErrorKind::StorageFull.into());
                }
                self.pages.insert(start, page);
            }
            (bytes, offset) = (rest, offset + piece.len() as u64);
        }
        Ok(())
    }
}

impl DiskFile for OverlayFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.lock().len)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let content = self.0.lock();
        let count = at_most(content.len.saturating_sub(offset), buffer.len());
        content.fill(buffer.split_at_mut(count).0, offset)?;
        Ok(count)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.lock().write(bytes, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut content = self.0.lock();
        content.base_len = content.base_len.min(len);
        content.len = len;
        content.pages.retain(|start, _| *start < len);
        if let Some(last) = content.pages.get_mut(&page_of(len)) {
            last.split_at_mut(at_most(len - page_of(len), PAGE_BYTES))
                .1
                .fill(0);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use concord_raft::os::OsDisk;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        /// A step writes one byte value to a range, or sets the length.
        #[test]
        fn a_file_reads_like_its_model_and_its_base_stays(
            steps in prop::collection::vec((0..20_000_usize, prop::option::of((1..9_000_usize, 0..3_u8))), 1..12),
        ) {
            let root = tempfile::tempdir().unwrap();
            let (path, base) = (root.path().join("file"), [vec![1; 5_000], vec![2; 5_000]].concat());
            std::fs::write(&path, &base).unwrap();
            let file = OverlayDisk::new(Arc::new(OsDisk)).open(&path, OpenMode::Write).unwrap();
            let mut model = base.clone();
            for (offset, write) in steps {
                if let Some((len, byte)) = write {
                    file.write_all_at(&vec![byte; len], offset as u64).unwrap();
                    model.resize(model.len().max(offset + len), 0);
                    model[offset..offset + len].fill(byte);
                } else {
                    file.set_len(offset as u64).unwrap();
                    model.resize(offset, 0);
                }
                let mut buffer = vec![9; 40_000];
                let count = file.read_at(&mut buffer, offset as u64 / 2).unwrap();
                prop_assert!(buffer[..count] == model[offset / 2..]);
            }
            prop_assert!(std::fs::read(&path).unwrap() == base);
        }
    }

    #[test]
    fn names_change_only_in_memory() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        for name in ["kept", "removed"] {
            std::fs::write(path(name), name).unwrap();
        }
        let disk = OverlayDisk::new(Arc::new(OsDisk));
        disk.remove(&path("removed")).unwrap();
        disk.open(&path("new"), OpenMode::Create).unwrap();
        disk.rename(&path("new"), &path("kept")).unwrap();
        drop(disk.lock(&path("LOCK")).unwrap());
        assert_eq!(disk.list(root.path()).unwrap(), ["kept"]);
        assert!(
            disk.open(&path("kept"), OpenMode::Read)
                .unwrap()
                .is_empty()
                .unwrap()
        );
        assert!(disk.open(&path("removed"), OpenMode::Read).is_err());
        assert_eq!(OsDisk.list(root.path()).unwrap(), ["kept", "removed"]);
        assert_eq!(std::fs::read(path("kept")).unwrap(), b"kept");
    }
}
